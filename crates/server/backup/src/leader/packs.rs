//! Stores one round's packs. All partitions share them, so the failure of a pack fails every partition.

use std::sync::Arc;

use klamm_broker::tier::Tier;
use klamm_restore_points::pack::{Content, Packer};
use klamm_tiering::Encoded;
use tokio::sync::Mutex;

use crate::failure::Failure;

pub(super) struct Packs {
    tier: Tier,
    /// Locked while a pack is stored, which bounds the memory. The error is the first failure.
    packer: Mutex<Result<Packer, String>>,
}

impl Packs {
    pub fn new(tier: Tier, packer: Packer) -> Packs {
        Packs {
            tier,
            packer: Mutex::new(Ok(packer)),
        }
    }

    /// Returns the member's key.
    pub async fn add(&self, content: Content, bytes: &[u8]) -> Result<Arc<str>, Failure> {
        self.store(|packer| packer.add(content, bytes)).await
    }

    /// After a success, all members are in the bucket.
    pub async fn finish(&self) -> Result<(), Failure> {
        self.store(|packer| ((), packer.finish())).await
    }

    async fn store<T>(&self, pack: impl FnOnce(&mut Packer) -> (T, Vec<Encoded>)) -> Result<T, Failure> {
        let mut slot = self.packer.lock().await;
        // A caller that is cancelled midway leaves this error behind.
        let taken = std::mem::replace(&mut *slot, Err("the upload of a pack was interrupted".to_owned()));
        let mut packer = taken
            .inspect_err(|problem| *slot = Err(problem.clone()))
            .map_err(Failure::Pack)?;
        let (outcome, objects) = pack(&mut packer);
        for (key, bytes) in objects {
            self.tier
                .store_object(&key, vec![bytes])
                .await
                .inspect_err(|error| *slot = Err(error.to_string()))?;
        }
        *slot = Ok(packer);
        Ok(outcome)
    }
}
