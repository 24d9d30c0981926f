//! Faults during which a share group consumes the load's topic as a queue.

use std::time::Duration;

use crate::fault::{Fault, Move, Shape, Step, Target};

const KILLED: &[Step] = &[
    Step::Kill,
    Step::WritesBack,
    Step::DeliveriesBack,
    Step::Start,
    Step::InSync,
];
const PAUSED: &[Step] = &[
    Step::Pause,
    Step::WritesBack,
    Step::DeliveriesBack,
    Step::Resume,
    Step::InSync,
];
const CONSUMER_KILLED: &[Step] = &[
    Step::Watch(Duration::ZERO),
    Step::KillConsumer,
    Step::DeliveriesBack,
    Step::InSync,
];
const MOVED: &[Step] = &[
    Step::Watch(Duration::ZERO),
    Step::Move(Move::Begin),
    Step::Move(Move::Unthrottle),
    Step::Move(Move::Finished),
    Step::DeliveriesBack,
    Step::InSync,
];

const fn of_queue(number: u32, name: &'static str, target: Target, steps: &'static [Step]) -> Fault {
    Fault {
        queue_consumers: 3,
        load: Some(600),
        ..Fault::new(number, name, target, steps)
    }
}

pub const FAULTS: &[Fault] = &[
    of_queue(53, "queue-kill-leader", Target::Leader, KILLED).within(300),
    of_queue(53, "queue-pause-leader", Target::Leader, PAUSED).within(4000),
    of_queue(54, "queue-kill-coordinator", Target::QueueCoordinator, KILLED).within(500),
    // With more members than partitions, the victim shares its partitions.
    Fault {
        queue_consumers: 12,
        ..of_queue(55, "queue-kill-consumer", Target::Leader, CONSUMER_KILLED)
    },
    of_queue(55, "queue-kill-sole-consumer", Target::Leader, CONSUMER_KILLED),
    Fault {
        shape: Shape::FourBrokers,
        ..of_queue(56, "queue-move-partitions", Target::EmptyBroker, MOVED).within(300)
    },
];
