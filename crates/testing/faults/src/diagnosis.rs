//! Checks that the cluster blames the right node. `klamm doctor` must name the culprit of a lasting fault and no healthy
//! node, and the controller may demote only a victim that is slow or times out repeatedly.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::fault::{Fault, LinkFault, Move, Step, Trouble, Ways, flat};
use crate::scene::POLL_INTERVAL;

/// How long the cluster may take to notice a fault, and `doctor` to answer.
const DIAGNOSIS_MAX: Duration = Duration::from_secs(30);
const SICKNESSES: [&str; 3] = ["it is slow: ", "it is blocked: ", "it is flapping: "];

/// What `doctor` must say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The fault has no single culprit, so no node is slow.
    NobodySlow,
    Culprit(i32),
    Demoted(i32),
}

/// Follows the steps of a run to find the moment for its diagnosis: just before the first repair of a fault that has
/// lasted for at least one waiting step.
#[derive(Default)]
pub struct Course {
    harmed: Vec<i32>,
    stopped: usize,
    has_lasted: bool,
    is_diagnosed: bool,
}

impl Course {
    /// Returns the diagnosis that is due before this step.
    pub fn before(&mut self, step: Step, victims: &[i32]) -> Option<Expected> {
        match step {
            Step::Kill | Step::KillWithAddress | Step::Terminate | Step::Pause => {
                self.stopped += victims.len();
                self.harm(victims);
            }
            Step::Fill | Step::FillAlmost | Step::LinkFault(..) | Step::Trouble(_) | Step::Starve => self.harm(victims),
            Step::SetClock(seconds) if seconds != 0 => self.harm(victims),
            Step::Wait(_) | Step::WritesBack | Step::OutOfSync | Step::Fenced | Step::Flood(_) => {
                self.has_lasted = true;
            }
            Step::Start
            | Step::CatchUp(_)
            | Step::Resume
            | Step::Free
            | Step::Clear
            | Step::Mend
            | Step::OutageOver
            | Step::SetClock(_)
            | Step::Move(Move::Heal) => return self.repair(),
            // This step has a stricter diagnosis of its own.
            Step::Demoted => self.is_diagnosed = true,
            _ => {}
        }
        None
    }

    fn harm(&mut self, victims: &[i32]) {
        self.harmed.extend(victims);
        self.harmed.dedup();
        self.has_lasted = false;
    }

    fn repair(&mut self) -> Option<Expected> {
        // With two nodes down, no controller is left to judge the third.
        let is_due = self.has_lasted && !self.is_diagnosed && self.stopped < 2;
        let expected = match self.harmed[..] {
            [culprit] => Expected::Culprit(culprit),
            _ => Expected::NobodySlow,
        };
        *self = Course {
            is_diagnosed: self.is_diagnosed || is_due,
            ..Course::default()
        };
        is_due.then_some(expected)
    }
}

/// Whether the controller has a reason to demote the single victim of this fault. Session timeouts add up over the
/// rounds, because those share a cluster.
pub fn may_demote(fault: &Fault, round: usize) -> bool {
    let repeats = round > 0 || fault.steps.iter().any(|step| matches!(step, Step::Times(..)));
    flat(fault.steps).into_iter().any(|step| match step {
        Step::LinkFault(Ways::ToClients, _) => false,
        Step::Pause | Step::LinkFault(_, LinkFault::Cut | LinkFault::Refused(_)) => repeats,
        Step::Demoted
        | Step::LinkFault(..)
        | Step::Trouble(Trouble::Hang | Trouble::Stall(_) | Trouble::StalledSync(_)) => true,
        _ => false,
    })
}

/// Runs `klamm doctor` on the clients' host.
pub struct Doctor {
    program: PathBuf,
    config: Option<PathBuf>,
}

#[derive(Debug, Deserialize)]
struct Finding {
    level: String,
    subject: String,
    text: String,
    #[serde(default)]
    advice: String,
}

impl Doctor {
    /// `ca` is given if the cluster uses TLS. The client's settings are then written beside it.
    pub fn new(program: &Path, ca: Option<&Path>) -> anyhow::Result<Doctor> {
        let config = ca.map(|ca| {
            let path = ca.with_file_name("doctor.properties");
            let trust = format!("ssl.truststore.type=PEM\nssl.truststore.location={}", ca.display());
            std::fs::write(&path, format!("security.protocol=SSL\n{trust}\n")).map(|()| path)
        });
        Ok(Doctor {
            program: program.to_owned(),
            config: config.transpose().context("writing the settings for klamm doctor")?,
        })
    }

    /// Asks until the diagnosis is right. A healthy node that is called slow fails the check at once.
    pub async fn check(&self, bootstrap: &str, expected: Expected) -> anyhow::Result<()> {
        let deadline = Instant::now() + DIAGNOSIS_MAX;
        loop {
            let outcome = match self.problems(bootstrap).await {
                Ok(problems) => {
                    spares_the_healthy(&problems, expected)?;
                    blames_the_culprit(&problems, expected)
                }
                // A fault without a culprit may keep every client out.
                Err(_) if expected == Expected::NobodySlow => Ok(()),
                Err(error) => Err(error),
            };
            if outcome.is_ok() || Instant::now() >= deadline {
                return outcome;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn problems(&self, bootstrap: &str) -> anyhow::Result<Vec<Finding>> {
        let mut command = Command::new(&self.program);
        command.args(["--bootstrap", bootstrap, "--timeout=3s", "--output=json", "doctor"]);
        if let Some(config) = &self.config {
            command.arg("--command-config").arg(config);
        }
        let output = timeout(DIAGNOSIS_MAX, command.kill_on_drop(true).output()).await;
        let output = output.context("klamm doctor did not finish")??;
        let failed = || {
            format!(
                "klamm doctor failed: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            )
        };
        let mut findings: Vec<Finding> = serde_json::from_slice(&output.stdout).with_context(failed)?;
        findings.retain(|finding| finding.level != "good");
        Ok(findings)
    }
}

impl Expected {
    pub fn culprit(self) -> Option<i32> {
        match self {
            Expected::NobodySlow => None,
            Expected::Culprit(node) | Expected::Demoted(node) => Some(node),
        }
    }
}

fn spares_the_healthy(problems: &[Finding], expected: Expected) -> anyhow::Result<()> {
    let is_sick = |problem: &&Finding| SICKNESSES.iter().any(|words| problem.text.starts_with(words));
    for problem in problems.iter().filter(is_sick) {
        ensure!(
            nodes_in(&problem.subject).next() == expected.culprit(),
            "klamm doctor calls a healthy node slow: {problem:?}"
        );
    }
    Ok(())
}

fn blames_the_culprit(problems: &[Finding], expected: Expected) -> anyhow::Result<()> {
    let Some(culprit) = expected.culprit() else {
        return Ok(());
    };
    let names_it = |text: &String| nodes_in(text).any(|node| node == culprit);
    let is_named = problems.iter().any(|problem| match expected {
        Expected::Demoted(_) => names_it(&problem.subject) && problem.text.contains("was demoted"),
        _ => [&problem.subject, &problem.text, &problem.advice]
            .into_iter()
            .any(names_it),
    });
    ensure!(is_named, "klamm doctor does not name node {culprit}: {problems:?}");
    // The bucket fails for all brokers alike, and a warning may be about this machine's free space.
    let is_grave = |problem: &&Finding| problem.level == "bad" && !problem.subject.contains("bucket");
    for problem in problems.iter().filter(is_grave) {
        ensure!(
            nodes_in(&problem.subject).all(|node| node == culprit),
            "klamm doctor blames a healthy node: {problem:?}"
        );
    }
    Ok(())
}

/// The numbers that follow "broker" or "node".
fn nodes_in(text: &str) -> impl Iterator<Item = i32> {
    let words = text.split(|letter: char| !letter.is_alphanumeric());
    let pairs = words.clone().zip(words.skip(1));
    pairs.filter_map(|(noun, number)| number.parse().ok().filter(|_| matches!(noun, "broker" | "node")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::chosen;

    #[test]
    fn lasting_faults_are_diagnosed_once() {
        let diagnoses = |name, victims: &[i32]| {
            let (mut course, steps) = (Course::default(), flat(chosen(name)[0].steps));
            Vec::from_iter(steps.into_iter().filter_map(|step| course.before(step, victims)))
        };
        for name in [
            "kill-leader",
            "pause-leader",
            "failed-sync",
            "narrow-link",
            "lose-broker",
        ] {
            assert_eq!(diagnoses(name, &[2]), [Expected::Culprit(2)], "{name}");
        }
        assert_eq!(diagnoses("storm", &[1, 2, 3]), [Expected::NobodySlow]);
        assert!(diagnoses("flip-a-bit", &[2]).is_empty() && diagnoses("kill-two", &[1, 2]).is_empty());
    }

    #[test]
    fn only_slow_and_flapping_victims_may_be_demoted() {
        let may = |name| [0, 1].map(|round| may_demote(chosen(name)[0], round));
        for name in [
            "rolling-restart",
            "flood-one-partition",
            "crash-loop",
            "rejoin-far-behind",
        ] {
            assert_eq!(may(name), [false, false], "{name}");
        }
        assert_eq!(may("pause-leader"), [false, true]);
        assert_eq!([may("cut-and-heal"), may("slow-syncs")], [[true, true]; 2]);
    }

    #[test]
    fn a_wrong_diagnosis_fails() {
        let bad = |subject: &str, text: &str| Finding {
            level: "bad".to_owned(),
            subject: subject.to_owned(),
            text: text.to_owned(),
            advice: String::new(),
        };
        let slow = [bad("broker 2", "it is slow: its syncs take 600 ms")];
        assert!(spares_the_healthy(&slow, Expected::Culprit(2)).is_ok());
        assert!(spares_the_healthy(&slow, Expected::Culprit(1)).is_err());
        assert!(spares_the_healthy(&slow, Expected::NobodySlow).is_err());
        assert!(blames_the_culprit(&slow, Expected::Culprit(2)).is_ok());
        assert!(blames_the_culprit(&slow, Expected::Demoted(2)).is_err());
        assert!(blames_the_culprit(&[], Expected::Culprit(2)).is_err());
        let two = [bad("broker 2", "fenced"), bad("disk of broker 3", "full")];
        assert!(blames_the_culprit(&two, Expected::Culprit(2)).is_err());
    }
}
