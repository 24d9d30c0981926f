//! A retrying consumer whose dead-letter topic can't be written at first, and which is killed meanwhile.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use klamm_client::admin::{AlterConfig, ConfigResource, NewTopic};
use klamm_client::{Client, ConsumerRecord, DeadLetter, Failure, GroupProtocol, RetryConfig};
use tokio::sync::{mpsc, oneshot};

use crate::member::{Scene, WAIT};
use crate::support::{client, read_all};

const COUNT: i64 = 10;

/// Fails for one record of partition 0.
async fn process(record: ConsumerRecord) -> Result<(), Failure> {
    if record.partition.0 == 0 && record.offset.0 == 3 {
        return Err(std::io::Error::other("no such customer").into());
    }
    Ok(())
}

/// Waits until the group has committed these offsets, and no others on the way there.
async fn until_committed(client: &Client, group: &str, expected: [i64; 2]) {
    let reading = async {
        loop {
            let stored = client.admin().list_group_offsets(group).await.unwrap();
            let offsets: BTreeMap<i32, i64> = stored
                .into_iter()
                .map(|(key, committed)| (key.partition.0, committed.offset.0))
                .collect();
            let at = |partition: i32| offsets.get(&partition).copied().unwrap_or(0);
            assert!(at(0) <= expected[0] && at(1) <= expected[1], "{offsets:?}");
            if [at(0), at(1)] == expected {
                break;
            }
        }
    };
    let done = tokio::time::timeout(WAIT, reading).await;
    done.unwrap_or_else(|_| panic!("the group has not committed {expected:?}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_is_not_lost_while_its_dead_letter_cant_be_written() {
    let client = client().await;
    let scene = Scene::new(&client, GroupProtocol::Classic, "fails", 2).await;
    scene.fill(COUNT).await;
    let (topic, group) = (scene.topic.clone(), scene.group.clone());
    let letters = format!("{topic}-dlt");
    let tight = NewTopic::new(&letters).partitions(1).config("max.message.bytes", "1");
    client.admin().create_topic(tight).await.unwrap();

    // As a static member, the successor of a killed one gets its partitions at once.
    let config = scene.config_with(|group| {
        group.auto_commit_interval = Some(Duration::from_millis(50));
        group.group_instance_id = Some("worker".to_owned());
    });
    let retries = RetryConfig {
        tries_max: 2,
        pause_first: Duration::from_millis(10),
        pause_max: Duration::from_millis(100),
        ..RetryConfig::default()
    };
    let start = || client.retrying_consumer([topic.as_str()], config.clone(), retries.clone());
    let killed = tokio::spawn(start().await.unwrap().run(pending(), process));
    until_committed(&client, &group, [3, COUNT]).await;
    killed.abort();
    assert!(killed.await.unwrap_err().is_cancelled());

    let (seen, mut sightings) = mpsc::unbounded_channel();
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async { stopped.await.unwrap_or_default() };
    let run = start().await.unwrap().run(stopped, move |record| {
        let _ = seen.send((record.partition.0, record.offset.0));
        process(record)
    });
    let successor = tokio::spawn(run);
    let first = tokio::time::timeout(WAIT, sightings.recv()).await.unwrap();
    assert_eq!(first, Some((0, 3)), "it goes on where the other one was held up");
    let usual = AlterConfig::Delete {
        name: "max.message.bytes".to_owned(),
    };
    let resource = ConfigResource::Topic(letters.clone());
    client.admin().alter_configs(&resource, &[usual]).await.unwrap();
    until_committed(&client, &group, [COUNT, COUNT]).await;
    stop.send(()).unwrap();
    successor.await.unwrap().unwrap();

    let letters = read_all(&client, &letters).await;
    let [letter] = letters[&0].as_slice() else {
        panic!("{letters:?}");
    };
    let source = read_all(&client, &topic).await;
    let failed = &source[&0][3];
    assert_eq!(letter.value, failed.value);
    assert!(
        letter.timestamp >= failed.timestamp,
        "it has the time at which it was sent"
    );
    let read = DeadLetter::of(letter).unwrap();
    assert_eq!((read.topic, read.offset), (Some(topic), Some(failed.offset)));
    assert_eq!((read.tries, read.reader), (Some(2), Some(group)));
    assert_eq!(read.message.as_deref(), Some("no such customer"));
}
