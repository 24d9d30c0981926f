//! Brokers with several disks, which copy a replica between them in one second.

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::*;
use klamm_types::{DirectoryId, NodeId};

use super::{GIB, World};

/// Disk 0 is the directory with which the broker has joined.
fn disk_id(broker: i32, number: usize) -> DirectoryId {
    let byte = u8::try_from(broker).unwrap() + 16 * u8::try_from(number).unwrap();
    DirectoryId::from_slice(&[byte; 16]).unwrap()
}

impl World {
    /// Restarts a broker with disks of these sizes, in GiB.
    pub fn mount(&mut self, broker: i32, capacities: &[u64]) {
        let stored_broker_epoch = self.image.broker(NodeId(broker)).unwrap().epoch.0;
        let directories = (0..capacities.len()).map(|number| DirectoryReport {
            directory_id: id_bytes(disk_id(broker, number).as_bytes()),
            stored_broker_epoch,
            path: format!("/disk{number}"),
            last_run: Some(LastRun::Clean.into()),
        });
        self.register_with(broker, directories.collect());
        self.revive(broker);
        self.disks.insert(broker, capacities.to_vec());
        self.capacities.insert(broker, capacities.iter().sum());
    }

    pub fn break_disk(&mut self, broker: i32, number: usize) {
        self.submit(Request::ReportDamage(ReportDamageRequest {
            broker,
            broker_epoch: self.image.broker(NodeId(broker)).unwrap().epoch.0,
            logs: Vec::new(),
            replicas: Vec::new(),
            failed_directories: vec![id_bytes(disk_id(broker, number).as_bytes())],
        }));
    }

    /// The number of replicas on each disk.
    pub fn disk_loads(&self, broker: i32) -> Vec<u64> {
        let load = |number| {
            let used = self.image.partitions().flat_map(|(_, _, state)| &state.directories);
            used.filter(|&&id| id == disk_id(broker, number)).count() as u64
        };
        (0..self.disks.get(&broker).map_or(0, Vec::len)).map(load).collect()
    }

    pub(super) fn disk_usage(&self, broker: i32) -> Vec<DirectoryUsage> {
        let loads = self.disk_loads(broker).into_iter().enumerate();
        let usage = loads.map(|(number, load)| {
            let capacity = self.disks[&broker][number];
            DirectoryUsage {
                directory_id: id_bytes(disk_id(broker, number).as_bytes()),
                capacity_bytes: capacity * GIB,
                free_bytes: (capacity - load) * GIB,
                low_bytes: GIB,
                file_system: number as u64,
            }
        });
        usage.collect()
    }

    pub(super) fn copy_between_disks(&mut self) {
        let image = self.image.clone();
        for (key, broker, target) in image.directory_targets() {
            if image.directory_move_rate(key, broker) != Some(0) {
                self.submit(Request::CommitDirectories(CommitDirectoriesRequest {
                    broker: broker.0,
                    broker_epoch: image.broker(broker).unwrap().epoch.0,
                    moves: vec![DirectoryMove {
                        topic_id: id_bytes(key.topic.as_bytes()),
                        partition: key.partition.0,
                        directory: id_bytes(target.directory.as_bytes()),
                        id: target.id,
                    }],
                }));
            }
        }
    }
}
