//! Sorts accepted connections by their first bytes, sets up TLS for those that begin it, and passes each to its server.
//!
//! TLS is set up on the runtime that then serves the connection. Only a few handshakes may be under way at the same time:
//! they cost processor time, which Raft on the same threads needs.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_transport::tls::{self, NodeStream};
use klamm_transport::traffic::{Traffic, Watched};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tonic::transport::server::Connected;

use super::kafka::{FrontEnd, KAFKA_PREFACE};
use super::strangers::{Admission, Stranger};
use super::{Accepted, DATA_PREFACE, DataServers, GrpcTls, Incoming, NodeTls, UNSENT_BYTES_MAX, misdirected};
use crate::closing::OrderlyStream;
use crate::data_threads::DataThreads;
use crate::pending_connections::PendingPermit;

/// A connection that has not shown by then which kind it is gets closed.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// The first byte of TLS: the type of a record with a handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// How long the other side may take to set up TLS.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Handshakes from addresses where no node was met. Each costs a fraction of a millisecond of a processor, but several
/// milliseconds if this node's key is RSA-4096. Behind so many, Raft's heartbeats are late by less than a tenth of a
/// second.
pub(super) const HANDSHAKES_MAX: usize = 32;
/// Open connections of those who are not shown to be nodes.
pub(super) const STRANGERS_MAX: usize = 64;

/// What connections are passed to.
pub(super) struct Acceptor {
    control: Incoming,
    /// For those who are not shown to be nodes. `None`: everybody counts as a node.
    strangers: Option<Incoming<Stranger>>,
    data: DataServers,
    kafka: FrontEnd,
    threads: DataThreads,
    tls: NodeTls,
    handshakes: Admission,
    admission: Admission,
}

/// The servers that connections are sorted to.
pub(super) struct Servers {
    pub control: Incoming,
    pub strangers: Option<Incoming<Stranger>>,
    pub data: DataServers,
    pub kafka: FrontEnd,
    /// Where connections to the front end are served.
    pub threads: DataThreads,
}

/// Why a connection has no server.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the peer closed it without sending anything")]
    Read(#[from] io::Error),
    #[error("the peer sent nothing before the timeout")]
    Silent,
    #[error("too many connections are setting up TLS")]
    TooMany,
    #[error("the TLS handshake timed out")]
    Slow,
    #[error("the TLS handshake failed")]
    Tls(#[source] io::Error),
    #[error("only nodes may connect, and the peer presented no node certificate")]
    Stranger,
    #[error("too many connections without a node certificate")]
    TooManyStrangers,
}

/// What the first bytes of a connection ask for.
enum Lane {
    Control,
    Data,
    Kafka,
    Misdirected,
}

/// The server that a connection is meant for.
enum Target {
    Control,
    Data(Incoming),
    FrontEnd,
}

impl Acceptor {
    pub fn new(servers: Servers, tls: NodeTls) -> Acceptor {
        Acceptor {
            control: servers.control,
            strangers: servers.strangers,
            data: servers.data,
            kafka: servers.kafka,
            threads: servers.threads,
            handshakes: Admission::new(HANDSHAKES_MAX, Arc::clone(&tls.nodes)),
            admission: Admission::new(STRANGERS_MAX, Arc::clone(&tls.nodes)),
            tls,
        }
    }

    /// Passes a connection to the runtime that it is meant for.
    pub async fn sort(self: Arc<Self>, stream: TcpStream, peer: SocketAddr, mut pending_permit: PendingPermit) {
        let sorted = pending_permit
            .unless_evicted(timeout(PREFACE_TIMEOUT, read_preface(stream)))
            .await;
        let (stream, lane) = match sorted
            .and_then(Result::ok)
            .ok_or(Refusal::Silent)
            .and_then(|read| Ok(read?))
        {
            Ok(sorted) => sorted,
            Err(refusal) => {
                tracing::debug!(%peer, reason = %refusal, "closed a gRPC connection");
                return;
            }
        };
        let (runtime, target) = match lane {
            Lane::Misdirected if self.tls.mode != GrpcTls::Required => {
                tracing::debug!(%peer, "a Kafka client has connected to the gRPC port");
                let refusal = timeout(PREFACE_TIMEOUT, misdirected::refuse(stream));
                return drop(pending_permit.unless_evicted(refusal).await);
            }
            Lane::Control | Lane::Misdirected => {
                return self.serve(stream, peer, Target::Control, pending_permit).await;
            }
            Lane::Data => {
                if let Err(error) = klamm_os::socket::limit_unsent(&stream, UNSENT_BYTES_MAX) {
                    tracing::debug!(%peer, %error, "cannot limit a connection's unsent bytes on this system");
                }
                let Some((runtime, incoming)) = self.data.next() else {
                    return;
                };
                (runtime, Target::Data(incoming))
            }
            Lane::Kafka => (self.threads.next().clone(), Target::FrontEnd),
        };
        if let Ok(stream) = moved(stream, &runtime) {
            runtime.spawn(async move { self.serve(stream, peer, target, pending_permit).await });
        }
    }

    /// Passes a connection on, after TLS is set up.
    async fn serve(&self, stream: TcpStream, peer: SocketAddr, target: Target, pending_permit: PendingPermit) {
        let served = match self.secured(stream, peer, pending_permit).await {
            Ok(stream) if self.is_node(&stream) => {
                if let NodeStream::Tls(_) = stream {
                    self.tls.nodes.add(peer.ip());
                }
                self.pass_on(stream, peer, target).await;
                Ok(())
            }
            Ok(stream) => match (&self.strangers, target) {
                (Some(strangers), Target::Control) => match self.admission.take(peer.ip()) {
                    Some(permit) => {
                        drop(strangers.send(Ok(Stranger::new(stream, permit))).await);
                        Ok(())
                    }
                    None => Err(Refusal::TooManyStrangers),
                },
                _ => Err(Refusal::Stranger),
            },
            Err(refusal) => Err(refusal),
        };
        if let Err(refusal) = served {
            self.tls.refused.fetch_add(1, Ordering::Relaxed);
            let cause = std::error::Error::source(&refusal).map(ToString::to_string);
            tracing::debug!(%peer, reason = %refusal, cause, "refused a gRPC connection");
        }
    }

    /// Gives the connection of a node to its server. A server takes none only if the node stops.
    async fn pass_on(&self, stream: Accepted, peer: SocketAddr, target: Target) {
        match target {
            Target::Control => drop(self.control.send(Ok(stream)).await),
            Target::Data(server) => drop(server.send(Ok(stream)).await),
            Target::FrontEnd => {
                let traffic = stream.connect_info().traffic;
                if let Err(error) = self.kafka.serve(stream, &traffic, self.data.are_there()).await {
                    tracing::debug!(%peer, %error, "a node's connection to the front end ended early");
                }
            }
        }
    }

    /// Sets up TLS, if the other side begins it.
    async fn secured(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        mut pending_permit: PendingPermit,
    ) -> Result<Accepted, Refusal> {
        let traffic = Arc::new(Traffic::default());
        let watched = |stream: TcpStream, pending_permit| {
            let stream = OrderlyStream::from(stream).with_pending_permit(pending_permit, Arc::clone(&traffic));
            Watched::new(stream, Arc::clone(&traffic))
        };
        let Some(certificates) = &self.tls.certificates else {
            return Ok(NodeStream::Plain(watched(stream, pending_permit)));
        };
        let first = pending_permit
            .unless_evicted(timeout(HANDSHAKE_TIMEOUT, first_byte(&stream)))
            .await;
        if first.and_then(Result::ok).ok_or(Refusal::Silent)?? != TLS_HANDSHAKE {
            return Ok(NodeStream::Plain(watched(stream, pending_permit)));
        }
        let _permit = self.handshakes.take(peer.ip()).ok_or(Refusal::TooMany)?;
        // From here on, the limits for handshakes and strangers apply.
        traffic.admit();
        let accepted = timeout(
            HANDSHAKE_TIMEOUT,
            tls::accept(certificates, watched(stream, pending_permit)),
        )
        .await;
        accepted.map_err(|_| Refusal::Slow)?.map_err(Refusal::Tls)
    }

    /// Whether the services for nodes are open to a connection.
    fn is_node(&self, stream: &Accepted) -> bool {
        match stream {
            NodeStream::Plain(_) => self.tls.mode != GrpcTls::Required,
            // The CA may have signed certificates of clients, too.
            NodeStream::Tls(_) => stream.certified().is_some(),
        }
    }
}

/// Hands a connection over. A socket is watched by the runtime in which it was created, so it has to be registered again
/// in the other one.
fn moved(stream: TcpStream, runtime: &Handle) -> io::Result<TcpStream> {
    let stream = stream.into_std()?;
    let _guard = runtime.enter();
    TcpStream::from_std(stream)
}

async fn first_byte(stream: &TcpStream) -> io::Result<u8> {
    let mut first = [0];
    match stream.peek(&mut first).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(first[0]),
    }
}

async fn read_preface(mut stream: TcpStream) -> io::Result<(TcpStream, Lane)> {
    stream.set_nodelay(true)?;
    match first_byte(&stream).await? {
        misdirected::FIRST_BYTE => return Ok((stream, Lane::Misdirected)),
        first if first != DATA_PREFACE[0] => return Ok((stream, Lane::Control)),
        _ => {}
    }
    let mut preface = [0; DATA_PREFACE.len()];
    stream.read_exact(&mut preface).await?;
    match &preface {
        DATA_PREFACE => Ok((stream, Lane::Data)),
        KAFKA_PREFACE => Ok((stream, Lane::Kafka)),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "an unknown preface")),
    }
}
