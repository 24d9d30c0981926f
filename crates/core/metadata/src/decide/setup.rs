//! Applies the settings that a starting node contributes to the cluster.
//!
//! An initial item is written in the same entry as the record that marks it as created. So neither a crash nor several
//! nodes with the same request can create it twice, and it stays deleted once somebody deletes it.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{ClusterName, InitialItemCreated, NodeDefaults};
use klamm_metadata_records::requests::{CreateTopicsRequest, SetUpReply, SetUpRequest};
use klamm_types::{ErrorCode, NodeId};

use super::access::{check_credential, create_rule, write};
use super::configs::{election_rules, settle_partitions};
use super::overlay::{Overlay, Refusal, error_fields};
use super::topics::create_topics;
use crate::access::ScramMechanism;
use crate::config::check_node_default;
use crate::image::{CLUSTER_NAME_BYTES_MAX, InitialItem};

/// How many initial items a cluster remembers.
const ITEMS_MAX: usize = 100_000;

/// Applies the whole request or nothing.
pub(super) fn set_up(overlay: &mut Overlay, request: &SetUpRequest) -> SetUpReply {
    let mut trial = overlay.clone();
    let outcome = decide(&mut trial, request);
    if outcome.is_ok() {
        *overlay = trial;
    }
    let (error_code, error_message) = error_fields(&outcome);
    SetUpReply {
        error_code,
        error_message,
    }
}

fn decide(overlay: &mut Overlay, request: &SetUpRequest) -> Result<(), Refusal> {
    if let Some(text) = overlay.image().lacks_setup() {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
    }
    if let (Some(name), None) = (&request.cluster_name, overlay.image().cluster_name()) {
        if !(1..=CLUSTER_NAME_BYTES_MAX).contains(&name.len()) {
            return Err(Refusal::new(
                ErrorCode::InvalidRequest,
                "the cluster id is empty or too long",
            ));
        }
        overlay.write(Record::ClusterName(ClusterName { name: name.clone() }));
    }
    if let Some(defaults) = &request.defaults {
        let mut checked = defaults.clone();
        for setting in &mut checked.settings {
            let value = check_node_default(&setting.name, &setting.value);
            setting.value = value.map_err(|error| Refusal::new(ErrorCode::InvalidConfig, error.to_string()))?;
        }
        replace_defaults(overlay, checked);
    }
    for rule in &request.rules {
        if mark(overlay, InitialItem::Rule(rule))? {
            create_rule(overlay, rule)?;
        }
    }
    add_users(overlay, request)?;
    add_topics(overlay, request)
}

/// Removes the defaults of a node that has left the cluster.
pub(super) fn forget_defaults(overlay: &mut Overlay, node: NodeId) {
    let none = NodeDefaults {
        node: node.0,
        ..NodeDefaults::default()
    };
    replace_defaults(overlay, none);
}

fn replace_defaults(overlay: &mut Overlay, defaults: NodeDefaults) {
    if !overlay.image().has_node_defaults(&defaults) {
        let before = election_rules(overlay.image());
        overlay.write(Record::NodeDefaults(defaults));
        settle_partitions(overlay, &before);
    }
}

/// Marks an item as created. Returns whether this is the first time.
fn mark(overlay: &mut Overlay, item: InitialItem<'_>) -> Result<bool, Refusal> {
    if overlay.image().has_created(item) {
        return Ok(false);
    }
    if overlay.image().initial_items() >= ITEMS_MAX {
        let text = format!("the cluster has reached its limit of {ITEMS_MAX} initial topics, users and ACLs");
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    write(
        overlay,
        Record::InitialItemCreated(InitialItemCreated { key: item.key() }),
    )?;
    Ok(true)
}

/// An existing user keeps the current password, and gets no second one for another mechanism.
fn add_users(overlay: &mut Overlay, request: &SetUpRequest) -> Result<(), Refusal> {
    for credentials in request.credentials.chunk_by(|one, next| one.name == next.name) {
        let name = &credentials[0].name;
        let has_password = |mechanism: &ScramMechanism| overlay.image().scram_credential(name, *mechanism).is_some();
        let exists = ScramMechanism::ALL.iter().any(has_password);
        if !mark(overlay, InitialItem::User(name))? || exists {
            continue;
        }
        for credential in credentials {
            if let Some(record) = check_credential(overlay.image(), credential)? {
                write(overlay, record)?;
            }
        }
    }
    Ok(())
}

fn add_topics(overlay: &mut Overlay, request: &SetUpRequest) -> Result<(), Refusal> {
    let mut creation = CreateTopicsRequest::default();
    for topic in &request.topics {
        if mark(overlay, InitialItem::Topic(&topic.name))? && overlay.image().topic_by_name(&topic.name).is_none() {
            creation.topics.push(topic.clone());
        }
    }
    let results = create_topics(overlay, &creation).topics;
    let Some(failed) = results.iter().find(|topic| topic.error_code != 0) else {
        return Ok(());
    };
    let code = i16::try_from(failed.error_code).ok().and_then(ErrorCode::from_code);
    let text = format!("topic {}: {}", failed.name, failed.error_message);
    Err(Refusal::new(code.unwrap_or(ErrorCode::UnknownServerError), text))
}
