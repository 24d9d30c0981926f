//! Disk faults that need a breakable disk.

use std::time::Duration;

use crate::fault::{Fault, Loss, Need, Step, Target, Trouble};

const fn of_disks(number: u32, name: &'static str, target: Target, steps: &'static [Step]) -> Fault {
    Fault {
        need: Need::BreakableDisks,
        ..Fault::new(number, name, target, steps)
    }
}

/// The disk fails once; the replica stays stopped until its node is restarted.
macro_rules! fails {
    ($trouble:expr) => {
        &[
            Step::Trouble($trouble),
            Step::WritesBack,
            Step::Mend,
            Step::Kill,
            Step::WritesBack,
            Step::Start,
            Step::InSync,
        ]
    };
}

/// Data that nothing else has flushed are flushed by a checkpoint every 3 s (`checkpoint_interval_ms`), which takes a
/// while.
const UNFLUSHED_MAX: Duration = Duration::from_secs(4);
/// Long enough that some records survive.
const LONGER_THAN_UNFLUSHED: Duration = Duration::from_secs(8);
const TEN_SECONDS: Duration = Duration::from_secs(10);

/// The disk stalls until other replicas lead, and then goes on.
macro_rules! stalls {
    ($trouble:expr) => {
        &[Step::Trouble($trouble), Step::WritesBack, Step::Mend, Step::InSync]
    };
}

/// All disks take about 10 MB/s of the flood.
macro_rules! floods {
    ($partitions:expr) => {
        &[
            Step::Trouble(Trouble::SlowFlood(Duration::from_millis(25))),
            Step::Flood($partitions),
            Step::Mend,
            Step::WritesBack,
            Step::InSync,
        ]
    };
}

pub const FAULTS: &[Fault] = &[
    of_disks(
        8,
        "power-loss",
        Target::AllNodes,
        &[Step::Kill, Step::LosePower, Step::Start, Step::InSync],
    )
    .quick(),
    Fault {
        configs: &[("klamm.durability", "replicated")],
        ..of_disks(
            8,
            "power-loss-replicated",
            Target::AllNodes,
            &[
                Step::Wait(LONGER_THAN_UNFLUSHED),
                Step::Kill,
                Step::LosePower,
                Step::Start,
                Step::InSync,
            ],
        )
        .losing(Loss::Newest(UNFLUSHED_MAX))
    },
    of_disks(
        9,
        "power-loss-leader",
        Target::Leader,
        &[Step::Kill, Step::LosePower, Step::WritesBack, Step::Start, Step::InSync],
    )
    .within(300),
    of_disks(26, "failed-write", Target::Leader, fails!(Trouble::FailedWrite)).within(4000),
    of_disks(26, "failed-sync", Target::Leader, fails!(Trouble::FailedSync))
        .within(4000)
        .quick(),
    of_disks(
        27,
        "stalled-syncs",
        Target::Leader,
        stalls!(Trouble::StalledSync(TEN_SECONDS)),
    )
    .within(4000),
    of_disks(27, "stalled-disk", Target::Leader, stalls!(Trouble::Stall(TEN_SECONDS)))
        .within(4000)
        .quick(),
    of_disks(48, "flood-one-partition", Target::AllNodes, floods!(1)).within(2000),
    Fault {
        // Each write is delayed, so a node with fewer threads would be slower than its leaders, and rightly leave the ISR.
        settings: &["partition_threads=3"],
        ..of_disks(48, "flood-many-partitions", Target::AllNodes, floods!(24)).within(2000)
    },
];
