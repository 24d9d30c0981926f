//! Faults during moves, compaction and follower fetching; clock jumps; and faults that the cluster repairs by itself.

use std::time::Duration;

use crate::fault::{Fault, LinkFault, Move, Need, RACK_AWARE, Shape, Step, Target, Ways};

const HOUR: i64 = 3600;
/// Longer than the session and election timeouts.
const OUTLAST_TIMEOUTS: Step = Step::Wait(Duration::from_secs(3));
/// The new replicas need a backlog, or they would be in sync at once.
const BUILD_BACKLOG: Step = Step::Wait(Duration::from_secs(2));

const JUMPS: &[Step] = &[
    Step::Watch(Duration::ZERO),
    Step::SetClock(HOUR),
    OUTLAST_TIMEOUTS,
    Step::SetClock(-HOUR),
    OUTLAST_TIMEOUTS,
    Step::SetClock(0),
    Step::WritesBack,
    Step::InSync,
];

const KILL_DURING_MOVES: &[Step] = &[
    Step::Move(Move::Pending),
    Step::Kill,
    Step::WritesBack,
    Step::Start,
    Step::Move(Move::SourcesInSync),
];

/// Retention runs often and finds closed segments, so a node that misjudged their age would delete them.
const fn clock_jumps(name: &'static str, target: Target) -> Fault {
    Fault {
        need: Need::Clocks,
        settings: &["retention_check_interval_ms=500"],
        configs: &[("retention.ms", "5400000"), ("segment.ms", "2000")],
        without_failures: true,
        ..Fault::new(32, name, target, JUMPS).within(300)
    }
}

pub const FAULTS: &[Fault] = &[
    clock_jumps("clock-jumps-leader", Target::Leader),
    clock_jumps("clock-jumps-controller", Target::LeaderAndController),
    Fault {
        shape: Shape::FourBrokers,
        ..Fault::new(
            34,
            "kill-during-moves",
            Target::AllNodes,
            &[
                BUILD_BACKLOG,
                Step::Move(Move::Begin),
                Step::Each(KILL_DURING_MOVES),
                Step::Move(Move::CancelSome),
                Step::Others(KILL_DURING_MOVES),
                Step::Move(Move::Unthrottle),
                Step::Move(Move::Finished),
                Step::InSync,
            ],
        )
        .within(500)
    },
    Fault {
        settings: &[RACK_AWARE],
        with_compaction: true,
        ..Fault::new(
            44,
            "kill-during-compaction",
            Target::AllNodes,
            &[Step::Each(&[
                Step::Compacted,
                Step::Kill,
                Step::WritesBack,
                Step::Start,
                Step::InSync,
            ])],
        )
        .within(500)
    },
    Fault {
        shape: Shape::FourBrokers,
        need: Need::SmallDisks,
        without_failures: true,
        ..Fault::new(
            49,
            "full-disk-move-target",
            Target::EmptyBroker,
            &[
                BUILD_BACKLOG,
                Step::Move(Move::Begin),
                Step::Fill,
                Step::Move(Move::WaitingForSpace),
                Step::Move(Move::Unthrottle),
                OUTLAST_TIMEOUTS,
                Step::WritesBack,
                Step::Move(Move::Pending),
                Step::Free,
                Step::Move(Move::Finished),
                Step::InSync,
            ],
        )
        .within(300)
    },
    Fault {
        shape: Shape::FourBrokers,
        ..Fault::new(
            50,
            "lose-broker",
            Target::FourthBroker,
            &[
                BUILD_BACKLOG,
                Step::Kill,
                Step::WritesBack,
                Step::Move(Move::Heal),
                Step::InSync,
            ],
        )
        .within(300)
    },
    Fault {
        need: Need::SmallDisks,
        ..Fault::new(
            51,
            "leader-fills-gradually",
            Target::Leader,
            &[
                Step::FillAlmost,
                Step::LeadersMoved,
                Step::WritesBack,
                Step::OutOfSync,
                Step::WritesBack,
                Step::Free,
                Step::InSync,
            ],
        )
        .within(300)
    },
    Fault {
        need: Need::SmallDisks,
        ..Fault::new(
            51,
            "leader-fills-suddenly",
            Target::Leader,
            &[
                Step::Fill,
                Step::LeadersMoved,
                Step::OutOfSync,
                Step::WritesBack,
                Step::Free,
                Step::InSync,
            ],
        )
        .within(300)
    },
    Fault {
        need: Need::Network,
        settings: &[RACK_AWARE],
        ..Fault::new(
            52,
            "cut-nearest-replica",
            Target::Follower,
            &[
                Step::ReadFromVictim,
                Step::LinkFault(Ways::ToOtherNodes, LinkFault::Cut),
                // A client may ask the victim, whose stale metadata still list it as in sync.
                Step::Fenced,
                Step::WritesBack,
                Step::ReadToEnd,
                Step::Clear,
                Step::ReadFromVictim,
                Step::InSync,
            ],
        )
        .within(3000)
        .quick()
    },
];
