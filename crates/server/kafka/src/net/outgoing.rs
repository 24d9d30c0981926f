//! Sends responses as lists of chunks with vectored writes, so that fetched records are not copied next to their
//! header.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::FutureExt as _;
use klamm_broker::memory::{Lease, Priority, ResponseMemory};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::transport::Transport;

/// Chunks per system call. Linux allows 1024, but few responses have more than a dozen.
const SLICES_MAX: usize = 64;
/// How often a response that waits for its client checks whether other clients need its memory.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// A response has stalled if its client reads less than this between two checks.
const PROGRESS_BYTES_MIN: usize = 16 << 10;
/// A response that has stalled for this long also gives way to connections with a low priority.
const LONG_STALL: Duration = Duration::from_secs(10);

/// Why sending a response failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("writing to the connection")]
    Io(#[from] std::io::Error),
    #[error("the peer read nothing for {0:?}")]
    Stalled(Duration),
    #[error("the peer is not reading its response, and response_memory_bytes_max is used up")]
    NoMemory,
}

/// Data that is still to be sent, in order.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    chunks: VecDeque<Bytes>,
    /// The size of the queued responses, including the parts that have been sent.
    queued_bytes: usize,
}

impl Outgoing {
    /// Queues one whole response.
    pub fn push(&mut self, chunks: Vec<Bytes>) {
        self.queued_bytes += chunks.iter().map(Bytes::len).sum::<usize>();
        self.chunks.extend(chunks.into_iter().filter(|chunk| !chunk.is_empty()));
    }

    /// Sends as much as the socket takes at once, and returns whether that was everything.
    pub fn send_now(&mut self, stream: &mut Transport) -> Result<bool, WriteError> {
        Ok(self.send(stream, CHECK_INTERVAL).now_or_never().transpose()?.is_some())
    }

    /// Like [`Outgoing::send`], but counts the responses against `memory`, and gives up if they stall while other
    /// clients lack memory.
    pub async fn send_within(
        &mut self,
        stream: &mut Transport,
        wait_max: Duration,
        memory: &ResponseMemory,
        lease: &Lease,
    ) -> Result<(), WriteError> {
        let _hold = memory.cover(lease, self.queued_bytes).ok_or(WriteError::NoMemory)?;
        let mut read_at = Instant::now();
        let mut progressed_at = read_at;
        let mut is_copied = false;
        loop {
            let unsent = self.unsent_bytes();
            let [low, high] = [Priority::Low, Priority::High].map(|priority| memory.shortages(priority));
            if let Ok(sent) = timeout(CHECK_INTERVAL, self.send(stream, wait_max)).await {
                return sent;
            }
            let sent = unsent - self.unsent_bytes();
            if sent > 0 {
                read_at = Instant::now();
            } else if read_at.elapsed() >= wait_max {
                return Err(WriteError::Stalled(wait_max));
            }
            if sent >= PROGRESS_BYTES_MIN {
                progressed_at = Instant::now();
            } else if memory.shortages(Priority::High) > high
                || (memory.shortages(Priority::Low) > low && progressed_at.elapsed() >= LONG_STALL)
            {
                return Err(WriteError::NoMemory);
            }
            // A chunk may keep a much larger buffer, such as a block that the cache of tiered records has dropped.
            if !std::mem::replace(&mut is_copied, true) {
                for chunk in &mut self.chunks {
                    *chunk = Bytes::copy_from_slice(chunk);
                }
            }
        }
    }

    fn unsent_bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    /// Sends everything. Gives up if the peer reads nothing for as long as `wait_max`. Cancel safe.
    pub async fn send(&mut self, stream: &mut Transport, wait_max: Duration) -> Result<(), WriteError> {
        match stream {
            Transport::Plain(stream) => self.send_plain(stream, wait_max).await?,
            Transport::Tls(stream) => Box::pin(self.send_to(stream.as_mut(), wait_max)).await?,
            Transport::Node(stream) => Box::pin(self.send_to(stream, wait_max)).await?,
        }
        // Release the queue's memory, because the connection may be idle from now on.
        *self = Outgoing::default();
        Ok(())
    }

    async fn send_plain(&mut self, stream: &TcpStream, wait_max: Duration) -> Result<(), WriteError> {
        while !self.chunks.is_empty() {
            match self.try_send(stream) {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    timeout(wait_max, stream.writable())
                        .await
                        .map_err(|_| WriteError::Stalled(wait_max))??;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// For what is no plain socket.
    async fn send_to(&mut self, stream: &mut (impl AsyncWrite + Unpin), wait_max: Duration) -> Result<(), WriteError> {
        let stalled = |_| WriteError::Stalled(wait_max);
        while !self.chunks.is_empty() {
            let sent = {
                let (slices, count) = self.slices();
                timeout(wait_max, stream.write_vectored(&slices[..count]))
                    .await
                    .map_err(stalled)??
            };
            self.advance(sent);
        }
        Ok(timeout(wait_max, stream.flush()).await.map_err(stalled)??)
    }

    fn try_send(&mut self, stream: &TcpStream) -> std::io::Result<()> {
        let sent = {
            let (slices, count) = self.slices();
            stream.try_write_vectored(&slices[..count])?
        };
        self.advance(sent);
        Ok(())
    }

    /// The first chunks, and how many they are.
    fn slices(&self) -> ([IoSlice<'_>; SLICES_MAX], usize) {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        for (slice, chunk) in slices.iter_mut().zip(&self.chunks) {
            *slice = IoSlice::new(chunk);
        }
        (slices, self.chunks.len().min(SLICES_MAX))
    }

    fn advance(&mut self, mut sent: usize) {
        while let Some(chunk) = self.chunks.front_mut() {
            if sent < chunk.len() {
                chunk.advance(sent);
                return;
            }
            sent -= chunk.len();
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn many_chunks_arrive_in_order() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = Transport::Plain(listener.accept().await.unwrap().0);
        let chunks: Vec<Bytes> = (0..500u32)
            .map(|n| Bytes::from(vec![n as u8; (n * 37 % 9000) as usize]))
            .collect();
        let expected: Vec<u8> = chunks.iter().flatten().copied().collect();
        let sender = tokio::spawn(async move {
            let mut outgoing = Outgoing::default();
            outgoing.push(chunks);
            outgoing.send(&mut server, Duration::from_secs(60)).await.unwrap();
        });
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        sender.await.unwrap();
        assert!(received == expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_response_is_dropped_only_when_another_client_needs_its_memory() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = Transport::Plain(listener.accept().await.unwrap().0);
        let memory = ResponseMemory::new(64 << 20);
        let [stalled, other] = [(); 2].map(|()| memory.lease());
        assert!(stalled.take(30 << 20));
        let mut outgoing = Outgoing::default();
        outgoing.push(vec![Bytes::from(vec![0; 30 << 20])]);
        let mut sending = Box::pin(outgoing.send_within(&mut server, Duration::from_secs(600), &memory, &stalled));
        assert!(timeout(Duration::from_secs(100), &mut sending).await.is_err());
        assert!(!other.take(30 << 20));
        assert!(matches!(sending.await, Err(WriteError::NoMemory)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_takes_nothing_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = Transport::Plain(listener.accept().await.unwrap().0);
        let mut outgoing = Outgoing::default();
        outgoing.push(vec![Bytes::from(vec![0; 64 << 20])]);
        let wait_max = Duration::from_secs(5);
        assert!(
            matches!(outgoing.send(&mut server, wait_max).await, Err(WriteError::Stalled(waited)) if waited == wait_max)
        );
    }
}
