//! The formats of tiered storage, and the decisions on what to upload, expire, collect and cache.
