//! Checks whether this node's store is an old copy: before the node takes part in the quorum, it asks the other
//! controllers what they remember of the store.
//!
//! A restored store has lost votes and entries that it had acknowledged. It must never vote or be counted again, so it
//! is set aside, and the node joins with a fresh one. The comparison itself is in `claim`.
//!
//! A store's age rises every 10 s, so a younger copy is detected only by running peers that remember its
//! acknowledgements. openraft's `allow_log_reversion` would not help, because the old copy could still vote. An
//! undetected copy could elect a voter that has missed committed entries, so the answers also name the last such entry.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_proto::quorum::v1 as wire;
use klamm_types::{NodeId, Uuid};
use openraft::StorageHelper;
use tokio::time::{Instant, sleep, timeout};

use super::claim::{Claim, Outdated, Recalled, suffices};
use super::fork::{self, Fingerprint};
use crate::node::{Node, Running};
use crate::peers::client;
use crate::raft::convert::{log_id_from_wire, log_id_to_wire};
use crate::raft::{LogId, Membership, RaftId, StateMachine, snapshot};
use crate::store::identity::StoreAge;
use crate::store::{self, Owner, StoreError};
use crate::system::blocking;

/// How often the age of a running store is raised. A copy that was made within this time can be recognized only by the
/// votes and entries that the store had acknowledged.
const AGE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before an age is sent again to members that have not received it.
const TELL_PAUSE: Duration = Duration::from_millis(250);
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// In how many rounds controllers that do not answer are asked, even if enough others do: a slow one may remember more
/// than the rest. This costs 2 s if a node is silent, and almost nothing if it refuses connections.
const ROUNDS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const COMPLAINT_INTERVAL: Duration = Duration::from_secs(10);

/// The result of the check.
pub enum Standing {
    /// No controller that answered remembers more than the store holds. It may take part.
    Current,
    /// It was an old copy. A fresh store has replaced it.
    Outdated,
    /// The node is stopping.
    Stopping,
}

/// Why the check failed.
#[derive(Debug, thiserror::Error)]
pub enum RecallError {
    #[error("storing the age of the quorum's store")]
    Age(#[source] io::Error),
    #[error("reading the quorum's store: {0}")]
    Read(String),
    #[error("setting aside an old copy of the quorum's store: {0}")]
    Replace(String),
    #[error(
        "the quorum has gone back in time: node {0} lacks metadata that this node knows to be committed; \
         this data directory may have the only copy of acknowledged records, so keep it, and start with an empty one"
    )]
    Forked(NodeId),
}

/// Asks the other controllers what they remember of this store, until enough have answered. Raft must not run yet.
pub async fn confirm(node: &Arc<Node>, raft_id: RaftId) -> Result<Standing, RecallError> {
    let (membership, mut claim) = read_store(node, raft_id).await?;
    claim.age = raise(node, raft_id).await.map_err(RecallError::Age)?;
    let addresses = addresses(node, raft_id, &membership);
    let committed = fork::last_committed(node).await;
    let check = Check {
        claim: &claim,
        membership: &membership,
        committed: committed.map_err(|error| RecallError::Read(error.to_string()))?,
    };
    let mut told = Instant::now();
    let mut rounds = 0;
    while !*node.stopping.borrow() {
        let answers = ask(node, &addresses, claim.age, Some(&check)).await;
        note_committed(node, &membership, &answers);
        if let Some(outdated) = refuted(&answers, &claim) {
            tracing::warn!(
                reason = %outdated,
                raft_id,
                "the quorum's store is an outdated copy; moving it aside and rejoining with an empty store"
            );
            begin_anew(node).await?;
            return Ok(Standing::Outdated);
        }
        let agreeing = answers.iter().filter(|answer| !check.has_forked(answer));
        let heard: BTreeSet<RaftId> = agreeing.map(|answer| answer.raft_id).collect();
        rounds += 1;
        let asked_enough = answers.len() == addresses.len() || rounds >= ROUNDS;
        if asked_enough && suffices(&membership, raft_id, &heard) {
            return Ok(Standing::Current);
        }
        // Between two nodes that are both starting, a third one decides which log the quorum continues.
        let forked = answers
            .iter()
            .find(|answer| answer.takes_part && check.has_forked(answer));
        if let Some(forked) = forked.filter(|_| asked_enough) {
            return Err(RecallError::Forked(forked.node_id));
        }
        if told.elapsed() > COMPLAINT_INTERVAL {
            told = Instant::now();
            tracing::info!(
                ?heard,
                logs_differ = *node.may_have_forked.borrow(),
                "too few controllers have responded to confirm that this store is current"
            );
        }
        tokio::select! {
            () = node.stopped() => {}
            () = sleep(RETRY_PAUSE) => {}
        }
    }
    Ok(Standing::Stopping)
}

/// Raises the store's age while it runs and tells the others. If an answer shows that the store is an old copy, the
/// node fails.
pub async fn run(node: Arc<Node>, running: Running) {
    loop {
        let age = match raise(&node, running.raft_id).await {
            Ok(age) => Some(age),
            Err(error) => {
                // This age is sent to nobody, so that no controller can later find the store too young.
                tracing::warn!(%error, "could not store the new age of the quorum's store");
                None
            }
        };
        let due = Instant::now() + AGE_INTERVAL;
        let mut untold = age.is_some();
        while Instant::now() < due {
            if let Some(age) = age.filter(|_| untold) {
                untold = match tell(&node, &running, age).await {
                    Ok(untold) => untold,
                    Err(outdated) => return give_up(&node, outdated),
                };
            }
            let pause = if untold { TELL_PAUSE } else { AGE_INTERVAL };
            tokio::select! {
                () = node.stopped() => return,
                () = sleep(pause.min(due.saturating_duration_since(Instant::now()))) => {}
            }
        }
    }
}

/// Sends the age to the other members. Returns whether some of them have not received it.
async fn tell(node: &Node, running: &Running, age: StoreAge) -> Result<bool, Outdated> {
    let Ok(membership) = running.membership().await else {
        return Ok(false);
    };
    let addresses = addresses(node, running.raft_id, &membership);
    let answers = ask(node, &addresses, age, None).await;
    note_committed(node, &membership, &answers);
    // From now on the votes and entries in Raft only grow, so only the age can reveal an old copy.
    let known = answers.iter().map(|answer| Recalled {
        promised: None,
        ..answer.recalled
    });
    let claim = Claim {
        age,
        vote: None,
        last: None,
    };
    for recalled in known {
        recalled.refutes(&claim)?;
    }
    Ok(answers.len() < addresses.len())
}

/// Raft already runs on the old copy, so the process has to end. After a restart it begins with a fresh store.
fn give_up(node: &Node, outdated: Outdated) {
    let marked = {
        let mut stored = node.stored();
        stored.outdated = true;
        stored.write(&node.config.folder)
    };
    let marked = marked.err().map(|error| format!(" (recording this failed: {error})"));
    let marked = marked.unwrap_or_default();
    node.fail(format!(
        "the quorum's store is an outdated copy: {outdated}; restart the node to rejoin with an empty store{marked}"
    ));
}

/// Raises the store's age, durably. Nothing else writes the identity meanwhile.
async fn raise(node: &Node, raft_id: RaftId) -> io::Result<StoreAge> {
    let mut older = node.stored().clone();
    older.age += 1;
    let age = older.age;
    let folder = node.config.folder.clone();
    // Written without the lock, so that a stuck disk blocks nothing else.
    blocking(move || older.write(&folder)).await?;
    node.stored().age = age;
    Ok(StoreAge {
        raft_id,
        age,
        incarnation: node.config.identity.incarnation(),
    })
}

/// Reads the store's last membership and what it claims. The age in the claim is not raised yet.
async fn read_store(node: &Node, raft_id: RaftId) -> Result<(Membership, Claim), RecallError> {
    let closed = || RecallError::Read("it is closed".into());
    let mut log = node.log().ok_or_else(closed)?;
    let folder = node.config.folder.clone();
    let mut machine = StateMachine::new(Arc::default(), folder.clone());
    let read = blocking(move || Ok(snapshot::read(&folder))).await;
    let read = read.map_err(|error| RecallError::Read(error.to_string()))?;
    let kept = read.map_err(|error| RecallError::Read(error.to_string()))?;
    let in_log = StorageHelper::new(&mut log, &mut machine)
        .last_membership_in_log(0)
        .await;
    let in_log = in_log.map_err(|error| RecallError::Read(error.to_string()))?.pop();
    let (applied, in_snapshot) = kept.map_or((None, None), |(state, _)| (state.applied, Some(state.membership)));
    let membership = in_log.or(in_snapshot).map(|stored| stored.membership().clone());
    let (vote, last) = log.ends();
    let age = StoreAge {
        raft_id,
        age: node.stored().age,
        incarnation: node.config.identity.incarnation(),
    };
    let last = last.max(applied);
    Ok((membership.unwrap_or_default(), Claim { age, vote, last }))
}

/// The addresses of the other members and of the other configured controllers.
fn addresses(node: &Node, raft_id: RaftId, membership: &Membership) -> BTreeMap<NodeId, String> {
    let members = membership.nodes().filter(|(id, _)| **id != raft_id);
    let mut addresses: BTreeMap<NodeId, String> = members
        .map(|(_, member)| (member.node_id, member.address.clone()))
        .collect();
    // Configured addresses override those in the membership, which may be outdated.
    addresses.extend(node.config.voters.iter().map(|(id, address)| (*id, address.clone())));
    addresses.remove(&node.node_id());
    addresses
}

/// What a starting node compares with each answer.
struct Check<'a> {
    claim: &'a Claim,
    membership: &'a Membership,
    committed: Option<Fingerprint>,
}

impl Check<'_> {
    fn has_forked(&self, answer: &Answer) -> bool {
        answer.has_forked && is_member(self.membership, answer)
    }
}

struct Answer {
    node_id: NodeId,
    /// The Raft id of the node that answered, or 0 if it is in no quorum.
    raft_id: RaftId,
    store_id: Option<Uuid>,
    recalled: Recalled,
    committed: Option<LogId>,
    has_forked: bool,
    takes_part: bool,
}

/// Each answer is checked at once, so that a silent controller does not delay the node's broker.
async fn ask(
    node: &Node,
    addresses: &BTreeMap<NodeId, String>,
    age: StoreAge,
    check: Option<&Check<'_>>,
) -> Vec<Answer> {
    let committed = check.and_then(|check| check.committed);
    let asked = addresses.iter().map(|(id, address)| async move {
        let channel = node.config.dialer.kept(*id, address).ok()?;
        let request = wire::HelloRequest {
            node_id: node.node_id().0,
            cluster_id: node.config.identity.cluster_bytes(),
            store: Some(age.to_wire()),
            committed: committed.map(|entry| log_id_to_wire(&entry.id)),
            committed_checksum: committed.and_then(|entry| entry.checksum),
        };
        let reply = timeout(ASK_TIMEOUT + node.allowance(*id), client(channel).hello(request))
            .await
            .ok()?
            .ok()?
            .into_inner();
        let recalled = Recalled::from_wire(&reply).ok()?;
        #[cfg(test)]
        let recalled = if crate::test_simulation::is_planted(crate::test_simulation::Planted::OldCopyTakesPart) {
            Recalled::default()
        } else {
            recalled
        };
        // The node with the longer log can tell.
        let theirs = Fingerprint::from_wire(reply.committed.as_ref(), reply.committed_checksum);
        let has_forked = reply.has_forked || fork::has_forked(node, check.and(theirs)).await.unwrap_or(false);
        let answer = (reply.node_id == id.0).then_some(Answer {
            node_id: *id,
            raft_id: reply.raft_id,
            store_id: Uuid::from_slice(&reply.store_id),
            recalled,
            committed: reply.committed.as_ref().map(log_id_from_wire),
            has_forked,
            takes_part: reply.takes_part,
        })?;
        if let Some(check) = check {
            if check.has_forked(&answer) {
                node.may_have_forked.send_replace(true);
            }
            node.note_standing(&recalled.refutes(check.claim));
        }
        Some(answer)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Only members count: after a quorum recovery, the store of a former member has another history. A store
/// without entries knows no members yet, so it accepts every answer.
fn is_member(membership: &Membership, answer: &Answer) -> bool {
    match membership.get_node(&answer.raft_id) {
        Some(member) => Some(member.store_id) == answer.store_id,
        None => membership.nodes().next().is_none(),
    }
}

fn note_committed(node: &Node, membership: &Membership, answers: &[Answer]) {
    let members = answers.iter().filter(|answer| is_member(membership, answer));
    let reported = members.filter_map(|answer| answer.committed);
    let mut known = node.committed_by_peers.lock();
    *known = reported.max().max(*known);
}

fn refuted(answers: &[Answer], claim: &Claim) -> Option<Outdated> {
    answers.iter().find_map(|answer| answer.recalled.refutes(claim).err())
}

/// Sets the old copy aside and opens a fresh store. After a crash in between, the next start does it.
async fn begin_anew(node: &Node) -> Result<(), RecallError> {
    let failed = |error: &dyn std::fmt::Display| RecallError::Replace(error.to_string());
    {
        let mut stored = node.stored();
        stored.outdated = true;
        stored.write(&node.config.folder).map_err(|error| failed(&error))?;
    }
    node.close_store();
    let owner = Owner {
        node_id: node.node_id(),
        cluster_id: node.config.identity.cluster_id(),
        fresh_store_id: Uuid::from_u128(crate::system::random_number()),
    };
    let folder = node.config.folder.clone();
    let opened = blocking(move || Ok(store::open(&folder, &owner))).await;
    let opened: Result<_, StoreError> = opened.map_err(|error| failed(&error))?;
    node.set_store(opened.map_err(|error| failed(&error))?);
    Ok(())
}

/// Returns what this node remembers of the caller's store. The caller's current age is durable here when this returns.
pub async fn remember(node: &Node, request: &wire::HelloRequest) -> io::Result<Recalled> {
    let Some(Ok(seen)) = request.store.as_ref().map(StoreAge::from_wire) else {
        return Ok(Recalled::default());
    };
    // Callers of other clusters were refused before. A caller without a cluster id is in no quorum and has no age.
    if request.cluster_id.is_empty() {
        return Ok(Recalled::default());
    }
    let caller = NodeId(request.node_id);
    let ages = Arc::clone(&node.ages);
    // Not cancelled with the call: otherwise a caller whose timeout is shorter than a slow disk needs would never be
    // remembered.
    let remembering = tokio::spawn(async move {
        let mut ages = ages.lock_owned().await;
        let known = ages.get(caller);
        if let Some(grown) = ages.with(caller, seen) {
            let written = grown.clone();
            blocking(move || written.write()).await?;
            *ages = grown;
        }
        Ok::<_, io::Error>(known)
    });
    let known = remembering.await.map_err(io::Error::other)??;
    let promised = node.promises.get(seen.raft_id);
    Ok(Recalled { known, promised })
}
