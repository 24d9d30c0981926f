//! The Protobuf messages in a bucket. Stored data must stay readable, so a tag is never changed or reused.
//!
//! Only top-level fields repeat, because the envelope's limit counts those.

use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Root {
    #[prost(bytes = "vec", tag = "1")]
    pub generation: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub cluster_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub parent: Vec<u8>,
    #[prost(int64, tag = "4")]
    pub created_at: i64,
    #[prost(uint64, tag = "5")]
    pub heartbeat_interval_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Manifest {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(string, tag = "3")]
    pub topic_name: String,
    #[prost(int32, tag = "4")]
    pub partition_count: i32,
    #[prost(message, repeated, tag = "5")]
    pub settings: Vec<Setting>,
    #[prost(int64, tag = "6")]
    pub written_at: i64,
    #[prost(int64, tag = "7")]
    pub log_start: i64,
    #[prost(int64, tag = "8")]
    pub end: i64,
    #[prost(message, repeated, tag = "9")]
    pub epochs: Vec<EpochStart>,
    #[prost(uint64, tag = "10")]
    pub bytes: u64,
    #[prost(int64, tag = "11")]
    pub max_timestamp: i64,
    #[prost(message, repeated, tag = "12")]
    pub pages: Vec<PageEntry>,
    #[prost(message, repeated, tag = "13")]
    pub objects: Vec<ObjectEntry>,
    #[prost(int64, tag = "14")]
    pub kept_from: i64,
    #[prost(message, repeated, tag = "15")]
    pub expiries: Vec<Expiry>,
    #[prost(message, repeated, tag = "16")]
    pub origins: Vec<Origin>,
    #[prost(int64, tag = "17")]
    pub recopy_offset: i64,
    #[prost(int64, optional, tag = "18")]
    pub replaced_at: Option<i64>,
    #[prost(uint64, tag = "19")]
    pub replaced_round: u64,
    #[prost(uint64, optional, tag = "20")]
    pub inherited_bytes: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Setting {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct EpochStart {
    #[prost(int32, tag = "1")]
    pub epoch: i32,
    #[prost(int64, tag = "2")]
    pub start: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Expiry {
    #[prost(int64, tag = "1")]
    pub below: i64,
    #[prost(int64, tag = "2")]
    pub at: i64,
    #[prost(uint64, tag = "3")]
    pub round: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Origin {
    #[prost(string, tag = "1")]
    pub bucket: String,
    #[prost(string, tag = "2")]
    pub prefix: String,
    #[prost(int64, tag = "3")]
    pub base: i64,
    #[prost(int64, tag = "4")]
    pub end: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Listing {
    #[prost(message, repeated, tag = "1")]
    pub pages: Vec<PageEntry>,
    #[prost(message, repeated, tag = "2")]
    pub objects: Vec<ObjectEntry>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PageEntry {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(int64, tag = "2")]
    pub base: i64,
    #[prost(int64, tag = "3")]
    pub end: i64,
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    #[prost(int64, tag = "5")]
    pub max_timestamp: i64,
    #[prost(int64, tag = "6")]
    pub newest_time: i64,
    #[prost(uint32, tag = "7")]
    pub count: u32,
    #[prost(uint64, tag = "8")]
    pub size: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ObjectEntry {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub bucket: String,
    #[prost(int64, tag = "3")]
    pub base: i64,
    #[prost(int64, tag = "4")]
    pub end: i64,
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    #[prost(uint64, tag = "6")]
    pub footer_position: u64,
    #[prost(uint64, tag = "7")]
    pub size: u64,
    #[prost(int64, tag = "8")]
    pub max_timestamp: i64,
    #[prost(int64, tag = "9")]
    pub written_at: i64,
    #[prost(uint64, tag = "10")]
    pub records: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Footer {
    #[prost(message, repeated, tag = "1")]
    pub blocks: Vec<Block>,
    #[prost(message, repeated, tag = "2")]
    pub aborted: Vec<Aborted>,
    #[prost(int64, tag = "3")]
    pub end: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Block {
    #[prost(int64, tag = "1")]
    pub base: i64,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    #[prost(int64, tag = "3")]
    pub max_timestamp: i64,
    #[prost(fixed32, tag = "4")]
    pub checksum: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Aborted {
    #[prost(int64, tag = "1")]
    pub producer_id: i64,
    #[prost(int64, tag = "2")]
    pub first_offset: i64,
    #[prost(int64, tag = "3")]
    pub last_offset: i64,
    #[prost(int64, tag = "4")]
    pub last_stable_offset: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ProducerState {
    #[prost(bytes = "bytes", tag = "1")]
    pub snapshot: bytes::Bytes,
    #[prost(message, repeated, tag = "2")]
    pub open: Vec<OpenTransaction>,
    /// Gives a repaired object the size of the original.
    #[prost(bytes = "vec", optional, tag = "3")]
    pub padding: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OpenTransaction {
    #[prost(int64, tag = "1")]
    pub producer_id: i64,
    #[prost(int64, tag = "2")]
    pub first_offset: i64,
    #[prost(bool, tag = "3")]
    pub committed: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Stamp {
    #[prost(message, repeated, tag = "1")]
    pub ends: Vec<TieredEnd>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct TieredEnd {
    #[prost(bytes = "vec", tag = "1")]
    pub topic_id: Vec<u8>,
    #[prost(int32, tag = "2")]
    pub partition: i32,
    #[prost(int64, tag = "3")]
    pub end: i64,
}
