//! Finds out whether a process is dead, alive, or replaced by another one, by connecting to its address. What the
//! answer means is decided elsewhere.
//!
//! A name may resolve slowly, or to the address of an earlier process. So a process is *located* while it is healthy, and
//! a probe goes to the addresses at which the process identified itself then.
//!
//! The times below are for a local network, and grow with the measured round trip.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use klamm_proto::quorum::v1 as wire;
use klamm_proto::quorum::v1::identity_client::IdentityClient;
use klamm_types::{ClusterId, Incarnation, NodeId};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout};
use tonic::transport::{Channel, Endpoint};

use crate::channel::endpoint;
use crate::dialer::Dialer;
use crate::tcp::tcp;

/// How often a connection is attempted while nothing is known.
const INTERVAL: Duration = Duration::from_millis(20);
/// The first pause after a connection has broken. A dying process often closes its listener just after its connections.
const FIRST_RETRY: Duration = Duration::from_millis(1);
/// How long a probe waits for a process to identify itself, which may be busy.
const TIMEOUT: Duration = Duration::from_millis(150);
/// How long a probe waits for the first sign that a machine has the address. Its kernel accepts and refuses connections
/// even while all its processes are busy or stopped, so that takes one round trip. By then three attempts are under way,
/// because a packet may be lost.
const SILENCE_MAX: Duration = Duration::from_millis(60);
/// How long an attempt to locate a process may take. No failover waits for it.
pub const LOCATE_TIMEOUT: Duration = Duration::from_secs(1);

/// The node that should be found at the address.
#[derive(Clone, Copy, Debug)]
pub struct Expected {
    pub cluster: ClusterId,
    pub node: NodeId,
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probed {
    /// The machine is up, and no process listens on the port.
    Refused,
    /// A process answered with this incarnation.
    Identified {
        incarnation: Incarnation,
    },
    NoAnswer,
}

/// Connects until the connection is refused or a node identifies itself, for at most `TIMEOUT`, or `SILENCE_MAX` if
/// the address is silent. A node of another cluster, or with another id, is reported as another incarnation. A
/// connection that opens and then breaks is no answer: a proxy accepts connections for a dead process, and the kernel
/// for a stopped one. Silence is limited because the address of a killed container refuses connections only for a
/// moment, if at all.
///
/// `process` is the incarnation in question, if the caller knows it. Unless that process was located, the address of a
/// name may be stale, so only an answer from the expected node counts.
pub async fn probe(dialer: &Dialer, address: &str, expected: Expected, process: Option<Incarnation>) -> Probed {
    let Ok(endpoint) = endpoint(address) else {
        return Probed::NoAnswer;
    };
    let asked = async {
        let Some(name) = dialer.name(address) else {
            return ask(dialer, &endpoint, &[], expected).await;
        };
        if let Some(located) = process.and_then(|process| name.location(process)) {
            return ask(dialer, &endpoint, &located, expected).await;
        }
        loop {
            if let Ok(resolved) = name.resolve().await
                && let Probed::Identified { incarnation } = ask(dialer, &endpoint, &resolved, expected).await
                && incarnation != Incarnation::ZERO
            {
                return Probed::Identified { incarnation };
            }
            sleep(INTERVAL).await;
        }
    };
    timeout(TIMEOUT + dialer.round_trips().allowance(expected.node), asked)
        .await
        .unwrap_or(Probed::NoAnswer)
}

/// Whether `address` leads to this process now. If so, later probes of the process need no lookup.
pub async fn locate(dialer: &Dialer, address: &str, expected: Expected, incarnation: Incarnation) -> bool {
    let name = dialer.name(address);
    let found = async {
        let endpoint = endpoint(address).ok()?;
        let resolved = match &name {
            Some(name) => name.resolve().await.ok()?,
            None => Vec::new(),
        };
        let connection = connect(dialer, &endpoint, &resolved).await.ok()?;
        (identify(connection, expected).await? == incarnation).then_some(resolved)
    };
    let limit = LOCATE_TIMEOUT + dialer.round_trips().allowance(expected.node);
    let Ok(Some(addresses)) = timeout(limit, found).await else {
        return false;
    };
    if let Some(name) = name {
        name.set_location(incarnation, addresses);
    }
    true
}

/// Whether a probe of this process needs no lookup.
pub fn is_located(dialer: &Dialer, address: &str, incarnation: Incarnation) -> bool {
    dialer
        .name(address)
        .is_none_or(|name| name.location(incarnation).is_some())
}

async fn ask(dialer: &Dialer, endpoint: &Endpoint, resolved: &[SocketAddr], expected: Expected) -> Probed {
    let mut pause = FIRST_RETRY;
    loop {
        let next = Instant::now() + pause;
        pause = INTERVAL.min(pause * 2);
        match knock(dialer, endpoint, resolved, dialer.round_trips().to(expected.node)).await {
            Knocked::Silence => return Probed::NoAnswer,
            Knocked::Refused => return Probed::Refused,
            Knocked::Opened(connection) => {
                if let Some(incarnation) = identify(connection, expected).await {
                    return Probed::Identified { incarnation };
                }
            }
        }
        sleep_until(next).await;
    }
}

/// What happened when somebody connected to an address.
enum Knocked {
    Opened(Channel),
    /// The machine answered that no process listens there.
    Refused,
    Silence,
}

async fn knock(dialer: &Dialer, endpoint: &Endpoint, resolved: &[SocketAddr], round_trip: Duration) -> Knocked {
    let mut attempts = FuturesUnordered::new();
    let mut next = interval(INTERVAL + round_trip / 2);
    next.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silence = pin!(sleep(SILENCE_MAX + round_trip * 3));
    loop {
        // What has arrived is seen before the time is, in case this process was late itself.
        tokio::select! {
            biased;
            Some(attempt) = attempts.next() => match attempt {
                Ok(connection) => return Knocked::Opened(connection),
                Err(error) if is_refused(&error) => return Knocked::Refused,
                // For example, no route: somebody else said so.
                Err(_) => {}
            },
            () = &mut silence => return Knocked::Silence,
            _ = next.tick() => attempts.push(connect(dialer, endpoint, resolved)),
        }
    }
}

async fn connect(
    dialer: &Dialer,
    endpoint: &Endpoint,
    resolved: &[SocketAddr],
) -> Result<Channel, tonic::transport::Error> {
    let mut connector = tcp(LOCATE_TIMEOUT);
    connector.addresses = Some(resolved.to_vec());
    dialer.connect_plain(endpoint, connector).await
}

fn is_refused(error: &(dyn Error + 'static)) -> bool {
    let cause = klamm_types::causes(error).find_map(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// The incarnation at the other end, or zero if that process is not the expected node.
async fn identify(connection: Channel, expected: Expected) -> Option<Incarnation> {
    let reply = IdentityClient::new(connection).identify(wire::IdentifyRequest {}).await;
    let reply = reply.ok()?.into_inner();
    let cluster_fits = reply.cluster_id.as_ref() == expected.cluster.as_bytes();
    let incarnation = match Incarnation::from_slice(&reply.incarnation) {
        Some(incarnation) if cluster_fits && reply.node_id == expected.node.0 => incarnation,
        _ => Incarnation::ZERO,
    };
    Some(incarnation)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpSocket, TcpStream};
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;

    use super::*;
    use crate::names::Name;
    use crate::{IdentityService, NodeIdentity};

    #[tokio::test]
    async fn a_stale_name_neither_condemns_a_live_process_nor_hides_a_dead_one() {
        let (cluster, node, incarnation) = (ClusterId::from_u128(1), NodeId(1), Incarnation::from_u128(7));
        let (dialer, expected) = (Dialer::default(), Expected { cluster, node });
        let listener = TcpListener::bind("127.0.9.1:0").await.unwrap();
        let new = listener.local_addr().unwrap();
        let old = SocketAddr::from(([127, 0, 9, 2], new.port()));
        let service = IdentityService::server(NodeIdentity::new(node, incarnation, Some(cluster)), Vec::new());
        let server = Server::builder().add_service(service);
        let server = tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        let (address, record) = (format!("moved.test:{}", new.port()), Arc::new(Mutex::new(old)));
        let answer = Arc::clone(&record);
        Name::with_resolver(&address, Box::new(move || Ok(vec![*answer.lock()])));

        // The old address refuses connections, and later belongs to another process.
        assert_eq!(
            probe(&dialer, &address, expected, Some(incarnation)).await,
            Probed::NoAnswer
        );
        assert!(!locate(&dialer, &address, expected, incarnation).await);
        let _stranger = TcpListener::bind(old).await.unwrap();
        let uri = endpoint(&address).unwrap().uri().clone();
        let mut misdirected = tcp(LOCATE_TIMEOUT).connect(uri).await.unwrap().into_inner();

        *record.lock() = new;
        while !locate(&dialer, &address, expected, incarnation).await {}
        assert_eq!(misdirected.read(&mut [0]).await.unwrap(), 0);
        assert!(!is_located(&dialer, &address, Incarnation::from_u128(8)));

        *record.lock() = old;
        server.abort();
        assert!(server.await.is_err());
        assert_eq!(
            probe(&dialer, &address, expected, Some(incarnation)).await,
            Probed::Refused
        );
    }

    async fn knocked(address: SocketAddr) -> Knocked {
        knock(
            &Dialer::default(),
            &endpoint(&address.to_string()).unwrap(),
            &[],
            Duration::ZERO,
        )
        .await
    }

    #[tokio::test]
    async fn a_busy_process_is_not_a_silent_address() {
        let busy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let knocked_at_busy = knocked(busy.local_addr().unwrap()).await;
        assert!(matches!(knocked_at_busy, Knocked::Opened(_)));

        // The queue of this listener is full, so the kernel drops further attempts.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let full = socket.listen(0).unwrap();
        let _filling = TcpStream::connect(full.local_addr().unwrap()).await.unwrap();
        assert!(matches!(knocked(full.local_addr().unwrap()).await, Knocked::Silence));

        let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        assert!(matches!(knocked(free).await, Knocked::Refused));
    }
}
