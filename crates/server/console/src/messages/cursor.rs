//! The position in a topic where the next page goes on: an offset for each partition, as text for an address. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::merge::Order;

/// More partitions fit into no address.
const PARTITIONS_MAX: usize = 10_000;

/// Where to go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub order: Order,
    pub positions: BTreeMap<i32, PagePosition>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PagePosition {
    /// With [`Order::Newest`] the page goes on below this offset, otherwise at it.
    pub next: i64,
    /// Where the newer records begin that came after the first page. With [`Order::Oldest`] the same as `next`.
    pub end: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The cursor is not valid")]
pub struct CursorError;

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = vec![match self.order {
            Order::Newest => 0,
            Order::Oldest => 1,
        }];
        let mut before = 0;
        for (partition, position) in &self.positions {
            // Differences are short.
            write_number(&mut bytes, i64::from(partition - before));
            write_number(&mut bytes, position.next);
            if self.order == Order::Newest {
                write_number(&mut bytes, position.end - position.next);
            }
            before = *partition;
        }
        f.write_str(&URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for Cursor {
    type Err = CursorError;

    fn from_str(text: &str) -> Result<Cursor, CursorError> {
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| CursorError)?;
        let (order, mut rest) = match bytes.split_first() {
            Some((0, rest)) => (Order::Newest, rest),
            Some((1, rest)) => (Order::Oldest, rest),
            _ => return Err(CursorError),
        };
        let (mut positions, mut before) = (BTreeMap::new(), 0i32);
        while !rest.is_empty() {
            let step = i32::try_from(read_number(&mut rest)?).map_err(|_| CursorError)?;
            before = before.checked_add(step).ok_or(CursorError)?;
            let next = read_number(&mut rest)?;
            let newer = match order {
                Order::Newest => read_number(&mut rest)?,
                Order::Oldest => 0,
            };
            let end = next.checked_add(newer).ok_or(CursorError)?;
            if positions.insert(before, PagePosition { next, end }).is_some() || positions.len() > PARTITIONS_MAX {
                return Err(CursorError);
            }
        }
        Ok(Cursor { order, positions })
    }
}

/// Seven bits a byte, the lowest first; the highest bit says that more follow.
fn write_number(bytes: &mut Vec<u8>, number: i64) {
    let mut left = number.max(0);
    while left > 0x7f {
        bytes.push((left & 0x7f) as u8 | 0x80);
        left >>= 7;
    }
    bytes.push(left as u8);
}

fn read_number(bytes: &mut &[u8]) -> Result<i64, CursorError> {
    let mut number = 0i64;
    // Nine times seven bits are what a number from 0 on has.
    for position in 0..9 {
        let (&byte, rest) = bytes.split_first().ok_or(CursorError)?;
        *bytes = rest;
        number |= i64::from(byte & 0x7f) << (7 * position);
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err(CursorError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_survive_an_address() {
        let positions = [(0, 5, 9), (7, 1_000_000, 1_000_000), (70_000, 0, i64::MAX)];
        let positions = positions.map(|(partition, next, end)| (partition, PagePosition { next, end }));
        let newest = Cursor {
            order: Order::Newest,
            positions: positions.into(),
        };
        let oldest = Cursor {
            order: Order::Oldest,
            positions: positions
                .map(|(partition, PagePosition { end, .. })| (partition, PagePosition { next: end, end }))
                .into(),
        };
        for cursor in [newest, oldest] {
            let text = cursor.to_string();
            assert!(text.len() < 50, "{text}");
            assert_eq!(text.parse(), Ok(cursor));
        }
    }

    #[test]
    fn what_is_no_cursor() {
        let number_too_long = URL_SAFE_NO_PAD.encode([&[1, 0][..], &[0xff; 12]].concat());
        let twice = URL_SAFE_NO_PAD.encode([1, 3, 5, 0, 5]);
        for text in ["", "?", "AAA", "Ag", &number_too_long, &twice] {
            assert_eq!(text.parse::<Cursor>(), Err(CursorError), "{text}");
        }
    }
}
