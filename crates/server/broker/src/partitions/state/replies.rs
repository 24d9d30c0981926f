//! The outcomes of the batches of one request. It works like one oneshot channel per batch, but needs one allocation.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

use crate::api::{ProduceError, Produced};

pub(crate) type Outcome = Result<Produced, ProduceError>;

/// The receiving side.
#[derive(Debug)]
pub(crate) struct Replies(Arc<Mutex<State>>);

/// The sending side for one batch.
#[derive(Debug)]
pub(crate) struct Reply {
    state: Arc<Mutex<State>>,
    index: usize,
    outcome: Option<Outcome>,
}

#[derive(Debug)]
struct State {
    slots: Vec<Poll<Option<Outcome>>>,
    unanswered: usize,
    /// The slot that the receiver waits for; without one, the receiver waits for all.
    awaited: Option<(Option<usize>, Waker)>,
}

impl Replies {
    pub fn with_capacity(batches: usize) -> Replies {
        Replies(Arc::new(Mutex::new(State {
            slots: Vec::with_capacity(batches),
            unanswered: 0,
            awaited: None,
        })))
    }

    /// Adds a slot, whose index is the number of earlier calls.
    pub fn add(&self) -> Reply {
        let State { slots, unanswered, .. } = &mut *self.0.lock();
        *unanswered += 1;
        slots.push(Poll::Pending);
        Reply {
            state: Arc::clone(&self.0),
            index: slots.len() - 1,
            outcome: None,
        }
    }

    /// Waits for all outcomes with one wake-up, however many workers reply.
    pub async fn complete(&mut self) {
        poll_fn(|context| {
            let mut state = self.0.lock();
            if state.unanswered == 0 {
                return Poll::Ready(());
            }
            state.awaited = Some((None, context.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Waits for one outcome; `None` if its sender was dropped. Each outcome can be taken once.
    pub async fn take(&mut self, index: usize) -> Option<Outcome> {
        poll_fn(|context| {
            let mut state = self.0.lock();
            let outcome = std::mem::replace(&mut state.slots[index], Poll::Pending);
            if outcome.is_pending() {
                state.awaited = Some((Some(index), context.waker().clone()));
            }
            outcome
        })
        .await
    }
}

impl Reply {
    pub fn send(mut self, outcome: Outcome) {
        self.outcome = Some(outcome);
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.slots[self.index] = Poll::Ready(self.outcome.take());
        state.unanswered -= 1;
        let is_last = state.unanswered == 0;
        let awaited = state
            .awaited
            .take_if(|(index, _)| is_last || *index == Some(self.index));
        drop(state);
        if let Some((_, waker)) = awaited {
            waker.wake();
        }
    }
}
