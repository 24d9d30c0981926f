//! Gives the fetches of `klamm_partition::worker` the worker's replicas, its read threads and the bucket's cache.

use std::sync::Arc;
use std::time::Instant;

use klamm_log::Log;
use klamm_partition::worker::{AfterColdRead, ColdPart, FetchHost, WaitingFetches, continue_fetch, read_cold};
use klamm_partition::{ReadFailure, TieredRead};
use klamm_replication::{Event, Replica};
use klamm_tiering::read::Blocks;
use klamm_types::{Moment, TopicPartition};

use super::Worker;
use crate::api::PartitionError;
use crate::partitions::read::tier;
use crate::partitions::state::command::Command;
use crate::partitions::state::fetches::{Fetch, FetchCaller};
use crate::partitions::state::hosted::Slot;
use crate::partitions::state::shared::Shared;

impl Worker {
    pub(super) fn fetch(&mut self, mut fetch: Box<Fetch>) {
        if let (Some(parked_at), Some(trace)) = (fetch.caller.parked_at.take(), &fetch.caller.trace) {
            trace.part("wait for records", parked_at, Instant::now());
        }
        continue_fetch(self, fetch);
    }

    /// Continues the fetches that wait for a download of this partition.
    pub(super) fn downloaded(&mut self, partition: TopicPartition) {
        self.ctx.fetches.downloaded(partition);
        self.ctx.share_news.insert(partition);
    }
}

impl FetchHost for Worker {
    type Caller = FetchCaller;

    fn now(&self) -> Moment {
        self.ctx.now.moment
    }

    fn random_below(&mut self, bound: usize) -> usize {
        rand::random_range(0..bound)
    }

    fn fetches(&mut self) -> &mut WaitingFetches<FetchCaller> {
        &mut self.ctx.fetches
    }

    fn replica(&mut self, partition: TopicPartition) -> Option<(&mut Replica, Option<&Log>)> {
        match self.slots.get_mut(&partition)? {
            Slot::Ready(hosted, log) => Some((&mut hosted.replica, Some(log))),
            Slot::Truncating(hosted, _) => Some((&mut hosted.replica, None)),
            Slot::Opening(_) => None,
        }
    }

    fn begin_read(&mut self, partition: TopicPartition) -> Result<(&Replica, &Log, &Arc<str>), PartitionError> {
        let Some(Slot::Ready(hosted, log)) = self.slots.get_mut(&partition) else {
            return Err(self.ctx.shared.hosting.not_hosted(partition));
        };
        hosted.fetched_at = Some(self.ctx.now.moment);
        self.ctx.touch(hosted);
        Ok((&hosted.replica, log, &hosted.name))
    }

    fn read_failed(&mut self, partition: TopicPartition, failure: &ReadFailure) -> PartitionError {
        let Some(Slot::Ready(hosted, _)) = self.slots.get(&partition) else {
            return failure.code().into();
        };
        let error = hosted.error(failure.code());
        if let Some(event) = failure.report(&hosted.name) {
            self.feed(partition, event);
        }
        error
    }

    fn poll_tier(&mut self, read: &TieredRead) -> Result<Option<Blocks>, ReadFailure> {
        tier::poll(self.ctx.shared.tier.as_ref(), read)
    }

    fn start_downloads(&mut self) {
        if let Some(tier) = &self.ctx.shared.tier {
            tier.start_downloads();
        }
    }

    fn notify(&mut self, partition: TopicPartition, event: Event) {
        self.feed(partition, event);
    }

    fn note_wait(&mut self, caller: &mut FetchCaller) {
        self.ctx.shared.metrics.fetches_parked.add(1);
        caller.parked_at = caller.trace.is_some().then(Instant::now);
    }

    fn read_in_background(&mut self, mut fetch: Box<Fetch>, cold: Vec<ColdPart>) {
        let (shared, inbox) = (Arc::clone(&self.ctx.shared), self.ctx.inbox());
        shared.metrics.cold_reads.add(1);
        // If the threads are overloaded or the worker has ended, the fetch is dropped and its caller gets an error.
        let _ = self.ctx.directory.threads.reads.submit(move || {
            let report = |partition, name: &str, failure: &ReadFailure| {
                if let Some(event) = failure.report(name) {
                    let _ = inbox.push(Command::event(partition, event));
                }
            };
            match read_cold(&mut fetch, cold, || shared.clock.moment(), report) {
                AfterColdRead::Reply => reply(&shared, *fetch),
                AfterColdRead::Continue => drop(inbox.push(Command::Fetch(fetch))),
            }
        });
    }

    fn continue_later(&mut self, fetch: Box<Fetch>) {
        let _ = self.ctx.inbox().push(Command::Fetch(fetch));
    }

    fn reply(&mut self, fetch: Fetch) {
        reply(&self.ctx.shared, fetch);
    }
}

fn reply(shared: &Shared, fetch: Fetch) {
    shared.metrics.fetched_bytes.add(fetch.counted_bytes as u64);
    for part in &fetch.parts {
        match &part.result {
            Some(Ok(data)) if data.preferred_replica.is_some() => shared.metrics.fetch_redirects.add(1),
            Some(Ok(data)) if part.is_follower => shared.metrics.follower_fetched_bytes.add(data.size() as u64),
            _ => {}
        }
    }
    // The client may have disconnected.
    let _ = fetch.caller.reply.send(fetch.parts);
}
