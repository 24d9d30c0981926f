//! Prints records as a member of a share group. A record is acknowledged only after it has been printed.

use std::time::Duration;

use anyhow::Context;
use klamm_client::{Client, Confirmation, QueueConfig, QueueConsumer, QueueDelivery, QueueError};

use super::{Printed, write_out};
use crate::failure::Failure;

/// The most records that are printed together.
pub const BATCH_MAX: usize = 500;

/// Accepts, releases or rejects a delivery.
pub type Acknowledge = fn(QueueDelivery) -> Confirmation;

pub struct QueueReading {
    consumer: QueueConsumer,
    unconfirmed: Vec<Confirmation>,
    /// Stop when no record has arrived for this long.
    pub idle_max: Duration,
    /// The number of acknowledged records.
    pub processed: usize,
}

impl QueueReading {
    /// Joins the group.
    pub fn start(client: &Client, topic: &str, config: QueueConfig) -> Result<QueueReading, Failure> {
        Ok(QueueReading {
            consumer: client
                .queue_consumer([topic], config)
                .context("joining the share group")?,
            unconfirmed: Vec::new(),
            idle_max: Duration::MAX,
            processed: 0,
        })
    }

    /// Prints records until a limit is reached, or until the reader closes the pipe. `render` appends a record's text
    /// and chooses its acknowledgement; after an error, that record and the following ones are released.
    pub async fn pump(
        &mut self,
        mut render: impl AsyncFnMut(&QueueDelivery, &mut Vec<u8>) -> anyhow::Result<Acknowledge>,
    ) -> Result<(), Failure> {
        loop {
            let mut deliveries = match tokio::time::timeout(self.idle_max, self.consumer.receive()).await {
                Err(_) | Ok(Err(QueueError::LimitReached)) => return Ok(()),
                Ok(received) => vec![received.context("reading records")?],
            };
            deliveries.extend(std::iter::from_fn(|| self.consumer.try_receive()).take(BATCH_MAX - 1));
            let (mut text, mut rendered, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
            for delivery in deliveries {
                match render(&delivery, &mut text).await {
                    Ok(acknowledge) => rendered.push((acknowledge, delivery)),
                    Err(error) => {
                        outcome = Err(error);
                        break;
                    }
                }
            }
            if write_out(&text)? == Printed::NobodyReads {
                return Ok(());
            }
            self.processed += rendered.len();
            let confirmations = rendered
                .into_iter()
                .map(|(acknowledge, delivery)| acknowledge(delivery));
            self.unconfirmed.extend(confirmations);
            outcome?;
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
