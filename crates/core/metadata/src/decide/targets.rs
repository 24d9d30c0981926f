//! Adds replicas to topics that are below their target replication factor, with ordinary moves.
//!
//! The [`SYSTEM_TOPICS`] take their target from the current settings. Another topic has a target only if it was created
//! with the default factor while the cluster had too few brokers. An operator who lowers a factor overrides the target.
//! Replicas are never removed here.
//!
//! The two markers are stored among the topic's settings, and so share the topic's lifetime. They are not in the table of
//! settings, so clients can neither see nor set them.

use std::sync::Arc;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_types::{PartitionId, TopicPartition};

use super::moves::start_move;
use super::overlay::Overlay;
use super::placement::{can_receive, extend};
use crate::config::{HISTORY_TOPIC, OFFSETS_TOPIC, SYSTEM_TOPICS};
use crate::feature::SAFEGUARDS_LEVEL;
use crate::image::{Image, PartitionState, Resource, Topic, config_message};

/// The default replication factor that a topic has not reached yet.
const PENDING: &str = "klamm.replication.pending";
/// The target of a system topic at the time when an operator chose fewer replicas. A higher target applies again.
const WAIVED: &str = "klamm.replication.waived";

/// How many partitions copy their missing replicas at a time.
const MOVES_MAX: usize = 128;
/// How many topics start moves in one call. The placement for each topic counts all replicas of the cluster.
const TOPICS_MAX: usize = 16;

/// Starts moves for partitions that are below their target. Waits while a plan is active, because a plan may be
/// emptying a broker or lowering a factor.
pub fn raise_replication(overlay: &mut Overlay) {
    let image = overlay.image();
    if image.active_plan().is_some() {
        return;
    }
    let topics = topics_with_targets(image);
    // A move to a dead broker must not hold up the other partitions.
    let is_copying = |state: &PartitionState| {
        state.leader.is_some()
            && state
                .adding()
                .any(|id| can_receive(image, id) && !state.isr.contains(&id))
    };
    let states = topics.iter().flat_map(|(topic, _)| &topic.partitions);
    let mut room = MOVES_MAX.saturating_sub(states.filter(|state| is_copying(state)).count());
    let mut raised = 0;
    for (topic, target) in topics {
        clear_markers(overlay, &topic, target);
        if raised < TOPICS_MAX && marker(overlay.image(), &topic.name, WAIVED) < Some(target) {
            let started = raise(overlay, &topic, target, room);
            room -= started;
            raised += usize::from(started > 0);
        }
    }
}

/// Records the default replication factor of a new topic that has fewer replicas.
pub(super) fn remember_default(overlay: &mut Overlay, name: &str) {
    let image = overlay.image();
    let target = image.default_factor(name);
    let is_short = image
        .topic_by_name(name)
        .is_some_and(|topic| !has_reached(topic, target));
    if is_short && !SYSTEM_TOPICS.contains(&name) && name != HISTORY_TOPIC && image.metadata_level() >= SAFEGUARDS_LEVEL
    {
        set_marker(overlay, name, PENDING, Some(target));
    }
}

/// Keeps [`raise_replication`] from undoing a move that lowers a partition to `factor` replicas.
pub(super) fn waive(overlay: &mut Overlay, key: TopicPartition, factor: usize) {
    let Some(name) = overlay.image().topic(key.topic).map(|topic| Arc::clone(&topic.name)) else {
        return;
    };
    let name = if &*name == HISTORY_TOPIC { OFFSETS_TOPIC } else { &name };
    set_marker(overlay, name, PENDING, None);
    let target = overlay.image().system_factor(name).filter(|&target| factor < target);
    if target.is_some() && overlay.image().topic_by_name(name).is_some() {
        set_marker(overlay, name, WAIVED, target);
    }
}

/// Whether the controller keeps this entry among a topic's settings for its own use.
pub fn is_marker(setting: &str) -> bool {
    matches!(setting, PENDING | WAIVED)
}

/// The system topics come first, because every client depends on them.
fn topics_with_targets(image: &Image) -> Vec<(Arc<Topic>, usize)> {
    let system = SYSTEM_TOPICS
        .into_iter()
        .filter_map(|name| Some((name, image.system_factor(name)?)));
    let pending =
        image
            .configs()
            .range(..Resource::Group("".into()))
            .filter_map(|(resource, settings)| match resource {
                Resource::Topic(name) => Some((&**name, settings.get(PENDING)?.parse().ok()?)),
                _ => None,
            });
    let mut topics = Vec::new();
    for (name, target) in system.chain(pending) {
        topics.extend(image.topic_by_name(name).map(|topic| (Arc::clone(topic), target)));
    }
    topics
}

/// A waiver ends when no replica could be added anyway, so a cluster that shrinks and grows again regains its target.
fn clear_markers(overlay: &mut Overlay, topic: &Topic, target: usize) {
    if has_reached(topic, target) {
        set_marker(overlay, &topic.name, PENDING, None);
    }
    if has_reached(topic, target.min(overlay.image().brokers().len())) {
        set_marker(overlay, &topic.name, WAIVED, None);
    }
}

fn has_reached(topic: &Topic, factor: usize) -> bool {
    topic
        .partitions
        .iter()
        .all(|state| !state.is_moving() && state.replicas.len() >= factor)
}

/// Starts up to `room` moves, and returns their number.
fn raise(overlay: &mut Overlay, topic: &Topic, target: usize, room: usize) -> usize {
    let image = overlay.image();
    let can_grow = |state: &PartitionState| {
        let mut others = image.brokers().keys().filter(|id| !state.replicas.contains(id));
        state.replicas.len() < target
            && !state.is_moving()
            && state.leader.is_some()
            && others.any(|&id| can_receive(image, id))
    };
    let short = (0..)
        .zip(&topic.partitions)
        .filter(|(_, state)| can_grow(state))
        .take(room);
    let (partitions, lists): (Vec<_>, Vec<_>) = short
        .map(|(number, state)| (PartitionId(number), state.replicas.clone()))
        .unzip();
    if partitions.is_empty() {
        return 0;
    }
    let evidence = format!("the configured replication factor is {target}");
    let mut started = 0;
    for (partition, replicas) in partitions.into_iter().zip(extend(image, &lists, target)) {
        let key = TopicPartition {
            topic: topic.id,
            partition,
        };
        started += usize::from(start_move(overlay, key, &replicas, &evidence).is_ok());
    }
    tracing::info!(
        topic = &*topic.name,
        partitions = started,
        "adding replicas: {evidence}"
    );
    started
}

fn marker(image: &Image, topic: &str, name: &str) -> Option<usize> {
    image.config(&Resource::Topic(topic.into()), name)?.parse().ok()
}

fn set_marker(overlay: &mut Overlay, topic: &str, name: &str, factor: Option<usize>) {
    if marker(overlay.image(), topic, name) != factor {
        let value = factor.map(|factor| factor.to_string());
        overlay.write(Record::Config(config_message(
            &Resource::Topic(topic.into()),
            name,
            value,
        )));
    }
}
