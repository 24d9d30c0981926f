//! A client of this cluster with the node's own rights. Its connections are tunnelled through the gRPC port.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use klamm_broker::grpc::kafka::Requester;
use klamm_client::{ByteStream, Client, ClientConfig, Connecting, Connector};
use klamm_node::Node;

const API_TIMEOUT: Duration = Duration::from_secs(10);

struct Tunnel(Weak<Node>);

/// Returns `None` once the node is gone.
pub(crate) fn start(node: &Weak<Node>) -> Option<Client> {
    let config = ClientConfig {
        client_id: "klamm-mirror".to_owned(),
        api_timeout: API_TIMEOUT,
        auto_create_topics: false,
        ..ClientConfig::new(node.upgrade()?.bootstrap_inside())
    };
    let client = Client::start_over(config, Arc::new(Tunnel(node.clone()))).ok()?;
    client.refresh();
    Some(client)
}

impl Connector for Tunnel {
    fn connect(&self, host: &str, _port: u16) -> Connecting {
        let (node, host) = (self.0.upgrade(), host.to_owned());
        Box::pin(async move {
            let node = node.ok_or(io::ErrorKind::NotConnected)?;
            let stream = node
                .connect_inside(&host, Requester::Node)
                .await
                .map_err(io::Error::other)?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}
