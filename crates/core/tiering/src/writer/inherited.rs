//! Copies inherited objects into the cluster's own folder, so that the other cluster may delete them.
//!
//! The writer walks through the committed manifest, one page at a time, and lists each copy in place of its original.
//! A copy keeps the offsets and the random part of the original's key. Earlier restore points find it by those parts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{Moment, Offset};

use super::Writer;
use super::event::{StoreError, StoreReply, StoreRequest};
use super::lane::{self, Lane};
use crate::format::keys::random_of;
use crate::format::{Address, Encoded, KeyName, Manifest, ObjectEntry, Page, PageEntry};

/// A change of leader repeats at most this many copies.
const COPIES_PER_MANIFEST: usize = 16;

#[derive(Debug)]
pub(super) struct Copier {
    pub lane: Lane,
    pub needs_manifest: bool,
    /// The pages that end at or below this offset have nothing left to copy.
    walked_to: Offset,
    page: Option<(Arc<str>, Page)>,
    asked: Option<Asked>,
    /// The copies that no committed manifest lists yet, by their ends.
    copies: BTreeMap<Offset, Address>,
    /// The end of the last object that is missing or damaged, and the error.
    lost: Option<(Offset, String)>,
    is_complete: bool,
    resumes_at: Moment,
}

#[derive(Debug)]
enum Asked {
    Page(PageEntry),
    Copy { end: Offset, key: Arc<str> },
}

impl Copier {
    pub fn new(pause: Duration) -> Copier {
        Copier {
            lane: Lane::new(pause),
            needs_manifest: false,
            walked_to: Offset(0),
            page: None,
            asked: None,
            copies: BTreeMap::new(),
            lost: None,
            is_complete: false,
            resumes_at: Moment(0),
        }
    }
}

impl Writer {
    pub(super) fn copy_inherited(&mut self) {
        let now = self.now.moment;
        let is_ready = self.policy.copies_inherited && !self.loader.is_adopting() && !self.publisher.must_probe;
        let is_free = self.copier.lane.is_free(now) && now >= self.copier.resumes_at;
        let has_work = |manifest: &&Arc<Manifest>| manifest.inherited_bytes > 0 && is_ready && is_free;
        let Some(manifest) = self.manifest.as_ref().filter(has_work).cloned() else {
            return;
        };
        while self.publisher.draft_manifest().is_none() && self.walk(&manifest) {}
    }

    /// Works on the next page, or on the objects outside the pages. Returns whether the page has nothing to copy.
    fn walk(&mut self, manifest: &Manifest) -> bool {
        let from = self.copier.walked_to.max(manifest.kept_from);
        let entry = manifest.listing.pages_from(from).first();
        let objects = match (entry, &self.copier.page) {
            (None, _) => manifest.listing.objects_from(from),
            (Some(entry), Some((key, page))) if *key == entry.key => page.objects_from(from),
            (Some(entry), _) => {
                let request = StoreRequest::Get {
                    key: Arc::clone(&entry.key),
                    bytes_max: entry.size,
                };
                self.ask_for_copier(Asked::Page(entry.clone()), request);
                return false;
            }
        };
        let foreign: Vec<&ObjectEntry> = objects.iter().filter(|object| !self.is_own(&object.address)).collect();
        let copies = &mut self.copier.copies;
        copies.retain(|&end, _| foreign.iter().any(|object| object.end == end));
        let lost_end = self.copier.lost.as_ref().map(|(end, _)| *end);
        let is_new = |object: &&ObjectEntry| !copies.contains_key(&object.end) && Some(object.end) > lost_end;
        match (foreign.into_iter().find(is_new).cloned(), entry) {
            (Some(object), _) if copies.len() < COPIES_PER_MANIFEST => self.copy(object),
            _ if !copies.is_empty() => self.copier.needs_manifest = true,
            (_, Some(entry)) => {
                self.copier.walked_to = entry.end;
                return true;
            }
            (_, None) => self.end_walk(),
        }
        false
    }

    fn copy(&mut self, object: ObjectEntry) {
        let end = object.end;
        let name = KeyName::Data {
            epoch: self.epoch,
            base: object.base,
            end,
        };
        let key = self.prefix.key(name, random_of(&object.address.key).unwrap_or(0));
        self.ask_for_copier(
            Asked::Copy {
                end,
                key: Arc::clone(&key),
            },
            StoreRequest::Copy { object, key },
        );
    }

    fn ask_for_copier(&mut self, asked: Asked, request: StoreRequest) {
        self.copier.lane.request = Some(self.ask(request));
        self.copier.asked = Some(asked);
    }

    fn end_walk(&mut self) {
        let copier = &mut self.copier;
        copier.walked_to = Offset(0);
        copier.page = None;
        if let Some((end, problem)) = copier.lost.take().filter(|(end, _)| *end > self.pointer.log_start) {
            // An operator may put the object back, or delete its records.
            copier.resumes_at = self.now.moment + self.limits.delete_delay / 10;
            let problem = format!("an inherited object below offset {end} cannot be copied: {problem}");
            copier.lane.fail(self.now.moment, problem);
        } else {
            copier.lane.succeed();
            copier.is_complete = true;
            copier.needs_manifest = true;
        }
    }

    pub(super) fn on_copied(&mut self, result: Result<StoreReply, StoreError>) {
        let copier = &mut self.copier;
        match (copier.asked.take(), result) {
            (Some(Asked::Page(entry)), result) => {
                match lane::decode(&entry.key, result, |bytes| Page::decode(bytes, &entry)) {
                    Ok(page) => copier.page = Some((entry.key, page)),
                    Err(error) => {
                        self.has_lost_list |= matches!(error, StoreError::Lost(_));
                        copier.lane.fail(self.now.moment, error);
                    }
                }
            }
            (Some(Asked::Copy { end, key }), Ok(_)) => {
                copier.copies.insert(end, Address::own(key));
                copier.lane.succeed();
            }
            (Some(Asked::Copy { end, .. }), Err(StoreError::Lost(problem))) => copier.lost = Some((end, problem)),
            (_, Err(error)) => copier.lane.fail(self.now.moment, error),
            (None, Ok(_)) => {}
        }
    }

    /// Lists the copies in a draft. Returns the page that was written anew, if any.
    pub(super) fn list_copies(&mut self, manifest: &mut Manifest) -> Option<Encoded> {
        if !std::mem::take(&mut self.copier.needs_manifest) {
            return None;
        }
        let mut objects = std::mem::take(&mut manifest.listing.objects);
        self.replace_originals(&mut objects, manifest);
        manifest.listing.objects = objects;
        if self.copier.is_complete {
            manifest.inherited_bytes = 0;
        }
        let (old_key, mut page) = self.copier.page.take()?;
        let number = manifest.listing.pages.iter().position(|entry| entry.key == old_key)?;
        if !self.replace_originals(&mut page.objects, manifest) {
            return None;
        }
        let PageEntry { base, end, .. } = manifest.listing.pages[number];
        let key = self.new_key(KeyName::Page {
            epoch: self.epoch,
            base,
            end,
        });
        let (entry, bytes) = Page::encode(&page.objects, Arc::clone(&key));
        manifest.listing.pages[number] = entry;
        manifest.replaced_at = Some(self.retired_now());
        self.copier.page = Some((Arc::clone(&key), page));
        Some((key, bytes))
    }

    /// Returns whether any of these objects has a copy.
    fn replace_originals(&self, objects: &mut [ObjectEntry], manifest: &mut Manifest) -> bool {
        let mut has_copy = false;
        for object in objects.iter_mut().filter(|object| !self.is_own(&object.address)) {
            let Some(copy) = self.copier.copies.get(&object.end) else {
                continue;
            };
            // A manifest of version 0.1.3 does not say which offsets it has inherited.
            manifest.note_inherited(object);
            object.address = copy.clone();
            has_copy = true;
            manifest.inherited_bytes = manifest.inherited_bytes.saturating_sub(object.bytes).max(1);
        }
        has_copy
    }
}
