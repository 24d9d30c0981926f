//! Tests of the crate's public API: published vectors, all checks, a second implementation, and damaged input.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod checks;
mod exercise;
mod mutations;
mod twin;
mod vectors;
