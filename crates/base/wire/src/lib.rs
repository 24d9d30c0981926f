//! Encodes and decodes Kafka's requests, responses and coordinator records.
//!
//! Every message is a struct in a module of its own (`metadata_response::MetadataResponse`), generated from
//! `proto/` by the build script. The message structs are also exported at the top level. A struct has the fields
//! of all versions. `Default` returns the protocol's defaults, which decoding also uses for fields that a version does
//! not have. Strings borrow from the frame, and byte fields share its memory.
//!
//! Decoding never panics, and its memory use is limited: lengths are checked against the remaining bytes before memory
//! is allocated, and a message has at most [`ELEMENTS_MAX`] array elements. The meaning of the fields is not checked,
//! and record batches are treated as bytes.
//!
//! ```
//! use klamm_wire::metadata_request::MetadataRequestTopic;
//! use klamm_wire::{Decode, MetadataRequest, Reader, RequestHeader, encode_request};
//!
//! let topic = MetadataRequestTopic { name: Some("orders"), ..Default::default() };
//! let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
//! let frame = encode_request(&request, 13, 7, Some("client"))?.into_bytes();
//!
//! let body = frame.slice(4..);
//! let mut reader = Reader::new(&body);
//! let header = RequestHeader::decode(&mut reader)?;
//! assert_eq!((header.correlation_id, header.client_id), (7, Some("client")));
//! assert_eq!(MetadataRequest::decode(&mut reader, header.api_version)?, request);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod api_key;
mod error;
mod float;
mod frame;
mod message;
#[cfg(test)]
mod primitives_test;
#[cfg(test)]
mod properties_test;
mod reader;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(feature = "tree")]
mod tree;
mod writer;

pub use api_key::{ApiInfo, ApiKey, VersionRange};
pub use error::{DecodeError, EncodeError};
pub use float::Float64;
pub use frame::{
    Frame, RequestHeader, encode_request, encode_response, read_response_header, request_header_version,
    response_header_version, write_response_header,
};
pub use message::{
    Decode, Encode, RecordKey, RecordValue, Request, Response, decode_consumer_protocol, decode_record_key,
    decode_record_value, encode_record_key, encode_record_value, encode_versioned, record_type,
};
pub use reader::{ELEMENTS_MAX, Reader, StructPlace, TaggedField};
#[cfg(feature = "tree")]
pub use tree::{ToTree, Tree, read_response};
pub use writer::{COPY_MAX, TagStart, Writer};

/// The items that generated code uses.
mod generated {
    pub(crate) use bytes::Bytes;
    pub(crate) use klamm_types::Uuid;

    pub(crate) use crate::api_key::{ApiKey, VersionRange};
    pub(crate) use crate::error::{DecodeError, EncodeError};
    pub(crate) use crate::float::Float64;
    pub(crate) use crate::message::{Decode, Encode, RecordKey, RecordValue, Request, Response};
    pub(crate) use crate::reader::{Reader, StructPlace};
    #[cfg(feature = "tree")]
    pub(crate) use crate::tree::{ToTree, Tree};
    pub(crate) use crate::writer::Writer;
}

include!(concat!(env!("OUT_DIR"), "/messages.rs"));
