//! Settings of the front end: listeners and limits. The metadata can override the connection limits. Nothing here
//! reads a file or an environment variable.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use klamm_broker::access::AccessSettings;
use klamm_broker::api::PromptedClients;
use klamm_security::sasl::Mechanism;
use klamm_security::sasl::provider::Location;
use klamm_security::sasl::scram::HashFunction;
use klamm_security::sasl::token::Expected;
use klamm_security::tls::ServerFiles;
use klamm_security::{PrincipalMapping, Secret, SecurityProtocol};

/// Where a listener binds, and which address it advertises to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerSettings {
    /// The name under which brokers register the listener. Clients get the addresses of the listener they connected to.
    pub name: String,
    /// Whether connections are encrypted, and whether clients log in.
    pub protocol: SecurityProtocol,
    pub bind_host: String,
    /// 0 picks a free port.
    pub bind_port: u16,
    /// `None`: the address at which the client's connection arrived.
    pub advertised_host: Option<String>,
    /// `None`: the port that was bound.
    pub advertised_port: Option<u16>,
    pub security: ListenerSecurity,
    pub limits: ListenerLimits,
}

/// How a listener encrypts and authenticates. Its protocol decides which of these settings apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerSecurity {
    /// The listener's certificate, and the CAs of its clients. With SASL, the login names the principal even if the
    /// client also presents a certificate.
    pub tls: Option<ServerFiles>,
    /// How the subject of a client's certificate becomes a user name.
    pub principal_mapping: PrincipalMapping,
    /// How clients may log in.
    pub mechanisms: Vec<Mechanism>,
    /// The only users that PLAIN accepts. `None`: the stored users.
    pub plain_users: Option<PlainUsers>,
    /// Which tokens are accepted. Needed for OAUTHBEARER.
    pub tokens: Option<TokenSettings>,
    /// Clients that logged in must do so again after this time.
    pub session_max: Option<Duration>,
}

/// Passwords by user name.
pub type PlainUsers = BTreeMap<String, Secret>;

/// The limits of one listener, which apply in addition to those of the broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerLimits {
    /// Further connections are closed at once.
    pub connections_max: Option<usize>,
    /// Further connections wait to be accepted.
    pub connections_per_second_max: Option<u32>,
}

/// The front end's settings. Every limit is one of memory or of time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub listeners: Vec<ListenerSettings>,
    pub access: AccessSettings,
    /// Connections from one address; further ones are closed at once.
    pub connections_per_address_max: usize,
    /// Replaces that limit for these host names and addresses.
    pub connections_of_hosts_max: Vec<(String, usize)>,
    /// Connections of all listeners together; further ones are closed at once.
    pub connections_max: usize,
    /// Refused connections that are closed gracefully at the same time; further ones are dropped at once.
    pub refusals_max: usize,
    /// The kernel's buffers of all connections together.
    pub socket_memory_bytes_max: usize,
    /// New connections of all listeners together; further ones wait to be accepted.
    pub connections_per_second_max: Option<u32>,
    /// The largest request in bytes. A larger one closes its connection.
    pub request_bytes_max: usize,
    /// Memory for requests that are being read or answered, over all connections. It always has room for at least one
    /// request of `request_bytes_max`.
    pub request_memory_bytes_max: usize,
    /// A request with more array entries closes its connection.
    pub request_entries_max: usize,
    /// Memory for responses that have not been sent yet, over all connections.
    pub response_memory_bytes_max: usize,
    /// How long a request waits for memory before its connection is closed.
    pub request_memory_wait_max: Duration,
    /// A connection without any traffic for this long is closed.
    pub idle_max: Duration,
    /// A connection that stops in the middle of a request, and so holds memory for it, is closed after this long.
    pub stalled_max: Duration,
    /// Produce requests of one connection that may wait for their acknowledgement at the same time. Further ones wait
    /// in the socket.
    pub produce_in_flight_max: usize,
    /// The size of one Fetch response, even if the client allows more. The first batch is returned whole even if it is
    /// larger.
    pub fetch_bytes_max: usize,
    /// Consumers whose partitions are remembered between their fetches. Others list all partitions in each request.
    pub fetch_sessions_max: usize,
    /// Memory for these partitions, over all consumers.
    pub fetch_sessions_memory_bytes_max: usize,
    /// The maximum number of share sessions. Further share consumers are refused.
    pub share_sessions_max: usize,
    /// Partitions in one response to DescribeTopicPartitions.
    pub describe_partitions_max: usize,
    /// The clients that are prompted to refresh their metadata after a broker has gone silent.
    pub prompted_clients: PromptedClients,
    /// How long after a broker's hang-up the requests that concern its leaderships may wait for the failover.
    pub failover_hold: Duration,
    /// How long a stop waits for requests in progress.
    pub stop_wait_max: Duration,
}

/// Which tokens clients may log in with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSettings {
    /// Where the keys are that sign them.
    pub keys: Location,
    /// The CAs of that server's certificate. `None`: those that the system trusts.
    pub truststore: Option<PathBuf>,
    /// How often the keys are read again.
    pub refresh_interval: Duration,
    pub expected: Expected,
}

impl TokenSettings {
    /// The keys are read once an hour.
    pub fn new(keys: Location, expected: Expected) -> TokenSettings {
        TokenSettings {
            keys,
            truststore: None,
            refresh_interval: Duration::from_secs(3600),
            expected,
        }
    }
}

impl Default for ListenerSecurity {
    fn default() -> Self {
        Self {
            tls: None,
            principal_mapping: PrincipalMapping::default(),
            mechanisms: vec![
                Mechanism::Scram(HashFunction::Sha256),
                Mechanism::Scram(HashFunction::Sha512),
            ],
            plain_users: None,
            tokens: None,
            session_max: None,
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            listeners: Vec::new(),
            access: AccessSettings::default(),
            connections_per_address_max: usize::MAX,
            connections_of_hosts_max: Vec::new(),
            connections_max: 20_000,
            refusals_max: 256,
            socket_memory_bytes_max: 1 << 30,
            connections_per_second_max: None,
            request_bytes_max: 104_857_600,
            request_memory_bytes_max: 512 << 20,
            request_entries_max: usize::MAX,
            response_memory_bytes_max: 2 << 30,
            request_memory_wait_max: Duration::from_secs(10),
            idle_max: Duration::from_secs(600),
            stalled_max: Duration::from_secs(60),
            produce_in_flight_max: 64,
            fetch_bytes_max: 57_671_680,
            fetch_sessions_max: 1000,
            share_sessions_max: 2000,
            fetch_sessions_memory_bytes_max: 64 << 20,
            describe_partitions_max: 2000,
            prompted_clients: PromptedClients::default(),
            failover_hold: Duration::from_millis(500),
            stop_wait_max: Duration::from_secs(2),
        }
    }
}
