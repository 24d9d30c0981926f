//! A cluster with one topic and one share group, and members that send raw requests.

use std::time::Duration;

use bytes::Bytes;
use klamm_broker::api::{Acks, ProduceRequest, topic_partition};
use klamm_broker::metrics::Value;
use klamm_client::admin::{AlterConfig, NewTopic};
use klamm_client::{Client, ClientConfig};
use klamm_record::{BatchBuilder, BatchOptions};
use klamm_testkit::Cluster;
use klamm_types::{ErrorCode, PartitionId, Timestamp, TopicId};
use klamm_wire::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use klamm_wire::{
    Decode, FindCoordinatorRequest, Reader, Request, ShareFetchRequest, ShareGroupHeartbeatRequest, encode_request,
    read_response_header,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub const TOPIC: &str = "jobs";
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
/// Shorter than a lock, so that an expiry cannot pass for a release.
pub const WAIT: Duration = Duration::from_secs(25);

/// The first offset, the last offset and the delivery count.
pub type Delivery = (i64, i64, i16);
/// The first offset, the last offset and the type.
pub type Acknowledgement = (i64, i64, i8);

pub struct Queue {
    pub cluster: Cluster,
    pub client: Client,
    pub group: String,
    /// The partition that the methods use.
    pub partition: i32,
    topic: TopicId,
}

/// The nodes on which a test wants the partition's leader and the group's coordinator.
pub struct Layout {
    pub nodes: i32,
    pub leader: i32,
    pub coordinator: i32,
}

impl Queue {
    /// A group on one node that starts at the first record.
    pub async fn earliest() -> Queue {
        let queue = Queue::on(Layout {
            nodes: 1,
            leader: 1,
            coordinator: 1,
        })
        .await;
        queue.set("share.auto.offset.reset", "earliest").await;
        queue
    }

    pub async fn on(layout: Layout) -> Queue {
        let cluster = Cluster::with_nodes(layout.nodes).await.unwrap();
        let client = Client::connect(ClientConfig::new(cluster.bootstrap())).await.unwrap();
        let topic = NewTopic::new(TOPIC)
            .partitions(layout.nodes)
            .replication_factor(layout.nodes as i16);
        let topic = client.admin().create_topic(topic).await.unwrap().id;
        let mut queue = Queue {
            cluster,
            client,
            group: "workers".to_owned(),
            partition: 0,
            topic,
        };
        while queue.leader() != Some(layout.leader) {
            queue.partition += 1;
        }
        for number in 0.. {
            queue.group = format!("workers-{number}");
            if queue.coordinator().await == layout.coordinator {
                break;
            }
        }
        queue.heartbeat(0).await;
        queue
    }

    pub async fn set(&self, name: &str, value: &str) {
        let change = AlterConfig::Set {
            name: name.to_owned(),
            value: value.to_owned(),
        };
        self.client
            .admin()
            .alter_group_configs(&self.group, &[change])
            .await
            .unwrap();
    }

    /// Epoch 0 joins the group, which creates its share-partitions, and -1 leaves. Fetches need no membership.
    pub async fn heartbeat(&self, member_epoch: i32) {
        let request = ShareGroupHeartbeatRequest {
            group_id: &self.group,
            member_id: "founder",
            member_epoch,
            rack_id: None,
            subscribed_topic_names: (member_epoch == 0).then(|| vec![TOPIC]),
        };
        until(async || {
            let mut stream = self.connect(self.coordinator().await).await;
            send(&mut stream, &request, 1).await;
            let frame = receive(&mut stream).await;
            (decode::<ShareGroupHeartbeatRequest<'_>>(&frame, 1).error_code == 0).then_some(())
        })
        .await;
    }

    /// Appends one batch.
    pub async fn produce(&self, records: usize) {
        self.produce_aged(records, Duration::ZERO).await;
    }

    pub async fn produce_aged(&self, records: usize, age: Duration) {
        let time = Timestamp((std::time::UNIX_EPOCH.elapsed().unwrap() - age).as_millis() as i64);
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for _ in 0..records {
            builder.append(time, None, Some(b"job"), &[]).unwrap();
        }
        let request = ProduceRequest {
            partition: topic_partition(self.topic, self.partition),
            records: builder.build().unwrap().into_bytes(),
            acks: Acks::All,
            timeout: WAIT,
            transaction: None,
            sender: None,
        };
        let leader = self
            .cluster
            .nodes()
            .nth(self.running_leader().await as usize - 1)
            .unwrap();
        let mut outcomes = leader.backend().unwrap().produce(vec![request]).await.await;
        outcomes.remove(0).unwrap();
    }

    pub async fn member(&self, id: &str) -> Member {
        Member {
            stream: self.connect(self.running_leader().await).await,
            group: self.group.clone(),
            id: id.to_owned(),
            topic: self.topic,
            partition: self.partition,
            epoch: 0,
            max_records: 500,
        }
    }

    /// A metric of the first node, summed over its labels.
    pub async fn metric(&self, name: &str) -> u64 {
        let families = self.cluster.node().metrics().await;
        let family = families.iter().find(|family| family.definition.name == name).unwrap();
        let values = family.samples.iter().map(|sample| match &sample.value {
            Value::Count(count) => *count,
            Value::Gauge(value) => *value as u64,
            Value::Histogram(distribution) => distribution.count(),
        });
        values.sum()
    }

    /// The partition's leader, if all running nodes agree.
    pub fn leader(&self) -> Option<i32> {
        let mut leaders = self.cluster.nodes().map(|node| {
            node.image()
                .partition(self.topic, PartitionId(self.partition))
                .unwrap()
                .leader
        });
        let first = leaders.next()??;
        leaders.all(|leader| leader == Some(first)).then_some(first.0)
    }

    async fn running_leader(&self) -> i32 {
        until(async || {
            self.leader()
                .filter(|&leader| leader as usize <= self.cluster.nodes().count())
        })
        .await
    }

    async fn coordinator(&self) -> i32 {
        let request = FindCoordinatorRequest {
            key: &self.group,
            ..Default::default()
        };
        let mut stream = self.connect(1).await;
        until(async || {
            send(&mut stream, &request, 3).await;
            let frame = receive(&mut stream).await;
            let response = decode::<FindCoordinatorRequest<'_>>(&frame, 3);
            (response.error_code == 0).then_some(response.node_id)
        })
        .await
    }

    async fn connect(&self, node: i32) -> TcpStream {
        let address = self.cluster.bootstrap().split(',').nth(node as usize - 1).unwrap();
        TcpStream::connect(address).await.unwrap()
    }
}

/// A share session. Dropping it closes its connection.
pub struct Member {
    pub max_records: i32,
    stream: TcpStream,
    group: String,
    id: String,
    topic: TopicId,
    partition: i32,
    epoch: i32,
}

impl Member {
    /// Waits for records.
    pub async fn fetch(&mut self) -> Vec<Delivery> {
        self.send(&[], WAIT).await;
        self.receive().await.unwrap()
    }

    /// Acknowledges records, and takes the records that are available now.
    pub async fn poll(&mut self, acknowledgements: &[Acknowledgement]) -> Vec<Delivery> {
        self.send(acknowledgements, Duration::ZERO).await;
        self.receive().await.unwrap()
    }

    pub async fn acknowledge(&mut self, acknowledgements: &[Acknowledgement]) -> Result<(), ErrorCode> {
        let max_records = std::mem::take(&mut self.max_records);
        self.send(acknowledgements, Duration::ZERO).await;
        self.max_records = max_records;
        self.receive().await.map(|deliveries| assert_eq!(deliveries, []))
    }

    pub async fn send(&mut self, acknowledgements: &[Acknowledgement], wait: Duration) {
        let batch = |&(first_offset, last_offset, kind)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![kind],
        };
        let partition = FetchPartition {
            partition_index: self.partition,
            acknowledgement_batches: acknowledgements.iter().map(batch).collect(),
        };
        let request = ShareFetchRequest {
            group_id: Some(&self.group),
            member_id: Some(&self.id),
            share_session_epoch: self.epoch,
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: 1,
            max_records: self.max_records,
            batch_size: self.max_records,
            share_acquire_mode: 1,
            topics: vec![FetchTopic {
                topic_id: self.topic.0,
                partitions: vec![partition],
            }],
            ..Default::default()
        };
        send(&mut self.stream, &request, 2).await;
        self.epoch += 1;
    }

    pub async fn receive(&mut self) -> Result<Vec<Delivery>, ErrorCode> {
        let frame = receive(&mut self.stream).await;
        let response = decode::<ShareFetchRequest<'_>>(&frame, 2);
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        let Some(data) = response.responses.iter().flat_map(|topic| &topic.partitions).next() else {
            return Ok(Vec::new());
        };
        if let Some(code) = [data.acknowledge_error_code, data.error_code]
            .into_iter()
            .find(|&code| code != 0)
        {
            return Err(ErrorCode::from_code(code).unwrap());
        }
        Ok(data
            .acquired_records
            .iter()
            .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
            .collect())
    }
}

pub async fn until<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let (mut pace, began) = (
        tokio::time::interval(Duration::from_millis(5)),
        tokio::time::Instant::now(),
    );
    loop {
        pace.tick().await;
        if let Some(found) = attempt().await {
            return found;
        }
        assert!(began.elapsed() < WAIT, "the condition never held");
    }
}

async fn send(stream: &mut TcpStream, request: &impl Request, version: i16) {
    let frame = encode_request(request, version, 1, Some("tests")).unwrap();
    stream.write_all(&frame.into_bytes()).await.unwrap();
}

async fn receive(stream: &mut TcpStream) -> Bytes {
    let mut frame = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut frame).await.unwrap();
    frame.into()
}

fn decode<R: Request>(frame: &Bytes, version: i16) -> R::Response<'_> {
    let mut reader = Reader::new(frame);
    read_response_header(&mut reader, R::KEY, version).unwrap();
    Decode::decode(&mut reader, version).unwrap()
}
