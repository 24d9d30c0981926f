//! Requests to share-partitions, in the caller's task, and the requests that share-partitions make of other brokers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_sharing::{Event, RequestId, StoreError, StoreReply};
use klamm_types::{ErrorCode, Offset, TopicId, TopicPartition};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::api::PartitionError;
use crate::backend::{ShareActivity, ShareFetch, ShareRequest, ShareResult};
use crate::partitions::Partitions;
use crate::partitions::share::continue_route;
use crate::partitions::state::command::Command;
use crate::partitions::state::health::HangTolerance;
use crate::partitions::state::share_call::{ShareCall, Stage, Stop};
use crate::partitions::state::shares::{
    DeadLetterCall, Finished, ShareCommand, ShareKey, ShareStatus, ShareStoreCall, ShareStoreId,
};

static NEXT_CALL: AtomicU64 = AtomicU64::new(1);

impl Partitions {
    /// See [`crate::backend::Shares::share`].
    pub fn share(&self, request: ShareRequest) -> impl Future<Output = Vec<ShareResult>> + use<> {
        let id = RequestId(NEXT_CALL.fetch_add(1, Ordering::Relaxed));
        let call = Arc::new(ShareCall::new(id, &request, self.route(&request)));
        let parts = request.partitions.into_iter().enumerate();
        for (index, part) in parts.filter(|(_, part)| !part.acknowledgements.is_empty()) {
            let (partition, batches) = (part.partition, part.acknowledgements);
            let command = ShareCommand::Acknowledge {
                call: Arc::clone(&call),
                index,
                partition,
                batches,
            };
            if !self.send_share(partition, command) {
                call.update(|progress| progress.acknowledged(index, Err(self.shared.hosting.not_hosted(partition))));
            }
        }
        continue_route(&self.shared, &call, 0);
        Pending {
            partitions: self.clone(),
            call,
        }
        .wait(Instant::now())
    }

    /// Releases the locks of a member whose session has ended.
    pub fn release_locks(&self, group: &Arc<str>, member: &Arc<str>, partitions: &[TopicPartition]) {
        for &partition in partitions {
            let event = Event::SessionClosed(Arc::clone(member));
            self.send_share(partition, ShareCommand::Event(ShareKey::new(group, partition), event));
        }
    }

    /// Extends the locks of a member whose connection the broker has paused.
    pub fn extend_locks(&self, group: &Arc<str>, member: &Arc<str>, partitions: &[TopicPartition], pause: Duration) {
        for &partition in partitions {
            let event = Event::Paused(Arc::clone(member), pause);
            self.send_share(partition, ShareCommand::Event(ShareKey::new(group, partition), event));
        }
    }

    /// Waits until share-partitions have requests for their coordinators. Each request needs one answer.
    pub async fn share_store_calls(&self) -> Vec<ShareStoreCall> {
        self.shared.sharing.store_calls.next().await
    }

    /// Answers a [`ShareStoreCall`].
    pub fn share_stored(&self, id: ShareStoreId, result: Result<StoreReply, StoreError>) {
        let metrics = &self.shared.metrics;
        match &result {
            Ok(_) => metrics
                .share_state_write_seconds
                .observe(self.shared.clock.moment().since(id.sent)),
            Err(StoreError::Unavailable) => metrics.share_state_failures.add(1),
            Err(StoreError::Stale | StoreError::Refused(_)) => {}
        }
        self.send_share(
            id.key.partition,
            ShareCommand::Finished(id, Finished::Event(Event::Stored(result))),
        );
    }

    /// Waits until share-partitions have dead letters to write. Each request needs one answer.
    pub async fn dead_letter_calls(&self) -> Vec<DeadLetterCall> {
        self.shared.sharing.dead_letter_calls.next().await
    }

    /// Answers a [`DeadLetterCall`] with the offsets that are done. The share-partition retries the others.
    pub fn dead_letters_written(&self, id: ShareStoreId, written: Result<Vec<Range<Offset>>, String>) {
        let finished = Finished::DeadLetters(written);
        self.send_share(id.key.partition, ShareCommand::Finished(id, finished));
    }

    /// A share-partition's activity, which is empty if the share-partition is not loaded.
    pub async fn share_activity(&self, group: &str, partition: TopicPartition) -> ShareActivity {
        let (reply, answer) = oneshot::channel();
        self.send_share(
            partition,
            ShareCommand::Activity(ShareKey::new(&group.into(), partition), reply),
        );
        let workers = &self.shared.workers;
        let answer = workers
            .reply(workers.owner(partition), HangTolerance::Read, answer)
            .await;
        answer.unwrap_or_default()
    }

    /// The loaded share-partitions, summed by group and topic.
    pub async fn share_statuses(&self) -> BTreeMap<(Arc<str>, TopicId), ShareStatus> {
        let mut statuses = BTreeMap::new();
        for (worker, inbox) in self.shared.workers.inboxes().iter().enumerate() {
            let (reply, answer) = oneshot::channel();
            let _ = inbox.push(Command::share(ShareCommand::Survey(reply)));
            let answer = self.shared.workers.reply(worker, HangTolerance::Read, answer).await;
            for (key, gauges) in answer.unwrap_or_default() {
                let counters = self.shared.sharing.totals(&key).lock().counters;
                let status: &mut ShareStatus = statuses.entry((key.group, key.partition.topic)).or_default();
                status.counters = counters;
                status.partitions += 1;
                status.lag += gauges.lag;
                status.in_flight += gauges.locked;
                status.retrying += gauges.retrying;
                status.archiving += gauges.archiving;
                status.waiting += gauges.waiting;
                status.blocked += gauges.blocked;
                let hot_key_records = gauges.hot_key.map_or(0, |key| key.records);
                status.hot_key_records = status.hot_key_records.max(hot_key_records);
            }
        }
        statuses
    }

    /// Groups the partitions by worker. The route begins at a random worker, so that every worker's records get a turn.
    fn route(&self, request: &ShareRequest) -> Vec<Stop> {
        let workers = &self.shared.workers;
        let fetched = request
            .partitions
            .iter()
            .enumerate()
            .filter(|(_, part)| part.fetch != ShareFetch::No);
        let stops = fetched.map(|(index, part)| Stop {
            partition: part.partition,
            index,
            worker: workers.owner(part.partition),
            fetch: part.fetch,
        });
        let mut route: Vec<Stop> = stops.collect();
        if route.len() > 1 {
            let first = route[rand::random_range(0..route.len())].worker;
            route.sort_by_key(|stop| (stop.worker < first, stop.worker));
        }
        route
    }

    fn send_share(&self, partition: TopicPartition, command: ShareCommand) -> bool {
        self.shared.workers.send(partition, Command::share(command))
    }
}

/// The caller's end of a call. Dropping it gives the acquired records back.
struct Pending {
    partitions: Partitions,
    call: Arc<ShareCall>,
}

impl Pending {
    async fn wait(self, began: Instant) -> Vec<ShareResult> {
        loop {
            let due = began + self.call.due();
            if due <= Instant::now() {
                return self.end();
            }
            let _ = timeout_at(due, self.call.changed.notified()).await;
        }
    }

    /// Takes the results, and removes the fetch from the queues in which it still waits.
    fn end(&self) -> Vec<ShareResult> {
        let Some(mut progress) = self.call.end() else {
            return Vec::new();
        };
        for stops in self.call.route.chunk_by(|a, b| a.worker == b.worker) {
            if stops.iter().any(|stop| progress.stages[stop.index] != Stage::Done) {
                self.partitions
                    .send_share(stops[0].partition, ShareCommand::End(Arc::clone(&self.call)));
            }
        }
        // Even an empty response would promise that the start offset is stored.
        for stop in &self.call.route {
            if progress.stages[stop.index] == Stage::Preparing {
                let message = Some("The leader is waiting for the group's coordinator or for its disk.".to_owned());
                progress.fail(
                    stop.index,
                    PartitionError {
                        message,
                        ..ErrorCode::OffsetNotAvailable.into()
                    },
                );
            }
        }
        progress.results
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        for ShareResult { partition, fetched, .. } in self.end() {
            if let Ok(records) = fetched
                && !records.acquired.is_empty()
            {
                let event = Event::Unsent {
                    member: Arc::clone(&self.call.member),
                    acquired: records.acquired,
                };
                self.partitions.send_share(
                    partition,
                    ShareCommand::Event(ShareKey::new(&self.call.group, partition), event),
                );
            }
        }
    }
}
