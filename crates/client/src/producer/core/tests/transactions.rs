//! Transactions: partitions are added before their first batch, and the first failure ends everything that waits.

use super::*;
use crate::{BuildError, TopicPartition, TransactionError};

fn identity(epoch: i16) -> Identity {
    Identity {
        producer_id: ProducerId(7),
        producer_epoch: ProducerEpoch(epoch),
    }
}

fn story(transaction_version: TransactionVersion) -> Story {
    let mut story = Story::new(Guarantee::Idempotent);
    story.core.begin(identity(1), transaction_version);
    story
}

fn is_transactional(effect: &Effect<u32>) -> bool {
    let Effect::Send(request) = effect else { return false };
    let batch = Batch::parse(request.parts[0].batch.clone()).unwrap();
    batch.header().attributes.is_transactional()
}

#[test]
fn a_partition_is_added_before_its_first_batch() {
    let mut story = story(TransactionVersion::V1);
    assert!(!story.core.has_begun());
    story.append(0);
    let partitions = vec![TopicPartition::new("t", 0)];
    let add = Effect::AddPartitions {
        identity: identity(1),
        partitions,
    };
    assert_eq!(story.poll(0), vec![add]);
    assert!(story.core.has_begun());
    assert_eq!(story.poll(50), vec![], "one request is enough");
    story.event(51, Event::PartitionsAdded(Ok(())));
    let sent = story.poll(51);
    assert!(sent.iter().all(is_transactional));
    assert_eq!(
        sent.iter().filter_map(stamp).collect::<Vec<_>>(),
        vec![(1, 1, 1, Sequence(0))]
    );
    assert_eq!(story.answer(52, 1, ErrorCode::None, 101), vec![done(2, 101)]);
    story.append(53);
    assert_eq!(requests(&story.poll(53)), vec![(2, 1, 1)], "the partition is known");
    story.answer(54, 2, ErrorCode::None, 102);
    assert!(story.core.transaction_failure().is_none() && !story.core.needs_new_epoch());

    // The next transaction under the same epoch goes on with the sequence numbers, and adds the partition again.
    story.core.begin(identity(1), TransactionVersion::V1);
    story.append(55);
    assert!(matches!(story.poll(55)[..], [Effect::AddPartitions { .. }]));
    story.event(56, Event::PartitionsAdded(Ok(())));
    assert_eq!(requests(&story.poll(56)), vec![(3, 1, 2)]);
}

#[test]
fn in_version_2_the_leader_adds_the_partition() {
    let mut story = story(TransactionVersion::V2);
    story.append(0);
    let sent = story.poll(0);
    assert_eq!(requests(&sent), vec![(1, 1, 0)]);
    assert!(matches!(&sent[0], Effect::Send(request) if request.transaction_version == Some(TransactionVersion::V2)));
    assert!(story.core.has_begun());
    // The transaction before is still being completed.
    assert_eq!(story.answer(1, 1, ErrorCode::ConcurrentTransactions, -1), vec![]);
    assert_eq!(requests(&story.poll(21)), vec![(2, 1, 0)]);
    assert_eq!(story.answer(22, 2, ErrorCode::None, 101), vec![done(2, 101)]);
}

#[test]
fn after_a_failure_only_what_is_under_way_is_waited_for() {
    let mut story = story(TransactionVersion::V2);
    story.append(0);
    story.poll(0);
    story.answer(0, 1, ErrorCode::None, 101);
    story.core.config.in_flight_max = 2;
    (0..3).for_each(|_| story.append(1));
    assert_eq!(requests(&story.poll(1)), vec![(2, 1, 1), (3, 1, 2)]);
    story.answer(2, 2, ErrorCode::MessageTooLarge, -1);
    story.core.abandon_transaction();
    let closed = |effect| ProduceError::Closed { effect };
    assert_eq!(story.poll(2), vec![failed(5, closed(error_none()))]);
    // This one waits for its answer, which then ends it.
    assert_eq!(story.answer(3, 3, ErrorCode::OutOfOrderSequenceNumber, -1), vec![]);
    assert_eq!(story.poll(3), vec![failed(4, closed(error_none()))]);
    assert!(story.core.flush().is_empty() && story.core.needs_new_epoch());
    story.core.begin(identity(2), TransactionVersion::V2);
    assert!(!story.core.needs_new_epoch());
}

/// Regression test: the transaction was committed without the batch.
#[test]
fn a_batch_that_can_not_be_built_prevents_the_commit() {
    let mut story = story(TransactionVersion::V2);
    story.append(0);
    let open = story.core.queues[0].open.as_mut().unwrap();
    // Stands for a codec that fails.
    open.builder = BatchBuilder::new(BatchOptions::default());
    assert_eq!(story.poll(0), vec![failed(2, ProduceError::Build(BuildError::Empty))]);
    let failure = story.core.transaction_failure();
    assert!(
        matches!(failure, Some(TransactionError::Record(ProduceError::Build(_)))),
        "{failure:?}"
    );
}

/// A late request would count in the next transaction if that had the same epoch.
#[test]
fn after_a_request_without_an_answer_the_next_transaction_needs_a_new_epoch() {
    let mut story = story(TransactionVersion::V1);
    story.core.fail_transaction(TransactionError::Cancelled);
    assert!(story.core.needs_new_epoch());
    story.core.begin(identity(2), TransactionVersion::V1);
    assert!(!story.core.needs_new_epoch());
}

#[test]
fn a_record_that_fails_prevents_the_commit() {
    let mut story = story(TransactionVersion::V1);
    story.append(0);
    story.poll(0);
    story.event(1, Event::PartitionsAdded(Ok(())));
    story.poll(1);
    let mut effects = Vec::new();
    let answer = PartitionAnswer {
        topic: Arc::from("t"),
        partition: PartitionId(0),
        code: ErrorCode::ProducerFenced,
        base_offset: Offset(-1),
        append_time: Timestamp::NONE,
        message: None,
        bad_records: Default::default(),
    };
    let answered = Event::Answered {
        id: 1,
        answers: vec![answer],
        throttle: Duration::ZERO,
    };
    story.core.handle(ms(2), answered, &mut effects);
    story.core.poll(ms(2), &mut effects);
    let failure = story.core.transaction_failure();
    let fenced = |code| code == ErrorCode::ProducerFenced;
    assert!(
        matches!(failure, Some(TransactionError::Record(ProduceError::Refused { code, .. })) if fenced(code)),
        "{failure:?}"
    );
    assert!(story.core.flush().is_empty());
}
