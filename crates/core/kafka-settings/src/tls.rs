//! Translates the TLS settings, including the images' conventions for stores and password files.

use std::collections::BTreeMap;

use crate::listeners::Protocol;
use crate::per_listener::agreed;
use crate::properties::Property;
use crate::{Context, Error, Translation};

const SECRETS: &str = "/etc/kafka/secrets";
const BITNAMI_CERTIFICATES: [&str; 2] = ["/opt/bitnami/kafka/config/certs", "/bitnami/kafka/config/certs"];

/// The settings of every listener with TLS.
const SERVER_SETTINGS: [&str; 4] = [
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.key.password",
    "ssl.key.location",
];
/// The settings that matter only where clients present certificates.
const CLIENT_SETTINGS: [&str; 3] = [
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.principal.mapping.rules",
];

/// The settings that an image's start script would have written.
type Generated = BTreeMap<&'static str, Property>;

pub(crate) fn translate(context: &Context<'_>, out: &mut Translation) -> Result<(), Error> {
    let encrypted = context.listeners.using(Protocol::has_tls);
    if encrypted.is_empty() {
        let keys = ["ssl.keystore.location", "ssl.keystore.filename", "certificate.password"];
        context.warn_unused(&keys, "TLS", out);
        return Ok(());
    }
    check_supported(context)?;
    let (secrets, bitnami) = (secrets(context)?, bitnami(context)?);
    let value = |listeners: &[&str], name: &'static str| {
        agreed(
            context,
            listeners,
            name,
            secrets.get(name).or(context.properties.get(name)).or(bitnami.get(name)),
        )
    };
    let mut mutual = context.listeners.using(|protocol| protocol == Protocol::Ssl);
    if let Some(mode) = value(&mutual, "ssl.client.auth")? {
        out.set("ssl_client_auth", mode.value.to_ascii_lowercase(), &mode.name);
    }
    if out.get("ssl_client_auth").is_none_or(|mode| mode == "none") {
        mutual.clear();
    }
    for (listeners, names) in [(&encrypted, &SERVER_SETTINGS[..]), (&mutual, &CLIENT_SETTINGS[..])] {
        for &name in names {
            if let Some(property) = value(listeners, name)? {
                out.set(&name.replace('.', "_"), property.value, &property.name);
            }
        }
    }
    Ok(())
}

fn check_supported(context: &Context<'_>) -> Result<(), Error> {
    let properties = context.properties;
    for listener in context.listeners.using(Protocol::has_tls) {
        let versions = properties
            .of_listener(listener, "ssl.enabled.protocols")
            .or(properties.get("ssl.enabled.protocols"));
        if let Some(versions) = versions.filter(|versions| !versions.items().any(|version| version == "TLSv1.2")) {
            return Err(versions.unsupported("Klamm always accepts TLS 1.2 and 1.3; add TLSv1.2 to allow that"));
        }
    }
    // Kafka applies only the prefixed form to SASL_SSL listeners (KIP-684).
    for listener in context.listeners.using(|protocol| protocol == Protocol::SaslSsl) {
        let mode = properties.of_listener(listener, "ssl.client.auth");
        if let Some(mode) = mode.filter(|mode| mode.value.eq_ignore_ascii_case("required")) {
            return Err(
                mode.unsupported("a listener requires either a login (SASL_SSL) or a certificate (SSL), not both")
            );
        }
    }
    Ok(())
}

/// The variables of Apache's and Confluent's images, which name files in the secrets directory.
fn secrets(context: &Context<'_>) -> Result<Generated, Error> {
    let mut generated = Generated::new();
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

fn bitnami(context: &Context<'_>) -> Result<Generated, Error> {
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
