//! Programs with their own loops: tasks that finish out of order, and a subscriber that reads to the end.

use std::time::Duration;

use klamm_client::{Consumer, GroupProtocol, Offset};
use tokio::time::timeout;

use crate::member::{Scene, WAIT, read};
use crate::programs::{builder, committed};

#[tokio::test]
async fn no_commit_passes_an_unfinished_record() {
    for scene in Scene::all("tracked", 1, 10).await {
        let builder = builder(&scene.client, &scene.group).group_protocol(scene.protocol);
        let (mut consumer, tracker) = builder
            .auto_commit_interval(Some(Duration::from_millis(20)))
            .build_tracked();
        consumer.subscribe([scene.topic.as_str()]).unwrap();
        let records = read(&mut consumer, 10).await;
        for record in records.iter().rev().cloned() {
            let tracker = tracker.clone();
            let task = tokio::spawn(async move {
                assert!(![2, 4, 6].contains(&record.offset.0), "this task fails");
                tracker.mark_done(&record);
            });
            let _ = task.await;
        }
        assert_eq!(consumer.statistics().unfinished_records, 3);
        let auto_commit = async {
            while committed(&scene).await < vec![2] {
                assert_eq!(consumer.poll(Duration::ZERO).await.unwrap(), []);
            }
        };
        timeout(WAIT, auto_commit).await.unwrap();
        assert_eq!(committed(&scene).await, [2]);
        tracker.mark_done(&records[2]);
        consumer.commit().await.unwrap();
        assert_eq!(committed(&scene).await, [4]);

        tracker.mark_done(&records[4]);
        rejoin(&scene, &mut consumer).await;
        let again = read(&mut consumer, 4).await;
        assert_eq!(again[0].offset, Offset(6));
        // A late task from before the rebalance moves nothing.
        tracker.mark_done(&records[9]);
        tracker.mark_done(&again[0]);
        consumer.close().await.unwrap();
        tracker.mark_done(&again[1]);
        assert_eq!(committed(&scene).await, [7]);
    }
}

/// Makes the consumer give up its partition, and get it back.
async fn rejoin(scene: &Scene, consumer: &mut Consumer) {
    if scene.protocol == GroupProtocol::Consumer {
        consumer.unsubscribe().await.unwrap();
    }
    consumer
        .subscribe([scene.topic.clone(), format!("{}-other", scene.topic)])
        .unwrap();
}

#[tokio::test]
async fn a_subscriber_reads_to_the_end() {
    for scene in Scene::all("to-the-end", 3, 20).await {
        for (has_pattern, expected) in [(true, 60), (false, 3)] {
            let mut consumer = scene.subscribed(scene.config());
            if has_pattern {
                consumer.subscribe_pattern(&format!("{}.*", scene.topic)).unwrap();
            }
            let ends = consumer.end_offsets().await.unwrap();
            let mut count = 0;
            while !consumer.has_reached(&ends) {
                count += consumer.poll(Duration::from_secs(1)).await.unwrap().len();
            }
            assert_eq!((ends.len(), count), (3, expected));
            consumer.close().await.unwrap();
            scene.fill(1).await;
        }
    }
}
