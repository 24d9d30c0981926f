//! Polls the broker's cache for tiered records.

use klamm_partition::{ReadFailure, TieredRead};
use klamm_tiering::read::{Blocks, Failure};

use crate::tier::Tier;

pub(crate) fn poll(tier: Option<&Tier>, read: &TieredRead) -> Result<Option<Blocks>, ReadFailure> {
    tier.ok_or_else(no_bucket)?.poll(read)
}

/// A broker that was restarted without its bucket still has its tiered replicas, although it cannot register.
pub(crate) fn no_bucket() -> ReadFailure {
    Failure::Unavailable("this broker has no bucket".into()).into()
}
