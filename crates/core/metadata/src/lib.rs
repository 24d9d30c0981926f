//! The controller's decisions: requests become records, and records become the image. One core decides when to fence,
//! elect, propose and reply.
//!
//! Pure: no runtime, no I/O, no clock, no randomness. Time and random bits arrive in events, and maps are ordered. The
//! shell that drives [`core::Controller`] handles Raft, sockets and disks.
//!
//! * [`image`]: the metadata as of an applied entry, its changes and its snapshots;
//! * [`history`]: the last changes of partitions and brokers, with their causes;
//! * [`config`]: the settings of topics and of the cluster;
//! * [`feature`]: versions of records and features;
//! * [`access`]: users and ACLs;
//! * [`quota`]: client quotas;
//! * [`mirror`]: links to other clusters, and their topics;
//! * [`latency`]: finds a broker that is much slower than the others;
//! * [`decide`]: turns a request and the image into records and a reply;
//! * [`core`]: the controller as one `step` function: sessions, probes, and one proposal at a time.

pub mod access;
pub mod clocks;
pub mod config;
pub mod core;
pub mod decide;
pub mod feature;
pub mod history;
pub mod image;
pub mod latency;
pub mod mirror;
pub mod quota;

pub use image::Image;

use klamm_metadata_records::metadata::MetadataRecord;
use klamm_metadata_records::metadata::metadata_record::Record;

/// Wraps a record in the format of the finalized level.
pub(crate) fn record(record: Record) -> MetadataRecord {
    MetadataRecord {
        version: feature::RECORD_VERSION,
        record: Some(record),
    }
}
