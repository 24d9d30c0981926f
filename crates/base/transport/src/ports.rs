//! Chooses ports for the nodes of a local cluster, whose addresses must be known before the nodes start.

use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};

/// A free loopback port that Linux gives to no other program for a minute.
///
/// The port is left in TIME_WAIT. The kernel skips such a port when it chooses one for a listener or for an outgoing
/// connection, but a node can still bind it by number, because nodes set `SO_REUSEADDR`.
pub fn reserve_port() -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let client = TcpStream::connect(address)?;
    // The side that closes first enters TIME_WAIT.
    drop(listener.accept()?);
    drop(client);
    Ok(address.port())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Linux chooses among about 7,000 ports, so 500 ports without a reservation would contain some 17 repeats.
    #[test]
    fn a_reserved_port_is_not_chosen_again_but_can_be_bound() {
        let ports: BTreeSet<u16> = (0..500).map(|_| reserve_port().unwrap()).collect();
        assert_eq!(ports.len(), 500);
        TcpListener::bind((Ipv4Addr::LOCALHOST, *ports.first().unwrap())).unwrap();
    }
}
