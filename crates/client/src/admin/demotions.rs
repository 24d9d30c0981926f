//! Finds a Klamm cluster's slow brokers, and demotes brokers.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use klamm_types::NodeId;
use klamm_wire::DescribeClusterRequest;
use klamm_wire::describe_cluster_response::DescribedHealth;

use super::{Admin, AdminError, AlterConfig, accept, decode};
use crate::runtime::timeout;

const DEMOTED: &str = "klamm.demoted";
/// How long to wait for a better answer after one without figures.
const NEXT_ANSWER_MAX: Duration = Duration::from_millis(300);

/// A broker's latencies in the last seconds, and its demotion. A figure is `None` if the broker has had no such work.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerHealth {
    pub broker: NodeId,
    /// How long its disk takes for a sync.
    pub sync: Option<Duration>,
    /// How long its process waits for the CPU at a time. `None` only if the controller has no report from the broker.
    pub pause: Option<Duration>,
    /// The time from a leader's append until this broker has stored the batch.
    pub as_follower: Option<Duration>,
    /// The time from this broker's append until its fastest follower has stored the batch.
    pub as_leader: Option<Duration>,
    /// The broker is much slower than the others now.
    pub is_slow: bool,
    /// How the broker is slow, or was when the controller demoted it.
    pub symptom: Option<Symptom>,
    pub demoted_by_operator: Option<DemotionScope>,
    pub demoted_by_controller: Option<DemotionScope>,
    /// The demoted broker lags by more than `klamm.demotion.lag.max.ms`.
    pub is_behind: bool,
    /// The rest of a sentence that begins with the broker's name; `None` for a sound broker.
    pub summary: Option<String>,
}

/// What a demoted broker gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DemotionScope {
    /// The broker leads a partition only if no other in-sync replica can.
    Leaders,
    /// The broker also leaves the ISRs that keep their minimum and at least two members.
    Replicas,
}

/// How a broker is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Symptom {
    Disk,
    /// Its process does not run for long stretches.
    Pauses,
    /// Replication is slow, but neither syncs nor pauses explain the delay.
    Network,
    /// A hung disk blocks its data threads.
    Blocked,
    /// Its session keeps timing out.
    Flapping,
}

impl BrokerHealth {
    /// The wider of the two demotions.
    pub fn demotion(&self) -> Option<DemotionScope> {
        self.demoted_by_operator.max(self.demoted_by_controller)
    }

    fn from_wire(health: &DescribedHealth<'_>) -> BrokerHealth {
        use Symptom::{Blocked, Disk, Flapping, Network, Pauses};
        let figure = |us: i64| u64::try_from(us).ok().map(Duration::from_micros);
        let scopes = [DemotionScope::Leaders, DemotionScope::Replicas];
        BrokerHealth {
            broker: NodeId(health.broker_id),
            sync: figure(health.sync_us),
            pause: figure(health.pause_us),
            as_follower: figure(health.follower_us),
            as_leader: figure(health.leader_us),
            is_slow: health.is_slow,
            symptom: numbered(&[Disk, Pauses, Network, Blocked, Flapping], health.symptom),
            demoted_by_operator: numbered(&scopes, health.manual_scope),
            demoted_by_controller: numbered(&scopes, health.automatic_scope),
            is_behind: health.is_behind,
            summary: (!health.summary.is_empty()).then(|| health.summary.to_owned()),
        }
    }
}

/// The numbers begin at 1.
fn numbered<T: Copy>(values: &[T], number: i8) -> Option<T> {
    values.get(usize::try_from(number).ok()?.checked_sub(1)?).copied()
}

impl Admin {
    /// The health of every registered broker. All live brokers are asked at once, so an unresponsive one causes no
    /// delay. The list is empty for Kafka, for Klamm up to 0.1.4, and if the user may not describe the cluster.
    ///
    /// ```no_run
    /// # async fn example(admin: klamm_client::admin::Admin) -> Result<(), klamm_client::admin::AdminError> {
    /// for health in admin.describe_broker_health().await? {
    ///     if let Some(summary) = health.summary {
    ///         println!("broker {} {summary}", health.broker);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// No broker can be reached.
    pub async fn describe_broker_health(&self) -> Result<Vec<BrokerHealth>, AdminError> {
        let brokers = self.describe_cluster().await?.brokers;
        let live = brokers.iter().filter(|broker| !broker.fenced);
        let mut answers: FuturesUnordered<_> = live.map(|broker| self.health_at(broker.id)).collect();
        let mut best = Ok(Vec::new());
        while let Some(answer) = answers.next().await {
            best = answer;
            if best.is_ok() {
                break;
            }
        }
        let mut best = best?;
        // A broker that is cut off from the controller has no figures.
        while !best.iter().any(|health| health.pause.is_some())
            && let Ok(Some(answer)) = timeout(NEXT_ANSWER_MAX, answers.next()).await
        {
            best = answer.ok().filter(|list| !list.is_empty()).unwrap_or(best);
        }
        Ok(best)
    }

    async fn health_at(&self, broker: NodeId) -> Result<Vec<BrokerHealth>, AdminError> {
        let request = DescribeClusterRequest {
            wants_health: true,
            ..Default::default()
        };
        let reply = self.call_node(broker, &request).await?;
        let response = decode::<DescribeClusterRequest>(&reply)?;
        accept(
            "describing the brokers' health",
            response.error_code,
            response.error_message,
        )?;
        Ok(response.health.iter().map(BrokerHealth::from_wire).collect())
    }

    /// Moves a Klamm broker's leaderships to other in-sync replicas, and keeps them there until
    /// [`Admin::undemote_broker`]. The broker need not respond.
    ///
    /// ```no_run
    /// # use klamm_client::{NodeId, admin::{Admin, AdminError, DemotionScope}};
    /// # async fn example(admin: Admin) -> Result<(), AdminError> {
    /// admin.demote_broker(NodeId(3), DemotionScope::Leaders).await?;
    /// admin.undemote_broker(NodeId(3)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The broker is not registered, the user may not change the cluster's settings, or the cluster is not upgraded.
    pub async fn demote_broker(&self, broker: NodeId, scope: DemotionScope) -> Result<(), AdminError> {
        let value = match scope {
            DemotionScope::Leaders => "leaders",
            DemotionScope::Replicas => "replicas",
        };
        let (name, value) = (DEMOTED.to_owned(), value.to_owned());
        self.alter_from_anywhere(broker, AlterConfig::Set { name, value }).await
    }

    /// Ends a broker's demotion, whether an operator or the controller has set it. The broker gets its leaderships back
    /// once it is in sync.
    ///
    /// # Errors
    /// The user may not change the cluster's settings.
    pub async fn undemote_broker(&self, broker: NodeId) -> Result<(), AdminError> {
        let name = DEMOTED.to_owned();
        self.alter_from_anywhere(broker, AlterConfig::Delete { name }).await
    }
}
