//! Splits a connection's bytes into frames: a length of four bytes, followed by that many bytes.
//!
//! The announced length alone allocates nothing. The buffer is allocated when the first byte arrives, grows with the
//! data, and is dropped when it is empty. So an idle connection holds no buffer.

use std::future::poll_fn;

use bytes::{Buf, Bytes, BytesMut};
use klamm_broker::memory::{Budget, Exhausted, Hold};
use tokio::io::AsyncRead;
use tokio::net::TcpStream;

use super::oversize::{self, Oversize, Unanswerable};
use super::transport::{Transport, poll_read};

const LENGTH_BYTES: usize = 4;
/// Bytes that a connection may buffer without using the memory budget.
const FREE_BYTES: usize = 4096;
/// With less free space than this in the buffer, it grows before the next read.
const ROOM_BYTES_MIN: usize = 1024;
/// For the rest of a frame, the buffer grows by at most this many times the received bytes. This keeps the copying
/// below a third of the frame.
const GROWTH: usize = 4;
/// A connection with larger frames reads the next length before it allocates, so that the buffer fits the frame.
const GUESSED_BYTES_MAX: usize = 128 << 10;
/// Frames may share a buffer of up to this size with what follows them. Small parts of a larger one are copied: otherwise
/// they would keep all of it after the rest has been answered and is no longer counted.
const SHARED_BYTES_MAX: usize = 32 << 10;

/// The bytes of one request, and the memory reserved for them until it is answered.
#[derive(Debug)]
pub(crate) struct Frame {
    pub bytes: Bytes,
    pub hold: Hold,
    /// The size of a Produce request that was too large. Its records have been discarded.
    pub oversize_bytes: Option<usize>,
}

/// Why reading from a connection failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("invalid frame length of {0} bytes")]
    FrameLength(i32),
    #[error("a request of {bytes} bytes exceeds socket_request_bytes_max ({bytes_max})")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[error("reading from the connection")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Memory(#[from] Exhausted),
}

/// Whether the peer may send more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filled {
    More,
    End,
}

pub(crate) struct FrameReader {
    buffer: BytesMut,
    /// The size of the memory that the buffer is part of. Returned frames may be in it, too.
    allocated: usize,
    /// The memory reserved for the buffer beyond its free part.
    hold: Hold,
    budget: Budget,
    frame_bytes_max: usize,
    /// Whether `frame_bytes_max` is `socket_request_bytes_max`, and no longer a limit of the login.
    is_logged_in: bool,
    /// The frame that is arriving, if it is too large.
    oversize: Option<Box<Oversize>>,
    /// The size of the last frame, which determines the first buffer for the next one.
    last_frame_bytes: usize,
    /// A decaying maximum of the frame sizes. A frame of up to twice this size gets its whole buffer at once.
    peak_frame_bytes: usize,
}

impl FrameReader {
    pub fn new(budget: Budget, frame_bytes_max: usize) -> Self {
        Self {
            buffer: BytesMut::new(),
            allocated: 0,
            hold: budget.hold(),
            budget,
            frame_bytes_max,
            is_logged_in: false,
            oversize: None,
            last_frame_bytes: 0,
            peak_frame_bytes: 0,
        }
    }

    /// Returns the next frame if all of it has arrived.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, ReadError> {
        if self.oversize.is_some() {
            return self.next_oversize_frame();
        }
        let Some(length) = self.announced()? else {
            return Ok(None);
        };
        if length > self.frame_bytes_max {
            self.buffer.advance(LENGTH_BYTES);
            self.oversize = Some(Box::new(Oversize::new(length)));
            return self.next_oversize_frame();
        }
        if self.buffer.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        self.buffer.advance(LENGTH_BYTES);
        let bytes = self.buffer.split_to(length);
        let bytes = if self.keeps_too_much(length) {
            Bytes::copy_from_slice(&bytes)
        } else {
            bytes.freeze()
        };
        self.last_frame_bytes = length;
        self.peak_frame_bytes = length.max(self.peak_frame_bytes / 8 * 7);
        let hold = if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            std::mem::replace(&mut self.hold, self.budget.hold())
        } else {
            if self.keeps_too_much(self.buffer.len()) {
                self.move_buffer();
            }
            self.hold.split(if length > FREE_BYTES { length } else { 0 })
        };
        Ok(Some(Frame {
            bytes,
            hold,
            oversize_bytes: None,
        }))
    }

    fn next_oversize_frame(&mut self) -> Result<Option<Frame>, ReadError> {
        let Some(oversize) = &mut self.oversize else {
            return Ok(None);
        };
        let (bytes, bytes_max) = (oversize.bytes, self.frame_bytes_max);
        let consumed = oversize.consume(&mut self.buffer);
        let kept = consumed.map_err(|Unanswerable| ReadError::TooLarge { bytes, bytes_max })?;
        self.drop_empty();
        let Some(kept) = kept else { return Ok(None) };
        self.oversize = None;
        Ok(Some(Frame {
            bytes: kept,
            hold: self.budget.hold(),
            oversize_bytes: Some(bytes),
        }))
    }

    /// From now on, a Produce request above the limit is read, so that it can be refused.
    pub fn note_login(&mut self) {
        self.is_logged_in = true;
    }

    /// Whether a part of this size is too small to keep the memory that it shares with others.
    fn keeps_too_much(&self, bytes: usize) -> bool {
        self.allocated > SHARED_BYTES_MAX && bytes < self.allocated / 2
    }

    /// Copies the buffer into memory of its own.
    fn move_buffer(&mut self) {
        let room = (self.buffer.capacity() - self.buffer.len()).min(SHARED_BYTES_MAX);
        let mut moved = BytesMut::with_capacity(self.buffer.len() + room);
        moved.extend_from_slice(&self.buffer);
        self.allocated = moved.capacity();
        self.buffer = moved;
    }

    /// Sets the largest frame that is accepted from now on, and where its memory comes from.
    pub fn allow(&mut self, frame_bytes_max: usize, budget: &Budget) {
        self.frame_bytes_max = frame_bytes_max;
        self.budget = budget.clone();
        // What is already buffered is reserved again when the buffer grows.
        self.hold = budget.hold();
    }

    /// Waits for data and reads what is available. Cancel safe: a byte is either in the buffer or still in the stream.
    pub async fn fill(&mut self, stream: &mut Transport) -> Result<Filled, ReadError> {
        match stream {
            Transport::Plain(stream) => self.fill_plain(stream).await,
            Transport::Tls(stream) => self.fill_from(stream.as_mut()).await,
            Transport::Node(stream) => self.fill_from(stream).await,
        }
    }

    async fn fill_plain(&mut self, stream: &TcpStream) -> Result<Filled, ReadError> {
        loop {
            stream.readable().await?;
            self.make_room().await?;
            match stream.try_read_buf(&mut self.buffer) {
                Ok(0) => return Ok(Filled::End),
                Ok(_) => return Ok(Filled::More),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => self.drop_empty(),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// For what is no plain socket.
    async fn fill_from(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> Result<Filled, ReadError> {
        if !self.buffer.is_empty() {
            self.make_room().await?;
        }
        let read = poll_fn(|context| {
            // It has none left if it was dropped while the connection was idle.
            if self.buffer.capacity() == self.buffer.len() {
                self.buffer.reserve(FREE_BYTES);
                self.allocated = self.buffer.capacity();
            }
            let read = poll_read(stream, context, &mut self.buffer);
            if read.is_pending() {
                self.drop_empty();
            }
            read
        });
        match read.await? {
            0 => Ok(Filled::End),
            _ => Ok(Filled::More),
        }
    }

    /// Received bytes that are not part of a returned frame.
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    pub fn reserved_bytes(&self) -> usize {
        self.hold.bytes()
    }

    /// Whether part of a frame has arrived and uses memory of the budget.
    pub fn holds_memory(&self) -> bool {
        !self.buffer.is_empty() && !self.hold.is_empty()
    }

    /// The length of the frame at the start of the buffer.
    fn announced(&self) -> Result<Option<usize>, ReadError> {
        let Some(head) = self.buffer.first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = i32::from_be_bytes(*head);
        match usize::try_from(length) {
            Ok(bytes) if bytes <= self.frame_bytes_max => Ok(Some(bytes)),
            Ok(bytes @ ..=oversize::BYTES_MAX) if self.is_logged_in => Ok(Some(bytes)),
            Ok(_) | Err(_) => Err(ReadError::FrameLength(length)),
        }
    }

    async fn make_room(&mut self) -> Result<(), ReadError> {
        let have = self.buffer.len();
        // Slightly more than the last frame, because the sizes of a producer's frames vary a little.
        let usual = (self.last_frame_bytes + self.last_frame_bytes / 8).max(FREE_BYTES);
        let announced = if self.oversize.is_some() {
            // Discarding never waits for anything else, so a fast sender could keep the thread.
            tokio::task::consume_budget().await;
            None
        } else {
            self.announced()?.filter(|&length| length <= self.frame_bytes_max)
        };
        let wanted = match announced {
            None if self.oversize.is_some() && !self.budget.is_scarce() => SHARED_BYTES_MAX,
            None if usual > GUESSED_BYTES_MAX || self.budget.is_scarce() => FREE_BYTES,
            None => usual,
            Some(length) => {
                let missing = (LENGTH_BYTES + length).saturating_sub(have).max(1);
                missing.min(usual.max(have * GROWTH).max(2 * self.peak_frame_bytes))
            }
        };
        if self.buffer.capacity() - have >= wanted.min(ROOM_BYTES_MIN) {
            return Ok(());
        }
        // If parts of frames filled the budget, none of the frames could be completed.
        let whole = announced.filter(|_| self.budget.is_scarce());
        let reserved = whole.map_or(0, |length| LENGTH_BYTES + length).max(have + wanted);
        self.hold.grow_to(reserved.saturating_sub(FREE_BYTES)).await?;
        self.buffer.reserve(wanted);
        self.allocated = self.buffer.capacity();
        Ok(())
    }

    fn drop_empty(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            self.hold = self.budget.hold();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    async fn pair() -> (TcpStream, Transport) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (client, Transport::Plain(listener.accept().await.unwrap().0))
    }

    fn reader(budget: &Budget) -> FrameReader {
        FrameReader::new(budget.clone(), 1 << 20)
    }

    fn framed(body: &[u8]) -> Vec<u8> {
        let mut bytes = i32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
        bytes.extend_from_slice(body);
        bytes
    }

    #[tokio::test]
    async fn frames_are_cut_whatever_the_pieces() {
        let budget = Budget::new(4 << 20, Duration::from_secs(1));
        let (mut client, mut server) = pair().await;
        let bodies: Vec<Vec<u8>> = [0, 1, 5000, 3, 700_000, 2].iter().map(|&n| vec![n as u8; n]).collect();
        let sent: Vec<u8> = bodies.iter().flat_map(|body| framed(body)).collect();
        let writer = tokio::spawn(async move {
            for piece in sent.chunks(3777) {
                client.write_all(piece).await.unwrap();
            }
            client
        });
        let mut reader = reader(&budget);
        let mut frames = Vec::new();
        while frames.len() < bodies.len() {
            match reader.next_frame().unwrap() {
                Some(frame) => frames.push(frame),
                None => assert_eq!(reader.fill(&mut server).await.unwrap(), Filled::More),
            }
        }
        assert_eq!(
            frames.iter().map(|frame| frame.bytes.to_vec()).collect::<Vec<_>>(),
            bodies
        );
        assert!(budget.free_bytes() < 4 << 20, "the large frame holds memory");
        drop(frames);
        assert_eq!(
            (budget.free_bytes(), reader.buffered(), reader.buffer.capacity()),
            (4 << 20, 0, 0)
        );
        drop(writer.await.unwrap());
        assert_eq!(reader.fill(&mut server).await.unwrap(), Filled::End);
    }

    /// Otherwise one byte would keep a request that has been answered, and whose memory is free for others.
    #[test]
    fn a_small_part_does_not_keep_a_large_buffer() {
        for (length, is_shared) in [(20_000, true), (700_000, false)] {
            let mut reader = reader(&Budget::new(4 << 20, Duration::from_secs(1)));
            let sent = [framed(&vec![1; length]), framed(b"small"), vec![0]].concat();
            reader.buffer = BytesMut::from(&sent[..]);
            reader.allocated = reader.buffer.capacity();
            let memory = reader.buffer.as_ptr_range();
            let [large, small] = [(); 2].map(|()| reader.next_frame().unwrap().unwrap().bytes);
            let parts = [&large[..], &small[..], &reader.buffer[..]];
            assert_eq!(parts.map(<[u8]>::len), [length, 5, 1]);
            let kept = parts.map(|part| memory.contains(&part.as_ptr()));
            assert_eq!(kept, [true, is_shared, is_shared], "{length}");
        }
    }

    #[tokio::test]
    async fn an_announced_length_allocates_nothing() {
        let budget = Budget::new(64 << 20, Duration::from_secs(1));
        let (mut client, mut server) = pair().await;
        client.write_all(&(1i32 << 20).to_be_bytes()).await.unwrap();
        client.write_all(b"half").await.unwrap();
        let mut reader = reader(&budget);
        while reader.buffered() < 8 {
            reader.fill(&mut server).await.unwrap();
            assert!(reader.next_frame().unwrap().is_none());
        }
        assert!(
            reader.buffer.capacity() <= 2 * FREE_BYTES,
            "{}",
            reader.buffer.capacity()
        );
        for length in [-1, i32::MIN, i32::MAX, (1 << 20) + 1] {
            let (mut client, mut server) = pair().await;
            client.write_all(&length.to_be_bytes()).await.unwrap();
            let mut reader = FrameReader::new(budget.clone(), 1 << 20);
            while reader.buffered() < 4 {
                reader.fill(&mut server).await.unwrap();
            }
            assert!(matches!(reader.next_frame(), Err(ReadError::FrameLength(bad)) if bad == length));
        }
    }
}
