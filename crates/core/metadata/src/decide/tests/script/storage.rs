//! The commands of scripts about data directories and tiers.
//!
//! A directory is a letter: `b` has the path `/b`, and `B` is another disk at the same path.

use klamm_metadata_records::requests as r;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::{Bytes, id_bytes, metadata as schema};
use klamm_types::{DirectoryId, NodeId, PartitionId, TopicId, TopicPartition};

use super::{Arguments, World, directory_id, outcome};

const LETTERS: &str = "abcdABCD";

fn disk(broker: i32, letter: &str) -> DirectoryId {
    directory_id(broker, LETTERS.find(letter).unwrap().try_into().unwrap())
}

fn disk_bytes(broker: i32, letter: &str) -> Bytes {
    id_bytes(disk(broker, letter).as_bytes())
}

fn letter(broker: NodeId, id: DirectoryId) -> char {
    let is_it = |letter: &char| disk(broker.0, &letter.to_string()) == id;
    LETTERS.chars().find(is_it).unwrap()
}

fn path(letter: &str) -> String {
    format!("/{}", letter.to_lowercase())
}

impl World {
    /// `None` if the command is not about storage.
    pub(super) fn storage_command(&mut self, arguments: &Arguments<'_>) -> Option<Vec<String>> {
        let word = |position: usize| arguments.words[position];
        let broker = arguments.words.get(1).and_then(|id| id.parse().ok()).unwrap_or(0);
        let broker_epoch = self.epoch(broker);
        let request = match word(0) {
            "boot" => return Some(self.boot(broker, arguments)),
            "where" => return Some(vec![self.whereabouts(word(1))]),
            "tier" => return Some(self.tier(word(1))),
            "break" => Request::ReportDamage(r::ReportDamageRequest {
                broker,
                broker_epoch,
                logs: vec![],
                replicas: vec![],
                failed_directories: vec![disk_bytes(broker, word(2))],
            }),
            "fill" => Request::ReportDiskFull(r::ReportDiskFullRequest {
                broker,
                broker_epoch,
                full: false,
                full_directories: arguments.list("disks").map(|one| disk_bytes(broker, one)).collect(),
            }),
            "target" => Request::AlterDirectories(r::AlterDirectoriesRequest {
                broker,
                broker_epoch,
                moves: vec![self.directory_move(broker, word(2), word(3))],
            }),
            "commit" => Request::CommitDirectories(r::CommitDirectoriesRequest {
                broker,
                broker_epoch,
                moves: vec![self.directory_move(broker, word(2), word(3))],
            }),
            "upload" => Request::CommitTierPointers(self.upload(broker, word(2), arguments)),
            _ => return None,
        };
        Some(outcome(&self.request(request)))
    }

    pub fn key(&self, place: &str) -> TopicPartition {
        let (topic, partition) = self.place(place);
        TopicPartition {
            topic: TopicId::from_slice(&topic).unwrap(),
            partition: PartitionId(partition),
        }
    }

    /// `boot 1 disks=a,b offline=c found=t-0@b:EPOCH:END crashed=b bucket` registers and unfences a broker, which then
    /// stores its epoch on its working disks.
    fn boot(&mut self, broker: i32, arguments: &Arguments<'_>) -> Vec<String> {
        let mut request = self.registration(broker, arguments);
        let working = arguments.list("disks").map(|one| {
            let has_crashed = arguments.list("crashed").any(|crashed| crashed == one);
            let last_run = if has_crashed {
                r::LastRun::DiedSameBoot
            } else {
                r::LastRun::Clean
            };
            r::DirectoryReport {
                directory_id: disk_bytes(broker, one),
                stored_broker_epoch: self.stored.get(&disk(broker, one)).copied().unwrap_or(-1),
                path: path(one),
                last_run: Some(last_run.into()),
            }
        });
        request.directories = working.collect();
        let offline = arguments.list("offline").map(|one| r::DirectoryPath {
            path: path(one),
            ..Default::default()
        });
        request.offline_directories = offline.collect();
        for log in arguments.list("found") {
            let fields: Vec<&str> = log.split(['@', ':']).collect();
            let ((topic_id, partition), epoch) = (self.place(fields[0]), fields[2].parse().unwrap());
            request.replica_logs.push(r::ReplicaLog {
                topic_id,
                partition,
                highest_leader_epoch: epoch,
                last_epoch: epoch,
                endorsed_epoch: None,
                log_end_offset: fields[3].parse().unwrap(),
                unflushed: false,
                directory_id: disk_bytes(broker, fields[1]),
            });
        }
        request.bucket_url = arguments.has("bucket").then(|| "s3://logs/a".to_owned());
        let mut lines = outcome(&self.request(Request::RegisterBroker(request)));
        lines.retain(|line| !line.starts_with("epoch "));
        if lines.is_empty() {
            let epoch = self.epoch(broker);
            self.stored
                .extend(arguments.list("disks").map(|one| (disk(broker, one), epoch)));
            self.run(&format!("unfence {broker}"));
        }
        lines
    }

    /// Each partition's replicas with their directories: `!` marks an offline one, and `>` a target.
    fn whereabouts(&self, topic: &str) -> String {
        let partitions = self.image.topic_by_name(topic).unwrap().partitions.iter().enumerate();
        let lists = partitions.map(|(number, state)| {
            let key = self.key(&format!("{topic}-{number}"));
            let replicas = state.replicas.iter().zip(&state.directories).map(|(&broker, &id)| {
                let offline = if self.image.is_replica_offline(state, broker) {
                    "!"
                } else {
                    ""
                };
                let target = self.image.directory_target(key, broker);
                let target = target.map(|target| format!(">{}", letter(broker, target.directory)));
                format!("{broker}{}{offline}{}", letter(broker, id), target.unwrap_or_default())
            });
            replicas.collect::<Vec<_>>().join(",")
        });
        lists.collect::<Vec<_>>().join(" ")
    }

    pub fn directory_move(&self, broker: i32, place: &str, to: &str) -> r::DirectoryMove {
        let (topic_id, partition) = self.place(place);
        let target = self.image.directory_target(self.key(place), NodeId(broker));
        r::DirectoryMove {
            topic_id,
            partition,
            directory: disk_bytes(broker, to),
            id: target.map_or(0, |target| target.id),
        }
    }

    /// `upload 1 t-0 end=100` commits a pointer on top of the current one, unless the arguments say otherwise.
    pub fn upload(&self, broker: i32, place: &str, arguments: &Arguments<'_>) -> r::CommitTierPointersRequest {
        let (topic_id, partition) = self.place(place);
        let revision = self.image.tier_pointer(self.key(place)).map_or(0, |old| old.revision);
        let tiered_end = arguments.number("end").unwrap();
        let leader_epoch = arguments.number("leader-epoch");
        r::CommitTierPointersRequest {
            broker,
            broker_epoch: self.epoch(broker),
            generation: id_bytes(&self.image.generation().unwrap().id.0),
            partitions: vec![r::TierPointerCommit {
                topic_id,
                partition,
                leader_epoch: leader_epoch.unwrap_or(self.partition(place).leader_epoch.0),
                predecessor: arguments.number("after").unwrap_or(revision),
                pointer: Some(schema::TierPointer {
                    log_start: arguments.number("start").unwrap_or(0),
                    tiered_end,
                    last_epoch: arguments.number("last-epoch").unwrap_or(0),
                    manifest: format!("manifest-{tiered_end}"),
                    ..Default::default()
                }),
                inherited: arguments.has("inherited"),
            }],
        }
    }

    fn tier(&self, place: &str) -> Vec<String> {
        let key = self.key(place);
        let pointer = self.image.tier_pointer(key).map_or("no pointer".to_owned(), |pointer| {
            let stale = if self.image.awaits_adoption(key) {
                ", awaits adoption"
            } else {
                ""
            };
            let (start, end) = (pointer.log_start, pointer.tiered_end);
            format!("{start} to {end}, revision {}{stale}", pointer.revision)
        });
        let purge = self.image.tier_purge(key.topic);
        let purge = purge.map(|purge| format!("purge below epoch {}", purge.below_epochs[0]));
        [pointer].into_iter().chain(purge).collect()
    }
}
