//! Loads the state at the tiered end for a new leader whose log is shorter than the bucket, or contradicts it.

use std::time::Duration;

use klamm_partition::tier::tier_state;
use klamm_replication::{Event, TierState};
use klamm_tiering::{Manifest, ObjectEntry, ProducerState, TopicDescription};
use klamm_types::TopicPartition;

use super::{Tier, TierError};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Tier {
    /// Answers the replica's `LoadTierState`, unless this broker loses the leadership first.
    pub(crate) fn load_state(&self, partition: TopicPartition) {
        let task = self.spawn(keep_trying(self.clone(), partition));
        let mut loads = self.0.loads.lock();
        loads.retain(|_, load| !load.is_finished());
        if let Some(earlier) = loads.insert(partition, task) {
            earlier.abort();
        }
    }

    /// The partition's name for the log.
    pub(super) fn name_of(&self, partition: TopicPartition) -> String {
        let name = self
            .image()
            .and_then(|image| Some(image.topic(partition.topic)?.name.clone()));
        name.map_or_else(
            || partition.to_string(),
            |name| format!("{name}-{}", partition.partition),
        )
    }

    /// `None` if the state is no longer needed.
    async fn state_at_end(&self, partition: TopicPartition) -> Result<Option<TierState>, TierError> {
        let image = self.image().ok_or(TierError::NoReplica)?;
        let state = image.partition(partition.topic, partition.partition);
        let leads = state.is_some_and(|state| state.leader == Some(self.0.config.node));
        let Some(pointer) = image.tier_pointer(partition).filter(|_| leads).cloned() else {
            return Ok(None);
        };
        drop(image);
        if !pointer.has_records() {
            let empty = Manifest::empty(partition, TopicDescription::default(), pointer.log_start.into());
            return Ok(Some(tier_state(&empty, None)));
        }
        self.ready().await?;
        let manifest = self.manifest(&pointer.manifest).await?;
        let producers = match manifest.last_object() {
            Some(last) => self.producers(partition, last).await?,
            None => None,
        };
        Ok(Some(tier_state(&manifest, producers.as_ref())))
    }

    /// A lost object must not leave the partition without a leader for ever.
    async fn producers(
        &self,
        partition: TopicPartition,
        last: &ObjectEntry,
    ) -> Result<Option<ProducerState>, TierError> {
        let key = &last.address.key;
        let bytes = self.objects().range(&last.address, last.producers_range()).await;
        let decode = |bytes: bytes::Bytes| ProducerState::decode(&bytes).map_err(TierError::format(key));
        match bytes.and_then(decode) {
            Err(error) if error.is_lost() => {
                let (partition, error) = (self.name_of(partition), error.to_string());
                tracing::error!(partition, error, "the producers at the tiered end are lost");
                Ok(None)
            }
            found => found.map(Some),
        }
    }
}

async fn keep_trying(tier: Tier, partition: TopicPartition) {
    let mut has_warned = false;
    loop {
        match (tier.state_at_end(partition).await, tier.links()) {
            (Ok(Some(state)), Ok(links)) => {
                return links
                    .partitions
                    .tell(partition, Event::TierStateLoaded(Box::new(state)));
            }
            (Err(error), Ok(_)) if !std::mem::replace(&mut has_warned, true) => {
                let (partition, error) = (tier.name_of(partition), error.to_string());
                tracing::warn!(partition, error, "the partition cannot be led until the bucket answers");
            }
            (Err(_), _) => {}
            (Ok(_), _) => return,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
