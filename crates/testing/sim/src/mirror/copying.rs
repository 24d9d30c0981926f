//! The shell around a leader's copier. Requests to the source and the controller may be lost, and every message may
//! be late, including a write to the local leader.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_metadata::mirror::{Phase, Seal};
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{MirrorPartitionReport, ReportMirrorRequest};
use klamm_mirroring::copier::{Answer, Copier, Failure, Fingerprint, Query, Report, Settings, SourceLeader};
use klamm_partition::Fetched;
use klamm_record::Batch;
use klamm_replication::{Event, MirrorAction, MirrorPosition, MirrorWrite, SourceBatches, source_fault};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, Timestamp, TopicId};

use crate::broker::{Asked, Here, ReplicaId, batches_of, read_batches};
use crate::plan::{MS, Time};
use crate::world::{AtReplica, WALL_BEGIN, World};

const TIMEOUT: Time = 30 * MS;

/// A leader's work on a mirrored partition during one leader epoch.
#[derive(Debug)]
pub struct Copying {
    leader_epoch: LeaderEpoch,
    /// `None` during sealing.
    copier: Option<Copier>,
    query: Option<Attempt>,
    report: Option<(Attempt, Report)>,
    write: Option<Attempt>,
    is_disk_low: bool,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    id: u64,
    deadline: Time,
}

/// An event for a copier. The first number is the id of an attempt.
#[derive(Debug)]
pub enum AtCopier {
    Poll,
    Leader(u64, TopicId, SourceLeader),
    Answered(u64, Query, Answer),
    /// With the index of the metadata entry that has the report.
    Reported(u64, u64),
    /// A write reaches the replica, even if its copier has ended.
    Write(u64, LeaderEpoch, MirrorAction),
    Written(u64, Result<Offset, ErrorCode>),
}

/// Ends the attempt if it has this id.
fn finish(attempt: &mut Option<Attempt>, id: u64) -> bool {
    attempt.take_if(|attempt| attempt.id == id).is_some()
}

impl World {
    pub(super) fn wake_copiers(&mut self, broker: usize) {
        for partition in 0..self.mirror.sources.len() {
            let process = self.brokers[broker].process.as_ref();
            let replica = process.and_then(|process| process.replica(partition));
            if self.brokers[broker].acts() && replica.is_some_and(|replica| replica.mirror_position().is_ok()) {
                self.tell_copier(ReplicaId { broker, partition }, 0, AtCopier::Poll);
            }
        }
    }

    pub fn tell_copier(&mut self, replica_id: ReplicaId, delay: Time, what: AtCopier) {
        self.tell_replica(replica_id, self.now + delay, AtReplica::Copier(Box::new(what)));
    }

    pub fn at_copier(&mut self, here: &mut Here<'_>, what: AtCopier) {
        match what {
            AtCopier::Poll => self.poll_copier(here),
            AtCopier::Write(attempt, leader_epoch, action) => {
                let is_late = leader_epoch != here.own.replica.leader_epoch();
                self.counts.late_mirror_writes += u64::from(is_late);
                let write = MirrorWrite {
                    request: here.own.new_request(Asked::Mirror { attempt }),
                    leader_epoch,
                    disk_full: self.brokers[here.broker].is_full,
                    action,
                };
                self.feed(here, Event::Mirror(Box::new(write)));
            }
            result => {
                if let Some(mut copying) = here.own.copying.take() {
                    self.take_result(here, &mut copying, result);
                    self.send_append(here, &mut copying);
                    here.own.copying = Some(copying);
                }
            }
        }
    }

    fn take_result(&mut self, here: &Here<'_>, copying: &mut Copying, result: AtCopier) {
        let wall = self.wall(here.broker);
        match (result, &mut copying.copier) {
            (AtCopier::Leader(id, topic, leader), Some(copier)) if finish(&mut copying.query, id) => {
                copier.on_leader(topic, leader)
            }
            (AtCopier::Answered(id, query, answer), Some(copier)) if finish(&mut copying.query, id) => {
                copier.on_answer(wall, query, answer);
            }
            (AtCopier::Reported(id, index), Some(copier))
                if copying.report.as_ref().is_some_and(|(attempt, _)| attempt.id == id) =>
            {
                // A broker passes a reply on only once its image has the entry. The next copier starts from that image.
                if self.brokers[here.broker].image.applied_index() < index {
                    self.tell_copier(here.replica_id(), 3 * MS, AtCopier::Reported(id, index));
                } else if let Some((_, report)) = copying.report.take() {
                    copier.on_reported(wall, report);
                }
            }
            (AtCopier::Written(id, Ok(_)), Some(copier)) if finish(&mut copying.write, id) => copier.on_appended(),
            (AtCopier::Written(id, Err(code)), Some(copier)) if finish(&mut copying.write, id) => {
                copier.suspend(code.to_string());
                if let Some(cause) = source_fault(code) {
                    copier.fail(Failure::Rejected {
                        cause: cause.to_owned(),
                    });
                }
            }
            (AtCopier::Written(id, Ok(copied_end)), None) if finish(&mut copying.write, id) => {
                let mut report = Report::default().to_message(here.own.named.id, copying.leader_epoch);
                report.seal = Some(Seal {
                    copied_end_offset: copied_end.0,
                    ..Seal::default()
                });
                self.send_report(here, id, report);
            }
            _ => {}
        }
    }

    /// Starts, continues or ends the work that the broker's image asks for.
    fn poll_copier(&mut self, here: &mut Here<'_>) {
        let (image, key) = (&self.brokers[here.broker].image, here.own.named.id);
        let previous = here.own.copying.take();
        let (Ok(position), Some(topic)) = (here.own.replica.mirror_position(), image.mirrored_topic(key.topic)) else {
            return;
        };
        let (stored, copies) = (topic.partition(key.partition), image.is_copying(key));
        let seals = topic.phase == Phase::Sealing && stored.seal.is_none();
        if !copies && !seals {
            return;
        }
        let previous =
            previous.filter(|known| known.leader_epoch == position.leader_epoch && known.copier.is_some() == copies);
        let mut copying = previous.unwrap_or_else(|| {
            let settings = Settings {
                created_at: Timestamp(WALL_BEGIN),
                gap_wait_ms: 10,
                report_interval_ms: 500,
                log_start_interval_ms: 20,
                recheck_interval_ms: 50,
                ..Settings::of(image, topic)
            };
            Box::new(Copying {
                leader_epoch: position.leader_epoch,
                copier: copies.then(|| Copier::new(settings, stored)),
                query: None,
                report: None,
                write: None,
                is_disk_low: false,
            })
        });
        if seals && copying.write.is_none_or(|attempt| attempt.deadline <= self.now) {
            let timeout = Duration::from_micros(TIMEOUT);
            let committed = BTreeSet::new();
            self.send_write(here, &mut copying, MirrorAction::Seal { timeout, committed });
        }
        self.copy(here, &mut copying, position);
        here.own.copying = Some(copying);
    }

    /// Tells the copier about the local log. A low disk lasts until the log start has moved, even after the healing.
    fn read_position(&mut self, here: &Here<'_>, copying: &mut Copying, position: MirrorPosition) {
        let Some(copier) = &mut copying.copier else { return };
        let (log_end, high_watermark) = (position.log_end, position.high_watermark);
        let low_below = self.mirror.watches[here.partition].low_disk_below;
        let is_disk_low = position.log_start.0 < low_below.0.min(high_watermark.0);
        self.counts.freed_disks += u64::from(std::mem::replace(&mut copying.is_disk_low, is_disk_low) && !is_disk_low);
        if is_disk_low || self.brokers[here.broker].is_full || !position.has_min_isr {
            let cause = "the disk is low, or the ISR is too small".to_owned();
            copier.hold(self.wall(here.broker), (log_end, high_watermark), cause);
        } else if copier.wants_position() {
            copier.on_position(log_end, high_watermark);
        }
        let Some(end) = copier.wants_last_record() else { return };
        if end <= position.log_start.into() {
            copier.on_last_record(end, None);
        } else if let Some(batches) = self.read_before(here, end) {
            let record = batches.first().and_then(Fingerprint::of_last_record);
            self.counts.compared_records += u64::from(record.is_some());
            copier.on_last_record(end, record);
        }
    }

    /// The batch that ends at this offset. `None` until it can be read.
    fn read_before(&mut self, here: &Here<'_>, end: Offset) -> Option<Vec<Batch>> {
        let last = Offset(end.0 - 1);
        if last >= here.own.log.log_start_offset() {
            return read_batches(&here.own.log, last, 1_000, end).ok();
        }
        match self.fetch_from_leader(here, last).ok()? {
            Fetched::Data(data) => Some(batches_of(&data.records)),
            Fetched::SkipTo(_) => Some(Vec::new()),
        }
    }

    fn copy(&mut self, here: &Here<'_>, copying: &mut Copying, position: MirrorPosition) {
        if copying.write.is_none() {
            self.read_position(here, copying, position);
        }
        let Some(copier) = &mut copying.copier else { return };
        if copying.query.take_if(|attempt| attempt.deadline <= self.now).is_some() {
            copier.lose_leader("the source does not respond".to_owned());
        }
        if copying.query.is_none() && (copier.leader().is_none() || copier.query().is_some()) {
            copying.query = Some(self.ask_source(here, copier.query()));
        }
        copying.report.take_if(|(attempt, _)| attempt.deadline <= self.now);
        if copying.report.is_none()
            && let Some(report) = copier.report(self.wall(here.broker))
        {
            let attempt = self.begin_attempt();
            self.send_report(
                here,
                attempt.id,
                report.to_message(here.own.named.id, copying.leader_epoch),
            );
            copying.report = Some((attempt, report));
        }
    }

    /// Sends the query, or asks for metadata if there is none. The metadata is sometimes outdated.
    fn ask_source(&mut self, here: &Here<'_>, query: Option<Query>) -> Attempt {
        let (attempt, wall) = (self.begin_attempt(), self.wall(here.broker));
        let response = match query {
            Some(query) => AtCopier::Answered(attempt.id, query, self.mirror.answer(here.partition, query, wall)),
            None => {
                let behind = i32::from(self.mirror.rng.per_mille(100));
                let leader = self.mirror.source_leader(here.partition, behind);
                AtCopier::Leader(attempt.id, self.mirror.source_topic, leader)
            }
        };
        if self.reaches_source() {
            let delay = self.mirror_delay();
            self.tell_copier(here.replica_id(), delay, response);
        }
        attempt
    }

    fn send_append(&mut self, here: &Here<'_>, copying: &mut Copying) {
        if let Some(append) = copying.copier.as_mut().and_then(Copier::take_append) {
            let batches = SourceBatches {
                log_end: append.log_end,
                batches: append.batches,
                log_start: append.log_start.into(),
                skip_to: append.skip_to,
            };
            self.send_write(here, copying, MirrorAction::Append(batches));
        }
    }

    fn send_write(&mut self, here: &Here<'_>, copying: &mut Copying, action: MirrorAction) {
        // Slow writes around a failover let an append race with the seal.
        let delay = if self.mirror.operator.is_about_to_fail_over(self.counts.steps) {
            self.mirror.rng.below(20 * MS)
        } else {
            self.mirror_delay()
        };
        let attempt = self.begin_attempt();
        copying.write = Some(attempt);
        self.tell_copier(
            here.replica_id(),
            delay,
            AtCopier::Write(attempt.id, copying.leader_epoch, action),
        );
    }

    fn send_report(&mut self, here: &Here<'_>, attempt: u64, report: MirrorPartitionReport) {
        let request = Request::ReportMirror(ReportMirrorRequest {
            broker: self.brokers[here.broker].node.0,
            broker_epoch: here.host.broker_epoch.0,
            partitions: vec![report],
        });
        self.send_mirror_request(here.broker, request, Some((here.partition, attempt)));
    }

    fn begin_attempt(&mut self) -> Attempt {
        self.attempts += 1;
        Attempt {
            id: self.attempts,
            deadline: self.now + TIMEOUT,
        }
    }
}
