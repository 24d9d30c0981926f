//! Ends connections whose owner cannot: a blocked thread, or a killed process.
//!
//! Linux closes a killed process's sockets only after its last thread has exited, and a thread in a sync must wait for
//! the disk. Until then, only a timeout can detect the death.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{AsFd, FromRawFd, OwnedFd, RawFd};

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, getrlimit};

/// The kernel's table takes eight bytes for every number up to the highest descriptor.
const DESCRIPTOR_TABLE_MAX: u64 = 1 << 16;

/// Moves a socket to one of the highest descriptor numbers, if one is free.
///
/// Linux closes a killed process's sockets one by one, from the highest number down. The peers of these sockets
/// therefore learn of the death first.
pub fn close_first<S: AsFd + From<OwnedFd>>(socket: S) -> S {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let lowest = limit.min(DESCRIPTOR_TABLE_MAX) / 8 * 7;
    fcntl_dupfd_cloexec(&socket, lowest as RawFd).map_or(socket, S::from)
}

/// Names a connection without keeping it open, and without a descriptor of its own.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionName {
    pub descriptor: RawFd,
    pub local: SocketAddr,
    pub peer: SocketAddr,
}

impl ConnectionName {
    /// Tells the peer that the connection has ended. The owner finds that out at its next read or write.
    ///
    /// # Errors
    /// The connection has already ended, or the process is out of descriptors.
    #[allow(unsafe_code, reason = "the owner may have closed the descriptor")]
    pub fn hang_up(self) -> io::Result<()> {
        // SAFETY: duplicating a descriptor touches no memory, and fails for a number that is not open.
        let copy = unsafe { libc::fcntl(self.descriptor, libc::F_DUPFD_CLOEXEC, 0) };
        if copy < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor is new, and nothing else owns it.
        let stream = unsafe { TcpStream::from_raw_fd(copy) };
        // The number may have been reused.
        if (stream.local_addr()?, stream.peer_addr()?) != (self.local, self.peer) {
            return Err(io::ErrorKind::NotConnected.into());
        }
        stream.shutdown(Shutdown::Both)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn only_the_named_connection_ends() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let mut client = TcpStream::connect(listener.local_addr()?)?;
        let (stream, peer) = listener.accept()?;
        let stream = close_first(stream);
        assert!(stream.as_raw_fd() > client.try_clone()?.as_raw_fd());
        let name = ConnectionName {
            descriptor: stream.as_raw_fd(),
            local: stream.local_addr()?,
            peer,
        };
        let descriptor = client.as_raw_fd();
        assert!(ConnectionName { descriptor, ..name }.hang_up().is_err());
        name.hang_up()?;
        assert_eq!(client.read(&mut [0])?, 0);
        Ok(())
    }
}
