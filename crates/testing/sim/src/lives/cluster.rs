//! One cluster: its metadata, its logs, and the work of its brokers. Each partition has one replica.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata::config::{BACKUP_MAX_LOSS, BACKUP_RETENTION};
use klamm_metadata::decide::{self, Claim, Overlay};
use klamm_metadata::feature::{METADATA_LEVEL_MAX, supported};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::{Cause, Listener};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{DirectoryReport, LastRun, RegisterBrokerRequest, ReplicaLog};
use klamm_record::{Batch, BatchBuilder, BatchOptions};
use klamm_tiering::writer::Limits;
use klamm_tiering::{BuiltObject, ObjectBuilder, ProducerState, Root, keys};
use klamm_types::{BrokerEpoch, EpochStarts, LeaderEpoch, NodeId, Offset, Timestamp, TopicPartition};

use super::store::URL;
use super::{STORMY_STEPS, Surroundings};
use crate::metadata::messages::{create_topic, set_cluster};
use crate::rng::Rng;

pub const BROKER: NodeId = NodeId(1);
pub const LIMITS: Limits = Limits {
    object_bytes: 2048,
    block_bytes: 256,
    page_entries: 3,
    uploads_max: 4,
    upload_interval: Duration::from_secs(5),
    delete_delay: Duration::from_secs(2),
    retry_pause: Duration::from_millis(200),
};

pub struct Cluster {
    pub number: usize,
    pub image: Arc<Image>,
    /// The metadata from which the operator would recover the quorum.
    pub saved: Arc<Image>,
    pub logs: BTreeMap<TopicPartition, Log>,
    pub skew_ms: i64,
    pub now: Timestamp,
    pub process: Process,
    /// Replaces the plain producer.
    pub workload: Option<super::workload::Workload>,
    rng: Rng,
}

/// What a restart forgets.
#[derive(Default)]
pub struct Process {
    pub guards: BTreeMap<NodeId, klamm_hosting::writers::Guard>,
    pub writers: super::tier::Writers,
    pub backups: super::backup::Backups,
    pub restores: BTreeMap<u64, klamm_restore_points::restore::phases::Restore>,
}

#[derive(Clone, Default)]
pub struct Log {
    pub start: Offset,
    pub end: Offset,
    pub epochs: EpochStarts,
    /// The first offset of the open transaction.
    pub open: Option<Offset>,
    pub recopy_offset: Offset,
    /// The local batches, which may begin below the log start.
    pub batches: Vec<Batch>,
}

impl Log {
    pub fn local_start(&self) -> Offset {
        self.batches.first().map_or(self.end, Batch::base_offset)
    }

    pub fn stable_end(&self) -> Offset {
        self.open.unwrap_or(self.end).max(self.start)
    }

    pub fn bytes_from(&self, offset: Offset) -> u64 {
        self.batches
            .iter()
            .filter(|batch| batch.next_offset() > offset)
            .map(|batch| batch.size() as u64)
            .sum()
    }

    pub fn append(&mut self, batch: Batch, epoch: LeaderEpoch) {
        self.epochs.assign(epoch, self.end);
        let batch = batch.assigned(self.end, epoch);
        self.end = batch.next_offset();
        self.batches.push(batch);
    }

    pub fn build(&self, offsets: Range<Offset>, bytes_max: usize) -> Option<BuiltObject> {
        let mut builder = ObjectBuilder::new(bytes_max, LIMITS.block_bytes);
        for batch in self.batches.iter().filter(|batch| batch.next_offset() > offsets.start) {
            if batch.next_offset() > offsets.end || !builder.has_room(batch) {
                break;
            }
            builder.push(batch);
        }
        builder
            .finish(Vec::new(), ProducerState::default())
            .filter(|built| built.base <= offsets.start)
    }
}

impl Cluster {
    pub fn new(around: &mut Surroundings) -> Cluster {
        around.ledger.clusters += 1;
        let mut cluster = Cluster {
            number: around.ledger.clusters,
            image: Arc::new(Image::new()),
            saved: Arc::new(Image::new()),
            logs: BTreeMap::new(),
            skew_ms: 0,
            now: around.store.now,
            process: Process::default(),
            workload: None,
            rng: Rng::new(around.rng.number()),
        };
        cluster.change(|overlay| decide::bootstrap(overlay, None, METADATA_LEVEL_MAX));
        cluster.restart();
        cluster.decide(&set_cluster(BACKUP_RETENTION, "12000"));
        around.say(&cluster, "begins", cluster.root().generation);
        cluster
    }

    /// A stopped cluster with the same metadata and logs.
    pub fn copy_disks(&self, around: &mut Surroundings) -> Cluster {
        Cluster {
            image: Arc::clone(&self.image),
            saved: Arc::clone(&self.saved),
            logs: self.logs.clone(),
            process: Process::default(),
            workload: self.workload.clone(),
            rng: Rng::new(around.rng.number()),
            ..*self
        }
    }

    pub fn create_topics(&mut self, around: &mut Surroundings) {
        for (name, is_tiered) in [("tiered", true), ("plain", false)] {
            let settings = [
                ("remote.storage.enable", is_tiered.to_string()),
                ("retention.ms", "-1".to_owned()),
            ];
            self.decide(&create_topic(
                name,
                &vec![vec![BROKER]; if is_tiered { 1 } else { 2 }],
                &settings,
            ));
        }
        if around.rng.per_mille(800) {
            self.turn_backups_on();
        }
    }

    pub fn turn_backups_on(&mut self) {
        self.decide(&set_cluster(BACKUP_MAX_LOSS, "4000"));
    }

    pub fn change<T>(&mut self, decision: impl FnOnce(&mut Overlay) -> T) -> T {
        let mut overlay = Overlay::new(
            &self.image,
            self.now,
            u128::from(self.rng.number()) << 64 | u128::from(self.rng.number()),
        );
        let outcome = decision(&mut overlay);
        decide::note_backups(&mut overlay);
        let batch = overlay.into_batch().expect("the decision's records apply");
        let image = Arc::make_mut(&mut self.image);
        image
            .apply_batch(image.applied_index() + 1, 1, &batch)
            .expect("the batch applies");
        self.logs.retain(|key, _| image.topic(key.topic).is_some());
        for (topic, partition, _) in image.partitions() {
            let key = TopicPartition {
                topic: topic.id,
                partition,
            };
            self.logs.entry(key).or_insert_with(|| {
                let mut log = Log::default();
                if let Some(pointer) = image.tier_pointer(key) {
                    log.start = pointer.log_start.into();
                    log.end = pointer.tiered_end;
                    log.epochs.assign(pointer.last_epoch, log.start);
                }
                log
            });
        }
        outcome
    }

    pub fn decide(&mut self, request: &Request) -> Reply {
        self.change(|overlay| decide::decide(overlay, request, Claim::Free))
    }

    pub fn broker_epoch(&self) -> i64 {
        self.epoch_of(BROKER)
    }

    pub fn epoch_of(&self, broker: NodeId) -> i64 {
        self.image.broker(broker).map_or(-1, |broker| broker.epoch.0)
    }

    pub fn live_brokers(&self) -> Vec<NodeId> {
        self.image
            .brokers()
            .keys()
            .copied()
            .filter(|&broker| self.image.is_alive(broker))
            .collect()
    }

    pub fn host_of(&self, key: TopicPartition) -> NodeId {
        self.image
            .partition(key.topic, key.partition)
            .map_or(BROKER, |state| state.replicas[0])
    }

    pub fn backup_broker(&self) -> NodeId {
        self.image.sweep_broker().unwrap_or(BROKER)
    }

    pub fn leader_epoch(&self, key: TopicPartition) -> LeaderEpoch {
        self.image
            .partition(key.topic, key.partition)
            .map_or(LeaderEpoch::NONE, |state| state.leader_epoch)
    }

    pub fn root(&self) -> Root {
        let own = self.image.generation().expect("the broker has a bucket");
        let cluster_id = self.image.cluster_id().expect("the cluster has begun");
        Root {
            generation: own.id,
            cluster_id,
            parent: own.parent(),
            created_at: own.created_at,
        }
    }

    /// Every partition gets a new leader epoch, and all work in progress ends.
    pub fn restart(&mut self) {
        self.process = Process::default();
        self.restart_broker(BROKER);
    }

    /// The round in progress ends too, because every broker takes part in it.
    pub fn restart_broker(&mut self, broker: NodeId) {
        self.process.guards.remove(&broker);
        self.process.backups = Default::default();
        let incarnation = id_bytes(&u128::from(self.rng.number()).to_be_bytes());
        let hosted = self.logs.iter().filter(|(key, _)| self.host_of(**key) == broker);
        let logs = hosted.map(|(key, log)| ReplicaLog {
            topic_id: id_bytes(key.topic.as_bytes()),
            partition: key.partition.0,
            highest_leader_epoch: log.epochs.before(log.end).0,
            last_epoch: log.epochs.before(log.end).0,
            log_end_offset: log.end.0,
            ..ReplicaLog::default()
        });
        let request = RegisterBrokerRequest {
            broker: broker.0,
            incarnation,
            listeners: vec![Listener {
                name: "CLIENT".to_owned(),
                host: "localhost".to_owned(),
                port: 9091 + broker.0.unsigned_abs(),
            }],
            grpc_address: format!("localhost:{}", 9189 + broker.0),
            last_run: LastRun::Clean.into(),
            features: supported(),
            bucket_url: Some(URL.to_owned()),
            directories: vec![DirectoryReport {
                directory_id: id_bytes(&[broker.0 as u8; 16]),
                stored_broker_epoch: self.epoch_of(broker),
                ..DirectoryReport::default()
            }],
            replica_logs: logs.collect(),
            ..RegisterBrokerRequest::default()
        };
        let reply = self.decide(&Request::RegisterBroker(request));
        let epoch = BrokerEpoch(self.epoch_of(broker));
        assert!(
            self.change(|overlay| decide::unfence(overlay, broker, epoch, Cause::Registration)),
            "{reply:?}"
        );
    }

    /// A failed request ends its task's work for this step.
    pub fn tick(&mut self, around: &mut Surroundings) {
        self.now = Timestamp(around.store.now.0 + self.skew_ms);
        self.produce(around);
        let root = self.root();
        around.ledger.owners.insert(root.generation, self.number);
        if around.has_inspections {
            self.live_brokers()
                .into_iter()
                .for_each(|broker| self.inspect(broker, around));
        }
        if !around.store.is_intact(&keys::root(root.generation))
            && around.store.put(&keys::root(root.generation), root.encode()).is_err()
        {
            return;
        }
        // A broker repeats a refused heartbeat many times within the interval.
        while self.check_writable(self.backup_broker()).is_ok()
            && around
                .store
                .put(
                    &keys::heartbeat(root.generation),
                    root.encode_heartbeat(LIMITS.heartbeat_interval()),
                )
                .is_err()
        {}
        self.tier(around);
        let _ = self.purge(around);
        self.back_up(around);
        for link in Vec::from_iter(self.image.mirror_links().filter(|link| !link.closed).cloned()) {
            let _ = self.follow(&link, around);
        }
    }

    fn produce(&mut self, around: &mut Surroundings) {
        self.transact(around);
        for key in Vec::from_iter(self.logs.keys().copied()) {
            let epoch = self.leader_epoch(key);
            let is_writable = self.image.mirror_write_refusal(key.topic).is_none();
            let is_table = self.image.topic_ids().get(super::workload::TABLE) == Some(&key.topic);
            let log = self.logs.get_mut(&key).expect("the key is listed");
            if is_writable && self.workload.is_none() && around.rng.per_mille(400) {
                let mut batch = BatchBuilder::new(BatchOptions::default());
                for _ in 0..around.rng.between(1, 3) {
                    batch
                        .append(self.now, None, Some(&around.rng.number().to_be_bytes()), &[])
                        .expect("the record is small");
                }
                log.append(batch.build().expect("the batch has a record"), epoch);
                around
                    .ledger
                    .written(key, log.batches.last().expect("a batch was appended"));
            }
            if is_writable && !is_table && around.step < STORMY_STEPS && around.rng.per_mille(25) {
                log.start = Offset(around.rng.between(log.start.0 as u64, log.stable_end().0 as u64) as i64);
            }
            let pointer = self
                .image
                .tier_pointer(key)
                .filter(|_| !self.image.awaits_adoption(key));
            let dispensable = pointer.map_or(log.start, |pointer| Offset(pointer.tiered_end.0 - 20));
            if !self.process.backups.holds_logs() {
                log.batches.retain(|batch| batch.next_offset() > dispensable);
            }
        }
    }
}
