//! The journal that the workers of a disk share: under overload, and after a version with one journal per worker.

use std::path::Path;
use std::sync::{Arc, mpsc};

use klamm_log::{Disk as _, SimDisk};
use klamm_types::TopicPartition;

use super::harness::*;

/// A broker with one partition on each of its two workers.
async fn begin() -> (Cluster, Vec<Arc<SimDisk>>, [TopicPartition; 2]) {
    let disks = vec![Arc::new(SimDisk::new())];
    let cluster = Cluster::journalled(&disks).await;
    for topic in [1, 2] {
        cluster
            .change(|meta| meta.create_topic(topic, &format!("t{topic}"), &[0], &[]))
            .await;
        led(cluster.node(0), partition(topic, 0)).await;
    }
    (cluster, disks, [partition(1, 0), partition(2, 0)])
}

/// Keeps the segments from taking over the journal's batches.
fn stall_syncs(cluster: &Cluster) -> Vec<mpsc::Sender<()>> {
    let shared = &cluster.node(0).partitions.shared;
    let stall = |_| {
        let (resume, stalled) = mpsc::channel::<()>();
        shared.directories[0]
            .threads
            .syncs
            .submit_required(move || stalled.recv().unwrap_or(()));
        resume
    };
    (0..shared.config.capacity.sync_threads).map(stall).collect()
}

fn recovered_ends(cluster: &Cluster) -> Vec<i64> {
    cluster
        .node(0)
        .report
        .replicas
        .iter()
        .map(|replica| replica.log_end_offset.0)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producers_wait_for_a_drain_until_it_is_stuck() {
    let (mut cluster, disks, both) = begin().await;
    let (node, stalls, value) = (cluster.node(0), stall_syncs(&cluster), "x".repeat(20_000));
    let (began, mut end) = (std::time::Instant::now(), 0);
    while node.partitions.metrics().journal_fallbacks.get() == 0 {
        let requests = both.map(|one| request(one, batch(&[&value])));
        for outcome in node.partitions.produce_all(requests.into_iter()).await.wait().await {
            end = outcome.unwrap().next_offset.0;
        }
    }
    assert!(began.elapsed() >= klamm_hosting::syncs::Limits::default().stuck_after);
    assert!(node.partitions.directories()[0].saturation_percent > 0);
    drop(stalls);
    cluster.lose_power(&disks).await;
    assert_eq!(recovered_ends(&cluster), [end; 2]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_journal_remains_whatever_threads_and_journals_the_last_run_had() {
    let (mut cluster, mut disks, both) = begin().await;
    let folder = Path::new("/data");
    for (run, threads) in (1..).zip([1, 5, 2, 1]) {
        for one in both.repeat(3) {
            produce(cluster.node(0), one, "a").await.unwrap();
        }
        if run % 2 == 0 {
            for name in ["journal", ".needs-journal"] {
                disks[0]
                    .rename(&folder.join(format!("{name}.0")), &folder.join(format!("{name}.3")))
                    .unwrap();
            }
            disks[0].sync_dir(folder).unwrap();
        }
        cluster.storage[0].data_threads = threads;
        disks = cluster.lose_power(&disks).await;
        assert_eq!(recovered_ends(&cluster), [3 * run; 2]);
        cluster.node(0).partitions.wait_for_journals().await;
        let names = disks[0].list(folder).unwrap().into_iter().map(|entry| entry.name);
        assert_eq!(
            Vec::from_iter(names.filter(|name| name.contains("journal"))),
            [".needs-journal.0", "journal.0"]
        );
        for one in both {
            cluster.change(|meta| meta.change(one, Some(0), &[0])).await;
            led(cluster.node(0), one).await;
        }
    }
    cluster.stop().await;
}
