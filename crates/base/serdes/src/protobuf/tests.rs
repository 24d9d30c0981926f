//! Schemas as their users see them: what is registered in different ways, and payloads.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost_types::{DescriptorProto, FileDescriptorProto};

use super::*;

fn parse(text: &str) -> ProtobufSchema {
    ProtobufSchema::parse(text, &[]).unwrap_or_else(|error| panic!("{error} in:\n{text}"))
}

/// How Python's and .NET's serialisers register a file.
fn descriptor(text: &str) -> String {
    let bytes = STANDARD.decode(parse(text).serialized()).unwrap();
    let mut file = FileDescriptorProto::decode(bytes.as_slice()).unwrap();
    // The descriptors in generated code have only those names for JSON that the file names.
    fn forget(messages: &mut [DescriptorProto]) {
        for message in messages {
            for field in &mut message.field {
                let usual = print::lower_camel(field.name());
                field.json_name = field.json_name.take().filter(|name| *name != usual);
            }
            forget(&mut message.nested_type);
        }
    }
    forget(&mut file.message_type);
    file.name = Some("shop/order.proto".to_owned());
    STANDARD.encode(file.encode_to_vec())
}

const ORDER: &str = r#"syntax = "proto3";
package shop.v1;

import "google/protobuf/timestamp.proto";
import public "google/type/money.proto";

option java_package = "com.shop";

message Order {
  reserved 4, 20 to 29, 100 to max;
  reserved "old";

  option deprecated = true;

  string id = 1;
  optional int64 number = 2 [json_name = "no", deprecated = true];
  repeated Item items = 3;
  map<string, google.type.Money> prices = 5;

  oneof payment {
    string card = 6;
    Cash cash = 7;
  }

  message Item {
    google.protobuf.Timestamp added = 1;
    State state = 2;
  }
  message Cash {}
  enum State {
    reserved 3 to max;

    option allow_alias = true;

    NEW = 0;
    FRESH = 0;
    SOLD = 2 [deprecated = true];
    LOST = -1;
  }
}
message Empty {}

service Orders {
  rpc Get (Order.Item) returns (stream Order);
  rpc Put (stream Order) returns (Empty) {
    option idempotency_level = IDEMPOTENT;
  }
}
"#;

const OLD_SYNTAX: &str = r#"syntax = "proto2";

import "google/protobuf/descriptor.proto";

message A {
  required int32 a = 1 [default = -5];
  optional double b = 2 [default = 1e300];
  optional float c = 3 [default = -inf];
  optional string d = 4 [default = "a\"\n\001ä"];
  optional bytes e = 5 [default = "\"\\\377"];
  optional E f = 6 [default = Y];
  repeated int32 g = 7 [packed = true];
  optional group Inner = 8 {
    optional int32 a = 1;
  }

  oneof o {
    int32 h = 9;
  }

  extensions 100 to 199, 1000 to max;
  extend A {
    optional int32 more = 100;
  }
}
enum E {
  X = 1;
  Y = -1;
}

extend google.protobuf.FieldOptions {
  repeated string tags = 50000;
  optional A note = 50001;
}
extend A {
  optional string other = 101;
}
"#;

#[test]
fn canonical_text_stays_as_it_is() {
    for text in [ORDER, OLD_SYNTAX, "syntax = \"proto2\";\n"] {
        let schema = parse(text);
        assert_eq!(schema.text(), text);
        assert_eq!(parse(&schema.serialized()).with_short_maps(), text, "as a descriptor");
        assert_eq!(
            parse(&descriptor(text)).with_short_maps(),
            text,
            "as generated code describes it"
        );
        let normalized = schema.normalized();
        assert_eq!(parse(&normalized).text(), normalized);
        assert_eq!(parse(&normalized).normalized(), normalized);
    }
}

#[test]
fn formatting_and_comments_make_no_difference() {
    let text = "// The order.\nsyntax='proto3';package shop;message A{.shop.A a=1;/* b */shop.A b=2;;A c=0x3;}";
    let expected = "syntax = \"proto3\";\npackage shop;\n\nmessage A {\n  A a = 1;\n  A b = 2;\n  A c = 3;\n}\n";
    assert_eq!(parse(text).text(), expected);
}

#[test]
fn normalizing_sorts_what_has_no_order() {
    let text = r#"
        syntax = "proto3";
        import "google/type/money.proto";
        import "google/type/date.proto";
        option java_package = "b";
        option (unknown.b) = 1;
        option (unknown.a) = 1;
        message B { string z = 2; string a = 1; oneof y { int32 d = 9; int32 c = 4; } oneof x { int32 e = 3; } }
        message A { reserved 5, 2; reserved "b", "a"; }
        enum E { X = 0; Z = 2; Y = 1; }
    "#;
    let expected = r#"syntax = "proto3";

import "google/type/date.proto";
import "google/type/money.proto";

option java_package = "b";
option (unknown.a) = 1;
option (unknown.b) = 1;

message B {
  string a = 1;
  string z = 2;

  oneof x {
    int32 e = 3;
  }

  oneof y {
    int32 c = 4;
    int32 d = 9;
  }
}
message A {
  reserved 2, 5;
  reserved "a", "b";
}
enum E {
  X = 0;
  Y = 1;
  Z = 2;
}
"#;
    assert_eq!(parse(text).normalized(), expected);
}

/// Java's serialisers write the hidden message of a map, too, and full names of types.
#[test]
fn text_from_java_is_the_same_schema() {
    let java = r#"syntax = "proto3";
package shop;

message Order {
  repeated .shop.Order.PricesEntry prices = 1;
  .shop.Order.Item item = 2;

  message PricesEntry {
    option map_entry = true;

    string key = 1;
    int64 value = 2;
  }
  message Item {}
}
"#;
    let written = "syntax = \"proto3\"; package shop;
        message Order { map<string, int64> prices = 1; Item item = 2; message Item {} }";
    assert_eq!(parse(java).with_short_maps(), parse(written).text());
    assert_eq!(parse(java).normalized(), parse(written).normalized());
    // Java's consumers count the messages in the text.
    assert_eq!(parse(java).text(), java.replace(".shop.Order.", ""));
    assert_eq!(parse(&descriptor(written)).text(), parse(java).text());
    let unshifted = "syntax = \"proto3\"; message Order { message Item {} map<string, Item> items = 1; }";
    assert_eq!(parse(&descriptor(unshifted)).text(), parse(unshifted).text());
}

#[test]
fn the_payload_decides_between_two_meanings_of_an_index() {
    let text = "syntax = \"proto3\"; message A {
        map<string, string> m = 1;
        message B { string b = 1; }
        message C { int32 c = 1; int32 d = 2; }
    }";
    let (short, spelled) = (parse(text), parse(&descriptor(text)));
    assert_eq!(short.record_names(b"\x04\0\x02"), ["A.B", "A.C"]);
    assert_eq!(spelled.record_names(b"\x04\0\x02"), ["A.B"]);
    for (payload, name) in [
        (b"\x04\0\x02\x0a\0", "A.B"),
        (b"\x04\0\x02\x08\x05", "A.C"),
        (b"\x04\0\x02\x10\x05", "A.C"),
    ] {
        assert!(short.to_json(payload).unwrap().contains(name));
    }
}

/// A payload names its message by its place, in which hidden messages count.
#[test]
fn messages_keep_their_places() {
    let text = "syntax = \"proto3\"; message A {
        message B { int32 b = 1; }
        map<string, string> m = 1;
        message C { int32 c = 1; }
        map<string, string> n = 2;
        message D { int32 d = 1; }
    }";
    for text in [text.to_owned(), descriptor(text), parse(text).normalized()] {
        let schema = parse(&text);
        for (index, name) in [(0, "b"), (2, "c"), (4, "d")] {
            let payload = [0x04, 0x00, 2 * index, 0x08, 0x05];
            let type_name = name.to_uppercase();
            let json = format!("{{\"@type\":\"A.{type_name}\",\"{name}\":5}}");
            assert_eq!(schema.to_json(&payload).unwrap(), json, "{}", schema.text());
            assert_eq!(schema.from_json(&json).unwrap(), payload);
        }
    }
}

#[test]
fn options_are_kept_whether_they_are_understood_or_not() {
    let text = r#"syntax = "proto3";

import "confluent/meta.proto";
import "google/api/annotations.proto";

option (confluent.file_meta) = { doc: "All \"orders\"", params: [{ key: "a", value: "1" }, { key: "b", value: "2" }] };

message A {
  string card = 1 [(confluent.field_meta) = { tags: ["PII", "SECRET"] }, (rules).min = 5];
}

service S {
  rpc Get (A) returns (A) {
    option (google.api.http) = { get : "/v1/{name}" };
  }
}
"#;
    assert_eq!(parse(text).text(), text);
    let other = text
        .replace("{ tags: [\"PII\", \"SECRET\"] }", "{tags: 'PII' tags: \"SECRET\"}")
        .replace("get : ", "get: ");
    assert_eq!(parse(&other).text(), text);
    // What nobody can read stays away from those who would have to.
    let bytes = STANDARD.decode(parse(text).serialized()).unwrap();
    let file = FileDescriptorProto::decode(bytes.as_slice()).unwrap();
    assert_eq!(file.dependency, ["confluent/meta.proto"]);
    assert_eq!(file.name(), "default");
}

const VALUES: &str = r#"
    syntax = "proto3";
    import "google/protobuf/any.proto";
    import "google/protobuf/duration.proto";
    import "google/protobuf/field_mask.proto";
    import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    message Values {
        int32 small = 1; int64 large = 2; uint64 largest = 3; sint64 signed = 4; fixed32 fixed = 5; sfixed64 both = 6;
        bool yes = 7; float short = 8; double long = 9; string text = 10; bytes raw = 11; State state = 12;
        repeated int32 list = 13; map<int32, Values> by_id = 14; optional int32 maybe = 15;
        oneof one { string a = 16; Values b = 17; }
        google.protobuf.Timestamp time = 18; google.protobuf.Duration span = 19; google.protobuf.Any any = 20;
        google.protobuf.Struct object = 21; google.protobuf.Int64Value boxed = 22; google.protobuf.FieldMask mask = 23;
    }
    message Short { string a = 1; repeated Short more = 2; }
    enum State { NEW = 0; SOLD = 1; }
"#;

#[test]
fn values_become_json_and_back() {
    let schema = parse(VALUES);
    let all = r#"{"small":-1,"large":"-9223372036854775808","largest":"18446744073709551615","signed":"-2","fixed":7,"both":"-3",
        "yes":true,"short":0.1,"long":1e300,"text":"ä\"","raw":"/wA=","state":"SOLD","list":[1,2,300],"byId":{"5":{}},
        "maybe":0,"b":{"long":"NaN"},"time":"2024-02-29T12:00:00.500Z","span":"-1.500s",
        "any":{"@type":"type.googleapis.com/Short","a":"x","more":[]},
        "object":{"a":[1.5,"b",null,true,{}]},"boxed":"9007199254740993","mask":"aB,c"}"#;
    let payload = schema.from_json(all).unwrap();
    assert_eq!(payload[0], 0);
    let json = schema.to_json(&payload).unwrap();
    let defaults = r#""small":0,"large":"0","largest":"0","signed":"0","fixed":0,"both":"0","yes":false,"short":0,"long":0,"text":"","raw":"","state":"NEW","list":[],"byId":{}"#;
    let expected: String = all.split('\n').map(str::trim).collect();
    let expected = expected
        .replace(r#""byId":{"5":{}}"#, &format!(r#""byId":{{"5":{{{defaults}}}}}"#))
        .replace(
            r#"{"long":"NaN"}"#,
            &format!("{{{}}}", defaults.replace("\"long\":0", "\"long\":\"NaN\"")),
        );
    assert_eq!(json, expected);
    assert_eq!(schema.to_json(&schema.from_json(&json).unwrap()).unwrap(), json);
    assert_eq!(schema.to_json(&[0]).unwrap(), format!("{{{defaults}}}"));
}

#[test]
fn payloads_are_read_as_other_writers_write_them() {
    let schema = parse(
        "syntax = \"proto3\"; message A { int32 a = 1; repeated int32 l = 2; A m = 3; oneof o { int32 x = 4; int32 y = 5; } }",
    );
    let cases: [(&[u8], &str); 7] = [
        (b"\x08\x01\x08\x02", r#"{"a":2,"l":[]}"#),
        (b"\x10\x01\x12\x02\x02\x03\x10\x04", r#"{"a":0,"l":[1,2,3,4]}"#),
        (
            b"\x1a\x02\x08\x01\x1a\x02\x10\x02",
            r#"{"a":0,"l":[],"m":{"a":1,"l":[2]}}"#,
        ),
        (b"\x28\x01\x20\x02", r#"{"a":0,"l":[],"x":2}"#),
        (b"\x20\x02\x28\x00", r#"{"a":0,"l":[],"y":0}"#),
        (
            b"\x30\x96\x01\x3a\x02hi\x3a\x01\xff\x0d\x01\0\0\0",
            r#"{"a":0,"l":[],"unknown fields":{"1":"1","6":"150","7":["hi","0xff"]}}"#,
        ),
        (b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", r#"{"a":-1,"l":[]}"#),
    ];
    for (bytes, expected) in cases {
        assert_eq!(schema.to_json(&[b"\0", bytes].concat()).unwrap(), expected);
    }
    let error = schema.from_json(cases[5].1).unwrap_err().to_string();
    assert!(error.contains("Remove the unknown fields"), "{error}");
}

#[test]
fn what_does_not_fit_is_refused() {
    let schema = parse(VALUES);
    let deep = (0..200).fold(Vec::new(), |inner: Vec<u8>, _| {
        let mut bytes = vec![0x12];
        prost::encoding::encode_varint(inner.len() as u64, &mut bytes);
        [bytes, inner].concat()
    });
    let deep = [b"\x02\x02", deep.as_slice()].concat();
    for payload in [&b""[..], b"\x02\x06", b"\x04\0\0", b"\0\x08", b"\0\x52\x01\xff", &deep] {
        assert!(schema.to_json(payload).is_err(), "{payload:x?}");
    }
    let old = parse("message A { required int32 a = 1; optional A b = 2; }");
    for json in [
        "",
        "[]",
        "{\"a\": 1, \"b\": {}}",
        "{\"a\": \"x\"}",
        "{\"c\": 1}",
        "{\"@type\": \"B\"}",
        "{\"a\": 1} 2",
    ] {
        assert!(old.from_json(json).is_err(), "{json}");
    }
    assert_eq!(old.from_json("{\"a\": 1}").unwrap(), b"\0\x08\x01");
}

/// A short payload must not make long JSON out of fields that it doesn't have.
#[test]
fn small_payloads_stay_small() {
    let fields: String = (2..2000)
        .map(|number| format!("int32 field{number} = {number};"))
        .collect();
    let schema = parse(&format!(
        "syntax = \"proto3\"; message A {{ repeated A a = 1; {fields} }}"
    ));
    let payload = [&b"\0"[..], &b"\x0a\0".repeat(5_000)].concat();
    assert!(schema.to_json(&payload).is_err());
}

#[test]
fn descriptor_proto_can_be_registered_and_referenced() {
    let path = "google/protobuf/descriptor.proto";
    let real = STANDARD.encode(known::file(path).unwrap().encode_to_vec());
    let mistyped = "package google.protobuf; option java_package = 1;
        message FileOptions { optional int32 java_package = 1; }";
    for text in [real.as_str(), mistyped] {
        let schema = parse(text);
        assert!(schema.text().contains("message FileOptions"));
        assert_eq!(parse(&schema.serialized()).text(), schema.text());
        let reference = Reference {
            name: path.to_owned(),
            text: schema.text().to_owned(),
        };
        assert_eq!(
            ProtobufSchema::parse(OLD_SYNTAX, &[reference]).unwrap().text(),
            OLD_SYNTAX
        );
    }
}

#[test]
fn names_that_connectors_generate_are_accepted() {
    let text = r#"syntax = "proto3";
package eu-west-1.store;

import "confluent/meta.proto";

message Value {
  optional int64 id = 1 [(confluent.field_meta) = { doc: "row-id" }];
  optional string _id = 2;
  Flags flags = 3;

  message Flags {
    bool deleted = 1;
    string __deleted = 2;
  }
}
"#;
    let schema = parse(text);
    assert_eq!(schema.text(), text);
    assert_eq!(parse(&schema.serialized()).text(), text);
    let qualified = text.replace("Flags flags", "/* it's */ .eu-west-1.store.Value.Flags flags");
    assert_eq!(parse(&qualified).text(), text);
    let payload = schema.from_json(r#"{"id":7,"_id":"a"}"#).unwrap();
    assert_eq!(payload, b"\0\x08\x07\x12\x01a");
    assert_eq!(schema.to_json(&payload).unwrap(), r#"{"id":"7","Id":"a"}"#);
    for name in ["id", "id_", "a-b"] {
        assert!(
            ProtobufSchema::parse(&text.replace("_id", name), &[]).is_err(),
            "{name}"
        );
    }
}

#[test]
fn json_numbers_are_not_changed_silently() {
    let schema = parse("syntax = \"proto3\"; message A { int64 i = 1; repeated float f = 2; }");
    for (json, fits) in [
        (r#"{"i": 9007199254740993, "f": [1e30, "Infinity"]}"#, true),
        (r#"{"i": 1e3}"#, true),
        (r#"{"i": 9007199254740993.0}"#, false),
        (r#"{"f": ["1e39"]}"#, false),
    ] {
        assert_eq!(schema.from_json(json).is_ok(), fits, "{json}");
    }
}
