//! Which message of a schema a payload holds. Confluent's serialisers write the message's place in the file before its
//! bytes: how many indexes follow, then the index of the outermost message, that of the next one in it, and so on. A single
//! 0 stands for the first message of the file.

use std::collections::HashSet;

use prost_reflect::{FileDescriptor, MessageDescriptor};
use prost_types::DescriptorProto;

use super::check::is_map_entry;
use super::link::Linked;
use super::names::join;
use super::wire;
use crate::{PayloadError, varint};

/// Messages can't lie deeper in each other than this, see [`super::check`].
const DEPTH_MAX: i64 = 64;

/// The indexes, and the bytes of the message.
pub fn read(payload: &[u8]) -> Result<(Vec<usize>, &[u8]), PayloadError> {
    let mut rest = payload;
    let count = wire::signed(&mut rest)?;
    if count == 0 {
        return Ok((vec![0], rest));
    }
    if !(1..=DEPTH_MAX).contains(&count) {
        return Err(PayloadError::new(
            "the payload does not begin with the indexes of its message",
        ));
    }
    let mut indexes = Vec::new();
    for _ in 0..count {
        let index = wire::signed(&mut rest)?;
        indexes.push(usize::try_from(index).map_err(|_| PayloadError::new("the index of the message is negative"))?);
    }
    Ok((indexes, rest))
}

pub fn write(indexes: &[usize]) -> Vec<u8> {
    if indexes == [0] {
        return vec![0];
    }
    let mut bytes = Vec::new();
    for number in std::iter::once(indexes.len()).chain(indexes.iter().copied()) {
        varint::write(number as i64, &mut bytes);
    }
    bytes
}

/// The messages that the indexes can select.
///
/// A map has an entry message, which generated code counts. Confluent's Java code counts only the messages that a
/// schema's text spells out. So the indexes after a `map<…>` can have two meanings, and the first is that of generated code.
pub fn candidates(linked: &Linked, indexes: &[usize]) -> Vec<MessageDescriptor> {
    let file = linked.message_file();
    let mut found = Vec::from_iter(find(&file, indexes, |_| true).filter(|message| !message.is_map_entry()));
    if indexes.len() > 1 {
        let is_in_text = |message: &MessageDescriptor| {
            !message.is_map_entry() || linked.spelled_entries.contains(message.full_name())
        };
        found.extend(find(&file, indexes, is_in_text).filter(|message| !message.is_map_entry()));
        found.dedup();
    }
    found
}

fn find(
    file: &FileDescriptor,
    indexes: &[usize],
    counts: impl Fn(&MessageDescriptor) -> bool,
) -> Option<MessageDescriptor> {
    let proto = file.file_descriptor_proto();
    let (first, others) = indexes.split_first()?;
    let name = join(proto.package(), proto.message_type.get(*first)?.name());
    let mut message = file.parent_pool().get_message_by_name(&name)?;
    for &index in others {
        let nested = message.child_messages().filter(&counts).nth(index)?;
        message = nested;
    }
    Some(message)
}

/// Collects the full names of the map entries that `select` accepts, and that shift the index of a nested message.
pub fn shifting_entries(
    scope: &str,
    messages: &[DescriptorProto],
    select: &dyn Fn(&DescriptorProto) -> bool,
    found: &mut HashSet<String>,
) {
    let last_plain = messages.iter().rposition(|message| !is_map_entry(message));
    for message in &messages[..last_plain.map_or(0, |index| index + 1)] {
        let name = join(scope, message.name());
        shifting_entries(&name, &message.nested_type, select, found);
        if is_map_entry(message) && select(message) {
            found.insert(name);
        }
    }
}

/// The indexes of a message, which must be in `file`.
pub fn of(file: &FileDescriptor, message: &MessageDescriptor) -> Option<Vec<usize>> {
    if message.parent_file() != *file {
        return None;
    }
    // The path alternates between the number of a list in the descriptor and an index in it.
    let indexes = message.path().iter().skip(1).step_by(2);
    indexes.map(|index| usize::try_from(*index).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_are_read_and_written() {
        for (indexes, bytes) in [
            (vec![0], &b"\0"[..]),
            (vec![1], b"\x02\x02"),
            (vec![1, 0], b"\x04\x02\0"),
            (vec![100, 2, 3], b"\x06\xc8\x01\x04\x06"),
        ] {
            assert_eq!(write(&indexes), bytes);
            assert_eq!(read(&[bytes, b"rest"].concat()).unwrap(), (indexes, &b"rest"[..]));
        }
        // The long form of the first message.
        assert_eq!(read(b"\x02\0").unwrap(), (vec![0], &b""[..]));
    }

    #[test]
    fn other_payloads_are_refused() {
        for bytes in [
            &b""[..],
            b"\x01",
            b"\x02",
            b"\x02\x01",
            b"\xff\xff\xff\xff\x0f",
            b"\xc8\x01",
            b"{}",
        ] {
            assert!(read(bytes).is_err(), "{bytes:x?}");
        }
    }
}
