//! Faults under which transactions are judged, beside a smaller usual load. Meanwhile a tenth of the transfers is aborted,
//! producers replace each other, and workers leave in the middle of a transaction.

use std::time::Duration;

use crate::fault::{Fault, LinkFault, Need, Step, Target, TransactionVersion, Ways};

/// The load beside the transactions, in records per second.
const LOAD: u32 = 600;

const fn seconds(seconds: u64) -> Step {
    Step::Wait(Duration::from_secs(seconds))
}

const KILLED: &[Step] = &[Step::Kill, Step::WritesBack, seconds(2), Step::Start, Step::InSync];
const TERMINATED: &[Step] = &[Step::Terminate, Step::WritesBack, Step::Start, Step::InSync];

const fn of_transactions(number: u32, name: &'static str, target: Target, steps: &'static [Step]) -> Fault {
    Fault {
        with_transactions: true,
        load: Some(LOAD),
        ..Fault::new(number, name, target, steps)
    }
}

pub const FAULTS: &[Fault] = &[
    of_transactions(
        43,
        "replace-producers",
        Target::Leader,
        &[Step::Watch(Duration::from_secs(5)), Step::InSync],
    ),
    of_transactions(47, "transactions-kill-leader", Target::Leader, KILLED).within(300),
    of_transactions(
        47,
        "transactions-kill-coordinator",
        Target::TransactionCoordinator,
        KILLED,
    )
    .within(500)
    .quick(),
    of_transactions(
        47,
        "transactions-pause-coordinator",
        Target::TransactionCoordinator,
        &[Step::Pause, Step::WritesBack, seconds(5), Step::Resume, Step::InSync],
    )
    .within(4000),
    Fault {
        need: Need::Network,
        ..of_transactions(
            47,
            "transactions-cut-coordinator",
            Target::TransactionCoordinator,
            &[
                Step::LinkFault(Ways::ToOtherNodes, LinkFault::Cut),
                Step::WritesBack,
                seconds(5),
                Step::Clear,
                Step::InSync,
            ],
        )
        .within(4000)
    },
    Fault {
        need: Need::SmallDisks,
        ..of_transactions(
            47,
            "transactions-full-disk",
            Target::TransactionCoordinator,
            &[Step::Fill, seconds(3), Step::Free, Step::WritesBack, Step::InSync],
        )
    },
    Fault {
        without_failures: true,
        ..of_transactions(
            47,
            "transactions-rolling-restart",
            Target::AllNodes,
            &[Step::Each(TERMINATED)],
        )
        .within(50)
    },
    of_transactions(
        57,
        "delay-end-txn-v1",
        Target::Leader,
        &[Step::DelayEndTxn(TransactionVersion::One), Step::InSync],
    )
    .quick(),
    of_transactions(
        57,
        "delay-end-txn-v2",
        Target::Leader,
        &[Step::DelayEndTxn(TransactionVersion::Two), Step::InSync],
    ),
];
