//! The verdicts that need the trace, a sink or dead letters.

use klamm_control::{OffsetRange, TraceEntry};

use super::*;

const ALL: [usize; 6] = [0, 1, 2, 3, 4, 5];

/// Each step of the script is a verb, a range of offsets if the verb needs one, and optional traits. All steps happen
/// at 500 ms.
fn traced(outputs: &[usize], script: &str) -> History {
    let mut history = history(outputs);
    for (number, step) in script.split(", ").enumerate() {
        let words: Vec<&str> = step.split(' ').collect();
        let (api, topic) = match words[0] {
            "write" => ("Produce", "out"),
            "divert" => ("Produce", "refused"),
            "commit" => ("OffsetCommit", "in"),
            "consume-diverted" => ("OffsetCommit", "refused"),
            "accept" => ("ShareAcknowledge", "in"),
            _ => ("EndTxn", ""),
        };
        let mut entry = TraceEntry::default();
        entry.at_ms = 500;
        entry.api = api.to_owned();
        entry.request = number.to_string();
        entry.commits = words[0] == "end";
        entry.group = words.contains(&"other-group").then(String::new);
        entry.transactional_id = (api == "EndTxn" || words.contains(&"tx")).then(String::new);
        entry.producer = Some((1, words.contains(&"successor").into()));
        entry.records.extend(
            words
                .iter()
                .find_map(|word| word.split_once(".."))
                .map(|(start, end)| OffsetRange {
                    topic: topic.to_owned(),
                    partition: 0,
                    offsets: start.parse().unwrap()..end.parse().unwrap(),
                }),
        );
        for (succeeded, is_traced) in [(false, !entry.is_write()), (true, !words.contains(&"refused"))] {
            entry.id = history.trace.len() as u64 + 1;
            entry.succeeded = succeeded;
            history.trace.extend(is_traced.then(|| entry.clone()));
        }
    }
    history
}

fn early(history: &History) -> Vec<usize> {
    let findings = found(history, EXACTLY_ONCE).into_iter();
    findings
        .filter(|one| one.0 == Kind::EarlyCommit)
        .flat_map(|one| one.1)
        .collect()
}

fn causes(history: &History) -> String {
    let causes = super::super::judge(history, EXACTLY_ONCE).causes;
    causes.into_iter().map(|one| one.cause).collect()
}

#[test]
fn a_commit_is_early_only_if_it_took_effect_before_its_output() {
    let cases: [(&str, &[usize]); 16] = [
        ("write 0..6, commit 0..6", &[]),
        ("write 0..4, commit 0..5, write 4..6", &[4]),
        ("write 0..6, commit 0..6, write 0..6", &[]),
        ("commit 0..6 refused, write 0..6", &[]),
        ("commit 0..-1, write 0..6", &[]),
        ("commit 0..6", &[]),
        ("divert 0..1, commit 0..1, write 0..6", &[0]),
        ("divert 0..1, commit 0..1, write 0..6, consume-diverted 0..1", &[]),
        ("commit 0..6 other-group, write 0..6, commit 0..6", &[]),
        ("write 5..6, accept 5..6, accept 2..3, write 0..5", &[2]),
        ("commit 0..6 tx, write 0..6 tx, end", &[]),
        ("commit 0..6 tx, abort, write 0..6 tx, end", &[]),
        ("commit 0..6 tx, end refused, write 0..6 tx, end", &[]),
        ("commit 0..6 tx, end successor, write 0..6 tx, end successor", &[]),
        ("write 0..5 tx, commit 0..6 tx, end, write 5..6 tx, end", &[5]),
        ("write 0..6 tx, commit 0..2, end", &[0, 1]),
    ];
    for (script, expected) in cases {
        let history = traced(&ALL, script);
        assert_eq!(early(&history), expected, "{script}");
        assert_eq!(verdict(&history) == Verdict::Passed, expected.is_empty(), "{script}");
    }
}

#[test]
fn some_programs_may_commit_first() {
    let mut history = traced(&ALL, "commit 0..6, write 0..6");
    let at_most_once = Expectation {
        guarantee: Guarantee::AtMostOnce,
        ..EXACTLY_ONCE
    };
    assert_eq!(found(&history, at_most_once), []);
    history.stranded.insert(3);
    assert_eq!((early(&history), verdict(&history)), (ALL.to_vec(), Verdict::Passed));

    let mut filter = traced(&[2, 4, 4], "commit 0..2, write 0..2, commit 0..6, write 2..3");
    filter.baseline = Some([(2, 1), (4, 2)].into());
    assert_eq!(early(&filter), [4]);
}

#[test]
fn an_input_needs_a_timely_row_beside_its_output() {
    let mut history = traced(&ALL, "write 0..6, commit 0..6");
    history.route.has_sink = true;
    // The commit arrives at moment 2.
    for (output, absent_at) in history.outputs.clone().into_iter().zip([0, 0, 1, 1, 2, 3]) {
        history.outputs.push(Output {
            destination: Destination::Sink,
            absent_at,
            ..output
        });
    }
    history.keep_only_rows((1..6).map(|id| (id, 1)).collect());
    let kill = Some(Fault::KillProgram);
    assert_eq!(
        found(&history, EXACTLY_ONCE),
        [(Kind::Lost, vec![0], None), (Kind::EarlyCommit, vec![4, 5], kill)]
    );
}

#[test]
fn a_dead_letter_replaces_an_output() {
    let with_letter = |outputs, script| {
        let mut history = traced(outputs, script);
        history.route.dead_letters.push("refused".to_owned());
        history.outputs.push(Output {
            input: Some(3),
            destination: Destination::DeadLetters(0),
            ..history.outputs[0]
        });
        history
    };
    let others = &[0, 1, 2, 4, 5][..];
    let script = "divert 0..1, commit 0..6";
    assert_eq!(verdict(&with_letter(others, script)), Verdict::Passed);
    assert_eq!(early(&with_letter(others, "commit 0..6, divert 0..1")), [3]);
    assert_eq!(judge(&with_letter(&ALL, script), EXACTLY_ONCE).repeated, 1);
    assert!(
        judge(&traced(others, script), EXACTLY_ONCE)
            .summary
            .ends_with("add --dead-letter refused.")
    );
}

#[test]
fn a_cause_needs_evidence() {
    let mut loss = traced(&[0, 1, 2, 3, 5], "write 0..5, commit 0..6");
    assert_eq!((verdict(&loss), causes(&loss).as_str()), (Verdict::Failed, ""));
    loss.restarts_ms.push(460);
    assert!(causes(&loss).starts_with("After a restart"));
    assert!(causes(&traced(&ALL, "commit 0..6, write 0..6")).ends_with("before their outputs were written."));
    assert!(causes(&traced(&ALL, "write 5..6, commit 0..6, write 0..5")).contains("earlier inputs"));
    let repeat = |script| causes(&traced(&[0, 1, 2, 3, 4, 5, 5], script));
    assert!(repeat("write 0..7, commit 0..6").contains("outside a transaction"));
    assert!(repeat("write 0..6 tx, end, write 6..7 tx, commit 0..6 tx, end").contains("without the offsets"));
    assert_eq!(repeat("write 0..7 tx, commit 0..6 tx, end"), "");
}

#[test]
fn a_program_that_may_only_be_slow_is_no_evident_misfit() {
    let mut reading = Reading::default();
    let is_evident = |script, reading: &Reading| misfit(&traced(&[], script), reading).unwrap().is_evident;
    assert!(!is_evident("divert 0..3", &reading) && is_evident("divert 0..30", &reading));
    reading.subscriptions.insert("other".to_owned());
    assert_eq!(
        misfit(&history(&[]), &reading).unwrap().message,
        "The program subscribes to other, but --input is in."
    );
    reading.has_fetched_input = true;
    let diverting = "commit 0..2, divert 0..4, commit 0..6";
    assert!(!is_evident("commit 0..2, commit 0..2", &reading) && is_evident(diverting, &reading));
    reading.subscriptions.insert("refused".to_owned());
    assert!(!is_evident(diverting, &reading));
    assert_eq!(misfit(&history(&ALL), &reading), None);
}
