//! Members that come, go, die, rest and restart; both protocols, all assignors.

use std::time::Duration;

use klamm_client::{Assignor, Client, ConsumeError, GroupError, GroupProtocol, Start};

use crate::member::{Member, Scene, Seen, Troupe, WAIT, config, fill, protocols, read};
use crate::support::{client, fresh_name, fresh_topic, read_all};

const PARTITIONS: i32 = 6;

/// Three come one after another, one goes in order, one dies; all is read, nothing is left out.
async fn come_and_go(protocol: GroupProtocol, assignors: &[Assignor]) {
    let client = client().await;
    let scene = Scene::new(&client, protocol, "comego", PARTITIONS).await;
    let settings = scene.config_with(|group| group.assignors = assignors.to_vec());
    let mut troupe = Troupe::new(&scene);
    let (mut seen, book) = (Seen::default(), troupe.book.clone());
    scene.fill(50).await;
    let one = troupe.join("one", settings.clone());
    book.until_shared("one has all", &[6]).await;
    let two = troupe.join("two", settings.clone());
    book.until_shared("two share", &[3, 3]).await;
    let three = troupe.join("three", settings);
    book.until_shared("three share", &[2, 2, 2]).await;
    scene.fill(50).await;
    troupe.until_read(&mut seen, PARTITIONS, 100).await;
    assert_eq!(
        seen.repeated,
        0,
        "all revoked partitions were committed: {:#?}",
        book.lines()
    );
    two.close().await.unwrap();
    book.until_shared("two go on", &[3, 3]).await;
    scene.fill(50).await;
    troupe.until_read(&mut seen, PARTITIONS, 150).await;
    assert_eq!(seen.repeated, 0, "closing commits");
    one.die().await;
    book.until_shared("one is left", &[6]).await;
    scene.fill(50).await;
    troupe.until_read(&mut seen, PARTITIONS, 200).await;
    three.close().await.unwrap();
    assert_eq!(book.loads().len(), 0);
    let stored: Vec<usize> = read_all(&client, &scene.topic).await.values().map(Vec::len).collect();
    assert_eq!(
        stored, [200; PARTITIONS as usize],
        "so nothing was written that was not read"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn members_come_and_go() {
    for protocol in protocols(&client().await).await {
        come_and_go(protocol, &[Assignor::Range, Assignor::CooperativeSticky]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_come_and_go_by_other_assignors() {
    if protocols(&client().await).await.contains(&GroupProtocol::Classic) {
        come_and_go(GroupProtocol::Classic, &[Assignor::RoundRobin]).await;
        come_and_go(GroupProtocol::Classic, &[Assignor::CooperativeSticky]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_member_keeps_is_never_taken_from_it() {
    for scene in Scene::all("keep", 4, 0).await {
        let sticky = scene.config_with(|group| group.assignors = vec![Assignor::CooperativeSticky]);
        let troupe = Troupe::new(&scene);
        let one = troupe.join("one", sticky.clone());
        troupe.book.until("one has all", |book| book.owners().len() == 4).await;
        let two = troupe.join("two", sticky);
        troupe.book.until_shared("two share", &[2, 2]).await;
        let taken: Vec<String> = troupe
            .book
            .lines()
            .into_iter()
            .filter(|line| line.starts_with("one -"))
            .collect();
        assert_eq!(taken.len(), 1, "{:#?}", troupe.book.lines());
        assert_eq!(taken[0].split(' ').count(), 4, "two of four: {taken:?}");
        assert!(!troupe.book.lines().iter().any(|line| line.contains('!')));
        two.close().await.unwrap();
        one.close().await.unwrap();
    }
}

/// Member one has read ten records of two partitions each, and rests until member two has both.
async fn one_rests_too_long(scene: &Scene) -> (Troupe, Seen, Member, Member) {
    let hasty = scene.config_with(|group| group.max_poll_interval = Duration::from_secs(2));
    let (mut troupe, mut seen) = (Troupe::new(scene), Seen::default());
    let one = troupe.join("one", hasty.clone());
    troupe.until_read(&mut seen, 2, 10).await;
    one.rest().await;
    troupe.book.strike("one");
    let two = troupe.join("two", hasty);
    let all_two = |book: &crate::member::Book| book.loads() == [("two".to_owned(), 2)].into();
    troupe.book.until("two has all", all_two).await;
    (troupe, seen, one, two)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_rests_too_long_loses_its_partitions_and_comes_back() {
    for scene in Scene::all("rest", 2, 10).await {
        let (mut troupe, mut seen, one, two) = one_rests_too_long(&scene).await;
        scene.fill(10).await;
        troupe.until_read(&mut seen, 2, 20).await;
        one.wake();
        troupe.book.until_shared("both share", &[1, 1]).await;
        assert!(
            troupe.book.lines().iter().any(|line| line.starts_with("one !")),
            "{:#?}",
            troupe.book.lines()
        );
        one.close().await.unwrap();
        two.close().await.unwrap();
    }
}

/// Others read on long ago: nothing is revoked, and nothing is left to commit.
#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_rests_too_long_and_ends_is_told_that_its_partitions_are_lost() {
    for scene in Scene::all("rest", 2, 10).await {
        let (troupe, _, one, two) = one_rests_too_long(&scene).await;
        let topic = &scene.topic;
        troupe.book.forget_lines();
        one.close().await.unwrap();
        assert_eq!(troupe.book.lines(), [format!("one ! {topic}-0 {topic}-1")]);
        two.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_partitions_stay_paused_over_a_rebalance() {
    for scene in Scene::all("paused", 2, 10).await {
        let mut consumer = scene.subscribed(scene.config());
        read(&mut consumer, 20).await;
        let keys = [0, 1].map(|number| scene.partition(number));
        keys.iter().for_each(|key| consumer.pause(key).unwrap());
        // Another comes: one of the two is given up, the other stays, or goes and comes back.
        let troupe = Troupe::new(&scene);
        let other = troupe.join("other", scene.config());
        let shared = async {
            while consumer.assignment().len() != 1 || troupe.book.owners().len() != 1 {
                assert!(consumer.poll(Duration::from_millis(50)).await.unwrap().is_empty());
            }
        };
        tokio::time::timeout(WAIT, shared).await.unwrap();
        assert_eq!(consumer.paused(), consumer.assignment());
        consumer.resume(&consumer.assignment()[0]).unwrap();
        scene.fill(10).await;
        assert_eq!(read(&mut consumer, 10).await[0].offset.0, 10);
        other.close().await.unwrap();
        consumer.close().await.unwrap();
    }
}

/// A client that soon notices new topics and partitions.
async fn watchful(client: &Client) -> Client {
    let config = klamm_client::ClientConfig {
        metadata_max_age: Duration::from_millis(500),
        ..client.config().clone()
    };
    Client::connect(config).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_finds_topics_that_come_later() {
    let client = client().await;
    for protocol in protocols(&client).await {
        let (prefix, group) = (fresh_name("pattern"), fresh_name("group"));
        let first = fresh_topic(&client, &format!("{prefix}-a"), 1).await;
        fill(&client, &first, 1, 5).await;
        let watchful = watchful(&client).await;
        let mut consumer = watchful.consumer(config(&group, protocol));
        assert!(consumer.subscribe_pattern("(").is_err());
        consumer.subscribe_pattern(&format!("{prefix}-[ab].*")).unwrap();
        read(&mut consumer, 5).await;
        let second = fresh_topic(&client, &format!("{prefix}-b"), 1).await;
        let other = fresh_topic(&client, &format!("{prefix}-c"), 1).await;
        fill(&client, &other, 1, 5).await;
        fill(&client, &second, 1, 5).await;
        let records = read(&mut consumer, 5).await;
        assert!(records.iter().all(|record| *record.topic == *second), "{records:?}");
        consumer.unsubscribe().await.unwrap();
        assert_eq!(consumer.assignment(), []);
        consumer.subscribe([other.as_str()]).unwrap();
        assert_eq!(read(&mut consumer, 5).await[0].offset.0, 0);
        consumer.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_that_are_added_are_read() {
    for mut scene in Scene::all("grow", 1, 0).await {
        let admin = scene.client.admin();
        scene.client = watchful(&scene.client).await;
        let mut consumer = scene.subscribed(scene.config());
        scene.fill(5).await;
        read(&mut consumer, 5).await;
        admin.create_partitions(&scene.topic, 2).await.unwrap();
        let grown = async {
            while consumer.assignment().len() < 2 {
                consumer.poll(Duration::from_millis(50)).await.unwrap();
            }
        };
        tokio::time::timeout(WAIT, grown).await.unwrap();
        // The other kind of start: where the program says.
        let key = scene.partition(0);
        consumer.seek(&key, Start::Earliest).unwrap();
        assert_eq!(read(&mut consumer, 5).await[0].offset.0, 0);
        consumer.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_member_comes_back_without_a_rebalance() {
    for scene in Scene::all("static", 4, 0).await {
        let named = |name: &str| {
            scene.config_with(|group| {
                group.group_instance_id = Some(name.to_owned());
                group.session_timeout = Duration::from_secs(20);
            })
        };
        let troupe = Troupe::new(&scene);
        let one = troupe.join("one", named("one"));
        let two = troupe.join("two", named("two"));
        troupe.book.until_shared("two share", &[2, 2]).await;
        let before = (troupe.book.owners(), two.membership().await);
        assert!(before.1.is_some());
        troupe.book.forget_lines();
        one.close().await.unwrap();
        let one = troupe.join("one", named("one"));
        troupe
            .book
            .until("it has its partitions again", |book| book.owners() == before.0)
            .await;
        assert!(
            !troupe.book.lines().iter().any(|line| line.starts_with("two")),
            "{:#?}",
            troupe.book.lines()
        );
        assert_eq!(two.membership().await, before.1, "the same generation");
        one.close().await.unwrap();
        two.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_under_a_name_fences_the_first_or_is_refused() {
    for scene in Scene::all("fence", 1, 0).await {
        let named = scene.config_with(|group| group.group_instance_id = Some("me".to_owned()));
        let troupe = Troupe::new(&scene);
        let one = troupe.join("one", named.clone());
        troupe
            .book
            .until("it is a member", |book| book.owners().len() == 1)
            .await;
        let second = Troupe::new(&scene);
        let two = second.join("two", named);
        // A classic group lets the newcomer in, KIP-848 lets nobody in while the name is in use.
        let (failure, left) = match scene.protocol {
            GroupProtocol::Classic => (one.failure().await, two),
            GroupProtocol::Consumer => (two.failure().await, one),
        };
        match (scene.protocol, failure) {
            (GroupProtocol::Classic, ConsumeError::Group(GroupError::FencedInstance { group_instance_id })) => {
                assert_eq!(group_instance_id, "me");
                assert!(
                    troupe.book.lines().contains(&format!("one ! {}", scene.partition(0))),
                    "{:?}",
                    troupe.book.lines()
                );
            }
            (GroupProtocol::Consumer, ConsumeError::Group(GroupError::Refused { code, .. })) => {
                assert_eq!(code, klamm_client::ErrorCode::UnreleasedInstanceId);
            }
            (_, failure) => panic!("{failure:?}"),
        }
        left.close().await.unwrap();
    }
}
