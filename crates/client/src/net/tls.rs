//! Sets up TLS on an open connection, and tells from a broker's bytes whether the security settings fit.

use std::io;
use std::sync::Arc;

use klamm_security::UnsupportedCertificate;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, ClientConfig};

use super::address::HostPort;
use super::connection::BadLength;
use crate::error::SecurityError;

/// The TLS library alone would read 4 KiB at a time.
const READ_BUFFER: usize = 64 * 1024;

pub(super) type TlsStream = tokio_rustls::client::TlsStream<BufReader<TcpStream>>;

/// The name that the broker's certificate must have.
pub(super) fn server_name(address: &HostPort) -> Result<ServerName<'static>, SecurityError> {
    let host = address.host.trim_end_matches('.').to_owned();
    ServerName::try_from(host).map_err(|_| SecurityError::BadName {
        host: address.host.clone(),
    })
}

pub(super) async fn set_up(
    config: &Arc<ClientConfig>,
    name: ServerName<'static>,
    stream: TcpStream,
) -> io::Result<TlsStream> {
    let stream = BufReader::with_capacity(READ_BUFFER, stream);
    TlsConnector::from(Arc::clone(config)).connect(name, stream).await
}

/// How the security settings don't fit, if this error of a connection says so. `None` if the connection just ended.
pub(super) fn mismatch(error: io::Error) -> Option<SecurityError> {
    let inner = error.get_ref()?;
    if let Some(BadLength(length)) = inner.downcast_ref() {
        return begins_alert(*length).then_some(SecurityError::TlsExpected);
    }
    let is_other_protocol = matches!(inner.downcast_ref()?, rustls::Error::InvalidMessage(_));
    Some(if is_other_protocol {
        SecurityError::NoTls
    } else {
        SecurityError::Tls(UnsupportedCertificate::explain(error))
    })
}

/// Whether these are the first bytes of a TLS alert: its type, and the version of TLS.
fn begins_alert(length: i32) -> bool {
    matches!(length.to_be_bytes(), [0x15, 0x03, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_tell_what_the_port_expects() {
        let told = |error: io::Error| mismatch(error).map(|mismatch| mismatch.to_string());
        let length = |length| io::Error::new(io::ErrorKind::InvalidData, BadLength(length));
        let of_tls = |error: rustls::Error| io::Error::new(io::ErrorKind::InvalidData, error);
        let expected = |text: &SecurityError| Some(text.to_string());
        assert_eq!(told(length(0x1503_0300)), expected(&SecurityError::TlsExpected));
        assert_eq!(told(length(i32::from_be_bytes(*b"HTTP"))), None);
        assert_eq!(told(io::ErrorKind::UnexpectedEof.into()), None);
        let nonsense = rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType);
        assert_eq!(told(of_tls(nonsense)), expected(&SecurityError::NoTls));
        let unhappy = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired);
        assert_eq!(told(of_tls(unhappy)).as_deref(), Some("setting up TLS"));
    }

    #[test]
    fn names_and_addresses_can_stand_in_certificates() {
        let name = |address: &str| server_name(&address.parse().unwrap()).map(|name| name.to_str().into_owned());
        assert_eq!(name("kafka-1.example.:9093").unwrap(), "kafka-1.example");
        assert_eq!(name("[::1]:9093").unwrap(), "::1");
        assert!(name("no name:9093").is_err());
    }
}
