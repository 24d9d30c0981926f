//! Nodes that are sick but alive, which the controller must demote.

use std::time::Duration;

use crate::fault::{Fault, LinkFault, Need, Step, Target, Trouble, Ways};

const SLOW_SYNCS: Step = Step::Trouble(Trouble::StalledSync(Duration::from_millis(600)));
/// A leader's share of this load needs about 3 Mbit/s towards its followers.
const LOAD: u32 = 600;

const fn of_a_leader(number: u32, name: &'static str, need: Need, steps: &'static [Step]) -> Fault {
    Fault {
        need,
        load: Some(LOAD),
        ..Fault::new(number, name, Target::Leader, steps)
    }
}

macro_rules! demoted {
    ($fault:expr, $repair:expr) => {
        &[$fault, Step::Demoted, Step::WritesBack, $repair, Step::InSync]
    };
}

pub const FAULTS: &[Fault] = &[
    of_a_leader(62, "slow-syncs", Need::BreakableDisks, demoted!(SLOW_SYNCS, Step::Mend)),
    of_a_leader(
        63,
        "starved-leader",
        Need::Processes,
        demoted!(Step::Starve, Step::StopStarving),
    ),
    of_a_leader(
        64,
        "lossy-link",
        Need::Network,
        demoted!(Step::LinkFault(Ways::ToOtherNodes, LinkFault::Lossy), Step::Clear),
    ),
    of_a_leader(
        65,
        "narrow-link-from-leader",
        Need::Network,
        demoted!(Step::LinkFault(Ways::FromVictims, LinkFault::Narrow), Step::Clear),
    ),
    of_a_leader(
        66,
        "flapping-leader",
        Need::Processes,
        &[
            Step::Pause,
            Step::Fenced,
            Step::Resume,
            Step::InSync,
            Step::Pause,
            Step::Fenced,
            Step::Resume,
            Step::Demoted,
            Step::WritesBack,
            Step::InSync,
        ],
    ),
    of_a_leader(
        67,
        "kill-during-demotion",
        Need::BreakableDisks,
        &[
            SLOW_SYNCS,
            Step::Demoted,
            Step::OutOfSync,
            Step::WritesBack,
            Step::Another(&[Step::Kill, Step::WritesBack, Step::Start]),
            Step::Mend,
            Step::InSync,
        ],
    ),
];
