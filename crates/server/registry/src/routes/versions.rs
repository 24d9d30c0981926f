//! The versions of a subject.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::call::{Answer, Call, answer, raw};
use crate::error::RegistryError;
use crate::state::decide;
use crate::state::{Filter, Found, State};

pub async fn list(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let subject = call.subject(&state)?;
    call.check_read(&subject)?;
    let (negative, filter) = (call.flag("deletedAsNegative"), call.filter());
    let known = if filter == Filter::Present {
        filter
    } else {
        Filter::WithDeleted
    };
    if !state.has_subject(&subject, known) {
        return Err(RegistryError::SubjectNotFound { subject });
    }
    let versions = state.versions(&subject, if negative { Filter::WithDeleted } else { filter });
    let number = |found: Found| {
        if negative && found.version.deleted {
            -found.number
        } else {
            found.number
        }
    };
    answer(call.page(versions.map(number)))
}

async fn find(call: &Call, filter: Filter) -> Result<(Arc<State>, Found), RegistryError> {
    let state = call.registry.log.read().await?;
    let subject = call.subject(&state)?;
    call.check_read(&subject)?;
    let found = state.find(&subject, call.version()?, filter)?;
    call.check_read(&found.subject)?;
    Ok((state, found))
}

pub async fn get(call: Call) -> Answer {
    let (state, found) = find(&call, call.filter()).await?;
    answer(call.describe(&state, &found).await?)
}

pub async fn text(call: Call) -> Answer {
    let (state, found) = find(&call, call.filter()).await?;
    raw(call.describe(&state, &found).await?.schema)
}

/// The ids of the schemas that refer to this version.
pub async fn referring(call: Call) -> Answer {
    let (state, found) = find(&call, Filter::WithDeleted).await?;
    let referring = state.referring_to(&found.subject, found.number, call.filter());
    let readable = referring.filter(|other| call.permits.may_read(&other.subject));
    let mut ids: Vec<u32> = readable.map(|other| other.version.id).collect();
    ids.sort_unstable();
    ids.dedup();
    answer(call.page(ids))
}

/// The newest version whose metadata have all these properties.
pub async fn with_metadata(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let subject = call.subject(&state)?;
    call.check_read(&subject)?;
    let wanted: BTreeSet<_> = call.all("key").zip(call.all("value")).collect();
    let has_all = |found: &Found| {
        let metadata = found.version.content.metadata.as_ref();
        metadata.is_some_and(|metadata| {
            let has = |(key, value): &(&str, &str)| metadata.properties.get(*key).is_some_and(|own| own == value);
            wanted.iter().all(has)
        })
    };
    let found = state.versions(&subject, call.filter()).rfind(has_all);
    match found {
        Some(found) => answer(call.describe(&state, &found).await?),
        None if state.has_subject(&subject, call.filter()) => Err(RegistryError::SchemaNotFound),
        None => Err(RegistryError::SubjectNotFound { subject }),
    }
}

pub async fn delete(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let (subject, which, permanent) = (call.subject(&state)?, call.version()?, call.flag("permanent"));
    call.check_manage(&state, &subject)?;
    let decide = move |state: &State, _: &_| decide::delete_version(state, &subject, which, permanent);
    answer(call.registry.change(decide).await?)
}
