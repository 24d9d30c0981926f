//! The options of an accepted socket, and its move to a data thread.

use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const UNSENT_BYTES_MIN: usize = 16 << 10;
/// Linux's default limit for a send buffer.
const UNSENT_BYTES_MAX: usize = 4 << 20;
/// With a smaller share, the kernel may not grow the receive buffer.
const TUNED_SHARE_BYTES_MIN: usize = 512 << 10;
/// Kafka's default `socket.receive.buffer.bytes`.
const FIXED_RECEIVE_BYTES: usize = 100 << 10;

/// Hands a connection to another thread. A socket is watched by the runtime in which it was created.
pub(super) fn moved(stream: TcpStream, runtime: &Handle) -> std::io::Result<TcpStream> {
    if Handle::current().id() == runtime.id() {
        return Ok(stream);
    }
    let stream = stream.into_std()?;
    let _guard = runtime.enter();
    TcpStream::from_std(stream)
}

/// Sets the options of a new connection and returns the local address at which it arrived.
pub(super) fn prepare(stream: &TcpStream) -> std::io::Result<SocketAddr> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)?;
    stream.local_addr()
}

/// Limits the kernel's buffers, which count towards a cgroup's memory. A connection's share of `memory_bytes` falls with
/// the number of connections that are already open. Unacknowledged bytes are not limited, so distant consumers keep
/// their speed.
pub(super) fn limit_buffers(stream: &TcpStream, memory_bytes: usize, open: u64) -> std::io::Result<()> {
    // The shares form a harmonic series, whose sum is about 8 for a few thousand connections.
    let share = memory_bytes / 8 / (open as usize + 1);
    if share < TUNED_SHARE_BYTES_MIN {
        SockRef::from(stream).set_recv_buffer_size(FIXED_RECEIVE_BYTES)?;
    }
    if share < UNSENT_BYTES_MAX {
        klamm_os::socket::limit_unsent(stream, share.max(UNSENT_BYTES_MIN) as u32)?;
    }
    Ok(())
}
