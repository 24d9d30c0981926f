//! The cluster of a seed and its clients.

use std::time::Duration;

use klamm_invariants::RetentionPolicy;
use klamm_replication::Durability;

use super::{MS, Options, Switch, Time};
use crate::faults::Change;
use crate::rng::Rng;

/// How long compaction usually keeps tombstones and markers.
pub const DELETE_RETENTION_MS: i64 = 200;

/// The initial number of replicas of each partition.
pub const REPLICAS: usize = 3;

/// Settings of one seed.
#[derive(Clone, Debug, PartialEq)]
pub struct Setup {
    pub brokers: usize,
    /// Partitions of the topic that producers write to.
    pub partitions: usize,
    pub durability: Durability,
    pub min_insync_replicas: usize,
    pub lag_time_max: Duration,
    pub producers: usize,
    pub readers: usize,
    /// Consumer groups. If there are any, there is a partition of `__consumer_offsets`.
    pub groups: usize,
    /// How many transactional ids producers use.
    pub transactional_ids: usize,
    /// Mean time between two faults.
    pub fault_interval: Time,
    pub session_timeout: Time,
    /// The share of connections that are slow, per mille.
    pub slow_connections: u64,
    /// The kinds of topic settings that change while records are written.
    pub changes: Vec<Change>,
    /// Disks that may still be lost for good: one copy of a committed record must remain.
    pub disk_losses_max: u32,
    /// The first partition is compacted.
    pub compacted: bool,
    /// Tombstones and markers expire faster than a stopped broker returns.
    pub eager_compaction: bool,
    /// Producers delete keys of the compacted partition. Without tombstones, only markers can cause a recopy.
    pub tombstones: bool,
    /// Small flushes go to a journal.
    pub journal: bool,
    /// A further topic is deleted and created again during the run.
    pub scratch_topic: bool,
    /// Partitions move between brokers, by hand and through the controller's plans.
    pub moves: bool,
    /// `cluster.self.healing` is on.
    pub self_healing: bool,
    /// One reader follows the leader's redirects to a replica in its rack.
    pub nearest_reads: bool,
    /// The producers' topic begins as a mirror of another cluster.
    pub mirroring: bool,
    /// A share group consumes the producers' topic. It needs `groups` to be at least 1.
    pub sharing: bool,
    /// The share group's failed records wait before their next delivery.
    pub backoff: bool,
    /// The share group delivers each key in order, and most records have keys.
    pub key_order: bool,
    /// Schema validation refuses a batch in some transactions.
    pub refusals: bool,
    /// The first group is a streams group.
    pub streams: bool,
    /// The limits of all topics except `__consumer_offsets`.
    pub retention: RetentionPolicy,
    /// Segments are never in the page cache, so reads behind the log's tail wait for the disk.
    pub cold_reads: bool,
    /// Opens and writes fail for a while, and leaders become unreachable.
    pub passing_faults: bool,
    /// Bits flip often.
    pub corruption: bool,
    /// A broker returns with an older version of its disk or of a partition's folder, or without that folder.
    pub old_copies: bool,
    /// An operator demotes brokers at random, and the controller demotes those that flap.
    pub demotions: bool,
    /// An operator sends random requests, and rebuilds the quorum from old metadata.
    pub careless: bool,
    /// The brokers have a bucket.
    pub tiering: bool,
    /// Otherwise the producers' topic has records before it is tiered.
    pub tiered_from_start: bool,
    /// `local.retention.ms` and `local.retention.bytes`. Where there is no limit, `retention` applies.
    pub local_retention: RetentionPolicy,
    /// The number of data directories of each broker.
    pub disks: usize,
    /// At each start, a broker draws up to this many data threads. Above 1, some starts also switch the journals off.
    pub threads_max: usize,
}

const CHANGES_PER_MILLE: [(Change, u64); 3] = [
    (Change::Minimum, 300),
    (Change::Durability, 300),
    (Change::Unclean, 150),
];

impl Setup {
    pub fn draw(seed: u64, options: &Options) -> Setup {
        let mut setup = Setup::draw_cluster(seed, options);
        setup.backoff = setup.sharing && is_on(options.backoff, seed ^ 0xbac0_0000, 400);
        setup.key_order = setup.sharing && is_on(options.key_order, seed ^ 0x04de_0000, 400);
        setup.refusals = is_on(options.refusals, seed ^ 0x4ef5_0000, 250);
        setup.streams = is_on(options.streams, seed ^ 0x573d_0000, 125);
        setup.groups = setup.groups.max(usize::from(setup.streams || setup.sharing));
        if is_on(options.tiering, seed ^ 0x71e9_0000, 167) {
            setup.add_bucket(&mut Rng::new(seed ^ 0xb0c4_0000));
        }
        if is_on(options.disks, seed ^ 0xd16d_0000, 167) {
            setup.add_disks(&mut Rng::new(seed ^ 0xd21e_0000));
        }
        if is_on(options.threads, seed ^ 0x74ea_0000, 333) {
            setup.threads_max = Rng::new(seed ^ 0x74eb_0000).between(2, 4) as usize;
            setup.journal = true;
        }
        if is_on(options.corruption, seed ^ 0xf11b_0000, 100) {
            setup.corruption = true;
            setup.spare_one_copy();
        }
        let is_plain =
            setup.disks == 1 && !(setup.moves || setup.careless || setup.corruption || setup.eager_compaction);
        if is_on(options.old_copies, seed ^ 0x01dc_0000, if is_plain { 150 } else { 0 }) {
            setup.add_old_copies();
        }
        setup
    }

    /// A cluster without a bucket, whose brokers have one disk each.
    fn draw_cluster(seed: u64, options: &Options) -> Setup {
        let rng = &mut Rng::new(seed);
        let durability = [Durability::Replicated, Durability::Fsync, Durability::Fsync][rng.below(3) as usize];
        let min_insync_replicas = if rng.below(5) == 0 { 1 } else { 2 };
        let allows = |change| change != Change::Durability || options.durability_changes == Switch::On;
        let changes: Vec<Change> = CHANGES_PER_MILLE
            .into_iter()
            .filter(|&(change, per_mille)| rng.per_mille(per_mille) && allows(change))
            .map(|(change, _)| change)
            .collect();
        let is_fixed = changes.is_empty() || changes == [Change::Unclean];
        let partitions = rng.between(1, 3) as usize;
        let mirroring = is_on(options.mirroring, seed ^ 0x3130_0000, 125);
        let mut setup = Setup {
            brokers: [3, 3, 3, 4, 5][rng.below(5) as usize],
            partitions,
            durability,
            min_insync_replicas,
            lag_time_max: Duration::from_millis(rng.between(150, 500)),
            producers: partitions + rng.between(1, 2) as usize,
            readers: partitions + 1,
            groups: [0, 1, 1, 2][rng.below(4) as usize],
            fault_interval: rng.between(15, 80) * MS,
            session_timeout: rng.between(150, 400) * MS,
            slow_connections: [0, 80, 80, 400][rng.below(4) as usize],
            disk_losses_max: match durability {
                Durability::Fsync if is_fixed => u32::from(min_insync_replicas > 1),
                Durability::Fsync | Durability::Replicated => 0,
            },
            changes,
            transactional_ids: [0, 1, 2][rng.below(3) as usize],
            compacted: rng.per_mille(400),
            eager_compaction: false,
            tombstones: true,
            journal: rng.per_mille(500),
            scratch_topic: rng.per_mille(300),
            moves: rng.per_mille(400),
            self_healing: false,
            nearest_reads: rng.per_mille(600),
            mirroring,
            sharing: is_on(options.sharing, seed ^ 0x5a18_0000, 200),
            backoff: false,
            key_order: false,
            refusals: false,
            streams: false,
            careless: !mirroring && is_on(options.careless, seed ^ 0xca7e_0000, 167),
            retention: draw_retention(seed, options.retention),
            cold_reads: Rng::new(seed ^ 0xc01d_0000).per_mille(200),
            passing_faults: is_on(options.passing_faults, seed ^ 0x9a55_0000, 200),
            corruption: false,
            old_copies: false,
            demotions: is_on(options.demotions, seed ^ 0xde30_0000, 167),
            tiering: false,
            tiered_from_start: false,
            local_retention: RetentionPolicy::default(),
            disks: 1,
            threads_max: 1,
        };
        if setup.moves {
            setup.brokers = [4, 5, 5][rng.below(3) as usize];
            setup.self_healing = setup.disk_losses_max > 0 || rng.per_mille(300);
        }
        let per_mille = if setup.compacted { 150 } else { 0 };
        if !mirroring && is_on(options.eager_compaction, seed ^ 0xea6e_0000, per_mille) {
            setup.compact_eagerly(rng);
        }
        setup
    }

    /// Puts all load on one compacted partition, which stays writable while followers are away.
    fn compact_eagerly(&mut self, rng: &mut Rng) {
        (self.compacted, self.eager_compaction) = (true, true);
        self.tombstones = rng.per_mille(500);
        (self.partitions, self.producers, self.readers) = (1, 2, 1);
        self.groups = usize::from(self.sharing);
        // A recopy for a marker would hide a missed tombstone.
        self.transactional_ids = if self.tombstones && rng.per_mille(700) { 0 } else { 2 };
        (self.min_insync_replicas, self.disk_losses_max) = (1, 0);
        self.lag_time_max = Duration::from_millis(150);
        self.fault_interval = rng.between(60, 140) * MS;
    }

    /// Compaction ends when tiering begins, so a compacted partition is tiered only later.
    fn add_bucket(&mut self, rng: &mut Rng) {
        self.tiering = true;
        self.tiered_from_start = rng.per_mille(800) && !self.compacted;
        let (kind, total) = (rng.below(3), self.retention);
        let within = |local: u64, total: Option<u64>| local.min(total.unwrap_or(local));
        self.local_retention = RetentionPolicy {
            ms: (kind != 0).then(|| within(rng.between(10, 150), total.ms)),
            bytes: (kind != 1).then(|| within(rng.between(0, 5_000), total.bytes)),
        };
        // An unclean leader may contradict the bucket.
        if rng.per_mille(250) && !self.changes.contains(&Change::Unclean) {
            self.changes.push(Change::Unclean);
        }
    }

    /// Half of these seeds get settings under which the cluster survives the loss of a disk.
    fn add_disks(&mut self, rng: &mut Rng) {
        self.disks = rng.between(2, 3) as usize;
        if rng.per_mille(500) && !self.eager_compaction {
            self.spare_one_copy();
        }
    }

    /// Every committed record must have a second copy, which no operator gives up.
    fn add_old_copies(&mut self) {
        self.old_copies = true;
        self.disks = 1;
        self.moves = false;
        self.careless = false;
        self.changes.clear();
        self.spare_one_copy();
    }

    fn spare_one_copy(&mut self) {
        (self.durability, self.min_insync_replicas, self.disk_losses_max) = (Durability::Fsync, 2, 1);
        self.changes.retain(|&change| change == Change::Unclean);
        self.self_healing = self.moves;
    }

    /// How long compaction keeps tombstones and markers; `None` if the partition is not compacted.
    pub fn delete_retention_ms(&self, partition: usize) -> Option<i64> {
        let retention = if self.eager_compaction { 10 } else { DELETE_RETENTION_MS };
        self.compacts(partition).then_some(retention)
    }

    pub fn has_retention(&self) -> bool {
        self.retention != RetentionPolicy::default()
    }

    pub fn compacts(&self, partition: usize) -> bool {
        self.compacted && partition == 0
    }

    /// Includes the partition of `__consumer_offsets`.
    pub fn all_partitions(&self) -> usize {
        self.partitions + usize::from(self.groups > 0)
    }

    /// Whether a power cut may lose records that no other replica has, so that each one must be checked first. If
    /// acknowledged records have always been flushed, nothing important can be lost.
    pub fn judges_power_cuts(&self) -> bool {
        self.durability == Durability::Replicated || self.changes.contains(&Change::Durability)
    }

    /// The names and values, in the format of [`Setup::set`].
    pub fn lines(&self) -> Vec<(&'static str, String)> {
        let durability = match self.durability {
            Durability::Fsync => "fsync",
            Durability::Replicated => "replicated",
        };
        let changes: Vec<&str> = self.changes.iter().map(|change| change.name()).collect();
        let changes = if changes.is_empty() {
            "none".to_owned()
        } else {
            changes.join(",")
        };
        let limit = |limit: Option<u64>| limit.map_or("none".to_owned(), |limit| limit.to_string());
        vec![
            ("brokers", self.brokers.to_string()),
            ("partitions", self.partitions.to_string()),
            ("durability", durability.to_owned()),
            ("min-insync-replicas", self.min_insync_replicas.to_string()),
            ("lag-time-max-ms", self.lag_time_max.as_millis().to_string()),
            ("producers", self.producers.to_string()),
            ("readers", self.readers.to_string()),
            ("groups", self.groups.to_string()),
            ("transactional-ids", self.transactional_ids.to_string()),
            ("fault-interval-ms", (self.fault_interval / MS).to_string()),
            ("session-timeout-ms", (self.session_timeout / MS).to_string()),
            ("slow-connections", self.slow_connections.to_string()),
            ("changes", changes),
            ("disk-losses-max", self.disk_losses_max.to_string()),
            ("compacted", u8::from(self.compacted).to_string()),
            ("eager-compaction", u8::from(self.eager_compaction).to_string()),
            ("tombstones", u8::from(self.tombstones).to_string()),
            ("journal", u8::from(self.journal).to_string()),
            ("scratch-topic", u8::from(self.scratch_topic).to_string()),
            ("moves", u8::from(self.moves).to_string()),
            ("self-healing", u8::from(self.self_healing).to_string()),
            ("nearest-reads", u8::from(self.nearest_reads).to_string()),
            ("mirroring", u8::from(self.mirroring).to_string()),
            ("sharing", u8::from(self.sharing).to_string()),
            ("backoff", u8::from(self.backoff).to_string()),
            ("key-order", u8::from(self.key_order).to_string()),
            ("refusals", u8::from(self.refusals).to_string()),
            ("streams", u8::from(self.streams).to_string()),
            ("retention-ms", limit(self.retention.ms)),
            ("retention-bytes", limit(self.retention.bytes)),
            ("careless", u8::from(self.careless).to_string()),
            ("cold-reads", u8::from(self.cold_reads).to_string()),
            ("corruption", u8::from(self.corruption).to_string()),
            ("old-copies", u8::from(self.old_copies).to_string()),
            ("demotions", u8::from(self.demotions).to_string()),
            ("passing-faults", u8::from(self.passing_faults).to_string()),
            ("tiering", u8::from(self.tiering).to_string()),
            ("tiered-from-start", u8::from(self.tiered_from_start).to_string()),
            ("local-retention-ms", limit(self.local_retention.ms)),
            ("local-retention-bytes", limit(self.local_retention.bytes)),
            ("disks", self.disks.to_string()),
            ("threads-max", self.threads_max.to_string()),
        ]
    }

    /// # Errors
    /// The name or the value is unknown.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let number = || value.parse::<u64>().map_err(|error| format!("{name} {value}: {error}"));
        let limit = || (value != "none").then(number).transpose();
        match name {
            "brokers" => self.brokers = number()? as usize,
            "partitions" => self.partitions = number()? as usize,
            "min-insync-replicas" => self.min_insync_replicas = number()? as usize,
            "lag-time-max-ms" => self.lag_time_max = Duration::from_millis(number()?),
            "producers" => self.producers = number()? as usize,
            "readers" => self.readers = number()? as usize,
            "groups" => self.groups = number()? as usize,
            "transactional-ids" => self.transactional_ids = number()? as usize,
            "fault-interval-ms" => self.fault_interval = number()? * MS,
            "session-timeout-ms" => self.session_timeout = number()? * MS,
            "slow-connections" => self.slow_connections = number()?,
            "compacted" => self.compacted = number()? > 0,
            "eager-compaction" => self.eager_compaction = number()? > 0,
            "tombstones" => self.tombstones = number()? > 0,
            "journal" => self.journal = number()? > 0,
            "scratch-topic" => self.scratch_topic = number()? > 0,
            "moves" => self.moves = number()? > 0,
            "self-healing" => self.self_healing = number()? > 0,
            "nearest-reads" => self.nearest_reads = number()? > 0,
            "mirroring" => self.mirroring = number()? > 0,
            "sharing" => self.sharing = number()? > 0,
            "backoff" => self.backoff = number()? > 0,
            "key-order" => self.key_order = number()? > 0,
            "refusals" => self.refusals = number()? > 0,
            "streams" => self.streams = number()? > 0,
            "retention-ms" => self.retention.ms = limit()?,
            "retention-bytes" => self.retention.bytes = limit()?,
            "careless" => self.careless = number()? > 0,
            "cold-reads" => self.cold_reads = number()? > 0,
            "corruption" => self.corruption = number()? > 0,
            "old-copies" => self.old_copies = number()? > 0,
            "demotions" => self.demotions = number()? > 0,
            "passing-faults" => self.passing_faults = number()? > 0,
            "tiering" => self.tiering = number()? > 0,
            "tiered-from-start" => self.tiered_from_start = number()? > 0,
            "local-retention-ms" => self.local_retention.ms = limit()?,
            "local-retention-bytes" => self.local_retention.bytes = limit()?,
            "disks" => self.disks = number()?.max(1) as usize,
            "threads-max" => self.threads_max = number()?.clamp(1, 64) as usize,
            "disk-losses-max" => self.disk_losses_max = number()? as u32,
            "durability" => {
                self.durability = match value {
                    "fsync" => Durability::Fsync,
                    "replicated" => Durability::Replicated,
                    _ => return Err(format!("{value} is not a durability")),
                }
            }
            "changes" if value == "none" => self.changes.clear(),
            "changes" => {
                let changes = value.split(',').map(Change::from_name).collect::<Option<_>>();
                self.changes = changes.ok_or_else(|| format!("{value} includes an unknown kind of change"))?;
            }
            _ => return Err(format!("there is no setting {name}")),
        }
        Ok(())
    }
}

/// Draws a feature from its own random stream, so that the seeds without the feature keep their runs.
fn is_on(switch: Option<Switch>, seed: u64, per_mille: u64) -> bool {
    switch.map_or_else(|| Rng::new(seed).per_mille(per_mille), |switch| switch == Switch::On)
}

/// Limits by time, by size or both, small enough that retention overtakes stopped followers and consumers.
fn draw_retention(seed: u64, switch: Option<Switch>) -> RetentionPolicy {
    let mut rng = Rng::new(seed ^ 0x7e7a_0000);
    let is_drawn = rng.per_mille(200);
    if !switch.map_or(is_drawn, |switch| switch == Switch::On) {
        return RetentionPolicy::default();
    }
    let kind = rng.below(3);
    RetentionPolicy {
        ms: (kind != 0).then(|| rng.between(30, 400)),
        bytes: (kind != 1).then(|| rng.between(1_000, 15_000)),
    }
}
