//! What validation found in a batch.

/// Why a record is invalid, or has no verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    MissingId,
    BadHeader,
    /// An unknown id is not told apart from another subject's id, which the producer may not be allowed to see.
    UnregisteredId,
    Payload,
    /// The payload or its schema exceeds a limit of the validator.
    Limit,
    /// The registry was unavailable, or validation timed out.
    Unchecked,
}

impl Cause {
    /// The label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Cause::MissingId => "missing_id",
            Cause::BadHeader => "bad_header",
            Cause::UnregisteredId => "unregistered_id",
            Cause::Payload => "payload",
            Cause::Limit => "limit",
            Cause::Unchecked => "unchecked",
        }
    }

    /// The message for a record without details.
    pub fn message(self) -> &'static str {
        match self {
            Cause::MissingId => "the record has no schema id",
            Cause::BadHeader => "the record has an invalid schema id header",
            Cause::UnregisteredId => "the schema id is not registered under the expected subject",
            Cause::Payload => "the payload does not match its schema",
            Cause::Limit => "the payload or its schema cannot be validated",
            Cause::Unchecked => "the record was not validated",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The record's position in its batch.
    pub index: i32,
    pub cause: Cause,
    /// Names the part and the field. Only the first violations of a batch have details.
    pub detail: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Empty if the batch is valid.
    pub violations: Vec<Violation>,
    /// Includes the records for which the list has no room.
    pub counts: std::collections::BTreeMap<Cause, u64>,
}

impl Verdict {
    /// Describes the first violation, for clients that show only one message per batch.
    pub fn summary(&self) -> Option<String> {
        let first = self.violations.first()?;
        let detail = first.detail.as_deref().unwrap_or(first.cause.message());
        let others = match self.counts.values().sum::<u64>() - 1 {
            0 => String::new(),
            others => format!(" and {others} more"),
        };
        Some(format!(
            "schema validation failed for record {} of the batch{others}: {detail}",
            first.index
        ))
    }
}

/// Cuts the middle out of a long message, because a field's path comes first and the cause last.
pub fn shortened(mut text: String) -> String {
    const KEPT_BYTES: usize = 200;
    if text.len() > 2 * KEPT_BYTES {
        let middle = text.floor_char_boundary(KEPT_BYTES)..text.ceil_char_boundary(text.len() - KEPT_BYTES);
        text.replace_range(middle, "…");
        text.shrink_to_fit();
    }
    text
}
