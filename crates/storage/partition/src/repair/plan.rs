//! Finds a source for each batch of a segment's holes. The batches are only measured here, so that a hole of any size
//! needs little memory, and a hopeless repair writes nothing.

use std::ops::Range;

use klamm_log::{DamagedSegment, Hole, Log};
use klamm_record::{Batch, CheckRules};
use klamm_replication::Replica;
use klamm_replication::repair::{CompactionState, History, Splice};
use klamm_types::{LeaderEpoch, NodeId, Offset};

use super::copy::{compaction_of, history_of};
use super::{Copied, CopyRequest, Obstacle, Site, Source, Wanted};

/// The damaged replica at one moment.
#[derive(Debug)]
pub(super) struct Situation {
    pub damaged: Vec<DamagedSegment>,
    pub first_base: Offset,
    pub log_start: Offset,
    pub compaction: CompactionState,
    history: History,
    /// The end of the segment in which the log's expired tombstones end; `None` if the log is shorter.
    prefix_end: Option<Offset>,
    is_compacted: bool,
    /// The leader comes first.
    peers: Vec<NodeId>,
    leader_epoch: LeaderEpoch,
    fallback: Fallback,
}

/// When a replica may truncate its log at a hole instead of waiting for a copy.
#[derive(Debug, PartialEq, Eq)]
enum Fallback {
    Never,
    /// A blocked replica cannot follow, so it copies the log again if this leader will never supply the batches.
    Follow(NodeId),
    /// A leader's batch from this high watermark on is not committed if these eligible replicas all lack it.
    Uncommitted(Offset, Vec<NodeId>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Copy(Source, CompactionState, Wanted),
    Lost { may_hold_markers: bool },
}

#[derive(Debug)]
pub(super) struct Plan {
    /// The segments to replace.
    pub offsets: Range<Offset>,
    /// The offsets that do not come from the log itself, in order.
    pub pieces: Vec<(Range<Offset>, Origin)>,
    /// The log's state afterwards.
    pub compaction: CompactionState,
    pub obstacle: Option<Obstacle>,
    pub truncate_from: Option<Offset>,
}

impl Plan {
    pub fn lost(&self) -> impl Iterator<Item = Range<Offset>> {
        let lost = self
            .pieces
            .iter()
            .filter(|(_, origin)| matches!(origin, Origin::Lost { .. }));
        lost.map(|(offsets, _)| offsets.clone())
    }

    /// Keeps the obstacle that most clearly forbids giving batches up.
    fn obstruct(&mut self, obstacle: Obstacle) {
        let rank = |obstacle: &Obstacle| match obstacle {
            Obstacle::Compaction => 0,
            Obstacle::NoCopy => 1,
            _ => 2,
        };
        self.obstacle = self.obstacle.take().into_iter().chain([obstacle]).max_by_key(rank);
    }
}

impl Situation {
    pub fn of(replica: &Replica, log: &Log) -> Result<Situation, Obstacle> {
        // A failed log is recovered or truncated first.
        let is_usable = log.failure().is_none() && (replica.awaits_repair() || !replica.is_damaged());
        let view = replica
            .partition_view()
            .filter(|_| is_usable)
            .ok_or(Obstacle::Changed)?;
        let is_peer = |node: &NodeId| *node != replica.node();
        let mut peers: Vec<NodeId> = view.replicas.iter().copied().filter(is_peer).collect();
        peers.sort_by_key(|node| (view.leader != Some(*node), !view.isr.contains(node)));
        let fallback = match view.leader {
            Some(leader) if !is_peer(&leader) => {
                let eligible = if view.isr.len() > 1 { &view.isr } else { &view.elr };
                let others = eligible.iter().copied().filter(is_peer).collect();
                Fallback::Uncommitted(replica.high_watermark().into(), others)
            }
            Some(leader) if log.is_blocked() => Fallback::Follow(leader),
            _ => Fallback::Never,
        };
        Ok(Situation {
            damaged: log.damaged_segments(),
            first_base: log.first_segment_base(),
            log_start: log.log_start_offset(),
            compaction: compaction_of(log),
            history: history_of(log),
            prefix_end: log.segment_boundary_from(log.recopy_offset()),
            is_compacted: log.config().compaction.is_some() || log.compacted_offset() > Offset(0),
            peers,
            leader_epoch: view.leader_epoch,
            fallback,
        })
    }

    pub fn has_same_roles(&self, other: &Situation) -> bool {
        (self.leader_epoch, &self.fallback, self.compaction) == (other.leader_epoch, &other.fallback, other.compaction)
    }

    pub fn peers(&self) -> impl Iterator<Item = Source> {
        self.peers.iter().copied().map(Source::Replica)
    }

    pub fn request(&self, offsets: Range<Offset>, wanted: Wanted) -> CopyRequest {
        CopyRequest {
            offsets,
            wanted,
            history: self.history.clone(),
        }
    }

    /// Asks a source for batches, and checks that they are intact and continue the first offset.
    pub fn fetch(&self, site: &mut impl Site, source: Source, offsets: Range<Offset>, wanted: Wanted) -> Copied {
        if site.is_cancelled() {
            return Copied::Unavailable;
        }
        let copied = site.ask(source, &self.request(offsets.clone(), wanted));
        let follow = |next: Offset, batch: &Batch| {
            (batch.base_offset() == next && batch.check(&CheckRules::stored()).is_ok()).then(|| batch.next_offset())
        };
        let reached = match &copied {
            Copied::Batches(batches, _) => batches
                .iter()
                .try_fold(offsets.start, follow)
                .filter(|&end| end <= offsets.end),
            Copied::Damaged { until } | Copied::Deleted { until } => Some(*until),
            Copied::Producers(_) => None,
            Copied::Absent | Copied::Unavailable | Copied::Unsupported => return copied,
        };
        if reached > Some(offsets.start) {
            copied
        } else {
            Copied::Unavailable
        }
    }

    /// Plans the smallest safe repair of the segment at `offsets`.
    pub fn plan(&self, site: &mut impl Site, offsets: Range<Offset>, holes: &[Hole]) -> Plan {
        let mut sources: Vec<Source> = self.peers().chain([Source::Bucket]).collect();
        let mut plan = self.splice(site, offsets.clone(), holes, &sources);
        // Peers cannot match their batches to a log without epochs, so their refusals prove nothing.
        if plan.obstacle == Some(Obstacle::NoCopy) && self.history.epochs.is_empty() && !self.peers.is_empty() {
            plan.obstruct(Obstacle::LostEnd);
        }
        if plan.obstacle != Some(Obstacle::Compaction) {
            return plan;
        }
        for _ in 1..self.peers.len() {
            sources.rotate_left(1);
            let other = self.splice(site, offsets.clone(), holes, &sources);
            if other.obstacle.is_none() {
                return other;
            }
        }
        let Some(end) = self.prefix_end else {
            // The replica is still copying the log, so the leader has all that it has.
            plan.truncate_from = holes
                .first()
                .map(|hole| hole.offsets.start)
                .filter(|_| matches!(self.fallback, Fallback::Follow(_)));
            return plan;
        };
        for source in self.peers() {
            let prefix = self.copy_prefix(site, end.max(offsets.end), source);
            match prefix.obstacle {
                Some(Obstacle::NoCopy) if prefix.lost().any(|lost| lost.end > self.log_start) => {}
                None | Some(Obstacle::NoCopy) => return prefix,
                Some(obstacle) => plan.obstruct(obstacle),
            }
        }
        plan
    }

    fn empty_plan(&self, offsets: Range<Offset>) -> Plan {
        Plan {
            offsets,
            pieces: Vec::new(),
            compaction: self.compaction,
            obstacle: None,
            truncate_from: None,
        }
    }

    fn splice(&self, site: &mut impl Site, offsets: Range<Offset>, holes: &[Hole], sources: &[Source]) -> Plan {
        let mut plan = self.empty_plan(offsets);
        for hole in holes {
            for splice in self.cover(site, &mut plan, hole, sources, Wanted::Batches) {
                if !splice.is_safe(plan.compaction) {
                    plan.obstruct(Obstacle::Compaction);
                }
                plan.compaction = splice.apply(plan.compaction);
            }
        }
        plan
    }

    fn copy_prefix(&self, site: &mut impl Site, end: Offset, source: Source) -> Plan {
        let mut plan = self.empty_plan(self.first_base..end);
        let all = Hole {
            offsets: plan.offsets.clone(),
            bytes: 0..1,
            may_hold_markers: true,
        };
        let splices = self.cover(site, &mut plan, &all, &[source], Wanted::WithoutAborted);
        if splices.windows(2).any(|pair| pair[0].source != pair[1].source) {
            plan.obstruct(Obstacle::Changed);
        }
        plan.compaction = splices.iter().fold(self.compaction, |own, splice| splice.apply(own));
        plan.truncate_from = None;
        plan
    }

    /// Adds the pieces of one hole to the plan.
    fn cover(
        &self,
        site: &mut impl Site,
        plan: &mut Plan,
        hole: &Hole,
        sources: &[Source],
        wanted: Wanted,
    ) -> Vec<Splice> {
        let (mut rest, mut bytes) = (hole.offsets.clone(), 0);
        let (first, mut splices) = (plan.pieces.len(), Vec::new());
        while !rest.is_empty() {
            let (end, origin) = match self.first_copy(site, rest.clone(), sources, wanted) {
                Ok((source, batches, state)) => {
                    let end = batches.last().map_or(rest.end, Batch::next_offset);
                    let records: i64 = batches.iter().map(|batch| i64::from(batch.records_count())).sum();
                    bytes += batches.iter().map(|batch| batch.size() as u64).sum::<u64>();
                    splices.push(Splice {
                        offsets: rest.start..end,
                        source: state,
                        is_complete: records == end.0 - rest.start.0,
                        has_same_size: false,
                    });
                    (end, Origin::Copy(source, state, wanted))
                }
                Err(refusals) => {
                    if self.may_truncate(rest.start, &refusals) {
                        plan.truncate_from.get_or_insert(hole.offsets.start);
                    }
                    let may_hold_markers = hole.may_hold_markers;
                    (
                        note_refusals(plan, &refusals).min(rest.end),
                        Origin::Lost { may_hold_markers },
                    )
                }
            };
            match plan.pieces[first..].last_mut() {
                Some((offsets, last)) if *last == origin => offsets.end = end,
                _ => plan.pieces.push((rest.start..end, origin)),
            }
            rest.start = end;
        }
        let has_same_size = hole.size() == Some(bytes);
        splices
            .iter_mut()
            .for_each(|splice| splice.has_same_size = has_same_size);
        let may_be_compacted = self.is_compacted || self.compaction.recopy_offset > Offset(0);
        if !has_same_size && (may_be_compacted || hole.size().is_some_and(|size| size < bytes)) {
            for (_, origin) in &mut plan.pieces[first..] {
                if let Origin::Copy(_, _, wanted) = origin {
                    *wanted = Wanted::WithoutAborted;
                }
            }
        }
        splices
    }

    fn first_copy(
        &self,
        site: &mut impl Site,
        offsets: Range<Offset>,
        sources: &[Source],
        wanted: Wanted,
    ) -> Result<(Source, Vec<Batch>, CompactionState), Refusals> {
        let mut refusals = Vec::new();
        for &source in sources {
            match self.fetch(site, source, offsets.clone(), wanted) {
                Copied::Batches(batches, state) => return Ok((source, batches, state)),
                refusal => refusals.push((source, refusal)),
            }
        }
        Err(refusals)
    }

    fn may_truncate(&self, offset: Offset, refusals: &Refusals) -> bool {
        let reply = |node: NodeId| Some(&refusals.iter().find(|(source, _)| *source == Source::Replica(node))?.1);
        match &self.fallback {
            Fallback::Never => false,
            Fallback::Follow(leader) => matches!(
                reply(*leader),
                Some(Copied::Absent | Copied::Deleted { .. } | Copied::Unsupported)
            ),
            Fallback::Uncommitted(high_watermark, eligible) => {
                let lacks = |&node: &NodeId| reply(node) == Some(&Copied::Absent);
                offset >= *high_watermark && !eligible.is_empty() && eligible.iter().all(lacks)
            }
        }
    }
}

type Refusals = Vec<(Source, Copied)>;

/// Returns the next offset that a source may have.
fn note_refusals(plan: &mut Plan, refusals: &Refusals) -> Offset {
    let mut next = Offset(i64::MAX);
    plan.obstruct(Obstacle::NoCopy);
    for (source, refusal) in refusals {
        match refusal {
            Copied::Damaged { until } | Copied::Deleted { until } => next = next.min(*until),
            Copied::Absent => {}
            Copied::Unsupported => plan.obstruct(Obstacle::Unsupported(*source)),
            _ => plan.obstruct(Obstacle::Unavailable(*source)),
        }
    }
    next
}
