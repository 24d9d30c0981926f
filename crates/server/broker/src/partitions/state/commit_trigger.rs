//! Decides when a directory's journal thread writes.
//!
//! A request's batches reach several workers one after another. Writing the first worker's part at once would cost the
//! request several writes, so those workers form a [`Cohort`], and the last one to finish triggers the write.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// A busy or blocked worker delays the rest of its cohort for at most this long.
const COHORT_WAIT_MAX: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(crate) struct CommitTrigger {
    state: Mutex<State>,
    became_due: Condvar,
}

#[derive(Default)]
struct State {
    has_thread: bool,
    is_requested: bool,
    is_due: bool,
}

/// Workers that got their work together. Each holds the cohort until it has submitted its part.
pub(crate) struct Cohort(Arc<CommitTrigger>);

impl Drop for Cohort {
    fn drop(&mut self) {
        self.0.fire();
    }
}

impl CommitTrigger {
    pub fn cohort(self: &Arc<Self>) -> Arc<Cohort> {
        Arc::new(Cohort(Arc::clone(self)))
    }

    /// Asks for a write. Returns true if the caller must start the thread.
    #[must_use]
    pub fn request(&self) -> bool {
        let mut state = self.state.lock();
        state.is_requested = true;
        !std::mem::replace(&mut state.has_thread, true)
    }

    /// Lets a requested write begin.
    pub fn fire(&self) {
        let mut state = self.state.lock();
        state.is_due = state.is_requested;
        drop(state);
        self.became_due.notify_one();
    }

    /// Lets a requested write wait for another cohort.
    pub fn postpone(&self) {
        self.state.lock().is_due = false;
    }

    /// Waits until a requested write is due. Without a request, returns false, and the thread MUST end.
    pub fn wait(&self) -> bool {
        let mut state = self.state.lock();
        let must_wait = |state: &mut State| state.is_requested && !state.is_due;
        self.became_due.wait_while_for(&mut state, must_wait, COHORT_WAIT_MAX);
        *state = State {
            has_thread: state.is_requested,
            ..State::default()
        };
        state.has_thread
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_member_of_a_cohort_triggers_the_write() {
        let trigger = Arc::new(CommitTrigger::default());
        drop(trigger.cohort());
        let mut members = vec![trigger.cohort(); 3];
        for is_first in [true, false, false] {
            assert_eq!(trigger.request(), is_first);
            assert!(!trigger.state.lock().is_due);
            members.pop();
        }
        assert!(trigger.state.lock().is_due);
        assert!(trigger.wait() && !trigger.wait());

        let _blocked_member = trigger.cohort();
        assert!(trigger.request() && trigger.wait());
    }
}
