//! Share groups in a shard.
