//! The ways to receive records: `poll`, `recv` and the `Stream`. All of them keep their state in the consumer, so none
//! loses anything when it is cancelled.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use klamm_types::Moment;
use tokio::task::coop;

use super::group::Polling;
use super::reader::{Room, collect};
use super::{ConsumeError, Consumer, ConsumerRecord};
use crate::error::MetadataError;
use crate::runtime;

impl Consumer {
    /// Returns the next records, at most `poll_records_max`. Waits up to `timeout` for the first one. The result is
    /// empty on timeout. It can also be empty earlier, when a position became known or moved past something that is not
    /// returned, such as a transaction marker.
    ///
    /// The call is cancel-safe: positions move only when it returns, and the next call continues an unfinished rebalance.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// # let mut consumer = client.consumer_builder().build();
    /// # consumer.assign_topic("orders", klamm_client::Start::Earliest).await?;
    /// use std::time::Duration;
    ///
    /// for record in consumer.poll(Duration::from_millis(500)).await? {
    ///     for header in &record.headers {
    ///         println!("{}: {:?}", header.key_text(), header.value);
    ///     }
    /// }
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// A partition cannot be read; see [`ConsumeError`]. Errors are reported before records. An error that stops a
    /// partition is returned by every call until the program seeks, pauses or unassigns that partition.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ConsumeError> {
        // Without this, a loop that always finds records would never yield its thread.
        coop::consume_budget().await;
        let _polling = self.polling();
        let records_max = self.config.poll_records_max.max(1);
        let collecting = poll_fn(|context| self.poll_records(context, self.client.now(), records_max));
        match runtime::timeout(timeout, collecting).await {
            Ok(collected) => collected?,
            // As in Kafka's clients, the timeout does not interrupt the rebalance listener or its commit.
            Err(_) => poll_fn(|context| self.poll_turns(context)).await?,
        }
        Ok(std::mem::take(&mut self.collected))
    }

    /// Waits for the next record without a timeout. For many records, [`poll`](Consumer::poll) is faster; both may be
    /// used on the same consumer. Like `poll`, the call is cancel-safe.
    ///
    /// # Errors
    /// See [`Consumer::poll`].
    pub async fn recv(&mut self) -> Result<ConsumerRecord, ConsumeError> {
        coop::consume_budget().await;
        if let Poll::Ready(received) = poll_fn(|context| Poll::Ready(self.poll_once(context))).await {
            return received;
        }
        let _polling = self.polling();
        poll_fn(|context| self.poll_record(context, self.client.now())).await
    }

    /// Tells the group that the program is inside a call, until the value is dropped.
    fn polling(&self) -> Option<Polling> {
        self.group.as_ref().map(|group| group.polling())
    }

    /// Counts as a call that begins and ends now.
    fn poll_once(&mut self, context: &mut Context<'_>) -> Poll<Result<ConsumerRecord, ConsumeError>> {
        let now = self.client.now();
        if let Some(group) = &self.group {
            group.polled(now);
        }
        self.poll_record(context, now)
    }

    fn poll_record(&mut self, context: &mut Context<'_>, now: Moment) -> Poll<Result<ConsumerRecord, ConsumeError>> {
        loop {
            ready!(self.poll_records(context, now, 1))?;
            if let Some(mut record) = self.collected.pop() {
                if self
                    .overlaps
                    .take_if(|watch| watch.detects_overlap(&mut record))
                    .is_some()
                {
                    tracing::warn!(
                    topic = %record.topic,
                                           "the program still holds records that auto-commit counts as processed, so a crash may lose them; \
                                            use ConsumerBuilder::build_tracked"
                                       );
                }
                return Poll::Ready(Ok(record));
            }
        }
    }

    /// Is ready when `collected` has records, or when a position has moved without a record.
    fn poll_records(
        &mut self,
        context: &mut Context<'_>,
        now: Moment,
        records_max: usize,
    ) -> Poll<Result<(), ConsumeError>> {
        let room = Room {
            records_max,
            bytes_max: self.config.fetch_bytes_max.max(1),
        };
        // The waker is registered only before a wait, and the state is then checked once more.
        for is_registered in [false, true] {
            ready!(self.poll_turns(context))?;
            if self.poll_reset_commit(context).is_pending() {
                self.shared.ready.register(context.waker());
                continue;
            }
            let read = |lease: &_, room, records: &mut _| self.reader.read(lease, room, records);
            if let Some(bytes) = collect(now, &self.shared, room, &mut self.collected, read)? {
                self.records_returned += self.collected.len() as u64;
                self.bytes_returned += bytes as u64;
                return Poll::Ready(Ok(()));
            }
            if !is_registered {
                self.shared.ready.register(context.waker());
            }
        }
        if self.shared.has_ended.load(Ordering::Acquire) {
            Poll::Ready(Err(ConsumeError::Topic(Arc::new(MetadataError::Closed))))
        } else {
            Poll::Pending
        }
    }
}

/// Yields the results of [`Consumer::recv`], and never ends.
///
/// Combinators that process several records at once, such as `try_for_each_concurrent`, need an
/// [`OffsetTracker`](crate::OffsetTracker). Without a tracker, asking for a record marks the earlier records as processed.
impl Stream for Consumer {
    type Item = Result<ConsumerRecord, ConsumeError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let budget = ready!(coop::poll_proceed(context));
        let polled = self.poll_once(context);
        match (&polled, &mut self.group) {
            (Poll::Ready(_), _) => budget.made_progress(),
            (Poll::Pending, Some(group)) => group.wake_before_poll_deadline(context),
            (Poll::Pending, None) => {}
        }
        polled.map(Some)
    }
}
