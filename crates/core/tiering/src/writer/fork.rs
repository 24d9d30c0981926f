//! Stores the *fork*, which tells a rebuild which objects of earlier generations belong to the tier.
//!
//! After a reclaim, the pointer names those objects, so the fork precedes everything else: the pointer's manifest may
//! be lost, and stay lost for long. Otherwise the fork follows the generation's first manifest, before its commit.

use klamm_types::{Offset, Uuid};

use super::Writer;
use super::event::{StoreError, StoreReply, StoreRequest};
use crate::format::keys::generation_of;
use crate::format::{Encoded, KeyName, Manifest};

impl Writer {
    /// Asks for the fork of a pointer that names an earlier generation's manifest. Returns false if none is due.
    pub(super) fn store_carried_fork(&mut self) -> bool {
        let Some((key, bytes)) = self.carried_fork() else {
            return false;
        };
        self.loader.lane.request = Some(self.ask(StoreRequest::Put { key, bytes }));
        self.loader.is_storing_fork = true;
        true
    }

    pub(super) fn on_fork_stored(&mut self, result: Result<StoreReply, StoreError>) {
        self.loader.has_fork = result.is_ok();
        match result {
            Ok(_) => self.loader.lane.succeed(),
            Err(error) => self.loader.lane.fail(self.now.moment, error),
        }
    }

    /// The fork that goes with a draft on this base, if the draft is the generation's first and follows another one.
    pub(super) fn draft_fork(&self, base: &Manifest) -> Option<Encoded> {
        let parent = self.manifest_key().and_then(|key| generation_of(&key));
        let is_first = parent.map_or(!self.policy.ancestors.is_empty(), |id| id != self.prefix.generation);
        (is_first && !self.loader.has_fork).then(|| self.fork(parent, base.log_start, base.end))
    }

    fn carried_fork(&self) -> Option<Encoded> {
        let parent = generation_of(self.pointer.manifest.as_ref()?)?;
        let is_due = parent != self.prefix.generation && !self.loader.is_adopting() && !self.loader.has_fork;
        is_due.then(|| self.fork(Some(parent), self.pointer.log_start, self.pointer.end))
    }

    fn fork(&self, parent: Option<Uuid>, log_start: Offset, end: Offset) -> Encoded {
        let name = KeyName::Fork {
            epoch: self.epoch,
            sequence: self.revision + 1,
            end,
            // The end of an empty tier may lie inside an abandoned history.
            parent: parent.filter(|_| log_start.max(self.pointer.log_start) < end),
        };
        // The key says everything, so a writer that starts again and again may as well repeat it.
        (self.prefix.key(name, 0), self.prefix.generation.to_string().into())
    }
}
