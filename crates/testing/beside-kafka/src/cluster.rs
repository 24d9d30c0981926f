//! One of the two clusters: the connections to its brokers, its API versions, and the topics that cases have created.
//!
//! Requests that prepare a case are sent from here. They are repeated until they succeed, and their responses are not
//! compared.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use klamm_types::Uuid;
use klamm_wire::create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
use klamm_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_wire::metadata_request::MetadataRequestTopic;
use klamm_wire::{
    ApiKey, ApiVersionsRequest, CreateTopicsRequest, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest,
    Reader, Request, Tree, VersionRange, encode_request, read_response, read_response_header,
};

/// How long the preparation of a case may take.
const SETUP: Duration = Duration::from_secs(20);
/// The client id of all requests.
pub const CLIENT: &str = "beside";

/// A topic that every broker knows and whose leaders are ready.
#[derive(Clone, Debug)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
}

pub struct Cluster {
    pub name: &'static str,
    pub cluster_id: String,
    pub versions: BTreeMap<ApiKey, VersionRange>,
    brokers: BTreeMap<i64, String>,
    connections: BTreeMap<i64, Connection>,
    pub topics: BTreeMap<String, Topic>,
    pub sent: usize,
}

impl Cluster {
    /// Finds the brokers and waits until all of them are ready.
    pub fn open(name: &'static str, bootstrap: &str) -> Result<Cluster> {
        let first = bootstrap.split(',').next().unwrap_or(bootstrap);
        let mut cluster = Cluster {
            name,
            cluster_id: String::new(),
            versions: BTreeMap::new(),
            brokers: BTreeMap::from([(0, first.to_owned())]),
            connections: BTreeMap::new(),
            topics: BTreeMap::new(),
            sent: 0,
        };
        let none = MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        let metadata = cluster.until(0, 12, &none, |tree| list(tree, "brokers").len() == 3)?;
        cluster.cluster_id = text(&metadata, "cluster_id");
        cluster.brokers = list(&metadata, "brokers").iter().map(address).collect();
        cluster.connections.clear();
        let software = ApiVersionsRequest {
            client_software_name: CLIENT,
            client_software_version: "1",
            ..Default::default()
        };
        let versions = cluster.until(1, 3, &software, |tree| number(tree, "error_code") == 0)?;
        for api in list(&versions, "api_keys") {
            let Some(key) = i16::try_from(number(api, "api_key")).ok().and_then(ApiKey::from_code) else {
                continue;
            };
            let range = VersionRange::new(number(api, "min_version") as i16, number(api, "max_version") as i16);
            cluster.versions.insert(key, range);
        }
        for broker in 1..=3 {
            // A broker needs a moment before it can assign its first producer ids.
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: 1000,
                ..Default::default()
            };
            cluster.until(broker, 2, &request, |tree| number(tree, "error_code") == 0)?;
        }
        Ok(cluster)
    }

    /// The connection to a broker, opened if there is none.
    pub fn connection(&mut self, broker: i64) -> Result<&mut Connection> {
        if !self.connections.contains_key(&broker) {
            let opened = self.another_connection(broker)?;
            self.connections.insert(broker, opened);
        }
        self.connections
            .get_mut(&broker)
            .context("the connection was just inserted")
    }

    /// Opens an extra connection to a broker, for a request that has to wait.
    pub fn another_connection(&self, broker: i64) -> Result<Connection> {
        let address = self
            .brokers
            .get(&broker)
            .with_context(|| format!("no broker {broker}"))?;
        Connection::open(address).with_context(|| format!("connecting to {address}"))
    }

    /// Closes the connection to a broker; the next request opens a new one.
    pub fn drop_connection(&mut self, broker: i64) {
        self.connections.remove(&broker);
    }

    /// Sends a request and returns the response, which is not compared.
    pub fn call<R: Request>(&mut self, broker: i64, version: i16, request: &R) -> Result<Tree> {
        let frame = encode_request(request, version, 1, Some(CLIENT))?.into_bytes();
        let connection = self.connection(broker)?;
        connection.send(&frame);
        let reply = connection.receive();
        let Reply::Frame(bytes) = reply else {
            self.drop_connection(broker);
            bail!("{}: broker {broker} did not respond to {}", self.name, R::KEY);
        };
        read_answer(R::KEY, version, &bytes)
    }

    /// Repeats a request until `done` accepts the response.
    pub fn until<R: Request>(
        &mut self,
        broker: i64,
        version: i16,
        request: &R,
        done: impl Fn(&Tree) -> bool,
    ) -> Result<Tree> {
        let begin = Instant::now();
        loop {
            let answer = self.call(broker, version, request);
            match &answer {
                Ok(tree) if done(tree) => return answer,
                _ if begin.elapsed() > SETUP => {
                    let last = answer.map_or_else(|error| format!("{error:#}"), |tree| format!("{tree:?}"));
                    bail!(
                        "{}: broker {broker} is not ready; its last response to {} was {last}",
                        self.name,
                        R::KEY
                    )
                }
                _ => std::thread::yield_now(),
            }
        }
    }

    /// Creates a topic if needed. Partition n is led by broker 1 + n mod 3, and all three brokers have a replica.
    pub fn topic(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Result<Topic> {
        if let Some(topic) = self.topics.get(name) {
            return Ok(topic.clone());
        }
        let mut topic = CreatableTopic {
            name,
            num_partitions: -1,
            replication_factor: -1,
            ..Default::default()
        };
        topic.assignments = (0..partitions).map(|index| assignment(index, 3)).collect();
        // The records of the cases have old timestamps, and none may expire while they are used.
        let configs = [("retention.ms", "-1")].iter().chain(configs);
        topic.configs = configs
            .map(|(name, value)| CreatableTopicConfig {
                name,
                value: Some(value),
            })
            .collect();
        self.create(topic, partitions)
    }

    /// Creates a topic, and waits until all brokers know it and all leaders are ready.
    pub fn create(&mut self, topic: CreatableTopic<'_>, partitions: i32) -> Result<Topic> {
        let name = topic.name;
        let request = CreateTopicsRequest {
            topics: vec![topic],
            ..Default::default()
        };
        let created = |tree: &Tree| {
            let code = list(tree, "topics")
                .first()
                .map_or(-1, |topic| number(topic, "error_code"));
            code == 0 || code == 36
        };
        self.until(1, 7, &request, created)?;
        let wanted = MetadataRequestTopic {
            name: Some(name),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: Some(vec![wanted]),
            ..Default::default()
        };
        let mut id = Uuid::ZERO;
        for broker in 1..=3 {
            let known = |tree: &Tree| {
                let topic = &list(tree, "topics")[0];
                let settled =
                    |partition: &Tree| list(partition, "isr_nodes").len() == list(partition, "replica_nodes").len();
                let all = list(topic, "partitions");
                number(topic, "error_code") == 0 && all.len() == partitions as usize && all.iter().all(settled)
            };
            let answer = self.until(broker, 12, &request, known)?;
            if let Some(Tree::Uuid(found)) = list(&answer, "topics")[0].field("topic_id") {
                id = *found;
            }
            let leaders = list(&list(&answer, "topics")[0], "partitions").to_vec();
            for partition in leaders
                .iter()
                .filter(|partition| number(partition, "leader_id") == broker)
            {
                self.await_leader(broker, name, number(partition, "partition_index") as i32)?;
            }
        }
        let topic = Topic {
            name: name.to_owned(),
            id,
        };
        self.topics.insert(name.to_owned(), topic.clone());
        Ok(topic)
    }

    fn await_leader(&mut self, broker: i64, name: &str, partition_index: i32) -> Result<()> {
        let asked = ListOffsetsPartition {
            partition_index,
            timestamp: -1,
            ..Default::default()
        };
        let topic = ListOffsetsTopic {
            name,
            partitions: vec![asked],
        };
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let serves = |tree: &Tree| number(&list(&list(tree, "topics")[0], "partitions")[0], "error_code") == 0;
        self.until(broker, 7, &request, serves)?;
        Ok(())
    }
}

/// Assigns partition n to `replicas` brokers, starting with 1 + n mod 3.
pub fn assignment(partition_index: i32, replicas: i32) -> CreatableReplicaAssignment {
    let broker_ids = (0..replicas)
        .map(|replica| 1 + (partition_index + replica) % 3)
        .collect();
    CreatableReplicaAssignment {
        partition_index,
        broker_ids,
    }
}

/// Parses a response, given without its length field.
fn read_answer(key: ApiKey, version: i16, frame: &Bytes) -> Result<Tree> {
    let mut reader = Reader::new(frame);
    read_response_header(&mut reader, key, version)?;
    Ok(read_response(key, version, &mut reader)?)
}

fn address(broker: &Tree) -> (i64, String) {
    let (host, port) = (text(broker, "host"), number(broker, "port"));
    (number(broker, "node_id"), format!("{host}:{port}"))
}

pub fn list<'t>(tree: &'t Tree, name: &str) -> &'t [Tree] {
    tree.field(name).map_or(&[], Tree::items)
}

pub fn number(tree: &Tree, name: &str) -> i64 {
    tree.field(name).and_then(Tree::number).unwrap_or(i64::MIN)
}

pub fn text(tree: &Tree, name: &str) -> String {
    match tree.field(name) {
        Some(Tree::Text(text)) => text.clone(),
        _ => String::new(),
    }
}

/// How long a response may take. After this time there won't be one.
const TIMEOUT: Duration = Duration::from_secs(6);
const FRAME_MAX: usize = 64 * 1024 * 1024;

/// The response to a frame.
pub enum Reply {
    /// A frame without its length.
    Frame(Bytes),
    Closed,
    Silence,
}

pub struct Connection {
    stream: TcpStream,
}

impl Connection {
    pub fn open(address: &str) -> std::io::Result<Connection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Connection { stream })
    }

    /// Sends raw bytes. Errors are ignored: if the peer has closed the connection, reading will show it.
    pub fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Waits for one frame.
    pub fn receive(&mut self) -> Reply {
        let mut length = [0; 4];
        if let Some(end) = self.fill(&mut length) {
            return end;
        }
        let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > FRAME_MAX {
            return Reply::Closed;
        }
        let mut frame = vec![0; length];
        match self.fill(&mut frame) {
            Some(end) => end,
            None => Reply::Frame(frame.into()),
        }
    }

    /// Fills the buffer, or returns why that failed.
    fn fill(&mut self, buffer: &mut [u8]) -> Option<Reply> {
        match self.stream.read_exact(buffer) {
            Ok(()) => None,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => Some(Reply::Silence),
            Err(_) => Some(Reply::Closed),
        }
    }
}
