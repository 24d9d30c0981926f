//! One producer of transfers: each transaction moves money between accounts in several partitions. Now and then one is
//! aborted, or a new producer with the same transactional id takes over while a transaction is open.

use std::sync::Arc;

use klamm_client::{
    Client, DeliveryFuture, ProducerRecord, Recovery, Transaction, TransactionError, TransactionOutcome,
    TransactionalProducer, TransactionalProducerConfig,
};
use tokio::sync::watch;
use tokio::time::{Duration, Instant, MissedTickBehavior, interval, sleep};

use super::{PAUSE, RETAINED_MAX, Shared};
use crate::history::{Outcome, Value};
use crate::judge::Event;
use crate::transactions::{Ended, Entry, TransferId};

/// One of so many transfers is aborted on purpose.
const ABORTED: u64 = 10;
/// With one of so many a new producer takes over.
const REPLACED: u64 = 50;
/// One of so many transfers stays open after its entries are written, so that the reader could find them too early.
const LINGERING: u64 = 10;
const LINGER: Duration = Duration::from_millis(20);
/// Money moves between at most so many accounts.
const ACCOUNTS_MAX: usize = 4;

/// The judge then finds the place by itself.
const UNKNOWN_OFFSET: i64 = -1;

/// What becomes of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    Commit,
    Abort,
    /// A new producer with the same transactional id starts first, so that the commit must be refused.
    Replace,
}

impl Plan {
    fn of(transfer: u64) -> Plan {
        match transfer {
            _ if transfer % REPLACED == REPLACED - 1 => Plan::Replace,
            _ if transfer % ABORTED == ABORTED - 1 => Plan::Abort,
            _ => Plan::Commit,
        }
    }
}

/// Different partitions, each with the amount that its account gets. `random` decides; the sum is 0.
fn amounts(random: u64, partitions: i32) -> Vec<(i32, i64)> {
    let all = usize::try_from(partitions).unwrap_or(1).max(1);
    let accounts = (2 + random as usize % (ACCOUNTS_MAX - 1)).min(all);
    let first = (random >> 8) as usize % all;
    let amount = 1 + (random >> 32) as i64 % 100;
    let share = |turn: usize| match turn {
        0 => -amount * (accounts as i64 - 1),
        _ => amount,
    };
    let partition = |turn: usize| i32::try_from((first + turn * (all / accounts)) % all).unwrap_or(0);
    (0..accounts).map(|turn| (partition(turn), share(turn))).collect()
}

pub(super) fn id(shared: &Shared, number: u32) -> String {
    format!("{}-transfers-{number}", shared.load.topic)
}

/// An entry that the producer has accepted.
struct Sent {
    partition: i32,
    value: Value,
    /// `None` once it was awaited.
    delivery: Option<DeliveryFuture>,
    offset: i64,
}

pub(super) struct Task {
    shared: Shared,
    client: Client,
    number: u32,
    stop: watch::Receiver<bool>,
    topic: Arc<str>,
    /// The next number of an entry in each partition.
    numbers: Vec<u64>,
    transfers: u64,
}

impl Task {
    pub fn new(shared: &Shared, client: Client, number: u32, stop: watch::Receiver<bool>) -> Task {
        Task {
            client,
            number,
            stop,
            topic: shared.accounts(),
            numbers: vec![0; usize::try_from(shared.load.partitions).unwrap_or(0)],
            transfers: 0,
            shared: shared.clone(),
        }
    }

    pub async fn run(mut self) {
        let load = &self.shared.load;
        let pace = f64::from(load.producers.max(1)) / f64::from(load.records_per_second.max(1));
        let mut tick = interval(Duration::from_secs_f64(pace));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut producer = None;
        loop {
            tokio::select! {
                biased;
                _ = self.stop.changed() => break,
                _ = tick.tick() => {}
            }
            if self.shared.monitor.lock().judge.retained() > RETAINED_MAX {
                continue;
            }
            match self.ready(producer.take()).await {
                Ok(ready) => producer = self.transfer(ready).await,
                Err(failure) => {
                    tracing::debug!(error = %failure, "a transfer producer failed to start");
                    sleep(PAUSE).await;
                }
            }
        }
        // A new producer ends what may still be open, so that readers need not wait for its time-out.
        if let Ok(producer) = self.ready(producer).await {
            let _ = producer.close().await;
        }
    }

    /// This producer, or a new one.
    async fn ready(&self, producer: Option<TransactionalProducer>) -> Result<TransactionalProducer, TransactionError> {
        match producer {
            Some(producer) => Ok(producer),
            None => self.start_producer().await,
        }
    }

    async fn start_producer(&self) -> Result<TransactionalProducer, TransactionError> {
        let config = TransactionalProducerConfig::new(id(&self.shared, self.number));
        self.client.transactional_producer(config).await
    }

    /// Makes one transfer. Returns the producer for the next one, unless it can't go on.
    async fn transfer(&mut self, mut producer: TransactionalProducer) -> Option<TransactionalProducer> {
        let plan = Plan::of(self.transfers);
        let transaction = match producer.begin().await {
            Ok(transaction) => transaction,
            Err(failure) if failure.recovery() == Recovery::Stop => return None,
            Err(_) => return Some(producer),
        };
        let id = TransferId {
            producer: self.number,
            number: self.transfers,
        };
        self.shared.monitor.lock().judge.begin(id);
        let (mut sent, is_complete) = self.send(&transaction).await;
        if id.number.is_multiple_of(LINGERING) {
            delivered(&mut sent).await;
            sleep(LINGER).await;
        }
        self.shared.monitor.lock().judge.ending(id);
        let begun = Instant::now();
        let (ended, newer) = match plan {
            Plan::Commit if is_complete => {
                let committed = transaction.commit().await;
                (
                    outcome(&mut producer, committed, self.shared.load.delivery_timeout).await,
                    None,
                )
            }
            Plan::Replace if is_complete => {
                delivered(&mut sent).await;
                let newer = self.start_producer().await.ok();
                // Without a new producer the transaction is dropped, and aborted before the next one.
                let is_refused = newer.is_none() || transaction.commit().await.is_err();
                if !is_refused && let Some(first) = sent.first() {
                    let mut monitor = self.shared.monitor.lock();
                    monitor.judge.not_fenced(first.partition, first.value);
                }
                (if is_refused { Ended::Aborted } else { Ended::Committed }, newer)
            }
            _ => {
                delivered(&mut sent).await;
                // If this fails, the next transaction aborts it first. Nobody has asked for a commit.
                let _ = transaction.abort().await;
                (Ended::Aborted, None)
            }
        };
        self.settle(id, sent, ended, begun).await;
        if newer.is_some() {
            return newer;
        }
        // After an unknown outcome the next producer ends what may still be open.
        (ended != Ended::Unknown).then_some(producer)
    }

    /// Sends the entries of the next transfer. Tells whether all were accepted.
    async fn send(&mut self, transaction: &Transaction<'_>) -> (Vec<Sent>, bool) {
        let amounts = amounts(rand::random(), self.shared.load.partitions);
        let partitions: Vec<i32> = amounts.iter().map(|(partition, _)| *partition).collect();
        let transfer = self.transfers;
        self.transfers += 1;
        let mut sent = Vec::new();
        for (partition, amount) in amounts {
            let number = &mut self.numbers[usize::try_from(partition).unwrap_or(0)];
            let value = Value {
                producer: self.number,
                number: *number,
            };
            let entry = Entry {
                value,
                transfer,
                amount,
                partitions: partitions.clone(),
            };
            let record = ProducerRecord::to(self.topic.clone()).partition(partition);
            let record = record.key(format!("account {partition}")).value(entry.encode());
            self.shared.monitor.lock().judge.sent(partition, Event::Sent { value });
            let Ok(delivery) = transaction.send(record).await else {
                // The producer did not accept the entry, so its number is used for the next one.
                self.shared
                    .monitor
                    .lock()
                    .judge
                    .sent(partition, Event::Withdrawn { value });
                return (sent, false);
            };
            *number += 1;
            sent.push(Sent {
                partition,
                value,
                delivery: Some(delivery),
                offset: UNKNOWN_OFFSET,
            });
        }
        (sent, true)
    }

    /// Tells the judge how the transfer has ended.
    async fn settle(&self, id: TransferId, mut sent: Vec<Sent>, ended: Ended, begun: Instant) {
        let at = self.shared.started.elapsed();
        if ended == Ended::Committed {
            delivered(&mut sent).await;
        }
        let mut monitor = self.shared.monitor.lock();
        for one in sent {
            let (value, offset) = (one.value, one.offset);
            let outcome = match ended {
                Ended::Aborted => Outcome::Aborted,
                Ended::Unknown => Outcome::Unknown,
                Ended::Committed => Outcome::Acknowledged { offset, at },
            };
            monitor.judge.sent(one.partition, Event::Settled { value, outcome });
        }
        monitor.judge.ended(id, ended);
        if ended == Ended::Committed {
            let number = i32::try_from(self.number).unwrap_or(0);
            monitor.commits.acknowledged(number, at);
            monitor.latencies.add(begun.elapsed());
        }
    }
}

/// Waits until the entries are in the log, and notes their offsets.
async fn delivered(sent: &mut [Sent]) {
    for one in sent {
        // If an entry was not delivered, its transaction cannot commit.
        if let Some(delivery) = one.delivery.take()
            && let Ok(delivery) = delivery.await
        {
            one.offset = delivery.offset.0;
        }
    }
}

/// How a transaction ended that was to be committed. Asks again until the cluster tells, or for `max`.
pub(super) async fn outcome(
    producer: &mut TransactionalProducer,
    committed: Result<(), TransactionError>,
    max: Duration,
) -> Ended {
    let Err(mut failure) = committed else {
        return Ended::Committed;
    };
    let begun = Instant::now();
    while failure.recovery() != Recovery::Stop && begun.elapsed() < max {
        tracing::debug!(error = %failure, "a transaction was not committed on the first attempt");
        match producer.finish().await {
            Ok(Some(TransactionOutcome::Committed)) => return Ended::Committed,
            Ok(Some(TransactionOutcome::Aborted)) => return Ended::Aborted,
            Ok(None) => return Ended::Unknown,
            Err(next) => failure = next,
        }
        sleep(PAUSE).await;
    }
    if failure.may_have_had_effect() {
        Ended::Unknown
    } else {
        Ended::Aborted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_have_different_partitions_and_make_no_money() {
        for partitions in [1, 2, 3, 12] {
            for random in (0..10_000u64).map(|turn| turn.wrapping_mul(0x9e37_79b9_7f4a_7c15)) {
                let amounts = amounts(random, partitions);
                let mut numbers: Vec<_> = amounts.iter().map(|(partition, _)| *partition).collect();
                numbers.sort_unstable();
                numbers.dedup();
                assert_eq!(numbers.len(), amounts.len(), "{amounts:?}");
                assert!(numbers.len() >= 2.min(partitions as usize), "{amounts:?}");
                assert!(numbers.iter().all(|number| (0..partitions).contains(number)));
                assert_eq!(amounts.iter().map(|(_, amount)| amount).sum::<i64>(), 0);
            }
        }
    }

    #[test]
    fn most_transfers_are_committed() {
        let count = |wanted| (0..100).filter(|transfer| Plan::of(*transfer) == wanted).count();
        assert_eq!(
            (count(Plan::Commit), count(Plan::Abort), count(Plan::Replace)),
            (90, 8, 2)
        );
    }
}
