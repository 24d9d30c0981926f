//! Batches that wait for their turn, so that a flood delays only its own partitions.
//!
//! Acknowledgements, metadata and fetches overtake the backlog, which to the core looks like a delay in the network.
//! The batches of one partition keep their order, and partitions take turns.

use std::collections::VecDeque;

use klamm_replication::Replica;
use klamm_types::TopicPartition;

/// Even a tiny batch costs a system call.
const COST_BYTES_MIN: usize = 1 << 10;

#[derive(Clone, Copy, Debug)]
pub struct BacklogLimits {
    /// Of the commands that the worker takes at once, batches of this many bytes skip the backlog.
    pub direct_bytes_max: usize,
    /// Larger batches never skip the backlog.
    pub small_bytes_max: usize,
    /// A turn ends after this many bytes, so that small batches get the same share of the disk as large ones.
    pub turn_bytes: usize,
}

impl Default for BacklogLimits {
    fn default() -> BacklogLimits {
        BacklogLimits {
            direct_bytes_max: 2 << 20,
            small_bytes_max: 128 << 10,
            turn_bytes: 400 << 10,
        }
    }
}

/// The batches of one partition that its core has not seen yet.
#[derive(Debug)]
pub struct Backlog<T> {
    partition: TopicPartition,
    /// With the size of each entry.
    queue: VecDeque<(T, usize)>,
    has_turn: bool,
}

impl<T> Backlog<T> {
    pub fn new(partition: TopicPartition) -> Backlog<T> {
        Backlog {
            partition,
            queue: VecDeque::new(),
            has_turn: false,
        }
    }

    /// The turn is over, or has been lost with the log. [`Turns::offer`] gives the partition another one.
    pub fn end_turn(&mut self) {
        self.has_turn = false;
    }
}

/// The partitions of a worker that have a backlog and room for it.
#[derive(Debug, Default)]
pub struct Turns {
    limits: BacklogLimits,
    queue: VecDeque<TopicPartition>,
    /// How many more bytes of the current commands may skip the backlog.
    direct_bytes: usize,
}

impl Turns {
    pub fn new(limits: BacklogLimits) -> Turns {
        Turns {
            limits,
            ..Turns::default()
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// The worker has taken new commands.
    #[inline]
    pub fn begin_commands(&mut self) {
        self.direct_bytes = self.limits.direct_bytes_max;
    }

    /// Whether batches may be appended at once: they are small, and nothing is ahead of them. Otherwise the caller MUST
    /// [`Turns::push`] them.
    pub fn lets_pass<T>(&mut self, replica: &Replica, backlog: &Backlog<T>, bytes: usize) -> bool {
        let is_small = bytes <= self.limits.small_bytes_max.min(self.direct_bytes);
        let passes = is_small && backlog.queue.is_empty() && replica.has_room();
        if passes {
            self.direct_bytes -= bytes;
        }
        passes
    }

    pub fn push<T>(&mut self, replica: &Replica, backlog: &mut Backlog<T>, batches: T, bytes: usize) {
        backlog.queue.push_back((batches, bytes));
        self.offer(replica, backlog);
    }

    /// Queues the partition for a turn if it can append from its backlog. MUST follow each step of the core.
    pub fn offer<T>(&mut self, replica: &Replica, backlog: &mut Backlog<T>) {
        if !backlog.queue.is_empty() && !backlog.has_turn && replica.has_room() {
            backlog.has_turn = true;
            self.queue.push_back(backlog.partition);
        }
    }

    #[inline]
    pub fn begin_turn(&mut self) -> Option<Turn> {
        Some(Turn {
            partition: self.queue.pop_front()?,
            bytes_left: self.limits.turn_bytes,
        })
    }
}

#[derive(Debug)]
pub struct Turn {
    pub partition: TopicPartition,
    bytes_left: usize,
}

impl Turn {
    /// The next batches to append. At the end of the turn, the partition lines up for its next one.
    pub fn take<T>(&mut self, turns: &mut Turns, replica: &Replica, backlog: &mut Backlog<T>) -> Option<T> {
        if self.bytes_left > 0
            && replica.has_room()
            && let Some((batches, bytes)) = backlog.queue.pop_front()
        {
            self.bytes_left = self.bytes_left.saturating_sub(bytes.max(COST_BYTES_MIN));
            return Some(batches);
        }
        backlog.end_turn();
        turns.offer(replica, backlog);
        None
    }
}
