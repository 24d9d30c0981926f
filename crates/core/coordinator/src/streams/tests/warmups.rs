//! Warm-up tasks, task offsets and rack tags.

use std::sync::Arc;

use super::members::sentences;
use super::*;

/// A second process has joined, and three of the six stateful tasks should move.
fn scaled_out() -> (Bench, [Thread; 2]) {
    let mut bench = bench(6, 0);
    let mut threads = ["a1", "b1"].map(Thread::cold);
    settle(&mut bench, &mut threads[..1]);
    settle(&mut bench, &mut threads);
    assert_eq!(stateful(&threads), [(6, 0), (0, 2)]);
    (bench, threads)
}

/// Each thread's numbers of stateful active tasks and of warm-up tasks.
fn stateful(threads: &[Thread]) -> Vec<(usize, usize)> {
    let count = |tasks: &TaskIds| tasks.get("1").map_or(0, BTreeSet::len);
    threads
        .iter()
        .map(|it| (count(&it.running.active), count(&it.running.warmup)))
        .collect()
}

#[test]
fn a_task_moves_once_its_lag_is_acceptable_also_after_a_failover() {
    let (mut bench, mut threads) = scaled_out();
    assert_eq!(threads[1].running.active["0"].len(), 3, "stateless tasks move at once");
    let intervals = threads.each_mut().map(|it| it.beat(&mut bench).task_offset_interval_ms);
    assert_eq!(intervals, [60_000, 1000]);
    let end = bench.log.len();
    fail_over(&mut bench, [end, end]);
    threads[1].position = Some([END - 10_001, END]);
    settle(&mut bench, &mut threads);
    assert_eq!(stateful(&threads), [(6, 0), (0, 2)]);
    assert_eq!(
        *described(&mut bench).members[1].offsets,
        threads[1].offsets(END - 10_001)
    );
    threads[1].position = Some([END - 10_000, END]);
    let warm = threads[1].running.warmup["1"].clone();
    threads[1].beat(&mut bench);
    assert!(
        threads[1].assigned.warmup["1"].is_superset(&warm),
        "the copies stay open"
    );
    settle(&mut bench, &mut threads);
    assert_eq!(stateful(&threads), [(3, 0), (3, 0)]);
    assert!(sentences(&bench).contains(&"rebalance started: warm-up task 1_3 of member b1 has caught up".to_owned()));
}

#[test]
fn a_warmup_waits_only_while_it_makes_progress() {
    type Position = fn(i64) -> Option<[i64; 2]>;
    let cases: [(Position, i64); 5] = [
        (|_| Some([0, i64::MAX]), 5),
        (|_| None, 45),
        (|_| Some([0, END]), 600),
        (|second| Some([second, i64::MAX]), 600),
        (|second| Some([second * 1000, END]), 990),
    ];
    for (position, expected) in cases {
        let (mut bench, mut threads) = scaled_out();
        bench.reload();
        let epoch = threads[1].epoch;
        let ended = (0..2000).step_by(5).find(|&second| {
            threads[1].position = position(second);
            let [_, reply] = threads.each_mut().map(|it| it.beat(&mut bench));
            bench.pass(Duration::from_secs(5));
            reply.member_epoch > epoch
        });
        assert_eq!(ended, Some(expected));
        threads[1].position = Some([0, END]);
        settle(&mut bench, &mut threads);
        assert_eq!(stateful(&threads), [(4, 0), (2, 1)]);
    }
}

#[test]
fn either_member_can_leave_during_a_warmup() {
    for leaving in 0..2 {
        let (mut bench, threads) = scaled_out();
        let mut threads = Vec::from(threads);
        threads.remove(leaving).leave(&mut bench, -1);
        settle(&mut bench, &mut threads);
        assert_eq!(stateful(&threads), [(6, 0)]);
    }
}

#[test]
fn older_clients_and_sibling_threads_get_tasks_at_once() {
    for newcomer in [Thread::new("b1"), Thread::cold("a2")] {
        let (mut bench, mut threads) = (bench(6, 0), [Thread::cold("a1"), newcomer]);
        settle(&mut bench, &mut threads);
        assert_eq!(stateful(&threads), [(3, 0), (3, 0)]);
    }
}

#[test]
fn a_new_warmup_count_takes_effect_at_once() {
    let (mut bench, mut threads) = scaled_out();
    for (warmup_replicas, expected) in [(20, (0, 3)), (1, (0, 1)), (0, (3, 0))] {
        let mut settings = settings(0);
        settings.streams.warmup_replicas = warmup_replicas;
        bench.shard.set_settings(Arc::new(settings));
        settle(&mut bench, &mut threads);
        assert_eq!(stateful(&threads)[1], expected);
    }
}

#[test]
fn a_restarted_application_finds_its_state_on_disk() {
    let mut bench = Bench::new(Settings::default(), word_topics(2));
    let mut threads = ["a1", "b1"].map(Thread::cold);
    for (thread, offsets) in threads.iter_mut().zip([[5, 9], [9, 5]]) {
        let tasks = [task("1", 0), task("1", 1), task("removed", 0)];
        let offsets = Some(tasks.into_iter().zip(offsets.into_iter().cycle()).collect());
        let reply = send(
            &mut bench,
            Heartbeat {
                offsets,
                ..thread.request()
            },
        );
        thread.hear(&reply.unwrap());
        thread.position = None;
    }
    bench.pass(Duration::from_secs(3));
    settle(&mut bench, &mut threads);
    assert_eq!(described(&mut bench).members[0].offsets.len(), 2);
    assert_eq!(
        threads.map(|it| it.running.active["1"].clone()),
        [[1].into(), [0].into()]
    );
}

#[test]
fn only_newer_clients_hear_of_missing_tags() {
    let mut settings = settings(0);
    settings.streams.rack_tags = ["zone", "cell"].map(str::to_owned).into();
    let mut bench = Bench::new(settings, word_topics(2));
    let mut threads = [Thread::cold("a1"), Thread::new("b1")];
    settle(&mut bench, &mut threads);
    let epoch = threads[0].epoch;
    fail_over(&mut bench, [0, 0]);
    let [newer, older] = threads.each_mut().map(|it| it.beat(&mut bench));
    assert!(newer.statuses[0].detail.ends_with("set client.tag.cell."));
    assert_eq!((older.member_epoch, older.statuses), (epoch, Vec::new()));
    let tags = Some(["zone", "cell"].map(|key| (key.to_owned(), "x".to_owned())).into());
    let tagged = send(
        &mut bench,
        Heartbeat {
            tags,
            ..threads[0].request()
        },
    )
    .unwrap();
    assert_eq!((tagged.member_epoch, tagged.statuses), (epoch + 1, Vec::new()));
}
