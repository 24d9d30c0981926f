//! Whether this node acts as the active controller: it leads in Raft, and a majority has answered it recently.
//!
//! openraft lets a leader that is cut off stay leader, and brokers on its side of the network would still accept it as
//! the controller. So the shell stops acting after about a second without the quorum, and starts again when the quorum
//! is back.

use std::time::Duration;

use klamm_metadata::core::Event;
use klamm_metadata::decide::Elected;
use klamm_types::ErrorCode;
use openraft::Instant;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::timeout;

use super::{Input, Shell, ShellError, effects};
use crate::raft::LeaderId;
use crate::raft::machine::leader_term;

/// A leader that has not heard from the quorum for this long stops acting as the controller.
const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(1);
/// How long the entry that proves a leadership may take before another one is written.
const PROOF_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct Leadership {
    /// The leadership that the core knows of.
    acting: Option<LeaderId>,
    /// The last leadership under which this node acted. Raft writes an entry when a leadership begins, but not when a
    /// suspended one resumes.
    last: Option<LeaderId>,
    /// Set while this node leads but is cut off, and waits for the quorum to answer.
    suspended: Option<Suspended>,
}

#[derive(Debug)]
struct Suspended {
    leader: LeaderId,
    /// A blank entry has been proposed to prove the leadership.
    proving: bool,
}

impl Leadership {
    pub fn acting(&self) -> Option<LeaderId> {
        self.acting
    }

    /// A follower has no timeouts to check.
    pub fn needs_ticks(&self) -> bool {
        self.acting.is_some() || self.suspended.is_some()
    }
}

impl Shell {
    /// Tells the core if this node has won or lost the leadership in Raft.
    pub(super) async fn look_at_leadership(&mut self) -> Result<(), ShellError> {
        let leads = self.running.leadership();
        if self
            .leadership
            .suspended
            .as_ref()
            .is_some_and(|suspended| Some(suspended.leader) == leads)
        {
            return Ok(());
        }
        self.leadership.suspended = None;
        if leads == self.leadership.acting {
            return Ok(());
        }
        if self.leadership.acting.is_some() {
            self.lose().await?;
        }
        match leads {
            Some(leader) => self.begin(leader).await,
            None => Ok(()),
        }
    }

    async fn begin(&mut self, leader: LeaderId) -> Result<(), ShellError> {
        tracing::info!(term = leader.term, "this node is the active controller");
        self.leadership.acting = Some(leader);
        // From now on services send requests and sessions. They wait in the queue until this step is done.
        self.node.acting.send_replace(Some(leader));
        let elected = Elected {
            node: self.node.node_id(),
            term: leader.term,
            ended: self.node.seen_end().take(),
        };
        let term = leader_term(&leader);
        let mut span = self.node.config.tracer.rare("become the active controller");
        if let Some(span) = &mut span {
            span.set("klamm.term", i64::try_from(leader.term).unwrap_or(i64::MAX));
            if let Some(ended) = &elected.ended {
                span.set("klamm.former_controller", i64::from(ended.node.0));
                span.set("klamm.evidence", ended.evidence.clone());
            }
        }
        // The core must not mistake its time as a follower, without ticks, for a pause of this process.
        self.step(Event::Tick).await?;
        self.step(Event::BecameLeader { term, elected }).await?;
        if self.leadership.last.replace(leader) == Some(leader) {
            // The core waits for an entry of this term.
            let raft = self.running.raft.clone();
            tokio::spawn(async move { drop(raft.write_blank().await) });
        }
        Ok(())
    }

    async fn lose(&mut self) -> Result<(), ShellError> {
        tracing::info!("this node is no longer the active controller");
        self.leadership.acting = None;
        self.node.acting.send_replace(None);
        self.step(Event::LostLeadership).await?;
        for (_, open) in self.sessions.drain() {
            effects::end_session(
                &open.out,
                self.node.node_id(),
                ErrorCode::NotController,
                "not the controller any more",
            );
        }
        for (_, reply) in self.requests.drain() {
            // The caller is gone if this fails.
            drop(reply.send(super::not_controller()));
        }
        Ok(())
    }

    /// Stops acting as the controller when the quorum is silent, and tries to resume when it answers.
    pub(super) async fn look_at_quorum(&mut self) -> Result<(), ShellError> {
        let silent = self.quorum_is_silent();
        if let Some(leader) = self.leadership.acting
            && silent
        {
            tracing::info!("a majority of the quorum is not responding; stepping down as the active controller");
            self.lose().await?;
            self.leadership.suspended = Some(Suspended { leader, proving: false });
            return Ok(());
        }
        if let Some(suspended) = &mut self.leadership.suspended
            && !suspended.proving
            && !silent
        {
            suspended.proving = true;
            let (raft, inputs, leader) = (self.running.raft.clone(), self.node.inputs.clone(), suspended.leader);
            tokio::spawn(async move {
                // Once this entry is applied, the outcome of every earlier proposal is certain.
                let proof = timeout(PROOF_TIMEOUT, raft.write_blank()).await;
                let proven = matches!(proof, Ok(Ok(_)));
                drop(inputs.send(Input::Proof { leader, proven }).await);
            });
        }
        Ok(())
    }

    fn quorum_is_silent(&self) -> bool {
        let metrics = self.running.raft.metrics().borrow_watched().clone();
        // A leader that is the only voter asks nobody, so openraft records no answer.
        if metrics.membership_config.voter_ids().eq([self.running.raft_id]) {
            return false;
        }
        // None: just elected, and no heartbeat has been due yet.
        metrics
            .last_quorum_acked
            .is_some_and(|at| at.elapsed() > QUORUM_SILENCE_MAX + self.running.allowance())
    }

    /// Handles the result of the entry that was written to prove a leadership.
    pub(super) async fn proof(&mut self, leader: LeaderId, proven: bool) -> Result<(), ShellError> {
        self.feed().await?;
        let suspended = self.leadership.suspended.as_mut();
        let Some(suspended) = suspended.filter(|suspended| suspended.leader == leader) else {
            return Ok(());
        };
        if !proven {
            // The next check tries again if this node still leads.
            suspended.proving = false;
            return Ok(());
        }
        self.leadership.suspended = None;
        self.look_at_leadership().await
    }
}
