//! The Rust client's queue consumer with backoff and key order, and beside a member that dies.

use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_client::admin::{AlterConfig, NewTopic};
use klamm_client::{
    ByteStream, Client, ClientConfig, Connecting, Connector, ProducerConfig, ProducerRecord, QueueConfig,
    QueueConsumer, QueueDelivery,
};
use klamm_testkit::Cluster;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::{TOPIC, WAIT, until};

const GROUP: &str = "workers";

async fn start(partitions: i32, settings: &[(&str, &str)]) -> (Cluster, Client) {
    let cluster = Cluster::start().await.unwrap();
    let client = Client::connect(ClientConfig::new(cluster.bootstrap())).await.unwrap();
    let settings = settings.iter().chain(&[("share.auto.offset.reset", "earliest")]);
    let changes = Vec::from_iter(settings.map(|&(name, value)| AlterConfig::Set {
        name: name.to_owned(),
        value: value.to_owned(),
    }));
    client.admin().alter_group_configs(GROUP, &changes).await.unwrap();
    let topic = NewTopic::new(TOPIC).partitions(partitions);
    client.admin().create_topic(topic).await.unwrap();
    (cluster, client)
}

async fn produce(client: &Client, records: impl IntoIterator<Item = ProducerRecord>) {
    let producer = client.producer(ProducerConfig::default()).unwrap();
    for record in records {
        producer.send(record).await.unwrap().await.unwrap();
    }
}

async fn receive(queue: &mut QueueConsumer) -> QueueDelivery {
    timeout(WAIT, queue.receive()).await.unwrap().unwrap()
}

async fn expect(queue: &mut QueueConsumer, offset: i64, count: u16) -> QueueDelivery {
    let delivery = receive(queue).await;
    assert_eq!((delivery.record().offset.0, delivery.delivery_count()), (offset, count));
    delivery
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_key_waits_alone() {
    let settings = [
        ("klamm.share.key.order.enable", "true"),
        ("share.release.backoff.mode", "fixed"),
        ("share.release.backoff.ms", "300"),
    ];
    let (cluster, client) = start(1, &settings).await;
    produce(
        &client,
        ["a", "a", "b", "b"].map(|key| ProducerRecord::to(TOPIC).key(key)),
    )
    .await;
    let mut queue = client.queue_consumer([TOPIC], QueueConfig::new(GROUP)).unwrap();
    let failing = expect(&mut queue, 0, 1).await;
    for offset in [2, 3] {
        expect(&mut queue, offset, 1).await.accept().await.unwrap();
    }
    let released = Instant::now();
    failing.release().await.unwrap();
    let retried = expect(&mut queue, 0, 2).await;
    assert!(released.elapsed() >= Duration::from_millis(300));
    retried.reject().await.unwrap();
    expect(&mut queue, 1, 1).await.accept().await.unwrap();
    queue.close().await.unwrap();
    cluster.stop().await;
}

/// With a connector, all tasks of a client run on the caller's runtime, and die with it.
struct PlainTcp;

impl Connector for PlainTcp {
    fn connect(&self, host: &str, port: u16) -> Connecting {
        let address = (host.to_owned(), port);
        Box::pin(async move { Ok(Box::new(TcpStream::connect(address).await?) as Box<dyn ByteStream>) })
    }
}

/// The wait for a record is shorter than the session timeout.
#[tokio::test(flavor = "multi_thread")]
async fn the_partition_of_a_dead_member_is_lent() {
    let (cluster, client) = start(2, &[]).await;
    let admin = client.admin();
    let mut survivor = client.queue_consumer([TOPIC], QueueConfig::new(GROUP)).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let config = ClientConfig::new(cluster.bootstrap());
    runtime.spawn(async move {
        let client = Client::start_over(config, Arc::new(PlainTcp)).unwrap();
        let _victim = client.queue_consumer([TOPIC], QueueConfig::new(GROUP)).unwrap();
        std::future::pending::<()>().await;
    });
    until(async || {
        let members = admin.describe_share_group(GROUP).await.ok()?.members;
        (Vec::from_iter(members.iter().map(|member| member.assignment.len())) == [1, 1]).then_some(())
    })
    .await;
    // The victim's connections close, and no task is left to leave the group.
    tokio::task::spawn_blocking(|| drop(runtime)).await.unwrap();

    produce(
        &client,
        [0, 1].map(|partition| ProducerRecord::to(TOPIC).partition(partition)),
    )
    .await;
    for _ in 0..2 {
        receive(&mut survivor).await.accept().await.unwrap();
    }
    assert_eq!(admin.share_group_status(GROUP).await.unwrap().absent_members.len(), 1);
    survivor.close().await.unwrap();
    cluster.stop().await;
}
