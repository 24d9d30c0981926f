//! The table that classifies Kafka's broker settings and the variables of its images.

use std::sync::LazyLock;

use Class::{Cluster, ClusterAlias, Derived, NoEffect, Node, Refused, Renamed, Warned};

use crate::DESCRIBED;

/// How a setting is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The node setting of the same name gets the value.
    Node,
    /// This node setting gets the value.
    Renamed(&'static str),
    /// The cluster default of the same name gets the value.
    Cluster,
    /// These cluster defaults get the value times a factor, unless an earlier row has set them.
    ClusterAlias(&'static [&'static str], i64),
    /// A module of this crate combines the setting with others. The text describes the result.
    Derived(&'static str),
    /// The setting is accepted without effect, for this reason.
    NoEffect(&'static str),
    /// The setting has no effect, for this reason. The node warns, unless the value or unqualified class name is in the
    /// list.
    Warned(&'static str, &'static [&'static str]),
    /// The node refuses to start and prints this advice, unless the value or unqualified class name is in the list.
    Refused(&'static str, &'static [&'static str]),
}

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;

/// Each class with its names, separated by spaces. Upper-case names exist only in the images. A name with `*` covers
/// the names that no row lists exactly.
#[rustfmt::skip]
pub const TABLE: &[(Class, &str)] = &[
    (Derived("`node_id`; 1 by default"), "node.id broker.id"),
    (Derived("`roles`"), "process.roles"),
    (Derived("`controllers`"), "controller.quorum.voters controller.quorum.bootstrap.servers KAFKA_INITIAL_CONTROLLERS"),
    (Renamed("cluster_id"), "CLUSTER_ID KAFKA_KRAFT_CLUSTER_ID"),
    (Derived("`data_dir` and `more_data_dirs`"), "log.dirs log.dir"),
    (Derived("`data_dir` of a new node that lists it in `log.dirs` or is no broker; other nodes warn"), "metadata.log.dir"),
    (Derived("`bucket_url` and the other `bucket_*` settings; objects that Kafka wrote are not read"),
        "remote.log.storage.system.enable rsm.config.storage.s3.bucket.name rsm.config.key.prefix rsm.config.storage.s3.region \
         rsm.config.storage.s3.endpoint.url rsm.config.storage.s3.path.style.access.enabled rsm.config.storage.aws.access.key.id \
         rsm.config.storage.aws.secret.access.key rsm.config.storage.aws.credentials.file rsm.config.storage.root rsm.config.dir"),
    (Derived("if true, the node has a bucket only with `bucket_encryption`"), "rsm.config.encryption.enabled"),
    (Derived("`listeners`, `advertised_listeners`, `listener_security_protocol_map`"),
        "listeners advertised.listeners listener.security.protocol.map host.name port advertised.host.name advertised.port"),
    (Derived("`grpc_bind`, `grpc_advertised`"),
        "controller.listener.names inter.broker.listener.name security.inter.broker.protocol"),
    (Derived("[references in other settings](#config-providers)"), "config.providers config.providers.*"),
    (Derived("`initial_topics`"), "KAFKA_CREATE_TOPICS KAFKA_CREATE_TOPICS_SEPARATOR"),
    (Derived("`initial_users`, or each listener's `sasl_plain_users`"),
        "sasl.jaas.config KAFKA_OPTS KAFKA_CLIENT_USERS KAFKA_CLIENT_PASSWORDS KAFKA_CLIENT_PASSWORDS_FILE"),
    (Derived("`authorization`; only Kafka's own authorizers"), "authorizer.class.name"),
    (Derived("the node setting of the same name; with the prefix `listener.name.NAME.`, that listener's"),
        "ssl.keystore.location ssl.keystore.password ssl.key.password ssl.truststore.location ssl.truststore.password \
         ssl.keystore.key ssl.keystore.certificate.chain ssl.truststore.certificates ssl.enabled.protocols ssl.cipher.suites \
         ssl.client.auth ssl.principal.mapping.rules sasl.enabled.mechanisms connections.max.reauth.ms \
         sasl.oauthbearer.jwks.endpoint.url sasl.oauthbearer.jwks.endpoint.refresh.ms sasl.oauthbearer.expected.audience \
         sasl.oauthbearer.expected.issuer sasl.oauthbearer.sub.claim.name sasl.oauthbearer.clock.skew.seconds"),
    (Derived("a class other than Kafka's own turns the mechanism off on that listener, with a warning"),
        "sasl.server.callback.handler.class sasl.oauthbearer.jwt.validator.class"),
    (Derived("stores and password files in `/etc/kafka/secrets`"),
        "KAFKA_SSL_KEYSTORE_FILENAME KAFKA_SSL_KEYSTORE_CREDENTIALS KAFKA_SSL_KEY_CREDENTIALS \
         KAFKA_SSL_TRUSTSTORE_FILENAME KAFKA_SSL_TRUSTSTORE_CREDENTIALS"),
    (Derived("stores in `/opt/bitnami/kafka/config/certs` or `/bitnami/kafka/config/certs`"),
        "KAFKA_TLS_TYPE KAFKA_TLS_CLIENT_AUTH KAFKA_TLS_TRUSTSTORE_FILE KAFKA_CERTIFICATE_PASSWORD \
         KAFKA_CERTIFICATE_PASSWORD_FILE"),
    (Node,
        "replica.selector.class controller.quorum.fetch.timeout.ms max.connections.per.ip.overrides max.connection.creation.rate \
         super.users allow.everyone.if.no.acl.found max.connections.per.ip max.incremental.fetch.session.cache.slots \
         fetch.max.bytes \
         offset.metadata.max.bytes offsets.commit.timeout.ms offsets.retention.check.interval.ms offsets.retention.minutes \
         offsets.topic.num.partitions offsets.topic.replication.factor transaction.max.timeout.ms \
         transaction.state.log.num.partitions transaction.state.log.replication.factor transactional.id.expiration.ms \
         group.min.session.timeout.ms group.max.session.timeout.ms group.max.size group.consumer.assignment.interval.ms \
         group.consumer.heartbeat.interval.ms group.consumer.max.size group.consumer.migration.policy group.consumer.session.timeout.ms \
         group.share.heartbeat.interval.ms group.share.max.share.sessions group.share.max.size group.share.session.timeout.ms \
         group.streams.assignment.interval.ms group.streams.heartbeat.interval.ms group.streams.initial.rebalance.delay.ms \
         group.streams.max.size group.streams.session.timeout.ms"),
    (Renamed("rack"), "broker.rack"),
    (Renamed("connections_idle_ms_max"), "connections.max.idle.ms"),
    (Renamed("connections_max"), "max.connections"),
    (Renamed("checkpoint_interval_ms"), "log.flush.offset.checkpoint.interval.ms"),
    (Renamed("compaction_bytes_per_second_max"), "log.cleaner.io.max.bytes.per.second"),
    (Renamed("data_dir_failure_timeout_ms"), "log.dir.failure.timeout.ms"),
    (Renamed("tier_copy_bytes_per_second_max"), "remote.log.manager.copy.max.bytes.per.second"),
    (Renamed("tier_fetch_bytes_per_second_max"), "remote.log.manager.fetch.max.bytes.per.second"),
    (Renamed("tier_list_offsets_timeout_ms"), "remote.list.offsets.request.timeout.ms"),
    (Renamed("retention_check_interval_ms"), "log.retention.check.interval.ms"),
    (Renamed("request_memory_bytes_max"), "queued.max.request.bytes"),
    (Renamed("socket_request_bytes_max"), "socket.request.max.bytes"),
    (Cluster,
        "auto.create.topics.enable auto.leader.rebalance.enable broker.session.timeout.ms compression.type \
         compression.gzip.level compression.lz4.level compression.zstd.level default.replication.factor delete.topic.enable \
         group.initial.rebalance.delay.ms log.cleaner.delete.retention.ms log.cleaner.max.compaction.lag.ms \
         log.cleaner.min.cleanable.ratio log.cleaner.min.compaction.lag.ms log.cleanup.policy log.flush.interval.messages \
         log.index.interval.bytes log.index.size.max.bytes log.local.retention.bytes log.local.retention.ms \
         log.remote.copy.lag.bytes log.remote.copy.lag.ms max.decompressed.message.bytes \
         log.message.timestamp.after.max.ms \
         log.message.timestamp.before.max.ms log.message.timestamp.type log.retention.bytes log.retention.ms \
         log.roll.jitter.ms log.roll.ms log.segment.bytes log.segment.delete.delay.ms message.max.bytes min.insync.replicas \
         num.partitions replica.lag.time.max.ms unclean.leader.election.enable klamm.durability \
         log.flush.interval.ms producer.id.expiration.ms transaction.state.log.min.isr \
         share.coordinator.state.topic.min.isr share.coordinator.state.topic.replication.factor \
         group.share.delivery.count.limit group.share.min.delivery.count.limit group.share.max.delivery.count.limit \
         group.share.partition.max.record.locks group.share.min.partition.max.record.locks \
         group.share.max.partition.max.record.locks group.share.record.lock.duration.ms \
         group.share.min.record.lock.duration.ms group.share.max.record.lock.duration.ms group.share.max.release.backoff.ms \
         group.streams.num.standby.replicas group.streams.max.standby.replicas \
         group.streams.num.warmup.replicas group.streams.max.warmup.replicas group.streams.acceptable.recovery.lag \
         group.streams.task.offset.interval.ms group.streams.min.task.offset.interval.ms \
         group.streams.rack.aware.assignment.tags \
         errors.deadletterqueue.auto.create.topics.enable errors.deadletterqueue.topic.name.prefix"),
    (ClusterAlias(&["log.retention.ms"], MINUTE), "log.retention.minutes"),
    (ClusterAlias(&["log.retention.ms"], HOUR), "log.retention.hours"),
    (ClusterAlias(&["log.roll.ms"], HOUR), "log.roll.hours"),
    (ClusterAlias(&["log.roll.jitter.ms"], HOUR), "log.roll.jitter.hours"),
    (ClusterAlias(&["log.message.timestamp.before.max.ms", "log.message.timestamp.after.max.ms"], 1),
        "log.message.timestamp.difference.max.ms"),

    (NoEffect("Klamm does not use ZooKeeper"),
        "zookeeper.* broker.id.generation.enable reserved.broker.max.id control.plane.listener.name password.encoder.* \
         KAFKA_ENABLE_KRAFT"),
    (NoEffect("Klamm has its own threads, buffers and queues"),
        "background.threads num.io.threads num.network.threads num.recovery.threads.per.data.dir queued.max.requests \
         socket.* *.purgatory.purge.interval.requests max.request.partition.size.limit"),
    (NoEffect("these safeguards are always on"),
        "controlled.shutdown.enable eligible.leader.replicas.enable offsets.commit.required.acks \
         transaction.partition.verification.enable"),
    (NoEffect("Klamm has its own quorum and replication protocols"),
        "controller.* metadata.* internal.metadata.* replica.* num.replica.* controlled.shutdown.* leader.imbalance.* \
         broker.heartbeat.interval.ms early.start.listeners \
         initial.broker.registration.timeout.ms inter.broker.protocol.version request.timeout.ms server.max.startup.time.ms \
         unclean.leader.election.interval.ms unstable.*"),
    (NoEffect("Klamm has its own log implementation, which flushes before acknowledging"),
        "log.flush.* log.cleaner.* log.initial.task.delay.ms log.message.downconversion.enable \
         log.message.format.version log.preallocate"),
    (NoEffect("Klamm's coordinators have no such option"),
        "group.consumer.* group.coordinator.* offsets.* transaction.* producer.id.expiration.* add.partitions.to.txn.* \
         group.share.* group.streams.* share.coordinator.*"),
    (NoEffect("quotas and throttles use token buckets with a fixed burst"),
        "*quota.window.num *quota.window.size.seconds"),
    (NoEffect("Klamm has its own tiered storage, without plugins"),
        "remote.* rsm.config.* rlmm.config.* follower.fetch.last.tiered.offset.enable"),
    (NoEffect("Klamm lacks these features"), "delegation.token.* sasl.kerberos.* telemetry.max.bytes"),
    (NoEffect("nodes do not connect to each other's Kafka listeners"),
        "sasl.mechanism.* sasl.login.* sasl.client.callback.handler.class sasl.oauthbearer.assertion.* \
         sasl.oauthbearer.client.credentials.* sasl.oauthbearer.jwt.retriever.class sasl.oauthbearer.scope \
         sasl.oauthbearer.token.endpoint.url ssl.endpoint.identification.algorithm KAFKA_INTER_BROKER_USER \
         KAFKA_INTER_BROKER_PASSWORD KAFKA_CLIENT_LISTENER_NAME KAFKA_CONTROLLER_USER KAFKA_CONTROLLER_PASSWORD"),
    (NoEffect("Klamm detects store formats, and has its own TLS and login code"),
        "ssl.keystore.type ssl.truststore.type ssl.protocol ssl.keymanager.algorithm ssl.trustmanager.algorithm \
         ssl.secure.random.implementation ssl.allow.* sasl.server.max.receive.size sasl.oauthbearer.scope.claim.name \
         sasl.oauthbearer.jwks.endpoint.retry.* connection.failed.authentication.delay.ms"),
    (NoEffect("Klamm checks the issuer whenever sasl.oauthbearer.expected.issuer is set"),
        "sasl.oauthbearer.allow.unverified.issuer"),
    (NoEffect("there is no JVM; see log_level and the Prometheus metrics"),
        "metric.reporters metrics.* kafka.metrics.* auto.include.jmx.reporter KAFKA_JMX_* KAFKA_LOG4J_* KAFKA_TOOLS_LOG4J_* \
         KAFKA_HEAP_OPTS KAFKA_JVM_PERFORMANCE_OPTS KAFKA_GC_LOG_OPTS KAFKA_HOME KAFKA_VERSION"),

    (Warned("Klamm uses rustls instead of Java's security providers", &["SunJSSE"]), "ssl.provider security.providers"),
    (Warned("Klamm always checks the audience; for tokens without one, set sasl_oauthbearer_audience_claim_name", &["false"]),
        "sasl.oauthbearer.allow.unverified.audience"),
    (Warned("Klamm has no delegation tokens; use SCRAM or OAUTHBEARER", &[]),
        "delegation.token.secret.key delegation.token.master.key"),
    (Warned("quotas are set with `klamm quota set` or `kafka-configs`", &["9223372036854775807"]),
        "client.quota.callback.class quota.consumer.default quota.producer.default"),
    (Warned("Klamm has no two-phase commit", &["false"]), "transaction.two.phase.commit.enable"),
    (Warned("Klamm takes nothing from ZooKeeper; copy the topics with `klamm mirror`", &["false"]),
        "zookeeper.metadata.migration.enable"),
    (Warned("a directory is cordoned while its broker runs, with `klamm config alter --broker ID`", &[]), "cordoned.log.dirs"),
    (Warned("Klamm always compacts the topics whose cleanup.policy includes compact", &["true"]), "log.cleaner.enable"),

    (Refused("Klamm cannot load Java policies; restrict changes with ACLs", &[]),
        "alter.config.policy.class.name create.topic.policy.class.name"),
    (Refused("Klamm cannot load Java classes; use ssl.principal.mapping.rules", &["DefaultKafkaPrincipalBuilder"]),
        "principal.builder.class"),
    (Refused("Klamm cannot load Java classes; remove the setting to use the stores", &["DefaultSslEngineFactory"]),
        "ssl.engine.factory.class"),
    (Refused("Klamm runs no commands; pass the final values in environment variables", &[]),
        "BROKER_ID_COMMAND HOSTNAME_COMMAND PORT_COMMAND RACK_COMMAND"),
];

/// The tables of the manual, in Markdown.
pub fn reference() -> String {
    let mut works = String::from("| settings that work | result |\n| --- | --- |\n");
    let mut ignored = String::from("| settings without effect | reason |\n| --- | --- |\n");
    let mut warned =
        String::from("| settings that cause a warning | reason | values without a warning |\n| --- | --- | --- |\n");
    let mut refused =
        String::from("| settings that prevent startup | advice | accepted values |\n| --- | --- | --- |\n");
    let code = |names: &[&str]| {
        names
            .iter()
            .map(|name| format!("`{name}`"))
            .collect::<Vec<_>>()
            .join(", ")
    };
    for &(class, names) in TABLE {
        let (table, text) = match class {
            Node => (&mut works, "the node setting of the same name".to_owned()),
            Renamed(key) => (&mut works, code(&[key])),
            Cluster => (&mut works, "`cluster_defaults`".to_owned()),
            ClusterAlias(targets, _) => (&mut works, format!("{} in `cluster_defaults`", code(targets))),
            Derived(text) => (&mut works, text.to_owned()),
            NoEffect(reason) => (&mut ignored, reason.to_owned()),
            Warned(reason, harmless) => (&mut warned, format!("{reason} | {}", code(harmless))),
            Refused(advice, accepted) => (&mut refused, format!("{advice} | {}", code(accepted))),
        };
        *table += &format!("| {} | {text} |\n", code(&names.split(' ').collect::<Vec<_>>()));
    }
    [works, ignored, warned, refused].join("\n")
}

/// Every name of the table in its dotted form, with its class.
pub(crate) fn entries() -> impl Iterator<Item = (String, Class)> {
    let key = |name: &str| dotted(name.strip_prefix("KAFKA_").unwrap_or(name));
    TABLE
        .iter()
        .flat_map(move |&(class, names)| names.split(' ').map(move |name| (key(name), class)))
}

pub(crate) fn class_of(key: &str) -> Option<Class> {
    // The table is parsed only once, because a node looks up each of Kafka's settings at its start.
    static ENTRIES: LazyLock<Vec<(String, Class)>> = LazyLock::new(|| entries().collect());
    let covers = |pattern: &str| {
        pattern
            .split_once('*')
            .is_some_and(|(start, end)| key.starts_with(start) && key.ends_with(end))
    };
    let exact = ENTRIES.iter().find(|(name, _)| name == key);
    exact
        .or_else(|| ENTRIES.iter().find(|(name, _)| covers(name)))
        .map(|(_, class)| *class)
}

/// Whether an image reads this variable itself, instead of passing it on to Kafka.
pub(crate) fn is_image_variable(key: &str) -> bool {
    let names = TABLE.iter().flat_map(|(_, names)| names.split(' '));
    let mut variables = names.filter(|name| name.starts_with(char::is_uppercase));
    variables.any(|name| dotted(name.strip_prefix("KAFKA_").unwrap_or(name)) == key)
}

/// The setting that differs from a property or variable only in its case, its separators or two adjacent characters.
pub fn similar_name(name: &str) -> Option<String> {
    let name = dotted(name);
    let name = name
        .strip_prefix("kafka.cfg.")
        .or(name.strip_prefix("kafka."))
        .unwrap_or(&name);
    let difference = |known: &String| {
        let start = name.bytes().zip(known.bytes()).take_while(|(a, b)| a == b).count();
        let end = name
            .bytes()
            .rev()
            .zip(known.bytes().rev())
            .take_while(|(a, b)| a == b)
            .count();
        name.len().max(known.len()) - (start + end).min(name.len().min(known.len()))
    };
    let described = DESCRIBED.iter().map(|setting| setting.name.to_owned());
    let known = entries().map(|(known, _)| known).chain(described);
    let close = known.filter(|known| difference(known) <= 2.min(known.len() / 5) && !known.contains('*'));
    close.filter(|known| !is_image_variable(known)).min_by_key(difference)
}

/// Converts to lower case, with one dot for each run of separators. The images disagree on how a variable spells `_`
/// and `-` in a listener or mechanism name, and this form matches all of their spellings.
pub(crate) fn dotted(name: &str) -> String {
    let words: Vec<_> = name.split(['.', '_', '-']).filter(|word| !word.is_empty()).collect();
    words.join(".").to_ascii_lowercase()
}
