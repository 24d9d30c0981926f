//! A cluster whose nodes run within the process of the test.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::future::BoxFuture;
use klamm_broker::data_threads::DataThreads;
use klamm_broker::metrics::Family;
use klamm_kafka::{Bound, ListenerSettings, Server, Settings};
use klamm_metadata::feature::METADATA_LEVEL_MAX;
use klamm_metadata_records::requests::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, controller_request,
};
use klamm_node::config;
use klamm_node::{AdvertisedListener, Node, Runtimes};
use klamm_security::SecurityProtocol;
use tokio::runtime::{Builder, Handle, Runtime};

/// How long all nodes together may take to become ready.
const READY_MAX: Duration = Duration::from_secs(30);
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// Fewer than in a real cluster, because a test has only a few groups.
const OFFSETS_PARTITIONS: i32 = 4;
/// Smaller than in a real cluster, because a machine with many cores runs many tests at once.
const JOURNAL_BYTES: u64 = 16 << 20;
/// Shorter than Kafka's 45 s, so that tests need not wait that long for a dead member to be removed.
const CONSUMER_SESSION: Duration = Duration::from_secs(8);
/// Kafka's numbers for the operation and the resource type.
const SET: i32 = 0;
const BROKER: i32 = 4;

/// A running cluster. If it is dropped, its tasks end with the runtime; [`Cluster::stop`] stops it cleanly.
pub struct Cluster {
    nodes: Vec<Member>,
    bootstrap: String,
    _folder: tempfile::TempDir,
}

/// A node and its services.
struct Member {
    node: Arc<Node>,
    server: Server,
    mirrors: Option<klamm_mirror::Service>,
    mirror_progress: klamm_mirror::Progress,
    backups: Option<klamm_backup::Service>,
    _threads: Vec<DataThread>,
}

/// A further data thread of a node. The node's first one is the runtime of the test.
struct DataThread(Option<Runtime>);

impl Drop for DataThread {
    /// Dropping a runtime would block, which panics in asynchronous code.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Member {
    async fn stop(self) {
        drop((self.mirrors, self.backups));
        self.server.stop().await;
        if let Err(error) = self.node.stop().await {
            tracing::warn!(%error, "a node did not stop cleanly");
        }
    }
}

impl Cluster {
    /// Starts one node, which is enough for most tests. Topics get one replica.
    pub fn start() -> BoxFuture<'static, anyhow::Result<Cluster>> {
        Cluster::with_nodes(1)
    }

    /// Starts several nodes with replication.
    pub fn with_nodes(count: i32) -> BoxFuture<'static, anyhow::Result<Cluster>> {
        Box::pin(Cluster::found(count, METADATA_LEVEL_MAX, Vec::new()))
    }

    /// Starts nodes that all have these further settings, such as a `bucket_url`. A node has one data thread, unless
    /// `partition_threads` asks for more.
    pub fn with_settings(count: i32, settings: &[(&str, &str)]) -> BoxFuture<'static, anyhow::Result<Cluster>> {
        let settings = settings.iter().map(|&(key, value)| (key.to_owned(), value.to_owned()));
        Box::pin(Cluster::found(count, METADATA_LEVEL_MAX, settings.collect()))
    }

    /// Starts one node in a cluster that is founded at this metadata level, as an older version would have done.
    pub fn at_level(level: u32) -> BoxFuture<'static, anyhow::Result<Cluster>> {
        Box::pin(Cluster::found(1, level, Vec::new()))
    }

    async fn found(count: i32, level: u32, further: Vec<(String, String)>) -> anyhow::Result<Cluster> {
        let folder = tempfile::tempdir()?;
        let grpc: Vec<u16> = (0..count)
            .map(|_| klamm_transport::reserve_port())
            .collect::<Result<_, _>>()?;
        let voters: Vec<_> = (1..)
            .zip(&grpc)
            .map(|(id, port)| format!("{id}@127.0.0.1:{port}"))
            .collect();
        let mut nodes = Vec::new();
        for (id, port) in (1..=count).zip(&grpc) {
            let set = |key: &str, value: String| (key.to_owned(), value);
            let settings = [
                set("node_id", id.to_string()),
                set(
                    "data_dir",
                    folder.path().join(format!("node-{id}")).display().to_string(),
                ),
                set("controllers", voters.join(",")),
                set("grpc_bind", format!("127.0.0.1:{port}")),
                set("group_streams_initial_rebalance_delay_ms", "0".to_owned()),
                set("journal_bytes", JOURNAL_BYTES.to_string()),
                set("offsets_topic_num_partitions", OFFSETS_PARTITIONS.to_string()),
                set(
                    "group_consumer_session_timeout_ms",
                    CONSUMER_SESSION.as_millis().to_string(),
                ),
            ];
            nodes.push(start_node(&[&settings[..], &further[..]].concat(), level).await?);
        }
        let addresses = nodes
            .iter()
            .flat_map(|member| member.server.listeners())
            .map(|bound| bound.address.to_string());
        let bootstrap = addresses.collect::<Vec<_>>().join(",");
        let cluster = Cluster {
            nodes,
            bootstrap,
            _folder: folder,
        };
        cluster.ready().await?;
        cluster.set_defaults().await?;
        Ok(cluster)
    }

    /// `HOST:PORT,…`, for clients.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// The first node.
    pub fn node(&self) -> &Arc<Node> {
        &self.nodes[0].node
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.iter().map(|member| &member.node)
    }

    /// The mirror metrics of all nodes.
    pub fn mirror_metrics(&self) -> Vec<Family> {
        let families = |member: &Member| klamm_mirror::metrics::families(&member.node, &member.mirror_progress);
        self.nodes.iter().flat_map(families).collect()
    }

    /// Stops the running node with the highest id, without first moving its leaderships.
    pub fn stop_last_node(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(member) = self.nodes.pop() {
                member.stop().await;
            }
        })
    }

    /// Stops every node cleanly.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            for member in self.nodes {
                member.stop().await;
            }
        })
    }

    /// Sets defaults for tests: groups don't wait for further members.
    async fn set_defaults(&self) -> anyhow::Result<()> {
        let delay = AlterableConfig {
            name: "group.initial.rebalance.delay.ms".to_owned(),
            operation: SET,
            value: Some("0".to_owned()),
        };
        let defaults = AlterConfigsResource {
            resource_type: BROKER,
            resource_name: String::new(),
            configs: vec![delay],
        };
        let request = controller_request::Request::IncrementalAlterConfigs(IncrementalAlterConfigsRequest {
            resources: vec![defaults],
            validate_only: false,
            replace: false,
        });
        let backend = self.nodes.first().and_then(|member| member.node.backend());
        let backend = backend.context("there is no broker")?;
        let settled = backend.submit(request, READY_MAX).await;
        settled.map_err(|error| anyhow!("setting the defaults of the cluster: {error}"))?;
        Ok(())
    }

    async fn ready(&self) -> anyhow::Result<()> {
        let deadline = tokio::time::Instant::now() + READY_MAX;
        for node in self.nodes() {
            while let Some(reason) = node.unready().await {
                if tokio::time::Instant::now() >= deadline {
                    bail!("the cluster was not ready in time: {reason}");
                }
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        }
        Ok(())
    }
}

async fn start_node(settings: &[(String, String)], level: u32) -> anyhow::Result<Member> {
    let config = config::load(None, &std::collections::BTreeMap::new(), settings)?;
    let listener = ListenerSettings {
        name: "HOST".to_owned(),
        protocol: SecurityProtocol::Plaintext,
        bind_host: Ipv4Addr::LOCALHOST.to_string(),
        bind_port: 0,
        advertised_host: None,
        advertised_port: None,
        security: Default::default(),
        limits: Default::default(),
    };
    let bound = Bound::bind(Settings {
        listeners: vec![listener],
        ..Settings::default()
    })
    .await?;
    let listeners = bound.listeners().iter().map(|listener| AdvertisedListener {
        name: listener.name.clone(),
        host: listener.address.ip().to_string(),
        port: listener.advertised_port,
    });
    let listeners = listeners.collect();
    let mut threads = Vec::new();
    let mut handles = Vec::new();
    for _ in 1..config.partition_threads {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        handles.push(runtime.handle().clone());
        threads.push(DataThread(Some(runtime)));
    }
    let data = DataThreads::new(Handle::current(), handles);
    let runtimes = Runtimes {
        control: Handle::current(),
        data: data.clone(),
    };
    let node = Node::start_at(level, config, listeners, runtimes).await?;
    // The node has both roles, so it has a backend.
    let backend = node.backend().context("the node is not a broker")?;
    let server = bound.serve(backend, data);
    node.set_front_end(server.inside());
    let (node, mirror_progress) = (Arc::new(node), klamm_mirror::Progress::default());
    let mirrors = klamm_mirror::Service::start(&node, mirror_progress.clone());
    let backups = node.backup_port().map(klamm_backup::Service::start);
    Ok(Member {
        node,
        server,
        mirrors,
        mirror_progress,
        backups,
        _threads: threads,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use klamm_client::admin::{AlterConfig, ConfigResource, NewTopic};
    use klamm_client::{Client, ClientConfig};

    use super::*;

    /// What the brokers return to clients for a topic: id, number of partitions and `retention.ms`.
    fn shown(cluster: &Cluster, name: &str) -> BTreeSet<Option<(String, usize, String)>> {
        let images = cluster
            .nodes
            .iter()
            .map(|member| member.node.backend().unwrap().image());
        let topics = images.map(|image| {
            let topic = image.topic_by_name(name)?;
            let settings = image.describe_topic(name);
            let retention = settings.into_iter().find(|setting| setting.name == "retention.ms")?;
            Some((topic.id.to_string(), topic.partitions.len(), retention.value))
        });
        topics.collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_was_done_through_one_broker_is_seen_through_all() {
        let cluster = Cluster::with_nodes(3).await.unwrap();
        let client = Client::connect(ClientConfig::new(cluster.bootstrap())).await.unwrap();
        let (admin, name) = (client.admin(), "again");
        let retention = AlterConfig::Set {
            name: "retention.ms".to_owned(),
            value: "70000".to_owned(),
        };
        for round in 0..20 {
            let topic = NewTopic::new(name)
                .replication_factor(1)
                .config("retention.ms", "60000");
            let created = admin.create_topic(topic).await.unwrap();
            let expected = |partitions, retention: &str| {
                BTreeSet::from([Some((created.id.to_string(), partitions, retention.to_owned()))])
            };
            assert_eq!(shown(&cluster, name), expected(1, "60000"), "round {round}");
            admin.create_partitions(name, 2).await.unwrap();
            assert_eq!(shown(&cluster, name), expected(2, "60000"), "round {round}");
            let resource = ConfigResource::Topic(name.to_owned());
            admin
                .alter_configs(&resource, std::slice::from_ref(&retention))
                .await
                .unwrap();
            assert_eq!(shown(&cluster, name), expected(2, "70000"), "round {round}");
            admin.delete_topic(name).await.unwrap();
            assert_eq!(shown(&cluster, name), BTreeSet::from([None]), "round {round}");
        }
        cluster.stop().await;
    }
}
