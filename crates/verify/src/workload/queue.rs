//! A share group that consumes the topic of a [`Run`](super::Run) with every kind of acknowledgement. `crate::queue`
//! checks its history.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use klamm_client::admin::AlterConfig;
use klamm_client::{Client, Confirmation, QueueConfig, QueueConsumer, QueueDelivery, QueueError};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::run::{connect, end_offsets};
use super::{Load, WorkloadError};
use crate::outage::Outages;
use crate::queue::{Acknowledgement, Action, Delivered, QueueJudge, backoff_max};

/// How long some records are held, so that a second holder would be noticed.
const HOLD: Duration = Duration::from_millis(50);
/// The most unconfirmed records of one consumer, and its prefetch limit. With small fetches, partitions would take turns
/// after an outage, which would lengthen the measured gaps.
const UNCONFIRMED_MAX: usize = 2000;
/// At the end, the run gives up after this long without a new record. It exceeds a session timeout plus a lock duration.
const SILENCE_MAX: Duration = Duration::from_secs(90);
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// The results of a queue run so far.
#[derive(Clone, Debug)]
pub struct QueueMonitor {
    pub judge: QueueJudge,
    /// The times between first deliveries in each partition.
    pub deliveries: Outages,
    /// The consumers' latest error, if no record has arrived since.
    pub failure: Option<QueueError>,
    /// Whether the run has ended with the check for skipped records.
    pub is_complete: bool,
}

struct Shared {
    started: Instant,
    has_backoff: bool,
    monitor: Mutex<QueueMonitor>,
}

/// A running share group. Dropping it stops it.
pub struct QueueRun {
    load: Load,
    client: Client,
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    consumers: JoinSet<()>,
}

fn no_gaps(load: &Load) -> Outages {
    Outages::new(usize::try_from(load.partitions).unwrap_or(0), Duration::MAX)
}

/// The group's settings.
fn settings(load: &Load) -> Vec<(&'static str, String)> {
    let mut settings = vec![("share.auto.offset.reset", "earliest".to_owned())];
    if load.key_order {
        settings.push(("klamm.share.key.order.enable", "true".to_owned()));
    }
    if let Some(first) = load.backoff {
        settings.extend([
            ("share.release.backoff.mode", "exponential".to_owned()),
            ("share.release.backoff.ms", first.as_millis().to_string()),
            (
                "share.release.backoff.max.ms",
                backoff_max(first).as_millis().to_string(),
            ),
        ]);
    }
    settings
}

impl QueueRun {
    /// Starts the consumers. The load's topic must exist.
    #[inline(never)]
    pub fn start(load: Load, consumers: u32) -> BoxFuture<'static, Result<QueueRun, WorkloadError>> {
        Box::pin(async move {
            let monitor = QueueMonitor {
                judge: QueueJudge::new(load.partitions, load.backoff),
                deliveries: no_gaps(&load),
                failure: None,
                is_complete: false,
            };
            let mut run = QueueRun {
                client: connect(&load).await?,
                shared: Arc::new(Shared {
                    started: Instant::now(),
                    has_backoff: load.backoff.is_some(),
                    monitor: Mutex::new(monitor),
                }),
                load,
                stop: watch::Sender::new(false),
                consumers: JoinSet::new(),
            };
            let set = |(name, value): (&str, String)| AlterConfig::Set {
                name: name.to_owned(),
                value,
            };
            let changes: Vec<_> = settings(&run.load).into_iter().map(set).collect();
            let configured = run.client.admin().alter_group_configs(&run.group(), &changes).await;
            configured.map_err(WorkloadError::PrepareQueue)?;
            // No request tells when every broker has applied a group's settings, and a leader that lacks them would
            // start at the end of its partition.
            sleep(Duration::from_secs(1)).await;
            let mut config = QueueConfig::new(run.group());
            config.prefetch_records_max = UNCONFIRMED_MAX;
            for _ in 0..consumers {
                let client = connect(&run.load).await?;
                let consumer = client.queue_consumer([&run.load.topic], config.clone())?;
                run.consumers
                    .spawn(Arc::clone(&run.shared).consume(consumer, run.stop.subscribe()));
            }
            Ok(run)
        })
    }

    pub fn group(&self) -> String {
        format!("{}-queue", self.load.topic)
    }

    /// Locks the results. The consumers wait while the guard is held.
    pub fn monitor(&self) -> MutexGuard<'_, QueueMonitor> {
        self.shared.monitor.lock()
    }

    /// The monitor's clock.
    pub fn elapsed(&self) -> Duration {
        self.shared.started.elapsed()
    }

    /// Discards the gaps so far, and measures from now on.
    pub fn measure_gaps(&self) {
        let mut gaps = no_gaps(&self.load);
        (0..self.load.partitions).for_each(|partition| gaps.sent(partition, self.elapsed()));
        self.monitor().deliveries = gaps;
    }

    /// Drains the queue, stops the consumers and completes the check. The producers must have stopped.
    ///
    /// # Errors
    /// The cluster is unavailable, or refuses the consumers. Skipped records are then not checked.
    #[inline(never)]
    pub fn finish(&mut self) -> BoxFuture<'_, Result<(), WorkloadError>> {
        Box::pin(async move {
            let drained = self.drain().await;
            self.stop.send_replace(true);
            while let Some(ended) = self.consumers.join_next().await {
                ended?;
            }
            let mut monitor = self.monitor();
            monitor.judge.finish(&drained?);
            monitor.is_complete = true;
            Ok(())
        })
    }

    /// Returns the end offsets once the group has reached them or has stalled.
    async fn drain(&self) -> Result<Vec<i64>, WorkloadError> {
        let ends = end_offsets(&self.client, &self.load).await?;
        let (mut records, mut progressed) = (0, Instant::now());
        let silence_max = SILENCE_MAX
            + self
                .load
                .backoff
                .map_or(Duration::ZERO, |first| first + backoff_max(first));
        while !self.monitor().judge.has_reached(&ends) && progressed.elapsed() < silence_max {
            sleep(LOOK_INTERVAL).await;
            let monitor = self.monitor();
            if let Some(failure) = &monitor.failure
                && (!failure.is_retriable() || progressed.elapsed() >= silence_max)
            {
                return Err(failure.clone().into());
            }
            let totals = monitor.judge.totals();
            if totals.delivered - totals.redelivered > records {
                (records, progressed) = (totals.delivered - totals.redelivered, Instant::now());
            }
        }
        Ok(ends)
    }

    /// Deletes the group and its settings. Returns a warning if that fails.
    pub async fn clean_up(&mut self) -> Option<String> {
        self.stop.send_replace(true);
        while self.consumers.join_next().await.is_some() {}
        let (admin, group) = (self.client.admin(), self.group());
        let delete = |(name, _): (&str, String)| AlterConfig::Delete { name: name.to_owned() };
        let changes: Vec<_> = settings(&self.load).into_iter().map(delete).collect();
        let unset = admin.alter_group_configs(&group, &changes).await;
        let error = admin.delete_group(&group).await.and(unset).err()?;
        Some(format!(
            "could not delete group {group}: {:#}",
            anyhow::Error::new(error)
        ))
    }
}

impl Shared {
    async fn consume(self: Arc<Self>, mut consumer: QueueConsumer, mut stop: watch::Receiver<bool>) {
        let mut unconfirmed = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                _ = stop.changed() => break,
                Some(()) = unconfirmed.next() => {}
                received = consumer.receive(), if unconfirmed.len() < UNCONFIRMED_MAX => match received {
                    Ok(delivery) => unconfirmed.push(self.process(delivery)),
                    Err(error) => self.monitor.lock().failure = Some(error),
                },
            }
        }
        while unconfirmed.next().await.is_some() {}
        // The judge already has the outcome of every acknowledgement.
        let _ = consumer.close().await;
    }

    /// The offset decides what happens, so a second holder would keep a slow record just as long as the first.
    async fn process(&self, mut delivery: QueueDelivery) {
        let seen = self.note(&delivery);
        if seen.offset % 20 == 0 {
            sleep(HOLD).await;
            self.acknowledge(seen, Action::Renew, || delivery.renew()).await;
        }
        match (seen.offset % 100, seen.count) {
            (50, 2) if self.has_backoff => self.acknowledge(seen, Action::Release, || delivery.release()).await,
            (1 | 50, 1) => self.acknowledge(seen, Action::Release, || delivery.release()).await,
            (99, _) => self.acknowledge(seen, Action::Reject, || delivery.reject()).await,
            _ => self.acknowledge(seen, Action::Accept, || delivery.accept()).await,
        }
    }

    fn note(&self, delivery: &QueueDelivery) -> Delivered {
        let key = delivery.record().key.as_deref();
        let mut monitor = self.monitor.lock();
        let seen = Delivered {
            partition: delivery.record().partition.0,
            offset: delivery.record().offset.0,
            broker: delivery.broker().0,
            count: delivery.delivery_count(),
            key: key.and_then(|key| std::str::from_utf8(key).ok()?.parse().ok()),
            requested: delivery.requested_at().saturating_duration_since(self.started),
            received: self.started.elapsed(),
        };
        monitor.failure = None;
        if monitor.judge.delivered(seen) {
            monitor.deliveries.acknowledged(seen.partition, seen.received);
        }
        seen
    }

    async fn acknowledge(&self, of: Delivered, action: Action, send: impl FnOnce() -> Confirmation) {
        let acknowledgement = Acknowledgement {
            of,
            action,
            sent: self.started.elapsed(),
        };
        self.monitor.lock().judge.sending(acknowledgement);
        let outcome = send().await;
        self.monitor
            .lock()
            .judge
            .answered(acknowledgement, outcome, self.started.elapsed());
    }
}
