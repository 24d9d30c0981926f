//! Compares the names of generated subjects with Java's. A subject with another name than in Java would escape a DENY.

use super::{ask_java, wrap};
use crate::Subject;

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const UNIT: &[u8] = &[0x55, 4, 11];
/// This attribute has no keyword, so its value appears in hexadecimal.
const SERIAL_NUMBER: &[u8] = &[0x55, 4, 5];
const CONTENTS: &[&[u8]] = &[
    b"",
    b"alice",
    b" #a,b \r",
    b"\0a\0 ",
    b"M\xfcller",
    b"M\xc3\xbcller",
    b"\xd8\x3d\xde\x00",
    b"\xed\xa0\x80",
    b"\xfe\xff\0a",
    b"\xff\xfe\0a",
    b"\x0c\x01a",
];
/// Java accepts the first three of these values, which are not DER.
const MALFORMED: &[&[u8]] = &[
    b"\x0c\x81\x03bob",
    b"\x0c\x82\x00\x03bob",
    b"\x30\x80\x0c\x01a\0\0",
    b"",
    b"\x0c",
    b"\x0c\x02a",
    b"\x0c\x01a\x0c\x01b",
];

fn attribute(oid: &[u8], value: &[u8]) -> Vec<u8> {
    wrap(0x30, &[&wrap(6, oid), value].concat())
}

/// Each subject is its RDNs, without the enclosing sequence.
fn table() -> Vec<Vec<u8>> {
    let mut subjects = vec![Vec::new(), wrap(0x31, &[])];
    for oid in [COMMON_NAME, SERIAL_NUMBER] {
        for tag in 0..=u8::MAX {
            let values = CONTENTS.iter().map(|content| wrap(tag, content));
            subjects.extend(values.map(|value| wrap(0x31, &attribute(oid, &value))));
        }
    }
    let attributes = [(COMMON_NAME, "m"), (UNIT, "m"), (UNIT, "nn"), (SERIAL_NUMBER, "1")];
    let attributes = attributes.map(|(oid, text)| attribute(oid, &wrap(0x0c, text.as_bytes())));
    for first in &attributes {
        for second in &attributes {
            subjects.push(wrap(0x31, &[&first[..], second].concat()));
            subjects.push([wrap(0x31, first), wrap(0x31, second)].concat());
        }
    }
    subjects
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn a_subject_has_its_name_in_java_or_none() {
    let subjects = table();
    let lines: Vec<_> = subjects.iter().map(|parts| hex(&wrap(0x30, parts))).collect();
    let Some(names) = ask_java(include_str!("Names.java"), [lines.join("\n").into_bytes()]) else {
        klamm_tests::skip("comparing subjects with Java needs a JDK");
        return;
    };
    assert_eq!(names.lines().count(), subjects.len());
    let [replacement, undecoded] = ["\u{fffd}", "2.5.4.5=#1e"].map(|text| hex(text.as_bytes()));
    let mut differences = Vec::new();
    for (parts, java) in subjects.iter().zip(names.lines()) {
        let own = Subject::parse(parts).map(|subject| hex(subject.java_name().as_bytes()));
        let is_known = match &own {
            // Java refuses the surrogates of a BMPString even where it would print no text.
            Ok(name) => java == "refused" && name.starts_with(&undecoded),
            Err(_) => java.contains(&replacement),
        };
        if own.as_deref().unwrap_or("refused") != java && !is_known {
            differences.push(format!("{}: {own:?} instead of {java}", hex(parts)));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn only_the_rfc_4514_form_sorts_the_attributes_of_an_rdn() {
    let attributes = ["aa", "c", "b"].map(|text| attribute(COMMON_NAME, &wrap(0x0c, text.as_bytes())));
    let parts = wrap(0x31, &attributes.concat());
    let subject = Subject::parse(&parts).unwrap();
    assert_eq!(subject.java_name(), "CN=aa+CN=c+CN=b");
    assert_eq!(subject.rfc_4514_name(), "CN=b+CN=c+CN=aa");
    assert_eq!(subject.texts(crate::subject::COMMON_NAME).last(), Some(Some("aa")));
}

#[test]
fn a_malformed_value_gives_no_name() {
    for oid in [COMMON_NAME, SERIAL_NUMBER] {
        for value in MALFORMED {
            let parts = wrap(0x31, &attribute(oid, value));
            assert!(Subject::parse(&parts).is_err(), "{}", hex(&parts));
        }
    }
}
