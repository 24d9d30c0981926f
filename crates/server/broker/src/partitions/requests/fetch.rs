//! Fetch, in the caller's task: gives each worker its share of the request, and merges the replies. The workers read
//! and wait.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::select_all;
use klamm_replication::RequestId;
use klamm_types::ErrorCode;
use tokio::sync::oneshot;

use crate::api::{FetchPartition, FetchRequest, FetchedData, FetchedPartition, TierProgress};
use crate::partitions::Partitions;
use crate::partitions::state::command::Command;
use crate::partitions::state::fetches::{Fetch, FetchCaller, FetchPart, FetchTerms};
use crate::partitions::state::health::HangTolerance;
use crate::partitions::state::workers::Workers;

/// A response without any records waits at least this long for downloads, like Kafka's `remote.fetch.max.wait.ms`.
const DOWNLOAD_WAIT_MIN: Duration = Duration::from_millis(500);
/// The same for a request that allows no wait. Its sender takes an empty response for the end of the records, so it gets
/// an error after this time.
const ONE_LOOK_WAIT_MAX: Duration = Duration::from_secs(5);

static NEXT_FETCH: AtomicU64 = AtomicU64::new(1);

impl Partitions {
    /// Reads from several partitions. Returns at once if `min_bytes` are available, a partition reports an error, a
    /// redirect or a diverging epoch, or no wait is allowed; otherwise when enough data has arrived or `max_wait` is
    /// over. Results have the order of the request.
    pub async fn fetch(&self, mut request: FetchRequest) -> Vec<FetchedPartition> {
        request.partitions = last_of_each(request.partitions);
        let Some(tier) = &self.shared.tier else {
            return self.fetch_within_memory(&mut request).await;
        };
        let (began, is_one_look) = (self.shared.clock.moment(), request.max_wait.is_zero());
        let mut answer = self.fetch_within_memory(&mut request).await;
        if lacks_downloads(&answer) {
            let wait_max = if is_one_look {
                ONE_LOOK_WAIT_MAX
            } else {
                DOWNLOAD_WAIT_MIN
            };
            (request.min_bytes, request.max_wait) = (1, (began + wait_max).since(self.shared.clock.moment()));
            if !request.max_wait.is_zero() {
                answer = self.fetch_within_memory(&mut request).await;
            }
        }
        let (is_misleading, mut has_delivered) = (is_one_look && lacks_downloads(&answer), false);
        for fetched in &mut answer {
            match fetched.result.as_ref().map(|data| &data.tier) {
                Ok(TierProgress::Read(receipt)) => {
                    tier.delivered(receipt);
                    has_delivered = true;
                }
                // Kafka uses this code while a partition's tier is not ready, and clients retry quietly.
                Ok(TierProgress::Downloading) if is_misleading => {
                    fetched.result = Err(ErrorCode::ReplicaNotAvailable.into());
                }
                _ => {}
            }
        }
        if has_delivered {
            tier.start_downloads();
        }
        answer
    }

    /// Waits for memory and reads again if not even the first batch has fitted.
    async fn fetch_within_memory(&self, request: &mut FetchRequest) -> Vec<FetchedPartition> {
        let mut answer = self.fetch_once(request).await;
        let is_empty = |fetched: &FetchedPartition| !fetched.result.as_ref().is_ok_and(|data| data.size() > 0);
        let Some(bytes) = request.memory.take_refusal().filter(|_| answer.iter().all(is_empty)) else {
            return answer;
        };
        let max_wait = std::mem::take(&mut request.max_wait);
        let wait_max = if max_wait.is_zero() {
            ONE_LOOK_WAIT_MAX
        } else {
            max_wait
        };
        if Box::pin(request.memory.wait_for(bytes, wait_max)).await {
            answer = self.fetch_once(request).await;
            if request.memory.take_refusal().is_none() {
                return answer;
            }
        }
        if max_wait.is_zero() && answer.iter().all(is_empty) {
            for fetched in answer.iter_mut().filter(|fetched| fetched.result.is_ok()) {
                fetched.result = Err(ErrorCode::ReplicaNotAvailable.into());
            }
        }
        answer
    }

    async fn fetch_once(&self, request: &FetchRequest) -> Vec<FetchedPartition> {
        let terms = FetchTerms {
            id: RequestId(NEXT_FETCH.fetch_add(1, Ordering::Relaxed)),
            isolation: request.isolation,
            from: request.followers.into(),
            nearby: if self.shared.config.redirects_consumers {
                request.nearby.clone()
            } else {
                Vec::new()
            },
            min_bytes: request.min_bytes,
            max_bytes: request.max_bytes,
            memory: request.memory.clone(),
            deadline: self.shared.clock.moment() + request.max_wait,
            found_bytes: AtomicUsize::new(0),
            is_over: AtomicBool::new(request.max_wait.is_zero()),
        };
        let wanted = &request.partitions;
        let mut pending = Pending::send(&self.shared.workers, Arc::new(terms), wanted);
        let mut results = vec![None; wanted.len()];
        while !pending.replies.is_empty() {
            pending.receive(|part| results[part.index] = part.result).await;
            pending.end_waits();
        }
        // A result is missing if its worker has ended, if its disk stalls, or if the background threads are overloaded.
        let answer = wanted.iter().zip(results).map(|(wanted, result)| FetchedPartition {
            partition: wanted.partition,
            result: result.unwrap_or_else(|| Err(self.shared.hosting.not_hosted(wanted.partition))),
        });
        bounded(answer.collect(), request.max_bytes)
    }
}

/// The workers that have not replied to a fetch yet. Dropping this value ends their waits.
struct Pending<'a> {
    workers: &'a Workers,
    terms: Arc<FetchTerms>,
    replies: Vec<(usize, oneshot::Receiver<Vec<FetchPart>>)>,
}

impl<'a> Pending<'a> {
    fn send(workers: &'a Workers, terms: Arc<FetchTerms>, wanted: &[FetchPartition]) -> Pending<'a> {
        let mut by_worker: BTreeMap<usize, Vec<FetchPart>> = BTreeMap::new();
        for (index, &wanted) in wanted.iter().enumerate() {
            let part = FetchPart::new(index, wanted);
            by_worker.entry(workers.owner(wanted.partition)).or_default().push(part);
        }
        let mut replies = Vec::with_capacity(by_worker.len());
        for (worker, parts) in by_worker {
            let (reply, receiver) = oneshot::channel();
            let caller = FetchCaller {
                reply,
                trace: klamm_trace::current(),
                parked_at: None,
            };
            let fetch = Fetch::new(Arc::clone(&terms), parts, caller);
            // If the worker has ended or its disk stalls, the fetch is dropped and the receiver fails.
            if !workers.exhausts(worker, HangTolerance::Read) {
                let _ = workers.inboxes()[worker].push(Command::Fetch(fetch));
            }
            replies.push((worker, receiver));
        }
        Pending {
            workers,
            terms,
            replies,
        }
    }

    /// Waits for at least one more reply, and passes the partitions of the new replies to `take`.
    async fn receive(&mut self, mut take: impl FnMut(FetchPart)) {
        let (before, workers) = (self.replies.len(), self.workers);
        let healths = self.replies.iter().filter_map(|&(worker, _)| workers.health(worker));
        let stalls: Vec<_> = healths
            .map(|health| Box::pin(health.exhausted(HangTolerance::Read)))
            .collect();
        let received = std::future::poll_fn(|cx| {
            self.replies.retain_mut(|(_, receiver)| {
                let reply = receiver.poll_unpin(cx);
                reply
                    .map(|parts| parts.into_iter().flatten().for_each(&mut take))
                    .is_pending()
            });
            if self.replies.len() < before {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        if stalls.is_empty() {
            return received.await;
        }
        tokio::select! {
            biased;
            () = received => {}
            _ = select_all(stalls) => self.replies.retain(|&(worker, _)| !workers.exhausts(worker, HangTolerance::Read)),
        }
    }

    fn end_waits(&self) {
        // The flag stops a fetch that is being read now, and the command stops a fetch that already waits.
        if !self.terms.is_over.swap(true, Ordering::Relaxed) {
            for &(worker, _) in &self.replies {
                let _ = self.workers.inboxes()[worker].push(Command::EndWait(self.terms.id));
            }
        }
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.end_waits();
    }
}

/// Whether the answer has no records only because they are still being downloaded.
fn lacks_downloads(answer: &[FetchedPartition]) -> bool {
    let results = || answer.iter().filter_map(|fetched| fetched.result.as_ref().ok());
    let is_downloading = |data: &FetchedData| data.tier == TierProgress::Downloading;
    results().any(is_downloading) && results().all(|data| data.records.is_empty())
}

/// If a partition is named more than once, only the last entry is answered.
fn last_of_each(mut partitions: Vec<FetchPartition>) -> Vec<FetchPartition> {
    let mut seen = HashSet::with_capacity(partitions.len());
    partitions.reverse();
    partitions.retain(|part| seen.insert(part.partition));
    partitions.reverse();
    partitions
}

/// Each worker applies `max_bytes` on its own, so together they may return more. Drops the records beyond the limit.
fn bounded(mut answer: Vec<FetchedPartition>, max_bytes: usize) -> Vec<FetchedPartition> {
    let mut bytes = 0;
    for fetched in &mut answer {
        if let Ok(data) = &mut fetched.result {
            let size = data.size();
            if bytes > 0 && size > 0 && bytes + size > max_bytes {
                data.omit_records();
            } else {
                bytes += size;
            }
        }
    }
    answer
}
