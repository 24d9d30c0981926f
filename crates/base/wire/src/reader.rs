//! Reads values from a frame. Each length is checked against the remaining bytes before memory is allocated.
//!
//! Supports Kafka's primitive types in both encodings (`flexible` selects one), but no messages.

use bytes::Bytes;
use klamm_types::Uuid;

use crate::error::DecodeError;

/// The largest total number of array elements in a message, not counting arrays of numbers, and the largest number of
/// elements in a single array of numbers.
pub const ELEMENTS_MAX: usize = 1_000_000;
/// For how many elements memory is reserved before the first one is read.
const CAPACITY_MAX: usize = 1_000;
/// The length of the longest string in the protocol.
pub(crate) const STRING_MAX: usize = i16::MAX as usize;

type Result<T> = std::result::Result<T, DecodeError>;

/// A position in a frame. Strings borrow from the frame, and byte fields share its memory.
///
/// A `Bytes` from a frame keeps the whole frame in memory, so copy small ones that are kept for long.
#[derive(Debug)]
pub struct Reader<'a> {
    frame: &'a Bytes,
    position: usize,
    /// Where reading stops: the end of the frame, or of the current tagged field.
    end: usize,
    /// How many more array elements this message may have.
    elements_left: usize,
    elements_read: usize,
}

impl<'a> Reader<'a> {
    pub fn new(frame: &'a Bytes) -> Reader<'a> {
        Reader {
            frame,
            position: 0,
            end: frame.len(),
            elements_left: ELEMENTS_MAX,
            elements_read: 0,
        }
    }

    /// The number of unread bytes. Kafka allows surplus bytes after a message.
    pub fn remaining(&self) -> usize {
        self.end - self.position
    }

    /// The total number of elements in the arrays read so far, including arrays of numbers.
    pub fn elements_read(&self) -> usize {
        self.elements_read
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        let left = self.remaining();
        if length > left {
            return Err(DecodeError::Truncated { needed: length, left });
        }
        let taken = &self.frame[self.position..self.position + length];
        self.position += length;
        Ok(taken)
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut value = [0; N];
        value.copy_from_slice(self.take(N)?);
        Ok(value)
    }

    /// Any byte other than 0 is true.
    pub fn bool(&mut self) -> Result<bool> {
        Ok(self.fixed::<1>()? != [0])
    }

    pub fn i8(&mut self) -> Result<i8> {
        Ok(i8::from_be_bytes(self.fixed()?))
    }

    pub fn i16(&mut self) -> Result<i16> {
        Ok(i16::from_be_bytes(self.fixed()?))
    }

    pub fn u16(&mut self) -> Result<u16> {
        Ok(u16::from_be_bytes(self.fixed()?))
    }

    pub fn i32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.fixed()?))
    }

    pub fn i64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.fixed()?))
    }

    pub fn uuid(&mut self) -> Result<Uuid> {
        Ok(Uuid(self.fixed()?))
    }

    /// Reads an unsigned variable-length number of at most 32 bits, with 7 bits per byte, lowest first.
    pub fn uvarint(&mut self) -> Result<u32> {
        let mut value = 0u32;
        for index in 0..5 {
            let [byte] = self.fixed::<1>()?;
            if index == 4 && byte > 0x0f {
                break;
            }
            value |= u32::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::BadVarint)
    }

    /// Reads a length in the flexible encoding: the length plus one, or 0 for null.
    fn compact_length(&mut self) -> Result<Option<usize>> {
        Ok(self.uvarint()?.checked_sub(1).map(|length| length as usize))
    }

    /// Converts a length in the fixed encoding: -1 is null, and other negative numbers are invalid.
    fn fixed_length(length: i64) -> Result<Option<usize>> {
        match length {
            -1 => Ok(None),
            length => usize::try_from(length)
                .map(Some)
                .map_err(|_| DecodeError::BadLength(length)),
        }
    }

    /// Reads a length that takes four bytes in the fixed encoding.
    fn length(&mut self, flexible: bool) -> Result<Option<usize>> {
        if flexible {
            self.compact_length()
        } else {
            Self::fixed_length(self.i32()?.into())
        }
    }

    pub fn nullable_string(&mut self, flexible: bool) -> Result<Option<&'a str>> {
        let length = if flexible {
            self.compact_length()?
        } else {
            Self::fixed_length(self.i16()?.into())?
        };
        let Some(length) = length else {
            return Ok(None);
        };
        if length > STRING_MAX {
            return Err(DecodeError::BadLength(length as i64));
        }
        let text = std::str::from_utf8(self.take(length)?).map_err(|_| DecodeError::NotUtf8)?;
        Ok(Some(text))
    }

    pub fn string(&mut self, flexible: bool) -> Result<&'a str> {
        self.nullable_string(flexible)?.ok_or(DecodeError::UnexpectedNull)
    }

    pub fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>> {
        let Some(length) = self.length(flexible)? else {
            return Ok(None);
        };
        let start = self.position;
        self.take(length)?;
        Ok(Some(self.frame.slice(start..start + length)))
    }

    pub fn bytes(&mut self, flexible: bool) -> Result<Bytes> {
        self.nullable_bytes(flexible)?.ok_or(DecodeError::UnexpectedNull)
    }

    /// Reads the number of elements in an array whose elements take at least `size` bytes each.
    fn array_length(&mut self, flexible: bool, size: usize) -> Result<Option<usize>> {
        let Some(count) = self.length(flexible)? else {
            return Ok(None);
        };
        if count > ELEMENTS_MAX {
            return Err(DecodeError::TooManyElements(count));
        }
        let (needed, left) = (count * size, self.remaining());
        if needed > left {
            return Err(DecodeError::Truncated { needed, left });
        }
        self.elements_read += count;
        Ok(Some(count))
    }

    /// Reads an array of structs. `read` decodes each of them.
    pub fn nullable_array<T>(
        &mut self,
        flexible: bool,
        version: i16,
        read: impl Fn(&mut Reader<'a>, i16) -> Result<T>,
    ) -> Result<Option<Vec<T>>> {
        let Some(count) = self.array_length(flexible, 1)? else {
            return Ok(None);
        };
        // A struct can take a hundred times more memory than its encoding, so the total over nested arrays is limited
        // too.
        self.elements_left = self
            .elements_left
            .checked_sub(count)
            .ok_or(DecodeError::TooManyElements(count))?;
        let mut items = Vec::with_capacity(count.min(CAPACITY_MAX));
        for _ in 0..count {
            items.push(read(self, version)?);
        }
        Ok(Some(items))
    }

    pub fn array<T>(
        &mut self,
        flexible: bool,
        version: i16,
        read: impl Fn(&mut Reader<'a>, i16) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.nullable_array(flexible, version, read)?
            .ok_or(DecodeError::UnexpectedNull)
    }

    pub fn nullable_string_array(&mut self, flexible: bool) -> Result<Option<Vec<&'a str>>> {
        self.nullable_array(flexible, 0, |reader, _| reader.string(flexible))
    }

    pub fn string_array(&mut self, flexible: bool) -> Result<Vec<&'a str>> {
        self.nullable_string_array(flexible)?.ok_or(DecodeError::UnexpectedNull)
    }

    /// Numbers take no more memory than their encoding, so only the size of the single array is limited, not the total.
    pub fn nullable_i32_array(&mut self, flexible: bool) -> Result<Option<Vec<i32>>> {
        let Some(count) = self.array_length(flexible, 4)? else {
            return Ok(None);
        };
        let bytes = self.take(count * 4)?;
        let numbers = bytes.as_chunks().0.iter().copied().map(i32::from_be_bytes);
        Ok(Some(numbers.collect()))
    }

    pub fn i32_array(&mut self, flexible: bool) -> Result<Vec<i32>> {
        self.nullable_i32_array(flexible)?.ok_or(DecodeError::UnexpectedNull)
    }

    pub fn i8_array(&mut self, flexible: bool) -> Result<Vec<i8>> {
        let count = self.array_length(flexible, 1)?.ok_or(DecodeError::UnexpectedNull)?;
        let bytes = self.take(count)?;
        Ok(bytes.iter().map(|byte| byte.cast_signed()).collect())
    }

    pub fn i16_array(&mut self, flexible: bool) -> Result<Vec<i16>> {
        let count = self.array_length(flexible, 2)?.ok_or(DecodeError::UnexpectedNull)?;
        (0..count).map(|_| self.i16()).collect()
    }

    pub fn i64_array(&mut self, flexible: bool) -> Result<Vec<i64>> {
        let count = self.array_length(flexible, 8)?.ok_or(DecodeError::UnexpectedNull)?;
        (0..count).map(|_| self.i64()).collect()
    }

    /// Whether a nullable struct follows. The marker is 0 or 1 inside a tagged field, and -1 or 1 elsewhere.
    pub fn struct_follows(&mut self, place: StructPlace) -> Result<bool> {
        match place {
            StructPlace::Tagged => Ok(self.uvarint()? > 0),
            StructPlace::Plain => Ok(self.i8()? >= 0),
        }
    }

    /// Starts a section of tagged fields and returns their number.
    pub fn tag_count(&mut self) -> Result<u32> {
        let count = self.uvarint()?;
        // A tagged field takes at least two bytes: its tag and its size.
        let (needed, left) = (count as usize * 2, self.remaining());
        if needed > left {
            return Err(DecodeError::Truncated { needed, left });
        }
        Ok(count)
    }

    /// Starts a tagged field. Until `end_tag` or `skip_tag` is called, nothing beyond the field can be read.
    pub fn begin_tag(&mut self) -> Result<TaggedField> {
        let tag = self.uvarint()?;
        let size = self.uvarint()? as usize;
        let left = self.remaining();
        if size > left {
            return Err(DecodeError::Truncated { needed: size, left });
        }
        let field = TaggedField {
            tag,
            size,
            end_outside: self.end,
        };
        self.end = self.position + size;
        Ok(field)
    }

    /// Ends a tagged field. It must have been read completely.
    pub fn end_tag(&mut self, field: TaggedField) -> Result<()> {
        if self.position != self.end {
            return Err(DecodeError::TaggedFieldSize {
                tag: field.tag,
                size: field.size,
            });
        }
        self.end = field.end_outside;
        Ok(())
    }

    /// Skips the rest of an unknown tagged field.
    pub fn skip_tag(&mut self, field: TaggedField) {
        self.position = self.end;
        self.end = field.end_outside;
    }

    /// Skips all fields of a tagged section.
    pub fn skip_tags(&mut self) -> Result<()> {
        for _ in 0..self.tag_count()? {
            let field = self.begin_tag()?;
            self.skip_tag(field);
        }
        Ok(())
    }
}

/// Where a nullable struct is located. The marker before it depends on this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StructPlace {
    Plain,
    Tagged,
}

/// A tagged field that is being read.
#[derive(Debug)]
#[must_use]
pub struct TaggedField {
    pub tag: u32,
    size: usize,
    end_outside: usize,
}
