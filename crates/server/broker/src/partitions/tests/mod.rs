//! The data path as a whole: real logs on temporary directories, real gRPC on loopback, metadata made by hand.

mod asking;
mod checkpoints;
mod deletions;
mod disks;
mod faults;
mod fetches;
mod full;
mod gated;
pub(crate) mod harness;
mod journals;
mod mirroring;
mod moves;
mod orders;
mod overload;
mod passing;
mod replicated;
mod shares;
mod single;
mod slow_link;
mod storage;
mod suspects;
mod unflushed;
