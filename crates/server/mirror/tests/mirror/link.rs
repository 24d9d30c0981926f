//! Discovery, settings, group offsets, promotion, failover and the dry run.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::admin::{ConfigResource, Mirror, MirrorState, NewMirror, NewTopic, NotCopied};
use klamm_client::{
    CommittedOffset, ConsumerConfig, GroupConfig, LeaderEpoch, Offset, ProducerConfig, ProducerRecord, Secret,
    TopicPartition, TransactionalProducerConfig,
};
use tokio::time::Instant;

use crate::support::{EVENT_HUBS, LINK, OlderSource, REDPANDA, Side, eventually};

const TIMEOUT: Duration = Duration::from_secs(30);

impl Side {
    async fn with_topics(nodes: i32, topics: &[(&str, i32)]) -> Side {
        let side = Self::start(nodes).await;
        for &(name, partitions) in topics {
            side.create(NewTopic::new(name).partitions(partitions)).await;
        }
        side
    }

    fn as_source(&self) -> NewMirror {
        NewMirror::new(LINK, self.cluster.bootstrap())
    }

    async fn write_orders(&self, partitions: impl IntoIterator<Item = i32>) {
        self.send(ProducerConfig::default(), partitions.into_iter().map(order))
            .await;
    }

    async fn commit(&self, group: &str, offset: i64) {
        let committed = CommittedOffset {
            leader_epoch: LeaderEpoch(40),
            ..mirrored(offset)
        };
        let offsets = BTreeMap::from([(TopicPartition::new("orders", 0), committed)]);
        assert_eq!(
            self.admin.alter_group_offsets(group, &offsets).await.unwrap(),
            [].into()
        );
    }

    async fn committed(&self, group: &str) -> Option<CommittedOffset> {
        self.admin.list_group_offsets(group).await.unwrap().into_values().next()
    }

    async fn setting(&self, name: &str) -> String {
        let settings = self.admin.describe_configs(&orders()).await.unwrap();
        settings
            .into_iter()
            .find(|setting| setting.name == name)
            .unwrap()
            .value
            .unwrap()
    }

    async fn status_when(&self, is_reached: impl Fn(&Mirror) -> bool) -> Mirror {
        eventually(async || {
            let status = self.admin.mirror_status(LINK).await.unwrap();
            if !status.topics.is_empty() && is_reached(&status) {
                Ok(status)
            } else {
                Err(status)
            }
        })
        .await
    }

    async fn caught_up(&self) -> Mirror {
        self.status_when(|status| status.topics.iter().all(|topic| topic.lag() == Some(0)))
            .await
    }

    async fn reaches(&self, state: MirrorState) -> Mirror {
        self.status_when(|status| !status.busy && status.topics.iter().all(|topic| topic.state == state))
            .await
    }

    async fn promote(&self, outcome: MirrorState) -> Mirror {
        self.admin.promote_mirror(LINK, None).await.unwrap();
        self.reaches(outcome).await
    }

    async fn promote_anyway(&self) -> Mirror {
        self.admin.promote_mirror_accepting_omissions(LINK, None).await.unwrap();
        self.reaches(MirrorState::Promoted).await
    }
}

fn orders() -> ConfigResource {
    ConfigResource::Topic("orders".into())
}

fn order(partition: i32) -> ProducerRecord {
    ProducerRecord::to("orders").partition(partition).value("order")
}

fn mirrored(offset: i64) -> CommittedOffset {
    CommittedOffset {
        metadata: "note".into(),
        ..CommittedOffset::new(Offset(offset))
    }
}

fn names(items: &[NotCopied]) -> Vec<&str> {
    items
        .iter()
        .filter(|item| item.kind != "cluster")
        .map(|item| item.name.as_str())
        .collect()
}

fn omissions(items: &[NotCopied]) -> Vec<&str> {
    let missing = items.iter().filter(|item| item.blocks_promotion);
    missing.map(|item| item.name.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_follows_the_topics_and_settings_that_its_dry_run_lists() {
    let (old, new) = tokio::join!(
        Side::with_topics(1, &[("orders", 1), ("ours", 2)]),
        Side::with_topics(1, &[("ours", 1)])
    );
    old.set(ConfigResource::ClusterDefaults, "log.retention.ms", "-1").await;
    old.set(orders(), "min.insync.replicas", "7").await;
    old.admin.set_password("alice", &Secret::new("password")).await.unwrap();
    old.write_orders([0; 3]).await;
    old.commit("billing", 1).await;
    let start = [(TopicPartition::new("orders", 0), Offset(1))].into();
    old.admin.alter_share_group_offsets("workers", &start).await.unwrap();

    let preview = new.admin.preview_mirror(&old.as_source()).await.unwrap();
    assert!(
        matches!(&preview.topics[..], [topic] if topic.name == "orders" && topic.bytes > Some(0)),
        "{preview:?}"
    );
    assert_eq!(preview.groups, ["billing"]);
    assert_eq!(
        names(&preview.not_copied),
        ["ours", "workers", "alice", "min.insync.replicas of orders"]
    );
    assert_eq!(omissions(&preview.not_copied), ["ours", "workers"]);
    assert_eq!(names(&preview.warnings), ["retention.ms"]);
    let itself = new.admin.create_mirror(&new.as_source()).await.unwrap_err();
    assert!(itself.to_string().contains("cannot mirror itself"), "{itself}");
    assert_eq!(new.admin.list_mirrors().await.unwrap(), []);

    new.mirror(&old).await;
    let status = new.status_when(|status| !status.not_copied.is_empty()).await;
    assert_eq!(
        names(&status.not_copied),
        ["ours", "workers", "min.insync.replicas of orders"]
    );
    assert_eq!(new.setting("retention.ms").await, "-1");
    assert_ne!(new.setting("min.insync.replicas").await, "7");

    old.set(orders(), "retention.ms", "900000").await;
    old.admin.create_partitions("orders", 2).await.unwrap();
    new.status_when(|status| status.topics[0].partitions.len() == 2).await;
    assert_eq!(new.setting("retention.ms").await, "900000");

    let refusal = new.promote(MirrorState::Copying).await.topics.remove(0).message;
    assert!(refusal.unwrap().contains("2 omissions"));
    new.admin.alter_share_group_offsets("workers", &start).await.unwrap();
    new.status_when(|status| omissions(&status.not_copied) == ["ours"])
        .await;

    // A promotion includes a topic that no sync has seen yet.
    old.admin.create_topic(NewTopic::new("late")).await.unwrap();
    assert_eq!(new.promote_anyway().await.topics.len(), 2);
    assert_eq!(new.admin.describe_topic("ours").await.unwrap().partitions.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn group_offsets_follow_until_the_group_moves() {
    let (old, new) = tokio::join!(Side::with_topics(1, &[("orders", 1)]), Side::start(1));
    old.write_orders([0; 5]).await;
    let groups = [("ahead", 99), ("moved", 2), ("standalone", 2), ("rewound", 4)];
    for (group, offset) in groups {
        old.commit(group, offset).await;
    }
    new.mirror(&old).await;
    for (group, offset) in groups {
        eventually(async || {
            let found = new.committed(group).await;
            (found == Some(mirrored(offset.min(5)))).then_some(()).ok_or(found)
        })
        .await;
    }

    let mut consumer = new.client.consumer(ConsumerConfig {
        group: Some(GroupConfig::new("moved")),
        ..ConsumerConfig::default()
    });
    consumer.subscribe(["orders"]).unwrap();
    let first = eventually(async || {
        consumer
            .poll(TIMEOUT)
            .await
            .unwrap()
            .into_iter()
            .next()
            .ok_or("no records")
    });
    assert_eq!(first.await.offset, Offset(2));
    consumer.close().await.unwrap();
    let progress = new.committed("moved").await;
    new.commit("standalone", 3).await;
    for (group, _) in groups {
        old.commit(group, 1).await;
    }

    // The group's progress at the source can't be copied any more.
    old.commit("standalone", 4).await;
    let refused = new.promote(MirrorState::Copying).await;
    assert_eq!(omissions(&refused.not_copied), ["standalone"]);
    old.commit("standalone", 3).await;
    old.commit("idle", 5).await;
    old.commit("one behind", 4).await;

    let status = new.promote(MirrorState::Promoted).await;
    assert_eq!(new.offsets("orders").await.1, Offset(6));
    assert_eq!(new.committed("idle").await, Some(mirrored(6)));
    assert_eq!(new.committed("one behind").await, Some(mirrored(4)));
    assert_eq!(new.committed("rewound").await, Some(mirrored(1)));
    assert_eq!(new.committed("moved").await, progress);
    assert_eq!(new.committed("standalone").await.unwrap().offset, Offset(3));
    assert_eq!(names(&status.not_copied), ["moved", "standalone"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_producer_holds_up_the_promotion_of_all_topics() {
    let (old, new) = tokio::join!(Side::with_topics(1, &[("orders", 99), ("quiet", 1)]), Side::start(3));
    old.write_orders(0..99).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut mirror = old.as_source();
    mirror.config_path = Some(file.path().display().to_string());
    new.admin.create_mirror(&mirror).await.unwrap();
    new.caught_up().await;

    let producer = old.client.producer(ProducerConfig::default()).unwrap();
    let writing = async {
        loop {
            producer.send(order(7)).await.unwrap().await.unwrap();
        }
    };
    let refused = tokio::select! {
        status = new.promote(MirrorState::Copying) => status,
        never = writing => never,
    };
    for topic in refused.topics {
        assert!(topic.message.unwrap().contains("still write to orders-7"));
    }
    producer.flush().await;

    old.write_orders([0; 3]).await;
    old.commit("billing", 4).await;
    let started = Instant::now();
    let promoted = new.promote(MirrorState::Promoted).await;
    println!("promoted 100 partitions in {:?}", started.elapsed());
    assert_eq!(promoted.topics[0].partitions[0].copied_end_offset, Some(Offset(4)));
    assert_eq!(new.committed("billing").await, Some(mirrored(5)));
    new.write_orders(0..99).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_refuses_a_promotion_and_is_reported_by_a_failover() {
    let (old, new) = tokio::join!(Side::with_topics(1, &[("orders", 1)]), Side::start(1));
    old.write_orders([0; 2]).await;
    let mut producer = old
        .client
        .transactional_producer(TransactionalProducerConfig::new("open"))
        .await
        .unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction.send(order(0)).await.unwrap().await.unwrap();
    new.mirror(&old).await;
    new.caught_up().await;
    let message = new
        .promote(MirrorState::Copying)
        .await
        .topics
        .remove(0)
        .message
        .unwrap();
    assert!(
        message.contains("open in orders-0 at the source, from offset 2"),
        "{message}"
    );

    old.cluster.stop().await;
    new.status_when(|status| status.error.is_some()).await;
    new.admin.fail_over_mirror(LINK, None).await.unwrap();
    let topic = new.reaches(MirrorState::Promoted).await.topics.remove(0);
    let report = &topic.partitions[0];
    assert!(topic.failed_over && report.caught_up_at_ms.is_some(), "{topic:?}");
    assert_eq!(
        [report.copied_end_offset, report.recorded_source_end_offset],
        [Some(Offset(3)); 2]
    );
    assert!(matches!(report.aborted[..], [(_, Offset(2))]), "{report:?}");
    new.write_orders([0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sources_with_older_api_versions_are_announced_and_promoted() {
    let old = Side::with_topics(1, &[("orders", 1)]).await;
    old.write_orders([0; 3]).await;
    old.commit("billing", 2).await;
    let move_from = async |versions| {
        let (older, new) = tokio::join!(OlderSource::start(&old, versions), Side::start(1));
        let mirror = NewMirror::new(LINK, &older.address);
        let preview = new.admin.preview_mirror(&mirror).await.unwrap();
        let warnings = preview.warnings.iter().map(|item| item.name.as_str());
        assert_eq!(Vec::from_iter(warnings), ["leader epochs", "topic ids"]);
        new.admin.create_mirror(&mirror).await.unwrap();
        new.caught_up().await;
        new.promote(MirrorState::Promoted).await;
        assert_eq!(new.committed("billing").await, Some(mirrored(2)));
    };
    tokio::join!(move_from(EVENT_HUBS), move_from(REDPANDA));
}
