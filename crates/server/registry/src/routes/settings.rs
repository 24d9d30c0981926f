//! Compatibility levels and modes. Without a subject in the path they are those of the context.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::call::{Answer, Call, Json, answer};
use crate::error::RegistryError;
use crate::record::{Mode, Settings};
use crate::state::{State, decide};
use crate::subject;

#[derive(Deserialize, Serialize)]
pub struct ModeBody {
    mode: Value,
}

/// What the settings are for: a subject, a context, or everything.
fn scope(call: &Call) -> Result<Option<String>, RegistryError> {
    let named = call.in_context(call.part("subject"))?;
    Ok(Some(named).filter(|named| !named.is_empty()))
}

/// Whether the client may see these settings.
fn check_read(call: &Call, scope: Option<&str>) -> Result<(), RegistryError> {
    match scope {
        Some(subject) if !subject::split(subject).1.is_empty() => call.check_read(subject),
        _ => Ok(()),
    }
}

async fn check_write(call: &Call, scope: Option<&str>) -> Result<(), RegistryError> {
    match scope {
        Some(subject) if !subject::split(subject).1.is_empty() => {
            call.check_manage(&*call.registry.log.read().await?, subject)
        }
        _ if call.permits.may_configure() => Ok(()),
        _ => Err(RegistryError::Forbidden {
            what: "change settings of the schema registry".to_owned(),
        }),
    }
}

/// Clients expect a level in all settings. If they have none of their own, it is the one that applies.
fn with_level(state: &State, scope: Option<&str>, mut settings: Settings) -> Settings {
    const LEVEL: &str = "compatibilityLevel";
    let level = settings.entry(LEVEL);
    level.or_insert_with(|| {
        let applies = state.settings(scope).remove(LEVEL);
        applies.unwrap_or_else(|| "BACKWARD".into())
    });
    settings
}

pub async fn get(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let scope = scope(&call)?;
    check_read(&call, scope.as_deref())?;
    let own = state.own_settings(scope.as_deref()).cloned();
    let settings = match (own, &scope) {
        _ if call.flag("defaultToGlobal") => state.settings(scope.as_deref()),
        (Some(own), _) => own,
        (None, None) => Settings::new(),
        (None, Some(subject)) => {
            let subject = subject.clone();
            return Err(RegistryError::NoSettings { subject });
        }
    };
    answer(with_level(&state, scope.as_deref(), settings))
}

pub async fn change(call: Call, Json(change): Json<Settings>) -> Answer {
    let scope = scope(&call)?;
    check_write(&call, scope.as_deref()).await?;
    let decide = move |state: &State, _: &_| decide::change_settings(state, scope.as_deref(), change.clone());
    answer(call.registry.change(decide).await?)
}

pub async fn delete(call: Call) -> Answer {
    let scope = scope(&call)?;
    check_write(&call, scope.as_deref()).await?;
    let decide = move |state: &State, _: &_| {
        let mut decision = decide::delete_settings(state, scope.as_deref())?;
        decision.reply = with_level(state, scope.as_deref(), decision.reply);
        Ok(decision)
    };
    answer(call.registry.change(decide).await?)
}

pub async fn mode(call: Call) -> Answer {
    let state = call.registry.log.read().await?;
    let scope = scope(&call)?;
    check_read(&call, scope.as_deref())?;
    answer_mode(match (state.own_mode(scope.as_deref()), scope) {
        (_, scope) if call.flag("defaultToGlobal") => state.mode(scope.as_deref()),
        (_, scope) if state.mode(scope.as_deref()) == Mode::ReadOnlyOverride => Mode::ReadOnlyOverride,
        (Some(own), _) => own,
        (None, None) => Mode::ReadWrite,
        (None, Some(subject)) => return Err(RegistryError::NoMode { subject }),
    })
}

pub async fn set_mode(call: Call, Json(body): Json<ModeBody>) -> Answer {
    let scope = scope(&call)?;
    check_write(&call, scope.as_deref()).await?;
    let name = body.mode.as_str().map(str::to_uppercase);
    let mode: Mode = serde_json::from_value(name.into()).map_err(|_| RegistryError::InvalidMode)?;
    // Imported schemas choose their ids, and the highest one would leave none for all other subjects.
    if mode.is_import() && !call.permits.may_configure() {
        return Err(RegistryError::Forbidden {
            what: "set the mode IMPORT, which requires permission to change settings of the schema registry".to_owned(),
        });
    }
    let force = call.flag("force");
    let decide = move |state: &State, _: &_| decide::set_mode(state, scope.as_deref(), mode, force);
    answer_mode(call.registry.change(decide).await?)
}

pub async fn delete_mode(call: Call) -> Answer {
    let scope = scope(&call)?;
    check_write(&call, scope.as_deref()).await?;
    let decide = move |state: &State, _: &_| decide::delete_mode(state, scope.as_deref());
    answer_mode(call.registry.change(decide).await?)
}

fn answer_mode(mode: Mode) -> Answer {
    answer(serde_json::json!({"mode": mode}))
}
