//! Names the mistake behind a finding if the trace shows it. A finding without such evidence gets no cause.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::anomalies::surplus;
use super::evidence::Evidence;
use super::{Destination, Fault, Finding, Guarantee, Kind};

/// A mistake that the check has observed, and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cause {
    pub cause: String,
    pub remedy: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Mistake {
    cause: &'static str,
    remedy: &'static str,
}

const EARLY_COMMIT: Mistake = Mistake {
    cause: "The program committed inputs before their outputs were written.",
    remedy: "Commit or accept an input only after its write has succeeded. Automatic commits must wait for that too.",
};
const IGNORED_TIMEOUT: Mistake = Mistake {
    cause: "The program committed inputs while their writes kept failing.",
    remedy: "Do not commit while outputs are pending, even after a flush or a delivery has timed out.",
};
const IGNORED_ERROR: Mistake = Mistake {
    cause: "The program committed inputs whose writes had failed.",
    remedy: "Check the result of every write, and retry or exit without committing. A flush reports no errors.",
};
const WEAK_ACKS: Mistake = Mistake {
    cause: "The producer writes with acks=0 or acks=1.",
    remedy: "Set acks=all and enable.idempotence=true.",
};
const SKIPPED_OFFSET: Mistake = Mistake {
    cause: "The program committed a finished input while earlier inputs of its partition were unfinished.",
    remedy: "Commit each partition only up to its oldest unfinished input.",
};
const COMMIT_ON_CLOSE: Mistake = Mistake {
    cause: "The program committed unfinished inputs while it was being stopped.",
    remedy: "Finish the batch and flush before the last commit. With auto-commit, closing a consumer commits too.",
};
const COMMIT_ON_REVOKE: Mistake = Mistake {
    cause: "The program committed unfinished inputs during or after a rebalance.",
    remedy: "When partitions are revoked, flush before committing, and keep the inputs of the other partitions.",
};
const NO_REWIND: Mistake = Mistake {
    cause: "The program went on after an aborted transaction, without processing its inputs again.",
    remedy: "After an abort, seek the consumer to its committed offsets, or exit.",
};
const NO_RESUME: Mistake = Mistake {
    cause: "After a restart, the program skipped inputs that it had neither written nor committed.",
    remedy: "If it stores the ids or offsets that it has seen, store them only after the output is written. Otherwise \
             resume at the offsets of a fixed group.id.",
};
const NO_IDEMPOTENCE: Mistake = Mistake {
    cause: "The producer retried writes without idempotence.",
    remedy: "Set enable.idempotence=true, and leave retries to the producer.",
};
const NO_TRANSACTION: Mistake = Mistake {
    cause: "The program wrote outputs or committed offsets outside a transaction.",
    remedy: "Write all outputs and dead letters in a transaction, and send their offsets in the same transaction.",
};
const MISSING_OFFSETS: Mistake = Mistake {
    cause: "A transaction committed outputs without the offsets of their inputs.",
    remedy: "Send the offset after the last input of every partition that the transaction has read.",
};
const REPEATED_ROW: Mistake = Mistake {
    cause: "The program stored an input again that the sink already had.",
    remedy: "Give the rows a unique key, or store the offsets in the same database transaction as the rows.",
};
const LATE_COMMIT: Mistake = Mistake {
    cause: "The program processed inputs before their commit had succeeded.",
    remedy: "Commit synchronously first, and discard the batch if the commit fails.",
};
const READ_UNCOMMITTED: Mistake = Mistake {
    cause: "The consumer reads the records of aborted transactions.",
    remedy: "Set isolation.level=read_committed.",
};

/// The causes of the findings that break the guarantee. A cause that another one explains is left out.
pub(super) fn causes(evidence: &Evidence<'_>, findings: &[Finding], guarantee: Guarantee) -> Vec<Cause> {
    // A program that drops, multiplies or reorders inputs without any fault may do so on purpose.
    let may_be_intended =
        |kind| kind != Kind::EarlyCommit && findings.iter().any(|one| one.kind == kind && one.fault.is_none());
    let has_weak_acks = evidence
        .history
        .trace
        .iter()
        .any(|entry| matches!(entry.acks, Some(0 | 1)));
    let mut mistakes = BTreeSet::new();
    for finding in findings.iter().filter(|one| !one.allowed && !may_be_intended(one.kind)) {
        let mut votes = BTreeMap::<_, usize>::new();
        for &input in &finding.inputs {
            let mistake = match finding.kind {
                Kind::Lost if has_weak_acks && breaks_a_write(finding.fault) => Some(WEAK_ACKS),
                Kind::Lost => of_loss(evidence, input, finding.fault),
                Kind::EarlyCommit => of_commit(evidence, input, finding.fault),
                Kind::Repeated | Kind::Reordered if is_plain_retry(evidence, input, finding) => Some(NO_IDEMPOTENCE),
                Kind::Repeated => of_repeat(evidence, input, guarantee),
                Kind::Reordered => None,
                Kind::Aborted => Some(READ_UNCOMMITTED),
            };
            *votes.entry(mistake).or_default() += 1;
        }
        mistakes.extend(
            votes
                .into_iter()
                .max_by_key(|(_, count)| *count)
                .and_then(|(mistake, _)| mistake),
        );
    }
    for general in [EARLY_COMMIT, SKIPPED_OFFSET] {
        if mistakes.contains(&general) {
            let special = [
                IGNORED_TIMEOUT,
                SKIPPED_OFFSET,
                COMMIT_ON_CLOSE,
                COMMIT_ON_REVOKE,
                NO_RESUME,
                IGNORED_ERROR,
            ];
            mistakes.retain(|mistake| *mistake == general || !special.contains(mistake));
        }
    }
    let cause = |mistake: Mistake| Cause {
        cause: mistake.cause.to_owned(),
        remedy: mistake.remedy.to_owned(),
    };
    mistakes.into_iter().map(cause).collect()
}

/// Whether the fault leaves the outcome of a write open. Every node may also lead an output partition.
fn breaks_a_write(fault: Option<Fault>) -> bool {
    use Fault::{KillCoordinator, KillInputLeader, KillOutputLeader, LoseAck, LoseWrite, PauseOutputLeader};
    matches!(
        fault,
        Some(LoseAck | LoseWrite | KillOutputLeader | PauseOutputLeader | KillInputLeader | KillCoordinator)
    )
}

/// Whether an instance died between the sending of an input and `until_ms`.
fn has_restarted(evidence: &Evidence<'_>, input: usize, until_ms: u64) -> bool {
    let history = evidence.history;
    let period = history.inputs[input].at_ms..=until_ms;
    history.restarts_ms.iter().any(|at_ms| period.contains(at_ms))
}

fn of_loss(evidence: &Evidence<'_>, input: usize, fault: Option<Fault>) -> Option<Mistake> {
    let commit = evidence.commits[input]?;
    if has_restarted(evidence, input, commit.at_ms) {
        return Some(NO_RESUME);
    }
    match fault? {
        Fault::RefuseWrite | Fault::RefuseAllWrites | Fault::LoseWrite => Some(IGNORED_ERROR),
        Fault::FailCommit | Fault::FenceTransaction | Fault::TimeOutTransaction => {
            commit.is_transactional.then_some(NO_REWIND)
        }
        Fault::Rebalance | Fault::ExpireSession => Some(COMMIT_ON_REVOKE),
        Fault::KillBeforeWrite
        | Fault::WriteOutage
        | Fault::PartitionOutage
        | Fault::StopBeforeWrite
        | Fault::RebalanceBeforeWrite => of_commit(evidence, input, fault),
        _ => None,
    }
}

/// Distinguishes the ways in which a program commits an unfinished input.
fn of_commit(evidence: &Evidence<'_>, input: usize, fault: Option<Fault>) -> Option<Mistake> {
    let commit = evidence.commits[input]?;
    let last = commit.last_input;
    let is_overtaken = !evidence.outputs[last].is_empty() && evidence.is_finished_at(last, commit.moment);
    Some(match fault {
        _ if is_overtaken => SKIPPED_OFFSET,
        Some(Fault::WriteOutage) => IGNORED_TIMEOUT,
        Some(Fault::StopBeforeWrite) => COMMIT_ON_CLOSE,
        Some(Fault::Rebalance | Fault::RebalanceBeforeWrite) => COMMIT_ON_REVOKE,
        _ => EARLY_COMMIT,
    })
}

fn is_plain_retry(evidence: &Evidence<'_>, input: usize, finding: &Finding) -> bool {
    let mut requests = evidence.outputs[input]
        .iter()
        .filter_map(|output| evidence.request(output));
    breaks_a_write(finding.fault)
        && !has_restarted(evidence, input, finding.at_ms)
        && requests.any(|request| request.producer.is_none())
}

fn of_repeat(evidence: &Evidence<'_>, input: usize, guarantee: Guarantee) -> Option<Mistake> {
    let repeat = surplus(evidence, input)?;
    if repeat.destination == Destination::Sink {
        return Some(REPEATED_ROW);
    }
    let commit = evidence.commits[input];
    let write = evidence.request(evidence.outputs[input].first()?)?;
    let is_commit_later = commit.is_none_or(|commit| evidence.is_finished_at(input, commit.moment - 1));
    if guarantee == Guarantee::AtMostOnce {
        is_commit_later.then_some(LATE_COMMIT)
    } else if write.transactional_id.is_none() || commit.is_some_and(|commit| !commit.is_transactional) {
        Some(NO_TRANSACTION)
    } else {
        is_commit_later.then_some(MISSING_OFFSETS)
    }
}
