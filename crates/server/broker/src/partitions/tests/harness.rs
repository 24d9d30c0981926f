//! Brokers without a controller: tests change a metadata image by records, and the nodes apply it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use klamm_log::{Disk, SimDisk};
use klamm_metadata::Image;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, MetadataBatch, MetadataRecord};
use klamm_replication::{AlterPartition, Limits};
use klamm_transport::Dialer;
use klamm_types::{BrokerEpoch, ClusterId, DirectoryId, NodeId, PartitionId, TopicId, TopicPartition};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::service::Routes;

pub use super::asking::*;
pub use super::orders::*;
pub use super::storage::Storage;
use crate::coordinator::Started;
use crate::data_threads::DataThreads;
use crate::grpc::kafka::FrontEnd;
use crate::grpc::{self, NodeTls};
use crate::partitions::{
    AlterOutcome, ControllerRequests, DirectoryConfig, ImageSource, LastStop, Partitions, PartitionsConfig,
    RecoveryReport, Stopped,
};
use crate::space::SpaceConfig;

pub const CLUSTER: ClusterId = ClusterId(klamm_types::Uuid([7; 16]));

pub fn partition(topic: u128, number: i32) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(topic),
        partition: PartitionId(number),
    }
}

/// The id of a broker's data directory; the first has number 1.
pub fn directory_id(number: u8) -> DirectoryId {
    DirectoryId(klamm_types::Uuid([number; 16]))
}

/// The metadata, as a controller would write it.
#[derive(Default)]
pub struct Meta {
    image: Image,
    broker_epoch: i64,
}

impl Meta {
    pub fn image(&self) -> Arc<Image> {
        Arc::new(self.image.clone())
    }

    pub fn apply(&mut self, records: Vec<Record>) {
        let records = records
            .into_iter()
            .map(|record| MetadataRecord {
                version: 1,
                record: Some(record),
            })
            .collect();
        let batch = MetadataBatch {
            records,
            decided_at_ms: 0,
        };
        self.image
            .apply_batch(self.image.applied_index() + 1, 1, &batch)
            .unwrap();
    }

    pub fn register(&mut self, node: NodeId, address: &str) -> BrokerEpoch {
        self.broker_epoch += 1;
        let broker_epoch = self.broker_epoch;
        self.apply(vec![
            Record::RegisterBroker(schema::RegisterBroker {
                broker: node.0,
                broker_epoch,
                incarnation: id_bytes(&[1; 16]),
                grpc_address: address.to_owned(),
                last_unfenced_epoch: -1,
                fenced: true,
                ..Default::default()
            }),
            Record::BrokerChange(schema::BrokerChange {
                broker: node.0,
                broker_epoch,
                ..Default::default()
            }),
        ]);
        BrokerEpoch(broker_epoch)
    }

    pub fn fence(&mut self, broker: i32) {
        let epoch = self.image.broker(NodeId(broker)).unwrap().epoch;
        self.apply(vec![Record::BrokerChange(schema::BrokerChange {
            broker,
            broker_epoch: epoch.0,
            fenced: true,
            ..Default::default()
        })]);
    }

    /// One partition, led by the first replica, all in sync.
    pub fn create_topic(&mut self, topic: u128, name: &str, replicas: &[i32], settings: &[(&str, &str)]) {
        let topic_id = id_bytes(TopicId::from_u128(topic).as_bytes());
        let mut records = vec![
            Record::Topic(schema::Topic {
                topic_id: topic_id.clone(),
                name: name.to_owned(),
            }),
            Record::Partition(schema::Partition {
                topic_id,
                partition: 0,
                replicas: replicas.to_vec(),
                directories: replicas.iter().map(|_| id_bytes(&[1; 16])).collect(),
                leadership: Some(schema::Leadership {
                    leader: replicas[0],
                    isr: replicas.to_vec(),
                    ..Default::default()
                }),
                assignment: None,
                decision: None,
            }),
        ];
        records.extend(settings.iter().map(|(setting, value)| config(name, setting, value)));
        self.apply(records);
    }

    pub fn set_config(&mut self, topic: &str, setting: &str, value: &str) {
        self.apply(vec![config(topic, setting, value)]);
    }

    pub fn remove_topic(&mut self, topic: u128) {
        let topic_id = id_bytes(TopicId::from_u128(topic).as_bytes());
        self.apply(vec![Record::RemoveTopic(schema::RemoveTopic { topic_id })]);
    }

    /// Changes leader (a new epoch) and ISR.
    pub fn change(&mut self, at: TopicPartition, leader: Option<i32>, isr: &[i32]) {
        let state = self.image.partition(at.topic, at.partition).unwrap();
        let mut leadership = state.to_leadership();
        if let Some(leader) = leader {
            leadership.leader = leader;
            leadership.leader_epoch += 1;
        }
        leadership.isr = isr.to_vec();
        leadership.partition_epoch += 1;
        self.apply(vec![Record::PartitionChange(schema::PartitionChange {
            topic_id: id_bytes(at.topic.as_bytes()),
            partition: at.partition.0,
            leadership: Some(leadership),
            ..Default::default()
        })]);
    }

    pub fn isr(&self, at: TopicPartition) -> Vec<NodeId> {
        self.image.partition(at.topic, at.partition).unwrap().isr.clone()
    }
}

fn config(topic: &str, setting: &str, value: &str) -> Record {
    Record::Config(schema::Config {
        resource_type: schema::ResourceType::Topic.into(),
        resource_name: topic.to_owned(),
        name: setting.to_owned(),
        value: Some(value.to_owned()),
    })
}

/// One broker.
pub struct Node {
    pub id: NodeId,
    pub partitions: Partitions,
    pub report: RecoveryReport,
    pub address: String,
    /// For tests that start coordinators.
    pub coordinators: Started,
    shutdown: watch::Sender<bool>,
    server: tokio::task::JoinHandle<()>,
}

impl Node {
    pub async fn start(id: i32, storage: &Storage, last_stop: LastStop) -> Node {
        let config = PartitionsConfig {
            node: NodeId(id),
            directory_hang_timeout: Duration::from_secs(30),
            tier: None,
            flush_threads: 2,
            journal_bytes: storage.journal_bytes,
            journal_dir: None,
            slow_request: Duration::ZERO,
            catch_up_disk_percent: 50,
            redirects_consumers: false,
            catch_up_bytes_per_second: 100 << 20,
            scrub: Default::default(),
            compaction_bytes_per_second: 100 << 20,
            background_threads: 2,
            inbox_bytes_max: 16 << 20,
            tail_bytes_max: 1 << 20,
            tails_bytes_max: 128 << 20,
            // Only brokers with many threads can afford parallel links.
            replica_bytes_max: if storage.data_threads > 2 { 64 << 20 } else { 4 << 20 },
            capacity: super::storage::CAPACITY,
            checkpoint_interval: storage.checkpoint_interval,
            retention_interval: Duration::from_secs(3600),
            space: SpaceConfig::SMALL,
            limits: Limits::default(),
            wall_clock: klamm_transport::WallClock::unchecked(),
            control_runtime: Handle::current(),
            data_threads: DataThreads::new(Handle::current(), vec![Handle::current(); storage.data_threads - 1]),
            dialer: Dialer::default(),
        };
        let disks = std::iter::once(&storage.disk).chain(&storage.more_disks);
        let directory = |(disk, number): (&Arc<dyn Disk>, u8)| DirectoryConfig {
            id: directory_id(number),
            path: storage.path.clone(),
            disk: Arc::clone(disk),
            last_stop,
            file_system: number.into(),
        };
        let directories: Vec<_> = disks.zip(1..).map(directory).collect();
        let start = move || Partitions::start(config, &directories, Vec::new()).unwrap();
        let (partitions, mut reports) = tokio::task::spawn_blocking(start).await.unwrap();
        let (_, report) = reports.swap_remove(0);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (shutdown, stopping) = watch::channel(false);
        let coordinators = Started::default();
        let services = grpc::Services {
            pending_connections_max: 256,
            open: Routes::default(),
            control: Routes::default(),
            data: Some(crate::services::data_routes(&partitions, coordinators.clone())),
            kafka: FrontEnd::default(),
            data_threads: DataThreads::current(),
            tls: NodeTls::default(),
        };
        let server = tokio::spawn(grpc::serve(listener, services, stopping));
        Node {
            id: NodeId(id),
            partitions,
            report,
            address,
            coordinators,
            shutdown,
            server,
        }
    }

    /// Closes the logs and ends the server.
    pub async fn stop(self) -> Stopped {
        self.shutdown.send_replace(true);
        let partitions = self.partitions.clone();
        let stopped = tokio::task::spawn_blocking(move || partitions.stop()).await.unwrap();
        self.server.await.unwrap();
        stopped
    }
}

/// Several brokers that share metadata.
pub struct Cluster {
    pub meta: Arc<Mutex<Meta>>,
    pub nodes: Vec<Node>,
    pub storage: Vec<Storage>,
}

impl Cluster {
    pub async fn start(count: i32) -> Cluster {
        Cluster::on((0..count).map(|_| Storage::real()).collect()).await
    }

    /// On simulated disks.
    pub async fn simulated(disks: &[Arc<SimDisk>]) -> Cluster {
        Cluster::on(disks.iter().map(Storage::simulated).collect()).await
    }

    /// On simulated disks, with journals that are ready.
    pub async fn journalled(disks: &[Arc<SimDisk>]) -> Cluster {
        const BYTES: u64 = 1 << 20;
        let with_journal = |disk| Storage {
            journal_bytes: BYTES,
            ..Storage::simulated(disk)
        };
        let cluster = Cluster::on(disks.iter().map(with_journal).collect()).await;
        for node in &cluster.nodes {
            node.partitions.wait_for_journals().await;
        }
        cluster
    }

    /// On simulated disks, without the flushes that checkpoints ask for.
    pub async fn simulated_without_checkpoints(disks: &[Arc<SimDisk>]) -> Cluster {
        let quiet = |disk| Storage {
            checkpoint_interval: Duration::from_secs(3600),
            ..Storage::simulated(disk)
        };
        Cluster::on(disks.iter().map(quiet).collect()).await
    }

    pub async fn on(storage: Vec<Storage>) -> Cluster {
        let count = storage.len() as i32;
        let mut cluster = Cluster {
            meta: Arc::default(),
            nodes: Vec::new(),
            storage,
        };
        for id in 0..count {
            cluster.add(id, LastStop::Unclean).await;
        }
        cluster
    }

    /// Starts a broker on its directory and registers it.
    pub async fn add(&mut self, id: i32, last_stop: LastStop) {
        let node = Node::start(id, &self.storage[id as usize], last_stop).await;
        self.register(node).await;
    }

    async fn register(&mut self, node: Node) {
        let broker_epoch = self.meta.lock().register(node.id, &node.address);
        node.partitions.registered(CLUSTER, broker_epoch);
        self.nodes.retain(|other| other.id != node.id);
        self.nodes.push(node);
        self.nodes.sort_by_key(|node| node.id);
        self.publish().await;
    }

    /// As `add`, on a runtime of its own: when that is shut down, the broker's connections break as if it were killed.
    /// It has a single thread: while one thread drops the streams, a second one could still close them in order.
    pub async fn add_mortal(&mut self, id: i32) -> tokio::runtime::Runtime {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let storage = self.storage[id as usize].share();
        let starting = runtime.spawn(async move { Node::start(id, &storage, LastStop::Unclean).await });
        self.register(starting.await.unwrap()).await;
        runtime
    }

    pub fn node(&self, id: i32) -> &Node {
        self.nodes.iter().find(|node| node.id == NodeId(id)).unwrap()
    }

    pub fn take(&mut self, id: i32) -> Node {
        let index = self.nodes.iter().position(|node| node.id == NodeId(id)).unwrap();
        self.nodes.remove(index)
    }

    pub fn folder(&self, id: usize) -> &Path {
        &self.storage[id].path
    }

    pub fn replace_disk(&mut self, id: usize, disk: Arc<SimDisk>) {
        self.storage[id].disk = disk;
    }

    /// Gives a stopped broker a new simulated disk.
    pub fn empty_disk(&mut self, id: usize) {
        self.storage[id] = Storage {
            checkpoint_interval: self.storage[id].checkpoint_interval,
            ..Storage::simulated(&Arc::new(SimDisk::new()))
        };
    }

    pub fn directory(&self, id: i32) -> &Path {
        &self.storage[id as usize].path
    }

    /// Gives the newest image to every broker, and waits until all have applied it.
    pub async fn publish(&self) {
        let image = self.meta.lock().image();
        for node in &self.nodes {
            node.partitions
                .apply(Arc::clone(&image), ImageSource::Records)
                .wait()
                .await;
        }
    }

    pub async fn change(&self, change: impl FnOnce(&mut Meta)) {
        change(&mut self.meta.lock());
        self.publish().await;
    }

    /// Answers the requests of brokers, as a controller would, until `work` is done.
    pub async fn govern<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::pin!(work);
        loop {
            let (requests, from) = tokio::select! {
                done = &mut work => return done,
                asked = self.asked() => asked,
            };
            self.decide(from, &requests).await;
        }
    }

    /// The next requests from any broker, and that broker.
    async fn asked(&self) -> (ControllerRequests, &Node) {
        let requests = self.nodes.iter();
        let requests = requests.map(|node| Box::pin(node.partitions.controller_requests()));
        let (requests, index, _) = select_all(requests).await;
        (requests, &self.nodes[index])
    }

    async fn decide(&self, from: &Node, requests: &ControllerRequests) {
        for (at, alter) in &requests.alter {
            let outcome = self.alter(*at, alter);
            from.partitions.alter_answered(*at, alter, outcome);
        }
        for at in requests.damage.keys() {
            let mut meta = self.meta.lock();
            let isr = meta.isr(*at);
            if isr.contains(&from.id) {
                let isr: Vec<i32> = isr
                    .iter()
                    .map(|node| node.0)
                    .filter(|node| *node != from.id.0)
                    .collect();
                meta.change(*at, None, &isr);
            }
        }
        from.partitions.damage_reported(requests);
        self.publish().await;
    }

    fn alter(&self, at: TopicPartition, alter: &AlterPartition) -> AlterOutcome {
        let mut meta = self.meta.lock();
        let state = meta.image.partition(at.topic, at.partition).unwrap().clone();
        if state.partition_epoch != alter.partition_epoch {
            return AlterOutcome::StalePartitionEpoch;
        }
        // The leader may still believe in a follower that has stopped since.
        let is_eligible = |(node, epoch): &(NodeId, BrokerEpoch)| {
            let broker = meta.image.broker(*node).unwrap();
            !broker.fenced && broker.epoch == *epoch
        };
        if !alter.isr.iter().all(is_eligible) {
            return AlterOutcome::Ineligible;
        }
        let isr: Vec<i32> = alter.isr.iter().map(|(node, _)| node.0).collect();
        meta.change(at, None, &isr);
        AlterOutcome::Committed {
            partition_epoch: state.partition_epoch.next(),
        }
    }

    /// Answers the requests of brokers until the partition has this ISR.
    pub async fn wait_for_isr(&self, at: TopicPartition, isr: &[i32]) {
        let isr: Vec<NodeId> = isr.iter().map(|node| NodeId(*node)).collect();
        while self.meta.lock().isr(at) != isr {
            let (requests, from) = self.asked().await;
            self.decide(from, &requests).await;
        }
    }

    pub async fn stop(self) {
        for node in self.nodes {
            node.stop().await;
        }
    }
}
