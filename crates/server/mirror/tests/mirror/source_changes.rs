//! If the source's log changes in a way that the copy can't follow, the partition fails and keeps its records. A copy
//! that the source's retention overtakes continues.

use klamm_client::admin::{ConfigResource, DeleteBefore, NewMirror, NewTopic};
use klamm_client::{
    IsolationLevel, NodeId, Offset, PartitionId, ProducerRecord, TopicPartition, TransactionalProducerConfig,
};
use klamm_metadata_records::metadata::MirrorLink;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{
    AlterMirrorRequest, NewMirrorTopic, SourceTopic, UpdateMirrorRequest, alter_mirror_request,
};

use crate::support::{EVENT_HUBS, LINK, OlderSource, REDPANDA, Side};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_notices_an_unclean_election_and_a_recreated_topic() {
    let (mut source, copy) = tokio::join!(Side::start(3), Side::start(2));
    let topics = [("clean", vec![3, 2, 1]), ("unclean", vec![3]), ("recreated", vec![1])];
    for (name, replicas) in &topics {
        source
            .create(
                NewTopic::new(*name)
                    .assignments(vec![replicas.clone()])
                    .config("min.insync.replicas", "1"),
            )
            .await;
        source.write(name, 5).await;
    }
    copy.mirror(&source).await;
    for (name, _) in &topics {
        copy.equals(&source, name).await;
    }
    copy.admin.pause_mirror(LINK).await.unwrap();

    // Broker 2 gets a replica that stays empty, and then becomes the leader.
    let unclean = || ConfigResource::Topic("unclean".to_owned());
    source.set(unclean(), "unclean.leader.election.enable", "true").await;
    source
        .set(unclean(), "follower.replication.throttled.replicas", "*")
        .await;
    source
        .set(
            ConfigResource::Broker(NodeId(2)),
            "follower.replication.throttled.rate",
            "0",
        )
        .await;
    source
        .admin
        .reassign_partition(&TopicPartition::new("unclean", 0), &[NodeId(3), NodeId(2)])
        .await
        .unwrap();
    source.cluster.stop_last_node().await;
    source.admin.delete_topic("recreated").await.unwrap();
    source
        .create(NewTopic::new("recreated").assignments(vec![vec![1]]))
        .await;
    for (name, _) in &topics {
        source.write(name, 9).await;
        let leader = copy.cluster.node().image().topic_by_name(name).unwrap().partitions[0].leader;
        let other = NodeId(3 - leader.unwrap().0);
        copy.admin
            .reassign_partition(&TopicPartition::new(*name, 0), &[other])
            .await
            .unwrap();
    }

    copy.admin.resume_mirror(LINK).await.unwrap();
    copy.equals(&source, "clean").await;
    for (name, expected) in [("unclean", "unclean leader election"), ("recreated", "created")] {
        let cause = copy.failure(name).await;
        assert!(cause.contains(expected), "{cause}");
        assert_eq!(copy.offsets(name).await, (Offset(0), Offset(5)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_that_misses_compaction_fails_and_one_that_misses_deleted_records_skips_them() {
    let (source, copy) = tokio::join!(Side::start(1), Side::start(1));
    source.create_compacted("table", "1").await;
    let mut producer = source
        .client
        .transactional_producer(TransactionalProducerConfig::new("billing"))
        .await
        .unwrap();
    let transaction = producer.begin().await.unwrap();
    let record = || ProducerRecord::to("table").key("aborted").value("value");
    transaction.send(record()).await.unwrap().await.unwrap();
    source.create(NewTopic::new("orders")).await;
    source.write("orders", 4).await;
    transaction
        .send(ProducerRecord::to("orders"))
        .await
        .unwrap()
        .await
        .unwrap();
    copy.mirror(&source).await;
    copy.equals(&source, "table").await;
    copy.equals(&source, "orders").await;

    copy.admin.pause_mirror(LINK).await.unwrap();
    transaction.send(record()).await.unwrap().await.unwrap();
    transaction.abort().await.unwrap();
    source.compact("table", Offset(1)).await;
    source.write("orders", 5).await;
    source
        .admin
        .delete_records("orders", PartitionId(0), DeleteBefore::Offset(Offset(8)))
        .await
        .unwrap();

    copy.admin.resume_mirror(LINK).await.unwrap();
    let cause = copy.failure("table").await;
    assert!(cause.contains("raise delete.retention.ms"), "{cause}");
    assert_eq!(copy.offsets("table").await, (Offset(0), Offset(1)));
    copy.equals(&source, "orders").await;
    let orders = copy
        .topic_with("orders", |topic| topic.partitions[0].skipped.is_some())
        .await;
    let skipped = orders.partitions[0].skipped.as_ref().unwrap();
    assert_eq!((skipped.start_offset, skipped.end_offset), (Offset(5), Offset(8)));
    // The abort marker was skipped, and yet the transaction does not hold committed readers back.
    let orders = TopicPartition::new("orders", 0);
    let committed = copy
        .admin
        .fetch_batches(&orders, Offset(8), IsolationLevel::ReadCommitted);
    assert!(!committed.await.unwrap().bytes.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_without_epochs_and_topic_ids_is_resumed_only_if_its_log_is_the_same() {
    let source = Side::start(1).await;
    let rehearse = async |topic: &str, versions| {
        let (older, copy) = tokio::join!(OlderSource::start(&source, versions), Side::start(1));
        source.create(NewTopic::new(topic)).await;
        source.write(topic, 5).await;
        let mut link = NewMirror::new(LINK, &older.address);
        link.topic_pattern = Some(topic.to_owned());
        copy.admin.create_mirror(&link).await.unwrap();
        copy.equals(&source, topic).await;
        older.disconnect();
        source.write(topic, 5).await;
        copy.equals(&source, topic).await;

        copy.admin.pause_mirror(LINK).await.unwrap();
        older.disconnect();
        source.admin.delete_topic(topic).await.unwrap();
        source.create(NewTopic::new(topic)).await;
        source.write(topic, 15).await;
        copy.admin.resume_mirror(LINK).await.unwrap();
        let cause = copy.failure(topic).await;
        assert!(cause.contains("another record at offset 9"), "{cause}");
        assert_eq!(copy.offsets(topic).await, (Offset(0), Offset(10)));
    };
    tokio::join!(rehearse("redpanda", REDPANDA), rehearse("hubs", EVENT_HUBS));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_copied_from_another_cluster_at_the_same_address() {
    let (source, copy) = tokio::join!(Side::start(1), Side::start(1));
    source.create(NewTopic::new("orders")).await;
    source.write("orders", 5).await;
    let port = copy.cluster.node().mirror_port().unwrap();
    let link = AlterMirrorRequest {
        name: LINK.to_owned(),
        change: Some(alter_mirror_request::Change::Create(Box::new(MirrorLink {
            id: 1,
            bootstrap_servers: source.cluster.bootstrap().to_owned(),
            source_cluster_id: "earlier".to_owned(),
            ..Default::default()
        }))),
        ..Default::default()
    };
    let topic = UpdateMirrorRequest {
        broker: port.node().0,
        broker_epoch: port.image().broker(port.node()).unwrap().epoch.0,
        link: LINK.to_owned(),
        link_id: 1,
        new_topics: vec![NewMirrorTopic {
            name: "orders".to_owned(),
            source: Some(SourceTopic {
                partitions: 1,
                ..Default::default()
            }),
            ..Default::default()
        }],
        ..Default::default()
    };
    for request in [Request::AlterMirror(link), Request::UpdateMirror(topic)] {
        port.submit(request, std::time::Duration::from_secs(30)).await.unwrap();
    }
    copy.stalled("orders", "copies from cluster earlier").await;
    assert_eq!(copy.offsets("orders").await, (Offset(0), Offset(0)));
}
