//! AlterClientQuotas. The changes to one entity succeed or fail together. Most error texts are Kafka's.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::requests::{
    AlterClientQuotasReply, AlterClientQuotasRequest, QuotaAlteration, QuotaAlterationResult,
};
use klamm_types::ErrorCode;

use super::access;
use super::overlay::{Overlay, Refusal, error_fields};
use crate::image::Image;
use crate::quota::{ENTITIES_MAX, Entity, Kind};

pub(super) fn alter(overlay: &mut Overlay, request: &AlterClientQuotasRequest) -> AlterClientQuotasReply {
    let mut seen = BTreeSet::new();
    let results = request.entries.iter().map(|entry| {
        let outcome = match check(overlay.image(), entry, &mut seen) {
            Ok(records) if !request.validate_only => write(overlay, records),
            checked => checked.map(drop),
        };
        let (error_code, error_message) = error_fields(&outcome);
        QuotaAlterationResult {
            error_code,
            error_message,
        }
    });
    AlterClientQuotasReply {
        results: results.collect(),
    }
}

/// Only the first record is checked against the entry's size limit, so that an entity is never changed in part.
fn write(overlay: &mut Overlay, records: Vec<Record>) -> Result<(), Refusal> {
    let mut records = records.into_iter();
    if let Some(first) = records.next() {
        access::write(overlay, first)?;
    }
    for record in records {
        overlay.write(record);
    }
    Ok(())
}

/// Returns a record for each value that changes.
fn check(image: &Image, entry: &QuotaAlteration, seen: &mut BTreeSet<Entity>) -> Result<Vec<Record>, Refusal> {
    if let Some(text) = image.lacks_operations("quotas") {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
    }
    let entity = Entity::from_message(&entry.entity).map_err(|error| invalid(error.to_string()))?;
    if !seen.insert(entity.clone()) {
        return Err(invalid("Ignoring duplicate entity".to_owned()));
    }
    let mut changes = BTreeMap::new();
    for change in &entry.changes {
        let kind = Kind::from_key(&change.key)
            .filter(|kind| (*kind == Kind::ConnectionCreationRate) == entity.ip.is_some())
            .ok_or_else(|| invalid(format!("Invalid configuration key {:.100}", change.key)))?;
        if let Some(value) = change.value {
            check_value(kind, value).map_err(invalid)?;
        }
        if changes.insert(kind, change.value).is_some() {
            return Err(invalid(format!("Duplicate quota key {}", change.key)));
        }
    }
    changes.retain(|&kind, value| image.quotas().get(&entity, kind) != *value);
    let entities = image.quotas().entities();
    if !changes.is_empty() && entities.len() >= ENTITIES_MAX && !entities.contains_key(&entity) {
        let text = format!("the cluster has reached its limit of {ENTITIES_MAX} entities with quotas");
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    let records = changes.into_iter().map(|(kind, value)| entity.record(kind, value));
    Ok(records.map(Record::ClientQuota).collect())
}

fn check_value(kind: Kind, value: f64) -> Result<(), String> {
    let key = kind.key();
    let integer_max = match kind {
        Kind::ProducerByteRate | Kind::ConsumerByteRate => Some(i64::MAX as f64),
        Kind::ConnectionCreationRate => Some(f64::from(i32::MAX)),
        Kind::RequestPercentage | Kind::ControllerMutationRate => None,
    };
    if value.is_nan() || value <= 0.0 {
        Err(format!("Quota {key} must be greater than 0"))
    } else if value > integer_max.unwrap_or(f64::MAX) {
        Err(format!("Proposed value for {key} is too large"))
    } else if integer_max.is_some() && value.fract() != 0.0 {
        Err(format!("{key} cannot be a fractional value."))
    } else {
        Ok(())
    }
}

fn invalid(text: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}
