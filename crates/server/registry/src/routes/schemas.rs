//! Schemas by their ids, and what else clients ask of the registry as a whole.

use std::sync::Arc;

use axum::BoxError;
use axum::body::Body;
use futures_util::{StreamExt, stream};
use serde_json::json;
use tokio::sync::Semaphore;

use super::call::{Answer, Call, VersionResponse, answer, raw};
use crate::content::Guid;
use crate::error::RegistryError;
use crate::state::{Found, State};
use crate::subject;

/// A longer list of schemas is streamed, so that no request copies the whole registry.
const LIST_BYTES_MAX: usize = 1 << 20;
/// Each streamed list keeps a snapshot of the state until its client has read the list.
static STREAMS: Semaphore = Semaphore::const_new(16);

pub async fn types(_: Call) -> Answer {
    answer(["JSON", "PROTOBUF", "AVRO"])
}

pub async fn list(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let prefix = match call.parameter("subjectPrefix").unwrap_or_default() {
        prefix if prefix.starts_with(":*:") => prefix.to_owned(),
        prefix => call.in_context(prefix)?,
    };
    let (filter, latest) = (call.filter(), call.flag("latestOnly"));
    let subjects = state
        .subjects(&prefix, filter)
        .filter(|subject| call.permits.may_read(subject));
    let versions = subjects.flat_map(|subject| {
        let skipped = if latest {
            state.versions(subject, filter).count().saturating_sub(1)
        } else {
            0
        };
        state.versions(subject, filter).skip(skipped)
    });
    let versions = call.page(versions);
    let mut sizes = versions
        .iter()
        .map(|found| found.subject.len() + found.version.content.size());
    if sizes.try_fold(LIST_BYTES_MAX, usize::checked_sub).is_none() {
        return stream_list(call, state, versions);
    }
    let mut all = Vec::new();
    for found in versions {
        all.push(call.describe(&state, &found).await?);
    }
    answer(all)
}

/// Encodes each version only when the client is ready for it. `versions` must not be empty.
fn stream_list(call: Call, state: Arc<State>, versions: Vec<Found>) -> Answer {
    let permit = STREAMS.try_acquire().map_err(|_| RegistryError::Unavailable {
        reason: "too many long lists are being sent; try again, or use offset and limit".to_owned(),
    })?;
    let shared = Arc::new((call, state, permit));
    let items = stream::iter(versions).enumerate().then(move |(index, found)| {
        let shared = Arc::clone(&shared);
        async move {
            let (call, state, _) = &*shared;
            let version = call.describe(state, &found).await?;
            let mut chunk = vec![if index == 0 { b'[' } else { b',' }];
            serde_json::to_writer(&mut chunk, &version)?;
            Ok::<_, BoxError>(chunk)
        }
    });
    raw(Body::from_stream(items.chain(stream::iter([Ok(vec![b']'])]))))
}

/// The versions in this state with the id in the path that the client may read.
fn readable(call: &Call, state: &State) -> Result<Vec<Found>, RegistryError> {
    let id = call.part("id").parse().map_err(|_| RegistryError::SchemaNotFound)?;
    let named = call.in_context(call.parameter("subject").unwrap_or_default())?;
    let all = state.with_id(id, Some(&state.aliased(&named)));
    let refusal = all.first().map(|found| call.check_read(&found.subject));
    let readable: Vec<Found> = all
        .into_iter()
        .filter(|found| call.permits.may_read(&found.subject))
        .collect();
    match (readable.is_empty(), refusal) {
        (true, Some(Err(refusal))) => Err(refusal),
        _ => Ok(readable),
    }
}

/// The same in the present state. The schema is known by its id for ever, so a node that can't read the topic now answers
/// with what it knows.
async fn users(call: &Call) -> Result<(Arc<State>, Vec<Found>), RegistryError> {
    let (state, failure) = match call.registry.log.read().await {
        Ok(state) => (
            state,
            RegistryError::IdNotFound {
                id: call.part("id").to_owned(),
            },
        ),
        Err(error) => (call.registry.log.known(), error),
    };
    match readable(call, &state)? {
        found if found.is_empty() => Err(failure),
        found => Ok((state, found)),
    }
}

/// What earlier requests have read, if that answers this one: ids never change their meaning. Deleted versions may be gone
/// for good by now, and a subject that the client names may have got the schema since.
fn known(call: &Call) -> Option<(Arc<State>, Vec<Found>)> {
    let state = call.registry.log.known();
    let found = readable(call, &state).ok()?;
    let first = found.first().filter(|first| !first.version.deleted)?;
    let named = state.aliased(&call.in_context(call.parameter("subject").unwrap_or_default()).ok()?);
    let is_named = subject::split(&named).1.is_empty() || *first.subject == *named;
    (is_named && !call.flag("fetchMaxId")).then_some((state, found))
}

async fn first(call: &Call) -> Result<VersionResponse, RegistryError> {
    let (state, found) = match known(call) {
        Some(known) => known,
        None => users(call).await?,
    };
    let found = found.first().ok_or(RegistryError::SchemaNotFound)?;
    let mut response = call.describe(&state, found).await?;
    response.id = None;
    if call.flag("fetchMaxId") {
        response.max_id = Some(state.highest_id(subject::split(&found.subject).0));
    }
    Ok(response)
}

pub async fn by_id(call: Call) -> Answer {
    let mut response = first(&call).await?;
    if call.parameter("subject").is_none() {
        (response.subject, response.version) = (None, None);
    }
    answer(response)
}

pub async fn text(call: Call) -> Answer {
    raw(first(&call).await?.schema)
}

pub async fn subjects(call: Call) -> Answer {
    let (_, found) = users(&call).await?;
    let filter = call.filter();
    let mut subjects: Vec<_> = found
        .into_iter()
        .filter(|found| filter.admits(&found.version))
        .map(|found| found.subject.to_string())
        .collect();
    subjects.dedup();
    answer(call.page(subjects))
}

pub async fn versions(call: Call) -> Answer {
    let (_, found) = users(&call).await?;
    let filter = call.filter();
    let found = found.into_iter().filter(|found| filter.admits(&found.version));
    answer(call.page(found.map(|found| json!({"subject": &*found.subject, "version": found.number}))))
}

pub async fn by_guid(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let guid = Guid::parse(call.part("guid")).ok_or(RegistryError::SchemaNotFound)?;
    let mut users = state.ids_of(guid).flat_map(|(context, id)| state.users(context, id));
    let found = users.find(|found| call.permits.may_read(&found.subject));
    let mut response = call
        .describe(&state, &found.ok_or(RegistryError::SchemaNotFound)?)
        .await?;
    (response.subject, response.version, response.id) = (None, None, None);
    answer(response)
}

pub async fn ids(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let guid = Guid::parse(call.part("guid")).ok_or(RegistryError::SchemaNotFound)?;
    let readable = |(context, id): &(&str, u32)| {
        let mut users = state.users(context, *id);
        users.any(|found| call.permits.may_read(&found.subject))
    };
    let ids = state.ids_of(guid).filter(readable);
    answer(
        ids.map(|(context, id)| json!({"context": context, "id": id}))
            .collect::<Vec<_>>(),
    )
}

/// Serialisers ask which subject belongs to a topic, and take the usual name if there is no answer.
pub async fn associations(_: Call) -> Answer {
    answer([(); 0])
}

pub async fn cluster(call: Call) -> Answer {
    let described = call.registry.log.client()?.admin().describe_cluster().await;
    let described = described.map_err(|error| RegistryError::Unavailable {
        reason: error.to_string(),
    })?;
    let clusters = json!({"kafka-cluster": described.cluster_id, "schema-registry-cluster": "schema-registry"});
    answer(json!({"id": "", "scope": {"path": [], "clusters": clusters}}))
}

pub async fn program(_: Call) -> Answer {
    answer(json!({"version": env!("CARGO_PKG_VERSION"), "commitId": ""}))
}
