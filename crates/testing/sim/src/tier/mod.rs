//! Tiered storage: the real writer and cache of `klamm-tiering`, over a store that fails.
//!
//! `store` is the bucket, `writer` and `reads` are the broker's shells, and `watch` checks the invariants. Purges and
//! other clusters' buckets are not simulated.

mod reads;
mod store;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::config::REMOTE_STORAGE_ENABLE;
use klamm_metadata::image::TierPointer;

pub use store::StoreCall;
pub use writer::{AtTier, Seen, Uploader};

use crate::metadata::{TOPIC, set_topic};
use crate::plan::{Plan, Setup, Time};
use crate::rng::Rng;
use crate::world::World;
use store::Store;

#[derive(Debug)]
pub struct Tiers {
    /// Seeds without a bucket never draw from this generator.
    pub rng: Rng,
    pub store: Store,
    /// The newest committed pointer of each tiered partition, even if a quorum recovery has lost it.
    pub pointers: BTreeMap<usize, Arc<TierPointer>>,
    /// The number of tiered reads, and when it last rose.
    reads: (u64, Time),
}

impl Tiers {
    pub fn new(plan: &Plan) -> Tiers {
        Tiers {
            rng: Rng::new(plan.seed ^ plan.noise.rotate_left(16) ^ 0x71e2),
            store: Store::default(),
            pointers: BTreeMap::new(),
            reads: (0, 0),
        }
    }
}

/// The initial settings of the producers' topic in a cluster with a bucket.
pub fn tier_settings(setup: &Setup) -> Vec<(&'static str, String)> {
    let limit = |limit: Option<u64>, unset: i64| limit.map_or(unset, u64::cast_signed).to_string();
    vec![
        ("retention.ms", limit(setup.retention.ms, -1)),
        ("retention.bytes", limit(setup.retention.bytes, -1)),
        ("local.retention.ms", limit(setup.local_retention.ms, -2)),
        ("local.retention.bytes", limit(setup.local_retention.bytes, -2)),
        ("remote.log.delete.on.disable", true.to_string()),
        (REMOTE_STORAGE_ENABLE, setup.tiered_from_start.to_string()),
    ]
}

impl World {
    /// Enables tiering, or sometimes disables it.
    pub fn toggle_tiering(&mut self, rng: &mut Rng) {
        let is_tiered = self.controller.image().is_tiered(TOPIC);
        if !is_tiered || rng.per_mille(80) {
            self.set_tiering(!is_tiered);
        }
    }

    pub fn set_tiering(&mut self, is_on: bool) {
        self.say(
            format_args!("operator"),
            format_args!("sets {REMOTE_STORAGE_ENABLE} to {is_on}"),
        );
        self.ask_as_operator(set_topic(TOPIC, REMOTE_STORAGE_ENABLE, &is_on.to_string()));
    }

    /// When a client last got records from the bucket, as far as the calls of this function show.
    pub fn last_tiered_read(&mut self) -> Time {
        if self.tiers.reads.0 != self.counts.tiered_reads {
            self.tiers.reads = (self.counts.tiered_reads, self.now);
        }
        self.tiers.reads.1
    }

    /// Whether the bucket has records of a topic that recovered metadata do not call tiered.
    pub fn has_forgotten_tier(&self) -> bool {
        let image = self.controller.image();
        !self.tiers.pointers.is_empty() && image.topic_by_name(TOPIC).is_some() && !image.is_tiered(TOPIC)
    }
}
