//! The broker's cache of tiered records, and its downloads.
//!
//! Workers poll the cache under a lock that is never held during I/O. Downloads and searches run on the bucket's threads,
//! so a slow store occupies no worker and no disk thread.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_bucket::Cause;
use klamm_log::TimestampOffset;
use klamm_partition::{ReadFailure, Records, TieredRead, TieredSearch};
use klamm_tiering::read::{Blocks, Cache, Candidate, Download, Failure, Receipt, Statistics};
use klamm_tiering::{Address, Manifest};
use klamm_types::{ErrorCode, Moment, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use super::rate::RateLimit;
use super::{Tier, TierError};
use crate::clock::Clock;

/// A download wakes the searches of all partitions that share its stripe.
const STRIPES: usize = 256;
/// Each scan may decompress a batch.
const SCANS_MAX: usize = 2;
/// Readers retry every second, so the log has one line per interval for damage, and one for outages.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

type Found = Result<Option<TimestampOffset>, ReadFailure>;

pub(super) struct Reads {
    cache: Mutex<Cache>,
    clock: Clock,
    rate: RateLimit,
    stripes: Vec<Notify>,
    hasher: RandomState,
    scans: Arc<Semaphore>,
    next_damage_line: Mutex<Moment>,
    next_outage_line: Mutex<Moment>,
}

impl Reads {
    pub fn new(cache_bytes_max: usize, clock: Clock) -> Reads {
        Reads {
            cache: Mutex::new(Cache::new(cache_bytes_max)),
            clock,
            rate: RateLimit::default(),
            stripes: (0..STRIPES).map(|_| Notify::new()).collect(),
            hasher: RandomState::new(),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
            next_damage_line: Mutex::default(),
            next_outage_line: Mutex::default(),
        }
    }

    pub fn statistics(&self) -> Statistics {
        self.cache.lock().statistics()
    }

    fn with_cache<T>(&self, work: impl FnOnce(&mut Cache, Moment) -> T) -> T {
        let mut cache = self.cache.lock();
        work(&mut cache, self.clock.moment())
    }

    fn stripe(&self, partition: TopicPartition) -> &Notify {
        &self.stripes[self.hasher.hash_one(partition) as usize % STRIPES]
    }

    fn may_log(&self, next_line: &Mutex<Moment>) -> bool {
        let (mut next, now) = (next_line.lock(), self.clock.moment());
        let is_due = now >= *next;
        if is_due {
            *next = now + LOG_INTERVAL;
        }
        is_due
    }
}

impl Tier {
    /// Asks the cache for a read's blocks. Call [`Tier::start_downloads`] after the last poll of a request. When a
    /// download ends, the partition's worker gets a command.
    pub(crate) fn poll(&self, read: &TieredRead) -> Result<Option<Blocks>, ReadFailure> {
        let polled = self.0.reads.with_cache(|cache, now| read.poll(cache, now));
        polled.inspect_err(|failure| self.report(read.partition(), failure))
    }

    /// Notes that records from the cache are in a response. Call [`Tier::start_downloads`] afterwards.
    pub(crate) fn delivered(&self, receipt: &Receipt) {
        self.0.reads.with_cache(|cache, now| cache.delivered(now, receipt));
    }

    pub(crate) fn start_downloads(&self) {
        for download in self.0.reads.with_cache(Cache::downloads) {
            let tier = self.clone();
            self.spawn(async move { tier.download(download).await });
        }
    }

    /// Waits for the records of a read. The caller limits the time.
    pub(crate) async fn read(&self, read: &TieredRead) -> Result<Records, ReadFailure> {
        loop {
            let downloaded = self.0.reads.stripe(read.partition()).notified();
            let polled = self.poll(read)?.map(|blocks| read.records(&blocks));
            polled.iter().for_each(|(_, receipt)| self.delivered(receipt));
            self.start_downloads();
            match polled {
                Some((records, _)) => return Ok(records),
                None => drop(tokio::time::timeout(Cache::POLL_INTERVAL, downloaded).await),
            }
        }
    }

    /// Finishes a search in the bucket, within `remote.list.offsets.request.timeout.ms`.
    pub(crate) async fn search(&self, search: Box<TieredSearch>) -> Found {
        let config = &self.0.config;
        let set = self
            .image()
            .and_then(|image| image.broker_overrides(config.node).tier_list_offsets_timeout);
        let found = tokio::time::timeout(set.unwrap_or(config.list_offsets_timeout), self.scan_candidates(search));
        found
            .await
            .unwrap_or(Err(ReadFailure::Refused(ErrorCode::RequestTimedOut)))
    }

    async fn scan_candidates(&self, mut search: Box<TieredSearch>) -> Found {
        let (reads, partition) = (&self.0.reads, search.partition());
        loop {
            // This future already counts the downloads that end between the poll and the wait.
            let downloaded = reads.stripe(partition).notified();
            let candidate = reads.with_cache(|cache, now| search.poll(cache, now));
            self.start_downloads();
            match candidate.inspect_err(|failure| self.report(partition, failure))? {
                Candidate::Exhausted => return Ok(search.best),
                Candidate::Downloading => {
                    let _ = tokio::time::timeout(Cache::POLL_INTERVAL, downloaded).await;
                }
                Candidate::Block(block) => {
                    let permit = Arc::clone(&reads.scans).acquire_owned().await;
                    let scan = self.0.runtime.spawn_blocking(move || {
                        let _permit = permit;
                        search.scan(&block);
                        search
                    });
                    let is_stopping = |_| ReadFailure::Refused(ErrorCode::NotLeaderOrFollower);
                    search = scan.await.map_err(is_stopping)?;
                }
            }
        }
    }

    async fn download(&self, download: Download) {
        let (reads, metrics, config) = (&self.0.reads, &self.0.metrics, &self.0.config);
        let current_rate = || {
            let set = self
                .image()
                .and_then(|image| image.broker_overrides(config.node).tier_fetch_bytes_per_second);
            set.unwrap_or(config.fetch_bytes_per_second)
        };
        let pieces = download.pieces();
        let size = pieces.iter().flatten().map(|piece| piece.end - piece.start).sum();
        reads.rate.pay(size, current_rate).await;
        metrics.fetch_requests.add(1);
        let response = self.get(&download.address, pieces).await;
        let received = response.iter().flatten().map(|piece| piece.len() as u64);
        metrics.fetch_bytes.add(received.sum());
        let downloaded = download.decode(response);
        metrics.fetch_errors.add(downloaded.failure().is_some().into());
        let partition = reads.with_cache(|cache, now| cache.finish(now, downloaded));
        self.start_downloads();
        reads.stripe(partition).notify_waiters();
        if let Ok(links) = self.links() {
            links.partitions.downloaded(partition);
        }
    }

    async fn get(&self, address: &Address, pieces: Option<Vec<Range<u64>>>) -> Result<Vec<Bytes>, Failure> {
        let unavailable = |error: TierError| Failure::Unavailable(error.to_string().into());
        let objects = self.objects();
        let response = match pieces {
            Some(pieces) => {
                objects
                    .read(address, |bucket| bucket.get_pieces(&address.key, pieces.clone()))
                    .await
            }
            None => objects
                .read(address, |bucket| bucket.get(&address.key, Manifest::BYTES_MAX))
                .await
                .map(|all| vec![all]),
        };
        let error = match response {
            Ok(pieces) => return Ok(pieces),
            Err(TierError::Store(error)) => error,
            Err(error) => return Err(unavailable(error)),
        };
        Err(match error.cause {
            Cause::NotFound => {
                // A broker with the wrong endpoint or prefix finds no object at all.
                self.ready().await.map_err(unavailable)?;
                Failure::Missing(address.clone())
            }
            Cause::Short => Failure::Short(address.clone()),
            _ => unavailable(error.into()),
        })
    }

    fn report(&self, partition: TopicPartition, failure: &ReadFailure) {
        let ReadFailure::Tier(failure) = failure else { return };
        let reads = &self.0.reads;
        let name = || {
            let image = self.image();
            let topic = image.as_ref().and_then(|image| image.topic(partition.topic));
            topic.map_or(partition.to_string(), |topic| {
                format!("{}-{}", topic.name, partition.partition)
            })
        };
        if failure.is_damage() {
            self.0.metrics.fetch_damaged.add(1);
            self.doubt_manifest(partition);
            if reads.may_log(&reads.next_damage_line) {
                let message = "tiered records cannot be read; `klamm bucket check` lists the affected objects";
                tracing::error!(partition = name(), error = %failure, "{message}");
            }
        } else if reads.may_log(&reads.next_outage_line) {
            tracing::warn!(partition = name(), error = %failure, "tiered records cannot be downloaded; readers retry");
        }
    }
}
