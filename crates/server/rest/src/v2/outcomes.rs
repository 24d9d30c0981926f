//! The results of a v2 request. The response can be larger than the request, and is therefore streamed.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use futures_util::stream;
use klamm_client::Delivery;

use crate::error::{Error, NOT_AUTHORIZED, RETRIABLE};
use crate::memory::Reservation;
use crate::{Settings, media};

/// Further errors keep only their codes.
const MESSAGES_MAX: usize = 256;
const CHUNK_RECORDS: usize = 100;
/// Fluent Bit reads 4 KiB of a response, including its headers. After a longer one, it repeats the request.
const BRIEF_BYTES_MAX: usize = 3 << 10;
const START: &str = r#"{"offsets":["#;
/// The texts around a stored record's partition and offset.
const STORED: [&str; 3] = [
    r#"{"partition":"#,
    r#","offset":"#,
    r#","error_code":null,"error":null}"#,
];

pub struct Outcomes {
    records: Vec<Outcome>,
    /// The distinct errors, each with its JSON.
    errors: Vec<(Error, String)>,
    end: String,
}

#[derive(Clone, Copy)]
enum Outcome {
    Stored { partition: i32, offset: i64 },
    Failed { error_index: usize },
}

impl Outcomes {
    /// `schema_ids` are those of the keys and of the values.
    pub fn new(count: usize, schema_ids: [Option<u32>; 2]) -> Outcomes {
        let [key, value] = schema_ids.map(serde_json::Value::from);
        Outcomes {
            records: Vec::with_capacity(count),
            errors: Vec::new(),
            end: format!(r#"],"key_schema_id":{key},"value_schema_id":{value}}}"#),
        }
    }

    pub fn push(&mut self, result: Result<Delivery, Error>) {
        let outcome = match result {
            Ok(delivery) => Outcome::Stored {
                partition: delivery.partition.0,
                offset: delivery.offset.0,
            },
            Err(error) => Outcome::Failed {
                error_index: self.intern(error),
            },
        };
        self.records.push(outcome);
    }

    fn intern(&mut self, mut error: Error) -> usize {
        if self.errors.len() >= MESSAGES_MAX {
            error.message = "the message is omitted, because the request has too many different errors".to_owned();
        }
        let known = self.errors.iter().rposition(|(known, _)| *known == error);
        known.unwrap_or_else(|| {
            let message = serde_json::Value::from(&*error.message);
            let json = format!(
                r#"{{"partition":null,"offset":null,"error_code":{},"error":{message}}}"#,
                error.code
            );
            self.errors.push((error, json));
            self.errors.len() - 1
        })
    }

    /// The memory stays reserved until the client has read the response.
    pub fn respond(self, settings: Settings, must_be_brief: bool, mut memory: Reservation) -> Response {
        let status = self.status(settings);
        if must_be_brief && self.length() > BRIEF_BYTES_MAX {
            return media::with_status(status, self.summary());
        }
        let length = [(CONTENT_LENGTH, self.length())];
        let error_bytes: usize = self.errors.iter().map(|(_, json)| 2 * json.len()).sum();
        memory.shrink_to(size_of_val(&self.records[..]) + error_bytes);
        let chunks = (0..self.records.len()).step_by(CHUNK_RECORDS).map(move |start| {
            let _held = &memory;
            Ok::<_, Infallible>(self.chunk(start))
        });
        media::with_status(status, (length, Body::from_stream(stream::iter(chunks))))
    }

    /// Some clients read only the status. REST Proxy answers 200 even if every record failed, and those clients lose the
    /// records. A final error beside stored records always gets 200, because each retry would repeat those records.
    fn status(&self, settings: Settings) -> StatusCode {
        let has = |code| self.errors.iter().any(|(error, _)| error.code == code);
        let has_stored = self.stored_count() > 0;
        if has(NOT_AUTHORIZED) {
            StatusCode::FORBIDDEN
        } else if has(RETRIABLE) && (settings.fails_partial_success || !has_stored) {
            StatusCode::SERVICE_UNAVAILABLE
        } else if settings.fails_partial_success && !has_stored {
            StatusCode::UNPROCESSABLE_ENTITY
        } else {
            StatusCode::OK
        }
    }

    /// Counts the results instead of listing them.
    fn summary(&self) -> String {
        let stored = self.stored_count();
        let first_error = self.errors.first().map(|(error, _)| {
            // An escaped character takes up to six bytes.
            error.message.chars().take(BRIEF_BYTES_MAX / 8).collect::<String>()
        });
        serde_json::json!({"stored": stored, "failed": self.records.len() - stored, "first_error": first_error})
            .to_string()
    }

    fn stored_count(&self) -> usize {
        let is_stored = |outcome: &&Outcome| matches!(outcome, Outcome::Stored { .. });
        self.records.iter().filter(is_stored).count()
    }

    fn length(&self) -> usize {
        let width = |number: i64| usize::from(number < 0) + number.unsigned_abs().max(1).ilog10() as usize + 1;
        let fixed: usize = STORED.iter().map(|text| text.len()).sum();
        let records = self.records.iter().map(|outcome| match *outcome {
            Outcome::Stored { partition, offset } => fixed + width(partition.into()) + width(offset),
            Outcome::Failed { error_index } => self.errors[error_index].1.len(),
        });
        let commas = self.records.len() - 1;
        START.len() + records.sum::<usize>() + commas + self.end.len()
    }

    fn chunk(&self, start: usize) -> String {
        let end = self.records.len().min(start + CHUNK_RECORDS);
        let mut text = String::new();
        for index in start..end {
            text += if index == 0 { START } else { "," };
            match self.records[index] {
                Outcome::Stored { partition, offset } => {
                    text.extend([
                        STORED[0],
                        &partition.to_string(),
                        STORED[1],
                        &offset.to_string(),
                        STORED[2],
                    ]);
                }
                Outcome::Failed { error_index } => text += &self.errors[error_index].1,
            }
        }
        if end == self.records.len() {
            text += &self.end;
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::FINAL;

    /// The code 0 stands for a stored record.
    fn outcomes(codes: &[u32]) -> Outcomes {
        let mut outcomes = Outcomes::new(codes.len(), [None, Some(7)]);
        for (offset, &code) in (-1..).zip(codes) {
            match code {
                0 => outcomes.records.push(Outcome::Stored { partition: 10, offset }),
                _ => outcomes.push(Err(Error::new(code, format!("\"ä\" {offset}")))),
            }
        }
        outcomes
    }

    #[test]
    fn the_status_depends_on_the_setting() {
        for (codes, expected) in [
            ([0, 0], [200, 200]),
            ([0, RETRIABLE], [200, 503]),
            ([0, FINAL], [200, 200]),
            ([FINAL, RETRIABLE], [503, 503]),
            ([FINAL, FINAL], [200, 422]),
            ([0, NOT_AUTHORIZED], [403, 403]),
        ] {
            let timeout = std::time::Duration::ZERO;
            let status = |fails_partial_success| {
                outcomes(&codes).status(Settings {
                    timeout,
                    fails_partial_success,
                })
            };
            assert_eq!([false, true].map(status), expected, "{codes:?}");
        }
    }

    #[test]
    fn a_long_response_has_its_announced_length_and_every_code() {
        let codes = [0, FINAL, RETRIABLE].repeat(400);
        let outcomes = outcomes(&codes);
        let text: String = (0..codes.len())
            .step_by(CHUNK_RECORDS)
            .map(|start| outcomes.chunk(start))
            .collect();
        assert_eq!(text.len(), outcomes.length());
        assert_eq!(outcomes.errors.len(), MESSAGES_MAX + 2);
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        let code = |index: usize| json["offsets"][index]["error_code"].as_u64().unwrap_or(0) as u32;
        assert_eq!(Vec::from_iter((0..codes.len()).map(code)), codes);
    }
}
