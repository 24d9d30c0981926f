//! Which changes of JSON Schemas are compatible, and why others are not.

use super::*;
use crate::table::rows;

fn schema(text: &str) -> JsonSchema {
    JsonSchema::parse(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Which reason the new schema has for not accepting all that fits the old one; empty if it accepts it.
fn check(cases: &[(&str, &str, &str)]) {
    for (old, new, reason) in cases {
        let found = schema(new)
            .incompatibilities(&schema(old), CompatibilityPolicy::Strict)
            .join(" ");
        assert_eq!(found.is_empty(), reason.is_empty(), "from {old} to {new}: {found}");
        assert!(
            found.to_lowercase().contains(&reason.to_lowercase()),
            "from {old} to {new}: {found}"
        );
    }
}

fn check_table(table: &str) {
    for [old, new, reason] in rows(table) {
        check(&[(old, new, reason)]);
    }
}

#[test]
fn the_text_keeps_its_order_and_the_normalized_one_has_its_own() {
    let parsed = schema(r#"{ "type": "object", "title": "é", "properties": {"b": {"maximum": 1.10, "default": 1}} }"#);
    assert_eq!(
        parsed.text(),
        r#"{"type":"object","title":"é","properties":{"b":{"maximum":1.10,"default":1}}}"#
    );
    assert_eq!(
        parsed.normalized(),
        r#"{"properties":{"b":{"default":1,"maximum":1.10}},"title":"é","type":"object"}"#
    );
    assert_eq!(schema("true").text(), "true");
    assert_eq!(parsed.to_json(b" {\"a\": 1.10} ").as_deref(), Ok(" {\"a\": 1.10} "));
    assert!(
        parsed
            .to_json(b"{")
            .unwrap_err()
            .to_string()
            .contains("this is not JSON")
    );
    assert!(parsed.from_json("{a: 1}").is_err());
}

#[test]
fn what_an_object_may_gain_depends_on_its_openness() {
    let a = r#""a":{"type":"string"}"#;
    let open = format!(r#"{{"type":"object","properties":{{{a}}}}}"#);
    let closed = open.replace(r#""type":"object""#, r#""type":"object","additionalProperties":false"#);
    let strings = open.replace(
        r#""type":"object""#,
        r#""type":"object","additionalProperties":{"type":"string"}"#,
    );
    let pattern = closed.replace(
        "\"additional",
        r#""patternProperties":{"^b":{"type":"string"}},"additional"#,
    );
    let with = |text: &str, more: &str| text.replace(a, &format!("{a},{more}"));
    let without = |text: &str| text.replace(a, "");
    let required = |text: &str| text.replace(r#""type":"object""#, r#""type":"object","required":["a","b"]"#);
    let b = r#""b":{"type":"string"}"#;
    let number = r#""b":{"type":"number"}"#;
    let default = r#""b":{"type":"string","default":""}"#;
    let new = "older objects may contain anything under its name";
    for (old, newer, reason) in [
        (&open, with(&open, b), new),
        (&open, with(&open, r#""b":{}"#), ""),
        (&open, without(&open), ""),
        (&closed, with(&closed, b), ""),
        (&closed, required(&with(&closed, b)), "required, and has no default"),
        (&closed, without(&closed), "the property is no longer allowed"),
        (&closed, open.clone(), ""),
        (&open, closed.clone(), "the schema is more restrictive than before"),
        (&strings, with(&strings, b), ""),
        (
            &strings,
            with(&strings, number),
            "the type changed from string to number",
        ),
        (&strings, without(&strings), ""),
        (
            &with(&strings, number),
            strings.clone(),
            "the type changed from number to string",
        ),
        (
            &pattern,
            with(&pattern, number),
            "the type changed from string to number",
        ),
        (&with(&pattern, b), pattern.clone(), ""),
        (
            &with(&open, b),
            required(&with(&open, b)),
            "the property is now required and has no default",
        ),
        (&required(&with(&open, b)), with(&open, b), ""),
        (
            &with(&closed, b),
            required(&with(&closed, default)).replace(r#"["a","b"]"#, r#"["b"]"#),
            "",
        ),
    ] {
        check(&[(old, &newer, reason)]);
    }
}

#[test]
fn limits_may_only_be_loosened() {
    let table = r#"
        {"type":"string","maxLength":5} | {"type":"string","maxLength":6} |
        {"type":"string","maxLength":6} | {"type":"string","maxLength":5} | /maxLength: the limit changed from 6 to 5
        {"type":"string"} | {"type":"string","minLength":1} | /minLength: the limit is new
        {"type":"string","pattern":"a"} | {"type":"string","pattern":"b"} | /pattern
        {"type":"string","pattern":"a"} | {"type":"string"} |
        {"type":"integer"} | {"type":"number"} |
        {"type":"number"} | {"type":"integer"} | the type changed from number to integer
        {"type":"number","minimum":1} | {"type":"number","minimum":0} |
        {"type":"number","exclusiveMaximum":1} | {"type":"number","exclusiveMaximum":0} | /exclusiveMaximum
        {"type":"number","multipleOf":0.3} | {"type":"number","multipleOf":0.1} |
        {"type":"number","multipleOf":1} | {"type":"number","multipleOf":2} | /multipleOf
        {"enum":["a"]} | {"enum":["b","a"]} |
        {"enum":["b","a"]} | {"enum":["a"]} | the enum lacks some of the older values
        {"const":{"a":1,"b":2}} | {"const":{"b":2,"a":1}} |
        {"const":1} | {"const":2} | the constant changed
        {"type":"array"} | {"type":"array","uniqueItems":true} | /uniqueItems
        {"type":"array","items":{"type":"integer"}} | {"type":"array","items":{"type":"number"}} |
        {"type":"array"} | {"type":"array","items":{"type":"number"}} | /items: the schema is new here
        {"type":"array","items":[{"type":"null"}]} | {"type":"array","items":[]} |
        {"type":"array","items":[]} | {"type":"array","items":[{"type":"null"}]} | the schema for this item is new
        {"type":"array","items":[],"additionalItems":false} | {"type":"array","items":[{"type":"null"}],"additionalItems":false} |
    "#;
    check_table(table);
}

#[test]
fn combinations_may_be_widened() {
    let table = r#"
        {"type":"string"} | {"type":["string","null"]} |
        {"type":["string","null"]} | {"type":"string"} | the type changed from anyOf to string
        {"type":["string","null"]} | {"type":["null","string","number"]} |
        {"type":"string"} | {} |
        {} | {"type":"string"} | the type changed from anything to string
        false | {"type":"string"} |
        {"oneOf":[{"type":"string"}]} | {"oneOf":[{"type":"number"},{"type":"string"}]} |
        {"oneOf":[{"type":"number"},{"type":"string"}]} | {"oneOf":[{"type":"string"}]} | fewer schemas
        {"oneOf":[{"type":"number"},{"type":"string"}]} | {"anyOf":[{"type":"string"},{"type":"number"}]} |
        {"anyOf":[{"type":"number"},{"type":"string"}]} | {"oneOf":[{"type":"string"},{"type":"number"}]} | anyOf became oneOf
        {"allOf":[{"type":"number"},{"minimum":1}]} | {"allOf":[{"type":"number"}]} |
        {"allOf":[{"type":"number"}]} | {"allOf":[{"type":"number"},{"minimum":1}]} | must match more schemas
        {"not":{"type":"number"}} | {"not":{"type":"integer"}} |
        {"not":{"type":"integer"}} | {"not":{"type":"number"}} | excludes more values
        {"type":"string","connect.type":"bytes"} | {"type":"number","connect.type":"bytes"} |
    "#;
    check_table(table);
}

#[test]
fn references_lead_to_the_same_schema_from_everywhere() {
    let list = |value: &str, word: &str| {
        format!(
            r##"{{"$ref":"#/{word}/list%20a","{word}":{{"list a":{{"type":"object","properties":{{
                "value":{{"type":"{value}"}},"next":{{"$ref":"#/{word}/list a"}}}}}}}}}}"##
        )
    };
    check(&[
        (&list("integer", "definitions"), &list("number", "$defs"), ""),
        (
            &list("number", "$defs"),
            &list("integer", "definitions"),
            "/properties/value: the type changed",
        ),
    ]);
    let reference = |name: &str, text: &str| Reference {
        name: name.to_owned(),
        text: text.to_owned(),
    };
    let uses = |text: &str, references: &[Reference]| JsonSchema::parse(text, references).map_err(|e| e.to_string());
    let text = r#"{"$id":"http://shop/order.json","properties":{"to":{"$ref":"address.json#/definitions/street"}}}"#;
    let address = r#"{"definitions":{"street":{"$ref":"other.json"}}}"#;
    let other = r#"{"$id":"http://elsewhere/x.json","type":"string"}"#;
    let references = [reference("address.json", address), reference("other.json", other)];
    let parsed = uses(text, &references).unwrap();
    let inline = schema(r#"{"properties":{"to":{"type":"number"}}}"#);
    assert_eq!(
        inline.incompatibilities(&parsed, CompatibilityPolicy::Strict),
        ["/properties/to: the type changed from string to number."]
    );
    for (text, reason) in [
        (text, "must be registered as references"),
        (r##"{"$ref":"#/definitions/a"}"##, "cannot be resolved"),
        (r##"{"$ref":"#"}"##, "is circular"),
        (r#"{"type":"text"}"#, r#"there is no type "text""#),
        (
            r#"{"properties":{"a":"string"}}"#,
            "a schema must be an object or a boolean, not a string",
        ),
        (r#"{"required":true}"#, r#""required" must be an array, not a boolean"#),
        (r#"{"minimum":"1"}"#, r#""minimum" must be a number, not a string"#),
        ("[]", "not an array"),
        ("", "this is not JSON"),
    ] {
        let error = uses(text, &[]).expect_err(text);
        assert!(error.contains(reason), "{text}: {error}");
    }
    // The schema of schemas is known by its address, but not compared.
    schema(r#"{"properties":{"a":{"$ref":"http://json-schema.org/draft-07/schema#"}}}"#);
}

#[test]
fn newer_drafts_have_words_of_their_own() {
    let modern = |text: &str| text.replacen('{', r#"{"$schema":"https://json-schema.org/draft/2020-12/schema","#, 1);
    let cases = [
        (
            r#"{"prefixItems":[{"type":"integer"}]}"#,
            r#"{"prefixItems":[{"type":"string"}]}"#,
            "/items/0",
        ),
        (
            r#"{"type":"object"}"#,
            r#"{"type":"object","unevaluatedProperties":false}"#,
            "/unevaluatedProperties",
        ),
        (
            r#"{"dependentRequired":{"a":["b"]}}"#,
            r#"{"dependentRequired":{"a":["b","c"]}}"#,
            "/dependencies/a",
        ),
        (
            r##"{"$ref":"#x","$defs":{"a":{"$anchor":"x","type":"string"}}}"##,
            r#"{"type":"string"}"#,
            "",
        ),
        (
            r##"{"$ref":"#/$defs/a","$defs":{"a":{}},"type":"string"}"##,
            r#"{"type":"string"}"#,
            "",
        ),
    ];
    for (old, new, reason) in cases {
        check(&[(&modern(old), &modern(new), reason)]);
    }
}

#[test]
fn the_lenient_policy_lets_properties_come_and_go() {
    let table = r#"
        {} | {"a":{"type":"string"}} | yes
        {} | {"a":{"type":"string","default":""}},"required":["a"] | yes
        {} | {"a":{"type":"string"}},"required":["a"] | no
        {"a":{"type":"string"}} | {},"additionalProperties":false | yes
        {"a":{"type":"string"}} | {"a":{"type":"number"}} | no
        {},"additionalProperties":{"type":"string"} | {},"additionalProperties":{"type":"number"} | no
    "#;
    let object = |rest: &str| schema(&format!(r#"{{"type":"object","properties":{rest}}}"#));
    for [old, new, expected] in rows(table) {
        let is_compatible = |policy| object(new).incompatibilities(&object(old), policy).is_empty();
        assert!(!is_compatible(CompatibilityPolicy::Strict), "{old} to {new}");
        assert_eq!(
            is_compatible(CompatibilityPolicy::Lenient),
            expected == "yes",
            "{old} to {new}"
        );
    }
}
