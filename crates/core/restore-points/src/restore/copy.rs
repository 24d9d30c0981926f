//! Decides how one partition's batches get from a bucket into the local log, and which records are given up.
//!
//! The batches around damage are salvaged. A *hole* between them may have held a transaction's marker, and the next
//! marker of that producer would then decide on the earlier records too. So a hole begins with an abort marker for each
//! open transaction: a restore may lose committed records there, but never shows aborted ones.

use std::collections::VecDeque;
use std::ops::Range;

use klamm_metadata::mirror::{Link, MirroredTopic, Phase};
use klamm_mirroring::omission::Kind;
use klamm_record::{Batch, EndTxnMarker, MarkerBatch, TxnResult};
use klamm_tiering::ObjectEntry;
use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

use super::log::SourceLog;

/// The next action of the shell. After an error, the shell begins a new copy at the local log end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// For [`Copying::read`] or [`Copying::found_damage`].
    Read(ObjectEntry, Range<Offset>),
    /// For [`Copying::salvaged`].
    Salvage(ObjectEntry),
    /// For [`Copying::abort`]. The loss MUST be in the metadata before the next step.
    GiveUp(Range<Offset>),
    /// Needs no answer. The log then ends at the offset.
    Append(Vec<Batch>, Offset),
    /// Records are lost, and the operator has not accepted that.
    Stop(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnLoss {
    Stop,
    GiveUp,
}

#[derive(Debug)]
pub struct Copying {
    on_loss: OnLoss,
    log_start: Offset,
    /// The offsets that are left to copy.
    left: Range<Offset>,
    objects: VecDeque<ObjectEntry>,
    /// Downloaded, and not appended yet.
    batches: VecDeque<Batch>,
    /// The objects are downloaded up to here.
    read_to: Offset,
    /// Whether the gaps below `read_to` are losses.
    has_holes: bool,
    planned: Option<Step>,
    /// Why the last download has failed.
    pub problem: String,
}

impl OnLoss {
    pub fn of(link: &Link, topic: &MirroredTopic) -> OnLoss {
        let is_accepted =
            link.accepts(Kind::Records.as_str()) || (topic.phase == Phase::Promoting && topic.accepts_omissions);
        if is_accepted { OnLoss::GiveUp } else { OnLoss::Stop }
    }
}

impl Copying {
    /// Continues a local log that ends at `copied`. The offsets that are in none of the log's objects count as lost.
    pub fn new(log: SourceLog, copied: Offset, on_loss: OnLoss) -> Copying {
        let start = copied.max(log.bounds.log_start);
        Copying {
            on_loss,
            log_start: log.bounds.log_start,
            left: start..log.bounds.end,
            objects: log.objects.into(),
            batches: VecDeque::new(),
            read_to: start,
            has_holes: false,
            planned: None,
            problem: String::new(),
        }
    }

    /// `None` once the log is copied.
    pub fn step(&mut self) -> Option<Step> {
        if self.planned.is_some() || self.left.is_empty() {
            return self.planned.take();
        }
        let start = self.left.start;
        if start >= self.read_to {
            while self.objects.pop_front_if(|object| object.end <= start).is_some() {}
            let next = self.objects.front();
            if let Some(object) = next.filter(|object| object.base <= start) {
                return Some(Step::Read(object.clone(), self.left.clone()));
            }
            let hole_end = next.map_or(self.left.end, |object| object.base.min(self.left.end));
            self.read(Vec::new(), hole_end);
            self.has_holes = true;
            "they have expired, or the bucket has lost them".clone_into(&mut self.problem);
        }
        // Abort markers may have taken some offsets of the batches after a hole.
        let is_overlaid = |batch: &mut Batch| {
            let is_cut = batch.base_offset() < start && start > self.log_start && batch.records_count() > 0;
            batch.next_offset() <= start || (is_cut && self.on_loss == OnLoss::GiveUp)
        };
        while self.batches.pop_front_if(is_overlaid).is_some() {
            self.has_holes = true;
        }
        let mut run = Vec::new();
        while let Some(batch) = self
            .batches
            .pop_front_if(|batch| !self.has_holes || batch.base_offset() <= self.left.start)
        {
            self.left.start = batch.next_offset();
            run.push(batch);
        }
        if !self.has_holes {
            self.left.start = self.read_to;
        }
        Some(match self.on_loss {
            _ if self.left.start > start => Step::Append(run, self.left.start),
            OnLoss::GiveUp => Step::GiveUp(start..self.hole_end()),
            OnLoss::Stop => Step::Stop(format!(
                "offsets {start} to {} are lost: {}",
                self.hole_end().0 - 1,
                self.problem
            )),
        })
    }

    pub fn read(&mut self, batches: Vec<Batch>, up_to: Offset) {
        self.batches = batches.into();
        self.read_to = up_to;
        self.has_holes = false;
    }

    pub fn found_damage(&mut self, problem: String) {
        self.problem = problem;
        self.planned = self.objects.front().cloned().map(Step::Salvage);
    }

    pub fn salvaged(&mut self, mut batches: Vec<Batch>) {
        let end = self.left.end;
        batches.retain(|batch| batch.next_offset() <= end);
        self.read(batches, self.objects.front().map_or(end, |object| object.end.min(end)));
        self.has_holes = true;
    }

    /// Fills the hole that was given up. `open` are the producers with an open transaction in the local log. Returns the
    /// end of the hole. A small hole grows to fit the markers. At the log end, the seal aborts the other transactions.
    pub fn abort(&mut self, open: &[(ProducerId, ProducerEpoch)], now: Timestamp) -> Offset {
        let placed = open.iter().zip(self.left.start.0..self.left.end.0);
        let markers = Vec::from_iter(placed.map(|(&(producer_id, producer_epoch), offset)| {
            let marker = MarkerBatch {
                marker: EndTxnMarker {
                    result: TxnResult::Abort,
                    coordinator_epoch: 0,
                },
                producer_id,
                producer_epoch,
                timestamp: now,
                base_offset: Offset(offset),
                leader_epoch: LeaderEpoch(0),
            };
            marker.build().expect("a marker is small and uncompressed")
        }));
        self.left.start = self
            .hole_end()
            .max(markers.last().map_or(self.left.start, Batch::next_offset));
        self.planned = Some(Step::Append(markers, self.left.start));
        self.left.start
    }

    fn hole_end(&self) -> Offset {
        self.batches.front().map_or(self.read_to, Batch::base_offset)
    }
}
