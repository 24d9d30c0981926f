//! The formats of tiered storage, and the decisions on what to upload, expire, collect and cache.
//!
//! ```text
//! log start     local start       tiered end           last stable offset   log end
//! │ bucket only │ bucket and disk │ waiting for upload │ not yet uploadable │
//! ```
//!
//! A partition's leader uploads ranges of offsets as *data objects*, lists them in a *manifest*, and commits a
//! [`Pointer`] to that manifest in the metadata. No object ever changes, and only the pointer makes an object count.

mod format;
pub mod read;
pub mod survey;
pub mod writer;

pub use format::*;
