//! The follower's side of replica streams: links, which are pairs of streams, to each broker that it follows. Several
//! links to one leader let several threads receive. A subscription stays on the link on which it was made.
//!
//! When either stream ends, all subscriptions made over the link are lost, and the replication core is told. The core's
//! next subscription makes a new link. After a failed connection, the next attempt waits, longer each time. A link keeps
//! its subscriptions for several attempts: if thousands of cores subscribed again for each one, they would delay the
//! failover from a dead leader. The core decides what to subscribe to.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use klamm_proto::replica::v1::{Acknowledgement, Open, Subscription, Unsubscription};
use klamm_replication::{Event, Lane, SubscriptionNumber};
use klamm_transport::Dialer;
use klamm_types::{BrokerEpoch, ClusterId, LeaderEpoch, NodeId, TopicPartition};
use parking_lot::Mutex;

use super::StreamHost;
use super::convert::{SubscriptionKey, to_unsubscription, topic_bytes};
use super::dial::{self, LinkError};
use super::outbox::{Outbox, ToLeader};
use super::wakeups::Wakeups;
use crate::data_threads::DataThreads;

/// The pause before connecting to a broker again grows from this …
const DIAL_PAUSE_MIN: Duration = Duration::from_millis(10);
/// … to this.
const DIAL_PAUSE_MAX: Duration = Duration::from_millis(200);
/// A link that cannot connect ends after this time, because its target may be outdated.
const DIAL_TIME_MAX: Duration = Duration::from_secs(2);

/// The leader that a link connects to, and the identity that this broker uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub leader: NodeId,
    pub leader_broker_epoch: BrokerEpoch,
    /// host:port of its gRPC server; resolved for each connection.
    pub address: String,
    pub cluster: ClusterId,
    pub node: NodeId,
    pub broker_epoch: BrokerEpoch,
}

impl Target {
    fn open(&self, index: u32, pair: u64) -> Open {
        Open {
            cluster_id: bytes::Bytes::copy_from_slice(self.cluster.as_bytes()),
            node_id: self.node.0,
            broker_epoch: self.broker_epoch.0,
            leader_id: self.leader.0,
            lane: 0,
            pair,
            takes_parts: true,
            index,
        }
    }
}

/// One of the links to a leader, and the data thread for it.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkPlace {
    pub index: u32,
    pub thread: usize,
}

#[derive(Default)]
struct LinkState {
    /// The leader has accepted at least one of the streams.
    opened: bool,
    ended: bool,
    subscriptions: HashMap<TopicPartition, SubscriptionNumber>,
}

/// One pair of streams to one leader.
pub struct LeaderLink {
    pub target: Target,
    pub(super) index: u32,
    in_sync: Outbox<ToLeader>,
    catch_up: Outbox<ToLeader>,
    state: Mutex<LinkState>,
}

impl LeaderLink {
    fn new(target: Target, index: u32, pair: u64) -> Self {
        use klamm_proto::replica::v1::Lane as LaneMessage;
        let outbox = |lane: LaneMessage| {
            Outbox::new(ToLeader::new(Open {
                lane: lane.into(),
                ..target.open(index, pair)
            }))
        };
        Self {
            in_sync: outbox(LaneMessage::InSync),
            catch_up: outbox(LaneMessage::CatchUp),
            state: Mutex::default(),
            target,
            index,
        }
    }

    pub(super) fn outbox(&self, lane: Lane) -> &Outbox<ToLeader> {
        match lane {
            Lane::InSync => &self.in_sync,
            Lane::CatchUp => &self.catch_up,
        }
    }

    /// Sends a subscription. Returns false if the link has ended.
    #[must_use]
    pub fn subscribe(&self, partition: TopicPartition, number: SubscriptionNumber, message: Subscription) -> bool {
        let mut state = self.state.lock();
        if state.ended {
            return false;
        }
        state.subscriptions.insert(partition, number);
        self.in_sync.put(|queue| queue.push_subscription(partition, message));
        true
    }

    pub fn unsubscribe(&self, partition: TopicPartition, message: Unsubscription) {
        let mut state = self.state.lock();
        let number = SubscriptionNumber(message.number);
        if state.subscriptions.get(&partition) == Some(&number) {
            state.subscriptions.remove(&partition);
        }
        self.in_sync.put(|queue| queue.push_unsubscription(partition, message));
    }

    pub fn acknowledge(&self, partition: TopicPartition, message: Acknowledgement, wakeups: &mut Wakeups) {
        self.in_sync
            .stage(wakeups, |queue| queue.push_acknowledgement(partition, message));
    }

    /// Closes both streams. The first caller gets the lost subscriptions.
    pub fn end(&self) -> HashMap<TopicPartition, SubscriptionNumber> {
        let mut state = self.state.lock();
        state.ended = true;
        self.in_sync.close();
        self.catch_up.close();
        std::mem::take(&mut state.subscriptions)
    }

    pub(super) fn stream_opened(&self) {
        self.state.lock().opened = true;
    }

    fn was_opened(&self) -> bool {
        self.state.lock().opened
    }

    fn has_subscriptions(&self) -> bool {
        !self.state.lock().subscriptions.is_empty()
    }

    fn has_ended(&self) -> bool {
        self.state.lock().ended
    }
}

#[derive(Default)]
struct Slot {
    link: Option<Arc<LeaderLink>>,
    /// Failed connection attempts in a row.
    failures: u32,
}

#[derive(Default)]
struct Slots {
    /// With the link's index.
    by_leader: HashMap<(NodeId, u32), Slot>,
    /// The registrations of the leaders that take only one link.
    old_leaders: HashMap<NodeId, BrokerEpoch>,
    /// Set when this broker stops: no more links are made.
    closed: bool,
}

/// The links of this broker.
pub struct Links {
    slots: Mutex<Slots>,
    next_pair: AtomicU64,
    threads: DataThreads,
    dialer: Dialer,
}

impl Links {
    /// Streams run on `threads`. `first_pair` is random, so that pairs of different processes are not confused.
    pub fn new(threads: DataThreads, first_pair: u64, dialer: Dialer) -> Self {
        Self {
            slots: Mutex::default(),
            next_pair: AtomicU64::new(first_pair),
            threads,
            dialer,
        }
    }

    /// Connects to other brokers.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The link to `target`; a new one if there is none that fits. `None` if this broker is stopping.
    pub fn link<H: StreamHost>(&self, target: &Target, place: LinkPlace, host: &Arc<H>) -> Option<Arc<LeaderLink>> {
        let mut slots = self.slots.lock();
        if slots.closed {
            return None;
        }
        let is_old = slots.old_leaders.get(&target.leader) == Some(&target.leader_broker_epoch);
        let index = if is_old { 0 } else { place.index };
        let slot = slots.by_leader.entry((target.leader, index)).or_default();
        if let Some(link) = &slot.link
            && link.target == *target
            && !link.has_ended()
        {
            return Some(Arc::clone(link));
        }
        let pair = self.next_pair.fetch_add(1, Ordering::Relaxed);
        let link = Arc::new(LeaderLink::new(target.clone(), index, pair));
        let replaced = slot.link.replace(Arc::clone(&link));
        let pause = pause_after(slot.failures);
        drop(slots);
        if let Some(replaced) = replaced {
            lose(host.as_ref(), &replaced);
        }
        self.threads
            .of_worker(place.thread)
            .spawn(run(Arc::clone(host), Arc::clone(&link), pause));
        Some(link)
    }

    /// Ends all links when this broker stops.
    pub fn end_all(&self, host: &impl StreamHost) {
        self.slots.lock().closed = true;
        self.drop_all(host);
    }

    /// Ends the current links. New subscriptions make new ones.
    pub fn drop_all(&self, host: &impl StreamHost) {
        let mut slots = self.slots.lock();
        let links: Vec<_> = slots.by_leader.drain().filter_map(|(_, slot)| slot.link).collect();
        drop(slots);
        for link in links {
            lose(host, &link);
        }
    }

    /// Ends the subscriptions of some partitions, and keeps the links for the others.
    pub fn unsubscribe_where(&self, host: &impl StreamHost, is_ended: impl Fn(TopicPartition) -> bool) {
        let slots = self.slots.lock();
        let links: Vec<_> = slots.by_leader.values().filter_map(|slot| slot.link.clone()).collect();
        drop(slots);
        let mut events = Vec::new();
        for link in links {
            let (leader, subscriptions) = (link.target.leader, link.state.lock().subscriptions.clone());
            for (partition, subscription) in subscriptions.into_iter().filter(|&(id, _)| is_ended(id)) {
                let key = SubscriptionKey {
                    topic_id: topic_bytes(partition),
                    partition: partition.partition,
                    number: subscription,
                    leader_epoch: LeaderEpoch::NONE,
                };
                link.unsubscribe(partition, to_unsubscription(key));
                events.push((partition, Event::StreamLost { leader, subscription }));
            }
        }
        host.tell(events);
    }

    /// The broker's metadata changed, so it may have restarted: the next connection is made without a pause.
    pub fn forget_failures(&self, leader: NodeId) {
        for (_, slot) in self
            .slots
            .lock()
            .by_leader
            .iter_mut()
            .filter(|(key, _)| key.0 == leader)
        {
            slot.failures = 0;
        }
    }

    /// Counts a failed attempt, and returns the pause before the link's next one. `None` if the link is not needed any
    /// more, or if the broker's metadata have changed since the link's last attempt.
    fn redial(&self, link: &LeaderLink, pause: Duration) -> Option<Duration> {
        let mut slots = self.slots.lock();
        let slot = slots.by_leader.get_mut(&(link.target.leader, link.index))?;
        (pause_after(slot.failures) == pause && link.has_subscriptions()).then(|| {
            slot.failures = slot.failures.saturating_add(1);
            pause_after(slot.failures)
        })
    }

    fn dialled(&self, link: &Arc<LeaderLink>, outcome: &Result<(), LinkError>) {
        let mut slots = self.slots.lock();
        if outcome.as_ref().is_err_and(LinkError::is_unsupported) {
            slots
                .old_leaders
                .insert(link.target.leader, link.target.leader_broker_epoch);
        }
        let Some(slot) = slots.by_leader.get_mut(&(link.target.leader, link.index)) else {
            return;
        };
        slot.failures = match outcome {
            Err(LinkError::Connect { .. }) => slot.failures.saturating_add(1),
            _ => 0,
        };
        if slot.link.as_ref().is_some_and(|current| Arc::ptr_eq(current, link)) {
            slot.link = None;
        }
    }
}

fn pause_after(failures: u32) -> Duration {
    match failures {
        0 => Duration::ZERO,
        count => (DIAL_PAUSE_MIN * 2_u32.saturating_pow(count.min(10))).min(DIAL_PAUSE_MAX),
    }
}

async fn run<H: StreamHost>(host: Arc<H>, link: Arc<LeaderLink>, mut pause: Duration) {
    let began = Instant::now();
    let outcome = loop {
        tokio::time::sleep(pause).await;
        let (outcome, next_pause) =
            match dial::connect(host.links().dialer(), &link.target, host.stream_bytes_max()).await {
                Ok(connections) => (dial::run(&host, &link, connections).await, None),
                Err(error) if began.elapsed() < DIAL_TIME_MAX => (Err(error), host.links().redial(&link, pause)),
                Err(error) => (Err(error), None),
            };
        if let Err(error) = &outcome {
            log(&link.target, error, pause.is_zero());
        }
        match next_pause {
            Some(next) => pause = next,
            None => break outcome,
        }
    };
    host.links().dialled(&link, &outcome);
    if outcome.is_err_and(|error| error.came_from_the_leader(link.was_opened())) && !link.has_ended() {
        host.suspect(link.target.leader, link.target.leader_broker_epoch);
    }
    lose(host.as_ref(), &link);
}

/// Logs how a link ended. The leader's side logs the end of a stream, too, and further attempts to connect fail like the
/// first one, so these lines are only for debugging.
fn log(target: &Target, error: &LinkError, is_first: bool) {
    let (leader, cause) = (target.leader, error.in_plain_words());
    match error {
        _ if error.is_unsupported() => tracing::debug!("node {leader} takes only one link"),
        LinkError::Connect { address, .. } if is_first => {
            tracing::info!("cannot connect to node {leader} at {address}: {cause}");
        }
        LinkError::Connect { .. } | LinkError::Stream(_) | LinkError::Silent | LinkError::Ended => {
            tracing::debug!("no connection to node {leader}: {cause}");
        }
        LinkError::Open(_) | LinkError::Message(_) | LinkError::WrongNode { .. } => {
            tracing::info!("dropped the connection to node {leader}: {cause}");
        }
    }
}

/// Ends the link, and tells the core which subscriptions are lost.
fn lose(host: &impl StreamHost, link: &LeaderLink) {
    let leader = link.target.leader;
    let lost = link.end().into_iter();
    let events = lost.map(|(partition, subscription)| (partition, Event::StreamLost { leader, subscription }));
    host.tell(events.collect());
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicId};
    use tokio::net::TcpSocket;
    use tokio::sync::mpsc;

    use super::super::Identity;
    use super::super::followers::{FollowerPair, Followers};
    use super::*;

    const LEADER: NodeId = NodeId(1);

    struct Host(Links, mpsc::UnboundedSender<Vec<(TopicPartition, Event)>>);

    impl StreamHost for Host {
        fn identity(&self) -> Option<Identity> {
            None
        }

        fn followers(&self) -> &Followers {
            unreachable!("nobody follows this broker")
        }

        fn links(&self) -> &Links {
            &self.0
        }

        fn tell(&self, events: Vec<(TopicPartition, Event)>) {
            self.1.send(events).unwrap();
        }

        async fn tell_replicated(&self, _: Vec<(TopicPartition, Event)>) {}

        fn stream_bytes_max(&self) -> usize {
            1 << 20
        }

        async fn tell_admitted(&self, _: Vec<(TopicPartition, Event)>, _: &Arc<FollowerPair>, _: usize) {}

        fn suspect(&self, _: NodeId, _: BrokerEpoch) {
            panic!("a failed connection is no reason for suspicion");
        }
    }

    #[tokio::test]
    async fn a_link_redials_for_a_limited_time_while_it_has_subscriptions_and_its_leader_is_unchanged() {
        // A port that is bound but does not listen refuses connections.
        let port = TcpSocket::new_v4().unwrap();
        port.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let target = Target {
            leader: LEADER,
            leader_broker_epoch: BrokerEpoch(1),
            address: port.local_addr().unwrap().to_string(),
            cluster: ClusterId::from_u128(1),
            node: NodeId(2),
            broker_epoch: BrokerEpoch(2),
        };
        let (sender, mut told) = mpsc::unbounded_channel();
        let host = Arc::new(Host(Links::new(DataThreads::current(), 0, Dialer::default()), sender));
        let failures = || host.0.slots.lock().by_leader[&(LEADER, 0)].failures;
        let subscribe = || {
            let (topic, partition) = (TopicId::from_u128(1), PartitionId(0));
            let link = host.0.link(&target, LinkPlace::default(), &host).unwrap();
            assert!(link.subscribe(
                TopicPartition { topic, partition },
                SubscriptionNumber(7),
                Subscription::default()
            ));
        };

        host.0.link(&target, LinkPlace::default(), &host).unwrap();
        assert_eq!((told.recv().await.unwrap().len(), failures()), (0, 1));

        subscribe();
        host.0.forget_failures(LEADER);
        assert_eq!((told.recv().await.unwrap().len(), failures()), (1, 1));

        let began = Instant::now();
        subscribe();
        let lost = told.recv().await.unwrap();
        assert!(matches!(lost[..], [(_, Event::StreamLost { leader: LEADER, .. })]));
        assert!(began.elapsed() >= DIAL_TIME_MAX && failures() > 2);
    }
}
