//! Derives the subject of a schema when the request does not name one.

use klamm_metadata::config::{RecordPart, SubjectStrategy};
use klamm_registry::Selector;
use klamm_serdes::Schema;

use crate::Call;
use crate::error::{BAD_SCHEMA, Error};

/// Without a `strategy`, the topic's own applies, so that the records pass its validation.
pub async fn derive(
    call: &Call,
    topic: &str,
    part: RecordPart,
    strategy: Option<SubjectStrategy>,
    selector: &Selector,
) -> Result<String, Error> {
    let of_topic = || {
        Some(
            call.caller
                .image()
                .validation_config(topic)?
                .parts()
                .find(|rule| rule.0 == part)?
                .1,
        )
    };
    let strategy = strategy.or_else(of_topic).unwrap_or_default();
    if let Some(subject) = strategy.subject(topic, part, None) {
        return Ok(subject);
    }
    let schema = match selector {
        Selector::Id(id) => Some(
            call.retrying(|| async { Ok(call.proxy.registry.schema(*id).await?) })
                .await?,
        ),
        Selector::Text(kind, text) => Some(
            Schema::parse_stored(*kind, text, &[])
                .map_err(|error| Error::new(BAD_SCHEMA, format!("Invalid schema: {error}")))?,
        ),
        Selector::Latest | Selector::Version(_) => None,
    };
    let name = schema.and_then(|schema| schema.record_name(&[]));
    strategy.subject(topic, part, name.as_deref()).ok_or_else(|| {
        Error::new(
            BAD_SCHEMA,
            format!(
                "{} needs a subject, or the text or id of a schema that has a name",
                strategy.name()
            ),
        )
    })
}
