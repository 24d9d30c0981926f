//! The objects that describe a generation: the root, and the *heartbeat*, a copy that a running cluster keeps writing.

use std::time::Duration;

use bytes::Bytes;
use klamm_types::{ClusterId, Timestamp, Uuid};

use super::envelope::{FormatError, Kind};
use super::messages;

const ROOT: Kind = Kind {
    name: "root object",
    magic: *b"KLRT",
    bytes_max: Root::BYTES_MAX as usize,
    fields_max: 100,
};

/// A generation is one history of one cluster. A restore or a quorum recovery begins a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Root {
    pub generation: Uuid,
    pub cluster_id: ClusterId,
    /// The generation before a quorum recovery. It has the manifests of the partitions that have none here yet.
    pub parent: Option<Uuid>,
    pub created_at: Timestamp,
}

impl Root {
    pub const BYTES_MAX: u64 = 4096;

    /// Where a generation with these ancestors looks for manifests to adopt, newest first. Recovering twice from the
    /// same backup gives siblings, and the earlier sibling may have tiered more than their common parent. Metadata from
    /// before the cluster had a bucket know no ancestor, so the other generations with the cluster's id come last.
    pub fn adoption_order(generation: Uuid, ancestors: &[Uuid], roots: &[Root]) -> Vec<Uuid> {
        let mut by_age: Vec<&Root> = roots.iter().filter(|root| root.generation != generation).collect();
        by_age.sort_by_key(|root| root.created_at);
        let mut order = ancestors.to_vec();
        for root in by_age.iter().filter(|root| !ancestors.contains(&root.generation)) {
            let Some(parent) = order.iter().position(|&known| Some(known) == root.parent) else {
                continue;
            };
            let is_older = |known: &Uuid| {
                let known = by_age.iter().find(|other| other.generation == *known);
                known.is_some_and(|known| known.created_at < root.created_at)
            };
            order.insert(
                order[..parent].iter().position(is_older).unwrap_or(parent),
                root.generation,
            );
        }
        let own = roots.iter().find(|root| root.generation == generation);
        by_age.retain(|root| {
            own.is_some_and(|own| own.cluster_id == root.cluster_id) && !order.contains(&root.generation)
        });
        order.extend(by_age.iter().rev().map(|root| root.generation));
        order
    }

    /// Substitutes for the roots of this generation's ancestors, except for the first generation's. A generation that
    /// ends before any broker reaches the bucket has no root, so nothing would link its child to its parent.
    pub fn substitutes(self, ancestors: &[Uuid]) -> impl Iterator<Item = Root> {
        ancestors.windows(2).zip(1..).map(move |(pair, depth)| Root {
            generation: pair[0],
            parent: Some(pair[1]),
            created_at: Timestamp(self.created_at.0.saturating_sub(depth)),
            ..self
        })
    }

    pub fn encode(&self) -> Bytes {
        self.encode_heartbeat(Duration::ZERO)
    }

    /// The interval at which a heartbeat is written.
    ///
    /// # Errors
    /// The object is damaged or of a later version.
    pub fn heartbeat_interval(bytes: &[u8]) -> Result<Duration, FormatError> {
        let root: messages::Root = ROOT.open(bytes)?;
        ROOT.require(root.heartbeat_interval_ms > 0, "the heartbeat has no interval")?;
        Ok(Duration::from_millis(root.heartbeat_interval_ms))
    }

    pub fn encode_heartbeat(&self, interval: Duration) -> Bytes {
        ROOT.seal(&messages::Root {
            generation: self.generation.0.to_vec(),
            cluster_id: self.cluster_id.as_bytes().to_vec(),
            parent: self.parent.map(|parent| parent.0.to_vec()).unwrap_or_default(),
            created_at: self.created_at.0,
            heartbeat_interval_ms: interval.as_millis() as u64,
        })
    }

    /// # Errors
    /// The object is damaged or of a later version.
    pub fn decode(bytes: &[u8]) -> Result<Root, FormatError> {
        let root: messages::Root = ROOT.open(bytes)?;
        let id = |bytes: &[u8]| Uuid::from_slice(bytes).ok_or(ROOT.invalid("an id does not have 16 bytes"));
        Ok(Root {
            generation: id(&root.generation)?,
            cluster_id: ClusterId(id(&root.cluster_id)?),
            parent: (!root.parent.is_empty()).then(|| id(&root.parent)).transpose()?,
            created_at: Timestamp(root.created_at),
        })
    }
}
