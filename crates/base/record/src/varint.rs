//! Zigzag-encoded variable-length integers, as used in records (the wire protocol uses unsigned ones), and the sources
//! that they are read from.

use std::ops::Range;

use crate::error::RecordError;

/// Bytes that are read from front to back, never past their end.
pub(crate) trait Source {
    /// Returns the next bytes without consuming them: at least `count`, or all that are left if there are fewer.
    fn ahead(&mut self, count: usize) -> &[u8];

    /// Skips `count` bytes.
    fn skip(&mut self, count: usize) -> Result<(), RecordError>;

    /// The position of the next byte.
    fn position(&self) -> usize;

    /// An upper bound for the remaining bytes. The decompressed size is unknown until decompression ends.
    fn remaining_max(&self) -> usize;

    #[inline]
    fn byte(&mut self) -> Result<u8, RecordError> {
        let byte = *self.ahead(1).first().ok_or(RecordError::Truncated)?;
        self.skip(1)?;
        Ok(byte)
    }

    /// Skips `count` bytes and returns their range.
    #[inline]
    fn take(&mut self, count: usize) -> Result<Range<usize>, RecordError> {
        let start = self.position();
        self.skip(count)?;
        Ok(start..start + count)
    }

    #[inline]
    fn varint(&mut self) -> Result<i32, RecordError> {
        let raw = self.unsigned_varint::<5, 0x0f>()? as u32;
        Ok(((raw >> 1) as i32) ^ -((raw & 1) as i32))
    }

    #[inline]
    fn varlong(&mut self) -> Result<i64, RecordError> {
        let raw = self.unsigned_varint::<10, 1>()?;
        Ok(((raw >> 1) as i64) ^ -((raw & 1) as i64))
    }

    /// A number of at most `LENGTH_MAX` bytes, the last of which is at most `LAST_MAX`, so that the number fits its type.
    #[inline]
    fn unsigned_varint<const LENGTH_MAX: usize, const LAST_MAX: u8>(&mut self) -> Result<u64, RecordError> {
        let mut raw = 0u64;
        for (position, byte) in self.ahead(LENGTH_MAX).iter().take(LENGTH_MAX).enumerate() {
            if position == LENGTH_MAX - 1 && *byte > LAST_MAX {
                return Err(RecordError::BadVarint);
            }
            raw |= u64::from(byte & 0x7f) << (7 * position);
            if byte & 0x80 == 0 {
                self.skip(position + 1)?;
                return Ok(raw);
            }
        }
        Err(RecordError::Truncated)
    }
}

/// A slice as a [`Source`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor<'a> {
    pub bytes: &'a [u8],
    pub at: usize,
}

impl<'a> Cursor<'a> {
    pub fn new(bytes: &'a [u8], at: usize) -> Cursor<'a> {
        Cursor { bytes, at }
    }
}

impl Source for Cursor<'_> {
    #[inline]
    fn ahead(&mut self, _count: usize) -> &[u8] {
        self.bytes.get(self.at..).unwrap_or_default()
    }

    #[inline]
    fn skip(&mut self, count: usize) -> Result<(), RecordError> {
        if count > self.remaining_max() {
            return Err(RecordError::Truncated);
        }
        self.at += count;
        Ok(())
    }

    fn position(&self) -> usize {
        self.at
    }

    fn remaining_max(&self) -> usize {
        self.bytes.len().saturating_sub(self.at)
    }
}

/// The next `left` bytes of another source.
#[derive(Debug)]
pub(crate) struct Part<'s, S> {
    source: &'s mut S,
    left: usize,
}

impl<'s, S: Source> Part<'s, S> {
    /// # Errors
    /// The source has fewer bytes. If the source does not know that yet, a later read fails instead.
    pub fn new(source: &'s mut S, size: usize) -> Result<Part<'s, S>, RecordError> {
        if size > source.remaining_max() {
            return Err(RecordError::Truncated);
        }
        Ok(Part { source, left: size })
    }
}

impl<S: Source> Source for Part<'_, S> {
    #[inline]
    fn ahead(&mut self, count: usize) -> &[u8] {
        let left = self.left;
        let bytes = self.source.ahead(count.min(left));
        &bytes[..bytes.len().min(left)]
    }

    #[inline]
    fn skip(&mut self, count: usize) -> Result<(), RecordError> {
        self.left = self.left.checked_sub(count).ok_or(RecordError::Truncated)?;
        self.source.skip(count)
    }

    fn position(&self) -> usize {
        self.source.position()
    }

    fn remaining_max(&self) -> usize {
        self.left
    }
}

fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// Appends `value`. A 32-bit value takes at most five bytes and can be read with [`Cursor::varint`].
pub(crate) fn write_varlong(out: &mut Vec<u8>, value: i64) {
    let mut rest = zigzag(value);
    while rest >= 0x80 {
        out.push((rest as u8 & 0x7f) | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// The number of bytes that [`write_varlong`] appends.
pub(crate) fn varlong_size(value: i64) -> usize {
    let bits = 64 - (zigzag(value) | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes_of(value: i64) -> Vec<u8> {
        let mut out = Vec::new();
        write_varlong(&mut out, value);
        assert_eq!(out.len(), varlong_size(value), "{value}");
        out
    }

    #[test]
    fn published_vectors() {
        let vectors: [(i64, &[u8]); 10] = [
            (0, &[0x00]),
            (-1, &[0x01]),
            (1, &[0x02]),
            (-2, &[0x03]),
            (63, &[0x7e]),
            (-64, &[0x7f]),
            (64, &[0x80, 0x01]),
            (300, &[0xd8, 0x04]),
            (2147483647, &[0xfe, 0xff, 0xff, 0xff, 0x0f]),
            (-2147483648, &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        ];
        for (value, expected) in vectors {
            assert_eq!(bytes_of(value), expected, "{value}");
            assert_eq!(Cursor::new(expected, 0).varint(), Ok(value as i32));
            assert_eq!(Cursor::new(expected, 0).varlong(), Ok(value));
        }
    }

    #[test]
    fn extremes_and_refusals() {
        for value in [i64::MIN, i64::MAX, i64::from(i32::MIN) - 1, i64::from(i32::MAX) + 1] {
            assert_eq!(Cursor::new(&bytes_of(value), 0).varlong(), Ok(value));
        }
        assert_eq!(Cursor::new(&[0x80, 0x80], 0).varint(), Err(RecordError::Truncated));
        assert_eq!(
            Cursor::new(&[0xff, 0xff, 0xff, 0xff, 0x1f], 0).varint(),
            Err(RecordError::BadVarint)
        );
        assert_eq!(Cursor::new(&[0xff; 11], 0).varlong(), Err(RecordError::BadVarint));
        assert_eq!(Cursor::new(&[], 9).take(1), Err(RecordError::Truncated));
    }
}
