//! Reads Kafka's listeners, fills in the parts that Kafka and its images derive, and separates the controller listener.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use crate::properties::{Properties, Property};
use crate::{Error, Input, Translation, quorum};

const LISTENERS_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Address {
    /// Empty for all interfaces.
    pub host: String,
    pub port: u16,
}

pub(crate) struct Listener {
    pub name: String,
    pub protocol: Protocol,
    pub bind: Address,
    pub advertised: Option<Address>,
}

pub(crate) struct Listeners {
    pub clients: Vec<Listener>,
    pub controller: Option<Listener>,
    /// The setting that asks for TLS or SASL between nodes, if any does.
    pub peer_security: Option<(String, Protocol)>,
    warnings: Vec<String>,
}

type Endpoints = Vec<(String, Address)>;

impl Protocol {
    fn parse(text: &str) -> Option<Self> {
        let all = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];
        all.into_iter()
            .find(|protocol| protocol.name().eq_ignore_ascii_case(text))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub fn has_login(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl Address {
    pub fn new(host: &str, port: u16) -> Self {
        Self {
            host: host.to_owned(),
            port,
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_host = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:%".contains(c));
        is_host.then_some(Self::new(host, port.parse().ok()?))
    }

    pub fn is_wildcard(&self) -> bool {
        self.host.is_empty() || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }

    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// The address to bind. Java resolves `localhost` to IPv4, whereas the system may prefer IPv6.
    pub fn bindable(&self) -> Self {
        match self.host.as_str() {
            "" => Self::new("0.0.0.0", self.port),
            "localhost" => Self::new("127.0.0.1", self.port),
            _ => self.clone(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Listener {
    /// The address that Kafka would advertise.
    pub fn public(&self) -> &Address {
        self.advertised.as_ref().unwrap_or(&self.bind)
    }
}

impl Listeners {
    pub fn read(properties: &Properties, input: &Input) -> Result<Self, Error> {
        let native = |key: &str| input.native.get(key).map(|value| Property::new(key, value));
        let named = properties.get("controller.listener.names").cloned();
        let controller_names = named.or_else(|| implied_controller(properties, input));
        let controllers: Vec<_> = controller_names
            .iter()
            .flat_map(Property::items)
            .map(str::to_ascii_uppercase)
            .collect();
        let mut protocols = protocol_map(properties.get("listener.security.protocol.map"))?;
        protocols.extend(protocol_map(native("listener_security_protocol_map").as_ref())?);
        let protocol_of = |name: &str| protocols.get(name).copied().or(Protocol::parse(name));
        let (mut bound, mut advertised) = bound_and_advertised(properties, &controllers)?;
        let native_listeners = native("listeners");
        if let Some(listeners) = &native_listeners {
            bound.retain(|(name, _)| controllers.contains(name));
            bound.extend(endpoints(listeners)?);
            advertised.retain(|_| properties.get("advertised.listeners").is_some());
        }
        let mut listeners = Self {
            clients: Vec::new(),
            controller: None,
            peer_security: None,
            warnings: Vec::new(),
        };
        for (name, bind) in bound {
            let looks_secured = name.starts_with("SSL") || name.starts_with("SASL");
            let may_default = (controllers.contains(&name) || native_listeners.is_some()) && !looks_secured;
            let protocol = protocol_of(&name)
                .or(may_default.then_some(Protocol::Plaintext))
                .ok_or_else(|| unmapped(&name))?;
            let advertised = advertised
                .iter()
                .find(|(other, _)| *other == name)
                .map(|(_, address)| address.clone());
            let listener = Listener {
                name,
                protocol,
                bind,
                advertised,
            };
            if controllers.first() == Some(&listener.name) {
                listeners.controller = Some(listener);
            } else if !controllers.contains(&listener.name) {
                listeners.clients.push(listener);
            } else {
                let name = listener.name;
                let warning = format!("the listener {name} is not opened, because Klamm has one controller listener");
                listeners.warnings.push(warning);
            }
        }
        let peers = [
            controller_names.as_ref(),
            properties.get("inter.broker.listener.name"),
            properties.get("security.inter.broker.protocol"),
        ];
        listeners.peer_security = peers.into_iter().flatten().find_map(|property| {
            let protocol = protocol_of(&property.items().next()?.to_ascii_uppercase())?;
            (protocol != Protocol::Plaintext).then(|| (property.name.clone(), protocol))
        });
        Ok(listeners)
    }

    pub fn client_names(&self) -> Vec<&str> {
        self.clients.iter().map(|listener| listener.name.as_str()).collect()
    }

    /// The names of the client listeners whose protocol passes the filter.
    pub fn using(&self, filter: fn(Protocol) -> bool) -> Vec<&str> {
        let selected = self.clients.iter().filter(|listener| filter(listener.protocol));
        selected.map(|listener| listener.name.as_str()).collect()
    }

    pub fn translate(&self, host_name: &str, out: &mut Translation) {
        out.warnings.extend(self.warnings.iter().cloned());
        let (mut bound, mut advertised, mut protocols) = (Vec::new(), Vec::new(), Vec::new());
        for listener in &self.clients {
            let (name, public) = (&listener.name, listener.public());
            bound.push(format!("{name}://{}", listener.bind.bindable()));
            protocols.push(format!("{name}:{}", listener.protocol.name()));
            // Without an entry, clients get the IP address that they connected to. A certificate needs the name instead.
            if !public.is_wildcard() {
                advertised.push(format!("{name}://{public}"));
            } else if listener.protocol.has_tls() || public.port != listener.bind.port {
                advertised.push(format!("{name}://{host_name}:{}", public.port));
            }
        }
        // The native entries are merged in: a listener that they omit must not fall back to plaintext.
        let native = Property::new(
            "",
            out.take_native("listener_security_protocol_map").to_ascii_uppercase(),
        );
        // Native entries without a listener stay, so that the node reports them.
        let is_unused = |item: &&str| {
            item.split_once(':')
                .is_some_and(|(name, _)| !self.client_names().contains(&name.trim()))
        };
        protocols.extend(native.items().filter(is_unused).map(str::to_owned));
        for (key, items) in [
            ("listeners", bound),
            ("advertised_listeners", advertised),
            ("listener_security_protocol_map", protocols),
        ] {
            if !items.is_empty() {
                out.set(key, items.join(","), "the client listeners");
            }
        }
    }
}

/// The controller listener of settings without `controller.listener.names`. Bitnami's images default to `CONTROLLER`.
fn implied_controller(properties: &Properties, input: &Input) -> Option<Property> {
    let parsed = |key| {
        properties
            .get(key)
            .and_then(|list| endpoints(list).ok())
            .unwrap_or_default()
    };
    let (bound, advertised) = (parsed("listeners"), parsed("advertised.listeners"));
    let name = match quorum::own_voter_address(properties, input) {
        Some(voter) => {
            let (name, _) = bound.iter().find(|(_, address)| address.port == voter.port)?;
            // A listener that clients are sent to must not become the port for nodes, which asks for no login.
            let is_for_clients = bound.len() == 1 || advertised.iter().any(|(other, _)| other == name);
            (name.starts_with("CONTROLLER") || !is_for_clients).then_some(name.as_str())?
        }
        None => {
            let peer = properties.get("inter.broker.listener.name");
            let is_for_brokers = peer.is_some_and(|peer| peer.value.eq_ignore_ascii_case("CONTROLLER"));
            let is_kraft = properties.get("process.roles").is_some() || properties.get("zookeeper.connect").is_none();
            (is_kraft && !is_for_brokers && !input.native.contains_key("listeners")).then_some("CONTROLLER")?
        }
    };
    Some(Property::new(&format!("the listener {name}"), name))
}

fn unmapped(listener: &str) -> Error {
    Property::new("listener.security.protocol.map", "").invalid(format!("the listener {listener} has no entry"))
}

fn bound_and_advertised(properties: &Properties, controllers: &[String]) -> Result<(Endpoints, Endpoints), Error> {
    let bound = properties.get("listeners").map(endpoints).transpose()?;
    let Some(property) = properties.get("advertised.listeners") else {
        return with_legacy_settings(properties, bound);
    };
    let advertised = endpoints(property)?;
    let on_all_interfaces = |(name, address): &(String, Address)| (name.clone(), Address::new("", address.port));
    let bound = bound.unwrap_or_else(|| advertised.iter().map(on_all_interfaces).collect());
    for (name, _) in &advertised {
        if !controllers.contains(name) && !bound.iter().any(|(other, _)| other == name) {
            return Err(property.invalid(format!("{name} is not one of the listeners")));
        }
    }
    Ok((bound, advertised))
}

/// Before Kafka 3.0, `host.name`, `port` and their advertised forms described the listener `PLAINTEXT`.
fn with_legacy_settings(properties: &Properties, bound: Option<Endpoints>) -> Result<(Endpoints, Endpoints), Error> {
    let host = |key: &str| properties.get(key).map(|property| property.value.as_str());
    let port = |key: &str, default: u16| match properties.get(key) {
        Some(property) => property
            .value
            .parse()
            .map_err(|_| property.invalid("expected a port number")),
        None => Ok(default),
    };
    let plaintext = |address: Address| vec![("PLAINTEXT".to_owned(), address)];
    let fallback = if bound.is_some() { "" } else { "localhost" };
    let legacy = Address::new(host("host.name").unwrap_or(""), port("port", 9092)?);
    let bound = bound.unwrap_or_else(|| plaintext(legacy));
    let Some((_, bind)) = bound.iter().find(|(name, _)| name == "PLAINTEXT") else {
        return Ok((bound, Vec::new()));
    };
    let fallback = if bind.is_wildcard() { fallback } else { &bind.host };
    let advertised = Address::new(
        host("advertised.host.name").unwrap_or(fallback),
        port("advertised.port", bind.port)?,
    );
    Ok((bound, plaintext(advertised)))
}

fn endpoints(property: &Property) -> Result<Endpoints, Error> {
    let mut endpoints = Endpoints::new();
    for item in property.items() {
        let parsed = item
            .split_once("://")
            .and_then(|(name, rest)| Some((name.to_ascii_uppercase(), Address::parse(rest)?)));
        let (name, address) =
            parsed.ok_or_else(|| property.invalid(format!("expected NAME://HOST:PORT, not {item:?}")))?;
        if endpoints.len() == LISTENERS_MAX || endpoints.iter().any(|(other, _)| *other == name) {
            return Err(property.invalid(format!(
                "expected distinct names, and at most {LISTENERS_MAX} listeners"
            )));
        }
        endpoints.push((name, address));
    }
    Ok(endpoints)
}

fn protocol_map(property: Option<&Property>) -> Result<BTreeMap<String, Protocol>, Error> {
    let Some(property) = property else {
        return Ok(BTreeMap::new());
    };
    let entry = |item: &str| {
        let parsed = item
            .split_once(':')
            .and_then(|(name, protocol)| Some((name.trim().to_ascii_uppercase(), Protocol::parse(protocol.trim())?)));
        parsed.ok_or_else(|| {
            property.invalid(format!(
                "expected NAME:PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL, not {item:?}"
            ))
        })
    };
    property.items().map(entry).collect()
}
