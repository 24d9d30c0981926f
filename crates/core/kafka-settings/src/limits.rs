//! Moves a number that Kafka accepts into Klamm's narrower range, with a warning. A number that Kafka refuses is left as
//! it is, so the node refuses it too.

use crate::Translation;

/// Ten years stand in for a disabled timeout.
pub(crate) const NEVER_MS: i64 = 10 * 365 * 24 * 3_600_000;

const ANY: i64 = i64::MIN;

/// A node or cluster setting, the least value that Kafka 2.8 or later accepts, and Klamm's least and greatest value.
pub const LIMITS: &[(&str, i64, i64, i64)] = &[
    ("checkpoint_interval_ms", 0, 50, i64::MAX),
    ("compaction_bytes_per_second_max", 1, 1 << 20, i64::MAX),
    ("connections_idle_ms_max", 0, 1000, i64::MAX),
    ("connections_max_reauth_ms", ANY, 0, i64::MAX),
    ("connections_max_reauth_ms", 1, 1000, i64::MAX),
    ("controller_quorum_fetch_timeout_ms", ANY, 800, 10_000),
    ("group_consumer_assignment_interval_ms", 0, 0, 15_000),
    ("group_max_session_timeout_ms", ANY, 1, i64::MAX),
    ("group_min_session_timeout_ms", ANY, 1, i64::MAX),
    ("group_streams_assignment_interval_ms", 0, 0, 15_000),
    ("offset_metadata_max_bytes", ANY, 0, i64::MAX),
    ("offsets_topic_num_partitions", 1, 1, 10_000),
    ("request_memory_bytes_max", 1, 1 << 20, i64::MAX),
    ("retention_check_interval_ms", 1, 100, i64::MAX),
    ("sasl_oauthbearer_clock_skew_seconds", ANY, 0, 600),
    ("sasl_oauthbearer_jwks_endpoint_refresh_ms", ANY, 1000, i64::MAX),
    ("socket_request_bytes_max", 1, 1024, 1 << 30),
    ("transaction_state_log_num_partitions", 1, 1, 10_000),
    ("broker.session.timeout.ms", ANY, 100, i64::MAX),
    ("group.initial.rebalance.delay.ms", ANY, 0, i64::MAX),
    ("log.cleaner.min.compaction.lag.ms", ANY, 0, i64::MAX),
    ("log.flush.interval.ms", ANY, 0, i64::MAX),
    ("log.retention.ms", ANY, -1, i64::MAX),
    ("log.roll.jitter.ms", ANY, 0, i64::MAX),
    ("log.segment.bytes", 14, 1 << 20, i64::MAX),
    ("replica.lag.time.max.ms", ANY, 100, i64::MAX),
];

/// Caps the node settings, including those of single listeners.
pub(crate) fn cap_settings(out: &mut Translation) {
    for setting in &mut out.settings {
        setting.value = capped(&setting.key, &setting.value, &setting.origin, &mut out.warnings);
    }
}

/// The value for `key`. `origin` is the setting as the user spelled it.
pub(crate) fn capped(key: &str, value: &str, origin: &str, warnings: &mut Vec<String>) -> String {
    let applies = |name: &str| key == name || (key.starts_with("listener_name_") && key.ends_with(name));
    let limit = value.parse::<i64>().ok().and_then(|number| {
        let mut limits = LIMITS
            .iter()
            .filter(|(name, least, ..)| applies(name) && number >= *least);
        limits.find_map(|&(_, _, min, max)| Some(number.clamp(min, max)).filter(|limit| *limit != number))
    });
    let Some(limit) = limit else {
        return value.to_owned();
    };
    let warning = format!("{origin} is out of Klamm's range; using {limit}");
    if !warnings.contains(&warning) {
        warnings.push(warning);
    }
    limit.to_string()
}
