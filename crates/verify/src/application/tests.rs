//! The verdicts on planted outputs, the ways to name an input, and the schedule.

use bytes::Bytes;
use klamm_client::{ConsumerRecord, Header, LeaderEpoch, Offset, PartitionId, Timestamp, TimestampType};

use super::*;

mod commits;

const EXACTLY_ONCE: Expectation = Expectation {
    guarantee: Guarantee::ExactlyOnce,
    order: Order::Partition,
    allows_early_commits: false,
};

/// Six inputs in one partition, with two keys. The program writes `outputs` at 100 ms, 200 ms and so on. An
/// acknowledgement is lost at 250 ms, and the program is killed at 450 ms.
fn history(outputs: &[usize]) -> History {
    let input = |id: usize| Input {
        partition: 0,
        offset: id as i64,
        key: id % 2,
        at_ms: 0,
    };
    let output = |(number, &id): (u64, &usize)| Output {
        input: Some(id),
        destination: Destination::Topic,
        partition: 0,
        offset: number as i64 - 1,
        absent_at: 0,
        at_ms: number * 100,
    };
    let entry = |at_ms, fault: Fault| Entry {
        at_ms,
        fault: Some(fault),
        text: format!("did {fault}"),
    };
    History {
        seed: 7,
        route: Route {
            input: "in".to_owned(),
            output: Some("out".to_owned()),
            ..Route::default()
        },
        inputs: (0..6).map(input).collect(),
        due: 0..6,
        outputs: (1..).zip(outputs).map(output).collect(),
        timeline: vec![entry(250, Fault::LoseAck), entry(450, Fault::KillProgram)],
        ..History::default()
    }
}

fn judge(history: &History, expectation: Expectation) -> Report {
    super::judge(history, expectation).report
}

fn found(history: &History, expectation: Expectation) -> Vec<(Kind, Vec<usize>, Option<Fault>)> {
    let findings = judge(history, expectation).findings.into_iter();
    findings.map(|one| (one.kind, one.inputs, one.fault)).collect()
}

fn verdict(history: &History) -> Verdict {
    judge(history, EXACTLY_ONCE).verdict
}

#[test]
fn each_wrong_output_is_blamed_on_the_fault_before_it() {
    let (ack, kill) = (Some(Fault::LoseAck), Some(Fault::KillProgram));
    let cases: [(&[usize], _); 7] = [
        (&[0, 1, 2, 3, 4, 5], vec![]),
        (&[0, 1, 4, 5], vec![(Kind::Lost, vec![2, 3], ack)]),
        (&[1, 2, 3, 4, 5], vec![(Kind::Lost, vec![0], None)]),
        (&[0, 1, 2, 3, 5], vec![(Kind::Lost, vec![4], kill)]),
        (&[0, 1, 2, 3, 2, 3, 4, 5], vec![(Kind::Repeated, vec![2, 3], kill)]),
        (&[0, 1, 3, 2, 4, 5], vec![(Kind::Reordered, vec![2], ack)]),
        (
            &[0, 1, 1, 2, 4, 5],
            vec![(Kind::Repeated, vec![1], ack), (Kind::Lost, vec![3], kill)],
        ),
    ];
    for (outputs, expected) in cases {
        let history = history(outputs);
        assert_eq!(found(&history, EXACTLY_ONCE), expected, "{outputs:?}");
        assert_eq!(verdict(&history) == Verdict::Passed, expected.is_empty(), "{outputs:?}");
    }
}

#[test]
fn a_guarantee_allows_only_its_own_kind_of_anomaly() {
    let planted: [&[usize]; 3] = [&[0, 1, 2, 4, 5], &[0, 1, 2, 2, 3, 4, 5], &[0, 1, 3, 2, 4, 5]];
    for (guarantee, order, expected) in [
        (Guarantee::AtMostOnce, Order::Partition, [true, false, false]),
        (Guarantee::AtLeastOnce, Order::Partition, [false, true, false]),
        (Guarantee::ExactlyOnce, Order::Partition, [false, false, false]),
        (Guarantee::ExactlyOnce, Order::Any, [false, false, true]),
    ] {
        let reports = planted.map(|outputs| {
            judge(
                &history(outputs),
                Expectation {
                    guarantee,
                    order,
                    ..EXACTLY_ONCE
                },
            )
        });
        assert!(reports.iter().all(|report| report.findings.len() == 1));
        assert_eq!(reports.map(|report| report.verdict == Verdict::Passed), expected);
    }
}

#[test]
fn order_is_expected_only_within_partitions_or_keys() {
    let by_key = Expectation {
        order: Order::Key,
        ..EXACTLY_ONCE
    };
    let swapped = history(&[0, 1, 3, 2, 4, 5]);
    assert_eq!(found(&swapped, by_key), []);
    assert_eq!(judge(&history(&[0, 1, 4, 3, 2, 5]), by_key).reordered, 1);
    let mut other_input_partition = swapped.clone();
    other_input_partition.inputs[2].partition = 1;
    assert_eq!(verdict(&other_input_partition), Verdict::Passed);
    let mut other_output_partition = swapped;
    other_output_partition.outputs[3].partition = 1;
    assert_eq!(verdict(&other_output_partition), Verdict::Passed);
}

#[test]
fn an_aborted_input_needs_no_output_and_exactly_once_forbids_one() {
    let with_abort = |outputs| History {
        aborted: [3].into(),
        ..history(outputs)
    };
    assert_eq!(found(&with_abort(&[0, 1, 2, 4, 5]), EXACTLY_ONCE), []);
    let copied = with_abort(&[0, 1, 2, 3, 4, 5]);
    assert!(
        judge(&copied, EXACTLY_ONCE)
            .text
            .contains("Remedy: Set isolation.level=read_committed.")
    );
    let lenient = judge(
        &copied,
        Expectation {
            guarantee: Guarantee::AtLeastOnce,
            ..EXACTLY_ONCE
        },
    );
    assert_eq!((verdict(&copied), lenient.verdict), (Verdict::Failed, Verdict::Passed));
    assert!(lenient.summary.ends_with("processed 1 input of aborted transactions."));
}

#[test]
fn a_verdict_lists_the_faults_that_did_not_reach_the_program() {
    let mut history = history(&[0, 1, 2, 3, 4, 5]);
    history
        .missed
        .insert(Fault::Rebalance, "the program is in no group".to_owned());
    let untested = super::judge(&history, EXACTLY_ONCE).untested;
    assert!(
        untested[0].starts_with("kill-before-write, kill-before-commit, kill-output-leader, kill-coordinator, fail-")
    );
    assert_eq!(untested[1], "rebalance (the program is in no group)");
}

#[test]
fn inputs_that_are_not_due_are_not_lost() {
    let mut history = history(&[1, 2, 3]);
    history.due = 1..4;
    assert_eq!(verdict(&history), Verdict::Passed);
}

#[test]
fn a_baseline_says_how_many_outputs_each_input_has() {
    let with_baseline = |outputs| History {
        baseline: Some([(0, 1), (2, 2), (4, 2)].into()),
        ..history(outputs)
    };
    assert_eq!(verdict(&with_baseline(&[0, 2, 2, 4, 4])), Verdict::Passed);
    let report = judge(&with_baseline(&[0, 2, 4, 4, 4]), EXACTLY_ONCE);
    assert_eq!((report.verdict, report.lost, report.repeated), (Verdict::Failed, 1, 1));
    assert_eq!(verdict(&with_baseline(&[0, 1, 2, 2, 4, 4])), Verdict::Inconclusive);
    let without = judge(&history(&[0, 2, 2, 4, 4]), EXACTLY_ONCE);
    assert!(without.summary.ends_with("add --baseline."), "{}", without.summary);
}

#[test]
fn a_check_without_evidence_never_passes() {
    let at_most_once = Expectation {
        guarantee: Guarantee::AtMostOnce,
        ..EXACTLY_ONCE
    };
    let good = history(&[0, 1, 2, 3, 4, 5]);
    let without_faults = History {
        timeline: Vec::new(),
        ..good.clone()
    };
    let unmatched = history(&[0, 1, 2, 3, 4, 5, 6]);
    for history in [history(&[]), history(&[60, 61]), unmatched, without_faults] {
        let report = judge(&history, at_most_once);
        assert_eq!(report.verdict, Verdict::Inconclusive, "{}", report.text);
    }
    let stalled = History {
        stall: Some("it hangs".to_owned()),
        ..good
    };
    assert_eq!(verdict(&stalled), Verdict::Failed);
}

#[test]
fn the_report_is_a_timeline_and_survives_json() {
    let report = judge(&history(&[0, 1, 4, 5, 5]), EXACTLY_ONCE);
    let expected = "   0.2 s  did lose-ack
   0.3 s    LOST 2 inputs after lose-ack: 2-3
   0.4 s  did kill-program
   0.5 s    REPEATED 1 input after kill-program: 5

FAILED (--guarantee exactly-once --seed 7)
Of 6 inputs, the program lost 2, repeated 1 and reordered 0.

Not tested:";
    assert!(report.text.starts_with(expected), "{}", report.text);
    let json = serde_json::to_string(&report).unwrap();
    assert_eq!(serde_json::from_str::<Report>(&json).unwrap(), report);
    for fault in Fault::ALL {
        assert_eq!(serde_json::to_value(fault).unwrap(), fault.to_string());
        assert_eq!(fault.to_string().parse(), Ok(fault));
    }
}

#[test]
fn an_output_names_its_input_in_the_key_a_header_or_a_field() {
    let record = ConsumerRecord {
        topic: "out".into(),
        partition: PartitionId(0),
        offset: Offset(0),
        timestamp: Timestamp(0),
        timestamp_type: TimestampType::CreateTime,
        key: Some(Bytes::from_static(b"1")),
        value: Some(Bytes::from_static(
            b"\0\0\0\0\x07{\"a\":2,\"b\":{\"c\":[\"3\",4.0]},\"d\":-1,\"e\":1.5}",
        )),
        headers: vec![Header {
            key: "from".into(),
            value: Some(Bytes::from_static(b"ord-5")),
        }],
        leader_epoch: LeaderEpoch(0),
    };
    let read = |source: &str| source.parse::<IdSource>().unwrap().read(&record);
    let sources = ["key", "json:a", "json:b.c.0", "json:b.c.1", "header:from"];
    assert_eq!(sources.map(read), [1, 2, 3, 4, 5].map(Some));
    assert_eq!(
        ["json:b", "json:d", "json:e", "json:z", "header:to"].map(read),
        [None; 5]
    );
    for wrong in ["", "value", "header:", "json:", "json:a..b", "key:a"] {
        assert!(wrong.parse::<IdSource>().is_err(), "{wrong}");
    }
}

#[test]
fn a_listing_has_one_id_on_each_line() {
    let parse = |text: &str| parse_listing(text.as_bytes(), &IdSource::Key, 9);
    assert_eq!(parse(" 1\r\n\nord-2\n{\"id\": 1}"), Ok([(1, 2), (2, 1)].into()));
    assert_eq!(parse("9"), Err(ListingError::NotSent(9)));
    for line in ["id", "(2 rows)", "1|2", "-1"] {
        assert_eq!(parse(line), Err(ListingError::NoId(line.to_owned())));
    }
}

#[test]
fn the_inputs_of_each_partition_spread_over_all_output_partitions() {
    let by_hash = |key: usize| klamm_client::partition_for_key(key.to_string().as_bytes(), 3);
    for partitioner in [by_hash, |key| key % 3] {
        let pairs = (0..100).map(|key| (input_partition(key, 3), partitioner(key)));
        assert_eq!(std::collections::BTreeSet::from_iter(pairs).len(), 9);
    }
}

#[test]
fn a_seed_determines_the_schedule_and_every_fault_gets_its_turn() {
    let faults = |seed, count| {
        let mut faults: Vec<Fault> = schedule(seed, &Fault::ALL, count)
            .iter()
            .map(|step| step.fault)
            .collect();
        faults.sort();
        faults
    };
    assert_eq!(schedule(1, &Fault::ALL, 30), schedule(1, &Fault::ALL, 30));
    assert_ne!(schedule(1, &Fault::ALL, 30), schedule(2, &Fault::ALL, 30));
    for seed in 0..20 {
        assert_eq!(faults(seed, Fault::ALL.len()), Fault::ALL);
        assert_eq!(faults(seed, 2), [Fault::KillBeforeWrite, Fault::KillBeforeCommit]);
    }
}
