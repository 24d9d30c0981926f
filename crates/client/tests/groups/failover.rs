//! The group's coordinator is killed while its members read. Besides `KLAMM_TEST_BOOTSTRAP` this needs
//! `KLAMM_TEST_CLUSTER`: a command that takes `kill` or `restart` and a node's number. Run it alone.

use std::process::Command;
use std::time::Duration;

use klamm_client::NodeId;

use crate::member::{Scene, Seen, Troupe, protocols};
use crate::support::client;

/// Does something to a broker; false if nobody can.
pub async fn order(what: &'static str, node: NodeId) -> bool {
    let Ok(command) = std::env::var("KLAMM_TEST_CLUSTER") else {
        klamm_tests::skip("KLAMM_TEST_CLUSTER names no command");
        return false;
    };
    let script = format!("{command} {what} {node} >/dev/null 2>&1 </dev/null");
    let run = move || Command::new("bash").args(["-c", &script]).status().unwrap().success();
    assert!(tokio::task::spawn_blocking(run).await.unwrap(), "{what} {node}");
    true
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_dies() {
    const PARTITIONS: i32 = 4;
    let client = client().await;
    for protocol in protocols(&client).await {
        let scene = Scene::new(&client, protocol, "coordinator", PARTITIONS).await;
        let often = scene.config_with(|group| {
            group.auto_commit_interval = Some(Duration::from_millis(200));
            group.session_timeout = Duration::from_secs(20);
        });
        let mut troupe = Troupe::new(&scene);
        let mut seen = Seen::default();
        let (one, two) = (troupe.join("one", often.clone()), troupe.join("two", often));
        troupe.book.until_shared("two share", &[2, 2]).await;
        scene.fill(100).await;
        troupe.until_read(&mut seen, PARTITIONS, 100).await;
        let coordinator = client.admin().group_coordinator(&scene.group).await.unwrap();
        if !order("kill", coordinator).await {
            one.close().await.unwrap();
            two.close().await.unwrap();
            return;
        }
        // Read on meanwhile, in the old assignment or a new one, with commits at the new coordinator.
        tokio::join!(scene.fill(300), troupe.until_read(&mut seen, PARTITIONS, 400));
        let three = troupe.join("three", scene.config());
        let spread = |book: &crate::member::Book| book.loads().len() == 3 && book.owners().len() == 4;
        troupe.book.until("a newcomer finds the new coordinator", spread).await;
        let moved = client.admin().group_coordinator(&scene.group).await.unwrap();
        assert_ne!(moved, coordinator);
        for member in [one, two, three] {
            member.close().await.unwrap();
        }
        // All that was read is committed.
        let committed = client.admin().list_group_offsets(&scene.group).await.unwrap();
        let offsets: Vec<i64> = committed.values().map(|committed| committed.offset.0).collect();
        assert_eq!(offsets, [400; PARTITIONS as usize]);
        assert!(order("restart", coordinator).await);
        // The next round needs it: its topic has a replica on every broker.
        let mut cluster = client.watch_cluster();
        let back = async {
            while !cluster.borrow_and_update().brokers.contains_key(&coordinator) {
                client.refresh();
                // A refresh that finds nothing new is no change: then it is asked again.
                let changed = tokio::time::timeout(Duration::from_millis(200), cluster.changed()).await;
                changed.unwrap_or(Ok(())).unwrap();
            }
        };
        tokio::time::timeout(crate::member::WAIT, back).await.unwrap();
    }
}
