//! The metrics of uploads, downloads and deletions, and of all requests to the broker's own bucket.

use std::collections::BTreeMap;

use klamm_bucket::Operation;

use super::Tier;
use crate::metrics::{Definition, Family, Value};

crate::metrics! {
    "klamm_tier_";
    /// Bytes of data objects stored in the bucket, for tiers and backups.
    copy_bytes: Counter, "bytes";
    /// Attempts to store a data object.
    copy_requests: Counter, "requests";
    /// Attempts to store a data object that have failed.
    copy_errors: Counter, "requests";
    /// Bytes downloaded from the bucket for consumers and searches.
    fetch_bytes: Counter, "bytes";
    /// Downloads of manifests, footers and records.
    fetch_requests: Counter, "requests";
    /// Downloads that have failed, or have returned damaged bytes.
    fetch_errors: Counter, "requests";
    /// Reads that were refused because an object in the bucket is missing or damaged.
    fetch_damaged: Counter, "reads";
    /// Attempts to delete an object of a tier.
    delete_requests: Counter, "requests";
    /// Deletions that have failed.
    delete_errors: Counter, "requests";
}

crate::definitions! {
    "klamm_";
    /// Bytes of a tiered topic that this broker leads and has not uploaded yet.
    COPY_LAG = "tier_copy_lag_bytes": Gauge, "bytes", ["topic"];
    /// How long the topic's oldest record has waited for its upload. A store outage or a hanging transaction raises it.
    WAITING = "tier_oldest_waiting_seconds": Gauge, "seconds", ["topic"];
    /// Bytes of the topic's expired objects that are still in the bucket, for slow readers or for backups.
    DELETE_LAG = "tier_delete_lag_bytes": Gauge, "bytes", ["topic"];
    /// Tiered partitions that this broker leads and whose last upload, commit or deletion has failed.
    DELAYED = "tier_delayed_partitions": Gauge, "partitions", [];
    /// Memory for objects that are being built or stored.
    BUFFERED = "tier_upload_buffer_bytes": Gauge, "bytes", [];
    /// Memory for cached and arriving tiered records, with their indexes.
    CACHED = "tier_cache_bytes": Gauge, "bytes", [];
    /// Downloads that wait for room in the cache, or for other downloads to end.
    QUEUED = "tier_cache_queued": Gauge, "requests", [];
    /// Reads of tiered records that the cache has served.
    HITS = "tier_cache_hits": Counter, "reads", [];
    /// Blocks that a reader had to wait for, because they were neither cached nor being read ahead.
    MISSES = "tier_cache_misses": Counter, "blocks", [];
    /// 1 if this broker's latest requests to its bucket have succeeded and the bucket is the cluster's, else 0.
    USABLE = "bucket_usable": Gauge, "", [];
    /// Requests to this broker's own bucket, including repeated ones.
    REQUESTS = "bucket_requests": Counter, "requests", ["operation"];
    /// Requests to this broker's own bucket that have failed. A missing object does not count.
    ERRORS = "bucket_errors": Counter, "requests", ["operation"];
}

/// The definitions of [`Tier::families`].
pub fn definitions() -> impl Iterator<Item = &'static Definition> {
    Metrics::DEFINITIONS.iter().chain(DEFINITIONS.iter().copied())
}

impl Tier {
    /// The current values.
    pub fn families(&self) -> Vec<Family> {
        let (statuses, image, now) = (self.statuses(), self.image(), self.0.clock.wall().time);
        let mut topics: BTreeMap<&str, [f64; 3]> = BTreeMap::new();
        for (partition, status) in &statuses {
            let Some(topic) = image.as_ref().and_then(|image| image.topic(partition.topic)) else {
                continue;
            };
            let [lag, waiting, expired] = topics.entry(&topic.name).or_default();
            let waited_ms = status.waiting_since.map_or(0, |since| now.0.saturating_sub(since.0));
            *lag += status.waiting_bytes as f64;
            *waiting = waiting.max(waited_ms as f64 / 1000.0);
            *expired += status.expired_bytes as f64;
        }
        let mut by_topic = [&COPY_LAG, &WAITING, &DELETE_LAG].map(Family::new);
        for (topic, values) in topics {
            for (family, value) in by_topic.iter_mut().zip(values) {
                family.push(vec![topic.to_owned()], Value::Gauge(value));
            }
        }
        let (mut requests, mut errors) = (Family::new(&REQUESTS), Family::new(&ERRORS));
        for operation in Operation::ALL {
            let counts = self.0.bucket.counts(operation);
            requests.push(vec![operation.name().to_owned()], Value::Count(counts.requests));
            errors.push(vec![operation.name().to_owned()], Value::Count(counts.errors));
        }
        let gauge = |definition, value: usize| Family::single(definition, Value::Gauge(value as f64));
        let delayed = statuses.iter().filter(|(_, status)| status.problem.is_some());
        let (mut families, cache) = (self.0.metrics.families(), self.0.reads.statistics());
        families.extend(by_topic);
        families.extend([
            gauge(&DELAYED, delayed.count()),
            gauge(&BUFFERED, self.0.copies.buffered_bytes()),
            gauge(&CACHED, cache.bytes),
            gauge(&QUEUED, cache.queued),
            Family::single(&HITS, Value::Count(cache.hits)),
            Family::single(&MISSES, Value::Count(cache.misses)),
            gauge(&USABLE, usize::from(self.problem().is_none())),
            requests,
            errors,
        ]);
        families
    }
}
