//! The end of a run: all faults end, and everything must become healthy within a time limit.

use std::time::Duration;

use klamm_invariants::{Broken, Invariant, core_orderings, progress};
use klamm_log::Log;
use klamm_metadata::config::HISTORY_TOPIC;
use klamm_replication::Role;
use klamm_types::{Offset, PartitionId};

use super::{SimEvent, World};
use crate::broker::read_batches;
use crate::clients::Producer;
use crate::plan::{MS, Time};

/// The limit for healing. Simulated time costs nothing, so a run that needs longer is stuck.
const HEALING_TIME_MAX: Time = 10_000 * MS;
/// A long backlog takes longer to read through a tiny tier cache, or in key order. The limit grows to this time while
/// such reads go on.
const READING_TIME_MAX: Time = 60_000 * MS;
const READ_PAUSE_MAX: Time = 2_000 * MS;

/// How many bytes of the logs are compared at a time.
const COMPARED_BYTES: usize = 4_000;

impl World {
    /// Ends all faults.
    pub fn heal(&mut self) {
        self.say(
            format_args!("world"),
            format_args!("-------- all faults have ended --------"),
        );
        self.healed_at = Some(self.now);
        self.cut_links.clear();
        self.storm_until = 0;
        self.network.hurry();
        self.slow_until.fill(0);
        self.held_until.fill(0);
        self.held_up.fill((0, 0));
        self.controller.loses_next = false;
        (self.tiers.store.down_until, self.tiers.store.hangs_until) = (0, 0);
        for member in &mut self.members {
            member.paused_until = self.now.min(member.paused_until);
        }
        for broker in 0..self.brokers.len() {
            self.brokers[broker].take_faults();
            self.repair_drive(broker);
            self.brokers[broker].is_full = false;
            self.brokers[broker].unreachable_until = 0;
            self.use_disk_again(broker);
            self.replace_disk(broker);
            self.write_ends(broker);
            self.resume(broker);
            if self.brokers[broker].process.is_none() {
                let life = self.brokers[broker].life;
                self.after(10 * MS, SimEvent::Start { broker, life });
            }
        }
    }

    /// Ends the run once everything is healthy, or once the time limit has passed.
    pub fn look_around(&mut self) {
        let Some(healed_at) = self.healed_at else {
            return;
        };
        if self.now < healed_at + 400 * MS {
            return self.settle_settings();
        }
        self.settle_settings();
        let last_read = self.last_tiered_read().max(self.last_share_delivery());
        let reading = (last_read + READ_PAUSE_MAX).saturating_sub(healed_at);
        let limit = reading.clamp(HEALING_TIME_MAX, READING_TIME_MAX);
        match self.what_is_missing() {
            None => {
                for partition in 0..self.ledgers.len() {
                    let agree = self
                        .logs_agree(partition)
                        .and_then(|()| self.check_tier(partition))
                        .and_then(|()| self.check_set_aside(partition));
                    self.hold(agree.map_err(|broken| broken.at(format!("partition {partition}"))));
                    let aborted = self.aborted_agree(partition);
                    self.hold(aborted);
                }
                self.say(format_args!("world"), format_args!("the cluster has recovered"));
                self.done = true;
            }
            Some(missing) if self.now > healed_at + limit => {
                self.hold(Err(progress(Duration::from_micros(limit), missing)));
            }
            Some(_) => {}
        }
    }

    /// Checks that all logs have the same content, from the highest log start on.
    fn logs_agree(&self, partition: usize) -> Result<(), Broken> {
        // A flipped bit may not have been found yet if nothing has read it since.
        let whole = self.brokers.iter().filter(|broker| !broker.has_flipped_bits());
        let logs = whole.filter_map(|broker| Some(&broker.process.as_ref()?.hosted.get(&partition)?.log));
        let logs: Vec<&Log> = logs.collect();
        if self.ledgers[partition].is_compacted() {
            return logs.into_iter().try_for_each(|log| self.records_agree(partition, log));
        }
        let mut next = logs.iter().map(|log| log.log_start_offset()).max().unwrap_or_default();
        while let Some((first, others)) = logs.split_first() {
            let end = first.log_end_offset();
            let read = |log: &Log| {
                read_batches(log, next, COMPARED_BYTES, end)
                    .map_err(|problem| core_orderings(format!("reading the logs from {next} to {end}: {problem}")))
            };
            let expected = read(first)?;
            let others: Vec<_> = others.iter().map(|other| read(other)).collect::<Result<_, _>>()?;
            // A read ends with its segment, and segments may end at different offsets in each log.
            let common = others.iter().map(Vec::len).fold(expected.len(), usize::min);
            if others.iter().any(|found| found[..common] != expected[..common]) {
                return Err(Broken {
                    invariant: Invariant::LogMatching,
                    what: format!("the logs differ from {next} on"),
                });
            }
            let Some(last) = expected[..common].last() else {
                break;
            };
            next = last.next_offset();
        }
        Ok(())
    }

    /// Checks that a log which is compacted in its own time can be read to its end, and lacks only what it may lack.
    fn records_agree(&self, partition: usize, log: &Log) -> Result<(), Broken> {
        self.check_deletions(partition, log)?;
        let (ledger, now) = (&self.ledgers[partition], self.true_wall());
        let end = log.log_end_offset();
        let mut next = log.log_start_offset();
        let aborted = log.aborted(next).run(end);
        let aborted = aborted.map_err(|problem| core_orderings(format!("reading aborted transactions: {problem}")))?;
        while next < end {
            let batches = read_batches(log, next, COMPARED_BYTES, end)
                .map_err(|problem| core_orderings(format!("reading a log from {next} to {end}: {problem}")))?;
            if batches.is_empty() {
                return Err(core_orderings(format!("a log has no batches from {next} to {end}")));
            }
            for batch in &batches {
                // After a permitted loss the ledger knows other records than the logs.
                if !self.has_lost_by_permission(partition) {
                    ledger.read(batch, now)?;
                    ledger.read_committed(batch, &aborted)?;
                }
                next = batch.next_offset();
            }
        }
        Ok(())
    }

    fn what_is_missing(&self) -> Option<String> {
        let missing = (0..self.ledgers.len()).find_map(|partition| {
            let missing = self.what_a_partition_lacks(partition)?;
            Some(format!("partition {partition}: {missing}"))
        });
        missing
            .or_else(|| self.what_the_mirror_lacks())
            .or_else(|| self.who_waits())
            .or_else(|| self.what_groups_lack())
            .or_else(|| self.what_the_share_group_lacks())
            .or_else(|| self.what_transactions_lack())
            .or_else(|| {
                Some(format!(
                    "a plan does not finish: {:?}",
                    self.controller.image().active_plan()?
                ))
            })
            .or_else(|| self.find_separated_history())
            .or_else(|| (0..self.ledgers.len()).find_map(|partition| self.what_the_tier_lacks(partition)))
            .or_else(|| self.find_unfinished_directory_move())
            .or_else(|| (0..self.ledgers.len()).find_map(|partition| self.find_misplaced_log(partition)))
    }

    /// A coordinator can write the history of its groups only if it also leads that partition.
    fn find_separated_history(&self) -> Option<String> {
        let offsets = self.controller.state(self.controller.offsets_partition())?;
        let history = self
            .controller
            .image()
            .topic_by_name(HISTORY_TOPIC)?
            .partition(PartitionId(0))?;
        ((&offsets.replicas, offsets.leader) != (&history.replicas, history.leader))
            .then(|| format!("the offsets are on {offsets:?}, but the group history is on {history:?}"))
    }

    fn what_a_partition_lacks(&self, partition: usize) -> Option<String> {
        let Some(state) = self.controller.state(partition) else {
            let mut processes = self.brokers.iter().filter_map(|broker| broker.process.as_ref());
            let is_hosted = processes.any(|process| process.hosted.contains_key(&partition));
            return is_hosted.then(|| "the topic is deleted, but a broker still hosts it".to_owned());
        };
        if state.is_moving() {
            return Some(format!("the move does not finish: {state:?}"));
        }
        if state.isr.len() < state.replicas.len() {
            return Some(format!(
                "the ISR is {:?}, leader {:?}, elr {:?}",
                state.isr, state.leader, state.elr
            ));
        }
        let mut ends = Vec::new();
        for broker in self
            .brokers
            .iter()
            .filter(|broker| state.replicas.contains(&broker.node))
        {
            let process = broker.process.as_ref();
            let Some(replica) = process.and_then(|process| process.replica(partition)) else {
                return Some(format!(
                    "broker {} is down, or does not host the partition",
                    broker.node
                ));
            };
            if matches!(replica.role(), Role::None | Role::Stopped) {
                return Some(format!("broker {} has no role", broker.node));
            }
            ends.push((replica.log_end(), Offset::from(replica.high_watermark())));
        }
        let committed = self.final_end(partition)?;
        let differs = |&(end, high_watermark): &(Offset, Offset)| end != committed || high_watermark != committed;
        ends.iter()
            .any(differs)
            .then(|| format!("log ends and high watermarks {ends:?}, committed {committed}"))
    }

    /// The log end offset that a partition must have after healing.
    fn final_end(&self, partition: usize) -> Option<Offset> {
        if !self.has_lost_by_permission(partition) {
            return Some(self.ledgers[partition].committed_end());
        }
        let processes = self.brokers.iter().filter_map(|broker| broker.process.as_ref());
        let mut replicas = processes.filter_map(|process| process.replica(partition));
        replicas.next().map(klamm_replication::Replica::log_end)
    }

    fn who_waits(&self) -> Option<String> {
        let waits =
            |producer: &Producer| !producer.flights.is_empty() && !self.controller.is_deleted(producer.partition);
        if let Some(client) = self.producers.iter().position(waits) {
            let count = self.producers[client].flights.len();
            return Some(format!("producer {client} has unacknowledged batches: {count}"));
        }
        self.readers.iter().enumerate().find_map(|(number, reader)| {
            let end = self.final_end(reader.partition)?;
            (reader.position != end).then(|| format!("reader {number} is at {}, committed {end}", reader.position))
        })
    }
}
