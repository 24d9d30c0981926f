//! What the fake brokers of the tests share: they read frames, list their APIs, and name themselves as the only broker.

use bytes::Bytes;
use klamm_wire::api_versions_response::ApiVersion;
use klamm_wire::metadata_response::MetadataResponseBroker;
use klamm_wire::{ApiKey, ApiVersionsResponse, MetadataResponse, RequestHeader, Response, encode_response};
use tokio::io::{AsyncRead, AsyncReadExt};

pub const HOST: &str = "127.0.0.1";
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// The next request; `None` if the connection has ended or does not speak Kafka's protocol.
pub async fn next_request(stream: &mut (impl AsyncRead + Unpin)) -> Option<Bytes> {
    let length = usize::try_from(stream.read_i32().await.ok()?).ok()?;
    let mut frame = (length <= REQUEST_BYTES_MAX).then(|| vec![0; length])?;
    stream.read_exact(&mut frame).await.ok()?;
    Some(frame.into())
}

pub fn frame<R: Response>(header: &RequestHeader<'_>, response: &R) -> Bytes {
    let frame = encode_response(response, header.api_version, header.correlation_id);
    frame.unwrap().into_bytes()
}

pub fn versions(apis: &[ApiKey]) -> ApiVersionsResponse<'static> {
    let listed = |key: &ApiKey| ApiVersion {
        api_key: key.code(),
        min_version: key.advertised().min,
        max_version: key.advertised().max,
    };
    ApiVersionsResponse {
        api_keys: apis.iter().map(listed).collect(),
        ..Default::default()
    }
}

pub fn metadata(port: u16) -> MetadataResponse<'static> {
    MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            host: HOST,
            port: port.into(),
            ..Default::default()
        }],
        ..Default::default()
    }
}
