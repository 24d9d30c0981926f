//! Opens a TCP connection to a host name that may have several addresses, as in RFC 8305 ("Happy Eyeballs"). If an
//! address drops packets, the next one is tried after a short delay instead of after the whole timeout.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::time::Instant;

use super::address::HostPort;
use super::race::race;
use crate::error::ConnectError;
use crate::runtime::timeout_at;

/// How long to wait for one address before the next is tried as well. The value recommended by RFC 8305, section 8.
const HEDGE_DELAY: Duration = Duration::from_millis(250);
/// A resolver repeats a lost query after 5 s, and the second attempt needs time too.
const LOOKUP_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// When the connection must be open, and the time allowed for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    pub at: Instant,
    pub allowed: Duration,
}

impl Deadline {
    pub fn after(allowed: Duration) -> Deadline {
        // A duration beyond the clock's range means no limit.
        const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
        let now = Instant::now();
        Deadline {
            at: now.checked_add(allowed).unwrap_or(now + FOR_EVER),
            allowed,
        }
    }

    pub fn missed(self, address: &HostPort) -> ConnectError {
        ConnectError::TimedOut {
            address: address.clone(),
            waited: self.allowed,
        }
    }
}

/// An address to which no connection could be made. `cause` is `None` if it did not answer.
#[derive(Debug)]
struct Refusal {
    target: SocketAddr,
    cause: Option<io::Error>,
}

/// The failures of all addresses of a name, as a single error.
#[derive(Debug)]
struct Refusals(Vec<Refusal>);

impl fmt::Display for Refusals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Refusal { target, cause }) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            match cause {
                Some(cause) => write!(f, "{separator}{target}: {cause}")?,
                None => write!(f, "{separator}{target}: no answer")?,
            }
        }
        Ok(())
    }
}

impl std::error::Error for Refusals {}

/// Resolves the name and tries its addresses. Returns the first connection that opens, and the deadline for its
/// handshake. The `allowed` time begins after the lookup.
pub(super) async fn open(address: &HostPort, allowed: Duration) -> Result<(TcpStream, Deadline), ConnectError> {
    let deadline = Deadline::after(allowed.max(LOOKUP_TIMEOUT_MIN));
    let resolved = timeout_at(deadline.at, lookup_host((address.host.as_str(), address.port))).await;
    let resolved = resolved
        .map_err(|_| deadline.missed(address))?
        .map_err(|cause| ConnectError::Resolve {
            address: address.clone(),
            cause,
        })?;
    let deadline = Deadline::after(allowed);
    open_any(alternating(resolved), deadline.at)
        .await
        .map(|stream| (stream, deadline))
        .map_err(|refusals| failure(address, deadline, refusals))
}

/// Sorts the addresses so that IPv4 and IPv6 alternate, and otherwise keeps the resolver's order. A family without a
/// route then costs one wait instead of one for each address. Duplicates are removed.
fn alternating(resolved: impl IntoIterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let (mut preferred, mut other) = (Vec::new(), Vec::new());
    for target in resolved {
        let of_first_family = preferred
            .first()
            .is_none_or(|first: &SocketAddr| first.is_ipv4() == target.is_ipv4());
        let family = if of_first_family { &mut preferred } else { &mut other };
        if !family.contains(&target) {
            family.push(target);
        }
    }
    let mut other = other.into_iter();
    let mut alternating = Vec::new();
    for target in preferred {
        alternating.push(target);
        alternating.extend(other.next());
    }
    alternating.extend(other);
    alternating
}

async fn open_any(targets: Vec<SocketAddr>, until: Instant) -> Result<TcpStream, Vec<Refusal>> {
    let attempt = |target| async move {
        let refused = |cause| Refusal { target, cause };
        // After the deadline no further address is tried.
        if Instant::now() >= until {
            return Err(refused(None));
        }
        match timeout_at(until, TcpStream::connect(target)).await {
            Ok(opened) => opened.map_err(|cause| refused(Some(cause))),
            Err(_) => Err(refused(None)),
        }
    };
    race(targets, HEDGE_DELAY, attempt).await
}

/// Combines the failures of all addresses into one error.
fn failure(address: &HostPort, deadline: Deadline, mut refusals: Vec<Refusal>) -> ConnectError {
    let kind = refusals.iter().find_map(|refusal| Some(refusal.cause.as_ref()?.kind()));
    let address = address.clone();
    match (kind, refusals.len()) {
        (_, 0) => ConnectError::NoAddress { address },
        (None, _) => deadline.missed(&address),
        (Some(kind), count) => {
            let only = if count == 1 { refusals.remove(0).cause } else { None };
            let cause = only.unwrap_or_else(|| io::Error::new(kind, Refusals(refusals)));
            ConnectError::Dial { address, cause }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    fn targets(texts: &[&str]) -> Vec<SocketAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn families_take_turns() {
        let order = |resolved: &[&str]| alternating(targets(resolved));
        let resolved = ["[::1]:1", "[::2]:1", "[::3]:1", "127.0.0.1:1", "[::1]:1", "127.0.0.2:1"];
        let expected = ["[::1]:1", "127.0.0.1:1", "[::2]:1", "127.0.0.2:1", "[::3]:1"];
        assert_eq!(order(&resolved), targets(&expected));
        assert_eq!(
            order(&["127.0.0.1:1", "[::1]:1", "[::2]:1"]),
            targets(&["127.0.0.1:1", "[::1]:1", "[::2]:1"])
        );
        assert_eq!(
            order(&["127.0.0.2:1", "127.0.0.1:1"]),
            targets(&["127.0.0.2:1", "127.0.0.1:1"])
        );
        assert_eq!(order(&[]), []);
    }

    /// The error and its causes, as programs print them.
    fn told(answers: &[(&str, Option<io::ErrorKind>)]) -> String {
        let refusal = |&(target, kind): &(&str, Option<io::ErrorKind>)| Refusal {
            target: target.parse().unwrap(),
            cause: kind.map(io::Error::from),
        };
        let deadline = Deadline::after(Duration::from_secs(5));
        let address = "broker:9092".parse().unwrap();
        let failure = failure(&address, deadline, answers.iter().map(refusal).collect());
        format!("{:#}", anyhow::Error::from(failure))
    }

    #[test]
    fn what_each_address_said_is_told() {
        let refused = Some(io::ErrorKind::ConnectionRefused);
        assert_eq!(told(&[]), "the name broker:9092 resolves to no address");
        assert_eq!(
            told(&[("[::1]:1", refused)]),
            "dialling broker:9092: connection refused"
        );
        assert_eq!(
            told(&[("[::1]:1", None), ("127.0.0.1:1", None)]),
            "dialling broker:9092 took longer than 5s"
        );
        assert_eq!(
            told(&[("[::1]:1", refused), ("127.0.0.1:1", None)]),
            "dialling broker:9092: [::1]:1: connection refused, 127.0.0.1:1: no answer"
        );
    }

    /// An address that neither accepts nor refuses connections, as long as the returned listener and stream are kept.
    /// The listener's queue is full, so the kernel drops further connection attempts.
    async fn silent() -> (SocketAddr, TcpListener, TcpStream) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let target = listener.local_addr().unwrap();
        let filling = TcpStream::connect(target).await.unwrap();
        (target, listener, filling)
    }

    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_keep_the_next_from_being_reached() {
        let (silent, _listener, _filling) = silent().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = listener.local_addr().unwrap();
        let until = Instant::now() + Duration::from_secs(60);
        let stream = open_any(vec![silent, good], until).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), good);
    }

    #[tokio::test]
    async fn silence_ends_with_the_time_allowed() {
        let (silent, _listener, _filling) = silent().await;
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let until = Instant::now() + 2 * HEDGE_DELAY;
        let refusals = open_any(vec![silent, free], until).await.unwrap_err();
        let told: Vec<_> = refusals
            .iter()
            .map(|refusal| (refusal.target, refusal.cause.as_ref().map(io::Error::kind)))
            .collect();
        assert_eq!(told, [(free, Some(io::ErrorKind::ConnectionRefused)), (silent, None)]);
    }
}
