//! Runs `klamm check` on a program, and returns the report.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, anyhow, ensure};
use klamm_control::DevCluster;
use klamm_verify::application::{Guarantee, Judgement, Report};
use serde_json::Value;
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
        Check::reading(input, command).option("output", output)
    }

    /// For a program that writes to a database. `sink` is a shell command that prints the stored ids, one per line.
    pub fn with_sink(input: &str, sink: &str, command: impl IntoIterator<Item: Into<OsString>>) -> Check {
        Check::reading(input, command).option("sink", sink)
    }

    fn reading(input: &str, command: impl IntoIterator<Item: Into<OsString>>) -> Check {
        let check = Check {
            binary: "klamm".into(),
            flags: Vec::new(),
            command: command.into_iter().map(Into::into).collect(),
        };
        check.option("input", input)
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

    /// Adds a topic whose records count as outputs for the inputs that the program has given up on.
    #[must_use]
    pub fn dead_letter(self, topic: &str) -> Check {
        self.option("dead-letter", topic)
    }

    /// The default is two instances, or one if the program cannot run twice.
    #[must_use]
    pub fn instances(self, count: usize) -> Check {
        self.option("instances", count)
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
        Ok(serde_json::from_value(self.execute(None).await?)?)
    }

    /// Runs the check on this cluster, whose input and output topics must be missing or empty.
    pub async fn run_on(&self, cluster: &DevCluster) -> anyhow::Result<Report> {
        Ok(serde_json::from_value(self.execute(Some(cluster)).await?)?)
    }

    /// Like [`Check::run`], but also returns the causes, the untested cases and further counts.
    pub async fn judge(&self) -> anyhow::Result<Judgement> {
        Ok(serde_json::from_value(self.execute(None).await?)?)
    }

    /// Like [`Check::judge`], on this cluster.
    pub async fn judge_on(&self, cluster: &DevCluster) -> anyhow::Result<Judgement> {
        Ok(serde_json::from_value(self.execute(Some(cluster)).await?)?)
    }

    async fn execute(&self, cluster: Option<&DevCluster>) -> anyhow::Result<Value> {
        let binary = cluster.map_or(self.binary.as_path(), DevCluster::program);
        let mut command = Command::new(binary);
        command.args(["check", "-o", "json", "--end-with", &std::process::id().to_string()]);
        if let Some(cluster) = cluster {
            command.arg("--in").arg(&cluster.info().folder);
        }
        command.args(&self.flags).arg("--").args(&self.command);
        let done = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
        let done = done.with_context(|| format!("running {}", binary.display()))?;
        let report: Value = serde_json::from_slice(&done.stdout).map_err(|_| {
            let cause = String::from_utf8_lossy(&done.stderr);
            anyhow!("the check ended with {}: {}", done.status, cause.trim())
        })?;
        let text = report["text"].as_str().unwrap_or_default();
        ensure!(
            report["error"].is_null(),
            "the check ended with {}:\n{text}",
            done.status
        );
        Ok(report)
    }
}
