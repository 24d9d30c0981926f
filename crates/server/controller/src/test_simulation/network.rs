//! Connections over turmoil's network, which can also be reset, and be slow: everything that a host sends then leaves
//! in order at a limited rate, whichever connection it belongs to.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{Stream, stream};
use klamm_transport::{Dialer, Network, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use tonic::transport::Uri;
use tonic::transport::server::Connected;
use turmoil::net::{TcpListener, TcpStream};

pub const PORT: u16 = 9190;
/// The most that Linux buffers for a connection, unless there is a lower limit.
const SEND_BUFFER_BYTES: usize = 4 * 1024 * 1024;

thread_local! {
    /// How often the connections between two hosts were reset.
    static RESETS: RefCell<BTreeMap<(IpAddr, IpAddr), u64>> = const { RefCell::new(BTreeMap::new()) };
    static DIALS: Cell<u64> = const { Cell::new(0) };
}

/// How many connections were attempted since the last call.
pub fn dials() -> u64 {
    DIALS.take()
}

fn resets(a: IpAddr, b: IpAddr) -> u64 {
    let found = RESETS.try_with(|resets| resets.borrow().get(&(a.min(b), a.max(b))).copied());
    found.ok().flatten().unwrap_or(0)
}

/// Breaks every connection between the two hosts when it is next used.
pub fn reset(a: IpAddr, b: IpAddr) {
    RESETS.with(|resets| *resets.borrow_mut().entry((a.min(b), a.max(b))).or_default() += 1);
}

/// A connection that breaks when the connections between its hosts are reset.
pub struct Connection {
    stream: TcpStream,
    /// Its own address, and the other's.
    ends: (SocketAddr, SocketAddr),
    resets: u64,
    /// How many bytes may wait for a slow link.
    send_buffer: usize,
    until_written: Option<Pin<Box<Sleep>>>,
    until_arrived: Option<Pin<Box<Sleep>>>,
}

impl Connection {
    fn new(stream: TcpStream, send_buffer: usize) -> io::Result<Connection> {
        let ends = (stream.local_addr()?, stream.peer_addr()?);
        let resets = resets(ends.0.ip(), ends.1.ip());
        Ok(Connection {
            stream,
            ends,
            resets,
            send_buffer,
            until_written: None,
            until_arrived: None,
        })
    }

    fn check(&self) -> io::Result<()> {
        if resets(self.ends.0.ip(), self.ends.1.ip()) == self.resets {
            Ok(())
        } else {
            Err(io::ErrorKind::ConnectionReset.into())
        }
    }
}

/// Calls `ask` until it has an answer. In between, waits for the time that it returned.
fn poll_wait(
    wait: &mut Option<Pin<Box<Sleep>>>,
    cx: &mut Context<'_>,
    ask: impl Fn() -> Result<usize, Duration>,
) -> Poll<usize> {
    loop {
        if let Some(waiting) = wait {
            ready!(waiting.as_mut().poll(cx));
        }
        *wait = None;
        match ask() {
            Ok(bytes) => return Poll::Ready(bytes),
            Err(pause) => *wait = Some(Box::pin(sleep(pause))),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        let way = (self.ends.1, self.ends.0);
        let bytes = ready!(poll_wait(&mut self.until_arrived, cx, || arrived(way)));
        let mut part = vec![0; bytes.min(buf.remaining())];
        let mut part = ReadBuf::new(&mut part);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
        read(way, part.filled().len());
        buf.put_slice(part.filled());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check()?;
        let (way, buffer) = (self.ends, self.send_buffer);
        let room = ready!(poll_wait(&mut self.until_written, cx, || room(way, buffer)));
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &bytes[..bytes.len().min(room)]))?;
        sent(way, written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Connected for Connection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

/// Connects over the simulated network.
pub fn dialer() -> Dialer {
    Dialer::over(Arc::new(Simulated))
}

struct Simulated;

impl Network for Simulated {
    fn connect(&self, uri: Uri, send_buffer_bytes: Option<usize>) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        // Linux doubles the size that a program asks for.
        let send_buffer = send_buffer_bytes.map_or(SEND_BUFFER_BYTES, |bytes| 2 * bytes);
        Box::pin(async move {
            DIALS.set(DIALS.get() + 1);
            let host = uri.host().unwrap_or_default().to_owned();
            let stream = TcpStream::connect((host, PORT)).await?;
            Ok(Box::new(Connection::new(stream, send_buffer)?) as Box<dyn Socket>)
        })
    }
}

/// The connections that other hosts open to this one.
pub async fn incoming() -> io::Result<impl Stream<Item = io::Result<Connection>>> {
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    Ok(stream::unfold(listener, |listener| async move {
        let accepted = listener
            .accept()
            .await
            .and_then(|(stream, _)| Connection::new(stream, SEND_BUFFER_BYTES));
        Some((accepted, listener))
    }))
}

/// One direction of a connection: sender and receiver.
pub type Way = (SocketAddr, SocketAddr);

thread_local! {
    static UPLINKS: RefCell<Option<Uplinks>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Uplinks {
    /// How many bytes a host sends in a second. Hosts that are not listed have no limit.
    rates: BTreeMap<IpAddr, u64>,
    /// When everything that a host has sent so far will have left.
    free_at: BTreeMap<IpAddr, Duration>,
    /// The parts that were written and not yet read: when each leaves, and its size.
    parts: BTreeMap<Way, VecDeque<(Duration, usize)>>,
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// While this exists, the rates apply in this thread. No connection may be open when it is created.
pub struct Limited;

impl Limited {
    pub fn begin() -> Limited {
        UPLINKS.set(Some(Uplinks::default()));
        Limited
    }

    pub fn set_rate(host: IpAddr, bytes_per_second: u64) {
        with(|uplinks| uplinks.rates.insert(host, bytes_per_second));
    }
}

impl Drop for Limited {
    fn drop(&mut self) {
        UPLINKS.set(None);
    }
}

fn with<T>(work: impl FnOnce(&mut Uplinks) -> T) -> Option<T> {
    // The variable no longer exists while its thread ends.
    let inside = UPLINKS.try_with(|uplinks| uplinks.borrow_mut().as_mut().map(work));
    inside.ok().flatten()
}

/// How many bytes can be written now if `buffer` bytes may wait to leave, or how long it takes until some can.
pub fn room(way: Way, buffer: usize) -> Result<usize, Duration> {
    let room = with(|uplinks| {
        let waiting = uplinks.parts.entry(way).or_default().iter();
        let waiting: Vec<_> = waiting.filter(|(leaves, _)| *leaves > now()).collect();
        let bytes: usize = waiting.iter().map(|(_, bytes)| bytes).sum();
        match waiting.first() {
            Some((leaves, _)) if bytes >= buffer => Err(*leaves - now()),
            _ => Ok(buffer - bytes),
        }
    });
    room.unwrap_or(Ok(usize::MAX))
}

/// Records that bytes were written. They leave in packets, so that the reader gets some before the last has left.
fn sent(way: Way, bytes: usize) {
    const PACKET_BYTES: usize = 1_448;
    with(|uplinks| {
        let rate = uplinks.rates.get(&way.0.ip());
        let free_at = uplinks.free_at.entry(way.0.ip()).or_default();
        let parts = uplinks.parts.entry(way).or_default();
        let mut rest = bytes;
        while rest > 0 {
            let packet = rest.min(PACKET_BYTES);
            rest -= packet;
            let takes = rate.map_or(Duration::ZERO, |rate| {
                Duration::from_secs_f64(packet as f64 / *rate as f64)
            });
            *free_at = (*free_at).max(now()) + takes;
            parts.push_back((*free_at, packet));
        }
    });
}

/// How many bytes have arrived, or how long it takes until the next ones do. Unlimited if none are on the way.
pub fn arrived(way: Way) -> Result<usize, Duration> {
    let arrived = with(|uplinks| {
        let parts = uplinks.parts.entry(way).or_default();
        let bytes = parts
            .iter()
            .take_while(|(leaves, _)| *leaves <= now())
            .map(|(_, bytes)| bytes);
        match (bytes.sum(), parts.front()) {
            (0, Some((leaves, _))) => Err(*leaves - now()),
            (0, None) => Ok(usize::MAX),
            (bytes, _) => Ok(bytes),
        }
    });
    arrived.unwrap_or(Ok(usize::MAX))
}

pub fn read(way: Way, mut bytes: usize) {
    with(|uplinks| {
        let parts = uplinks.parts.entry(way).or_default();
        while bytes > 0 {
            let Some((_, part)) = parts.front_mut() else { return };
            let taken = bytes.min(*part);
            (*part, bytes) = (*part - taken, bytes - taken);
            if *part == 0 {
                parts.pop_front();
            }
        }
    });
}
