//! Ends a connection that another thread owns, for when that thread is blocked.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{FromRawFd, RawFd};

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
