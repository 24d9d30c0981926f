//! Transactions: what becomes visible, offsets that are committed with records, producers that fence each other, and the
//! administration of transactions.

use std::time::Duration;

use klamm_client::admin::TransactionState;
use klamm_client::{
    Client, CommittedOffset, ConsumerConfig, ErrorCode, GroupConfig, GroupMembership, IsolationLevel, Offset,
    OffsetReset, PartitionId, ProducerConfig, ProducerRecord, Recovery, Start, TopicPartition, Transaction,
    TransactionError, TransactionOutcome, TransactionalProducer, TransactionalProducerConfig,
};

use crate::support::{client, fresh_name, fresh_topic};

/// A client, a fresh topic of three partitions, and a fresh transactional id.
async fn set_up(name: &str) -> (Client, String, String) {
    let client = client().await;
    let topic = fresh_topic(&client, name, 3).await;
    (client, topic, fresh_name(name))
}

async fn producer(client: &Client, id: &str) -> TransactionalProducer {
    let config = TransactionalProducerConfig::new(id);
    client
        .transactional_producer(config)
        .await
        .expect("the producer starts")
}

/// Sends a record to each of the partitions 0 to 2.
async fn send(transaction: &Transaction<'_>, topic: &str, value: &str) {
    for partition in 0..3 {
        let record = ProducerRecord::to(topic).partition(partition).value(value.to_owned());
        drop(transaction.send(record).await.unwrap());
    }
}

/// Commits a transaction with a record in each of the partitions 0 to 2.
async fn commit(producer: &mut TransactionalProducer, topic: &str, value: &str) {
    let transaction = producer.begin().await.unwrap();
    send(&transaction, topic, value).await;
    transaction.commit().await.unwrap();
}

/// Settings of a consumer whose offsets are committed in transactions.
fn group_reader(group: &str) -> ConsumerConfig {
    ConsumerConfig {
        isolation: IsolationLevel::ReadCommitted,
        offset_reset: OffsetReset::Earliest,
        group: Some(GroupConfig {
            auto_commit_interval: None,
            ..GroupConfig::new(group)
        }),
        ..ConsumerConfig::default()
    }
}

/// Waits until no transaction is open in the topic: a commit is answered before it is written in each partition.
async fn settled(client: &Client, topic: &str) {
    let mut ends = Vec::new();
    for isolation in [IsolationLevel::ReadUncommitted, IsolationLevel::ReadCommitted] {
        let config = ConsumerConfig {
            isolation,
            ..ConsumerConfig::default()
        };
        let mut consumer = client.consumer(config);
        consumer.assign_topic(topic, Start::Latest).await.unwrap();
        ends.push(consumer);
    }
    while ends[0].end_offsets().await.unwrap() != ends[1].end_offsets().await.unwrap() {
        tokio::task::yield_now().await;
    }
}

/// All values of a topic up to its end, sorted.
async fn values(client: &Client, topic: &str, isolation: IsolationLevel) -> Vec<String> {
    let config = ConsumerConfig {
        isolation,
        ..ConsumerConfig::default()
    };
    let mut consumer = client.consumer(config);
    consumer.assign_topic(topic, Start::Earliest).await.unwrap();
    let ends = consumer.end_offsets().await.unwrap();
    let mut values = Vec::new();
    while !consumer.has_reached(&ends) {
        let records = consumer.poll(Duration::from_secs(5)).await.unwrap();
        let value = |record: &klamm_client::ConsumerRecord| record.value.clone().unwrap().to_vec();
        values.extend(records.iter().map(|record| String::from_utf8(value(record)).unwrap()));
    }
    values.sort();
    values
}

/// The values of all transactions that were committed, sorted.
async fn committed(client: &Client, topic: &str) -> Vec<String> {
    settled(client, topic).await;
    values(client, topic, IsolationLevel::ReadCommitted).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_visible_as_a_whole_or_not_at_all() {
    let (client, topic, id) = set_up("atomic").await;
    let mut producer = producer(&client, &id).await;

    commit(&mut producer, &topic, "a").await;

    let transaction = producer.begin().await.unwrap();
    send(&transaction, &topic, "b").await;
    transaction.abort().await.unwrap();

    let transaction = producer.begin().await.unwrap();
    let record = ProducerRecord::to(topic.as_str()).partition(0).value("c");
    transaction.send(record).await.unwrap().await.unwrap();
    assert_eq!(values(&client, &topic, IsolationLevel::ReadCommitted).await, ["a"; 3]);
    // Dropped, so it is aborted before the next one.
    drop(transaction);

    commit(&mut producer, &topic, "d").await;

    // The last records of the log are aborted: the end is reached nevertheless.
    let transaction = producer.begin().await.unwrap();
    let record = ProducerRecord::to(topic.as_str()).partition(1).value("e");
    transaction.send(record).await.unwrap().await.unwrap();
    transaction.abort().await.unwrap();
    assert!(producer.finish().await.unwrap().is_none(), "nothing is open");
    producer.close().await.unwrap();

    let committed = committed(&client, &topic).await;
    assert_eq!(committed, ["a", "a", "a", "d", "d", "d"]);
    let all = values(&client, &topic, IsolationLevel::ReadUncommitted).await;
    assert!(all.len() >= 8 && all.contains(&"c".to_owned()), "{all:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_transaction_after_the_other() {
    let (client, topic, id) = set_up("chain").await;
    let mut producer = producer(&client, &id).await;
    for number in 0..50 {
        commit(&mut producer, &topic, &format!("{number:02}")).await;
    }
    producer.close().await.unwrap();
    let expected: Vec<String> = (0..150).map(|index| format!("{:02}", index / 3)).collect();
    assert_eq!(committed(&client, &topic).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_producer_fences_the_one_before() {
    let (client, topic, id) = set_up("fence").await;
    let mut old = producer(&client, &id).await;
    let transaction = old.begin().await.unwrap();
    send(&transaction, &topic, "old").await;

    // It aborts what the old one left open.
    let mut new = producer(&client, &id).await;
    let failure = transaction.commit().await.unwrap_err();
    assert!(failure.recovery() != Recovery::Retry, "{failure:?}");
    let failure = old.begin().await.err().unwrap();
    assert!(
        failure.is_fenced() && failure.recovery() == Recovery::Stop,
        "{failure:?}"
    );
    old.close().await.unwrap();

    commit(&mut new, &topic, "new").await;
    new.close().await.unwrap();
    assert_eq!(committed(&client, &topic).await, ["new"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_record_prevents_the_commit_and_the_next_transaction_succeeds() {
    let (client, topic, id) = set_up("lost").await;
    let mut config = TransactionalProducerConfig::new(id);
    config.producer.request_size_max = 4 << 20;
    config.producer.batch_size = 4 << 20;
    let mut producer = client.transactional_producer(config).await.unwrap();

    let transaction = producer.begin().await.unwrap();
    send(&transaction, &topic, "lost").await;
    // More than max.message.bytes, so the broker refuses it.
    let large = ProducerRecord::to(topic.as_str())
        .partition(1)
        .value(vec![b'x'; 2 << 20]);
    drop(transaction.send(large).await.unwrap());
    let failure = transaction.commit().await.unwrap_err();
    assert_eq!(failure.recovery(), Recovery::Abort, "{failure:?}");
    assert_eq!(producer.finish().await.unwrap(), Some(TransactionOutcome::Aborted));

    commit(&mut producer, &topic, "kept").await;
    producer.close().await.unwrap();
    assert_eq!(committed(&client, &topic).await, ["kept"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn positions_are_committed_with_the_records() {
    let (client, target, id) = set_up("target").await;
    let source = fresh_topic(&client, "source", 1).await;
    let mut producer = producer(&client, &id).await;
    let transaction = producer.begin().await.unwrap();
    for value in ["1", "2", "3"] {
        let record = ProducerRecord::to(source.as_str()).value(value);
        drop(transaction.send(record).await.unwrap());
    }
    transaction.commit().await.unwrap();

    let mut consumer = client.consumer(group_reader(&fresh_name("copier")));
    consumer.subscribe([source.as_str()]).unwrap();
    for _ in 0..3 {
        consumer.recv().await.unwrap();
    }
    let stored = async |consumer: &klamm_client::Consumer| {
        let found = consumer.committed(consumer.assignment()).await.unwrap();
        found.into_values().map(|committed| committed.offset.0).next()
    };

    let transaction = producer.begin().await.unwrap();
    send(&transaction, &target, "aborted").await;
    transaction.send_positions(&consumer).await.unwrap();
    transaction.abort().await.unwrap();
    assert_eq!(stored(&consumer).await, None);

    let transaction = producer.begin().await.unwrap();
    send(&transaction, &target, "copied").await;
    transaction.send_positions(&consumer).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(stored(&consumer).await, Some(3));
    consumer.close().await.unwrap();
    producer.close().await.unwrap();
    assert_eq!(committed(&client, &target).await, ["copied"; 3]);
}

/// The new owner of the partitions repeats the records, so their results must not be committed.
#[tokio::test(flavor = "multi_thread")]
async fn records_of_revoked_partitions_prevent_the_commit() {
    let (client, target, id) = set_up("results").await;
    let source = fresh_topic(&client, "shared", 2).await;
    let sender = client.producer(ProducerConfig::default()).unwrap();
    for partition in [0, 1] {
        let record = ProducerRecord::to(source.as_str()).partition(partition).value("1");
        sender.send(record).await.unwrap().await.unwrap();
    }
    let config = group_reader(&fresh_name("sharers"));
    let mut first = client.consumer(config.clone());
    first.subscribe([source.as_str()]).unwrap();
    for _ in 0..2 {
        first.recv().await.unwrap();
    }
    let mut producer = producer(&client, &id).await;
    let transaction = producer.begin().await.unwrap();
    send(&transaction, &target, "repeated").await;

    let mut second = client.consumer(config);
    second.subscribe([source.as_str()]).unwrap();
    while second.assignment().is_empty() {
        second.poll(Duration::from_millis(10)).await.unwrap();
        first.poll(Duration::from_millis(10)).await.unwrap();
    }
    let failure = transaction.send_positions(&first).await.unwrap_err();
    assert!(matches!(failure, TransactionError::Revoked { .. }), "{failure:?}");
    let failure = transaction.commit().await.unwrap_err();
    assert_eq!(failure.recovery(), Recovery::Abort, "{failure:?}");
    producer.close().await.unwrap();
    assert!(committed(&client, &target).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_time_out_the_next_transaction_succeeds() {
    let (client, topic, id) = set_up("late").await;
    let config = TransactionalProducerConfig {
        transaction_timeout: Duration::from_millis(100),
        ..TransactionalProducerConfig::new(&id)
    };
    let mut producer = client.transactional_producer(config).await.unwrap();
    for sends_offsets in [false, true] {
        let transaction = producer.begin().await.unwrap();
        let record = ProducerRecord::to(topic.as_str()).partition(0).value("late");
        // On a busy machine the time may be over even before the delivery.
        let _ = transaction.send(record).await.unwrap().await;
        let aborted = async || {
            let described = client.admin().describe_transactions(&[&id]).await.unwrap();
            described[0].state == TransactionState::CompleteAbort
        };
        while !aborted().await {
            tokio::task::yield_now().await;
        }
        if sends_offsets {
            let group = GroupMembership {
                group_id: fresh_name("late"),
                member_id: String::new(),
                generation: -1,
                group_instance_id: None,
            };
            let offsets = [(TopicPartition::new(topic.as_str(), 0), CommittedOffset::new(Offset(1)))];
            let failure = transaction.send_offsets(group, offsets.into()).await.unwrap_err();
            assert_eq!(failure.recovery(), Recovery::Abort, "{failure:?}");
        }
        let failure = transaction.commit().await.unwrap_err();
        assert_eq!(
            (failure.recovery(), failure.may_have_had_effect()),
            (Recovery::Abort, false),
            "{failure:?}"
        );
    }
    loop {
        let transaction = producer.begin().await.unwrap();
        send(&transaction, &topic, "next").await;
        match transaction.commit().await {
            Ok(()) => break,
            Err(failure) => assert_eq!(failure.recovery(), Recovery::Abort, "{failure:?}"),
        }
    }
    producer.close().await.unwrap();
    assert_eq!(committed(&client, &topic).await, ["next"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_is_described_and_aborted_in_its_partition() {
    let (client, topic, id) = set_up("described").await;
    let admin = client.admin();
    let mut producer = producer(&client, &id).await;
    let transaction = producer.begin().await.unwrap();
    let record = ProducerRecord::to(topic.as_str()).partition(2).value("open");
    transaction.send(record).await.unwrap().await.unwrap();

    let listed = admin.list_transactions().await.unwrap();
    let listed = listed.iter().find(|listed| listed.transactional_id == id).unwrap();
    assert_eq!(listed.state, TransactionState::Ongoing);
    let described = admin.describe_transactions(&[&id]).await.unwrap().remove(0);
    let partitions: Vec<String> = described.partitions.iter().map(ToString::to_string).collect();
    assert_eq!(
        (described.producer_id, partitions),
        (listed.producer_id, vec![format!("{topic}-2")])
    );
    assert_eq!(described.timeout, Duration::from_secs(60));
    let unknown = admin.describe_transactions(&["no such id"]).await.unwrap_err();
    assert_eq!(unknown.code(), Some(ErrorCode::TransactionalIdNotFound));

    let partition = PartitionId(2);
    let producers = admin.describe_producers(&topic, partition).await.unwrap();
    assert_eq!(producers.len(), 1);
    assert_eq!(
        (producers[0].producer_id, producers[0].transaction_start),
        (listed.producer_id, Some(Offset(0)))
    );
    admin.abort_transaction(&topic, partition, &producers[0]).await.unwrap();
    settled(&client, &topic).await;
    let producers = admin.describe_producers(&topic, partition).await.unwrap();
    assert_eq!(producers[0].transaction_start, None);
    assert!(values(&client, &topic, IsolationLevel::ReadCommitted).await.is_empty());
    transaction.abort().await.unwrap();
    producer.close().await.unwrap();
}
