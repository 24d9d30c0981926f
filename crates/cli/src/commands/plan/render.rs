//! Formats a plan as text or JSON.

use klamm_client::admin::{BrokerLoad, Plan, PlanBroker, PlanMove, PlanState};
use klamm_types::counted;
use serde_json::{Value, json};

use crate::commands::{node_ids, nodes};
use crate::output::Table;
use crate::units::{self, duration, size};

/// The number of moves that the text lists.
const MOVES_MAX: usize = 20;
const BAR_WIDTH: usize = 16;

pub fn to_json(plan: &Plan) -> Value {
    let load = |load: BrokerLoad| json!({"replicas": load.replicas, "leaders": load.leaders, "bytes": load.bytes});
    let broker = |broker: &PlanBroker| {
        json!({
            "id": broker.id.0, "rack": broker.rack, "capacity_bytes": broker.capacity_bytes,
            "before": load(broker.before), "after": load(broker.after),
        })
    };
    let step = |step: &PlanMove| {
        json!({
            "topic": step.topic, "partition": step.partition.0, "from": node_ids(&step.from), "to": node_ids(&step.to),
            "bytes": step.bytes, "bytes_done": step.bytes_done, "started": step.started, "reason": step.reason,
        })
    };
    let is_started = plan.state != PlanState::Proposed;
    json!({
        "id": is_started.then_some(plan.id),
        "goal": plan.goal.to_string(),
        "automatic": plan.automatic,
        "state": plan.state.to_string(),
        "bytes_per_second": plan.rate,
        "started_at_ms": is_started.then_some(plan.started_at_ms),
        "moves_total": plan.moves_total,
        "moves_done": plan.moves_done,
        "bytes_total": plan.bytes_total,
        "bytes_done": plan.bytes_done,
        "time_left_ms": plan.time_left.map(|time| time.as_millis()),
        "message": plan.message,
        "warnings": plan.warnings,
        "moves": plan.moves.iter().map(step).collect::<Vec<_>>(),
        "brokers": plan.brokers.iter().map(broker).collect::<Vec<_>>(),
    })
}

/// The remaining moves, their effect on each broker, and the summary.
pub fn details(plan: &Plan) -> String {
    if plan.moves.is_empty() {
        return summary(plan);
    }
    let mut moves = Table::new(&["PARTITION", "FROM", "TO", "COPY", "REASON"]);
    let shown = &plan.moves[..plan.moves.len().min(MOVES_MAX)];
    for step in shown {
        let bytes = if step.started {
            format!("{} of {}", size(step.bytes_done), size(step.bytes))
        } else {
            size(step.bytes)
        };
        let partition = format!("{}-{}", step.topic, step.partition);
        moves.row(vec![
            partition,
            nodes(&step.from),
            nodes(&step.to),
            bytes,
            step.reason.clone(),
        ]);
    }
    let hidden = match plan.moves_total.saturating_sub(plan.moves_done + shown.len() as u64) {
        0 => String::new(),
        hidden => format!("… and {hidden} more\n"),
    };
    let mut brokers = Table::new(&["BROKER", "RACK", "REPLICAS", "LEADERS", "DATA"]);
    for broker in &plan.brokers {
        let change = |show: fn(BrokerLoad) -> String| match (show(broker.before), show(broker.after)) {
            (before, after) if before == after => before,
            (before, after) => format!("{before} → {after}"),
        };
        brokers.row(vec![
            broker.id.to_string(),
            broker.rack.clone().unwrap_or_default(),
            change(|load| load.replicas.to_string()),
            change(|load| load.leaders.to_string()),
            change(|load| size(load.bytes)),
        ]);
    }
    format!("{moves}{hidden}\n{brokers}\n{}", summary(plan))
}

/// The plan's goal, state and totals, followed by the controller's message and warnings.
pub fn summary(plan: &Plan) -> String {
    let Plan {
        id,
        goal,
        state,
        message,
        ..
    } = plan;
    let rate = match plan.rate {
        Some(rate) => format!("at {} per broker", units::rate(rate)),
        None => "without a rate limit".to_owned(),
    };
    let name = format!(
        "{}plan {id} ({goal})",
        if plan.automatic { "self-healing " } else { "" }
    );
    let mut lines = vec![match state {
        PlanState::Proposed if plan.moves_total == 0 && plan.warnings.is_empty() => {
            format!("no moves are needed to {goal}")
        }
        PlanState::Proposed if plan.moves_total == 0 => format!("plan to {goal}: 0 moves"),
        PlanState::Proposed => {
            let time = plan
                .time_left
                .map(|time| format!(", about {}", duration(time)))
                .unwrap_or_default();
            format!(
                "plan to {goal}: {}, {} to copy{time} {rate}",
                counted(plan.moves_total, "move"),
                size(plan.bytes_total)
            )
        }
        PlanState::Running => format!("{name} is running {rate}: {}", totals(plan)),
        PlanState::Paused => format!("{name} is paused and will resume {rate}: {}", totals(plan)),
        PlanState::Done => format!("{name} is done: {message}"),
        PlanState::Cancelled => format!("{name} was cancelled: {message}"),
        _ => format!("{name} {state}: {message}"),
    }];
    let has_ended = !state.is_active() && *state != PlanState::Proposed;
    if !has_ended && !message.is_empty() {
        lines.push(message.clone());
    }
    lines.extend(plan.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.join("\n")
}

/// The progress bar of an active plan.
pub fn progress(plan: &Plan) -> String {
    let share = |done: u64, total: u64| done.saturating_mul(100).checked_div(total);
    let percent = share(plan.bytes_done, plan.bytes_total).or(share(plan.moves_done, plan.moves_total));
    // The totals are estimates, and an active plan is never complete.
    let percent = percent.unwrap_or(0).min(99) as usize;
    let bar = "#".repeat(percent * BAR_WIDTH / 100);
    let paused = if plan.state == PlanState::Paused {
        ", paused"
    } else {
        ""
    };
    format!("[{bar:-<BAR_WIDTH$}] {percent:2}%  {}{paused}", totals(plan))
}

fn totals(plan: &Plan) -> String {
    let time = plan
        .time_left
        .map(|time| format!(", {} left", duration(time)))
        .unwrap_or_default();
    format!(
        "{}/{} moves, {} of {}{time}",
        plan.moves_done,
        plan.moves_total,
        size(plan.bytes_done),
        size(plan.bytes_total)
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn progress_follows_bytes_or_else_moves() {
        let bar = |bytes_done, bytes_total| {
            let time_left = Some(Duration::from_secs(150));
            progress(&Plan {
                moves_done: 1,
                moves_total: 4,
                bytes_done,
                bytes_total,
                time_left,
                ..Plan::default()
            })
        };
        assert_eq!(
            bar(512 << 20, 1 << 30),
            "[########--------] 50%  1/4 moves, 512 MiB of 1 GiB, 3 min left"
        );
        assert_eq!(bar(0, 0), "[####------------] 25%  1/4 moves, 0 B of 0 B, 3 min left");
        assert_eq!(bar(9, 5), "[###############-] 99%  1/4 moves, 9 B of 5 B, 3 min left");
    }
}
