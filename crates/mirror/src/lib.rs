//! Mirrors topics from another cluster at the same offsets. These tasks run in every broker and do the I/O for
//! `klamm-mirroring`, which makes the decisions.

pub mod source;
