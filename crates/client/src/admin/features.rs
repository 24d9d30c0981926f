//! The cluster's features and their levels.

use klamm_wire::update_features_request::FeatureUpdateKey;
use klamm_wire::{ApiVersionsRequest, UpdateFeaturesRequest};

use super::{Admin, AdminError, Kind, accept, decode};
use crate::net::dial::versions_request;

/// A feature of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureDescription {
    pub name: String,
    /// The lowest level that the broker supports; `None` if it does not know the feature.
    pub min_level: Option<i16>,
    /// The highest level that the broker supports; `None` if it does not know the feature.
    pub max_level: Option<i16>,
    /// The level that the whole cluster has agreed on; `None` if the feature is off.
    pub finalized_level: Option<i16>,
}

/// How the level of a feature may change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LevelChange {
    /// Only up.
    #[default]
    Upgrade,
    /// Down, if nothing is lost.
    SafeDowngrade,
    /// Down, even if metadata are lost.
    UnsafeDowngrade,
}

/// A new level for a feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    pub name: String,
    pub level: i16,
    pub change: LevelChange,
}

impl FeatureUpdate {
    /// Raises the feature to this level.
    pub fn upgrade(name: impl Into<String>, level: i16) -> FeatureUpdate {
        FeatureUpdate {
            name: name.into(),
            level,
            change: LevelChange::Upgrade,
        }
    }

    fn key(&self) -> FeatureUpdateKey<'_> {
        FeatureUpdateKey {
            feature: &self.name,
            max_version_level: self.level,
            allow_downgrade: false,
            upgrade_type: match self.change {
                LevelChange::Upgrade => 1,
                LevelChange::SafeDowngrade => 2,
                LevelChange::UnsafeDowngrade => 3,
            },
        }
    }
}

impl Admin {
    /// The features that one of the brokers supports, and their finalized levels.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// for feature in client.admin().describe_features().await? {
    ///     println!("{}: {:?}", feature.name, feature.finalized_level);
    /// }
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The cluster can't be reached.
    pub async fn describe_features(&self) -> Result<Vec<FeatureDescription>, AdminError> {
        let reply = self.call_any(Kind::Read, &versions_request()).await?;
        let response = decode::<ApiVersionsRequest<'_>>(&reply)?;
        accept("describing the features", response.error_code, None)?;
        let supported = response.supported_features.iter().map(|feature| FeatureDescription {
            name: feature.name.to_owned(),
            min_level: Some(feature.min_version),
            max_level: Some(feature.max_version),
            finalized_level: None,
        });
        let mut features: Vec<FeatureDescription> = supported.collect();
        for finalized in &response.finalized_features {
            let level = Some(finalized.max_version_level);
            match features.iter_mut().find(|feature| feature.name == finalized.name) {
                Some(feature) => feature.finalized_level = level,
                None => features.push(FeatureDescription {
                    name: finalized.name.to_owned(),
                    min_level: None,
                    max_level: None,
                    finalized_level: level,
                }),
            }
        }
        Ok(features)
    }

    /// Changes the levels of features for the whole cluster: all of them, or none.
    ///
    /// ```
    /// use klamm_client::admin::FeatureUpdate;
    ///
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// let features = client.admin().describe_features().await?;
    /// let feature = features.iter().find(|feature| feature.name == "klamm.metadata.level");
    /// if let Some(highest) = feature.and_then(|feature| feature.max_level) {
    ///     let update = FeatureUpdate::upgrade("klamm.metadata.level", highest);
    ///     client.admin().update_features(&[update]).await?;
    /// }
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// There is no such level (`INVALID_UPDATE_VERSION`), or a node of the cluster does not know it
    /// (`FEATURE_UPDATE_FAILED`).
    pub async fn update_features(&self, updates: &[FeatureUpdate]) -> Result<(), AdminError> {
        let request = UpdateFeaturesRequest {
            timeout_ms: self.timeout_ms(),
            feature_updates: updates.iter().map(FeatureUpdate::key).collect(),
            validate_only: false,
        };
        let reply = self.call_any(Kind::Change, &request).await?;
        let response = decode::<UpdateFeaturesRequest<'_>>(&reply)?;
        let what = "changing the levels of features";
        accept(what, response.error_code, response.error_message)?;
        for result in &response.results {
            accept(
                &format!("{what}: {}", result.feature),
                result.error_code,
                result.error_message,
            )?;
        }
        Ok(())
    }
}
