//! Reads a password, which never stands in the command line or on the screen.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::Path;

use anyhow::{Context, anyhow};
use klamm_client::Secret;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::failure::Failure;
use crate::runtime::stop_signals;

/// The exit code of a program that SIGINT has ended, as shells see it.
const INTERRUPTED: i32 = 130;

/// A new password: the first line of the file, or of standard input. A terminal is asked twice, without an echo.
pub async fn new(file: Option<&Path>) -> Result<Secret, Failure> {
    let password = match file {
        Some(path) => {
            let line = File::open(path).and_then(|mut file| klamm_text::first_line(&mut file));
            line.with_context(|| format!("reading {}", path.display()))?
        }
        None if io::stdin().is_terminal() => typed_twice().await?,
        None => line().await?,
    };
    if password.is_empty() {
        Err(Failure::usage("the password is empty"))
    } else {
        Ok(Secret::new(password))
    }
}

async fn typed_twice() -> Result<String, Failure> {
    let _hidden = Hidden::begin()?;
    let first = typed("Password: ").await?;
    if typed("Confirm password: ").await? == first {
        Ok(first)
    } else {
        Err(Failure::usage("the passwords do not match"))
    }
}

async fn typed(prompt: &str) -> anyhow::Result<String> {
    let mut screen = io::stderr();
    write!(screen, "{prompt}").and_then(|()| screen.flush())?;
    line().await
}

/// Reads a line in a thread of its own, because that can't be cancelled.
async fn line() -> anyhow::Result<String> {
    let read = tokio::task::spawn_blocking(|| klamm_text::first_line(&mut io::stdin()));
    let line = read.await.map_err(|error| anyhow!(error)).and_then(|line| Ok(line?));
    line.context("reading the password")
}

/// While this exists, the terminal doesn't show what is typed.
struct Hidden {
    before: Termios,
}

impl Hidden {
    fn begin() -> anyhow::Result<Hidden> {
        let doing = "turning off terminal echo";
        let before = tcgetattr(io::stdin()).context(doing)?;
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        hidden.local_modes.insert(LocalModes::ECHONL);
        // A signal would leave the terminal as it is.
        let (mut stop, restored) = (stop_signals()?, before.clone());
        tokio::spawn(async move {
            stop.recv().await;
            show(&restored);
            std::process::exit(INTERRUPTED);
        });
        tcsetattr(io::stdin(), OptionalActions::Flush, &hidden).context(doing)?;
        Ok(Hidden { before })
    }
}

impl Drop for Hidden {
    fn drop(&mut self) {
        show(&self.before);
    }
}

/// Restores the terminal. Errors are ignored because the terminal may be gone.
fn show(before: &Termios) {
    let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
}
