//! Looks up an offset in many partitions, so that an unavailable partition neither hides nor holds up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::admin::{Admin, AdminError, OffsetSpec};
use klamm_client::{ErrorCode, NodeId, Offset, TopicPartition};
use tokio::time::{Instant, sleep, timeout};

use super::partitions_of;

/// How long a leader may take to report the start or the end of its logs, and how long failures are retried.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A lookup by time may have to read the disk.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A partition is missing if it does not exist or has no such record.
pub type Offsets = BTreeMap<TopicPartition, Result<Offset, ErrorCode>>;

/// Asks all leaders at once. A partition without a leader fails at once with LEADER_NOT_AVAILABLE.
pub async fn list(
    admin: &Admin,
    mut wanted: BTreeSet<TopicPartition>,
    spec: OffsetSpec,
) -> Result<Offsets, AdminError> {
    let (mut found, deadline) = (Offsets::new(), Instant::now() + TIMEOUT);
    while !wanted.is_empty() {
        found.retain(|key, _| !wanted.contains(key));
        let mut names: Vec<&str> = wanted.iter().map(|key| &*key.topic).collect();
        names.dedup();
        let mut led: BTreeMap<Option<NodeId>, BTreeSet<TopicPartition>> = BTreeMap::new();
        for topic in admin.describe_topics(&names).await? {
            for (key, partition) in partitions_of(&topic).zip(&topic.partitions) {
                if wanted.contains(&key) {
                    led.entry(partition.leader).or_default().insert(key);
                }
            }
        }
        let answers = join_all(led.iter().map(|(&leader, keys)| ask(admin, leader, keys, spec))).await;
        found.extend(answers.into_iter().flatten());
        let may_pass = |code: ErrorCode| code.is_retriable() && code != ErrorCode::LeaderNotAvailable;
        wanted.retain(|key| found.get(key).is_some_and(|offset| offset.is_err_and(may_pass)));
        if wanted.is_empty() || Instant::now() >= deadline {
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
    Ok(found)
}

async fn ask(admin: &Admin, leader: Option<NodeId>, keys: &BTreeSet<TopicPartition>, spec: OffsetSpec) -> Offsets {
    let wait_max = match spec {
        OffsetSpec::Earliest | OffsetSpec::Latest => TIMEOUT,
        OffsetSpec::MaxTimestamp | OffsetSpec::AtOrAfter(_) => SEARCH_TIMEOUT,
    };
    let code = match leader {
        None => ErrorCode::LeaderNotAvailable,
        Some(leader) => match timeout(wait_max, admin.list_offsets_at(leader, keys, spec)).await {
            Ok(Ok(offsets)) => return offsets,
            Ok(Err(error)) => error.code().unwrap_or(ErrorCode::NetworkException),
            Err(_) => ErrorCode::RequestTimedOut,
        },
    };
    keys.iter().map(|key| (key.clone(), Err(code))).collect()
}
