//! The scrub thread of a data directory: reads every segment from the device again, in passes and on request.
//!
//! A background pass keeps to its rate, and rests far longer than its reads take while records arrive. A
//! finding only asks for a repair, and changes neither the replica's role nor the ISR.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use klamm_log::{DiskError, Inspection, Log, PartitionMetadata};
use klamm_partition::ScrubProgress;
use klamm_types::{Offset, TopicId, TopicPartition, chain};

use super::{Place, replicas_of};
use crate::pace::background::{BackgroundPace, Piece};

/// A broker that has just started has more urgent work.
const FIRST_WAIT: Duration = Duration::from_secs(60);
const STORE_INTERVAL: Duration = Duration::from_secs(10);
/// Opening a segment's files costs the disk about as much as reading this many bytes.
const SEGMENT_COST_BYTES: u64 = 64 << 10;
/// While records arrive, a pass takes at most one part in this many of the disk's time, so that it delays fewer than
/// one write in a hundred.
const TIME_PARTS: u32 = 200;
/// A pass also ends on a disk that is always saturated.
const REST_MAX: Duration = Duration::from_secs(2);
/// A log may be away for a truncation, or out of descriptors.
const ATTEMPTS: u32 = 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The scrub of one replica.
struct Reading {
    partition: TopicPartition,
    /// The offsets below are done.
    from: Offset,
    /// The log end when the scrub began, which a busy log would otherwise outrun.
    end: Option<Offset>,
    inspection: Option<Inspection>,
    failures: u32,
}

enum Step {
    Read(u64),
    Retry,
    Done,
    Skipped,
}

struct Scrubber<'a> {
    place: &'a Place,
    /// The rest of the background pass.
    pass: VecDeque<Reading>,
    has_skipped: bool,
    pass_at: Instant,
    pace: BackgroundPace,
    appended_bytes: u64,
    stored: (ScrubProgress, Instant),
}

pub(super) fn run(place: &Place) {
    let (scrubbing, config) = (&place.directory.scrubbing, place.shared.config.scrub);
    let mut scrubber = Scrubber {
        place,
        pass: VecDeque::new(),
        has_skipped: false,
        pass_at: Instant::now() + FIRST_WAIT.min(config.interval),
        pace: BackgroundPace::new(config.bytes_per_second),
        appended_bytes: 0,
        stored: (scrubbing.state.lock().progress, Instant::now()),
    };
    loop {
        scrubber.serve_requests();
        if Instant::now() >= scrubber.pass_at {
            let rest = scrubber.continue_pass();
            scrubber.pass_at = Instant::now() + rest;
        }
        scrubber.store(STORE_INTERVAL);
        let mut state = scrubbing.state.lock();
        if scrubbing.is_ending() {
            drop(state);
            return scrubber.store(Duration::ZERO);
        }
        if state.requested.is_empty() && !state.is_whole {
            scrubbing
                .changed
                .wait_until(&mut state, scrubber.pass_at.min(Instant::now() + STORE_INTERVAL));
        }
    }
}

impl Scrubber<'_> {
    fn serve_requests(&mut self) {
        let (scrubbing, clock) = (&self.place.directory.scrubbing, &self.place.shared.clock);
        let (mut pace, mut current) = (BackgroundPace::new(0), None);
        let mut state = scrubbing.state.lock();
        while !scrubbing.is_ending() {
            let Some(reading) = &mut current else {
                let next = state.requested.pop_first();
                state.reading = next.map(|(_, bytes)| bytes);
                current = next.map(|(partition, _)| Reading::new(partition, Offset(0)));
                if current.is_some() {
                    continue;
                }
                if std::mem::take(&mut state.is_whole) {
                    state.progress.end_pass(clock.wall().time);
                    self.pass.clear();
                    drop(state);
                    self.store(Duration::ZERO);
                }
                return;
            };
            let began = Instant::now();
            let rest = match parking_lot::MutexGuard::unlocked(&mut state, || reading.step(self.place)) {
                Step::Read(bytes) => {
                    state.bytes_read += bytes;
                    state.reading = state.reading.map(|left| left.saturating_sub(bytes));
                    pace.set_rate(state.requested_rate);
                    pace.pause(clock.moment(), piece(bytes, began, false), true)
                }
                Step::Retry => RETRY_INTERVAL,
                Step::Done => {
                    current = None;
                    Duration::ZERO
                }
                Step::Skipped => {
                    state.replicas_skipped += 1;
                    state.is_whole = false;
                    current = None;
                    Duration::ZERO
                }
            };
            scrubbing
                .changed
                .wait_while_until(&mut state, |_| !scrubbing.is_ending(), began + rest);
        }
    }

    /// Takes one step of the background pass, and returns the time until the next one.
    fn continue_pass(&mut self) -> Duration {
        let (shared, scrubbing) = (&self.place.shared, &self.place.directory.scrubbing);
        let Some(reading) = self.pass.front_mut() else {
            return self.begin_pass();
        };
        let began = Instant::now();
        let bytes = match reading.step(self.place) {
            _ if scrubbing.is_ending() => return Duration::ZERO,
            Step::Retry => return RETRY_INTERVAL,
            Step::Read(bytes) => bytes,
            step @ (Step::Done | Step::Skipped) => {
                self.has_skipped |= matches!(step, Step::Skipped);
                self.pass.pop_front();
                0
            }
        };
        scrubbing.state.lock().progress.position = self.pass.front().map(|next| (next.partition, next.from));
        if self.pass.is_empty() {
            return self.end_pass();
        }
        let appended_bytes = shared.metrics.appended_bytes.get();
        let piece = piece(
            bytes,
            began,
            std::mem::replace(&mut self.appended_bytes, appended_bytes) != appended_bytes,
        );
        let share = if piece.beside_appends {
            (piece.took * TIME_PARTS).min(REST_MAX)
        } else {
            Duration::ZERO
        };
        self.pace.pause(shared.clock.moment(), piece, true).max(share)
    }

    fn begin_pass(&mut self) -> Duration {
        let Place { shared, directory } = self.place;
        let (config, progress) = (shared.config.scrub, directory.scrubbing.state.lock().progress);
        if config.bytes_per_second == 0 {
            return config.interval.max(FIRST_WAIT);
        }
        let rest = progress.due_in(shared.clock.wall().time, config.interval);
        if !rest.is_zero() {
            return rest.min(FIRST_WAIT);
        }
        // With several directories, the workers get their logs only with the first image.
        let replicas = self.place.wait(replicas_of(shared, directory));
        let Some(replicas) = replicas.filter(|_| shared.hosting.assigned.lock().found.is_empty()) else {
            return STORE_INTERVAL;
        };
        let resumed = |(partition, _)| match progress.position {
            Some((at, from)) if partition <= at => (partition == at).then(|| Reading::new(at, from)),
            _ => Some(Reading::new(partition, Offset(0))),
        };
        self.pass = replicas.into_iter().filter_map(resumed).collect();
        self.has_skipped = false;
        if self.pass.is_empty() {
            self.end_pass()
        } else {
            Duration::ZERO
        }
    }

    /// A pass that has missed a replica does not count, so that the age of the last pass shows the problem.
    fn end_pass(&mut self) -> Duration {
        if self.has_skipped {
            return FIRST_WAIT;
        }
        let now = self.place.shared.clock.wall().time;
        self.place.directory.scrubbing.state.lock().progress.end_pass(now);
        Duration::ZERO
    }

    /// Stores changed progress, if the file has at least this age.
    fn store(&mut self, age: Duration) {
        let directory = &self.place.directory;
        let progress = directory.scrubbing.state.lock().progress;
        if progress != self.stored.0 && self.stored.1.elapsed() >= age {
            self.stored = (progress, Instant::now());
            if let Err(error) = progress.store(&directory.data) {
                tracing::warn!(error = chain(&error), "storing the progress of the scrub failed");
            }
        }
    }
}

fn piece(bytes: u64, began: Instant, beside_appends: bool) -> Piece {
    Piece {
        bytes_read: bytes.max(SEGMENT_COST_BYTES),
        took: began.elapsed(),
        beside_appends,
    }
}

impl Reading {
    fn new(partition: TopicPartition, from: Offset) -> Reading {
        Reading {
            partition,
            from,
            end: None,
            inspection: None,
            failures: 0,
        }
    }

    fn step(&mut self, place: &Place) -> Step {
        let problem = match self.advance(place) {
            Some(Ok(Some(bytes))) => {
                place.shared.metrics.scrubbed_bytes.add(bytes);
                return Step::Read(bytes);
            }
            Some(Ok(None)) => return Step::Done,
            _ if !place.hosts(self.partition) => return Step::Done,
            Some(Err(error)) => chain(&error),
            None => "the log is not open".to_owned(),
        };
        self.failures += 1;
        if self.failures < ATTEMPTS {
            return Step::Retry;
        }
        tracing::warn!(
            partition = place.name(self.partition),
            problem,
            "the scrub has skipped a replica"
        );
        Step::Skipped
    }

    /// Returns the bytes read, or no number at the log's end. `None` if the log is away.
    fn advance(&mut self, place: &Place) -> Option<Result<Option<u64>, DiskError>> {
        let (partition, from) = (self.partition, self.from);
        let inspection = match self.inspection.take() {
            None if self.end.is_none_or(|end| from < end) => {
                let (end, next) = place.with_log(partition, move |_, log| {
                    ((log.log_end_offset(), log.start_scrub(from)), None)
                })?;
                self.end.get_or_insert(end);
                next
            }
            other => other,
        };
        let Some(mut inspection) = inspection else {
            let (checked, needs_repair) = place.with_log(partition, move |replica, log| {
                let checked = check_small_files(log, partition.topic);
                ((checked, log.needs_repair() || replica.is_damaged()), None)
            })?;
            if needs_repair {
                place.directory.scrubbing.repair_now(partition);
                return Some(Ok(None));
            }
            return Some(checked.map(|()| None));
        };
        match inspection.advance() {
            Ok(None) => {}
            read => {
                self.inspection = read.is_ok().then_some(inspection);
                return Some(read);
            }
        }
        let (end, finding) = (inspection.offsets().end, inspection.finish());
        if place.with_log(partition, |_, log| (log.note_finding(finding), None))? {
            place.directory.scrubbing.repair_now(partition);
        }
        self.from = end;
        Some(Ok(Some(0)))
    }
}

fn check_small_files(log: &mut Log, topic_id: TopicId) -> Result<(), DiskError> {
    PartitionMetadata { topic_id }.repair(&**log.disk(), log.dir())?;
    log.scrub_small_files()
}
