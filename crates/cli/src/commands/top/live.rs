//! The live view: takes over the terminal, and redraws the screen after each new sample, key press, resize or signal.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Read, Write};
use std::pin::pin;
use std::sync::Once;
use std::time::Duration;

use anyhow::{Context, anyhow};
use klamm_client::admin::AdminError;
use parking_lot::Mutex;
use rustix::termios::{OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use super::collect::Collector;
use super::model::Model;
use super::render::{Size, rows_in, screen};
use super::sample::Sample;
use super::state::{Key, Keys, State};
use super::table::{Line, Style};
use crate::failure::Failure;
use crate::output;
use crate::runtime::stop_signals;

/// Key presses that may wait to be handled.
const KEYS_MAX: usize = 64;

/// What is shown, and the data for it.
struct Live {
    state: State,
    model: Model,
    last: Option<Sample>,
    /// Why the last sample failed.
    failed: Option<String>,
}

impl Live {
    fn new(first: Sample) -> Live {
        Live {
            state: State::default(),
            model: Model::between(None, &first),
            last: Some(first),
            failed: None,
        }
    }

    fn looked(&mut self, looked: Result<Sample, AdminError>) {
        match looked {
            Ok(sample) => {
                let model = Model::between(self.last.as_ref(), &sample);
                // While paused, the view stays as it is. Samples are still stored, so that rates are right when it
                // resumes.
                if !self.state.paused {
                    self.model = model;
                }
                (self.last, self.failed) = (Some(sample), None);
            }
            Err(error) => self.failed = Some(format!("{:#}", anyhow!(error))),
        }
    }

    /// Handles a key press; returns false if it ends the view.
    fn press(&mut self, key: Key) -> bool {
        let rows = rows_in(&self.model, self.state.view);
        self.state.press(key, rows)
    }

    fn lines(&self, size: Size, pace: Duration) -> Vec<Line> {
        match &self.failed {
            None => screen(&self.model, &self.state, size, pace),
            Some(reason) => {
                let mut model = self.model.clone();
                model.troubles.insert(
                    0,
                    format!("showing stale data because the cluster is not responding: {reason}"),
                );
                screen(&model, &self.state, size, pace)
            }
        }
    }
}

/// Shows the view until a key or a signal ends it.
pub async fn run(collector: Collector, first: Sample, pace: Duration) -> Result<(), Failure> {
    let mut stop = stop_signals()?;
    let mut resized = signal(SignalKind::window_change()).context("listening for SIGWINCH")?;
    let terminal = Terminal::open()?;
    let mut keys = read_keys();
    let (sender, mut looks) = mpsc::channel(1);
    let mut looking = pin!(keep_looking(collector, pace, sender));
    let mut live = Live::new(first);
    loop {
        terminal.draw(&live.lines(terminal.size(), pace)).context("drawing")?;
        tokio::select! {
            () = stop.recv() => return Ok(()),
            _ = resized.recv() => {}
            key = keys.recv() => match key {
                Some(key) if live.press(key) => {}
                // The terminal is gone, or the user has quit.
                _ => return Ok(()),
            },
            () = &mut looking => return Err(Failure::from(anyhow!("sampling stopped unexpectedly"))),
            Some(looked) = looks.recv() => live.looked(looked),
        }
    }
}

/// Collects samples at this interval, or more slowly if collecting takes longer.
async fn keep_looking(mut collector: Collector, pace: Duration, looks: mpsc::Sender<Result<Sample, AdminError>>) {
    let mut due = interval(pace);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first sample was taken before.
    due.tick().await;
    loop {
        due.tick().await;
        if looks.send(collector.look().await).await.is_err() {
            return;
        }
    }
}

/// Reads keys in a thread of its own, because a blocking read from the terminal cannot be cancelled.
fn read_keys() -> mpsc::Receiver<Key> {
    let (sender, receiver) = mpsc::channel(KEYS_MAX);
    std::thread::spawn(move || {
        let mut keys = Keys::default();
        let mut bytes = [0; 64];
        let mut input = std::io::stdin().lock();
        while let Ok(count @ 1..) = input.read(&mut bytes) {
            for key in keys.read(&bytes[..count]) {
                if sender.blocking_send(key).is_err() {
                    return;
                }
            }
        }
    });
    receiver
}

/// The alternate screen, no cursor, no wrapping at the right edge.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[2J";
const LEAVE: &str = "\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l";
/// For terminals that do not report their size.
const USUAL: Size = Size { width: 80, height: 24 };

/// The terminal's original settings while the live view runs; otherwise `None`.
static BEFORE: Mutex<Option<Termios>> = Mutex::new(None);
static HOOK: Once = Once::new();

/// Owns the terminal; dropping it restores the terminal. A panic also restores it before printing its message.
pub struct Terminal {
    coloured: bool,
}

/// Whether both standard input and output are terminals.
pub fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

impl Terminal {
    pub fn open() -> anyhow::Result<Terminal> {
        let doing = "setting up the terminal";
        let before = tcgetattr(io::stdin()).context(doing)?;
        let mut raw = before.clone();
        raw.make_raw();
        // A read waits for at least one byte.
        raw.special_codes[SpecialCodeIndex::VMIN] = 1;
        raw.special_codes[SpecialCodeIndex::VTIME] = 0;
        HOOK.call_once(|| {
            let told = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                give_back();
                told(panic);
            }));
        });
        *BEFORE.lock() = Some(before);
        let terminal = Terminal {
            coloured: output::takes_colour(&io::stdout()),
        };
        tcsetattr(io::stdin(), OptionalActions::Now, &raw).context(doing)?;
        put(ENTER).context(doing)?;
        Ok(terminal)
    }

    pub fn size(&self) -> Size {
        match tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => Size {
                width: usize::from(size.ws_col),
                height: usize::from(size.ws_row),
            },
            _ => USUAL,
        }
    }

    pub fn draw(&self, lines: &[Line]) -> io::Result<()> {
        put(&frame(lines, self.coloured))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        give_back();
    }
}

/// Restores the terminal. Calling it again does nothing, and errors are ignored because they cannot be shown.
fn give_back() {
    let before = BEFORE.lock().take();
    if let Some(before) = before {
        let _ = put(LEAVE);
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
    }
}

fn put(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// Draws over the previous lines without clearing the screen first, which would flicker. Without colour, problems are
/// bold.
fn frame(lines: &[Line], coloured: bool) -> String {
    let mut text = String::from("\x1b[H");
    for (at, line) in lines.iter().enumerate() {
        let begin = if at == 0 { "" } else { "\r\n" };
        let style = match line.style {
            Style::Plain => "",
            Style::Bad if coloured => "\x1b[31m",
            Style::Heading | Style::Bad => "\x1b[1m",
        };
        // Writing to a string cannot fail.
        let _ = write!(text, "{begin}{style}{}\x1b[0m\x1b[K", line.text);
    }
    text + "\x1b[J"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_ends_each_line_and_the_screen() {
        let lines = [Line::new(Style::Bad, "down"), Line::plain("up")];
        for (coloured, style) in [(true, "31"), (false, "1")] {
            assert_eq!(
                frame(&lines, coloured),
                format!("\x1b[H\x1b[{style}mdown\x1b[0m\x1b[K\r\nup\x1b[0m\x1b[K\x1b[J")
            );
        }
        assert_eq!(frame(&[], true), "\x1b[H\x1b[J");
    }
}
