//! Places the replicas of one broker on its disks.
//!
//! Replicas that must leave a disk come first, then the replicas that arrive from other brokers, then relief or
//! balancing. A replica moves at most once, and space that a move frees is never counted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{DirectoryId, TopicPartition};

use super::{Role, Scope};

/// A replica counts as this much larger than it is, so that empty replicas are spread too.
const REPLICA_WEIGHT: u64 = 1 << 20;
/// Balancing stops when a disk is less than this share of its load above an even split.
const TOLERANCE_PERCENT: u128 = 5;

/// A broker with several data directories.
#[derive(Clone, Debug, Default)]
pub struct Host {
    pub disks: Vec<Disk>,
    pub residents: Vec<Resident>,
}

#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub id: DirectoryId,
    pub role: Role,
    /// Disks with the same number share their room.
    pub file_system: u64,
    /// 0 if unknown.
    pub capacity_bytes: u64,
    /// The next three fields are as for a [`Broker`](super::Broker).
    pub room_bytes: u64,
    pub reserved_bytes: u64,
    pub excess_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Resident {
    pub key: TopicPartition,
    /// An index into [`Host::disks`]. `None` for a replica that has yet to arrive from another broker.
    pub disk: Option<usize>,
    pub bytes: u64,
    pub movable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskMove {
    pub key: TopicPartition,
    pub bytes: u64,
    /// `None` for an arriving replica.
    pub from: Option<DirectoryId>,
    pub to: DirectoryId,
    pub reason: DiskReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskReason {
    Required,
    Relief,
    Balance,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskLayout {
    pub moves: Vec<DiskMove>,
    /// The replicas that must leave their disks, but fit on no other disk of the broker.
    pub homeless: Vec<TopicPartition>,
}

struct Draft<'a> {
    host: &'a Host,
    /// By file system.
    room: BTreeMap<u64, u64>,
    loads: Vec<u64>,
    /// For each disk, the sizes and indexes of the residents that may still move.
    movable: Vec<BTreeSet<(u64, usize)>>,
    layout: DiskLayout,
}

impl Host {
    /// The room of each file system that has an open disk.
    pub fn room(&self) -> BTreeMap<u64, u64> {
        let open = self.disks.iter().filter(|disk| disk.role == Role::Open);
        open.map(|disk| (disk.file_system, disk.room_bytes)).collect()
    }

    /// The same input always gives the same output.
    pub fn plan(&self, scope: Scope) -> DiskLayout {
        let mut draft = Draft::new(self);
        draft.make_required_moves();
        match scope {
            Scope::Required | Scope::Leaders => {}
            Scope::Relief => draft.relieve(),
            Scope::Balance => draft.even_out(),
        }
        draft.layout
    }
}

impl Draft<'_> {
    fn new(host: &Host) -> Draft<'_> {
        let mut draft = Draft {
            host,
            room: host.room(),
            loads: vec![0; host.disks.len()],
            movable: vec![BTreeSet::new(); host.disks.len()],
            layout: DiskLayout::default(),
        };
        for (index, resident) in host.residents.iter().enumerate() {
            let Some(disk) = resident.disk else { continue };
            draft.loads[disk] += resident.bytes + REPLICA_WEIGHT;
            if resident.movable {
                draft.movable[disk].insert((resident.bytes, index));
            }
        }
        draft
    }

    /// Large replicas go first, while the disks have the most room.
    fn make_required_moves(&mut self) {
        let host = self.host;
        let must_move = |resident: &Resident| resident.disk.is_none_or(|disk| host.disks[disk].role == Role::Draining);
        let required = host.residents.iter().enumerate();
        let mut required: Vec<_> = required.filter(|(_, one)| one.movable && must_move(one)).collect();
        required.sort_by_key(|(_, resident)| (resident.disk.is_none(), Reverse(resident.bytes)));
        for (index, resident) in required {
            match self.emptiest(resident.bytes, |to| self.room_of(to) > resident.bytes) {
                Some(to) => self.shift(index, to, DiskReason::Required),
                None => self.layout.homeless.extend(resident.disk.map(|_| resident.key)),
            }
        }
    }

    fn relieve(&mut self) {
        let disks = &self.host.disks;
        for (from, disk) in disks.iter().enumerate() {
            let mut excess = disk.excess_bytes;
            while excess > 0 {
                // The smallest replica that is enough by itself, or else the largest.
                let candidates = &self.movable[from];
                let next = candidates.range((excess, 0)..).next().or(candidates.last());
                let Some(&(bytes, index)) = next.filter(|(bytes, _)| *bytes > 0) else {
                    break;
                };
                self.movable[from].remove(&(bytes, index));
                let helps = |to: usize| disks[to].file_system != disk.file_system && self.can_spare(to, bytes);
                if let Some(to) = self.emptiest(bytes, helps) {
                    self.shift(index, to, DiskReason::Relief);
                    excess = excess.saturating_sub(bytes);
                }
            }
        }
    }

    /// Moves replicas from the fullest disk to the emptiest, in proportion to their capacities.
    fn even_out(&mut self) {
        let mut sources: Vec<usize> = self.open_disks().collect();
        while let Some(&from) = sources.iter().max_by_key(|&&disk| self.fill(disk, 0)) {
            let to = self.emptiest(0, |to| to != from && self.can_spare(to, 0));
            match to.and_then(|to| Some((self.best_to_move(from, to)?, to))) {
                Some((index, to)) => self.shift(index, to, DiskReason::Balance),
                None => sources.retain(|&disk| disk != from),
            }
        }
    }

    /// The largest replica that does not overshoot an even split of the two disks, or else one that does so by little.
    fn best_to_move(&self, from: usize, to: usize) -> Option<usize> {
        let [(load, capacity), (other_load, other_capacity)] =
            [from, to].map(|disk| (u128::from(self.loads[disk]), self.capacity(disk)));
        let ideal = (load * other_capacity).checked_sub(other_load * capacity)? / (capacity + other_capacity);
        let ideal = u64::try_from(ideal)
            .ok()
            .filter(|_| ideal * 100 > load * TOLERANCE_PERCENT)?;
        let limit = (ideal + ideal / 2).checked_sub(REPLICA_WEIGHT)?;
        let fitting = self.movable[from].range(..=(limit, usize::MAX));
        let mut fitting = fitting.filter(|(bytes, _)| self.can_spare(to, *bytes));
        let below = fitting.clone().rfind(|(bytes, _)| bytes + REPLICA_WEIGHT <= ideal);
        below.or_else(|| fitting.next()).map(|&(_, index)| index)
    }

    fn open_disks(&self) -> impl Iterator<Item = usize> {
        (0..self.loads.len()).filter(|&disk| self.host.disks[disk].role == Role::Open)
    }

    /// The open disk that would be the least full with this many more bytes, preferably without using its reserve.
    fn emptiest(&self, bytes: u64, is_suitable: impl Fn(usize) -> bool) -> Option<usize> {
        let suitable = self.open_disks().filter(|&disk| is_suitable(disk));
        suitable.min_by_key(|&disk| (!self.can_spare(disk, bytes), self.fill(disk, bytes)))
    }

    fn capacity(&self, disk: usize) -> u128 {
        u128::from(self.host.disks[disk].capacity_bytes.max(1))
    }

    fn fill(&self, disk: usize, more_bytes: u64) -> u128 {
        (u128::from(self.loads[disk] + more_bytes) << 56) / self.capacity(disk)
    }

    fn room_of(&self, disk: usize) -> u64 {
        self.room.get(&self.host.disks[disk].file_system).copied().unwrap_or(0)
    }

    fn can_spare(&self, disk: usize, bytes: u64) -> bool {
        self.room_of(disk) > bytes + self.host.disks[disk].reserved_bytes
    }

    fn shift(&mut self, index: usize, to: usize, reason: DiskReason) {
        let (resident, disks) = (self.host.residents[index], &self.host.disks);
        if let Some(from) = resident.disk {
            self.loads[from] -= resident.bytes + REPLICA_WEIGHT;
            self.movable[from].remove(&(resident.bytes, index));
        }
        self.loads[to] += resident.bytes + REPLICA_WEIGHT;
        self.room
            .insert(disks[to].file_system, self.room_of(to) - resident.bytes);
        self.layout.moves.push(DiskMove {
            key: resident.key,
            bytes: resident.bytes,
            from: resident.disk.map(|from| disks[from].id),
            to: disks[to].id,
            reason,
        });
    }
}
