//! Combines Klamm's settings with Kafka's. `klamm_kafka_settings` translates; this module reads the files and decides
//! whether Kafka's settings apply at all.

mod file;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use klamm_kafka_settings::{Files, Input, Translation, broker_variables, similar_name, translate};
use klamm_text::providers::{Host, System};

use self::file::KafkaFile;
use super::declared::NodeConfig;
use super::load::{self, ConfigError, Source};
use super::setting::Setting;
use super::value::HIDDEN;

/// A node with one of these settings is meant to be part of a cluster, so a missing `controllers` is a mistake.
const MEMBERSHIP_KEYS: [&str; 4] = ["node_id", "roles", "cluster_id", "grpc_advertised"];

/// Every source of a node's settings.
#[derive(Clone, Default)]
pub struct Sources {
    /// Klamm's TOML file.
    pub file: Option<PathBuf>,
    pub environment: BTreeMap<String, String>,
    /// Klamm's settings from the command line.
    pub flags: Vec<(String, String)>,
    /// Kafka's `server.properties`, or a file of variables whose name ends in `.env`.
    pub kafka_file: Option<PathBuf>,
    /// Kafka's settings from the command line.
    pub kafka_overrides: Vec<(String, String)>,
}

/// A node's settings, with the remarks to log.
pub struct Loaded {
    pub config: NodeConfig,
    /// Whether the node was configured in Kafka's way, or not at all.
    pub is_translated: bool,
    /// Kafka's settings that were accepted without effect.
    pub without_effect: Vec<String>,
    pub warnings: Vec<String>,
    /// The value and the origin of each key that was set.
    given: BTreeMap<String, (String, String)>,
}

impl Sources {
    /// The environment of this process, and no other source.
    pub fn from_environment() -> Self {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        Self {
            environment: std::env::vars_os()
                .map(|(name, value)| (text(name), text(value)))
                .collect(),
            ..Self::default()
        }
    }

    /// Reads all sources, and checks that the settings fit together.
    pub fn load(&self) -> Result<Loaded, ConfigError> {
        let read = |path| KafkaFile::read(path, &self.environment);
        let mut file = self.kafka_file.as_deref().map(read).transpose()?.unwrap_or_default();
        let overridden = self.kafka_overrides.iter().map(|(name, _)| name);
        overridden.for_each(|name| file.forget(name));
        for (name, value) in &self.environment {
            if file.variables.get(name).is_some_and(|own| own != value) {
                let place = file.place_of(name).unwrap_or_default();
                let warning = format!("{place}: {name} is overridden by the environment");
                file.warnings.push(warning);
                file.forget(name);
            }
        }
        self.load_with(&file).map_err(|error| file.locate(error))
    }

    fn load_with(&self, file: &KafkaFile) -> Result<Loaded, ConfigError> {
        let mut environment = file.variables.clone();
        environment.extend(self.environment.clone());
        let (mut config, native) = load::read_given(self.file.as_deref(), &environment, &self.flags)?;
        let has_controllers = native.contains_key("controllers");
        let variables = broker_variables(&self.environment).join(", ");
        let mut warnings = file.warnings.clone();
        if has_controllers && !variables.is_empty() {
            warnings.push(format!(
                "Kafka's variables are ignored, because controllers is set: {variables}"
            ));
        }
        let has_explicit_source =
            !file.properties.is_empty() || !file.variables.is_empty() || !self.kafka_overrides.is_empty();
        let is_member = !config.standalone && MEMBERSHIP_KEYS.iter().any(|key| native.contains_key(*key));
        let is_translated = has_explicit_source || (!has_controllers && (!variables.is_empty() || !is_member));
        let input = Input {
            file: file.properties.clone(),
            variables: if has_controllers { &file.variables } else { &environment }.clone(),
            environment,
            overrides: self.kafka_overrides.clone(),
            native,
            host_name: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            default_data_dir: config.data_dir.display().to_string(),
        };
        let mut translation = if is_translated {
            translate(&input, &Disk)?
        } else {
            Translation::default()
        };
        translation.unknown.extend(file.foreign_variables.clone());
        warnings.extend(unknown_names(&translation.unknown, file)?);
        warnings.extend(translation.warnings.into_iter().map(|text| file.locate_warning(text)));

        let native = input
            .native
            .into_iter()
            .map(|(key, value)| (key, (value, "Klamm's own setting".to_owned())));
        let mut given: BTreeMap<_, _> = native.collect();
        for setting in translation.settings {
            let source = Source::Kafka(setting.origin.clone());
            let mut outcome = load::set(&mut config, &setting.key, &setting.value, source);
            if let Err(ConfigError::BadValue { value, reason, .. }) = &mut outcome
                && translation.resolved.contains(&setting.origin)
            {
                *reason = reason.replace(&format!("{value:?}"), HIDDEN);
                HIDDEN.clone_into(value);
            }
            outcome?;
            given.insert(setting.key, (setting.value, setting.origin));
        }
        config.kafka_values = translation.described;
        load::check_together(&config)?;
        Ok(Loaded {
            config,
            is_translated,
            without_effect: translation.without_effect,
            warnings,
            given,
        })
    }
}

impl Loaded {
    /// The settings as a Klamm file, with the remarks as comments and without passwords.
    pub fn to_toml(&self) -> String {
        let mut lines: Vec<_> = self
            .warnings
            .iter()
            .map(|warning| format!("# Warning: {warning}"))
            .collect();
        if !self.without_effect.is_empty() {
            lines.push(format!("# Without effect: {}", self.without_effect.join(", ")));
        }
        let of_listeners = self.given.keys().filter(|key| key.starts_with("listener_name_"));
        let keys = super::SETTINGS.iter().map(|setting| setting.key);
        for key in keys.chain(of_listeners.map(String::as_str)) {
            let Some((setting, (value, origin))) = load::declared(key).zip(self.given.get(key)) else {
                continue;
            };
            lines.push(if setting.is_secret() {
                format!("# {key} is secret and not shown: copy it from {origin}")
            } else {
                let plain = value
                    .parse::<toml::Value>()
                    .ok()
                    .filter(|_| matches!((setting.kind)(), "integer" | "boolean"));
                format!("{key} = {}  # {origin}", plain.unwrap_or_else(|| value.as_str().into()))
            });
        }
        lines.join("\n")
    }
}

/// The warning about names that Kafka would ignore, too. Ignoring one of Klamm's keys could leave the node unprotected.
fn unknown_names(names: &[String], file: &KafkaFile) -> Result<Option<String>, ConfigError> {
    let matters = |setting: &Setting| !setting.key.starts_with("log_");
    if let Some(name) = names
        .iter()
        .find(|name| name.starts_with("klamm.") || load::declared(name).is_some_and(matters))
    {
        return Err(ConfigError::NotKafka { name: name.clone() });
    }
    let show = |name: &String| {
        let similar = similar_name(name);
        // After a missing backslash, a line of a password or a private key is parsed as a name.
        let is_name = similar.is_some()
            || name.starts_with("KAFKA_")
            || (file.variables.contains_key(name) && name.contains('_'))
            || (name.contains('.')
                && name
                    .chars()
                    .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-".contains(c)));
        let is_variable = name.starts_with("KAFKA_") || file.variables.contains_key(name);
        let suggestion = similar.map(|known| {
            if is_variable {
                format!("did you mean KAFKA_{}?", known.replace('.', "_").to_ascii_uppercase())
            } else {
                format!("did you mean {known}?")
            }
        });
        let remarks: Vec<_> = file.place_of(name).into_iter().chain(suggestion).collect();
        let name = if is_name { name } else { "a malformed name" };
        if remarks.is_empty() {
            name.to_owned()
        } else {
            format!("{name} ({})", remarks.join("; "))
        }
    };
    let shown: Vec<_> = names.iter().map(show).collect();
    Ok((!shown.is_empty()).then(|| {
        format!(
            "ignoring names that are not Kafka broker settings: {}",
            shown.join(", ")
        )
    }))
}

struct Disk;

impl Files for Disk {
    fn read(&self, path: &str) -> Result<String, String> {
        System.read(path)
    }

    fn exists(&self, path: &str) -> bool {
        Path::new(path).exists()
    }
}

#[cfg(test)]
mod tests {
    use klamm_kafka_settings::{Class, DESCRIBED, LIMITS, TABLE};

    use super::*;

    fn sources(variables: &str) -> Sources {
        let pairs = variables.split_whitespace().filter_map(|pair| pair.split_once('='));
        Sources {
            environment: pairs.map(|(name, value)| (name.into(), value.into())).collect(),
            ..Sources::default()
        }
    }

    fn error(sources: &Sources) -> String {
        sources.load().err().unwrap().to_string()
    }

    #[test]
    fn the_table_names_existing_settings() {
        for (class, names) in TABLE {
            let keys = match class {
                Class::Node => names,
                Class::Renamed(key) => key,
                _ => continue,
            };
            assert!(keys.split(' ').all(|key| load::declared(key).is_some()), "{keys}");
        }
        for key in DESCRIBED.iter().filter_map(|setting| setting.node_key) {
            assert!(load::declared(key).is_some(), "{key}");
        }
        for (key, _, min, max) in LIMITS.iter().filter(|limit| !limit.0.contains('.')) {
            for limit in [min, max] {
                load::set(&mut NodeConfig::default(), key, &limit.to_string(), Source::Flag).unwrap();
            }
        }
    }

    fn load_file(name: &str, text: &str) -> Result<String, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        let sources = Sources {
            kafka_file: Some(path),
            ..sources("SECRET=hunter2 KAFKA_BROKER_RACK=outside")
        };
        let loaded = sources.load().map(|loaded| loaded.to_toml());
        loaded.map_err(|error| match std::error::Error::source(&error) {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        })
    }

    #[test]
    fn errors_and_warnings_name_the_line() {
        let provider = "config.providers=e\nconfig.providers.e.class=io.strimzi.kafka.EnvVarConfigProvider\n";
        let misplaced = format!("{provider}max.connections=${{e:SECRET}}");
        for (name, text, expected) in [
            (
                "a.env",
                "\nKAFKA_NUM_PARTITIONS: 0",
                "a.env, line 2: KAFKA_NUM_PARTITIONS is",
            ),
            (".env.prod", "\nhunter2", ".env.prod: line 2 is not a variable"),
            ("a.env", "\nKLAMM_NOD_ID=1", "a.env, line 2: the environment names"),
            (
                "a.env",
                "\nssl.client.auth=required",
                "line 2: ssl.client.auth is a property",
            ),
            ("a.txt", "\n- KAFKA_LISTENERS=SSL://:1", "a.txt, line 2: - is invalid"),
            ("a.properties", &misplaced, "line 3: max.connections gives"),
        ] {
            let error = load_file(name, text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
        for (name, text, expected) in [
            (
                "a",
                "\nLog.retention.hours=1",
                "line 2; did you mean log.retention.hours?)",
            ),
            ("a", "\nKAFKA_HEAP_OPTS=-Xmx1g\nlog.level=INFO", "a, line 3)"),
            ("a", "\nlog.segment.bytes=100", "a, line 2: log.segment.bytes is out of"),
            ("a.env", "\nkafka_log_dirs=/a", "line 2; did you mean KAFKA_LOG_DIRS?)"),
            (
                "a.env",
                "KAFKA_BROKER_RACK=a",
                "line 1: KAFKA_BROKER_RACK is overridden",
            ),
            ("a.env", "export KAFKA_LOG_DIRS=\"/a\" # b", "data_dir = \"/a\""),
        ] {
            let printed = load_file(name, text).unwrap();
            assert!(printed.contains(expected), "{printed}");
        }
        let login = "listeners=SASL_PLAINTEXT://:1\nsasl.enabled.mechanisms=PLAIN\n\
                     listener.name.sasl_plaintext.plain.sasl.jaas.config=\
                     org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"${e:SECRET}\";";
        let printed = load_file("a", &format!("{provider}{login}")).unwrap();
        assert!(printed.contains("initial_users is secret") && !printed.contains("hunter2"));
    }

    #[test]
    fn native_settings_behave_as_without_kafka() {
        let native = sources("KLAMM_CONTROLLERS=0@a:1 KAFKA_NODE_ID=7 KAFKA_SSL_PROVIDER=x KLAMM_DEFAULT_DATA_DIR=/d");
        let loaded = native.load().unwrap();
        assert_eq!(loaded.config, load::load(None, &native.environment, &[]).unwrap());
        assert_eq!(loaded.config.data_dir, Path::new("/d"));
        assert!(!loaded.is_translated && loaded.warnings[0].contains("KAFKA_NODE_ID"));
        let file = tempfile::Builder::new().suffix(".env").tempfile().unwrap();
        std::fs::write(&file, "KAFKA_NODE_ID=0\nKAFKA_BROKER_RACK=named").unwrap();
        let explicit = Sources {
            kafka_file: Some(file.path().to_owned()),
            ..native
        };
        assert_eq!(explicit.load().unwrap().config.rack.as_deref(), Some("named"));
        let forgotten = sources("KLAMM_NODE_ID=1 KAFKA_HOME=/opt KAFKA_PORT=tcp://a:1 CLUSTER_ID=x");
        assert!(error(&forgotten).contains("controllers is not set"));
        assert!(error(&sources("KAFKA_NODE_ID=1 KLAMM_NOD_ID=1")).contains("does not exist"));
        assert!(error(&sources("KLAMM_LISTENER_SECURITY_PROTOCOL_MAP=X:SSL")).contains("not in listeners"));
    }

    #[test]
    fn errors_name_the_source_but_no_password() {
        assert!(error(&sources("KAFKA_MAX_CONNECTIONS=x")).starts_with("KAFKA_MAX_CONNECTIONS gives"));
        assert!(!error(&sources("KLAMM_INITIAL_USERS=hunter2")).contains("hunter2"));
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = Some(file.path().to_owned());
        let toml = Sources {
            file: path.clone(),
            ..Sources::default()
        };
        let properties = Sources {
            kafka_file: path,
            ..Sources::default()
        };
        std::fs::write(&file, "\nssl_key_password = \"hunter2").unwrap();
        assert!(error(&toml).contains("line 2") && !error(&toml).contains("hunter2"));
        assert!(error(&properties).contains("--config"));
        std::fs::write(&file, "ssl.key.password=\nhunter2").unwrap();
        assert!(!properties.load().unwrap().to_toml().contains("hunter2"));
    }

    #[test]
    fn the_printed_file_gives_the_same_settings_except_for_secrets() {
        let variables = "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://[::1]:1 KAFKA_CLIENT_PASSWORDS=hunter2 CLUSTER_ID=a\"b \
                         KAFKA_CREATE_TOPICS=a:1:1:compact KAFKA_LOG_CLEANUP_POLICY=compact,delete KAFKA_LOG_DIRS=/l \
                         KLAMM_DEFAULT_DATA_DIR=/d KLAMM_RACK=r KAFKA_BROKER_RACK=other";
        let loaded = sources(variables).load().unwrap();
        assert_eq!(
            (loaded.config.data_dir.to_str(), loaded.config.rack.as_deref()),
            (Some("/l"), Some("r"))
        );
        assert!(!loaded.to_toml().contains("hunter2"));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, loaded.to_toml()).unwrap();
        let secrets = sources("KLAMM_INITIAL_USERS=user=hunter2").environment;
        assert_eq!(load::load(Some(file.path()), &secrets, &[]).unwrap(), loaded.config);
    }
}
