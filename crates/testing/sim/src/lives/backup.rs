//! Runs a cluster's rounds, sweeps and verifications. Each takes several steps, so they overlap with everything else.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata_records::requests::UpdateBackupRequest;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_restore_points::cut::{Reading, Step};
use klamm_restore_points::damage::Damage;
use klamm_restore_points::keys::{self, Folder};
use klamm_restore_points::pack::{Content, Packer, is_small};
use klamm_restore_points::round::{Cutting, Order, StoredMetadata, Storing, Uploading};
use klamm_restore_points::survey::catalog::View;
use klamm_restore_points::survey::{self, Copies, Depth, logs};
use klamm_restore_points::sweep::{self, Sweep};
use klamm_restore_points::upload::{LocalLog, Upload};
use klamm_restore_points::verify::{self, Pass};
use klamm_restore_points::{Bounds, Entry, Point};
use klamm_tiering::survey::{Objects, StoreError, found, manifest};
use klamm_tiering::{Address, Encoded};
use klamm_types::TopicPartition;

use super::Surroundings;
use super::cluster::{Cluster, LIMITS};
use super::store::finish;

#[derive(Default)]
pub struct Backups {
    uploading: Option<Uploading>,
    storing: Option<Storing>,
    failures: u32,
    metadata: Option<StoredMetadata>,
    sweep: Option<Sweep>,
    pass: Option<Pass>,
    damage: Damage,
}

/// One round's packs, and the full ones among them.
struct Packs(Packer, Vec<Encoded>);

impl Packs {
    fn add(&mut self, content: Content, bytes: &[u8]) -> Arc<str> {
        let (key, full) = self.0.add(content, bytes);
        self.1.extend(full);
        key
    }
}

impl Backups {
    pub fn holds_logs(&self) -> bool {
        self.uploading.is_some()
    }
}

fn failed(error: impl ToString) -> StoreError {
    StoreError::Failed(error.to_string())
}

impl Cluster {
    pub fn back_up(&mut self, around: &mut Surroundings) {
        if self.image.backup_config().is_none() || self.check_writable(self.backup_broker()).is_err() {
            return;
        }
        let backups = &mut self.process.backups;
        let outcome = match (backups.uploading.take(), backups.storing.take()) {
            (Some(uploading), _) => self.upload_all(uploading, around),
            (_, Some(storing)) => self.store(storing, around),
            (None, None) => self.cut(around),
        };
        self.process.backups.failures += u32::from(outcome.is_err());
        let _ = self.sweep(around);
        let _ = self.verify(around);
    }

    pub fn update_backup(&mut self, update: Update) {
        self.decide(&Request::UpdateBackup(UpdateBackupRequest {
            broker: self.backup_broker().0,
            update: Some(update),
        }));
    }

    fn last_point(&self, around: &Surroundings) -> Result<Option<Point>, StoreError> {
        let Some(last) = self.image.last_restore_point() else {
            return Ok(None);
        };
        Ok(found(finish(survey::point(&around.store.reader(), &last.key, Copies::Either)))?.ok())
    }

    fn readings(&self) -> BTreeMap<TopicPartition, Reading> {
        BTreeMap::from_iter(self.logs.iter().map(|(&key, log)| {
            let bounds = Bounds {
                log_start: log.start,
                stable_end: log.stable_end(),
                end: log.end,
                last_epoch: log.epochs.before(log.end),
                open_transactions: u32::from(log.open.is_some()),
            };
            (
                key,
                Reading {
                    leader_epoch: self.leader_epoch(key),
                    bounds,
                    log_bytes: log.bytes_from(log.start),
                },
            )
        }))
    }

    fn cut(&mut self, around: &mut Surroundings) -> Result<(), StoreError> {
        let parent = self.last_point(around)?;
        let mut cutting =
            Cutting::begin(Arc::clone(&self.image), self.now, self.process.backups.failures).map_err(failed)?;
        while let Some(step) = cutting.cutter.step() {
            self.transact(around);
            let commits = self.commits(cutting.cutter.layout());
            let answered = match step {
                Step::Begin(_) | Step::Read(_) => cutting.cutter.read(&self.readings()),
                Step::Hold(_) => cutting.cutter.held(&commits),
                Step::Release(_) => cutting.cutter.released(&commits),
            };
            answered.map_err(failed)?;
        }
        self.update_backup(Update::BeginRound(cutting.round));
        let damage = self.process.backups.damage.clone();
        let granted = cutting.granted(Arc::clone(&self.image), self.now, parent.as_ref(), damage);
        self.process.backups.uploading = Some(granted.map_err(failed)?);
        Ok(())
    }

    fn upload_all(&mut self, mut uploading: Uploading, around: &mut Surroundings) -> Result<(), StoreError> {
        let mut failure = None;
        let mut all = std::mem::take(&mut uploading.orders);
        for broker in self.live_brokers() {
            let packer = Packer::new(
                uploading.generation(),
                uploading.round(),
                LIMITS.object_bytes,
                around.rng.number(),
            );
            let mut packs = Packs(packer, Vec::new());
            for order in all.remove(&broker).unwrap_or_default() {
                match self.upload(&order, &uploading, &mut packs, around) {
                    Ok(entry) => uploading.add(order.partition, entry),
                    Err(error) => failure = Some(error.to_string()),
                }
            }
            for (key, bytes) in packs.0.finish().into_iter().chain(packs.1) {
                around.store.put(&key, bytes)?;
            }
        }
        let backups = &mut self.process.backups;
        backups.storing = Some(
            uploading
                .finish(failure, backups.metadata.as_ref(), around.rng.number())
                .map_err(failed)?,
        );
        Ok(())
    }

    fn upload(
        &self,
        order: &Order,
        uploading: &Uploading,
        packs: &mut Packs,
        around: &mut Surroundings,
    ) -> Result<Entry, StoreError> {
        let partition = order.partition;
        let round = uploading.round();
        let log = self
            .logs
            .get(&partition)
            .filter(|_| !self.image.awaits_adoption(partition))
            .ok_or(failed("the partition has moved"))?;
        let local = &LocalLog {
            start: log.local_start(),
            recopy_offset: log.recopy_offset,
            bytes: log.bytes_from(log.local_start()),
        };
        let store = &around.store.reader();
        let name = self
            .image
            .tier_pointer(partition)
            .map(|pointer| Arc::clone(&pointer.manifest))
            .filter(|key| !key.is_empty());
        let tier = name.as_ref().map(|key| finish(manifest(store, key))).transpose()?;
        let base = order
            .parent_index
            .as_ref()
            .map(|key| found(finish(survey::index(store, key, Copies::Either))))
            .transpose()?;
        let base = base.and_then(Result::ok).unwrap_or_default();
        let mut upload = Upload::new(
            base,
            (order.reading.bounds, &log.epochs),
            tier.as_ref(),
            LIMITS.object_bytes as u64,
        );
        upload.discard(&order.lost, local);
        while let Some(range) = upload.next(local) {
            let built = log
                .build(range, LIMITS.object_bytes)
                .ok_or(failed("the records are deleted"))?;
            let key = if is_small(built.bytes.len(), LIMITS.object_bytes) {
                packs.add(Content::Data, &built.bytes)
            } else {
                let key = Folder {
                    generation: uploading.generation(),
                    partition,
                }
                .data(round, around.rng.number());
                around.store.put(&key, built.bytes.clone())?;
                key.into()
            };
            upload.copied(built.entry(Address::own(key), self.now), local);
        }
        upload.outcome().map_err(failed)?;
        for object in upload.packed_before(round).into_iter().filter(|_| order.repack) {
            if let Some(bytes) = finish(survey::intact_bytes(&around.store.reader(), object))? {
                object.address = Address::own(packs.add(Content::Data, &bytes));
            }
        }
        let index = upload.index();
        Ok(Entry {
            index: Some(packs.add(Content::Indexes, &index.encode())),
            bytes: index.chain.bytes(),
            manifest: name,
            ..Entry::default()
        })
    }

    fn store(&mut self, storing: Storing, around: &mut Surroundings) -> Result<(), StoreError> {
        for (key, bytes) in storing.objects {
            around.store.put(&key, bytes)?;
        }
        let point = storing.commit;
        around.say(
            self,
            if point.is_partial {
                "takes a partial point"
            } else {
                "takes a point"
            },
            point.round,
        );
        around.committed(self, &point.key);
        let backups = &mut self.process.backups;
        backups.failures = if point.is_partial { backups.failures } else { 0 };
        backups.metadata = Some(storing.metadata);
        backups.damage.remove(&storing.repaired);
        self.update_backup(Update::Commit(point));
        Ok(())
    }

    fn sweep(&mut self, around: &mut Surroundings) -> Result<(), StoreError> {
        let begun = self.process.backups.sweep.take();
        let Some(mut sweep) = begun.or_else(|| around.rng.per_mille(200).then(|| Sweep::new(&self.image, self.now))?)
        else {
            return Ok(());
        };
        while let Some(request) = sweep.request() {
            let store = &around.store.reader();
            match request {
                sweep::Request::Survey(key) => sweep.surveyed(finish(survey::needs(store, &key))?),
                sweep::Request::List { folder, after } => {
                    sweep.listed(finish(store.list(Address::own(folder), after))?)
                }
                sweep::Request::Delete(keys) => {
                    self.check_deletable(self.backup_broker(), around)?;
                    keys.iter().try_for_each(|key| around.delete(self, key))?;
                }
            }
            if around.rng.per_mille(300) {
                self.process.backups.sweep = Some(sweep);
                return Ok(());
            }
        }
        let swept = sweep.finish();
        self.process.backups.damage.add(swept.damage);
        if let Some(round) = swept.oldest_round {
            self.update_backup(Update::OldestRound(round));
        }
        Ok(())
    }

    /// Verifies one partition.
    fn verify(&mut self, around: &mut Surroundings) -> Result<(), StoreError> {
        let begun = self
            .process
            .backups
            .pass
            .take()
            .filter(|pass| !pass.is_outdated(&self.image));
        if begun.is_none() && verify::wait(&self.image, self.now).is_none_or(|wait| !wait.is_zero()) {
            return Ok(());
        }
        let mut pass = begun.unwrap_or_else(|| Pass::begin(&self.image, self.now));
        let point = Arc::new(self.last_point(around)?.ok_or(failed("the point is lost"))?);
        let store = &around.store.reader();
        let damage = &mut self.process.backups.damage;
        let Some((key, from)) = pass.position(&point) else {
            damage.metadata |= found(finish(survey::check_point(store, &point.name.key(point.generation))))?.is_err();
            if damage.is_urgent() {
                self.process.backups.pass = Some(pass);
            } else {
                self.update_backup(Update::Verification(pass.finish()));
            }
            return Ok(());
        };
        let mut lost = Vec::new();
        if let Some(index) = point.entry(key).and_then(|entry| entry.index.clone()) {
            lost.extend(
                found(finish(survey::check_index(store, &index)))?
                    .is_err()
                    .then_some(index),
            );
        }
        let located = finish(logs::locate(store, &View::Point(point), key))?;
        let log = found(finish(logs::log(store, &located, from)))?.unwrap_or_default();
        for (number, object) in log.objects.iter().enumerate() {
            let checked = found(finish(survey::check_object(
                &around.store.reader(),
                object,
                Depth::Checksums,
            )))?;
            let Err(problem) = checked else { continue };
            let address = &object.address;
            let is_own = address
                .generation()
                .is_some_and(|id| self.image.own_generations().contains(&id));
            let local = self
                .logs
                .get(&key)
                .filter(|_| is_own && keys::member(&address.key).is_none());
            match local.and_then(|log| {
                log.build(object.base..object.end, object.bytes as usize)?
                    .fitted_to(object)
            }) {
                Some(parts) => around.store.put(&address.key, parts.concat().into())?,
                None if number >= log.tiered => lost.push(Arc::clone(&address.key)),
                None => {
                    pass.note(&problem);
                    continue;
                }
            }
            around.say(self, "repairs", &address.key);
        }
        for id in lost.iter().filter_map(|key| keys::id_of(key)) {
            self.process.backups.damage.lost.entry(key).or_default().insert(id);
        }
        pass.leave(key);
        self.process.backups.pass = Some(pass);
        Ok(())
    }
}
