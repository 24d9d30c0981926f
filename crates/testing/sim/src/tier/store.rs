//! The bucket. A request that fails may have taken effect, or may take effect long after its sender has died.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use klamm_tiering::writer::{Event, RequestId, StoreError, StoreReply, StoreRequest};

use super::AtTier;
use crate::broker::ReplicaId;
use crate::plan::{MS, Time};
use crate::world::{AtProcess, AtReplica, SimEvent, World};

#[derive(Debug, Default)]
pub struct Store {
    objects: BTreeMap<Arc<str>, Bytes>,
    /// All requests fail until this time.
    pub down_until: Time,
    /// No request is answered before this time.
    pub hangs_until: Time,
}

/// A writer's request on its way to the store.
#[derive(Debug)]
pub struct StoreCall {
    pub replica_id: ReplicaId,
    /// The life of the process, the run of the writer, and the request's id. `None` once the writer has given up.
    pub caller: Option<(u32, u64, RequestId)>,
    pub request: StoreRequest,
}

impl Store {
    /// `None` if the object is missing, or ends within the range.
    pub fn get(&self, key: &str, range: Option<Range<u64>>) -> Option<Bytes> {
        let object = self.objects.get(key)?;
        let range = range.map_or(0..object.len(), |range| range.start as usize..range.end as usize);
        (range.end <= object.len()).then(|| object.slice(range))
    }

    fn apply(&mut self, request: &StoreRequest) -> Result<StoreReply, StoreError> {
        let read = |key: &str, range| {
            let bytes = self.get(key, range).map(StoreReply::Bytes);
            bytes.ok_or_else(|| StoreError::Lost(format!("{key} is missing")))
        };
        match request {
            StoreRequest::Get { key, .. } => read(key, None),
            StoreRequest::GetRange { address, range } => read(&address.key, Some(range.clone())),
            StoreRequest::Copy { .. } => Err(StoreError::Failed("this cluster has inherited no objects".to_owned())),
            StoreRequest::List { folder } => {
                let keys = self.objects.keys().filter(|key| key.starts_with(&*folder.key));
                Ok(StoreReply::Keys(keys.map(|key| key.to_string()).collect()))
            }
            StoreRequest::Put { key, bytes } => {
                self.objects.insert(Arc::clone(key), bytes.clone());
                Ok(StoreReply::Done)
            }
            StoreRequest::Delete { keys, .. } => {
                self.objects.retain(|key, _| !keys.contains(key));
                Ok(StoreReply::Done)
            }
        }
    }
}

impl World {
    /// How long a request that is sent now takes.
    pub(super) fn store_delay(&mut self) -> Time {
        self.tiers.rng.delay(MS, 40 * MS) + self.tiers.store.hangs_until.saturating_sub(self.now)
    }

    /// Whether a request that arrives now fails.
    pub(super) fn store_fails(&mut self) -> bool {
        let is_flaky = self.healed_at.is_none() && self.tiers.rng.per_mille(30);
        let fails = is_flaky || self.now < self.tiers.store.down_until;
        self.counts.store_failures += u64::from(fails);
        fails
    }

    pub fn at_store(&mut self, mut call: Box<StoreCall>) {
        let Some((life, run, id)) = call.caller.take() else {
            let _ = self.apply_to_store(&call);
            return;
        };
        let ReplicaId { broker, partition } = call.replica_id;
        let result = if self.store_fails() {
            let delay = [None, Some(0), Some(self.tiers.rng.below(300 * MS))][self.tiers.rng.below(3) as usize];
            if let Some(delay) = delay {
                self.after(delay, SimEvent::Store(call));
            }
            Err(StoreError::Failed("the store does not respond".to_owned()))
        } else {
            self.apply_to_store(&call)
        };
        let answer = AtTier::Writer(run, Event::Stored { id, result });
        let what = AtProcess::Replica(partition, AtReplica::Tier(Box::new(answer)));
        let delay = self.tiers.rng.delay(300, 10 * MS);
        self.after(delay, SimEvent::Process { broker, life, what });
    }

    fn apply_to_store(&mut self, call: &StoreCall) -> Result<StoreReply, StoreError> {
        let result = self.tiers.store.apply(&call.request);
        match &call.request {
            StoreRequest::Put { key, .. } => self.say(format_args!("store"), format_args!("has {key}")),
            StoreRequest::Delete { keys, .. } => {
                self.say(format_args!("store"), format_args!("deletes {keys:?}"));
                self.counts.deleted_objects += keys.len() as u64;
                let checked = self.checks().check_manifest(call.replica_id.partition);
                self.hold(checked);
            }
            StoreRequest::Get { .. }
            | StoreRequest::GetRange { .. }
            | StoreRequest::List { .. }
            | StoreRequest::Copy { .. } => {}
        }
        result
    }
}
