//! Partition counts, and topologies that are refused.

use super::*;

/// The topics to create, as `name:count`, or the status that prevents their creation.
fn outcome(description: &str, existing: &[(&str, usize)]) -> String {
    let mut bench = Bench::new(settings(0), topics(existing));
    let reply = Thread::with("a1", topology(description)).beat(&mut bench);
    let missing = reply.missing_topics.iter();
    let missing: Vec<String> = missing.map(|it| format!("{}:{}", it.name, it.partitions)).collect();
    match &reply.statuses[..] {
        [] => "ready".to_owned(),
        [status] if status.code == StatusCode::MissingInternalTopics => missing.join(" "),
        [status] if missing.is_empty() => format!("{:?}: {}", status.code, status.detail),
        other => panic!("{other:?} with {missing:?}"),
    }
}

#[test]
fn counts_follow_the_largest_input_and_then_copartitioning() {
    let sources = [("two", 2), ("four", 4), ("eight", 8)];
    for (description, expected) in [
        ("two four >r | <r +c", "r:4 c:4"),
        ("two >r | eight >r | <r", "r:8"),
        ("<s +c | <r >s | four >r", "s:4 r:4 c:4"),
        ("four >r | <r:3 >s | <s +c", "r:3 s:3 c:3"),
        ("eight >r | two <r = +c", "r:2 c:2"),
        ("two >r | four >s | <r <s = +c", "r:4 s:4 c:4"),
        // Each join has its own fixed count, which no other join takes.
        (
            "two >r >s >t >u >v >w | <r:3 <s = +c | <t:5 <u = +d | <v <w =",
            "r:3 s:3 t:5 u:5 v:2 w:2 c:3 d:5",
        ),
        // A foreign-key join.
        (
            "four <response = >request +c | eight <request = >response +d",
            "response:4 request:8 c:4 d:8",
        ),
        // A source that doubles as a changelog is neither created nor compared with the number of tasks.
        ("two eight +two", "ready"),
    ] {
        assert_eq!(outcome(description, &sources), expected, "{description}");
    }
}

#[test]
fn topics_with_wrong_counts_keep_the_group_from_being_ready() {
    let existing = [("two", 2), ("four", 4), ("old", 2), ("huge", 20_001)];
    for (description, cause) in [
        ("two four =", "the same number of partitions: four=4, two=2"),
        ("two >r | four <r:3 =", "the same number of partitions: four=4, r=3"),
        ("two >r >s | <r:3 <s:5 =", "the same number of partitions: r=3, s=5"),
        (
            "four +old",
            "topic old has different number of partitions: expected 4, found 2",
        ),
        ("two four >old | <old", "expected 4, found 2"),
        ("huge", "needs 20001 tasks"),
    ] {
        let outcome = outcome(description, &existing);
        let is_expected = outcome.starts_with("IncorrectlyPartitionedTopics") && outcome.contains(cause);
        assert!(is_expected, "{description}: {outcome}");
    }
}

/// The classic protocol may derive the count of `grouped` before or after that of `response`.
#[test]
fn a_migrated_application_keeps_either_count_that_the_classic_protocol_can_choose() {
    let description = "four <response = >request >grouped | eight <request = >response | <grouped +sums";
    for (count, is_possible) in [(4, true), (8, true), (2, false), (6, false)] {
        let fixed = [("four", 4), ("eight", 8), ("response", 4), ("request", 8)];
        let existing = [&fixed[..], &[("grouped", count), ("sums", count)]].concat();
        assert_eq!(outcome(description, &existing) == "ready", is_possible, "{count}");
    }
}

#[test]
fn invalid_topologies_are_refused() {
    let changed = |change: &dyn Fn(&mut Vec<Subtopology>)| {
        let mut topology = topology("lines = >words | <words +counts");
        change(&mut topology.subtopologies);
        topology
    };
    let large = vec![("key".to_owned(), "v".repeat(1024)); 512];
    for (topology, cause) in [
        (topology("lines | <words"), "determines the partitions of words"),
        (topology("<r >s | <s >r"), "determines the partitions of r"),
        (topology("lines | lines"), "lines is listed twice"),
        (topology("lines >lines | <lines"), "lines is listed twice"),
        (topology("+counts"), "reads no topic"),
        (topology("lines +counts:4"), "must not set a partition count"),
        (topology("lines >r | <r:-1"), "negative partition count"),
        (topology("lines >r | <r:2147483647"), "may have only 20000"),
        (topology("__consumer_offsets"), "internal topic __consumer_offsets"),
        (
            topology("lines +__transaction_state"),
            "internal topic __transaction_state",
        ),
        (topology("lines +a/b"), "not a valid topic name"),
        (
            changed(&|parts| parts[1].id = "0".to_owned()),
            "two subtopologies have the id 0",
        ),
        (changed(&|parts| parts[1].id = "1".repeat(65)), "at most 64 bytes"),
        (
            changed(&|parts| parts[0].copartition_groups[0].source_topics = vec![1]),
            "out of range",
        ),
        (
            changed(&|parts| parts[0].copartition_groups[0].source_topics = vec![-1]),
            "out of range",
        ),
        (
            changed(&|parts| parts[1].changelogs[0].configs = large.clone()),
            "exceeds 512 KiB",
        ),
        (
            changed(&|parts| parts.resize(1001, Subtopology::default())),
            "more than 1000",
        ),
    ] {
        let mut bench = bench(1, 0);
        let Refusal { error, message } = send(&mut bench, Thread::with("a1", topology).request()).unwrap_err();
        assert!(
            error == ErrorCode::StreamsInvalidTopology && message.contains(cause),
            "{cause}: {message}"
        );
        assert!(bench.shard.group(GROUP).is_none());
    }
}

#[test]
fn a_stored_topology_keeps_every_field() {
    let mut topology = topology("two >r | four <r:4 = +c");
    topology.subtopologies[1].changelogs[0].replication_factor = 3;
    topology.subtopologies[1].changelogs[0].configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
    let mut bench = Bench::new(settings(0), topics(&[("two", 2), ("four", 4), ("r", 4)]));
    let mut thread = Thread::with("a1", topology.clone());
    thread.beat(&mut bench);
    fail_over(&mut bench, [0, 0]);
    topology.subtopologies[1].changelogs[0].partitions = 4;
    assert_eq!(
        thread.beat(&mut bench).missing_topics,
        topology.subtopologies[1].changelogs
    );
    assert_eq!(described(&mut bench).topology, topology);
}
