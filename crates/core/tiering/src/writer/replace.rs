//! Uploads a formerly compacted log without bringing deleted records back.
//!
//! Each replica has compacted its own log. Below its *recopy offset*, a log may lack tombstones and markers together with
//! the records that they apply to, whereas another replica may have uploaded those records. A leader whose recopy offset
//! is above the tiered end therefore continues no earlier objects. It uploads its log from the start, and lists the new
//! objects in place of the old ones once they reach the recopy offset. Until then, the replica keeps its whole log.

use klamm_types::Offset;
use klamm_types::planted::{Bug, is_planted};

use super::Writer;
use crate::format::{Listing, Manifest};

#[derive(Debug, Default)]
pub(super) struct Replacement {
    /// The recopy offset for which the uploads last began anew.
    recopy_offset: Offset,
    /// No manifest lists the new objects yet.
    pub is_pending: bool,
}

impl Writer {
    /// Begins the uploads anew if the log cannot continue the tier.
    pub(super) fn check_continuation(&mut self) {
        let Some(log) = self.log.as_ref().filter(|_| !self.loader.is_adopting()) else {
            return;
        };
        let is_whole = log.local_start <= log.log_start.max(self.pointer.log_start);
        if is_whole && log.recopy_offset > self.replacement_end() && !is_planted(Bug::KeepOutdatedObjects) {
            self.replacement = Replacement {
                recopy_offset: log.recopy_offset,
                is_pending: true,
            };
            // The view lacks the segments below the tiered end.
            self.log = None;
            self.restart_uploads(0, self.pointer.log_start, None);
        }
    }

    /// The offset that new objects must reach before they replace the listed ones. The tiered end never decreases.
    pub(super) fn replacement_end(&self) -> Offset {
        self.replacement.recopy_offset.max(self.pointer.end)
    }

    /// Whether the next manifest gets new objects.
    pub(super) fn has_listable_objects(&self) -> bool {
        let stored_end = self.uploads.stored_end();
        stored_end.is_some_and(|end| !self.replacement.is_pending || end >= self.replacement_end())
    }

    /// Empties a draft for the new objects. The former objects become orphans.
    pub(super) fn clear_for_replacement(&mut self, manifest: &mut Manifest) {
        if !std::mem::take(&mut self.replacement.is_pending) {
            return;
        }
        if std::mem::take(&mut manifest.listing) != Listing::default() {
            manifest.replaced_at = Some(self.retired_now());
        }
        manifest.expiries.clear();
        manifest.end = manifest.log_start;
        manifest.recopy_offset = self.replacement.recopy_offset;
    }
}
