//! Shows each broker's latencies, and names the slow and the demoted brokers.

use klamm_client::admin::{BrokerHealth, Symptom};

use super::{Finding, Level};

/// `None` for a sound broker without figures.
pub(super) fn check(health: &BrokerHealth) -> Option<Finding> {
    let figures = figures(health);
    let Some(summary) = &health.summary else {
        return figures.map(|text| Finding::good(&format!("latency of broker {}", health.broker), text));
    };
    let level = if health.is_slow { Level::Bad } else { Level::Warning };
    let figures = figures.map(|text| format!(" ({text})")).unwrap_or_default();
    let (subject, text) = (format!("broker {}", health.broker), format!("it {summary}{figures}"));
    Some(Finding::wrong(level, &subject, text, advice(health)))
}

fn figures(health: &BrokerHealth) -> Option<String> {
    let named = [
        ("syncs", health.sync),
        ("pauses", health.pause),
        ("replication to it", health.as_follower),
        ("replication from it", health.as_leader),
    ];
    let known = named.into_iter().filter_map(|(name, figure)| Some((name, figure?)));
    let texts = known.map(|(name, figure)| format!("{name} {:.0} ms", figure.as_secs_f64() * 1000.0));
    Some(texts.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}

fn advice(health: &BrokerHealth) -> String {
    let broker = health.broker;
    let cause = health.symptom.map(|symptom| match symptom {
        Symptom::Disk | Symptom::Blocked => "check its disk, and the volume's limits and burst credits",
        Symptom::Pauses => "check its CPU limit, swapping and steal time",
        Symptom::Network => "check its link for packet loss and bandwidth limits, and its CPU limit",
        _ => "check its machine and its network",
    });
    let step = if health.demoted_by_operator.is_some() {
        format!("`klamm cluster undemote {broker}` ends the demotion")
    } else if health.demoted_by_controller.is_some() {
        format!("the demotion ends by itself after a probation, or with `klamm cluster undemote {broker}`")
    } else {
        format!("`klamm cluster demote {broker} --leave-isr` lets the other brokers work without it")
    };
    let risk = health
        .is_behind
        .then_some("stop no other broker now, because writes would pause until this one has caught up");
    let steps: Vec<&str> = [cause, Some(&step), risk].into_iter().flatten().collect();
    steps.join("; ")
}
