//! Streams one partition of one cluster, and holds one fetch response at a time.

use std::collections::VecDeque;
use std::time::Instant;

use klamm_client::admin::{Admin, OffsetSpec};
use klamm_client::{Client, ErrorCode, IsolationLevel, Offset, TopicPartition};

use super::Error;
use super::comparison::{Side, Unread};
use super::entry::{Entry, Response};

/// A partition in one of the two clusters.
#[derive(Clone, Copy)]
pub(super) struct Log<'a> {
    pub side: Side,
    pub client: &'a Client,
    pub partition: &'a TopicPartition,
}

impl Log<'_> {
    pub async fn offset(&self, spec: OffsetSpec) -> Result<Offset, Error> {
        let (side, admin) = (self.side, self.client.admin());
        let listed = admin
            .list_offset(&self.partition.topic, self.partition.partition, spec)
            .await;
        let listed = listed.map_err(|source| Error::Request { side, source })?;
        Ok(listed.ok_or(Error::NoOffset { side })?.offset)
    }
}

pub(super) struct Reader<'a> {
    pub log: Log<'a>,
    pub entries: VecDeque<Entry>,
    pub bytes_read: u64,
    admin: Admin,
    log_start: Offset,
    /// The offset after the last decoded batch.
    position: Offset,
    last_stable: Offset,
    response: Option<Response>,
}

impl<'a> Reader<'a> {
    pub async fn open(log: Log<'a>) -> Result<Reader<'a>, Error> {
        let log_start = log.offset(OffsetSpec::Earliest).await?;
        Ok(Reader {
            log,
            entries: VecDeque::new(),
            bytes_read: 0,
            admin: log.client.admin(),
            log_start,
            position: log_start,
            last_stable: Offset(i64::MAX),
            response: None,
        })
    }

    pub fn unread(&mut self) -> Unread<'_> {
        Unread {
            entries: &mut self.entries,
            log_start: self.log_start,
        }
    }

    /// Reads until there is an entry, or up to `end`. An empty response is never taken for the end of the log.
    pub async fn fill(&mut self, end: Offset) -> Result<(), Error> {
        let config = self.log.client.config();
        let mut waiting: Option<(Offset, Instant)> = None;
        while self.entries.is_empty() && self.position < end {
            if self.decode_batch()? {
                continue;
            }
            match waiting.filter(|(offset, _)| *offset == self.position) {
                None => waiting = Some((self.position, Instant::now())),
                Some((_, since)) if since.elapsed() < config.api_timeout => {
                    tokio::time::sleep(config.retry_backoff).await
                }
                Some((offset, _)) => {
                    return Err(Error::Stalled {
                        side: self.log.side,
                        offset,
                    });
                }
            }
            self.fetch().await?;
        }
        Ok(())
    }

    /// Returns whether the response had another batch.
    fn decode_batch(&mut self) -> Result<bool, Error> {
        let (side, offset) = (self.log.side, self.position);
        let decoded = self.response.as_mut().map_or(Ok(None), Response::next_batch);
        let Some((batch, mut entries)) = decoded.map_err(|source| Error::Batch { side, offset, source })? else {
            return Ok(false);
        };
        // The log start offset may lie inside a batch.
        entries.retain(|entry| entry.record.offset >= offset);
        self.entries = entries.into();
        self.bytes_read += batch.size() as u64;
        self.position = offset.max(batch.next_offset());
        Ok(true)
    }

    async fn fetch(&mut self) -> Result<(), Error> {
        // Reading committed also checks the broker's index of aborted transactions, on which consumers rely.
        let isolation = if self.position < self.last_stable {
            IsolationLevel::ReadCommitted
        } else {
            IsolationLevel::ReadUncommitted
        };
        match self
            .admin
            .fetch_batches(self.log.partition, self.position, isolation)
            .await
        {
            Ok(fetched) => {
                self.last_stable = fetched.last_stable;
                self.response = Some(Response::new(fetched, isolation));
            }
            // Retention has overtaken the reader.
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                self.log_start = self.log.offset(OffsetSpec::Earliest).await?;
                self.position = self.position.max(self.log_start);
            }
            Err(source) => {
                return Err(Error::Request {
                    side: self.log.side,
                    source,
                });
            }
        }
        Ok(())
    }
}
