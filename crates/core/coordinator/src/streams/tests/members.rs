//! Joining and leaving, statuses, lost responses, static members, shutdown and endpoints.

use std::sync::Arc;

use super::*;
use crate::history::render::sentence;
use crate::history::{Happened, Removal};

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn sentences(bench: &Bench) -> Vec<String> {
    bench.history.iter().map(sentence).collect()
}

#[test]
fn a_group_is_not_ready_until_its_source_and_internal_topics_exist() {
    let mut bench = Bench::new(settings(0), topics(&[]));
    let mut thread = Thread::new("a1");
    let reply = thread.beat(&mut bench);
    // Java waits for two intervals, so the short interval of a rebalance would stop the application.
    assert_eq!((reply.interval_ms, reply.missing_topics), (5000, Vec::new()));
    assert_eq!(reply.assignment, Some(Assignment::default()));
    assert_eq!(thread.statuses, [StatusCode::MissingSourceTopics]);
    assert_eq!(described(&mut bench).statuses, reply.statuses);

    bench.pass(3 * SECOND);
    bench.set_topics(topics(&[("lines", 2)]));
    let reply = thread.beat(&mut bench);
    assert_eq!(thread.statuses, [StatusCode::MissingInternalTopics]);
    assert_eq!(reply.missing_topics, [internal("words", 2), internal("counts", 2)]);
    assert_eq!((reply.interval_ms, described(&mut bench).state), (100, "NotReady"));

    bench.set_topics(word_topics(2));
    assert_eq!(described(&mut bench).state, "Assigning");
    assert_eq!(thread.beat(&mut bench).statuses, []);
    assert_eq!(
        Vec::from_iter(names(&thread.running.active)),
        ["0_0", "0_1", "1_0", "1_1"]
    );
    let expected = [
        "member a1 joined (client client at /127.0.0.1)",
        "rebalance started: member a1 joined",
        "the group is not ready: Source topics lines are missing.",
        "the group is not ready: Internal topics are missing: words, counts",
        "assigned 4 active tasks (4 to a new owner) and 0 standby tasks",
        "rebalance ended after 3000 ms: generation 4 with 1 member",
    ];
    assert_eq!(sentences(&bench), expected);

    bench.set_topics(topics(&[("lines", 3), ("words", 2), ("counts", 2)]));
    assert_eq!(thread.beat(&mut bench).assignment, Some(Assignment::default()));
    assert_eq!(thread.statuses, [StatusCode::IncorrectlyPartitionedTopics]);
}

#[test]
fn the_initial_delay_gathers_members_in_epoch_one() {
    let mut bench = Bench::new(Settings::default(), word_topics(2));
    let mut threads = ["a1", "b1"].map(Thread::new);
    for (thread, interval_ms) in threads.iter_mut().zip([3000, 2000]) {
        let reply = thread.beat(&mut bench);
        assert_eq!((reply.member_epoch, reply.interval_ms), (1, interval_ms));
        assert_eq!(reply.assignment, Some(Assignment::default()));
        assert_eq!(thread.statuses, [StatusCode::AssignmentDelayed]);
        bench.pass(SECOND);
    }
    bench.pass(SECOND);
    for thread in &mut threads {
        assert_eq!(thread.beat(&mut bench).statuses, []);
        assert_eq!((thread.epoch, names(&thread.running.active).len()), (3, 2));
    }
}

#[test]
fn the_assignment_interval_delays_only_the_newcomer() {
    let settings = Settings {
        streams_assignment_interval: SECOND,
        ..settings(0)
    };
    let mut bench = Bench::new(settings, word_topics(2));
    let [first] = started(&mut bench, ["a1"]);
    let mut threads = [first, Thread::new("b1")];
    assert_eq!(
        threads[1].beat(&mut bench).statuses[0].code,
        StatusCode::AssignmentDelayed
    );
    assert_eq!(threads[0].beat(&mut bench).statuses, []);
    bench.pass(SECOND);
    settle(&mut bench, &mut threads);
    assert_eq!(names(&threads[1].running.active).len(), 2);
}

#[test]
fn every_thread_gets_its_tasks_whichever_response_is_lost() {
    for lost in 0..32 {
        let mut bench = bench(4, 1);
        let mut threads = ["a1", "a2", "b1", "c1"].map(Thread::new);
        for turn in 0..48 {
            let thread = &mut threads[turn % 4];
            let reply = send(&mut bench, thread.request()).unwrap();
            if turn == lost {
                thread.reported = None;
            } else {
                thread.hear(&reply);
            }
            thread.revoke();
        }
        let group = described(&mut bench);
        assert_eq!(group.state, "Stable", "response {lost}");
        for (thread, member) in threads.iter().zip(group.members) {
            assert_eq!(
                (thread.epoch, &thread.running),
                (group.epoch, &member.target),
                "response {lost}"
            );
        }
    }
}

#[test]
fn a_heartbeat_without_news_stores_and_repeats_nothing() {
    let mut bench = bench(4, 1);
    let [mut thread, _] = started(&mut bench, ["a1", "b1"]);
    bench.pass(10 * SECOND);
    let records = bench.log.len();
    let expected = HeartbeatReply {
        member_epoch: thread.epoch,
        interval_ms: 1000,
        task_offset_interval_ms: 60_000,
        acceptable_recovery_lag: 10_000,
        endpoints_epoch: thread.endpoints_epoch,
        ..HeartbeatReply::default()
    };
    assert_eq!((thread.beat(&mut bench), bench.log.len()), (expected, records));
}

#[test]
fn a_fenced_member_rejoins_even_a_full_group() {
    let settings = Settings {
        streams_members_max: 2,
        ..settings(0)
    };
    let mut bench = Bench::new(settings, word_topics(2));
    let mut threads = started(&mut bench, ["a1", "b1"]);
    assert_eq!(
        refusal(&mut bench, Thread::new("c1").request()),
        ErrorCode::GroupMaxSizeReached
    );
    // The coordinator was paused for longer than a session.
    bench.sleep(100 * SECOND);
    bench.pass(SECOND);
    let before = threads[0].running.clone();
    threads[0].epoch += 1;
    assert_eq!(refusal(&mut bench, threads[0].request()), ErrorCode::FencedMemberEpoch);
    threads[0].lose_tasks();
    assert_eq!(threads[0].beat(&mut bench).assignment, Some(before));
    assert_eq!(described(&mut bench).state, "Stable");
}

#[test]
fn members_are_removed_when_their_session_or_revocation_times_out() {
    let mut bench = bench(2, 0);
    let [mut slow] = started(&mut bench, ["a1"]);
    Thread::new("b1").beat(&mut bench);
    for _ in 0..REBALANCE_TIMEOUT.as_secs() / 10 {
        slow.beat(&mut bench);
        bench.pass(10 * SECOND);
    }
    let removals = bench.history.iter().filter_map(|happened| match happened {
        Happened::MemberRemoved { member, cause } => Some((member.as_str(), *cause)),
        _ => None,
    });
    let expected = [("b1", Removal::SessionExpired), ("a1", Removal::RevocationTimedOut)];
    assert_eq!(removals.collect::<Vec<_>>(), expected);
    assert_eq!(refusal(&mut bench, slow.request()), ErrorCode::UnknownMemberId);
    assert_eq!(described(&mut bench).state, "Empty");
}

#[test]
fn a_new_standby_count_starts_a_rebalance_and_standbys_are_promoted_in_place() {
    let mut bench = bench(2, 0);
    let mut threads = started(&mut bench, ["a1", "b1"]);
    bench.shard.set_settings(Arc::new(settings(1)));
    bench.set_topics(word_topics(2));
    assert!(sentences(&bench).contains(&"rebalance started: the number of standby replicas changed".to_owned()));
    settle(&mut bench, &mut threads);
    let [mut stays, mut leaves] = threads;
    assert_eq!(stays.running.standby["1"], leaves.running.active["1"]);
    leaves.leave(&mut bench, -1);
    let promoted = stays.beat(&mut bench).assignment.unwrap();
    assert_eq!((names(&promoted.active).len(), promoted.standby), (4, TaskIds::new()));
}

fn static_thread(id: &str) -> Thread {
    Thread {
        instance: Some(format!("instance-{}", &id[..1])),
        ..Thread::new(id)
    }
}

#[test]
fn a_static_member_returns_to_its_tasks_without_a_rebalance() {
    let mut bench = bench(4, 1);
    let mut threads = ["a1", "b1"].map(static_thread);
    settle(&mut bench, &mut threads);
    let [mut former, _] = threads;
    let (epoch, tasks) = (former.epoch, former.running.clone());
    let mut returned = static_thread("a2");
    assert_eq!(refusal(&mut bench, returned.request()), ErrorCode::UnreleasedInstanceId);
    former.leave(&mut bench, -2);
    fail_over(&mut bench, [0, 0]);
    let reply = returned.beat(&mut bench);
    assert_eq!((reply.member_epoch, reply.assignment), (epoch, Some(tasks)));
    let group = described(&mut bench);
    assert_eq!((group.state, group.epoch, group.members.len()), ("Stable", epoch, 2));
    former.epoch = epoch;
    assert_eq!(refusal(&mut bench, former.request()), ErrorCode::FencedInstanceId);
}

#[test]
fn a_stopped_application_may_start_with_another_topology() {
    let all = ["lines", "words", "counts", "sums"].map(|name| (name, 2));
    let mut bench = Bench::new(settings(0), topics(&all));
    let mut threads = [Thread::new("a1"), static_thread("b1")];
    settle(&mut bench, &mut threads);
    let mut reordered = word_count();
    reordered.subtopologies.reverse();
    let mut same = Thread::with("c1", reordered);
    same.beat(&mut bench);
    same.leave(&mut bench, -1);
    let mut next = [Thread::with("a2", topology("lines >words | <words +counts +sums"))];
    for (thread, epoch) in threads.iter_mut().zip([-1, -2]) {
        assert_eq!(refusal(&mut bench, next[0].request()), ErrorCode::InvalidRequest);
        thread.leave(&mut bench, epoch);
    }
    settle(&mut bench, &mut next);
    let group = described(&mut bench);
    assert_eq!(
        (group.members.len(), group.topology.subtopologies[1].changelogs.len()),
        (1, 2)
    );
}

#[test]
fn a_shutdown_request_lasts_until_the_application_has_stopped() {
    let mut bench = bench(2, 0);
    let mut threads = [Thread::new("a1"), Thread::new("b1"), static_thread("c1")];
    settle(&mut bench, &mut threads);
    let [mut failed, mut other, mut last] = threads;
    let goodbye = Heartbeat {
        member_epoch: -1,
        requests_shutdown: true,
        ..failed.request()
    };
    send(&mut bench, goodbye).unwrap();
    fail_over(&mut bench, [0, 0]);
    for (thread, epoch) in [(&mut other, -1), (&mut last, -2)] {
        thread.beat(&mut bench);
        assert_eq!(thread.statuses, [StatusCode::ShutdownApplication]);
        thread.leave(&mut bench, epoch);
    }
    assert_eq!(static_thread("c2").beat(&mut bench).statuses, []);
    assert!(sentences(&bench).contains(&"member a1 requested a shutdown of the application".to_owned()));
}

#[test]
fn each_endpoint_has_one_entry_whose_epoch_survives_a_failover() {
    let mut bench = bench(6, 1);
    let mut threads = started(&mut bench, ["a1", "a2", "a3", "b1", "b2", "b3"]);
    let known = threads[0].endpoints.clone();
    assert!(threads.iter().all(|thread| thread.endpoints == known));
    let [one, other] = &known[..] else { panic!("{known:?}") };
    for topic in ["lines", "words"] {
        let all: Vec<i32> = one.active[topic]
            .symmetric_difference(&other.active[topic])
            .copied()
            .collect();
        assert_eq!(all, [0, 1, 2, 3, 4, 5]);
    }
    assert_eq!(one.standby["words"], other.active["words"]);
    fail_over(&mut bench, [0, 0]);
    assert_eq!(threads[0].beat(&mut bench).endpoints, None);
    threads[5].leave(&mut bench, -1);
    assert!(threads[0].beat(&mut bench).endpoints.is_some_and(|now| now != known));
}

#[test]
fn endpoints_list_only_partitions_that_exist() {
    let mut bench = Bench::new(settings(0), topics(&[("wide", 3), ("narrow", 1)]));
    let mut thread = Thread::with("a1", topology("wide narrow"));
    thread.beat(&mut bench);
    let expected = [("narrow".to_owned(), [0].into()), ("wide".to_owned(), [0, 1, 2].into())];
    assert_eq!(thread.endpoints[0].active, BTreeMap::from(expected));
}

#[test]
fn a_new_coordinator_describes_the_group_before_any_heartbeat() {
    let mut bench = bench(2, 1);
    started(&mut bench, ["a1", "b1"]);
    let before = described(&mut bench);
    assert_eq!(before.topology, topology("lines >words | <words:2 +counts:2"));
    let end = bench.log.len();
    fail_over(&mut bench, [end, end]);
    bench.set_topics(word_topics(2));
    assert_eq!(described(&mut bench), before);
    bench.set_topics(topics(&[]));
    assert_eq!(described(&mut bench).topology, word_count());
}

#[test]
fn a_member_may_join_without_a_process_id() {
    let mut call = Thread::new("a1").request();
    call.process = None;
    assert_eq!(call.validate("g"), Ok(()));
    assert_eq!(call.validate("").unwrap_err().message, "GroupId can't be empty.");
}

#[test]
fn invalid_heartbeats_are_refused() {
    let mut bench = bench(2, 0);
    let [mut thread] = started(&mut bench, ["a1"]);
    let unknown = || Some(TaskIds::from([("9".to_owned(), [0].into())]));
    let joins: [&dyn Fn(&mut Heartbeat); 8] = [
        &|call| call.member.clear(),
        &|call| call.instance = Some(String::new()),
        &|call| call.rebalance_timeout_ms = -1,
        &|call| call.active = unknown(),
        &|call| call.topology = None,
        &|call| call.offsets = Some((0..=20_000).map(|it| (task("1", it), 0)).collect()),
        &|call| call.tags = Some(vec![(String::new(), String::new()); 10_000]),
        &|call| call.topology.as_mut().unwrap().subtopologies[0].source_patterns = vec![".*".to_owned()],
    ];
    let others: [&dyn Fn(&mut Heartbeat); 7] = [
        &|call| call.member_epoch = -2,
        &|call| call.member_epoch = -3,
        &|call| call.topology = Some(word_count()),
        &|call| call.standby = None,
        &|call| call.warmup = unknown(),
        &|call| call.active = unknown(),
        &|call| call.process = Some("b".to_owned()),
    ];
    thread.reported = None;
    for (valid, spoilers) in [
        (Thread::new("b1").request(), &joins[..]),
        (thread.request(), &others[..]),
    ] {
        for spoil in spoilers {
            let mut call = valid.clone();
            spoil(&mut call);
            assert_eq!(refusal(&mut bench, call.clone()), ErrorCode::InvalidRequest, "{call:?}");
        }
        send(&mut bench, valid).unwrap();
    }
}

#[test]
fn a_full_memory_budget_refuses_new_groups_and_then_new_members_but_no_rebalance() {
    let mut bench = bench(4, 0);
    bench.fill_memory(100);
    assert_eq!(
        refusal(&mut bench, Thread::new("a").request()),
        ErrorCode::PolicyViolation
    );
    bench.fill_memory(0);
    let [first] = started(&mut bench, ["a"]);
    bench.fill_memory(199);
    let mut second = Thread::new("b");
    let reply = send(&mut bench, second.request()).unwrap();
    second.hear(&reply);
    bench.fill_memory(200);
    let third = Thread::new("c").request();
    assert_eq!(refusal(&mut bench, third), ErrorCode::CoordinatorNotAvailable);
    settle(&mut bench, &mut [first, second]);
    assert_eq!(described(&mut bench).state, "Stable");
}
