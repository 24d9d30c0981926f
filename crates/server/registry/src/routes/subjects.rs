//! Subjects and contexts: list, register, look up, test, delete.

use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde_json::json;

use super::call::{Answer, Call, Json, answer};
use crate::error::RegistryError;
use crate::state::decide::{self, Wanted};
use crate::state::{Filter, State};
use crate::subject;

pub async fn list(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let prefix = match call.parameter("subjectPrefix") {
        Some(prefix) if prefix.starts_with(":*:") => prefix.to_owned(),
        Some(prefix) => call.in_context(prefix)?,
        None if call.part("context").is_empty() => ":*:".to_owned(),
        None => call.in_context("")?,
    };
    let subjects = state.subjects(&prefix, call.filter());
    answer(
        call.page(
            subjects
                .filter(|subject| call.permits.may_read(subject))
                .map(|subject| &**subject),
        ),
    )
}

pub async fn register(call: Call, Json(wanted): Json<Wanted>) -> Answer {
    let state = call.registry.log.read().await?;
    let subject = call.subject(&state)?;
    call.check_write(&subject)?;
    // An import skips the compatibility check, and can overwrite a version.
    if wanted.id >= Some(0) && state.mode(Some(&subject)).is_import() {
        call.check_manage(&state, &subject)?;
    }
    let wanted = complete(&call, &subject, wanted)?;
    let sent = wanted.schema.clone().filter(|schema| !schema.trim().is_empty());
    let decide = move |state: &State, schemas: &_| decide::register(state, schemas, &subject, &wanted);
    let found = call.registry.change(decide).await?;
    let warnings = call.registry.warnings(&state, &found).await;
    if call.needs_short_answer(&found) {
        return answer(json!({"id": found.version.id}));
    }
    // References are read from a state that has them all, and this one may be older than the new version.
    let mut response = call.describe(&call.registry.log.known(), &found).await?;
    response.subject = None;
    response.warnings = warnings;
    // Python programs remember the answer as the schema of this id. One that sends descriptors can't read other text.
    if let Some(sent) = sent {
        response.schema = sent;
    }
    answer(response)
}

pub async fn lookup(call: Call, Json(wanted): Json<Wanted>) -> Answer {
    let state = call.registry.log.read().await?;
    let subject = call.subject(&state)?;
    call.check_read(&subject)?;
    let wanted = complete(&call, &subject, wanted)?;
    let (searched, filter) = (state.clone(), call.filter());
    let look = move |schemas: &_| decide::lookup(&searched, schemas, &subject, &wanted, filter);
    let found = call.registry.compute(look).await?;
    call.check_read(&found.subject)?;
    answer(call.describe(&state, &found).await?)
}

/// Whether a schema is compatible with one version, or with as many as the level demands.
pub async fn test(call: Call, Json(wanted): Json<Wanted>) -> Answer {
    let state = call.registry.log.read().await?;
    let subject = call.subject(&state)?;
    call.check_read(&subject)?;
    let wanted = complete(&call, &subject, wanted)?;
    let against = match call.part("version") {
        "" => None,
        _ => Some(call.version()?),
    };
    let compare = move |schemas: &_| decide::test(&state, schemas, &subject, &wanted, against);
    let reasons = match call.registry.compute(compare).await {
        // Whoever wants reasons gets this one as well.
        Err(error @ RegistryError::InvalidSchema { .. }) if call.flag("verbose") => vec![error.to_string()],
        compared => compared?,
    };
    answer(if call.flag("verbose") {
        json!({"is_compatible": reasons.is_empty(), "messages": reasons})
    } else {
        json!({"is_compatible": reasons.is_empty()})
    })
}

/// Takes `normalize` from the query. A schema can only refer to those that its author may read: errors could quote them.
fn complete(call: &Call, subject: &str, mut wanted: Wanted) -> Result<Wanted, RegistryError> {
    wanted.normalize = call.flag("normalize");
    for reference in wanted.references.iter().flatten() {
        call.check_read(&subject::beside(subject, &reference.subject))?;
    }
    Ok(wanted)
}

pub async fn delete(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let (subject, permanent) = (call.subject(&state)?, call.flag("permanent"));
    call.check_manage(&state, &subject)?;
    let decide = move |state: &State, _: &_| decide::delete_subject(state, &subject, permanent);
    answer(call.registry.change(decide).await?)
}

pub async fn contexts(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let prefix = call.parameter("contextPrefix").unwrap_or_default();
    let readable = |context: &str| {
        let subjects = state.subjects(&subject::join(context, ""), Filter::WithDeleted);
        context == subject::DEFAULT_CONTEXT || subjects.into_iter().any(|subject| call.permits.may_read(subject))
    };
    answer(
        call.page(
            state
                .contexts()
                .filter(|context| context.starts_with(prefix) && readable(context)),
        ),
    )
}

pub async fn delete_context(call: Call) -> Answer {
    if !call.permits.may_configure() {
        return Err(RegistryError::Forbidden {
            what: "delete contexts".to_owned(),
        });
    }
    let context = call.context()?;
    let decide = move |state: &State, _: &_| decide::delete_context(state, &context);
    call.registry.change(decide).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
