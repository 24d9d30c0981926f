//! Detects stalled workers. A worker records when it began its current task, and a task that touches no disk checks
//! that regularly. The core (`Judge`) decides which workers are stalled.

use std::sync::{Arc, Weak};
use std::time::Duration;

use klamm_metadata::Image;
use klamm_replication::{Judge, Looks, ReplaceReason, isr_without};
use klamm_types::{NodeId, TopicPartition};

use crate::partitions::state::shared::Shared;
use crate::partitions::to_controller::requests::ReplaceRequest;

const LOOKS: Looks = Looks {
    interval: Duration::from_millis(100),
    late_max: Duration::from_millis(500),
};

/// Checks the workers at intervals, until the data path is dropped.
pub(crate) async fn watch(shared: Weak<Shared>) {
    let Some(first) = shared.upgrade() else { return };
    let mut judge = Judge::new(LOOKS, first.clock.moment(), first.workers.busy_timers().len());
    drop(first);
    let mut pause = LOOKS.interval;
    loop {
        tokio::time::sleep(pause).await;
        let Some(shared) = shared.upgrade() else { return };
        pause = look(&shared, &mut judge);
    }
}

/// Returns the time until the next check.
fn look(shared: &Arc<Shared>, judge: &mut Judge) -> Duration {
    let image = shared.hosting.image.load_full();
    let mut busy = vec![None; shared.workers.busy_timers().len()];
    for directory in shared.working() {
        for worker in directory.workers.clone() {
            // A probe that hangs also moves the leaders of idle partitions.
            let busy_timers = [&shared.workers.busy_timers()[worker], &directory.probe];
            busy[worker] = busy_timers
                .iter()
                .filter_map(|busy_timer| busy_timer.busy_since())
                .min();
        }
    }
    let lag = shared.hosting.replica_lag_time_max();
    let held_up = judge.held_up(shared.clock.moment(), lag, &busy);
    if busy.iter().all(Option::is_none) {
        return judge.rest(lag);
    }
    if held_up.is_empty() {
        return LOOKS.interval;
    }
    let is_held_up = |partition| held_up.contains(&shared.workers.owner(partition));
    let requests = replacements(&image, shared.config.node, is_held_up);
    tracing::warn!(
        workers = ?held_up,
        leaders = requests.len(),
        "a slow disk blocks partitions; asking to be replaced as their leader"
    );
    for (partition, request) in requests {
        shared.to_controller.requests.replace(partition, request);
    }
    LOOKS.interval
}

/// For every blocked partition that `me` leads, a request that another member of its ISR lead it, if there is one.
fn replacements(
    image: &Image,
    me: NodeId,
    is_held_up: impl Fn(TopicPartition) -> bool,
) -> Vec<(TopicPartition, ReplaceRequest)> {
    let mut requests = Vec::new();
    for (topic, partition, state) in image.partitions() {
        let partition = TopicPartition {
            topic: topic.id,
            partition,
        };
        if state.leader != Some(me) || !is_held_up(partition) {
            continue;
        }
        let epoch = |node| image.broker(node).map(|broker| broker.epoch);
        let Some(isr) = isr_without(me, state.isr.iter().copied(), epoch) else {
            continue;
        };
        let request = ReplaceRequest {
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            isr,
            reason: ReplaceReason::SlowDisk,
        };
        requests.push((partition, request));
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::tests::harness::{Meta, partition};

    #[test]
    fn only_leaders_whom_others_can_follow_are_replaced() {
        let mut meta = Meta::default();
        for node in 0..3 {
            meta.register(NodeId(node), "127.0.0.1:1");
        }
        for (topic, replicas) in [(1, [0, 1, 2]), (2, [1, 0, 2]), (3, [0, 1, 2]), (4, [0, 1, 2])] {
            meta.create_topic(topic, &format!("t{topic}"), &replicas, &[]);
        }
        meta.change(partition(3, 0), None, &[0]);
        let image = meta.image();
        let asked = replacements(&image, NodeId(0), |at| at != partition(4, 0));
        let [(at, request)] = &asked[..] else {
            panic!("{asked:?}")
        };
        assert_eq!(
            *at,
            partition(1, 0),
            "the second is led by another, the third has nobody else, the fourth goes on"
        );
        let isr: Vec<i32> = request.isr.iter().map(|(node, _)| node.0).collect();
        assert_eq!((isr, request.reason), (vec![1, 2], ReplaceReason::SlowDisk));
    }
}
