//! The metrics of data directories, tiers and backups that the metadata and the broker's own state provide.

use std::time::SystemTime;

use klamm_broker::metrics::{Definition, Family, Value};
use klamm_broker::partitions::{DirectoryStatus, Partitions};
use klamm_broker::space::Level;
use klamm_metadata::Image;
use klamm_types::{NodeId, PartitionId, Timestamp, TopicPartition};

klamm_broker::definitions! {
    "klamm_";
    /// 1 while a data directory works. Only brokers with several directories report metrics for each one.
    ONLINE = "directory_online": Gauge, "", ["path"];
    /// Size of the disk that holds the directory.
    CAPACITY = "directory_disk_bytes": Gauge, "bytes", ["path"];
    /// Free space on the directory's disk, not counting the node's reserve.
    FREE = "directory_free_bytes": Gauge, "bytes", ["path"];
    /// 1 for the directory's current free-space level.
    LEVEL = "directory_level": Gauge, "", ["path", "level"];
    /// Replicas that are moving into the directory from the broker's other directories.
    MOVES = "directory_incoming_moves": Gauge, "replicas", ["path"];
    /// Replicas in offline data directories, according to this node's metadata.
    OFFLINE_REPLICAS = "cluster_offline_replicas": Gauge, "replicas", [];
    /// The size in the bucket of the topic's partitions that this broker leads.
    TIERED = "tier_remote_bytes": Gauge, "bytes", ["topic"];
    /// The time whose writes a restore would lose now. Every node reports the backup metrics while backups are on.
    POSSIBLE_LOSS = "backup_possible_loss_seconds": Gauge, "seconds", [];
    /// The limit `klamm.backup.max.loss.ms`.
    MAX_LOSS = "backup_max_loss_seconds": Gauge, "seconds", [];
    /// 1 if the last attempt at a restore point has failed; `klamm backup status` gives the cause.
    FAILING = "backup_failing": Gauge, "", [];
    /// The size of the records in the newest restore point, including tiered ones.
    BACKUP_BYTES = "backup_bytes": Gauge, "bytes", [];
    /// The data that a long attempt at a restore point has yet to upload.
    BACKUP_REMAINING = "backup_remaining_bytes": Gauge, "bytes", [];
    /// The time since the last complete verification of the backup began, or else since backups were turned on.
    UNVERIFIED = "backup_unverified_seconds": Gauge, "seconds", [];
    /// Damaged or missing objects that a verification could not repair, up to 20; `klamm backup status` lists them.
    DAMAGED = "backup_damaged_objects": Gauge, "objects", [];
    /// 1 while the bucket has a second writer, so that this cluster deletes nothing there; 2 if it does not write either.
    CONFLICT = "bucket_conflict": Gauge, "", [];
    /// The size of the objects that this cluster still reads from another cluster's folder.
    INHERITED = "tier_inherited_bytes": Gauge, "bytes", [];
}

fn gauge(definition: &'static Definition, value: f64) -> Family {
    Family::single(definition, Value::Gauge(value))
}

/// These metrics come from the metadata, so they do not depend on the broker that takes the restore points.
pub(super) fn of_cluster(image: &Image) -> Vec<Family> {
    let now = Timestamp::from(SystemTime::now());
    let mut families = vec![gauge(&OFFLINE_REPLICAS, offline_replicas(image) as f64)];
    if image.generation().is_some() {
        let conflict = image
            .bucket_conflict()
            .map_or(0.0, |conflict| 1.0 + f64::from(conflict.is_stale));
        families.push(gauge(&CONFLICT, conflict));
        families.push(gauge(
            &INHERITED,
            image.inherited_bytes().fold(0.0, |sum, (_, bytes)| sum + bytes as f64),
        ));
    }
    if let Some((config, loss_ms)) = image.backup_config().zip(image.backup_loss_ms(now)) {
        let state = image.backup();
        let verification = state.verification.as_ref();
        let since = verification
            .map(|known| known.verified_at_ms)
            .filter(|&ms| ms > 0)
            .unwrap_or(state.enabled_at_ms);
        families.extend([
            gauge(&UNVERIFIED, now.0.saturating_sub(since).max(0) as f64 / 1000.0),
            gauge(&DAMAGED, verification.map_or(0, |known| known.damage.len()) as f64),
            gauge(&POSSIBLE_LOSS, loss_ms as f64 / 1000.0),
            gauge(&MAX_LOSS, config.max_loss_ms as f64 / 1000.0),
            gauge(&FAILING, f64::from(!state.problem.is_empty())),
            gauge(&BACKUP_REMAINING, state.bytes_left as f64),
        ]);
        families.extend(
            state
                .newest
                .iter()
                .map(|point| gauge(&BACKUP_BYTES, point.bytes as f64)),
        );
    }
    families
}

fn offline_replicas(image: &Image) -> usize {
    let directories = image.brokers().values().flat_map(|broker| &broker.directory_states);
    let offline: Vec<_> = directories.filter(|one| one.offline).map(|one| one.id).collect();
    if offline.is_empty() {
        return 0;
    }
    let states = image.live_topics().flat_map(|topic| &topic.partitions);
    let used = states.flat_map(|state| &state.directories);
    used.filter(|id| offline.contains(id)).count()
}

pub(super) fn of_broker(image: &Image, node: NodeId, partitions: &Partitions) -> Vec<Family> {
    let (directories, mut families) = (partitions.directories(), Vec::new());
    if directories.len() > 1 {
        families.extend(of_directories(&directories, partitions));
    }
    if let Some(tier) = partitions.tier() {
        families.extend(tier.families());
        families.push(tiered_bytes(image, node));
    }
    families
}

fn of_directories(directories: &[DirectoryStatus], partitions: &Partitions) -> [Family; 5] {
    let [mut online, mut capacity, mut free, mut levels, mut incoming] =
        [&ONLINE, &CAPACITY, &FREE, &LEVEL, &MOVES].map(Family::new);
    let moves = partitions.directory_moves();
    for directory in directories {
        let path = || vec![directory.path.display().to_string()];
        online.push(path(), Value::Gauge(f64::from(directory.failure.is_none())));
        let Some(room) = &directory.room else { continue };
        let arriving = moves.iter().filter(|one| Some(one.target) == directory.id);
        incoming.push(path(), Value::Gauge(arriving.count() as f64));
        capacity.push(path(), Value::Gauge(room.capacity as f64));
        free.push(path(), Value::Gauge(room.available as f64));
        for level in Level::ALL {
            let labels = [path(), vec![level.name().to_owned()]].concat();
            levels.push(labels, Value::Gauge(f64::from(level == room.level)));
        }
    }
    [online, capacity, free, levels, incoming]
}

fn tiered_bytes(image: &Image, node: NodeId) -> Family {
    let mut family = Family::new(&TIERED);
    for topic in image.tiered_topics().filter_map(|name| image.topic_by_name(name)) {
        let led = (0..)
            .zip(&topic.partitions)
            .filter(|(_, state)| state.leader == Some(node));
        let pointers = led.filter_map(|(number, _)| {
            image.tier_pointer(TopicPartition {
                topic: topic.id,
                partition: PartitionId(number),
            })
        });
        let bytes = pointers
            .map(|pointer| pointer.bytes as f64)
            .reduce(|sum, bytes| sum + bytes);
        if let Some(bytes) = bytes {
            family.push(vec![topic.name.to_string()], Value::Gauge(bytes));
        }
    }
    family
}
