//! One term of leadership: the queue of requests, the proposal in flight, and the replies.
//!
//! Sessions and probes are in `sessions`; [`crate::decide`] decides the requests.

use std::collections::VecDeque;
use std::time::Duration;

use klamm_metadata_records::Message;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{MetadataBatch, NoOp};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{Assessment, ControllerReply};
use klamm_types::{ErrorCode, Moment};

use super::election_waits::ElectionWaits;
use super::sessions::Sessions;
use super::slow_brokers::SlowBrokers;
use super::take_up::{Answer, TakeUp, is_read_back};
use super::{Effect, Event, Outcome, ProposalId, RequestId, Settings, Step, Stop};
use crate::decide::{self, Balance, Elected, Overlay};
use crate::image::{Image, Violation, split_batch};
use crate::record;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Elected, but the blank entry of the term is not applied yet: the image may lack committed entries.
    Elected,
    Leading,
}

/// See the module.
#[derive(Debug)]
pub(super) struct ActiveController {
    term: u64,
    elected: Elected,
    phase: Phase,
    queue: VecDeque<Waiting>,
    in_flight: Option<InFlight>,
    /// The outcome of an earlier proposal is unknown, so an empty entry must be committed first.
    unsettled: bool,
    /// The last proposal failed. The next one waits for a tick, to avoid a busy loop.
    held: bool,
    sessions: Sessions,
    slow_brokers: SlowBrokers,
    take_up: TakeUp,
    election_waits: ElectionWaits,
    next_balance: Option<Moment>,
    /// When replication targets were last checked, and the applied index at that time.
    last_raise: Option<(Moment, u64)>,
    next_purge: Moment,
    /// Whether there was a tick since this controller began to lead.
    ticked: bool,
}

#[derive(Debug)]
struct Waiting {
    id: RequestId,
    request: Request,
    since: Moment,
    /// How long the caller waits for the reply.
    wait_max: Duration,
}

#[derive(Debug)]
struct InFlight {
    proposal: ProposalId,
    /// The remaining entries of a split batch.
    rest: VecDeque<MetadataBatch>,
    replies: Vec<Answer>,
    /// Set once the proposal is known to be committed as this entry.
    index: Option<u64>,
}

/// The reply to a request that was not decided.
pub(super) fn undecided(error: ErrorCode, text: &str) -> ControllerReply {
    ControllerReply {
        error_code: i32::from(error.code()),
        error_message: text.to_string(),
        ..ControllerReply::default()
    }
}

pub(super) fn decided(reply: Reply, applied_index: u64) -> ControllerReply {
    ControllerReply {
        applied_index,
        reply: Some(reply),
        ..ControllerReply::default()
    }
}

/// The shortest time between two checks for topics below their replication target.
const RAISE_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between checks for expired deleted topics.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);
const UNKNOWN: &str = "it is unknown whether the request took effect; retry";

impl ActiveController {
    pub fn new(term: u64, elected: Elected) -> ActiveController {
        ActiveController {
            term,
            elected,
            phase: Phase::Elected,
            queue: VecDeque::new(),
            in_flight: None,
            unsettled: false,
            held: false,
            sessions: Sessions::default(),
            slow_brokers: SlowBrokers::default(),
            take_up: TakeUp::default(),
            election_waits: ElectionWaits::default(),
            next_balance: None,
            last_raise: None,
            next_purge: Moment::default(),
            ticked: false,
        }
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn is_leading(&self) -> bool {
        self.phase == Phase::Leading
    }

    pub fn restart_waits(&mut self, now: Moment) {
        self.sessions.restart_waits(now);
    }

    pub fn assessment(&self) -> Option<(Moment, &Assessment)> {
        self.slow_brokers.assessment()
    }

    /// Handles a new image: this controller may now be fully active, and there may be new registrations and fences.
    pub fn image_changed(&mut self, step: &mut Step<'_>) {
        if self.phase == Phase::Elected && step.image.applied_term() == self.term {
            self.phase = Phase::Leading;
            self.next_balance = Some(step.now.moment + step.settings.balance_interval);
            self.sessions.follow_image(step);
            self.sessions.begin(step, self.elected.predecessor(step.image));
        } else if self.is_leading() {
            self.sessions.follow_image(step);
        }
        self.finish_proposal(step);
    }

    pub fn handle(&mut self, step: &mut Step<'_>, event: Event) {
        match event {
            Event::Request {
                id, request, wait_max, ..
            } => self.queue_request(step, id, request, wait_max),
            Event::RequestAbandoned { id } => self.abandon(id),
            Event::ProposalOutcome { proposal, outcome } => self.proposal_ended(step, proposal, outcome),
            Event::Tick => self.tick(step),
            Event::SessionOpened { session, hello } => {
                self.sessions.opened(step, session, hello, self.phase == Phase::Leading);
            }
            Event::SessionHeartbeat { session, heartbeat } => self.sessions.heartbeat(step, session, heartbeat),
            Event::SessionReport { session, report } => {
                if let Some(broker) = self.sessions.broker_of(session) {
                    self.slow_brokers.report(step.now.moment, broker, &report);
                }
            }
            Event::SessionClosed { session, how } => self.sessions.closed(step, session, how),
            Event::ProbeAnswered { probe, answer } => self.sessions.probe_answered(step, probe, answer),
            Event::FollowerHint { broker, broker_epoch } => self.sessions.hint(step, broker, broker_epoch),
            Event::BecameLeader { .. }
            | Event::LostLeadership
            | Event::Applied { .. }
            | Event::SnapshotInstalled { .. } => {}
        }
        self.take_up.release(step, &self.sessions);
    }

    fn queue_request(&mut self, step: &mut Step<'_>, id: RequestId, request: Request, wait_max: Duration) {
        if self.queue.len() >= step.settings.requests_max {
            let reply = undecided(
                ErrorCode::RequestTimedOut,
                "too many requests are waiting for the controller; retry",
            );
            step.effects.push(Effect::Reply { id, reply });
            return;
        }
        self.queue.push_back(Waiting {
            id,
            request,
            since: step.now.moment,
            wait_max,
        });
    }

    fn abandon(&mut self, id: RequestId) {
        self.queue.retain(|waiting| waiting.id != id);
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.replies.retain(|waiting| waiting.id != id);
        }
        self.take_up.abandon(id);
    }

    fn tick(&mut self, step: &mut Step<'_>) {
        self.held = false;
        self.ticked = self.is_leading();
        let now = step.now.moment;
        let wait_max = step.settings.request_wait_max;
        while let Some(first) = self.queue.front().filter(|first| now.since(first.since) > wait_max) {
            let reply = undecided(
                ErrorCode::RequestTimedOut,
                "the request waited too long for the controller",
            );
            step.effects.push(Effect::Reply { id: first.id, reply });
            self.queue.pop_front();
        }
        if self.is_leading() {
            self.sessions.judge_time_outs(step);
            self.slow_brokers.tick(step);
        }
    }

    fn proposal_ended(&mut self, step: &mut Step<'_>, proposal: ProposalId, outcome: Outcome) {
        let Some(in_flight) = self
            .in_flight
            .as_mut()
            .filter(|in_flight| in_flight.proposal == proposal)
        else {
            return;
        };
        let (error, text) = match outcome {
            Outcome::Applied { index } => {
                in_flight.index = Some(index);
                self.finish_proposal(step);
                return;
            }
            Outcome::Rejected => (ErrorCode::NotController, "the quorum did not accept the entry; retry"),
            Outcome::Unknown => {
                self.unsettled = true;
                (ErrorCode::RequestTimedOut, UNKNOWN)
            }
        };
        self.held = true;
        self.last_raise = None;
        self.drop_in_flight(step, error, text);
    }

    fn drop_in_flight(&mut self, step: &mut Step<'_>, error: ErrorCode, text: &str) {
        for Answer { id, .. } in self
            .in_flight
            .take()
            .map(|in_flight| in_flight.replies)
            .unwrap_or_default()
        {
            let reply = undecided(error, text);
            step.effects.push(Effect::Reply { id, reply });
        }
    }

    /// Sends the replies once the entry is in the image. If clients will read the change back, the brokers must have it
    /// too.
    fn finish_proposal(&mut self, step: &mut Step<'_>) {
        let applied =
            |in_flight: &mut InFlight| in_flight.index.is_some_and(|index| index <= step.image.applied_index());
        if let Some(in_flight) = self.in_flight.take_if(applied) {
            self.unsettled = false;
            if !in_flight.rest.is_empty() {
                return self.propose_next(step, in_flight.rest, in_flight.replies);
            }
            let index = in_flight.index.unwrap_or(step.image.applied_index());
            for answer in in_flight.replies {
                self.take_up.park(step, &self.sessions, answer, index);
            }
        }
    }

    /// Decides all waiting requests, unless a proposal is in flight, and proposes the records as one entry.
    pub fn decide(&mut self, step: &mut Step<'_>) -> Result<(), Stop> {
        if !self.is_leading() || self.in_flight.is_some() || self.held {
            return Ok(());
        }
        if self.unsettled {
            let records = vec![record(Record::NoOp(NoOp {}))];
            let decided_at_ms = step.now.timestamp.0;
            let batch = MetadataBatch { records, decided_at_ms };
            self.propose(step, batch, Vec::new());
            return Ok(());
        }
        let random = step.now.random ^ u128::from(step.numbers.proposal);
        let mut overlay = Overlay::new(step.image, step.now.timestamp, random);
        overlay.client_backoff_ms = step.settings.client_backoff_ms;
        if decide::bootstrap(&mut overlay, step.settings.cluster_id, step.settings.first_level) {
            decide::record_first_level(&mut overlay);
        }
        self.sessions.decide(step, &mut overlay);
        let replies = self.decide_queue(step, &mut overlay);
        self.election_waits.check(step, &mut overlay);
        self.slow_brokers.decide(step, &mut overlay);
        self.balance(step, &mut overlay);
        self.raise_replication(step, &mut overlay);
        if self.ticked && self.next_purge <= step.now.moment {
            self.next_purge = step.now.moment + PURGE_INTERVAL;
            if step.now.pauses_expiry {
                decide::purge_surplus(&mut overlay);
            } else {
                decide::purge_expired(&mut overlay);
            }
            decide::note_backups(&mut overlay);
        }
        // The announcement must not delay anything, so it is written with other records or after the first tick.
        if self.ticked || !overlay.records().is_empty() {
            decide::announce(&mut overlay, &self.elected);
        }
        let batch = overlay.into_batch().map_err(Stop::Decision)?;
        if batch.records.is_empty() {
            // The replies rest on the committed image. If a request was repeated, its effect may not have reached the
            // brokers yet.
            for answer in replies {
                let index = step.image.applied_index();
                self.take_up.park(step, &self.sessions, answer, index);
            }
        } else {
            self.propose(step, batch, replies);
        }
        Ok(())
    }

    fn decide_queue(&mut self, step: &mut Step<'_>, overlay: &mut Overlay) -> Vec<Answer> {
        let mut replies = Vec::new();
        while overlay.bytes() < step.settings.batch_bytes_max {
            let Some(waiting) = self.queue.pop_front() else {
                break;
            };
            let claim = match &waiting.request {
                Request::RegisterBroker(request) => self.sessions.claim(step, overlay.image(), request),
                _ => decide::Claim::Free,
            };
            let reply = decide::decide(overlay, &waiting.request, claim);
            // Waits at most half of the caller's timeout, to leave time for everything else.
            let hold_max = (step.now.moment + step.settings.take_up_wait_max).min(waiting.since + waiting.wait_max / 2);
            let held_until = is_read_back(&waiting.request, &reply).then_some(hold_max);
            replies.push(Answer {
                id: waiting.id,
                reply,
                held_until,
            });
        }
        replies
    }

    fn balance(&mut self, step: &Step<'_>, overlay: &mut Overlay) {
        let due = self.next_balance.is_some_and(|due| due <= step.now.moment);
        if !due || overlay.bytes() >= step.settings.batch_bytes_max {
            return;
        }
        self.next_balance = Some(step.now.moment + step.settings.balance_interval);
        let balance = Balance {
            imbalance_percent: step.settings.balance_imbalance_percent,
            moves_max: step.settings.balance_moves_max,
        };
        let must_wait = |broker| self.sessions.is_new(step, broker) || self.slow_brokers.is_returning(broker);
        let moved = decide::balance_leaders(overlay, balance, must_wait);
        if moved > 0 {
            tracing::info!(moved, "moving leadership back to the preferred replicas");
        }
    }

    /// Runs only after a change of the metadata, and never in the same entry as a failover or a request.
    fn raise_replication(&mut self, step: &Step<'_>, overlay: &mut Overlay) {
        let (now, index) = (step.now.moment, step.image.applied_index());
        let is_due = self
            .last_raise
            .is_none_or(|(at, seen)| seen != index && now.since(at) >= RAISE_INTERVAL);
        if is_due && self.ticked && overlay.records().is_empty() {
            self.last_raise = Some((now, index));
            decide::raise_replication(overlay);
        }
    }

    fn propose(&mut self, step: &mut Step<'_>, batch: MetadataBatch, replies: Vec<Answer>) {
        let bytes_max = step.settings.entry_bytes_max;
        let entries = if step.image.has_operations() && batch.encoded_len() > bytes_max {
            split_batch(&batch, bytes_max)
        } else {
            vec![batch]
        };
        self.propose_next(step, entries.into(), replies);
    }

    fn propose_next(&mut self, step: &mut Step<'_>, mut rest: VecDeque<MetadataBatch>, replies: Vec<Answer>) {
        let batch = rest.pop_front().expect("callers pass at least one entry");
        let proposal = step.numbers.proposal();
        self.in_flight = Some(InFlight {
            proposal,
            rest,
            replies,
            index: None,
        });
        let term = self.term;
        step.effects.push(Effect::Propose { proposal, term, batch });
    }

    /// Leadership is lost: answers everything that waits.
    pub fn end(&mut self, step: &mut Step<'_>) {
        self.drop_in_flight(step, ErrorCode::RequestTimedOut, UNKNOWN);
        for waiting in self.queue.drain(..) {
            let reply = undecided(ErrorCode::NotController, "this node is no longer the active controller");
            step.effects.push(Effect::Reply { id: waiting.id, reply });
        }
        self.take_up.release_all(step);
        self.sessions.end(step);
    }

    pub fn validate(&self, settings: &Settings, image: &Image) -> Result<(), Violation> {
        let violation = |what| {
            Err(Violation {
                place: format!("controller of term {}", self.term),
                what,
            })
        };
        if self.queue.len() > settings.requests_max {
            return violation("requests waiting <= requests_max");
        }
        if self.in_flight.is_some() && !self.is_leading() {
            return violation("only a leading controller proposes");
        }
        if self.is_leading() && image.applied_term() < self.term {
            return violation("a leading controller has applied an entry of its term");
        }
        if self.is_leading() {
            return self.sessions.validate(image);
        }
        Ok(())
    }
}
