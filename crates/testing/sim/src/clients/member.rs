//! The model of a group member: a process that makes calls, receives responses and may crash. There is one model per
//! protocol.

use std::collections::{BTreeMap, BTreeSet};

use klamm_coordinator::{Call, Reply};
use klamm_types::{Offset, TopicId};

use super::{classic::Classic, consumer::Consumer, streams::Thread};
use crate::plan::Time;
use crate::rng::Rng;

/// What a member knows about its surroundings.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings {
    pub now: Time,
    pub topic: TopicId,
    pub partitions: usize,
    /// Whether healing has begun, so that members no longer rebalance without a reason.
    pub settled: bool,
}

/// What a member does when it wakes: the calls it makes, in this order on one connection.
#[derive(Default)]
pub struct Act {
    pub calls: Vec<Call>,
}

/// The response to a call; `None` if none came in time, or if it was of no use.
pub type Heard<'a> = Option<&'a Reply>;

/// The partitions that an owner claims. Within an epoch (a generation or member epoch), each partition has one owner.
pub struct Claim {
    pub owner: String,
    pub epoch: i32,
    pub partitions: BTreeSet<i32>,
}

/// A member process. It knows the coordinator only from the responses to its calls.
pub trait Model: std::fmt::Debug {
    /// When it next wants to act without having received anything; `None` if it only waits for responses.
    fn next_wake(&self) -> Option<Time>;

    fn wake(&mut self, around: Surroundings, rng: &mut Rng) -> Act;

    fn hear(&mut self, around: Surroundings, call: &Call, heard: Heard<'_>);

    /// The process dies, and a new one takes its place.
    fn crash(&mut self, now: Time);

    /// It leaves the group, perhaps with a request to leave, and joins again later.
    fn leave(&mut self, again_at: Time) -> Option<Call>;

    /// The partitions it considers its own; `None` if it surely owns none.
    fn claim(&self) -> Option<Claim>;

    /// Only for a member of a streams group.
    fn thread(&self) -> Option<&Thread> {
        None
    }

    /// Its position in each partition that it owns.
    fn positions(&mut self) -> &mut BTreeMap<i32, i64>;
}

/// A member and its connection to the coordinator.
#[derive(Debug)]
pub struct Member {
    pub group: usize,
    pub model: Box<dyn Model>,
    pub paused_until: Time,
    /// Calls without a response.
    pub open: BTreeMap<u64, OpenCall>,
    pub target: (usize, u32),
    pub last_arrival: Time,
    pub is_cut: bool,
    pub wake_set: Option<Time>,
    /// The coordinator may have lost the assignment that this member holds, and may count its generation again.
    pub may_hold_lost_state: bool,
}

/// A call, and the committed offsets at the time it was made.
#[derive(Debug)]
pub struct OpenCall {
    pub call: Call,
    pub sent: Time,
    pub due: BTreeMap<i32, Offset>,
    /// For a commit: the lowest offset of each partition that the member has tried to commit since. Responses may come
    /// in any order.
    pub overtaken: BTreeMap<i32, Offset>,
}

impl Member {
    /// Call for each new commit: those still in flight are older.
    pub fn overtakes(&mut self, partition: i32, offset: Offset) {
        for open in self.open.values_mut() {
            let least = open.overtaken.entry(partition).or_insert(offset);
            *least = offset.min(*least);
        }
    }

    /// The protocol alternates from group to group.
    pub fn new(index: usize, group: usize, kind: usize, start: Time) -> Member {
        let name = format!("member-{index}");
        let model: Box<dyn Model> = match kind % 2 {
            0 => Box::new(Consumer::new(name, group_name(group), start, None)),
            _ => Box::new(Classic::new(name, group_name(group), start)),
        };
        Member::with(group, model)
    }

    /// A thread of a streams application.
    pub fn thread(index: usize, group: usize, process: usize, start: Time) -> Member {
        let (name, thread) = (format!("thread-{index}"), Some(Thread::new(process)));
        Member::with(group, Box::new(Consumer::new(name, group_name(group), start, thread)))
    }

    fn with(group: usize, model: Box<dyn Model>) -> Member {
        Member {
            group,
            model,
            paused_until: 0,
            may_hold_lost_state: false,
            open: BTreeMap::new(),
            target: (0, 0),
            last_arrival: 0,
            is_cut: false,
            wake_set: None,
        }
    }
}

pub fn group_name(group: usize) -> String {
    format!("group-{group}")
}
