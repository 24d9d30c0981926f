//! Runs `klamm check` on a program, and returns the report.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, anyhow};
use klamm_control::DevCluster;
use klamm_verify::application::{Guarantee, Report};
use tokio::process::Command;

/// A check of whether a program loses, repeats or reorders records when it or a broker dies.
///
/// ```no_run
/// use klamm_testkit::{Check, Guarantee, Verdict};
///
/// # async fn example() -> anyhow::Result<()> {
/// let check = Check::new("orders", "invoices", ["./billing", "--brokers", "{bootstrap}"]);
/// let report = check.guarantee(Guarantee::ExactlyOnce).option("id", "json:order").run().await?;
/// assert_eq!(report.verdict, Verdict::Passed, "{}", report.text);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Check {
    binary: PathBuf,
    flags: Vec<String>,
    command: Vec<OsString>,
}

impl Check {
    /// `command` is the program, which reads the topic `input` and writes the topic `output`, and its arguments.
    pub fn new(input: &str, output: &str, command: impl IntoIterator<Item: Into<OsString>>) -> Check {
        let check = Check {
            binary: "klamm".into(),
            flags: Vec::new(),
            command: command.into_iter().map(Into::into).collect(),
        };
        check.option("input", input).option("output", output)
    }

    /// The `klamm` binary for [`Check::run`]. The default is the one on the path.
    #[must_use]
    pub fn program(mut self, binary: impl Into<PathBuf>) -> Check {
        self.binary = binary.into();
        self
    }

    #[must_use]
    pub fn guarantee(self, guarantee: Guarantee) -> Check {
        self.option("guarantee", guarantee)
    }

    /// An option of `klamm check` that has a value, such as `id` or `seed`.
    #[must_use]
    pub fn option(self, name: &str, value: impl Display) -> Check {
        self.flag(&format!("{name}={value}"))
    }

    /// An option of `klamm check` that has no value, such as `any-order`.
    #[must_use]
    pub fn flag(mut self, name: &str) -> Check {
        self.flags.push(format!("--{name}"));
        self
    }

    /// Runs the check on a temporary cluster of its own. A failed check is a report, not an error.
    pub async fn run(&self) -> anyhow::Result<Report> {
        self.execute(&self.binary, None).await
    }

    /// Runs the check on this cluster, whose input and output topics must be missing or empty.
    pub async fn run_on(&self, cluster: &DevCluster) -> anyhow::Result<Report> {
        self.execute(cluster.program(), Some(&cluster.info().folder)).await
    }

    async fn execute(&self, binary: &Path, folder: Option<&Path>) -> anyhow::Result<Report> {
        let mut command = Command::new(binary);
        command.args(["check", "-o", "json", "--end-with", &std::process::id().to_string()]);
        if let Some(folder) = folder {
            command.arg("--in").arg(folder);
        }
        command.args(&self.flags).arg("--").args(&self.command);
        let done = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
        let done = done.with_context(|| format!("running {}", binary.display()))?;
        serde_json::from_slice(&done.stdout).map_err(|_| {
            let cause = String::from_utf8_lossy(&done.stderr);
            anyhow!("the check ended with {}: {}", done.status, cause.trim())
        })
    }
}
