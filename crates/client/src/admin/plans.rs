//! Plans, which move replicas to reach a goal. The controller runs them. Only Klamm has this API.

use std::fmt;
use std::time::Duration;

use klamm_types::{NodeId, PartitionId};
use klamm_wire::manage_plan_response::{BrokerData, MoveData, PlanData};
use klamm_wire::{ApiKey, ManagePlanRequest};

use super::{Admin, AdminError, Kind, accept, decode, required};

/// The goal of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlanGoal {
    /// Even out replicas, leaders and disk usage.
    #[default]
    Balance,
    /// Cordon, empty and unregister a broker.
    RemoveBroker(NodeId),
    /// Remove a broker, but keep its node as a voter of the controller quorum.
    RemoveBrokerRole(NodeId),
    /// Change a topic's replication factor.
    ReplicationFactor { topic: String, replication_factor: i16 },
    /// Empty and cordon one of a broker's data directories. The replicas of an offline directory are copied again from
    /// their leaders.
    DrainDirectory { broker: NodeId, path: String },
    /// Rebuild the replicas of lost brokers and disks. Only self-healing starts such plans.
    Rebuild,
    /// Move replicas off nearly full disks. Only self-healing starts such plans.
    RelieveDisks,
    /// A goal that this client does not know.
    Unknown,
}

/// How fast each broker may send and receive a plan's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlanRate {
    /// The cluster setting `cluster.move.rate`.
    #[default]
    Default,
    Unlimited,
    /// The cluster refuses rates below 1024.
    BytesPerSecond(u64),
}

/// The state of a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlanState {
    /// A preview.
    #[default]
    Proposed,
    Running,
    Paused,
    Done,
    Cancelled,
    /// The goal can no longer be reached, for example because the topic was deleted.
    Failed,
    /// A state that this client does not know.
    Unknown,
}

/// A plan and its progress. The totals are estimates, which change when partitions grow or brokers fail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// 0 in a preview.
    pub id: i64,
    pub goal: PlanGoal,
    /// Whether self-healing started the plan.
    pub automatic: bool,
    pub state: PlanState,
    /// Bytes per second, for each broker and direction. `None` means no limit.
    pub rate: Option<u64>,
    /// Milliseconds since the Unix epoch; 0 in a preview.
    pub started_at_ms: i64,
    pub moves_total: u64,
    pub moves_done: u64,
    pub bytes_total: u64,
    pub bytes_done: u64,
    /// `None` if there is no estimate, as for a paused plan.
    pub time_left: Option<Duration>,
    /// The reason for waiting, or the outcome. Empty while the plan makes progress.
    pub message: String,
    pub warnings: Vec<String>,
    /// Up to 1,000 unfinished moves, beginning with the moves in progress.
    pub moves: Vec<PlanMove>,
    /// Empty once the plan has ended.
    pub brokers: Vec<PlanBroker>,
}

/// A change of one partition's replicas. The first replica is the preferred leader. If `from` equals `to`, a replica
/// moves between the data directories of its broker, which `reason` names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanMove {
    pub topic: String,
    pub partition: PartitionId,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
    /// The bytes to copy, for all new replicas together.
    pub bytes: u64,
    pub bytes_done: u64,
    pub started: bool,
    pub reason: String,
}

/// A broker's load now, and after the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanBroker {
    pub id: NodeId,
    pub rack: Option<String>,
    pub capacity_bytes: Option<u64>,
    pub before: BrokerLoad,
    pub after: BrokerLoad,
}

/// The replicas that a broker hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerLoad {
    pub replicas: u64,
    pub leaders: u64,
    pub bytes: u64,
}

/// A decision of the controller about plans, self-healing or a full disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanDecision {
    /// Milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// The id of the plan that the decision belongs to.
    pub plan: Option<i64>,
    pub action: String,
    pub reason: String,
}

#[derive(Clone, Copy)]
enum Action {
    Describe = 0,
    Preview = 1,
    Execute = 2,
    Pause = 3,
    Resume = 4,
    SetRate = 5,
    Cancel = 6,
    ListDecisions = 7,
}

impl Admin {
    /// Computes the moves that would reach a goal, without changing anything.
    ///
    /// ```
    /// use klamm_client::admin::{PlanGoal, PlanRate};
    ///
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// let admin = client.admin();
    /// let preview = admin.preview_plan(&PlanGoal::Balance, PlanRate::Default).await?;
    /// println!("{} moves, {} bytes", preview.moves_total, preview.bytes_total);
    /// let plan = admin.execute_plan(&PlanGoal::Balance, PlanRate::BytesPerSecond(50 << 20)).await?;
    /// println!("{}", admin.describe_plan(plan.id).await?.state);
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The broker or topic does not exist, or the goal needs more brokers or controllers than the cluster has.
    pub async fn preview_plan(&self, goal: &PlanGoal, rate: PlanRate) -> Result<Plan, AdminError> {
        let request = goal.to_wire(self.plan_request(Action::Preview, rate));
        self.one_plan(Kind::Read, "previewing the plan", &request).await
    }

    /// Starts a plan and returns without waiting for it. If the active plan has the same goal, that plan is returned.
    ///
    /// # Errors
    /// As for [`Admin::preview_plan`], or another plan is active (`REASSIGNMENT_IN_PROGRESS`).
    pub async fn execute_plan(&self, goal: &PlanGoal, rate: PlanRate) -> Result<Plan, AdminError> {
        let request = goal.to_wire(self.plan_request(Action::Execute, rate));
        self.one_plan(Kind::Change, "starting the plan", &request).await
    }

    /// The active plan, or else the plan that ended last.
    ///
    /// # Errors
    /// The active controller can't be reached.
    pub async fn current_plan(&self) -> Result<Option<Plan>, AdminError> {
        let request = self.plan_request(Action::Describe, PlanRate::Default);
        self.manage_plan(Kind::Read, "describing the plan", &request).await
    }

    /// One of the 16 most recent plans.
    ///
    /// # Errors
    /// There is no such plan (`RESOURCE_NOT_FOUND`).
    pub async fn describe_plan(&self, id: i64) -> Result<Plan, AdminError> {
        let mut request = self.plan_request(Action::Describe, PlanRate::Default);
        request.plan_id = id;
        self.one_plan(Kind::Read, "describing the plan", &request).await
    }

    /// Pauses the active plan, including its moves in progress.
    ///
    /// # Errors
    /// No plan is active (`NO_REASSIGNMENT_IN_PROGRESS`).
    pub async fn pause_plan(&self) -> Result<Plan, AdminError> {
        let request = self.plan_request(Action::Pause, PlanRate::Default);
        self.one_plan(Kind::Change, "pausing the plan", &request).await
    }

    /// Resumes the paused plan.
    ///
    /// # Errors
    /// No plan is active (`NO_REASSIGNMENT_IN_PROGRESS`).
    pub async fn resume_plan(&self) -> Result<Plan, AdminError> {
        let request = self.plan_request(Action::Resume, PlanRate::Default);
        self.one_plan(Kind::Change, "resuming the plan", &request).await
    }

    /// Changes the rate of the active plan, including its moves in progress.
    ///
    /// # Errors
    /// No plan is active (`NO_REASSIGNMENT_IN_PROGRESS`).
    pub async fn set_plan_rate(&self, rate: PlanRate) -> Result<Plan, AdminError> {
        let request = self.plan_request(Action::SetRate, rate);
        self.one_plan(Kind::Change, "changing the plan's rate", &request).await
    }

    /// Cancels the active plan. Moves in progress are rolled back; completed moves are not.
    ///
    /// # Errors
    /// No plan is active (`NO_REASSIGNMENT_IN_PROGRESS`).
    pub async fn cancel_plan(&self) -> Result<Plan, AdminError> {
        let request = self.plan_request(Action::Cancel, PlanRate::Default);
        self.one_plan(Kind::Change, "cancelling the plan", &request).await
    }

    /// The controller's recent decisions with their reasons, oldest first.
    ///
    /// # Errors
    /// The cluster can't be reached.
    pub async fn plan_decisions(&self) -> Result<Vec<PlanDecision>, AdminError> {
        let request = self.plan_request(Action::ListDecisions, PlanRate::Default);
        let reply = self.call_any(Kind::Read, &request).await?;
        let response = decode::<ManagePlanRequest<'_>>(&reply)?;
        accept("listing the decisions", response.error_code, response.error_message)?;
        let decisions = response.decisions.iter().map(|decision| PlanDecision {
            at_ms: decision.at_ms,
            plan: (decision.plan_id > 0).then_some(decision.plan_id),
            action: decision.action.to_owned(),
            reason: decision.reason.to_owned(),
        });
        Ok(decisions.collect())
    }

    fn plan_request(&self, action: Action, rate: PlanRate) -> ManagePlanRequest<'static> {
        ManagePlanRequest {
            action: action as i8,
            timeout_ms: self.timeout_ms(),
            rate: match rate {
                PlanRate::Default => -1,
                PlanRate::Unlimited => 0,
                // A rate of zero must be refused, not taken to mean "no limit".
                PlanRate::BytesPerSecond(rate) => i64::try_from(rate.max(1)).unwrap_or(i64::MAX),
            },
            ..ManagePlanRequest::default()
        }
    }

    async fn one_plan(&self, kind: Kind, what: &str, request: &ManagePlanRequest<'_>) -> Result<Plan, AdminError> {
        required(
            self.manage_plan(kind, what, request).await?,
            ApiKey::ManagePlan,
            "a plan",
        )
    }

    async fn manage_plan(
        &self,
        kind: Kind,
        what: &str,
        request: &ManagePlanRequest<'_>,
    ) -> Result<Option<Plan>, AdminError> {
        let reply = self.call_any(kind, request).await?;
        let response = decode::<ManagePlanRequest<'_>>(&reply)?;
        accept(what, response.error_code, response.error_message)?;
        Ok(response.plans.first().map(Plan::from_wire))
    }
}

impl PlanGoal {
    fn to_wire<'a>(&'a self, mut request: ManagePlanRequest<'a>) -> ManagePlanRequest<'a> {
        request.goal = match self {
            PlanGoal::Unknown => 0,
            PlanGoal::Balance => 1,
            PlanGoal::RemoveBroker(broker) => {
                request.broker_id = broker.0;
                2
            }
            PlanGoal::RemoveBrokerRole(broker) => {
                request.broker_id = broker.0;
                120
            }
            PlanGoal::ReplicationFactor {
                topic,
                replication_factor,
            } => {
                request.topic = topic;
                request.replication_factor = *replication_factor;
                3
            }
            PlanGoal::DrainDirectory { broker, path } => {
                request.broker_id = broker.0;
                request.directory = path;
                121
            }
            PlanGoal::Rebuild => 4,
            PlanGoal::RelieveDisks => 5,
        };
        request
    }

    fn from_wire(plan: &PlanData<'_>) -> PlanGoal {
        match plan.goal {
            1 => PlanGoal::Balance,
            2 => PlanGoal::RemoveBroker(NodeId(plan.broker_id)),
            120 => PlanGoal::RemoveBrokerRole(NodeId(plan.broker_id)),
            3 => PlanGoal::ReplicationFactor {
                topic: plan.topic.to_owned(),
                replication_factor: plan.replication_factor,
            },
            121 => PlanGoal::DrainDirectory {
                broker: NodeId(plan.broker_id),
                path: plan.directory.to_owned(),
            },
            4 => PlanGoal::Rebuild,
            5 => PlanGoal::RelieveDisks,
            _ => PlanGoal::Unknown,
        }
    }
}

impl fmt::Display for PlanGoal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlanGoal::Balance => f.write_str("balance the cluster"),
            PlanGoal::RemoveBroker(broker) => write!(f, "remove broker {broker}"),
            PlanGoal::RemoveBrokerRole(broker) => write!(f, "remove broker {broker} but keep its vote"),
            PlanGoal::ReplicationFactor {
                topic,
                replication_factor,
            } => {
                write!(f, "set the replication factor of {topic} to {replication_factor}")
            }
            PlanGoal::DrainDirectory { broker, path } => write!(f, "drain {path} of broker {broker}"),
            PlanGoal::Rebuild => f.write_str("rebuild lost replicas"),
            PlanGoal::RelieveDisks => f.write_str("relieve nearly full disks"),
            PlanGoal::Unknown => f.write_str("unknown"),
        }
    }
}

impl PlanState {
    /// Whether the plan is running or paused.
    pub fn is_active(self) -> bool {
        matches!(self, PlanState::Running | PlanState::Paused)
    }
}

impl fmt::Display for PlanState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PlanState::Proposed => "proposed",
            PlanState::Running => "running",
            PlanState::Paused => "paused",
            PlanState::Done => "done",
            PlanState::Cancelled => "cancelled",
            PlanState::Failed => "failed",
            PlanState::Unknown => "unknown",
        })
    }
}

impl Plan {
    fn from_wire(plan: &PlanData<'_>) -> Plan {
        Plan {
            id: plan.plan_id,
            goal: PlanGoal::from_wire(plan),
            automatic: plan.automatic,
            state: match plan.state {
                0 => PlanState::Proposed,
                1 => PlanState::Running,
                2 => PlanState::Paused,
                3 => PlanState::Done,
                4 => PlanState::Cancelled,
                5 => PlanState::Failed,
                _ => PlanState::Unknown,
            },
            rate: (plan.rate > 0).then_some(count(plan.rate)),
            started_at_ms: plan.started_at_ms,
            moves_total: count(plan.moves_total),
            moves_done: count(plan.moves_done),
            bytes_total: count(plan.bytes_total),
            bytes_done: count(plan.bytes_done),
            time_left: u64::try_from(plan.time_left_ms).ok().map(Duration::from_millis),
            message: plan.message.to_owned(),
            warnings: plan.warnings.iter().map(|&warning| warning.to_owned()).collect(),
            moves: plan.moves.iter().map(PlanMove::from_wire).collect(),
            brokers: plan.brokers.iter().map(PlanBroker::from_wire).collect(),
        }
    }
}

impl PlanMove {
    fn from_wire(data: &MoveData<'_>) -> PlanMove {
        PlanMove {
            topic: data.topic.to_owned(),
            partition: PartitionId(data.partition_index),
            from: data.from_replicas.iter().copied().map(NodeId).collect(),
            to: data.to_replicas.iter().copied().map(NodeId).collect(),
            bytes: count(data.bytes_total),
            bytes_done: count(data.bytes_done),
            started: data.started,
            reason: data.reason.to_owned(),
        }
    }
}

impl PlanBroker {
    fn from_wire(data: &BrokerData<'_>) -> PlanBroker {
        PlanBroker {
            id: NodeId(data.broker_id),
            rack: data.rack.map(str::to_owned),
            capacity_bytes: (data.capacity_bytes > 0).then_some(count(data.capacity_bytes)),
            before: BrokerLoad {
                replicas: count(data.replicas_before),
                leaders: count(data.leaders_before),
                bytes: count(data.bytes_before),
            },
            after: BrokerLoad {
                replicas: count(data.replicas_after),
                leaders: count(data.leaders_after),
                bytes: count(data.bytes_after),
            },
        }
    }
}

fn count(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}
