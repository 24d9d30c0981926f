//! gRPC channels between nodes: the limits that they share, and what a failed call proves.

use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tonic::Status;
use tonic::transport::Endpoint;

use crate::tcp::{Tcp, tcp};

/// On a local network, a connection attempt that takes longer is given up, so that a dead peer delays nobody.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// The largest HTTP/2 frame that is accepted. It is set on both sides, because the sender obeys the receiver.
pub const FRAME_BYTES_MAX: u32 = 256 * 1024;
/// The largest message of any controller service: above the largest entry, with room for the entries beside it.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How much of a watched channel's messages the operating system buffers; Linux doubles it. Everything else on the link
/// waits behind this buffer, and a heartbeat has less than a tenth of a second: at 20 Mbit/s, 64 KiB take 26 ms.
/// Without a limit it can be megabytes.
pub const SEND_BUFFER_BYTES: usize = 32 * 1024;
/// A loopback segment has 64 KiB. If the buffer held only one, each segment would wait 40 ms for a delayed TCP ACK.
const LOOPBACK_SEND_BUFFER_BYTES: usize = 128 * 1024;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// An address that is not of the form `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the address {0:?} is not of the form host:port")]
pub struct BadAddress(pub String);

/// Why a connection failed, for the log: the innermost cause, because the others only name layers of the connection.
pub fn plain_cause(error: &(dyn Error + 'static)) -> String {
    let innermost = klamm_types::causes(error).last().unwrap_or(error);
    match innermost.downcast_ref::<Status>() {
        Some(status) if !status.message().is_empty() => status.message().to_owned(),
        _ => innermost.to_string(),
    }
}

/// The endpoint for `address`. Its name is resolved for each new connection.
pub fn endpoint(address: &str) -> Result<Endpoint, BadAddress> {
    let bad = || BadAddress(address.to_owned());
    if address
        .rsplit_once(':')
        .is_none_or(|(host, port)| host.is_empty() || port.parse::<u16>().is_err())
    {
        return Err(bad());
    }
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|_| bad())?;
    Ok(endpoint
        .tcp_nodelay(true)
        .max_frame_size(FRAME_BYTES_MAX)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true))
}

/// Makes the TCP connections of channels with large messages.
pub fn tcp_with_small_buffer(endpoint: &Endpoint) -> Tcp {
    let host = endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let bytes = if is_loopback {
        LOOPBACK_SEND_BUFFER_BYTES
    } else {
        SEND_BUFFER_BYTES
    };
    let mut connector = tcp(CONNECT_TIMEOUT);
    connector.send_buffer_bytes = Some(bytes);
    connector
}

/// How a stream of messages from another node ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamEnd {
    /// The connection ended on the other side: end of file or reset, as when a process dies.
    Connection,
    /// Anything else: only the stream was reset, a keep-alive was not answered, a deadline passed. Proves nothing.
    Stream,
}

/// Tells the two apart by the causes that tonic, hyper and h2 attach to the error.
pub fn stream_end(status: &Status) -> StreamEnd {
    let mut cause: Option<&(dyn Error + 'static)> = status.source();
    let mut text = status.message().to_owned();
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return match error.kind() {
                // TLS reports a certificate that it refuses, and damaged bytes, as invalid data.
                io::ErrorKind::TimedOut | io::ErrorKind::InvalidData => StreamEnd::Stream,
                _ => StreamEnd::Connection,
            };
        }
        text.push_str(&error.to_string());
        cause = error.source();
    }
    // h2 does not expose the kind of an error, only its text.
    let timed_out = text.contains("keep-alive") || text.contains("timed out");
    let ended = [
        "broken pipe",
        "connection reset",
        "connection closed",
        "unexpected end of file",
        "not connected",
    ];
    if !timed_out && ended.iter().any(|words| text.contains(words)) {
        StreamEnd::Connection
    } else {
        StreamEnd::Stream
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_checked_before_they_are_dialled() {
        for bad in ["", "host", "host:", ":1", "host:99999", "ho st:1"] {
            assert_eq!(lazy_error(bad), Some(BadAddress(bad.to_owned())), "{bad}");
        }
        assert_eq!(lazy_error("127.0.0.1:9190"), None);
        assert_eq!(lazy_error("[::1]:9190"), None);
    }

    fn lazy_error(address: &str) -> Option<BadAddress> {
        endpoint(address).err()
    }

    #[test]
    fn a_bare_status_proves_nothing() {
        assert_eq!(stream_end(&Status::unavailable("try again")), StreamEnd::Stream);
    }
}
