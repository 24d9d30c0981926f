//! A slow link in front of a local server, for tests. All its connections share the bandwidth, and data that have to
//! wait stay at the sender.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

/// The buffer size of each socket of the link.
const BUFFER_BYTES: u32 = 16 << 10;
const READ_BYTES: usize = 4 << 10;

/// The link and its connections end when this value is dropped.
#[derive(Debug)]
pub struct SlowLink {
    address: SocketAddr,
    task: JoinHandle<()>,
}

/// One direction: when it will have forwarded everything that it has accepted.
#[derive(Clone)]
struct Way {
    free_at: Arc<Mutex<Instant>>,
    bytes_per_second: u32,
}

impl SlowLink {
    /// Listens on a new port for connections to `server`. Must be called inside a runtime.
    pub fn to(server: SocketAddr, bits_per_second: u32) -> io::Result<SlowLink> {
        let socket = socket()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let listener = socket.listen(16)?;
        let way = || Way {
            free_at: Arc::new(Mutex::new(Instant::now())),
            bytes_per_second: (bits_per_second / 8).max(1),
        };
        Ok(SlowLink {
            address: listener.local_addr()?,
            task: tokio::spawn(accept(listener, server, [way(), way()])),
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for SlowLink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn socket() -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(BUFFER_BYTES)?;
    Ok(socket)
}

async fn accept(listener: TcpListener, server: SocketAddr, ways: [Way; 2]) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        let ways = ways.clone();
        connections.spawn(async move {
            // If the server doesn't listen, the connection is closed.
            if let Ok(far) = connect(server).await {
                join(near, far, ways).await;
            }
        });
    }
}

async fn connect(server: SocketAddr) -> io::Result<TcpStream> {
    socket()?.connect(server).await
}

/// Forwards both directions until either side closes the connection.
async fn join(near: TcpStream, far: TcpStream, [there, back]: [Way; 2]) {
    let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
    tokio::select! {
        () = there.carry(near_read, far_write) => {}
        () = back.carry(far_read, near_write) => {}
    }
}

impl Way {
    async fn carry(&self, mut from: impl AsyncReadExt + Unpin, mut to: impl AsyncWriteExt + Unpin) {
        let mut buffer = [0; READ_BYTES];
        while let Ok(bytes @ 1..) = from.read(&mut buffer).await {
            sleep_until(self.arrival(bytes as u32).await).await;
            if to.write_all(&buffer[..bytes]).await.is_err() {
                return;
            }
        }
    }

    async fn arrival(&self, bytes: u32) -> Instant {
        let mut free_at = self.free_at.lock().await;
        *free_at = (*free_at).max(Instant::now()) + Duration::from_secs(1) * bytes / self.bytes_per_second;
        *free_at
    }
}
