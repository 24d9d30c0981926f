//! Consumer groups: consumers that share partitions, and their committed offsets.
//!
//! Here are the consumer's public methods for groups. `core` makes the decisions, `link` carries them out, `turns` does
//! the consumer's part in a rebalance, and `assignor` holds the strategies by which the leader of a classic group
//! assigns partitions.

mod assignor;
pub(crate) mod core;
mod exchange;
mod link;
mod listener;
mod offset_requests;
mod protocol;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use klamm_text::Pattern;
use klamm_types::{Moment, Offset, Uuid};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};

use self::core::{CoreConfig, Event, Settled, Subscription};
use self::exchange::ExchangeConfig;
use self::link::Link;
use self::turns::{Progress, SharedListener};
use super::Consumer;
use super::config::{GroupConfig, GroupProtocol};
use super::error::{CommitError, ConsumeError, GroupError};
use super::record::{ConsumerRecord, TopicPartition};
use super::task::Shared;
use crate::client::Client;

pub use self::assignor::Assignor;
pub(super) use self::core::Begin;
pub(crate) use self::core::Identity;
pub use self::listener::{Assigned, CommittedOffset, RebalanceListener, Revoked};
pub(crate) use self::offset_requests::{
    CoordinatorKind, FoundCoordinator, commit, committed, find_coordinator, find_coordinator_of,
};
pub(crate) use self::protocol::{read_assignment, read_subscription};

/// The coordinator answers JoinGroup when all members have joined or the rebalance timeout is over. This is added to
/// the request's timeout.
const JOIN_MARGIN: Duration = Duration::from_secs(5);
/// Lower limit of the heartbeat interval and the retry back-off, so that the task does not spin.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const REMINDER_MAX: Duration = Duration::from_secs(60);

/// The group part of a consumer.
pub(in crate::consumer) struct Group {
    config: GroupConfig,
    link: Arc<Link>,
    listener: Option<SharedListener>,
    /// The unfinished turn. After a cancelled call, the next call continues this turn.
    progress: Option<Progress>,
    /// The response to the leave request, and the result of the last commit. A cancelled call leaves both to the next.
    farewell: Option<(oneshot::Receiver<Settled>, Result<(), CommitError>)>,
    assignments: u64,
    /// Wakes a waiting stream in time for `max_poll_interval`.
    reminder: Option<Pin<Box<Sleep>>>,
    /// Partitions that were paused when they were revoked or lost. They are paused again if the next assignment
    /// contains them.
    paused: BTreeSet<TopicPartition>,
}

impl Drop for Group {
    fn drop(&mut self) {
        self.link.leave_after_drop();
    }
}

/// Marks that the program is inside `poll`, until it is dropped.
pub(in crate::consumer) struct Polling(Arc<Link>);

impl Drop for Polling {
    fn drop(&mut self) {
        self.0.poll_ended();
    }
}

/// A consumer's identity in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMembership {
    pub group_id: String,
    pub member_id: String,
    /// The group's generation; with [`GroupProtocol::Consumer`], the member epoch.
    pub generation: i32,
    pub group_instance_id: Option<String>,
}

/// A commit in progress; await it for the outcome. The commit continues even if this is dropped.
#[derive(Debug)]
pub struct PendingCommit {
    state: Pending,
}

#[derive(Debug)]
enum Pending {
    Refused(Option<CommitError>),
    Asked(oneshot::Receiver<Settled>),
}

impl Future for PendingCommit {
    type Output = Result<(), CommitError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.state {
            Pending::Refused(refusal) => Poll::Ready(Err(refusal.take().unwrap_or(CommitError::Closed))),
            Pending::Asked(asked) => Pin::new(asked).poll(context).map(|settled| match settled {
                Ok(Settled::Committed(outcome)) => outcome,
                Ok(_) | Err(_) => Err(CommitError::Closed),
            }),
        }
    }
}

impl Group {
    pub fn start(client: &Client, config: GroupConfig, fetching: &Arc<Shared>) -> Group {
        let shared = client.config();
        let heartbeat_interval = config.heartbeat_interval.min(config.session_timeout / 3);
        let core = CoreConfig {
            group: GroupConfig {
                heartbeat_interval: heartbeat_interval.max(PAUSE_MIN),
                ..config.clone()
            },
            member_id: Uuid::from_u128(rand::random()).to_string(),
            retry_backoff: shared.retry_backoff.max(PAUSE_MIN),
            api_timeout: shared.api_timeout,
            metadata_max_age: shared.metadata_max_age,
        };
        let exchange = ExchangeConfig {
            group_id: config.group_id.clone(),
            session_timeout: config.session_timeout,
            rebalance_timeout: config.max_poll_interval,
            request_timeout: shared.request_timeout,
            heartbeat_timeout: shared.request_timeout.min(config.session_timeout / 3),
            join_timeout: config.max_poll_interval.saturating_add(JOIN_MARGIN),
        };
        let client = client.in_background();
        let link = Arc::new(Link::new(client.clone(), Arc::clone(fetching), core));
        client.spawn(link::run(Arc::clone(&link), exchange));
        Group {
            config,
            link,
            listener: None,
            progress: None,
            farewell: None,
            assignments: 0,
            reminder: None,
            paused: BTreeSet::new(),
        }
    }

    /// Called when the program polls, which means that it has processed the earlier records.
    pub fn polling(&self) -> Polling {
        self.link.poll_started();
        Polling(Arc::clone(&self.link))
    }

    /// Like `polling`, for a call that does not wait.
    pub fn polled(&self, now: Moment) {
        self.link.polled(now);
    }

    /// A stream cannot tell whether its reader still waits, so the reader has to show that by polling again.
    pub fn wake_before_poll_deadline(&mut self, context: &mut Context<'_>) {
        let pause = (self.config.max_poll_interval / 2).clamp(PAUSE_MIN, REMINDER_MAX);
        let reminder = self.reminder.get_or_insert_with(|| Box::pin(tokio::time::sleep(pause)));
        while reminder.as_mut().poll(context).is_ready() {
            reminder.as_mut().reset(Instant::now() + pause);
        }
    }

    pub fn assignments(&self) -> u64 {
        self.assignments
    }

    fn check(&self) -> Result<(), GroupError> {
        let config = &self.config;
        let bad = |reason| Err(GroupError::BadSetting { reason });
        let twice = |assignor: &Assignor| config.assignors.iter().filter(|other| *other == assignor).count() > 1;
        if config.group_id.is_empty() {
            return bad("the group id is empty");
        }
        if config.group_instance_id.as_deref() == Some("") {
            return bad("the group instance id is empty");
        }
        if config.max_poll_interval.is_zero() || config.session_timeout.is_zero() {
            return bad("max_poll_interval and session_timeout must be above zero");
        }
        let classic = config.group_protocol == GroupProtocol::Classic;
        if classic && (config.assignors.is_empty() || config.assignors.iter().any(twice)) {
            return bad("assignors must not be empty or contain duplicates");
        }
        Ok(())
    }
}

impl Consumer {
    /// Subscribes to topics as a member of the group: the consumer is assigned some of their partitions and reads from
    /// the group's committed offsets. This replaces the previous subscription. Topics that do not exist yet are
    /// included once they do.
    ///
    /// Joining and rebalancing happen while the program polls, so call [`poll`](Consumer::poll) at least every
    /// `max_poll_interval`. Partitions that the program assigned itself are read in addition to those of the group.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// use klamm_client::OffsetReset;
    ///
    /// let builder = client.consumer_builder().group("billing").offset_reset(OffsetReset::Earliest);
    /// let mut consumer = builder.build();
    /// consumer.subscribe(["orders", "returns"])?;
    /// let record = consumer.recv().await?;
    /// println!("{}-{}: {:?}", record.topic, record.partition, record.value);
    /// consumer.close().await?;
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`GroupError::NoGroup`], [`GroupError::BadSetting`]. Later errors are returned by `poll`.
    pub fn subscribe<T: Into<Arc<str>>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<(), GroupError> {
        let topics = topics.into_iter().map(Into::into).collect();
        self.subscribe_to(Subscription::Topics(topics))
    }

    /// Like [`subscribe`](Consumer::subscribe), but for all topics whose whole name matches a regular expression,
    /// including topics created later. Internal topics are excluded. The syntax is Java's, without back-references.
    /// With [`GroupProtocol::Consumer`] the coordinator does the matching, by RE2's rules, which have no look-ahead.
    ///
    /// # Errors
    /// See [`subscribe`](Consumer::subscribe); also [`GroupError::BadPattern`].
    pub fn subscribe_pattern(&mut self, pattern: &str) -> Result<(), GroupError> {
        let text = pattern.to_owned();
        let regex = Pattern::new(pattern).map_err(|_| GroupError::BadPattern { pattern: text.clone() })?;
        self.subscribe_to(Subscription::Pattern { text, regex })
    }

    fn subscribe_to(&mut self, subscription: Subscription) -> Result<(), GroupError> {
        let group = self.group.as_mut().ok_or(GroupError::NoGroup)?;
        group.check()?;
        match group.progress.as_mut().and_then(|progress| progress.leaving.as_mut()) {
            Some(leaving) => leaving.next = Some(subscription),
            None => group.link.subscribe(subscription),
        }
        Ok(())
    }

    /// The subscribed topics; for a pattern, those that matched at the last check. With [`GroupProtocol::Consumer`],
    /// the topics that match a pattern are not known here.
    pub fn subscription(&self) -> BTreeSet<Arc<str>> {
        let topics = |group: &Group| group.link.look(|core| core.subscribed_topics());
        self.group.as_ref().map(topics).unwrap_or_default()
    }

    /// Sets the listener for partitions that are assigned, revoked or lost. Replaces the previous one.
    pub fn on_rebalance(&mut self, listener: impl RebalanceListener) {
        if let Some(group) = &mut self.group {
            group.listener = Some(Arc::new(tokio::sync::Mutex::new(listener)));
        }
    }

    /// This consumer's identity in its group; `None` while it is not a member.
    pub fn group_membership(&self) -> Option<GroupMembership> {
        let group = self.group.as_ref()?;
        let identity = group.link.look(|core| core.membership())?;
        Some(GroupMembership {
            group_id: group.config.group_id.clone(),
            member_id: identity.member_id,
            generation: identity.generation,
            group_instance_id: identity.instance_id,
        })
    }

    /// Commits the positions of all assigned partitions: everything returned so far counts as processed. Retries until
    /// the offsets are stored or refused, or the client's `api_timeout` is over. If a topic does not exist, its offset
    /// is refused after at most a second; the other offsets are still stored. During a cooperative rebalance, the commit
    /// waits for the new generation. Cancelling the call does not stop the commit.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// # let builder = client.consumer_builder().group("billing").offset_reset(klamm_client::OffsetReset::Earliest);
    /// # let mut consumer = builder.build();
    /// # consumer.subscribe(["orders"])?;
    /// use std::time::Duration;
    /// use klamm_client::CommitError;
    ///
    /// for record in consumer.poll(Duration::from_secs(1)).await? {
    ///     println!("{:?}", record.value);
    /// }
    /// match consumer.commit().await {
    ///     // The next poll takes part in the rebalance. Commit what this consumer still owns after it.
    ///     Err(failure) if failure.is_retriable() => {}
    ///     outcome => outcome?,
    /// }
    /// # consumer.close().await?;
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn commit(&self) -> Result<(), CommitError> {
        self.commit_offsets(self.committable()).await
    }

    /// Commits the given offsets. Each is the offset of the *next* record to read. Partitions need not be assigned to
    /// this consumer, so that administrators can commit any offset. However, a member skips the partitions that its group
    /// has taken away from it, because their new owners may have committed later offsets.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn commit_offsets(&self, offsets: BTreeMap<TopicPartition, CommittedOffset>) -> Result<(), CommitError> {
        self.commit_offsets_async(offsets).await
    }

    /// Marks a record and all earlier records of its partition as processed, so that the next commit includes them. Use
    /// this with [`store_offsets_manually`](crate::ConsumerBuilder::store_offsets_manually). A stored offset never moves back.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`] if a rebalance or a seek has taken the record away. The record is then read again,
    /// unless another member has processed it.
    pub fn store_offset(&self, record: &ConsumerRecord) -> Result<(), ConsumeError> {
        let partition = record.topic_partition();
        let next = CommittedOffset {
            leader_epoch: record.leader_epoch,
            ..CommittedOffset::new(Offset(record.offset.0 + 1))
        };
        if self.shared.core().store(&partition, &next) {
            Ok(())
        } else {
            Err(ConsumeError::NotAssigned { partition })
        }
    }

    /// Like [`commit`](Consumer::commit), but does not wait for the outcome. Commits are sent one after another, so an
    /// earlier one never overwrites a later one.
    pub fn commit_async(&self) -> PendingCommit {
        self.commit_offsets_async(self.committable())
    }

    /// Like [`commit_offsets`](Consumer::commit_offsets), but does not wait for the outcome.
    pub fn commit_offsets_async(&self, offsets: BTreeMap<TopicPartition, CommittedOffset>) -> PendingCommit {
        self.shared.core().mark_committed(&offsets);
        let state = match &self.group {
            None => Pending::Refused(Some(CommitError::Group(GroupError::NoGroup))),
            Some(group) => Pending::Asked(group.link.ask(|waiter| Event::Commit { waiter, offsets })),
        };
        PendingCommit { state }
    }

    /// The group's committed offsets of these partitions. Partitions without one are left out.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn committed(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, CommitError> {
        let partitions: BTreeSet<_> = partitions.into_iter().collect();
        let group = self.group.as_ref().ok_or(CommitError::Group(GroupError::NoGroup))?;
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        match group
            .link
            .ask(|waiter| Event::AskCommitted { waiter, partitions })
            .await
        {
            Ok(Settled::Offsets(outcome)) => outcome,
            Ok(_) | Err(_) => Err(CommitError::Closed),
        }
    }

    /// Whether the consumer commits offsets without being asked to.
    pub(crate) fn commits_by_itself(&self) -> bool {
        let group = self.group.as_ref();
        group.is_some_and(|group| group.config.auto_commit_interval.is_some())
    }

    /// The positions to commit: those of the group's partitions if there is a subscription, else those of all assigned
    /// partitions.
    pub(crate) fn committable(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let mut consumed = self.shared.core().consumed();
        if let Some(group) = &self.group {
            group.link.look(|core| {
                if core.is_subscribed() {
                    consumed.retain(|key, _| core.owned().contains(key));
                }
            });
        }
        consumed
    }

    /// The positions to commit in a transaction, which then includes all records returned so far.
    pub(crate) fn take_positions(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let positions = self.committable();
        self.shared.core().mark_included(positions.keys());
        positions
    }

    /// A partition that the group took away after records of it had been returned that no transaction includes. Each such
    /// rebalance is told once.
    pub(crate) fn take_revoked(&self) -> Option<TopicPartition> {
        let lost = |group: &Group| group.link.look(|core| core.lost_partition().cloned());
        let lost = self.group.as_ref().and_then(lost);
        self.shared.core().take_revoked().or(lost)
    }

    /// Leaves the group and stops reading its partitions. Calls the listener, commits if auto commit is on, and tells
    /// the coordinator, so that other members get the partitions at once. The partitions of a static member
    /// (`group_instance_id`) stay assigned to it until `session_timeout`. If the coordinator cannot be reached, this gives
    /// up telling it after 10 seconds. For partitions that are already lost, the
    /// listener's `lost` is called and nothing is committed. The offset of a deleted topic is not committed either.
    ///
    /// If this call is cancelled, the next call to `poll`, `recv`, `unsubscribe` or `close` finishes its work.
    ///
    /// # Errors
    /// The last commit failed. The consumer has left the group nevertheless.
    pub async fn unsubscribe(&mut self) -> Result<(), CommitError> {
        self.leave("the program unsubscribed").await
    }

    /// Like [`unsubscribe`](Consumer::unsubscribe), and closes the consumer. If a consumer is dropped instead, or
    /// this call is cancelled, the consumer leaves its group without the listener and without a commit. The drop blocks
    /// until the coordinator has answered, for 100 ms at most.
    ///
    /// # Errors
    /// The last commit failed. The consumer is closed nevertheless.
    pub async fn close(self) -> Result<(), CommitError> {
        self.close_because("the consumer was closed").await
    }

    /// Like [`close`](Consumer::close), with a reason for the coordinator's log.
    ///
    /// # Errors
    /// See [`close`](Consumer::close).
    pub async fn close_because(mut self, reason: &str) -> Result<(), CommitError> {
        self.leave(reason).await
    }
}
