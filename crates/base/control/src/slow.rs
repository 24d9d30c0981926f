//! Messages about slow nodes. A slow node's state is `running`: [`crate::State`], [`crate::Action`] and [`crate::Node`] are
//! exhaustive, so they cannot gain variants or fields.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlowNode {
    /// The node's id.
    pub node: i32,
    /// How much longer each sync takes.
    pub delay_ms: u64,
}

impl SlowNode {
    /// The delay of a request that names none.
    pub const DELAY_MS: u64 = 600;
    pub const DELAY_MS_MAX: u64 = 60_000;

    pub fn new(node: i32, delay_ms: u64) -> SlowNode {
        SlowNode { node, delay_ms }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowNodes {
    pub nodes: Vec<SlowNode>,
}
