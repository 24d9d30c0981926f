//! `records:batch`: several records in one request, matched to their outcomes by id.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Receipt, Writer};
use crate::body::{self, List};
use crate::encoding::Tally;
use crate::error::{BAD_REQUEST, Error, RETRIABLE};
use crate::limits::ENTRIES_MAX;
use crate::media;

const ID_BYTES_MAX: usize = 80;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with entries")]
struct Batch<'a> {
    #[serde(borrow)]
    entries: List<&'a RawValue>,
}

#[derive(Default, Serialize)]
struct Outcomes {
    successes: Vec<Receipt>,
    failures: Vec<Failure>,
}

#[derive(Serialize)]
struct Failure {
    id: String,
    #[serde(flatten)]
    error: Error,
}

pub async fn batch(mut writer: Writer, body: Body) -> Result<Response, Error> {
    let (text, mut memory) = body::read(&writer.call, body).await?;
    let entries = serde_json::from_slice::<Batch<'_>>(&text)?
        .entries
        .at_most(ENTRIES_MAX, "entries")?;
    let mut tally = Tally::new(writer.call.proxy.limits);
    let (mut outcomes, mut records, mut pending) = (Outcomes::default(), Vec::new(), Vec::new());
    for (id, entry) in ids(&entries)?.into_iter().zip(entries) {
        match async { writer.encode(serde_json::from_str(entry.get())?).await }.await {
            Ok((record, parts)) => {
                tally.add(&record, &mut memory).await?;
                records.push(record);
                pending.push((id, parts));
            }
            // Nothing was sent yet, and each further entry would wait for the same timeout.
            Err(error) if error.code == RETRIABLE => return Err(error),
            Err(error) => {
                outcomes.failures.push(Failure { id, error });
                tokio::task::yield_now().await;
            }
        }
    }
    let (results, memory) = writer.call.write(records, memory).await?;
    for ((id, parts), result) in pending.into_iter().zip(results) {
        match result {
            Ok(delivery) => outcomes
                .successes
                .push(Receipt::new(Some(id), &writer.cluster, &delivery, parts)),
            Err(error) => outcomes.failures.push(Failure { id, error }),
        }
    }
    Ok(media::respond(StatusCode::MULTI_STATUS, &outcomes, Some(memory)))
}

fn ids(entries: &[&RawValue]) -> Result<Vec<String>, Error> {
    #[derive(Deserialize)]
    struct Entry {
        id: String,
    }
    let id = |entry: &&RawValue| {
        Some(serde_json::from_str::<Entry>(entry.get()).ok()?.id).filter(|id| (1..=ID_BYTES_MAX).contains(&id.len()))
    };
    let problem = match entries.iter().map(id).collect::<Option<Vec<String>>>() {
        None => format!("each entry needs an id, which is a string of 1 to {ID_BYTES_MAX} bytes"),
        Some(ids) if ids.is_empty() => "entries must not be empty".to_owned(),
        Some(ids) if BTreeSet::from_iter(&ids).len() < ids.len() => {
            "the ids of the entries must be distinct".to_owned()
        }
        Some(ids) => return Ok(ids),
    };
    Err(Error::new(BAD_REQUEST, problem))
}
