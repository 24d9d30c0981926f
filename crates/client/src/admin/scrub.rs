//! The scrub and the repairs of a Klamm broker. Kafka, and Klamm before 0.1.5, do not support these requests.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use klamm_types::{NodeId, Offset, PartitionId};
use klamm_wire::manage_scrub_response::DamageData;
use klamm_wire::{ManageScrubRequest, ManageScrubResponse};

use super::{Admin, AdminError, accept, decode};

const DESCRIBE: i8 = 0;
const SCRUB: i8 = 1;
const PREVIEW: i8 = 2;
const GIVE_UP: i8 = 3;
/// Further ranges of a segment are only counted in its text.
const RANGES_SHOWN: usize = 5;

/// One broker's scrub, and the damage that it knows of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScrubStatus {
    /// Changes when the broker restarts or loses a disk, which ends a requested scrub.
    pub incarnation: i64,
    /// The time between two passes; `None` if the background scrub is off.
    pub interval: Option<Duration>,
    /// The age of the last complete pass.
    pub last_pass: Option<Duration>,
    /// No pass has ended for twice the interval, and for at least a day.
    pub is_overdue: bool,
    /// Totals over the life of the broker's data directories.
    pub segments_found: u64,
    pub segments_repaired: u64,
    pub offsets_given_up: u64,
    /// The work that requested scrubs have left.
    pub replicas_left: u64,
    pub bytes_left: u64,
    /// Totals of the requested scrubs since the broker's start. A skipped replica is offline or could not be opened.
    pub bytes_read: u64,
    pub replicas_skipped: u64,
    /// The segments that are damaged now. `damage` lists at most 1,000 of them.
    pub damaged_segments: u64,
    pub damage: Vec<SegmentDamage>,
}

/// Damage in one segment of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentDamage {
    pub topic: String,
    pub partition: PartitionId,
    /// The segment's base offset; `None` while the replica is being inspected.
    pub segment: Option<Offset>,
    /// The unreadable offsets. Empty if only an index or a snapshot is damaged.
    pub offsets: Vec<Range<Offset>>,
    /// No replica and no bucket has these offsets.
    pub has_no_copy: bool,
    pub is_repairing: bool,
    /// Why the last attempt has failed.
    pub obstacle: Option<String>,
}

/// Names the damaged part: "offsets 5 to 9".
impl fmt::Display for SegmentDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.offsets.iter().take(RANGES_SHOWN);
        let shown: Vec<String> = shown
            .map(|range| format!("{} to {}", range.start, range.end.0 - 1))
            .collect();
        match (self.segment, self.offsets.len() - shown.len()) {
            (None, _) => f.write_str("the log"),
            (Some(segment), _) if shown.is_empty() => write!(f, "the files of segment {segment}"),
            (Some(_), 0) => write!(f, "offsets {}", shown.join(", ")),
            (Some(_), more) => write!(f, "offsets {} and {more} more ranges", shown.join(", ")),
        }
    }
}

/// The fate of a transaction whose marker may be among the lost batches, if the broker cannot tell its outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnknownTransactions {
    /// The segment stays damaged.
    #[default]
    Refuse,
    Abort,
    Commit,
}

/// An order for [`Admin::give_up_damage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GiveUpDamage<'a> {
    pub topic: &'a str,
    pub partition: PartitionId,
    pub unknown_transactions: UnknownTransactions,
    /// Only reports what the order would do.
    pub validate_only: bool,
}

impl Admin {
    /// The state of a broker's scrub, and its damaged segments.
    ///
    /// ```no_run
    /// # async fn example(admin: klamm_client::admin::Admin) -> Result<(), klamm_client::admin::AdminError> {
    /// let broker = admin.describe_cluster().await?.brokers[0].id;
    /// for damage in admin.describe_scrub(broker).await?.damage {
    ///     println!("{}-{}: {damage}", damage.topic, damage.partition);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The broker can't be reached, or the user may not describe the cluster.
    pub async fn describe_scrub(&self, broker: NodeId) -> Result<ScrubStatus, AdminError> {
        let request = ManageScrubRequest {
            action: DESCRIBE,
            ..Default::default()
        };
        self.manage_scrub("describing the scrub", broker, &request).await
    }

    /// Has a broker read its replicas of a topic, or all its replicas, from the device now. The rate applies to each
    /// data directory. [`Admin::describe_scrub`] shows the progress.
    ///
    /// # Errors
    /// The broker can't be reached, the topic is unknown, or the user may not alter the cluster.
    pub async fn start_scrub(
        &self,
        broker: NodeId,
        topic: Option<&str>,
        bytes_per_second: u64,
    ) -> Result<ScrubStatus, AdminError> {
        let bytes_per_second = i64::try_from(bytes_per_second).unwrap_or(i64::MAX);
        let request = ManageScrubRequest {
            action: SCRUB,
            topic,
            bytes_per_second,
            ..Default::default()
        };
        self.manage_scrub("starting a scrub", broker, &request).await
    }

    /// Has a broker remove its damaged batches of which no copy exists, for good. All other records keep their offsets.
    /// Returns the segments that the broker has tried. A segment with an obstacle is unchanged.
    ///
    /// # Errors
    /// The broker can't be reached or has no such replica, or the user may not both alter the cluster and delete from
    /// the topic.
    pub async fn give_up_damage(
        &self,
        broker: NodeId,
        order: GiveUpDamage<'_>,
    ) -> Result<Vec<SegmentDamage>, AdminError> {
        let request = ManageScrubRequest {
            action: if order.validate_only { PREVIEW } else { GIVE_UP },
            topic: Some(order.topic),
            partition: order.partition.0,
            unknown_transactions: order.unknown_transactions as i8,
            ..Default::default()
        };
        Ok(self
            .manage_scrub("giving up damaged batches", broker, &request)
            .await?
            .damage)
    }

    async fn manage_scrub(
        &self,
        what: &str,
        broker: NodeId,
        request: &ManageScrubRequest<'_>,
    ) -> Result<ScrubStatus, AdminError> {
        let reply = self.call_node(broker, request).await?;
        let response = decode::<ManageScrubRequest<'_>>(&reply)?;
        accept(what, response.error_code, response.error_message)?;
        Ok(status(&response))
    }
}

fn status(response: &ManageScrubResponse<'_>) -> ScrubStatus {
    const DAY: Duration = Duration::from_secs(86_400);
    let count = |number: i64| u64::try_from(number).unwrap_or(0);
    let interval = u64::try_from(response.interval_ms).ok().map(Duration::from_millis);
    let age = Duration::from_millis(count(response.age_ms));
    ScrubStatus {
        incarnation: response.incarnation,
        interval,
        last_pass: response.has_pass.then_some(age),
        is_overdue: interval.is_some_and(|interval| age > DAY.max(interval * 2)),
        segments_found: count(response.segments_found),
        segments_repaired: count(response.segments_repaired),
        offsets_given_up: count(response.offsets_given_up),
        replicas_left: count(response.replicas_left),
        bytes_left: count(response.bytes_left),
        bytes_read: count(response.bytes_read),
        replicas_skipped: count(response.replicas_skipped),
        damaged_segments: count(response.damaged_segments),
        damage: response.damage.iter().map(damage).collect(),
    }
}

fn damage(data: &DamageData<'_>) -> SegmentDamage {
    SegmentDamage {
        topic: data.topic.to_owned(),
        partition: PartitionId(data.partition),
        segment: (data.segment >= 0).then_some(Offset(data.segment)),
        offsets: data
            .offsets
            .iter()
            .map(|range| Offset(range.start)..Offset(range.end.max(0)))
            .collect(),
        has_no_copy: data.has_no_copy,
        is_repairing: data.is_repairing,
        obstacle: data.obstacle.map(str::to_owned),
    }
}
