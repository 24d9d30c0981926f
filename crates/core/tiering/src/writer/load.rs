//! Loads the manifest that a new leader builds on, and the pages that retention and deletion need.
//!
//! After a quorum recovery the pointer may be stale, and its manifest gone. The leader then *adopts* the newest manifest
//! of the earlier generations. That manifest may never have been committed, but it lists only committed records.
//!
//! An unclean election can lose such records, and the elected leader then writes new records at the same offsets. A
//! manifest that lists the lost records is *abandoned*. An adoption prefers an older manifest to an abandoned one.
//!
//! If the newest manifest lacks records that are known to be tiered, a later manifest is lost, and must be rebuilt first.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{LeaderEpoch, Offset, Uuid};

use super::Writer;
use super::event::{LogView, StoreError, StoreReply, StoreRequest};
use super::lane::{self, Lane};
use crate::format::keys::{adoptable_manifest, manifests, successor_manifest};
use crate::format::{Address, KeyName, Manifest, Page, PageEntry, PartitionPrefix};
use crate::survey::Evidence;

#[derive(Debug)]
pub(super) struct Loader {
    pub lane: Lane,
    /// The lane's request is for the fork of a carried pointer, not for a manifest.
    pub is_storing_fork: bool,
    pub has_fork: bool,
    /// `None` unless an adoption has yet to be committed.
    adoption: Option<Adoption>,
    pub page_lane: Lane,
    loading_page: Option<PageEntry>,
    /// At most two: the first page, and the one at the log start. `None` for a page that is lost.
    pages: BTreeMap<Arc<str>, Option<Page>>,
}

#[derive(Debug, Default)]
struct Adoption {
    /// The generations that have not been searched yet.
    generations: VecDeque<Uuid>,
    found: Option<Arc<str>>,
    /// The manifests to try if `found` is abandoned: the older ones, and then the newest again. That last resort makes
    /// the replicas set the conflicting records aside, whereas an empty tier would delete all tiered records.
    fallbacks: VecDeque<Arc<str>>,
    /// The key under which a later manifest than the newest one could be rebuilt.
    successor: Option<Arc<str>>,
    lacks_successor: bool,
    falls_back_on_pointer: bool,
    /// The stale pointer is committed again: no later manifest exists, or the list of the inherited objects is lost,
    /// which the next writer then reports.
    keeps_pointer: bool,
}

impl Adoption {
    /// Returns false if no manifest is left to try.
    fn fall_back(&mut self) -> bool {
        self.fallbacks.pop_front().map(|key| self.found = Some(key)).is_some()
    }

    fn has_fallen_back(&self) -> bool {
        self.fallbacks.back() != self.found.as_ref()
    }
}

/// Whether a leader after the manifest's writer has written below the manifest's end. A leader never writes below a
/// committed tiered end.
fn is_abandoned(key: &str, manifest: &Manifest, log: &LogView) -> bool {
    let written_in = KeyName::parse(key).map(KeyName::epoch).max(manifest.epochs.latest());
    Some(log.epochs.before(manifest.end)) > written_in
}

impl Loader {
    pub fn new(adopt_from: Vec<Uuid>, falls_back_on_pointer: bool, pause: Duration) -> Loader {
        Loader {
            lane: Lane::new(pause),
            is_storing_fork: false,
            has_fork: false,
            adoption: (!adopt_from.is_empty()).then(|| Adoption {
                generations: adopt_from.into(),
                falls_back_on_pointer,
                ..Adoption::default()
            }),
            page_lane: Lane::new(pause),
            loading_page: None,
            pages: BTreeMap::new(),
        }
    }

    pub fn is_adopting(&self) -> bool {
        self.adoption.is_some()
    }

    pub fn keeps_pointer(&self) -> bool {
        self.adoption.as_ref().is_some_and(|adoption| adoption.keeps_pointer)
    }

    /// The leader epoch that has written the adopted manifest. `None` unless this is an adoption.
    pub fn adopted_epoch(&self) -> Option<LeaderEpoch> {
        let name = self.adoption.as_ref()?.found.as_deref().and_then(KeyName::parse);
        Some(name.map_or(LeaderEpoch::NONE, KeyName::epoch))
    }

    pub fn finish_adoption(&mut self) {
        self.adoption = None;
    }

    /// `None` until the store has answered, and `Some(None)` for a page that is lost.
    pub fn page(&self, entry: &PageEntry) -> Option<Option<&Page>> {
        self.pages.get(&entry.key).map(Option::as_ref)
    }
}

impl Writer {
    /// What the pointer and the log at the last tick reveal about the tier.
    pub fn evidence(&self) -> Evidence {
        let adoption = self
            .loader
            .adoption
            .as_ref()
            .filter(|adoption| adoption.lacks_successor);
        let mut evidence = Evidence {
            missing_manifest: adoption.and_then(|adoption| adoption.successor.clone()),
            purged_below: self.policy.purged_below,
            ..Evidence::default()
        };
        if self.pointer.log_start < self.pointer.end {
            (evidence.tiered_end, evidence.pointer_epoch) = (self.pointer.end, Some(self.pointer.last_epoch));
        }
        if let Some(log) = &self.log {
            evidence.local = log.local_start..log.segments.last().map_or(log.high_watermark, |last| last.end);
            evidence.epochs = log.epochs.clone();
            // Above the log start, a disk frees only tiered records.
            if log.log_start < log.local_start {
                evidence.tiered_end = evidence.tiered_end.max(log.local_start);
            }
        }
        evidence
    }

    pub(super) fn load(&mut self) {
        match self.manifest.clone() {
            Some(manifest) => self.load_pages(&manifest),
            None if self.loader.keeps_pointer() || self.adoption_lacks_log() => {}
            None if self.loader.lane.is_free(self.now.moment) => self.load_manifest(),
            None => {}
        }
    }

    /// The first page that ends above `offset`, if there is one and it is loaded.
    pub(super) fn first_page(&self, manifest: &Manifest, offset: Offset) -> Option<&Page> {
        self.loader.page(manifest.listing.pages_from(offset).first()?)?
    }

    fn adoption_lacks_log(&self) -> bool {
        self.loader.is_adopting() && self.log.is_none()
    }

    pub(super) fn manifest_key(&self) -> Option<Arc<str>> {
        match &self.loader.adoption {
            Some(adoption) => adoption.found.clone(),
            None => self.pointer.manifest.clone(),
        }
    }

    fn load_manifest(&mut self) {
        if self.store_carried_fork() {
            return;
        }
        let unsearched = self
            .loader
            .adoption
            .as_ref()
            .and_then(|adoption| adoption.generations.front());
        let request = match (self.manifest_key(), unsearched) {
            (Some(key), _) => StoreRequest::Get {
                key,
                bytes_max: Manifest::BYTES_MAX,
            },
            (None, Some(&generation)) => {
                let prefix = PartitionPrefix {
                    generation,
                    ..self.prefix
                };
                let folder = Address::own(prefix.to_string());
                StoreRequest::List { folder }
            }
            (None, None) => return self.begin_empty(),
        };
        self.loader.lane.request = Some(self.ask(request));
    }

    fn begin_empty(&mut self) {
        if let Some(adoption) = &mut self.loader.adoption
            && adoption.falls_back_on_pointer
        {
            adoption.keeps_pointer = true;
            return self.loader.lane.succeed();
        }
        let mut manifest = Manifest::empty(self.prefix.partition, self.policy.topic.clone(), self.pointer.log_start);
        // Restore points may still need the expired objects of a lost manifest.
        manifest.replaced_at = self.pointer.manifest.is_some().then(|| self.retired_now());
        self.build_on(manifest);
    }

    fn build_on(&mut self, manifest: Manifest) {
        let lacks_inherited =
            self.pointer.inherited_bytes > 0 && manifest.end.max(self.pointer.log_start) < self.pointer.end;
        match &mut self.loader.adoption {
            Some(adoption) if lacks_inherited => adoption.keeps_pointer = true,
            _ => self.manifest = Some(Arc::new(manifest)),
        }
        self.loader.lane.succeed();
    }

    /// Whether an adoption goes on to another manifest.
    fn passes_over(&mut self, key: &str, loaded: &Result<Manifest, StoreError>) -> bool {
        let (Some(adoption), Some(log)) = (&mut self.loader.adoption, &self.log) else {
            return false;
        };
        let is_unfit = match loaded {
            Ok(manifest) => is_abandoned(key, manifest, log),
            // Only the newest manifest is rebuilt.
            Err(error) => matches!(error, StoreError::Lost(_)) && adoption.has_fallen_back(),
        };
        is_unfit && adoption.fall_back()
    }

    /// Reports a loss if an adoption has found only the predecessor of the last committed manifest.
    fn require_latest(&mut self, manifest: Manifest) -> Result<Manifest, StoreError> {
        let tiered_end = self.evidence().tiered_end;
        let Some(adoption) = &mut self.loader.adoption else {
            return Ok(manifest);
        };
        adoption.lacks_successor =
            manifest.end < tiered_end && adoption.successor.is_some() && !adoption.has_fallen_back();
        if adoption.lacks_successor {
            return Err(StoreError::Lost(format!(
                "the manifest for offsets {} to {} is missing",
                manifest.end,
                tiered_end.0 - 1
            )));
        }
        Ok(manifest)
    }

    pub(super) fn on_loaded(&mut self, result: Result<StoreReply, StoreError>) {
        if std::mem::take(&mut self.loader.is_storing_fork) {
            return self.on_fork_stored(result);
        }
        if self.adoption_lacks_log() {
            return;
        }
        let Some(key) = self.manifest_key() else {
            return self.on_generation_listed(result);
        };
        let loaded = lane::decode(&key, result, Manifest::decode);
        if self.passes_over(&key, &loaded) {
            return;
        }
        match loaded.and_then(|manifest| self.require_latest(manifest)) {
            Ok(mut manifest) if self.is_expected(&manifest) => {
                // The recovered metadata do not know this generation, so its objects count as inherited.
                if !self.is_own(&Address::own(key)) {
                    manifest.inherited_bytes = manifest.bytes.max(1);
                }
                self.build_on(manifest);
            }
            Ok(_) => {
                let problem = format!("the manifest {key} does not match the partition's pointer");
                self.loader.lane.fail(self.now.moment, problem);
            }
            Err(StoreError::Lost(_)) if !self.loader.is_adopting() && self.needs_no_object() => self.begin_empty(),
            Err(error) => {
                self.has_lost_list |= matches!(error, StoreError::Lost(_));
                // A leader of the old generation may have replaced the manifest since it was listed.
                if let Some(adoption) = &mut self.loader.adoption {
                    adoption.found = None;
                }
                self.loader.lane.fail(self.now.moment, error);
            }
        }
    }

    /// Whether the tier has no object to serve or to copy.
    fn needs_no_object(&self) -> bool {
        self.pointer.end <= self.pointer.log_start && self.pointer.inherited_bytes == 0
    }

    fn is_expected(&self, manifest: &Manifest) -> bool {
        let ends_at_pointer = manifest.end.max(self.pointer.log_start) == self.pointer.end;
        manifest.partition == self.prefix.partition && (self.loader.is_adopting() || ends_at_pointer)
    }

    fn on_generation_listed(&mut self, result: Result<StoreReply, StoreError>) {
        let evidence = self.evidence();
        let Some(adoption) = &mut self.loader.adoption else {
            return;
        };
        match result.map(lane::keys) {
            Ok(keys) => {
                let keys = keys.iter().map(String::as_str).filter(|key| !evidence.is_purged(key));
                adoption.found = adoptable_manifest(keys.clone(), evidence.local.start);
                adoption.successor = successor_manifest(keys.clone(), evidence.tiered_end);
                let older = manifests(keys).into_iter().rev().skip(1).map(Arc::from);
                adoption.fallbacks = older.chain(adoption.found.clone()).collect();
                if adoption.found.is_none() {
                    adoption.generations.pop_front();
                }
            }
            Err(error) => self.loader.lane.fail(self.now.moment, error),
        }
    }

    fn load_pages(&mut self, manifest: &Manifest) {
        let at_start = manifest.listing.pages_from(self.pointer.log_start).first();
        let oldest = manifest.listing.pages.first();
        let wanted = || at_start.into_iter().chain(oldest);
        self.loader.pages.retain(|key, _| wanted().any(|page| page.key == *key));
        match wanted().find(|page| self.loader.page(page).is_none()) {
            Some(missing) if self.loader.page_lane.is_free(self.now.moment) => {
                let (key, bytes_max) = (Arc::clone(&missing.key), missing.size);
                self.loader.page_lane.request = Some(self.ask(StoreRequest::Get { key, bytes_max }));
                self.loader.loading_page = Some(missing.clone());
            }
            Some(_) => {}
            None => self.loader.page_lane.succeed(),
        }
    }

    pub(super) fn on_page(&mut self, result: Result<StoreReply, StoreError>) {
        let Some(entry) = self.loader.loading_page.take() else {
            return;
        };
        let page = match lane::decode(&entry.key, result, |bytes| Page::decode(bytes, &entry)) {
            Ok(page) => Some(page),
            // Its objects then expire together, and are deleted as orphans.
            Err(StoreError::Lost(_)) => None,
            Err(error) => return self.loader.page_lane.fail(self.now.moment, error),
        };
        self.has_lost_list |= page.is_none();
        self.loader.pages.insert(entry.key, page);
        self.loader.page_lane.succeed();
    }
}
