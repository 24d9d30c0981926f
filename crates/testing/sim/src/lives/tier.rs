//! Runs a cluster's tier writers, rebuilds their manifests, and purges deleted topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_hosting::tier::{Term, backup_hold, commit_message, commit_outcome, policy, setup, terms};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{CommitTierPointersRequest, FinishTierPurgeRequest};
use klamm_restore_points::survey::clusters::roots;
use klamm_tiering::keys::{deleted_mark, topic_prefix};
use klamm_tiering::survey::{self, Extent, Objects, found};
use klamm_tiering::writer::{Effect, Event, LogView, Span, StoreError, StoreReply, StoreRequest, Time, Writer};
use klamm_tiering::{Address, PartitionPrefix, Retired, Root};
use klamm_types::{NodeId, Offset};

use super::Surroundings;
use super::cluster::{BROKER, Cluster, LIMITS};
use super::store::finish;

/// Each writer, with its effects that are still in flight.
pub type Writers = BTreeMap<Term, (Writer, Vec<Effect>)>;

impl Cluster {
    pub fn tier(&mut self, around: &mut Surroundings) {
        let mut former = std::mem::take(&mut self.process.writers);
        let now = Time {
            moment: around.moment(),
            wall: self.now,
        };
        for term in Vec::from_iter(
            self.live_brokers()
                .into_iter()
                .flat_map(|broker| terms(&self.image, broker)),
        ) {
            let running = former.remove(&term).filter(|(writer, _)| !writer.has_ended());
            let Ok((mut writer, mut effects)) = running.map_or_else(|| self.new_writer(term, around), Ok) else {
                continue;
            };
            let policy = Arc::new(policy(&self.image, term.prefix.partition).expect("the topic is tiered"));
            let log = Some(self.view(term, writer.tiered_end()));
            writer.step(now, Event::Tick { policy, log }, &mut effects);
            while !effects.is_empty() && around.rng.per_mille(850) {
                let effect = effects.remove(around.rng.below(effects.len() as u64) as usize);
                writer.step(now, self.perform(term, effect, around), &mut effects);
            }
            // Readers and verifications doubt a manifest too.
            let has_doubt = writer.take_doubt() || around.rng.per_mille(100);
            if !has_doubt || self.rebuild(term, &writer, around) == Ok(false) {
                self.process.writers.insert(term, (writer, effects));
            }
        }
    }

    fn adoption_order(&self, term: Term, around: &Surroundings) -> Result<Vec<klamm_types::Uuid>, StoreError> {
        let own = self.image.own_generations();
        let order = Root::adoption_order(own[0], &own[1..], &finish(roots(&around.store.reader()))?);
        Ok(klamm_hosting::tier::adoption_order(
            &self.image,
            term.prefix.partition,
            order,
        ))
    }

    fn new_writer(&self, term: Term, around: &mut Surroundings) -> Result<(Writer, Vec<Effect>), StoreError> {
        let mut setup = setup(&self.image, term, LIMITS, around.rng.number());
        if !setup.adopt_from.is_empty() {
            setup.adopt_from = self.adoption_order(term, around)?;
        }
        Ok((Writer::new(setup), Vec::new()))
    }

    fn view(&self, term: Term, tiered_end: Offset) -> LogView {
        let log = &self.logs[&term.prefix.partition];
        let local_start = log.local_start().max(log.start);
        let base = tiered_end.max(local_start);
        let segment = Span {
            base,
            end: log.end,
            bytes: log.bytes_from(base),
            newest_time: self.now,
        };
        LogView {
            log_start: log.start,
            local_start,
            last_stable_offset: log.stable_end(),
            high_watermark: log.end,
            recopy_offset: Offset(0),
            open_segment: base,
            tiered_end,
            segments: Vec::from_iter((base < log.end).then_some(segment)),
            epochs: log.epochs.clone(),
        }
    }

    fn perform(&mut self, term: Term, effect: Effect, around: &mut Surroundings) -> Event {
        let leader = self.host_of(term.prefix.partition);
        match effect {
            Effect::Build { id, order } => {
                let built = self.logs[&term.prefix.partition].build(order.offsets, order.bytes_max);
                Event::Built {
                    id,
                    result: built.map(Box::new).ok_or_else(|| "the records are deleted".to_owned()),
                }
            }
            Effect::Store { id, request } => Event::Stored {
                id,
                result: self.ask_store(leader, request, around),
            },
            Effect::Commit(commit) => {
                let Reply::CommitTierPointers(reply) =
                    self.decide(&Request::CommitTierPointers(CommitTierPointersRequest {
                        broker: leader.0,
                        broker_epoch: self.epoch_of(leader),
                        generation: id_bytes(&term.prefix.generation.0),
                        partitions: vec![commit_message(term, &commit)],
                    }))
                else {
                    unreachable!("the reply fits the request")
                };
                Event::Answered(commit_outcome(
                    reply.partitions.first().map_or(reply.error_code, |one| one.error_code),
                ))
            }
        }
    }

    fn ask_store(
        &self,
        leader: NodeId,
        request: StoreRequest,
        around: &mut Surroundings,
    ) -> Result<StoreReply, StoreError> {
        match request {
            StoreRequest::Put { .. } | StoreRequest::Copy { .. } => self.check_writable(leader)?,
            StoreRequest::Delete { .. } => self.check_deletable(leader, around)?,
            _ => {}
        }
        let get = |address, extent| finish(around.store.reader().get(address, extent));
        match request {
            StoreRequest::Put { key, bytes } => around.store.put(&key, bytes)?,
            StoreRequest::Get { key, bytes_max } => {
                return get(Address::own(key), Extent::Whole { bytes_max }).map(StoreReply::Bytes);
            }
            StoreRequest::GetRange { address, range } => {
                return get(address, Extent::Range(range)).map(StoreReply::Bytes);
            }
            StoreRequest::Copy { object, key } => {
                let bytes = get(object.address.clone(), Extent::Range(0..object.size))?;
                object.verify(&bytes).map_err(StoreError::format(&object.address.key))?;
                around.store.put(&key, bytes)?;
                around.say(self, "copies", &object.address.key);
            }
            StoreRequest::List { folder } => {
                let listed = finish(survey::list(&around.store.reader(), folder, None))?;
                return Ok(StoreReply::Keys(listed.into_iter().map(|object| object.key).collect()));
            }
            StoreRequest::Delete { keys, .. } => keys.iter().try_for_each(|key| around.delete(self, key))?,
        }
        Ok(StoreReply::Done)
    }

    /// Returns whether the manifest was lost.
    fn rebuild(&self, term: Term, writer: &Writer, around: &mut Surroundings) -> Result<bool, StoreError> {
        let partition = term.prefix.partition;
        let store = &around.store.reader();
        let pointer = self
            .image
            .tier_pointer(partition)
            .filter(|_| !self.image.awaits_adoption(partition));
        let wanted = pointer.map(|pointer| pointer.log_start.into()..pointer.tiered_end);
        let key = match pointer {
            Some(pointer) => Some(Arc::clone(&pointer.manifest)).filter(|key| !key.is_empty()),
            None => finish(survey::adoptable(
                store,
                &self.adoption_order(term, around)?,
                partition,
                &writer.evidence(),
            ))?,
        };
        let Some(key) = key else { return Ok(false) };
        if found(finish(survey::check_manifest(
            store,
            &key,
            wanted.as_ref().map_or(Offset(0), |range| range.start),
        )))?
        .is_ok()
        {
            return Ok(false);
        }
        self.check_writable(self.host_of(partition))?;
        let Ok(mut manifest) = found(finish(survey::rebuild(
            store,
            PartitionPrefix::of(&key).unwrap_or(term.prefix),
            wanted,
            writer.manifest().cloned(),
            &writer.evidence(),
        )))?
        else {
            around.ledger.unrepairable.insert(self.number);
            return Ok(false);
        };
        manifest.replaced_at = Some(Retired {
            time: self.now,
            round: self.image.reading_round(),
        });
        around.say(self, "rebuilds a manifest", &key);
        for (key, bytes) in manifest.into_parts(key, term.prefix, term.epoch, around.rng.number()) {
            around.store.put(&key, bytes)?;
        }
        Ok(true)
    }

    pub fn purge(&mut self, around: &mut Surroundings) -> Result<(), StoreError> {
        let Some(purge) = self.image.tier_purges().next().cloned() else {
            return Ok(());
        };
        self.check_deletable(BROKER, around)?;
        around.store.put(
            &deleted_mark(self.root().generation, purge.topic),
            purge.name.clone().into(),
        )?;
        let since = Retired {
            time: purge.since,
            round: purge.last_round,
        };
        if self.image.has_recovery_hold() || !LIMITS.may_delete(since, self.now, backup_hold(&self.image)) {
            return Ok(());
        }
        for generation in self.image.own_generations() {
            let folder = Address::own(topic_prefix(generation, purge.topic));
            for object in finish(survey::list(&around.store.reader(), folder, None))? {
                around.delete(self, &object.key)?;
            }
        }
        around.say(self, "purges", purge.topic);
        self.decide(&Request::FinishTierPurge(FinishTierPurgeRequest {
            broker: BROKER.0,
            broker_epoch: self.broker_epoch(),
            topic_id: id_bytes(purge.topic.as_bytes()),
            id: purge.id,
        }));
        Ok(())
    }
}
