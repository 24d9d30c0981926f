//! The promises of `process` and of a retrying consumer: at a group's first start, in a rebalance, with a slow or panicking
//! function, and at shutdown.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use klamm_client::{ConsumerRecord, DeadLetter, Failure, Offset, ProcessError, RetryConfig};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::member::{Scene, WAIT};
use crate::programs::{builder, committed, filled};
use crate::support::read_all;

#[tokio::test]
async fn processing_stops_at_the_first_failure_and_commits_only_finished_records() {
    let scene = filled("process", 2, 200).await;
    // So little memory makes the consumer read waiting records again.
    let small = builder(&scene.client, &scene.group).buffer_memory(4096);
    let next = parking_lot::Mutex::new([0, 0]);
    let processing = small.process([scene.topic.as_str()], pending(), async |record| {
        tokio::task::yield_now().await;
        let next = &mut next.lock()[record.partition.0 as usize];
        assert_eq!(record.offset.0, *next);
        if (record.partition.0, record.offset.0) == (1, 150) {
            return Err("no such customer".into());
        }
        *next += 1;
        Ok(())
    });
    let failure = timeout(WAIT, processing).await.unwrap().unwrap_err();
    assert!(
        matches!(
            failure,
            ProcessError::Failed {
                offset: Offset(150),
                ..
            }
        ),
        "{failure}"
    );
    let (committed, next) = (committed(&scene).await, *next.lock());
    assert_eq!(
        (committed.iter().sum::<i64>(), committed.last()),
        (next[0] + 150, Some(&150))
    );
}

#[tokio::test]
async fn a_new_group_commits_its_start_before_its_first_call() {
    for scene in Scene::all("first-start", 1, 3).await {
        let from_the_end = builder(&scene.client, &scene.group)
            .librdkafka_defaults()
            .group_protocol(scene.protocol);
        let processing = from_the_end.process([scene.topic.as_str()], pending(), async |record| {
            assert_eq!(
                committed(&scene).await,
                [record.offset.0],
                "a crash here would skip nothing"
            );
            Err("the database is down".into())
        });
        let writing = async {
            loop {
                scene.fill(1).await;
            }
        };
        let ended = tokio::select! {
            ended = timeout(WAIT, processing) => ended.unwrap(),
            never = writing => never,
        };
        let Err(ProcessError::Failed { offset, .. }) = ended else {
            panic!("{ended:?}")
        };
        assert_eq!(committed(&scene).await, [offset.0]);
    }
}

#[tokio::test]
async fn a_panic_repeats_no_finished_record() {
    let scene = filled("panic", 1, 5).await;
    let (calls, has_ended) = (Mutex::new(Vec::new()), Notify::new());
    let bill = async |record: ConsumerRecord| {
        calls.lock().push(record.offset.0);
        assert!(record.offset.0 != 3, "no such customer");
        if record.offset.0 == 4 {
            has_ended.notify_one();
        }
        Ok(())
    };
    let builder = builder(&scene.client, &scene.group);
    let processing = builder.clone().process([scene.topic.as_str()], pending(), &bill);
    let panic = AssertUnwindSafe(timeout(WAIT, processing))
        .catch_unwind()
        .await
        .unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"no such customer"));

    let retries = RetryConfig {
        tries_max: 2,
        pause_first: Duration::ZERO,
        ..RetryConfig::default()
    };
    let retrying = builder.build_retrying([scene.topic.as_str()], retries).await.unwrap();
    timeout(WAIT, retrying.run(has_ended.notified(), &bill))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(*calls.lock(), [0, 1, 2, 3, 3, 3, 4]);
    assert_eq!(committed(&scene).await, [5]);
    let letters = read_all(&scene.client, &format!("{}-dlt", scene.topic)).await;
    let messages = letters
        .values()
        .flatten()
        .map(|letter| DeadLetter::of(letter).unwrap().message.unwrap());
    assert_eq!(messages.collect::<Vec<_>>(), ["no such customer"]);
}

#[tokio::test]
async fn a_function_that_blocks_does_not_hide_the_stop_signal() {
    let scene = filled("blocking-call", 1, 300).await;
    let stop = Notify::new();
    let processing =
        builder(&scene.client, &scene.group).process([scene.topic.as_str()], stop.notified(), async |_| {
            stop.notify_one();
            std::thread::sleep(Duration::from_millis(50));
            Ok(())
        });
    processing.await.unwrap();
    let calls = committed(&scene).await[0];
    assert!((1..10).contains(&calls), "{calls} calls");
}

/// The calls of all members for each of two partitions, as `begin 0`, `end 0` and `cancel 0`.
#[derive(Default)]
struct Calls(watch::Sender<[Vec<String>; 2]>);

struct Call<'a> {
    calls: &'a Calls,
    record: ConsumerRecord,
    outcome: &'static str,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.calls.note(self.outcome, &self.record);
    }
}

impl Calls {
    fn note(&self, event: &str, record: &ConsumerRecord) {
        self.0
            .send_modify(|calls| calls[record.partition.0 as usize].push(format!("{event} {}", record.offset)));
    }

    /// The first call of partition 0 hangs, and the first call of partition 1 waits for `slow`.
    async fn call(&self, record: ConsumerRecord, slow: impl Future<Output = ()>) -> Result<(), Failure> {
        let is_first = self.0.borrow()[record.partition.0 as usize].is_empty();
        self.note("begin", &record);
        let mut call = Call {
            calls: self,
            record,
            outcome: "cancel",
        };
        match call.record.partition.0 {
            0 if is_first => pending().await,
            1 if is_first => slow.await,
            _ => {}
        }
        call.outcome = "end";
        drop(call);
        Ok(())
    }

    async fn until_both(&self, event: &str) {
        let has_event = |calls: &Vec<String>| calls.iter().any(|line| line == event);
        self.0
            .subscribe()
            .wait_for(|calls| calls.iter().all(has_event))
            .await
            .unwrap();
    }

    fn lines(&self) -> [String; 2] {
        self.0.borrow().clone().map(|calls| calls.join(", "))
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(5);

async fn rebalance_during_slow_calls(scene: Scene) {
    let calls = Calls::default();
    let has_two_members = async || {
        while scene
            .client
            .admin()
            .describe_group(&scene.group)
            .await
            .unwrap()
            .members
            .len()
            < 2
        {}
    };
    let member = async || {
        // A long heartbeat interval leaves a busy machine time for the handover.
        let builder = builder(&scene.client, &scene.group)
            .max_poll_interval(POLL_INTERVAL)
            .heartbeat_interval(POLL_INTERVAL / 3);
        let processing = builder.process([scene.topic.as_str()], calls.until_both("end 1"), |record| {
            calls.call(record, has_two_members())
        });
        processing.await.unwrap();
    };
    tokio::join!(member(), calls.until_both("begin 0").then(|()| member()));
    assert_eq!(calls.lines()[0], "begin 0, cancel 0, begin 0, end 0, begin 1, end 1");
    assert!(calls.lines()[1].starts_with("begin 0, end 0"), "{:?}", calls.lines());
}

async fn stop_during_slow_calls(scene: Scene) {
    let (calls, is_stopping) = (Calls::default(), Notify::new());
    let stop = calls.until_both("begin 0").map(|()| is_stopping.notify_one());
    let builder = builder(&scene.client, &scene.group)
        .max_poll_interval(POLL_INTERVAL)
        .heartbeat_interval(POLL_INTERVAL);
    let processing = builder.process([scene.topic.as_str()], stop, |record| {
        calls.call(record, is_stopping.notified())
    });
    processing.await.unwrap();
    assert_eq!(calls.lines(), ["begin 0, cancel 0", "begin 0, end 0"]);
    assert_eq!(committed(&scene).await, [0, 1]);
}

/// Another consumer takes over the instance id, so the calls must not wait for `max_poll_interval`.
async fn lose_partitions_during_slow_calls(scene: Scene) {
    let calls = Calls::default();
    let builder = builder(&scene.client, &scene.group).group_instance_id("one");
    let fenced = builder.clone().process([scene.topic.as_str()], pending(), |record| {
        calls.call(record, pending())
    });
    let successor = async {
        calls.until_both("begin 0").await;
        let mut consumer = builder.build();
        consumer.subscribe([scene.topic.as_str()]).unwrap();
        assert_eq!(consumer.recv().await.unwrap().offset, Offset(0));
    };
    let (ended, ()) = tokio::join!(fenced, successor);
    assert!(matches!(ended, Err(ProcessError::Consume(_))), "{ended:?}");
    assert_eq!(calls.lines(), ["begin 0, cancel 0", "begin 0, cancel 0"]);
}

#[tokio::test]
async fn a_slow_call_finishes_or_is_cancelled_before_its_partition_continues() {
    let cases = [
        filled("slow-rebalance", 2, 2)
            .then(rebalance_during_slow_calls)
            .boxed_local(),
        filled("slow-stop", 2, 2).then(stop_during_slow_calls).boxed_local(),
        filled("slow-loss", 2, 2)
            .then(lose_partitions_during_slow_calls)
            .boxed_local(),
    ];
    timeout(WAIT, join_all(cases)).await.unwrap();
}
