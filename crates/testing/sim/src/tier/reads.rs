//! Runs a broker's cache of the bucket.

use klamm_invariants::core_orderings;
use klamm_partition::{Fetched, FetchedData, ReadFailure, Records, TierProgress, TieredFetch, TieredRead};
use klamm_tiering::read::{Blocks, Cache, Download, Downloaded, Failure};
use klamm_types::{Moment, Offset};

use crate::broker::{Here, Host, Process};
use crate::world::{AtProcess, World};

/// The cache's clock runs this many times faster, so that its waits fit into a run.
const CLOCK_SPEED: u64 = 20;

impl World {
    fn cache_time(&self, host: &Host) -> Moment {
        Moment(host.moment(self.now).0 * CLOCK_SPEED)
    }

    pub fn poll_tier(&mut self, host: &mut Host, read: &TieredRead) -> Result<Option<Blocks>, ReadFailure> {
        let now = self.cache_time(host);
        read.poll(&mut host.cache, now).inspect_err(|failure| {
            if !matches!(
                failure,
                ReadFailure::Tier(Failure::Unavailable(_) | Failure::Missing(_)) | ReadFailure::Refused(_)
            ) {
                self.hold(Err(core_orderings(format!("the bucket cannot be read: {failure}"))));
            }
        })
    }

    /// Tells the cache that a reader has got its blocks.
    pub fn deliver_from_tier(&mut self, here: &mut Here<'_>, data: &FetchedData) {
        if let TierProgress::Read(receipt) = &data.tier {
            let now = self.cache_time(here.host);
            self.counts.tiered_reads += 1;
            here.host.cache.delivered(now, receipt);
            self.start_downloads(here.broker, here.host);
        }
    }

    /// Completes a fetch that takes no time, because its reader would ask too seldom for the broker's cache.
    pub fn fetch_from_tier_at_once(&mut self, fetch: TieredFetch) -> Result<Fetched, ReadFailure> {
        let (mut cache, now) = (Cache::new(1 << 20), Moment(0));
        loop {
            let polled = fetch.read.poll(&mut cache, now);
            if !matches!(polled, Ok(None)) {
                return fetch.complete(polled);
            }
            for download in cache.downloads(now) {
                cache.finish(now, self.download(download));
            }
        }
    }

    /// `None` while the records are being downloaded.
    pub fn read_from_tier(&mut self, here: &mut Here<'_>, read: &TieredRead) -> Option<Result<Records, ReadFailure>> {
        let now = self.cache_time(here.host);
        let polled = read.poll(&mut here.host.cache, now).transpose();
        let records = polled.map(|polled| {
            let (records, receipt) = read.records(&polled?);
            self.counts.tiered_reads += 1;
            here.host.cache.delivered(now, &receipt);
            Ok(records)
        });
        self.start_downloads(here.broker, here.host);
        records
    }

    pub fn start_downloads(&mut self, broker: usize, host: &mut Host) {
        let now = self.cache_time(host);
        for download in host.cache.downloads(now) {
            let at = self.now + self.store_delay();
            self.tell_process(broker, at, AtProcess::Download(Box::new(download)));
        }
    }

    fn download(&mut self, download: Download) -> Downloaded {
        let response = if self.store_fails() {
            Err(Failure::Unavailable("the store does not respond".into()))
        } else {
            let bytes = self.tiers.store.get(&download.address.key, None);
            bytes.ok_or_else(|| Failure::Missing(download.address.clone()))
        };
        download.decode_from(response)
    }

    pub fn finish_download(&mut self, broker: usize, process: &mut Process, download: Download) {
        let host = &mut process.host;
        let now = self.cache_time(host);
        host.cache.finish(now, self.download(download));
        for own in process.hosted.values() {
            host.fetches.downloaded(own.named.id);
        }
        self.start_downloads(broker, host);
    }

    /// A reader's next position. Readers keep up with the producers, so they must seek backwards to reach the bucket.
    pub fn seek(&mut self, partition: usize, next: Offset) -> Offset {
        if !self.plan.setup.tiering || self.healed_at.is_some() || !self.tiers.rng.per_mille(25) {
            return next;
        }
        let start = self.ledgers[partition].front.deletable().min(next);
        Offset(self.tiers.rng.between(start.0 as u64, next.0 as u64) as i64)
    }
}
