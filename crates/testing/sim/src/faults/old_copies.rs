//! A broker restarts from a volume snapshot, with an older version of one partition's folder, or without that folder.
//! The other brokers either keep running, or go down too and return later.

use std::io;
use std::path::Path;

use klamm_invariants::core_orderings;
use klamm_log::disk::{read_small, remove_dir_all, write_atomically};
use klamm_log::{Disk, SimDisk};

use crate::broker::{DiskState, End, Files, VolumeSnapshot};
use crate::plan::Fault;
use crate::rng::Rng;
use crate::world::World;

impl World {
    /// Costs one copy, like a lost disk.
    pub(super) fn roll_back(&mut self, victim: usize, fault: &Fault, rng: &mut Rng) {
        if self.disk_losses >= self.plan.setup.disk_losses_max || self.brokers[victim].disk_state != DiskState::Whole {
            return;
        }
        let Some(snapshot) = self.brokers[victim].snapshot.take() else {
            return self.take_snapshots();
        };
        self.disk_losses += 1;
        self.counts.disk_faults += 1;
        if rng.per_mille(700) {
            for other in (0..self.brokers.len()).filter(|&other| other != victim) {
                self.crash_for_a_while(other, End::Killed, rng.between(fault.lasts, 3 * fault.lasts));
            }
        }
        self.crash_for_a_while(victim, End::Killed, fault.lasts);
        self.brokers[victim].was_rolled_back = true;
        let partition = self.partition_of(fault);
        match rng.below(4) {
            0 => self.replace_folder(victim, partition, None),
            1 => self.replace_folder(victim, partition, Some(&snapshot.disk)),
            _ => self.restore_snapshot(victim, snapshot),
        }
    }

    fn take_snapshots(&mut self) {
        for broker in self.brokers.iter_mut().filter(|broker| broker.process.is_some()) {
            let drive = &broker.drives[0];
            let disk = SimDisk::from_state(drive.disk.state());
            disk.take_faults();
            broker.snapshot = Some(VolumeSnapshot {
                disk,
                stored_epoch: drive.stored_epoch,
            });
        }
    }

    fn restore_snapshot(&mut self, victim: usize, snapshot: VolumeSnapshot) {
        self.say_of(victim, format_args!("gets an old copy of its disk"));
        self.counts.old_disks += 1;
        let broker = &mut self.brokers[victim];
        broker.drives[0].disk = snapshot.disk;
        broker.drives[0].stored_epoch = snapshot.stored_epoch;
        broker.clean_stop = false;
        broker.files.values_mut().for_each(forget_content);
    }

    fn replace_folder(&mut self, victim: usize, partition: usize, source: Option<&SimDisk>) {
        let folder = Path::new("/").join(&*self.controller.partition(partition).named().name);
        let broker = &mut self.brokers[victim];
        broker.take_faults();
        let disk = &broker.drives[0].disk;
        // The incarnations of the scratch topic share their folder's name.
        if partition >= self.plan.setup.all_partitions() || !disk.has_dir(&folder) {
            return;
        }
        let replaced = copy_folder(disk, &folder, source);
        let files = broker.files.entry(partition).or_default();
        forget_content(files);
        // A log that ends below its recovery point is rightly reported as damaged.
        files.was_damaged = source.is_some();
        self.counts.old_folders += u64::from(source.is_some());
        self.counts.lost_folders += u64::from(source.is_none());
        self.say_of(
            victim,
            format_args!("loses {}; old copy: {}", folder.display(), source.is_some()),
        );
        self.hold(replaced.map_err(core_orderings));
    }
}

fn forget_content(files: &mut Files) {
    *files = Files {
        end_before_loss: files.end_before_loss.max(files.written),
        end_before_release: files.end_before_release,
        rename_failed: files.rename_failed,
        ..Files::default()
    };
}

/// Without a source, the folder is only removed.
fn copy_folder(disk: &SimDisk, folder: &Path, source: Option<&SimDisk>) -> io::Result<()> {
    remove_dir_all(disk, folder, &mut || ())?;
    if let Some(source) = source {
        disk.create_dir(folder)?;
        for entry in source.list(folder)? {
            let path = folder.join(entry.name);
            write_atomically(disk, &path, &read_small(source, &path)?.unwrap_or_default())?;
        }
    }
    disk.sync_dir(Path::new("/"))
}
