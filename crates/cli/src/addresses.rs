//! Explains what is wrong with an address: another process has its port, or it belongs to a container's own network.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::{fmt, io};

/// The process that uses a port, if this user may see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pub process: u32,
    pub name: String,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {} ({})", self.process, self.name)
    }
}

/// Returns why an address cannot be bound; `None` if it is free.
pub fn taken(address: &str) -> Option<String> {
    let error = address.to_socket_addrs().and_then(|found| {
        let found: Vec<_> = found.collect();
        TcpListener::bind(&found[..]).map(drop)
    });
    let error = error.err().filter(|error| error.kind() == io::ErrorKind::AddrInUse)?;
    let port = port_of(address).unwrap_or(0);
    Some(match holder(port) {
        Some(holder) => format!("port {port} is in use by {holder}"),
        None => format!("port {port} is in use: binding {address}: {error}"),
    })
}

/// If a start failed because a port is in use, adds to the error which process uses it. `addresses` are the ones to be
/// bound, in order.
pub fn explain<'a>(error: anyhow::Error, addresses: impl IntoIterator<Item = &'a str>) -> anyhow::Error {
    let in_use = |cause: &(dyn std::error::Error + 'static)| {
        let cause = cause.downcast_ref::<io::Error>();
        cause.is_some_and(|cause| cause.kind() == io::ErrorKind::AddrInUse)
    };
    if !error.chain().any(in_use) {
        return error;
    }
    let (mut seen, mut repeated) = (BTreeSet::new(), None);
    // Port 0 picks any free port, so several settings may have it.
    for port in addresses.into_iter().filter_map(port_of).filter(|&port| port != 0) {
        if !seen.insert(port) {
            // A listener may have the same port for IPv4 and IPv6, so another process is the more certain cause.
            repeated = Some(port);
        }
        if let Some(holder) = holder(port).filter(|holder| holder.process != std::process::id()) {
            return error.context(format!("port {port} is in use by {holder}"));
        }
    }
    match repeated {
        Some(port) => error.context(format!("two of this node's settings use port {port}")),
        None => error,
    }
}

fn port_of(address: &str) -> Option<u16> {
    address.rsplit(':').next()?.parse().ok()
}

fn holder(port: u16) -> Option<Holder> {
    let process = klamm_os::socket::port_holder(port)?;
    let name = klamm_os::process::status(process)?.name;
    Some(Holder { process, name })
}

/// Whether an address is in one of the networks that container engines create by default.
pub fn is_container_network(ip: IpAddr) -> bool {
    matches!(ip.to_canonical(), IpAddr::V4(ip) if ip.octets()[0] == 172 && (17..=31).contains(&ip.octets()[1]))
}

/// Returns the address at which clients reach a listener without an advertised address, if it belongs to a container
/// network. `outward` is the address from which this machine reaches others.
pub fn unreachable_from_outside(bound: IpAddr, outward: Option<IpAddr>) -> Option<IpAddr> {
    let reached = if bound.is_unspecified() { outward } else { Some(bound) };
    reached.filter(|&ip| is_container_network(ip))
}

/// The address from which this machine reaches others. Nothing is sent: the system only looks up the route.
pub fn outward_address() -> Option<IpAddr> {
    // Reserved for documentation (RFC 5737), so it is always routed through the default route.
    const ELSEWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(ELSEWHERE).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_of_a_port_is_named() {
        let held = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = held.local_addr().unwrap().to_string();
        let port = held.local_addr().unwrap().port();
        let told = taken(&address).unwrap();
        let me = std::process::id();
        assert!(told.starts_with(&format!("port {port} is in use")), "{told}");
        assert!(
            told.contains(&format!(" by process {me} (")) || klamm_os::IS_PORTABLE,
            "{told}"
        );
        drop(held);
        assert_eq!(taken(&address), None);
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn the_address_that_clients_come_by_is_judged() {
        let container = Some(ip("172.18.0.3"));
        for (bound, outward, expected) in [
            ("0.0.0.0", container, container),
            ("::", container, container),
            ("0.0.0.0", Some(ip("192.168.1.7")), None),
            ("0.0.0.0", None, None),
            ("172.17.0.2", None, Some(ip("172.17.0.2"))),
            ("127.0.0.1", container, None),
            ("172.16.0.1", None, None),
            ("172.32.0.1", None, None),
        ] {
            assert_eq!(unreachable_from_outside(ip(bound), outward), expected, "{bound}");
        }
        assert!(is_container_network(ip("::ffff:172.20.0.1")));
    }
}
