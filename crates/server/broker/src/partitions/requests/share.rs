//! Requests to share-partitions, in the caller's task, and the requests that share-partitions make of other brokers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::select;
use klamm_sharing::{Admission, Event, RequestId, StoreError, StoreReply};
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
use crate::partitions::state::share_holdings::GroupHoldings;
use crate::partitions::state::shares::{
    DeadLetterCall, Finished, ShareCommand, ShareKey, ShareStatus, ShareStoreCall, ShareStoreId,
};

/// After this many changes of its admission, a fetch is answered without records.
const READMISSIONS_MAX: usize = 8;

static NEXT_CALL: AtomicU64 = AtomicU64::new(1);

impl Partitions {
    /// See [`crate::backend::Shares::share`].
    pub fn share(&self, mut request: ShareRequest) -> impl Future<Output = Vec<ShareResult>> + use<> {
        let group = self.shared.sharing.group(&request.group);
        let admission = self.admit_share(&group, &request);
        let call = self.start_share(&mut request, admission, &group);
        Pending {
            partitions: self.clone(),
            request,
            group,
            call,
        }
        .run(Instant::now())
    }

    fn admit_share(&self, group: &GroupHoldings, request: &ShareRequest) -> Admission {
        if request.limits.max_records == 0 {
            return Admission::Ordinary;
        }
        let fetched = request.partitions.iter().filter(|part| part.fetch != ShareFetch::No);
        let mut holdings = group.holdings.lock();
        let now = self.shared.clock.moment();
        holdings.admit(
            now,
            &request.member,
            request.limits.readiness,
            fetched.map(|part| part.partition),
        )
    }

    /// Takes the acknowledgements out of the request, and sends them to the workers ahead of the fetch.
    fn start_share(
        &self,
        request: &mut ShareRequest,
        admission: Admission,
        group: &Arc<GroupHoldings>,
    ) -> Arc<ShareCall> {
        let id = RequestId(NEXT_CALL.fetch_add(1, Ordering::Relaxed));
        let call = Arc::new(ShareCall::new(
            id,
            request,
            self.route(request),
            admission,
            Arc::clone(group),
        ));
        let parts = request.partitions.iter_mut().enumerate();
        for (index, part) in parts.filter(|(_, part)| !part.acknowledgements.is_empty()) {
            let (partition, batches) = (part.partition, std::mem::take(&mut part.acknowledgements));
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
        call
    }

    /// Releases the locks of a member whose session has ended.
    pub fn release_locks(&self, group: &Arc<str>, member: &Arc<str>, partitions: &[TopicPartition]) {
        self.shared.sharing.group(group).holdings.lock().left(member);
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

/// The caller's end of a request. Dropping it gives the acquired records back.
struct Pending {
    partitions: Partitions,
    request: ShareRequest,
    group: Arc<GroupHoldings>,
    call: Arc<ShareCall>,
}

impl Pending {
    /// A call keeps its admission. If that changes before the fetch has records, a new call takes over the wait.
    async fn run(mut self, began: Instant) -> Vec<ShareResult> {
        let deadline = began + self.request.limits.max_wait;
        let (mut results, mut is_final) = self.wait(began).await;
        for _ in 0..READMISSIONS_MAX {
            if is_final {
                break;
            }
            let Some(admission) = self.new_admission() else { break };
            for (part, result) in self.request.partitions.iter_mut().zip(&results) {
                let continues = part.fetch != ShareFetch::No && result.fetched.is_ok();
                part.fetch = if continues { ShareFetch::Again } else { ShareFetch::No };
            }
            let now = Instant::now();
            self.request.limits.max_wait = deadline.saturating_duration_since(now);
            self.call = self.partitions.start_share(&mut self.request, admission, &self.group);
            let later;
            (later, is_final) = self.wait(now).await;
            for (result, later) in results
                .iter_mut()
                .zip(later)
                .filter(|(result, _)| result.fetched.is_ok())
            {
                result.fetched = later.fetched;
            }
        }
        if let Some(records) = results.iter_mut().find_map(|result| result.fetched.as_mut().ok()) {
            records.last_attempt_waits = self.call.admission == Admission::Draining;
        }
        results
    }

    fn new_admission(&self) -> Option<Admission> {
        Some(self.partitions.admit_share(&self.group, &self.request)).filter(|new| *new != self.call.admission)
    }

    async fn wait(&self, began: Instant) -> (Vec<ShareResult>, bool) {
        loop {
            let holdings_changed = self.group.changed.notified();
            self.call.update(|progress| {
                if !progress.max_wait.is_zero() && self.new_admission().is_some() {
                    progress.max_wait = Duration::ZERO;
                }
            });
            let due = began + self.call.due();
            if due <= Instant::now() {
                let ended = self.end();
                let now = self.partitions.shared.clock.moment();
                self.group.holdings.lock().fetched(now, self.call.admission);
                return ended;
            }
            let _ = timeout_at(due, select(pin!(self.call.changed.notified()), pin!(holdings_changed))).await;
        }
    }

    /// Removes the fetch from the queues in which it still waits. Returns the results, and whether they are final.
    fn end(&self) -> (Vec<ShareResult>, bool) {
        let Some(mut progress) = self.call.end() else {
            return (Vec::new(), true);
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
        (progress.results, progress.is_final)
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        for ShareResult { partition, fetched, .. } in self.end().0 {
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
