//! The cluster id as clients and operators see it: any text, as in Kafka.
//!
//! Nodes identify their cluster to each other by 16 bytes. A name that is a UUID in Kafka's notation stands for its own
//! bytes, and any other name for the start of its SHA-256 hash, so every node derives the same bytes.

use std::fmt;
use std::str::FromStr;

use klamm_metadata::image::CLUSTER_NAME_BYTES_MAX;
use klamm_security::sasl::scram::HashFunction;
use klamm_types::ClusterId;

/// A cluster id, exactly as the operator wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterName(String);

/// The text cannot be a cluster id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a cluster id must have 1 to {CLUSTER_NAME_BYTES_MAX} bytes and no control characters")]
pub struct BadClusterName;

impl ClusterName {
    /// The id that nodes exchange.
    pub fn id(&self) -> ClusterId {
        self.0.parse().unwrap_or_else(|_| {
            let hash = HashFunction::Sha256.digest(self.0.as_bytes());
            ClusterId::from_slice(&hash[..16]).expect("the slice has 16 bytes")
        })
    }

    /// The text, if it must be stored because [`ClusterName::id`] does not spell it.
    pub(crate) fn free_text(&self) -> Option<String> {
        self.0.parse::<ClusterId>().is_err().then(|| self.0.clone())
    }
}

impl From<ClusterId> for ClusterName {
    fn from(id: ClusterId) -> ClusterName {
        ClusterName(id.to_string())
    }
}

impl FromStr for ClusterName {
    type Err = BadClusterName;

    fn from_str(text: &str) -> Result<ClusterName, BadClusterName> {
        let fits = (1..=CLUSTER_NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
        fits.then(|| ClusterName(text.to_owned())).ok_or(BadClusterName)
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Data directories store these ids, so the derivation must never change.
    #[test]
    fn every_name_has_a_fixed_id() {
        let id = |text: &str| text.parse::<ClusterName>().map(|name| name.id().0.to_u128());
        assert_eq!(id("AAAAAAAAAAAAAAAAAAAAAQ"), Ok(1));
        assert_eq!(id("abc"), Ok(0xba78_16bf_8f01_cfea_4141_40de_5dae_2223));
        for bad in ["", "a\nb", &"a".repeat(CLUSTER_NAME_BYTES_MAX + 1)] {
            assert_eq!(id(bad), Err(BadClusterName));
        }
    }
}
