//! Socket options, and the owners of ports.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;
use std::{fs, io};

use socket2::{Domain, SockRef, Socket, Type};

/// Limits the bytes that wait in the kernel without having been sent.
pub fn limit_unsent(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// Closes the connection if the peer accepts no data for this long.
pub fn limit_stalls(socket: &impl AsFd, timeout: Duration) -> io::Result<()> {
    SockRef::from(socket).set_tcp_user_timeout(Some(timeout))
}

/// A socket that keeps the system from assigning this port. The socket does not listen, so a server can still bind the
/// port by number, and connections are refused while no server runs.
pub fn hold_port(address: SocketAddr) -> Option<OwnedFd> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None).ok()?;
    socket.set_reuse_address(true).ok()?;
    socket.bind(&address.into()).ok()?;
    Some(socket.into())
}

/// The process that listens on a port or, if none listens, has a connection at it. Other users' processes are hidden.
pub fn port_holder(port: u16) -> Option<u32> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    let inodes = tables.iter().flat_map(|table| sockets_at(table, port));
    let sockets: BTreeSet<String> = inodes.map(|inode| format!("socket:[{inode}]")).collect();
    if sockets.is_empty() {
        return None;
    }
    super::process::all().find(|process| {
        let files = fs::read_dir(format!("/proc/{process}/fd"))
            .into_iter()
            .flatten()
            .flatten();
        let mut targets = files.filter_map(|file| fs::read_link(file.path()).ok());
        targets.any(|target| sockets.contains(&*target.to_string_lossy()))
    })
}

/// The inodes of the sockets at this port in the kernel's table: only listening ones if there are any, else all.
fn sockets_at(table: &str, port: u16) -> Vec<&str> {
    const LISTENS: &str = "0A";
    let rows = table.lines().skip(1).filter_map(|row| {
        let fields: Vec<&str> = row.split_whitespace().collect();
        let [_, local, _, state, _, _, _, _, _, inode, ..] = fields[..] else {
            return None;
        };
        let at = u16::from_str_radix(local.rsplit(':').next()?, 16).ok()?;
        (at == port && inode != "0").then_some((state, inode))
    });
    let rows: Vec<_> = rows.collect();
    let listens = rows.iter().any(|(state, _)| *state == LISTENS);
    let chosen = rows.into_iter().filter(|(state, _)| !listens || *state == LISTENS);
    chosen.map(|(_, inode)| inode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_that_listen_come_before_connections() {
        let table = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 111 1 0 100 0 0 10 0
   1: 0100007F:2384 0100007F:D431 01 00000000:00000000 00:00000000 00000000  1000        0 222 1 0 20 4 30 10 -1
   2: 0100007F:D431 0100007F:2384 01 00000000:00000000 00:00000000 00000000  1000        0 333 1 0 20 4 30 10 -1
   3: 0100007F:2385 0100007F:0050 06 00000000:00000000 03:00000000 00000000     0        0 0 3 0
";
        assert_eq!(sockets_at(table, 0x2384), ["111"]);
        assert_eq!(sockets_at(table, 0xD431), ["333"]);
        assert!(sockets_at(table, 0x2385).is_empty() && sockets_at("", 1).is_empty());
    }
}
