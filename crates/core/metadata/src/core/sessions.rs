//! Decides which brokers are alive, from sessions, probes and timeouts, and which must be fenced or unfenced.
//!
//! When a process is killed, its connections end at once. So if a session ends from the broker's side without a
//! goodbye, the broker is suspected, and a probe of its address decides. It is dead if the connection is refused or
//! another process answers, and alive if the same process answers. If nobody answers in time, it is dead after an end
//! of file; otherwise nothing is proven. Silence alone counts only after the session timeout. Evidence belongs to one
//! broker epoch; if it is about an older one, it is dropped.
//!
//! A broker that was fenced because of a probe but proves to be alive is unfenced without a restart. After that only
//! timeouts count against it for a while, because its address gives wrong answers.

mod validate;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata_records::metadata::Cause;
use klamm_metadata_records::requests::RegisterBrokerRequest;
use klamm_types::{BrokerEpoch, ErrorCode, Moment, NodeId, Timestamp};

use super::{Closed, Effect, Heartbeat, Hello, Now, ProbeAnswer, ProbeId, ProbeTarget, SessionId, Step};
use crate::decide::{Claim, Ended, Fence, Overlay, PROBE_VERDICTS, fence, unfence};
use crate::image::{BrokerState, Image};

/// The state of the sessions of all registered brokers.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    brokers: BTreeMap<NodeId, Standing>,
    by_session: BTreeMap<SessionId, NodeId>,
    /// Sessions opened before this controller is fully active, when the image may still lack their registrations.
    early: BTreeMap<SessionId, Hello>,
}

/// One registration and what is known about its process.
#[derive(Debug)]
struct Standing {
    epoch: BrokerEpoch,
    /// Images that contain this entry also contain the registration.
    registered_at: u64,
    known_since: Moment,
    session: Option<SessionId>,
    /// The session ended from the broker's side, and nothing was heard from the broker since.
    suspected: bool,
    /// From here on its silence counts towards the session timeout: the last sign of life, or a later moment at which
    /// the wait began anew.
    silent_since: Moment,
    /// When the broker last worked, as far as known: the last time this controller heard from it, or the end of its
    /// session.
    last_worked: Option<Timestamp>,
    applied_index: u64,
    /// The last heartbeat asked for the broker to be unfenced. Reset by every verdict.
    ready: bool,
    probe: Option<Probing>,
    verdict: Option<Verdict>,
    distrust_until: Option<Moment>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Probing {
    id: ProbeId,
    unanswered: Unanswered,
    /// This process was suspended during the probe, so a missing answer proves nothing.
    void: bool,
}

/// What it means if nobody answers a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unanswered {
    /// The broker is dead, because its session had ended from its side.
    MeansDead,
    ProvesNothing,
}

/// A decision to fence the broker that is not in the image yet.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Verdict {
    cause: Cause,
    evidence: String,
    /// Whether it was logged. While no entry can be committed, the fence is decided again and again but logged only
    /// once.
    told: bool,
}

impl Standing {
    fn new(epoch: BrokerEpoch, registered_at: u64, now: Moment) -> Standing {
        Standing {
            epoch,
            registered_at,
            known_since: now,
            session: None,
            suspected: false,
            silent_since: now,
            last_worked: None,
            applied_index: 0,
            ready: false,
            probe: None,
            verdict: None,
            distrust_until: None,
        }
    }

    fn sign_of_life(&mut self, now: Now) {
        self.silent_since = now.moment;
        self.last_worked = Some(now.timestamp);
        self.suspected = false;
        self.probe = None;
        // A goodbye stays valid, because the broker closed its logs before it sent it.
        self.verdict.take_if(|verdict| verdict.cause != Cause::Goodbye);
    }

    fn condemn(&mut self, cause: Cause, evidence: String) {
        self.ready = false;
        self.verdict.get_or_insert(Verdict {
            cause,
            evidence,
            told: false,
        });
    }

    fn is_distrusted(&self, now: Moment) -> bool {
        self.distrust_until.is_some_and(|until| now < until)
    }
}

impl Sessions {
    /// Takes over new registrations from the image, and ends sessions of older ones.
    pub fn follow_image(&mut self, step: &mut Step<'_>) {
        let image = step.image;
        let gone: Vec<NodeId> = self
            .brokers
            .keys()
            .copied()
            .filter(|&id| image.broker(id).is_none())
            .collect();
        for id in gone {
            self.drop_standing(
                step,
                id,
                ErrorCode::BrokerIdNotRegistered,
                "the broker was unregistered",
            );
        }
        for (&id, state) in image.brokers() {
            match self.brokers.get_mut(&id) {
                Some(standing) if standing.epoch == state.epoch => {
                    if state.fenced {
                        standing.verdict = None;
                        standing.probe = None;
                    }
                }
                _ => {
                    let text = "another process has registered under this broker id";
                    self.drop_standing(step, id, ErrorCode::StaleBrokerEpoch, text);
                    let standing = Standing::new(state.epoch, image.applied_index(), step.now.moment);
                    self.brokers.insert(id, standing);
                }
            }
        }
    }

    fn drop_standing(&mut self, step: &mut Step<'_>, id: NodeId, error: ErrorCode, text: &'static str) {
        if let Some(session) = self.brokers.remove(&id).and_then(|standing| standing.session) {
            self.by_session.remove(&session);
            step.effects.push(Effect::EndSession { session, error, text });
        }
    }

    /// Called when this controller becomes fully active. Brokers without a session are probed, and each has a full
    /// session timeout from now. If the previous controller is known to have ended, the broker in its process ended
    /// with it.
    pub fn begin(&mut self, step: &mut Step<'_>, predecessor: Option<&Ended>) {
        if let Some(ended) = predecessor
            && let Some(standing) = self.brokers.get_mut(&ended.node)
        {
            standing.last_worked = Some(ended.last_contact);
        }
        for (session, hello) in std::mem::take(&mut self.early) {
            self.open(step, session, hello);
        }
        let unknown: Vec<NodeId> = self
            .brokers
            .iter()
            .filter(|(id, standing)| standing.session.is_none() && step.image.is_alive(**id))
            .map(|(&id, _)| id)
            .collect();
        for id in unknown {
            // The predecessor's connections have ended, so a proxy that still accepts new ones proves no life.
            let unanswered = match predecessor {
                Some(ended) if ended.node == id => Unanswered::MeansDead,
                _ => Unanswered::ProvesNothing,
            };
            self.probe(step, id, unanswered);
        }
    }

    /// Handles the first message of a session. Until the controller is fully active the session waits, because the
    /// image may not contain its registration yet.
    pub fn opened(&mut self, step: &mut Step<'_>, session: SessionId, hello: Hello, leading: bool) {
        if leading {
            self.open(step, session, hello);
        } else {
            self.early.insert(session, hello);
        }
    }

    fn open(&mut self, step: &mut Step<'_>, session: SessionId, hello: Hello) {
        let refusal = match step.image.broker(hello.broker) {
            _ if step.image.cluster_id().is_some_and(|ours| ours != hello.cluster) => Some((
                ErrorCode::InconsistentClusterId,
                "the broker belongs to another cluster",
            )),
            None => Some((ErrorCode::BrokerIdNotRegistered, "the broker is not registered")),
            Some(state) if state.epoch != hello.broker_epoch || state.incarnation != hello.incarnation => {
                Some((ErrorCode::StaleBrokerEpoch, "this broker has a newer registration"))
            }
            Some(_) => None,
        };
        let standing = self.brokers.get_mut(&hello.broker);
        let (Some(standing), None) = (standing, refusal) else {
            let (error, text) = refusal.unwrap_or((ErrorCode::BrokerIdNotRegistered, "the broker is not registered"));
            step.effects.push(Effect::EndSession { session, error, text });
            return;
        };
        standing.sign_of_life(step.now);
        standing.applied_index = hello.applied_index;
        standing.ready = false;
        let replaced = standing.session.replace(session);
        self.by_session.insert(session, hello.broker);
        if let Some(old) = replaced {
            self.by_session.remove(&old);
            step.effects.push(Effect::EndSession {
                session: old,
                error: ErrorCode::None,
                text: "the broker has opened another session",
            });
        }
        reply(step, session, hello.broker);
    }

    pub fn heartbeat(&mut self, step: &mut Step<'_>, session: SessionId, heartbeat: Heartbeat) {
        let Some(&broker) = self.by_session.get(&session) else {
            return;
        };
        if let Some(standing) = self.brokers.get_mut(&broker) {
            standing.sign_of_life(step.now);
            standing.applied_index = standing.applied_index.max(heartbeat.applied_index);
            standing.ready = heartbeat.ready;
            reply(step, session, broker);
        }
    }

    pub fn closed(&mut self, step: &mut Step<'_>, session: SessionId, how: Closed) {
        self.early.remove(&session);
        let Some(broker) = self.by_session.remove(&session) else {
            return;
        };
        let Some(standing) = self.brokers.get_mut(&broker) else {
            return;
        };
        standing.session = None;
        standing.ready = false;
        // The broker worked until about now: a working process keeps its session open, and one that hangs is found by
        // the session timeout.
        standing.last_worked = Some(step.now.timestamp);
        match how {
            Closed::Goodbye => {
                standing.suspected = true;
                standing.verdict = None;
                standing.condemn(Cause::Goodbye, "it closed its logs".into());
            }
            Closed::EndOfFile => {
                standing.suspected = true;
                self.probe(step, broker, Unanswered::MeansDead);
            }
            Closed::StreamError => self.probe(step, broker, Unanswered::ProvesNothing),
        }
    }

    /// Another node suspects that the broker died. This only starts a probe.
    pub fn hint(&mut self, step: &mut Step<'_>, broker: NodeId, epoch: BrokerEpoch) {
        let current = self.brokers.get(&broker);
        if current.is_some_and(|standing| standing.epoch == epoch && standing.probe.is_none()) {
            self.probe(step, broker, Unanswered::ProvesNothing);
        }
    }

    /// Probes the broker's address, unless the broker is already fenced or its address gave a wrong answer recently.
    fn probe(&mut self, step: &mut Step<'_>, broker: NodeId, unanswered: Unanswered) {
        let Some(standing) = self.brokers.get_mut(&broker) else {
            return;
        };
        let Some(state) = step.image.broker(broker).filter(|state| !state.fenced) else {
            return;
        };
        if standing.verdict.is_some() || standing.is_distrusted(step.now.moment) {
            return;
        }
        // An earlier probe may have reached the process while it was dying, so it is repeated after an end of file.
        let stands = standing
            .probe
            .is_some_and(|probe| probe.unanswered == unanswered || unanswered == Unanswered::ProvesNothing);
        if stands {
            return;
        }
        let id = step.numbers.probe();
        standing.probe = Some(Probing {
            id,
            unanswered,
            void: false,
        });
        let target = target(broker, state);
        step.effects.push(Effect::Probe { probe: id, target });
    }

    pub fn probe_answered(&mut self, step: &mut Step<'_>, probe: ProbeId, answer: ProbeAnswer) {
        let found = self.brokers.iter_mut().find_map(|(&id, standing)| {
            let probing = standing.probe.take_if(|probing| probing.id == probe)?;
            Some((id, standing, probing))
        });
        let Some((broker, standing, probing)) = found else {
            return;
        };
        let Some(state) = step.image.broker(broker) else {
            return;
        };
        let address = &state.grpc_address;
        match answer {
            ProbeAnswer::Refused => {
                standing.condemn(Cause::ProcessEnded, format!("{address} refuses connections"));
            }
            ProbeAnswer::Identified { incarnation } if incarnation == state.incarnation => {
                standing.sign_of_life(step.now);
            }
            ProbeAnswer::Identified { .. } => {
                standing.condemn(Cause::ProcessReplaced, format!("another process answers at {address}"));
            }
            ProbeAnswer::NoAnswer if probing.void => self.probe(step, broker, probing.unanswered),
            ProbeAnswer::NoAnswer if probing.unanswered == Unanswered::MeansDead => {
                let evidence = format!("its session ended and {address} does not respond");
                standing.condemn(Cause::NoAnswer, evidence);
            }
            ProbeAnswer::NoAnswer => {}
        }
    }

    pub fn judge_time_outs(&mut self, step: &mut Step<'_>) {
        let time_out = session_time_out(step.image);
        for (&id, standing) in &mut self.brokers {
            let silent = step.now.moment.since(standing.silent_since);
            let allowance = step.allowances.get(&id).copied().unwrap_or_default();
            if silent > time_out + allowance && step.image.is_alive(id) {
                let evidence = format!("no heartbeat for {} ms", silent.as_millis());
                standing.condemn(Cause::SessionTimeout, evidence);
            }
        }
    }

    /// This process was suspended for a while, so the silence of brokers in that time proves nothing.
    pub fn restart_waits(&mut self, now: Moment) {
        for standing in self.brokers.values_mut() {
            standing.silent_since = now;
            if let Some(probe) = &mut standing.probe {
                probe.void = true;
            }
            let by_silence = |verdict: &mut Verdict| matches!(verdict.cause, Cause::SessionTimeout | Cause::NoAnswer);
            standing.verdict.take_if(by_silence);
        }
    }

    /// Decides all fences and unfences that are due.
    pub fn decide(&mut self, step: &Step<'_>, overlay: &mut Overlay) {
        for (&broker, standing) in &mut self.brokers {
            let broker_epoch = standing.epoch;
            if let Some(verdict) = &mut standing.verdict {
                let cause = verdict.cause;
                let call = Fence {
                    broker,
                    broker_epoch,
                    cause,
                    evidence: verdict.evidence.clone(),
                    last_contact: standing.last_worked,
                };
                if fence(overlay, &call) && !std::mem::replace(&mut verdict.told, true) {
                    tracing::info!(%broker, %broker_epoch, ?cause, evidence = call.evidence, "fencing a broker");
                }
                continue;
            }
            let Some(state) = step.image.broker(broker).filter(|state| state.fenced) else {
                continue;
            };
            let caught_up = standing.applied_index >= standing.registered_at;
            if standing.session.is_none() || !standing.ready || !caught_up {
                continue;
            }
            let cause = match state.cause {
                Cause::Registration => Cause::CaughtUp,
                _ => Cause::AliveAgain,
            };
            let on_a_probes_word = PROBE_VERDICTS.contains(&state.cause);
            if unfence(overlay, broker, broker_epoch, cause) {
                standing.silent_since = step.now.moment;
                if on_a_probes_word {
                    standing.distrust_until = Some(step.now.moment + step.settings.probe_distrust);
                }
                tracing::info!(%broker, %broker_epoch, ?cause, "unfencing a broker");
            }
        }
    }

    /// Whether a registration may take the broker id. If the present holder may be alive, it is probed.
    pub fn claim(&mut self, step: &mut Step<'_>, image: &Image, request: &RegisterBrokerRequest) -> Claim {
        let broker = NodeId(request.broker);
        let holder = image.broker(broker).filter(|state| !state.fenced);
        if holder.is_none_or(|state| state.incarnation.as_bytes()[..] == request.incarnation[..]) {
            return Claim::Free;
        }
        // While a probe runs, its answer decides. If probes are not trusted for this broker, the end of its session
        // does.
        let gone = |standing: &Standing| standing.suspected && standing.probe.is_none();
        if self.brokers.get(&broker).is_some_and(gone) {
            return Claim::Free;
        }
        self.probe(step, broker, Unanswered::ProvesNothing);
        Claim::Held
    }

    /// Whether the broker has reported that it applied this entry. A broker whose session broke is soon back or fenced.
    pub fn has_taken_up(&self, broker: NodeId, index: u64) -> bool {
        let standing = self.brokers.get(&broker);
        standing.is_some_and(|standing| standing.applied_index >= index)
    }

    /// Whether the broker registered so recently that DNS caches may still hold its previous address.
    pub fn is_new(&self, step: &Step<'_>, broker: NodeId) -> bool {
        let standing = self.brokers.get(&broker);
        standing.is_some_and(|standing| step.now.moment < standing.known_since + step.settings.balance_delay)
    }

    /// Ends all sessions because leadership is lost. The brokers then look for the next controller.
    pub fn end(&mut self, step: &mut Step<'_>) {
        let early = std::mem::take(&mut self.early).into_keys();
        for session in std::mem::take(&mut self.by_session).into_keys().chain(early) {
            step.effects.push(Effect::EndSession {
                session,
                error: ErrorCode::NotController,
                text: "this node is no longer the active controller",
            });
        }
    }

    pub fn broker_of(&self, session: SessionId) -> Option<NodeId> {
        self.by_session.get(&session).copied()
    }
}

pub(super) fn session_time_out(image: &Image) -> Duration {
    let millis = image.cluster_config().broker_session_timeout_ms;
    Duration::from_millis(u64::from(millis.unsigned_abs()))
}

fn target(broker: NodeId, state: &BrokerState) -> ProbeTarget {
    ProbeTarget {
        broker,
        broker_epoch: state.epoch,
        incarnation: state.incarnation,
        address: state.grpc_address.clone(),
    }
}

fn reply(step: &mut Step<'_>, session: SessionId, broker: NodeId) {
    step.effects.push(Effect::SessionReply {
        session,
        fenced: !step.image.is_alive(broker),
        committed_index: step.image.applied_index(),
    });
}
