//! A producer with a transactional id. It sends one request at a time, and repeats it until it is answered.
//!
//! A transaction writes to several partitions and ends with a commit or an abort. From time to time another process
//! begins with the same transactional id. The former one is dead, or goes on until it hears that it is fenced.
//!
//! With `refusals`, some transactions end with an invalid batch. The producer then aborts or commits as planned, and
//! either skips that sequence, as librdkafka does, or reuses it. Other batches find the registry unavailable once, and the
//! next batch is already on its way.

use std::collections::{BTreeMap, VecDeque};

use klamm_coordinator::call::Stability;
use klamm_coordinator::transactions::{AddPartitions, Call, End, Init, Partitions, Reply, TransactionVersion};
use klamm_coordinator::{Outcome, Producer};
use klamm_invariants::{Ending, core_orderings};
use klamm_record::{Batch, BatchBuilder, BatchOptions, BuildError, ProducerStamp};
use klamm_types::{ErrorCode, Offset, Sequence, Timestamp};

use super::{Answer, AtTransactions, Caller, TIMEOUT, Written, hears, offsets};
use crate::clients::draw_key;
use crate::metadata::{OFFSETS_TOPIC, TOPIC};
use crate::plan::{MS, Time};
use crate::shares::draw_queue_key;
use crate::world::{AtProcess, AtReplica, CallAsked, GroupCaller, SimEvent, World};

/// How many processes may run in a seed.
const PROCESSES_MAX: usize = 16;
const TIMEOUT_MS: i32 = 400;

/// The key and the value of a record.
type Pair<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

#[derive(Clone, Debug)]
enum Step {
    Call(Call),
    Write {
        partition: usize,
        batch: Batch,
        refusal: Option<ErrorCode>,
    },
    /// To the coordinator of the group whose offsets the transaction contains.
    Offsets(klamm_coordinator::Call),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Life {
    Newest,
    /// Another process has the same transactional id.
    Replaced,
    Over,
}

/// See the module.
#[derive(Debug)]
pub struct TransactionalProducer {
    pub id: String,
    transaction_version: TransactionVersion,
    life: Life,
    me: Producer,
    /// The next sequence in each partition.
    sequences: BTreeMap<usize, i32>,
    transaction: u64,
    /// The first one is being carried out.
    steps: VecDeque<Step>,
    /// The request whose answer counts.
    attempt: u64,
    /// The broker that got the latest batch.
    broker: usize,
    /// The least offset that the open request must find.
    due: Offset,
}

impl TransactionalProducer {
    pub fn new(index: usize) -> TransactionalProducer {
        let transaction_version = match index % 2 {
            0 => TransactionVersion::V2,
            _ => TransactionVersion::V1,
        };
        TransactionalProducer::with_id(format!("transactional-{index}"), transaction_version)
    }

    fn with_id(id: String, transaction_version: TransactionVersion) -> TransactionalProducer {
        let mut producer = TransactionalProducer {
            id,
            transaction_version,
            life: Life::Newest,
            me: Producer::NONE,
            sequences: BTreeMap::new(),
            transaction: 0,
            steps: VecDeque::new(),
            attempt: 0,
            broker: 0,
            due: Offset(0),
        };
        producer.begin_anew();
        producer
    }

    pub fn what_it_does(&self) -> Option<String> {
        let step = self.steps.front().filter(|_| self.life != Life::Over)?;
        Some(format!("{} waits for {step:?}", self.id))
    }

    fn begin_anew(&mut self) {
        let init = Call::Init(Init {
            id: self.id.clone(),
            timeout_ms: TIMEOUT_MS,
            current: Producer::NONE,
            version: 5,
        });
        self.steps = VecDeque::from([Step::Call(init)]);
    }

    fn is_now(&mut self, me: Producer) {
        if self.me != me {
            self.me = me;
            self.sequences.clear();
        }
    }

    fn batch(&mut self, partition: usize, now: Timestamp, record: Pair<'_>) -> Result<Batch, BuildError> {
        let sequence = self.sequences.entry(partition).or_default();
        let mut builder = BatchBuilder::new(BatchOptions {
            producer: ProducerStamp {
                producer_id: self.me.id,
                producer_epoch: self.me.epoch,
                base_sequence: Sequence(*sequence),
            },
            transactional: true,
            ..BatchOptions::default()
        });
        *sequence += 1;
        builder.append(now, record.0, record.1, &[])?;
        builder.build()
    }

    fn end(&self, outcome: Outcome) -> Step {
        Step::Call(Call::End(End {
            id: self.id.clone(),
            producer: self.me,
            outcome,
            version: match self.transaction_version {
                TransactionVersion::V1 => 4,
                TransactionVersion::V2 => 5,
            },
            connection: None,
        }))
    }

    fn add(&self, topic: &str, numbers: impl Iterator<Item = i32>) -> Step {
        let numbers = numbers.collect();
        Step::Call(Call::AddPartitions(AddPartitions {
            id: self.id.clone(),
            producer: self.me,
            partitions: Partitions::from([(topic.to_owned(), numbers)]),
            transaction_version: self.transaction_version,
            version: 3,
            connection: None,
        }))
    }
}

impl World {
    pub(super) fn transactional_wakes(&mut self, producer: usize) {
        let is_settled = self.healed_at.is_some_and(|at| self.now > at + 300 * MS);
        if self.transactions.producers[producer].life == Life::Over {
            return;
        }
        if !is_settled && self.rng.per_mille(15) {
            self.replace_transactional(producer);
        }
        let own = &self.transactions.producers[producer];
        if own.steps.is_empty() && own.life != Life::Over {
            if is_settled {
                return;
            }
            let begun = self.begin_transaction(producer);
            self.hold(begun.map_err(core_orderings));
        }
        self.send_step(producer);
    }

    /// Another process begins with the same transactional id.
    fn replace_transactional(&mut self, producer: usize) {
        let count = self.transactions.producers.len();
        let goes_on = self.rng.per_mille(600);
        let own = &mut self.transactions.producers[producer];
        if own.life != Life::Newest || count >= PROCESSES_MAX {
            return;
        }
        own.life = if goes_on { Life::Replaced } else { Life::Over };
        let next = TransactionalProducer::with_id(own.id.clone(), own.transaction_version);
        self.transactions.producers.push(next);
        self.counts.transactional_restarts += 1;
        let wakes = AtTransactions::Wakes { producer: count };
        self.after(MS, SimEvent::Transactions(wakes));
    }

    /// Plans the next transaction: its batches, and how it ends.
    fn begin_transaction(&mut self, producer: usize) -> Result<(), BuildError> {
        self.attempts += 1;
        let transaction = self.attempts;
        let partitions = self.plan.setup.partitions;
        let now = Timestamp(1_700_000_000_000 + (self.now / 1000) as i64);
        let (mut due, mut writes) = (BTreeMap::new(), Vec::new());
        for _ in 0..self.rng.between(1, 5) {
            let partition = self.rng.below(partitions as u64) as usize;
            let mut value = transaction.to_be_bytes().to_vec();
            value.resize(8 + self.rng.below(100) as usize, b'.');
            let key = self.plan.setup.compacts(partition).then(|| draw_key(&mut self.rng));
            let key = key.or_else(|| self.plan.setup.key_order.then(|| draw_queue_key(&mut self.rng))?);
            let record = (key.as_ref().map(|key| &key[..]), Some(&value[..]));
            let batch = self.transactions.producers[producer].batch(partition, now, record)?;
            self.transactions.observer.sends(partition, &batch, transaction);
            *due.entry(partition as i32).or_default() += 1;
            let refusal = (self.plan.setup.refusals && self.rng.per_mille(300)).then_some(ErrorCode::NotEnoughReplicas);
            writes.push(Step::Write {
                partition,
                batch,
                refusal,
            });
        }
        let (outcome, wanted) = if self.rng.per_mille(700) {
            (Outcome::Commit, Ending::Committed)
        } else {
            (Outcome::Abort, Ending::Aborted)
        };
        if let Some(&Step::Write { partition, .. }) = writes.last()
            && self.plan.setup.refusals
            && self.rng.per_mille(500)
        {
            writes.push(self.invalid_write(producer, partition, now, outcome)?);
        }
        let own = &mut self.transactions.producers[producer];
        own.transaction = transaction;
        if own.transaction_version == TransactionVersion::V1 {
            own.steps.push_back(own.add(TOPIC, due.keys().copied()));
        }
        own.steps.extend(writes);
        if self.plan.setup.groups > 0 {
            // In transaction version 2, the broker does this for the producer.
            own.steps.push_back(own.add(OFFSETS_TOPIC, std::iter::once(0)));
            let topic = self.controller.partition(0).topic;
            let commit = offsets::commit(&own.id, topic, own.me, transaction);
            own.steps.push_back(Step::Offsets(commit));
            let fetch = offsets::fetch(&own.id, topic, Stability::Any);
            own.steps.push_back(Step::Offsets(fetch));
        }
        own.steps.push_back(own.end(outcome));
        if self.plan.setup.groups > 0 {
            let topic = self.controller.partition(0).topic;
            let fetch = offsets::fetch(&own.id, topic, Stability::Required);
            own.steps.push_back(Step::Offsets(fetch));
        }
        self.transactions.observer.whole.begins(transaction, due, wanted);
        Ok(())
    }

    fn invalid_write(
        &mut self,
        producer: usize,
        partition: usize,
        now: Timestamp,
        outcome: Outcome,
    ) -> Result<Step, BuildError> {
        let own = &mut self.transactions.producers[producer];
        let batch = own.batch(partition, now, (None, None))?;
        let sequence = batch.header().base_sequence.0;
        if self.rng.per_mille(600) {
            own.sequences.insert(partition, sequence);
        } else if outcome == Outcome::Abort {
            self.ledgers[partition]
                .skipped_sequences
                .insert((own.me.id, own.me.epoch, sequence));
        }
        Ok(Step::Write {
            partition,
            batch,
            refusal: Some(ErrorCode::InvalidRecord),
        })
    }

    /// Sends a step to the producer's broker, if the step is a write.
    fn send_transactional_write(&mut self, producer: usize, attempt: u64, step: Step, at: Time) {
        let Step::Write {
            partition,
            batch,
            refusal,
        } = step
        else {
            return;
        };
        let own = &self.transactions.producers[producer];
        let written = Written {
            producer,
            attempt,
            batch,
            refusal,
            transaction_version: own.transaction_version,
        };
        let broker = own.broker;
        let life = self.brokers[broker].life;
        let what = AtProcess::Replica(partition, AtReplica::Written(Box::new(written)));
        self.at(at, SimEvent::Process { broker, life, what });
    }

    /// Lets the partition's next batch arrive before the retry of a refused one. Its answer is ignored.
    fn overtake(&mut self, producer: usize) {
        let mut steps = self.transactions.producers[producer].steps.iter_mut();
        let Some(Step::Write {
            partition: refused,
            refusal,
            ..
        }) = steps.next()
        else {
            return;
        };
        if refusal.take_if(|code| code.is_retriable()).is_some()
            && let Some(next) = steps.find(|step| matches!(step, Step::Write { partition, .. } if partition == refused))
        {
            let next = next.clone();
            self.attempts += 1;
            self.send_transactional_write(producer, self.attempts, next, self.now + 1);
        }
    }

    fn send_step(&mut self, producer: usize) {
        self.attempts += 1;
        let attempt = self.attempts;
        let own = &mut self.transactions.producers[producer];
        own.attempt = attempt;
        let Some(step) = own.steps.front().cloned().filter(|_| own.life != Life::Over) else {
            return;
        };
        self.after(TIMEOUT + 20 * MS, hears(producer, attempt, Answer::Nothing));
        let at = self.now + self.rng.delay(200, 12 * MS);
        let own = &mut self.transactions.producers[producer];
        let offsets = self.transactions.observer.offsets_of(&own.id);
        // A transaction of the newest producer begins once the one before it has ended everywhere.
        own.due = match own.life {
            Life::Newest => offsets.due(),
            Life::Replaced | Life::Over => Offset(0),
        };
        if let Step::Call(Call::End(end)) = &step
            && end.outcome == Outcome::Commit
        {
            offsets.asked(Offset(own.transaction as i64));
        }
        if self.is_lost_now() {
            return;
        }
        match step {
            Step::Call(call) => {
                let caller = Caller::Producer { producer, attempt };
                self.at(at, SimEvent::Transactions(AtTransactions::Called { caller, call }));
            }
            Step::Write { partition, .. } => {
                self.transactions.producers[producer].broker = self.guess_target(partition);
                self.send_transactional_write(producer, attempt, step, at);
            }
            Step::Offsets(call) => {
                let partition = self.controller.offsets_partition();
                let broker = self.guess_target(partition);
                let life = self.brokers[broker].life;
                let caller = GroupCaller::Producer { producer, attempt };
                let what = AtProcess::Replica(partition, AtReplica::Called(Box::new(CallAsked { caller, call })));
                self.at(at, SimEvent::Process { broker, life, what });
            }
        }
    }

    pub(super) fn transactional_hears(&mut self, producer: usize, attempt: u64, answer: &Answer) {
        let own = &mut self.transactions.producers[producer];
        if own.attempt != attempt || own.life == Life::Over {
            return;
        }
        own.attempt = 0;
        let error = match answer {
            Answer::Nothing => ErrorCode::RequestTimedOut,
            Answer::Leader(result) => result.err().unwrap_or(ErrorCode::None),
            Answer::Coordinator(Reply::Init(error, _) | Reply::AddPartitions(error) | Reply::End(error, _)) => *error,
            Answer::Coordinator(_) => ErrorCode::UnknownServerError,
            Answer::Group(answer) => offsets::error_in(answer),
        };
        let is_invalid = matches!(
            own.steps.front(),
            Some(Step::Write {
                refusal: Some(ErrorCode::InvalidRecord),
                ..
            })
        );
        if error == ErrorCode::NotEnoughReplicas {
            self.overtake(producer);
        } else if !error.is_error() || (is_invalid && error == ErrorCode::InvalidRecord) {
            own.steps.pop_front();
            self.step_done(producer, answer);
        } else if !error.is_retriable() {
            match own.life {
                Life::Newest => own.begin_anew(),
                Life::Replaced | Life::Over => own.life = Life::Over,
            }
        }
        let soon = if error.is_error() {
            self.rng.between(MS, 10 * MS)
        } else {
            self.rng.between(MS / 10, 5 * MS)
        };
        self.after(soon, SimEvent::Transactions(AtTransactions::Wakes { producer }));
    }

    fn step_done(&mut self, producer: usize, answer: &Answer) {
        let own = &mut self.transactions.producers[producer];
        match answer {
            Answer::Coordinator(Reply::Init(_, me)) => own.is_now(*me),
            Answer::Coordinator(Reply::End(_, next)) => {
                own.is_now(*next);
                let (id, transaction) = (own.id.clone(), own.transaction);
                self.counts.transactions += 1;
                self.transactions
                    .observer
                    .offsets_of(&id)
                    .told(Offset(transaction as i64));
                if transaction > self.transactions.observer.doubted_through {
                    let told = self.transactions.observer.whole.told(transaction);
                    self.hold(told);
                }
            }
            Answer::Group(answer) => {
                let (id, due) = (own.id.clone(), own.due);
                let is_known = |number: i64| self.transactions.observer.knows(number);
                let due = if is_known(due.0) { due } else { Offset(0) };
                let offset =
                    offsets::offset_in(answer).filter(|&offset| answer.is_current && (is_known(offset) || due.0 > 0));
                if let Some(offset) = offset {
                    let offsets = self.transactions.observer.offsets_of(&id);
                    let fetched = offsets.fetched(Offset(offset.max(0)), due);
                    self.hold(fetched.map_err(|broken| broken.at(id)));
                }
            }
            _ => {}
        }
    }
}
