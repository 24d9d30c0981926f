//! Changes of the quorum's members. The Raft leader carries them out.
//!
//! A store joins as a learner under a Raft id of its own. It becomes a voter at an operator's request, or automatically
//! if its node's voter has lost its store (in `maintenance`). A Raft id is never used for another store. Only one
//! change is made at a time.
//!
//! openraft changes the voters in two entries. The first lists the old and the new voters, and while it is in force,
//! everything needs a majority of each. The second lists only the new ones. It is proposed by the call that asked for
//! the change, so it is never written if that call is cancelled, or if its node dies or loses the leadership, between
//! the two. The current leader then finishes the change. It is never reverted: that would need both majorities too, and
//! with both it can be finished.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::{ErrorCode, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Instant as _};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout};

use super::majority;
use crate::node::Running;
use crate::raft::snapshot::RAFT_ID_LIMIT;
use crate::raft::{Command, LeaderId, LogId, Member, Membership, Metrics, Outcome, RaftId, StoreId, Types};

/// A member that has answered the leader within this time counts as alive.
pub const ALIVE: Duration = Duration::from_secs(1);
/// A learner that lacks at most this many of the leader's entries may become a voter.
const LAG_MAX: u64 = 100;
/// How long adding a voter waits for its store to catch up that far.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The change that an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterChange {
    pub node_id: NodeId,
    /// The store (Kafka's directory id of the voter), or any store of the node if this is `None`.
    pub store_id: Option<StoreId>,
    pub action: VoterAction,
}

impl VoterChange {
    fn means(&self, member: &Member) -> bool {
        member.node_id == self.node_id && self.store_id.is_none_or(|store_id| store_id == member.store_id)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterAction {
    /// Makes a learner a voter.
    Add,
    Remove,
    /// Removes the learners of a node that is not a voter.
    Unregister,
}

/// Why the members were not changed.
#[derive(Debug, thiserror::Error)]
pub enum VotersError {
    #[error("this node does not lead the quorum")]
    NotLeader,
    #[error("node {0} has no store that follows the quorum")]
    NotFollowing(NodeId),
    #[error("node {0} is already a voter")]
    Duplicate(NodeId),
    #[error("node {0} is not a voter with that store")]
    NotFound(NodeId),
    #[error("the voter of node {0} is alive with another store")]
    StillAlive(NodeId),
    #[error("node {0} is a voter; remove it first with `klamm quorum remove {0}`")]
    StillVoter(NodeId),
    #[error("node {0} is the last voter")]
    LastVoter(NodeId),
    #[error("{reason} (down or lagging: {}); the voters were not changed", silent.join(", "))]
    Unsafe { reason: &'static str, silent: Vec<String> },
    #[error("another change of the quorum's members is in progress")]
    InProgress,
    #[error("no Raft ids are left")]
    Exhausted,
    #[error("the cluster runs at level {level} of {feature}, which node {node} does not support; upgrade that node")]
    TooOld { node: NodeId, feature: String, level: u32 },
    #[error("changing the quorum's members")]
    Raft(#[source] Box<RaftError<Types, ClientWriteError<Types>>>),
}

impl VotersError {
    /// The Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            VotersError::NotLeader => ErrorCode::NotController,
            VotersError::NotFollowing(_)
            | VotersError::StillVoter(_)
            | VotersError::LastVoter(_)
            | VotersError::Unsafe { .. } => ErrorCode::InvalidRequest,
            VotersError::Duplicate(_) | VotersError::StillAlive(_) => ErrorCode::DuplicateVoter,
            VotersError::NotFound(_) => ErrorCode::VoterNotFound,
            VotersError::InProgress | VotersError::Raft(_) => ErrorCode::RequestTimedOut,
            VotersError::Exhausted => ErrorCode::UnknownServerError,
            VotersError::TooOld { .. } => ErrorCode::UnsupportedVersion,
        }
    }
}

impl From<RaftError<Types, ClientWriteError<Types>>> for VotersError {
    fn from(error: RaftError<Types, ClientWriteError<Types>>) -> Self {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => VotersError::NotLeader,
            RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_))) => {
                VotersError::InProgress
            }
            error => VotersError::Raft(Box::new(error)),
        }
    }
}

/// Gives the store a Raft id and adds it as a learner. The same store may ask again.
///
/// `admit` refuses nodes that don't know the levels of the cluster. It is asked again when no level can be raised any
/// more before the store is a member.
pub async fn take_in(
    running: &Running,
    member: Member,
    admit: impl Fn() -> Result<(), VotersError>,
) -> Result<RaftId, VotersError> {
    if running.leadership().is_none() {
        return Err(VotersError::NotLeader);
    }
    admit()?;
    let metrics = running.raft.metrics().borrow_watched().clone();
    for id in metrics.membership_config.voter_ids() {
        let same_node = metrics
            .membership_config
            .get_node(&id)
            .filter(|voter| voter.node_id == member.node_id);
        if same_node.is_some_and(|voter| voter.store_id != member.store_id) && is_alive(running, &metrics, id) {
            return Err(VotersError::StillAlive(member.node_id));
        }
    }
    let command = Command::AllocateRaftId {
        node_id: member.node_id,
        store_id: member.store_id,
    };
    let Outcome::Allocated(raft_id) = running.raft.client_write(command).await?.data else {
        return Err(VotersError::Exhausted);
    };
    if raft_id >= RAFT_ID_LIMIT {
        return Err(VotersError::Exhausted);
    }
    let (_turn, membership) = turn(running).await?;
    admit()?;
    if membership.get_node(&raft_id) != Some(&member) {
        let members = BTreeMap::from([(raft_id, member.clone())]);
        let change = match membership.get_node(&raft_id) {
            // The store is a member already, but under another address.
            Some(_) => ChangeMembers::SetNodes(members),
            None => ChangeMembers::AddNodes(members),
        };
        running.raft.change_membership(change, true).await?;
        tracing::info!(node = %member.node_id, raft_id, "added a learner to the quorum");
    }
    Ok(raft_id)
}

/// Waits until no change of the members is under way or left interrupted. No other change can begin while the guard is
/// held.
pub async fn turn(running: &Running) -> Result<(OwnedMutexGuard<()>, Membership), VotersError> {
    let mut changes = running.raft.server_metrics();
    loop {
        let turn = running.changing.clone().lock_owned().await;
        if running.leadership().is_none() {
            return Err(VotersError::NotLeader);
        }
        let membership = running.membership().await.map_err(|_| VotersError::NotLeader)?;
        if membership.get_joint_config().len() <= 1 {
            return Ok((turn, membership));
        }
        drop(turn);
        if changes.changed().await.is_err() {
            return Err(VotersError::NotLeader);
        }
    }
}

/// Adds or removes a voter, or unregisters an observer.
pub async fn change(running: &Running, change: VoterChange) -> Result<(), VotersError> {
    match change.action {
        VoterAction::Add => add(running, change).await,
        VoterAction::Remove => remove(running, change).await,
        VoterAction::Unregister => unregister(running, change).await,
    }
}

async fn add(running: &Running, change: VoterChange) -> Result<(), VotersError> {
    let (_, membership) = turn(running).await?;
    let learner = learner(&membership, change)?;
    // Other changes may be made during this wait.
    if timeout(CATCH_UP_TIMEOUT, caught_up(running, learner)).await.is_err() {
        return Err(VotersError::NotFollowing(change.node_id));
    }
    let (_turn, membership) = turn(running).await?;
    if self::learner(&membership, change)? != learner {
        return Err(VotersError::NotFollowing(change.node_id));
    }
    set_voters(running, &membership, membership.voter_ids().chain([learner]).collect()).await?;
    tracing::info!(node = %change.node_id, raft_id = learner, "added a voter");
    Ok(())
}

/// Every change of voters begins here. The caller holds the [`turn`].
async fn set_voters(running: &Running, membership: &Membership, new: BTreeSet<RaftId>) -> Result<(), VotersError> {
    let old = membership.voter_ids().collect();
    majority::confirm(running, &old, &new).await?;
    // A removed voter that is alive stays as a learner, as in Kafka. A dead one is removed completely.
    let metrics = running.raft.metrics().borrow_watched().clone();
    let retain = old.difference(&new).all(|&id| is_alive(running, &metrics, id));
    running
        .raft
        .change_membership(ChangeMembers::ReplaceAllVoters(new), retain)
        .await?;
    Ok(())
}

/// The learner that is to become a voter: the node's newest store, if there are several.
fn learner(membership: &Membership, change: VoterChange) -> Result<RaftId, VotersError> {
    let votes = |id: RaftId| {
        membership
            .get_node(&id)
            .is_some_and(|member| member.node_id == change.node_id)
    };
    if membership.voter_ids().any(votes) {
        return Err(VotersError::Duplicate(change.node_id));
    }
    let stores = membership.nodes().filter(|(_, member)| change.means(member));
    let youngest = stores.map(|(id, _)| *id).max();
    youngest.ok_or(VotersError::NotFollowing(change.node_id))
}

/// Waits until the learner answers and is close to the end of the log.
async fn caught_up(running: &Running, learner: RaftId) {
    let mut changes = running.raft.metrics();
    loop {
        let metrics = changes.borrow_watched().clone();
        if is_alive(running, &metrics, learner) && is_near(&metrics, learner) {
            return;
        }
        if changes.changed().await.is_err() {
            // Raft has stopped; the caller's timeout ends the wait.
            std::future::pending::<()>().await;
        }
    }
}

/// The last entry that the member is known to have in common with the leader.
pub fn matched(metrics: &Metrics, id: RaftId) -> Option<LogId> {
    metrics.replication.as_ref()?.get(&id).copied().flatten()
}

/// Whether the member lacks only a few of the leader's entries.
pub fn is_near(metrics: &Metrics, id: RaftId) -> bool {
    matched(metrics, id).is_some_and(|id| id.index + LAG_MAX >= metrics.last_log_index.unwrap_or(0))
}

async fn remove(running: &Running, change: VoterChange) -> Result<(), VotersError> {
    let (_turn, membership) = turn(running).await?;
    let is_meant = |id: &RaftId| membership.get_node(id).is_some_and(|member| change.means(member));
    let voter = membership.voter_ids().find(is_meant);
    let voter = voter.ok_or(VotersError::NotFound(change.node_id))?;
    if membership.voter_ids().count() == 1 {
        return Err(VotersError::LastVoter(change.node_id));
    }
    let remaining = membership.voter_ids().filter(|&id| id != voter).collect();
    set_voters(running, &membership, remaining).await?;
    tracing::info!(node = %change.node_id, raft_id = voter, "removed a voter");
    Ok(())
}

/// An unknown node is no error: Kafka's tool sends this request after removing a voter, and a dead voter is gone by then.
async fn unregister(running: &Running, change: VoterChange) -> Result<(), VotersError> {
    let (_turn, membership) = turn(running).await?;
    let is_meant = |id: &RaftId| membership.get_node(id).is_some_and(|member| change.means(member));
    if membership.voter_ids().any(|id| is_meant(&id)) {
        return Err(VotersError::StillVoter(change.node_id));
    }
    let lost: BTreeSet<RaftId> = membership.non_write_voter_ids().filter(is_meant).collect();
    if lost.is_empty() {
        return Ok(());
    }
    perform(running, Step::Forget { lost }).await
}

/// Removes a node's learners. A learner that is still running asks to join again.
pub async fn forget_observer(running: &Running, node: NodeId) -> Result<(), VotersError> {
    let (_turn, membership) = turn(running).await?;
    let is_meant = |id: &RaftId| membership.get_node(id).is_some_and(|member| member.node_id == node);
    let lost = membership.non_write_voter_ids().filter(is_meant).collect();
    perform(running, Step::Forget { lost }).await
}

/// Replaces a node's lost store by its learner, which has caught up.
pub async fn replace(running: &Running, lost: RaftId, fresh: RaftId) -> Result<(), VotersError> {
    let _turn = running.changing.try_lock().map_err(|_| VotersError::InProgress)?;
    let membership = running.membership().await.map_err(|_| VotersError::NotLeader)?;
    let mut voters: BTreeSet<RaftId> = membership.voter_ids().collect();
    // An operator may have changed the voters since the caller looked.
    if membership.get_joint_config().len() > 1 || !voters.remove(&lost) {
        return Err(VotersError::InProgress);
    }
    voters.insert(fresh);
    set_voters(running, &membership, voters).await
}

/// Whether the member has answered the leader recently.
pub fn is_alive(running: &Running, metrics: &Metrics, id: RaftId) -> bool {
    if id == running.raft_id {
        return true;
    }
    let answered = metrics
        .heartbeat
        .as_ref()
        .and_then(|heartbeat| heartbeat.get(&id).cloned().flatten());
    answered.is_some_and(|at| at.elapsed() <= ALIVE + running.allowance())
}

/// How long the entry that finishes a change may take before the next check.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// What has to be done about the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// From now on only the new voters count. Leaving members that do not answer are removed: `forgotten`.
    Finish { forgotten: BTreeSet<RaftId> },
    /// Removes learners whose nodes have lost these stores.
    Forget { lost: BTreeSet<RaftId> },
}

/// The next step, if there is one. `answering` has the members that answer the leader; `is_sure` says whether the
/// others have had enough time to answer.
pub fn next_step(membership: &Membership, answering: &BTreeSet<RaftId>, is_sure: bool) -> Option<Step> {
    let [old, new] = membership.get_joint_config().as_slice() else {
        let lost = lost_learners(membership, answering);
        return (is_sure && !lost.is_empty()).then_some(Step::Forget { lost });
    };
    let leaving = old.difference(new).copied();
    let forgotten: BTreeSet<RaftId> = leaving.filter(|id| !answering.contains(id)).collect();
    (is_sure || forgotten.is_empty()).then_some(Step::Finish { forgotten })
}

/// Learners that do not answer, and whose nodes are members again with newer stores. Raft ids only grow.
fn lost_learners(membership: &Membership, answering: &BTreeSet<RaftId>) -> BTreeSet<RaftId> {
    let has_later_store = |id: RaftId| {
        let node = membership.get_node(&id).map(|member| member.node_id);
        membership
            .nodes()
            .any(|(other, member)| *other > id && Some(member.node_id) == node)
    };
    let silent = membership.non_write_voter_ids().filter(|id| !answering.contains(id));
    silent.filter(|id| has_later_store(*id)).collect()
}

/// Finds and finishes interrupted changes while this node leads.
#[derive(Default)]
pub struct Unfinished {
    /// The leadership of this node, and since when it has been known.
    leading: Option<(LeaderId, Instant)>,
}

impl Unfinished {
    /// Does the next step, unless a call on this node is changing the members. Returns whether nothing is left to do.
    pub async fn look_after(&mut self, running: &Running, metrics: &Metrics) -> bool {
        let Some(leader) = running.leadership() else {
            self.leading = None;
            return false;
        };
        let since = match self.leading {
            Some((known, since)) if known == leader => since,
            _ => Instant::now(),
        };
        self.leading = Some((leader, since));
        #[cfg(test)]
        if crate::test_simulation::is_planted(crate::test_simulation::Planted::ChangeLeftHalfDone) {
            return true;
        }
        // Held until the step is done, so that no other change begins in between.
        let Ok(_turn) = running.changing.try_lock() else {
            return false;
        };
        // The metrics may be older than the last change.
        let Ok(membership) = running.membership().await else {
            return false;
        };
        let answering = membership.nodes().map(|(id, _)| *id);
        let answering = answering.filter(|id| is_alive(running, metrics, *id)).collect();
        let Some(step) = next_step(&membership, &answering, since.elapsed() > ALIVE + running.allowance()) else {
            return membership.get_joint_config().len() == 1;
        };
        match timeout(STEP_TIMEOUT + running.allowance(), perform(running, step.clone())).await {
            Ok(Ok(())) => tracing::info!(?step, "finished an interrupted change of the quorum's members"),
            Ok(Err(error)) => {
                tracing::debug!(?step, %error, "could not finish an interrupted change of the members yet")
            }
            Err(_) => tracing::debug!(
                ?step,
                "finishing an interrupted change of the members is taking a long time"
            ),
        }
        false
    }
}

async fn perform(running: &Running, step: Step) -> Result<(), VotersError> {
    let change = match step {
        // Adds nobody, which leaves the new voters as the only ones.
        Step::Finish { forgotten } => ChangeMembers::Batch(vec![
            ChangeMembers::AddVoterIds(BTreeSet::new()),
            ChangeMembers::RemoveNodes(forgotten),
        ]),
        Step::Forget { lost } => ChangeMembers::RemoveNodes(lost),
    };
    // `true`: members that no longer vote stay as learners.
    running.raft.change_membership(change, true).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use klamm_types::NodeId;

    use super::*;
    use crate::raft::Member;

    /// Members are given as Raft id and node.
    fn membership(voters: &[&[RaftId]], members: &[(RaftId, i32)]) -> Membership {
        let configs = voters.iter().map(|set| set.iter().copied().collect()).collect();
        let member = |node: i32| Member {
            node_id: NodeId(node),
            ..Member::default()
        };
        let members: BTreeMap<RaftId, Member> = members.iter().map(|(id, node)| (*id, member(*node))).collect();
        Membership::new(configs, members).unwrap()
    }

    fn ids(ids: &[RaftId]) -> BTreeSet<RaftId> {
        ids.iter().copied().collect()
    }

    fn finish(forgotten: &[RaftId]) -> Option<Step> {
        let forgotten = ids(forgotten);
        Some(Step::Finish { forgotten })
    }

    #[test]
    fn a_change_is_finished_and_the_dead_who_leave_are_forgotten() {
        let four = [(1, 1), (2, 2), (3, 3), (4, 4)];
        let adding = membership(&[&[1, 2, 3], &[1, 2, 3, 4]], &four);
        assert_eq!(next_step(&adding, &ids(&[1, 2]), false), finish(&[]));
        let removing = membership(&[&[1, 2, 3], &[1, 2]], &four);
        assert_eq!(next_step(&removing, &ids(&[1, 2, 3]), false), finish(&[]));
        assert_eq!(
            next_step(&removing, &ids(&[1, 2]), false),
            None,
            "the third may answer yet"
        );
        assert_eq!(next_step(&removing, &ids(&[1, 2]), true), finish(&[3]));
    }

    #[test]
    fn a_lost_store_is_forgotten_once_its_node_has_another() {
        let members = [(1, 1), (2, 2), (3, 3), (4, 4), (7, 4), (8, 5)];
        let replaced = membership(&[&[1, 2, 3]], &members);
        let lost = ids(&[4]);
        assert_eq!(next_step(&replaced, &ids(&[1, 2]), true), Some(Step::Forget { lost }));
        assert_eq!(next_step(&replaced, &ids(&[1, 2]), false), None);
        assert_eq!(next_step(&replaced, &ids(&[1, 2, 4]), true), None, "it answers");
        assert_eq!(
            next_step(&membership(&[&[1, 2, 3, 4]], &members), &ids(&[1, 2, 3]), true),
            None,
            "it votes"
        );
    }
}
