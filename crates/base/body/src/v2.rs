//! The JSON of a produce request in REST Proxy's version 2.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::json::{Array, number, present};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Produce<'a> {
    #[serde(borrow)]
    pub records: Array<'a>,
    pub key_schema: Option<String>,
    #[serde(default, deserialize_with = "number")]
    pub key_schema_id: Option<u32>,
    pub value_schema: Option<String>,
    #[serde(default, deserialize_with = "number")]
    pub value_schema_id: Option<u32>,
}

/// A misspelled `value` must not become a tombstone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    pub key: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    pub value: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "number")]
    pub partition: Option<i32>,
}
