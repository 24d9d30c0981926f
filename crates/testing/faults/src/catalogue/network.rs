//! Network faults; every node is a host of its own.

use std::time::Duration;

use crate::fault::{Fault, LinkFault, Need, Shape, Step, Target, Ways};
use crate::network::Refusal;

const fn seconds(seconds: u64) -> Step {
    Step::Wait(Duration::from_secs(seconds))
}

const fn of_network(number: u32, name: &'static str, target: Target, steps: &'static [Step]) -> Fault {
    Fault {
        need: Need::Network,
        ..Fault::new(number, name, target, steps)
    }
}

/// Cuts the link, waits until writes are back, keeps it cut for a while, and repairs it.
macro_rules! cut {
    ($ways:expr) => {
        &[
            Step::LinkFault($ways, LinkFault::Cut),
            Step::WritesBack,
            seconds(5),
            Step::Clear,
            Step::InSync,
        ]
    };
}

/// Refuses all packets between the victim and the controllers until the victim is fenced, and a little longer. With
/// RST, fencing may take a whole session timeout: only a sender learns of the refusal, and a controller may have
/// nothing to send.
macro_rules! refused {
    ($refusal:expr) => {
        &[
            Step::TakesRecord(Duration::from_secs(30)),
            Step::LinkFault(Ways::ToControllers, LinkFault::Refused($refusal)),
            Step::WritesBack,
            Step::Fenced,
            seconds(3),
            Step::Clear,
            Step::TakesRecord(Duration::from_secs(1)),
            Step::InSync,
        ]
    };
}

/// Drops the traffic to the victim's gRPC port. The victim's own connections still work.
const BLOCK_PORT: &[Step] = &[
    Step::LinkFault(Ways::TowardsVictims, LinkFault::GrpcPortBlocked),
    Step::LeadersMoved,
    Step::WritesBack,
    seconds(3),
    Step::Clear,
    Step::InSync,
];

pub const FAULTS: &[Fault] = &[
    of_network(
        1,
        "kill-leader-with-address",
        Target::Leader,
        &[
            Step::KillWithAddress,
            Step::WritesBack,
            Step::Clear,
            Step::Start,
            Step::InSync,
        ],
    )
    .within(300)
    .quick(),
    of_network(
        14,
        "cut-leader-from-followers",
        Target::Leader,
        cut!(Ways::ToOtherNodes),
    )
    .within(3000)
    .quick(),
    Fault {
        shape: Shape::Apart,
        ..of_network(
            15,
            "cut-leader-from-controllers",
            Target::Leader,
            cut!(Ways::ToControllers),
        )
        .within(3000)
    },
    of_network(
        16,
        "cut-clients-from-broker",
        Target::Leader,
        &[
            Step::LinkFault(Ways::ToClients, LinkFault::Cut),
            seconds(5),
            Step::Clear,
            Step::WritesBack,
            Step::InSync,
        ],
    ),
    of_network(17, "one-way-from-leader", Target::Leader, cut!(Ways::FromVictims))
        .within(3000)
        .quick(),
    of_network(17, "one-way-to-leader", Target::Leader, cut!(Ways::TowardsVictims)).within(3000),
    of_network(
        18,
        "cut-two-from-each-other",
        Target::TwoNodes,
        cut!(Ways::AmongVictims),
    )
    .within(3000),
    of_network(
        19,
        "cut-and-heal",
        Target::Leader,
        &[
            Step::Times(
                4,
                &[
                    Step::LinkFault(Ways::ToOtherNodes, LinkFault::Cut),
                    seconds(3),
                    Step::Clear,
                    seconds(3),
                ],
            ),
            Step::WritesBack,
            Step::InSync,
        ],
    )
    .within(4000),
    of_network(
        20,
        "storm",
        Target::AllNodes,
        &[
            Step::LinkFault(Ways::Everywhere, LinkFault::Storm),
            seconds(10),
            Step::Clear,
            Step::WritesBack,
            Step::InSync,
        ],
    ),
    of_network(
        21,
        "narrow-link",
        Target::Follower,
        &[
            Step::LinkFault(Ways::TowardsVictims, LinkFault::Narrow),
            Step::OutOfSync,
            Step::WritesBack,
            Step::Clear,
            Step::InSync,
        ],
    )
    .within(4000),
    Fault {
        without_failures: true,
        ..of_network(
            22,
            "reset-connections",
            Target::AllNodes,
            &[Step::Reset, Step::WritesBack, Step::InSync],
        )
        .within(1000)
        .quick()
    },
    Fault {
        shape: Shape::Apart,
        ..of_network(45, "refuse-leader-by-reset", Target::Leader, refused!(Refusal::Reset)).within(3000)
    },
    Fault {
        shape: Shape::Apart,
        ..of_network(
            45,
            "refuse-leader-by-icmp",
            Target::Leader,
            refused!(Refusal::Unreachable),
        )
        .within(3000)
    },
    Fault {
        load: Some(240),
        ..of_network(
            46,
            "large-records-on-slow-link",
            Target::Follower,
            &[
                // The victim is really slow. A demotion would hide whether the leaders take it for dead.
                Step::SlowBrokerAction("report"),
                Step::LinkFault(Ways::TowardsVictims, LinkFault::Slow),
                Step::LargeRecords(3),
                Step::Clear,
                Step::WritesBack,
                Step::SlowBrokerAction("demote"),
                Step::InSync,
            ],
        )
        .within(2000)
    },
    of_network(61, "block-leader-port", Target::Leader, BLOCK_PORT),
    of_network(61, "block-controller-port", Target::LeaderAndController, BLOCK_PORT),
    of_network(
        61,
        "block-candidate-port",
        Target::Leader,
        &[
            Step::LinkFault(Ways::TowardsVictims, LinkFault::GrpcPortBlocked),
            // The active controller's lease lapses, so the victim, which hears no heartbeats, wins the election.
            Step::Another(&[Step::Pause, Step::Wait(Duration::from_millis(1_500)), Step::Resume]),
            Step::LeadersMoved,
            Step::WritesBack,
            Step::Clear,
            Step::InSync,
        ],
    ),
];
