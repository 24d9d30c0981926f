//! Tells the records that only Klamm has from the records that tools written for Kafka expect.

use bytes::Bytes;
use klamm_metadata::image::is_deleted_name;
use klamm_wire::{GroupMetadataKey, OffsetCommitKey, RecordKey, decode_record_key, encode_record_key, record_type};

const FIRST_PRIVATE_TYPE: i16 = 10_000;
const PLACEHOLDER_GROUP: &str = "__klamm_placeholder";

/// Whether a record has one of Klamm's own types, or is the offset of a deleted topic.
pub fn is_private_key(key: &Bytes) -> bool {
    match record_type(key) {
        Ok(OffsetCommitKey::TYPE) => {
            decode_record_key(key).is_ok_and(|key: OffsetCommitKey<'_>| is_deleted_name(key.topic))
        }
        Ok(kind) => kind >= FIRST_PRIVATE_TYPE,
        Err(_) => false,
    }
}

/// The key of the tombstone that stands in for a private record. Every tool can parse this key, and no group uses it.
pub fn placeholder_key() -> Bytes {
    let key = GroupMetadataKey {
        group: PLACEHOLDER_GROUP,
    };
    encode_record_key(&key).expect("the group id is short")
}
