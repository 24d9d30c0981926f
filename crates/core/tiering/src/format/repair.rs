//! Verifies a data object, salvages the batches of a damaged one, and writes one again in place.

use std::ops::Range;

use bytes::Bytes;
use klamm_record::{Batch, HEADER_SIZE, split_fetched};
use klamm_types::{EpochStarts, Offset, Timestamp};

use super::object::FOOTER;
use super::{
    Address, BLOCK_BYTES, BuiltObject, Footer, FormatError, ObjectBuilder, ObjectEntry, ProducerState, messages,
};

/// The position of a batch's magic byte.
const MAGIC_AT: usize = 16;
/// Records can imitate batch headers, and each imitation costs a checksum.
const FALSE_STARTS_MAX: usize = 256;
/// The tag and the length of the padding take up to this many bytes.
const PADDING_OVERHEAD_MAX: usize = 6;

impl ObjectEntry {
    /// Checks every checksum of the whole object.
    ///
    /// # Errors
    /// These are not the object's bytes.
    pub fn verify(&self, bytes: &[u8]) -> Result<(), FormatError> {
        if bytes.len() as u64 != self.size {
            return Err(FormatError::Checksum { kind: "object" });
        }
        let part = |range: Range<u64>| &bytes[range.start as usize..range.end as usize];
        ProducerState::decode(part(self.producers_range()))?;
        let footer = Footer::decode(part(self.footer_range()), self)?;
        footer
            .blocks
            .iter()
            .try_for_each(|block| block.verify(part(block.range())))
    }

    /// Describes an object that no manifest lists. Also returns the leader epochs of its batches.
    ///
    /// # Errors
    /// The object is damaged.
    pub fn of_bytes(
        address: Address,
        bytes: &Bytes,
        written_at: Timestamp,
    ) -> Result<(ObjectEntry, EpochStarts), FormatError> {
        let damaged = FormatError::Checksum { kind: "object" };
        let mut builder = ObjectBuilder::new(usize::MAX, BLOCK_BYTES);
        consecutive(bytes.clone()).iter().for_each(|batch| builder.push(batch));
        let built = builder.finish(Vec::new(), ProducerState::default()).ok_or(damaged)?;
        let mut entry = built.entry(address, written_at);
        let starts = (entry.bytes as usize..bytes.len()).filter(|&at| bytes[at..].starts_with(&FOOTER.magic));
        let footer = starts
            .take(FALSE_STARTS_MAX)
            .find(|&at| FOOTER.open::<messages::Footer>(&bytes[at..]).is_ok());
        entry.footer_position = footer.ok_or(damaged)? as u64;
        entry.size = bytes.len() as u64;
        entry.verify(bytes)?;
        Ok((entry, built.epochs))
    }
}

impl BuiltObject {
    /// The parts of an object that fits an existing entry, so that every list with that entry becomes valid again.
    /// `None` if the log no longer has the same batches.
    pub fn fitted_to(&self, entry: &ObjectEntry) -> Option<Vec<Bytes>> {
        let own = self.entry(entry.address.clone(), entry.written_at);
        let room = (entry.footer_position - entry.bytes) as usize;
        let footer = self.bytes.slice(own.footer_position as usize..);
        let fitted = ObjectEntry {
            footer_position: entry.footer_position,
            size: entry.footer_position + footer.len() as u64,
            ..own
        };
        let padded = |state: &ProducerState| {
            let spare = room.checked_sub(state.encode(None).len())?;
            let paddings = (spare.saturating_sub(PADDING_OVERHEAD_MAX)..spare)
                .map(Some)
                .chain([None]);
            paddings
                .map(|padding| state.encode(padding))
                .find(|bytes| bytes.len() == room)
        };
        // Without open transactions, a leader that restarts here only forgets the producers' sequences.
        let without_producers = || padded(&ProducerState::default()).filter(|_| self.producers.open.is_empty());
        let producers = padded(&self.producers).or_else(without_producers)?;
        (fitted == *entry).then(|| vec![self.bytes.slice(..entry.bytes as usize), producers, footer])
    }
}

/// The intact batches in whatever is left of an object.
///
/// A batch's checksum does not cover its offset. After damage, a run of batches therefore counts only if a second
/// batch or the end of the object confirms its offsets.
pub fn salvage(entry: &ObjectEntry, bytes: &Bytes) -> Vec<Batch> {
    let bytes = bytes.slice(..bytes.len().min(entry.bytes as usize));
    let mut intact: Vec<Batch> = Vec::new();
    let mut position = 0;
    let mut false_starts = 0;
    while position + HEADER_SIZE <= bytes.len() && false_starts < FALSE_STARTS_MAX {
        let next = intact.last().map_or(entry.base, Batch::next_offset);
        let base = bytes[position..]
            .first_chunk()
            .map_or(Offset::NONE, |field| Offset(i64::from_be_bytes(*field)));
        let is_possible = if position == 0 {
            base == next
        } else {
            next < base && base < entry.end
        };
        if is_possible && bytes[position + MAGIC_AT] == 2 {
            let run = consecutive(bytes.slice(position..));
            let after = position + run.iter().map(Batch::size).sum::<usize>();
            let is_confirmed = |last: &Batch| {
                let ends_object = last.next_offset() == entry.end && after as u64 == entry.bytes;
                ends_object || (last.next_offset() < entry.end && (position == 0 || run.len() > 1))
            };
            if run.last().is_some_and(is_confirmed) {
                intact.extend(run);
                position = after;
                continue;
            }
            false_starts += 1;
        }
        position += 1;
    }
    intact
}

/// The intact batches at the beginning, up to the first gap in their offsets.
fn consecutive(bytes: Bytes) -> Vec<Batch> {
    let mut batches = split_fetched(bytes).unwrap_or_default();
    if let Some(last) = batches
        .windows(2)
        .position(|pair| pair[0].next_offset() != pair[1].base_offset())
    {
        batches.truncate(last + 1);
    }
    batches
}

#[cfg(test)]
mod tests {
    use klamm_record::{BatchBuilder, BatchOptions};
    use klamm_types::LeaderEpoch;

    use super::*;

    fn batches() -> Vec<Batch> {
        let batch = |base| {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.append(Timestamp(1), None, Some(&[base as u8]), &[]).unwrap();
            batch.build().unwrap().assigned(Offset(base), LeaderEpoch(3))
        };
        (10..16).map(batch).collect()
    }

    fn object(batches: &[Batch], snapshot_bytes: usize) -> (BuiltObject, ObjectEntry) {
        let mut builder = ObjectBuilder::new(1 << 20, 200);
        batches.iter().for_each(|batch| builder.push(batch));
        let producers = ProducerState {
            snapshot: vec![7; snapshot_bytes].into(),
            open: Vec::new(),
        };
        let built = builder.finish(Vec::new(), producers).unwrap();
        let entry = built.entry(Address::own("a"), Timestamp(0));
        (built, entry)
    }

    #[test]
    fn any_flipped_bit_is_found_and_costs_at_most_its_own_batch() {
        let (built, entry) = object(&batches(), 0);
        let identity = |batch: &Batch| (batch.base_offset(), batch.header().crc);
        let all = Vec::from_iter(batches().iter().map(identity));
        for bit in 0..built.bytes.len() * 8 {
            let mut bytes = built.bytes.to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(entry.verify(&bytes).is_err(), "bit {bit}");
            let salvaged = Vec::from_iter(salvage(&entry, &bytes.into()).iter().map(identity));
            let mut others = all.clone();
            others.retain(|(base, _)| base.0 - 10 != (bit / 8 / batches()[0].size()) as i64);
            assert!(salvaged == all || salvaged == others, "bit {bit}: {salvaged:?}");
        }
    }

    #[test]
    fn an_object_describes_itself_and_is_written_again_at_the_same_size() {
        let (built, entry) = object(&batches(), 40);
        assert_eq!(
            ObjectEntry::of_bytes(entry.address.clone(), &built.bytes, Timestamp(0)),
            Ok((entry.clone(), built.epochs))
        );
        for snapshot_bytes in 0..80 {
            let parts = object(&batches(), snapshot_bytes).0.fitted_to(&entry).unwrap();
            assert_eq!(entry.verify(&parts.concat()), Ok(()));
        }
        assert_eq!(object(&batches()[1..], 40).0.fitted_to(&entry), None);
    }
}
