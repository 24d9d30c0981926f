//! Disk faults, and the deletion of old records.

use std::path::Path;
use std::time::Duration;

use klamm_log::Disk;
use klamm_log::disk::read_small;
use klamm_log::disk::sim::{Effect, Fault, Operation};
use klamm_record::BatchHeader;
use klamm_replication::event::DeleteRecords;
use klamm_replication::{Event, Role};
use klamm_types::Offset;

use super::files::store_recovery_point;
use crate::broker::ReplicaId;
use crate::broker::{Asked, DiskState, End, Here};
use crate::plan::{MS, Time};
use crate::rng::Rng;
use crate::world::{SimEvent, World};

/// Files that a log rebuilds if they are missing.
const CACHES: [&str; 4] = [".index", ".timeindex", ".snapshot", "leader-epoch-checkpoint"];

impl World {
    /// From some operation on, the disk returns errors. The replicas must stop, and the disk is replaced later.
    pub(super) fn break_disk(&mut self, victim: usize, lasts: Time, rng: &mut Rng) {
        let running = self.brokers[victim].process.is_some();
        if self.disk_losses >= self.plan.setup.disk_losses_max || !running {
            return;
        }
        self.disk_losses += 1;
        self.counts.disk_faults += 1;
        let (operation, effect) = match rng.below(3) {
            0 => (Operation::SyncData, Effect::Io),
            1 => (Operation::Write, Effect::Io),
            _ => {
                let keep = rng.below(300) as usize;
                (Operation::Write, Effect::Torn { keep })
            }
        };
        // Either one operation fails and all later ones succeed, or all of them fail.
        let times = if rng.per_mille(400) { 1 } else { u64::MAX };
        self.brokers[victim].drives[0].disk.inject(Fault {
            operation: Some(operation),
            path_contains: String::new(),
            skip: rng.below(10),
            times,
            effect,
        });
        self.brokers[victim].disk_state = DiskState::Broken;
        self.after(lasts, SimEvent::DiskReplaced { broker: victim });
    }

    /// Replaces a broken disk by an empty one while the process is down.
    pub fn replace_disk(&mut self, broker: usize) {
        if self.brokers[broker].disk_state == DiskState::Broken {
            self.end_process(broker, End::Killed);
            let random = self.random();
            self.note_indispensable(broker, 0..self.ledgers.len());
            self.brokers[broker].replace_disks(random);
            self.brokers[broker].has_new_disk = true;
            self.say_of(broker, format_args!("gets an empty disk"));
            self.start_after(broker, 20 * MS);
        }
    }

    /// One flush fails. The process is restarted on the same disk, flushes what it finds there, and counts as intact.
    /// Then the machine loses power: the data of the failed flush must have been written by then.
    ///
    /// The controller treats a failed disk as lost, and so does the count of lost copies here.
    pub(super) fn fail_sync(&mut self, victim: usize, lasts: Time, rng: &mut Rng) {
        let has_none_to_spare = self.disk_losses >= self.plan.setup.disk_losses_max;
        let broker = &mut self.brokers[victim];
        if has_none_to_spare || broker.process.is_none() || broker.disk_state != DiskState::Whole {
            return;
        }
        self.disk_losses += 1;
        self.counts.disk_faults += 1;
        broker.disk_state = DiskState::FailsOnce;
        broker.drives[0].disk.inject(Fault {
            skip: rng.below(2),
            ..Fault::next(Operation::SyncData, ".log", Effect::Io)
        });
        self.after(lasts, SimEvent::DiskUsedAgain { broker: victim });
        let dies = lasts + rng.between(50 * MS, 250 * MS);
        self.after(dies, SimEvent::MachineDies { broker: victim });
    }

    /// The next run of the process uses the disk that has failed a flush.
    pub fn use_disk_again(&mut self, broker: usize) {
        let known = &mut self.brokers[broker];
        if known.disk_state == DiskState::FailsOnce {
            known.disk_state = DiskState::Whole;
            known.take_faults();
            if known.process.is_some() {
                self.crash_for_a_while(broker, End::Killed, 20 * MS);
            }
        }
    }

    pub fn machine_dies(&mut self, broker: usize) {
        let node = self.brokers[broker].node;
        let counts = |partition| {
            self.controller
                .state(partition)
                .is_some_and(|state| state.isr.contains(&node))
        };
        let hosted = self.brokers[broker].process.is_some();
        if hosted && self.assigned_to(broker).all(counts) {
            // The disk holds everything again, so it doesn't count as lost.
            self.disk_losses -= 1;
        }
        if self.healed_at.is_none() && self.brokers[broker].process.is_some() {
            let down = self.rng.delay(30 * MS, 500 * MS);
            self.power_cut(broker, down);
        }
    }

    /// The disk counts as full: records from producers and leaders are refused. Or the next write finds no space, and
    /// then they are refused.
    pub(super) fn fill_disk(&mut self, victim: usize, lasts: Time, rng: &mut Rng) {
        self.counts.disk_faults += 1;
        self.brokers[victim].full_until = self.now + lasts;
        if rng.per_mille(700) {
            let (skip, keep) = (rng.below(3), rng.below(300) as usize);
            for drive in self.brokers[victim].working_drives() {
                drive.disk.inject(Fault {
                    skip,
                    ..Fault::next(Operation::Write, ".log", Effect::Full { keep })
                });
            }
        } else {
            self.run_out_of_room(victim);
        }
    }

    /// From now on nothing is appended until there is space again.
    pub fn run_out_of_room(&mut self, broker: usize) {
        self.brokers[broker].is_full = true;
        if self.brokers[broker].disk_state == DiskState::Whole {
            // The disk reserve is large enough for the writes in progress.
            self.brokers[broker].take_faults();
        }
        let until = self.brokers[broker].full_until.max(self.now + MS);
        self.say_of(broker, format_args!("has a full disk until {} ms", until / MS));
        self.after(until - self.now, SimEvent::RoomAgain { broker });
    }

    /// A process dies, and its next run finds no indexes and snapshots, or only some of them.
    pub(super) fn lose_caches(&mut self, victim: usize, down: Time, rng: &mut Rng) {
        if self.brokers[victim].disk_state != DiskState::Whole {
            return;
        }
        self.counts.disk_faults += 1;
        self.crash_for_a_while(victim, End::Killed, down);
        for partition in self.assigned_to(victim) {
            let drive = self.brokers[victim].assigned_drive(&self.controller, partition);
            let disk = &self.brokers[victim].drives[drive.unwrap_or(0)].disk;
            let directory = Path::new("/").join(&*self.controller.partition(partition).named().name);
            let entries = disk.list(&directory).unwrap_or_default();
            // The snapshot at the first segment describes deleted records, so it cannot be rebuilt.
            let first = entries.iter().filter_map(|entry| entry.name.strip_suffix(".log")).min();
            let kept = first.map(|base| format!("{base}.snapshot"));
            for entry in &entries {
                let is_cache = CACHES.iter().any(|cache| entry.name.ends_with(cache));
                if is_cache && rng.per_mille(600) && Some(&entry.name) != kept.as_ref() {
                    // If an earlier injected fault strikes here, the file stays.
                    let _ = disk.remove_file(&directory.join(&entry.name));
                }
            }
        }
    }

    /// Flips a bit in a replica's log, below its recovery point. This costs one copy, like a lost disk.
    ///
    /// Not simulated, since nothing could detect it: damage above the recovery point, which looks like a torn write, and
    /// damage to the leader epoch of a batch at the edge of an epoch or a segment, which looks like an election.
    pub(super) fn flip_bit(&mut self, victim: usize, rng: &mut Rng) {
        let Some(partition) = self.expendable_replica(victim, rng) else {
            return;
        };
        let Some(own) = self.brokers[victim]
            .process
            .as_ref()
            .map(|process| &process.hosted[&partition])
        else {
            return;
        };
        let (disk, end) = (
            self.brokers[victim].drives[own.drive].disk.clone(),
            own.log.flushed_offset(),
        );
        let directory = &Path::new("/").join(&*own.named.name);
        let names = disk.list(directory).into_iter().flatten().map(|entry| entry.name);
        let logs: Vec<String> = names.filter(|name| name.ends_with(".log")).collect();
        if logs.is_empty() {
            return;
        }
        let path = directory.join(&logs[rng.below(logs.len() as u64) as usize]);
        let Ok(Some(bytes)) = read_small(&disk, &path) else {
            return;
        };
        let wanted = rng.below(bytes.len() as u64) as usize;
        let Some((start, is_inner)) = batch_at(&bytes, wanted, self.ledgers[partition].committed_end().min(end)) else {
            return;
        };
        let position = if rng.per_mille(500) {
            start + rng.below(UNCHECKED_BYTES as u64) as usize
        } else {
            wanted
        };
        // Up to four bytes change, and bytes 12 to 15 are the epoch.
        if !is_inner && (9..16).contains(&(position - start)) {
            return;
        }
        if !store_recovery_point(own) {
            return;
        }
        let done = if rng.per_mille(700) {
            disk.flip_bit(&path, position as u64, rng.below(8) as u8)
        } else {
            disk.zero(&path, position as u64, 1 + rng.below(4) as usize)
        };
        if done {
            self.counts.damaged_leaders += u64::from(matches!(own.replica.role(), Role::Leader { .. }));
            self.counts.damaged_headers += u64::from(position < start + UNCHECKED_BYTES);
            self.note_damage(ReplicaId {
                broker: victim,
                partition,
            });
            self.say(
                format_args!("broker {}/{partition}", victim + 1),
                format_args!("damage in {} at byte {start}+{}", path.display(), position - start),
            );
        }
    }

    /// The running broker that considers itself the leader of a partition.
    pub fn acting_leader(&self, partition: usize) -> Option<usize> {
        self.brokers.iter().position(|broker| {
            let process = broker.process.as_ref();
            let role = process
                .and_then(|process| process.replica(partition))
                .map(klamm_replication::Replica::role);
            broker.acts() && matches!(role, Some(Role::Leader { .. }))
        })
    }

    pub(super) fn delete_at(&mut self, here: &mut Here<'_>, rng: &mut Rng) {
        let ledger = &self.ledgers[here.partition];
        // The operator deletes old records, but none that a producer may still resend.
        let of_it = self
            .producers
            .iter()
            .filter(|producer| producer.partition == here.partition);
        let waiting = of_it.filter_map(|producer| producer.oldest_waiting());
        let repeated = waiting
            .filter_map(|(producer, sequence)| ledger.place_of(producer, sequence))
            .chain(self.transactions.observer.first_open(here.partition))
            .min();
        let high_watermark = Offset::from(here.own.replica.high_watermark());
        let end = repeated.map_or(high_watermark, |offset| offset.min(high_watermark)).0;
        let start = here.own.log_start().0;
        let to = Offset(rng.between(start as u64, end.max(start) as u64) as i64);
        self.counts.deletions += u64::from(to > Offset(start));
        self.ledgers[here.partition].front.may_delete(to);
        self.say(
            format_args!("{}", here.replica_id()),
            format_args!("is asked to delete the records below {to}"),
        );
        let request = here.own.new_request(Asked::Deletion);
        let deletion = DeleteRecords {
            request,
            before: Some(to),
            timeout: Duration::from_secs(10),
        };
        self.feed(here, Event::DeleteRecords(deletion));
        self.retain(here);
    }
}

/// A batch's checksum does not cover its offset, length, leader epoch and version.
const UNCHECKED_BYTES: usize = 17;

/// The start of the batch at the position `wanted`, if that batch lies below `bound`, and whether both of its neighbours
/// there have its leader epoch.
fn batch_at(bytes: &[u8], wanted: usize, bound: Offset) -> Option<(usize, bool)> {
    let header_at = |start| {
        BatchHeader::parse(bytes.get(start..)?)
            .ok()
            .filter(|header| header.next_offset() <= bound)
    };
    let (mut start, mut previous) = (0, None);
    loop {
        let header = header_at(start)?;
        let (end, epoch) = (start + header.size(), Some(header.partition_leader_epoch));
        if wanted < end {
            let next = header_at(end).map(|next| next.partition_leader_epoch);
            return Some((start, previous == epoch && next == epoch));
        }
        (start, previous) = (end, epoch);
    }
}
