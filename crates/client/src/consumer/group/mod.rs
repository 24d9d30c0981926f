//! Consumer groups: consumers that share partitions, and their committed offsets.
//!
//! Here are the consumer's public methods for groups. `core` makes the decisions, `link` carries them out, `turns` does
//! the consumer's part in a rebalance, and `assignor` holds the strategies by which the leader of a classic group
//! assigns partitions.

mod assignor;
mod committing;
pub(crate) mod core;
mod exchange;
mod link;
mod listener;
mod offset_requests;
mod protocol;
mod resets;
mod turns;

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use klamm_text::Pattern;
use klamm_types::{Moment, Uuid};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};

use self::core::{CoreConfig, Settled, Subscription};
use self::exchange::ExchangeConfig;
use self::link::Link;
use self::resets::ResetCommit;
use self::turns::{Progress, SharedListener};
use super::Consumer;
use super::config::{GroupConfig, GroupProtocol};
use super::error::{CommitError, ConsumeError, GroupError};
use super::record::TopicPartition;
use super::task::Shared;
use crate::client::Client;
use crate::error::MetadataError;
use crate::runtime;

pub use self::assignor::Assignor;
pub use self::committing::PendingCommit;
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
    reset_commit: ResetCommit,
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
            reset_commit: ResetCommit::default(),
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
        let reminder = self.reminder.get_or_insert_with(|| Box::pin(runtime::sleep(pause)));
        while reminder.as_mut().poll(context).is_ready() {
            reminder.as_mut().reset(Instant::now() + pause);
        }
    }

    pub fn assignments(&self) -> u64 {
        self.assignments
    }

    pub fn awaits_assignment(&self) -> bool {
        self.link.look(|core| core.awaits_assignment())
    }

    pub fn owns_nothing(&self) -> bool {
        self.link.look(|core| core.owned().is_empty())
    }

    /// The subscribed topics. A pattern is matched against the topics that exist now.
    pub async fn find_subscribed_topics(&self, client: &Client) -> Result<BTreeSet<Arc<str>>, ConsumeError> {
        let regex = match self.link.look(|core| core.subscription().cloned()) {
            None => return Ok(BTreeSet::new()),
            Some(Subscription::Topics(topics)) => return Ok(topics),
            Some(Subscription::Pattern { regex, .. }) => regex,
        };
        let topics = client.admin().list_topics().await.map_err(|failure| {
            tracing::warn!(error = klamm_types::chain(&failure), "the topics could not be listed");
            let waited = client.config().api_timeout;
            ConsumeError::Topic(Arc::new(MetadataError::NoBroker { waited, cause: None }))
        })?;
        let matching = topics
            .into_iter()
            .filter(|topic| !topic.internal && regex.matches(&topic.name));
        Ok(matching.map(|topic| Arc::from(topic.name)).collect())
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
    /// let (mut consumer, tracker) = builder.build_tracked();
    /// consumer.subscribe(["orders", "returns"])?;
    /// let record = consumer.recv().await?;
    /// println!("{}-{}: {:?}", record.topic, record.partition, record.value);
    /// tracker.mark_done(&record);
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
            None => group.link.subscribe(subscription, self.creation),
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

    /// Returns a function that tells whether this member has lost its partitions, even in the middle of a turn.
    pub(crate) fn loss_probe(&self) -> Box<dyn Fn() -> bool + Send + Sync> {
        let link = self.group.as_ref().map(|group| Arc::clone(&group.link));
        Box::new(move || {
            link.as_ref()
                .is_some_and(|link| link.look(|core| core.lost_partition().is_some()))
        })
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
    /// The commit is that of [`commit`](Consumer::commit). Without an [`OffsetTracker`](crate::OffsetTracker), it includes
    /// every returned record, also a record whose processing has failed.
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
