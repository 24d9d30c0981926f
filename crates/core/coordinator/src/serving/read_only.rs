//! Serves calls while the shard's partition is known to refuse appends.

use klamm_types::ErrorCode;

use super::{At, CallId, Coordinator, Serving, Unwritable};

impl<S: Coordinator> Serving<S> {
    /// Like [`Serving::call`], but a call that needs a record gets COORDINATOR_NOT_AVAILABLE and changes nothing. The
    /// shard therefore stays loaded, and keeps answering reads and heartbeats.
    pub fn call_read_only(&mut self, at: At, id: CallId, call: S::Call) -> Result<Vec<S::Change>, Unwritable> {
        let decided = self.shard.decide(at, S::called(id, call));
        if decided
            .changes
            .iter()
            .all(|change| matches!(S::written(change), Ok(None)))
        {
            return self.accept(at, decided);
        }
        self.bundle
            .told
            .answers
            .push((id, Err(ErrorCode::CoordinatorNotAvailable)));
        Ok(Vec::new())
    }
}
