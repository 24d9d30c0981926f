//! Stories of a registry: each request is decided, and its records are applied.

mod capacity;
mod migration;

use super::compatibility::Level;
use super::decide::{self, Decision, Wanted, Which};
use super::*;
use crate::error::RegistryError;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}"#;
/// Reads what was written with `ORDER`.
const ORDER_WITH_NOTE: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},{"name":"note","type":"string","default":""}]}"#;
/// Does not.
const ORDER_WITH_TIME: &str =
    r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},{"name":"time","type":"long"}]}"#;

const SIZE_MAX: usize = 256 << 20;

#[derive(Default)]
struct Story {
    state: State,
    schemas: Schemas,
}

impl Story {
    fn then<T>(&mut self, decided: Result<Decision<T>, RegistryError>) -> Result<T, RegistryError> {
        let Decision { records, reply } = decided?;
        self.state.check_room(&records, SIZE_MAX)?;
        for record in records {
            // As the topic returns it.
            let (key, value) = record.to_bytes().unwrap();
            let read = Record::read(&key, value.as_deref()).unwrap();
            self.state.apply(read.unwrap());
        }
        Ok(reply)
    }

    /// Returns version and id.
    fn register(&mut self, subject: &str, wanted: &Wanted) -> Result<(i32, u32), RegistryError> {
        let decided = decide::register(&self.state, &self.schemas, subject, wanted);
        let found = self.then(decided)?;
        Ok((found.number, found.version.id))
    }

    /// Returns version and id.
    fn lookup(&self, subject: &str, wanted: &Wanted) -> Result<(i32, u32), RegistryError> {
        let found = decide::lookup(&self.state, &self.schemas, subject, wanted, Filter::Present)?;
        Ok((found.number, found.version.id))
    }

    fn versions(&self, subject: &str, filter: Filter) -> Vec<i32> {
        self.state.versions(subject, filter).map(|found| found.number).collect()
    }

    fn set(&mut self, subject: Option<&str>, name: &str, value: impl Into<serde_json::Value>) {
        let change = [(name.to_owned(), value.into())].into_iter().collect();
        let decided = decide::change_settings(&self.state, subject, change);
        self.then(decided).unwrap();
    }
}

fn avro(text: &str) -> Wanted {
    Wanted {
        schema: Some(text.to_owned()),
        ..Wanted::default()
    }
}

#[test]
fn a_schema_has_one_id_wherever_it_is_registered() {
    let mut story = Story::default();
    assert_eq!(story.register("orders", &avro(ORDER)), Ok((1, 1)));
    assert_eq!(story.register("orders", &avro(ORDER_WITH_NOTE)), Ok((2, 2)));
    let spaced = ORDER.replace(',', " ,\n");
    assert_eq!(
        story.register("orders", &avro(&spaced)),
        Ok((1, 1)),
        "white space doesn't matter"
    );
    assert_eq!(story.register("returns", &avro(ORDER_WITH_NOTE)), Ok((1, 2)));
    // Another context counts for itself.
    assert_eq!(story.register(":.test:orders", &avro(ORDER_WITH_NOTE)), Ok((1, 1)));
    assert_eq!(story.state.contexts().collect::<Vec<_>>(), [".", ".test"]);
    let users: Vec<_> = story
        .state
        .with_id(2, None)
        .into_iter()
        .map(|found| found.subject.to_string())
        .collect();
    assert_eq!(users, ["orders", "returns"]);
    let found = decide::lookup(&story.state, &story.schemas, "orders", &avro(&spaced), Filter::Present).unwrap();
    assert_eq!((found.number, found.version.id), (1, 1));
    let missing = decide::lookup(&story.state, &story.schemas, "returns", &avro(ORDER), Filter::Present);
    assert_eq!(missing, Err(RegistryError::SchemaNotFound));
}

#[test]
fn a_level_decides_what_is_compatible() {
    let mut story = Story::default();
    story.register("orders", &avro(ORDER)).unwrap();
    let refused = story.register("orders", &avro(ORDER_WITH_TIME)).unwrap_err();
    assert_eq!((refused.status(), refused.code()), (409, 409), "{refused}");
    let test = |story: &Story, against| {
        let reasons = decide::test(&story.state, &story.schemas, "orders", &avro(ORDER_WITH_TIME), against);
        reasons.map(|reasons| reasons.is_empty())
    };
    assert_eq!(test(&story, Some(Which::Latest)), Ok(false));
    assert_eq!(
        test(&story, Some(Which::Number(7))),
        Err(RegistryError::VersionNotFound { version: 7 })
    );
    // Old programs ignore the new field.
    story.set(Some("orders"), "compatibility", "forward");
    assert_eq!(test(&story, None), Ok(true));
    story.set(None, "compatibility", "NONE");
    assert_eq!(
        queries::level(&story.state.settings(Some("orders"))),
        Level::Forward,
        "its own level counts"
    );
    assert_eq!(story.register("orders", &avro(ORDER_WITH_TIME)), Ok((2, 2)));
    // The next one reads data of version 2, but not of version 1.
    let changed = ORDER_WITH_TIME.replace(
        r#""name":"id","type":"string""#,
        r#""name":"id","type":["string","null"]"#,
    );
    story.set(Some("orders"), "compatibility", "BACKWARD_TRANSITIVE");
    assert!(matches!(
        story.register("orders", &avro(&changed)),
        Err(RegistryError::Incompatible { .. })
    ));
    story.set(Some("orders"), "compatibility", "BACKWARD");
    assert_eq!(story.register("orders", &avro(&changed)), Ok((3, 3)));
}

#[test]
fn deleted_versions_can_be_read_until_they_are_deleted_for_good() {
    let mut story = Story::default();
    story.register("orders", &avro(ORDER)).unwrap();
    story.register("orders", &avro(ORDER_WITH_NOTE)).unwrap();
    let delete = |story: &mut Story, permanent| {
        let decided = decide::delete_subject(&story.state, "orders", permanent);
        story.then(decided).map_err(|refused| refused.code())
    };
    assert_eq!(delete(&mut story, true), Err(40405));
    assert_eq!(delete(&mut story, false), Ok(vec![1, 2]));
    assert_eq!(delete(&mut story, false), Err(40404));
    assert_eq!(story.versions("orders", Filter::Present), Vec::<i32>::new());
    assert_eq!(story.versions("orders", Filter::WithDeleted), [1, 2]);
    assert_eq!(
        story.state.with_id(1, None).len(),
        1,
        "records that were written with it can still be read"
    );
    // The number goes on, the id comes back, and the deleted version with the same schema is replaced.
    assert_eq!(story.register("orders", &avro(ORDER)), Ok((3, 1)));
    assert_eq!(story.versions("orders", Filter::WithDeleted), [2, 3]);
    assert_eq!(delete(&mut story, false), Ok(vec![3]));
    assert_eq!(delete(&mut story, true), Ok(vec![2, 3]));
    assert_eq!(delete(&mut story, true), Err(40401));
    // A new schema must not get the id of one that is gone, since there may be records with it.
    assert_eq!(story.register("orders", &avro(r#""string""#)), Ok((1, 3)));
    story.state = story.state.emptied();
    assert_eq!(
        story.register("orders", &avro(ORDER)),
        Ok((1, 4)),
        "ids outlive the topic"
    );
}

#[test]
fn a_schema_that_others_refer_to_stays() {
    let mut story = Story::default();
    story
        .register("customer", &avro(r#"{"type":"record","name":"Customer","fields":[]}"#))
        .unwrap();
    let order = r#"{"type":"record","name":"Order","fields":[{"name":"by","type":"Customer"}]}"#;
    let refused = story.register("orders", &avro(order)).unwrap_err();
    assert_eq!(refused.code(), 42201, "{refused}");
    let mut wanted = avro(order);
    wanted.references = Some(vec![crate::content::Reference {
        name: "Customer".to_owned(),
        subject: "customer".to_owned(),
        version: -1,
    }]);
    assert_eq!(story.register("orders", &wanted), Ok((1, 2)));
    let inlined = order.replace(r#""Customer""#, r#"{"type":"record","name":"Customer","fields":[]}"#);
    assert_eq!(story.lookup("orders", &avro(&inlined)), Ok((1, 2)));
    assert_eq!(story.register("orders", &avro(&inlined)), Ok((1, 2)));
    let different = avro(&inlined.replace("[]", r#"[{"name":"age","type":"int"}]"#));
    assert_eq!(story.lookup("orders", &different), Err(RegistryError::SchemaNotFound));
    let reference = &story.state.version("orders", 1).unwrap().version.content.references[0];
    assert_eq!(reference.version, 1, "the latest version of that time");
    let refused = decide::delete_version(&story.state, "customer", Which::Latest, false).unwrap_err();
    assert_eq!(refused.code(), 42206, "{refused}");
    let decided = decide::delete_subject(&story.state, "orders", false);
    story.then(decided).unwrap();
    let decided = decide::delete_version(&story.state, "customer", Which::Latest, false);
    assert_eq!(story.then(decided), Ok(1));
}

#[test]
fn modes_protect_schemas_and_let_others_in() {
    let mut story = Story::default();
    let set = |story: &mut Story, subject, mode, force| {
        let decided = decide::set_mode(&story.state, subject, mode, force);
        story.then(decided).map_err(|refused| refused.code())
    };
    story.register("orders", &avro(ORDER)).unwrap();
    set(&mut story, None, Mode::ReadOnly, false).unwrap();
    assert_eq!(story.register("orders", &avro(ORDER)), Ok((1, 1)), "nothing changes");
    let code = |outcome: Result<(i32, u32), RegistryError>| outcome.map_err(|refused| refused.code());
    assert_eq!(code(story.register("orders", &avro(ORDER_WITH_NOTE))), Err(42205));
    assert_eq!(set(&mut story, None, Mode::Import, false), Err(42205));
    set(&mut story, Some("copied"), Mode::Import, false).unwrap();
    let copied = |id, version, text| Wanted {
        id: Some(id),
        version: Some(version),
        ..avro(text)
    };
    assert_eq!(code(story.register("copied", &avro(ORDER))), Err(42205));
    assert_eq!(story.register("copied", &copied(70, 3, ORDER_WITH_TIME)), Ok((3, 70)));
    assert_eq!(
        code(story.register("copied", &copied(1, 4, ORDER_WITH_NOTE))),
        Err(42205),
        "the id is taken"
    );
    set(&mut story, None, Mode::ReadWrite, false).unwrap();
    assert_eq!(story.register("orders", &avro(ORDER_WITH_NOTE)), Ok((2, 71)));
    let decided = decide::delete_subject(&story.state, "orders", false);
    story.then(decided).unwrap();
    let decided = decide::set_mode(&story.state, Some("orders"), Mode::Import, false).unwrap();
    assert!(
        decided.records.contains(&story.state.fence(".")),
        "the ids of removed versions are not given again"
    );
    story.state.size = SIZE_MAX;
    assert_eq!(
        code(story.register("new", &avro(ORDER))),
        Err(42205),
        "there is no room"
    );
}

#[test]
fn metadata_and_rules_are_kept_and_inherited() {
    let mut story = Story::default();
    let body = serde_json::json!({
        "schema": ORDER,
        "metadata": {"properties": {"owner": "billing"}, "tags": null},
        "ruleSet": {"domainRules": [{"name": "check", "kind": "CONDITION", "mode": "WRITE", "type": "CEL"}]},
        "somethingNew": 1,
    });
    let wanted: Wanted = serde_json::from_value(body).unwrap();
    assert_eq!(story.register("orders", &wanted), Ok((1, 1)));
    assert_eq!(
        story.register("orders", &avro(ORDER)),
        Ok((1, 1)),
        "what is left out is not changed"
    );
    assert_eq!(
        story.register("returns", &avro(ORDER)),
        Ok((1, 2)),
        "there it has no metadata"
    );
    let content = &story.state.version("orders", 1).unwrap().version.content;
    let shown = serde_json::to_value(content).unwrap();
    assert_eq!(
        shown["metadata"],
        serde_json::json!({"properties": {"owner": "billing"}})
    );
    assert_eq!(shown["ruleSet"]["domainRules"][0]["name"], "check");
    let stated = serde_json::json!({"schema": ORDER, "metadata": {"properties": {"confluent:version": "1"}}});
    let stated: Wanted = serde_json::from_value(stated).unwrap();
    assert_eq!(story.register("stated", &stated), Ok((1, 3)));
    for wanted in [&stated, &avro(ORDER)] {
        assert_eq!(story.register("stated", wanted), Ok((1, 3)), "it is the same version");
    }
    story.set(Some("old-orders"), "alias", "orders");
    assert_eq!(story.state.aliased("old-orders"), "orders");
}

/// Records of two registries that did not know of each other.
#[test]
fn an_id_never_means_two_schemas() {
    let mut story = Story::default();
    story.register("orders", &avro(ORDER)).unwrap();
    let mut other = Story::default();
    let decided = decide::register(&other.state, &other.schemas, "returns", &avro(ORDER_WITH_NOTE)).unwrap();
    let before = story.state.clone();
    assert!(!before.has(&decided.records));
    story.then(Ok(decided.clone())).unwrap();
    assert_eq!(story.state.with_id(1, None).len(), 1);
    other.then(Ok(decided.clone())).unwrap();
    assert!(other.state.has(&decided.records), "applying them again changes nothing");
}

#[test]
fn normalized_schemas_are_the_same_whatever_the_order_of_their_references() {
    let mut story = Story::default();
    let mut references = Vec::new();
    for name in ["Shop", "Customer"] {
        let text = format!(r#"{{"type":"record","name":"{name}","fields":[]}}"#);
        let (version, _) = story.register(name, &avro(&text)).unwrap();
        let (name, subject) = (name.to_owned(), name.to_owned());
        references.push(crate::content::Reference { name, subject, version });
    }
    let fields = r#"[{"name":"by","type":"Customer"},{"name":"at","type":"Shop"}]"#;
    let mut wanted = avro(&format!(r#"{{"type":"record","name":"Order","fields":{fields}}}"#));
    wanted.normalize = true;
    for _ in 0..2 {
        wanted.references = Some(references.clone());
        assert_eq!(story.register("orders", &wanted), Ok((1, 3)));
        references.reverse();
    }
    let stored = story.state.version("orders", 1).unwrap();
    assert_eq!(stored.version.content.references[0].subject, "Customer");
}

#[test]
fn the_id_of_a_record_that_cannot_be_read_is_not_given_again() {
    let mut story = Story::default();
    let key = br#"{"keytype":"SCHEMA","subject":"forms","version":1,"magic":1}"#;
    let value = br#"{"subject":"forms","version":1,"id":41,"schemaType":"XML","schema":"<a/>"}"#;
    assert!(Record::read(key, Some(value)).is_err());
    story.state.apply(Record::remains(key, value).unwrap());
    assert_eq!(story.register("orders", &avro(ORDER)), Ok((1, 42)));
    assert_eq!(Record::remains(key, br#"{"id":4294967295}"#), None);
    assert_eq!(
        Record::remains(br#"{"keytype":"CONFIG","subject":"forms"}"#, value),
        None
    );
}
