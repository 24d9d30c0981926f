//! The life of a fetch in a worker.
//!
//! ```text
//!   arrives ──► read ──► enough bytes, an error, or the deadline? ──► reply
//!                ▲ └─ from the disk: on a background thread    │ no
//!                └──── a replica has news ◄──── parked in its replicas
//! ```
//! The caller sends one command and gets one reply, however long the fetch waits. A partition whose records are being
//! downloaded counts as empty, so the fetch's other partitions never wait for the bucket.

use std::sync::Arc;
use std::time::Instant;

use klamm_replication::{Event, event};
use klamm_types::TopicPartition;

use super::Worker;
use crate::partitions::read::records::{self, ColdPart};
use crate::partitions::state::command::Command;
use crate::partitions::state::fetches::{Fetch, Next, size_of};
use crate::partitions::state::hosted::Slot;
use crate::partitions::state::shared::Shared;

impl Worker {
    /// Continues a fetch that is new, has ended its wait, or returns from a background thread.
    pub(super) fn fetch(&mut self, mut fetch: Box<Fetch>) {
        self.unpark(&mut fetch);
        if fetch.reply.is_closed() {
            return;
        }
        if fetch.wakes_at <= self.ctx.now.moment {
            fetch.poll_again(None);
        }
        let mut events = Vec::new();
        let cold = records::read(&mut self.slots, &mut self.ctx, &mut fetch, &mut events);
        self.feed_all(events);
        if !cold.is_empty() {
            return self.read_in_background(fetch, cold);
        }
        match fetch.advance(self.ctx.now.moment) {
            Next::Reply => reply(&self.ctx.shared, *fetch),
            Next::Wait => self.park(fetch),
            // A compacted range can be long, so other commands have their turn between two reads.
            Next::Read => {
                let _ = self.ctx.inbox().push(Command::Fetch(fetch));
            }
        }
    }

    /// Continues the fetches that wait for a download of this partition.
    pub(super) fn downloaded(&mut self, partition: TopicPartition) {
        self.ctx.fetches.downloaded(partition);
        self.ctx.share_news.insert(partition);
    }

    fn read_in_background(&self, mut fetch: Box<Fetch>, cold: Vec<ColdPart>) {
        let (shared, inbox) = (Arc::clone(&self.ctx.shared), self.ctx.inbox());
        shared.metrics.cold_reads.add(1);
        // If the threads are overloaded or the worker has ended, the fetch is dropped and its caller gets an error.
        let _ = self.ctx.directory.threads.reads.submit(move || {
            records::read_cold(&mut fetch, cold, &inbox);
            match fetch.advance(shared.clock.moment()) {
                Next::Reply => reply(&shared, *fetch),
                Next::Read | Next::Wait => {
                    // The worker could not tell the fetch about downloads that have ended meanwhile.
                    fetch.poll_again(None);
                    let _ = inbox.push(Command::Fetch(fetch));
                }
            }
        });
    }

    /// Asks the replicas to wake the fetch when they have more records than it has seen.
    fn park(&mut self, mut fetch: Box<Fetch>) {
        let (request, isolation, from) = (fetch.terms.id, fetch.terms.isolation, fetch.terms.from);
        let (mut events, mut is_outdated) = (Vec::with_capacity(fetch.parts.len()), false);
        for part in &fetch.parts {
            let (partition, epoch, beyond) = (part.wanted.partition, part.wanted.current_leader_epoch, part.seen);
            match self.slots.get(&partition) {
                Some(Slot::Ready(hosted, _)) if hosted.replica.check_read(epoch, from).is_ok() => {
                    if hosted.replica.can_park_fetch() && !part.is_downloading() && part.error_held_until.is_none() {
                        events.push((
                            partition,
                            Event::ParkFetch(event::ParkFetch {
                                request,
                                beyond,
                                isolation,
                            }),
                        ));
                    }
                }
                // The replica changed its role while a background thread had the fetch.
                _ => is_outdated = true,
            }
        }
        fetch.parked_at = Some(Instant::now());
        self.ctx.fetches.insert(self.ctx.now.moment, fetch);
        if is_outdated {
            return self.ctx.fetches.wake(request);
        }
        self.ctx.shared.metrics.fetches_parked.add(1);
        self.feed_all(events);
    }

    fn unpark(&mut self, fetch: &mut Fetch) {
        let Some(parked_at) = fetch.parked_at.take() else {
            return;
        };
        if let Some(trace) = &fetch.terms.trace {
            trace.part("wait for records", parked_at, Instant::now());
        }
        for part in &fetch.parts {
            if let Some(Slot::Ready(hosted, _) | Slot::Cutting(hosted, _)) = self.slots.get_mut(&part.wanted.partition)
            {
                hosted.replica.unpark_fetch(fetch.terms.id);
            }
        }
    }
}

fn reply(shared: &Shared, fetch: Fetch) {
    shared.metrics.fetched_bytes.add(fetch.counted_bytes as u64);
    for part in &fetch.parts {
        match &part.result {
            Some(Ok(data)) if data.preferred_replica.is_some() => shared.metrics.fetch_redirects.add(1),
            Some(Ok(data)) if part.is_follower => shared.metrics.follower_fetched_bytes.add(size_of(data) as u64),
            _ => {}
        }
    }
    // The client may have disconnected.
    let _ = fetch.reply.send(fetch.parts);
}
