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
    let before = limits::SIZE_MAX - 100_000;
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
    assert!(decide::set_mode(&story.state, Some("b"), Mode::ReadOnly, false).is_err());
    assert!(decide::set_mode(&story.state, None, Mode::ReadOnly, false).is_ok());
}
