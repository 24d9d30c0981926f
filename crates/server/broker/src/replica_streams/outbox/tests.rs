//! The order and the sizes of a stream's messages, and when the stream is woken.

use klamm_proto::replica::v1::{OutOfRange, subscription_answer};
use klamm_types::TopicId;

use super::*;
use crate::api::topic_partition;

fn partition(number: i32) -> TopicPartition {
    topic_partition(TopicId::from_u128(1), number)
}

fn next(queue: &mut ToFollower, now: Instant) -> Result<leader_message::Message, Instant> {
    queue
        .next(now)
        .map(|message| message.message.expect("every message has content"))
}

fn batches(size: usize) -> PartitionBatches {
    PartitionBatches {
        records: vec![vec![0; size].into()],
        ..PartitionBatches::default()
    }
}

fn high_watermark(value: i64) -> HighWatermarkUpdate {
    HighWatermarkUpdate {
        high_watermark: value,
        ..HighWatermarkUpdate::default()
    }
}

#[test]
fn answers_come_before_batches_and_messages_are_bounded() {
    use leader_message::Message;
    let now = Instant::now();
    let mut queue = ToFollower::new(Opened { node_id: 3 });
    for _ in 0..3 {
        queue.push_batches(partition(0), batches(MESSAGE_BYTES / 2));
    }
    queue.push_batches(partition(0), batches(MESSAGE_BYTES * 2));
    queue.push_answer(partition(0), SubscriptionAnswer::default());
    assert_eq!(next(&mut queue, now), Ok(Message::Opened(Opened { node_id: 3 })));
    assert!(matches!(next(&mut queue, now), Ok(Message::Answers(_))));
    let large = SubscriptionAnswer {
        answer: Some(subscription_answer::Answer::OutOfRange(OutOfRange {
            log_start_offset: 5,
            is_recopy: false,
            producers: vec![0; MESSAGE_BYTES / 3].into(),
        })),
        ..SubscriptionAnswer::default()
    };
    for _ in 0..3 {
        queue.push_answer(partition(0), large.clone());
    }
    for expected in [2, 1] {
        let Ok(Message::Answers(message)) = next(&mut queue, now) else {
            panic!("answers are left");
        };
        assert_eq!(message.answers.len(), expected);
    }
    for expected in [2, 1, 1] {
        let Ok(Message::Batches(message)) = next(&mut queue, now) else {
            panic!("batches are left");
        };
        assert_eq!(message.partitions.len(), expected);
    }
    assert!(next(&mut queue, now).is_err());
}

#[test]
fn high_watermarks_wait_for_batches_but_not_long() {
    use leader_message::Message;
    let watermarks = |updates| Ok(Message::HighWatermarks(HighWatermarks { updates }));
    let mut queue = ToFollower::new(Opened::default());
    let now = Instant::now();
    assert!(next(&mut queue, now).is_ok());
    let due = now + HIGH_WATERMARK_WAIT_MAX;
    queue.push_high_watermark(partition(0), high_watermark(2));
    assert_eq!(next(&mut queue, now), Err(due));
    // Later ones replace earlier ones. Batches can pass them, and carry their own.
    queue.push_high_watermark(partition(0), high_watermark(3));
    queue.push_high_watermark(partition(1), high_watermark(9));
    queue.push_batches(partition(1), batches(10));
    assert!(matches!(next(&mut queue, now), Ok(Message::Batches(_))));
    queue.push_batches(partition(5), batches(10));
    assert_eq!(next(&mut queue, due), watermarks(vec![high_watermark(3)]));
    assert!(matches!(next(&mut queue, due), Ok(Message::Batches(_))));
    queue.push_high_watermark(partition(0), high_watermark(4));
    assert_eq!(next(&mut queue, due), Err(due + HIGH_WATERMARK_WAIT_MAX));
    queue.expedite_high_watermarks();
    assert_eq!(next(&mut queue, due), watermarks(vec![high_watermark(4)]));
}

#[test]
fn a_quiet_stream_sends_heartbeats() {
    let mut queue = ToFollower::new(Opened::default());
    assert!(next(&mut queue, Instant::now()).is_ok());
    let Err(due) = next(&mut queue, Instant::now()) else {
        panic!("nothing is there to be sent");
    };
    assert_eq!(
        next(&mut queue, due),
        Ok(leader_message::Message::Heartbeat(Heartbeat {}))
    );
}

#[test]
fn acknowledgements_replace_each_other_and_credit_adds_up() {
    let acknowledge = |number, written, credit| Acknowledgement {
        number,
        written,
        credit,
        ..Acknowledgement::default()
    };
    let mut queue = ToLeader::new(Open::default());
    assert!(queue.next(Instant::now()).is_ok());
    queue.push_acknowledgement(partition(0), acknowledge(1, 5, 10));
    queue.push_acknowledgement(partition(0), acknowledge(1, 7, 20));
    queue.push_acknowledgement(partition(1), acknowledge(1, 7, 20));
    queue.push_acknowledgement(partition(1), acknowledge(2, 3, 4));
    let message = queue.next(Instant::now()).ok().and_then(|message| message.message);
    let Some(follower_message::Message::Acknowledge(mut message)) = message else {
        panic!("acknowledgements are there");
    };
    message
        .acknowledgements
        .sort_by_key(|acknowledgement| acknowledgement.number);
    assert_eq!(message.acknowledgements, [acknowledge(1, 7, 30), acknowledge(2, 3, 4)]);
}

#[tokio::test]
async fn a_stream_is_woken_after_an_iteration_and_only_for_news_that_cannot_wait() {
    use futures_util::FutureExt as _;
    let (outbox, mut wakeups) = (Outbox::new(ToFollower::new(Opened::default())), Wakeups::default());
    let mut wakes = |change: fn(&mut ToFollower)| {
        while outbox.next().now_or_never().is_some() {}
        outbox.stage(&mut wakeups, change);
        assert!(outbox.changed.notified().now_or_never().is_none());
        wakeups.wake_all();
        outbox.changed.notified().now_or_never().is_some()
    };
    assert!(wakes(|queue| {
        queue.push_high_watermark(partition(0), high_watermark(1));
    }));
    outbox.state.lock().queue.high_watermarks_due = Some(Instant::now() + Duration::from_secs(3600));
    assert!(!wakes(
        |queue| queue.push_high_watermark(partition(1), high_watermark(1))
    ));
    assert!(wakes(|queue| queue.push_batches(partition(2), batches(1))));
    assert!(wakes(
        |queue| queue.push_answer(partition(2), SubscriptionAnswer::default())
    ));
    assert!(wakes(ToFollower::expedite_high_watermarks));
}
