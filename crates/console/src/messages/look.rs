//! Looks at messages: decodes them with the schemas that they name, and tells whether they are searched for.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_client::{ConsumerRecord, Header};
use klamm_registry::Registry;
use klamm_serdes::prefix::{KEY_HEADER, SchemaId, VALUE_HEADER};

use super::expression::NoAnswer;
use super::filter::{Candidate, Filter};
use super::row::{Message, Output, text};
use super::value::{Format, Known, RenderedPayload, plain, schema_of, show};
use crate::refusal::Refusal;

/// Schemas are remembered for one request. More of them are looked up again.
const SCHEMAS_MAX: usize = 1000;
/// After a record that a filter needed longer for, other requests get their turn.
const SLOW_MIN: Duration = Duration::from_millis(1);

pub struct Looker {
    registry: Arc<Registry>,
    schemas: HashMap<SchemaId, Known>,
    key: Format,
    value: Format,
    filter: Option<Filter>,
    output: Output,
    /// Why the filter had no answer for a record, the first time that it had none.
    doubt: Option<String>,
    has_told_doubt: bool,
}

impl Looker {
    pub fn new(registry: Arc<Registry>, key: Format, value: Format, filter: Option<Filter>, output: Output) -> Looker {
        Looker {
            registry,
            schemas: HashMap::new(),
            key,
            value,
            filter,
            output,
            doubt: None,
            has_told_doubt: false,
        }
    }

    /// Whether all messages are searched for.
    pub fn takes_all(&self) -> bool {
        self.filter.is_none()
    }

    pub fn output(&self) -> Output {
        self.output
    }

    /// What to write for a message; `None` if it is not searched for.
    pub async fn look(&mut self, record: &ConsumerRecord) -> Result<Option<Vec<u8>>, Refusal> {
        // A filter needs the whole texts.
        let max = match self.filter {
            Some(_) => usize::MAX,
            None => self.output.text_max(),
        };
        let headers = &record.headers;
        let key = self
            .show(record.key.as_deref(), headers, KEY_HEADER, self.key, max)
            .await;
        let value = self
            .show(record.value.as_deref(), headers, VALUE_HEADER, self.value, max)
            .await;
        let header = |header: &Header| {
            let value = header.value.as_deref();
            (header.key_text().into_owned(), value.map(|value| plain(value, max)))
        };
        let headers: Vec<(String, Option<RenderedPayload>)> = headers.iter().map(header).collect();
        let candidate = Candidate {
            partition: record.partition.0,
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            key: text(&key),
            value: text(&value),
            headers: &headers,
        };
        if !self.fits(&candidate).await? {
            return Ok(None);
        }
        Ok(Some(self.output.message(&Message {
            record,
            key,
            value,
            headers,
        })))
    }

    async fn fits(&mut self, candidate: &Candidate<'_>) -> Result<bool, Refusal> {
        let Some(filter) = &self.filter else {
            return Ok(true);
        };
        let began = Instant::now();
        let answer = filter.fits(candidate);
        if began.elapsed() >= SLOW_MIN {
            tokio::task::yield_now().await;
        }
        match answer {
            Ok(fits) => Ok(fits),
            Err(NoAnswer::Error(reason)) => {
                self.doubt.get_or_insert(reason);
                Ok(false)
            }
            Err(NoAnswer::TooSlow) => Err(Refusal::bad(format!(
                "The expression needs more than a second for the record at offset {} of partition {}",
                candidate.offset, candidate.partition
            ))),
        }
    }

    /// Tells, once, that the filter had no answer for some records.
    pub fn take_doubt(&mut self) -> Option<String> {
        let reason = self.doubt.as_ref().filter(|_| !self.has_told_doubt)?;
        self.has_told_doubt = true;
        Some(format!(
            "Some records are left out, because the expression fails for them. {reason}."
        ))
    }

    /// Shows a key or a value.
    pub async fn show(
        &mut self,
        payload: Option<&[u8]>,
        headers: &[Header],
        header: &str,
        format: Format,
        max: usize,
    ) -> Option<RenderedPayload> {
        let payload = payload?;
        let named = match format {
            Format::Auto | Format::Schema(_) => schema_of(payload, headers, header),
            _ => None,
        };
        let Some(named) = named else {
            return Some(show(payload, format, None, max));
        };
        let known = self.schema(named.id).await;
        Some(show(payload, format, Some((&named, known)), max))
    }

    async fn schema(&mut self, id: SchemaId) -> &Known {
        if !self.schemas.contains_key(&id) {
            let found = match id {
                SchemaId::Id(id) => self.registry.schema(id).await,
                SchemaId::Guid(guid) => self.registry.schema_by_guid(guid).await,
            };
            if self.schemas.len() >= SCHEMAS_MAX {
                self.schemas.clear();
            }
            self.schemas.insert(id, found.map_err(|error| error.to_string()));
        }
        &self.schemas[&id]
    }
}
