//! Finds out whether a process is dead, alive, or replaced by another one, by connecting to its address. What the
//! answer means is decided elsewhere.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use klamm_proto::quorum::v1 as wire;
use klamm_proto::quorum::v1::identity_client::IdentityClient;
use klamm_types::{ClusterId, Incarnation, NodeId};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout};
use tonic::transport::{Channel, Endpoint};

use crate::channel::endpoint;
use crate::dialer::Dialer;

/// How often a connection is attempted while nothing is known.
const INTERVAL: Duration = Duration::from_millis(20);
/// How long a probe waits for a process to identify itself, which may be busy.
const TIMEOUT: Duration = Duration::from_millis(150);
/// How long a probe waits for the first sign that a machine has the address. Its kernel accepts and refuses connections
/// even while all its processes are busy or stopped, so that takes one round trip. By then three attempts are under way,
/// because a packet may be lost.
const SILENCE_MAX: Duration = Duration::from_millis(60);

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

/// Connects until the connection is refused or a node identifies itself, for at most [`TIMEOUT`], or [`SILENCE_MAX`] if
/// the address is silent. A node of another cluster, or with another id, is reported as another incarnation. A
/// connection that opens and then breaks is no answer: a proxy accepts connections for a dead process, and the kernel
/// for a stopped one. Silence is limited because the address of a killed container refuses connections only for a
/// moment, if at all.
pub async fn probe(dialer: &Dialer, address: &str, expected: Expected) -> Probed {
    let Ok(endpoint) = endpoint(address) else {
        return Probed::NoAnswer;
    };
    let asked = async {
        let resolved = resolve(dialer, address).await;
        loop {
            let next = Instant::now() + INTERVAL;
            match knock(dialer, &endpoint, &resolved).await {
                Knocked::Silence => return Probed::NoAnswer,
                Knocked::Refused => return Probed::Refused,
                Knocked::Opened(connection) => {
                    let mut client = IdentityClient::new(connection);
                    if let Ok(reply) = client.identify(wire::IdentifyRequest {}).await {
                        return identified(&reply.into_inner(), expected);
                    }
                }
            }
            sleep_until(next).await;
        }
    };
    timeout(TIMEOUT, asked).await.unwrap_or(Probed::NoAnswer)
}

/// The addresses of a name. A resolver may be slow or fail for a moment, which says nothing about the node.
async fn resolve(dialer: &Dialer, address: &str) -> Vec<SocketAddr> {
    loop {
        if let Ok(resolved) = dialer.resolve(address).await {
            return resolved;
        }
        sleep(INTERVAL).await;
    }
}

/// What happened when somebody connected to an address.
enum Knocked {
    Opened(Channel),
    /// The machine answered that no process listens there.
    Refused,
    Silence,
}

async fn knock(dialer: &Dialer, endpoint: &Endpoint, resolved: &[SocketAddr]) -> Knocked {
    let mut attempts = FuturesUnordered::new();
    let mut next = interval(INTERVAL);
    next.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silence = pin!(sleep(SILENCE_MAX));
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
    let resolved = resolved.to_vec();
    let mut connector = HttpConnector::new_with_resolver(tower::service_fn(move |_: Name| {
        std::future::ready(Ok::<_, io::Error>(resolved.clone().into_iter()))
    }));
    connector.enforce_http(false);
    connector.set_nodelay(true);
    dialer.connect_plain(endpoint, connector).await
}

fn is_refused(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return error.kind() == io::ErrorKind::ConnectionRefused;
        }
        cause = error.source();
    }
    false
}

fn identified(reply: &wire::IdentifyReply, expected: Expected) -> Probed {
    let cluster_fits = reply.cluster_id.as_ref() == expected.cluster.as_bytes();
    let incarnation = match Incarnation::from_slice(&reply.incarnation) {
        Some(incarnation) if cluster_fits && reply.node_id == expected.node.0 => incarnation,
        _ => Incarnation::ZERO,
    };
    Probed::Identified { incarnation }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    use super::*;

    async fn knocked(address: SocketAddr) -> Knocked {
        knock(&Dialer::default(), &endpoint(&address.to_string()).unwrap(), &[]).await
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
