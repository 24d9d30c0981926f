//! The part of `klamm dev` that runs in each node: it simulates the faults that arrive on standard input, and logs
//! elections for the cluster's events.

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::Context;
use futures_util::future::BoxFuture;
use klamm_broker::space;
use klamm_control::OWN_CLIENT_ID;
use klamm_kafka::{FaultEffect, FaultSource, FaultStage, FaultSubject, install_fault_source};
use klamm_metadata::config::is_internal_topic;
use klamm_node::Node;
use klamm_transport::cut;
use klamm_types::NodeId;
use klamm_wire::ApiKey;
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

use super::orders::{Order, Report, Simulated, Watch, line};

static OBEYS: AtomicBool = AtomicBool::new(false);

#[derive(Default)]
struct Orders {
    watch: RwLock<Watch>,
    next_question: AtomicU64,
    unanswered: Mutex<BTreeMap<u64, oneshot::Sender<Option<FaultEffect>>>>,
}

/// Follows the orders of `klamm dev` from now on.
pub fn obey() -> anyhow::Result<()> {
    OBEYS.store(true, Ordering::Relaxed);
    let orders = Arc::new(Orders::default());
    install_fault_source(Box::new(Source(orders.clone())));
    let work = move || {
        let lines = std::io::stdin().lock().lines().map_while(Result::ok);
        for order in lines.filter_map(|line| serde_json::from_str(&line).ok()) {
            orders.follow(order);
        }
    };
    let thread = std::thread::Builder::new().name("klamm-dev-faults".to_owned());
    thread
        .spawn(work)
        .map(drop)
        .context("listening for commands from klamm dev")
}

/// Logs the partitions that this node takes over from others, if it belongs to `klamm dev` and its log level asks for them.
pub fn log_elections(node: &Arc<Node>, id: NodeId) {
    if !OBEYS.load(Ordering::Relaxed) || !tracing::enabled!(target: "klamm_elections", tracing::Level::DEBUG) {
        return;
    }
    let (node, mut changes) = (node.clone(), node.image_changes());
    tokio::spawn(async move {
        let mut before = node.image();
        while changes.changed().await.is_ok() {
            let image = node.image();
            let won = image.partitions().filter(|(topic, number, state)| {
                let was_elsewhere = before
                    .partition(topic.id, *number)
                    .is_some_and(|old| old.leader != Some(id));
                state.leader == Some(id) && was_elsewhere && !is_internal_topic(&topic.name)
            });
            let won: Vec<String> = won
                .map(|(topic, number, _)| format!("{}-{number}", topic.name))
                .collect();
            if !won.is_empty() {
                tracing::debug!(target: "klamm_elections", "now the leader of {}", won.join(", "));
            }
            before = image;
        }
    });
}

impl Orders {
    fn follow(&self, order: Order) {
        match order {
            Order::Simulate(fault) => {
                match fault {
                    Simulated::Cut => cut::cut_off(),
                    Simulated::Nothing | Simulated::Full | Simulated::Slow { .. } => cut::reconnect(),
                }
                space::pretend_full(fault == Simulated::Full);
                klamm_os::slow_disk::set_delay_ms(fault.sync_delay_ms().unwrap_or(0));
                tracing::info!("simulated for klamm dev: this node {}", fault.predicate());
                report(&Report::Simulating(fault));
            }
            Order::Watch(watch) => {
                let version = watch.version;
                *self.watch.write() = watch;
                report(&Report::Watching { version });
            }
            Order::Answer { question, effect } => {
                if let Some(asker) = self.unanswered.lock().remove(&question) {
                    // An error means that the request's connection has closed.
                    let _ = asker.send(effect);
                }
            }
        }
    }
}

fn report(report: &Report) {
    // An error means that `klamm dev` has ended, and this node ends with it.
    let _ = std::io::stdout().write_all(line(report).as_bytes());
}

struct Source(Arc<Orders>);

impl FaultSource for Source {
    fn watches(&self, stage: FaultStage, api: ApiKey, client_id: &str) -> bool {
        self.0.watch.read().requests.contains(&(stage, api.code())) && client_id != OWN_CLIENT_ID
    }

    fn choose(&self, stage: FaultStage, subject: &FaultSubject) -> BoxFuture<'static, Option<FaultEffect>> {
        let (question, subject) = (
            self.0.next_question.fetch_add(1, Ordering::Relaxed),
            Box::new(subject.clone()),
        );
        let (asker, answer) = oneshot::channel();
        self.0.unanswered.lock().insert(question, asker);
        report(&Report::Question {
            question,
            stage,
            subject,
        });
        Box::pin(async move { answer.await.ok().flatten() })
    }
}
