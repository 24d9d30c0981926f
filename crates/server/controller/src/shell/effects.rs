//! Carries out the effects of the metadata core, one after another and without waiting for their results. Proposals are
//! written to the Raft log only in the term in which they were decided.

use std::time::Duration;

use klamm_metadata::core::{Effect, Outcome, ProbeAnswer, ProbeId, ProbeTarget, ProposalId, SessionId};
use klamm_metadata_records::metadata::MetadataBatch;
use klamm_metadata_records::requests::{ControllerReply, SessionReply};
use klamm_proto::controller::v1::SessionMessage;
use klamm_trace::{Kind, Span};
use klamm_transport::probe::{Expected, Probed, probe};
use klamm_types::{ErrorCode, NodeId};
use openraft::ReadPolicy;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::linearizable_read::LinearizerOption;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::{Input, OpenSession, Shell};
use crate::raft::machine::leader_term;
use crate::raft::{Command, Types};
use crate::spans;
use crate::store::codec::ENTRY_BYTES_MAX;

/// How long the quorum may take to confirm a read.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

impl Shell {
    pub(super) async fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Propose { proposal, term, batch } => self.propose(proposal, term, batch).await,
            Effect::Reply { id, reply } => {
                self.untrace(id);
                if let Some(waiting) = self.requests.remove(&id) {
                    self.reply(waiting, reply);
                }
            }
            Effect::Probe { probe, target } => self.probe(probe, target),
            Effect::SessionReply {
                session,
                fenced,
                committed_index,
            } => {
                self.session_reply(session, fenced, committed_index);
            }
            Effect::EndSession { session, error, text } => {
                if let Some(open) = self.sessions.remove(&session) {
                    end_session(&open.out, self.node.node_id(), error, text);
                }
            }
        }
    }

    /// A reply that was decided from the image alone is a read, so the quorum first has to confirm that this node still
    /// leads. A lease is not enough: when a leader seems dead, the others elect a new one before its lease ends.
    fn reply(&self, waiting: oneshot::Sender<ControllerReply>, reply: ControllerReply) {
        if self.committing || reply.reply.is_none() {
            // The caller is gone if this fails.
            drop(waiting.send(reply));
            return;
        }
        // Without a permit the node is stopping: the caller asks another controller.
        let Some(call) = self.running.begin_call() else { return };
        let raft = self.running.raft.clone();
        let limit = READ_TIMEOUT + self.running.allowance();
        tokio::spawn(async move {
            let _call = call;
            #[cfg(test)]
            if crate::test_simulation::is_planted(crate::test_simulation::Planted::ReadWithoutQuorum) {
                return drop(waiting.send(reply));
            }
            let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(limit);
            let read = timeout(limit, raft.ensure_linearizable(option)).await;
            let reply = match read {
                Ok(Ok(_)) => reply,
                // The outcome is unknown: the decision may have been written as an entry of its own.
                Ok(Err(_)) | Err(_) => ControllerReply {
                    error_code: i32::from(ErrorCode::RequestTimedOut.code()),
                    error_message: "the quorum did not confirm that this node is the controller; retry".into(),
                    ..ControllerReply::default()
                },
            };
            // The caller is gone if this fails.
            drop(waiting.send(reply));
        });
    }

    fn probe(&self, id: ProbeId, target: ProbeTarget) {
        let (inputs, dialer) = (self.node.inputs.clone(), self.node.config.dialer.clone());
        let expected = Expected {
            cluster: self.running.cluster_id,
            node: target.broker,
        };
        tokio::spawn(async move {
            let answer = match probe(&dialer, &target.address, expected, Some(target.incarnation)).await {
                Probed::Refused => ProbeAnswer::Refused,
                Probed::Identified { incarnation } => ProbeAnswer::Identified { incarnation },
                Probed::NoAnswer => ProbeAnswer::NoAnswer,
            };
            tracing::info!(broker = %target.broker, ?answer, "probed a suspected broker");
            // The receiver is gone if the node stops.
            drop(inputs.send(Input::ProbeAnswered { probe: id, answer }).await);
        });
    }

    /// If a broker does not read its replies, some are dropped. Each reply has the full state, so the next one
    /// suffices.
    fn session_reply(&mut self, session: SessionId, fenced: bool, committed_index: u64) {
        let Some(OpenSession { out, assessed }) = self.sessions.get_mut(&session) else {
            return;
        };
        let news = self
            .core
            .assessment()
            .filter(|&(at, _)| assessed.replace(at) != Some(at));
        let reply = SessionReply {
            fenced,
            committed_index,
            assessment: news.map(|(_, assessment)| assessment.clone()),
            ..SessionReply::default()
        };
        let message = SessionMessage {
            controller: self.node.node_id().0,
            controller_address: String::new(),
            reply: Some(reply),
        };
        drop(out.try_send(message));
    }
}

/// Sends the last message of a session. The stream ends when its sender is dropped.
pub fn end_session(out: &mpsc::Sender<SessionMessage>, controller: NodeId, error: ErrorCode, text: &str) {
    let reply = SessionReply {
        error_code: i32::from(error.code()),
        error_message: text.to_owned(),
        ..SessionReply::default()
    };
    // If the stream is full or closed, it ends without this message.
    drop(out.try_send(SessionMessage {
        controller: controller.0,
        controller_address: String::new(),
        reply: Some(reply),
    }));
}

/// After this time the outcome is reported as unknown.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Space for everything in an entry except its records.
const ENTRY_OVERHEAD_BYTES: usize = 256;

impl Shell {
    pub(super) async fn propose(&mut self, proposal: ProposalId, term: u64, batch: MetadataBatch) {
        let records = batch.encode_to_vec();
        let fits = records.len() + ENTRY_OVERHEAD_BYTES <= ENTRY_BYTES_MAX;
        if !fits {
            tracing::error!(
                bytes = records.len(),
                "refused a proposal that is larger than the maximum size of an entry"
            );
        }
        let leader = self
            .leadership
            .acting()
            .filter(|leader| fits && leader_term(leader) == term);
        let Some(leader) = leader else {
            return self.proposal_ended(proposal, Outcome::Rejected);
        };
        let mut span = self.span(term, &batch);
        let (responder, committed, ended) = ProgressResponder::new();
        drop(committed);
        let write = self
            .running
            .raft
            .write(Command::Records(records.into()))
            .with_leader(leader);
        // Awaited here, so that proposals reach the log in order.
        if write.responder(responder).await.is_err() {
            return self.proposal_ended(proposal, Outcome::Unknown);
        }
        let limit = PROPOSAL_TIMEOUT + self.running.allowance();
        let (inputs, mut acting) = (self.node.inputs.clone(), self.node.acting.subscribe());
        tokio::spawn(async move {
            let outcome = tokio::select! {
                ended = timeout(limit, ended) => match ended {
                    Ok(Ok(Ok(written))) => Outcome::Applied { index: written.log_id.index },
                    // Raft refuses a proposal before it appends it.
                    Ok(Ok(Err(ClientWriteError::<Types>::ForwardToLeader(_)))) => Outcome::Rejected,
                    _ => Outcome::Unknown,
                },
                // An entry of a lost leadership may be answered much later.
                _ = acting.wait_for(|acting| *acting != Some(leader)) => Outcome::Unknown,
            };
            if let Some(span) = &mut span {
                match outcome {
                    Outcome::Applied { index } => {
                        span.set("klamm.index", i64::try_from(index).unwrap_or(i64::MAX));
                    }
                    Outcome::Rejected => span.fail("rejected"),
                    Outcome::Unknown => span.fail("the outcome is not known"),
                }
            }
            drop(span);
            // The receiver is gone if the node stops.
            drop(inputs.send(Input::ProposalOutcome { proposal, outcome }).await);
        });
    }

    /// The span of a proposal, from here to its outcome. If no sampled request waits for the proposal, it gets a trace
    /// of its own: decisions that a controller takes by itself are rare and worth recording.
    fn span(&mut self, term: u64, batch: &MetadataBatch) -> Option<Span> {
        let tracer = &self.node.config.tracer;
        let mut span = match self.traced.take() {
            Some((_, context)) => tracer.continued(context, "propose", Kind::Internal),
            None => tracer.rare("propose"),
        }?;
        span.set("klamm.term", i64::try_from(term).unwrap_or(i64::MAX));
        spans::describe(&mut span, batch);
        Some(span)
    }

    /// Uses the queue, because the core is in the middle of a step.
    fn proposal_ended(&self, proposal: ProposalId, outcome: Outcome) {
        let inputs = self.node.inputs.clone();
        tokio::spawn(async move {
            // The receiver is gone if the node stops.
            drop(inputs.send(Input::ProposalOutcome { proposal, outcome }).await);
        });
    }
}
