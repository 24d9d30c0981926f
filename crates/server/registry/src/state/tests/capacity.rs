//! A registry at its limits.

use super::*;
use crate::content::Reference;

#[test]
fn references_are_refused_before_all_are_copied() {
    let mut story = Story::default();
    let large = format!(r#"{{"type":"string","note":"{}"}}"#, "x".repeat(500_000));
    story.register("large", &avro(&large)).unwrap();
    let reference = |index| Reference {
        name: format!("r{index}"),
        subject: "large".to_owned(),
        version: 1,
    };
    let wanted = Wanted {
        references: Some((1..=100).map(reference).collect()),
        ..avro(ORDER)
    };
    let refused = story.register("orders", &wanted).unwrap_err();
    assert!(
        refused.to_string().contains(r#""r17" takes the schema over"#),
        "{refused}"
    );
}

#[test]
fn settings_and_modes_count_towards_the_limit() {
    let mut story = Story::default();
    let before = SIZE_MAX - 100_000;
    story.state.size = before;
    let change = Settings::from_iter([("alias".to_owned(), "x".repeat(60_000).into())]);
    let set =
        |story: &mut Story, subject| story.then(decide::change_settings(&story.state, Some(subject), change.clone()));
    set(&mut story, "a").unwrap();
    assert_eq!(set(&mut story, "b").unwrap_err().code(), 42205);
    story.then(decide::delete_settings(&story.state, Some("a"))).unwrap();
    assert_eq!(story.state.size, before);
    set(&mut story, "b").unwrap();
    // A registry that is over the limit can still shrink and be made read-only.
    story.state.size *= 2;
    story.set(Some("b"), "alias", "short");
    assert!(
        story
            .then(decide::set_mode(&story.state, Some("b"), Mode::ReadOnly, false))
            .is_err()
    );
    assert!(
        story
            .then(decide::set_mode(&story.state, None, Mode::ReadOnly, false))
            .is_ok()
    );
}

#[test]
fn many_contexts_leave_the_registry_writable() {
    let mut story = Story::default();
    story.register(":.test:orders", &avro(ORDER)).unwrap();
    let contexts = (0..limits::CONTEXTS_MAX).map(|index| (format!(".{index:0200}"), 1));
    story.state.apply(Record::Fence {
        subject: None,
        highest_ids: contexts.collect(),
    });
    assert_eq!(story.register(":.new:orders", &avro(ORDER)).unwrap_err().code(), 42205);
    assert_eq!(story.register("orders", &avro(ORDER)), Ok((1, 1)));
    assert_eq!(story.register(":.test:orders", &avro(ORDER_WITH_NOTE)), Ok((2, 2)));
    story
        .then(decide::delete_subject(&story.state, ":.test:orders", false))
        .unwrap();
    let mut records = decide::delete_subject(&story.state, ":.test:orders", true)
        .unwrap()
        .records;
    records.push(story.state.fence("."));
    let compacted: BTreeMap<_, _> = records.iter().map(|record| record.to_bytes().unwrap()).collect();
    let mut restarted = Story::default();
    for (key, value) in compacted {
        assert!(value.as_ref().is_none_or(|value| value.len() < 100));
        restarted
            .state
            .apply(Record::read(&key, value.as_deref()).unwrap().unwrap());
    }
    assert_eq!(restarted.register(":.test:orders", &avro(ORDER)), Ok((1, 3)));
}

#[test]
fn a_lookup_across_contexts_parses_a_limited_amount_of_text() {
    let mut story = Story::default();
    for index in 0..20 {
        story.register(&format!(":.c{index}:orders"), &avro(ORDER)).unwrap();
    }
    assert_eq!(
        story.lookup("orders", &avro(ORDER_WITH_NOTE)).unwrap_err().status(),
        404
    );
    let large = avro(&"?".repeat(2 << 20));
    assert_eq!(story.lookup("orders", &large).unwrap_err().code(), 42205);
}

#[test]
fn values_inside_strings_are_not_counted() {
    assert_eq!(crate::content::count_values(br#"{"a":"[,\",{\\","b":[1,2]}"#), 4);
}
