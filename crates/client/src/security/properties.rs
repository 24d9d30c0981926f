//! Reads the security settings from the file that Kafka's clients and tools have: `client.properties`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use klamm_security::sasl::provider::{BadLocation, Location, url_encoded};
use klamm_security::sasl::{Mechanism, UnknownMechanism};
use klamm_security::tls::{ClientFiles, StoreOptions};
use klamm_security::{Secret, SecurityProtocol, UnknownProtocol};

use super::{Security, TokenEndpoint, TokenSource, jaas};
/// Why security settings can't be used. The text never contains a password.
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
    /// Certificates and keys that stand in the settings themselves.
    #[error("{setting} is not supported: write the PEM text into a file, and name it in {instead}")]
    Inline {
        setting: &'static str,
        instead: &'static str,
    },
    #[error("ssl.key.location is set, but ssl.certificate.location is missing")]
    SeparateKey,
    #[error("ssl.endpoint.identification.algorithm is {value:?}, but must be https or empty")]
    NameCheck { value: String },
}

impl Security {
    /// Reads the settings of a Kafka client, in the format of Java's properties. Relative paths are relative to the
    /// current folder. Settings that say nothing about security are ignored.
    ///
    /// Those of librdkafka are read, too: `ssl.ca.location`, `ssl.certificate.location`, `ssl.key.location`,
    /// `sasl.mechanisms`, `sasl.username`, `sasl.password`, `sasl.oauthbearer.client.id`,
    /// `sasl.oauthbearer.client.secret` and `https.ca.location`.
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
        let settings = Settings(klamm_text::properties::parse(text));
        let protocol: SecurityProtocol = match settings.get("security.protocol") {
            Some(name) => name.parse()?,
            None => SecurityProtocol::default(),
        };
        let security = Security {
            tls: protocol.has_tls().then(|| settings.files()).transpose()?,
            login: None,
        };
        match protocol.has_login() {
            true => settings.log_in(security),
            false => Ok(security),
        }
    }
}

struct Settings(BTreeMap<String, String>);

/// Settings that hold certificates and keys themselves, and those that name a file instead.
const INLINE: [(&str, &str); 3] = [
    ("ssl.truststore.certificates", "ssl.truststore.location"),
    ("ssl.keystore.certificate.chain", "ssl.keystore.location"),
    ("ssl.keystore.key", "ssl.keystore.location"),
];

impl Settings {
    /// A setting that is not empty.
    fn get(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(|value| value.trim())
            .filter(|value| !value.is_empty())
    }

    fn files(&self) -> Result<ClientFiles, PropertiesError> {
        if let Some(&(setting, instead)) = INLINE.iter().find(|(setting, _)| self.get(setting).is_some()) {
            return Err(PropertiesError::Inline { setting, instead });
        }
        let certificate = self.get("ssl.certificate.location");
        let keystore = self.store("keystore", certificate)?;
        let key_file = self.get("ssl.key.location").filter(|key| Some(*key) != certificate);
        if key_file.is_some() && keystore.is_none() {
            return Err(PropertiesError::SeparateKey);
        }
        let checks_name = match self
            .0
            .get("ssl.endpoint.identification.algorithm")
            .map(|value| value.trim())
        {
            None => true,
            Some(value) if value.eq_ignore_ascii_case("https") => true,
            Some("" | "none") => false,
            Some(other) => {
                return Err(PropertiesError::NameCheck {
                    value: other.to_owned(),
                });
            }
        };
        Ok(ClientFiles {
            truststore: self.store("truststore", self.get("ssl.ca.location"))?,
            keystore,
            checks_name,
            options: StoreOptions {
                key_file: key_file.map(PathBuf::from),
                key_password: self.get("ssl.key.password").map(Secret::new),
                keystore_password: self.get("ssl.keystore.password").map(Secret::new),
                truststore_password: self.get("ssl.truststore.password").map(Secret::new),
            },
        })
    }

    fn store(&self, store: &str, otherwise: Option<&str>) -> Result<Option<PathBuf>, PropertiesError> {
        let setting = format!("ssl.{store}.type");
        let is_known = |kind: &str| {
            ["PEM", "PKCS12", "JKS"]
                .iter()
                .any(|known| kind.eq_ignore_ascii_case(known))
        };
        if let Some(kind) = self.get(&setting).filter(|kind| !is_known(kind)) {
            let kind = kind.to_owned();
            return Err(PropertiesError::JavaStore { setting, kind });
        }
        let location = self.get(&format!("ssl.{store}.location")).or(otherwise);
        Ok(location.map(PathBuf::from))
    }

    fn log_in(&self, security: Security) -> Result<Security, PropertiesError> {
        let missing = |setting| PropertiesError::Missing { setting };
        let mechanism = self.get("sasl.mechanism").or_else(|| self.get("sasl.mechanisms"));
        let mechanism: Mechanism = mechanism.ok_or(missing("sasl.mechanism"))?.parse()?;
        let options: Option<BTreeMap<String, String>> = match self.get("sasl.jaas.config") {
            Some(config) => Some(
                jaas::options(config)
                    .ok_or(PropertiesError::Jaas)?
                    .into_iter()
                    .collect(),
            ),
            None => None,
        };
        if mechanism == Mechanism::OAuthBearer {
            return Ok(security.token(self.tokens(&options.unwrap_or_default())?));
        }
        let Some(options) = options else {
            let user = self.get("sasl.username").ok_or(missing("sasl.jaas.config"))?;
            let password = self.0.get("sasl.password").ok_or(missing("sasl.password"))?;
            return Ok(security.login(mechanism, user, Secret::new(password.as_str())));
        };
        let option = |name: &str, setting| options.get(name).ok_or(missing(setting));
        let user = option("username", "username in sasl.jaas.config")?;
        let password = option("password", "password in sasl.jaas.config")?;
        Ok(security.login(mechanism, user, Secret::new(password.as_str())))
    }

    /// `options` are those of `sasl.jaas.config`, where clients before Kafka 4.1 have the id and the secret.
    fn tokens(&self, options: &BTreeMap<String, String>) -> Result<TokenSource, PropertiesError> {
        const URL: &str = "sasl.oauthbearer.token.endpoint.url";
        let missing = |setting| PropertiesError::Missing { setting };
        let url = self.get(URL).ok_or(missing(URL))?;
        if let Location::File(path) = url.parse::<Location>()? {
            return Ok(TokenSource::file(path));
        }
        let option = |name: &str| options.get(name).map(String::as_str);
        let credential = |of_kafka: &'static str, of_librdkafka: &str, name: &str| {
            let text = self
                .get(of_kafka)
                .or_else(|| self.get(of_librdkafka))
                .or_else(|| option(name));
            let text = text.ok_or(missing(of_kafka))?;
            Ok::<_, PropertiesError>(match self.get("sasl.oauthbearer.header.urlencode") {
                Some("true") => url_encoded(text),
                _ => text.to_owned(),
            })
        };
        let secret = credential(
            "sasl.oauthbearer.client.credentials.client.secret",
            "sasl.oauthbearer.client.secret",
            "clientSecret",
        )?;
        let truststore = option("ssl.truststore.location").or_else(|| self.get("https.ca.location"));
        Ok(TokenSource::endpoint(TokenEndpoint {
            url: url.to_owned(),
            client_id: credential(
                "sasl.oauthbearer.client.credentials.client.id",
                "sasl.oauthbearer.client.id",
                "clientId",
            )?,
            client_secret: Secret::new(secret),
            scope: self
                .get("sasl.oauthbearer.scope")
                .or_else(|| option("scope"))
                .map(str::to_owned),
            truststore: truststore.map(PathBuf::from),
        })?)
    }
}

#[cfg(test)]
mod tests {
    use klamm_security::sasl::scram::HashFunction;

    use super::*;

    #[test]
    fn files_of_kafka_and_of_librdkafka_say_the_same() {
        let expected = Security::tls()
            .truststore("ca.pem")
            .keystore("alice.pem")
            .accept_any_name()
            .login(Mechanism::Scram(HashFunction::Sha256), "alice", Secret::new("a=b\"c"));
        let kafka = r#"
            bootstrap.servers=kafka-1:9093
            security.protocol=SASL_SSL
            ssl.truststore.type=PEM
            ssl.truststore.location=ca.pem
            ssl.keystore.type=pem
            ssl.keystore.location=alice.pem
            ssl.endpoint.identification.algorithm=
            sasl.mechanism=SCRAM-SHA-256
            sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
                username="alice" \
                password="a=b\\"c";"#;
        let librdkafka = r#"
            security.protocol=sasl_ssl
            ssl.ca.location=ca.pem
            ssl.certificate.location=alice.pem
            ssl.key.location=alice.pem
            ssl.endpoint.identification.algorithm=none
            sasl.mechanisms=SCRAM-SHA-256
            sasl.username=alice
            sasl.password=a=b"c"#;
        let marked = format!("\u{feff}{}", librdkafka.trim_start());
        for text in [kafka, librdkafka, &marked] {
            assert_eq!(Security::from_properties(text), Ok(expected.clone()), "{text}");
        }
        let ignored = "security.protocol=PLAINTEXT\nssl.truststore.type=JKS\nsasl.mechanism=GSSAPI";
        assert_eq!(Security::from_properties(ignored), Ok(Security::default()));
    }

    #[test]
    fn stores_have_passwords_and_keys_may_be_separate() {
        let text = "security.protocol=SSL
            ssl.truststore.type=JKS
            ssl.truststore.location=ca.jks
            ssl.truststore.password=a
            ssl.certificate.location=tls.crt
            ssl.key.location=tls.key
            ssl.keystore.password=b
            ssl.key.password=c";
        let expected = Security::tls()
            .truststore("ca.jks")
            .truststore_password(Secret::new("a"))
            .keystore("tls.crt")
            .key_file("tls.key")
            .keystore_password(Secret::new("b"))
            .key_password(Secret::new("c"));
        assert_eq!(Security::from_properties(text), Ok(expected));
    }

    #[test]
    fn tokens_come_from_a_file_or_from_a_provider() {
        let endpoint = TokenEndpoint {
            url: "https://issuer.example/token".to_owned(),
            client_id: "billing".to_owned(),
            client_secret: Secret::new("100%"),
            scope: Some("kafka".to_owned()),
            truststore: Some(PathBuf::from("ca.pem")),
        };
        let encoded = TokenEndpoint {
            client_secret: Secret::new("100%25"),
            ..endpoint.clone()
        };
        let asked = |endpoint| Security::default().token(TokenSource::endpoint(endpoint).unwrap());
        let common =
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=";
        for (settings, expected) in [
            (
                "file:///run/token",
                Security::default().token(TokenSource::file("/run/token")),
            ),
            (
                r#"https://issuer.example/token
                sasl.jaas.config=OAuthBearerLoginModule required clientId="billing" clientSecret="100%" scope="kafka" \
                    ssl.truststore.location="ca.pem";"#,
                asked(endpoint.clone()),
            ),
            (
                "https://issuer.example/token
                sasl.jaas.config=OAuthBearerLoginModule required;
                sasl.oauthbearer.client.credentials.client.id=billing
                sasl.oauthbearer.client.credentials.client.secret=100%
                sasl.oauthbearer.header.urlencode=true
                sasl.oauthbearer.scope=kafka
                https.ca.location=ca.pem",
                asked(encoded),
            ),
            (
                "https://issuer.example/token
                sasl.oauthbearer.client.id=billing
                sasl.oauthbearer.client.secret=100%
                sasl.oauthbearer.scope=kafka
                https.ca.location=ca.pem",
                asked(endpoint),
            ),
        ] {
            assert_eq!(
                Security::from_properties(&format!("{common}{settings}")),
                Ok(expected),
                "{settings}"
            );
        }
    }

    #[test]
    fn what_can_not_be_used_is_named_without_the_password() {
        let scram = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n";
        let tokens = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n";
        for (text, expected) in [
            ("security.protocol=TLS", "reading security.protocol"),
            (
                "security.protocol=SSL\nssl.truststore.type=BCFKS",
                "ssl.truststore.type is BCFKS",
            ),
            (
                "security.protocol=SSL\nssl.keystore.key=secret",
                "name it in ssl.keystore.location",
            ),
            (
                "security.protocol=SSL\nssl.key.location=secret",
                "ssl.key.location is set",
            ),
            (
                "security.protocol=SSL\nssl.endpoint.identification.algorithm=LDAPS",
                "LDAPS",
            ),
            ("security.protocol=SASL_SSL", "sasl.mechanism is missing"),
            (
                "security.protocol=SASL_SSL\nsasl.mechanism=GSSAPI",
                "reading sasl.mechanism",
            ),
            (tokens, "sasl.oauthbearer.token.endpoint.url is missing"),
            (
                &*format!("{tokens}sasl.oauthbearer.token.endpoint.url=ftp://issuer.example"),
                "of the form https://",
            ),
            (
                &*format!(
                    "{tokens}sasl.oauthbearer.token.endpoint.url=https://a\nsasl.oauthbearer.client.secret=secret"
                ),
                "client.id is missing",
            ),
            (scram, "sasl.jaas.config is missing"),
            (&*format!("{scram}sasl.username=alice"), "sasl.password is missing"),
            (&*format!("{scram}sasl.jaas.config=secret"), "not of the form"),
            (
                &*format!("{scram}sasl.jaas.config=M required password=secret;"),
                "username in",
            ),
        ] {
            let error = Security::from_properties(text).unwrap_err();
            let told = format!("{:#} {error:?}", anyhow::Error::from(error.clone()));
            assert!(told.contains(expected) && !told.contains("secret"), "{told}");
        }
    }
}
