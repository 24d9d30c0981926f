//! Reads the security settings from the file that Kafka's clients and tools have: `client.properties`.

use std::path::PathBuf;

use klamm_security::sasl::UnknownMechanism;
use klamm_security::sasl::provider::BadLocation;
use klamm_security::tls::{CipherError, Ciphers, ClientFiles, StoreOptions};
use klamm_security::{Secret, SecurityProtocol, UnknownProtocol, warn_once};
use klamm_text::providers::{Host, System};

use super::settings::Settings;
use super::{Security, jaas, login_properties};

/// The settings about security begin with one of these.
const PREFIXES: [&str; 5] = ["security.", "ssl.", "sasl.", "https.", "enable.ssl."];

/// Why properties can't be used. The text never contains a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PropertiesError {
    #[error("reading security.protocol")]
    Protocol(#[from] UnknownProtocol),
    #[error("reading sasl.mechanism")]
    Mechanism(#[from] UnknownMechanism),
    #[error("reading sasl.oauthbearer.token.endpoint.url")]
    TokenEndpoint(#[from] BadLocation),
    #[error("{setting} is missing")]
    Missing { setting: &'static str },
    #[error(r#"sasl.jaas.config is not of the form: MODULE required username="…" password="…";"#)]
    Jaas,
    /// A keystore or truststore of a kind that only Java reads.
    #[error(
        "{setting} is {kind}, but only PEM, PKCS12 and JKS can be read. Convert the store: keytool -importkeystore \
         -srckeystore STORE -srcstoretype {kind} -destkeystore STORE.p12 -deststoretype PKCS12"
    )]
    JavaStore { setting: String, kind: String },
    /// No longer returned: PEM text may stand in the settings.
    #[error("{setting} is not supported: write the PEM text into a file, and name it in {instead}")]
    Inline {
        setting: &'static str,
        instead: &'static str,
    },
    #[error("ssl.key.location is set, but ssl.certificate.location is missing")]
    SeparateKey,
    #[error("ssl.endpoint.identification.algorithm is {value:?}, but must be https or empty")]
    NameCheck { value: String },
    #[error(transparent)]
    Ciphers(#[from] CipherError),
    #[error("an OAuth extension must have a name of letters other than auth, and a value of printable ASCII")]
    Extension,
    /// A config provider has no value for a `${…}` reference.
    #[error("resolving {setting}: {reason}")]
    Reference { setting: String, reason: String },
    #[error("the JAAS file {path} can't be used: {reason}")]
    JaasFile { path: String, reason: String },
    #[error("{setting} is {value:?}, but must be {expected}")]
    Invalid {
        setting: String,
        value: String,
        expected: &'static str,
    },
    /// Ignoring the setting would change what the program reads or writes.
    #[error("{setting} is not supported: {instead}")]
    Unsupported { setting: String, instead: &'static str },
}

impl Security {
    /// Reads the settings of a Kafka client, in the format of Java's properties. Relative paths are relative to the
    /// current folder. Settings that say nothing about security are ignored, and those about security that have no
    /// effect are logged. If the text declares `config.providers`, its references read this machine's files and variables.
    ///
    /// librdkafka's names are read, too, such as `ssl.ca.location`, `ssl.key.pem`, `sasl.username` and
    /// `sasl.oauthbearer.extensions`. The mechanism may also be Amazon MSK's `AWS_MSK_IAM`.
    ///
    /// ```
    /// use klamm_client::{Security, SecurityProtocol};
    ///
    /// let security = Security::from_properties("security.protocol=SSL")?;
    /// assert_eq!(security.protocol(), SecurityProtocol::Ssl);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// A setting is missing, unknown or not supported.
    pub fn from_properties(text: &str) -> Result<Security, PropertiesError> {
        Security::from_properties_and_java_options(text, "")
    }

    /// Like [`Security::from_properties`], for a program that stands in for a Java program with these options, such as
    /// the value of `KAFKA_OPTS`. `-Djava.security.auth.login.config` and `-Djavax.net.ssl.trustStore` supply the login
    /// and the truststore if the properties have none.
    ///
    /// ```
    /// use klamm_client::Security;
    ///
    /// let options = "-Xmx1g -Djavax.net.ssl.trustStore=ca.jks";
    /// let security = Security::from_properties_and_java_options("security.protocol=SSL", options)?;
    /// assert_eq!(security, Security::tls().truststore("ca.jks"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// A setting is missing, unknown or not supported, or the JAAS file can't be used.
    pub fn from_properties_and_java_options(text: &str, java_options: &str) -> Result<Security, PropertiesError> {
        read(text, java_options, &System).map(Security::from_read)
    }

    pub(crate) fn from_pairs(pairs: impl IntoIterator<Item = (String, String)>) -> Result<Security, PropertiesError> {
        read_settings(Settings::new(pairs), "", &System).map(Security::from_read)
    }

    /// Whether [`Security::from_properties`] is responsible for the setting.
    pub(crate) fn knows(name: &str) -> bool {
        PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || name.starts_with("config.providers")
    }

    fn from_read((security, ignored): (Security, Vec<String>)) -> Security {
        if !ignored.is_empty() {
            let (protocol, names) = (security.protocol(), ignored.join(", "));
            warn_once(&format!(
                "these client settings have no effect with {protocol}, or are not supported: {names}"
            ));
        }
        security
    }
}

/// Also returns the names of the settings, login options and cipher suites that have no effect.
fn read(text: &str, java_options: &str, host: &dyn Host) -> Result<(Security, Vec<String>), PropertiesError> {
    read_settings(Settings::new(klamm_text::properties::parse(text)), java_options, host)
}

fn read_settings(
    mut settings: Settings,
    java_options: &str,
    host: &dyn Host,
) -> Result<(Security, Vec<String>), PropertiesError> {
    settings.resolve("security.", host)?;
    let protocol: SecurityProtocol = match settings.get("security.protocol") {
        Some(name) => name.parse()?,
        None => SecurityProtocol::default(),
    };
    let (mut security, mut ignored) = (Security::default(), Vec::new());
    if protocol.has_tls() {
        settings.resolve("ssl.", host)?;
        let files = security.tls.insert(files(&settings, java_options)?);
        ignored.extend_from_slice(files.options.ciphers.unsupported());
    }
    if protocol.has_login() {
        settings.resolve("sasl.", host)?;
        settings.resolve("https.", host)?;
        let setting = "sasl.mechanism";
        let mechanism = settings.first(&[setting, "sasl.mechanisms"]);
        let (_, mechanism) = mechanism.ok_or(PropertiesError::Missing { setting })?;
        let options = match settings.get("sasl.jaas.config") {
            Some(config) => Some(jaas::options(config).ok_or(PropertiesError::Jaas)?),
            None if settings.get("sasl.username").is_some() => None,
            None => jaas::options_in_file(java_options, mechanism, host)?,
        };
        let options = options.map(Settings::new);
        security.login = Some(login_properties::login(&settings, mechanism, options.as_ref())?);
        let unread = options.iter().flat_map(Settings::unread);
        ignored.extend(unread.map(|name| format!("the JAAS option {name}")));
    }
    let unread = settings.unread().into_iter().map(str::to_owned);
    ignored.extend(unread.filter(|name| PREFIXES.iter().any(|prefix| name.starts_with(prefix))));
    Ok((security, ignored))
}

fn files(settings: &Settings, java_options: &str) -> Result<ClientFiles, PropertiesError> {
    let secret = |name| settings.get(name).map(Secret::new);
    let chain = settings.first(&["ssl.keystore.certificate.chain", "ssl.certificate.pem"]);
    let keystore = store(settings, "keystore", chain, "ssl.certificate.location")?;
    let key = settings.first(&["ssl.keystore.key", "ssl.key.pem"]);
    let key_file = settings.get("ssl.key.location").filter(|key| Some(*key) != keystore);
    if keystore.is_none() && key.is_some() {
        let setting = "ssl.keystore.certificate.chain";
        return Err(PropertiesError::Missing { setting });
    }
    if keystore.is_none() && key_file.is_some() {
        return Err(PropertiesError::SeparateKey);
    }
    let trusted = settings.first(&["ssl.truststore.certificates", "ssl.ca.pem"]);
    // librdkafka's word for the system's CAs.
    let mut truststore = store(settings, "truststore", trusted, "ssl.ca.location")?.filter(|path| *path != "probe");
    let mut truststore_password = secret("ssl.truststore.password");
    if truststore.is_none() {
        truststore = jaas::system_property(java_options, "javax.net.ssl.trustStore");
        let password = jaas::system_property(java_options, "javax.net.ssl.trustStorePassword");
        truststore_password = password.map(Secret::new).or(truststore_password);
    }
    let pem = |setting: Option<(&str, &str)>| setting.map(|(_, text)| Secret::new(text));
    Ok(ClientFiles {
        truststore: truststore.map(PathBuf::from),
        keystore: keystore.map(PathBuf::from),
        checks_name: checks_name(settings)?,
        options: StoreOptions {
            key_file: key_file.map(PathBuf::from),
            key_password: secret("ssl.key.password"),
            keystore_password: secret("ssl.keystore.password"),
            truststore_password,
            keystore_pem: pem(chain),
            key_pem: pem(key),
            truststore_pem: pem(trusted),
            ciphers: ciphers(settings)?,
        },
    })
}

/// The path of a store, or the name of the setting that holds its PEM text.
fn store<'a>(
    settings: &'a Settings,
    store: &str,
    inline: Option<(&'a str, &str)>,
    of_librdkafka: &str,
) -> Result<Option<&'a str>, PropertiesError> {
    let setting = format!("ssl.{store}.type");
    let is_known = |kind: &str| ["PEM", "PKCS12", "JKS"].contains(&kind.to_ascii_uppercase().as_str());
    if let Some(kind) = settings.get(&setting).filter(|kind| !is_known(kind)) {
        let kind = kind.to_owned();
        return Err(PropertiesError::JavaStore { setting, kind });
    }
    let location = || settings.get(&format!("ssl.{store}.location"));
    let name = inline.map(|(name, _)| name);
    Ok(name.or_else(location).or_else(|| settings.get(of_librdkafka)))
}

fn checks_name(settings: &Settings) -> Result<bool, PropertiesError> {
    match settings.exact("ssl.endpoint.identification.algorithm").map(str::trim) {
        None => Ok(true),
        Some(value) if value.eq_ignore_ascii_case("https") => Ok(true),
        Some("" | "none") => Ok(false),
        Some(other) => Err(PropertiesError::NameCheck {
            value: other.to_owned(),
        }),
    }
}

fn ciphers(settings: &Settings) -> Result<Ciphers, CipherError> {
    // In Java, `ssl.protocol` is the newest version that a client uses.
    let newest = settings.get("ssl.protocol").filter(|newest| *newest == "TLSv1.2");
    let protocols = settings.get("ssl.enabled.protocols").or(newest);
    Ciphers::parse(
        settings.get("ssl.cipher.suites").unwrap_or_default(),
        protocols.unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests;
