//! Requests from brokers and operators to the controllers, and the replies.

use std::time::Duration;

use klamm_hosting::tier::commit_outcome;
use klamm_invariants::core_orderings;
use klamm_metadata::core::{Event, RequestId};
use klamm_metadata_records::requests::ControllerReply;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_replication::{AlterOutcome, AlterPartition};
use klamm_types::{BrokerEpoch, ErrorCode};

use super::quorum::AtController;
use super::{Registration, messages};
use crate::broker::{ReplicaId, UNANSWERED};
use crate::mirror::AtCopier;
use crate::plan::{MS, Time};
use crate::tier::AtTier;
use crate::world::{AtProcess, AtReplica, CONTROLLER, SimEvent, World};

/// How long brokers and operators wait for a reply.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A request that a controller is working on.
#[derive(Debug)]
pub struct Pending {
    broker: usize,
    life: u32,
    what: Asked,
}

/// A broker's request on its way to the controllers.
#[derive(Debug)]
pub struct Sent {
    sender: Pending,
    request: Request,
}

#[derive(Debug)]
enum Asked {
    Register,
    Alter(usize, Box<AlterPartition>),
    Damage(usize),
    Relieve(Time),
    /// With the partition and the attempt, if a copier waits for the reply.
    Mirror(Option<(usize, u64)>),
    /// With the partition and the attempt.
    Pointer(usize, u64),
    /// The broker learns the outcome from its image.
    Report,
    /// An operator who doesn't wait for the reply.
    Operator,
}

impl World {
    /// A request reaches the controllers.
    pub fn hear_request(&mut self, event: SimEvent) {
        match event {
            SimEvent::Register {
                broker,
                life,
                registration,
            } => self.hear_registration(broker, life, &registration),
            SimEvent::Alter {
                replica_id,
                life,
                epoch,
                asked,
            } => self.hear_alter((replica_id, life), epoch, asked),
            SimEvent::Relieve {
                broker,
                life,
                epoch,
                down,
            } => {
                let request = messages::controlled_shutdown(self.brokers[broker].node, epoch);
                self.ask((broker, life), Asked::Relieve(down), request);
            }
            SimEvent::Damage {
                replica_id,
                life,
                epoch,
            } => {
                let node = self.brokers[replica_id.broker].node;
                let id = self.controller.partition(replica_id.partition).id();
                let request = messages::report_failures(node, epoch, &[id], &[]);
                self.ask((replica_id.broker, life), Asked::Damage(replica_id.partition), request);
            }
            SimEvent::MirrorRequest(sent) => {
                self.ask((sent.broker, sent.life), Asked::Mirror(sent.copier), sent.request)
            }
            SimEvent::Request(sent) => self.ask((sent.sender.broker, sent.sender.life), sent.sender.what, sent.request),
            _ => {}
        }
    }

    /// Sends a request whose reply the broker ignores.
    pub fn tell_controller(&mut self, broker: usize, delay: Time, request: Request) {
        self.send_later(broker, Asked::Report, delay, request);
    }

    pub fn commit_pointer(&mut self, replica_id: ReplicaId, attempt: u64, delay: Time, request: Request) {
        self.send_later(
            replica_id.broker,
            Asked::Pointer(replica_id.partition, attempt),
            delay,
            request,
        );
    }

    fn send_later(&mut self, broker: usize, what: Asked, delay: Time, request: Request) {
        let life = self.brokers[broker].life;
        let sender = Pending { broker, life, what };
        let at = self.held_up_until(broker, self.now + delay);
        self.at(at, SimEvent::Request(Box::new(Sent { sender, request })));
    }

    fn hear_registration(&mut self, broker: usize, life: u32, registration: &Registration) {
        if self.brokers[broker].life == life {
            let request = messages::register(registration, &self.plan.setup);
            self.ask((broker, life), Asked::Register, request);
        }
    }

    fn hear_alter(&mut self, (replica_id, life): (ReplicaId, u32), epoch: BrokerEpoch, asked: Box<AlterPartition>) {
        self.note_stale_request(replica_id.partition, &asked);
        let leader = self.brokers[replica_id.broker].node;
        let partition = self.controller.partition(replica_id.partition);
        let request = messages::alter_partition(leader, epoch, partition, &asked);
        self.ask(
            (replica_id.broker, life),
            Asked::Alter(replica_id.partition, asked),
            request,
        );
    }

    /// A broker reports whether its disk is full, for as long as its image says otherwise.
    pub(super) fn report_disk_full(&mut self, index: usize, epoch: BrokerEpoch) {
        let broker = &self.brokers[index];
        if broker.is_full != broker.image.is_disk_full(broker.node) {
            self.counts.full_disk_reports += 1;
            self.ask(
                (index, broker.life),
                Asked::Report,
                messages::report_disk_full(broker, epoch),
            );
        }
    }

    /// Whether the controllers have yet to answer a request of an operator or the planner.
    pub fn has_operator_requests(&self) -> bool {
        self.controller
            .pending
            .values()
            .any(|pending| matches!(pending.what, Asked::Operator))
    }

    /// An operator sends a request and doesn't wait for the reply.
    pub fn ask_as_operator(&mut self, request: Request) {
        if let Some(node) = self.controller.active() {
            self.submit(node, self.now, request);
        }
    }

    /// Delivers a request to a controller at the given time, and ignores the reply.
    pub(super) fn submit(&mut self, node: usize, at: Time, request: Request) {
        let event = Box::new(Event::Request {
            id: self.pend(0, 0, Asked::Operator),
            from: klamm_types::NodeId(0),
            request,
            wait_max: TIMEOUT,
        });
        self.at_controllers(at, AtController::Event { node, event });
    }

    fn ask(&mut self, (broker, life): (usize, u32), what: Asked, request: Request) {
        let lost = self.is_lost_now();
        if lost || !self.reaches(broker, CONTROLLER) {
            return;
        }
        let node = self.guess_controller();
        let id = self.pend(broker, life, what);
        let event = Event::Request {
            id,
            from: self.brokers[broker].node,
            request,
            wait_max: TIMEOUT,
        };
        self.controller(AtController::Event {
            node,
            event: Box::new(event),
        });
    }

    fn pend(&mut self, broker: usize, life: u32, what: Asked) -> RequestId {
        self.attempts += 1;
        let id = RequestId(self.attempts);
        self.controller.pending.insert(id, Pending { broker, life, what });
        id
    }

    /// Usually the active controller; sometimes another node, which may have been active before.
    pub fn guess_controller(&mut self) -> usize {
        match self.controller.active() {
            Some(node) if !self.rng.per_mille(50) => node,
            _ => self.rng.below(super::CONTROLLERS as u64) as usize,
        }
    }

    pub fn replied(&mut self, id: RequestId, reply: &ControllerReply) {
        let Some(Pending { broker, life, what }) = self.controller.pending.remove(&id) else {
            return self.hold(Err(core_orderings(format!("a controller answers {id:?} twice"))));
        };
        let decided = reply.reply.as_ref().filter(|_| reply.error_code == 0);
        let undecided = i16::try_from(reply.error_code).ok().and_then(ErrorCode::from_code);
        let answer = match (what, decided) {
            (Asked::Register, Some(Reply::RegisterBroker(registered))) => match registered.error_code {
                0 => Some(AtProcess::Registered {
                    epoch: BrokerEpoch(registered.broker_epoch),
                }),
                // The broker's previous run may still be alive, so it registers again later.
                code if code == i32::from(ErrorCode::DuplicateBrokerRegistration.code()) => None,
                // A plan has removed the broker while the request was under way.
                _ if self.brokers[broker].is_gone => None,
                _ => {
                    let what = format!("the registration of broker {} was refused: {registered:?}", broker + 1);
                    return self.hold(Err(core_orderings(what)));
                }
            },
            (Asked::Alter(partition, asked), decided) => self.altered((broker, partition), &asked, decided, undecided),
            (Asked::Damage(partition), Some(Reply::ReportDamage(told))) if told.error_code == 0 => {
                let entries = reply.applied_index;
                Some(AtProcess::Replica(partition, AtReplica::DamageHeard { entries }))
            }
            (Asked::Mirror(Some((partition, attempt))), Some(Reply::ReportMirror(told))) => {
                let is_stored = told.partitions.first().is_some_and(|result| result.error_code == 0);
                is_stored.then(|| {
                    AtProcess::Replica(
                        partition,
                        AtReplica::Copier(Box::new(AtCopier::Reported(attempt, reply.applied_index))),
                    )
                })
            }
            (Asked::Pointer(partition, attempt), Some(Reply::CommitTierPointers(told))) => {
                let code = told
                    .partitions
                    .first()
                    .map_or(told.error_code, |result| result.error_code);
                let outcome = AtTier::Committed(attempt, commit_outcome(code));
                Some(AtProcess::Replica(partition, AtReplica::Tier(Box::new(outcome))))
            }
            (Asked::Relieve(down), Some(_)) => Some(AtProcess::Close { down }),
            _ => None,
        };
        let lost = self.is_lost_now();
        if let Some(what) = answer
            && !lost
            && self.reaches(CONTROLLER, broker)
        {
            let at = self.now + self.rng.delay(600, 40 * MS);
            self.at(at, SimEvent::Process { broker, life, what });
        }
    }

    fn altered(
        &mut self,
        (broker, partition): (usize, usize),
        asked: &AlterPartition,
        decided: Option<&Reply>,
        undecided: Option<ErrorCode>,
    ) -> Option<AtProcess> {
        let outcome = match (decided, undecided) {
            (Some(reply), _) => messages::alter_outcome(asked, reply)?,
            (None, Some(ErrorCode::NotController)) => AlterOutcome::NotDecided,
            (None, _) => AlterOutcome::Unknown,
        };
        self.counts.isr_changes += u64::from(matches!(outcome, AlterOutcome::Committed { .. }));
        self.say_alter(ReplicaId { broker, partition }, asked, outcome);
        let attempt = asked.attempt;
        let answer = AtReplica::AlterAnswer { attempt, outcome };
        (attempt != UNANSWERED).then_some(AtProcess::Replica(partition, answer))
    }

    fn say_alter(&mut self, replica_id: ReplicaId, asked: &AlterPartition, outcome: AlterOutcome) {
        if !self.trace.is_on() {
            return;
        }
        let isr = asked.isr.iter();
        let isr: Vec<String> = isr.map(|(node, epoch)| format!("{node}@{epoch}")).collect();
        let state = self.controller.state(replica_id.partition).map(|state| {
            format!(
                "leader {:?} epoch {} isr {:?} elr {:?}",
                state.leader, state.leader_epoch, state.isr, state.elr
            )
        });
        let line = format!(
            "{replica_id} asks for isr {isr:?} on partition epoch {}: {outcome:?}, now {state:?}",
            asked.partition_epoch
        );
        self.say(format_args!("controller"), format_args!("{line}"));
    }
}
