//! The metrics of producing over HTTP.

use klamm_broker::metrics::{Counter, Family, Value};

klamm_broker::definitions! {
    "klamm_http_produce_";
    /// Records that arrived over HTTP and were acknowledged.
    WRITTEN = "written": Counter, "records", [];
    /// Records that were encoded but not acknowledged.
    FAILED = "failed": Counter, "records", [];
    /// Requests and streamed records that were refused because the memory for HTTP records was in use.
    OVERLOADED = "overloaded": Counter, "requests", [];
}

#[derive(Default)]
pub struct Metrics {
    pub(crate) written: Counter,
    pub(crate) failed: Counter,
    pub(crate) overloaded: Counter,
}

impl Metrics {
    pub fn families(&self) -> [Family; 3] {
        let counters = [
            (&WRITTEN, &self.written),
            (&FAILED, &self.failed),
            (&OVERLOADED, &self.overloaded),
        ];
        counters.map(|(definition, counter)| Family::single(definition, Value::Count(counter.get())))
    }
}
