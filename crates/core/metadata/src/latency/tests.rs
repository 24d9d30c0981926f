//! Matrices of latencies, and the broker that each one convicts.

use klamm_metadata_records::metadata::Symptom;
use klamm_metadata_records::requests::ReplicaLatency;

use super::*;

/// The brokers' reports of one second.
pub(crate) type Second = BTreeMap<NodeId, LatencyReport>;

/// The milliseconds of each leader's replicas. Zero means that the cell has no figure.
type Matrix = [[u64; 3]; 3];

const FAST: Matrix = [[3, 4, 4], [4, 3, 4], [4, 4, 3]];
const MB: u64 = 1 << 20;

fn second(matrix: Matrix, syncs_ms: [u64; 3]) -> Second {
    let waits = |ms| to_message(Waits::from_iter([Duration::from_millis(ms)]));
    let report = |leader: i32, row: [u64; 3], sync_ms| {
        let replica = |(broker, ms)| ReplicaLatency {
            broker,
            waits: waits(ms),
            is_behind: false,
        };
        LatencyReport {
            replicas: (1..).zip(row).map(replica).collect(),
            syncs: waits(sync_ms),
            round_trips_us: (1..=3).filter(|&peer| peer != leader).map(|peer| (peer, 200)).collect(),
            ..LatencyReport::default()
        }
    };
    let rows = (1..).zip(matrix).zip(syncs_ms);
    rows.map(|((leader, row), sync_ms)| (NodeId(leader), report(leader, row, sync_ms)))
        .collect()
}

pub(crate) fn healthy() -> Second {
    second(FAST, [2; 3])
}

pub(crate) fn slow_disk(broker: NodeId, ms: u64) -> Second {
    let (mut matrix, mut syncs_ms, index) = (FAST, [2; 3], broker.0 as usize - 1);
    matrix.iter_mut().for_each(|row| row[index] = ms * 3 / 2);
    syncs_ms[index] = ms;
    second(matrix, syncs_ms)
}

/// Every broker stores `stored` bytes per second.
fn loaded(mut second: Second, stored: u64, sent: [u64; 3]) -> Second {
    for (report, sent_bytes) in second.values_mut().zip(sent) {
        (report.stored_bytes, report.sent_bytes) = (stored, sent_bytes);
    }
    second
}

/// The first verdict, with the second in which it came.
fn judge<'a>(seconds: impl IntoIterator<Item = (usize, &'a Second)>) -> Option<(u64, SlowBroker)> {
    let mut latencies = Latencies::default();
    latencies.end_round(Moment(0), |_| true);
    let seconds = seconds.into_iter();
    let seconds = seconds.flat_map(|(count, second)| std::iter::repeat_n(second, count));
    (1..).zip(seconds).find_map(|(number, second)| {
        second
            .iter()
            .for_each(|(&broker, report)| latencies.report(broker, report));
        assert!(latencies.end_round(Moment(number * 1_000_000), |_| true));
        Some((number, latencies.find_slow()?))
    })
}

fn culprit<'a>(seconds: impl IntoIterator<Item = (usize, &'a Second)>) -> Option<(i32, Symptom)> {
    judge(seconds).map(|(_, slow)| (slow.broker, slow.symptom()))
}

#[test]
fn the_broker_that_all_slow_cells_share_is_named() {
    use Symptom::{Disk, Network};
    let idle = [0; 3];
    let cases: [(&str, Matrix, [u64; 3], Symptom); 7] = [
        ("disk", [[3, 4, 900], [4, 3, 900], [4, 4, 900]], [2, 2, 600], Disk),
        (
            "disk, busy host",
            [[90, 150, 990], [160, 80, 990], [150, 140, 900]],
            [50, 60, 650],
            Disk,
        ),
        ("disk of the only leader", [idle, idle, [4, 4, 900]], [2, 2, 600], Disk),
        (
            "disk under the only leader",
            [[3, 4, 900], idle, idle],
            [2, 2, 600],
            Disk,
        ),
        (
            "outbound link",
            [[3, 4, 50], [4, 3, 50], [2000, 400, 3]],
            [2; 3],
            Network,
        ),
        ("link of the only leader", [idle, idle, [900, 900, 3]], [2; 3], Network),
        ("inbound link", [[3, 4, 900], [4, 3, 900], [40, 40, 3]], [2; 3], Network),
    ];
    for (name, matrix, syncs_ms, symptom) in cases {
        assert_eq!(culprit([(5, &second(matrix, syncs_ms))]), Some((3, symptom)), "{name}");
    }
    let (took, slow) = judge([(10, &healthy()), (10, &slow_disk(NodeId(2), 600))]).unwrap();
    assert_eq!((took, &*slow.evidence), (15, "its syncs take 600 ms, the others' 2 ms"));
    let mut starved = second([[0; 3]; 3], [0; 3]);
    starved.get_mut(&NodeId(1)).unwrap().pause_us = 700_000;
    assert_eq!(culprit([(5, &starved)]), Some((1, Symptom::Pauses)));
}

#[test]
fn shared_or_ambiguous_trouble_names_nobody() {
    let idle = [0; 3];
    let cases: [(&str, Matrix, [u64; 3]); 8] = [
        ("shared CPU", [[20, 30, 150], [25, 20, 150], [60, 60, 120]], [1, 1, 51]),
        (
            "all disks",
            [[300, 900, 400], [350, 800, 300], [300, 900, 300]],
            [200, 500, 250],
        ),
        ("all disks, one leader", [[900, 900, 900], idle, idle], [600; 3]),
        ("two disks", [[3, 900, 900], idle, idle], [2, 600, 600]),
        ("one link", [[3, 4, 900], [4, 3, 4], [900, 4, 3]], [2; 3]),
        ("one link, two leaders", [[3, 4, 900], idle, [900, 4, 3]], [2; 3]),
        ("one follower", [[3, 900, 0], idle, idle], [2, 2, 0]),
        (
            "slower, but fast enough",
            [[1, 1, 90], [1, 1, 90], [1, 1, 90]],
            [1, 1, 60],
        ),
    ];
    for (name, matrix, syncs_ms) in cases {
        let seconds = [(10, &healthy()), (60, &second(matrix, syncs_ms))];
        assert_eq!(culprit(seconds), None, "{name}");
    }
    let one_in_use = second([[900, 0, 0], idle, idle], [600, 0, 0]);
    assert_eq!(culprit([(60, &one_in_use)]), None, "the other disks may be as slow");
}

#[test]
fn a_distant_broker_is_not_slow() {
    let mut distant = second([[3, 4, 400], [4, 3, 400], [400, 400, 3]], [2; 3]);
    for (broker, report) in &mut distant {
        let far = report.round_trips_us.iter_mut();
        far.filter(|(peer, _)| broker.0 == 3 || **peer == 3)
            .for_each(|(_, us)| *us = 100_000);
    }
    assert_eq!(culprit([(60, &distant)]), None);
    distant.values_mut().for_each(|report| report.round_trips_us.clear());
    assert_eq!(culprit([(60, &distant)]), None, "the distance is not known yet");
}

#[test]
fn a_stall_counts_only_if_it_lasts_or_keeps_returning() {
    let (fast, slow) = (healthy(), slow_disk(NodeId(3), 1000));
    assert_eq!(culprit([(4, &slow), (30, &fast), (4, &slow), (30, &fast)]), None);
    let returning = [(2, &slow), (3, &fast)].into_iter().cycle().take(20);
    assert_eq!(judge(returning).map(|(took, slow)| (took, slow.broker)), Some((22, 3)));
    let retransmitting = second([[3, 4, 210], [4, 3, 210], FAST[2]], [2; 3]);
    let lossy = [(1, &retransmitting), (1, &fast)].into_iter().cycle().take(20);
    assert_eq!(judge(lossy).map(|(took, slow)| (took, slow.broker)), Some((9, 3)));
}

#[test]
fn a_busy_broker_is_slow_only_if_it_has_done_better() {
    let bottleneck = |broker| loaded(slow_disk(NodeId(broker), 300), 50 * MB, [33 * MB; 3]);
    let light = loaded(healthy(), MB, [MB; 3]);
    assert_eq!(culprit([(10, &light), (60, &bottleneck(3))]), None, "a flood");
    let wandering = [(10, &bottleneck(1)), (10, &bottleneck(3)), (10, &bottleneck(2))];
    assert_eq!(culprit(wandering), None, "a flood whose queue wanders");
    let heavy = loaded(healthy(), 50 * MB, [33 * MB; 3]);
    assert_eq!(culprit([(10, &heavy), (5, &bottleneck(3))]), Some((3, Symptom::Disk)));

    let full_link = |sent| loaded(second([FAST[0], FAST[1], [900, 900, 3]], [2; 3]), MB, sent);
    let hot = full_link([MB / 10, MB / 10, 2 * MB]);
    assert_eq!(culprit([(10, &light), (60, &hot)]), None, "a hot partition");
    let narrow = full_link([MB, MB, MB / 2]);
    assert_eq!(culprit([(5, &narrow)]), Some((3, Symptom::Network)));
}

#[test]
fn a_slow_follower_does_not_taint_its_leaders_figure() {
    let mut latencies = Latencies::default();
    latencies.end_round(Moment(0), |_| true);
    for (number, row) in (1..).zip([[3, 4, 900], [0, 0, 900], [0, 0, 900]]) {
        latencies.report(NodeId(1), &second([row, [0; 3], [0; 3]], [2; 3])[&NodeId(1)]);
        latencies.end_round(Moment(number * 1_000_000), |_| true);
    }
    let (leader, follower) = (latencies.figures(NodeId(1)), latencies.figures(NodeId(3)));
    assert_eq!((leader.leader_us, follower.follower_us), (Some(3_800), Some(899_800)));
}
