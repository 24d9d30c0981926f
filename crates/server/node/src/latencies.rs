//! The controller's assessment of all brokers, which comes with the replies to this broker's heartbeats. Every broker
//! can thus name a slow one, even if that one no longer answers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_broker::backend::BrokerHealth;
use klamm_broker::metrics::{Family, Value};
use klamm_metadata::Image;
use klamm_metadata_records::metadata::{DemotionScope, Symptom};
use klamm_metadata_records::requests::{Assessment, BrokerLatency};
use klamm_types::NodeId;
use tokio::sync::watch;

klamm_broker::definitions! {
    "klamm_";
    /// This broker's recent latencies, as the controller compares them: its `sync`s, its process's `pause`s, and
    /// replication to it as a `follower` and from it as a `leader`.
    LATENCY = "broker_latency_seconds": Gauge, "seconds", ["kind"];
    /// 1 for a broker that is much slower than the others. Every broker reports it, and sound brokers have no series.
    SLOW = "cluster_slow_broker": Gauge, "", ["broker", "symptom"];
    /// 1 for a broker that is demoted from its `leaders` or `replicas`, by an `operator` or the `controller`.
    DEMOTED = "cluster_demoted_broker": Gauge, "", ["broker", "scope", "by"];
    /// 1 for a demoted broker that lags by more than `klamm.demotion.lag.max.ms`.
    BEHIND = "cluster_demoted_broker_behind": Gauge, "", ["broker"];
}

/// An older assessment says nothing about the present.
const AGE_MAX: Duration = Duration::from_secs(5);

/// The latest assessment. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Assessments(watch::Sender<Option<(Instant, Assessment)>>);

impl Assessments {
    pub fn keep(&self, news: Option<Assessment>) {
        if let Some(assessment) = news {
            self.0.send_replace(Some((Instant::now(), assessment)));
        }
    }

    /// Resolves when this broker's clients may be waiting in vain, although other brokers have taken over: with each
    /// assessment while it is blocked, and once after a demotion for its link. `image` gives the newest metadata.
    pub async fn strand_clients(&self, me: NodeId, image: impl Fn() -> Arc<Image>) {
        let link_demotion = |image: &Image| {
            let mark = image.demotion(me).filter(|mark| mark.symptom() == Symptom::Network)?;
            (mark.automatic() != DemotionScope::None && !mark.is_recovering).then_some(mark.changed_at_ms)
        };
        let (known, mut news) = (link_demotion(&image()), self.0.subscribe());
        while news.changed().await.is_ok() {
            let (latest, image) = (news.borrow_and_update(), image());
            let slow = latest.as_ref().and_then(|(_, assessment)| assessment.slow.as_ref());
            let is_blocked = slow.is_some_and(|slow| slow.broker == me.0 && slow.symptom() == Symptom::Blocked);
            let is_replaced = !image.is_alive(me) || image.is_demoted(me);
            if (is_blocked && is_replaced) || link_demotion(&image).is_some_and(|at| Some(at) != known) {
                return;
            }
        }
    }

    pub fn health(&self, image: &Image) -> Vec<BrokerHealth> {
        let latest = self.0.borrow().clone().filter(|(at, _)| at.elapsed() < AGE_MAX);
        let assessment = latest.map(|(_, assessment)| assessment).unwrap_or_default();
        let brokers = image.brokers().keys();
        brokers.map(|&broker| health(image, &assessment, broker)).collect()
    }

    pub fn families(&self, image: &Image, me: NodeId) -> [Family; 4] {
        let [mut latency, mut slow, mut demoted, mut behind] = [&LATENCY, &SLOW, &DEMOTED, &BEHIND].map(Family::new);
        for health in self.health(image) {
            let (broker, one) = (health.broker.to_string(), || Value::Gauge(1.0));
            for (kind, us) in health.latency.iter().filter(|_| health.broker == me).flat_map(figures) {
                latency.push(vec![kind.to_owned()], Value::Gauge(us as f64 / 1e6));
            }
            if health.is_slow {
                slow.push(vec![broker.clone(), last_word(health.symptom.as_str_name())], one());
            }
            for (scope, by) in [(health.manual, "operator"), (health.automatic, "controller")] {
                if scope != DemotionScope::None {
                    demoted.push(
                        vec![broker.clone(), last_word(scope.as_str_name()), by.to_owned()],
                        one(),
                    );
                }
            }
            if health.is_behind {
                behind.push(vec![broker], one());
            }
        }
        [latency, slow, demoted, behind]
    }
}

fn figures(latency: &BrokerLatency) -> impl Iterator<Item = (&'static str, u64)> {
    let all = [
        ("sync", latency.sync_us),
        ("pause", Some(latency.pause_us)),
        ("follower", latency.follower_us),
        ("leader", latency.leader_us),
    ];
    all.into_iter().filter_map(|(kind, us)| Some((kind, us?)))
}

/// `SYMPTOM_DISK` as `disk`.
fn last_word(name: &str) -> String {
    name.rsplit('_').next().unwrap_or(name).to_ascii_lowercase()
}

fn adjective(symptom: Symptom) -> &'static str {
    match symptom {
        Symptom::Blocked => "blocked",
        Symptom::Flapping => "flapping",
        Symptom::Disk | Symptom::Pauses | Symptom::Network | Symptom::Unknown => "slow",
    }
}

fn health(image: &Image, assessment: &Assessment, broker: NodeId) -> BrokerHealth {
    let slow = assessment.slow.as_ref().filter(|slow| slow.broker == broker.0);
    let mark = image.demotion(broker).cloned().unwrap_or_default();
    let scope = image.demotion_scope(broker);
    let is_behind = scope == DemotionScope::Replicas && (mark.is_behind || !image.is_alive(broker));
    let (symptom, finding) = match slow {
        Some(slow) => (
            slow.symptom(),
            format!("is {}: {}", adjective(slow.symptom()), slow.evidence),
        ),
        None if mark.automatic() == DemotionScope::None => (Symptom::Unknown, String::new()),
        None => (
            mark.symptom(),
            format!(
                "is on probation after it was {} ({})",
                adjective(mark.symptom()),
                mark.evidence
            ),
        ),
    };
    let demoter = if mark.manual() == scope {
        "an operator"
    } else {
        "the controller"
    };
    let demotion = match scope {
        DemotionScope::None => String::new(),
        DemotionScope::Leaders => format!("was demoted from its leaderships by {demoter}"),
        DemotionScope::Replicas => format!("was demoted from its leaderships and ISRs by {demoter}"),
    };
    let lag = if is_behind { "has not caught up" } else { "" };
    let mut clauses = vec![finding.as_str(), &demotion, lag];
    clauses.retain(|clause| !clause.is_empty());
    BrokerHealth {
        broker,
        latency: assessment.brokers.iter().find(|one| one.broker == broker.0).copied(),
        is_slow: slow.is_some(),
        symptom,
        manual: mark.manual(),
        automatic: mark.automatic(),
        is_behind,
        summary: clauses.join("; it "),
    }
}
