//! A client outlives a topic, a runtime or a cluster.

use std::time::Duration;

use klamm_client::{Client, ConsumeError, ProduceError, ProducerRecord, SendError, Start};
use klamm_testkit::Cluster;

use crate::support::{client, fresh_topic};

#[tokio::test]
async fn only_a_send_brings_a_deleted_topic_back() {
    let cluster = Cluster::start().await.unwrap();
    let client = Client::builder(cluster.bootstrap()).connect().await.unwrap();
    let producer = client.producer_builder().build().unwrap();
    let store = async |topic| producer.send(ProducerRecord::to(topic)).await.unwrap().await.unwrap();
    let exists = async |name| {
        client
            .admin()
            .list_topics()
            .await
            .unwrap()
            .iter()
            .any(|topic| topic.name == name)
    };
    store("old").await;
    client.admin().delete_topic("old").await.unwrap();
    store("new").await;
    assert!(client.cluster().topic("old").is_none() && !exists("old").await);
    store("old").await;
    assert!(exists("old").await);
    cluster.stop().await;
}

#[tokio::test]
async fn a_client_stays_with_its_cluster_unless_it_may_follow() {
    let (home, other) = (Cluster::start().await.unwrap(), Cluster::start().await.unwrap());
    let builder = Client::builder(home.bootstrap()).api_timeout(Duration::from_secs(10));
    let home_id = builder.connect().await.unwrap().cluster().cluster_id.clone();
    let mut clients = Vec::new();
    for follows in [false, true] {
        let both = Client::builder(format!("{},{}", home.bootstrap(), other.bootstrap())).follow_other_cluster(follows);
        // On a busy machine, the second address can win the first race.
        loop {
            let client = both.clone().connect().await.unwrap();
            if client.cluster().cluster_id == home_id {
                break clients.push(client);
            }
        }
    }
    home.stop().await;
    clients.iter().for_each(Client::refresh);
    clients[1]
        .watch_cluster()
        .wait_for(|cluster| cluster.cluster_id != home_id)
        .await
        .unwrap();
    while clients[0].statistics().connection_failures < 4 {
        assert!(
            clients[0]
                .topic_within("orders", Duration::from_millis(50))
                .await
                .is_err()
        );
    }
    assert_eq!(clients[0].cluster().cluster_id, home_id);
    other.stop().await;
}

#[test]
fn calls_fail_after_the_runtime_has_shut_down() {
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    let (topic, producer, waiting, mut consumer) = runtime().block_on(async {
        let client = client().await;
        let topic = fresh_topic(&client, "runtime", 1).await;
        let producer = client
            .producer_builder()
            .linger(Duration::from_secs(3600))
            .build()
            .unwrap();
        let waiting = producer.send(ProducerRecord::to(topic.as_str())).await.unwrap();
        let mut consumer = client.consumer_builder().build();
        consumer.assign_topic(&topic, Start::Latest).await.unwrap();
        (topic, producer, waiting, consumer)
    });
    runtime().block_on(async {
        assert!(matches!(waiting.await, Err(ProduceError::Closed { .. })));
        assert!(matches!(
            producer.send(ProducerRecord::to(topic)).await,
            Err(SendError::Closed)
        ));
        assert!(matches!(
            producer.send(ProducerRecord::to("unknown")).await,
            Err(SendError::Topic(_))
        ));
        assert!(matches!(consumer.recv().await, Err(ConsumeError::Topic(_))));
    });
}
