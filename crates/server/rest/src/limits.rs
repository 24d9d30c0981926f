//! The limits of a request, derived from the node's memory for HTTP records.

use std::time::Duration;

/// Per v2 request, on a node with enough memory.
pub const RECORDS_MAX: usize = 10_000;
/// Per v3 batch. REST Proxy allows 10 by default.
pub const ENTRIES_MAX: usize = 100;
/// For a request's body, or for one record of a stream.
pub const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Between the records of a stream.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
pub const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);
pub const METADATA_TIMEOUT: Duration = Duration::from_secs(3);
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// For all records of a request. Validating a single record may take [`VALIDATION_TIMEOUT`].
pub const ENCODING_TIMEOUT: Duration = Duration::from_secs(30);
pub const VALIDATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The state and the response of a record or a header, and the size of a parsed JSON value.
const ITEM_BYTES: usize = 512;

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// For all requests in progress. The rest of the memory is for the one record that is being encoded.
    pub shared_bytes: usize,
    /// The part of `shared_bytes` that one caller may hold, so that a throttled caller leaves room for others.
    pub caller_bytes: usize,
    /// Applies to a body or a streamed record, and again to its encoded form.
    pub request_bytes: usize,
    /// The records and headers of a request.
    pub items: usize,
    /// The JSON values in a key or value that has a schema.
    pub values: usize,
}

impl Limits {
    pub fn within(memory_bytes: usize) -> Limits {
        Limits {
            shared_bytes: memory_bytes / 4 * 3,
            caller_bytes: memory_bytes / 8 * 3,
            request_bytes: (memory_bytes / 16).min(8 << 20),
            items: (memory_bytes / 16 / ITEM_BYTES).min(RECORDS_MAX),
            values: memory_bytes / 4 / ITEM_BYTES,
        }
    }
}

/// The bytes exist as text, as records, in a batch, and on their way to the broker.
pub fn cost(bytes: usize, items: usize) -> usize {
    4 * bytes + ITEM_BYTES * items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_request_fits_into_a_callers_share() {
        for limits in (20..=28).map(|power| Limits::within(1 << power)) {
            assert!(
                cost(limits.request_bytes, limits.items) <= limits.caller_bytes,
                "{limits:?}"
            );
        }
    }
}
