//! Writes manifests and commits pointers.
//!
//! A manifest carries only a log start that is committed already. Whoever reads an uncommitted manifest therefore never
//! misses a record that the cluster still serves.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{EpochStarts, LeaderEpoch, Timestamp};

use super::Writer;
use super::event::{Commit, CommitOutcome, Effect, RequestId, StoreError, StoreReply, StoreRequest};
use super::lane::Lane;
use crate::format::{Address, Encoded, KeyName, Manifest, Pointer};

#[derive(Debug)]
pub(super) struct Publisher {
    pub lane: Lane,
    draft: Option<Draft>,
    /// No object is built until a manifest has been stored. A new leader's manifest must outrank those that its
    /// predecessors left uncommitted, and after a failed PUT a manifest tests the store more cheaply than an object.
    pub must_probe: bool,
    pub commit_lane: Lane,
    /// The commit whose outcome is not known yet. It is repeated unchanged.
    commit: Option<Commit>,
}

/// A manifest that is not committed yet.
#[derive(Debug)]
struct Draft {
    key: Arc<str>,
    manifest: Arc<Manifest>,
    /// The new pages, the manifest and a fork, as far as they are not stored yet. A repeated PUT has the same bytes.
    unstored: VecDeque<Encoded>,
    /// The expired objects and pages that the manifest no longer lists.
    dropped: Vec<Address>,
}

impl Publisher {
    pub fn new(pause: Duration) -> Publisher {
        Publisher {
            lane: Lane::new(pause),
            draft: None,
            must_probe: true,
            commit_lane: Lane::new(pause),
            commit: None,
        }
    }

    pub fn is_committing(&self) -> bool {
        self.commit.is_some()
    }

    pub fn draft_manifest(&self) -> Option<&Manifest> {
        self.draft.as_ref().map(|draft| &*draft.manifest)
    }
}

impl Writer {
    pub(super) fn publish(&mut self) {
        if self.publisher.draft.is_none()
            && let Some(base) = self.manifest.clone().filter(|base| self.needs_manifest(base))
        {
            self.publisher.draft = Some(self.draft(&base));
        }
        let unstored = self.publisher.draft.as_ref().and_then(|draft| draft.unstored.front());
        if let Some((key, bytes)) = unstored
            .cloned()
            .filter(|_| self.publisher.lane.is_free(self.now.moment))
        {
            self.publisher.lane.request = Some(self.ask(StoreRequest::Put { key, bytes }));
        }
        if self.publisher.commit.is_none() {
            self.publisher.commit = self.next_commit();
        }
        if self.publisher.commit_lane.is_free(self.now.moment)
            && let Some(commit) = self.publisher.commit.clone()
        {
            self.publisher.commit_lane.request = Some(RequestId(commit.predecessor));
            self.effects.push(Effect::Commit(commit));
        }
    }

    fn needs_manifest(&self, base: &Manifest) -> bool {
        let is_probe_due = self.publisher.must_probe && self.uploads.lane.is_free(self.now.moment);
        // The totals are exact only with the page at the log start.
        let has_new_start = base.log_start < self.pointer.log_start && self.loader.page_lane.request.is_none();
        is_probe_due
            || (has_new_start && self.now.moment >= self.start_waits_until)
            || self.has_listable_objects()
            || self.copier.needs_manifest
            || base.topic != self.policy.topic
            || self.deletable_end(base).is_some()
    }

    fn draft(&mut self, base: &Manifest) -> Draft {
        let mut manifest = base.clone();
        manifest.topic = self.policy.topic.clone();
        manifest.written_at = self.now.wall;
        manifest.log_start = manifest.log_start.max(self.pointer.log_start);
        if self.has_listable_objects() {
            self.clear_for_replacement(&mut manifest);
            self.list_stored(&mut manifest);
        }
        manifest.epochs.advance_start(manifest.log_start);
        let dropped = self.drop_expired(&mut manifest);
        self.note_expiry(&mut manifest);
        manifest.count(self.first_page(&manifest, manifest.log_start));
        debug_assert_eq!(manifest.validate(), Ok(()));
        let rewritten = self.list_copies(&mut manifest);

        let (epoch, entries) = (self.epoch, self.limits.page_entries);
        let pages = manifest.listing.spill(entries, |range| {
            let (base, end) = (range.start, range.end);
            self.new_key(KeyName::Page { epoch, base, end })
        });
        // Revisions only rise within an epoch, also across writers.
        let sequence = self.revision + 1;
        let key = self.new_key(KeyName::Manifest { epoch, sequence });
        Draft {
            unstored: pages
                .into_iter()
                .chain(rewritten)
                .chain([(Arc::clone(&key), manifest.encode())])
                .chain(self.draft_fork(base))
                .collect(),
            key,
            manifest: Arc::new(manifest),
            dropped,
        }
    }

    fn list_stored(&mut self, manifest: &mut Manifest) {
        while let Some(upload) = self.uploads.take_stored() {
            if manifest.end <= manifest.log_start {
                manifest.epochs = EpochStarts::default();
            }
            for start in upload.epochs.entries() {
                manifest.epochs.assign(start.epoch, start.start);
            }
            manifest.end = upload.entry.end;
            manifest.listing.objects.push(upload.entry);
        }
    }

    pub(super) fn on_part_stored(&mut self, result: Result<StoreReply, StoreError>) {
        let publisher = &mut self.publisher;
        match (result, &mut publisher.draft) {
            (Ok(_), Some(draft)) => {
                draft.unstored.pop_front();
                publisher.must_probe &= !draft.unstored.is_empty();
                publisher.lane.succeed();
            }
            (Ok(_), None) => {}
            (Err(error), _) => publisher.lane.fail(self.now.moment, error),
        }
    }

    fn next_commit(&self) -> Option<Commit> {
        let stored = self.publisher.draft.as_ref().filter(|draft| draft.unstored.is_empty());
        let (mut pointer, manifest) = match stored {
            Some(draft) => (draft.manifest.pointer(Arc::clone(&draft.key)), Some(&draft.manifest)),
            None if self.wanted_start > self.pointer.log_start || self.loader.keeps_pointer() => {
                (self.pointer.clone(), self.manifest.as_ref())
            }
            None => return None,
        };
        pointer.log_start = pointer.log_start.max(self.wanted_start);
        if pointer.end <= pointer.log_start {
            pointer = Pointer {
                end: pointer.log_start,
                last_epoch: LeaderEpoch::NONE,
                bytes: 0,
                max_timestamp: Timestamp::NONE,
                ..pointer
            };
        } else if let Some(manifest) = manifest.filter(|manifest| manifest.log_start < pointer.log_start) {
            let front = self.first_page(manifest, pointer.log_start);
            let (bytes, max_timestamp) = manifest.totals(pointer.log_start, front);
            pointer.bytes = pointer.bytes.min(bytes);
            pointer.max_timestamp = pointer.max_timestamp.min(max_timestamp);
        }
        Some(Commit {
            predecessor: self.revision,
            pointer,
            foreign_epoch: self.loader.adopted_epoch().map(|epoch| epoch.max(self.epoch)),
        })
    }

    pub(super) fn on_answered(&mut self, outcome: CommitOutcome) {
        self.publisher.commit_lane.request = None;
        match outcome {
            _ if outcome == CommitOutcome::Committed || is_planted(Bug::TakePutForCommit) => self.on_committed(),
            CommitOutcome::Refused => self.has_ended = true,
            _ => {
                let problem = "the controller has not confirmed the partition's new tiered end or log start";
                self.publisher.commit_lane.fail(self.now.moment, problem);
            }
        }
    }

    fn on_committed(&mut self) {
        let Some(commit) = self.publisher.commit.take() else {
            return;
        };
        self.publisher.commit_lane.succeed();
        self.revision = commit.predecessor + 1;
        self.wanted_start = self.wanted_start.max(commit.pointer.log_start);
        let old = std::mem::replace(&mut self.pointer, commit.pointer);
        let is_named = |draft: &mut Draft| self.pointer.manifest.as_ref() == Some(&draft.key);
        if let Some(draft) = self.publisher.draft.take_if(is_named) {
            if self
                .manifest
                .as_ref()
                .is_none_or(|old| self.leaves_orphans(old, &draft.manifest))
            {
                self.collector.sweep_soon(self.now.moment);
            }
            self.manifest = Some(draft.manifest);
            self.on_manifest_committed(old.manifest, draft.dropped);
        }
        self.loader.finish_adoption();
        self.follow_pointer(commit.foreign_epoch.is_some());
    }
}
