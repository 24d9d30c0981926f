//! Closes a TCP connection so that the peer can still read everything that was sent to it.
//!
//! If a socket is closed while it holds unread data, or receives more afterwards, it answers with a reset, and the peer
//! loses what it has not read yet. So the write side is shut down first. Then incoming data is read and discarded until
//! the peer closes its side too, up to a limit of time and bytes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use klamm_transport::cut::Cuttable;
use klamm_transport::traffic::Traffic;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use tonic::transport::server::{Connected, TcpConnectInfo};

use crate::pending_connections::PendingPermit;

/// The longest wait for the peer. A peer that reads its connection closes it at once.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// More than the kernel buffers for a connection, so that everything that has already arrived is read.
const BYTES_MAX: usize = 64 << 20;
const PIECE_BYTES: usize = 16 * 1024;

/// Closes a connection after everything has been written to it.
pub async fn close(stream: TcpStream) {
    // An error means that the peer is gone, so nobody could read anything.
    let _ = OrderlyStream::from(stream).shutdown().await;
}

/// A connection whose `shutdown` ends when the peer has had time to read everything.
#[derive(Debug)]
pub struct OrderlyStream {
    stream: Cuttable,
    ending: Option<Ending>,
    /// The connection is pending until the traffic is admitted.
    pending_permit: Option<(PendingPermit, Arc<Traffic>)>,
}

/// Set once the write side is shut down.
#[derive(Debug)]
struct Ending {
    deadline: Pin<Box<Sleep>>,
    bytes_left: usize,
}

impl From<TcpStream> for OrderlyStream {
    fn from(stream: TcpStream) -> Self {
        Self {
            stream: stream.into(),
            ending: None,
            pending_permit: None,
        }
    }
}

impl OrderlyStream {
    /// Keeps the permit until the traffic is admitted. After an eviction, reads and writes fail instead of waiting.
    #[must_use]
    pub fn with_pending_permit(self, pending_permit: PendingPermit, traffic: Arc<Traffic>) -> Self {
        Self {
            pending_permit: Some((pending_permit, traffic)),
            ..self
        }
    }

    fn is_evicted(&mut self, cx: &mut Context<'_>) -> bool {
        self.pending_permit.take_if(|(_, traffic)| traffic.is_admitted());
        self.pending_permit
            .as_mut()
            .is_some_and(|(pending_permit, _)| pending_permit.poll_evicted(cx).is_ready())
    }

    fn unless_evicted<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if self.is_evicted(cx) && polled.is_pending() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        polled
    }

    /// Reads and discards data. Ready when no more comes, or a limit is reached.
    fn poll_discard(stream: &mut Cuttable, ending: &mut Ending, cx: &mut Context<'_>) -> Poll<()> {
        let mut piece = [0; PIECE_BYTES];
        while ending.bytes_left > 0 && ending.deadline.as_mut().poll(cx).is_pending() {
            let mut read = ReadBuf::new(&mut piece);
            match ready!(Pin::new(&mut *stream).poll_read(cx, &mut read)) {
                Ok(()) if !read.filled().is_empty() => {
                    ending.bytes_left = ending.bytes_left.saturating_sub(read.filled().len());
                }
                Ok(()) | Err(_) => break,
            }
        }
        Poll::Ready(())
    }
}

impl AsyncRead for OrderlyStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.unless_evicted(cx, read)
    }
}

impl AsyncWrite for OrderlyStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.unless_evicted(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.unless_evicted(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_evicted(cx) {
            return Poll::Ready(Ok(()));
        }
        let Self { stream, ending, .. } = &mut *self;
        if ending.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
        }
        let ending = ending.get_or_insert_with(|| Ending {
            deadline: Box::pin(tokio::time::sleep(WAIT_MAX)),
            bytes_left: BYTES_MAX,
        });
        Self::poll_discard(stream, ending, cx).map(Ok)
    }
}

impl Connected for OrderlyStream {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.socket().connect_info()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;

    const ANSWER: &[u8] = b"what was answered before the end";

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn a_peer_that_still_sends_reads_everything_and_a_proper_end() {
        let (mut client, mut server) = pair().await;
        client.write_all(&[1; 100_000]).await.unwrap();
        server.write_all(ANSWER).await.unwrap();
        let peer = async {
            client.write_all(&vec![2; 4 << 20]).await.unwrap();
            let mut received = Vec::new();
            client.read_to_end(&mut received).await.unwrap();
            drop(client);
            received
        };
        let ((), received) = tokio::join!(close(server), peer);
        assert_eq!(received, ANSWER);
    }

    #[tokio::test]
    async fn a_peer_that_never_closes_is_waited_for_only_so_long() {
        let (client, server) = pair().await;
        let begun = std::time::Instant::now();
        close(server).await;
        assert!(begun.elapsed() >= WAIT_MAX, "{:?}", begun.elapsed());
        drop(client);
    }

    #[tokio::test]
    async fn a_peer_that_sends_for_ever_is_cut_off() {
        let (mut client, server) = pair().await;
        let flood = async {
            let piece = vec![0; 1 << 20];
            let mut sent = 0;
            while client.write_all(&piece).await.is_ok() {
                sent += piece.len();
            }
            sent
        };
        let ((), sent) = tokio::join!(close(server), flood);
        // The kernel's buffers on both sides take some more.
        assert!(sent < 2 * BYTES_MAX, "{sent}");
    }
}
