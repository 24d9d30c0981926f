//! Explains the read-only settings in which a broker names the partitions that may lack committed records.

use klamm_types::NodeId;

use super::{Problem, ProblemArea, Severity};

/// `None` for any other setting.
pub(super) fn problem(broker: NodeId, setting: &str, partitions: &str) -> Option<Problem> {
    let (severity, text, advice) = match setting {
        "klamm.unverified.partitions" => (
            Severity::Warning,
            format!("broker {broker} leads {partitions} after an unverified election"),
            "start the absent replicas, whose logs show whether the leader has all committed records",
        ),
        "klamm.old.copy.partitions" => (
            Severity::Critical,
            format!("broker {broker} started from an old copy, so acknowledged records of {partitions} may be lost"),
            "no replica has a longer log; restore the records from a backup. This report ends after one day",
        ),
        "klamm.damaged.journal.partitions" => (
            Severity::Critical,
            format!(
                "broker {broker} started with a damaged journal, so acknowledged records of {partitions} may be lost"
            ),
            "these partitions have no other replica; write their newest records again, or restore them from a backup. \
             This report ends when the broker restarts",
        ),
        "klamm.overwritten.partitions" => (
            Severity::Critical,
            format!("the leader of {partitions} has lost committed records, which broker {broker} has set aside"),
            "run `klamm set-aside list --data-dir DIR` on that broker, export the records, and then discard them",
        ),
        _ => return None,
    };
    Some(Problem {
        area: ProblemArea::Topic,
        name: None,
        severity,
        text,
        advice: advice.to_owned(),
    })
}
