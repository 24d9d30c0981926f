//! Compares a mirrored partition with its source, record by record.
//!
//! Both clusters are read with ordinary Fetch requests, and none of the code that copies partitions is involved.

mod comparison;
#[cfg(test)]
mod comparison_test;
mod entry;
mod keys;
mod reader;
mod tally;

use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::BoxFuture;
use klamm_client::admin::{AdminError, OffsetSpec};
use klamm_client::{BatchError, Client, Offset, Timestamp, TopicPartition};

use self::comparison::Comparison;
pub use self::comparison::{Cleanup, Side};
use self::keys::Keys;
use self::reader::{Log, Reader};
pub use self::tally::{Difference, Kind, Tally};

/// A compacted partition with more keys is read several times.
const KEYS_PER_PASS_MAX: usize = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One partition in both clusters.
pub struct Pair {
    pub source: Client,
    pub mirror: Client,
    pub partition: TopicPartition,
    /// The settings of the source's topic.
    pub cleanup: Cleanup,
    /// The offset at which the copied records of a promoted partition end.
    pub promoted_at: Option<Offset>,
    /// How long to wait for a lagging mirror that does not advance.
    pub wait_max: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("reading from the {side}")]
    Request { side: Side, source: AdminError },
    #[error("decoding the {side}'s batch at offset {offset}")]
    Batch {
        side: Side,
        offset: Offset,
        source: BatchError,
    },
    #[error("the {side} does not report the partition's offsets")]
    NoOffset { side: Side },
    #[error("the {side} returns no records at offset {offset}, which is below its end offset")]
    Stalled { side: Side, offset: Offset },
}

impl Pair {
    /// Compares the logs up to the source's current end offset.
    pub fn compare(self) -> BoxFuture<'static, Result<Tally, Error>> {
        Box::pin(async move {
            let [source, mirror] = self.logs();
            // The mirror is asked first, so that new records cannot make it seem ahead of the source.
            let copied = match self.promoted_at {
                Some(offset) => offset,
                None => mirror.offset(OffsetSpec::Latest).await?,
            };
            let source_end = source.offset(OffsetSpec::Latest).await?;
            let end = self.wait_for_mirror(copied..source_end).await?;
            let (mut tally, mut keys) = self.pass(end, Keys::new(KEYS_PER_PASS_MAX)).await?;
            while let Some(remaining) = keys.finish(&mut tally) {
                (_, keys) = self.pass(end, remaining).await?;
            }
            tally.behind = source_end.0.abs_diff(end.0);
            if copied > source_end {
                let detail = format!("the source's log ends here, but the mirror's continues to offset {copied}");
                tally.report(copied.0.abs_diff(source_end.0), source_end, Kind::Extra, detail);
            }
            Ok(tally)
        })
    }

    fn logs(&self) -> [Log<'_>; 2] {
        let partition = &self.partition;
        [(Side::Source, &self.source), (Side::Mirror, &self.mirror)].map(|(side, client)| Log {
            side,
            client,
            partition,
        })
    }

    /// Returns the offset that both logs have reached.
    async fn wait_for_mirror(&self, mut lag: Range<Offset>) -> Result<Offset, Error> {
        let [_, mirror] = self.logs();
        let mut advanced = Instant::now();
        while !lag.is_empty() && self.promoted_at.is_none() && advanced.elapsed() < self.wait_max {
            tokio::time::sleep(POLL_INTERVAL).await;
            let copied = mirror.offset(OffsetSpec::Latest).await?;
            if copied > lag.start {
                (lag.start, advanced) = (copied, Instant::now());
            }
        }
        Ok(lag.start.min(lag.end))
    }

    async fn pass(&self, end: Offset, keys: Keys) -> Result<(Tally, Keys), Error> {
        let [source, mirror] = self.logs();
        let (mut source, mut mirror) = (Reader::open(source).await?, Reader::open(mirror).await?);
        let mut comparison = Comparison::new(self.cleanup, self.promoted_at, keys);
        loop {
            source.fill(end).await?;
            mirror.fill(end).await?;
            if comparison
                .step(now(), [source.unread(), mirror.unread()], end)
                .is_none()
            {
                break;
            }
        }
        for reader in [&mut source, &mut mirror] {
            if comparison.needs_tail(reader.log.side) {
                read_tail(reader, &mut comparison).await?;
            }
        }
        Ok(comparison.finish(source.log.offset(OffsetSpec::Earliest).await?, mirror.bytes_read))
    }
}

async fn read_tail(reader: &mut Reader<'_>, comparison: &mut Comparison) -> Result<(), Error> {
    let end = reader.log.offset(OffsetSpec::Latest).await?;
    loop {
        reader.fill(end).await?;
        let Some(entry) = reader.entries.pop_front() else {
            return Ok(());
        };
        comparison.tail(reader.log.side, &entry);
    }
}

fn now() -> Timestamp {
    SystemTime::now().into()
}
