//! Reads the JSON around records, and leaves their data as text.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::Error;

/// Parses a JSON object.
pub fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, Error> {
    Ok(serde_json::from_str::<Object<T>>(text)?.0)
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Error {
        let text = error.to_string();
        if text.starts_with("unknown field") || text.starts_with("missing field") {
            Error::Fields(text)
        } else {
            Error::Syntax(text)
        }
    }
}

/// A struct that must be written as an object. Serde would also fill its fields from an array.
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ObjectVisitor(PhantomData))
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = Object<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Object<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map)).map(Object)
    }
}

/// Iterates over the texts of an array's items, so that a long array takes no memory.
#[derive(Clone)]
pub struct Array<'a> {
    /// The rest of a valid array, after its opening bracket or after an item.
    rest: &'a str,
}

impl<'de: 'a, 'a> Deserialize<'de> for Array<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let rest = <&RawValue>::deserialize(deserializer)?.get().strip_prefix('[');
        rest.map(|rest| Array { rest })
            .ok_or_else(|| de::Error::custom("expected an array"))
    }
}

impl<'a> Iterator for Array<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let start = self.rest.trim_start_matches([',', ' ', '\t', '\r', '\n']);
        // Only the closing bracket fails.
        let item = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(start))
            .ok()?
            .get();
        self.rest = &start[item.len()..];
        Some(item)
    }
}

/// For a field whose `null` differs from its absence.
pub fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

/// REST Proxy also accepts numbers in quotes.
pub fn number<'de, D: Deserializer<'de>, T: std::str::FromStr>(deserializer: D) -> Result<Option<T>, D::Error> {
    let parse = |raw: &RawValue| {
        raw.get()
            .trim_matches('"')
            .parse()
            .map_err(|_| de::Error::custom("expected an integer in range"))
    };
    Option::deserialize(deserializer)?.map(parse).transpose()
}
