//! Carries a node's log lines to standard error on a thread of its own, so that a full pipe blocks no other thread.
//!
//! Lines keep their order. Each [`Class`] of lines has its own room in the queue, and a line that does not fit is dropped
//! and counted. The writer reports the gap as soon as it can write again.

use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tracing::{Level, Metadata};

use crate::metrics::{Family, Value};

crate::definitions! {
    "klamm_";
    /// Log lines that were lost because standard error did not accept them. The kind is `audit` or `other`.
    DROPPED = "logging_lines_dropped": Counter, "lines", ["kind"];
    /// Log lines that wait to be written to standard error.
    QUEUED = "logging_queue_bytes": Gauge, "bytes", [];
}

/// The target of the audit log's lines.
pub const AUDIT_TARGET: &str = "klamm_audit";

/// The room of each class, in the order of [`Class`].
const ROOM_BYTES: [usize; 3] = [4 << 20, 4 << 20, 256 << 10];
/// The memory of a queued line beyond its text.
const LINE_OVERHEAD_BYTES: usize = 64;
/// A flush gives up once a single write has taken this long.
const STALL_MAX: Duration = Duration::from_secs(2);
/// Limits a flush to a reader that is slow, but never stalls.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// The pause before another attempt to write to a full non-blocking pipe.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Ordinary,
    Audit,
    /// Errors, panics, the reason for an exit, and reports of gaps.
    Urgent,
}

impl Class {
    pub fn of(event: &Metadata<'_>) -> Class {
        if *event.level() == Level::ERROR || event.module_path() == Some(module_path!()) {
            Class::Urgent
        } else if event.target() == AUDIT_TARGET {
            Class::Audit
        } else {
            Class::Ordinary
        }
    }
}

/// Starts the writer. From now on, the process must [`flush`] before it ends.
///
/// # Errors
/// The thread cannot be started.
pub fn start() -> io::Result<()> {
    let queue = Queue::start(io::stderr(), ROOM_BYTES, report_gap)?;
    let _ = QUEUE.set(queue);
    Ok(())
}

/// Queues a line with its line break. In a process without a queue, writes the line directly.
pub fn write(class: Class, line: &[u8]) {
    match QUEUE.get() {
        Some(queue) => queue.push(class, line),
        // A closed standard error must not fail a command that has succeeded.
        None => drop(io::stderr().write_all(line)),
    }
}

/// Waits until the queued lines are written, unless standard error is stalled.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(STALL_MAX);
    }
}

pub fn families() -> Vec<Family> {
    let (lost, bytes) = QUEUE.get().map(|queue| queue.figures()).unwrap_or_default();
    let mut dropped = Family::new(&DROPPED);
    dropped.push(vec!["audit".to_owned()], Value::Count(lost.audit));
    dropped.push(vec!["other".to_owned()], Value::Count(lost.other));
    vec![dropped, Family::single(&QUEUED, Value::Gauge(bytes as f64))]
}

fn report_gap(Dropped { audit, other }: Dropped) {
    if other > 0 {
        tracing::warn!(
            lines = other,
            "dropped log lines because standard error did not accept them"
        );
    }
    if audit > 0 {
        tracing::warn!(target: AUDIT_TARGET, lines = audit, "dropped audit lines because standard error did not accept them");
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Dropped {
    audit: u64,
    other: u64,
}

struct Queue {
    room_bytes: [usize; 3],
    state: Mutex<State>,
    has_lines: Condvar,
    is_idle: Condvar,
}

#[derive(Default)]
struct State {
    lines: Vec<(Class, Box<[u8]>)>,
    /// Includes the lines that the writer has taken, but not yet written.
    used_bytes: [usize; 3],
    dropped: Dropped,
    /// When the writer began its current line. `None` while the writer is idle.
    writing_since: Option<Instant>,
}

impl State {
    fn count_dropped(&mut self, class: Class) {
        match class {
            Class::Audit => self.dropped.audit += 1,
            Class::Ordinary | Class::Urgent => self.dropped.other += 1,
        }
    }
}

impl Queue {
    fn start(
        sink: impl Write + Send + 'static,
        room_bytes: [usize; 3],
        report_gap: impl FnMut(Dropped) + Send + 'static,
    ) -> io::Result<Arc<Queue>> {
        let queue = Arc::new(Queue {
            room_bytes,
            state: Mutex::default(),
            has_lines: Condvar::new(),
            is_idle: Condvar::new(),
        });
        let (thread, writer) = (std::thread::Builder::new(), Arc::clone(&queue));
        thread
            .name("klamm-logging".to_owned())
            .spawn(move || writer.keep_writing(sink, report_gap))?;
        Ok(queue)
    }

    fn push(&self, class: Class, line: &[u8]) {
        let mut state = self.state.lock();
        let used = state.used_bytes[class as usize] + line.len() + LINE_OVERHEAD_BYTES;
        if used > self.room_bytes[class as usize] {
            return state.count_dropped(class);
        }
        state.used_bytes[class as usize] = used;
        state.lines.push((class, line.into()));
        drop(state);
        self.has_lines.notify_one();
    }

    fn figures(&self) -> (Dropped, usize) {
        let state = self.state.lock();
        (state.dropped, state.used_bytes.iter().sum())
    }

    fn flush(&self, stall_max: Duration) {
        let deadline = Instant::now() + FLUSH_MAX;
        let mut state = self.state.lock();
        while !state.lines.is_empty() || state.writing_since.is_some() {
            let now = Instant::now();
            let until = deadline.min(state.writing_since.unwrap_or(now) + stall_max);
            if until <= now {
                return;
            }
            self.is_idle.wait_until(&mut state, until);
        }
    }

    fn keep_writing(&self, mut sink: impl Write, mut report_gap: impl FnMut(Dropped)) {
        let mut reported = Dropped::default();
        loop {
            let mut accepts_lines = false;
            // One write for each line keeps lines whole in a pipe that several processes share.
            for (class, line) in self.take_lines() {
                accepts_lines = write_line(&mut sink, &line).is_ok();
                let mut state = self.state.lock();
                state.used_bytes[class as usize] -= line.len() + LINE_OVERHEAD_BYTES;
                state.writing_since = Some(Instant::now());
                if !accepts_lines {
                    state.count_dropped(class);
                }
            }
            let dropped = self.state.lock().dropped;
            if accepts_lines && dropped != reported {
                report_gap(Dropped {
                    audit: dropped.audit - reported.audit,
                    other: dropped.other - reported.other,
                });
                reported = dropped;
            }
        }
    }

    fn take_lines(&self) -> Vec<(Class, Box<[u8]>)> {
        let mut state = self.state.lock();
        while state.lines.is_empty() {
            state.writing_since = None;
            self.is_idle.notify_all();
            self.has_lines.wait(&mut state);
        }
        state.writing_since = Some(Instant::now());
        std::mem::take(&mut state.lines)
    }
}

/// Like `write_all`, but also waits for a pipe that the parent process has made non-blocking.
fn write_line(sink: &mut impl Write, mut line: &[u8]) -> io::Result<()> {
    while !line.is_empty() {
        match sink.write(line) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => line = &line[written..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(RETRY_PAUSE),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{SyncSender, channel, sync_channel};

    use super::Class::{Audit, Ordinary, Urgent};
    use super::*;

    /// A pipe without a buffer.
    struct Pipe(SyncSender<u8>);

    impl Write for Pipe {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.send(line[0]).map_err(io::Error::other)?;
            Ok(1)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_full_pipe_costs_lines_of_the_class_that_overflows() {
        let (pipe, reader) = sync_channel(0);
        let (report, gaps) = channel();
        let two_lines = 2 * (1 + LINE_OVERHEAD_BYTES);
        let queue = Queue::start(Pipe(pipe), [two_lines; 3], move |gap| report.send(gap).unwrap()).unwrap();
        for (class, lines) in [(Ordinary, "abcd"), (Audit, "ABC"), (Urgent, "!")] {
            lines.bytes().for_each(|line| queue.push(class, &[line]));
        }
        queue.flush(Duration::from_millis(1));
        assert_eq!(reader.iter().take(5).collect::<Vec<u8>>(), b"abAB!");
        queue.flush(FLUSH_MAX);
        let dropped = Dropped { audit: 1, other: 2 };
        assert_eq!(gaps.try_iter().collect::<Vec<_>>(), [dropped]);
        assert_eq!(queue.figures(), (dropped, 0));

        drop(reader);
        queue.push(Audit, b"D");
        queue.flush(FLUSH_MAX);
        assert_eq!(queue.figures(), (Dropped { audit: 2, other: 2 }, 0));
        assert!(gaps.try_recv().is_err(), "a closed pipe gets no report");
    }
}
