//! The settings of a node's data directories and of its bucket.

use std::path::PathBuf;
use std::time::Duration;

use klamm_broker::space::{SpaceConfig, Thresholds};
use klamm_broker::tier::{Limits, TierConfig};
use klamm_bucket::{BadUrl, Buckets, Credentials, Encryption, OpenError, Settings, Url};
use klamm_security::Secret;

use super::declared::NodeConfig;
use super::value::Value;

impl NodeConfig {
    /// All data directories. The first one also holds the quorum.
    pub fn data_dirs(&self) -> Vec<PathBuf> {
        std::iter::once(&self.data_dir)
            .chain(&self.more_data_dirs)
            .cloned()
            .collect()
    }

    /// Opens this node's bucket, if it has one, without contacting the store.
    ///
    /// # Errors
    /// The credentials or the CAs are missing.
    pub fn buckets(&self) -> Result<Buckets, OpenError> {
        Buckets::new(self.bucket_url.as_ref(), self.bucket_settings())
    }

    /// A node that is only a controller never uses a bucket, and needs no credentials.
    pub(crate) fn broker_buckets(&self) -> Result<Buckets, OpenError> {
        if self.has_role(super::Role::Broker) {
            self.buckets()
        } else {
            Ok(Buckets::default())
        }
    }

    pub(crate) fn space_config(&self) -> SpaceConfig {
        SpaceConfig {
            thresholds: Thresholds {
                low: self.disk_low_bytes,
                full: self.disk_full_bytes,
                read_only: self.disk_read_only_bytes,
            },
            reserve_bytes: self.disk_reserve_bytes,
        }
    }

    pub(crate) fn tier_config(&self) -> TierConfig {
        let budgets = self.budgets();
        TierConfig {
            node: klamm_types::NodeId(self.node_id),
            limits: Limits {
                object_bytes: self.tier_object_bytes,
                upload_interval: Duration::from_millis(self.tier_upload_interval_ms),
                delete_delay: Duration::from_millis(self.tier_delete_delay_ms),
                ..Limits::default()
            },
            upload_bytes_max: budgets.tier_upload_bytes,
            copy_bytes_per_second: self.tier_copy_bytes_per_second_max,
            fetch_bytes_per_second: self.tier_fetch_bytes_per_second_max,
            list_offsets_timeout: Duration::from_millis(self.tier_list_offsets_timeout_ms),
            cache_bytes_max: budgets.tier_cache_bytes,
        }
    }

    pub(super) fn bucket_settings(&self) -> Settings {
        let reveal = |secret: &Secret| secret.reveal().to_owned();
        Settings {
            endpoint: self.bucket_endpoint.as_ref().map(Endpoint::show),
            region: self.bucket_region.clone(),
            path_style: self.bucket_path_style,
            ssl_ca_location: self.bucket_ssl_ca_location.clone(),
            credentials: self.bucket_credentials,
            access_key_id: self.bucket_access_key_id.as_ref().map(reveal),
            secret_access_key: self.bucket_secret_access_key.as_ref().map(reveal),
            credentials_file: self.bucket_credentials_file.clone(),
            encryption: self.bucket_encryption,
            kms_key_id: self.bucket_kms_key_id.clone(),
            request_timeout: Duration::from_millis(self.bucket_request_timeout_ms),
        }
    }
}

/// Whether a rejected value may hold a secret by mistake, so that the error must not quote the value.
pub(super) fn may_hold_keys(key: &str, value: &str) -> bool {
    key == "bucket_credentials" || (key.starts_with("bucket_") && value.contains(['@', '?']))
}

/// A store's address. It has no credentials, so it may be logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint(String);

impl Value for Endpoint {
    const TYPE: &'static str = "text";

    fn parse(text: &str) -> Result<Self, String> {
        let alone = Settings {
            endpoint: Some(text.to_owned()),
            ..Settings::default()
        };
        alone.check().map_err(|error| error.to_string())?;
        Ok(Endpoint(text.to_owned()))
    }

    fn show(&self) -> String {
        self.0.clone()
    }
}

impl Value for Url {
    const TYPE: &'static str = "text";

    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(|bad: BadUrl| bad.to_string())
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl Value for Credentials {
    const TYPE: &'static str = "text";

    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(str::to_owned)
    }

    fn show(&self) -> String {
        self.name().to_owned()
    }
}

impl Value for Encryption {
    const TYPE: &'static str = "text";

    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(str::to_owned)
    }

    fn show(&self) -> String {
        self.name().to_owned()
    }
}
