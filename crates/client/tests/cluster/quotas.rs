//! Quotas against a real cluster.

use std::time::{Duration, Instant};

use klamm_client::admin::{CreateMode, NewTopic, QuotaEntity};
use klamm_client::{Client, ClientConfig, ErrorCode};

use crate::support::{client, fresh_name};

#[tokio::test(flavor = "multi_thread")]
async fn topic_changes_over_the_quota_are_retried() {
    const KEY: &str = "controller_mutation_rate";
    let (unlimited, client_id) = (client().await, fresh_name("limited"));
    let entity = QuotaEntity {
        client_id: Some(client_id.as_str().into()),
        ..QuotaEntity::default()
    };
    let config = ClientConfig {
        client_id,
        ..unlimited.config().clone()
    };
    let admin = Client::connect(config).await.unwrap().admin();
    let invalid = admin.alter_quotas(&entity, &[(KEY, Some(-1.0))]).await.unwrap_err();
    assert_eq!(invalid.code(), Some(ErrorCode::InvalidRequest));
    admin.alter_quotas(&entity, &[(KEY, Some(1.0))]).await.unwrap();

    // The first topic exceeds the burst of 11 partitions by one.
    let names = [fresh_name("first"), fresh_name("second")];
    let topics = [
        NewTopic::new(&names[0]).partitions(12),
        NewTopic::new(&names[1]).partitions(1),
    ];
    let began = Instant::now();
    let created = admin.create_topics(&topics, CreateMode::Create).await.unwrap();
    let created: Vec<_> = created.into_iter().map(|topic| topic.unwrap().name).collect();
    assert_eq!(created, names);
    assert!(began.elapsed() >= Duration::from_millis(900));
    admin.delete_topic(&names[0]).await.unwrap();

    let quotas = admin.describe_quotas().await.unwrap();
    assert!(
        quotas
            .iter()
            .any(|quota| quota.entity == entity && quota.values[KEY] == 1.0)
    );
    admin.alter_quotas(&entity, &[(KEY, None)]).await.unwrap();
}
