//! The settings that Kafka can change at run time and that have no effect in Klamm. They are checked, stored and
//! described as in Kafka, so that tools which tune brokers keep working.

use super::broker_table::BrokerSetting;
use super::table::{Bounds, INT, Kind, POSITIVE};

const THREADS: &str = "Accepted without effect, because Klamm has its own threads.";
const BUFFERS: &str = "Accepted without effect, because Klamm's coordinators size their own buffers.";
const CLEANER: &str = "Accepted without effect, because Klamm has its own log cleaner.";
const TIERS: &str = "Accepted without effect, because Klamm has its own uploads and cache.";
const NO_JVM: &str = "Accepted without effect, because Klamm has no JVM; use the Prometheus metrics.";
const ALWAYS_ON: &str = "Accepted without effect, because this safeguard is always on.";

const COUNT: Bounds = Bounds::Range(1, INT);
const NON_NEGATIVE_INT: Bounds = Bounds::Range(0, INT);
const BUFFER_BYTES: Bounds = Bounds::Range(524_288, INT);

const fn tuning(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    bounds: Bounds,
    doc: &'static str,
) -> BrokerSetting {
    BrokerSetting {
        name,
        node_name: None,
        kind,
        default: Some(default),
        bounds,
        doc,
    }
}

/// Sorted by name. The types, defaults and bounds are those of Kafka 4.3.
#[rustfmt::skip]
pub const TUNING_SETTINGS: &[BrokerSetting] = &[
    tuning("background.threads", Kind::Int, "10", COUNT,
        "Accepted without effect, because only the node's own background_threads counts."),
    tuning("follower.fetch.last.tiered.offset.enable", Kind::Boolean, "false", Bounds::Any,
        "Accepted without effect, because a new replica always begins at the end of the tiered records."),
    tuning("group.coordinator.cached.buffer.max.bytes", Kind::Int, "1048588", BUFFER_BYTES, BUFFERS),
    tuning("group.share.assignment.interval.ms", Kind::Int, "1000", NON_NEGATIVE_INT,
        "Accepted without effect, because every change in a share group is assigned immediately."),
    tuning("log.cleaner.backoff.ms", Kind::Long, "15000", Bounds::Range(0, i64::MAX), CLEANER),
    tuning("log.cleaner.dedupe.buffer.size", Kind::Long, "134217728", Bounds::Any, CLEANER),
    tuning("log.cleaner.io.buffer.load.factor", Kind::Double, "0.9", Bounds::Any, CLEANER),
    tuning("log.cleaner.io.buffer.size", Kind::Int, "524288", NON_NEGATIVE_INT, CLEANER),
    tuning("log.cleaner.threads", Kind::Int, "1", COUNT, CLEANER),
    tuning("metric.reporters", Kind::List, "", Bounds::Any, NO_JVM),
    tuning("num.io.threads", Kind::Int, "8", COUNT, THREADS),
    tuning("num.network.threads", Kind::Int, "3", COUNT, THREADS),
    tuning("num.recovery.threads.per.data.dir", Kind::Int, "2", COUNT, THREADS),
    tuning("num.replica.fetchers", Kind::Int, "1", COUNT, THREADS),
    tuning("remote.fetch.max.wait.ms", Kind::Int, "500", COUNT, TIERS),
    tuning("remote.log.index.file.cache.total.size.bytes", Kind::Long, "1073741824", POSITIVE, TIERS),
    tuning("remote.log.manager.copier.thread.pool.size", Kind::Int, "10", COUNT, TIERS),
    tuning("remote.log.manager.expiration.thread.pool.size", Kind::Int, "10", COUNT, TIERS),
    tuning("remote.log.manager.follower.thread.pool.size", Kind::Int, "2", COUNT, TIERS),
    tuning("remote.log.reader.threads", Kind::Int, "10", COUNT, TIERS),
    tuning("share.coordinator.cached.buffer.max.bytes", Kind::Int, "1048588", BUFFER_BYTES, BUFFERS),
    tuning("transaction.partition.verification.enable", Kind::Boolean, "true", Bounds::Any, ALWAYS_ON),
];

/// The reason why a setting never has an effect, taken from its description.
pub fn reason_for_no_effect(doc: &str) -> Option<&str> {
    let (_, reason) = doc.split_once("Accepted without effect, because ")?;
    Some(reason.trim_end_matches('.'))
}
