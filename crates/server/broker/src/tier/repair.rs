//! Writes lost objects again under their old keys, so that every manifest and restore point that names them is whole.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_hosting::tier::{Term, policy};
use klamm_tiering::survey::{self, StoreError, found};
use klamm_tiering::writer::{BuildOrder, ProducerSource, Writer};
use klamm_tiering::{ObjectEntry, PartitionPrefix, ProducerState, Retired};
use klamm_types::{Offset, TopicPartition};

use super::{Tier, TierError};

impl Tier {
    /// Builds a data object again from the leader's log. `previous` is the tier's object before it.
    ///
    /// # Errors
    /// This broker does not lead, its log no longer has the same batches, or the store failed.
    pub async fn repair_object(
        &self,
        partition: TopicPartition,
        object: &ObjectEntry,
        previous: Option<&ObjectEntry>,
    ) -> Result<(), TierError> {
        self.writable().await?;
        let image = self.image().ok_or(TierError::NoReplica)?;
        let address = &object.address;
        if address.bucket.is_some()
            || !address
                .generation()
                .is_some_and(|id| image.own_generations().contains(&id))
        {
            return Err(TierError::Unrepairable("the object belongs to another cluster"));
        }
        let state = image.partition(partition.topic, partition.partition);
        let epoch = state.ok_or(TierError::NoReplica)?.leader_epoch;
        let mut producers = PartitionPrefix::of(&address.key).map_or(ProducerSource::Omitted, |_| ProducerSource::Log);
        if let Some(previous) = previous
            && let Ok(bytes) = self
                .objects()
                .range(&previous.address, previous.producers_range())
                .await
            && let Ok(state) = ProducerState::decode(&bytes)
        {
            producers = ProducerSource::Previous(state);
        }
        let order = BuildOrder {
            offsets: object.base..object.end,
            bytes_max: object.bytes as usize,
            block_bytes: self.0.config.limits.block_bytes,
            producers,
            producer_expiration: policy(&image, partition).map_or(Duration::ZERO, |policy| policy.producer_expiration),
        };
        let parts = self.build(partition, epoch, order).await?.fitted_to(object);
        let parts = parts.ok_or(TierError::Unrepairable(
            "the leader's log no longer has the same batches",
        ))?;
        self.store_object(&address.key, parts).await
    }

    /// Makes the partition's task check its manifest and pages, and rebuild them if one is lost.
    pub fn doubt_manifest(&self, partition: TopicPartition) {
        if let Some(leader) = self.0.leaders.lock().get(&partition) {
            leader.shared.has_doubt.store(true, Ordering::Relaxed);
        }
    }

    /// The key of the manifest that the partition builds on, if that manifest or one of its pages is lost.
    pub(super) async fn lost_manifest(
        &self,
        partition: TopicPartition,
        writer: &Writer,
    ) -> Result<Option<Arc<str>>, StoreError> {
        self.ready()
            .await
            .map_err(|error| StoreError::Failed(error.to_string()))?;
        let image = self.image().ok_or(TierError::NoReplica)?;
        let store = &self.objects();
        let pointer = image.tier_pointer(partition);
        let log_start = pointer.map_or(Offset(0), |pointer| pointer.log_start.into());
        let mut key = pointer.map(|pointer| Arc::clone(&pointer.manifest));
        if image.awaits_adoption(partition) {
            let order = self.adoption_order(partition).await?;
            key = survey::adoptable(store, &order, partition, &writer.evidence()).await?;
        }
        let Some(key) = key.filter(|key| !key.is_empty()) else {
            return Ok(None);
        };
        Ok(found(survey::check_manifest(store, &key, log_start).await)?
            .is_err()
            .then_some(key))
    }

    /// The writer's requests MUST have been cancelled.
    pub(super) async fn rebuild_manifest(&self, term: Term, writer: &Writer) -> Result<(), StoreError> {
        let partition = term.prefix.partition;
        let image = self.image().ok_or(TierError::NoReplica)?;
        let Some(key) = self.lost_manifest(partition, writer).await? else {
            return Ok(());
        };
        let pointer = image
            .tier_pointer(partition)
            .filter(|_| !image.awaits_adoption(partition));
        if pointer.is_some_and(|pointer| pointer.manifest != key) {
            return Err(StoreError::Failed("the partition's pointer has changed".to_owned()));
        }
        self.writable().await?;
        let wanted = pointer.map(|pointer| pointer.log_start.into()..pointer.tiered_end);
        let (known, evidence) = (writer.manifest().cloned(), writer.evidence());
        let folder = PartitionPrefix::of(&key).unwrap_or(term.prefix);
        let mut manifest = survey::rebuild(&self.objects(), folder, wanted, known, &evidence).await?;
        if let Some(stale) = image.tier_pointer(partition)
            && stale.inherited_bytes > 0
            && manifest.log_start > stale.log_start.into()
        {
            tracing::error!(
                partition = self.name_of(partition),
                from = stale.log_start.0,
                below = manifest.log_start.0,
                "the rebuilt manifest may lack inherited objects; unless these offsets have expired, \
                 restore them from the source cluster's backup"
            );
        }
        manifest.topic = policy(&image, partition).ok_or(TierError::NoReplica)?.topic;
        manifest.written_at = self.0.clock.wall().time;
        // The cluster's expired objects are no longer listed, but restore points may need them.
        manifest.replaced_at = Some(Retired {
            time: manifest.written_at,
            round: image.reading_round(),
        });
        for (key, bytes) in manifest.into_parts(key, term.prefix, term.epoch, rand::random()) {
            self.bucket().put(&key, vec![bytes]).await.map_err(TierError::from)?;
        }
        tracing::warn!(
            partition = self.name_of(partition),
            "rebuilt a missing or damaged manifest; check the bucket's lifecycle rules"
        );
        Ok(())
    }
}
