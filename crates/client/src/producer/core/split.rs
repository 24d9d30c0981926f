//! Splits a batch that exceeds the topic's `max.message.bytes`, or that contains invalid records.

use klamm_record::{Batch, BuildError, ProducerStamp, Record};
use klamm_types::{ErrorCode, Sequence};

use super::queue::{Flight, FlightState, Meta, Queue};
use super::{CoreConfig, Effect, PartitionAnswer, Share};
use crate::producer::error::{self, ProduceError};

impl<T: Clone> Queue<T> {
    /// Replaces a refused batch with its halves. Returns false if the batch has only one record, or if an earlier attempt
    /// may have been written: a broker would not recognise the halves as duplicates.
    ///
    /// The halves keep the sequence numbers of their records, so the batches after them stay valid.
    pub(super) fn split(&mut self, index: usize, config: &CoreConfig) -> bool {
        let flight = &mut self.flights[index];
        let Some([first, second]) = (!flight.unknown).then(|| halves(&flight.batch, config)).flatten() else {
            return false;
        };
        self.batch_size_max = self.batch_size_max.min(flight.batch.size() / 2);
        let Share { records, total } = flight.meta.share.clone();
        let middle = records.start + first.records_count();
        let second = Flight {
            number: flight.number,
            batch: second,
            meta: Meta {
                share: Share {
                    records: middle..records.end,
                    total,
                },
                ..flight.meta.clone()
            },
            state: FlightState::Due,
            unknown: false,
            last: flight.last,
        };
        (flight.batch, flight.state) = (first, FlightState::Due);
        // The second half releases the memory of both.
        (flight.meta.share.records.end, flight.meta.reserved) = (middle, 0);
        self.flights.insert(index + 1, second);
        for later in self.flights.range_mut(index + 1..) {
            later.number = later.number.wrapping_add(1);
        }
        self.launched = self.launched.wrapping_add(1);
        true
    }

    /// Fails the records that a refusal names, and puts the runs between them back for the next producer epoch. Returns false
    /// if the answer names no record of the batch.
    pub(super) fn isolate(
        &mut self,
        index: usize,
        answer: &PartitionAnswer,
        config: &CoreConfig,
        effects: &mut Vec<Effect<T>>,
    ) -> bool {
        let batch = &self.flights[index].batch;
        let names_records = matches!(answer.code, ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp)
            && answer.bad_records.range(0..batch.records_count()).next().is_some();
        let Some(records) = names_records.then(|| records_of(batch)).flatten() else {
            return false;
        };
        let Some(mut flight) = self.flights.remove(index) else {
            return false;
        };
        self.broken = true;
        let effect = if flight.unknown {
            error::Effect::Possible
        } else {
            error::Effect::None
        };
        // The offsets of a producer's batch start at zero.
        let named = |record: &Record| answer.bad_records.get(&(record.offset.0 as i32));
        for run in records.chunk_by(|one, next| named(one) == named(next)).rev() {
            let mut meta = flight.meta.clone();
            meta.share.records.start = meta.share.records.end - run.len() as i32;
            // The last run releases the memory of all runs.
            (flight.meta.share.records.end, flight.meta.reserved) = (meta.share.records.start, 0);
            let rebuilt = match named(&run[0]) {
                Some(message) => Err(ProduceError::Refused {
                    code: answer.code,
                    message: message.clone(),
                    effect,
                }),
                None if flight.unknown => Err(ProduceError::EarlierBatchFailed),
                None => rebuild(&flight.batch, run, flight.batch.header().base_sequence, config)
                    .map_err(ProduceError::Build),
            };
            match rebuilt {
                Ok(batch) => self.flights.insert(
                    index,
                    Flight {
                        batch,
                        meta,
                        state: FlightState::PutBack,
                        ..flight
                    },
                ),
                Err(failure) => effects.push(meta.complete(Err(failure))),
            }
        }
        true
    }
}

fn records_of(batch: &Batch) -> Option<Vec<Record>> {
    batch.records(usize::MAX).ok()?.collect::<Result<_, _>>().ok()
}

/// A batch of the same producer, with some of the records.
fn rebuild(
    batch: &Batch,
    records: &[Record],
    base_sequence: Sequence,
    config: &CoreConfig,
) -> Result<Batch, BuildError> {
    let header = batch.header();
    let mut builder = config.builder(1.0, header.attributes.is_transactional());
    builder.set_producer(ProducerStamp {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence,
    });
    for record in records {
        builder.append(
            record.timestamp,
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        )?;
    }
    builder.build()
}

fn halves(batch: &Batch, config: &CoreConfig) -> Option<[Batch; 2]> {
    let (records, base_sequence) = (records_of(batch)?, batch.header().base_sequence);
    let (first, second) = Some(records.split_at(records.len() / 2)).filter(|(first, _)| !first.is_empty())?;
    let first = rebuild(batch, first, base_sequence, config).ok()?;
    let next_sequence = match base_sequence {
        Sequence::NONE => Sequence::NONE,
        base => base.plus(first.records_count()),
    };
    Some([first, rebuild(batch, second, next_sequence, config).ok()?])
}
