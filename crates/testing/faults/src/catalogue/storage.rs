//! Faults of one disk among several, and outages of the bucket.

use std::time::Duration;

use crate::fault::{Fault, Need, Step, Target, Trouble};

/// A failed directory stays offline until its node is restarted.
macro_rules! loses_a_disk {
    ($($first:expr),+) => {
        &[
            $($first,)+
            Step::WritesBack,
            Step::SecondDiskOffline,
            Step::Mend,
            Step::Terminate,
            Step::Start,
            Step::InSync,
        ]
    };
}

const fn of_the_bucket(name: &'static str, target: Target, steps: &'static [Step]) -> Fault {
    Fault {
        need: Need::Bucket,
        settings: &["tier_upload_interval_ms=1000", "retention_check_interval_ms=500"],
        configs: &[
            ("remote.storage.enable", "true"),
            ("segment.bytes", "1048576"),
            ("local.retention.bytes", "1"),
        ],
        ..Fault::new(60, name, target, steps)
    }
}

/// Longer than a request to the bucket may take.
const LONG_OUTAGE: Duration = Duration::from_secs(15);
/// Longer than the time between two uploads.
const SHORT_OUTAGE: Duration = Duration::from_secs(3);

pub const FAULTS: &[Fault] = &[
    Fault {
        need: Need::TwoDisks,
        ..Fault::new(
            58,
            "dead-disk",
            Target::Leader,
            loses_a_disk!(Step::Trouble(Trouble::Dead)),
        )
    }
    .within(300)
    .quick(),
    Fault {
        need: Need::TwoDisks,
        settings: &["data_dir_hang_timeout_ms=5000"],
        // A demotion would move the healthy disk's leaders too.
        ..Fault::new(
            59,
            "hung-disk",
            Target::Leader,
            loses_a_disk!(Step::SlowBrokerAction("report"), Step::Trouble(Trouble::Hang)),
        )
    }
    .within(4000),
    Fault {
        without_failures: true,
        ..of_the_bucket(
            "hung-bucket",
            Target::AllNodes,
            &[
                Step::Tiered,
                Step::Outage(Trouble::Hang),
                Step::Wait(LONG_OUTAGE),
                Step::WritesBack,
                Step::OutageOver,
                Step::Tiered,
                Step::ReadToEnd,
                Step::InSync,
            ],
        )
    }
    .within(300),
    of_the_bucket(
        "dead-bucket-kill-leader",
        Target::Leader,
        &[
            Step::Tiered,
            Step::Outage(Trouble::Dead),
            Step::Wait(SHORT_OUTAGE),
            Step::Kill,
            Step::WritesBack,
            Step::Start,
            Step::InSync,
            Step::OutageOver,
            Step::Tiered,
            Step::ReadToEnd,
            Step::InSync,
        ],
    )
    .within(300),
];
