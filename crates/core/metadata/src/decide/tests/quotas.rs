//! Quotas: validation, limits, snapshots and the order of the eight levels.

use klamm_metadata_records::metadata::QuotaEntityPart;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{AlterClientQuotasRequest, QuotaAlteration, QuotaChange};

use super::script::{World, error_name};
use crate::Image;
use crate::feature::OPERATIONS_LEVEL;
use crate::quota::{Applied, ENTITIES_MAX, Entity, Kind};

/// Both arguments are lists of `key=value`. A bare key stands for the default name, or removes a quota.
fn entry(entity: &str, changes: &str) -> QuotaAlteration {
    let split = |word: &str| match word.split_once('=') {
        Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
        None => (word.to_owned(), None),
    };
    let parts = entity.split_whitespace().map(split);
    let changes = changes.split_whitespace().map(split).map(|(key, value)| QuotaChange {
        key,
        value: value.map(|value| value.parse().unwrap()),
    });
    QuotaAlteration {
        entity: parts
            .map(|(entity_type, name)| QuotaEntityPart { entity_type, name })
            .collect(),
        changes: changes.collect(),
    }
}

/// Returns the errors.
fn alter(world: &mut World, entries: Vec<QuotaAlteration>) -> String {
    let request = AlterClientQuotasRequest {
        entries,
        validate_only: false,
    };
    let Reply::AlterClientQuotas(reply) = world.request(Request::AlterClientQuotas(request)) else {
        panic!("the reply does not match the request");
    };
    let errors = reply.results.iter().filter(|result| result.error_code != 0);
    let errors = errors.map(|result| format!("{}: {}", error_name(result.error_code), result.error_message));
    errors.collect::<Vec<_>>().join("\n")
}

#[test]
fn the_most_specific_level_applies() {
    let levels = [
        ("user=u client-id=c", "user=u client-id=c"),
        ("user=u client-id", "user=u client-id=c"),
        ("user=u", "user=u"),
        ("user client-id=c", "user=u client-id=c"),
        ("user client-id", "user=u client-id=c"),
        ("user", "user=u"),
        ("client-id=c", "client-id=c"),
        ("client-id", "client-id=c"),
    ];
    let mut world = World::at_level(OPERATIONS_LEVEL);
    let entries = levels
        .iter()
        .zip(1..)
        .map(|(level, rate)| entry(level.0, &format!("producer_byte_rate={rate}")));
    assert_eq!(alter(&mut world, entries.collect()), "");
    let restored = Image::from_snapshot(&world.image.to_snapshot()).unwrap();
    assert_eq!(restored.quotas(), world.image.quotas());
    assert_eq!(restored.quotas().of_client("u", "c", Kind::ConsumerByteRate), None);
    for ((level, shared_by), rate) in levels.into_iter().zip(1..) {
        let shared_by = Entity::from_message(&entry(shared_by, "").entity).unwrap();
        let applied = world.image.quotas().of_client("u", "c", Kind::ProducerByteRate);
        assert_eq!(
            applied,
            Some(Applied {
                value: f64::from(rate),
                shared_by
            })
        );
        assert_eq!(alter(&mut world, vec![entry(level, "producer_byte_rate")]), "");
    }
    assert!(world.image.quotas().entities().is_empty());
}

#[test]
fn an_address_matches_in_any_spelling() {
    let mut world = World::at_level(OPERATIONS_LEVEL);
    let entries = vec![
        entry("ip=::FFFF:10.0.0.1", "connection_creation_rate=1"),
        entry("ip", "connection_creation_rate=2"),
    ];
    assert_eq!(alter(&mut world, entries), "");
    let rate = |address: &str| world.image.quotas().of_address(address.parse().unwrap()).unwrap().value;
    assert_eq!(["10.0.0.1", "::ffff:a00:1", "10.0.0.2"].map(rate), [1.0, 1.0, 2.0]);
}

#[test]
fn invalid_entries_and_dry_runs_change_nothing() {
    let mut world = World::at_level(OPERATIONS_LEVEL);
    for (entity, changes, cause) in [
        ("", "", "empty client quota entity"),
        ("group=g", "", "entity type: group"),
        ("user user=u", "", "duplicate entity entry user"),
        ("user=", "", "Empty user"),
        (&format!("user={}", "u".repeat(1001)), "", "1000 bytes"),
        ("ip user", "", "should not be combined"),
        ("ip=host", "", "not a valid IP"),
        ("ip", "producer_byte_rate=1", "configuration key"),
        ("ip", "connection_creation_rate=3e9", "too large"),
        ("user", "producer_byte_rate=1 speed=1", "key speed"),
        ("user", "producer_byte_rate=1 producer_byte_rate", "Duplicate"),
        ("user", "producer_byte_rate=1.5", "fractional"),
        ("user", "request_percentage=0", "greater than 0"),
        ("user", "request_percentage=NaN", "greater than 0"),
        ("user", "request_percentage=inf", "too large"),
    ] {
        let error = alter(&mut world, vec![entry(entity, changes)]);
        assert!(
            error.starts_with("INVALID_REQUEST") && error.contains(cause),
            "{cause}: {error}"
        );
    }
    world.request(Request::AlterClientQuotas(AlterClientQuotasRequest {
        entries: vec![entry("user", "producer_byte_rate=1")],
        validate_only: true,
    }));
    assert!(world.image.quotas().entities().is_empty());
}

#[test]
fn quotas_need_their_metadata_level_and_are_limited() {
    let entries = |count| {
        (0..count)
            .map(|user| entry(&format!("user={user}"), "producer_byte_rate=1"))
            .collect()
    };
    let error = alter(&mut World::at_level(OPERATIONS_LEVEL - 1), entries(1));
    assert!(
        error.starts_with("UNSUPPORTED_VERSION") && error.contains("klamm cluster upgrade"),
        "{error}"
    );
    assert_eq!(
        alter(&mut World::at_level(OPERATIONS_LEVEL), entries(ENTITIES_MAX + 1)),
        "POLICY_VIOLATION: the cluster has reached its limit of 10000 entities with quotas"
    );
}
