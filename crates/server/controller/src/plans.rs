//! The shell around the planner's executor. It makes no decisions.
//!
//! The executor computes on a blocking thread and submits its steps like any other client of the metadata core, so
//! planning never delays fencing or elections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{
    ControllerReply, ManagePlanReply, ManagePlanRequest, ReportUsageReply, ReportUsageRequest, UpdatePlanRequest,
};
use klamm_planner::{Action, Executor, Gauges, Managed, Quorum, View};
use klamm_types::{ErrorCode, Moment, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::node::{Node, Running};
use crate::quorum::handover::hand_over;
use crate::quorum::voters::{self, VoterAction, VoterChange};
use crate::raft::LeaderId;
use crate::raft::machine::leader_term;
use crate::service::BrokerService;
use crate::shell::not_controller;
use crate::system::blocking;

const STEP_INTERVAL: Duration = Duration::from_millis(250);
/// While a plan is active, a metadata change also triggers a step, but at most this often.
const STEP_PAUSE_MIN: Duration = Duration::from_millis(20);
/// How often an operator's request checks for a missing usage report.
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(50);
const ACTION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Plans {
    /// Locked from a decision until its update is applied, so that the next decision sees the update.
    term: Arc<AsyncMutex<Term>>,
    /// Operators queue here first, so that many previews cannot starve the active plan.
    operator: AsyncMutex<()>,
    /// Each broker's latest report. Reports are only parsed when the executor has work to do.
    reports: Mutex<BTreeMap<NodeId, (Moment, ReportUsageRequest)>>,
    pub gauges: Mutex<Gauges>,
}

#[derive(Default)]
struct Term {
    leader: Option<LeaderId>,
    executor: Executor,
}

type Turn = OwnedMutexGuard<Term>;

/// Steps the executor whenever this node is the active controller.
pub async fn run(node: Arc<Node>, running: Running) {
    let mut tick = node.every(STEP_INTERVAL);
    let mut applied = node.feed.watch();
    let mut acting = node.acting.subscribe();
    loop {
        let is_acting = acting.borrow_and_update().is_some();
        let has_plan = node.feed.image().active_plan().is_some();
        tokio::select! {
            () = node.stopped() => return,
            _ = acting.changed() => {}
            _ = tick.tick(), if is_acting => {}
            _ = applied.changed(), if has_plan => {}
        }
        let began = Instant::now();
        let Some((turn, action)) = step(&node, &running).await else {
            continue;
        };
        // Resting for as long as the step took limits planning to half a core.
        let pause = began.elapsed().max(STEP_PAUSE_MIN);
        if let Some(action) = action {
            match timeout(ACTION_TIMEOUT, perform(&node, &running, turn, action)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::info!(error, "a step of the plan failed and will be retried"),
                Err(_) => tracing::info!("a step of the plan timed out and will be retried"),
            }
        } else {
            drop(turn);
        }
        if has_plan {
            sleep(pause).await;
        }
    }
}

async fn step(node: &Node, running: &Running) -> Option<(Turn, Option<Action>)> {
    let mut turn = take_turn(node).await?;
    let work = |executor: &mut Executor, view: &View<'_>| (executor.step(view), executor.gauges(view.image));
    let image = node.feed.image();
    let (turn, (action, gauges)) = if Executor::is_idle(&image) {
        let view = View {
            now: node.moment(),
            image: &image,
            quorum: &quorum(running),
        };
        let result = work(&mut turn.executor, &view);
        (turn, result)
    } else {
        compute(node, running, turn, work).await.ok()?
    };
    *node.plans.gauges.lock() = gauges;
    Some((turn, action))
}

async fn perform(node: &Arc<Node>, running: &Running, turn: Turn, action: Action) -> Result<(), String> {
    // Changes to the quorum can take seconds, and operators need not wait for them.
    let _turn = matches!(action, Action::Update(_)).then_some(turn);
    let change = |node_id, action| {
        voters::change(
            running,
            VoterChange {
                node_id,
                store_id: None,
                action,
            },
        )
    };
    let changed = match action {
        Action::Update(update) => {
            let reply = submit(node, update).await.map_err(|status| status.to_string())?;
            return if reply.error_code == 0 {
                Ok(())
            } else {
                Err(reply.error_message)
            };
        }
        Action::AddVoter(id) => change(id, VoterAction::Add).await,
        Action::RemoveVoter(id) => change(id, VoterAction::Remove).await,
        Action::ForgetObserver(id) => voters::forget_observer(running, id).await,
        Action::Resign => {
            if running.leadership().is_some() {
                hand_over(running, &node.feed.image()).await;
            }
            Ok(())
        }
    };
    changed.map_err(|error| error.to_string())
}

/// Keeps the report if it comes from the broker's current registration.
pub fn report(node: &Node, report: ReportUsageRequest) -> ControllerReply {
    let (image, id) = (node.feed.image(), NodeId(report.broker));
    let mut reports = node.plans.reports.lock();
    reports.retain(|&id, _| image.broker(id).is_some());
    if image
        .broker(id)
        .is_some_and(|broker| broker.epoch.0 == report.broker_epoch)
    {
        reports.insert(id, (node.moment(), report));
    }
    ControllerReply {
        reply: Some(Reply::ReportUsage(ReportUsageReply {})),
        ..ControllerReply::default()
    }
}

/// Answers an operator. The caller limits the time.
pub async fn manage(
    node: &Arc<Node>,
    running: &Running,
    mut request: ManagePlanRequest,
) -> Result<ControllerReply, Status> {
    let mut applied_index = 0;
    let reply = loop {
        let operator = node.plans.operator.lock().await;
        let Some(turn) = take_turn(node).await else {
            return Ok(not_controller());
        };
        let asked = request.clone();
        let (turn, managed) = compute(node, running, turn, move |executor, view| executor.manage(view, &asked)).await?;
        match managed {
            Ok(Managed::Reply(reply)) => break reply,
            Ok(Managed::Update(update)) => {
                let plan = update.plan.as_ref().map_or(0, |plan| plan.id);
                let reply = submit(node, update).await?;
                if reply.error_code != 0 {
                    return Ok(reply);
                }
                applied_index = reply.applied_index;
                request = ManagePlanRequest {
                    plan,
                    ..ManagePlanRequest::default()
                };
            }
            Err(refusal) if refusal.code == ErrorCode::RequestTimedOut => {
                drop((turn, operator));
                sleep(REPORT_POLL_INTERVAL).await;
            }
            Err(refusal) => {
                break ManagePlanReply {
                    error_code: i32::from(refusal.code.code()),
                    error_message: refusal.message,
                    ..ManagePlanReply::default()
                };
            }
        }
    };
    Ok(ControllerReply {
        applied_index,
        reply: Some(Reply::ManagePlan(reply)),
        ..ControllerReply::default()
    })
}

/// Locks the current term's executor. `None` unless this node is the active controller with an up-to-date image.
async fn take_turn(node: &Node) -> Option<Turn> {
    let mut turn = node.plans.term.clone().lock_owned().await;
    let leader = *node.acting.borrow();
    if turn.leader != leader {
        *turn = Term {
            leader,
            executor: Executor::default(),
        };
        *node.plans.gauges.lock() = Gauges::default();
    }
    (node.feed.image().applied_term() == leader_term(&leader?)).then_some(turn)
}

async fn compute<T: Send + 'static>(
    node: &Node,
    running: &Running,
    mut turn: Turn,
    work: impl FnOnce(&mut Executor, &View<'_>) -> T + Send + 'static,
) -> Result<(Turn, T), Status> {
    let reports = std::mem::take(&mut *node.plans.reports.lock());
    let (now, image, quorum) = (node.moment(), node.feed.image(), quorum(running));
    let computed = blocking(move || {
        for (received, report) in reports.values() {
            turn.executor.report(*received, report);
        }
        let result = work(
            &mut turn.executor,
            &View {
                now,
                image: &image,
                quorum: &quorum,
            },
        );
        Ok((turn, result))
    });
    computed
        .await
        .map_err(|error| Status::unavailable(format!("running the planner: {error}")))
}

/// Submits an update. A refusal becomes the error of the whole reply.
async fn submit(node: &Arc<Node>, update: UpdatePlanRequest) -> Result<ControllerReply, Status> {
    let service = BrokerService::new(node.clone());
    let mut reply = service
        .decide(node.node_id(), Request::UpdatePlan(update), ACTION_TIMEOUT, None)
        .await?;
    if let Some(Reply::UpdatePlan(result)) = reply.reply.take() {
        (reply.error_code, reply.error_message) = (result.error_code, result.error_message);
    }
    Ok(reply)
}

fn quorum(running: &Running) -> Quorum {
    let metrics = running.raft.metrics().borrow_watched().clone();
    let members = &metrics.membership_config;
    let mut quorum = Quorum {
        leader: running.node_of(running.raft_id),
        ..Quorum::default()
    };
    // A node with a replaced store is a member twice. Its voter determines whether the node counts as alive.
    for id in members.voter_ids().chain(members.membership().non_write_voter_ids()) {
        let Some(node) = members.get_node(&id).map(|member| member.node_id) else {
            continue;
        };
        if members.voter_ids().any(|voter| voter == id) {
            quorum.voters.insert(node);
        } else if quorum.voters.contains(&node) {
            continue;
        } else {
            quorum.observers.insert(node);
        }
        if voters::is_alive(running, &metrics, id) {
            quorum.alive.insert(node);
        }
    }
    quorum
}
