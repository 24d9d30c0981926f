//! Reads and parses whole bodies within the memory budget.

use std::fmt;
use std::marker::PhantomData;

use axum::body::{Body, HttpBody};
use futures_util::StreamExt;
use serde::de::{self, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::time::timeout;

use crate::Call;
use crate::call::Reservation;
use crate::error::{BAD_REQUEST, Error, TIMEOUT};
use crate::limits::{READ_TIMEOUT, RECORDS_MAX, cost};

/// The length of `{"key":1},`. Most requests thus reserve all their memory at once and never wait while they hold some.
const SHORT_RECORD_BYTES: usize = 10;

pub async fn read(call: &Call, body: Body) -> Result<(Vec<u8>, Reservation), Error> {
    let (limits, mut memory) = (call.proxy.limits, call.reservation());
    let needed = |bytes: usize| {
        if bytes <= limits.request_bytes {
            Ok(cost(bytes, (bytes / SHORT_RECORD_BYTES).min(limits.items)))
        } else {
            Err(Error::too_large("the request", limits.request_bytes, "bytes"))
        }
    };
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    memory.grow_to(needed(announced)?).await?;
    let (mut chunks, mut bytes) = (body.into_data_stream(), Vec::with_capacity(announced));
    let reading = async {
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| incomplete())?;
            memory.grow_to(needed(bytes.len() + chunk.len())?).await?;
            bytes.extend_from_slice(&chunk);
        }
        Ok(())
    };
    timeout(READ_TIMEOUT, reading)
        .await
        .unwrap_or_else(|_| Err(timed_out()))?;
    Ok((bytes, memory))
}

pub fn incomplete() -> Error {
    Error::new(BAD_REQUEST, "the request ended in the middle of a JSON object")
}

pub fn timed_out() -> Error {
    Error::new(TIMEOUT, "timed out waiting for the rest of the request")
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

/// An array that stops growing once it is too long for any limit. Parsed items can be much larger than their text.
pub struct List<T>(Vec<T>);

impl<T> List<T> {
    pub fn at_most(self, limit: usize, unit: &str) -> Result<Vec<T>, Error> {
        if self.0.len() <= limit {
            Ok(self.0)
        } else {
            Err(Error::too_large("the request", limit, unit))
        }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<List<T>, D::Error> {
        deserializer.deserialize_seq(Items(PhantomData))
    }
}

struct Items<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Items<T> {
    type Value = List<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<List<T>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            items.push(item);
            if items.len() > RECORDS_MAX {
                while sequence.next_element::<IgnoredAny>()?.is_some() {}
                break;
            }
        }
        Ok(List(items))
    }
}
