//! A broker's disks. Each holds one data directory, and one of several may fail while the process runs on.

use std::path::Path;
use std::sync::Arc;

use klamm_log::{DiskError, SimDisk};
use klamm_partition::{DataDir, Flusher, SharedJournal};
use klamm_replication::effect::UnsubscribeFrom;
use klamm_types::{BrokerEpoch, DirectoryId};

use super::hosted::{Process, ReplicaId};
use super::{Broker, flushes};
use crate::metadata::report_failures;
use crate::plan::MS;
use crate::world::{Message, World};

/// One disk, which outlives the process.
#[derive(Debug)]
pub struct Drive {
    pub disk: SimDisk,
    pub directory: DirectoryId,
    pub stored_epoch: BrokerEpoch,
    /// Writes fail, and a start leaves the directory offline. A broker's only disk has a [`super::DiskState`] instead.
    pub has_failed: bool,
}

/// A copy of a running broker's only disk.
#[derive(Debug)]
pub struct VolumeSnapshot {
    pub disk: SimDisk,
    pub stored_epoch: BrokerEpoch,
}

/// A data directory that is online.
#[derive(Debug)]
pub struct Directory {
    pub data: Arc<DataDir>,
    pub journal: Arc<SharedJournal>,
    /// By data thread.
    pub flushers: Vec<Flusher>,
}

impl Drive {
    pub fn new(random: u128) -> Drive {
        Drive {
            disk: SimDisk::new(),
            directory: DirectoryId::from_u128(random | 1),
            stored_epoch: BrokerEpoch::NONE,
            has_failed: false,
        }
    }

    pub fn open(&self, threads: usize) -> Result<Directory, DiskError> {
        let journal = Arc::new(SharedJournal::new(flushes::LIMITS));
        Ok(Directory {
            data: Arc::new(DataDir::open(Arc::new(self.disk.clone()), Path::new("/"))?),
            flushers: (0..threads)
                .map(|thread| Flusher::new(Arc::clone(&journal), thread))
                .collect(),
            journal,
        })
    }
}

impl Broker {
    pub fn drive_of(&self, directory: DirectoryId) -> Option<usize> {
        self.drives.iter().position(|drive| drive.directory == directory)
    }

    pub fn working_drives(&self) -> impl Iterator<Item = &Drive> {
        self.drives.iter().filter(|drive| !drive.has_failed)
    }

    /// Removes the faults that have not struck yet.
    pub fn take_faults(&self) {
        for drive in self.working_drives() {
            drive.disk.take_faults();
        }
    }
}

impl World {
    /// The process notices that a disk has failed, and gives up the replicas there.
    pub(super) fn take_offline(&mut self, broker: usize, process: &mut Process, drive: usize) {
        self.say_of(broker, format_args!("takes disk {drive} offline"));
        let host = &mut process.host;
        host.directories.remove(&drive);
        host.found.retain(|&(place, _), _| place != drive);
        for id in host
            .roster
            .directory_failed(self.brokers[broker].drives[drive].directory)
        {
            host.throttles.forget(id);
        }
        let inside = process.hosted.iter().filter(|(_, own)| own.drive == drive);
        for partition in inside.map(|(&partition, _)| partition).collect::<Vec<_>>() {
            if let Some(mut here) = process.here(ReplicaId { broker, partition }) {
                self.leave_move(&mut here);
                if let Some((leader, subscription, leader_epoch)) = here.own.subscribed {
                    let from = UnsubscribeFrom {
                        leader,
                        subscription,
                        leader_epoch,
                    };
                    self.send_to_leader(&here, leader, Message::Unsubscribe(from));
                }
            }
            process.hosted.remove(&partition);
            self.resume_commands(ReplicaId { broker, partition }, process);
        }
        self.report_offline(broker, process);
    }

    /// Reports the offline directories and the replicas that were lost with them, until the image shows both.
    pub fn report_offline(&mut self, index: usize, process: &Process) {
        let (broker, host) = (&self.brokers[index], &process.host);
        let is_unreported = |&(number, drive): &(usize, &Drive)| {
            let known = broker.image.broker(broker.node);
            let known = known.and_then(|known| known.directory(drive.directory));
            !host.directories.contains_key(&number) && known.is_some_and(|known| !known.offline)
        };
        let failed = broker.drives.iter().enumerate().filter(is_unreported);
        let failed: Vec<DirectoryId> = failed.map(|(_, drive)| drive.directory).collect();
        let lost = host.roster.wrongly_trusted();
        if !failed.is_empty() || !lost.is_empty() {
            let request = report_failures(broker.node, host.broker_epoch, &lost, &failed);
            let delay = self.storage_rng.delay(600, 60 * MS);
            self.tell_controller(index, delay, request);
        }
    }
}
