//! UpdateFeatures: what reaches the controller, and what comes back.

use std::time::Duration;

use klamm_metadata::feature::{METADATA_LEVEL, METADATA_LEVEL_MAX};
use klamm_metadata_records::requests::{self, UpgradeType, controller_reply as reply, controller_request as request};
use klamm_wire::update_features_request::FeatureUpdateKey;
use klamm_wire::update_features_response::{UpdatableFeatureResult, UpdateFeaturesResponse};
use klamm_wire::{ApiVersionsRequest, UpdateFeaturesRequest};

use crate::client::Front;
use crate::fake::Fake;
use crate::topic_changes::{front, not_controller};
use crate::world::World;

fn asked(features: &[(&'static str, i16)]) -> UpdateFeaturesRequest<'static> {
    let update = |&(feature, max_version_level): &(&'static str, i16)| FeatureUpdateKey {
        feature,
        max_version_level,
        ..Default::default()
    };
    UpdateFeaturesRequest {
        timeout_ms: 77,
        feature_updates: features.iter().map(update).collect(),
        ..Default::default()
    }
}

fn decided(error_code: i32, text: &str) -> reply::Reply {
    reply::Reply::UpdateFeatures(requests::UpdateFeaturesReply {
        error_code,
        error_message: text.to_owned(),
    })
}

fn succeeded() -> UpdateFeaturesResponse<'static> {
    UpdateFeaturesResponse {
        error_message: None,
        ..Default::default()
    }
}

fn updated(feature: &'static str) -> UpdatableFeatureResult<'static> {
    UpdatableFeatureResult {
        feature,
        error_code: 0,
        error_message: Some("NONE"),
    }
}

#[tokio::test]
async fn the_controller_decides_about_its_own_level() {
    for version in 0..=2 {
        let front = front(vec![Ok(decided(96, "controller 3 is too old")), Ok(decided(0, ""))]).await;
        let asked = asked(&[("metadata.version", 33), (METADATA_LEVEL, 3)]);
        let answer = front.call(&asked, version).await;
        let expected = UpdateFeaturesResponse {
            error_code: 96,
            error_message: Some("controller 3 is too old"),
            ..Default::default()
        };
        assert_eq!(
            answer.read::<UpdateFeaturesRequest<'_>>(),
            expected,
            "version {version}"
        );

        let answer = front.call(&asked, version).await;
        let mut expected = succeeded();
        if version < 2 {
            expected.results = vec![updated("metadata.version"), updated(METADATA_LEVEL)];
        }
        assert_eq!(
            answer.read::<UpdateFeaturesRequest<'_>>(),
            expected,
            "version {version}"
        );
        let update = requests::FeatureUpdate {
            name: METADATA_LEVEL.to_owned(),
            max_level: 3,
            upgrade_type: UpgradeType::Upgrade.into(),
        };
        let expected = request::Request::UpdateFeatures(requests::UpdateFeaturesRequest {
            updates: vec![update],
            validate_only: false,
            controllers: Vec::new(),
        });
        let submitted = front.fake.with(|state| state.submitted.clone());
        assert_eq!(submitted, vec![(expected, Duration::from_millis(77)); 2]);
    }
}

#[tokio::test]
async fn how_a_level_may_change_reaches_the_controller() {
    let change = |version, allow_downgrade, upgrade_type, validate_only| async move {
        let front = front(vec![Ok(decided(0, ""))]).await;
        let mut asked = asked(&[(METADATA_LEVEL, -1)]);
        asked.feature_updates[0].allow_downgrade = allow_downgrade;
        asked.feature_updates[0].upgrade_type = upgrade_type;
        asked.validate_only = validate_only;
        front.call(&asked, version).await;
        let submitted = front.fake.with(|state| state.submitted.clone());
        let request::Request::UpdateFeatures(told) = &submitted[0].0 else {
            panic!("{submitted:?}")
        };
        assert_eq!(told.updates[0].max_level, 0);
        (told.updates[0].upgrade_type(), told.validate_only)
    };
    assert_eq!(change(0, true, 1, false).await, (UpgradeType::SafeDowngrade, false));
    assert_eq!(change(1, false, 2, true).await, (UpgradeType::SafeDowngrade, true));
    assert_eq!(change(2, false, 3, false).await, (UpgradeType::UnsafeDowngrade, false));
}

#[tokio::test]
async fn what_needs_no_controller_is_answered_without_one() {
    let front = Front::start(Fake::new(World::three())).await;
    let same = front
        .call(
            &asked(&[("metadata.version", 30), ("kraft.version", 1), ("group.version", 1)]),
            2,
        )
        .await;
    assert_eq!(same.read::<UpdateFeaturesRequest<'_>>(), succeeded());
    let other = front.call(&asked(&[("metadata.version", 29)]), 2).await;
    let other = other.read::<UpdateFeaturesRequest<'_>>();
    assert_eq!(other.error_code, 95);
    let text = other.error_message.unwrap();
    assert!(
        text.starts_with("metadata.version stays at level 33 and can't be set to 29. Brokers support levels 7 to 33"),
        "{text}"
    );
    let mut unknown_type = asked(&[(METADATA_LEVEL, 2)]);
    unknown_type.feature_updates[0].upgrade_type = 9;
    let answer = front.call(&unknown_type, 2).await;
    assert_eq!(answer.read::<UpdateFeaturesRequest<'_>>().error_code, 95);
    assert!(front.fake.with(|state| state.submitted.is_empty()));
}

#[tokio::test]
async fn a_missing_controller_is_told_once() {
    for version in 0..=2 {
        let front = front(vec![Err(not_controller())]).await;
        let answer = front.call(&asked(&[(METADATA_LEVEL, 2)]), version).await;
        let expected = UpdateFeaturesResponse {
            error_code: 7,
            error_message: Some("The request timed out: no controller has answered; the outcome is unknown"),
            ..Default::default()
        };
        assert_eq!(
            answer.read::<UpdateFeaturesRequest<'_>>(),
            expected,
            "version {version}"
        );
    }
}

#[tokio::test]
async fn the_finalized_level_is_the_clusters() {
    let mut world = World::three();
    world.level(1);
    let front = Front::start(Fake::new(world)).await;
    let asked = ApiVersionsRequest {
        client_software_name: "tests",
        client_software_version: "1.0",
        ..Default::default()
    };
    let reply = front.call(&asked, 3).await;
    let reply = reply.read::<ApiVersionsRequest<'_>>();
    let finalized = reply.finalized_features.iter().find(|key| key.name == METADATA_LEVEL);
    let finalized = finalized.map(|key| (key.min_version_level, key.max_version_level));
    assert_eq!((finalized, reply.finalized_features_epoch), (Some((1, 1)), 4));
    let supported = reply.supported_features.iter().find(|key| key.name == METADATA_LEVEL);
    let supported = supported.map(|key| (key.min_version, key.max_version));
    assert_eq!(supported, Some((1, METADATA_LEVEL_MAX as i16)));
}

#[tokio::test]
async fn scripts_may_enable_a_kind_of_group_once_the_metadata_level_has_it() {
    for (feature, metadata_level, codes) in [
        ("share.version", 7, [0, 95, 95, 95]),
        ("share.version", 8, [95, 0, 0, 95]),
        ("streams.version", 8, [0, 95, 95, 95]),
        ("streams.version", 9, [95, 0, 95, 95]),
    ] {
        let mut world = World::three();
        world.level(metadata_level);
        let front = Front::start(Fake::new(world)).await;
        for (level, code) in (0..).zip(codes) {
            let reply = front.call(&asked(&[(feature, level)]), 2).await;
            assert_eq!(
                reply.read::<UpdateFeaturesRequest<'_>>().error_code,
                code,
                "{feature}, {metadata_level}, {level}"
            );
        }
    }
}
