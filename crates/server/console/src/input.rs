//! What requests bring: the query of their address, and JSON. What is wrong gets an answer that names it.

use std::fmt::Display;
use std::str::FromStr;

use axum::Json;
use axum::extract::{FromRequest, FromRequestParts, Query, Request};
use axum::http::request::Parts;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::refusal::Refusal;

/// The query of an address. A name may come several times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Asked(pub Vec<(String, String)>);

impl Asked {
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = self.0.iter().filter(move |(found, _)| found == name);
        named.map(|(_, value)| value.as_str())
    }

    pub fn one<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    pub fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    /// Between one and `max` values.
    pub fn some<'a>(&'a self, name: &'a str, max: usize) -> Result<Vec<&'a str>, Refusal> {
        let values: Vec<&str> = self.all(name).collect();
        match values.len() {
            0 => Err(Refusal::bad(format!("The parameter {name} is missing"))),
            count if count > max => Err(Refusal::bad(format!(
                "The parameter {name} appears {count} times; the limit is {max}"
            ))),
            _ => Ok(values),
        }
    }

    pub fn read<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Refusal> {
        self.one(name).map(|value| parse(name, value)).transpose()
    }

    pub fn read_all<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Vec<T>, Refusal> {
        self.all(name).map(|value| parse(name, value)).collect()
    }
}

fn parse<T: FromStr<Err: Display>>(name: &str, value: &str) -> Result<T, Refusal> {
    let parsed = value.parse();
    parsed.map_err(|error| Refusal::bad(format!("The parameter {name}: {error}")))
}

impl<S: Send + Sync> FromRequestParts<S> for Asked {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Asked, Refusal> {
        match Query::try_from_uri(&parts.uri) {
            Ok(Query(pairs)) => Ok(Asked(pairs)),
            Err(rejection) => Err(Refusal::bad(rejection.body_text())),
        }
    }
}

/// The body of a request, which is JSON.
pub struct Posted<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Posted<T> {
    type Rejection = Refusal;

    async fn from_request(request: Request, state: &S) -> Result<Posted<T>, Refusal> {
        match Json::from_request(request, state).await {
            Ok(Json(body)) => Ok(Posted(body)),
            Err(rejection) => Err(Refusal {
                status: rejection.status(),
                ..Refusal::bad(rejection.body_text())
            }),
        }
    }
}

/// A number of 64 bits. In JSON it is a string, because browsers round such numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Long(pub i64);

impl Serialize for Long {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Long {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Long, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Either {
            Number(i64),
            Text(String),
        }
        match Either::deserialize(deserializer)? {
            Either::Number(number) => Ok(Long(number)),
            Either::Text(text) => match text.parse() {
                Ok(number) => Ok(Long(number)),
                Err(_) => Err(serde::de::Error::custom(format!("{text:?} is not an integer"))),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read() {
        let pairs = [("name", "a"), ("name", "b/ü"), ("limit", "7"), ("empty", "")];
        let asked = Asked(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec());
        assert_eq!(asked.some("name", 2), Ok(vec!["a", "b/ü"]));
        assert_eq!(asked.some("name", 1).unwrap_err().status.as_u16(), 400);
        assert_eq!(asked.read::<u32>("limit"), Ok(Some(7)));
        assert_eq!(
            (asked.read::<u32>("empty"), asked.read::<u32>("other")),
            (Ok(None), Ok(None))
        );
        let wrong = asked.read::<u32>("name").unwrap_err();
        assert_eq!(wrong.message, "The parameter name: invalid digit found in string.");
    }

    #[test]
    fn long_numbers_are_strings() {
        let exact = 9_007_199_254_740_993;
        assert_eq!(serde_json::to_string(&Long(exact)).unwrap(), "\"9007199254740993\"");
        for text in ["\"9007199254740993\"", "9007199254740993"] {
            assert_eq!(serde_json::from_str::<Long>(text).unwrap(), Long(exact));
        }
        assert!(serde_json::from_str::<Long>("\"1.5\"").is_err());
    }
}
