//! Looks at messages: decodes them with the schemas that they name, and tells whether they are searched for.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_client::{ConsumerRecord, Header};
use klamm_registry::Registry;
use klamm_serdes::prefix::{KEY_HEADER, SchemaId, VALUE_HEADER};

use super::csv::Columns;
use super::expression::NoAnswer;
use super::filter::{Candidate, Filter};
use super::row::{Message, Output, text};
use super::value::{Format, Known, RenderedPayload, plain, schema_of, show};
use crate::refusal::Refusal;

/// Schemas are remembered for one request. More of them are looked up again.
const SCHEMAS_MAX: usize = 1000;
/// Yield to other requests after a record that took this long to decode, filter and format.
const SLOW_MIN: Duration = Duration::from_millis(1);

pub struct Looker {
    registry: Arc<Registry>,
    schemas: HashMap<SchemaId, Known>,
    key: Format,
    value: Format,
    filter: Option<Filter>,
    output: Output,
    columns: Columns,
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
            columns: Columns::default(),
            doubt: None,
            has_told_doubt: false,
        }
    }

    /// Adds columns to a CSV export.
    pub fn with_columns(self, columns: Columns) -> Looker {
        Looker { columns, ..self }
    }

    /// The bytes before the first row.
    pub fn head(&self) -> Vec<u8> {
        self.columns
            .append(self.output.head().into(), |column| Some(column.name.clone()))
    }

    /// The row that reports a problem.
    pub fn problem(&self, problem: &str) -> Vec<u8> {
        self.columns.append(self.output.problem(problem), |_| None)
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
        let began = Instant::now();
        let row = self.render(record).await;
        if began.elapsed() >= SLOW_MIN {
            tokio::task::yield_now().await;
        }
        row
    }

    async fn render(&mut self, record: &ConsumerRecord) -> Result<Option<Vec<u8>>, Refusal> {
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
        if !self.fits(&candidate)? {
            return Ok(None);
        }
        let message = Message {
            record,
            key,
            value,
            headers,
        };
        let row = self.output.message(&message);
        Ok(Some(self.columns.append(row, |column| column.field_of(&message))))
    }

    fn fits(&mut self, candidate: &Candidate<'_>) -> Result<bool, Refusal> {
        let Some(filter) = &self.filter else {
            return Ok(true);
        };
        match filter.fits(candidate) {
            Ok(fits) => Ok(fits),
            Err(NoAnswer::Error(reason)) => {
                self.doubt.get_or_insert(reason);
                Ok(false)
            }
            Err(NoAnswer::TooSlow) => Err(Refusal::bad(format!(
                "The expression took more than a second on the record at offset {} of partition {}",
                candidate.offset, candidate.partition
            ))),
        }
    }

    /// Tells, once, that the filter had no answer for some records.
    pub fn take_doubt(&mut self) -> Option<String> {
        let reason = self.doubt.as_ref().filter(|_| !self.has_told_doubt)?;
        self.has_told_doubt = true;
        Some(format!(
            "Some records were skipped because the expression failed on them. {reason}."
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

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use klamm_client::{LeaderEpoch, Offset, PartitionId, Timestamp, TimestampType};
    use klamm_serdes::{Schema, SchemaType, prefix};

    use super::*;

    #[tokio::test]
    async fn slow_decoding_yields_without_a_filter() {
        let schema = Schema::parse(SchemaType::Avro, r#"{"type": "array", "items": "int"}"#, &[]).unwrap();
        // One block of 2^20 zeros, and the end of the array.
        let payload = [vec![0x80, 0x80, 0x80, 0x01], vec![0; (1 << 20) + 1]].concat();
        let record = ConsumerRecord {
            topic: "orders".into(),
            partition: PartitionId(0),
            offset: Offset(0),
            timestamp: Timestamp(0),
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: Some(prefix::write(1, &payload).into()),
            headers: Vec::new(),
            leader_epoch: LeaderEpoch(0),
        };
        let output = Output::Page { dead_letters: false };
        let mut looker = Looker::new(Registry::new(|| None), Format::Auto, Format::Auto, None, output);
        looker.schemas.insert(SchemaId::Id(1), Ok(schema));
        let mut looking = Box::pin(looker.look(&record));
        assert!((&mut looking).now_or_never().is_none());
        let row = String::from_utf8(looking.await.unwrap().unwrap()).unwrap();
        assert!(row.contains(r#""format":"avro""#), "{row}");
    }
}
