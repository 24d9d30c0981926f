//! Damages one file of a replica, under a running broker or just before a restart. The copy counts as lost until a scrub
//! has found it whole again.

use std::path::Path;

use klamm_log::disk::{read_small, write_atomically};
use klamm_log::{Disk, OpenMode, SEGMENT_LIST_FILE, SimDisk};
use klamm_partition::CheckpointOffsets;
use klamm_types::Offset;

use crate::broker::{End, Hosted, ReplicaId};
use crate::plan::Fault;
use crate::rng::Rng;
use crate::world::World;

/// The endings of the files that may be hit. The likelier ones are listed twice.
const KINDS: [&str; 12] = [
    ".log",
    ".log",
    ".log",
    ".txnindex",
    ".txnindex",
    ".index",
    ".timeindex",
    ".snapshot",
    "-checkpoint",
    "-offset",
    "-epochs",
    SEGMENT_LIST_FILE,
];

#[derive(Clone, Copy, Debug)]
enum Harm {
    Flip,
    Zero,
    Shorten,
    Delete,
    BadSector,
    OlderVersion,
}

const HARMS: [Harm; 7] = [
    Harm::Flip,
    Harm::Zero,
    Harm::Shorten,
    Harm::Delete,
    Harm::Delete,
    Harm::BadSector,
    Harm::OlderVersion,
];

impl World {
    /// A partition whose copy on this broker the cluster can do without.
    pub(super) fn expendable_replica(&mut self, victim: usize, rng: &mut Rng) -> Option<usize> {
        let lost = (0..self.ledgers.len()).any(|partition| self.checks().is_loss_pending(partition));
        if self.disk_losses >= self.plan.setup.disk_losses_max || lost || !self.brokers[victim].acts() {
            return None;
        }
        let process = self.brokers[victim]
            .process
            .as_ref()
            .filter(|process| !process.hosted.is_empty())?;
        let (&partition, own) = process
            .hosted
            .iter()
            .nth(rng.below(process.hosted.len() as u64) as usize)?;
        let is_current = self.ledgers[partition].knows(own.log_epoch);
        (is_current && own.log.failure().is_none() && !process.host.waiting.contains_key(&partition))
            .then_some(partition)
    }

    pub(super) fn note_damage(&mut self, id: ReplicaId) {
        let files = self.files(id);
        (files.was_damaged, files.awaits_scrub) = (true, true);
        self.disk_losses += 1;
        self.counts.disk_faults += 1;
    }

    pub(super) fn damage_file(&mut self, victim: usize, fault: &Fault, rng: &mut Rng) {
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
        let disk = self.brokers[victim].drives[own.drive].disk.clone();
        let directory = Path::new("/").join(&*own.named.name);
        let names = settled_files(&disk, &directory, own, self.ledgers[partition].committed_end());
        let mut kinds = KINDS.to_vec();
        kinds.retain(|kind| names.iter().any(|name| name.ends_with(kind)));
        if kinds.is_empty() || !store_recovery_point(own) {
            return;
        }
        let kind = kinds[rng.below(kinds.len() as u64) as usize];
        let of_kind: Vec<&String> = names.iter().filter(|name| name.ends_with(kind)).collect();
        let name = of_kind[if rng.per_mille(400) {
            0
        } else {
            rng.below(of_kind.len() as u64) as usize
        }];
        let (id, harm) = (
            ReplicaId {
                broker: victim,
                partition,
            },
            HARMS[rng.below(HARMS.len() as u64) as usize],
        );
        let older = self.files(id).older_versions.remove(name);
        for name in disk.list(&directory).into_iter().flatten().map(|entry| entry.name) {
            if let Ok(Some(bytes)) = read_small(&disk, &directory.join(&name)) {
                self.files(id).older_versions.insert(name, bytes);
            }
        }
        let path = directory.join(name);
        if self.brokers[victim].without_faults(|| inflict(&disk, &path, harm, older, rng)) != Some(true) {
            return;
        }
        self.note_damage(id);
        self.counts.damaged_files += 1;
        self.say(
            format_args!("{id}"),
            format_args!("damage in {}: {harm:?}", path.display()),
        );
        if rng.per_mille(500) {
            self.crash_for_a_while(victim, End::Killed, fault.lasts);
        }
    }
}

/// The small files, and those of the closed segments whose records are flushed and committed.
fn settled_files(disk: &SimDisk, directory: &Path, own: &Hosted, committed: Offset) -> Vec<String> {
    let settled = committed
        .min(own.log.flushed_offset())
        .min(own.replica.high_watermark().into());
    let is_settled = |name: &String| match name.split_once('.').and_then(|(base, _)| base.parse::<i64>().ok()) {
        Some(base) => own
            .log
            .segment_boundary_from(Offset(base + 1))
            .is_some_and(|end| end < settled),
        None => true,
    };
    disk.list(directory)
        .into_iter()
        .flatten()
        .map(|entry| entry.name)
        .filter(is_settled)
        .collect()
}

fn inflict(disk: &SimDisk, path: &Path, harm: Harm, older: Option<Vec<u8>>, rng: &mut Rng) -> Option<bool> {
    let size = disk.file_size(path).filter(|&size| size > 0)?;
    let position = rng.below(size);
    Some(match harm {
        Harm::Flip => disk.flip_bit(path, position, rng.below(8) as u8),
        Harm::Zero => disk.zero(path, position, (size - position).min(512) as usize),
        Harm::BadSector => disk.make_unreadable(path, position),
        Harm::Shorten => {
            let file = disk.open(path, OpenMode::Write).ok()?;
            file.set_size(position).and_then(|()| file.sync_data()).is_ok()
        }
        Harm::Delete => disk.remove_file(path).is_ok() && disk.sync_dir(path.parent()?).is_ok(),
        Harm::OlderVersion => write_atomically(disk, path, &older?).is_ok(),
    })
}

/// Damage above the stored recovery point would look like an interrupted write.
pub(super) fn store_recovery_point(own: &Hosted) -> bool {
    let checkpoints = &own.data.checkpoints;
    let checkpoint = CheckpointOffsets {
        recovery_point: own.log.flushed_offset(),
        ..checkpoints.get(own.named.id).unwrap_or_default()
    };
    checkpoints.update(own.named.id, checkpoint);
    checkpoints.write().is_ok()
}
