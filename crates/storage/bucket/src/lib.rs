//! The client of an S3-compatible store, or of a folder that stands in for one.
//!
//! A node has one [`Buckets`], which opens each [`Bucket`]. This crate knows nothing about the objects' formats.

mod bucket;
mod buckets;
mod error;
mod folder;
mod memory;
mod runtime;
mod s3;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod url;

pub use bucket::{Bucket, Counts, PAGE_OBJECTS, Pending};
pub use buckets::Buckets;
pub use error::{Cause, Error, OpenError, Operation};
pub use runtime::runtime;
pub use settings::{Credentials, Encryption, Settings};
pub use store::Object;
pub use url::{BadUrl, Url};
