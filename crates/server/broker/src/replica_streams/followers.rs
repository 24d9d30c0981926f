//! The leader's side of replica streams: the followers, and the pairs of streams of each.
//!
//! A pair lasts until either stream ends; then every subscription made over it ends. The replication core decides which
//! subscriptions are valid, and what is pushed.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use klamm_proto::replica::v1::Opened;
use klamm_replication::{Lane, SubscriptionNumber};
use klamm_types::{BrokerEpoch, NodeId, TopicPartition};
use parking_lot::Mutex;

use super::outbox::{Outbox, ToFollower};
use super::queued::QueuedBytes;

/// Two streams of one follower, one for each lane.
pub struct FollowerPair {
    pub follower: NodeId,
    /// As given when the streams were opened.
    pub broker_epoch: BrokerEpoch,
    number: u64,
    index: u32,
    in_sync: Stream,
    catch_up: Stream,
    subscriptions: Mutex<HashMap<TopicPartition, SubscriptionNumber>>,
    ended: AtomicBool,
}

struct Stream {
    outbox: Arc<Outbox<ToFollower>>,
    queued: Arc<QueuedBytes>,
}

impl Stream {
    fn new(leader: NodeId) -> Stream {
        let queue = ToFollower::new(Opened { node_id: leader.0 });
        Stream {
            queued: Arc::clone(&queue.queued),
            outbox: Arc::new(Outbox::new(queue)),
        }
    }

    fn close(&self) {
        self.outbox.close();
        self.queued.end();
    }
}

impl FollowerPair {
    fn new(leader: NodeId, opening: Opening) -> Self {
        let Opening {
            follower,
            broker_epoch,
            number,
            index,
        } = opening;
        Self {
            follower,
            broker_epoch,
            number,
            index,
            in_sync: Stream::new(leader),
            catch_up: Stream::new(leader),
            subscriptions: Mutex::default(),
            ended: AtomicBool::new(false),
        }
    }

    pub fn outbox(&self, lane: Lane) -> &Arc<Outbox<ToFollower>> {
        &self.stream(lane).outbox
    }

    pub fn queued(&self, lane: Lane) -> &Arc<QueuedBytes> {
        &self.stream(lane).queued
    }

    fn stream(&self, lane: Lane) -> &Stream {
        match lane {
            Lane::InSync => &self.in_sync,
            Lane::CatchUp => &self.catch_up,
        }
    }

    /// Records a subscription, so that it ends with the pair.
    pub fn subscribed(&self, partition: TopicPartition, number: SubscriptionNumber) {
        self.subscriptions.lock().insert(partition, number);
    }

    pub fn unsubscribed(&self, partition: TopicPartition, number: SubscriptionNumber) {
        let mut subscriptions = self.subscriptions.lock();
        if subscriptions.get(&partition) == Some(&number) {
            subscriptions.remove(&partition);
        }
    }

    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Closes both streams. The first caller gets the subscriptions that end with them.
    fn end(&self) -> HashMap<TopicPartition, SubscriptionNumber> {
        self.ended.store(true, Ordering::Release);
        self.in_sync.close();
        self.catch_up.close();
        std::mem::take(&mut *self.subscriptions.lock())
    }
}

/// Subscriptions that have ended with their pair.
pub struct EndedPair {
    pub pair: Arc<FollowerPair>,
    pub subscriptions: HashMap<TopicPartition, SubscriptionNumber>,
}

/// The newest pair of each follower and index.
#[derive(Default)]
pub struct Followers {
    state: Mutex<State>,
    count: AtomicUsize,
}

#[derive(Default)]
struct State {
    pairs: HashMap<(NodeId, u32), Arc<FollowerPair>>,
    /// Set when this broker stops: no more streams are accepted.
    closed: bool,
}

/// What a follower sends when it opens a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opening {
    pub follower: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub number: u64,
    pub index: u32,
}

impl Followers {
    /// The number of pairs.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the pair to which a new stream belongs, and the pair that it replaces, if any. Returns `None` if the
    /// stream's pair has ended, if the follower has streams from a newer registration, or if this broker is stopping.
    pub fn join(&self, leader: NodeId, opening: Opening) -> Option<(Arc<FollowerPair>, Option<EndedPair>)> {
        let mut state = self.state.lock();
        if state.closed {
            return None;
        }
        if let Some(current) = state.pairs.get(&(opening.follower, opening.index)) {
            let same = current.number == opening.number && current.broker_epoch == opening.broker_epoch;
            if same && !current.has_ended() {
                return Some((Arc::clone(current), None));
            }
            if current.broker_epoch > opening.broker_epoch || same {
                return None;
            }
        }
        let pair = FollowerPair::new(leader, opening);
        let pair = Arc::new(pair);
        let replaced = state.pairs.insert((opening.follower, opening.index), Arc::clone(&pair));
        self.count.store(state.pairs.len(), Ordering::Relaxed);
        drop(state);
        let replaced = replaced.map(|old| EndedPair {
            subscriptions: old.end(),
            pair: old,
        });
        Some((pair, replaced))
    }

    /// Ends the pair, because one of its streams has ended.
    pub fn leave(&self, pair: &Arc<FollowerPair>) -> EndedPair {
        let mut state = self.state.lock();
        if state
            .pairs
            .get(&(pair.follower, pair.index))
            .is_some_and(|current| Arc::ptr_eq(current, pair))
        {
            state.pairs.remove(&(pair.follower, pair.index));
        }
        self.count.store(state.pairs.len(), Ordering::Relaxed);
        drop(state);
        EndedPair {
            subscriptions: pair.end(),
            pair: Arc::clone(pair),
        }
    }

    /// Ends all pairs when this broker stops.
    pub fn end_all(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        for (_, pair) in state.pairs.drain() {
            pair.end();
        }
    }
}
