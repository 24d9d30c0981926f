//! Connects to the gRPC ports of other brokers, for replica streams and requests on the data threads.

use std::sync::Arc;
use std::time::Duration;

use klamm_transport::traffic::Traffic;
use klamm_transport::{Dialer, tcp};
use klamm_types::NodeId;
use tonic::transport::{Channel, Endpoint, Error};

use super::{DATA_PREFACE, FRAME_BYTES_MAX, REPLICA_FRAME_BYTES_MAX, WINDOW_BYTES};

const REQUEST_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a broker may leave a request and a ping unanswered.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Connects to a broker's gRPC port for replica streams. The name is resolved for each connection. `Traffic` measures
/// what the connection has carried.
pub async fn dial_data(
    dialer: &Dialer,
    node: NodeId,
    address: &str,
    timeout: Duration,
    window_bytes: usize,
) -> Result<(Channel, Arc<Traffic>), Error> {
    let traffic = Arc::new(Traffic::default());
    let connector = dialer.connector(node, tcp(timeout), DATA_PREFACE, Arc::clone(&traffic));
    let window = u32::try_from(window_bytes).unwrap_or(WINDOW_BYTES);
    let endpoint = endpoint(address)?
        .max_frame_size(REPLICA_FRAME_BYTES_MAX)
        .initial_stream_window_size(window)
        .initial_connection_window_size(window);
    Ok((endpoint.connect_with_connector(connector).await?, traffic))
}

/// A channel to a broker's gRPC port for single requests. It connects at the first one, and again when a connection has
/// ended. Requests to a broker that has fallen silent fail.
pub fn data_channel(dialer: &Dialer, node: NodeId, address: &str) -> Result<Channel, Error> {
    let endpoint = endpoint(address)?
        .http2_keep_alive_interval(SILENCE_MAX / 2)
        .keep_alive_timeout(SILENCE_MAX / 2 + dialer.round_trips().allowance(node));
    let connector = dialer.connector(node, tcp(REQUEST_CONNECT_TIMEOUT), DATA_PREFACE, Arc::default());
    Ok(endpoint.connect_with_connector_lazy(connector))
}

fn endpoint(address: &str) -> Result<Endpoint, Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    Ok(endpoint
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX))
}
