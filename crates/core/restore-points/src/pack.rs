//! Gathers one broker's small objects of one round, so that requests grow with the brokers and not with the partitions.

use std::sync::Arc;

use bytes::Bytes;
use klamm_tiering::Encoded;
use klamm_types::Uuid;

use crate::keys;

const PACK_BYTES_MAX: usize = 8 << 20;
/// A larger object is worth a request of its own.
const MEMBERS_MIN: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    Data,
    Indexes,
}

/// A member gets its key at once, but MUST NOT be relied on before [`Packer::finish`] and the PUTs of all packs.
#[derive(Debug)]
pub struct Packer {
    /// The beginning of each pack's key.
    stem: String,
    bytes_max: usize,
    last_id: u64,
    data: Option<Open>,
    indexes: Option<Open>,
}

#[derive(Debug)]
struct Open {
    key: String,
    bytes: Vec<u8>,
}

/// Whether a data object belongs in a pack, where a full object has `object_bytes`.
pub fn is_small(bytes: usize, object_bytes: usize) -> bool {
    bytes <= object_bytes.min(PACK_BYTES_MAX) / MEMBERS_MIN
}

impl Packer {
    pub fn new(generation: Uuid, round: u64, object_bytes: usize, random: u64) -> Packer {
        Packer {
            stem: format!("{}{round:020}", keys::packs_folder(generation)),
            bytes_max: object_bytes.min(PACK_BYTES_MAX),
            last_id: random,
            data: None,
            indexes: None,
        }
    }

    /// Returns the member's key, and the objects to store if the pack is full.
    pub fn add(&mut self, content: Content, bytes: &[u8]) -> (Arc<str>, Vec<Encoded>) {
        let (slot, extension) = match content {
            Content::Data => (&mut self.data, "pack"),
            Content::Indexes => (&mut self.indexes, "indexes"),
        };
        let open = slot.get_or_insert_with(|| {
            self.last_id = self.last_id.wrapping_add(1);
            Open {
                key: format!("{}-{:016x}.{extension}", self.stem, self.last_id),
                bytes: Vec::new(),
            }
        });
        let key = format!("{}/{}-{}", open.key, open.bytes.len(), bytes.len());
        open.bytes.extend_from_slice(bytes);
        let is_full = open.bytes.len() >= self.bytes_max;
        (key.into(), if is_full { self.close(content) } else { Vec::new() })
    }

    /// The remaining objects to store.
    pub fn finish(&mut self) -> Vec<Encoded> {
        [self.close(Content::Data), self.close(Content::Indexes)].concat()
    }

    fn close(&mut self, content: Content) -> Vec<Encoded> {
        match content {
            Content::Data => Vec::from_iter(self.data.take().map(|open| (open.key.into(), open.bytes.into()))),
            Content::Indexes => self
                .indexes
                .take()
                .map_or_else(Vec::new, |open| with_spare(&open.key, open.bytes.into())),
        }
    }
}

pub(crate) fn with_spare(key: &str, bytes: Bytes) -> Vec<Encoded> {
    vec![(key.into(), bytes.clone()), (keys::spare(key).into(), bytes)]
}
