//! The features that ApiVersions lists, and UpdateFeatures (57), which raises their levels.
//!
//! A finalized level is one that the whole cluster has agreed on. Clients change their behaviour with it, and believe
//! the broker with the newest list for all others. So it always comes from the metadata, never from this program alone.

use klamm_broker::backend::RequestError;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::feature;
use klamm_metadata_records::requests::{self, FeatureUpdate, UpgradeType};
use klamm_types::ErrorCode;
use klamm_wire::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};
use klamm_wire::update_features_request::FeatureUpdateKey;
use klamm_wire::update_features_response::UpdatableFeatureResult;
use klamm_wire::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::controller;
use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::code_number;

/// Clients accept features with a lowest level of 0 only from this version of ApiVersions on.
const ZERO_LEVELS_FROM: i16 = 4;
/// From this version of UpdateFeatures on, a successful response does not list the features.
const NO_RESULTS_FROM: i16 = 2;
/// In version 0 of UpdateFeatures, a flag allows downgrades; later versions name the type of change.
const TYPES_FROM: i16 = 1;
/// How many updates a request may have.
const UPDATES_MAX: usize = 100;
const SHARE_VERSION: &str = "share.version";
const STREAMS_VERSION: &str = "streams.version";
/// The feature and the level with which scripts enable KIP-848 groups, which Klamm always has.
const CONSUMER_GROUPS: (&str, i16) = ("group.version", 1);

/// One of Kafka's features. It has its highest level as soon as the cluster's metadata level is high enough.
struct KafkaFeature {
    name: &'static str,
    min: i16,
    max: i16,
    /// The metadata level that it needs; 0: none.
    metadata_level: u32,
}

impl KafkaFeature {
    fn finalized(&self, image: &Image) -> i16 {
        if image.metadata_level() >= self.metadata_level {
            self.max
        } else {
            0
        }
    }
}

const METADATA_VERSION: &str = "metadata.version";
/// The `metadata.version` of Kafka 4.3, which Klamm 0.1.4 reports. Scripts that upgrade to it keep working.
const KAFKA_4_3: i16 = 30;

/// From `metadata.version` tools infer the version of Kafka. `group.version` is left out, because clients change their
/// behaviour if it is listed.
const KAFKA_FEATURES: &[KafkaFeature] = &[
    KafkaFeature {
        name: "eligible.leader.replicas.version",
        min: 0,
        max: 1,
        metadata_level: 0,
    },
    KafkaFeature {
        name: "kraft.version",
        min: 0,
        max: 1,
        metadata_level: 0,
    },
    KafkaFeature {
        name: METADATA_VERSION,
        min: 7,
        max: 33,
        metadata_level: 0,
    },
    // Level 2 adds dead-letter topics.
    KafkaFeature {
        name: SHARE_VERSION,
        min: 0,
        max: 2,
        metadata_level: feature::SHARE_LEVEL,
    },
    KafkaFeature {
        name: STREAMS_VERSION,
        min: 0,
        max: 1,
        metadata_level: feature::STREAMS_LEVEL,
    },
    // From level 2 on, producers leave it to the brokers to add partitions to their transactions.
    KafkaFeature {
        name: "transaction.version",
        min: 0,
        max: 2,
        metadata_level: feature::TRANSACTIONS_LEVEL,
    },
];

/// What this broker's program supports, for a version of ApiVersions.
pub(super) fn supported(version: i16) -> Vec<SupportedFeatureKey<'static>> {
    let kafka = KAFKA_FEATURES
        .iter()
        .map(|feature| (feature.name, feature.min, feature.max));
    let own = feature::FEATURES
        .iter()
        .map(|feature| (feature.name, level(feature.min_level), level(feature.max_level)));
    let listed = kafka
        .chain(own)
        .filter(|(_, min, _)| *min > 0 || version >= ZERO_LEVELS_FROM);
    let key = |(name, min_version, max_version)| SupportedFeatureKey {
        name,
        min_version,
        max_version,
    };
    listed.map(key).collect()
}

/// What the cluster has agreed on. Level 0 means that a feature is off, and is not listed.
pub(super) fn finalized(image: &Image) -> Vec<FinalizedFeatureKey<'_>> {
    let kafka = KAFKA_FEATURES
        .iter()
        .map(|feature| (feature.name, feature.finalized(image)));
    let own = image.features().iter().map(|(name, &own)| (name.as_str(), level(own)));
    let key = |(name, level)| FinalizedFeatureKey {
        name,
        max_version_level: level,
        min_version_level: level,
    };
    kafka.chain(own).filter(|(_, level)| *level > 0).map(key).collect()
}

fn level(level: u32) -> i16 {
    i16::try_from(level).unwrap_or(i16::MAX)
}

pub(crate) async fn update(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: UpdateFeaturesRequest<'_> = request.decode(&body)?;
    // Either all features are updated or none, so an error always belongs to the whole request.
    if let Err(error) = carry_out(client, &asked, request.version).await {
        return request.answer(&UpdateFeaturesResponse {
            error_code: error.code.code(),
            error_message: Some(&error.message),
            ..Default::default()
        });
    }
    let listed = asked
        .feature_updates
        .iter()
        .filter(|_| request.version < NO_RESULTS_FROM);
    let results = listed.map(|update| UpdatableFeatureResult {
        feature: update.feature,
        error_code: ErrorCode::None.code(),
        // Kafka sends the code's name even for a success.
        error_message: Some(ErrorCode::None.name()),
    });
    request.answer(&UpdateFeaturesResponse {
        error_message: None,
        results: results.collect(),
        ..Default::default()
    })
}

/// Checks Kafka's features here, and leaves the others to the controller.
async fn carry_out(client: &Client, asked: &UpdateFeaturesRequest<'_>, version: i16) -> Result<(), RequestError> {
    client.access().check(Operation::Alter, Resource::Cluster)?;
    if asked.feature_updates.len() > UPDATES_MAX {
        return Err(RequestError {
            code: ErrorCode::InvalidRequest,
            message: format!("a request may update at most {UPDATES_MAX} features"),
        });
    }
    let timeout = controller::timeout(asked.timeout_ms)?;
    let image = client.image();
    let mut updates = Vec::new();
    for update in &asked.feature_updates {
        let upgrade_type = upgrade_type(update, version)?;
        if (update.feature, update.max_version_level) == CONSUMER_GROUPS {
            continue;
        }
        if let Some(known) = KAFKA_FEATURES.iter().find(|known| known.name == update.feature) {
            // Scripts for Kafka 4.1 enable share groups by upgrading to level 1, which level 2 includes.
            let enables = upgrade_type == UpgradeType::Upgrade && (1..=known.max).contains(&update.max_version_level);
            if known.name == SHARE_VERSION && enables {
                image.lacks_share_groups().map_or(Ok(()), |text| Err(refused(text)))?;
                continue;
            }
            if known.name == METADATA_VERSION && enables && update.max_version_level >= KAFKA_4_3 {
                continue;
            }
            if known.name == STREAMS_VERSION && enables {
                image.lacks_streams_groups().map_or(Ok(()), |text| Err(refused(text)))?;
            }
            check_fixed(known, known.finalized(&image), update.max_version_level)?;
            continue;
        }
        updates.push(FeatureUpdate {
            name: update.feature.to_owned(),
            // A level below 1 asks for the feature's end.
            max_level: u32::try_from(update.max_version_level).unwrap_or(0),
            upgrade_type: upgrade_type.into(),
        });
    }
    if updates.is_empty() {
        return Ok(());
    }
    let request = requests::UpdateFeaturesRequest {
        updates,
        validate_only: asked.validate_only,
        controllers: Vec::new(),
    };
    let reply = controller::submit(client, request, timeout).await?;
    match reply.error_code {
        0 => Ok(()),
        code => Err(RequestError {
            code: ErrorCode::from_code(code_number(code)).unwrap_or(ErrorCode::UnknownServerError),
            message: reply.error_message,
        }),
    }
}

fn upgrade_type(update: &FeatureUpdateKey<'_>, version: i16) -> Result<UpgradeType, RequestError> {
    if version < TYPES_FROM {
        return Ok(if update.allow_downgrade {
            UpgradeType::SafeDowngrade
        } else {
            UpgradeType::Upgrade
        });
    }
    match update.upgrade_type {
        1 => Ok(UpgradeType::Upgrade),
        2 => Ok(UpgradeType::SafeDowngrade),
        3 => Ok(UpgradeType::UnsafeDowngrade),
        other => Err(refused(format!(
            "{}: there is no upgrade type {other}; 1 is an upgrade, 2 a safe and 3 an unsafe downgrade",
            update.feature
        ))),
    }
}

fn check_fixed(feature: &KafkaFeature, finalized: i16, asked: i16) -> Result<(), RequestError> {
    if asked == finalized {
        return Ok(());
    }
    let KafkaFeature { name, min, max, .. } = feature;
    Err(refused(format!(
        "{name} stays at level {finalized} and can't be set to {asked}. Brokers support levels {min} to {max}, and \
         the level in effect depends on {}",
        feature::METADATA_LEVEL
    )))
}

fn refused(message: String) -> RequestError {
    RequestError {
        code: ErrorCode::InvalidUpdateVersion,
        message,
    }
}
