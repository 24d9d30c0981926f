//! Deletes what no manifest needs: expired objects, superseded manifests, abandoned uploads, and orphans.
//!
//! An expired object first leaves the committed manifest and is deleted afterwards, so a manifest names only objects that
//! exist. Whatever a leader fails to delete becomes an *orphan*: a key of an older epoch that a committed manifest of the
//! current epoch does not list. No later manifest can list it either, so the rule needs no clock, and a deposed leader
//! may still follow it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{Moment, Offset, Timestamp};

use super::Writer;
use super::event::{StoreError, StoreReply, StoreRequest, millis};
use super::lane::{self, Lane};
use crate::format::{Address, Expiry, KeyName, Manifest, ObjectEntry, Page, PartitionPrefix, Retired};

const KEYS_PER_DELETION: usize = 256;
/// While this many keys wait for the store, further expired objects stay in the manifest.
const DUE_MAX: usize = 1024;
/// Beyond this number, garbage is left to a later leader.
const DELAYED_MAX: usize = 10_000;
const EXPIRIES_MAX: usize = 1024;
/// A deposed leader's PUT may arrive after the first search for orphans, so the search is repeated: daily by default.
const DELAYS_BETWEEN_SWEEPS: u32 = 144;

#[derive(Debug)]
pub(super) struct Collector {
    pub delete_lane: Lane,
    delayed: VecDeque<(Moment, Address)>,
    due: VecDeque<Address>,
    /// The first keys of `due` that the request in flight deletes.
    deleting: usize,
    pub sweep_lane: Lane,
    /// `None` until this writer has committed a manifest.
    sweep_at: Option<Moment>,
    sweep: Option<Sweep>,
}

/// A search for orphans: lists the folders, then removes from the result what the pages name.
#[derive(Debug)]
struct Sweep {
    manifest: Arc<Manifest>,
    folders: Vec<Address>,
    pages_read: usize,
    /// The bucket of each key. Keys begin with a generation, so they are unique across buckets.
    unlisted: BTreeMap<Arc<str>, Option<Arc<str>>>,
}

impl Collector {
    pub fn new(pause: Duration) -> Collector {
        Collector {
            delete_lane: Lane::new(pause),
            delayed: VecDeque::new(),
            due: VecDeque::new(),
            deleting: 0,
            sweep_lane: Lane::new(pause),
            sweep_at: None,
            sweep: None,
        }
    }

    pub fn sweep_soon(&mut self, now: Moment) {
        self.sweep_at = self.sweep_at.map(|_| now);
    }
}

impl Writer {
    pub(super) fn retired_now(&self) -> Retired {
        Retired {
            time: self.now.wall,
            round: self.policy.backups.map_or(0, |hold| hold.reading_round),
        }
    }

    /// Whether a new manifest has replaced objects, or has dropped copies whose originals were taken over.
    pub(super) fn leaves_orphans(&self, old: &Manifest, new: &Manifest) -> bool {
        let drops_copies = new
            .origins
            .values()
            .any(|offsets| old.kept_from < new.kept_from.min(offsets.end));
        old.replaced_at != new.replaced_at || (drops_copies && !self.policy.taken_over.is_empty())
    }

    /// Records that the objects below the manifest's log start have expired. Times are rounded up, so that one manifest
    /// later drops the objects of several minutes.
    pub(super) fn note_expiry(&self, manifest: &mut Manifest) {
        let below = manifest.log_start;
        let noted = manifest.expiries.last().map_or(manifest.kept_from, |last| last.below);
        let page = manifest.listing.pages_from(noted).first();
        let object = manifest.listing.objects_from(noted).first();
        let has_expired = page.is_some_and(|page| page.base < below) || object.is_some_and(|first| first.end <= below);
        if below <= noted || !has_expired {
            return;
        }
        let step = millis(self.limits.delete_delay / 2).max(1);
        let at = Retired {
            time: Timestamp((self.now.wall.0 / step + 1).saturating_mul(step)),
            ..self.retired_now()
        };
        match manifest.expiries.last_mut() {
            Some(last) if last.at.time >= at.time => {
                last.below = below;
                last.at.round = last.at.round.max(at.round);
            }
            _ => manifest.expiries.push(Expiry { below, at }),
        }
        // Without a mark, its objects wait for the next one.
        if manifest.expiries.len() > EXPIRIES_MAX {
            let gap =
                |number: &usize| manifest.expiries[number + 1].at.time.0 - manifest.expiries[number - 1].at.time.0;
            let closest = (1..EXPIRIES_MAX).min_by_key(gap).unwrap_or(1);
            manifest.expiries.remove(closest);
        }
    }

    /// The offset below which the next manifest drops its objects. One manifest reaches into one page at most.
    pub(super) fn deletable_end(&self, manifest: &Manifest) -> Option<Offset> {
        if self.collector.due.len() >= DUE_MAX || self.loader.is_adopting() || self.policy.holds_deletions {
            return None;
        }
        let is_due = |expiry: &&Expiry| self.limits.may_delete(expiry.at, self.now.wall, self.policy.backups);
        let below = manifest.expiries.iter().take_while(is_due).last()?.below;
        match manifest.listing.pages.first() {
            Some(page) => self.loader.page(page).map(|_| below.min(page.end)),
            None => Some(below),
        }
    }

    /// Removes what may be deleted now, and returns it.
    pub(super) fn drop_expired(&self, manifest: &mut Manifest) -> Vec<Address> {
        let Some(below) = self.deletable_end(manifest) else {
            return Vec::new();
        };
        let listing = &manifest.listing;
        let page = listing.pages.first().and_then(|entry| self.loader.page(entry)?);
        let paged = page.map_or(&[][..], |page| page.objects_from(manifest.kept_from));
        let objects = paged
            .iter()
            .chain(&listing.objects)
            .take_while(|object| object.end <= below);
        let pages = listing.pages.iter().take_while(|page| page.end <= below);
        let pages = pages.map(|page| Address::own(Arc::clone(&page.key)));
        let dropped = objects.map(|object| object.address.clone()).chain(pages).collect();
        manifest.listing.drop_below(below);
        manifest.kept_from = manifest.kept_from.max(below);
        manifest.expiries.retain(|expiry| expiry.below > below);
        dropped
    }

    pub(super) fn on_manifest_committed(&mut self, superseded: Option<Arc<str>>, mut dropped: Vec<Address>) {
        dropped.retain(|address| self.owns(address));
        self.collector.due.extend(dropped);
        let is_own = |key: &Arc<str>| PartitionPrefix::of(key) == Some(self.prefix);
        if let Some(key) = superseded.filter(is_own) {
            self.delete_later(Address::own(key));
        }
        if self.collector.sweep_at.is_none() {
            // The random part spreads the searches of a restarted broker's partitions.
            let delay = self.limits.delete_delay;
            let spread = delay / 100 * (self.draw() % 100) as u32;
            self.collector.sweep_at = Some(self.now.moment + delay + spread);
        }
    }

    /// Another cluster's objects stay until an operator has declared that cluster gone.
    fn owns(&self, address: &Address) -> bool {
        let is_taken_over = |generation| self.policy.taken_over.contains(&generation);
        self.is_own(address) || address.generation().is_some_and(is_taken_over)
    }

    pub(super) fn is_own(&self, address: &Address) -> bool {
        let is_ours = |generation| generation == self.prefix.generation || self.policy.ancestors.contains(&generation);
        address.bucket.is_none() && address.generation().is_some_and(is_ours)
    }

    /// The delay is for readers of a superseded manifest, and for a failed PUT that arrives after all.
    pub(super) fn delete_later(&mut self, address: Address) {
        if self.collector.delayed.len() + self.collector.due.len() < DELAYED_MAX {
            let at = self.now.moment + self.limits.delete_delay;
            self.collector.delayed.push_back((at, address));
        }
    }

    pub(super) fn collect(&mut self) {
        self.sweep();
        let (now, collector) = (self.now.moment, &mut self.collector);
        while let Some((_, address)) = collector.delayed.pop_front_if(|(at, _)| *at <= now) {
            collector.due.push_back(address);
        }
        let Some(first) = collector.due.front().filter(|_| collector.delete_lane.is_free(now)) else {
            return;
        };
        let bucket = first.bucket.clone();
        let same_bucket = collector.due.iter().take_while(|address| address.bucket == bucket);
        let keys = same_bucket.map(|address| Arc::clone(&address.key));
        let keys: Vec<_> = keys.take(KEYS_PER_DELETION).collect();
        collector.deleting = keys.len();
        self.collector.delete_lane.request = Some(self.ask(StoreRequest::Delete { bucket, keys }));
    }

    pub(super) fn on_deleted(&mut self, result: Result<StoreReply, StoreError>) {
        let collector = &mut self.collector;
        // Another cluster's bucket may be read-only for good. The next search for orphans finds these keys again.
        let is_foreign = collector.due.front().is_some_and(|first| first.bucket.is_some());
        if result.is_ok() || is_foreign {
            collector.due.drain(..collector.deleting);
        }
        match result {
            Ok(_) => collector.delete_lane.succeed(),
            Err(error) => collector.delete_lane.fail(self.now.moment, error),
        }
    }

    fn sweep(&mut self) {
        let now = self.now.moment;
        if !self.collector.sweep_lane.is_free(now) {
            return;
        }
        let is_due = self.collector.sweep_at.is_some_and(|at| at <= now) && !self.has_needed_orphans();
        if self.collector.sweep.is_none() && is_due {
            self.collector.sweep = self.begin_sweep();
            let delay = self.limits.delete_delay.max(Duration::from_secs(1));
            self.collector.sweep_at = Some(now + delay.saturating_mul(DELAYS_BETWEEN_SWEEPS));
        }
        let Some(sweep) = self.collector.sweep.take() else {
            return;
        };
        let unread = sweep.manifest.listing.pages.get(sweep.pages_read);
        let request = match (sweep.folders.last(), unread.filter(|_| !sweep.unlisted.is_empty())) {
            (Some(folder), _) => StoreRequest::List { folder: folder.clone() },
            (None, Some(page)) => StoreRequest::Get {
                key: Arc::clone(&page.key),
                bytes_max: page.size,
            },
            (None, None) => {
                let orphans = sweep.unlisted.into_iter().map(|(key, bucket)| Address { bucket, key });
                return self.collector.due.extend(orphans);
            }
        };
        self.collector.sweep = Some(sweep);
        self.collector.sweep_lane.request = Some(self.ask(request));
    }

    /// The objects of a disabled tier and replaced objects look like orphans, but restore points may need them.
    fn has_needed_orphans(&self) -> bool {
        let is_needed =
            |at| self.policy.holds_deletions || !self.limits.may_delete(at, self.now.wall, self.policy.backups);
        let replaced_at = self.manifest.as_ref().and_then(|manifest| manifest.replaced_at);
        self.policy.awaits_purge || replaced_at.is_some_and(is_needed)
    }

    fn begin_sweep(&self) -> Option<Sweep> {
        let manifest = self.manifest.clone()?;
        let origins = manifest.origins.keys().filter(|origin| self.owns(origin)).cloned();
        Some(Sweep {
            folders: origins.chain([Address::own(self.prefix.to_string())]).collect(),
            manifest,
            pages_read: 0,
            unlisted: BTreeMap::new(),
        })
    }

    pub(super) fn on_swept(&mut self, result: Result<StoreReply, StoreError>) {
        let Some(mut sweep) = self.collector.sweep.take() else {
            return;
        };
        let manifest = Arc::clone(&sweep.manifest);
        let outcome = match (sweep.folders.pop(), manifest.listing.pages.get(sweep.pages_read)) {
            (Some(folder), _) if folder.bucket.is_some() && result.is_err() => Ok(()),
            (Some(folder), _) => result.map(|reply| self.note_listed(&mut sweep, &folder, lane::keys(reply))),
            (None, Some(entry)) => lane::decode(&entry.key, result, |bytes| Page::decode(bytes, entry)).map(|page| {
                sweep.pages_read += 1;
                sweep.spare(page.objects_from(manifest.kept_from));
            }),
            (None, None) => Ok(()),
        };
        match outcome {
            Ok(()) => {
                self.collector.sweep = Some(sweep);
                self.collector.sweep_lane.succeed();
            }
            Err(error) => {
                // A lost page does not come back soon, and each search lists the whole folder.
                self.collector.sweep_at = Some(match error {
                    StoreError::Lost(_) => self.now.moment + self.limits.delete_delay,
                    StoreError::Failed(_) => self.now.moment,
                });
                self.collector.sweep_lane.fail(self.now.moment, error);
            }
        }
    }

    fn note_listed(&self, sweep: &mut Sweep, folder: &Address, keys: Vec<String>) {
        let is_own_folder = PartitionPrefix::of(&folder.key) == Some(self.prefix);
        let manifest = Arc::clone(&sweep.manifest);
        // The second list of the inherited objects and its pages have an epoch in which no leader has written.
        let list_epochs = keys.iter().filter_map(|key| match KeyName::parse(key)? {
            KeyName::Inherited { epoch } if manifest.inherited_bytes > 0 => Some(epoch),
            _ => None,
        });
        let list_epochs = Vec::from_iter(list_epochs);
        let is_candidate = |key: &String| {
            let name = KeyName::parse(key).filter(|_| key.starts_with(&*folder.key));
            // An origin also has records that this cluster has never had.
            let has_expired = || manifest.has_inherited(key, manifest.kept_from) || is_planted(Bug::SweepWholeOrigin);
            name.is_some_and(|name| {
                if is_own_folder {
                    let is_needed = match name {
                        KeyName::Inherited { epoch } | KeyName::Page { epoch, .. } => list_epochs.contains(&epoch),
                        KeyName::Fork { .. } => true,
                        KeyName::Data { .. } | KeyName::Manifest { .. } => false,
                    };
                    name.epoch() < self.epoch && !is_needed
                } else {
                    has_expired()
                }
            })
        };
        let candidates = keys.into_iter().filter(is_candidate);
        sweep
            .unlisted
            .extend(candidates.map(|key| (key.into(), folder.bucket.clone())));
        sweep.spare(&manifest.listing.objects);
        for page in &manifest.listing.pages {
            sweep.unlisted.remove(&page.key);
        }
    }
}

impl Sweep {
    fn spare(&mut self, listed: &[ObjectEntry]) {
        for object in listed {
            self.unlisted.remove(&object.address.key);
        }
    }
}
