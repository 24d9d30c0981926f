//! Translates the TLS settings, including the images' conventions for stores and password files.

use crate::listeners::{Listener, Protocol};
use crate::per_listener::{self, Values, listener_key, native};
use crate::properties::Property;
use crate::{Context, Error, Translation};

const SECRETS: &str = "/etc/kafka/secrets";
const BITNAMI_CERTIFICATES: [&str; 2] = ["/opt/bitnami/kafka/config/certs", "/bitnami/kafka/config/certs"];

const KEYSTORE: &str = "ssl.keystore.location";
const KEY_FILE: &str = "ssl.key.location";
const KEY_PEM: &str = "ssl.keystore.key";
const CHAIN_PEM: &str = "ssl.keystore.certificate.chain";
const TRUSTSTORE: &str = "ssl.truststore.location";
const TRUSTSTORE_PEM: &str = "ssl.truststore.certificates";
const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING: &str = "ssl.principal.mapping.rules";

/// The settings of every listener with TLS.
const SERVER_SETTINGS: [&str; 8] = [
    KEYSTORE,
    KEY_FILE,
    KEY_PEM,
    CHAIN_PEM,
    "ssl.keystore.password",
    "ssl.key.password",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
];
/// The settings that matter only where clients present certificates.
const CLIENT_SETTINGS: [&str; 4] = [TRUSTSTORE, TRUSTSTORE_PEM, "ssl.truststore.password", MAPPING];

/// The sources of a listener's TLS settings.
struct Sources<'a> {
    context: &'a Context<'a>,
    /// The settings that the start script of Apache's or Confluent's image would have written.
    secrets: Values,
    /// The same for Bitnami's image.
    bitnami: Values,
}

pub(crate) fn translate(context: &Context<'_>, out: &mut Translation) -> Result<(), Error> {
    let clients = context.listeners.clients.iter();
    let (encrypted, plain): (Vec<_>, Vec<_>) = clients.partition(|listener| listener.protocol.has_tls());
    for listener in plain {
        let names = [&SERVER_SETTINGS[..], &CLIENT_SETTINGS, &[CLIENT_AUTH]].concat();
        per_listener::report_unused(context, &listener.name, &names, out);
    }
    if encrypted.is_empty() {
        let keys = [KEYSTORE, KEY_PEM, "ssl.keystore.filename", "certificate.password"];
        context.warn_unused(&keys, "TLS", out);
        return Ok(());
    }
    let sources = Sources {
        context,
        secrets: secrets(context)?,
        bitnami: bitnami(context)?,
    };
    let (mut servers, mut of_ssl, mut of_sasl_ssl) = (Vec::new(), Vec::new(), Vec::new());
    for listener in encrypted {
        let name = listener.name.as_str();
        servers.push((name, sources.values(name, &SERVER_SETTINGS, out)));
        match (listener.protocol, sources.client_values(listener, out)) {
            (Protocol::Ssl, values) => of_ssl.push((name, values.unwrap_or_default())),
            (_, values) => of_sasl_ssl.extend(values.map(|values| (name, values))),
        }
    }
    if of_sasl_ssl.is_empty() && of_ssl.iter().all(|(_, values)| values.is_empty()) {
        let given = |name| sources.secrets.get(name).or(context.properties.get(name));
        let unused = CLIENT_SETTINGS.into_iter().filter_map(given);
        out.without_effect.extend(unused.map(|property| property.name.clone()));
    }
    per_listener::set_shared(&servers, out);
    per_listener::set_each(&of_sasl_ssl, out);
    // A SASL_SSL listener that asks for certificates would inherit a shared truststore.
    if of_sasl_ssl.is_empty() {
        per_listener::set_shared(&of_ssl, out);
    } else {
        per_listener::set_each(&of_ssl, out);
    }
    Ok(())
}

/// Whether an SSL listener requires client certificates, after the translation.
pub(crate) fn requires_certificates(context: &Context<'_>, out: &Translation) -> bool {
    let listeners = context.listeners.using(|protocol| protocol == Protocol::Ssl);
    listeners.into_iter().any(|listener| {
        let own = out.get(&listener_key(listener, CLIENT_AUTH));
        own.or(out.get("ssl_client_auth")) == Some("required")
    })
}

impl Sources<'_> {
    /// Leaves out the values that Klamm's own settings replace.
    fn values(&self, listener: &str, names: &[&'static str], out: &mut Translation) -> Values {
        let mut values = Values::new();
        for &name in names {
            let mut replacing = [name].into_iter().chain(alternatives(name).iter().copied());
            match replacing.find_map(|name| native(self.context, listener, name)) {
                Some(own) => per_listener::warn_overridden(self.context, listener, name, &own.name, out),
                None => values.extend(self.value(listener, name).map(|value| (name, value.clone()))),
            }
        }
        // Bitnami's key file belongs to Bitnami's certificate.
        if self.context.properties.of_listener(listener, KEYSTORE).is_some() {
            values.remove(KEY_FILE);
        }
        values
    }

    /// The value in the first source that has one. A store in one form hides the other form in later sources.
    fn value(&self, listener: &str, name: &str) -> Option<&Property> {
        let properties = self.context.properties;
        let in_sources = |name: &str| {
            let own = properties.of_listener(listener, name);
            [
                own,
                self.secrets.get(name),
                properties.get(name),
                self.bitnami.get(name),
            ]
        };
        let (rank, value) = (0..)
            .zip(in_sources(name))
            .find_map(|(rank, value)| Some((rank, value?)))?;
        let mut hiding = alternatives(name)
            .iter()
            .flat_map(|other| in_sources(other).into_iter().take(rank));
        hiding.all(|other| other.is_none()).then_some(value)
    }

    /// The client authentication and its CAs. `None` if the listener asks for no certificates.
    fn client_values(&self, listener: &Listener, out: &mut Translation) -> Option<Values> {
        let (context, name) = (self.context, listener.name.as_str());
        let (own, given) = match listener.protocol {
            Protocol::Ssl => {
                let given = self.values(name, &[CLIENT_AUTH], out).remove(CLIENT_AUTH);
                (native(context, name, CLIENT_AUTH).map(|mode| mode.value), given)
            }
            _ => {
                let own = context.input.native.get(&listener_key(name, CLIENT_AUTH));
                (own.cloned(), self.mode_with_login(name, out))
            }
        };
        let given = given.filter(|_| own.is_none());
        let given = given.map(|mode| Property::new(&mode.name, mode.value.to_ascii_lowercase()));
        let mode = own.as_ref().or(given.as_ref().map(|mode| &mode.value));
        if mode.is_none_or(|mode| mode == "none") {
            per_listener::report_unused(context, name, &CLIENT_SETTINGS, out);
            return None;
        }
        let mut values = self.values(name, &CLIENT_SETTINGS, out);
        let is_set = |store| values.contains_key(store) || native(context, name, store).is_some();
        let has_truststore = is_set(TRUSTSTORE) || is_set(TRUSTSTORE_PEM);
        // Java would trust the public CAs, which sign a certificate for anybody.
        if let Some(mode) = given
            .as_ref()
            .filter(|mode| mode.value == "requested" && !has_truststore)
        {
            out.warnings.push(format!(
                "{} has no effect on the listener {name}, because no truststore is set",
                mode.name
            ));
            return None;
        }
        values.extend(given.map(|mode| (CLIENT_AUTH, mode)));
        Some(values)
    }

    /// Kafka applies only the prefixed form to a SASL_SSL listener (KIP-684).
    fn mode_with_login(&self, listener: &str, out: &mut Translation) -> Option<Property> {
        let own = self.context.properties.of_listener(listener, CLIENT_AUTH);
        let ignored = self.context.properties.get(CLIENT_AUTH).filter(|_| own.is_none());
        if let Some(mode) = ignored.filter(|mode| !mode.value.eq_ignore_ascii_case("none")) {
            out.warnings.push(format!(
                "{} does not apply to the SASL_SSL listener {listener}, as in Kafka; listener.name.{}.{CLIENT_AUTH} would",
                mode.name,
                listener.to_ascii_lowercase()
            ));
        }
        own.cloned()
    }
}

/// The settings that give the same store in the other form: as a file, or as PEM text.
fn alternatives(name: &str) -> &'static [&'static str] {
    match name {
        KEYSTORE => &[CHAIN_PEM],
        KEY_FILE => &[KEY_PEM, CHAIN_PEM],
        KEY_PEM | CHAIN_PEM => &[KEYSTORE],
        TRUSTSTORE => &[TRUSTSTORE_PEM],
        TRUSTSTORE_PEM => &[TRUSTSTORE],
        _ => &[],
    }
}

/// The variables of Apache's and Confluent's images, which name files in the secrets directory.
fn secrets(context: &Context<'_>) -> Result<Values, Error> {
    let mut generated = Values::new();
    for (variable, name) in [
        ("ssl.keystore.filename", "ssl.keystore.location"),
        ("ssl.truststore.filename", "ssl.truststore.location"),
        ("ssl.keystore.credentials", "ssl.keystore.password"),
        ("ssl.key.credentials", "ssl.key.password"),
        ("ssl.truststore.credentials", "ssl.truststore.password"),
    ] {
        let Some(file) = context
            .properties
            .get(variable)
            .filter(|_| !context.is_native(&name.replace('.', "_")))
        else {
            continue;
        };
        let mut property = file.clone();
        if !file.value.starts_with('/') {
            property.value = format!("{SECRETS}/{}", file.value);
        }
        if name.ends_with(".password") {
            // The error omits the path, because users mistake this variable for the password itself.
            let text = context.files.read(&property.value);
            let text = text.map_err(|reason| {
                file.invalid(format!("expected the name of a password file in {SECRETS}: {reason}"))
            })?;
            property.value = text.trim().to_owned();
        }
        generated.insert(name, property);
    }
    Ok(generated)
}

fn bitnami(context: &Context<'_>) -> Result<Values, Error> {
    let get = |key: &str| context.properties.get(key).cloned();
    let default = |value: &str| Property::new("the default of Bitnami's image", value);
    let find = |file: &str| {
        let mut paths = BITNAMI_CERTIFICATES
            .iter()
            .map(|directory| format!("{directory}/kafka.{file}"));
        paths.find(|path| context.files.exists(path)).map(|path| default(&path))
    };
    let is_pem = get("tls.type").is_some_and(|kind| kind.value.eq_ignore_ascii_case("PEM"));
    let keystore = find(if is_pem { "keystore.pem" } else { "keystore.jks" });
    let truststore = find(if is_pem { "truststore.pem" } else { "truststore.jks" });
    let password = match get("certificate.password.file") {
        Some(file) => Some(file.read(context.files)?),
        None => get("certificate.password"),
    };
    let client_auth = (context.is_bitnami() || keystore.is_some()).then(|| default("required"));
    let generated = [
        ("ssl.client.auth", get("tls.client.auth").or(client_auth)),
        ("ssl.keystore.location", keystore),
        ("ssl.key.location", find("keystore.key").filter(|_| is_pem)),
        ("ssl.truststore.location", get("tls.truststore.file").or(truststore)),
        ("ssl.keystore.password", password.clone()),
        ("ssl.key.password", password.clone()),
        ("ssl.truststore.password", password),
    ];
    Ok(generated
        .into_iter()
        .filter_map(|(name, property)| Some((name, property?)))
        .collect())
}
