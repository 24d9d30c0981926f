//! Fast election of a new leader once the old one is proven dead.
//!
//! openraft's lease delays votes until the leader's timeout, even if its process is known to be gone. So each member
//! keeps a watch stream open to the leader. When the stream ends, the member connects to the leader's address. If the
//! process is dead, the member drops *its own* lease (by a transfer to the dead member, which only turns the lease off)
//! and campaigns with a pre-vote: the survivor with the longest log first, the others staggered behind it. A refused
//! pre-vote changes no term, so a wrong order only costs the stagger. The election timeout remains as the fallback.
//!
//! No member relies on another's word: a hint only makes it check for itself.
//!
//! A leader behind a one-way firewall keeps renewing its lease, so no campaign succeeds. A member that cannot connect to
//! the leader therefore says so in its replies, and the leader steps down (`handover`).
//!
//! The times below are for a local network with fast disks, and grow with the round trip and the sync time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_metadata::decide::Ended;
use klamm_proto::quorum::v1 as wire;
use klamm_transport::channel::{self, StreamEnd, stream_end};
use klamm_transport::probe::{Expected, Probed, is_located, locate, probe};
use klamm_types::{Incarnation, Timestamp};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use crate::node::{Node, Running};
use crate::peers::client;
use crate::raft::convert::log_id_from_wire;
use crate::raft::{LogId, Member, Raft, RaftId, Vote};
use crate::system::now_millis;

/// The delay between the survivors' campaigns. Their order is usually known beforehand, so the first one wins, and a
/// second campaign at the same time would only do harm.
const STAGGER: Duration = Duration::from_millis(60);
/// How long a campaign of this or another member may take before this member campaigns (again). Two campaigns at once
/// can depose each other's winner, and then have to wait for its lease.
const CAMPAIGN_TIME: Duration = Duration::from_millis(80);
/// The pause after a refused pre-vote: the other member may not have noticed the leader's death yet.
const PRE_VOTE_PAUSE: Duration = Duration::from_millis(30);
/// How long the other survivors may take to report their last log id. If one does not, its log counts as equal.
const RANK_TIMEOUT: Duration = Duration::from_millis(15);
/// Campaigns after one death. After that, the election timeout takes over.
const CAMPAIGNS_MAX: u32 = 12;
/// The pause before a new watch is opened on a leader that is alive.
const WATCH_PAUSE: Duration = Duration::from_millis(20);
const WATCH_OPEN_TIMEOUT: Duration = Duration::from_millis(300);
/// How long all connections to the leader must fail before it counts as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(1);

/// The id of the last log entry that this member has on disk.
pub fn last_flushed(raft: &Raft) -> Option<LogId> {
    raft.watch_log_progress().get().and_then(|point| point.last_log_id)
}

/// Watches the current leader, whoever it is, until the node stops.
pub async fn run(node: Arc<Node>, running: Running, mut hints: mpsc::Receiver<RaftId>) {
    let mut metrics = running.raft.server_metrics();
    // The leader to which connections fail, and the time of the first failure.
    let mut failing: Option<(RaftId, Instant)> = None;
    loop {
        let leader = running.leader().filter(|(id, _)| *id != running.raft_id);
        failing = failing.filter(|(failed, _)| leader.as_ref().is_some_and(|(id, _)| id == failed));
        let unreachable = failing.filter(|(_, since)| since.elapsed() >= UNREACHABLE_AFTER);
        *node.unreachable_leader.lock() = unreachable.map(|(id, _)| id);
        let Some((leader, member)) = leader else {
            tokio::select! {
                () = node.stopped() => return,
                changed = metrics.changed() => if changed.is_err() { return },
                // Without a leader, hints are ignored.
                _ = hints.recv() => {}
            }
            continue;
        };
        *node.seen_end() = None;
        let watch = Watch {
            running: &running,
            leader,
            member: &member,
        };
        let watching = async {
            let Some(stream) = watch.open_in_time().await else {
                return watch.verdict(Suspicion::Hint, None).await;
            };
            (failing, *node.unreachable_leader.lock()) = (None, None);
            watch.until_end(stream, &mut hints).await
        };
        let verdict = tokio::select! {
            () = node.stopped() => return,
            verdict = watching => verdict,
        };
        failing = match verdict {
            Verdict::Dead(_) | Verdict::Silent => failing.or(Some((leader, Instant::now()))),
            Verdict::Alive | Verdict::Deposed => None,
        };
        match verdict {
            Verdict::Dead(ended) => {
                let evidence = &ended.evidence;
                tracing::info!(leader, evidence, "the quorum's leader is down");
                *node.seen_end() = Some(ended);
                elect(&running, leader).await;
                // A member that cannot vote, or is cut off from the voters, has not heard of another leader yet.
                sleep(WATCH_PAUSE).await;
            }
            Verdict::Alive | Verdict::Silent => sleep(WATCH_PAUSE).await,
            Verdict::Deposed => {}
        }
    }
}

enum Verdict {
    Dead(Ended),
    Alive,
    /// The leader does not answer, which does not prove that it is dead.
    Silent,
    /// Another member leads by now, or none.
    Deposed,
}

struct Watch<'a> {
    running: &'a Running,
    leader: RaftId,
    member: &'a Member,
}

/// What a suspicion is based on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Suspicion {
    /// The connection ended on the leader's side. If the probe gets no answer either, the leader is dead.
    ConnectionEnd,
    /// Only a reason to check.
    Hint,
}

impl Watch<'_> {
    /// Watches until there is another leader, or until a check shows whether this one is alive.
    async fn until_end(
        &self,
        mut stream: Streaming<wire::WatchMessage>,
        hints: &mut mpsc::Receiver<RaftId>,
    ) -> Verdict {
        let mut metrics = self.running.raft.server_metrics();
        let mut known: Option<Incarnation> = None;
        loop {
            tokio::select! {
                changed = metrics.changed() => {
                    if changed.is_err() || metrics.borrow_watched().current_leader != Some(self.leader) {
                        return Verdict::Deposed;
                    }
                }
                hint = hints.recv() => {
                    if hint == Some(self.leader)
                        && let Verdict::Dead(ended) = self.verdict(Suspicion::Hint, known).await
                    {
                        return Verdict::Dead(ended);
                    }
                }
                message = stream.message() => match message {
                    Ok(Some(message)) if message.goodbye => {}
                    Ok(Some(message)) => {
                        known = Incarnation::from_slice(&message.incarnation);
                        self.locate(known);
                    }
                    Ok(None) => return self.verdict(Suspicion::ConnectionEnd, known).await,
                    Err(status) => {
                        let suspicion = match stream_end(&status) {
                            StreamEnd::Connection => Suspicion::ConnectionEnd,
                            StreamEnd::Stream => Suspicion::Hint,
                        };
                        return self.verdict(suspicion, known).await;
                    }
                },
            }
        }
    }

    async fn open_in_time(&self) -> Option<Streaming<wire::WatchMessage>> {
        let limit = WATCH_OPEN_TIMEOUT + self.running.peers.dialer.round_trips().allowance(self.member.node_id);
        timeout(limit, self.open()).await.ok()?.ok()
    }

    async fn open(&self) -> Result<Streaming<wire::WatchMessage>, String> {
        let address = self.running.peers.address(self.member);
        let endpoint = channel::endpoint(address).map_err(|error| error.to_string())?;
        // A separate connection, so that its end means the end of the process.
        let connection = self.running.peers.dialer.connect(self.member.node_id, &endpoint).await;
        let connection = connection.map_err(|error| error.to_string())?;
        let request = wire::WatchRequest {
            envelope: Some(self.running.peers.envelope(self.leader)),
        };
        let stream = client(connection)
            .watch(request)
            .await
            .map_err(|status| status.to_string())?;
        Ok(stream.into_inner())
    }

    fn expected(&self) -> Expected {
        Expected {
            cluster: self.running.cluster_id,
            node: self.member.node_id,
        }
    }

    /// Locates the leader's process in the background, so that a probe need not resolve its name.
    fn locate(&self, known: Option<Incarnation>) {
        let (dialer, address) = (&self.running.peers.dialer, self.running.peers.address(self.member));
        if let Some(incarnation) = known.filter(|&known| !is_located(dialer, address, known)) {
            let (dialer, address, expected) = (dialer.clone(), address.to_owned(), self.expected());
            tokio::spawn(async move { locate(&dialer, &address, expected, incarnation).await });
        }
    }

    /// Connects to the leader's address to check whether it is alive.
    async fn verdict(&self, suspicion: Suspicion, known: Option<Incarnation>) -> Verdict {
        let last_contact = Timestamp(now_millis());
        let address = self.running.peers.address(self.member);
        let evidence = match probe(&self.running.peers.dialer, address, self.expected(), known).await {
            Probed::Refused => format!("{address} refuses connections"),
            Probed::Identified { incarnation } if known.is_some_and(|known| known != incarnation) => {
                format!("another process answers at {address}")
            }
            Probed::NoAnswer if suspicion == Suspicion::ConnectionEnd => {
                format!("its connection closed and {address} does not respond")
            }
            Probed::Identified { .. } => return Verdict::Alive,
            Probed::NoAnswer => return Verdict::Silent,
        };
        Verdict::Dead(Ended {
            node: self.member.node_id,
            last_contact,
            evidence,
        })
    }
}

/// Campaigns in turn with the other survivors until one of them leads.
async fn elect(running: &Running, dead: RaftId) {
    let raft = &running.raft;
    let Some(call) = running.begin_call() else { return };
    let Some((vote, _)) = running.vote().await else {
        return;
    };
    if !vote.committed || vote.leader_id.node_id != dead {
        // Another member is campaigning already. Its vote has ended the dead leader's lease here.
        return;
    }
    let last = last_flushed(raft);
    let released = raft
        .handle_transfer_leader(TransferLeaderRequest::new(vote, dead, last))
        .await;
    drop(call);
    if released.is_err() {
        return;
    }
    let metrics = raft.server_metrics().borrow_watched().clone();
    let voters: Vec<RaftId> = metrics.membership_config.voter_ids().filter(|id| *id != dead).collect();
    if !voters.contains(&running.raft_id) {
        return;
    }
    let rank = rank(running, &metrics.membership_config, dead, last).await;
    let stagger = || (STAGGER + running.allowance()) * rank;
    let mut turn = Instant::now() + stagger();
    let (mut seen, mut has_campaigned) = (vote, false);
    for _ in 0..CAMPAIGNS_MAX {
        if wait_for_leader(running, &vote, turn).await {
            return;
        }
        let Some((now, _)) = running.vote().await else { return };
        if now != seen {
            // A vote is under way, for this member or another. Wait until it is over.
            seen = now;
            turn = Instant::now() + CAMPAIGN_TIME + running.allowance() + stagger();
            continue;
        }
        if !std::mem::replace(&mut has_campaigned, true) {
            tracing::info!(dead, rank, "starting an election because the leader is down");
        }
        if raft.trigger().elect(true).await.is_err() {
            return;
        }
        turn = Instant::now() + PRE_VOTE_PAUSE + running.round_trip();
    }
    // The election timeout takes over from here.
    wait_for_leader(running, &vote, turn).await;
}

/// How many survivors campaign before this one: those with a longer log, and those with an equal log and a lower id.
async fn rank(running: &Running, membership: &crate::raft::StoredMembership, dead: RaftId, last: Option<LogId>) -> u32 {
    let others = membership
        .voter_ids()
        .filter(|id| *id != dead && *id != running.raft_id);
    let asked = others
        .filter_map(|id| Some((id, membership.get_node(&id)?.clone())))
        .map(|(id, member)| async move {
            let connection = running.peers.channel(&member).ok()?;
            let envelope = Some(running.peers.envelope(id));
            let request = wire::SuspectRequest {
                envelope,
                suspect_raft_id: dead,
            };
            let limit = RANK_TIMEOUT + running.peers.dialer.round_trips().to(member.node_id) * 2;
            match timeout(limit, client(connection).suspect(request)).await {
                Ok(Ok(reply)) => Some((id, reply.into_inner().last_log_id.as_ref().map(log_id_from_wire))),
                // Unreachable, or no longer in this quorum.
                Ok(Err(_)) => None,
                Err(_) => Some((id, last)),
            }
        });
    let known = join_all(asked).await.into_iter().flatten();
    known
        .filter(|(id, log)| *log > last || (*log == last && *id < running.raft_id))
        .count() as u32
}

/// Whether a member leads with a vote other than `old` before `until`.
async fn wait_for_leader(running: &Running, old: &Vote, until: Instant) -> bool {
    let mut metrics = running.raft.server_metrics();
    let leads = async {
        loop {
            {
                let now = metrics.borrow_watched();
                if now.vote.committed && now.vote != *old && now.current_leader.is_some() {
                    return true;
                }
            }
            if metrics.changed().await.is_err() {
                return true;
            }
        }
    };
    let left = until.saturating_duration_since(Instant::now());
    timeout(left, leads).await.unwrap_or(false)
}
