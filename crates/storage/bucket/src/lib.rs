//! The client of an S3-compatible store, or of a folder that stands in for one.
