//! The roles, listeners and addresses that follow from a node's settings.

use std::net::IpAddr;

use klamm_security::SecurityProtocol;
use klamm_security::tls::ClientAuth;

use super::address::{ControllerAddress, Listener, NamedAddress, Role, split_host_port};
use super::declared::NodeConfig;

impl NodeConfig {
    pub fn has_role(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// Each listener, with the address that its clients are given.
    pub fn resolved_listeners(&self) -> Vec<Listener> {
        let resolve = |bind: &NamedAddress| {
            let advertised = self
                .advertised_listeners
                .iter()
                .find(|address| address.name == bind.name);
            Listener {
                name: bind.name.clone(),
                protocol: self.protocol(&bind.name),
                bind_host: bind.host.clone(),
                bind_port: bind.port,
                advertised_host: advertised.map(|address| address.host.clone()),
                advertised_port: advertised.map_or(bind.port, |address| address.port),
            }
        };
        self.listeners.iter().map(resolve).collect()
    }

    fn protocol(&self, listener: &str) -> SecurityProtocol {
        let mapped = self.listener_security_protocol_map.iter();
        let mut mapped = mapped.filter(|entry| entry.listener == listener);
        let named = || listener.parse().unwrap_or_default();
        mapped.next().map_or_else(named, |entry| entry.protocol)
    }

    /// Whether clients of some listener must show who they are.
    pub fn has_strict_listener(&self) -> bool {
        self.resolved_listeners().iter().any(|listener| {
            let needs_certificate = self.of_listener(listener).ssl_client_auth == ClientAuth::Required;
            listener.protocol.has_login() || needs_certificate
        })
    }

    /// The host that other brokers give their clients for a listener of this one that is bound to `bound` and
    /// advertises nothing: the address that it is bound to, or else the host at which other nodes reach this one.
    /// `host_name` is this machine's.
    ///
    /// Empty if the nodes reach each other by loopback. Then they share a machine, and the address at which a client
    /// connected is right for all of them.
    pub fn registered_host(&self, bound: IpAddr, host_name: &str) -> String {
        if !bound.is_unspecified() {
            return bound.to_canonical().to_string();
        }
        let grpc = split_host_port(&self.grpc_address()).map(|(host, _)| host);
        let ip = |host: &str| host.parse::<IpAddr>().map(|ip| ip.to_canonical());
        match grpc {
            Some(host) if host == "localhost" || ip(&host).is_ok_and(|ip| ip.is_loopback()) => String::new(),
            Some(host) if !ip(&host).is_ok_and(|ip| ip.is_unspecified()) => host,
            _ => host_name.to_owned(),
        }
    }

    /// The gRPC address that other nodes are given.
    pub fn grpc_address(&self) -> String {
        if !self.grpc_advertised.is_empty() {
            return self.grpc_advertised.clone();
        }
        let own = self.controllers.iter().find(|address| address.node.0 == self.node_id);
        own.map_or_else(|| self.grpc_bind.clone(), ControllerAddress::authority)
    }
}
