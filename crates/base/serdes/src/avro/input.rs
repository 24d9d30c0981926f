//! Reads the primitives of Avro's binary encoding.

use super::{Enum, TypeId, Union};
use crate::trouble::Trouble;
use crate::varint;

pub struct Input<'a> {
    /// The unread bytes.
    pub payload: &'a [u8],
}

impl<'a> Input<'a> {
    pub fn finish(&self) -> Result<(), Trouble> {
        match self.payload.len() {
            0 => Ok(()),
            left => Err(Trouble::new(format!(
                "the payload is longer than its value (extra bytes: {left}), so it was written with another schema"
            ))),
        }
    }

    pub fn boolean(&mut self) -> Result<bool, Trouble> {
        match self.take(1)? {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(Trouble::new("a boolean is neither 0 nor 1")),
        }
    }

    pub fn int(&mut self) -> Result<i64, Trouble> {
        let number = self.long()?;
        i32::try_from(number)
            .map(i64::from)
            .map_err(|_| Trouble::new(format!("{number} is too large for an int")))
    }

    pub fn branch(&mut self, union: &Union) -> Result<TypeId, Trouble> {
        let index = self.long()?;
        let branch = usize::try_from(index).ok().and_then(|index| union.branches.get(index));
        branch
            .copied()
            .ok_or_else(|| Trouble::new(format!("the union has no branch number {index}")))
    }

    pub fn symbol<'s>(&mut self, of: &'s Enum) -> Result<&'s String, Trouble> {
        let index = self.long()?;
        let symbol = usize::try_from(index)
            .ok()
            .and_then(|index| of.symbols.get_index(index));
        symbol.ok_or_else(|| Trouble::new(format!("the enum has no symbol number {index}")))
    }

    pub fn long(&mut self) -> Result<i64, Trouble> {
        let left = self.payload.len();
        varint::read(&mut self.payload).map_err(|_| {
            if left < varint::BYTES_MAX {
                too_short(1, 0)
            } else {
                Trouble::new("a number has more than 10 bytes")
            }
        })
    }

    pub fn bytes(&mut self) -> Result<&'a [u8], Trouble> {
        let length = self.long()?;
        let length = usize::try_from(length).map_err(|_| Trouble::new(format!("the length {length} is impossible")))?;
        self.take(length)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Trouble> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    pub fn take(&mut self, length: usize) -> Result<&'a [u8], Trouble> {
        let parts = self.payload.split_at_checked(length);
        let (taken, rest) = parts.ok_or_else(|| too_short(length, self.payload.len()))?;
        self.payload = rest;
        Ok(taken)
    }
}

fn too_short(length: usize, left: usize) -> Trouble {
    Trouble::new(format!(
        "the payload is truncated (bytes needed: {length}, remaining: {left})"
    ))
}
