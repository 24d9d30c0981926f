//! The controller as a pure state machine: [`Controller::step`] takes an event with its time and returns effects.
//!
//! ```text
//!                BecameLeader{term}                Applied of that term
//!   Follower ─────────────────────► Elected{term} ─────────────────────► Leading
//!      ▲                                 │                                  │
//!      └───────────── LostLeadership ────┴──────────────────────────────────┘
//! ```
//!
//! While it leads, it takes all waiting requests and all fences and unfences that its sessions require. It decides them
//! one after another, over the image plus the records decided so far, and proposes the records as one entry. The next
//! batch follows when that entry is applied. If the outcome of a proposal is unknown, it proposes an empty entry first:
//! once that is applied, the fate of everything before it is known.
//!
//! Every controller, leading or not, gets all applied entries. This code does no I/O and reads no clock.

mod active_controller;
mod blocked_brokers;
mod election_waits;
mod events;
mod sessions;
mod slow_brokers;
mod take_up;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata_records::metadata::MetadataBatch;
use klamm_metadata_records::requests::Assessment;
use klamm_types::{ClusterId, ErrorCode, Moment, NodeId};

pub use events::{
    Closed, Effect, Event, Heartbeat, Hello, Now, Outcome, ProbeAnswer, ProbeId, ProbeTarget, ProposalId, RequestId,
    SessionId,
};

use self::active_controller::ActiveController;
use crate::decide::{CLIENT_BACKOFF_MS, Elected};
use crate::feature::METADATA_LEVEL_MAX;
use crate::image::{ApplyError, Image, Violation};

/// Why the node must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    #[error("an entry of the metadata log cannot be applied")]
    Apply(#[source] ApplyError),
    #[error("a decision produced a record that cannot be applied")]
    Decision(#[source] ApplyError),
}

/// Limits for the controller's waits and queues. A cluster always runs with the default ones. The session timeout is
/// not here, because it is a cluster setting in the metadata (`broker.session.timeout.ms`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// How often the shell sends a tick.
    pub tick_interval: Duration,
    /// If a step comes later than this after a tick was due, this process was suspended, and all waits start again.
    pub lateness_max: Duration,
    /// How long only timeouts count against a broker after a probe has fenced it by mistake.
    pub probe_distrust: Duration,
    /// How many requests may wait to be decided. Further ones are answered with REQUEST_TIMED_OUT at once.
    pub requests_max: usize,
    /// A request that has waited this long to be decided is answered with REQUEST_TIMED_OUT.
    pub request_wait_max: Duration,
    /// A batch takes no further requests once its records have this many encoded bytes.
    pub batch_bytes_max: usize,
    /// A larger batch is split over several entries, from metadata level 6 on. The store's limit is higher.
    pub entry_bytes_max: usize,
    /// How long a reply about topics, settings or users waits until the live brokers have applied the change; never more
    /// than half of the time that the caller waits. A broker whose partitions hang applies an image after five seconds
    /// at the latest.
    pub take_up_wait_max: Duration,
    /// For this long after a kill, clients may refuse to reconnect to the broker, so failovers avoid that broker.
    pub client_backoff_ms: i64,
    /// How often leadership is moved back to preferred leaders.
    pub balance_interval: Duration,
    /// A broker gets no leadership back until it has been registered for this long.
    pub balance_delay: Duration,
    /// If a broker lacks more than this percentage of the partitions that it should lead, it gets them back.
    pub balance_imbalance_percent: u32,
    /// How many leaders one such entry may move.
    pub balance_moves_max: usize,
    /// How long a demoted broker must be healthy before it is trusted again. Each relapse doubles this time.
    pub probation: Duration,
    /// A broker flaps if its session times out twice within this time, or three times within five times as long.
    pub flapping_window: Duration,
    /// The cluster id for an empty quorum; random if not given.
    pub cluster_id: Option<ClusterId>,
    /// The metadata level for an empty quorum. Only tests begin with a lower one than the highest.
    pub first_level: u32,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            tick_interval: Duration::from_millis(50),
            lateness_max: Duration::from_millis(500),
            probe_distrust: Duration::from_secs(300),
            requests_max: 10_000,
            request_wait_max: Duration::from_secs(10),
            batch_bytes_max: 512 * 1024,
            entry_bytes_max: 1024 * 1024,
            take_up_wait_max: Duration::from_secs(6),
            client_backoff_ms: CLIENT_BACKOFF_MS,
            balance_interval: Duration::from_secs(300),
            balance_delay: Duration::from_secs(60),
            balance_imbalance_percent: 10,
            balance_moves_max: 1_000,
            probation: Duration::from_secs(60),
            flapping_window: Duration::from_secs(60),
            cluster_id: None,
            first_level: METADATA_LEVEL_MAX,
        }
    }
}

/// The controller of one node.
#[derive(Debug)]
pub struct Controller {
    settings: Settings,
    image: Image,
    /// `None` if this node is a follower.
    active: Option<ActiveController>,
    numbers: Numbers,
    last_tick: Option<Moment>,
    allowances: BTreeMap<NodeId, Duration>,
}

/// Counters for ids that are never reused, in any term.
#[derive(Debug, Default)]
struct Numbers {
    proposal: u64,
    probe: u64,
}

impl Numbers {
    fn proposal(&mut self) -> ProposalId {
        self.proposal += 1;
        ProposalId(self.proposal)
    }

    fn probe(&mut self) -> ProbeId {
        self.probe += 1;
        ProbeId(self.probe)
    }
}

/// The context of one step.
struct Step<'a> {
    now: Now,
    settings: &'a Settings,
    allowances: &'a BTreeMap<NodeId, Duration>,
    image: &'a Image,
    numbers: &'a mut Numbers,
    effects: &'a mut Vec<Effect>,
}

impl Controller {
    /// A controller that follows, starting from the image in the node's store.
    pub fn new(settings: Settings, image: Image) -> Controller {
        Controller {
            settings,
            image,
            active: None,
            numbers: Numbers::default(),
            last_tick: None,
            allowances: BTreeMap::new(),
        }
    }

    /// Handles one event. Everything that must be done is pushed to `effects`, in order. After a [`Stop`] the node must
    /// not continue.
    pub fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) -> Result<(), Stop> {
        self.notice_lateness(now);
        match event {
            Event::Applied { index, term, batch } => self.applied(now, (index, term), &batch, effects)?,
            Event::SnapshotInstalled { image } => {
                self.image = image;
                self.image_changed(now, effects);
            }
            Event::BecameLeader { term, elected } => self.became_leader(now, term, elected, effects),
            Event::LostLeadership => self.lost_leadership(now, effects),
            Event::Tick => {
                self.last_tick = Some(now.moment);
                self.reign_over(now, effects, Event::Tick);
            }
            event => self.reign_over(now, effects, event),
        }
        self.decide(now, effects)
    }

    /// Sets the time that is added to each broker's session timeout, so that a distant broker can reconnect.
    pub fn set_allowances(&mut self, allowances: BTreeMap<NodeId, Duration>) {
        self.allowances = allowances;
    }

    /// The metadata as of the last applied entry.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Whether this controller decides requests now.
    pub fn is_active(&self) -> bool {
        self.active.as_ref().is_some_and(ActiveController::is_leading)
    }

    /// The brokers' latencies in the last seconds, and when they were assessed.
    pub fn assessment(&self) -> Option<(Moment, &Assessment)> {
        self.active.as_ref()?.assessment()
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Checks what must hold after every step.
    pub fn validate(&self) -> Result<(), Violation> {
        self.image.validate()?;
        self.validate_reign()
    }

    /// The checks that do not concern the image alone; enough after a step that did not change the image.
    pub fn validate_reign(&self) -> Result<(), Violation> {
        match &self.active {
            Some(active) => active.validate(&self.settings, &self.image),
            None => Ok(()),
        }
    }

    /// Before it judges timeouts, the controller checks its own clock: if this process was suspended, silence proves
    /// nothing.
    fn notice_lateness(&mut self, now: Now) {
        let Some(last) = self.last_tick else {
            self.last_tick = Some(now.moment);
            return;
        };
        if now.moment.since(last) > self.settings.tick_interval + self.settings.lateness_max {
            self.last_tick = Some(now.moment);
            if let Some(active) = &mut self.active {
                active.restart_waits(now.moment);
            }
        }
    }

    fn applied(
        &mut self,
        now: Now,
        (index, term): (u64, u64),
        batch: &MetadataBatch,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Stop> {
        self.image.apply_batch(index, term, batch).map_err(Stop::Apply)?;
        if self.active.as_ref().is_some_and(|active| term > active.term()) {
            // Another controller has won a later term; the event for it has not arrived yet.
            self.lost_leadership(now, effects);
        }
        self.image_changed(now, effects);
        Ok(())
    }

    fn image_changed(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if let Some((active, mut step)) = self.active_and_step(now, effects) {
            active.image_changed(&mut step);
        }
    }

    fn became_leader(&mut self, now: Now, term: u64, elected: Elected, effects: &mut Vec<Effect>) {
        if self.active.as_ref().is_some_and(|active| active.term() >= term) {
            return;
        }
        self.lost_leadership(now, effects);
        self.active = Some(ActiveController::new(term, elected));
        // The blank entry may have been applied before the event of the election arrived.
        self.image_changed(now, effects);
    }

    fn lost_leadership(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if let Some((active, mut step)) = self.active_and_step(now, effects) {
            active.end(&mut step);
        }
        self.active = None;
    }

    fn reign_over(&mut self, now: Now, effects: &mut Vec<Effect>, event: Event) {
        match self.active_and_step(now, effects) {
            Some((active, mut step)) => active.handle(&mut step, event),
            None => refuse(event, effects),
        }
    }

    fn decide(&mut self, now: Now, effects: &mut Vec<Effect>) -> Result<(), Stop> {
        match self.active_and_step(now, effects) {
            Some((active, mut step)) => active.decide(&mut step),
            None => Ok(()),
        }
    }

    fn active_and_step<'a>(
        &'a mut self,
        now: Now,
        effects: &'a mut Vec<Effect>,
    ) -> Option<(&'a mut ActiveController, Step<'a>)> {
        let active = self.active.as_mut()?;
        let step = Step {
            now,
            settings: &self.settings,
            allowances: &self.allowances,
            image: &self.image,
            numbers: &mut self.numbers,
            effects,
        };
        Some((active, step))
    }
}

/// Refuses an event, because this controller does not lead.
fn refuse(event: Event, effects: &mut Vec<Effect>) {
    match event {
        Event::Request { id, .. } => effects.push(Effect::Reply {
            id,
            reply: active_controller::undecided(ErrorCode::NotController, "this node is not the active controller"),
        }),
        Event::SessionOpened { session, .. } => effects.push(Effect::EndSession {
            session,
            error: ErrorCode::NotController,
            text: "this node is not the active controller",
        }),
        _ => {}
    }
}
