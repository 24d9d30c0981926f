//! Splits a batch that exceeds the topic's `max.message.bytes`.
//!
//! The two halves keep the sequence numbers of their records, so the batches after them stay valid.

use klamm_record::{Batch, ProducerStamp, Record};
use klamm_types::Sequence;

use super::queue::{Flight, FlightState, Meta, Queue};
use super::{CoreConfig, Share};

impl<T: Clone> Queue<T> {
    /// Replaces a refused batch with its halves. Returns false if the batch has only one record, or if an earlier attempt
    /// may have been written: a broker would not recognise the halves as duplicates.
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
}

fn halves(batch: &Batch, config: &CoreConfig) -> Option<[Batch; 2]> {
    let header = batch.header();
    let records: Vec<Record> = batch.records(usize::MAX).ok()?.collect::<Result<_, _>>().ok()?;
    let build = |records: &[Record], base_sequence| {
        let mut builder = config.builder(1.0, header.attributes.is_transactional());
        builder.set_producer(ProducerStamp {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence,
        });
        for record in records {
            builder
                .append(
                    record.timestamp,
                    record.key.as_deref(),
                    record.value.as_deref(),
                    &record.headers,
                )
                .ok()?;
        }
        builder.build().ok()
    };
    let (first, second) = Some(records.split_at(records.len() / 2)).filter(|(first, _)| !first.is_empty())?;
    let first = build(first, header.base_sequence)?;
    let next_sequence = match header.base_sequence {
        Sequence::NONE => Sequence::NONE,
        base => base.plus(first.records_count()),
    };
    Some([first, build(second, next_sequence)?])
}
