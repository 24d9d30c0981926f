//! The table of settings. The struct, the reference and the example file all come from it.

use std::net::IpAddr;
use std::path::PathBuf;

use klamm_broker::access::AccessMode;
use klamm_broker::grpc::GrpcTls;
use klamm_security::sasl::Mechanism;
use klamm_security::sasl::scram::HashFunction;
use klamm_security::tls::ClientAuth;
use klamm_security::{PrincipalMapping, Secret, SecurityProtocol};

use super::address::{ControllerAddress, Listener, NamedAddress, Role, split_host_port};
use super::security::{HttpConsole, ListenerProtocol, Principals, is_key_url};
use super::initial::{ClusterDefault, InitialAcl, InitialTopic, InitialUser, Items};
use super::value::{Ratio, SECRET, SECRET_LIST, SEMICOLON_LIST, Value};

/// One setting, as the reference shows it.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub key: &'static str,
    pub kind: fn() -> &'static str,
    pub unit: &'static str,
    pub default: fn() -> String,
    pub bounds: &'static str,
    pub text: &'static str,
}

impl Setting {
    /// Whether the value must never be logged or described.
    pub fn is_secret(&self) -> bool { matches!((self.kind)(), SECRET | SECRET_LIST) }

    /// The text between the items of a list.
    pub fn separator(&self) -> &'static str {
        match (self.kind)() { SEMICOLON_LIST | SECRET_LIST => ";", _ => "," }
    }
}

macro_rules! settings {
    ($($(#[doc = $text:literal])* $key:ident: $type:ty = $default:expr, $unit:literal, $bounds:literal,
       $check:expr;)*) => {
        /// The settings of a node. They do not change while it runs.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct NodeConfig {
            $($(#[doc = $text])* pub $key: $type,)*
        }

        impl Default for NodeConfig {
            fn default() -> Self {
                Self { $($key: $default,)* }
            }
        }

        /// Every setting, in the order of the reference.
        pub const SETTINGS: &[Setting] = &[$(Setting {
            key: stringify!($key),
            kind: || <$type as Value>::TYPE,
            unit: $unit,
            default: || { let value: $type = $default; Value::show(&value) },
            bounds: $bounds,
            text: concat!($($text),*),
        },)*];

        impl NodeConfig {
            /// Sets one key from text. Returns `Ok(false)` if there is no such key.
            pub(super) fn set(&mut self, key: &str, text: &str) -> Result<bool, String> {
                $(if key == stringify!($key) {
                    let value: $type = Value::parse(text)?;
                    let check: fn(&$type) -> bool = $check;
                    if !check(&value) {
                        return Err(format!("expected {}", $bounds));
                    }
                    self.$key = value;
                    return Ok(true);
                })*
                Ok(false)
            }

            /// The value of every key as text, in the order of the table. Secrets are hidden.
            pub fn values(&self) -> Vec<(&'static str, String)> {
                vec![$((stringify!($key), Value::show(&self.$key)),)*]
            }
        }
    };
}

settings! {
    /// This node's number, unique in the cluster, the same for ever.
    node_id: i32 = 0, "", "0 or more", |&id| id >= 0;
    /// What this process does: broker, controller or both.
    roles: Vec<Role> = vec![Role::Broker, Role::Controller], "", "at least one of broker, controller",
        |roles| !roles.is_empty();
    /// The cluster to belong to. Empty: agreed at the first start, kept in the data directory.
    cluster_id: String = String::new(), "", "text of up to 1000 bytes without control characters",
        |id| id.is_empty() || id.parse::<crate::ClusterName>().is_ok();
    /// Where this node keeps everything it must not forget.
    data_dir: PathBuf = PathBuf::from("klamm-data"), "", "a path", |_| true;
    /// The voters of the controller quorum at the first start, as ID@HOST:PORT of their gRPC addresses.
    controllers: Vec<ControllerAddress> = Vec::new(), "", "at least one", |list| !list.is_empty();
    /// Whether this node is meant to be the whole cluster. If true, it refuses a data directory whose metadata has other
    /// nodes. A node that is started without any controllers sets this itself.
    standalone: bool = false, "", "true or false", |_| true;
    /// Cluster settings and topic defaults, applied at every start. Values set through the API take precedence. A default
    /// applies to the whole cluster while any node has it; if nodes disagree, the broker with the lowest id wins.
    cluster_defaults: Items<ClusterDefault> = Items(Vec::new()), "", "NAME=VALUE;…", |_| true;
    /// Topics to create before this node is ready, each once in the cluster's lifetime. Omitted counts use the defaults.
    initial_topics: Items<InitialTopic> = Items(Vec::new()), "", "NAME:PARTITIONS:REPLICAS:SETTING=VALUE:…;…", |_| true;
    /// Users to create for PLAIN and SCRAM before this node is ready, each once in the cluster's lifetime. Existing users
    /// keep their passwords. A backslash escapes the next character.
    initial_users: Items<InitialUser> = Items(Vec::new()), "", "NAME=PASSWORD;…", |_| true;
    /// Access rules to create before this node is ready, each once in the cluster's lifetime, such as
    /// `allow User:alice read,write topic:orders; deny User:bob all group:billing-* from 10.0.0.7`.
    initial_acls: Items<InitialAcl> = Items(Vec::new()), "", "rules separated by semicolons", |_| true;
    /// Where Kafka clients connect: NAME://HOST:PORT, one or more.
    listeners: Vec<NamedAddress> = vec![NamedAddress { name: "HOST".to_owned(), host: "0.0.0.0".to_owned(), port: 9092 }],
        "", "at least one, each name once", |list| distinct(list) && !list.is_empty();
    /// What clients of a listener are told, by listener name. Unset: the address at which the connection arrived; other
    /// brokers tell the address bound to, or the host of this node's gRPC address.
    advertised_listeners: Vec<NamedAddress> = Vec::new(), "", "each name once", |list| distinct(list);
    /// How the connections of a listener are protected: PLAINTEXT, SSL (TLS), SASL_PLAINTEXT (login) or SASL_SSL (both), by
    /// listener name. A listener that is named like one of them needs no entry, others are PLAINTEXT without one.
    listener_security_protocol_map: Vec<ListenerProtocol> = Vec::new(), "", "each name once", |list| one_each(list);
    /// A PEM file with the private key of the listeners that use TLS, and its certificates. If it is replaced, new
    /// connections use the new one.
    ssl_keystore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of ssl_keystore_location.
    ssl_keystore_password: Option<Secret> = None, "", "a password", |_| true;
    /// A separate PEM file with the private key, if ssl_keystore_location holds only the certificates.
    ssl_key_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of the private key, if it differs from ssl_keystore_password.
    ssl_key_password: Option<Secret> = None, "", "a password", |_| true;
    /// A PEM file with the CAs that sign the certificates of clients.
    ssl_truststore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of ssl_truststore_location.
    ssl_truststore_password: Option<Secret> = None, "", "a password", |_| true;
    /// Whether clients of listeners with SSL need a certificate. Those that log in (SASL_SSL) need none.
    ssl_client_auth: ClientAuth = ClientAuth::None, "", "none, requested or required", |_| true;
    /// How the subject of a client's certificate becomes a user name, as in Kafka. The first matching rule wins, and
    /// DEFAULT keeps the subject. A certificate that matches no rule is refused.
    ssl_principal_mapping_rules: PrincipalMapping = PrincipalMapping::default(), "",
        "RULE:pattern/replacement/ and DEFAULT, separated by commas", |_| true;
    /// How clients may log in. PLAIN shows the password to the node, so use it with TLS only.
    sasl_enabled_mechanisms: Vec<Mechanism> =
        vec![Mechanism::Scram(HashFunction::Sha256), Mechanism::Scram(HashFunction::Sha512)],
        "", "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER", |list| !list.is_empty();
    /// Where the keys are that sign the tokens of OAUTHBEARER: a JSON Web Key Set at an https:// or file:// URL.
    sasl_oauthbearer_jwks_endpoint_url: String = String::new(), "", "empty, https://…, http://… or file:///…",
        |text| is_key_url(text);
    /// Whether that URL may begin with http://. Anyone who can alter the unencrypted response can log in as any user.
    sasl_oauthbearer_jwks_allow_insecure_http: bool = false, "", "true or false", |_| true;
    /// A PEM file with the CAs that sign the certificate of that URL; without it, those of the system do.
    sasl_oauthbearer_ssl_truststore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// How often these keys are read again.
    sasl_oauthbearer_jwks_endpoint_refresh_ms: u64 = 3_600_000, "ms", "1000 or more", |&ms| ms >= 1000;
    /// Tokens must be meant for one of these audiences (aud).
    sasl_oauthbearer_expected_audience: Vec<String> = Vec::new(), "", "text", |_| true;
    /// The claim that must hold an expected audience. For tokens without aud, name another claim, such as client_id.
    sasl_oauthbearer_audience_claim_name: String = "aud".to_owned(), "", "text", |text| !text.is_empty();
    /// Tokens must come from this issuer (iss). Empty: from any whose key is known. Some providers sign for all their
    /// customers with the same keys, so that only the issuer tells them apart.
    sasl_oauthbearer_expected_issuer: String = String::new(), "", "text", |_| true;
    /// The part of a token that names the user.
    sasl_oauthbearer_sub_claim_name: String = "sub".to_owned(), "", "text", |text| !text.is_empty();
    /// How far the clock of the issuer may be from this one.
    sasl_oauthbearer_clock_skew_seconds: u64 = 30, "s", "0 to 600", |&seconds| seconds <= 600;
    /// Clients that have logged in must do so again after this time. 0: never.
    connections_max_reauth_ms: u64 = 0, "ms", "0, or 1000 or more", |&ms| ms == 0 || ms >= 1000;
    /// Whether access rules (ACLs) count: off, report (what they would refuse is only logged) or on.
    authorization: AccessMode = AccessMode::Off, "", "off, report or on", |_| true;
    /// Who may do everything, whatever the access rules say.
    super_users: Principals = Principals::default(), "", "principals", |_| true;
    /// Whether everybody may use what no access rule is about.
    allow_everyone_if_no_acl_found: bool = false, "", "true or false", |_| true;
    /// Where other nodes reach this one by gRPC: HOST:PORT to bind.
    grpc_bind: String = "0.0.0.0:9190".to_owned(), "", "HOST:PORT", |text| is_host_port(text);
    /// What other nodes are told to dial for gRPC. Empty: the entry of this node in controllers, else grpc_bind.
    grpc_advertised: String = String::new(), "", "empty or HOST:PORT", |text| text.is_empty() || is_host_port(text);
    /// Whether nodes use TLS with each other: off, accepted (from other nodes), used (accepted, and this node connects
    /// with it) or required. A running cluster is moved over in this order, restarting node by node for each step.
    grpc_tls: GrpcTls = GrpcTls::Off, "", "off, accepted, used or required", |_| true;
    /// A PEM file with the private key and certificate by which this node shows the others who it is. Not for clients.
    grpc_ssl_keystore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of grpc_ssl_keystore_location.
    grpc_ssl_keystore_password: Option<Secret> = None, "", "a password", |_| true;
    /// A separate PEM file with the private key, if grpc_ssl_keystore_location holds only the certificates.
    grpc_ssl_key_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of the private key, if it differs from grpc_ssl_keystore_password.
    grpc_ssl_key_password: Option<Secret> = None, "", "a password", |_| true;
    /// A PEM file with the CAs that sign the certificates of nodes.
    grpc_ssl_truststore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of grpc_ssl_truststore_location.
    grpc_ssl_truststore_password: Option<Secret> = None, "", "a password", |_| true;
    /// Where the web console, the schema registry, metrics and health are served by HTTP: HOST:PORT to bind.
    http_bind: String = "0.0.0.0:7080".to_owned(), "", "HOST:PORT", |text| is_host_port(text);
    /// A PEM file with a private key and its certificates. With it, the HTTP port uses TLS.
    http_ssl_keystore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of http_ssl_keystore_location.
    http_ssl_keystore_password: Option<Secret> = None, "", "a password", |_| true;
    /// A separate PEM file with the private key, if http_ssl_keystore_location holds only the certificates.
    http_ssl_key_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of the private key, if it differs from http_ssl_keystore_password.
    http_ssl_key_password: Option<Secret> = None, "", "a password", |_| true;
    /// Whether the HTTP port asks for the name and password of a user, or for a client's certificate as ssl_client_auth
    /// says. Health checks need none.
    http_login: bool = false, "", "true or false", |_| true;
    /// Whether metrics can be read without a login even so.
    http_metrics_open: bool = true, "", "true or false", |_| true;
    /// Whether the HTTP port has the web console: on, read-only (nobody can change anything in it) or off. If clients of a
    /// listener log in or need a certificate, the console and the schema registry work only with http_login.
    http_console: HttpConsole = HttpConsole::On, "", "on, read-only or off", |_| true;
    /// Whether the HTTP port has the schema registry.
    http_schema_registry: bool = true, "", "true or false", |_| true;
    /// Further names at which people reach the HTTP port, such as that of a proxy. The console is shown only at names of the
    /// node, because browsers can't tell whose page it is otherwise.
    http_names: Vec<String> = Vec::new(), "", "text", |_| true;
    /// The rack of this node; replicas of a partition are spread over racks.
    rack: Option<String> = None, "", "text", |_| true;
    /// Free space on the data directory's disk below which a warning is given; at most a fifth of the disk.
    disk_low_bytes: u64 = 5 << 30, "bytes", "0 or more", |_| true;
    /// Free space below which producers are refused until there is room; at most a tenth of the disk.
    disk_full_bytes: u64 = 1 << 30, "bytes", "at most disk_low_bytes", |_| true;
    /// Free space below which nothing is appended at all; at most a twentieth of the disk.
    disk_read_only_bytes: u64 = 512 << 20, "bytes", "at most disk_full_bytes", |_| true;
    /// Space that is kept free by a file, for what is under way when the disk runs full; at most a fiftieth of the disk.
    disk_reserve_bytes: u64 = 32 << 20, "bytes", "0 or more", |_| true;
    /// Threads for partitions and for the connections of clients and replicas. 0: one for two cores, at most four.
    partition_threads: usize = 0, "threads", "0 to 64", |&count| count <= 64;
    /// Threads that flush logs to the disk.
    flush_threads: usize = 4, "threads", "1 to 64", |&count| (1..=64).contains(&count);
    /// The size of the journal of each data thread, in which small batches become durable; at most a 64th of the disk. 0:
    /// each partition's file is synced instead.
    journal_bytes: u64 = 128 << 20, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// What leaders may send this node to catch up with after it was away, over all partitions. 0: as fast as it goes.
    /// A replica that would so fall further behind is not held back.
    catch_up_bytes_per_second_max: u64 = 100 << 20, "bytes/s", "0, or 1048576 or more", |&rate| rate == 0 || rate >= 1 << 20;
    /// The share of the time in which this node's disk flushes what it catches up; others have the rest. 100: no pause.
    catch_up_disk_percent: u32 = 50, "%", "1 to 100", |&percent| (1..=100).contains(&percent);
    /// What compaction may read on this node, over all partitions; it writes no more than that. It reads what is new
    /// twice. 0: as fast as it goes, which can hold up producers for hundreds of milliseconds.
    compaction_bytes_per_second_max: u64 = 32 << 20, "bytes/s", "0, or 1048576 or more", |&rate| rate == 0 || rate >= 1 << 20;
    /// Threads for cold reads, recovery and retention.
    background_threads: usize = 2, "threads", "1 to 64", |&count| (1..=64).contains(&count);
    /// Produced batches that may wait in front of one worker; further ones wait in their connections.
    partition_queue_bytes_max: usize = 64 << 20, "bytes", "1048576 or more", |&bytes| bytes >= 1 << 20;
    /// Replicated batches that may wait in front of one worker, over all leaders.
    replica_queue_bytes_max: usize = 64 << 20, "bytes", "1048576 or more", |&bytes| bytes >= 1 << 20;
    /// Memory for recent batches of one partition, so that followers and tail readers need no file.
    tail_bytes_per_partition: usize = 1 << 20, "bytes", "65536 or more", |&bytes| bytes >= 65_536;
    /// The same for all partitions together: with many busy ones, each has less, but at least 128 KiB.
    tail_bytes_max: usize = 128 << 20, "bytes", "1048576 or more", |&bytes| bytes >= 1 << 20;
    /// The largest request a client may send.
    socket_request_bytes_max: usize = 104_857_600, "bytes", "1024 to 1073741824",
        |&bytes| (1024..=1_073_741_824).contains(&bytes);
    /// Memory for requests being read or answered, over all connections.
    request_memory_bytes_max: usize = 512 << 20, "bytes", "1048576 or more", |&bytes| bytes >= 1 << 20;
    /// Client connections over all listeners; further ones are closed at once.
    connections_max: usize = 20_000, "connections", "1 or more", |&count| count > 0;
    /// Client connections from one address; further ones are closed at once.
    max_connections_per_ip: usize = i32::MAX as usize, "connections", "1 or more", |&count| count > 0;
    /// A connection without a request for so long is closed.
    connections_idle_ms_max: u64 = 600_000, "ms", "1000 or more", |&ms| ms >= 1000;
    /// Fetch sessions: consumers whose partitions are remembered, so that they list only changes. 0: none.
    max_incremental_fetch_session_cache_slots: usize = 1_000, "sessions", "0 or more", |_| true;
    /// How often logs are looked at for segments past their retention.
    retention_check_interval_ms: u64 = 300_000, "ms", "100 or more", |&ms| ms >= 100;
    /// How often the recovery point and the other checkpoints are written.
    checkpoint_interval_ms: u64 = 3_000, "ms", "50 or more", |&ms| ms >= 50;
    /// Partitions of the topic that keeps groups and their offsets; counts when the topic is created.
    offsets_topic_num_partitions: i32 = 50, "partitions", "1 to 10000", |&count| (1..=10_000).contains(&count);
    /// Replicas of that topic; never more than there are brokers when it is created.
    offsets_topic_replication_factor: i32 = 3, "replicas", "1 to 32767", |&count| (1..=32_767).contains(&count);
    /// How long a commit may take before its caller is told that the outcome is not known; as in Kafka, of groups too.
    offsets_commit_timeout_ms: u64 = 5_000, "ms", "1 or more", |&ms| ms > 0;
    /// Partitions of the topic that keeps transactions; counts when the topic is created.
    transaction_state_log_num_partitions: i32 = 50, "partitions", "1 to 10000", |&count| (1..=10_000).contains(&count);
    /// Replicas of that topic; never more than there are brokers when it is created.
    transaction_state_log_replication_factor: i32 = 3, "replicas", "1 to 32767", |&count| (1..=32_767).contains(&count);
    /// The longest time that a producer may ask for to end a transaction. What takes longer is aborted.
    transaction_max_timeout_ms: u64 = 900_000, "ms", "1 to 2147483647", |&ms| (1..=2_147_483_647).contains(&ms);
    /// How long a transactional id is kept that is not used.
    transactional_id_expiration_ms: u64 = 604_800_000, "ms", "1 or more", |&ms| ms > 0;
    /// How long committed offsets are kept after their group has become empty, or after the commit of a client without a group.
    offsets_retention_minutes: u64 = 10_080, "minutes", "1 to 2147483647", |&minutes| (1..=2_147_483_647).contains(&minutes);
    /// How often offsets past their retention are looked for.
    offsets_retention_check_interval_ms: u64 = 600_000, "ms", "1 or more", |&ms| ms > 0;
    /// The longest text that a client may store with an offset.
    offset_metadata_max_bytes: usize = 4096, "bytes", "0 or more", |_| true;
    /// The shortest session that a member of a classic group may ask for.
    group_min_session_timeout_ms: u64 = 6_000, "ms", "1 or more", |&ms| ms > 0;
    /// The longest session that a member of a classic group may ask for.
    group_max_session_timeout_ms: u64 = 1_800_000, "ms", "1 or more", |&ms| ms > 0;
    /// The members of a classic group; further ones are refused.
    group_max_size: usize = i32::MAX as usize, "members", "1 or more", |&count| count > 0;
    /// How long a member of a KIP-848 group may be silent.
    group_consumer_session_timeout_ms: u64 = 45_000, "ms", "1 or more", |&ms| ms > 0;
    /// How often members of a KIP-848 group are asked to report at least.
    group_consumer_heartbeat_interval_ms: u64 = 5_000, "ms", "1 or more", |&ms| ms > 0;
    /// How often they are asked to report while the group is reconciling.
    group_consumer_reconcile_interval_ms: u64 = 100, "ms", "1 or more", |&ms| ms > 0;
    /// How often members of a KIP-848 group of 200 members or fewer are asked to report at least.
    group_consumer_resting_interval_ms: u64 = 1_000, "ms", "1 or more", |&ms| ms > 0;
    /// The members of a KIP-848 group; further ones are refused.
    group_consumer_max_size: usize = i32::MAX as usize, "members", "1 or more", |&count| count > 0;
    /// A KIP-848 group is assigned at most once in so long. 0: as soon as something changes.
    group_consumer_assignment_interval_ms: u64 = 0, "ms", "0 to 15000", |&ms| ms <= 15_000;
    /// What the history of a group keeps: its last joins, leaves, removals and rebalances.
    group_history_entries: u32 = 200, "entries", "1 to 100000", |&count| (1..=100_000).contains(&count);
    /// How long they are kept.
    group_history_retention_minutes: u64 = 43_200, "minutes", "1 to 2147483647", |&minutes| (1..=2_147_483_647).contains(&minutes);
    /// How long a partition with committed offsets may be without an owner in a group with members before a warning.
    group_unowned_warning_ms: u64 = 60_000, "ms", "1000 or more", |&ms| ms >= 1000;
    /// A collector that takes traces by OTLP over gRPC, usually at port 4317. Empty: no traces are made.
    otlp_endpoint: String = String::new(), "", "empty or http://HOST:PORT",
        |text| text.is_empty() || text.strip_prefix("http://").is_some_and(is_host_port);
    /// The part of Kafka requests that is traced, if there is a collector.
    otlp_sampling_ratio: Ratio = Ratio::WHOLE, "", "0 to 1", |_| true;
    /// What is logged: error, warn, info, debug, trace, or a filter by module.
    log_level: String = "info".to_owned(), "", "a filter", |_| true;
    /// How it is logged: text or json.
    log_format: String = "text".to_owned(), "", "text or json", |format| format == "text" || format == "json";
}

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
            let needs_certificate = listener.protocol.has_tls() && self.ssl_client_auth == ClientAuth::Required;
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

fn distinct(list: &[NamedAddress]) -> bool {
    list.iter()
        .enumerate()
        .all(|(index, one)| list[..index].iter().all(|other| other.name != one.name))
}

fn one_each(list: &[ListenerProtocol]) -> bool {
    let mut names: Vec<&str> = list.iter().map(|entry| entry.listener.as_str()).collect();
    names.sort_unstable();
    names.is_sorted_by(|one, next| one < next)
}

fn is_host_port(text: &str) -> bool {
    split_host_port(text).is_some()
}
