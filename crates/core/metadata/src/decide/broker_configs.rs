//! The rules for broker settings that are changed at run time. A broker need not be alive for a change, because Kafka's
//! reassignment tool also throttles dead brokers.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_types::{ErrorCode, NodeId};

use super::overlay::{Overlay, Refusal};
use crate::config::{
    CLEANER_RATE, CONSUMER_ASSIGNMENT_INTERVAL, CORDONED_LOG_DIRS, DEMOTED, SettingError, broker_setting,
    broker_settings, check_broker_setting, check_cluster_default, cluster_names, cluster_setting, suggest,
};
use crate::feature::{LOG_REPORTS_LEVEL, SAFEGUARDS_LEVEL};
use crate::image::{Image, Resource, config_message, is_same_path};

/// The name under which a setting is stored. Broker settings have several spellings.
pub(super) fn stored_name<'a>(resource: &Resource, name: &'a str) -> &'a str {
    match (resource, broker_setting(name)) {
        (Resource::Broker(_) | Resource::ClusterDefaults, Some(setting)) => setting.name,
        _ => name,
    }
}

/// Checks a value for one broker or for all, and returns the value to store.
pub(super) fn check(image: &Image, resource: &Resource, name: &str, value: &str) -> Result<String, Refusal> {
    let invalid = |text: String| Err(Refusal::new(ErrorCode::InvalidRequest, text));
    let Some(setting) = broker_setting(name) else {
        if matches!(resource, Resource::Broker(_)) && cluster_setting(name).is_some() {
            return invalid(format!(
                "{name} is the same for all brokers: set it for the whole cluster"
            ));
        }
        return check_cluster_default(name, value).map_err(refusal);
    };
    if let Some(text) = image.lacks_operations("broker settings") {
        return invalid(text);
    }
    // Older brokers would ignore these settings.
    let level = match setting.name {
        CLEANER_RATE => Some(SAFEGUARDS_LEVEL),
        CONSUMER_ASSIGNMENT_INTERVAL => Some(LOG_REPORTS_LEVEL),
        _ => None,
    };
    if let Some(text) = level.and_then(|level| image.lacks_level(level, &format!("values for {}", setting.name))) {
        return invalid(text);
    }
    match resource {
        Resource::Broker(id) if image.broker(*id).is_none() => Err(Refusal::new(
            ErrorCode::BrokerIdNotRegistered,
            format!("broker {id} is not registered"),
        )),
        Resource::ClusterDefaults if matches!(setting.name, CORDONED_LOG_DIRS | DEMOTED) => {
            invalid(format!("{name} can only be set for a single broker"))
        }
        Resource::Broker(id) if setting.name == CORDONED_LOG_DIRS => {
            let list = check_broker_setting(setting, value).map_err(refusal)?;
            check_cordons(image, *id, &list).map(|()| list)
        }
        _ => check_broker_setting(setting, value).map_err(refusal),
    }
}

/// With several directories, a misspelled path would cordon nothing.
fn check_cordons(image: &Image, broker: NodeId, list: &str) -> Result<(), Refusal> {
    let Some(state) = image.broker(broker).filter(|state| !state.directory_states.is_empty()) else {
        return Ok(());
    };
    let old = image.config(&Resource::Broker(broker), CORDONED_LOG_DIRS).unwrap_or("");
    let is_known =
        |entry: &str| entry == "*" || state.directory_at(entry).is_some() || old.split(',').any(|one| one == entry);
    let Some(unknown) = list.split_terminator(',').find(|entry| !is_known(entry)) else {
        return Ok(());
    };
    let paths: Vec<&str> = state.directory_states.iter().map(|one| one.path.as_str()).collect();
    let text = format!(
        "{CORDONED_LOG_DIRS} names {unknown}, but the data directories of broker {broker} are {}",
        paths.join(", ")
    );
    Err(Refusal::new(ErrorCode::InvalidRequest, text))
}

/// For an invalid value Kafka answers INVALID_REQUEST here (measured with 4.3.1; KAFKA-13609 describes it as a mistake
/// that is kept) but INVALID_CONFIG for topics. Kafka stores unknown settings; Klamm answers INVALID_CONFIG.
fn refusal(mut error: SettingError) -> Refusal {
    if let SettingError::Unknown { name, nearest } = &mut error {
        let known = cluster_names().chain(broker_settings().map(|setting| setting.name));
        let for_brokers = suggest::nearest(name, known).filter(|name| broker_setting(name).is_some());
        *nearest = for_brokers.or(*nearest);
    }
    let code = match error {
        SettingError::BadValue { .. } => ErrorCode::InvalidRequest,
        _ => ErrorCode::InvalidConfig,
    };
    Refusal::new(code, error.to_string())
}

/// Keeps new replicas out of a directory that a plan has emptied.
pub(super) fn add_cordon(overlay: &mut Overlay, broker: NodeId, path: &str) {
    edit_cordons(overlay, broker, |entries| {
        if !entries.iter().any(|entry| entry == "*" || is_same_path(entry, path)) {
            entries.push(path.to_owned());
        }
    });
}

/// Deletes the cordons of directories that the broker no longer has. Such an entry would cordon its last directory.
pub(super) fn keep_cordons(overlay: &mut Overlay, broker: NodeId, paths: &[&str]) {
    edit_cordons(overlay, broker, |entries| {
        entries.retain(|entry| entry == "*" || paths.iter().any(|path| is_same_path(entry, path)));
    });
}

fn edit_cordons(overlay: &mut Overlay, broker: NodeId, edit: impl FnOnce(&mut Vec<String>)) {
    let resource = Resource::Broker(broker);
    let old = overlay.image().config(&resource, CORDONED_LOG_DIRS).unwrap_or("");
    let mut entries = old.split_terminator(',').map(str::to_owned).collect();
    edit(&mut entries);
    let new = entries.join(",");
    if new != old {
        let value = Some(new).filter(|list| !list.is_empty());
        overlay.write(Record::Config(config_message(&resource, CORDONED_LOG_DIRS, value)));
    }
}

/// Deletes an unregistered broker's settings, so that a new broker with its id is neither cordoned nor throttled.
pub(super) fn forget_settings(overlay: &mut Overlay, broker: NodeId) {
    let resource = Resource::Broker(broker);
    let settings = overlay.image().configs().get(&resource).cloned().unwrap_or_default();
    for name in settings.keys() {
        overlay.write(Record::Config(config_message(&resource, name, None)));
    }
}
