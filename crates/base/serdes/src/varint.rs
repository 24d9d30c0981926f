//! Signed numbers of variable length, which Avro and Protobuf write alike: a varint of the number in zigzag form, so that
//! small numbers of either sign are short.

use prost::DecodeError;
use prost::encoding::{decode_varint, encode_varint};

/// The length of the longest varint.
pub const BYTES_MAX: usize = 10;

/// Takes a number from the front of `rest`.
pub fn read(rest: &mut &[u8]) -> Result<i64, DecodeError> {
    decode_varint(rest).map(unzigzag)
}

pub fn write(number: i64, out: &mut Vec<u8>) {
    encode_varint(((number << 1) ^ (number >> 63)) as u64, out);
}

pub fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_numbers_of_both_signs_are_short() {
        assert_eq!([0, 1, 2, 3, u64::MAX].map(unzigzag), [0, -1, 1, -2, i64::MIN]);
    }
}
