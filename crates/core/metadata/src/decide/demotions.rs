//! Sets and ends demotions, and moves the leaders and ISR members that this concerns. `latency` finds a slow broker, and
//! `core/slow_brokers` decides when to act.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, Demotion, DemotionScope};
use klamm_metadata_records::requests::SlowBroker;
use klamm_types::{NodeId, TopicPartition};

use super::elections::can_take_over;
use super::overlay::{Overlay, Why};
use super::successors::Successors;
use crate::config::{HISTORY_TOPIC, SLOW_BROKER_ACTION, SlowBrokerAction};
use crate::image::Resource;

/// A broker that is demoted again within this time has relapsed.
const RELAPSE_WITHIN_MS: u64 = 3_600_000;

/// Applies the settings that a request has named. `klamm.demoted` counts even if it has not changed, because its deletion
/// ends an automatic demotion.
pub(super) fn follow_settings(overlay: &mut Overlay, resource: &Resource, is_named: impl Fn(&str) -> bool) {
    match *resource {
        Resource::Broker(broker) if is_named(crate::config::DEMOTED) => {
            let scope = overlay.image().requested_demotion(broker);
            let cause = match scope {
                DemotionScope::None => Cause::OperatorUndemotion,
                DemotionScope::Leaders | DemotionScope::Replicas => Cause::OperatorDemotion,
            };
            let now = overlay.now().0;
            change(overlay, broker, Why::new(cause, ""), |mark| {
                mark.set_manual(scope);
                if scope == DemotionScope::None && mark.automatic() != DemotionScope::None {
                    (mark.is_recovering, mark.changed_at_ms) = (false, now);
                    mark.set_automatic(DemotionScope::None);
                }
            });
        }
        Resource::ClusterDefaults => limit_automatic(overlay),
        Resource::Broker(_) | Resource::Topic(_) | Resource::Group(_) => {}
    }
}

/// Narrows the automatic demotions to the scope that the cluster's setting allows.
fn limit_automatic(overlay: &mut Overlay) {
    let allowed = match overlay.image().slow_broker_action() {
        SlowBrokerAction::Demote(scope) => scope,
        SlowBrokerAction::Report | SlowBrokerAction::None => DemotionScope::None,
    };
    let evidence = format!("{SLOW_BROKER_ACTION} was changed");
    let brokers: Vec<NodeId> = overlay.image().brokers().keys().copied().collect();
    for broker in brokers {
        change(
            overlay,
            broker,
            Why::new(Cause::OperatorUndemotion, &evidence),
            |mark| {
                mark.set_automatic(mark.automatic().min(allowed));
            },
        );
    }
}

/// Demotes a slow broker, or restarts the probation of one that was recovering.
pub(crate) fn demote_slow(overlay: &mut Overlay, slow: &SlowBroker, scope: DemotionScope, distant: Vec<i32>) {
    let now = overlay.now().0;
    change(
        overlay,
        NodeId(slow.broker),
        Why::new(Cause::Slow, &slow.evidence),
        |mark| {
            let is_relapse = mark.changed_at_ms != 0 && now.abs_diff(mark.changed_at_ms) < RELAPSE_WITHIN_MS;
            *mark = Demotion {
                automatic: scope.into(),
                changed_at_ms: now,
                symptom: slow.symptom,
                evidence: slow.evidence.clone(),
                relapses: if is_relapse { mark.relapses.saturating_add(1) } else { 0 },
                is_recovering: false,
                distant,
                ..mark.clone()
            };
        },
    );
}

/// A broker that has passed its probation first rejoins its ISRs, and leads only after a second stage.
pub(crate) fn end_probation_stage(overlay: &mut Overlay, broker: NodeId, evidence: &str) {
    let now = overlay.now().0;
    change(overlay, broker, Why::new(Cause::Recovered, evidence), |mark| {
        mark.is_recovering = mark.automatic() == DemotionScope::Replicas;
        mark.changed_at_ms = now;
        mark.set_automatic(if mark.is_recovering {
            DemotionScope::Leaders
        } else {
            DemotionScope::None
        });
    });
}

pub(crate) fn end_probation(overlay: &mut Overlay, broker: NodeId, evidence: &str) {
    let now = overlay.now().0;
    change(overlay, broker, Why::new(Cause::Recovered, evidence), |mark| {
        (mark.is_recovering, mark.changed_at_ms) = (false, now);
        mark.set_automatic(DemotionScope::None);
    });
}

pub(crate) fn note_behind(overlay: &mut Overlay, broker: NodeId, is_behind: bool) {
    let outdated = overlay
        .image()
        .demotion(broker)
        .filter(|mark| mark.is_behind != is_behind);
    if let Some(mark) = outdated.cloned() {
        overlay.write(Record::Demotion(Demotion { is_behind, ..mark }));
    }
}

/// Gives the broker up to `moves_max` of the partitions that it should lead. Returns how many it still lacks.
pub(crate) fn return_leaders(overlay: &mut Overlay, broker: NodeId, moves_max: usize) -> usize {
    let lacking = overlay.partitions_where(|topic, state| {
        state.replicas.first() == Some(&broker) && state.leader != Some(broker) && &*topic.name != HISTORY_TOPIC
    });
    let why = Why::new(Cause::PreferredElection, "its demotion has ended").about(broker);
    let mut moved = 0;
    for &key in &lacking {
        let state = overlay.image().partition(key.topic, key.partition);
        if moved < moves_max && state.is_some_and(|state| can_take_over(overlay.image(), state, broker)) {
            overlay.change(key, why, |draft| draft.prefer = Some(broker));
            moved += 1;
        }
    }
    lacking.len() - moved
}

/// Writes the edited demotion if it differs, and then the partitions' changes.
fn change(overlay: &mut Overlay, broker: NodeId, why: Why<'_>, edit: impl FnOnce(&mut Demotion)) {
    let Some(state) = overlay.image().broker(broker) else {
        return;
    };
    let old = state.demotion.clone().unwrap_or(Demotion {
        broker: broker.0,
        ..Demotion::default()
    });
    let mut new = old.clone();
    edit(&mut new);
    if new == old {
        return;
    }
    let why = why.about(broker);
    new.decision = Some(overlay.decision(why));
    new.is_behind &= new.manual().max(new.automatic()) == DemotionScope::Replicas;
    overlay.write(Record::Demotion(new));
    // Another demoted broker may have waited for this one to take over.
    let mut successors = Successors::of(overlay, broker);
    for key in shared_with_demoted(overlay, broker) {
        let is_demoted = overlay.image().is_demoted(broker);
        let successor = successors.choose(overlay.image(), key).filter(|_| is_demoted);
        overlay.change(key, why, |draft| draft.prefer = successor);
    }
}

/// The partitions whose ISR has this broker and a demoted one, which may be the same.
pub(super) fn shared_with_demoted(overlay: &Overlay, broker: NodeId) -> Vec<TopicPartition> {
    let image = overlay.image();
    let mut keys = overlay.partitions_where(|_, state| {
        state.isr.contains(&broker) && state.isr.iter().any(|&member| image.is_demoted(member))
    });
    // A group history that went first would return to its coordinator.
    keys.sort_by_cached_key(|&key| image.is_group_history(key));
    keys
}
