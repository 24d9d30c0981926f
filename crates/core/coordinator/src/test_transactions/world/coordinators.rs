//! The two coordinators of the simulated world: their deaths, their answers, and the markers from one to the other.

use super::*;

impl World {
    /// One of the coordinators dies, or a producer. What is not committed may be lost.
    pub(super) fn mishap(&mut self) {
        let lost = self.random.random_range(0..3);
        match self.random.random_range(0..3) {
            0 => {
                self.transactions_run += 1;
                let shard = transactions_shard(self.transactions_run);
                let empty = Logged::load(self.at, transactions_shard(0), Vec::new());
                let log = std::mem::replace(&mut self.transactions, empty).left(lost);
                self.transactions = Logged::load(self.at, shard, log);
                self.asked.clear();
                self.counts.loaded += 1;
            }
            1 => {
                self.groups_run += 1;
                let empty = Logged::load(self.at, groups_shard(), Vec::new());
                let log = std::mem::replace(&mut self.groups, empty).left(lost);
                self.groups = Logged::load(self.at, groups_shard(), log);
                for caller in std::mem::take(&mut self.asked_groups).into_values() {
                    self.answer_groups_caller(caller, ErrorCode::NotCoordinator);
                }
                self.counts.loaded += 1;
            }
            _ => {
                let client = self.random.random_range(0..self.clients.len());
                self.begin_anew(client);
            }
        }
        self.after(5_000, Happening::Mishap);
    }

    pub(super) fn ask_groups(&mut self, caller: Caller, call: Call) {
        self.number += 1;
        let id = CallId(self.number);
        self.asked_groups.insert(id, caller);
        let told = self.groups.handle(self.at, Event::Call(id, call));
        self.groups_told(told);
    }

    pub(super) fn groups_told(&mut self, told: Told) {
        if self.groups.is_open() {
            let run = self.groups_run;
            self.after(30, Happening::GroupsCommit { run });
        }
        for (id, reply) in told.answers {
            let Some(caller) = self.asked_groups.remove(&id) else {
                continue;
            };
            let error = match reply {
                Ok(Reply::CommitOffsets(topics)) => topics[0].partitions[0].1,
                Ok(Reply::EndTransaction(error)) | Err(error) => error,
                other => panic!("{other:?}"),
            };
            self.answer_groups_caller(caller, error);
        }
    }

    fn answer_groups_caller(&mut self, caller: Caller, error: ErrorCode) {
        match caller {
            Caller::Client(client, ticket) => self.answer(client, ticket, error, None),
            Caller::Transactions { run, id, producer } => {
                self.answer_marker(run, id, producer, ("__consumer_offsets".to_owned(), 0), error);
            }
        }
    }

    pub(super) fn transactions_told(&mut self, told: Told<transactions::Reply, Effect>) {
        let run = self.transactions_run;
        if self.transactions.is_open() {
            self.after(30, Happening::TransactionsCommit { run });
        }
        for (call, reply) in told.answers {
            let Some((client, ticket)) = self.asked.remove(&call) else {
                continue;
            };
            let (error, next) = match reply {
                Ok(transactions::Reply::Init(error, next) | transactions::Reply::End(error, next)) => {
                    (error, Some(next))
                }
                Ok(transactions::Reply::AddPartitions(error)) | Err(error) => (error, None),
                other => panic!("{other:?}"),
            };
            self.answer(client, ticket, error, next);
        }
        for Effect::WriteMarkers {
            id,
            marker,
            transaction_version,
            partitions,
            ..
        } in told.effects
        {
            for (topic, of_topic) in partitions {
                for partition in of_topic {
                    let (id, topic) = (id.clone(), topic.clone());
                    self.after(
                        2 * self.latency(),
                        Happening::Marker {
                            run,
                            id,
                            marker: (marker, transaction_version),
                            topic,
                            partition,
                        },
                    );
                }
            }
        }
    }

    pub(super) fn marker_arrives(
        &mut self,
        run: i32,
        id: String,
        told: (Marker, TransactionVersion),
        place: (String, i32),
    ) {
        let (marker, transaction_version) = told;
        let producer = marker.producer;
        if self.is_lost() {
            return self.answer_marker(run, id, producer, place, ErrorCode::RequestTimedOut);
        }
        if place.0 == "__consumer_offsets" {
            let caller = Caller::Transactions { run, id, producer };
            return self.ask_groups(caller, Call::EndTransaction(marker, transaction_version));
        }
        let leader = &mut self.leaders[usize::try_from(place.1).expect("it is an index")];
        let error = match leader.end(&marker) {
            Ok(ended) => {
                for transaction in ended {
                    self.ended(transaction, marker.outcome);
                }
                // The answer may be lost although the marker is written.
                if self.is_lost() {
                    ErrorCode::RequestTimedOut
                } else {
                    ErrorCode::None
                }
            }
            Err(error) => error,
        };
        self.answer_marker(run, id, producer, place, error);
    }

    fn answer_marker(&mut self, run: i32, id: String, producer: Producer, place: (String, i32), error: ErrorCode) {
        let answer = match error {
            ErrorCode::None => MarkerAnswer::Written,
            error => MarkerAnswer::Failed(error),
        };
        let answer = MarkersAnswered {
            id,
            producer,
            partitions: vec![(place.0, place.1, answer)],
        };
        self.after(self.latency(), Happening::MarkerAnswered { run, answer });
    }
}
