//! Clusters with clients, and waits for a mirror's state.

use std::time::Duration;

use klamm_client::admin::{
    Admin, AlterConfig, ConfigResource, MirrorState, MirrorTopic, NewMirror, NewTopic, OffsetSpec,
};
use klamm_client::{
    Client, ClientConfig, IsolationLevel, LeaderEpoch, Offset, PartitionId, ProducerConfig, ProducerRecord,
    TopicPartition,
};
use klamm_record::Batch;
use klamm_testkit::Cluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub const LINK: &str = "old";

/// The source or the destination.
pub struct Side {
    pub cluster: Cluster,
    pub client: Client,
    pub admin: Admin,
}

/// Polls until the check succeeds. A timeout shows the last error.
pub async fn eventually<T, E: std::fmt::Debug>(mut check: impl AsyncFnMut() -> Result<T, E>) -> T {
    let began = std::time::Instant::now();
    loop {
        match check().await {
            Ok(value) => return value,
            Err(state) => assert!(began.elapsed().as_secs() < 30, "timed out: {state:?}"),
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

impl Side {
    pub async fn start(nodes: i32) -> Side {
        let cluster = Cluster::with_nodes(nodes).await.unwrap();
        let client = Client::connect(ClientConfig::new(cluster.bootstrap())).await.unwrap();
        Side {
            cluster,
            admin: client.admin(),
            client,
        }
    }

    pub async fn create(&self, topic: NewTopic) {
        self.admin.create_topic(topic).await.unwrap();
    }

    pub async fn set(&self, resource: ConfigResource, name: &str, value: &str) {
        let (name, value) = (name.to_owned(), value.to_owned());
        self.admin
            .alter_configs(&resource, &[AlterConfig::Set { name, value }])
            .await
            .unwrap();
    }

    /// Mirrors all topics of `source`.
    pub async fn mirror(&self, source: &Side) {
        self.admin
            .create_mirror(&NewMirror::new(LINK, source.cluster.bootstrap()))
            .await
            .unwrap();
    }

    /// Writes to partition 0.
    pub async fn write(&self, topic: &str, count: usize) {
        let record = |number| {
            ProducerRecord::to(topic)
                .partition(0)
                .key(format!("key {number}"))
                .value("value")
        };
        self.send(ProducerConfig::default(), (0..count).map(record)).await;
    }

    pub async fn send(&self, config: ProducerConfig, records: impl IntoIterator<Item = ProducerRecord>) {
        let (producer, mut deliveries) = (self.client.producer(config).unwrap(), Vec::new());
        for record in records {
            deliveries.push(producer.send(record).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }

    /// Waits until the topic's status meets the condition.
    pub async fn topic_with(&self, topic: &str, condition: impl Fn(&MirrorTopic) -> bool) -> MirrorTopic {
        eventually(async || {
            let status = self.admin.mirror_status(LINK).await.unwrap();
            let found = status.topics.iter().find(|one| one.name == topic && condition(one));
            found.cloned().ok_or(status)
        })
        .await
    }

    /// Waits until partition 0 has failed, and returns the cause.
    pub async fn failure(&self, topic: &str) -> String {
        let failed = self.topic_with(topic, |topic| topic.state == MirrorState::Failed).await;
        failed.partitions[0].failure.clone().unwrap()
    }

    /// Waits until partition 0 is stalled for this cause.
    pub async fn stalled(&self, topic: &str, cause: &str) {
        let has_cause = |topic: &MirrorTopic| {
            topic.partitions[0]
                .obstacle
                .as_ref()
                .is_some_and(|text| text.contains(cause))
        };
        self.topic_with(topic, has_cause).await;
    }

    /// The log start offset and the high watermark of partition 0.
    pub async fn offsets(&self, topic: &str) -> (Offset, Offset) {
        let offset = async |spec| {
            self.admin
                .list_offset(topic, PartitionId(0), spec)
                .await
                .unwrap()
                .unwrap()
                .offset
        };
        (offset(OffsetSpec::Earliest).await, offset(OffsetSpec::Latest).await)
    }

    /// The batches of partition 0 that have records, without their leader epochs.
    pub async fn batches(&self, topic: &str) -> Vec<Batch> {
        let (mut next, end) = self.offsets(topic).await;
        let (partition, mut batches) = (TopicPartition::new(topic, 0), Vec::new());
        while next < end {
            let fetched = self
                .admin
                .fetch_batches(&partition, next, IsolationLevel::ReadUncommitted);
            for batch in klamm_record::split_fetched(fetched.await.unwrap().bytes).unwrap() {
                let base = batch.base_offset();
                next = batch.next_offset();
                batches.push(batch.assigned(base, LeaderEpoch::NONE));
            }
        }
        batches.retain(|batch| batch.records_count() > 0);
        batches
    }

    /// Waits until partition 0 has the source's offsets and the same bytes.
    pub async fn equals(&self, source: &Side, topic: &str) {
        self.topic_with(topic, |topic| topic.lag() == Some(0)).await;
        // A fetch fails if the log start overtakes it, so the offsets must settle first.
        eventually(async || {
            let (here, there) = (self.offsets(topic).await, source.offsets(topic).await);
            (here == there).then_some(()).ok_or((here, there))
        })
        .await;
        eventually(async || {
            let here = (self.offsets(topic).await, self.batches(topic).await);
            let there = (source.offsets(topic).await, source.batches(topic).await);
            (here == there).then_some(()).ok_or((here, there))
        })
        .await;
    }

    /// Creates a topic that is compacted almost at once.
    pub async fn create_compacted(&self, topic: &str, delete_retention_ms: &str) {
        let topic = NewTopic::new(topic)
            .config("cleanup.policy", "compact")
            .config("max.compaction.lag.ms", "1");
        self.create(topic.config("delete.retention.ms", delete_retention_ms))
            .await;
    }

    /// Overwrites the first key until compaction has removed the record at `offset`.
    pub async fn compact(&self, topic: &str, offset: Offset) {
        eventually(async || {
            self.write(topic, 1).await;
            let batches = self.batches(topic).await;
            let is_there = |batch: &Batch| {
                batch
                    .records(1 << 20)
                    .unwrap()
                    .any(|record| record.unwrap().offset == offset)
            };
            (!batches.iter().any(is_there)).then_some(()).ok_or("not compacted")
        })
        .await;
    }
}

/// API keys with their highest versions.
pub type Versions = &'static [(i16, i16)];

const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
/// Fetch, ListOffsets and Metadata.
pub const REDPANDA: Versions = &[(1, 11), (2, 4), (METADATA, 8)];
/// The same, and OffsetForLeaderEpoch.
pub const EVENT_HUBS: Versions = &[(1, 6), (2, 2), (METADATA, 5), (23, 0)];

/// A proxy that makes a cluster of one node offer older API versions.
pub struct OlderSource {
    pub address: String,
    /// A change ends all connections, and dropping the sender ends the proxy.
    connections: watch::Sender<()>,
}

impl OlderSource {
    pub async fn start(source: &Side, versions: Versions) -> OlderSource {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (own, target) = (listener.local_addr().unwrap(), source.cluster.bootstrap().to_owned());
        let (connections, mut changes) = watch::channel(());
        tokio::spawn(async move {
            loop {
                let client = tokio::select! {
                    accepted = listener.accept() => accepted.unwrap().0,
                    changed = changes.changed() => if changed.is_ok() { continue } else { return },
                };
                let (mut changes, target) = (changes.clone(), target.clone());
                tokio::spawn(async move {
                    tokio::select! {
                        _ = relay(client, &target, versions) => {}
                        _ = changes.changed() => {}
                    }
                });
            }
        });
        OlderSource {
            address: own.to_string(),
            connections,
        }
    }

    pub fn disconnect(&self) {
        self.connections.send_replace(());
    }
}

async fn relay(mut client: TcpStream, target: &str, versions: Versions) -> std::io::Result<()> {
    let mut broker = TcpStream::connect(target).await?;
    let [real, own] = [broker.peer_addr()?, client.local_addr()?]
        .map(|address| [b"127.0.0.1", &i32::from(address.port()).to_be_bytes()[..]].concat());
    loop {
        let request = read_frame(&mut client).await?;
        broker.write_all(&request).await?;
        let mut response = read_frame(&mut broker).await?;
        match i16::from_be_bytes([request[4], request[5]]) {
            API_VERSIONS => {
                // In flexible versions, a count of one byte precedes entries of seven bytes.
                let count = usize::from(response[10]) - 1;
                for entry in response[11..].as_chunks_mut::<7>().0.iter_mut().take(count) {
                    if let Some((_, max)) = versions.iter().find(|(key, _)| key.to_be_bytes() == entry[..2]) {
                        entry[2..4].fill(0);
                        entry[4..6].copy_from_slice(&max.to_be_bytes());
                    }
                }
            }
            _ => {
                if let Some(at) = response.windows(real.len()).position(|bytes| bytes == real) {
                    response[at..at + own.len()].copy_from_slice(&own);
                }
            }
        }
        client.write_all(&response).await?;
    }
}

/// The frame includes its size.
async fn read_frame(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let size = stream.read_u32().await?;
    let mut frame = size.to_be_bytes().to_vec();
    frame.resize(4 + size as usize, 0);
    stream.read_exact(&mut frame[4..]).await?;
    Ok(frame)
}
