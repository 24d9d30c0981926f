//! Counts the bytes that a connection between nodes has carried. gRPC only delivers whole messages, and on a slow link
//! the last byte of a large one arrives long after the first. So whether the other end is silent is decided here, by
//! bytes.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use klamm_types::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::transport::server::Connected;

use crate::HangUps;

/// The most that an idle connection carries in a second: pings and their answers.
const IDLE_BYTES_PER_SECOND: u64 = 256;

/// The bytes of a channel's connections, counted by [`Watched`].
#[derive(Debug)]
pub struct Traffic {
    begin: Instant,
    /// When bytes last arrived, in microseconds since `begin`.
    heard: AtomicU64,
    received: AtomicU64,
    /// Bytes that the operating system has accepted for sending.
    written: AtomicU64,
    wrote: Notify,
    is_admitted: AtomicBool,
}

/// The other end has sent no byte for longer than allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Silent;

impl Default for Traffic {
    fn default() -> Traffic {
        Traffic {
            begin: Instant::now(),
            heard: AtomicU64::new(0),
            received: AtomicU64::new(0),
            written: AtomicU64::new(0),
            wrote: Notify::new(),
            is_admitted: AtomicBool::new(false),
        }
    }
}

impl Traffic {
    /// Notes that the server has recognised the caller of an accepted connection, which is then safe from eviction.
    pub fn admit(&self) {
        self.is_admitted.store(true, Ordering::Relaxed);
    }

    pub fn is_admitted(&self) -> bool {
        self.is_admitted.load(Ordering::Relaxed)
    }

    /// Waits for `future` as long as bytes arrive: from now on, no pause between them may be longer than `silence_max`.
    pub async fn unless_silent<F: Future>(&self, silence_max: Duration, future: F) -> Result<F::Output, Silent> {
        let mut future = pin!(future);
        let mut last = Instant::now();
        loop {
            if let Ok(output) = timeout_at(last + silence_max, &mut future).await {
                return Ok(output);
            }
            let heard = self.heard_at();
            if heard <= last {
                return Err(Silent);
            }
            last = heard;
        }
    }

    /// Waits for `call`, unless almost no bytes move in either direction for `silence_max`. So a call that has much to
    /// send may take any time. Silence is noticed after at most twice `silence_max`.
    pub async fn while_moving<F: Future>(&self, silence_max: Duration, call: F) -> Result<F::Output, Silent> {
        let idle = (silence_max.as_secs_f64() * IDLE_BYTES_PER_SECOND as f64) as u64;
        let mut call = pin!(call);
        let mut seen = self.carried();
        loop {
            if let Ok(outcome) = timeout(silence_max, &mut call).await {
                return Ok(outcome);
            }
            let carried = self.carried();
            if carried - seen <= idle {
                return Err(Silent);
            }
            seen = carried;
        }
    }

    /// Bytes in both directions.
    fn carried(&self) -> u64 {
        self.received.load(Ordering::Acquire) + self.written()
    }

    /// Bytes that the operating system has accepted for sending so far.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// Waits until this many bytes have been accepted for sending. Only one task may wait at a time.
    pub async fn until_written(&self, bytes: u64) {
        while self.written() < bytes {
            self.wrote.notified().await;
        }
    }

    fn heard_at(&self) -> Instant {
        self.begin + Duration::from_micros(self.heard.load(Ordering::Acquire))
    }

    fn read(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::AcqRel);
        let since = u64::try_from(self.begin.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.heard.store(since, Ordering::Release);
    }

    fn wrote(&self, bytes: usize) {
        self.written.fetch_add(bytes as u64, Ordering::AcqRel);
        self.wrote.notify_one();
    }
}

/// A connection whose bytes are counted.
#[derive(Debug)]
pub struct Watched<S> {
    stream: S,
    traffic: Arc<Traffic>,
    /// The node that was dialled, and the place for its hang-up.
    dialled: Option<(NodeId, HangUps)>,
}

impl<S> Watched<S> {
    pub fn new(stream: S, traffic: Arc<Traffic>) -> Watched<S> {
        Watched {
            stream,
            traffic,
            dialled: None,
        }
    }

    pub(crate) fn reporting(mut self, node: NodeId, hang_ups: HangUps) -> Watched<S> {
        self.dialled = Some((node, hang_ups));
        self
    }

    pub(crate) fn get_ref(&self) -> &S {
        &self.stream
    }

    fn note_hang_up(&mut self) {
        if let Some((node, hang_ups)) = self.dialled.take() {
            hang_ups.note(node);
        }
    }

    fn note_error(&mut self, error: &io::Error) {
        if matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe) {
            self.note_hang_up();
        }
    }
}

/// A server finds the traffic of a request's connection in the request's extensions.
impl<S> Connected for Watched<S> {
    type ConnectInfo = Arc<Traffic>;

    fn connect_info(&self) -> Arc<Traffic> {
        Arc::clone(&self.traffic)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer)).inspect_err(|error| self.note_error(error))?;
        let read = buffer.filled().len() - before;
        if read > 0 {
            self.traffic.read(read);
        } else if buffer.remaining() > 0 {
            self.note_hang_up();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        let written = written.inspect_err(|error| self.note_error(error))?;
        self.traffic.wrote(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, pieces));
        let written = written.inspect_err(|error| self.note_error(error))?;
        self.traffic.wrote(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The peer's close is now only a reply.
        self.dialled = None;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::sleep;

    use super::*;

    const SILENCE_MAX: Duration = Duration::from_secs(2);

    fn watched() -> (Watched<DuplexStream>, DuplexStream, Arc<Traffic>) {
        let (near, far) = duplex(8);
        let traffic = Arc::new(Traffic::default());
        (Watched::new(near, Arc::clone(&traffic)), far, traffic)
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_may_take_long_as_long_as_its_bytes_come() {
        let (mut near, mut far, traffic) = watched();
        let begin = Instant::now();
        let sending = async {
            for _ in 0..5 {
                sleep(Duration::from_millis(1_900)).await;
                far.write_all(b"x").await.unwrap();
            }
        };
        let mut message = [0; 5];
        let (read, ()) = tokio::join!(
            traffic.unless_silent(SILENCE_MAX, near.read_exact(&mut message)),
            sending
        );
        assert_eq!((read.unwrap().unwrap(), begin.elapsed().as_millis()), (5, 9_500));

        // The other end sends something, and then falls silent in the middle of a message.
        let begin = Instant::now();
        let sending = async {
            sleep(Duration::from_millis(500)).await;
            far.write_all(b"x").await.unwrap();
        };
        let (read, ()) = tokio::join!(
            traffic.unless_silent(SILENCE_MAX, near.read_exact(&mut message)),
            sending
        );
        assert_eq!((read.unwrap_err(), begin.elapsed().as_millis()), (Silent, 2_500));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_sent_counts_once_it_is_taken() {
        let (mut near, mut far, traffic) = watched();
        let reading = async {
            sleep(Duration::from_secs(3)).await;
            far.read_exact(&mut [0; 12]).await.unwrap();
        };
        let begin = Instant::now();
        let waiting = async {
            traffic.until_written(8).await;
            assert_eq!(begin.elapsed(), Duration::ZERO);
            traffic.until_written(12).await;
            assert_eq!(begin.elapsed(), Duration::from_secs(3));
        };
        let (written, (), ()) = tokio::join!(near.write_all(&[0; 12]), reading, waiting);
        written.unwrap();
        assert_eq!(traffic.written(), 12);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_lasts_as_long_as_something_moves() {
        let traffic = Arc::new(Traffic::default());
        let mut stream = Watched::new(tokio::io::sink(), Arc::clone(&traffic));
        let sending = async {
            for _ in 0..20 {
                sleep(Duration::from_millis(1_400)).await;
                stream.write_all(&[0; 1_000]).await.unwrap();
            }
            "sent"
        };
        assert_eq!(traffic.while_moving(SILENCE_MAX, sending).await, Ok("sent"));
    }

    #[tokio::test(start_paused = true)]
    async fn pings_alone_do_not_keep_a_call_alive() {
        let traffic = Arc::new(Traffic::default());
        let mut stream = Watched::new(tokio::io::sink(), Arc::clone(&traffic));
        let begin = Instant::now();
        let stuck = async {
            stream.write_all(&[0; 10_000]).await.unwrap();
            loop {
                sleep(Duration::from_millis(500)).await;
                stream.write_all(&[0; 17]).await.unwrap();
            }
        };
        assert_eq!(traffic.while_moving(SILENCE_MAX, stuck).await, Err::<(), _>(Silent));
        assert!(begin.elapsed() <= 2 * SILENCE_MAX);
    }
}
