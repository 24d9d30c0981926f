//! Messages waiting to be sent on one replica stream, on either side.
//!
//! Workers add messages and never wait. The stream takes the next message when the connection has room for it, so
//! messages added meanwhile are sent together. Workers stop adding batches while too many are queued.
//! Of acknowledgements and high watermarks, only the newest for each partition is kept, so a slow connection holds one
//! of each. An outbox decides only the order: messages that start or end subscriptions go first. High watermarks wait
//! for the next batches of their partition, which carry them, but at most for `HIGH_WATERMARK_WAIT_MAX`. Batches that
//! are sent in parts take turns with the others.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use klamm_proto::replica::v1::{
    Acknowledge, Acknowledgement, Batches, FollowerMessage, Heartbeat, HighWatermarkUpdate, HighWatermarks,
    LeaderMessage, Open, Opened, PartitionBatches, Receiving, Subscribe, Subscription, SubscriptionAnswer,
    SubscriptionAnswers, Unsubscribe, Unsubscription, follower_message, leader_message,
};
use klamm_types::TopicPartition;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Notify;

use super::parts::{self, Splitter};
use super::queued::QueuedBytes;
use super::wakeups::Wakeups;

/// If a stream has sent nothing for this long, it sends a heartbeat.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// If a stream has received nothing for this long, it is considered dead.
pub const SILENCE_MAX: Duration = Duration::from_millis(2_000);
/// The size at which a message of batches or answers is full. On a slow link, everything else waits for it.
pub const MESSAGE_BYTES: usize = 256 << 10;
/// How long a high watermark waits for batches. A broker that redirects consumers to followers skips this wait.
const HIGH_WATERMARK_WAIT_MAX: Duration = Duration::from_millis(10);
/// The most partitions in one message, which keeps it well under the receiver's limits.
const PARTITIONS_MAX: usize = 4_096;

/// One side's messages, in the order in which they are sent.
pub trait Queue {
    type Message: Send;

    /// The next message, or the time at which to ask again.
    fn next(&mut self, now: Instant) -> Result<Self::Message, Instant>;

    /// Whether the queued messages can wait until the time that [`Queue::next`] has returned.
    fn can_wait(&self) -> bool {
        false
    }
}

/// A queue shared between the workers that fill it and the stream that empties it.
pub struct Outbox<Q> {
    state: Mutex<State<Q>>,
    changed: Arc<Notify>,
}

struct State<Q> {
    queue: Q,
    /// The stream has found no message at its last look.
    asleep: bool,
    closed: bool,
}

impl<Q: Queue> Outbox<Q> {
    pub fn new(queue: Q) -> Self {
        Self {
            state: Mutex::new(State {
                queue,
                asleep: false,
                closed: false,
            }),
            changed: Arc::default(),
        }
    }

    /// Changes the queue and wakes the stream.
    pub fn put(&self, change: impl FnOnce(&mut Q)) {
        self.stage(&mut Wakeups::default(), change);
    }

    /// Changes the queue, and leaves it to `wakeups` to wake the stream.
    pub fn stage(&self, wakeups: &mut Wakeups, change: impl FnOnce(&mut Q)) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        change(&mut state.queue);
        if state.asleep && !state.queue.can_wait() {
            wakeups.add(&self.changed);
        }
    }

    pub fn inspect<T>(&self, look: impl FnOnce(&Q) -> T) -> T {
        look(&self.state.lock().queue)
    }

    /// Ends the stream, and drops what was not sent.
    pub fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_one();
    }

    /// Waits for `ready`, or until the outbox is closed.
    pub async fn while_open(&self, ready: impl Future<Output = ()>) {
        let mut ready = std::pin::pin!(ready);
        while !self.state.lock().closed {
            tokio::select! {
                () = &mut ready => return,
                () = self.changed.notified() => {}
            }
        }
    }

    /// Waits for the next message; `None` when the outbox is closed.
    pub async fn next(&self) -> Option<Q::Message> {
        loop {
            let again = {
                let mut state = self.state.lock();
                if state.closed {
                    return None;
                }
                let next = state.queue.next(Instant::now());
                state.asleep = next.is_err();
                match next {
                    Ok(message) => return Some(message),
                    Err(again) => again,
                }
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = tokio::time::sleep_until(again.into()) => {}
            }
        }
    }
}

/// What a leader sends on one stream to one follower.
pub struct ToFollower {
    opened: Option<Opened>,
    answers: VecDeque<SubscriptionAnswer>,
    batches: VecDeque<PartitionBatches>,
    /// Sends batches that are too large for one message, if the follower accepts parts.
    splitter: Option<Splitter>,
    was_part: bool,
    pub queued: Arc<QueuedBytes>,
    high_watermarks: HashMap<TopicPartition, HighWatermarkUpdate>,
    /// When the oldest of them has waited long enough; `None` until the stream has looked at it.
    high_watermarks_due: Option<Instant>,
    /// Since the stream's last look, the queue has got a message that must not wait until then.
    has_urgent_news: bool,
    last_sent: Instant,
}

impl ToFollower {
    pub fn new(opened: Opened) -> Self {
        Self {
            opened: Some(opened),
            answers: VecDeque::new(),
            batches: VecDeque::new(),
            splitter: None,
            was_part: false,
            queued: Arc::default(),
            high_watermarks: HashMap::default(),
            high_watermarks_due: None,
            has_urgent_news: false,
            last_sent: Instant::now(),
        }
    }

    pub fn push_batches(&mut self, partition: TopicPartition, batches: PartitionBatches) {
        self.queued.add(parts::size(&batches));
        self.has_urgent_news = true;
        // The batches carry the newest high watermark themselves.
        self.high_watermarks.remove(&partition);
        let splitter = self
            .splitter
            .as_mut()
            .filter(|splitter| splitter.wants(partition, &batches));
        let Some(splitter) = splitter else {
            self.batches.push_back(batches);
            return;
        };
        // Earlier batches of the partition still go first.
        let of_partition =
            |other: &PartitionBatches| other.partition == batches.partition && other.topic_id == batches.topic_id;
        let (before, others) = self.batches.drain(..).partition::<VecDeque<_>, _>(of_partition);
        self.batches = others;
        before.into_iter().for_each(|one| splitter.push(partition, one));
        splitter.push(partition, batches);
    }

    /// The queued pushes that are not sent in parts.
    pub fn whole_count(&self) -> usize {
        self.batches.len()
    }

    /// Sends large batches in parts, because the follower accepts them. Must be called before anything is pushed.
    pub fn send_parts(&mut self) {
        self.splitter.get_or_insert_default();
    }

    fn next_batches(&mut self, now: Instant) -> Option<leader_message::Message> {
        let is_turn = !self.was_part || self.batches.is_empty();
        if let Some(splitter) = self.splitter.as_mut().filter(|_| is_turn)
            && let Some(message) = splitter.next(now)
        {
            self.was_part = true;
            return Some(message);
        }
        self.was_part = false;
        let partitions = next_part(&mut self.batches, parts::size);
        (!partitions.is_empty()).then_some(leader_message::Message::Batches(Batches { partitions }))
    }

    pub fn push_high_watermark(&mut self, partition: TopicPartition, update: HighWatermarkUpdate) {
        self.high_watermarks.insert(partition, update);
    }

    /// Sends the queued high watermarks without waiting for batches.
    pub fn expedite_high_watermarks(&mut self) {
        self.high_watermarks_due = Some(self.last_sent);
        self.has_urgent_news = true;
    }

    pub fn push_answer(&mut self, partition: TopicPartition, answer: SubscriptionAnswer) {
        // A high watermark that was not sent yet belongs to an older subscription.
        self.high_watermarks.remove(&partition);
        self.answers.push_back(answer);
        self.has_urgent_news = true;
    }
}

impl Queue for ToFollower {
    type Message = LeaderMessage;

    fn next(&mut self, now: Instant) -> Result<LeaderMessage, Instant> {
        use leader_message::Message;
        self.has_urgent_news = false;
        self.high_watermarks_due = if self.high_watermarks.is_empty() {
            None
        } else {
            Some(self.high_watermarks_due.unwrap_or(now + HIGH_WATERMARK_WAIT_MAX))
        };
        let message = if let Some(opened) = self.opened.take() {
            Message::Opened(opened)
        } else if !self.answers.is_empty() {
            // The producer state in an answer can be large.
            Message::Answers(SubscriptionAnswers {
                answers: next_part(&mut self.answers, SubscriptionAnswer::encoded_len),
            })
        } else if self.high_watermarks_due.is_some_and(|due| now >= due) {
            self.high_watermarks_due = None;
            Message::HighWatermarks(HighWatermarks {
                updates: drain(&mut self.high_watermarks),
            })
        } else if let Some(message) = self.next_batches(now) {
            self.queued.remove(parts::size_in(&message));
            message
        } else if let Some(due) = self.high_watermarks_due {
            return Err(due);
        } else {
            Message::Heartbeat(heartbeat(self.last_sent, now)?)
        };
        self.last_sent = now;
        Ok(LeaderMessage { message: Some(message) })
    }

    fn can_wait(&self) -> bool {
        !self.has_urgent_news && self.high_watermarks_due.is_some()
    }
}

/// What a follower sends on one stream to a leader.
pub struct ToLeader {
    open: Option<Open>,
    subscriptions: VecDeque<Subscription>,
    unsubscriptions: VecDeque<Unsubscription>,
    acknowledgements: HashMap<TopicPartition, Acknowledgement>,
    receiving: Option<Receiving>,
    last_sent: Instant,
}

impl ToLeader {
    pub fn new(open: Open) -> Self {
        Self {
            open: Some(open),
            subscriptions: VecDeque::new(),
            unsubscriptions: VecDeque::new(),
            acknowledgements: HashMap::default(),
            receiving: None,
            last_sent: Instant::now(),
        }
    }

    pub fn push_subscription(&mut self, partition: TopicPartition, subscription: Subscription) {
        // An acknowledgement that was not sent yet belongs to an older subscription.
        self.acknowledgements.remove(&partition);
        self.subscriptions.push_back(subscription);
    }

    pub fn push_unsubscription(&mut self, partition: TopicPartition, unsubscription: Unsubscription) {
        self.acknowledgements.remove(&partition);
        self.unsubscriptions.push_back(unsubscription);
    }

    pub fn push_acknowledgement(&mut self, partition: TopicPartition, newer: Acknowledgement) {
        let held = self.acknowledgements.entry(partition).or_default();
        let credit = if held.number == newer.number {
            held.credit.saturating_add(newer.credit)
        } else {
            newer.credit
        };
        *held = Acknowledgement { credit, ..newer };
    }

    pub fn push_receiving(&mut self, newer: Receiving) {
        self.receiving = Some(newer);
    }
}

impl Queue for ToLeader {
    type Message = FollowerMessage;

    fn next(&mut self, now: Instant) -> Result<FollowerMessage, Instant> {
        use follower_message::Message;
        let message = if let Some(open) = self.open.take() {
            Message::Open(open)
        } else if !self.unsubscriptions.is_empty() {
            let count = self.unsubscriptions.len().min(PARTITIONS_MAX);
            Message::Unsubscribe(Unsubscribe {
                unsubscriptions: self.unsubscriptions.drain(..count).collect(),
            })
        } else if !self.subscriptions.is_empty() {
            let count = self.subscriptions.len().min(PARTITIONS_MAX);
            Message::Subscribe(Subscribe {
                subscriptions: self.subscriptions.drain(..count).collect(),
            })
        } else if let Some(receiving) = self.receiving.take() {
            // Rare. Acknowledgements may always be waiting, and would hold it back.
            Message::Receiving(receiving)
        } else if !self.acknowledgements.is_empty() {
            Message::Acknowledge(Acknowledge {
                acknowledgements: drain(&mut self.acknowledgements),
            })
        } else {
            Message::Heartbeat(heartbeat(self.last_sent, now)?)
        };
        self.last_sent = now;
        Ok(FollowerMessage { message: Some(message) })
    }
}

/// A heartbeat if one is due, else when it will be.
fn heartbeat(last_sent: Instant, now: Instant) -> Result<Heartbeat, Instant> {
    if now.saturating_duration_since(last_sent) >= HEARTBEAT_INTERVAL {
        Ok(Heartbeat {})
    } else {
        Err(last_sent + HEARTBEAT_INTERVAL)
    }
}

fn drain<V>(map: &mut HashMap<TopicPartition, V>) -> Vec<V> {
    if map.len() <= PARTITIONS_MAX {
        return map.drain().map(|(_, value)| value).collect();
    }
    let keys: Vec<TopicPartition> = map.keys().take(PARTITIONS_MAX).copied().collect();
    keys.iter().filter_map(|key| map.remove(key)).collect()
}

/// Takes the items that fit into one message, and at least one.
fn next_part<T>(queue: &mut VecDeque<T>, size: impl Fn(&T) -> usize) -> Vec<T> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    while let Some(next) = queue.front() {
        let size = size(next);
        if !taken.is_empty() && bytes + size > MESSAGE_BYTES || taken.len() >= PARTITIONS_MAX {
            break;
        }
        bytes += size;
        taken.extend(queue.pop_front());
    }
    taken
}

#[cfg(test)]
mod tests;
