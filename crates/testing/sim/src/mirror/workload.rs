//! What happens in the source cluster: writes, elections, compaction, retention, outages, and at most one accident.

use klamm_metadata::mirror::Phase;
use klamm_mirroring::copier::{Answer, Fetched, Query, QueryKind, SourceLeader};
use klamm_record::Batch;
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset, Timestamp, TopicId};

use super::link::Operator;
use super::{Mirror, first_source_topic};
use crate::plan::{MS, Time};
use crate::rng::Rng;
use crate::world::World;

/// The longest pause of producers that have not stopped. During a pause, the lag can drop to zero.
pub const LULL_MAX: Time = 30 * MS;

#[derive(Debug)]
pub struct Workload {
    lull_until: Time,
    /// The step at which the producers stop for good.
    stop_step: u64,
    /// Set when the producers have stopped: the time at which their open transactions end.
    transactions_end_at: Option<Time>,
    /// The accident and its step.
    accident: Option<(Accident, u64)>,
    is_rewritten: bool,
    unreachable_until: Time,
    epochs: Epochs,
}

/// Where the source shows its leader epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Epochs {
    Everywhere,
    /// Not in the metadata, and the same broker wins each election.
    InBatches,
    /// Each election moves the partition to another broker. Fetch responses lack the log start, too.
    Nowhere,
}

/// An event after which the mirror may fail.
#[derive(Clone, Copy, Debug)]
enum Accident {
    UncleanElection,
    Recreation,
}

impl Workload {
    pub fn draw(operator: &Operator, rng: &mut Rng) -> Workload {
        let stop_step = if operator.fails_over {
            u64::MAX
        } else {
            (operator.cutover_step + rng.below(800)).saturating_sub(200)
        };
        let epochs = match rng.below(5) {
            0 => Epochs::InBatches,
            1 => Epochs::Nowhere,
            _ => Epochs::Everywhere,
        };
        let accident = match rng.below(10) {
            // Without any epochs, only the copier can notice the election, so a promotion may be faster.
            0..3 if epochs == Epochs::Nowhere && !operator.fails_over => None,
            0..3 => Some(Accident::UncleanElection),
            3 => Some(Accident::Recreation),
            _ => None,
        };
        let step = if !operator.fails_over && rng.per_mille(400) {
            stop_step
        } else {
            rng.below(operator.cutover_step)
        };
        Workload {
            stop_step,
            transactions_end_at: None,
            accident: accident.map(|accident| (accident, step)),
            is_rewritten: false,
            lull_until: 0,
            unreachable_until: 0,
            epochs,
        }
    }

    /// Without epochs, the last copied record is the only evidence of a rewritten log.
    fn may_compact(&self) -> bool {
        self.epochs != Epochs::Nowhere || (self.accident.is_none() && !self.is_rewritten)
    }

    pub fn has_stopped(&self) -> bool {
        self.transactions_end_at.is_some()
    }
}

impl Mirror {
    /// The leader in the source's metadata, as it was this many elections ago.
    pub(super) fn source_leader(&self, partition: usize, behind: i32) -> SourceLeader {
        let epoch = LeaderEpoch((self.sources[partition].epoch.0 - behind).max(0));
        let (node, epoch) = match self.workload.epochs {
            Epochs::Everywhere => (NodeId(1), epoch),
            Epochs::InBatches => (NodeId(1), LeaderEpoch::NONE),
            Epochs::Nowhere => (NodeId(epoch.0), LeaderEpoch::NONE),
        };
        SourceLeader { node, epoch }
    }

    /// The source's response to a copier. Only Fetch identifies the topic by its id.
    pub(super) fn answer(&mut self, partition: usize, query: Query, asked_at: Timestamp) -> Answer {
        let (source, leader) = (&self.sources[partition], self.source_leader(partition, 0));
        let is_bare = self.workload.epochs == Epochs::Nowhere;
        match query.kind {
            _ if query.leader.node != leader.node => Answer::Refused(ErrorCode::NotLeaderOrFollower),
            _ if query.leader.epoch < leader.epoch => Answer::Refused(ErrorCode::FencedLeaderEpoch),
            _ if query.leader.epoch > leader.epoch => Answer::Refused(ErrorCode::UnknownLeaderEpoch),
            QueryKind::EpochEnd(epoch) => {
                let (epoch, end) = source.end_of_epoch(epoch).unwrap_or((LeaderEpoch::NONE, Offset(-1)));
                Answer::EpochEnd { epoch, end }
            }
            QueryKind::LogStart => Answer::LogStart(source.start),
            QueryKind::Fetch(_) if self.source_topic != first_source_topic() => {
                Answer::Refused(ErrorCode::UnknownTopicId)
            }
            QueryKind::Fetch(offset) if offset < source.start || offset > source.end => {
                Answer::Refused(ErrorCode::OffsetOutOfRange)
            }
            QueryKind::Fetch(offset) => {
                let room = self.rng.below(12) as usize;
                let served = |batch: &Batch| {
                    if is_bare {
                        batch.clone().assigned(batch.base_offset(), LeaderEpoch::NONE)
                    } else {
                        batch.clone()
                    }
                };
                Answer::Fetched(Fetched {
                    asked_at,
                    log_start: if is_bare { Offset(-1) } else { source.start },
                    high_watermark: source.end,
                    batches: source.read(offset).iter().take(room).map(served).collect(),
                    had_room: room > 0,
                })
            }
        }
    }
}

impl World {
    pub(super) fn reaches_source(&mut self) -> bool {
        self.now >= self.mirror.workload.unreachable_until && !self.is_lost_now()
    }

    pub(super) fn run_source(&mut self, phase: Phase) {
        let partition = self.mirror.rng.below(self.mirror.sources.len() as u64) as usize;
        self.write_at_source(partition, phase);
        if self.healed_at.is_none() {
            self.disturb_source(partition);
        }
        for (ledger, source) in self.ledgers.iter_mut().zip(&self.mirror.sources) {
            ledger.front.may_delete(source.start);
        }
    }

    /// The source's clock is a minute behind, so that its markers never equal local ones.
    fn source_wall(&self) -> Timestamp {
        Timestamp(self.true_wall().0 - 60_000)
    }

    /// No promotion could notice a producer that resumes after the last check, or an accident at that time. So both
    /// writes and accidents end for good.
    fn write_at_source(&mut self, partition: usize, phase: Phase) {
        let (wall, steps) = (self.source_wall(), self.counts.steps);
        let Mirror {
            sources, workload, rng, ..
        } = &mut self.mirror;
        if let Some(at) = workload.transactions_end_at {
            if self.now >= at {
                sources.iter_mut().for_each(|source| source.end_transactions(wall, rng));
            }
            return;
        }
        if self.now < workload.lull_until {
            return;
        }
        if rng.per_mille(if phase == Phase::Promoting { 300 } else { 30 }) {
            workload.lull_until = self.now + rng.below(LULL_MAX);
        }
        sources[partition].produce(wall, rng);
        if steps >= workload.stop_step || self.healed_at.is_some() {
            workload.transactions_end_at = Some(self.now + [0, 100 * MS][rng.below(2) as usize]);
        }
        if let Some((accident, _)) = workload.accident.take_if(|(_, step)| steps >= *step) {
            self.cause_accident(accident, partition, phase);
        }
    }

    fn cause_accident(&mut self, accident: Accident, partition: usize, phase: Phase) {
        self.counts.source_accidents += 1;
        self.say(format_args!("source {partition}"), format_args!("{accident:?}"));
        let wall = self.source_wall();
        let Mirror {
            source_topic,
            sources,
            watches,
            workload,
            rng,
            ..
        } = &mut self.mirror;
        watches[partition].may_fail = true;
        let source = &mut sources[partition];
        match accident {
            Accident::UncleanElection => {
                let end = source.end;
                workload.is_rewritten = true;
                source.elect_unclean(rng.between(1, 8) as usize);
                // With the same end offset as before, only the epochs reveal the election.
                if phase == Phase::Promoting || rng.per_mille(500) {
                    source.refill(end, wall, rng);
                }
            }
            Accident::Recreation => {
                workload.is_rewritten = true;
                *source_topic = TopicId::from_u128(2 << 100);
                for (source, watch) in sources.iter_mut().zip(watches) {
                    source.recreate();
                    watch.may_fail = true;
                }
            }
        }
    }

    /// Causes events that a mirror must survive.
    fn disturb_source(&mut self, partition: usize) {
        let (wall, first_open) = (self.true_wall(), self.transactions.observer.first_open(partition));
        let Mirror {
            sources,
            watches,
            workload,
            rng,
            ..
        } = &mut self.mirror;
        let source = &mut sources[partition];
        match rng.below(200) {
            0..12 => source.elect(),
            12..28 if workload.may_compact() && !self.plan.setup.tiering => source.compact(wall, rng),
            // Retention could delete the only evidence of a rewritten log, along with the differing records.
            28..36 if !workload.is_rewritten => {
                let copied = first_open.unwrap_or(self.ledgers[partition].committed_end());
                source.delete_records(Offset(copied.0 - rng.below(30) as i64));
            }
            36 => workload.unreachable_until = self.now + rng.between(10 * MS, 150 * MS),
            // Retention overtakes the copy, and may delete the beginning of an open transaction.
            37..40 if !workload.is_rewritten => source.delete_records(Offset(source.end.0 - rng.below(6) as i64)),
            40..42 if !workload.is_rewritten => {
                source.delete_records(self.ledgers[partition].committed_end());
                watches[partition].low_disk_below = source.start;
            }
            _ => return,
        }
        let (start, end, epoch) = (source.start, source.end, source.epoch);
        self.say(
            format_args!("source {partition}"),
            format_args!("has {start}..{end} in epoch {epoch}"),
        );
    }
}
