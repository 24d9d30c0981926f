//! UpdateFeatures (57). No case changes a level, because all later cases would see the change.

use klamm_wire::update_features_request::FeatureUpdateKey;
use klamm_wire::{ApiKey, UpdateFeaturesRequest};

use super::{ALL, Cases, from};

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
/// Both clusters are at level 2 of this feature.
const TRANSACTIONS: &str = "transaction.version";

fn request<'a>(levels: &[(&'a str, i16)], upgrade_type: i8) -> UpdateFeaturesRequest<'a> {
    let update = |&(feature, max_version_level): &(&'a str, i16)| FeatureUpdateKey {
        feature,
        max_version_level,
        upgrade_type,
        ..Default::default()
    };
    UpdateFeaturesRequest {
        timeout_ms: 15_000,
        feature_updates: levels.iter().map(update).collect(),
        validate_only: false,
    }
}

pub fn cases(cases: &mut Cases) {
    cases.of(ApiKey::UpdateFeatures);
    for (what, levels) in [
        ("no feature", vec![]),
        (
            "the current levels",
            vec![(TRANSACTIONS, 2), ("group.version", 1), ("share.version", 2)],
        ),
        ("an unknown feature", vec![("no.such.feature", 1)]),
        ("an unknown feature at level 0", vec![("no.such.feature", 0)]),
        ("an empty name", vec![("", 1)]),
        ("an unknown level", vec![(TRANSACTIONS, 99)]),
        ("an unknown metadata version", vec![("metadata.version", 999)]),
        ("a negative level", vec![(TRANSACTIONS, -1)]),
        ("a lower level as an upgrade", vec![(TRANSACTIONS, 1)]),
        (
            "a valid and an invalid update",
            vec![(TRANSACTIONS, 2), ("no.such.feature", 1)],
        ),
    ] {
        cases.add(what, ALL, move |session, version| {
            session.ask(version, &request(&levels, UPGRADE))
        });
    }
    for (what, level, upgrade_type) in [
        ("validating the current level", 2, UPGRADE),
        ("validating an unknown level", 99, UPGRADE),
        ("validating an unknown type of change", 2, 9),
        ("validating the current level as a downgrade", 2, SAFE_DOWNGRADE),
        ("validating a downgrade", 1, SAFE_DOWNGRADE),
    ] {
        cases.add(what, from(1), move |session, version| {
            let mut request = request(&[(TRANSACTIONS, level)], upgrade_type);
            request.validate_only = true;
            session.ask(version, &request)
        });
    }
}
