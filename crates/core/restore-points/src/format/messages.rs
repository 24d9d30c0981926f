//! The Protobuf messages of a backup. Buckets outlive versions, so a tag never changes its meaning.

use bytes::Bytes;
use klamm_metadata_records::metadata::MetadataSnapshot;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Point {
    #[prost(uint64, tag = "1")]
    pub round: u64,
    #[prost(uint64, tag = "2")]
    pub parent: u64,
    #[prost(int64, tag = "3")]
    pub time: i64,
    #[prost(int64, tag = "4")]
    pub until: i64,
    #[prost(bytes = "vec", tag = "5")]
    pub generation: Vec<u8>,
    #[prost(string, tag = "6")]
    pub cluster_id: String,
    #[prost(string, tag = "7")]
    pub metadata: String,
    #[prost(message, repeated, tag = "8")]
    pub topics: Vec<Topic>,
    /// The partitions of all topics, in order. They are not nested, so that the envelope limits their number.
    #[prost(message, repeated, tag = "9")]
    pub entries: Vec<Entry>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Topic {
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint32, tag = "3")]
    pub partition_count: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    #[prost(int64, tag = "1")]
    pub log_start: i64,
    #[prost(int64, tag = "2")]
    pub stable_end: i64,
    #[prost(int64, tag = "3")]
    pub end: i64,
    #[prost(int32, tag = "4")]
    pub last_epoch: i32,
    #[prost(uint32, tag = "5")]
    pub open_transactions: u32,
    #[prost(string, optional, tag = "6")]
    pub index: Option<String>,
    #[prost(uint64, tag = "7")]
    pub bytes: u64,
    #[prost(uint64, tag = "8")]
    pub tiered_bytes: u64,
    #[prost(string, optional, tag = "9")]
    pub manifest: Option<String>,
    #[prost(int64, optional, tag = "10")]
    pub frozen_at: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Index {
    #[prost(message, repeated, tag = "1")]
    pub epochs: Vec<EpochStart>,
    /// An encoded `Listing`.
    #[prost(bytes = "bytes", tag = "2")]
    pub tier: Bytes,
    #[prost(message, optional, tag = "3")]
    pub chain: Option<Chain>,
    #[prost(message, optional, tag = "4")]
    pub snapshot: Option<Chain>,
    #[prost(int64, tag = "5")]
    pub tier_recopy_offset: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct EpochStart {
    #[prost(int32, tag = "1")]
    pub epoch: i32,
    #[prost(int64, tag = "2")]
    pub start: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Chain {
    /// An encoded `Listing`.
    #[prost(bytes = "bytes", tag = "1")]
    pub objects: Bytes,
    #[prost(int64, tag = "2")]
    pub recopy_offset: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Metadata {
    #[prost(message, repeated, tag = "1")]
    pub parts: Vec<MetadataSnapshot>,
}
