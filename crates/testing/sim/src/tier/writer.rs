//! The shell around a leader's writer. A commit may be lost, may stay unanswered, or may arrive after its writer has
//! ended.

use std::sync::Arc;
use std::time::Duration;

use klamm_hosting::tier::{Term, commit_message, policy, setup, terms};
use klamm_log::{Bookmark, ReadError};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::CommitTierPointersRequest;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_partition::ReadFailure;
use klamm_partition::tier::{BuildJob, log_view, start_build, tier_state};
use klamm_replication::TierState;
use klamm_tiering::writer::{
    BuildOrder, Commit, CommitOutcome, Effect, Event, Limits, RequestId, Status, Time, Writer,
};
use klamm_tiering::{Manifest, ProducerState, TopicDescription};
use klamm_types::{Offset, Timestamp, chain};

use super::StoreCall;
use crate::broker::Here;
use crate::plan::{self, MS};
use crate::world::{AtReplica, SimEvent, World};

/// A segment needs several objects, an object has several blocks, and a few objects fill a page.
const LIMITS: Limits = Limits {
    object_bytes: 1_500,
    block_bytes: 600,
    page_entries: 4,
    uploads_max: 4,
    upload_interval: Duration::from_millis(60),
    delete_delay: Duration::from_millis(40),
    retry_pause: Duration::from_millis(10),
};

/// One writer.
#[derive(Debug)]
pub struct Uploader {
    writer: Writer,
    term: Term,
    /// Distinguishes this writer from others in the same process.
    run: u64,
    bookmark: Bookmark,
    /// The attempt whose answer the writer awaits.
    commit: Option<u64>,
    seen: Seen,
}

impl Uploader {
    pub fn status(&self) -> Status {
        self.writer.status()
    }
}

/// The most that a writer's retention can have seen.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    pub wall: Timestamp,
    pub high_watermark: Offset,
    /// The bytes above the high watermark.
    pub uncommitted_bytes: u64,
}

/// An event for the tier of a replica.
#[derive(Debug)]
pub enum AtTier {
    /// For the writer with this run.
    Writer(u64, Event),
    Build(u64, RequestId, Result<Box<BuildJob>, String>),
    /// The outcome of the commit with this attempt.
    Committed(u64, CommitOutcome),
    /// The store answers the reads for `LoadTierState`.
    LoadState,
}

impl World {
    /// Starts, ticks or ends the writer, as the broker's image demands.
    pub fn tick_uploader(&mut self, here: &mut Here<'_>) {
        if !self.plan.setup.tiering || !here.host.is_registered {
            return;
        }
        let (broker, id) = (&self.brokers[here.broker], here.own.named.id);
        let mut terms = terms(&broker.image, broker.node).into_iter();
        let term = terms.find(|term| term.prefix.partition == id);
        let running = here.own.uploader.take();
        let (Some(term), Some(policy)) = (term, policy(&broker.image, id)) else {
            return;
        };
        let running = running.filter(|own| own.term == term && !own.writer.has_ended());
        let mut own = running.unwrap_or_else(|| self.new_uploader(here.broker, term));
        let log = (&here.own.replica, &here.own.log);
        let view = log_view(log, term.epoch, own.writer.tiered_end(), &mut own.bookmark);
        let view = view.filter(|_| here.has_log());
        if let Some(view) = &view {
            let uncommitted = here
                .own
                .log
                .segment_parts(view.high_watermark, &mut Bookmark::default());
            // A part has no bytes if a disk fault has hidden its position. The writer may still have a bookmark.
            let at_most = |bytes| if bytes == 0 { here.own.log.size_bytes() } else { bytes };
            own.seen = Seen {
                wall: own.seen.wall.max(self.wall(here.broker)),
                high_watermark: view.high_watermark,
                uncommitted_bytes: uncommitted.iter().map(|part| at_most(part.bytes)).sum(),
            };
        }
        let policy = Arc::new(policy);
        self.step_writer(here, &mut own, Event::Tick { policy, log: view });
        here.own.uploader = Some(own);
    }

    fn new_uploader(&mut self, broker: usize, term: Term) -> Box<Uploader> {
        self.attempts += 1;
        let random = self.tiers.rng.number();
        Box::new(Uploader {
            writer: Writer::new(setup(&self.brokers[broker].image, term, LIMITS, random)),
            term,
            run: self.attempts,
            bookmark: Bookmark::default(),
            commit: None,
            seen: Seen {
                wall: self.wall(broker),
                high_watermark: Offset(0),
                uncommitted_bytes: 0,
            },
        })
    }

    pub fn tell_tier(&mut self, here: &Here<'_>, delay: plan::Time, what: AtTier) {
        self.tell_replica(here.replica_id(), self.now + delay, AtReplica::Tier(Box::new(what)));
    }

    pub fn at_tier(&mut self, here: &mut Here<'_>, what: AtTier) {
        let (run, event) = match what {
            AtTier::Writer(run, event) => (run, event),
            AtTier::Build(run, id, job) => {
                let built = job.and_then(|job| {
                    let built = job.run(self.wall(here.broker));
                    built.map_err(|failure| self.build_failed(here, &failure))
                });
                let result = built.map(Box::new);
                (run, Event::Built { id, result })
            }
            AtTier::Committed(attempt, outcome) => {
                let Some(own) = here.own.uploader.as_mut().filter(|own| own.commit == Some(attempt)) else {
                    return;
                };
                own.commit = None;
                (own.run, Event::Answered(outcome))
            }
            AtTier::LoadState => return self.finish_state_load(here),
        };
        if let Some(mut own) = here.own.uploader.take_if(|own| own.run == run) {
            self.step_writer(here, &mut own, event);
            here.own.uploader = Some(own);
        }
    }

    fn build_failed(&mut self, here: &mut Here<'_>, failure: &ReadFailure) -> String {
        if matches!(failure, ReadFailure::Log(ReadError::Corrupt(_) | ReadError::Disk(_))) {
            self.read_failed(here, failure);
        }
        chain(failure)
    }

    fn step_writer(&mut self, here: &Here<'_>, own: &mut Uploader, event: Event) {
        let replica_id = here.replica_id();
        match &event {
            Event::Built { result: Err(why), .. } => {
                self.say(
                    format_args!("{replica_id}"),
                    format_args!("tier <- build failed: {why}"),
                );
            }
            Event::Answered(outcome) => self.say(format_args!("{replica_id}"), format_args!("tier <- {outcome:?}")),
            Event::Tick { .. } | Event::Built { .. } | Event::Stored { .. } => {}
        }
        let now = Time {
            moment: here.host.moment(self.now),
            wall: self.wall(here.broker),
        };
        let mut effects = Vec::new();
        own.writer.step(now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Build { id, order } => self.start_build(here, own, id, order),
                Effect::Store { id, request } => {
                    let call = StoreCall {
                        replica_id,
                        caller: Some((self.brokers[here.broker].life, own.run, id)),
                        request,
                    };
                    let delay = self.store_delay();
                    self.after(delay, SimEvent::Store(Box::new(call)));
                }
                Effect::Commit(commit) => self.send_commit(here, own, &commit),
            }
        }
    }

    fn start_build(&mut self, here: &Here<'_>, own: &Uploader, id: RequestId, order: BuildOrder) {
        let job = if here.has_log() {
            start_build((&here.own.replica, &here.own.log), own.term.epoch, order).map_err(|why| chain(&why))
        } else {
            Err("another thread has the log".to_owned())
        };
        let delay = self.tiers.rng.delay(500, 30 * MS);
        self.tell_tier(here, delay, AtTier::Build(own.run, id, job.map(Box::new)));
    }

    fn send_commit(&mut self, here: &Here<'_>, own: &mut Uploader, commit: &Commit) {
        self.say(
            format_args!("{}", here.replica_id()),
            format_args!("tier -> {commit:?}"),
        );
        self.checks()
            .check_total_retention(here, commit.pointer.log_start, own.seen);
        self.attempts += 1;
        let attempt = *own.commit.insert(self.attempts);
        let timeout = self.tiers.rng.between(20 * MS, 60 * MS);
        self.tell_tier(here, timeout, AtTier::Committed(attempt, CommitOutcome::Unknown));
        let request = Request::CommitTierPointers(CommitTierPointersRequest {
            broker: self.brokers[here.broker].node.0,
            broker_epoch: here.host.broker_epoch.0,
            generation: id_bytes(&own.term.prefix.generation.0),
            partitions: vec![commit_message(own.term, commit)],
        });
        let delay = self.tiers.rng.delay(600, 300 * MS);
        self.commit_pointer(here.replica_id(), attempt, delay, request);
    }

    pub fn load_tier_state(&mut self, here: &Here<'_>) {
        let delay = self.store_delay();
        self.tell_tier(here, delay, AtTier::LoadState);
    }

    /// Tries again for as long as the broker's image names it as the leader.
    fn finish_state_load(&mut self, here: &mut Here<'_>) {
        let (broker, id) = (&self.brokers[here.broker], here.own.named.id);
        let state = broker.image.partition(id.topic, id.partition);
        let leads = state.is_some_and(|state| state.leader == Some(broker.node));
        let Some(pointer) = broker.image.tier_pointer(id).filter(|_| leads).cloned() else {
            return;
        };
        let state = if pointer.has_records() {
            self.read_tier_state(&pointer.manifest)
        } else {
            let empty = Manifest::empty(id, TopicDescription::default(), pointer.log_start.into());
            Some(tier_state(&empty, None))
        };
        match state {
            Some(state) => self.feed(here, klamm_replication::Event::TierStateLoaded(Box::new(state))),
            None => self.tell_tier(here, 20 * MS, AtTier::LoadState),
        }
    }

    fn read_tier_state(&mut self, manifest: &str) -> Option<TierState> {
        let store = (!self.store_fails()).then_some(&self.tiers.store)?;
        let manifest = Manifest::decode(&store.get(manifest, None)?).ok()?;
        let last = manifest.last_object();
        let producers = last.and_then(|last| store.get(&last.address.key, Some(last.producers_range())));
        let producers = producers.and_then(|bytes| ProducerState::decode(&bytes).ok());
        Some(tier_state(&manifest, producers.as_ref()))
    }
}
