//! The broker's side: batches of transactions, the question whether a partition belongs to one, and markers.

use std::time::Duration;

use klamm_coordinator::Producer;
use klamm_coordinator::transactions::{AddPartitions, Call, MarkerAnswer, Partitions, TransactionVersion, Verify};
use klamm_replication::effect::VerifyTransaction;
use klamm_replication::event::{self, no_coordinator};
use klamm_replication::{Acks, Event, Origin, Produce, RequestId};
use klamm_types::{ErrorCode, Offset};

use super::{Answer, AtTransactions, Caller, Marked, TIMEOUT, Written, hears};
use crate::broker::{Asked, Here};
use crate::metadata::TOPIC;
use crate::plan::MS;
use crate::world::{AtReplica, SimEvent, World};

fn transaction_version_of(transaction_version: TransactionVersion) -> event::TransactionVersion {
    match transaction_version {
        TransactionVersion::V1 => event::TransactionVersion::V1,
        TransactionVersion::V2 => event::TransactionVersion::V2,
    }
}

impl World {
    pub fn write_in_transaction(&mut self, here: &mut Here<'_>, written: Written) {
        let Written {
            producer,
            attempt,
            batch,
            refusal,
            transaction_version,
        } = written;
        let request = here.own.new_request(Asked::InTransaction { producer, attempt });
        let origin = Origin::Transaction(transaction_version_of(transaction_version));
        self.feed_transactional(here, request, batch, origin, refusal);
    }

    pub fn write_marker(&mut self, here: &mut Here<'_>, marked: Marked) {
        let Marked {
            attempt,
            batch,
            transaction_version,
        } = marked;
        let request = here.own.new_request(Asked::Marker { attempt });
        let origin = Origin::Marker {
            transaction_version: transaction_version_of(transaction_version),
            leader_epoch: None,
        };
        self.feed_transactional(here, request, batch, origin, None);
    }

    fn feed_transactional(
        &mut self,
        here: &mut Here<'_>,
        request: RequestId,
        batch: klamm_record::Batch,
        origin: Origin,
        refusal: Option<ErrorCode>,
    ) {
        let produce = Produce {
            request,
            batch,
            acks: Acks::All,
            timeout: Duration::from_micros(self.rng.between(20 * MS, 80 * MS)),
            origin,
            disk_full: self.brokers[here.broker].is_full,
            refusal,
        };
        self.feed(here, Event::Produce(Box::new(produce)));
    }

    /// Asks the coordinator whether the partition belongs to the producer's transaction.
    pub fn verify_transaction(&mut self, here: &Here<'_>, asked: VerifyTransaction) {
        let at = self.now + self.rng.delay(300, 12 * MS);
        let id = match here.own.requests.get(&asked.request) {
            Some(Asked::InTransaction { producer, .. }) => self.transactions.producers[*producer].id.clone(),
            _ => String::new(),
        };
        let unanswered = AtReplica::Event(Box::new(no_coordinator(asked.attempt)));
        self.tell_replica(here.replica_id(), self.now + TIMEOUT, unanswered);
        if self.is_lost_now() {
            return;
        }
        let producer = Producer {
            id: asked.producer_id,
            epoch: asked.producer_epoch,
        };
        let partitions = Partitions::from([(TOPIC.to_owned(), [here.partition as i32].into())]);
        let call = match asked.transaction_version {
            event::TransactionVersion::V1 => Call::Verify(Verify {
                id,
                producer,
                partitions,
            }),
            event::TransactionVersion::V2 => Call::AddPartitions(AddPartitions {
                id,
                producer,
                partitions,
                transaction_version: TransactionVersion::V2,
                version: 5,
                connection: None,
            }),
        };
        let caller = Caller::Leader {
            replica_id: here.replica_id(),
            life: self.brokers[here.broker].life,
            attempt: asked.attempt,
        };
        self.at(at, SimEvent::Transactions(AtTransactions::Called { caller, call }));
    }

    /// A leader has answered a batch of a transaction.
    pub fn transactional_answered(&mut self, (producer, attempt): (usize, u64), result: Result<Offset, ErrorCode>) {
        if !self.is_lost_now() {
            let delay = self.rng.delay(200, 10 * MS);
            self.after(delay, hears(producer, attempt, Answer::Leader(result)));
        }
    }

    /// A leader has answered a marker.
    pub fn marker_done(&mut self, attempt: u64, result: Result<Offset, ErrorCode>) {
        if !self.is_lost_now() {
            let delay = self.rng.delay(200, 10 * MS);
            let answer = result.map_or_else(MarkerAnswer::Failed, |_| MarkerAnswer::Written);
            let answered = AtTransactions::MarkerAnswered { attempt, answer };
            self.after(delay, SimEvent::Transactions(answered));
        }
    }
}
