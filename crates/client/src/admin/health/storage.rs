//! Reports offline data directories, failing or damaged backups, and inherited objects. These checks need
//! the permission to describe the cluster.

use std::collections::BTreeSet;

use futures_util::future::{join, join_all};
use klamm_types::{NodeId, counted};

use super::{Problem, ProblemArea, Severity, Survey};
use crate::admin::{BackupStatus, Disk};

impl Survey<'_> {
    pub(super) async fn storage(&self) -> Vec<Problem> {
        let (no_partitions, mut requests) = (&BTreeSet::new(), Vec::new());
        for broker in self.brokers.iter().filter(|broker| !broker.fenced) {
            let id = broker.id;
            requests.push(async move { (id, self.ask(self.admin.describe_disks_of(id, no_partitions)).await) });
        }
        let (disks, backups) = join(join_all(requests), self.ask(self.admin.backup_status())).await;
        let findings = backups.iter().flat_map(|status| {
            [
                of_conflict(status),
                of_backups(status),
                of_damage(status),
                of_inherited(status),
            ]
        });
        let mut problems = Vec::from_iter(findings.flatten());
        for (broker, disks) in disks {
            problems.extend(disks.iter().flatten().filter_map(|disk| of_disk(broker, disk)));
        }
        problems
    }
}

fn of_disk(broker: NodeId, disk: &Disk) -> Option<Problem> {
    let (path, reason) = (&disk.path, &disk.failure.as_ref()?.reason);
    Some(Problem {
        area: ProblemArea::Disk,
        name: None,
        severity: Severity::Critical,
        text: format!("{path} of broker {broker} is offline: {reason}"),
        advice: format!(
            "repair or mount the disk and restart the broker, or rebuild its replicas on other disks with `klamm \
             cluster drain {broker} {path} --execute` and then remove the path from its settings"
        ),
    })
}

fn of_conflict(status: &BackupStatus) -> Option<Problem> {
    Some(Problem {
        area: ProblemArea::Backup,
        name: None,
        severity: Severity::Critical,
        text: status.conflict.clone()?,
        advice: "follow the runbook \"A second writer in the bucket\"; `klamm bucket reclaim --dry-run` shows whether the other \
                 writer has stopped".to_owned(),
    })
}

fn of_damage(status: &BackupStatus) -> Option<Problem> {
    Some(Problem {
        area: ProblemArea::Backup,
        name: None,
        severity: Severity::Critical,
        text: format!("the bucket has lost records: {}", status.damage.first().filter(|_| status.max_loss.is_some())?),
        advice: "put the objects that `klamm backup status` lists back, or delete their records; then run `klamm backup verify`".to_owned(),
    })
}

/// An attached bucket is meant to depend on its source.
fn of_inherited(status: &BackupStatus) -> Option<Problem> {
    let writable = Vec::from_iter(status.inherited.iter().filter(|topic| !topic.is_attached));
    let example = &writable.first()?.topic;
    Some(Problem {
        area: ProblemArea::Backup,
        name: None,
        severity: Severity::Warning,
        text: format!(
            "another cluster's objects still hold records of {}, such as {example}",
            counted(writable.len(), "topic")
        ),
        advice:
            "keep that cluster's topics and folder until `klamm backup status` shows that the objects are copied; if \
                 the copy stalls, the leaders' logs give the cause"
                .to_owned(),
    })
}

fn of_backups(status: &BackupStatus) -> Option<Problem> {
    let (limit, loss) = (status.max_loss?.as_secs_f64(), status.possible_loss?.as_secs_f64());
    let state = match (&status.newest, status.is_late()) {
        (None, true) => format!("there is no restore point yet, {loss:.0} s after backups were turned on"),
        (Some(_), true) => format!("a restore would lose {loss:.1} s of writes, but the limit is {limit} s"),
        (_, false) if status.problem.is_some() => "the last attempt at a restore point has failed".to_owned(),
        (_, false) => return None,
    };
    let is_copying = status.newest.is_none() && status.problem.is_none() && status.bytes_left > 0;
    Some(Problem {
        area: ProblemArea::Backup,
        name: None,
        severity: if status.is_late() && !is_copying {
            Severity::Critical
        } else {
            Severity::Warning
        },
        text: match &status.problem {
            Some(problem) => format!("{state}: {problem}"),
            None => state,
        },
        advice: "`klamm backup status` shows the progress and the cause".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_first_backup_that_is_still_copying_is_only_a_warning() {
        let found = |loss, problem: Option<&str>, bytes_left| {
            let status = BackupStatus {
                max_loss: Some(Duration::from_secs(60)),
                possible_loss: Some(Duration::from_secs(loss)),
                problem: problem.map(str::to_owned),
                bytes_left,
                ..BackupStatus::default()
            };
            of_backups(&status).map(|problem| problem.severity)
        };
        assert_eq!(of_backups(&BackupStatus::default()), None);
        assert_eq!(found(60, None, 0), None);
        assert_eq!(found(60, Some("the bucket is down"), 0), Some(Severity::Warning));
        assert_eq!(found(61, None, 1 << 30), Some(Severity::Warning));
        assert_eq!(found(61, Some("the bucket is down"), 1 << 30), Some(Severity::Critical));
        assert_eq!(found(61, None, 0), Some(Severity::Critical));
    }
}
