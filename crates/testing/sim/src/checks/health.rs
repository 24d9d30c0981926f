//! The checks at the end of a run: what still keeps the cluster from being healthy, and whether its logs agree.

use std::collections::BTreeSet;

use klamm_invariants::{Broken, Invariant, core_orderings};
use klamm_log::Log;
use klamm_metadata::config::HISTORY_TOPIC;
use klamm_replication::Role;
use klamm_types::{Offset, PartitionId};

use super::Checks;
use crate::broker::read_batches;
use crate::clients::Producer;
use crate::metadata::TOPIC;

/// How many bytes of the logs are compared at a time.
const COMPARED_BYTES: usize = 4_000;

impl Checks<'_> {
    pub fn check_final_logs(&mut self) {
        for partition in 0..self.ledgers.len() {
            let agree = self
                .logs_agree(partition)
                .and_then(|()| self.check_tier(partition))
                .and_then(|()| self.check_set_aside(partition));
            self.hold(agree.map_err(|broken| broken.at(format!("partition {partition}"))));
            self.hold(self.aborted_agree(partition));
        }
    }

    /// Checks that all logs have the same content, from the highest log start on.
    fn logs_agree(&self, partition: usize) -> Result<(), Broken> {
        let logs = self
            .brokers
            .iter()
            .filter_map(|broker| Some(&broker.process.as_ref()?.hosted.get(&partition)?.log));
        let logs: Vec<&Log> = logs.collect();
        logs.iter().copied().try_for_each(crate::broker::check_intact)?;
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
                ledger.read(batch, now)?;
                ledger.read_committed(batch, &aborted)?;
                next = batch.next_offset();
            }
        }
        Ok(())
    }

    /// Checks that each replica knows the aborted transactions of its log. Compacted logs are compared record by record.
    ///
    /// # Errors
    /// Says which replica does not.
    pub fn aborted_agree(&self, partition: usize) -> Result<(), Broken> {
        let is_compacted = self.plan.setup.compacts(partition);
        if partition >= self.plan.setup.partitions || is_compacted || self.ledgers[partition].has_lost_mirrored {
            return Ok(());
        }
        for broker in self.brokers {
            let Some(own) = broker
                .process
                .as_ref()
                .and_then(|process| process.hosted.get(&partition))
            else {
                continue;
            };
            let (start, end) = (own.log.log_start_offset(), own.log.log_end_offset());
            let told = own.log.aborted(start).run(end);
            let told = told.map_err(|problem| core_orderings(format!("reading aborted transactions: {problem}")))?;
            let agree = self.transactions.observer.aborted(partition, start, &told);
            agree.map_err(|broken| broken.at(format!("broker {}/{partition}", broker.node)))?;
        }
        Ok(())
    }

    fn what_is_unrepaired(&self) -> Option<String> {
        self.brokers.iter().find_map(|broker| {
            let awaits_scrub = |partition| broker.files.get(partition).is_some_and(|files| files.awaits_scrub);
            let mut hosted = broker.process.as_ref()?.hosted.iter();
            let (partition, own) =
                hosted.find(|(partition, own)| awaits_scrub(*partition) || own.log.needs_repair())?;
            Some(format!(
                "broker {}/{partition} is not repaired: {:?}",
                broker.node,
                own.log.damaged_segments()
            ))
        })
    }

    pub fn what_is_missing(&self) -> Option<String> {
        let missing = (0..self.ledgers.len()).find_map(|partition| {
            let missing = self.what_a_partition_lacks(partition)?;
            Some(format!("partition {partition}: {missing}"))
        });
        missing
            .or_else(|| self.what_is_unrepaired())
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
        // A quorum recovery may order the replicas differently, but no election prefers the history's first replica.
        let places = [offsets, history].map(|state| (BTreeSet::from_iter(&state.replicas), state.leader));
        (places[0] != places[1])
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
        let image = self.controller.image();
        let topic = image.topic(self.controller.partition(partition).topic)?;
        let is_left_out = |node| image.is_left_out(state, image.effective_min_isr(topic, state), node);
        let has_sound_member = state.isr.iter().any(|&node| !image.is_demoted(node));
        if has_sound_member && state.leader.is_some_and(|leader| image.is_demoted(leader)) {
            return Some(format!("a demoted broker still leads: {state:?}"));
        }
        if state
            .replicas
            .iter()
            .any(|&node| state.isr.contains(&node) == is_left_out(node))
        {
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
        let committed = self.ledgers[partition].committed_end();
        let differs = |&(end, high_watermark): &(Offset, Offset)| end != committed || high_watermark != committed;
        ends.iter()
            .any(differs)
            .then(|| format!("log ends and high watermarks {ends:?}, committed {committed}"))
    }

    fn who_waits(&self) -> Option<String> {
        let waits =
            |producer: &Producer| !producer.flights.is_empty() && !self.controller.is_deleted(producer.partition);
        if let Some(client) = self.producers.iter().position(waits) {
            let count = self.producers[client].flights.len();
            return Some(format!("producer {client} has unacknowledged batches: {count}"));
        }
        self.readers.iter().enumerate().find_map(|(number, reader)| {
            let end = self.ledgers[reader.partition].committed_end();
            (reader.position != end).then(|| format!("reader {number} is at {}, committed {end}", reader.position))
        })
    }

    /// What transactions still have to do after healing.
    pub fn what_transactions_lack(&self) -> Option<String> {
        if (0..self.plan.setup.partitions).any(|partition| self.has_lost_seal(partition)) {
            return None;
        }
        self.transactions
            .what_is_unfinished()
            .or_else(|| (0..self.plan.setup.partitions).find_map(|partition| self.what_is_unstable(partition)))
    }

    /// Once all transactions have ended, readers of committed records reach the end of the log.
    fn what_is_unstable(&self, partition: usize) -> Option<String> {
        let ledger = &self.ledgers[partition];
        // A lost marker leaves its transaction open, as in Kafka.
        if ledger.has_lost_mirrored || self.transactions.observer.may_hang(partition) {
            return None;
        }
        let processes = self.brokers.iter().filter_map(|broker| broker.process.as_ref());
        let mut replicas = processes.filter_map(|process| process.replica(partition));
        replicas.find_map(|replica| {
            let (stable, end) = (replica.last_stable_offset(), replica.log_end());
            let text = format!("partition {partition} has a last stable offset of {stable}, but ends at {end}");
            (stable != end).then_some(text)
        })
    }

    pub fn what_the_mirror_lacks(&self) -> Option<String> {
        let topic = self.controller.image().mirrored_topic_by_name(TOPIC)?;
        (self.counts.promotions + self.counts.failovers == 0).then(|| format!("the mirror is not promoted: {topic:?}"))
    }

    /// Describes a move that has not ended.
    pub fn find_unfinished_directory_move(&self) -> Option<String> {
        let image = self.controller.image();
        image.directory_targets().find_map(|(id, node, target)| {
            let has_replica = image.partition(id.topic, id.partition)?.replicas.contains(&node);
            has_replica.then(|| format!("broker {node} does not move {id} to {target:?}"))
        })
    }
}
