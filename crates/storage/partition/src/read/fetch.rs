//! Reads one partition of a Fetch request. Coordinator loads and dead letters are fetches too.

use bytes::Bytes;
use klamm_log::ForClient;
use klamm_record::AbortedTransaction;
use klamm_replication::{Isolation, ReadFrom};
use klamm_tiering::read::{Blocks, Receipt};
use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset, TopicPartition};

use super::{Budget, ColdRead, Read, ReadFailure, Reader, Records, TieredRead};

/// What to read from one partition.
#[derive(Clone, Copy, Debug)]
pub struct FetchPartition {
    pub partition: TopicPartition,
    pub fetch_offset: Offset,
    /// `LeaderEpoch::NONE`: the client does not know it, and it is not checked.
    pub current_leader_epoch: LeaderEpoch,
    /// `LeaderEpoch::NONE`: no divergence check.
    pub last_fetched_epoch: LeaderEpoch,
    pub max_bytes: usize,
}

/// The terms that apply to all partitions of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct Consumer<'a> {
    pub isolation: Isolation,
    pub from: ReadFrom,
    /// The brokers to which the consumer may be redirected.
    pub nearby: &'a [NodeId],
}

/// One partition of a response.
#[derive(Clone, Debug, Default)]
pub struct FetchedData {
    pub high_watermark: HighWatermark,
    pub last_stable_offset: Offset,
    pub log_start_offset: LogStartOffset,
    /// Whole batches, in pieces, so that nothing is copied to join them.
    pub records: Vec<Bytes>,
    /// More records are readable after `records`, which end at a byte limit or with their segment.
    pub has_more: bool,
    /// For readers of committed records: the aborted transactions that overlap `records`.
    pub aborted: Vec<AbortedTransaction>,
    /// Set instead of records if the client's log has diverged: an epoch, and its end offset here.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// Set instead of records if the consumer should fetch from this follower.
    pub preferred_replica: Option<NodeId>,
    pub tier: TierProgress,
}

impl FetchedData {
    /// The bytes of the records.
    #[inline]
    pub fn size(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }

    /// Leaves the records to a later fetch.
    pub fn omit_records(&mut self) {
        self.records.clear();
        self.has_more = false;
        self.aborted.clear();
        self.tier = TierProgress::Unused;
    }
}

/// What the bucket has to do with a result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TierProgress {
    #[default]
    Unused,
    /// The partition has records at the fetch offset, but they are still being downloaded.
    Downloading,
    /// The records come from the cache, which needs the receipt once they are certain to be in the response.
    Read(Receipt),
}

/// A fetch that has begun.
#[derive(Debug)]
pub enum FetchRead {
    Ready(Fetched),
    Cold(ColdFetch),
    Tiered(TieredFetch),
}

/// The result of a fetch.
#[derive(Debug)]
pub enum Fetched {
    Data(FetchedData),
    /// Compaction has left no records below this offset, and more batches follow. The caller fetches again from there,
    /// because several clients never get past an empty batch.
    SkipTo(Offset),
}

/// A fetch that waits for the disk.
#[derive(Debug)]
pub struct ColdFetch {
    read: ColdRead,
    draft: Draft,
}

/// A fetch below the local start: poll its read, and complete it with the outcome.
#[derive(Debug)]
pub struct TieredFetch {
    pub read: TieredRead,
    draft: Draft,
    budget: Budget,
}

/// A result that lacks only its records.
#[derive(Debug)]
struct Draft {
    data: FetchedData,
    /// The client may read below this offset.
    bound: Offset,
    /// The partition's share of the response.
    bytes_max: usize,
}

impl Reader<'_> {
    /// Reads a partition within the `budget` of the whole response.
    ///
    /// # Errors
    /// The replica does not serve this consumer or offset, or the log cannot be read.
    pub fn fetch(
        self,
        wanted: &FetchPartition,
        consumer: Consumer<'_>,
        budget: Budget,
    ) -> Result<FetchRead, ReadFailure> {
        let data = self.admit(wanted, consumer).map_err(ReadFailure::Refused)?;
        let (offset, bound) = (wanted.fetch_offset, self.replica.fetch_bound(consumer.isolation));
        let bytes = budget.bytes.min(wanted.max_bytes);
        let budget = Budget { bytes, ..budget };
        let omits_records = data.diverging.is_some() || data.preferred_replica.is_some();
        if omits_records || offset >= bound {
            return Ok(FetchRead::Ready(Fetched::Data(data)));
        }
        let draft = Draft {
            data,
            bound,
            bytes_max: bytes,
        };
        // A full response still polls the cache, which would otherwise take the partition's blocks for abandoned.
        if let Some(read) = self.tiered(wanted.partition, offset, bytes, consumer.isolation)? {
            return Ok(FetchRead::Tiered(TieredFetch { read, draft, budget }));
        }
        if budget.is_used_up() {
            return Ok(FetchRead::Ready(Fetched::Data(draft.data)));
        }
        Ok(match self.visible(offset, bytes, consumer.isolation)? {
            Read::Ready(records) => FetchRead::Ready(draft.complete(records, budget)?),
            Read::Cold(read) => FetchRead::Cold(ColdFetch { read, draft }),
        })
    }

    /// Checks the request against the replica, and returns the result without records.
    fn admit(self, wanted: &FetchPartition, consumer: Consumer<'_>) -> Result<FetchedData, ErrorCode> {
        let (replica, offset) = (self.replica, wanted.fetch_offset);
        replica.check_read(wanted.current_leader_epoch, consumer.from)?;
        if replica.defers_to_leader(offset, consumer.from) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let mut data = FetchedData {
            high_watermark: replica.high_watermark(),
            last_stable_offset: replica.last_stable_offset(),
            log_start_offset: replica.log_start(),
            diverging: self.divergence(wanted)?,
            ..FetchedData::default()
        };
        if data.diverging.is_none() {
            replica.check_fetch_offset(offset)?;
            data.preferred_replica = replica.preferred_read_replica(consumer.nearby, offset);
        }
        Ok(data)
    }

    /// Where the client's log diverges from this one, if it does.
    fn divergence(self, wanted: &FetchPartition) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
        let epoch = wanted.last_fetched_epoch;
        if epoch == LeaderEpoch::NONE {
            return Ok(None);
        }
        let end = self.replica.end_of_epoch(epoch).ok_or(ErrorCode::OffsetOutOfRange)?;
        let agrees = end.epoch == epoch && end.end_offset >= wanted.fetch_offset;
        Ok((!agrees).then_some((end.epoch, end.end_offset)))
    }
}

impl FetchRead {
    /// Finishes the fetch on this thread, which waits for the disk if necessary.
    ///
    /// # Errors
    /// As [`ColdFetch::run`]. OFFSET_NOT_AVAILABLE if only the bucket has the records.
    pub fn wait(self, budget: Budget) -> Result<Fetched, ReadFailure> {
        match self {
            FetchRead::Ready(fetched) => Ok(fetched),
            FetchRead::Cold(fetch) => fetch.run(budget),
            FetchRead::Tiered(_) => Err(ReadFailure::Refused(ErrorCode::OffsetNotAvailable)),
        }
    }
}

impl TieredFetch {
    /// Takes the outcome of [`TieredRead::poll`].
    ///
    /// # Errors
    /// The poll has failed.
    pub fn complete(mut self, polled: Result<Option<Blocks>, ReadFailure>) -> Result<Fetched, ReadFailure> {
        let Some(blocks) = polled? else {
            self.draft.data.tier = TierProgress::Downloading;
            return Ok(Fetched::Data(self.draft.data));
        };
        if self.budget.is_used_up() {
            return Ok(Fetched::Data(self.draft.data));
        }
        let (records, receipt) = self.read.records(&blocks);
        let mut fetched = self.draft.complete(records, self.budget)?;
        if let Fetched::Data(data) = &mut fetched
            && !data.records.is_empty()
        {
            data.tier = TierProgress::Read(receipt);
        }
        Ok(fetched)
    }
}

impl ColdFetch {
    /// Keeps room for this partition, so that the partitions after it do not use up the response.
    pub fn reserve(&self, budget: &mut Budget) {
        let remaining = usize::try_from(self.read.read.remaining_bytes()).unwrap_or(usize::MAX);
        budget.spend(self.draft.bytes_max.min(remaining).max(1));
    }

    /// Reads, and waits for the disk. `budget` is what the partitions before this one have left.
    ///
    /// # Errors
    /// As [`ColdRead::run`].
    pub fn run(self, budget: Budget) -> Result<Fetched, ReadFailure> {
        if budget.is_used_up() {
            return Ok(Fetched::Data(self.draft.data));
        }
        self.draft.complete(self.read.run()?, budget)
    }
}

impl Draft {
    fn complete(self, records: Records, budget: Budget) -> Result<Fetched, ReadFailure> {
        let (mut data, end) = (self.data, records.batches.next_offset);
        let batches = match records.batches.for_client() {
            ForClient::Empty(last) if last.next_offset < self.bound => return Ok(Fetched::SkipTo(last.next_offset)),
            ForClient::Records(batches) | ForClient::Empty(batches) => batches,
        };
        if batches.size > 0 && budget.admits(batches.size) {
            data.aborted = records.aborted.below(end)?;
            data.records = batches.chunks;
            data.has_more = end < self.bound;
        }
        Ok(Fetched::Data(data))
    }
}
