//! Reads a busy socket in large pieces for TLS, which would ask the system for 4 KiB at a time.
//!
//! Unlike tokio's `BufReader` it has a buffer only while much arrives. So thousands of quiet connections need no memory
//! for it, and small messages are not copied.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

const BUFFER_BYTES: usize = 128 << 10;

/// A stream of which more is read than the caller asks for, as long as more has arrived.
#[derive(Debug)]
pub struct ReadAhead<S> {
    stream: S,
    buffer: Vec<u8>,
    /// How much of the buffer the caller has got.
    taken: usize,
    /// The last read from the stream has filled all its room, so more is likely to wait.
    is_busy: bool,
}

impl<S> ReadAhead<S> {
    pub fn new(stream: S) -> ReadAhead<S> {
        ReadAhead {
            stream,
            buffer: Vec::new(),
            taken: 0,
            is_busy: false,
        }
    }

    pub fn get_ref(&self) -> &S {
        &self.stream
    }

    /// What was read ahead is lost.
    pub fn into_inner(self) -> S {
        self.stream
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.buffer.is_empty() {
            if !std::mem::take(&mut this.is_busy) {
                ready!(Pin::new(&mut this.stream).poll_read(context, room))?;
                this.is_busy = room.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            let mut buffer = Vec::with_capacity(BUFFER_BYTES);
            this.is_busy = ready!(pin!(this.stream.read_buf(&mut buffer)).poll(context))? == BUFFER_BYTES;
            (this.buffer, this.taken) = (buffer, 0);
        }
        let count = room.remaining().min(this.buffer.len() - this.taken);
        room.put_slice(&this.buffer[this.taken..][..count]);
        this.taken += count;
        if this.taken == this.buffer.len() {
            this.buffer = Vec::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn much_is_read_in_large_pieces_and_no_buffer_stays() {
        let sent: Vec<u8> = (0..2 * BUFFER_BYTES + 5000).map(|at| (at % 251) as u8).collect();
        let mut stream = ReadAhead::new(&sent[..]);
        let (mut received, mut piece, mut unread) = (Vec::new(), [0; 4096], Vec::new());
        while let count @ 1.. = stream.read(&mut piece).await.unwrap() {
            received.extend_from_slice(&piece[..count]);
            unread.push(stream.get_ref().len());
        }
        assert!(received == sent);
        unread.dedup();
        assert_eq!(unread, [2 * BUFFER_BYTES + 904, BUFFER_BYTES + 904, 904, 0]);
        assert_eq!(stream.buffer.capacity(), 0);
    }
}
