//! `records:batch`: several records in one request, matched to their outcomes by id.

use std::collections::BTreeSet;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use klamm_body::json::{Array, parse};
use serde::{Deserialize, Serialize};

use super::{Receipt, Writer};
use crate::encoding::Tally;
use crate::error::{BAD_REQUEST, Error, RETRIABLE};
use crate::limits::{ENTRIES_MAX, Size};
use crate::pipeline::{Pipeline, detached};
use crate::{body, media};

const ID_BYTES_MAX: usize = 80;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch<'a> {
    #[serde(borrow)]
    entries: Array<'a>,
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

pub async fn batch(mut writer: Writer, request: Request) -> Result<Response, Error> {
    let limits = writer.call.proxy.limits;
    let (text, mut memory) = body::read(&writer.call, request, limits.record_bytes, |bytes| {
        limits.v3_cost_max(bytes)
    })
    .await?;
    let batch: Batch<'_> = parse(klamm_body::text(&text)?)?;
    let entries = Vec::from_iter(batch.entries.take(ENTRIES_MAX + 1));
    if entries.len() > ENTRIES_MAX {
        return Err(Error::too_large("the request", ENTRIES_MAX, "entries"));
    }
    let mut tally = Tally::for_v3(limits);
    let (mut outcomes, mut records, mut pending) = (Outcomes::default(), Vec::new(), Vec::new());
    for (id, entry) in ids(&entries)?.into_iter().zip(entries) {
        match writer.encode(entry).await {
            Ok((record, parts)) => {
                tally.add(&record).await?;
                memory.grow_to(text.len() + tally.total.cost()).await?;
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
    drop(text);
    memory.shrink_to(tally.total.cost() + outcomes.failures.len() * Size::of_one(0).cost());
    let write = async move {
        let mut results = Vec::new();
        let mut pipeline = Pipeline::new(&writer.call, |result| results.push(result));
        for record in records {
            pipeline.push(Ok(record)).await;
        }
        pipeline.finish().await;
        Ok((results, memory))
    };
    let (results, memory) = detached(write).await?;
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

fn ids(entries: &[&str]) -> Result<Vec<String>, Error> {
    #[derive(Deserialize)]
    struct Entry {
        id: String,
    }
    let id = |entry: &&str| Some(parse::<Entry>(entry).ok()?.id).filter(|id| (1..=ID_BYTES_MAX).contains(&id.len()));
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
