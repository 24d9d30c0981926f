//! Connections with Kafka's protocol for clients that run inside this node, such as those of its HTTP port.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_broker::grpc::kafka::{self, ByteStream, FrontEnd, KafkaServer, LinkError, Requester};
use klamm_transport::Dialer;
use klamm_types::NodeId;

use super::Node;
use crate::config::Role;

/// This node's front end, and the way to those of others.
pub(super) struct Inside {
    pub front_end: FrontEnd,
    pub dialer: Dialer,
    pub is_broker: bool,
}

impl Inside {
    pub fn new(front_end: FrontEnd, dialer: Dialer, roles: &[Role]) -> Inside {
        Inside {
            front_end,
            dialer,
            is_broker: roles.contains(&Role::Broker),
        }
    }
}

impl Node {
    /// From now on this front end also serves clients that run inside nodes.
    pub fn set_front_end(&self, server: Arc<dyn KafkaServer>) {
        self.inside.front_end.set(server);
    }

    /// The brokers that a client inside this node should ask first, as it finds them with [`Node::connect_inside`]. Empty if
    /// none is known yet.
    pub fn bootstrap_inside(&self) -> String {
        let image = self.image();
        let own = self.inside.is_broker.then_some(self.id);
        let others = image.brokers().keys().copied().filter(|&broker| broker != self.id);
        let addresses = own.into_iter().chain(others);
        let addresses = addresses.map(|broker| format!("{}:{}", kafka::host(broker), kafka::PORT));
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Connects a client inside this node to a broker, on somebody's behalf. Brokers name each other on these connections
    /// as [`kafka::host`] does.
    ///
    /// # Errors
    /// There is no such broker, or it doesn't serve this node.
    pub fn connect_inside<'a>(
        &'a self,
        host: &'a str,
        requester: Requester,
    ) -> BoxFuture<'a, Result<Box<dyn ByteStream>, LinkError>> {
        Box::pin(async move {
            let unknown = || LinkError::Unknown(host.to_owned());
            let broker: NodeId = kafka::node_of(host).ok_or_else(unknown)?;
            if broker == self.id {
                return self
                    .inside
                    .front_end
                    .connect(broker, requester, self.data_threads.next());
            }
            let image = self.image();
            let address = &image.broker(broker).ok_or_else(unknown)?.grpc_address;
            kafka::dial_kafka(&self.inside.dialer, broker, address, &requester).await
        })
    }
}
