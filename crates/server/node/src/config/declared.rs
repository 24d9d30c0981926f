//! The table of settings. The struct, the reference and the example file all come from it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use klamm_broker::access::AccessMode;
use klamm_broker::api::PromptedClients;
use klamm_broker::grpc::GrpcTls;
use klamm_bucket::{Credentials, Encryption, Url};
use klamm_coordinator::MigrationPolicy;
use klamm_security::sasl::Mechanism;
use klamm_security::sasl::scram::HashFunction;
use klamm_security::tls::ClientAuth;
use klamm_security::{PrincipalMapping, Secret};

use super::address::{ControllerAddress, NamedAddress, Role, split_host_port};
use super::initial::{ClusterDefault, InitialAcl, InitialTopic, InitialUser, Items};
use super::listener::{HostLimit, ListenerOverrides};
use super::security::{HttpConsole, HttpProduce, ListenerProtocol, Principals, is_key_url};
use super::setting::{Setting, settings};
use super::storage::Endpoint;
use super::value::{Ratio, Value};

settings! {
    /// This node's id. It must be unique in the cluster and must never change.
    node_id: i32 = 0, "", "0 or more", |&id| id >= 0;
    /// The roles of this process.
    roles: Vec<Role> = vec![Role::Broker, Role::Controller], "", "broker, controller or both",
        |roles| !roles.is_empty();
    /// The cluster's id, which clients see exactly as written. If empty, the nodes generate one at their first start.
    cluster_id: String = String::new(), "", "text of up to 1000 bytes without control characters",
        |id| id.is_empty() || id.parse::<crate::ClusterName>().is_ok();
    /// The directory for this node's logs and metadata.
    data_dir: PathBuf = PathBuf::from("klamm-data"), "", "a path", |_| true;
    /// Further directories for logs, each on a disk of its own. A failed directory affects only its own replicas.
    more_data_dirs: Vec<PathBuf> = Vec::new(), "", "at most 255 paths", |list| list.len() <= 255;
    /// With several data directories, one whose disk answers nothing for this long has failed.
    data_dir_hang_timeout_ms: u64 = 30_000, "ms", "1000 or more", |&ms| ms >= 1000;
    /// How long a broker tries to report a failed directory to the controller before it exits.
    data_dir_failure_timeout_ms: u64 = 30_000, "ms", "1 or more", |&ms| ms > 0;
    /// The initial voters of the controller quorum, as ID@HOST:PORT with their gRPC addresses.
    controllers: Vec<ControllerAddress> = Vec::new(), "", "at least one", |list| !list.is_empty();
    /// The longest time that a controller waits for a silent active controller before it starts an election. A killed
    /// process is detected at once. Distance and slow disks extend the wait. Use the same value on all controllers.
    controller_quorum_fetch_timeout_ms: u64 = 800, "ms", "800 to 10000", |&ms| (800..=10_000).contains(&ms);
    /// Whether this node is the whole cluster. If true, it refuses a data directory whose metadata lists other nodes.
    /// A node started without any controllers sets this itself.
    standalone: bool = false, "", "true or false", |_| true;
    /// Cluster settings and topic defaults, applied at every start. Values set through the API take precedence. A default
    /// applies to the whole cluster while any node has it; if nodes disagree, the broker with the lowest id wins.
    cluster_defaults: Items<ClusterDefault> = Items(Vec::new()), "", "NAME=VALUE;…", |_| true;
    /// Topics to create before this node is ready, each once in the cluster's lifetime. Omitted counts use the defaults.
    initial_topics: Items<InitialTopic> = Items(Vec::new()), "", "NAME:PARTITIONS:REPLICAS:SETTING=VALUE:…;…", |_| true;
    /// Users to create for PLAIN and SCRAM before this node is ready, each once in the cluster's lifetime. Existing users
    /// keep their passwords. A backslash escapes the next character.
    initial_users: Items<InitialUser> = Items(Vec::new()), "", "NAME=PASSWORD;…", |_| true;
    /// ACLs to create before this node is ready, each once in the cluster's lifetime, such as
    /// `allow User:alice read,write topic:orders; deny User:bob all group:billing-* from 10.0.0.7`.
    initial_acls: Items<InitialAcl> = Items(Vec::new()), "", "ACLs separated by semicolons", |_| true;
    /// The addresses on which this node accepts Kafka clients, as NAME://HOST:PORT.
    listeners: Vec<NamedAddress> = vec![NamedAddress { name: "HOST".to_owned(), host: "0.0.0.0".to_owned(), port: 9092 }],
        "", "at least one, each name once", |list| distinct(list) && !list.is_empty();
    /// The address that clients are given for each listener. If unset, this broker advertises the address that the
    /// client connected to, and other brokers advertise the bound address or this node's gRPC host.
    advertised_listeners: Vec<NamedAddress> = Vec::new(), "", "each name once", |list| distinct(list);
    /// The security protocol of each listener: PLAINTEXT, SSL (TLS), SASL_PLAINTEXT (login) or SASL_SSL (both). A
    /// listener named after a protocol needs no entry; other listeners default to PLAINTEXT.
    listener_security_protocol_map: Vec<ListenerProtocol> = Vec::new(), "", "each name once", |list| one_each(list);
    /// A PEM, PKCS#12 or JKS file with the private key and certificate chain for TLS listeners. When the file is
    /// replaced, new connections use the new certificate.
    ssl_keystore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of ssl_keystore_location.
    ssl_keystore_password: Option<Secret> = None, "", "a password", |_| true;
    /// A PEM file with the private key, if ssl_keystore_location holds only the certificates.
    ssl_key_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The private key's password, if it differs from ssl_keystore_password.
    ssl_key_password: Option<Secret> = None, "", "a password", |_| true;
    /// The certificate chain as PEM text, instead of ssl_keystore_location.
    ssl_keystore_certificate_chain: Option<Secret> = None, "", "PEM", |_| true;
    /// The private key as PEM text. An encrypted key needs ssl_key_password.
    ssl_keystore_key: Option<Secret> = None, "", "PEM", |_| true;
    /// A PEM, PKCS#12 or JKS file with the CAs that sign client certificates.
    ssl_truststore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of ssl_truststore_location.
    ssl_truststore_password: Option<Secret> = None, "", "a password", |_| true;
    /// The CAs that sign client certificates as PEM text, instead of ssl_truststore_location.
    ssl_truststore_certificates: Option<Secret> = None, "", "PEM", |_| true;
    /// The TLS versions that clients may use, on the HTTP port too. If empty, both versions are accepted.
    ssl_enabled_protocols: Vec<String> = Vec::new(), "", "TLSv1.2, TLSv1.3", |_| true;
    /// The cipher suites that clients may use, on the HTTP port too. If empty, all supported suites are accepted. A list
    /// without a suite for some TLS version turns that version off.
    ssl_cipher_suites: Vec<String> = Vec::new(), "", "names such as TLS_AES_256_GCM_SHA384", |_| true;
    /// Whether clients of SSL listeners must present a certificate. A SASL_SSL listener asks for one only if this is set
    /// for that listener.
    ssl_client_auth: ClientAuth = ClientAuth::None, "", "none, requested or required", |_| true;
    /// How the subject of a client's certificate becomes a user name, as in Kafka. The first matching rule wins, and
    /// DEFAULT keeps the subject. A certificate that matches no rule is refused.
    ssl_principal_mapping_rules: PrincipalMapping = PrincipalMapping::default(), "",
        "RULE:pattern/replacement/ and DEFAULT, separated by commas", |_| true;
    /// The SASL mechanisms that clients may use. PLAIN sends the password itself, so use it only with TLS.
    sasl_enabled_mechanisms: Vec<Mechanism> =
        vec![Mechanism::Scram(HashFunction::Sha256), Mechanism::Scram(HashFunction::Sha512)],
        "", "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER", |list| !list.is_empty();
    /// The only users that PLAIN accepts, usually set for one listener. If unset, PLAIN accepts the stored users. A lone
    /// semicolon means no users, and a backslash escapes the next character.
    sasl_plain_users: Option<Items<InitialUser>> = None, "", "NAME=PASSWORD;…", |_| true;
    /// The https:// or file:// URL of the JSON Web Key Set (JWKS) that verifies OAUTHBEARER tokens.
    sasl_oauthbearer_jwks_endpoint_url: String = String::new(), "", "empty, https://…, http://… or file:///…",
        |text| is_key_url(text);
    /// Whether the JWKS URL may use http://. Anyone who can alter the unencrypted response can log in as any user.
    sasl_oauthbearer_jwks_allow_insecure_http: bool = false, "", "true or false", |_| true;
    /// A PEM or JKS file with the CAs that sign the JWKS server's certificate. Defaults to the system's CAs.
    sasl_oauthbearer_ssl_truststore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// How often the JWKS is reloaded.
    sasl_oauthbearer_jwks_endpoint_refresh_ms: u64 = 3_600_000, "ms", "1000 or more", |&ms| ms >= 1000;
    /// The accepted audiences (aud). A token must name at least one of them.
    sasl_oauthbearer_expected_audience: Vec<String> = Vec::new(), "", "text", |_| true;
    /// The claim that must hold an expected audience. For tokens without aud, name another claim, such as client_id.
    sasl_oauthbearer_audience_claim_name: String = "aud".to_owned(), "", "text", |text| !text.is_empty();
    /// The required issuer (iss). If empty, any issuer with a known key is accepted. Set this if your provider signs
    /// all customers' tokens with the same keys.
    sasl_oauthbearer_expected_issuer: String = String::new(), "", "text", |_| true;
    /// The claim that holds the user name.
    sasl_oauthbearer_sub_claim_name: String = "sub".to_owned(), "", "text", |text| !text.is_empty();
    /// The allowed difference between the issuer's clock and this node's.
    sasl_oauthbearer_clock_skew_seconds: u64 = 30, "s", "0 to 600", |&seconds| seconds <= 600;
    /// How often SASL clients must reauthenticate. 0 means never.
    connections_max_reauth_ms: u64 = 0, "ms", "0, or 1000 or more", |&ms| ms == 0 || ms >= 1000;
    /// Whether ACLs are enforced. With report, violations are logged but allowed.
    authorization: AccessMode = AccessMode::Off, "", "off, report or on", |_| true;
    /// The principals that bypass all ACLs.
    super_users: Principals = Principals::default(), "", "principals", |_| true;
    /// Whether a resource without ACLs is open to everyone.
    allow_everyone_if_no_acl_found: bool = false, "", "true or false", |_| true;
    /// The bind address for gRPC connections from other nodes.
    grpc_bind: String = "0.0.0.0:9190".to_owned(), "", "HOST:PORT", |text| is_host_port(text);
    /// The gRPC address that other nodes connect to. Defaults to this node's entry in controllers, then to grpc_bind.
    grpc_advertised: String = String::new(), "", "empty or HOST:PORT", |text| text.is_empty() || is_host_port(text);
    /// TLS between nodes: off, accepted (on incoming connections), used (on outgoing connections too) or required. To
    /// migrate a running cluster, do one rolling restart for each step, in this order.
    grpc_tls: GrpcTls = GrpcTls::Off, "", "off, accepted, used or required", |_| true;
    /// A PEM, PKCS#12 or JKS file with the private key and certificate that identify this node to other nodes.
    grpc_ssl_keystore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of grpc_ssl_keystore_location.
    grpc_ssl_keystore_password: Option<Secret> = None, "", "a password", |_| true;
    /// A PEM file with the private key, if grpc_ssl_keystore_location holds only the certificates.
    grpc_ssl_key_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The private key's password, if it differs from grpc_ssl_keystore_password.
    grpc_ssl_key_password: Option<Secret> = None, "", "a password", |_| true;
    /// A PEM, PKCS#12 or JKS file with the CAs that sign node certificates.
    grpc_ssl_truststore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of grpc_ssl_truststore_location.
    grpc_ssl_truststore_password: Option<Secret> = None, "", "a password", |_| true;
    /// The bind address for HTTP: the web console, schema registry, metrics and health checks.
    http_bind: String = "0.0.0.0:7080".to_owned(), "", "HOST:PORT", |text| is_host_port(text);
    /// A PEM, PKCS#12 or JKS file with a private key and certificate chain. Setting it enables TLS on the HTTP port.
    http_ssl_keystore_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The password of http_ssl_keystore_location.
    http_ssl_keystore_password: Option<Secret> = None, "", "a password", |_| true;
    /// A PEM file with the private key, if http_ssl_keystore_location holds only the certificates.
    http_ssl_key_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The private key's password, if it differs from http_ssl_keystore_password.
    http_ssl_key_password: Option<Secret> = None, "", "a password", |_| true;
    /// Whether HTTP requests need a user name and password, or a client certificate if ssl_client_auth allows one.
    /// Health checks never need a login.
    http_login: bool = false, "", "true or false", |_| true;
    /// The listeners whose sasl_plain_users may log in on the HTTP port, besides the stored users.
    http_login_listeners: Vec<String> = Vec::new(), "", "listener names", |_| true;
    /// Whether metrics stay readable without a login when http_login is true.
    http_metrics_open: bool = true, "", "true or false", |_| true;
    /// Whether the HTTP port serves the web console, and whether the console allows changes. If any listener requires a
    /// login or certificate, the console and the schema registry require http_login.
    http_console: HttpConsole = HttpConsole::On, "", "on, read-only or off", |_| true;
    /// Whether the HTTP port serves the schema registry.
    http_schema_registry: bool = true, "", "true or false", |_| true;
    /// Whether the HTTP port accepts records through the REST Proxy routes. With auto, it does only if http_console is on.
    http_produce: HttpProduce = HttpProduce::Auto, "", "auto, on or off", |_| true;
    /// How long a record that arrived over HTTP is retried, not counting a quota's delay. A request also waits this long
    /// for memory.
    http_produce_timeout_ms: u64 = 60_000, "ms", "1000 to 3600000", |&ms| (1000..=3_600_000).contains(&ms);
    /// The status of a v2 request that was stored in part, if a retry may store the rest. With 503, a log shipper sends the
    /// whole request again, which repeats records instead of losing some.
    http_produce_partial_status: u32 = 200, "", "200 or 503", |status| matches!(status, 200 | 503);
    /// Additional host names for the HTTP port, such as a proxy's. To prevent DNS rebinding, the console is served only
    /// under known names.
    http_names: Vec<String> = Vec::new(), "", "text", |_| true;
    /// This node's rack. The replicas of a partition are spread across racks.
    rack: Option<String> = None, "", "text", |_| true;
    /// The clients that this broker prompts to refresh their metadata after another broker has gone silent, or to find a
    /// moved group coordinator. With all, it also prompts libraries and versions that Klamm is not tested with.
    prompted_clients: PromptedClients = PromptedClients::Tested, "", "none, tested or all", |_| true;
    /// After another broker has closed its connections, responses that would name it as a leader wait for the failover,
    /// at most until this time has passed. 0 turns that off, and also stops listing a killed broker for librdkafka.
    failover_hold_ms: u64 = 500, "ms", "0 to 2000", |&ms| ms <= 2000;
    /// If set, leaders redirect consumers to an in-sync follower whose rack matches the consumer's client.rack.
    replica_selector_class: Option<String> = None, "", "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        |class| class.as_deref().is_none_or(|class| class == klamm_kafka_settings::RACK_AWARE_SELECTOR);
    /// Below this much free disk space, the node warns. Capped at a fifth of the disk.
    disk_low_bytes: u64 = 5 << 30, "bytes", "0 or more", |_| true;
    /// Below this much free disk space, the node rejects producers. Capped at a tenth of the disk.
    disk_full_bytes: u64 = 1 << 30, "bytes", "at most disk_low_bytes", |_| true;
    /// Below this much free disk space, the node stops all appends. Capped at a twentieth of the disk.
    disk_read_only_bytes: u64 = 512 << 20, "bytes", "at most disk_full_bytes", |_| true;
    /// The size of a reserve file that is released when the disk fills up, so that writes in progress can finish.
    /// Capped at a fiftieth of the disk.
    disk_reserve_bytes: u64 = 32 << 20, "bytes", "0 or more", |_| true;
    /// The memory limit from which the node derives its budgets. 0 means the lowest of the cgroup's limit, the physical
    /// memory and half of an address space limit. Set it if the node shares that memory with other programs.
    memory_bytes_max: usize = 0, "bytes", "0, or 134217728 or more", |&bytes| bytes == 0 || bytes >= 128 << 20;
    /// Threads for partitions and for client and replica connections. 0 means one per two cores, up to 32, as far as
    /// the limits on memory and open files allow.
    partition_threads: usize = 0, "threads", "0 to 64", |&count| count <= 64;
    /// Threads that flush logs to disk. 0 means one per data thread, and at least four.
    flush_threads: usize = 0, "threads", "0 to 64", |&count| count <= 64;
    /// An existing directory on another volume for the journal, which otherwise shares each data directory's disk.
    journal_dir: Option<PathBuf> = None, "", "an absolute path",
        |path| path.as_ref().is_none_or(|path| path.is_absolute());
    /// The journal, which makes small batches durable, has this size for each of up to four data threads. Capped at 1/64
    /// of the disk, or at half of journal_dir's volume in total. With 0, each partition's file is synced instead.
    journal_bytes: u64 = 128 << 20, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// The maximum total rate at which this node's replicas catch up after downtime. 0 means no limit. A replica is not
    /// throttled if that would make it fall further behind.
    catch_up_bytes_per_second_max: u64 = 100 << 20, "bytes/s", "0, or 1048576 or more", |&rate| rate == 0 || rate >= 1 << 20;
    /// The share of disk time that flushing catch-up data may use. 100 means no limit.
    catch_up_disk_percent: u32 = 50, "%", "1 to 100", |&percent| (1..=100).contains(&percent);
    /// The maximum rate at which compaction reads on this node, which also bounds its writes. New data is read twice. 0
    /// means no limit, which can stall producers for hundreds of milliseconds.
    compaction_bytes_per_second_max: u64 = 32 << 20, "bytes/s", "0, or 1048576 or more", |&rate| rate == 0 || rate >= 1 << 20;
    /// The maximum rate at which the background scrub rereads each data directory. The scrub is slower while the disk is
    /// busy with writes. 0 turns it off.
    scrub_bytes_per_second: u64 = 16 << 20, "bytes/s", "0, or 65536 or more", |&rate| rate == 0 || rate >= 1 << 16;
    /// The time from the end of one pass of the background scrub to the start of the next.
    scrub_interval_ms: u64 = 604_800_000, "ms", "100 to 31536000000", |&ms| (100..=31_536_000_000).contains(&ms);
    /// Threads for recovery, retention and followers' cold reads; consumers get as many again.
    /// 0 means one per data thread, and at least two.
    background_threads: usize = 0, "threads", "0 to 64", |&count| count <= 64;
    /// The maximum size of the produced batches queued for one worker. 0 derives it from the memory limit. Further
    /// batches wait in their connections.
    partition_queue_bytes_max: usize = 0, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// The memory for each of the three stages of replication: batches that this broker has yet to send, to receive, and
    /// to write. 0 derives it from the memory limit.
    replica_queue_bytes_max: usize = 0, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// The size of each partition's cache of recent batches for consumers. Batches that followers still need may exceed it.
    tail_bytes_per_partition: usize = 1 << 20, "bytes", "65536 or more", |&bytes| bytes >= 65_536;
    /// The total size of the caches of recent batches. 0 derives it from the memory limit. Busy partitions get equal
    /// shares, which also limit the batches that wait to be written to their segments.
    tail_bytes_max: usize = 0, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// The bucket for tiered storage and backups, the same on all brokers. A folder must be shared by all brokers.
    bucket_url: Option<Url> = None, "", "s3://BUCKET/PREFIX or file:///PATH", |_| true;
    /// The address of an S3-compatible store. Defaults to Amazon S3.
    bucket_endpoint: Option<Endpoint> = None, "", "https://HOST:PORT or http://HOST:PORT", |_| true;
    /// The bucket's region. Defaults to the variable AWS_REGION, then to us-east-1.
    bucket_region: Option<String> = None, "", "text", |_| true;
    /// Whether requests name the bucket in the path instead of the host. Defaults to true with bucket_endpoint, and
    /// for a name with dots.
    bucket_path_style: Option<bool> = None, "", "true or false", |_| true;
    /// A PEM file with the CAs that sign the store's certificate. Defaults to the system's CAs.
    bucket_ssl_ca_location: Option<PathBuf> = None, "", "a path", |_| true;
    /// The source of the store's credentials. Defaults to keys or file if their settings are present, and otherwise to
    /// environment, which reads AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN.
    bucket_credentials: Option<Credentials> = None, "",
        "keys, environment, file, web-identity, container, instance or anonymous", |_| true;
    /// The id of the store's access key.
    bucket_access_key_id: Option<Secret> = None, "", "text", |_| true;
    /// The secret of the store's access key.
    bucket_secret_access_key: Option<Secret> = None, "", "text", |_| true;
    /// A file in the format of ~/.aws/credentials. When the file is replaced, new requests use the new keys.
    bucket_credentials_file: Option<PathBuf> = None, "", "a path", |_| true;
    /// The server-side encryption that uploads ask for. Defaults to the bucket's own setting.
    bucket_encryption: Option<Encryption> = None, "", "AES256 or aws:kms", |_| true;
    /// The key for aws:kms. Defaults to the store's own key.
    bucket_kms_key_id: Option<String> = None, "", "text", |_| true;
    /// How long a request to the store may make no progress, plus one second for each 256 KiB in network buffers.
    bucket_request_timeout_ms: u64 = 10_000, "ms", "100 to 600000", |&ms| (100..=600_000).contains(&ms);
    /// The size of the objects in the bucket. A partition uploads once this much data is waiting.
    tier_object_bytes: usize = 32 << 20, "bytes", "1024 to 33554432", |&bytes| (1024..=32 << 20).contains(&bytes);
    /// The longest time that a record waits for its object to fill up.
    tier_upload_interval_ms: u64 = 3_600_000, "ms", "100 or more", |&ms| ms >= 100;
    /// The memory for uploads in progress. 0 derives it from the memory limit.
    tier_upload_bytes_max: usize = 0, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// How long an expired object stays in the bucket, so that reads in progress can finish.
    tier_delete_delay_ms: u64 = 600_000, "ms", "0 or more", |_| true;
    /// The memory for data that has been read from the bucket. 0 derives it from the memory limit. The cache grows on
    /// demand.
    tier_cache_bytes_max: usize = 0, "bytes", "0, or 8388608 or more", |&bytes| bytes == 0 || bytes >= 8 << 20;
    /// The maximum rate at which this node uploads to the bucket. 0 means no limit.
    tier_copy_bytes_per_second_max: u64 = 0, "bytes/s", "0 or more", |_| true;
    /// The maximum rate at which this node downloads from the bucket for consumers. 0 means no limit.
    tier_fetch_bytes_per_second_max: u64 = 0, "bytes/s", "0 or more", |_| true;
    /// How long a timestamp search may wait for the bucket. A request's own timeout can only shorten the wait.
    tier_list_offsets_timeout_ms: u64 = 30_000, "ms", "1 or more", |&ms| ms > 0;
    /// The largest request a client may send. 0 means 100 MiB, or 1/16 of the memory limit if that is less.
    socket_request_bytes_max: usize = 0, "bytes", "0, or 1024 to 1073741824",
        |&bytes| bytes == 0 || (1024..=1_073_741_824).contains(&bytes);
    /// The memory for requests in progress, across all connections. 0 derives it from the memory limit. Requests with
    /// more than 1,024 array entries also draw on a second budget of the same size.
    request_memory_bytes_max: usize = 0, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// The memory for responses that have not been sent yet. 0 derives it from the memory limit. As it fills, fetches
    /// shrink and then wait.
    response_memory_bytes_max: usize = 0, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// The maximum size of the records in a fetch response, except that the first batch is always returned whole.
    fetch_max_bytes: usize = 57_671_680, "bytes", "1024 or more", |&bytes| bytes >= 1024;
    /// The memory for the state of idempotent producers, across all replicas. With 0, producers have 1/16 of the memory
    /// limit, and borrow free memory until they and the coordinators have 1/4 together.
    producer_memory_bytes_max: usize = 0, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// The memory for the groups, offsets and transactions that this broker coordinates. Beyond it, new groups and
    /// transactional ids are refused, while existing ones keep working. 0 means 1/8 of the memory limit.
    coordinator_memory_bytes_max: usize = 0, "bytes", "0, or 1048576 or more", |&bytes| bytes == 0 || bytes >= 1 << 20;
    /// The maximum number of client connections across all listeners. Further connections are closed immediately. The
    /// default stands for as many as the limits on open files and memory allow, up to 20,000.
    connections_max: usize = i32::MAX as usize, "connections", "0 or more", |_| true;
    /// The maximum number of client connections from one IP address. Further connections are closed immediately.
    max_connections_per_ip: usize = i32::MAX as usize, "connections", "0 or more", |_| true;
    /// Replaces max_connections_per_ip for some addresses or host names. Names are looked up at startup.
    max_connections_per_ip_overrides: Vec<HostLimit> = Vec::new(), "", "at most 10000 of HOST:COUNT",
        |list| list.len() <= 10_000;
    /// The maximum rate of new client connections across all listeners. Further connections wait to be accepted.
    max_connection_creation_rate: u32 = i32::MAX as u32, "connections/s", "0 or more", |_| true;
    /// How long a connection may be idle before it is closed.
    connections_idle_ms_max: u64 = 600_000, "ms", "1000 or more", |&ms| ms >= 1000;
    /// The maximum number of fetch sessions, which let consumers list only the partitions that changed. 0 disables
    /// them.
    max_incremental_fetch_session_cache_slots: usize = 1_000, "sessions", "0 or more", |_| true;
    /// How often logs are checked for segments past their retention.
    retention_check_interval_ms: u64 = 300_000, "ms", "100 or more", |&ms| ms >= 100;
    /// A node whose clock differs more from the majority's deletes nothing for its age.
    clock_skew_ms_max: u64 = 30_000, "ms", "2000 or more", |&ms| ms >= 2_000;
    /// The longest delay of expiry after the majority's time, or a single node's, has jumped forward. 0 disables the delay.
    clock_jump_delay_ms: u64 = 3_600_000, "ms", "0 to 2592000000", |&ms| ms <= 2_592_000_000;
    /// How often the recovery point and the other checkpoints are written.
    checkpoint_interval_ms: u64 = 3_000, "ms", "50 or more", |&ms| ms >= 50;
    /// The initial partition count of `__consumer_offsets`.
    offsets_topic_num_partitions: i32 = 50, "partitions", "1 to 10000", |&count| (1..=10_000).contains(&count);
    /// The replication factor of `__consumer_offsets`. Missing replicas are added when brokers are available.
    offsets_topic_replication_factor: i32 = 3, "replicas", "1 to 32767", |&count| (1..=32_767).contains(&count);
    /// How long an offset commit or other group write may take before the client is told that its outcome is unknown.
    offsets_commit_timeout_ms: u64 = 5_000, "ms", "1 or more", |&ms| ms > 0;
    /// The initial partition count of `__transaction_state`.
    transaction_state_log_num_partitions: i32 = 50, "partitions", "1 to 10000", |&count| (1..=10_000).contains(&count);
    /// The replication factor of `__transaction_state` and `_schemas`. Missing replicas are added when brokers are available.
    transaction_state_log_replication_factor: i32 = 3, "replicas", "1 to 32767", |&count| (1..=32_767).contains(&count);
    /// The longest transaction timeout that a producer may request. A transaction that times out is aborted.
    transaction_max_timeout_ms: u64 = 900_000, "ms", "1 to 2147483647", |&ms| (1..=2_147_483_647).contains(&ms);
    /// How long an unused transactional id is kept.
    transactional_id_expiration_ms: u64 = 604_800_000, "ms", "1 or more", |&ms| ms > 0;
    /// How long committed offsets are kept after their group becomes empty, or after a standalone consumer's last
    /// commit.
    offsets_retention_minutes: u64 = 10_080, "minutes", "1 to 2147483647", |&minutes| (1..=2_147_483_647).contains(&minutes);
    /// How often expired offsets are removed.
    offsets_retention_check_interval_ms: u64 = 600_000, "ms", "1 or more", |&ms| ms > 0;
    /// The maximum size of the metadata that a client may commit with an offset.
    offset_metadata_max_bytes: usize = 4096, "bytes", "0 or more", |_| true;
    /// The shortest session timeout that a classic group's member may request.
    group_min_session_timeout_ms: u64 = 6_000, "ms", "1 or more", |&ms| ms > 0;
    /// The longest session timeout that a classic group's member may request.
    group_max_session_timeout_ms: u64 = 1_800_000, "ms", "1 or more", |&ms| ms > 0;
    /// The maximum size of a classic group.
    group_max_size: usize = i32::MAX as usize, "members", "1 or more", |&count| count > 0;
    /// How long a KIP-848 group keeps a member that sends no heartbeats.
    group_consumer_session_timeout_ms: u64 = 45_000, "ms", "1 or more", |&ms| ms > 0;
    /// The longest heartbeat interval in a KIP-848 group.
    group_consumer_heartbeat_interval_ms: u64 = 5_000, "ms", "1 or more", |&ms| ms > 0;
    /// The heartbeat interval while a KIP-848 group is reconciling.
    group_consumer_reconcile_interval_ms: u64 = 100, "ms", "1 or more", |&ms| ms > 0;
    /// The longest heartbeat interval in a KIP-848 group with up to 200 members.
    group_consumer_resting_interval_ms: u64 = 1_000, "ms", "1 or more", |&ms| ms > 0;
    /// The maximum size of a KIP-848 group.
    group_consumer_max_size: usize = i32::MAX as usize, "members", "1 or more", |&count| count > 0;
    /// The minimum time between two assignments of a KIP-848 group. With 0, every change is assigned immediately.
    group_consumer_assignment_interval_ms: u64 = 0, "ms", "0 to 15000", |&ms| ms <= 15_000;
    /// The directions in which a group with members may switch protocols. An upgrade is from classic to KIP-848.
    group_consumer_migration_policy: MigrationPolicy = MigrationPolicy::Bidirectional, "",
        "bidirectional, upgrade, downgrade or disabled", |_| true;
    /// How long a share group keeps a member that sends no heartbeats.
    group_share_session_timeout_ms: u64 = 45_000, "ms", "1 to 2147483647", |&ms| (1..=2_147_483_647).contains(&ms);
    /// The longest heartbeat interval in a share group.
    group_share_heartbeat_interval_ms: u64 = 5_000, "ms", "1 to 2147483647", |&ms| (1..=2_147_483_647).contains(&ms);
    /// The maximum size of a share group.
    group_share_max_size: usize = 200, "members", "1 to 1000", |&count| (1..=1000).contains(&count);
    /// The maximum number of share sessions. A share consumer has one session on each broker that it fetches from.
    group_share_max_share_sessions: usize = 2_000, "sessions", "1 or more", |&count| count > 0;
    /// How long a streams group keeps a member that sends no heartbeats.
    group_streams_session_timeout_ms: u64 = 45_000, "ms", "1 to 2147483647", |&ms| (1..=2_147_483_647).contains(&ms);
    /// The longest heartbeat interval in a streams group.
    group_streams_heartbeat_interval_ms: u64 = 5_000, "ms", "1 to 2147483647", |&ms| (1..=2_147_483_647).contains(&ms);
    /// How long an empty streams group waits for more members before its first assignment.
    group_streams_initial_rebalance_delay_ms: u64 = 3_000, "ms", "0 to 2147483647", |&ms| ms <= 2_147_483_647;
    /// The minimum time between two assignments of a streams group. With 0, every change is assigned immediately.
    group_streams_assignment_interval_ms: u64 = 0, "ms", "0 to 15000", |&ms| ms <= 15_000;
    /// The maximum size of a streams group. Each stream thread is a member.
    group_streams_max_size: usize = i32::MAX as usize, "members", "1 or more", |&count| count > 0;
    /// The number of recent joins, leaves, removals and rebalances kept in each group's history.
    group_history_entries: u32 = 200, "entries", "1 to 100000", |&count| (1..=100_000).contains(&count);
    /// How long group history entries are kept.
    group_history_retention_minutes: u64 = 43_200, "minutes", "1 to 2147483647", |&minutes| (1..=2_147_483_647).contains(&minutes);
    /// How long a partition with committed offsets may stay unassigned in a non-empty group before the node warns.
    group_unowned_warning_ms: u64 = 60_000, "ms", "1000 or more", |&ms| ms >= 1000;
    /// The collector that receives traces by OTLP over gRPC, usually on port 4317. If empty, tracing is off.
    otlp_endpoint: String = String::new(), "", "empty or http://HOST:PORT",
        |text| text.is_empty() || text.strip_prefix("http://").is_some_and(is_host_port);
    /// The fraction of Kafka requests to trace.
    otlp_sampling_ratio: Ratio = Ratio::WHOLE, "", "0 to 1", |_| true;
    /// A produce request that takes this long is logged with the time of each step, and so is a disk operation. 0 turns
    /// these lines off.
    slow_request_ms: u64 = 250, "ms", "0 or more", |_| true;
    /// The log level: error, warn, info, debug, trace, or a per-module filter.
    log_level: String = "info".to_owned(), "", "a filter", |_| true;
    /// The log format.
    log_format: String = "text".to_owned(), "", "text or json", |format| format == "text" || format == "json";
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
