//! Which message of a schema a payload holds. Confluent's serialisers write the message's place in the file before its
//! bytes: how many indexes follow, then the index of the outermost message, that of the next one in it, and so on. A single
//! 0 stands for the first message of the file.

use prost_reflect::{FileDescriptor, MessageDescriptor};
use prost_types::DescriptorProto;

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

pub fn find(file: &FileDescriptor, indexes: &[usize]) -> Option<MessageDescriptor> {
    let proto = file.file_descriptor_proto();
    let (first, others) = indexes.split_first()?;
    let mut message = proto.message_type.get(*first)?;
    let mut name = join(proto.package(), message.name());
    for index in others {
        message = nested(message, *index)?;
        name = join(&name, message.name());
    }
    file.parent_pool().get_message_by_name(&name)
}

/// Generated code has a hidden message for each map and counts it, too. Java counts without them when it has read the
/// schema as text.
fn nested(parent: &DescriptorProto, index: usize) -> Option<&DescriptorProto> {
    let visible = |message: &&DescriptorProto| !message.options.as_ref().is_some_and(|options| options.map_entry());
    let counted = parent.nested_type.get(index).filter(visible);
    counted.or_else(|| parent.nested_type.iter().filter(visible).nth(index))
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
