//! What concerns the cluster as a whole: its id and the levels of its features, which controller is active, and the
//! producer ids that were given out.

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{
    Cause, ClusterIdentity, ControllerChange, FeatureLevel, FirstLevel, ProducerIds,
};
use klamm_metadata_records::requests::{
    AllocateProducerIdsReply, AllocateProducerIdsRequest, ControllerFeatures, FeatureUpdate, UpdateFeaturesReply,
    UpdateFeaturesRequest, UpgradeType,
};
use klamm_types::{BrokerEpoch, ClusterId, ErrorCode, NodeId, Timestamp};

use super::overlay::{Overlay, Refusal, Why, error_fields};
use crate::feature::{FEATURES, METADATA_LEVEL, SAFEGUARDS_LEVEL, knows, levels_of_controller};
use crate::image::Image;

/// Writes what an empty quorum lacks: the cluster id (random if none is given) and the metadata level. Returns whether
/// records were written.
pub fn bootstrap(overlay: &mut Overlay, given: Option<ClusterId>, level: u32) -> bool {
    let mut wrote = false;
    if overlay.image().cluster_id().is_none() {
        let id = given.unwrap_or_else(|| ClusterId::from_u128(overlay.random_u128()));
        let cluster_id = id_bytes(id.as_bytes());
        overlay.write(Record::ClusterIdentity(ClusterIdentity { cluster_id }));
        wrote = true;
    }
    if overlay.image().metadata_level() == 0 {
        overlay.write(Record::FeatureLevel(FeatureLevel {
            name: METADATA_LEVEL.to_string(),
            level,
        }));
        wrote = true;
    }
    wrote
}

/// Distinguishes a new cluster from an upgraded one, which keeps its old defaults.
pub fn record_first_level(overlay: &mut Overlay) {
    let level = overlay.image().metadata_level();
    if level >= SAFEGUARDS_LEVEL {
        overlay.write(Record::FirstLevel(FirstLevel { level }));
    }
}

pub(super) fn update_features(overlay: &mut Overlay, request: &UpdateFeaturesRequest) -> UpdateFeaturesReply {
    let mut updates = request.updates.iter();
    let checked = updates.try_for_each(|update| check(overlay, update, &request.controllers));
    if checked.is_ok() && !request.validate_only {
        for update in &request.updates {
            if overlay.image().features().get(&update.name).copied().unwrap_or(0) != update.max_level {
                overlay.write(Record::FeatureLevel(FeatureLevel {
                    name: update.name.clone(),
                    level: update.max_level,
                }));
            }
        }
    }
    let (error_code, error_message) = error_fields(&checked);
    UpdateFeaturesReply {
        error_code,
        error_message,
    }
}

/// Whether the level may be finalized. The level that is finalized already always may.
fn check(overlay: &Overlay, update: &FeatureUpdate, controllers: &[ControllerFeatures]) -> Result<(), Refusal> {
    let refuse = |text: String| Err(Refusal::new(ErrorCode::InvalidUpdateVersion, text));
    let (name, level) = (&update.name, update.max_level);
    let Some(feature) = FEATURES.iter().find(|feature| feature.name == *name) else {
        return refuse(format!(
            "There is no feature {name}. The controller does not support this feature."
        ));
    };
    let current = overlay.image().features().get(name).copied().unwrap_or(0);
    if level == current {
        return Ok(());
    }
    let (min, max) = (feature.min_level, feature.max_level);
    if !(min..=max).contains(&level) {
        return refuse(format!(
            "{name} has levels {min} to {max} on the active controller, not {level}"
        ));
    }
    let downgrade = matches!(
        update.upgrade_type(),
        UpgradeType::SafeDowngrade | UpgradeType::UnsafeDowngrade
    );
    if level < current {
        return refuse(format!(
            "{name} is at level {current} and can't go back to {level}: the log has records that level {level} lacks"
        ));
    }
    if downgrade {
        return refuse(format!("{name} is at level {current}; {level} is not a downgrade"));
    }
    check_nodes(overlay, controllers, name, level)
}

/// Every node that reads the metadata log must know the level, or it would stop at the first new record.
fn check_nodes(overlay: &Overlay, controllers: &[ControllerFeatures], name: &str, level: u32) -> Result<(), Refusal> {
    let refuse = |text: String| Err(Refusal::new(ErrorCode::FeatureUpdateFailed, text));
    if let Some(silent) = controllers.iter().find(|controller| controller.silent) {
        let node = silent.node;
        return refuse(format!(
            "controller {node} is not responding, so it is unknown whether it supports level {level} of {name}; start \
             it, or remove it from the quorum with `klamm quorum remove {node}`"
        ));
    }
    let too_old = |what: &str, node: i32| {
        refuse(format!(
            "{what} {node} does not support level {level} of {name}; upgrade it first"
        ))
    };
    for controller in controllers {
        if !knows(&levels_of_controller(&controller.features), name, level) {
            return too_old("controller", controller.node);
        }
    }
    for (id, broker) in overlay.image().brokers() {
        if !knows(&broker.features, name, level) {
            return too_old("broker", id.0);
        }
    }
    Ok(())
}

/// The controller that the quorum elected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Elected {
    pub node: NodeId,
    /// The quorum's term, as in DescribeQuorum.
    pub term: u64,
    /// The last controller that this node watched, if it saw it end.
    pub ended: Option<Ended>,
}

impl Elected {
    /// The end of the previous controller, if this node saw it.
    pub fn predecessor(&self, image: &Image) -> Option<&Ended> {
        let before = image.controller_history().back()?.controller;
        self.ended.as_ref().filter(|ended| ended.node == before)
    }
}

/// The end of a controller, as another node saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    pub node: NodeId,
    /// When it last worked, as far as known.
    pub last_contact: Timestamp,
    pub evidence: String,
}

/// Records the new controller for the history, unless the image has it already. No decision depends on it. Returns
/// whether records were written.
pub fn announce(overlay: &mut Overlay, elected: &Elected) -> bool {
    let last = overlay.image().controller_history().back();
    let known = last.is_some_and(|last| (last.controller, last.term) == (elected.node, elected.term));
    if known || !overlay.image().keeps_history() {
        return false;
    }
    let ended = elected.predecessor(overlay.image());
    let why = Why {
        broker: ended.map(|ended| ended.node),
        last_contact: ended.map(|ended| ended.last_contact),
        ..Why::new(
            Cause::ControllerElected,
            ended.map_or("", |ended| ended.evidence.as_str()),
        )
    };
    overlay.write(Record::ControllerChange(ControllerChange {
        controller: elected.node.0,
        term: elected.term,
        decision: Some(overlay.decision(why)),
    }));
    true
}

/// How many ids a block has.
const PRODUCER_ID_BLOCK: i32 = 1_000;

/// Assigns a block of producer ids. An id is never assigned twice; if the reply is lost, the block stays unused.
pub(super) fn allocate_producer_ids(
    overlay: &mut Overlay,
    request: &AllocateProducerIdsRequest,
) -> AllocateProducerIdsReply {
    let outcome = allocate(overlay, request);
    let (error_code, error_message) = error_fields(&outcome);
    AllocateProducerIdsReply {
        error_code,
        error_message,
        first_producer_id: *outcome.as_ref().unwrap_or(&-1),
        count: if outcome.is_ok() { PRODUCER_ID_BLOCK } else { 0 },
    }
}

fn allocate(overlay: &mut Overlay, request: &AllocateProducerIdsRequest) -> Result<i64, Refusal> {
    overlay.check_broker_epoch(NodeId(request.broker), BrokerEpoch(request.broker_epoch))?;
    let first = overlay.image().next_producer_id().0;
    let next = first.checked_add(i64::from(PRODUCER_ID_BLOCK));
    let next =
        next.ok_or_else(|| Refusal::new(ErrorCode::UnknownServerError, "all producer ids have been allocated"))?;
    overlay.write(Record::ProducerIds(ProducerIds {
        broker: request.broker,
        broker_epoch: request.broker_epoch,
        next_producer_id: next,
    }));
    Ok(first)
}
