//! The questions about mirrors that the metadata cannot answer. They need a Kafka client, which the broker does not
//! have, so `klamm-mirror` implements the trait and registers itself when it starts.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use klamm_metadata::mirror::{BucketOrigin, Link};
use klamm_tiering::keys;
use klamm_types::{Offset, Timestamp, TopicPartition, Uuid};

use super::RequestError;

/// The caller checks access, and drops a future when its request times out.
pub trait Mirrors: Send + Sync {
    /// Checks that the brokers can use the config file of a link that does not exist yet.
    fn check_config<'a>(&'a self, link: &'a Link, scope: MirrorScope) -> BoxFuture<'a, Result<(), RequestError>>;

    /// Connects to the source, and returns its cluster id.
    fn check_source<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, Result<String, RequestError>>;

    /// Completes a new link to a bucket with the source's generation, cluster id and restore point.
    fn find_in_bucket(&self, link: Link, choice: BucketChoice) -> BoxFuture<'_, Result<Link, RequestError>>;

    /// The other clusters' generations in the link's bucket. There is at least one.
    fn generations_in<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, Result<Vec<BucketOrigin>, RequestError>>;

    /// Checks that the cluster in a bucket has stopped writing.
    fn check_takeover<'a>(
        &'a self,
        url: &'a str,
        choice: BucketChoice,
    ) -> BoxFuture<'a, Result<Takeover, RequestError>>;

    /// Lists what the link would copy, and what it would leave out.
    fn dry_run<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, Result<MirrorPreview, RequestError>>;

    /// Omits the partitions of brokers that don't answer.
    fn status<'a>(&'a self, link: &'a Link, scope: MirrorScope) -> BoxFuture<'a, MirrorStatus>;
}

/// The brokers that a question is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorScope {
    ThisBroker,
    AllBrokers,
}

/// An operator's choice among the clusters and restore points in a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BucketChoice {
    pub generation: Option<Uuid>,
    pub as_of: Option<Timestamp>,
    /// The number of a restore point.
    pub point: Option<u64>,
    /// A restore of one topic uses its tiered records instead of a restore point.
    pub is_tiered: bool,
    /// A takeover needs no evidence that the other cluster is gone.
    pub is_forced: bool,
}

/// A cluster in a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketSource {
    pub generation: String,
    pub cluster_id: String,
    pub point_time: Option<Timestamp>,
}

impl BucketSource {
    /// The generation that operators see for a link. One topic may come from a point of an earlier generation.
    pub fn generation_of(link: &Link) -> Option<Uuid> {
        let bucket = link.bucket.as_ref()?;
        let of_point = link.restored_topic().and_then(|_| keys::generation_of(&bucket.point));
        of_point.or(Uuid::from_slice(&bucket.generation))
    }
}

/// A cluster that may be declared gone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Takeover {
    pub source: BucketSource,
    pub generations: Vec<Uuid>,
}

/// Holds the node's [`Mirrors`]. The reference is weak because the implementation holds the backend.
#[derive(Debug, Default)]
pub struct MirrorSlot(OnceLock<Weak<dyn Mirrors>>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorPreview {
    pub topics: Vec<PreviewTopic>,
    /// The groups with committed offsets for these topics.
    pub groups: Vec<String>,
    pub acls: u64,
    pub users: u64,
    pub quotas: u64,
    pub settings: u64,
    pub bucket: Option<BucketSource>,
    pub not_copied: Vec<NotCopied>,
    pub warnings: Vec<NotCopied>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreviewTopic {
    pub name: String,
    pub partitions: i32,
    /// The size of one replica, if the source reports it.
    pub bytes: Option<u64>,
    /// The other fields are for a bucket. These bytes are not copied.
    pub inherited_bytes: u64,
    pub ends: Vec<Offset>,
    /// The offsets after the ends that the bucket shows to have existed.
    pub later_offsets: u64,
    pub open_transactions: u32,
}

/// An item at the source that the link leaves out or warns about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotCopied {
    /// A noun, such as "topic" or "setting".
    pub kind: String,
    pub name: String,
    pub reason: String,
    pub blocks_promotion: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorStatus {
    /// Why the link's task cannot do its work.
    pub error: Option<String>,
    pub not_copied: Vec<NotCopied>,
    pub warnings: Vec<NotCopied>,
    /// The link's task has not finished its first sync, or its work after a promotion.
    pub busy: bool,
    pub partitions: BTreeMap<TopicPartition, MirrorPartitionStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorPartitionStatus {
    /// The local high watermark.
    pub end: Option<Offset>,
    pub source_end: Option<Offset>,
    pub bytes_per_second: u64,
    pub offsets_per_second: u64,
    /// A temporary cause that holds up copying.
    pub obstacle: Option<String>,
}

impl MirrorSlot {
    /// Only the first call has an effect. The caller must keep `mirrors` alive.
    pub fn fill(&self, mirrors: &Arc<dyn Mirrors>) {
        self.0.get_or_init(|| Arc::downgrade(mirrors));
    }

    /// `None` while the node starts or stops.
    pub fn get(&self) -> Option<Arc<dyn Mirrors>> {
        self.0.get()?.upgrade()
    }
}
