//! Determines the node's id, its roles and the voters.
//!
//! Nodes do not discover each other through ZooKeeper, which would then have to keep running.

use crate::listeners::Address;
use crate::properties::{Properties, Property};
use crate::{Context, Error, Input, Translation, single_broker};

/// Klamm's default port between nodes.
pub(crate) const GRPC_PORT: u16 = 9190;

const DEFAULT_ID: i32 = 1;

pub(crate) struct Quorum {
    pub id: i32,
    pub is_broker: bool,
    pub voters: Vec<(i32, Address)>,
    /// The setting that the voters came from.
    pub origin: String,
}

impl Quorum {
    pub fn own_address(&self) -> Option<&Address> {
        self.voters
            .iter()
            .find(|(id, _)| *id == self.id)
            .map(|(_, address)| address)
    }

    pub fn is_only_voter(&self) -> bool {
        self.voters.len() == 1 && self.own_address().is_some()
    }
}

pub(crate) fn translate(context: &Context<'_>, out: &mut Translation) -> Result<Quorum, Error> {
    let native = |key: &str| context.input.native.get(key).map(|value| Property::new(key, value));
    let kafka = |key: &str| context.properties.get(key).cloned();
    let given_id = node_id(context, out)?;
    let id = given_id.unwrap_or(DEFAULT_ID);
    let roles = native("roles").or(kafka("process.roles"));
    let has_role = |role: &str| {
        roles
            .as_ref()
            .is_none_or(|roles| roles.items().any(|item| item == role))
    };
    if let Some(roles) = roles
        .as_ref()
        .filter(|roles| roles.items().any(|item| !["broker", "controller"].contains(&item)))
    {
        return Err(roles.invalid("expected broker, controller or both"));
    }
    let listed = native("controllers")
        .or(kafka("controller.quorum.voters"))
        .or(kafka("initial.controllers"));
    let (voters, origin) = match listed {
        Some(listed) => (voters(&listed)?, listed.name),
        None if !has_role("controller") => {
            return Err(voters_needed(context, id, "it has no controller role".to_owned()));
        }
        None => {
            let address =
                only_voter(context, given_id, out).map_err(|evidence| voters_needed(context, id, evidence))?;
            out.set("standalone", "true", "there is no voter list");
            (vec![(id, address)], "this node is the only voter".to_owned())
        }
    };
    let quorum = Quorum {
        id,
        is_broker: has_role("broker"),
        voters,
        origin,
    };
    if given_id.is_none() && !quorum.is_only_voter() {
        return Err(Property::new("node.id", "").invalid("each node of a cluster needs an explicit id"));
    }
    if quorum.is_broker && context.listeners.clients.is_empty() {
        return Err(Property::new("listeners", "").invalid("a broker needs a listener for clients"));
    }
    let is_voter = quorum.own_address().is_some();
    match &roles {
        // Only Klamm's own `controllers` may omit a controller, which then waits to be added to the quorum.
        Some(roles) if has_role("controller") != is_voter && !context.is_native("controllers") => {
            let reason = format!(
                "node {id} must have the controller role if and only if {} lists it",
                quorum.origin
            );
            return Err(roles.invalid(reason));
        }
        Some(roles) => out.set("roles", &roles.value, &roles.name),
        None if !is_voter => out.set("roles", "broker", "this node is not a voter"),
        None => {}
    }
    Ok(quorum)
}

/// Sets `node_id`, and returns the id if the user gave one.
fn node_id(context: &Context<'_>, out: &mut Translation) -> Result<Option<i32>, Error> {
    let given = match context.input.native.get("node_id") {
        Some(id) => Some(Property::new("node_id", id)),
        None => kafka_id(context)?,
    };
    let Some(property) = given else {
        out.set("node_id", DEFAULT_ID.to_string(), "the default");
        return Ok(None);
    };
    let id = parse_id(&property.value).ok_or_else(|| property.invalid("expected 0 or more"))?;
    out.set("node_id", id.to_string(), &property.name);
    Ok(Some(id))
}

fn kafka_id(context: &Context<'_>) -> Result<Option<Property>, Error> {
    // -1 asked ZooKeeper to generate an id.
    let get = |key: &str| context.properties.get(key).filter(|id| id.value != "-1");
    match (get("node.id"), get("broker.id")) {
        (Some(node), Some(broker)) if node.value != broker.value => {
            Err(broker.invalid(format!("the value differs from {}", node.name)))
        }
        (node, broker) => Ok(node.or(broker).cloned()),
    }
}

/// This node's entry in the voter list. [`translate`] reports a malformed list or id.
pub(crate) fn own_voter_address(properties: &Properties, input: &Input) -> Option<Address> {
    let first = |own: &str, names: [&str; 2]| {
        let native = input.native.get(own).map(|value| Property::new(own, value));
        native.or_else(|| names.into_iter().find_map(|name| properties.get(name)).cloned())
    };
    let id = first("node_id", ["node.id", "broker.id"]).and_then(|id| parse_id(&id.value));
    let listed = first("controllers", ["controller.quorum.voters", "initial.controllers"])?;
    let mut voters = voters(&listed).ok()?.into_iter();
    let own = voters.find(|(voter, _)| *voter == id.unwrap_or(DEFAULT_ID));
    own.map(|(_, address)| address)
}

fn parse_id(text: &str) -> Option<i32> {
    text.parse().ok().filter(|&id: &i32| id >= 0)
}

fn voters(property: &Property) -> Result<Vec<(i32, Address)>, Error> {
    let voter = |item: &str| {
        let (id, rest) = item.split_once('@')?;
        // An initial controller has a directory id after its port.
        let address = Address::parse(rest).or_else(|| Address::parse(rest.rsplit_once(':')?.0))?;
        let host = if address.is_wildcard() {
            "127.0.0.1"
        } else {
            &address.host
        };
        Some((parse_id(id)?, Address::new(host, address.port)))
    };
    let checked =
        |item: &str| voter(item).ok_or_else(|| property.invalid(format!("expected ID@HOST:PORT, not {item:?}")));
    property.items().map(checked).collect()
}

/// The address of a node that has no voter list, or the evidence that the node is not alone.
fn only_voter(context: &Context<'_>, id: Option<i32>, out: &mut Translation) -> Result<Address, String> {
    let bind = grpc_bind(context);
    if let Some(servers) = context.properties.get("controller.quorum.bootstrap.servers") {
        let mut addresses = servers.items().map(Address::parse);
        return match (addresses.next().flatten(), addresses.next()) {
            (Some(address), None) if is_this_controller(context, &address) => Ok(if context.is_native("grpc_bind") {
                reachable(&bind)
            } else {
                address
            }),
            _ => Err(format!("{} names another node", servers.name)),
        };
    }
    if let Some(evidence) = single_broker::evidence_of_others(context, id) {
        return Err(evidence);
    }
    if let Some(zookeeper) = context.properties.get("zookeeper.connect") {
        out.warnings.push(format!(
            "{} is ignored, and this broker forms a cluster by itself. Other brokers with the same ZooKeeper will NOT \
             join it unless all have the same controller.quorum.voters",
            zookeeper.name
        ));
    }
    Ok(reachable(&bind))
}

fn grpc_bind(context: &Context<'_>) -> Address {
    let native = context
        .input
        .native
        .get("grpc_bind")
        .and_then(|text| Address::parse(text));
    let listener = context
        .listeners
        .controller
        .as_ref()
        .map(|listener| listener.bind.bindable());
    native.or(listener).unwrap_or(Address::new("", GRPC_PORT))
}

/// The address at which a node reaches its own socket.
fn reachable(bind: &Address) -> Address {
    Address::new(if bind.is_wildcard() { "127.0.0.1" } else { &bind.host }, bind.port)
}

fn is_this_controller(context: &Context<'_>, address: &Address) -> bool {
    let Some(controller) = &context.listeners.controller else {
        return false;
    };
    let mut listeners = context.listeners.clients.iter().chain([controller]);
    let is_own_host = address.host == context.input.host_name
        || (address.is_loopback() && controller.bind.is_wildcard())
        || address.bindable() == controller.bind.bindable()
        || (controller.public().is_wildcard() && listeners.any(|listener| listener.public().host == address.host));
    address == controller.public() || (is_own_host && address.port == controller.bind.port)
}

fn voters_needed(context: &Context<'_>, id: i32, evidence: String) -> Error {
    Error::VotersNeeded {
        evidence,
        id,
        port: grpc_bind(context).port,
    }
}
