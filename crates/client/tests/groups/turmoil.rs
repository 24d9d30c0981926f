//! Members cancel their calls at random while others join and leave, and the README's loops run beside them. If
//! `KLAMM_TEST_CLUSTER` is set, a broker is killed too. `KLAMM_SEED` repeats the choices of a run.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{join_all, select_all};
use futures_util::{FutureExt, StreamExt};
use klamm_client::admin::AlterConfig;
use klamm_client::{
    Assigned, Assignor, Client, Consumer, ConsumerRecord, GroupProtocol, NodeId, ProducerRecord, RebalanceListener,
    Revoked, TopicPartition,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::failover::order;
use crate::member::{Book, Scene, Scribe, Seen, WAIT, protocols};
use crate::readme;
use crate::support::{client, fresh_topic, read_all};

const PARTITIONS: i32 = 4;
const ROUNDS_AHEAD: i64 = 10;
/// The longest time that a call gets before it is cancelled.
const TIMEOUT_MICROS: u64 = 4000;

/// A listener that outlasts every call. The book fails if it is called twice for one turn.
struct Slow(Scribe);

impl RebalanceListener for Slow {
    async fn assigned(&mut self, assigned: &mut Assigned) {
        self.0.assigned(assigned).await;
        sleep(Duration::from_micros(5 * TIMEOUT_MICROS)).await;
    }

    async fn revoked(&mut self, revoked: &mut Revoked) {
        self.0.revoked(revoked).await;
        sleep(Duration::from_micros(5 * TIMEOUT_MICROS)).await;
    }

    async fn lost(&mut self, partitions: &[TopicPartition]) {
        self.0.lost(partitions).await;
    }
}

async fn hastily<T>(random: &mut StdRng, call: impl Future<Output = T>) -> Option<T> {
    match random.random_range(0..4) {
        0 => call.now_or_never(),
        _ => timeout(Duration::from_micros(random.random_range(0..TIMEOUT_MICROS)), call)
            .await
            .ok(),
    }
}

/// Reads until `is_done`, and then leaves the group.
async fn read_hastily(mut consumer: Consumer, seed: u64, seen: &Mutex<Seen>, is_done: impl Fn() -> bool) {
    let random = &mut StdRng::seed_from_u64(seed);
    while !is_done() {
        let records = match random.random_range(0..20) {
            0..6 => hastily(random, consumer.recv())
                .await
                .map(|record| vec![record.unwrap()]),
            6..12 => hastily(random, consumer.next())
                .await
                .map(|record| vec![record.unwrap().unwrap()]),
            12..19 => hastily(random, consumer.poll(WAIT)).await.map(Result::unwrap),
            _ => hastily(random, consumer.commit()).await.map(|_| Vec::new()),
        };
        records
            .iter()
            .flatten()
            .for_each(|record| seen.lock().note("any", record));
        tokio::task::yield_now().await;
    }
    hastily(random, consumer.unsubscribe()).await.transpose().unwrap();
    consumer.close().await.unwrap();
}

/// Sends rounds of one record per partition until `is_done`, and returns their number. A cancelled send is repeated.
async fn write_hastily(client: &Client, topic: &str, seed: u64, is_done: impl AsyncFn(i64) -> bool) -> i64 {
    let (producer, random) = (
        client.producer_builder().build().unwrap(),
        &mut StdRng::seed_from_u64(seed),
    );
    let mut rounds = 0;
    while !is_done(rounds).await {
        for partition in 0..PARTITIONS {
            let record = ProducerRecord::to(topic).partition(partition).value(rounds.to_string());
            while hastily(random, producer.send(record.clone()))
                .await
                .map(Result::unwrap)
                .is_none()
            {
                tokio::task::yield_now().await;
            }
        }
        hastily(random, producer.flush()).await;
        rounds += 1;
        sleep(Duration::from_millis(20)).await;
    }
    producer.close().await;
    rounds
}

/// Kills a broker once every part of the test is under way, if the cluster allows it.
struct Blow {
    waiting: watch::Sender<usize>,
    is_struck: watch::Sender<bool>,
}

impl Blow {
    async fn take(&self) {
        self.waiting.send_modify(|count| *count += 1);
        self.is_struck
            .subscribe()
            .wait_for(|is_struck| *is_struck)
            .await
            .unwrap();
    }

    async fn strike(&self, parts: usize, victim: Option<NodeId>) {
        self.waiting
            .subscribe()
            .wait_for(|count| *count == parts)
            .await
            .unwrap();
        if let Some(victim) = victim {
            order("kill", victim).await;
        }
        self.is_struck.send_replace(true);
    }
}

async fn cancel_everything(scene: Scene, assignor: Assignor, seed: u64, blow: &Blow) {
    let (book, seen) = (Book::default(), Mutex::new(Seen::default()));
    let (stage, end) = (Mutex::new(0), Mutex::new(None));
    let join = |name: &str| {
        let mut consumer = scene.subscribed(scene.config_with(|group| {
            (group.assignors, group.session_timeout) = (vec![assignor], WAIT / 2);
        }));
        consumer.on_rebalance(Slow(Scribe {
            name: name.to_owned(),
            book: book.clone(),
        }));
        consumer
    };
    let has_read_all = || end.lock().is_some_and(|end| seen.lock().reached(PARTITIONS, end));
    let visitor = async {
        book.until_shared("one has all", &[4]).await;
        let steering = async {
            blow.take().await;
            book.until_shared("two share", &[2, 2]).await;
            *stage.lock() = 1;
        };
        tokio::join!(
            read_hastily(join("two"), seed + 1, &seen, || *stage.lock() > 0),
            steering
        );
        *stage.lock() = 2;
    };
    let writer = async {
        let rounds = write_hastily(&scene.client, &scene.topic, seed, async |_| *stage.lock() > 1).await;
        *end.lock() = Some(rounds);
    };
    tokio::join!(read_hastily(join("one"), seed, &seen, has_read_all), visitor, writer);
    assert_eq!(seen.lock().repeated, 0, "{:#?}", book.lines());
    for record in read_all(&scene.client, &scene.topic).await.values().flatten() {
        assert_eq!(
            record.value,
            Some(record.offset.0.to_string().into()),
            "a cancelled send stores nothing"
        );
    }
}

async fn run_the_readme(client: &Client, topic: &str, seed: u64, blow: &Blow) {
    let (billed, done) = (watch::Sender::new(BTreeSet::new()), watch::Sender::new(BTreeSet::new()));
    let note = |all: &watch::Sender<BTreeSet<_>>, record: &ConsumerRecord| {
        all.send_modify(|all| _ = all.insert((record.partition, record.offset)));
    };
    let has_joined = Mutex::new(false);
    let members = || {
        let consume = readme::consume(client, topic, |record| note(&billed, record)).boxed_local();
        select_all([
            consume,
            readme::work(client, topic, |record| note(&done, record)).boxed_local(),
        ])
    };
    let latecomers = async {
        billed.subscribe().wait_for(|billed| !billed.is_empty()).await.unwrap();
        blow.take().await;
        let second = readme::consume(client, topic, |record| {
            *has_joined.lock() = true;
            note(&billed, record);
        });
        select_all([
            second.boxed_local(),
            readme::work(client, topic, |record| note(&done, record)).boxed_local(),
        ])
        .await
    };
    let all_processed = async {
        // A worker waits for a sync per job. On a busy machine, a backlog would take minutes to clear.
        let is_done = async |rounds| {
            let due = (rounds - ROUNDS_AHEAD) * i64::from(PARTITIONS);
            done.subscribe().wait_for(|all| all.len() as i64 >= due).await.unwrap();
            *has_joined.lock()
        };
        let count = (write_hastily(client, topic, seed, is_done).await * i64::from(PARTITIONS)) as usize;
        for processed in [&billed, &done] {
            processed.subscribe().wait_for(|all| all.len() == count).await.unwrap();
        }
    };
    tokio::select! {
        (ended, ..) = members() => panic!("a loop has ended: {ended:?}"),
        (ended, ..) = latecomers => panic!("a loop has ended: {ended:?}"),
        () = all_processed => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_record_is_lost_and_no_group_stalls() {
    let seed = std::env::var("KLAMM_SEED").map_or_else(|_| rand::random::<u32>().into(), |seed| seed.parse().unwrap());
    println!("KLAMM_SEED={seed}");
    let client = client().await;
    let mut kinds = vec![(GroupProtocol::Classic, Assignor::CooperativeSticky)];
    kinds.extend(
        protocols(&client)
            .await
            .into_iter()
            .map(|protocol| (protocol, Assignor::Range)),
    );
    let blow = Blow {
        waiting: watch::Sender::new(0),
        is_struck: watch::Sender::new(false),
    };
    let topic = fresh_topic(&client, "readme", PARTITIONS).await;
    let mut parts = Vec::new();
    for (protocol, assignor) in kinds {
        let scene = Scene::new(&client, protocol, "turmoil", PARTITIONS).await;
        parts.push(cancel_everything(scene, assignor, seed, &blow).boxed_local());
    }
    let earliest = AlterConfig::Set {
        name: "share.auto.offset.reset".to_owned(),
        value: "earliest".to_owned(),
    };
    client
        .admin()
        .alter_group_configs(&format!("{topic}-workers"), &[earliest])
        .await
        .unwrap();
    parts.push(run_the_readme(&client, &topic, seed, &blow).boxed_local());
    let victim = client.cluster().brokers.keys().nth(seed as usize % 3).copied();
    let victim = victim.filter(|_| std::env::var("KLAMM_TEST_CLUSTER").is_ok());
    let count = parts.len();
    timeout(2 * WAIT, async {
        tokio::join!(join_all(parts), blow.strike(count, victim))
    })
    .await
    .unwrap();
    if let Some(victim) = victim {
        order("restart", victim).await;
    }
}
