//! Brokers: sessions, fences, topics, and the history that tells why leaders changed.

use std::sync::Arc;
use std::time::Instant;

use klamm_metadata::Image;
use klamm_metadata::history::render;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{CreatableTopic, CreateTopicsRequest, DeletableTopic, DeleteTopicsRequest};
use klamm_proto::controller::v1::SubmitRequest;
use klamm_proto::controller::v1::controller_server::Controller;
use klamm_tests::slow_link::SlowLink;
use klamm_transport::Dialer;
use klamm_transport::tls::ConnectionInfo;
use klamm_types::{ErrorCode, NodeId, PartitionId};
use openraft::async_runtime::watch::WatchReceiver;
use tonic::Code;

use super::harness::{Cluster, LIMIT, TestBroker, client_identity};
use crate::service::BrokerService;
use crate::{ControllerClient, MetadataEvent};

/// Waits until the active controller's image shows the broker as fenced, or as not fenced.
pub fn wait_for_fence(cluster: &Cluster, broker: i32, fenced: bool) {
    let leader = cluster.wait_for_leader();
    let controller = cluster.controller(leader).clone();
    let mut applied = controller.node.feed.watch();
    cluster.on(leader, async move {
        while controller
            .image()
            .broker(NodeId(broker))
            .is_none_or(|broker| broker.fenced != fenced)
        {
            applied.changed().await.unwrap();
        }
    });
}

pub fn create_topic(cluster: &Cluster, name: &str, replicas: i32) -> i32 {
    create_topic_of(cluster, name, 3, replicas)
}

fn create_topic_of(cluster: &Cluster, name: &str, partitions: i32, replicas: i32) -> i32 {
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: replicas,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        validate_only: false,
    };
    let reply = cluster.submit(Request::CreateTopics(request));
    let Some(Reply::CreateTopics(reply)) = reply.reply else {
        panic!("no reply about topics: {reply:?}")
    };
    reply.topics[0].error_code
}

/// A final refusal ends the process of the broker that the request is from.
#[test]
fn a_controller_that_does_not_know_the_quorum_yet_refuses_for_now() {
    let mut cluster = Cluster::new(3);
    cluster.start(NodeId(1), None);
    let service = BrokerService::new(cluster.controller(NodeId(1)).node.clone());
    let mut request = tonic::Request::new(SubmitRequest {
        node_id: 2,
        hops: 1,
        ..SubmitRequest::default()
    });
    request.extensions_mut().insert(ConnectionInfo {
        traffic: Arc::default(),
        caller: Some(NodeId(3)),
    });
    let refused = cluster.on(NodeId(1), service.submit(request)).unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
}

#[test]
fn a_killed_broker_is_fenced_and_its_partitions_get_leaders() {
    let cluster = Cluster::started(3);
    let brokers: Vec<TestBroker> = (11..=13).map(|id| TestBroker::start(&cluster, id)).collect();
    for broker in &brokers {
        wait_for_fence(&cluster, broker.id, false);
    }
    assert_eq!(create_topic(&cluster, "orders", 3), 0);
    let mut brokers = brokers;
    let victim = brokers.remove(0);
    let id = victim.id;
    let killed = Instant::now();
    victim.kill();
    wait_for_fence(&cluster, id, true);
    println!("a killed broker was fenced after {:?}", killed.elapsed());
    let image = cluster.controller(cluster.wait_for_leader()).image();
    assert!(
        image
            .partitions()
            .all(|(_, _, state)| state.leader.is_some_and(|leader| leader != NodeId(id)))
    );
}

#[test]
fn sessions_follow_the_active_controller() {
    let mut cluster = Cluster::started(3);
    let broker = TestBroker::start(&cluster, 11);
    wait_for_fence(&cluster, 11, false);
    let leader = cluster.wait_for_leader();
    let killed = Instant::now();
    cluster.kill(leader);
    assert_eq!(create_topic(&cluster, "after", 1), 0);
    println!(
        "a topic was created {:?} after the active controller was killed",
        killed.elapsed()
    );
    wait_for_fence(&cluster, 11, false);
    broker.kill();
    wait_for_fence(&cluster, 11, true);
}

/// The outcome of the first attempt is unknown: it may have deleted the topic.
#[test]
fn a_request_that_is_sent_again_says_so() {
    let mut cluster = Cluster::started(3);
    let client = cluster.client();
    let delete = |cluster: &Cluster| {
        let request = DeleteTopicsRequest {
            topics: vec![DeletableTopic {
                name: Some("gone".into()),
                topic_id: None,
            }],
            again: false,
        };
        let reply = cluster
            .runtime
            .block_on(client.submit(Request::DeleteTopics(request), LIMIT));
        match reply.unwrap().reply {
            Some(Reply::DeleteTopics(reply)) => ErrorCode::from_code(reply.topics[0].error_code as i16),
            other => panic!("no reply about topics: {other:?}"),
        }
    };
    assert_eq!(delete(&cluster), Some(ErrorCode::UnknownTopicOrPartition));
    let leader = cluster.wait_for_leader();
    cluster.kill(leader);
    assert_eq!(delete(&cluster), Some(ErrorCode::None));
    assert_eq!(delete(&cluster), Some(ErrorCode::UnknownTopicOrPartition));
}

/// One decision is one message. On a slow link it takes longer than a source of metadata may be silent.
#[test]
fn a_large_decision_comes_over_a_slow_link() {
    const PARTITIONS: i32 = 10_000;
    let cluster = Cluster::started(1);
    let _broker = TestBroker::start(&cluster, 11);
    wait_for_fence(&cluster, 11, false);
    assert_eq!(create_topic_of(&cluster, "large", PARTITIONS, 1), 0);
    let followed = cluster.runtime.block_on(async {
        let server = cluster.addresses[&NodeId(1)].parse().unwrap();
        let link = SlowLink::to(server, 4_000_000).unwrap();
        let addresses = [(NodeId(1), link.address().to_string())].into();
        let mut follower = ControllerClient::new(addresses, client_identity(100), Dialer::default())
            .unwrap()
            .follow_metadata(0);
        let begin = Instant::now();
        let following = async {
            loop {
                match follower.next().await {
                    Some(MetadataEvent::Batch { batch, .. }) if batch.records.len() > PARTITIONS as usize => return,
                    Some(_) => {}
                    None => panic!("the metadata cannot be followed"),
                }
            }
        };
        tokio::time::timeout(LIMIT, following).await.map(|()| begin.elapsed())
    });
    let took = followed.expect("the decision came");
    assert!(took.as_secs() >= 1, "the link was no slow one: {took:?}");
}

/// The history as text: that of the first partition, and that of the brokers.
fn told(image: &Image) -> (Vec<String>, Vec<String>) {
    let topic = image.topic_by_name("orders").unwrap().id;
    let partition = image.partition_history(topic, PartitionId(0));
    let brokers = image.broker_history();
    (
        partition.iter().map(render::partition).collect(),
        brokers.map(|(id, entry)| render::broker(id, entry)).collect(),
    )
}

/// Makes one node write a snapshot and purge the log that it covers.
fn snapshot_and_purge(cluster: &Cluster, node: NodeId) {
    let raft = cluster.running(node).raft;
    cluster.on(node, async move {
        let last = raft.metrics().borrow_watched().last_applied.unwrap();
        raft.trigger().snapshot().await.unwrap();
        let mut metrics = raft.metrics();
        while metrics.borrow_watched().snapshot < Some(last) {
            metrics.changed().await.unwrap();
        }
        raft.trigger().purge_log(last.index).await.unwrap();
        while metrics.borrow_watched().purged < Some(last) {
            metrics.changed().await.unwrap();
        }
    });
}

#[test]
fn the_history_outlives_controllers_restarts_and_the_log() {
    let mut cluster = Cluster::started(3);
    let mut brokers: Vec<TestBroker> = (11..=13).map(|id| TestBroker::start(&cluster, id)).collect();
    for broker in &brokers {
        wait_for_fence(&cluster, broker.id, false);
    }
    assert_eq!(create_topic(&cluster, "orders", 3), 0);
    brokers.remove(0).kill();
    wait_for_fence(&cluster, 11, true);
    let image = cluster.controller(cluster.wait_for_leader()).image();
    let (partition, fences) = told(&image);
    let index = image.applied_index();
    let process_ended = |text: &String| text.contains("broker 11's process ended (127.0.0.1:");
    assert!(partition.len() == 1 && process_ended(&partition[0]), "{partition:?}");
    let fence = fences
        .iter()
        .find(|text| text.starts_with("broker 11 fenced: its process ended"));
    let fence = fence.expect("the fence is told").clone();
    drop(brokers);

    for id in cluster.alive() {
        cluster.wait_for_applied(id, index);
        snapshot_and_purge(&cluster, id);
    }
    for id in cluster.alive() {
        cluster.kill(id);
    }
    // One of them has nothing, and can only get a snapshot from the others.
    cluster.wipe(NodeId(3));
    cluster.start_all();
    cluster.wait_for_leader();
    for id in cluster.alive() {
        cluster.wait_for_applied(id, index);
        let (later, brokers) = told(&cluster.controller(id).image());
        assert_eq!(later[..1], partition[..], "node {id}");
        assert!(brokers.contains(&fence), "node {id}: {brokers:?}");
    }
    let image = cluster.controller(NodeId(3)).image();
    assert!(!image.controller_history().is_empty(), "the controllers are told too");
}
