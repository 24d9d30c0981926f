//! A registration, decoded and checked: what the broker found in each of its data directories.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata_records::requests::{DirectoryPath, DirectoryReport, LastRun, RegisterBrokerRequest};
use klamm_metadata_records::uuid;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{BrokerEpoch, DirectoryId, ErrorCode, Incarnation, LeaderEpoch, NodeId, TopicPartition};

use super::{Basis, LEADER_EPOCH_MAX, malformed};
use crate::decide::leadership::read_partition;
use crate::decide::overlay::Refusal;
use crate::image::{Directory, Image, Listener, LogEnd, PartitionState, is_same_path};

const BROKER_EPOCH_MAX: i64 = i64::MAX / 2;
const DIRECTORIES_MAX: usize = 256;
const PATH_BYTES_MAX: usize = 4096;

pub(super) struct Report {
    pub broker: NodeId,
    pub incarnation: Incarnation,
    last_run: LastRun,
    /// The node's quorum store has turned out to be an outdated copy.
    pub is_old_copy: bool,
    /// The logs that lack records which their directories knew of.
    short: BTreeSet<(TopicPartition, Option<DirectoryId>)>,
    /// The working directories, in the broker's order.
    pub directory_order: Vec<DirectoryId>,
    pub directories: BTreeMap<DirectoryId, WorkingDirectory>,
    /// The directories as the metadata will describe them. Empty for a broker with one directory.
    pub states: Vec<Directory>,
    /// Each damaged replica, with its directory if the broker named one.
    damage: BTreeSet<(TopicPartition, Option<DirectoryId>)>,
    /// The entries of `damage` whose logs an I/O error has kept closed.
    stopped: BTreeSet<(TopicPartition, Option<DirectoryId>)>,
    /// A crash during a move leaves two copies of a replica.
    copies: BTreeMap<TopicPartition, Vec<ReportedLog>>,
}

#[derive(Clone, Copy)]
pub(super) struct WorkingDirectory {
    /// The broker epoch stored in the directory; `NONE` in a new one.
    pub stored: BrokerEpoch,
    /// A directory that stores an older epoch has missed writes.
    required: BrokerEpoch,
    last_run: LastRun,
}

#[derive(Clone, Copy)]
pub(super) struct ReportedLog {
    /// `None` if the broker did not name it.
    pub directory: Option<DirectoryId>,
    pub highest_leader_epoch: LeaderEpoch,
    pub end: LogEnd,
    pub unflushed: bool,
}

/// The copy by which a replica is judged.
pub(super) struct Found {
    pub log: Option<ReportedLog>,
    pub is_damaged: bool,
    /// The log only counts as damaged because it could not be opened.
    pub is_stopped: bool,
    /// The working directory that holds the log, or in which the broker will create it.
    pub directory: DirectoryId,
}

fn refuse<T>(text: &str) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::InvalidRegistration, text))
}

impl Report {
    pub fn read(image: &Image, request: &RegisterBrokerRequest) -> Result<Report, Refusal> {
        if request.broker < 0 || uuid("incarnation", &request.incarnation).is_ok_and(|id| id.is_zero()) {
            return refuse("the broker id is negative or the incarnation is zero");
        }
        let listeners = &request.listeners;
        let names: BTreeSet<&str> = listeners.iter().map(|listener| listener.name.as_str()).collect();
        let well_formed = listeners
            .iter()
            .all(|listener| Listener::from_message(listener).is_some());
        if !well_formed || names.len() != listeners.len() || request.http_port > u32::from(u16::MAX) {
            return refuse("a listener or the HTTP port is malformed, or two listeners share a name");
        }
        let mut report = Report {
            broker: NodeId(request.broker),
            incarnation: Incarnation(uuid("incarnation", &request.incarnation).map_err(malformed)?),
            last_run: request.last_run(),
            is_old_copy: request.old_copy,
            short: BTreeSet::new(),
            directory_order: Vec::new(),
            directories: BTreeMap::new(),
            states: Vec::new(),
            damage: BTreeSet::new(),
            stopped: BTreeSet::new(),
            copies: BTreeMap::new(),
        };
        let (working, offline) = (&request.directories, &request.offline_directories);
        let mut paths = working
            .iter()
            .map(|one| &one.path)
            .chain(offline.iter().map(|one| &one.path));
        if working.len() + offline.len() > DIRECTORIES_MAX || paths.any(|path| path.len() > PATH_BYTES_MAX) {
            return refuse(&format!(
                "a broker can have {DIRECTORIES_MAX} data directories, with paths of up to {PATH_BYTES_MAX} bytes"
            ));
        }
        for directory in working {
            report.add_working(image, directory)?;
        }
        if report.directories.is_empty() {
            return refuse("the broker has no data directory");
        }
        report.read_logs(request)?;
        report.describe_offline(image, offline);
        Ok(report)
    }

    fn add_working(&mut self, image: &Image, directory: &DirectoryReport) -> Result<(), Refusal> {
        let id = DirectoryId(uuid("directory_id", &directory.directory_id).map_err(malformed)?);
        let known = image.broker(self.broker).and_then(|state| state.directory(id));
        let own_run = directory.last_run.map(|_| directory.last_run());
        let working = WorkingDirectory {
            stored: BrokerEpoch(directory.stored_broker_epoch),
            required: self.required_epoch(image, id),
            last_run: match known {
                // A disk that fails or vanishes loses unflushed writes, even if the machine stays up.
                Some(known) if known.offline && own_run != Some(LastRun::Clean) => LastRun::Unknown,
                _ => own_run.unwrap_or(self.last_run),
            },
        };
        let doubled = self.directories.insert(id, working).is_some();
        if doubled || id == DirectoryId::ZERO || working.stored.0 > BROKER_EPOCH_MAX {
            return refuse("a data directory is named twice, has no id or stores an impossible broker epoch");
        }
        self.directory_order.push(id);
        self.states
            .push(Directory::working(id, &directory.path, working.required));
        Ok(())
    }

    fn required_epoch(&self, image: &Image, id: DirectoryId) -> BrokerEpoch {
        image.broker(self.broker).map_or(BrokerEpoch::NONE, |previous| {
            let known = previous.directory(id);
            known.map_or(previous.last_unfenced_epoch, |known| known.last_unfenced_epoch)
        })
    }

    fn read_logs(&mut self, request: &RegisterBrokerRequest) -> Result<(), Refusal> {
        for damaged in &request.damaged {
            let key = read_partition(&damaged.topic_id, damaged.partition).map_err(malformed)?;
            let copy = (key, DirectoryId::from_slice(&damaged.directory_id));
            self.damage.insert(copy);
            if damaged.stopped {
                self.stopped.insert(copy);
            }
        }
        for log in &request.short_logs {
            let key = read_partition(&log.topic_id, log.partition).map_err(malformed)?;
            self.short.insert((key, DirectoryId::from_slice(&log.directory_id)));
        }
        for log in &request.replica_logs {
            let end = LogEnd::new(log.last_epoch, log.log_end_offset, log.endorsed_epoch);
            let highest_leader_epoch = LeaderEpoch(log.highest_leader_epoch).max(end.ranking_epoch);
            if highest_leader_epoch.0 > LEADER_EPOCH_MAX || log.last_epoch > log.highest_leader_epoch {
                return refuse("a log reports an impossible leader epoch");
            }
            let reported = ReportedLog {
                directory: DirectoryId::from_slice(&log.directory_id),
                highest_leader_epoch,
                end,
                unflushed: log.unflushed,
            };
            let key = read_partition(&log.topic_id, log.partition).map_err(malformed)?;
            if reported.directory.is_none_or(|id| self.directories.contains_key(&id)) {
                self.copies.entry(key).or_default().push(reported);
            }
        }
        Ok(())
    }

    /// A directory that the broker no longer lists is remembered while a replica in it may be the last complete one,
    /// unless a new directory has taken its path.
    fn describe_offline(&mut self, image: &Image, listed: &[DirectoryPath]) {
        let previous = image.broker(self.broker);
        for directory in listed {
            let by_path = || Some(previous?.directory_at(&directory.path)?.id);
            let id = DirectoryId::from_slice(&directory.directory_id).or_else(by_path);
            if let Some(id) = id.filter(|id| self.states.iter().all(|other| other.id != *id)) {
                self.states.push(Directory {
                    offline: true,
                    ..Directory::working(id, &directory.path, self.required_epoch(image, id))
                });
            }
        }
        let known = previous.map_or(&[][..], |previous| &previous.directory_states);
        let keeps_any = known.iter().any(|old| self.directories.contains_key(&old.id));
        for old in known.iter().filter(|_| keeps_any) {
            let is_taken = |new: &Directory| new.id == old.id || (!new.offline && is_same_path(&new.path, &old.path));
            let is_needed = || {
                let mut inside = image.partitions().map(|(_, _, state)| state);
                inside.any(|state| state.directory_of(self.broker) == Some(old.id) && self.is_alone_in(&state.isr))
            };
            if !self.states.iter().any(is_taken) && is_needed() {
                self.states.push(Directory {
                    offline: true,
                    removed: true,
                    full: false,
                    ..old.clone()
                });
            }
        }
        if self.states.len() == 1 || !image.has_storage() {
            self.states.clear();
        }
    }

    fn is_alone_in(&self, isr: &[NodeId]) -> bool {
        isr.iter().all(|&member| member == self.broker)
    }

    /// Whether the replica stays in an offline directory and waits for the disk.
    pub fn waits_for_disk(&self, key: TopicPartition, assigned: DirectoryId, isr: &[NodeId]) -> bool {
        // In version 0.1.3, a broker that is left with one directory creates an empty log for each of its replicas.
        let has_records = |log: ReportedLog| log.end.end_offset > LogEnd::EMPTY.end_offset;
        let has_other_copy = || {
            self.find(key, Some(assigned), Basis::Metadata)
                .log
                .is_some_and(has_records)
        };
        let state = self.states.iter().find(|directory| directory.id == assigned);
        state.is_some_and(|state| state.offline && (!state.removed || (self.is_alone_in(isr) && !has_other_copy())))
    }

    /// Whether a log that was not found may have been moved to a disk that the broker does not see. A crash right after
    /// the partition's creation leaves no log either, so a sole replica is doubted only while a disk is offline.
    pub fn may_hide_log(&self, state: &PartitionState) -> bool {
        let mut states = self.states.iter();
        states.any(|directory| directory.offline || state.replicas.len() > 1)
    }

    /// Whether the log has lost records in its directory. A missing log may instead have been moved to an offline disk.
    pub fn is_short(&self, key: TopicPartition, found: &Found) -> bool {
        let may_be_hidden = found.log.is_none() && self.states.iter().any(|directory| directory.offline);
        self.short.contains(&(key, Some(found.directory))) && !may_be_hidden
    }

    /// The committed directory decides between two copies. After a quorum recovery the longest log decides instead.
    pub fn find(&self, key: TopicPartition, assigned: Option<DirectoryId>, basis: Basis) -> Found {
        let is_assigned = |log: &ReportedLog| log.directory.is_none() || log.directory == assigned;
        let is_lost_in_place = basis == Basis::Metadata && self.damage.contains(&(key, assigned));
        let copies = self.copies.get(&key).into_iter().flatten().copied();
        let log = copies
            .filter(|log| is_assigned(log) || !is_lost_in_place)
            .max_by_key(|log| (basis == Basis::Metadata && is_assigned(log), log.end, is_assigned(log)));
        let kept = assigned.filter(|id| self.directories.contains_key(id));
        let directory = log.and_then(|log| log.directory).or(kept);
        let is_damaged = |id: &Option<DirectoryId>| self.damage.contains(&(key, *id));
        // A log that is too damaged to open is reported without its end.
        let mut places = self.directory_order.iter().copied().map(Some);
        let unopened = places.find(|id| log.is_none() && is_damaged(id)).flatten();
        Found {
            log,
            is_damaged: unopened.is_some() || [None, directory].iter().any(is_damaged),
            is_stopped: [None, directory].iter().any(|id| self.stopped.contains(&(key, *id))),
            directory: directory.or(unopened).unwrap_or_else(|| self.spare_directory(key)),
        }
    }

    /// Spreads the replicas of a lost directory over the new directories, or else over all.
    fn spare_directory(&self, key: TopicPartition) -> DirectoryId {
        let mut candidates = self.directory_order.clone();
        let is_new = |id: &DirectoryId| self.directories[id].stored == BrokerEpoch::NONE;
        if candidates.iter().any(is_new) {
            candidates.retain(is_new);
        }
        let number = usize::from(key.topic.as_bytes()[15]) + key.partition.0.unsigned_abs() as usize;
        candidates[number % candidates.len()]
    }

    pub fn logged_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.copies.keys().copied()
    }

    /// Whether the directory has seen every write since the broker last used it. One without an epoch proves nothing.
    pub fn is_current(&self, id: DirectoryId) -> bool {
        let directory = self.directories.get(&id);
        directory
            .is_some_and(|directory| directory.stored > BrokerEpoch::NONE && directory.stored >= directory.required)
    }

    pub fn last_run_text(&self) -> &'static str {
        let is_new = self.directories.values().all(|one| one.stored == BrokerEpoch::NONE);
        match self.last_run {
            LastRun::Clean if is_new => "first start with this data directory",
            LastRun::Clean => "after a clean shutdown",
            LastRun::DiedSameBoot => "after a process crash",
            LastRun::DiedOtherBoot => "after a machine crash",
            LastRun::Unknown => "after a shutdown of unknown kind",
        }
    }

    pub fn lost_its_page_cache(&self, id: DirectoryId) -> bool {
        let last_run = self.directories.get(&id).map_or(self.last_run, |one| one.last_run);
        matches!(last_run, LastRun::DiedOtherBoot | LastRun::Unknown) && !is_planted(Bug::TrustLostPageCache)
    }
}
