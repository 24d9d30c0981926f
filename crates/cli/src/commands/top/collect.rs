//! Collects one sample of a cluster: asks all brokers at once, each with a short timeout. A failed request is reported
//! as a problem, and the rest of the sample is still used.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::future::Future;
use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::{StreamExt, stream};
use klamm_client::admin::{
    Admin, AdminError, ClusterBroker, ClusterDescription, ConfigResource, GroupListing, OffsetSpec, TopicDescription,
};
use klamm_client::{Client, TopicPartition};
use klamm_types::NodeId;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::sample::{Broker, Disk, Figures, Group, Health, Partition, Sample, State, Topic};
use crate::commands::group::offsets::committed_offsets;
use crate::commands::group::share::start_offsets;
use crate::commands::moves::Moves;
use crate::why::at_http_port;
use klamm_http_client as http;

/// Timeout of each request.
const ANSWER_MAX: Duration = Duration::from_secs(4);
/// Timeout of a TCP connection to a fenced broker, or of an HTTP request to a node. Both only add details.
const ASIDE_MAX: Duration = Duration::from_millis(1500);
/// Groups whose members and offsets are fetched for each sample.
const GROUPS_MAX: usize = 200;
const GROUPS_AT_ONCE: usize = 16;
/// Topics whose `min.insync.replicas` is fetched for each sample; known values are cached.
const CONFIGS_MAX: usize = 20;

/// The HTTP ports of the nodes.
pub struct HttpPorts {
    pub client: http::Client,
    /// Addresses given by the user; otherwise they are derived from the brokers' hosts.
    pub addresses: Option<Vec<String>>,
}

/// Collects samples, and caches what need not be fetched again.
pub struct Collector {
    client: Client,
    admin: Admin,
    started: Instant,
    http: HttpPorts,
    /// The node at each HTTP address, until it stops answering.
    nodes: BTreeMap<String, i32>,
    min_in_sync: BTreeMap<String, usize>,
}

/// The answers of one broker.
#[derive(Default)]
struct Answers {
    reached: bool,
    ends: BTreeMap<TopicPartition, i64>,
    disk: Option<Disk>,
    sizes: BTreeMap<TopicPartition, u64>,
    groups: Vec<GroupListing>,
    troubles: Vec<String>,
}

impl Collector {
    pub fn new(client: Client, http: HttpPorts) -> Collector {
        Collector {
            admin: client.admin(),
            client,
            started: Instant::now(),
            http,
            nodes: BTreeMap::new(),
            min_in_sync: BTreeMap::new(),
        }
    }

    /// Collects one sample.
    ///
    /// # Errors
    /// No broker returns the list of brokers and topics.
    pub async fn look(&mut self) -> Result<Sample, AdminError> {
        // Addresses may have changed since the last sample.
        self.client.refresh();
        let (cluster, quorum) = join(self.admin.describe_cluster(), answer(self.admin.describe_quorum())).await;
        let (cluster, topics) = (cluster?, self.admin.describe_all_topics().await?);
        let moves = answer(Moves::fetch(&self.admin)).await.unwrap_or_default();
        let figures = self.figures(&cluster).await;
        let at = self.started.elapsed();
        let leaders = by_leader(&topics);
        let asked = cluster
            .brokers
            .iter()
            .map(|broker| ask(&self.admin, broker, leaders.get(&broker.id)));
        let (answers, health) = join(join_all(asked), answer(self.admin.describe_broker_health())).await;
        let health = health.unwrap_or_default();
        let mut sample = Sample {
            at,
            cluster_id: cluster.cluster_id.clone(),
            // In newer Kafka clusters Metadata may name any broker as the controller, so the quorum's leader comes
            // first.
            controller: quorum
                .ok()
                .and_then(|quorum| quorum.leader)
                .or(cluster.controller)
                .map(|node| node.0),
            ..Sample::default()
        };
        let mut groups = Vec::new();
        let (mut ends, mut sizes) = (BTreeMap::new(), BTreeMap::new());
        for (broker, answers) in cluster.brokers.iter().zip(answers) {
            let figures = figures.get(&broker.id.0).cloned();
            let health = health.iter().find(|one| one.broker == broker.id).map(Health::from);
            let row = of_broker(broker, &answers, figures, health.unwrap_or_default());
            sample.brokers.insert(broker.id.0, row);
            sample.troubles.extend(answers.troubles);
            ends.extend(answers.ends);
            sizes.extend(
                answers
                    .sizes
                    .into_iter()
                    .map(|(partition, size)| ((broker.id, partition), size)),
            );
            groups.extend(answers.groups);
        }
        self.learn_min_in_sync(&topics).await;
        sample.topics = topics
            .iter()
            .map(|topic| self.of_topic(topic, &moves, &ends, &sizes))
            .collect();
        add_unlisted(&mut sample);
        self.look_at_groups(&mut sample, groups).await;
        Ok(sample)
    }

    /// The metrics that nodes return by HTTP, by node id.
    async fn figures(&mut self, cluster: &ClusterDescription) -> BTreeMap<i32, Figures> {
        let addresses = match &self.http.addresses {
            Some(addresses) => addresses.iter().cloned().collect::<BTreeSet<String>>(),
            None => cluster
                .brokers
                .iter()
                .map(|broker| at_http_port(&broker.host))
                .collect(),
        };
        let (started, known, client) = (self.started, &self.nodes, &self.http.client);
        let asked = addresses.iter().map(|address| {
            let asked = timeout(
                ASIDE_MAX,
                scrape(client, address, known.get(address).copied(), cluster, started),
            );
            async move { (address, asked.await.ok().flatten()) }
        });
        let mut figures = BTreeMap::new();
        let mut nodes = BTreeMap::new();
        for (address, answer) in join_all(asked).await {
            if let Some((node, read)) = answer {
                nodes.insert(address.clone(), node);
                figures.insert(node, read);
            }
        }
        self.nodes = nodes;
        figures
    }

    /// Fetches `min.insync.replicas` where a replica is out of sync. Only those topics can have too few in-sync
    /// replicas.
    async fn learn_min_in_sync(&mut self, topics: &[TopicDescription]) {
        let short = |topic: &&TopicDescription| {
            topic
                .partitions
                .iter()
                .any(|partition| partition.isr.len() < partition.replicas.len())
        };
        let short: BTreeSet<&str> = topics.iter().filter(short).map(|topic| topic.name.as_str()).collect();
        // The setting may change while all replicas are in sync, so cached values are dropped then.
        self.min_in_sync.retain(|topic, _| short.contains(topic.as_str()));
        let unknown = short
            .iter()
            .filter(|topic| !self.min_in_sync.contains_key(**topic))
            .take(CONFIGS_MAX);
        let admin = &self.admin;
        let asked = unknown.map(|topic| async move {
            let resource = ConfigResource::Topic((*topic).to_owned());
            let entries = answer(admin.describe_configs(&resource)).await.ok()?;
            let entry = entries.into_iter().find(|entry| entry.name == "min.insync.replicas")?;
            Some(((*topic).to_owned(), entry.value?.parse().ok()?))
        });
        let learnt = join_all(asked).await;
        self.min_in_sync.extend(learnt.into_iter().flatten());
    }

    fn of_topic(
        &self,
        topic: &TopicDescription,
        moves: &Moves,
        ends: &BTreeMap<TopicPartition, i64>,
        sizes: &BTreeMap<(NodeId, TopicPartition), u64>,
    ) -> Topic {
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        let partitions = topic.partitions.iter().map(|partition| {
            let key = TopicPartition::new(topic.name.as_str(), partition.partition);
            let end = ends.get(&key).copied();
            Partition {
                number: partition.partition,
                leader: partition.leader.map(|node| node.0),
                replicas: ids(&partition.replicas),
                adding: partition.replicas.len() - moves.replication_factor(&topic.name, partition),
                in_sync: ids(&partition.isr),
                end,
                size_bytes: partition.leader.and_then(|leader| sizes.get(&(leader, key)).copied()),
            }
        });
        Topic {
            name: topic.name.as_str().into(),
            min_in_sync: self.min_in_sync.get(&topic.name).copied(),
            partitions: partitions.collect(),
        }
    }

    /// If there are too many groups, those with members come first.
    async fn look_at_groups(&self, sample: &mut Sample, mut groups: Vec<GroupListing>) {
        groups.sort_by_cached_key(|group| (group.state.to_string() == "Empty", group.group_id.clone()));
        sample.groups_left_out = groups.len().saturating_sub(GROUPS_MAX);
        groups.truncate(GROUPS_MAX);
        let asked = groups.iter().map(|group| self.look_at_group(group));
        let looked: Vec<_> = stream::iter(asked).buffer_unordered(GROUPS_AT_ONCE).collect().await;
        for (name, group, trouble) in looked {
            sample.groups.insert(name, group);
            sample.troubles.extend(trouble);
        }
    }

    async fn look_at_group(&self, listed: &GroupListing) -> (String, Group, Option<String>) {
        let name = &listed.group_id;
        let described = answer(async {
            // `describe_group` tries the other kinds first, which would show up in the brokers' error rate.
            match &listed.group_type {
                kind if kind.is_share() => self.admin.describe_share_group(name).await,
                kind if kind.is_streams() => Ok(self.admin.describe_streams_group(name).await?.group),
                _ => self.admin.describe_group(name).await,
            }
        });
        let (mut share_lag, mut share_lag_is_partial, mut stall) = (None, false, None);
        let offsets = async {
            if !listed.group_type.is_share() {
                return self.admin.list_group_offsets(name).await.map(committed_offsets);
            }
            let mut status = self.admin.share_group_status(name).await?;
            stall = status
                .stalls
                .pop_first()
                .map(|(partition, cause)| format!("stalled in {partition}: {cause}"));
            let offsets = status.offsets;
            share_lag_is_partial = offsets.values().any(|offset| offset.error.is_some());
            share_lag = offsets
                .values()
                .filter_map(|offset| offset.lag)
                .reduce(i64::saturating_add);
            Ok(start_offsets(offsets))
        };
        let (described, offsets) = join(described, answer(offsets)).await;
        let trouble = offsets
            .as_ref()
            .err()
            .or(stall.as_ref())
            .map(|reason| format!("group {name}: {reason}"));
        let described = described.ok();
        let state = described.as_ref().map_or(&listed.state, |described| &described.state);
        let group = Group {
            state: state.to_string(),
            members: described.as_ref().map(|described| described.members.len()),
            committed: offsets.ok(),
            share_lag,
            share_lag_is_partial,
        };
        (name.clone(), group, trouble)
    }
}

/// Waits for an answer with a timeout.
async fn answer<T, E: Display>(asked: impl Future<Output = Result<T, E>>) -> Result<T, String> {
    match timeout(ANSWER_MAX, asked).await {
        Ok(Ok(answered)) => Ok(answered),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {ANSWER_MAX:?}")),
    }
}

/// Fetches the metrics of the node at an address, and the node's id. Ignores a node of another cluster.
async fn scrape(
    client: &http::Client,
    address: &str,
    known: Option<i32>,
    cluster: &ClusterDescription,
    started: Instant,
) -> Option<(i32, Figures)> {
    let node = match known {
        Some(node) => node,
        None => {
            let status = client.get(address, "/status").await.ok()?;
            let status: serde_json::Value = serde_json::from_slice(&status).ok()?;
            if status["cluster_id"] != cluster.cluster_id {
                return None;
            }
            i32::try_from(status["node_id"].as_i64()?).ok()?
        }
    };
    let text = client.get(address, "/metrics").await.ok()?;
    let figures = Figures::read(&String::from_utf8_lossy(&text), started.elapsed())?;
    Some((node, figures))
}

type Led = BTreeMap<NodeId, BTreeSet<TopicPartition>>;

fn by_leader(topics: &[TopicDescription]) -> Led {
    let mut led = Led::new();
    for topic in topics {
        let name: std::sync::Arc<str> = topic.name.as_str().into();
        for partition in &topic.partitions {
            if let Some(leader) = partition.leader {
                let key = TopicPartition::new(name.clone(), partition.partition);
                led.entry(leader).or_default().insert(key);
            }
        }
    }
    led
}

/// Fetches everything that only this broker knows.
async fn ask(admin: &Admin, broker: &ClusterBroker, led: Option<&BTreeSet<TopicPartition>>) -> Answers {
    if broker.fenced {
        // The client does not know a fenced broker's address, because Metadata leaves fenced brokers out.
        let address = (broker.host.as_str(), u16::try_from(broker.port).unwrap_or_default());
        let dialled = timeout(ASIDE_MAX, TcpStream::connect(address)).await;
        return Answers {
            reached: matches!(dialled, Ok(Ok(_))),
            ..Answers::default()
        };
    }
    let empty = BTreeSet::new();
    let ends = admin.list_offsets_at(broker.id, led.unwrap_or(&empty), OffsetSpec::Latest);
    let others = join(
        answer(admin.describe_disks(broker.id)),
        answer(admin.list_groups_at(broker.id)),
    );
    let (ends, (directories, groups)) = join(answer(ends), others).await;
    let mut answers = Answers {
        reached: ends.is_ok() || directories.is_ok() || groups.is_ok(),
        ..Answers::default()
    };
    let id = broker.id;
    match ends {
        Ok(listed) => {
            let found = listed
                .into_iter()
                .filter_map(|(partition, end)| Some((partition, end.ok()?.0)));
            answers.ends = found.collect();
        }
        Err(reason) => answers.troubles.push(format!("broker {id}: {reason}")),
    }
    match directories {
        Ok(directories) => {
            let space = klamm_client::admin::Disk::space_of(&directories);
            answers.disk = space.map(|(total_bytes, usable_bytes)| Disk {
                total_bytes,
                usable_bytes,
            });
            for replica in directories.iter().flat_map(|directory| &directory.replicas) {
                answers.sizes.insert(replica.partition.clone(), replica.bytes);
            }
            let offline = directories.iter().filter(|directory| directory.failure.is_some());
            let troubles = offline.map(|directory| format!("broker {id}: {} is offline", directory.path));
            answers.troubles.extend(troubles);
        }
        Err(reason) if answers.reached => answers.troubles.push(format!("broker {id}: {reason}")),
        Err(_) => {}
    }
    match groups {
        Ok(groups) => answers.groups = groups,
        Err(reason) if answers.reached => answers.troubles.push(format!("broker {id}: {reason}")),
        Err(_) => {}
    }
    answers
}

fn of_broker(broker: &ClusterBroker, answers: &Answers, figures: Option<Figures>, health: Health) -> Broker {
    let state = match (broker.fenced, answers.reached) {
        (false, true) => State::Up,
        (false, false) => State::Silent,
        (true, true) => State::Fenced,
        (true, false) => State::Down,
    };
    Broker {
        address: format!("{}:{}", broker.host, broker.port),
        state,
        disk: answers.disk,
        figures,
        health,
    }
}

/// Adds brokers that hold replicas but are not listed: older versions of Kafka leave out those that are down.
fn add_unlisted(sample: &mut Sample) {
    let partitions = sample.topics.iter().flat_map(|topic| &topic.partitions);
    let holders: BTreeSet<i32> = partitions
        .flat_map(|partition| partition.replicas.iter().copied())
        .collect();
    for id in holders {
        sample.brokers.entry(id).or_default();
    }
}
