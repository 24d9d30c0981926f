//! The limits of a request, derived from the node's memory for HTTP records.

use std::time::Duration;

use klamm_client::ProducerRecord;

/// Per v3 batch. REST Proxy allows 10 by default.
pub const ENTRIES_MAX: usize = 100;
/// For a request's body, or for one record of a stream.
pub const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Between the records of a stream.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// For one attempt.
pub const METADATA_TIMEOUT: Duration = Duration::from_secs(3);
/// For all records of a v2 request. Validating a single record may take [`VALIDATION_TIMEOUT`].
pub const ENCODING_TIMEOUT: Duration = Duration::from_secs(30);
pub const VALIDATION_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection buffers about this much without a reservation. The limit on connections bounds the sum.
pub const UNRESERVED_BYTES: usize = 16 << 10;

/// The state and the response of a record or a header, and the size of a parsed JSON value.
const ITEM_BYTES: usize = 512;
/// The length of `{},`.
const ITEM_TEXT_BYTES_MIN: usize = 3;
/// The result of a v2 record, until the response is sent.
const OUTCOME_BYTES: usize = 16;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// For all requests in progress. The rest of the memory is for the one record that is being encoded.
    pub shared_bytes: usize,
    /// The part of `shared_bytes` that one caller may hold, so that a throttled caller leaves room for others.
    pub caller_bytes: usize,
    /// Applies to a v2 body, and again to its encoded form.
    pub request_bytes: usize,
    /// The records of a v2 request.
    pub records: usize,
    /// The memory of a request's unacknowledged records. A larger record is sent alone.
    pub window_bytes: usize,
    /// Applies to a record or a v3 batch, and again to its encoded form.
    pub record_bytes: usize,
    /// The records and headers of a v3 batch, or of one streamed record.
    pub items: usize,
    /// The JSON values in a key or value that has a schema.
    pub values: usize,
}

impl Limits {
    pub fn within(memory_bytes: usize) -> Limits {
        // A budget counts whole kibibytes, and the largest reservation must fit exactly.
        let memory_bytes = memory_bytes >> 20 << 20;
        Limits {
            shared_bytes: memory_bytes / 4 * 3,
            caller_bytes: memory_bytes / 2,
            request_bytes: (memory_bytes / 10 * 3).min(16 << 20),
            records: (memory_bytes / 10 / OUTCOME_BYTES).min(1 << 18),
            window_bytes: (memory_bytes / 10).min(8 << 20),
            record_bytes: (memory_bytes / 16).min(8 << 20),
            items: (memory_bytes / 16 / ITEM_BYTES).min(10_000),
            values: memory_bytes / 4 / ITEM_BYTES,
        }
    }

    /// The memory of a v2 request: its text, its results, and a window of encoded records.
    pub fn v2_cost(&self, text_bytes: usize, records: Size, largest_bytes: usize) -> usize {
        let window = self.window_bytes.max(Size::of_one(largest_bytes).cost());
        text_bytes + OUTCOME_BYTES * records.items + records.cost().min(window)
    }

    /// The most that a v2 text can need, unless a schema's defaults enlarge its records.
    pub fn v2_cost_max(&self, text_bytes: usize) -> usize {
        let records = Size::within(text_bytes, self.records);
        self.v2_cost(text_bytes, records, text_bytes.min(self.record_bytes))
            .min(self.caller_bytes)
    }

    /// The same for a v3 record or batch.
    pub fn v3_cost_max(&self, text_bytes: usize) -> usize {
        text_bytes + Size::within(text_bytes, self.items).cost()
    }
}

/// The size of some encoded records.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    pub bytes: usize,
    /// Records and headers.
    pub items: usize,
}

impl Size {
    pub fn of(record: &ProducerRecord) -> Size {
        let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len());
        let headers = record
            .headers
            .iter()
            .map(|header| header.key.len() + length(&header.value));
        Size {
            bytes: length(&record.key) + length(&record.value) + headers.sum::<usize>(),
            items: 1 + record.headers.len(),
        }
    }

    pub fn of_one(bytes: usize) -> Size {
        Size { bytes, items: 1 }
    }

    fn within(text_bytes: usize, items_max: usize) -> Size {
        Size {
            bytes: text_bytes,
            items: text_bytes.div_ceil(ITEM_TEXT_BYTES_MIN).min(items_max),
        }
    }

    /// The bytes exist as records, in a batch, and on their way to the broker.
    pub fn cost(self) -> usize {
        3 * self.bytes + ITEM_BYTES * self.items
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_requests_fit_into_a_callers_share() {
        for limits in (1..=256).map(|mebibytes| Limits::within(mebibytes << 20)) {
            let many = Size::within(limits.request_bytes, limits.records);
            let large = Size::within(limits.request_bytes, 100);
            for cost in [
                limits.v2_cost(limits.request_bytes, many, 1000),
                limits.v2_cost(limits.request_bytes, large, limits.record_bytes),
                limits.v3_cost_max(limits.record_bytes),
            ] {
                assert!(cost <= limits.caller_bytes, "{limits:?}");
            }
        }
    }
}
