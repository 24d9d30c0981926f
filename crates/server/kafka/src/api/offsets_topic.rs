//! Shows `__consumer_offsets` to Kafka's clients without the records that only Klamm has.
//!
//! Lag monitors parse this topic. They would report the offsets of deleted topics, and warn about every change of a share
//! group's delivery state. The log keeps all records, and a client sees gaps, as after a compaction.

use bytes::Bytes;
use klamm_coordinator::record::{is_private_key, placeholder_key};
use klamm_record::{Batch, BatchBuilder, BatchOptions, Batches, DECOMPRESSED_SIZE_MAX, ProducerStamp, Record};

/// Removes the private records from whole batches.
pub(super) fn without_private_records(pieces: Vec<Bytes>) -> Vec<Bytes> {
    let batches = pieces.into_iter().flat_map(Batches::new).map_while(Result::ok);
    let (mut batches, mut shown) = (batches.peekable(), Vec::new());
    while let Some(batch) = batches.next() {
        let Some(mut public) = public_records(&batch) else {
            shown.push(batch.into_bytes());
            continue;
        };
        // Consumers must get past the last batch, and monitors wait for a record at the end of the log.
        if batches.peek().is_none() && public.last().is_none_or(|last| last.offset < batch.last_offset()) {
            public.push(Record {
                offset: batch.last_offset(),
                timestamp: batch.header().max_timestamp,
                key: Some(placeholder_key()),
                value: None,
                headers: Vec::new(),
            });
        }
        shown.extend(public.iter().map(|record| alone(record, &batch)));
    }
    shown
}

/// `None` if the batch stays as it is. The client reports an unreadable batch.
fn public_records(batch: &Batch) -> Option<Vec<Record>> {
    if batch.header().attributes.is_control() {
        return None;
    }
    let records = batch.records(DECOMPRESSED_SIZE_MAX).ok()?;
    let mut records: Vec<Record> = records.collect::<Result<_, _>>().ok()?;
    let count = records.len();
    records.retain(|record| !record.key.as_ref().is_some_and(is_private_key));
    (records.len() < count).then_some(records)
}

/// A batch with only this record, in the epoch and the transaction of the record's `batch`.
fn alone(record: &Record, batch: &Batch) -> Bytes {
    let header = batch.header();
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: record.offset,
        leader_epoch: batch.leader_epoch(),
        producer: ProducerStamp {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        },
        transactional: header.attributes.is_transactional(),
        ..BatchOptions::default()
    });
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    let appended = builder.append(record.timestamp, key, value, &record.headers);
    let built = appended.and_then(|_| builder.build());
    built
        .expect("one uncompressed record of a batch fits into a batch")
        .into_bytes()
}

#[cfg(test)]
mod tests {
    use klamm_types::{Offset, Timestamp, TopicId};
    use klamm_wire::{OffsetCommitKey, ShareStateEpochKey, encode_record_key};

    use super::*;

    fn commit(topic: &str) -> Bytes {
        let key = OffsetCommitKey {
            group: "g",
            topic,
            partition: 0,
        };
        encode_record_key(&key).unwrap()
    }

    fn batch(base_offset: i64, keys: &[&Bytes]) -> Bytes {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: Offset(base_offset),
            ..BatchOptions::default()
        });
        for key in keys {
            builder.append(Timestamp(7), Some(key), Some(b"v"), &[]).unwrap();
        }
        builder.build().unwrap().into_bytes()
    }

    fn shown(batches: &[Bytes]) -> Vec<(i64, Bytes)> {
        let pieces = without_private_records(vec![batches.concat().into()]);
        let batches = pieces.into_iter().flat_map(Batches::new).map(Result::unwrap);
        let records = batches.flat_map(|batch| batch.records(1 << 20).unwrap().collect::<Vec<_>>());
        let records = records.map(Result::unwrap);
        records.map(|record| (record.offset.0, record.key.unwrap())).collect()
    }

    #[test]
    fn private_records_leave_gaps_but_the_response_reaches_its_end() {
        let live = commit("orders");
        let deleted = commit(&format!("orders~deleted-{}", TopicId::ZERO));
        let state = encode_record_key(&ShareStateEpochKey { group_id: "" }).unwrap();
        let mixed = batch(0, &[&live, &deleted, &live, &state]);
        let public = [(0, live.clone()), (2, live.clone())];
        assert_eq!(
            shown(&[mixed.clone(), batch(4, &[&state]), batch(5, &[&live])]),
            [&public[..], &[(5, live.clone())]].concat()
        );
        assert_eq!(shown(&[mixed]), [&public[..], &[(3, placeholder_key())]].concat());
        let untouched = batch(0, &[&live, &live]);
        assert_eq!(without_private_records(vec![untouched.clone()]), [untouched]);
    }
}
