//! Communication between nodes: channels, probes, and Raft's network. No decisions are made here.

pub mod channel;
pub mod cut;
pub mod dialer;
pub mod peers;
pub mod probe;
pub mod tls;
pub mod traffic;
