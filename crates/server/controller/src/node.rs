//! What the services and tasks of one controller share. It only holds handles; the logic is elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_metadata::decide::Ended;
use klamm_types::{ClusterId, Moment, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, RaftState};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use crate::config::ControllerConfig;
use crate::peers::{Peers, Promises};
use crate::plans::Plans;
use crate::quorum::claim::Outdated;
use crate::quorum::progress::Progress;
use crate::raft::{Feed, LeaderId, LogId, Member, Membership, Raft, RaftId, Types, Vote};
use crate::remote::voter_list::{self, Addresses};
use crate::shell::Input;
use crate::store::identity::Ages;
use crate::store::{Identity, LogStore, Opened};

/// One controller, running or still looking for its quorum.
pub struct Node {
    pub config: ControllerConfig,
    /// The controllers that this node may ask to admit it: the configured ones, and the voters stored by its last run.
    pub contacts: Addresses,
    /// None while a fresh store replaces an old copy.
    log: Mutex<Option<LogStore>>,
    pub feed: Arc<Feed>,
    stored: Mutex<Identity>,
    running: watch::Sender<Option<Running>>,
    /// Becomes true when the node stops.
    pub stopping: watch::Sender<bool>,
    /// The leadership under which the shell acts as controller. Requests and sessions are accepted only while it is
    /// set.
    pub acting: watch::Sender<Option<LeaderId>>,
    pub inputs: mpsc::Sender<Input>,
    /// Raft ids of members that another member suspects to be dead.
    pub hints: mpsc::Sender<RaftId>,
    /// When the last AppendEntries call arrived whose leader this member accepted.
    pub leader_contact: watch::Sender<Option<Instant>>,
    /// The leader to which this member cannot connect.
    pub unreachable_leader: Mutex<Option<RaftId>>,
    /// Why the controller has failed.
    pub failure: watch::Sender<Option<String>>,
    /// Whether the store was an old copy at the start; `None` until the first other controller has answered.
    pub was_outdated: watch::Sender<Option<bool>>,
    /// Whether a member's log contradicts this store's, while the store is being checked at the start.
    pub may_have_forked: watch::Sender<bool>,
    /// The age at which this node last saw each other controller's store.
    pub ages: Arc<tokio::sync::Mutex<Ages>>,
    /// The votes and log positions that the other controllers' stores have acknowledged to this process.
    pub promises: Promises,
    /// The last entry that another member has reported as committed.
    pub committed_by_peers: Mutex<Option<LogId>>,
    /// Held while Raft is started, which several calls may attempt at once.
    pub starting: tokio::sync::Mutex<()>,
    pub plans: Plans,
    pub broker_progress: Mutex<Progress>,
    numbers: AtomicU64,
    /// When each member last had the leader's whole log, in milliseconds since 1970; kept while this node leads.
    caught_up: Mutex<BTreeMap<RaftId, i64>>,
    /// How the last watched leader ended, if this node noticed it.
    seen_end: Mutex<Option<Ended>>,
    /// From when on [`Node::every`] counts.
    started: Instant,
}

/// A member of a quorum.
#[derive(Clone)]
pub struct Running {
    pub raft: Raft,
    pub raft_id: RaftId,
    pub cluster_id: ClusterId,
    pub peers: Peers,
    /// Held while this node changes the quorum's members, which takes several steps.
    pub changing: Arc<tokio::sync::Mutex<()>>,
    /// Calls into Raft that may be open at a shutdown take a permit. A shutdown takes all of them and then closes it.
    pub calls: Arc<Semaphore>,
}

/// The receiving ends of a node's queues.
pub struct Queues {
    pub inputs: mpsc::Receiver<Input>,
    pub hints: mpsc::Receiver<RaftId>,
}

/// How many calls into Raft may be waiting for their answers.
pub const CALLS_MAX: u32 = 1 << 16;
const INPUTS_MAX: usize = 4096;
const HINTS_MAX: usize = 16;

impl Node {
    pub fn new(config: ControllerConfig, opened: Opened, ages: Ages) -> (Arc<Node>, Queues) {
        let (inputs, inputs_queue) = mpsc::channel(INPUTS_MAX);
        let (hints, hints_queue) = mpsc::channel(HINTS_MAX);
        let mut contacts = voter_list::read(&config.folder);
        contacts.extend(config.voters.clone());
        contacts.remove(&config.identity.node_id());
        let node = Node {
            config,
            contacts,
            log: Mutex::new(Some(opened.log)),
            feed: Arc::default(),
            stored: Mutex::new(opened.identity),
            running: watch::Sender::new(None),
            stopping: watch::Sender::new(false),
            acting: watch::Sender::new(None),
            inputs,
            hints,
            leader_contact: watch::Sender::new(None),
            unreachable_leader: Mutex::default(),
            failure: watch::Sender::new(None),
            was_outdated: watch::Sender::new(None),
            may_have_forked: watch::Sender::new(false),
            ages: Arc::new(tokio::sync::Mutex::new(ages)),
            promises: Promises::default(),
            committed_by_peers: Mutex::default(),
            starting: tokio::sync::Mutex::default(),
            plans: Plans::default(),
            numbers: AtomicU64::new(1),
            broker_progress: Mutex::default(),
            caught_up: Mutex::default(),
            seen_end: Mutex::default(),
            started: Instant::now(),
        };
        (
            Arc::new(node),
            Queues {
                inputs: inputs_queue,
                hints: hints_queue,
            },
        )
    }

    pub fn node_id(&self) -> NodeId {
        self.config.identity.node_id()
    }

    /// One controller's word that the store is outdated outweighs all other answers.
    pub fn note_standing(&self, standing: &Result<(), Outdated>) {
        self.was_outdated
            .send_modify(|known| *known = (*known).max(Some(standing.is_err())));
    }

    /// Returns a number that is unique within this process, for requests and sessions.
    pub fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Ticks at once, and then at multiples of `period` since the node's start. So the node's timers fall due together,
    /// and an idle process wakes up less often.
    pub fn every(&self, period: Duration) -> Interval {
        let mut ticks = interval_at(self.started, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    /// Whether a leader has called within the shortest election timeout.
    pub fn hears_leader(&self, running: &Running) -> bool {
        let timeout = self.config.timing.election_timeout_min + running.round_trip();
        self.leader_contact.borrow().is_some_and(|at| at.elapsed() < timeout)
    }

    /// How much longer a call to another node may take because of its distance.
    pub fn allowance(&self, other: NodeId) -> Duration {
        self.config.dialer.round_trips().allowance(other)
    }

    /// Monotonic time since the node's start.
    pub fn moment(&self) -> Moment {
        Moment(0) + self.started.elapsed()
    }

    pub fn stored(&self) -> MutexGuard<'_, Identity> {
        self.stored.lock()
    }

    pub fn log(&self) -> Option<LogStore> {
        self.log.lock().clone()
    }

    /// Releases the store. Nothing else may be using it.
    pub fn close_store(&self) {
        *self.log.lock() = None;
    }

    pub fn set_store(&self, opened: Opened) {
        *self.stored() = opened.identity;
        *self.log.lock() = Some(opened.log);
    }

    /// Whether the store belongs to a quorum.
    pub fn is_initialized(&self) -> bool {
        self.log.lock().as_ref().is_some_and(LogStore::is_initialized)
    }

    /// Whether this node has been in the cluster, but its store belongs to no quorum.
    pub fn has_lost_its_store(&self) -> bool {
        (self.config.was_registered || self.stored().replaces_lost) && !self.is_initialized()
    }

    pub fn caught_up(&self) -> MutexGuard<'_, BTreeMap<RaftId, i64>> {
        self.caught_up.lock()
    }

    pub fn seen_end(&self) -> MutexGuard<'_, Option<Ended>> {
        self.seen_end.lock()
    }

    pub fn running(&self) -> Option<Running> {
        self.running.borrow().clone()
    }

    pub fn set_running(&self, running: Running) {
        self.running.send_replace(Some(running));
    }

    /// Waits until this node is a member of a quorum.
    pub async fn wait_running(&self) -> Running {
        first(self.running.subscribe()).await
    }

    /// The active controller as far as this node knows, and its gRPC address.
    pub fn known_active(&self) -> Option<(NodeId, String)> {
        if self.acting.borrow().is_some() {
            return Some((self.node_id(), self.config.own_address.clone()));
        }
        let running = self.running()?;
        let (_, member) = running.leader()?;
        Some((member.node_id, running.peers.address(&member).to_owned()))
    }

    /// Waits until the node stops.
    pub async fn stopped(&self) {
        let mut stopping = self.stopping.subscribe();
        // An error means that the sender was dropped, which is a stop too.
        drop(stopping.wait_for(|stopping| *stopping).await);
    }

    pub fn fail(&self, reason: String) {
        tracing::error!(reason, "the controller is stopping");
        self.failure.send_replace(Some(reason));
        self.stopping.send_replace(true);
    }
}

/// The first value that is there. Waits forever if the sender is dropped before there is one.
pub async fn first<T: Clone>(mut values: watch::Receiver<Option<T>>) -> T {
    loop {
        if let Some(value) = values.borrow_and_update().clone() {
            return value;
        }
        if values.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Running {
    /// The round trip to the most distant voter.
    pub fn round_trip(&self) -> Duration {
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let voters = members.voter_ids().filter_map(|id| members.get_node(&id));
        let round_trips = voters.map(|voter| self.peers.dialer.round_trips().to(voter.node_id));
        round_trips.max().unwrap_or_default()
    }

    /// How much longer one exchange with the voters may take because of their distance and their disks. A vote or a commit
    /// needs a round trip and up to two syncs; the rest is a margin.
    pub fn allowance(&self) -> Duration {
        (self.round_trip() + self.peers.sync_time.get()) * 3
    }

    /// This member's vote, and the time since it was cast or renewed by a leader. Unlike the metrics, this waits while a
    /// vote is being written. `None` if Raft has stopped.
    pub async fn vote(&self) -> Option<(Vote, Duration)> {
        let (vote, renewed) = self
            .read_state(|state| (*state.vote_ref(), state.vote_last_modified()))
            .await?;
        Some((vote, renewed.map_or(Duration::MAX, |at| at.elapsed())))
    }

    /// Keeps Raft running as long as the result is held, so that it can answer a call. `None` if it is shut down.
    pub fn begin_call(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.calls).try_acquire_owned().ok()
    }

    /// The current members according to Raft's state. The metrics are updated a little later.
    pub async fn membership(&self) -> Result<Membership, String> {
        let members = self.read_state(|state| state.membership_state.effective().membership().clone());
        members.await.ok_or_else(|| "this controller is stopping".to_owned())
    }

    /// Unlike openraft's `with_raft_state`, this logs no error if the caller gives up.
    async fn read_state<T: Send + 'static>(&self, read: fn(&RaftState<Types>) -> T) -> Option<T> {
        let _call = self.begin_call()?;
        let (sender, value) = oneshot::channel();
        self.raft
            .external_request(move |state| drop(sender.send(read(state))))
            .await
            .ok()?;
        value.await.ok()
    }

    /// The Raft leader that this member knows of.
    pub fn leader(&self) -> Option<(RaftId, Member)> {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let id = metrics.current_leader?;
        let member = metrics.membership_config.get_node(&id)?.clone();
        Some((id, member))
    }

    /// Waits until this member no longer follows `leader`.
    pub async fn until_deposed(&self, leader: RaftId) {
        let mut metrics = self.raft.server_metrics();
        while metrics.borrow_watched().current_leader == Some(leader) {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Whether this node is a member of the quorum, as far as this member knows.
    pub fn has_member(&self, node: NodeId) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let mut members = metrics.membership_config.nodes();
        members.any(|(_, member)| member.node_id == node)
    }

    /// The node of a member, if this member knows it.
    pub fn node_of(&self, member: RaftId) -> Option<NodeId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.get_node(&member).map(|member| member.node_id)
    }

    /// This member's own leadership, if it holds one.
    pub fn leadership(&self) -> Option<LeaderId> {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let leads = metrics.state == openraft::ServerState::Leader
            && metrics.vote.committed
            && metrics.vote.leader_id.node_id == self.raft_id;
        leads.then_some(metrics.vote.leader_id)
    }
}
