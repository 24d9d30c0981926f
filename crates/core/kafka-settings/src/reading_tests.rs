//! Values mean what they mean to Kafka, and only a danger to security or durability stops the start.

use klamm_metadata::config::{broker_setting, check_cluster_default, cluster_setting};

use crate::tests::{KRAFT, gives, run, stops};
use crate::{Class, DESCRIBED, LIMITS, Translation, similar_name, table};

const PROVIDERS: &str = "config.providers=myFile,strimzienv \
    | config.providers.myFile.class=org.apache.kafka.common.config.provider.FileConfigProvider \
    | KAFKA_CONFIG_PROVIDERS_STRIMZIENV_CLASS=org.apache.kafka.common.config.provider.EnvVarConfigProvider";

#[track_caller]
fn warns(out: &Translation, start: &str) {
    assert!(
        out.warnings.iter().any(|text| text.starts_with(start)),
        "{:?}",
        out.warnings
    );
}

#[test]
fn variables_lose_one_level_of_backslashes() {
    for name in ["KAFKA_BROKER_RACK", "KAFKA_CFG_BROKER_RACK"] {
        let out = gives(&[&format!("{name}=(\\\\w+)\\\\. \\\n  \\u00e4")], "rack=(\\w+)\\. ä");
        assert_eq!(out.warnings, [""; 0]);
    }
    warns(
        &gives(&[r"KAFKA_BROKER_RACK=\w"], "rack=w"),
        "KAFKA_BROKER_RACK has a single backslash",
    );
    gives(&[r"--broker.rack=\w"], r"rack=\w");
    // The images read these variables themselves.
    gives(&[r"CLUSTER_ID=a\\b"], r"cluster_id=a\\b");
}

#[test]
fn providers_resolve_the_settings_that_are_used() {
    let used =
        "broker.rack=${myFile:/secrets:rack}-${strimzienv:ZONE} | ZONE=1 | listeners=PLAINTEXT://:${strimzienv:ZONE}";
    let unused = "num.io.threads=${strimzienv:UNSET} | listener.name.other.ssl.key.password=${strimzienv:UNSET}";
    let out = gives(
        &[PROVIDERS, used, unused],
        "rack=east-1 | listeners=PLAINTEXT://0.0.0.0:1",
    );
    assert!(out.warnings.is_empty() && out.unknown.is_empty());
    for name in ["broker.rack", "listeners", "listener.name.plaintext.ssl.key.password"] {
        stops(
            &[PROVIDERS, &format!("{name}=${{myFile:/secrets:x}}")],
            "/secrets has no key x",
        );
    }
    for name in ["num.partitions", "listeners"] {
        stops(
            &[PROVIDERS, &format!("{name}=${{myFile:/secrets:password}}")],
            "[hidden]",
        );
    }
    let undeclared = gives(&["broker.rack=${env:A}"], "rack=${env:A}");
    warns(&undeclared, "broker.rack seems to refer to a provider");
}

#[test]
fn values_beyond_our_limits_are_capped() {
    for (setting, expected) in [
        (
            "socket.request.max.bytes=2147483600",
            "socket_request_bytes_max=1073741824",
        ),
        ("group.min.session.timeout.ms=0", "group_min_session_timeout_ms=1"),
        ("log.retention.check.interval.ms=10", "retention_check_interval_ms=100"),
        (
            "log.cleaner.io.max.bytes.per.second=5e5",
            "compaction_bytes_per_second_max=1048576",
        ),
        ("log.segment.bytes=1024", "cluster_defaults=log.segment.bytes=1048576"),
        ("log.retention.ms=-2", "cluster_defaults=log.retention.ms=-1"),
        ("log.dirs=\"/a\"", "data_dir=\"/a\""),
        ("super.users=User:a;Group:b", "super_users=User:a"),
        (
            "allow.everyone.if.no.acl.found=yes",
            "allow_everyone_if_no_acl_found=false",
        ),
        ("log.cleaner.enable=false", ""),
        ("remote.log.storage.system.enable=true", ""),
        ("ssl.provider=Conscrypt", ""),
    ] {
        warns(&gives(&[KRAFT, setting], expected), setting.split('=').next().unwrap());
    }
    let defaults = "log.cleaner.io.max.bytes.per.second=1.7976931348623157E308 | log.cleaner.enable=TRUE";
    let out = gives(&[KRAFT, defaults], "compaction_bytes_per_second_max=0");
    assert_eq!(out.warnings, [""; 0]);
    stops(&["log.segment.bytes=1"], "log.segment.bytes is invalid");
    stops(
        &["log.cleaner.enable=false | log.cleanup.policy=compact"],
        "would be compacted",
    );
    stops(&["create.topic.policy.class.name=my.Policy"], "Java policies");
    for (name, _, min, _) in LIMITS.iter().filter(|limit| limit.0.contains('.')) {
        check_cluster_default(name, &min.to_string()).unwrap();
    }
}

#[test]
fn a_misspelled_name_has_a_suggestion() {
    for name in [
        "Log.retention.hours",
        "log.retention.hour",
        "KAFKA_LOG_RETENSION_HOURS",
        "kafka_log_retention_hours",
    ] {
        assert_eq!(similar_name(name).as_deref(), Some("log.retention.hours"), "{name}");
    }
    assert_eq!(similar_name("confluent.license.topic.replication.factor"), None);
}

#[test]
fn described_settings_keep_their_given_values() {
    let out = run(&["num.io.threads=16 | KAFKA_LOG_RETENTION_HOURS=1 | ssl.key.password=hunter2"]).unwrap();
    let given: Vec<_> = out
        .described
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    assert_eq!(given, ["log.retention.hours=1", "num.io.threads=16"]);
    for line in include_str!("described.txt").lines().skip(1) {
        let name = line.split(' ').next().unwrap();
        assert!(DESCRIBED.iter().any(|setting| setting.name == name), "{name}");
        assert!(
            broker_setting(name).is_none() && cluster_setting(name).is_none(),
            "{name}"
        );
    }
    for setting in klamm_metadata::config::TUNING_SETTINGS {
        assert!(
            matches!(table::class_of(setting.name), Some(Class::NoEffect(_))),
            "{}",
            setting.name
        );
    }
}
