//! Reading for clients, on the worker that owns the partition.

pub(crate) mod offsets;
pub(crate) mod tier;
