//! The lines of JSON that `klamm dev` and a node exchange over the node's standard input and output.

use std::collections::BTreeSet;

use klamm_kafka::{FaultEffect, FaultStage, FaultSubject};
use serde::{Deserialize, Serialize};

/// From `klamm dev` to a node.
#[derive(Debug, Serialize, Deserialize)]
pub enum Order {
    Simulate(Simulated),
    Watch(Watch),
    Answer { question: u64, effect: Option<FaultEffect> },
}

/// From a node to `klamm dev`.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report {
    Simulating(Simulated),
    Watching {
        version: u64,
    },
    /// A watched request waits for the answer.
    Question {
        question: u64,
        stage: FaultStage,
        subject: Box<FaultSubject>,
    },
}

/// The requests about which a node must ask. `klamm dev` decides, so that a fault's count holds for the whole cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Watch {
    pub version: u64,
    /// Stages and API keys.
    pub requests: BTreeSet<(FaultStage, i16)>,
}

/// A fault of a node that signals cannot cause. A node has one at a time, and none after a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Simulated {
    Nothing,
    Cut,
    Full,
    Slow { delay_ms: u64 },
}

impl Simulated {
    /// Completes a sentence about the node.
    pub fn predicate(self) -> &'static str {
        match self {
            Simulated::Nothing => "has no simulated fault",
            Simulated::Cut => "is cut off",
            Simulated::Full => "has a full disk",
            Simulated::Slow { .. } => "has a slow disk",
        }
    }

    pub fn sync_delay_ms(self) -> Option<u64> {
        match self {
            Simulated::Slow { delay_ms } => Some(delay_ms),
            Simulated::Nothing | Simulated::Cut | Simulated::Full => None,
        }
    }
}

pub fn line(message: &impl Serialize) -> String {
    serde_json::to_string(message).expect("orders and reports contain no maps") + "\n"
}
