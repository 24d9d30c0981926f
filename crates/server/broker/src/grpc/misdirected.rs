//! Tells a Kafka tool that has reached the gRPC port with `--bootstrap-controller` to use a broker instead.
//!
//! After a closed connection, the tool would retry until its timeout. It stops only at an error in DescribeCluster, which
//! it sends after ApiVersions. Both responses are constant: no request body is parsed, and no state is read.

use std::io;

use bytes::Bytes;
use klamm_types::ErrorCode;
use klamm_wire::api_versions_response::ApiVersion;
use klamm_wire::{ApiKey, ApiVersionsResponse, DescribeClusterResponse, Frame, Reader, RequestHeader, encode_response};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The error message for a request that is meant for a controller's Kafka listener.
pub const NO_CONTROLLER_LISTENER: &str = "Klamm's controllers have no Kafka listener; use --bootstrap-server \
    (bootstrap.servers) with a broker's address instead of --bootstrap-controller (bootstrap.controllers)";

/// A Kafka request starts with its length, whose highest byte is zero.
pub(super) const FIRST_BYTE: u8 = 0;
const REQUEST_BYTES_MAX: usize = 1024;
/// A newer client sends ApiVersions twice. The last read waits for the client to close the connection.
const REQUESTS_MAX: usize = 4;

/// The caller limits the time.
pub(super) async fn refuse(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    for _ in 0..REQUESTS_MAX {
        let length = stream.read_u32().await? as usize;
        if length > REQUEST_BYTES_MAX {
            break;
        }
        let mut request = vec![0; length];
        stream.read_exact(&mut request).await?;
        let Some(response) = respond(&request.into()) else {
            break;
        };
        stream.write_all(&response.into_bytes()).await?;
    }
    Ok(())
}

fn respond(request: &Bytes) -> Option<Frame> {
    let header = RequestHeader::decode(&mut Reader::new(request)).ok()?;
    let mut version = header.api_version;
    match header.api_key {
        ApiKey::ApiVersions => {
            let listed = |key: ApiKey| ApiVersion {
                api_key: key.code(),
                min_version: key.valid().min,
                max_version: key.valid().max,
            };
            let mut response = ApiVersionsResponse {
                api_keys: vec![listed(ApiKey::ApiVersions), listed(ApiKey::DescribeCluster)],
                ..Default::default()
            };
            if !header.api_key.valid().contains(version) {
                response.error_code = ErrorCode::UnsupportedVersion.code();
                version = 0;
            }
            encode_response(&response, version, header.correlation_id).ok()
        }
        ApiKey::DescribeCluster => {
            let response = DescribeClusterResponse {
                error_code: ErrorCode::UnsupportedEndpointType.code(),
                error_message: Some(NO_CONTROLLER_LISTENER),
                ..Default::default()
            };
            encode_response(&response, version, header.correlation_id).ok()
        }
        _ => None,
    }
}
