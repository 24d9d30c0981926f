//! What a program learns when calls fail, are cancelled, or lose their answers.

mod fake;

use std::time::Duration;

use klamm_types::{ErrorCode, Offset};

use self::fake::{Fake, Reaction};
use super::*;
use crate::client::ClientConfig;

const DONE: Reaction = Reaction::Answer(ErrorCode::None);

/// A producer that gives up after one attempt if `api_timeout` is zero.
async fn producer(fake: &Fake, api_timeout: Duration) -> TransactionalProducer {
    let client = Client::start(ClientConfig {
        api_timeout,
        ..ClientConfig::new(fake.bootstrap())
    });
    let client = client.unwrap();
    client.refresh();
    let mut cluster = client.watch_cluster();
    cluster.wait_for(|cluster| !cluster.brokers.is_empty()).await.unwrap();
    let config = TransactionalProducerConfig::new("t-1");
    client.transactional_producer(config).await.unwrap()
}

fn long_timeout() -> Duration {
    ClientConfig::new("").api_timeout
}

fn send_offsets(transaction: &Transaction<'_>) -> impl Future<Output = Result<(), TransactionError>> {
    let group = GroupMembership {
        group_id: "g".to_owned(),
        member_id: "m".to_owned(),
        generation: 1,
        group_instance_id: None,
    };
    let offsets = [(TopicPartition::new("t", 0), CommittedOffset::new(Offset(5)))];
    transaction.send_offsets(group, offsets.into())
}

/// Regression test: the transaction was committed without its offsets.
#[tokio::test]
async fn offsets_whose_sending_was_cancelled_prevent_the_commit() {
    let fake = Fake::start([Reaction::Wait]).await;
    let mut producer = producer(&fake, long_timeout()).await;
    let transaction = producer.begin().await.unwrap();
    tokio::select! {
        sent = send_offsets(&transaction) => panic!("{sent:?}"),
        () = fake.waits() => fake.go_on(),
    }
    let failure = transaction.commit().await.unwrap_err();
    assert!(matches!(failure, TransactionError::Cancelled), "{failure:?}");
    assert_eq!(
        (failure.recovery(), failure.may_have_had_effect()),
        (Recovery::Abort, false)
    );

    let transaction = producer.begin().await.unwrap();
    // Dropped before its first poll.
    drop(send_offsets(&transaction));
    assert!(matches!(transaction.commit().await, Err(TransactionError::Cancelled)));

    let transaction = producer.begin().await.unwrap();
    send_offsets(&transaction).await.unwrap();
    transaction.commit().await.unwrap();
}

/// Regression test: the error of the repetition said that nothing had been committed.
#[tokio::test]
async fn a_commit_whose_answer_was_lost_may_have_happened() {
    let fenced = Reaction::Answer(ErrorCode::ProducerFenced);
    let fake = Fake::start([DONE, Reaction::HangUp, fenced]).await;
    let mut first = producer(&fake, long_timeout()).await;
    let transaction = first.begin().await.unwrap();
    send_offsets(&transaction).await.unwrap();
    let failure = transaction.commit().await.unwrap_err();
    assert!(failure.may_have_had_effect() && failure.is_fenced(), "{failure:?}");
    assert_eq!(failure.recovery(), Recovery::Stop);

    // The same if the program cancels the commit and asks again.
    let fake = Fake::start([DONE, Reaction::Wait, fenced]).await;
    let mut second = producer(&fake, long_timeout()).await;
    let transaction = second.begin().await.unwrap();
    send_offsets(&transaction).await.unwrap();
    tokio::select! {
        ended = transaction.commit() => panic!("{ended:?}"),
        () = fake.waits() => fake.go_on(),
    }
    let failure = second.finish().await.unwrap_err();
    assert!(failure.may_have_had_effect() && failure.is_fenced(), "{failure:?}");

    // Without a lost answer it is certain.
    let fake = Fake::start([DONE, fenced]).await;
    let mut third = producer(&fake, long_timeout()).await;
    let transaction = third.begin().await.unwrap();
    send_offsets(&transaction).await.unwrap();
    let failure = transaction.commit().await.unwrap_err();
    assert!(!failure.may_have_had_effect() && failure.is_fenced(), "{failure:?}");
}

#[tokio::test]
async fn after_a_commit_without_an_answer_finish_tells_the_outcome() {
    let fake = Fake::start([DONE, Reaction::HangUp]).await;
    let mut producer = producer(&fake, Duration::ZERO).await;
    let transaction = producer.begin().await.unwrap();
    send_offsets(&transaction).await.unwrap();
    let failure = transaction.commit().await.unwrap_err();
    assert!(failure.may_have_had_effect() && failure.is_retriable(), "{failure:?}");
    assert_eq!(producer.finish().await.unwrap(), Some(TransactionOutcome::Committed));
}

/// Regression test: the error advised to retry. The retry succeeded, and then the commit returned the first error.
#[tokio::test]
async fn offsets_that_could_not_be_sent_in_time_mean_a_new_transaction() {
    let loading = Reaction::Answer(ErrorCode::CoordinatorLoadInProgress);
    let fake = Fake::start([loading]).await;
    let mut producer = producer(&fake, Duration::ZERO).await;
    let transaction = producer.begin().await.unwrap();
    let failure = send_offsets(&transaction).await.unwrap_err();
    assert_eq!(failure.recovery(), Recovery::Abort, "{failure:?}");
    let failure = transaction.commit().await.unwrap_err();
    assert_eq!(
        (failure.recovery(), failure.may_have_had_effect()),
        (Recovery::Abort, false)
    );
    assert_eq!(producer.finish().await.unwrap(), Some(TransactionOutcome::Aborted));
}

/// Regression test: the producer could not go on.
#[tokio::test]
async fn after_a_time_out_the_next_transaction_succeeds() {
    let aborted = Reaction::Answer(ErrorCode::InvalidTxnState);
    let fake = Fake::start([DONE, aborted]).await;
    let mut producer = producer(&fake, long_timeout()).await;
    let transaction = producer.begin().await.unwrap();
    send_offsets(&transaction).await.unwrap();
    let failure = transaction.commit().await.unwrap_err();
    assert_eq!(
        (failure.recovery(), failure.may_have_had_effect()),
        (Recovery::Abort, false)
    );
    let transaction = producer.begin().await.unwrap();
    send_offsets(&transaction).await.unwrap();
    transaction.commit().await.unwrap();
}
