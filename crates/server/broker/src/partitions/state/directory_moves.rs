//! The state that all moves between a broker's data directories share.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Instant;

use klamm_log::{CopyProgress, Log};
use klamm_metadata::image::DirectoryTarget;
use klamm_types::TopicPartition;
use parking_lot::Mutex;

use crate::pace::turns::Turns;
use crate::partitions::state::command::Command;
use crate::partitions::state::hosted::Hosted;
use crate::partitions::state::mailbox::Mailbox;

/// A replica on its way to the worker of its new directory.
pub(crate) struct Arrival {
    pub hosted: Box<Hosted>,
    pub log: Box<Log>,
    /// The commands that the replica has not handled yet, in order.
    pub commands: VecDeque<Command>,
}

pub(crate) struct DirectoryMoves {
    /// The complete copies, for the controller.
    pub commits: Mailbox<(TopicPartition, DirectoryTarget)>,
    pub arrivals: Mutex<HashMap<TopicPartition, Arrival>>,
    pub throttle: Mutex<Turns<TopicPartition>>,
    /// The copies that have begun.
    pub progress: Mutex<BTreeMap<TopicPartition, CopyProgress>>,
}

impl Default for DirectoryMoves {
    fn default() -> DirectoryMoves {
        DirectoryMoves {
            commits: Mailbox::default(),
            arrivals: Mutex::default(),
            throttle: Mutex::new(Turns::new(0, Instant::now())),
            progress: Mutex::default(),
        }
    }
}
