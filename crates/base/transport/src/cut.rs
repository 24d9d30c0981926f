//! The switch with which `klamm dev` cuts this process off from the network. Nothing else ever moves it, and while it is
//! not moved, it costs one look at a flag for each read and write.
//!
//! While the process is cut off, its connections carry no byte, none is opened, accepted or closed, and nobody is told:
//! both sides find out by their timeouts. What was sent meanwhile arrives afterwards, as with TCP over a link that comes
//! back. Unlike there, the kernel still completes the handshakes of those who connect, and the process doesn't reach itself.

use std::error::Error;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::channel::CONNECT_TIMEOUT;

static IS_CUT: AtomicBool = AtomicBool::new(false);
static RECONNECTED: Notify = Notify::const_new();
/// The connections that this process has given up while it is cut off. Closing them would tell the other side. They
/// can't be more than were open before.
static GIVEN_UP: Mutex<Vec<OwnedFd>> = Mutex::new(Vec::new());

pub(crate) type Failure = Box<dyn Error + Send + Sync>;
type Waiting = Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>;

/// Cuts this process off, until [`reconnect`].
pub fn cut_off() {
    IS_CUT.store(true, Ordering::SeqCst);
}

/// Lets everything go on that has waited.
pub fn reconnect() {
    let mut given_up = GIVEN_UP.lock();
    IS_CUT.store(false, Ordering::SeqCst);
    given_up.clear();
    RECONNECTED.notify_waiters();
}

/// Returns at once, unless this process is cut off.
pub async fn connected() {
    if is_cut() {
        // In a box, so that the futures of the callers stay small.
        Box::pin(reconnected()).await;
    }
}

fn is_cut() -> bool {
    IS_CUT.load(Ordering::SeqCst)
}

async fn reconnected() {
    loop {
        let told = RECONNECTED.notified();
        if !is_cut() {
            return;
        }
        told.await;
    }
}

/// Times out like a connection attempt if this process is cut off.
pub(crate) async fn may_connect() -> io::Result<()> {
    if is_cut() && timeout(CONNECT_TIMEOUT, reconnected()).await.is_err() {
        return Err(io::ErrorKind::TimedOut.into());
    }
    Ok(())
}

/// A connection that stands still while this process is cut off.
pub struct Cuttable {
    stream: TcpStream,
    reader: Waiting,
    writer: Waiting,
    handle: Option<Arc<std::net::TcpStream>>,
}

impl Cuttable {
    pub fn socket(&self) -> &TcpStream {
        &self.stream
    }

    /// A handle with which another task can close the connection. The handle does not keep the connection open.
    pub(crate) fn handle(&mut self) -> io::Result<Weak<std::net::TcpStream>> {
        let duplicate = self.stream.as_fd().try_clone_to_owned()?;
        Ok(Arc::downgrade(self.handle.insert(Arc::new(duplicate.into()))))
    }

    /// The stream, once it may be written to.
    fn poll_writable(&mut self, cx: &mut Context<'_>) -> Poll<Pin<&mut TcpStream>> {
        ready!(poll_connected(&mut self.writer, cx));
        Poll::Ready(Pin::new(&mut self.stream))
    }
}

fn poll_connected(waiting: &mut Waiting, cx: &mut Context<'_>) -> Poll<()> {
    if is_cut() {
        let until = waiting.get_or_insert_with(|| Box::pin(reconnected()));
        ready!(until.as_mut().poll(cx));
    }
    *waiting = None;
    Poll::Ready(())
}

impl From<TcpStream> for Cuttable {
    fn from(stream: TcpStream) -> Cuttable {
        Cuttable {
            stream,
            reader: None,
            writer: None,
            handle: None,
        }
    }
}

impl std::fmt::Debug for Cuttable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.stream.fmt(f)
    }
}

impl Drop for Cuttable {
    fn drop(&mut self) {
        if is_cut() {
            let mut given_up = GIVEN_UP.lock();
            // It may have been reconnected before the lock was free.
            if is_cut() {
                given_up.extend(self.stream.as_fd().try_clone_to_owned());
            }
        }
    }
}

impl AsyncRead for Cuttable {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(poll_connected(&mut self.reader, cx));
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Cuttable {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_writable(cx)).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_writable(cx)).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// A socket keeps nothing back.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Doesn't wait, as the kernel doesn't. The other side learns of the end when the connection is closed.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if is_cut() {
            Poll::Ready(Ok(()))
        } else {
            Pin::new(&mut self.stream).poll_shutdown(cx)
        }
    }
}
