//! Prints records as a member of a share group. A record is accepted only after it has been written to standard output.

use anyhow::Context;
use klamm_client::{Client, Confirmation, QueueConfig, QueueConsumer, QueueDelivery, QueueError};

use super::super::registry::Decoder;
use super::{Printed, Render, print};
use crate::failure::Failure;

/// The most records that are prefetched, and that are printed together.
const BATCH_MAX: usize = 500;

pub struct QueueReading {
    consumer: QueueConsumer,
    decoder: Decoder,
    unconfirmed: Vec<Confirmation>,
}

impl QueueReading {
    /// Joins the group. The consumer acquires no more than `max` records.
    pub fn start(
        client: &Client,
        (topic, group): (&str, &str),
        max: Option<u64>,
        decoder: Decoder,
    ) -> Result<QueueReading, Failure> {
        let mut config = QueueConfig::new(group);
        config.prefetch_records_max = BATCH_MAX;
        config.deliveries_max = max;
        Ok(QueueReading {
            consumer: client
                .queue_consumer([topic], config)
                .context("joining the share group")?,
            decoder,
            unconfirmed: Vec::new(),
        })
    }

    /// Prints records until the limit is reached, or until the reader closes the pipe.
    pub async fn pump(&mut self, renderer: &dyn Render) -> Result<(), Failure> {
        loop {
            let mut deliveries = match self.consumer.receive().await {
                Err(QueueError::LimitReached) => return Ok(()),
                received => vec![received.context("reading")?],
            };
            deliveries.extend(std::iter::from_fn(|| self.consumer.try_receive()).take(BATCH_MAX - 1));
            let mut records: Vec<_> = deliveries.iter().map(|delivery| delivery.record().clone()).collect();
            for record in &mut records {
                self.decoder.decode(record).await;
            }
            if print(renderer, &records.iter().collect::<Vec<_>>())? == Printed::NobodyReads {
                return Ok(());
            }
            self.unconfirmed
                .extend(deliveries.into_iter().map(QueueDelivery::accept));
            self.confirm().await;
        }
    }

    /// Waits for the confirmations, and warns if any fail. A cancelled call leaves the rest for the next call.
    async fn confirm(&mut self) {
        let mut has_warned = false;
        while let Some(confirmation) = self.unconfirmed.last_mut() {
            if let Err(error) = confirmation.await
                && !std::mem::replace(&mut has_warned, true)
            {
                eprintln!(
                    "klamm: some printed records may be delivered again: {:#}",
                    anyhow::Error::new(error)
                );
            }
            self.unconfirmed.pop();
        }
    }

    /// Releases the records that were not printed, and leaves the group.
    pub async fn close(mut self) -> Result<(), Failure> {
        self.confirm().await;
        Ok(self.consumer.close().await.context("leaving the share group")?)
    }
}
