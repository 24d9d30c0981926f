//! The metadata of a restore point: a snapshot of the image. It includes the users' password verifiers.
//!
//! Points share one object while [`is_unchanged`] holds. Brokers, leaders and tier pointers in it are therefore stale.

use bytes::Bytes;
use klamm_metadata::Image;
use klamm_metadata::mirror::Phase;
use klamm_tiering::FormatError;
use klamm_tiering::envelope::Kind;
use klamm_types::TopicId;

use super::messages;

pub const BYTES_MAX: u64 = 1 << 30;

const METADATA: Kind = Kind {
    name: "metadata backup",
    magic: *b"KLMD",
    bytes_max: BYTES_MAX as usize,
    fields_max: 100_000,
};

pub fn encode(image: &Image) -> Bytes {
    let parts = image.to_snapshot();
    METADATA.seal(&messages::Metadata { parts })
}

/// # Errors
/// The object is damaged, or has records that only a later version knows.
pub fn decode(bytes: &[u8]) -> Result<Image, FormatError> {
    let found: messages::Metadata = METADATA.open(bytes)?;
    Image::from_snapshot(&found.parts).map_err(|_| METADATA.invalid("this version of Klamm cannot apply the records"))
}

/// Whether a restore would read the same from both images.
pub fn is_unchanged(old: &Image, new: &Image) -> bool {
    let has_same_defaults = |node| old.node_defaults(node) == new.node_defaults(node);
    old.features() == new.features()
        && old.configs() == new.configs()
        && old.next_producer_id() == new.next_producer_id()
        && old.access() == new.access()
        && old.quotas() == new.quotas()
        && old.users().eq(new.users())
        && old.brokers().keys().eq(new.brokers().keys())
        && new.brokers().keys().copied().all(has_same_defaults)
        && shapes(old).eq(shapes(new))
}

/// Each topic's id, name, partition count, replication factor and phase as a mirror.
fn shapes(image: &Image) -> impl Iterator<Item = (TopicId, &str, usize, Option<usize>, Option<Phase>)> {
    image.topics().values().map(|topic| {
        let factor = topic.partitions.first().map(|state| state.replication_factor());
        let phase = image.mirror_phase(topic.id);
        (topic.id, &*topic.name, topic.partitions.len(), factor, phase)
    })
}
