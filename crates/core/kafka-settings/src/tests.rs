//! Translates whole configurations, and compares the table with Kafka's names and with the manual.

use super::*;

pub(crate) const KRAFT: &str = "process.roles=broker,controller | node.id=1 | controller.listener.names=C | listeners=A://:1,B://:2,C://:3 \
                     | listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,UNUSED:SSL | controller.quorum.voters=1@one:3";
const SASL: &str = "listener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_SSL | sasl.enabled.mechanisms=PLAIN";
const TLS: &str = "listener.security.protocol.map=A:SSL,B:SSL";
pub(crate) const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

struct Mounted;

impl Files for Mounted {
    fn read(&self, path: &str) -> Result<String, String> {
        match path {
            "/etc/kafka/secrets/password" => Ok("hunter2\n".to_owned()),
            "/secrets" => Ok("rack=east\npassword=hunter2".to_owned()),
            "/jaas" => Ok(format!(
                "/** a */ KafkaServer {{ {PLAIN} // user_old=\"x\"\n user_a=\"//1\"; }};\nClient{{ {PLAIN} user_zk=z; }};"
            )),
            "/bitnami/kafka"
            | "/used/identity.json"
            | "/bitnami/kafka/config/certs/kafka.keystore.pem"
            | "/bitnami/kafka/config/certs/kafka.keystore.key" => Ok(String::new()),
            _ => Err("no such file".to_owned()),
        }
    }

    fn exists(&self, path: &str) -> bool {
        self.read(path).is_ok()
    }
}

fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split('|').filter_map(|pair| pair.trim().split_once('='))
}

/// Upper-case names are variables, `--name` is an override, and `+name` is a native setting.
pub(crate) fn run(parts: &[&str]) -> Result<Translation, Error> {
    let mut input = Input {
        host_name: "box".to_owned(),
        ..Input::default()
    };
    for (name, value) in parts.iter().flat_map(|part| pairs(part)) {
        let pair = [(name.trim_start_matches(['+', '-']).to_owned(), value.to_owned())];
        match name.as_bytes()[0] {
            b'+' => input.native.extend(pair),
            b'-' => input.overrides.extend(pair),
            b'A'..=b'Z' => input.variables.extend(pair),
            _ => input.file.extend(pair),
        }
    }
    translate(&input, &Mounted)
}

#[track_caller]
pub(crate) fn gives(parts: &[&str], expected: &str) -> Translation {
    let out = run(parts).unwrap();
    for (key, value) in pairs(expected) {
        assert_eq!(out.get(key).unwrap_or(""), value, "{key} of {parts:?}");
    }
    out
}

#[track_caller]
pub(crate) fn stops(parts: &[&str], reason: &str) {
    let text = run(parts).err().map(|error| error.to_string()).unwrap_or_default();
    assert!(
        text.contains(reason) && !text.contains("hunter2"),
        "{parts:?}: {text:?}"
    );
}

#[test]
fn every_broker_setting_has_exactly_one_class() {
    let names = include_str!("broker-settings.txt")
        .lines()
        .skip(1)
        .flat_map(str::split_whitespace);
    let missing: Vec<_> = names.filter(|name| table::class_of(name).is_none()).collect();
    assert_eq!(missing, [""; 0]);
    let mut seen = std::collections::BTreeSet::new();
    for (name, class) in table::entries() {
        assert!(
            class != Class::Cluster || klamm_metadata::config::cluster_setting(&name).is_some(),
            "{name}"
        );
        assert!(seen.insert(name.clone()), "{name} is listed twice");
    }
}

#[test]
fn the_manual_has_the_table() {
    let page = include_str!("../../../../docs/reference/kafka-settings.md");
    assert!(
        page.ends_with(&reference()),
        "docs/reference/kafka-settings.md must end with:\n{}",
        reference()
    );
}

#[test]
fn listeners_are_completed() {
    gives(
        &[],
        "listeners=PLAINTEXT://0.0.0.0:9092 | advertised_listeners=PLAINTEXT://localhost:9092",
    );
    gives(
        &[],
        "controllers=1@127.0.0.1:9190 | grpc_bind=127.0.0.1:9190 | standalone=true",
    );
    gives(
        &[KRAFT],
        "listeners=A://0.0.0.0:1,B://0.0.0.0:2 | grpc_bind=0.0.0.0:3 | standalone=",
    );
    gives(
        &[KRAFT],
        "listener_security_protocol_map=A:PLAINTEXT,B:PLAINTEXT | advertised_listeners=",
    );
    gives(
        &[KRAFT, "advertised.listeners=A://:7,C://one:3"],
        "advertised_listeners=A://box:7",
    );
    gives(
        &["advertised.listeners=PLAINTEXT://a:5"],
        "listeners=PLAINTEXT://0.0.0.0:5",
    );
    gives(
        &["advertised.host.name=a | port=5"],
        "advertised_listeners=PLAINTEXT://a:5",
    );
    gives(&["listeners=PLAINTEXT://localhost:5"], "http_bind=127.0.0.1:7080");
    stops(&["listeners=SECURE://:1"], "SECURE has no entry");
    stops(
        &[KRAFT, "advertised.listeners=X://a:1"],
        "X is not one of the listeners",
    );
}

#[test]
fn sources_and_units_have_a_precedence() {
    let sources = [
        "broker.rack=0",
        "KAFKA_BROKER_RACK=1",
        "KAFKA_CFG_BROKER_RACK=2",
        "--broker.rack=3",
        "+rack=4",
    ];
    for last in 0..sources.len() {
        gives(&sources[..=last], &format!("rack={last}"));
    }
    gives(
        &["log.retention.hours=1 | log.retention.minutes=2"],
        "cluster_defaults=log.retention.ms=120000",
    );
    gives(
        &["log.retention.hours=1 | log.retention.ms=2"],
        "cluster_defaults=log.retention.ms=2",
    );
    gives(
        &["log.retention.hours=-1 | num.partitions=2 | +cluster_defaults=num.partitions=3"],
        "cluster_defaults=log.retention.ms=-1;num.partitions=3",
    );
    stops(&["KAFKA_NUM_PARTITIONS=0"], "KAFKA_NUM_PARTITIONS is invalid");
}

#[test]
fn ignored_names_are_reported_except_for_service_links() {
    let links = "KAFKA_PORT=tcp://a:1 | KAFKA_PORT_9092_TCP_PORT=9092 | KAFKA_UI_SERVICE_HOST=a";
    let out = run(&[links, "num.io.threads=8 | KAFKA_JMX_PORT=1 | KAFKA_TOPIC=t"]).unwrap();
    assert_eq!(out.without_effect, ["KAFKA_JMX_PORT", "num.io.threads"]);
    assert_eq!(out.unknown, ["KAFKA_TOPIC"]);
    assert!(run(&["KAFKA_CLIENT_USERS=a"]).unwrap().warnings[0].contains("no client listener uses SASL"));
}

#[test]
fn several_brokers_need_a_voter_list() {
    let zookeeper = "zookeeper.connect=zk:2181";
    for single in [
        "",
        "broker.id=-1",
        "broker.id=1 | advertised.host.name=kafka1",
        "broker.id=0 | advertised.host.name=kafka",
    ] {
        assert!(gives(&[zookeeper, single], "standalone=true").warnings[0].contains("by itself"));
    }
    for several in [
        "broker.id=2",
        "broker.id=0 | advertised.host.name=kafka0",
        "broker.id=0 | listeners=PLAINTEXT://:1",
        "broker.id=1 | offsets.topic.replication.factor=3",
        "advertised.host.name=kafka-2.example",
        "zookeeper.connect=a:1,b:1",
        "process.roles=broker",
    ] {
        stops(&[zookeeper, several], "controller.quorum.voters");
    }
    let voters = "controller.quorum.voters=1@a:7,2@b:7";
    gives(&[zookeeper, voters, "broker.id=2"], "grpc_bind=0.0.0.0:7 | roles=");
    gives(
        &[voters, "broker.id=3 | advertised.host.name=c"],
        "grpc_advertised=c:9190 | roles=broker",
    );
    stops(&[voters], "explicit id");
    gives(
        &["controller.quorum.voters=1@localhost:7 | node.id=2"],
        "grpc_bind=127.0.0.1:17102 | http_bind=0.0.0.0:7102",
    );
    let dynamic = |servers: &str| format!("controller.quorum.voters= | controller.quorum.bootstrap.servers={servers}");
    gives(&[KRAFT, &dynamic("localhost:3")], "controllers=1@localhost:3");
    for servers in ["other:3", "localhost:4", "localhost:3,other:3"] {
        stops(&[KRAFT, &dynamic(servers)], "names another node");
    }
}

#[test]
fn topics_and_users_are_collected() {
    gives(
        &["KAFKA_CREATE_TOPICS=a:3:1, b:1:1:compact"],
        "initial_topics=a:3:1;b:1:1:cleanup.policy=compact",
    );
    stops(&["KAFKA_CREATE_TOPICS=a"], "expected NAME:PARTITIONS");
    gives(
        &[KRAFT, SASL, "KAFKA_OPTS=-Xa -Djava.security.auth.login.config=/jaas"],
        "initial_users=a=//1",
    );
    gives(
        &[KRAFT, SASL, "KAFKA_CLIENT_USERS=a,b | KAFKA_CLIENT_PASSWORDS=1,2"],
        "initial_users=a=1;b=2 | data_dir=/bitnami/kafka/data | http_login=true | http_bind=127.0.0.1:7080",
    );
    for listener in ["SASL_PLAINTEXT", "SASL__PLAINTEXT"] {
        let jaas = format!("KAFKA_LISTENER_NAME_{listener}_PLAIN_SASL_JAAS_CONFIG={PLAIN} username=x user_a=\"1;=\";");
        gives(
            &[SASL, "listeners=SASL_PLAINTEXT://:1", &jaas],
            r"initial_users=a=1\;\=",
        );
    }
}

#[test]
fn stores_follow_the_conventions_of_the_images() {
    gives(
        &[
            KRAFT,
            TLS,
            "KAFKA_SSL_KEYSTORE_FILENAME=a.jks | KAFKA_SSL_KEY_CREDENTIALS=password",
        ],
        "ssl_keystore_location=/etc/kafka/secrets/a.jks | ssl_key_password=hunter2",
    );
    gives(
        &[KRAFT, TLS, "KAFKA_TLS_TYPE=PEM"],
        "ssl_key_location=/bitnami/kafka/config/certs/kafka.keystore.key | ssl_client_auth=required",
    );
    gives(
        &["listeners=SSL://:1 | listener.name.ssl.ssl.client.auth=REQUIRED"],
        "ssl_client_auth=required",
    );
}

#[test]
fn security_is_never_weaker_than_the_settings_say() {
    stops(
        &[KRAFT, TLS, "authorizer.class.name=my.StandardAuthorizer"],
        "Java classes",
    );
    gives(
        &[KRAFT, TLS, "+listener_security_protocol_map=A:PLAINTEXT"],
        "listener_security_protocol_map=A:PLAINTEXT,B:SSL",
    );
    let (peers, voters) = ("inter.broker.listener.name=B", "controller.quorum.voters=1@a:3,2@b:3");
    gives(
        &[KRAFT, TLS, peers],
        "grpc_bind=127.0.0.1:3 | controllers=1@127.0.0.1:3",
    );
    stops(&[KRAFT, TLS, peers, voters], "KLAMM_GRPC_TLS=required");
    let accepted = gives(&[KRAFT, TLS, peers, voters, "+grpc_tls=off"], "grpc_bind=0.0.0.0:3");
    assert!(accepted.warnings[0].contains("without a login"));
}

#[test]
fn only_the_rack_aware_replica_selector_takes_effect() {
    let custom = gives(
        &["replica.selector.class=com.example.Selector"],
        "replica_selector_class=",
    );
    assert_eq!(custom.without_effect, ["replica.selector.class"]);
    let class = crate::RACK_AWARE_SELECTOR;
    gives(
        &[&format!("KAFKA_REPLICA_SELECTOR_CLASS={class}")],
        &format!("replica_selector_class={class}"),
    );
}

#[test]
fn a_compose_file_for_share_groups_runs_unchanged() {
    let queues = "KAFKA_GROUP_SHARE_ENABLE=true | KAFKA_GROUP_COORDINATOR_REBALANCE_PROTOCOLS=classic,consumer,share \
                  | KAFKA_UNSTABLE_API_VERSIONS_ENABLE=true | KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR=1 \
                  | KAFKA_GROUP_SHARE_MAX_SIZE=500 | KAFKA_GROUP_SHARE_RECORD_LOCK_DURATION_MS=2000 \
                  | KAFKA_ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX=";
    let out = gives(&[KRAFT, queues], "group_share_max_size=500");
    let defaults = out.get("cluster_defaults").unwrap();
    for expected in [
        "group.share.record.lock.duration.ms=2000",
        "errors.deadletterqueue.topic.name.prefix=",
    ] {
        assert!(defaults.contains(expected), "{defaults}");
    }
}

#[test]
fn settings_for_durability_and_availability_take_effect() {
    for name in [
        "transaction.state.log.min.isr",
        "share.coordinator.state.topic.min.isr",
        "share.coordinator.state.topic.replication.factor",
        "producer.id.expiration.ms",
        "log.flush.interval.ms",
    ] {
        gives(&[KRAFT, &format!("{name}=3")], &format!("cluster_defaults={name}=3"));
    }
    let capped = gives(
        &[KRAFT, "controller.quorum.fetch.timeout.ms=600000"],
        "controller_quorum_fetch_timeout_ms=10000",
    );
    assert!(capped.warnings.concat().contains("using 10000"));
}

#[test]
fn a_new_dedicated_controller_uses_the_metadata_directory() {
    let controller = "process.roles=controller | listeners=C://:3 | metadata.log.dir=/meta";
    gives(&[KRAFT, controller], "data_dir=/meta");
    gives(&[KRAFT, controller, "log.dirs=/used"], "data_dir=/used");
    gives(&[KRAFT, "log.dirs=/logs | metadata.log.dir=/used"], "data_dir=/used");
    let broker = gives(&[KRAFT, "log.dirs=/logs | metadata.log.dir=/meta"], "data_dir=/logs");
    assert!(broker.warnings.concat().contains("keeps its metadata in /logs"));
}

#[test]
fn every_log_directory_is_used() {
    for (settings, expected) in [
        ("log.dirs=/a", "data_dir=/a | more_data_dirs="),
        ("log.dirs=/a,/b,/c", "data_dir=/a | more_data_dirs=/b,/c"),
        ("log.dirs=/a,/used", "data_dir=/used | more_data_dirs=/a"),
        (
            "log.dirs=/a,/b | metadata.log.dir=/b",
            "data_dir=/b | more_data_dirs=/a",
        ),
        (
            "log.dirs=/a,/b | process.roles=controller | listeners=C://:3",
            "data_dir=/a | more_data_dirs=",
        ),
    ] {
        assert_eq!(gives(&[KRAFT, settings], expected).warnings, [""; 0], "{settings}");
    }
}
