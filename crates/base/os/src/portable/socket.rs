//! Leaves sockets with the system's default buffers and timeouts.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

pub fn limit_unsent(_: &impl AsFd, _: u32) -> io::Result<()> {
    Ok(())
}

pub fn limit_stalls(_: &impl AsFd, _: Duration) -> io::Result<()> {
    Ok(())
}

/// With BSD's `SO_REUSEADDR`, a holder would lock out the server.
pub fn hold_port(_: SocketAddr) -> Option<OwnedFd> {
    None
}

pub fn port_holder(_: u16) -> Option<u32> {
    None
}
