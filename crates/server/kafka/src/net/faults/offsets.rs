//! Finds the records that a request has written or accepts, for the trace of a development cluster.

use std::ops::Range;

use bytes::Bytes;
use klamm_sharing::AcknowledgementBatch;
use klamm_wire::{self as wire, Decode, Reader};

use super::refusal::LENGTH_BYTES;
use super::summary::Summary;

/// Adds the offsets of a Produce response to the request's topics. `None` if the response cannot be decoded.
pub(super) fn note_written(asked: &mut Summary, response: &[Bytes]) -> Option<()> {
    let frame = Bytes::from(response.concat()).slice(LENGTH_BYTES..);
    let mut reader = Reader::new(&frame);
    wire::read_response_header(&mut reader, asked.key, asked.version).ok()?;
    for written in wire::ProduceResponse::decode(&mut reader, asked.version)
        .ok()?
        .responses
    {
        let mut topics = asked.topics.iter_mut();
        let topic = topics.find(|topic| topic.name == written.name && topic.id == written.topic_id)?;
        // The offset of an old duplicate is unknown.
        for partition in written.partition_responses.iter().filter(|one| one.base_offset >= 0) {
            let (_, header) = topic.batches.iter().find(|(index, _)| *index == partition.index)?;
            let end = partition.base_offset.saturating_add(header.records_count.into());
            topic.records.push((partition.index, partition.base_offset..end));
        }
    }
    Some(())
}

/// The accepted offsets of an acknowledgement batch, which has one type for all offsets or one for each.
pub(super) fn accepted(offsets: Range<i64>, types: &[i8]) -> Vec<Range<i64>> {
    if types == [AcknowledgementBatch::ACCEPT] {
        return vec![offsets];
    }
    let accepted = offsets
        .zip(types)
        .filter(|(_, kind)| **kind == AcknowledgementBatch::ACCEPT);
    accepted.map(|(offset, _)| offset..offset + 1).collect()
}
