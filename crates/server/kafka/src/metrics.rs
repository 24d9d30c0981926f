//! The front end's metrics: connections, bytes, and for each API the duration of requests and the errors in responses.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use klamm_broker::memory::{Priority, ResponseMemory};
use klamm_broker::metrics::{Counter, Definition, Family, Histogram, Value};
use klamm_metadata::quota;
use klamm_types::ErrorCode;
use klamm_wire::{ApiKey, Response};
use parking_lot::Mutex;

use crate::access::Refusals;
use crate::advertised;
use crate::shards::Totals;

klamm_broker::definitions! {
    "klamm_kafka_";
    /// Time from a request's arrival until its response is ready, including waits for records or for replication.
    REQUESTS = "request_seconds": Histogram, "seconds", ["api"];
    /// Error codes in responses. A response for several partitions or groups may contain several.
    ERRORS = "errors": Counter, "errors", ["api", "error"];
    /// Open connections.
    OPEN = "open_connections": Gauge, "connections", [];
    /// Accepted connections.
    CONNECTIONS = "connections": Counter, "connections", [];
    /// Connections rejected by a connection limit.
    REFUSED = "connections_refused": Counter, "connections", [];
    /// Connections closed because of a malformed, incomplete or unsupported request.
    BROKEN = "connections_broken": Counter, "connections", [];
    /// Connections closed to make room for other clients, because they did not read a response or never sent a request.
    EVICTED = "connections_evicted": Counter, "connections", [];
    /// Memory held by responses that have not been sent yet.
    RESPONSE_MEMORY = "response_memory_bytes": Gauge, "bytes", [];
    /// Responses that were cut short, delayed or dropped because `response_memory_bytes_max` was used up.
    RESPONSE_SHORTAGES = "response_memory_shortages": Counter, "responses", [];
    /// Request bytes received.
    RECEIVED = "received_bytes": Counter, "bytes", [];
    /// Response bytes sent.
    SENT = "sent_bytes": Counter, "bytes", [];
    /// Incremental fetch sessions in the cache.
    FETCH_SESSIONS = "fetch_sessions": Gauge, "sessions", [];
    /// Partitions in fetch sessions.
    FETCH_SESSION_PARTITIONS = "fetch_session_partitions": Gauge, "partitions", [];
    /// Fetch sessions evicted from the cache. Their consumers fall back to a full fetch request.
    FETCH_SESSIONS_EVICTED = "fetch_sessions_evicted": Counter, "sessions", [];
    /// Open share sessions: one for each share consumer that fetches from this broker.
    SHARE_SESSIONS = "share_sessions": Gauge, "sessions", [];
    /// Clients that were prompted to refresh their metadata because another broker had gone silent.
    PROMPTS = "metadata_prompts": Counter, "prompts", [];
    /// Transactional librdkafka producers that were disconnected, because they seemed to wait for a former group coordinator.
    COORDINATOR_PROMPTS = "coordinator_prompts": Counter, "prompts", [];
    /// Requests that waited for a failover, because a leader had closed its connections.
    FAILOVER_HOLDS = "failover_holds": Counter, "requests", [];
    /// Failed attempts to create a changelog or repartition topic of a streams group.
    STREAMS_TOPIC_FAILURES = "streams_topic_failures": Counter, "attempts", [];
    /// Failed authentications. A high rate may indicate password guessing.
    LOGINS_REFUSED = "logins_refused": Counter, "logins", [];
    /// Operations that ACLs denied, or would have denied with `authorization=report`.
    ACCESS_REFUSED = "access_refused": Counter, "refusals", ["operation", "resource"];
    /// Requests and new connections that exceeded a quota.
    THROTTLED = "throttled": Counter, "requests", ["quota"];
    /// Throttle times imposed on clients that exceeded a quota.
    THROTTLE_TIMES = "throttle_seconds": Histogram, "seconds", ["quota"];
    /// Token buckets of recently active clients with a quota.
    QUOTA_BUCKETS = "quota_buckets": Gauge, "buckets", [];
}

/// The metrics of one front end.
#[derive(Debug)]
pub struct Metrics {
    apis: BTreeMap<ApiKey, Api>,
    pub(crate) connections: Counter,
    pub(crate) closed: Counter,
    pub(crate) refused: Counter,
    pub(crate) refused_logins: Counter,
    pub(crate) broken: Counter,
    pub(crate) evicted: Counter,
    /// Set once the front end serves.
    pub(crate) responses: OnceLock<Arc<ResponseMemory>>,
    pub(crate) received_bytes: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) prompts: Counter,
    pub(crate) coordinator_prompts: Counter,
    pub(crate) failover_holds: Counter,
    pub(crate) streams_topic_failures: Counter,
    pub(crate) fetch_sessions: Totals,
    pub(crate) share_sessions: Totals,
    pub(crate) refusals: Mutex<Refusals>,
    pub(crate) quota_buckets: Totals,
    throttle_times: [Histogram; quota::Kind::ALL.len()],
}

#[derive(Debug, Default)]
struct Api {
    seconds: Histogram,
    errors: Mutex<Errors>,
}

/// How often each error code occurs in responses. There are few codes, whatever clients send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Errors(BTreeMap<i16, u64>);

impl Errors {
    pub fn of<R: Response>(response: &R) -> Errors {
        let mut errors = BTreeMap::new();
        response.each_error(&mut |code| {
            if code != ErrorCode::None.code() {
                *errors.entry(code).or_default() += 1;
            }
        });
        Errors(errors)
    }

    /// The names of the codes; `None` if there are no errors.
    pub fn names(&self) -> Option<String> {
        let names = self
            .0
            .keys()
            .map(|&code| ErrorCode::from_code(code).map_or("unknown", ErrorCode::name));
        let names: Vec<&str> = names.collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    fn add(&mut self, other: &Errors) {
        for (code, count) in &other.0 {
            *self.0.entry(*code).or_default() += count;
        }
    }
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            apis: advertised::table().map(|row| (row.key, Api::default())).collect(),
            connections: Counter::default(),
            closed: Counter::default(),
            refused: Counter::default(),
            refused_logins: Counter::default(),
            broken: Counter::default(),
            evicted: Counter::default(),
            responses: OnceLock::new(),
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
            prompts: Counter::default(),
            coordinator_prompts: Counter::default(),
            failover_holds: Counter::default(),
            streams_topic_failures: Counter::default(),
            fetch_sessions: Totals::default(),
            share_sessions: Totals::default(),
            refusals: Mutex::default(),
            quota_buckets: Totals::default(),
            throttle_times: Default::default(),
        }
    }
}

impl Metrics {
    /// The definitions of all metrics.
    pub fn definitions() -> &'static [&'static Definition] {
        DEFINITIONS
    }

    pub(crate) fn answered(&self, key: ApiKey, after: Duration, errors: Option<&Errors>) {
        let Some(api) = self.apis.get(&key) else { return };
        api.seconds.observe(after);
        if let Some(errors) = errors.filter(|errors| !errors.0.is_empty()) {
            api.errors.lock().add(errors);
        }
    }

    pub(crate) fn throttled(&self, kind: quota::Kind, delay: Duration) {
        self.throttle_times[kind as usize].observe(delay);
    }

    /// The current values. APIs without requests are left out.
    pub fn families(&self) -> Vec<Family> {
        let (mut requests, mut errors) = (Family::new(&REQUESTS), Family::new(&ERRORS));
        for (key, api) in &self.apis {
            let Value::Histogram(distribution) = api.seconds.value() else {
                continue;
            };
            if distribution.count() == 0 {
                continue;
            }
            requests.push(vec![key.to_string()], Value::Histogram(distribution));
            for (code, count) in &api.errors.lock().0 {
                let name = ErrorCode::from_code(*code).map_or("unknown", ErrorCode::name);
                errors.push(vec![key.to_string(), name.to_owned()], Value::Count(*count));
            }
        }
        let mut refusals = Family::new(&ACCESS_REFUSED);
        for (operation, resource, count) in self.refusals.lock().counts() {
            refusals.push(vec![operation.to_owned(), resource.to_owned()], Value::Count(count));
        }
        let (mut throttled, mut throttle_times) = (Family::new(&THROTTLED), Family::new(&THROTTLE_TIMES));
        for kind in quota::Kind::ALL {
            if let Value::Histogram(distribution) = self.throttle_times[kind as usize].value() {
                throttled.push(vec![kind.key().to_owned()], Value::Count(distribution.count()));
                if distribution.count() > 0 {
                    throttle_times.push(vec![kind.key().to_owned()], Value::Histogram(distribution));
                }
            }
        }
        let buckets = self.quota_buckets.get().entries;
        let sessions = self.fetch_sessions.get();
        let open = self.connections.get().saturating_sub(self.closed.get());
        let responses = self.responses.get();
        let response_bytes = responses.map_or(0, |memory| memory.used_bytes());
        let shortages = responses.map_or(0, |memory| {
            memory.shortages(Priority::Low) + memory.shortages(Priority::High)
        });
        vec![
            requests,
            errors,
            Family::single(&OPEN, Value::Gauge(open as f64)),
            Family::single(&CONNECTIONS, self.connections.value()),
            Family::single(&REFUSED, self.refused.value()),
            Family::single(&BROKEN, self.broken.value()),
            Family::single(&EVICTED, self.evicted.value()),
            Family::single(&RESPONSE_MEMORY, Value::Gauge(response_bytes as f64)),
            Family::single(&RESPONSE_SHORTAGES, Value::Count(shortages)),
            Family::single(&RECEIVED, self.received_bytes.value()),
            Family::single(&SENT, self.sent_bytes.value()),
            Family::single(&FETCH_SESSIONS, Value::Gauge(sessions.entries as f64)),
            Family::single(&FETCH_SESSION_PARTITIONS, Value::Gauge(sessions.partitions as f64)),
            Family::single(&FETCH_SESSIONS_EVICTED, Value::Count(sessions.evicted as u64)),
            Family::single(&SHARE_SESSIONS, Value::Gauge(self.share_sessions.get().entries as f64)),
            Family::single(&PROMPTS, self.prompts.value()),
            Family::single(&COORDINATOR_PROMPTS, self.coordinator_prompts.value()),
            Family::single(&FAILOVER_HOLDS, self.failover_holds.value()),
            Family::single(&STREAMS_TOPIC_FAILURES, self.streams_topic_failures.value()),
            Family::single(&LOGINS_REFUSED, self.refused_logins.value()),
            refusals,
            throttled,
            throttle_times,
            Family::single(&QUOTA_BUCKETS, Value::Gauge(buckets as f64)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use klamm_wire::metadata_response::{MetadataResponse, MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    #[test]
    fn errors_are_found_wherever_they_stand() {
        let partition = |error: ErrorCode| MetadataResponsePartition {
            error_code: error.code(),
            ..Default::default()
        };
        let response = MetadataResponse {
            topics: vec![MetadataResponseTopic {
                error_code: ErrorCode::InvalidTopicException.code(),
                partitions: vec![
                    partition(ErrorCode::LeaderNotAvailable),
                    partition(ErrorCode::None),
                    partition(ErrorCode::LeaderNotAvailable),
                ],
                ..Default::default()
            }],
            ..Default::default()
        };
        let metrics = Metrics::default();
        let errors = Errors::of(&response);
        metrics.answered(ApiKey::Metadata, Duration::from_millis(3), Some(&errors));
        metrics.answered(ApiKey::Metadata, Duration::from_millis(3), None);
        let families = metrics.families();
        let Value::Histogram(distribution) = &families[0].samples[0].value else {
            panic!("{families:?}");
        };
        assert_eq!((families[0].samples.len(), distribution.count()), (1, 2));
        let counted: Vec<_> = families[1]
            .samples
            .iter()
            .map(|sample| (sample.labels[1].as_str(), &sample.value))
            .collect();
        let expected = [
            ("LEADER_NOT_AVAILABLE", &Value::Count(2)),
            ("INVALID_TOPIC_EXCEPTION", &Value::Count(1)),
        ];
        assert_eq!(counted, expected);
    }
}
