//! Previews and confirmation of dangerous commands. A person at a terminal is asked first; a script only gets a warning.
//!
//! This is no safety check: the cluster itself refuses the requests that would lose data.

use std::fmt;
use std::io::{self, IsTerminal, Write};

use anyhow::{Context, anyhow};
use serde_json::json;

use crate::Common;
use crate::failure::Failure;
use crate::output;

// The flags of a command that acts unless `--dry-run` is given.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Preview {
    /// Only show what would be done.
    #[arg(long)]
    dry_run: bool,
    /// Make the change. This is the default.
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
}

impl Preview {
    pub fn is_dry_run(self) -> bool {
        self.dry_run
    }
}

// The same flags for a command that acts only if `--execute` is given.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct PreviewFirst {
    /// Only show what would be done. This is the default.
    #[arg(long)]
    dry_run: bool,
    /// Make the change.
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
}

impl PreviewFirst {
    pub fn is_dry_run(self) -> bool {
        !self.execute
    }

    /// The given flags, for the forms of a command that act by default.
    pub fn acting_by_default(self) -> Preview {
        let PreviewFirst { dry_run, execute } = self;
        Preview { dry_run, execute }
    }
}

/// Prints the result of a dry run. Each action starts with a verb: `delete topic orders`.
pub fn print_dry_run(common: &Common, actions: &[String]) -> Result<(), Failure> {
    let value = json!({"executed": false, "actions": actions});
    output::print(common.output, &value, |_| {
        let lines: Vec<_> = actions.iter().map(|action| format!("would {action}")).collect();
        if lines.is_empty() {
            "there is nothing to do".to_owned()
        } else {
            lines.join("\n")
        }
    })?;
    note_dry_run();
    Ok(())
}

pub fn note_dry_run() {
    output::note("dry run: nothing was changed");
}

// The `--yes` flag of a dangerous command. Clap would show a doc comment here as the command's description.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Confirmation {
    /// Do not ask for confirmation on a terminal.
    #[arg(long)]
    yes: bool,
}

impl Confirmation {
    /// Warns of the command's consequence. On a terminal, also asks whether to continue, and fails unless the answer
    /// is yes.
    pub fn ask(self, consequence: impl fmt::Display) -> Result<(), Failure> {
        output::note(format_args!("warning: {consequence}"));
        if self.yes || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return Ok(());
        }
        write!(io::stderr(), "Continue? [y/N] ").context("asking for confirmation")?;
        let answer = klamm_text::first_line(&mut io::stdin()).context("reading the answer")?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(anyhow!("cancelled; nothing was changed").into()),
        }
    }
}
