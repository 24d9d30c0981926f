//! The mistake that usually lies behind each finding, and its remedy.

use serde::Serialize;

use super::{Fault, Finding, Guarantee, Kind};

/// A likely cause of a failed check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Cause {
    pub cause: &'static str,
    pub remedy: &'static str,
}

const EARLY_COMMIT: Cause = Cause {
    cause: "The program commits offsets before their outputs are acknowledged.",
    remedy: "Set enable.auto.commit=false, and commit only after a successful flush.",
};
const IGNORED_TIMEOUT: Cause = Cause {
    cause: "The program commits after a flush or a delivery has timed out, or commits on a timer.",
    remedy: "Check the result of flush, and do not commit while outputs are pending.",
};
const IGNORED_ERROR: Cause = Cause {
    cause: "The program goes on or commits after a write has failed.",
    remedy: "Check the result of every write, and retry or exit without committing. A flush reports no errors.",
};
const WEAK_ACKS: Cause = Cause {
    cause: "The producer uses acks=0 or acks=1, or does not retry after a leader change.",
    remedy: "Set acks=all and enable.idempotence=true.",
};
const SKIPPED_OFFSET: Cause = Cause {
    cause: "The program commits an offset while the outputs of earlier inputs are pending.",
    remedy: "Commit each partition only up to its oldest unfinished input.",
};
const COMMIT_ON_CLOSE: Cause = Cause {
    cause: "The program commits unfinished inputs when it shuts down.",
    remedy: "Finish the batch and flush before the last commit. With auto-commit, closing a consumer commits too.",
};
const COMMIT_ON_REVOKE: Cause = Cause {
    cause: "The program commits or drops unfinished inputs in a rebalance.",
    remedy: "When partitions are revoked, flush before committing, and keep the inputs of the other partitions.",
};
const NO_REWIND: Cause = Cause {
    cause: "The program goes on after an aborted transaction, without reading its inputs again.",
    remedy: "After an abort, seek the consumer to its committed offsets, or exit.",
};
const NO_RESUME: Cause = Cause {
    cause: "The program does not resume at its oldest unfinished input.",
    remedy: "Use a fixed group.id, and commit the offset after the last finished input.",
};
const COUNTED_OFFSETS: Cause = Cause {
    cause: "The program assumes that offsets have no gaps.",
    remedy: "Take offsets from the records instead of counting them.",
};
const RETRIED_WRITE: Cause = Cause {
    cause: "The producer retries writes without idempotence, or the program sends them again itself.",
    remedy: "Set enable.idempotence=true, and leave retries to the producer.",
};
const NO_TRANSACTION: Cause = Cause {
    cause: "Outputs and offsets are not committed atomically, or a batch survives a rebalance.",
    remedy: "Send the offsets in the transaction of their outputs, and discard the inputs of revoked partitions.",
};
const LATE_COMMIT: Cause = Cause {
    cause: "The program processes inputs before their commit has succeeded.",
    remedy: "Commit synchronously first, and discard the batch if the commit fails.",
};
const OVERTAKING: Cause = Cause {
    cause: "The program processes a partition in parallel, or its producer retries without idempotence.",
    remedy: "Set enable.idempotence=true. If order matters only per key, check with --keys.",
};
const READ_UNCOMMITTED: Cause = Cause {
    cause: "The consumer reads the records of aborted transactions.",
    remedy: "Set isolation.level=read_committed.",
};
pub(super) const STALL: Cause = Cause {
    cause: "The program hangs after an error, or keeps using a client that has failed for good.",
    remedy: "Exit after a fatal error. If the program is only slow, raise --idle-timeout.",
};

/// The causes of the findings that break the guarantee. A cause that another one explains is left out.
pub(super) fn causes(findings: &[Finding], guarantee: Guarantee) -> Vec<Cause> {
    let mut causes = Vec::new();
    let is_provoked = |finding: &&Finding| {
        findings
            .iter()
            .all(|other| other.kind != finding.kind || other.fault.is_some())
    };
    for finding in findings.iter().filter(|finding| !finding.allowed).filter(is_provoked) {
        let cause = finding.fault.map(|fault| cause_of(finding.kind, fault, guarantee));
        causes.extend(cause.filter(|cause| !causes.contains(cause)));
    }
    if causes.contains(&EARLY_COMMIT) {
        let explained = [
            IGNORED_TIMEOUT,
            SKIPPED_OFFSET,
            COMMIT_ON_CLOSE,
            COMMIT_ON_REVOKE,
            NO_RESUME,
        ];
        causes.retain(|cause| !explained.contains(cause));
    }
    causes
}

fn cause_of(kind: Kind, fault: Fault, guarantee: Guarantee) -> Cause {
    match (kind, fault) {
        (Kind::Lost, _) => cause_of_loss(fault),
        (Kind::Aborted, _) => READ_UNCOMMITTED,
        (Kind::Reordered, _) => OVERTAKING,
        (Kind::Repeated, Fault::LoseAck | Fault::KillOutputLeader | Fault::PauseOutputLeader) => RETRIED_WRITE,
        (Kind::Repeated, _) if guarantee == Guarantee::AtMostOnce => LATE_COMMIT,
        (Kind::Repeated, _) => NO_TRANSACTION,
    }
}

fn cause_of_loss(fault: Fault) -> Cause {
    match fault {
        Fault::KillBeforeWrite => EARLY_COMMIT,
        Fault::WriteOutage => IGNORED_TIMEOUT,
        Fault::PartitionOutage => SKIPPED_OFFSET,
        Fault::StopBeforeWrite => COMMIT_ON_CLOSE,
        Fault::RefuseWrite | Fault::RefuseAllWrites | Fault::LoseAck => IGNORED_ERROR,
        // Every node may also lead an output partition.
        Fault::LoseWrite
        | Fault::KillOutputLeader
        | Fault::PauseOutputLeader
        | Fault::KillInputLeader
        | Fault::KillCoordinator => WEAK_ACKS,
        Fault::Rebalance | Fault::RebalanceBeforeWrite | Fault::ExpireSession => COMMIT_ON_REVOKE,
        Fault::FailCommit | Fault::FenceTransaction | Fault::TimeOutTransaction => NO_REWIND,
        Fault::KillProgram | Fault::KillBeforeCommit => NO_RESUME,
        Fault::AbortInputs => COUNTED_OFFSETS,
    }
}
