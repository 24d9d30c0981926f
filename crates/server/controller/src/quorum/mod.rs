//! How the quorum is founded, joined, changed, watched and rebuilt.

pub mod backup;
pub mod bootstrap;
pub mod claim;
pub mod describe;
pub mod election;
pub mod fork;
pub mod handover;
pub mod levels;
pub mod maintenance;
mod majority;
pub mod progress;
pub mod recall;
pub mod recover;
pub mod timers;
pub mod voters;
