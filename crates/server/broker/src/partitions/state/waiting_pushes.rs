//! One worker's pushes that wait for room on their streams. A subscription has one push at a time.

use std::collections::VecDeque;
use std::sync::Arc;

use super::command::PendingPush;
use crate::replica_streams::queued::QueuedBytes;

#[derive(Default)]
pub(crate) struct WaitingPushes(Vec<(Arc<QueuedBytes>, VecDeque<PendingPush>)>);

impl WaitingPushes {
    pub fn has_queue(&self, stream: &Arc<QueuedBytes>) -> bool {
        self.position(stream).is_some()
    }

    pub fn add(&mut self, stream: &Arc<QueuedBytes>, pending: PendingPush) {
        match self.position(stream) {
            Some(at) => self.0[at].1.push_back(pending),
            None => self.0.push((Arc::clone(stream), [pending].into())),
        }
    }

    /// The oldest push for the stream. The stream's queue lasts until this returns `None`.
    pub fn next(&mut self, stream: &Arc<QueuedBytes>) -> Option<PendingPush> {
        let at = self.position(stream)?;
        let next = self.0[at].1.pop_front();
        if next.is_none() {
            self.0.swap_remove(at);
        }
        next
    }

    fn position(&self, stream: &Arc<QueuedBytes>) -> Option<usize> {
        self.0.iter().position(|(known, _)| Arc::ptr_eq(known, stream))
    }
}
