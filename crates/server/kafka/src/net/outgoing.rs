//! Sends responses as lists of chunks with vectored writes, so that fetched records are not copied next to their
//! header.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::transport::Transport;

/// Chunks per system call. Linux allows 1024, but few responses have more than a dozen.
const SLICES_MAX: usize = 64;

/// Why sending a response failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("writing to the connection")]
    Io(#[from] std::io::Error),
    #[error("the peer read nothing for {0:?}")]
    Stalled(Duration),
}

/// Data that is still to be sent, in order.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    chunks: VecDeque<Bytes>,
}

impl Outgoing {
    /// Queues one whole response.
    pub fn push(&mut self, chunks: Vec<Bytes>) {
        self.chunks.extend(chunks.into_iter().filter(|chunk| !chunk.is_empty()));
    }

    /// Sends everything. Gives up if the peer reads nothing for as long as `patience`.
    pub async fn send(&mut self, stream: &mut Transport, patience: Duration) -> Result<(), WriteError> {
        match stream {
            Transport::Plain(stream) => self.send_plain(stream, patience).await?,
            Transport::Tls(stream) => Box::pin(self.send_to(stream.as_mut(), patience)).await?,
            Transport::Node(stream) => Box::pin(self.send_to(stream, patience)).await?,
        }
        // Release the queue's memory, because the connection may be idle from now on.
        self.chunks = VecDeque::new();
        Ok(())
    }

    async fn send_plain(&mut self, stream: &TcpStream, patience: Duration) -> Result<(), WriteError> {
        while !self.chunks.is_empty() {
            match self.try_send(stream) {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    timeout(patience, stream.writable())
                        .await
                        .map_err(|_| WriteError::Stalled(patience))??;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// For what is no plain socket.
    async fn send_to(&mut self, stream: &mut (impl AsyncWrite + Unpin), patience: Duration) -> Result<(), WriteError> {
        let stalled = |_| WriteError::Stalled(patience);
        while !self.chunks.is_empty() {
            let sent = {
                let (slices, count) = self.slices();
                timeout(patience, stream.write_vectored(&slices[..count]))
                    .await
                    .map_err(stalled)??
            };
            self.advance(sent);
        }
        Ok(timeout(patience, stream.flush()).await.map_err(stalled)??)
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
    async fn a_peer_that_takes_nothing_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = Transport::Plain(listener.accept().await.unwrap().0);
        let mut outgoing = Outgoing::default();
        outgoing.push(vec![Bytes::from(vec![0; 64 << 20])]);
        let patience = Duration::from_secs(5);
        assert!(
            matches!(outgoing.send(&mut server, patience).await, Err(WriteError::Stalled(waited)) if waited == patience)
        );
    }
}
