//! Translates the SASL settings, and collects the initial users from JAAS and from Bitnami's variables.

use std::collections::BTreeMap;

use klamm_text::jaas::{self, Module};

use crate::listeners::Protocol;
use crate::per_listener::{agreed, prefixed};
use crate::properties::Property;
use crate::{Context, Error, Translation};

const SETTINGS: [&str; 7] = [
    "connections.max.reauth.ms",
    "sasl.oauthbearer.jwks.endpoint.url",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.clock.skew.seconds",
];

/// Passwords by user name.
type Users = BTreeMap<String, String>;

pub(crate) fn translate(context: &Context<'_>, out: &mut Translation) -> Result<(), Error> {
    let listeners = context.listeners.using(Protocol::has_login);
    if listeners.is_empty() {
        let keys = ["sasl.enabled.mechanisms", "sasl.jaas.config", "client.users"];
        context.warn_unused(&keys, "SASL", out);
        return Ok(());
    }
    mechanisms(context, &listeners, out)?;
    for name in SETTINGS {
        if let Some(property) = agreed(context, &listeners, name, context.properties.get(name))? {
            out.set(&name.replace('.', "_"), property.value, &property.name);
        }
    }
    if context.is_native("initial_users") {
        return Ok(());
    }
    let mut users = bitnami_users(context)?;
    users.extend(jaas_users(context, &listeners)?);
    if !users.is_empty() {
        let pairs: Vec<_> = users
            .iter()
            .map(|(name, password)| format!("{}={}", escape(name), escape(password)))
            .collect();
        out.set("initial_users", pairs.join(";"), "JAAS or KAFKA_CLIENT_USERS");
        let warning = "each user is created only once. Editing the settings later neither changes a \
                       password nor removes a user; use `klamm user` for that";
        out.warnings.push(warning.to_owned());
    } else if out.get("sasl_enabled_mechanisms") != Some("OAUTHBEARER") {
        out.warnings
            .push("a listener requires a login, but the settings define no user; see initial_users".to_owned());
    }
    Ok(())
}

fn mechanisms(context: &Context<'_>, listeners: &[&str], out: &mut Translation) -> Result<(), Error> {
    let name = "sasl.enabled.mechanisms";
    let default = match (context.is_bitnami(), context.is_native("listeners")) {
        (true, _) => Some(Property::new(
            "the default of Bitnami's image",
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        )),
        (false, true) => None,
        (false, false) => Some(Property::new("the default of sasl.enabled.mechanisms", "GSSAPI")),
    };
    if let Some(mechanisms) = agreed(
        context,
        listeners,
        name,
        context.properties.get(name).or(default.as_ref()),
    )? {
        let value = mechanisms.value.to_ascii_uppercase();
        if value.contains("GSSAPI") {
            return Err(mechanisms.unsupported(
                "Klamm has no Kerberos (GSSAPI); choose from PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER",
            ));
        }
        out.set("sasl_enabled_mechanisms", value, &mechanisms.name);
    }
    Ok(())
}

fn bitnami_users(context: &Context<'_>) -> Result<Users, Error> {
    let passwords = match context.properties.get("client.passwords.file") {
        Some(file) => Some(file.read(context.files)?),
        None => context.properties.get("client.passwords").cloned(),
    };
    // The image's default user name applies, but never its well-known default password.
    let default = passwords.as_ref().map(|_| Property::new("KAFKA_CLIENT_USERS", "user"));
    let Some(users) = context.properties.get("client.users").or(default.as_ref()) else {
        return Ok(Users::new());
    };
    let split = |list: &Property| -> Vec<String> {
        list.value
            .split([',', ';', ' '])
            .filter(|item| !item.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let (names, passwords) = (split(users), passwords.as_ref().map(split).unwrap_or_default());
    if names.len() != passwords.len() {
        return Err(users.invalid("KAFKA_CLIENT_PASSWORDS must list one password for each user"));
    }
    Ok(names.into_iter().zip(passwords).collect())
}

/// Klamm's users can log in on every listener, so all listeners must define the same users.
fn jaas_users(context: &Context<'_>, listeners: &[&str]) -> Result<Users, Error> {
    let Some((&first, others)) = listeners.split_first() else {
        return Ok(Users::new());
    };
    let users = users_of_listener(context, first)?;
    for &second in others {
        if users_of_listener(context, second)? != users {
            return Err(Error::ListenersDiffer {
                name: "their JAAS users",
                key: "initial_users".to_owned(),
                first: first.to_owned(),
                second: second.to_owned(),
            });
        }
    }
    Ok(users)
}

/// As in Kafka, a listener's setting takes precedence over its section of the JAAS file, and that over `KafkaServer`.
fn users_of_listener(context: &Context<'_>, listener: &str) -> Result<Users, Error> {
    let mut users = Users::new();
    let mut settings = prefixed(context, listener, "sasl.jaas.config");
    let overrides_file = context
        .properties
        .of_listener(listener, "plain.sasl.jaas.config")
        .is_some();
    if let Some(file) = jaas_file(context).filter(|_| !overrides_file) {
        let sections = jaas::sections(&file.read(context.files)?.value);
        let sections =
            sections.ok_or_else(|| file.invalid(format!("{} is not a well-formed JAAS file", file.value)))?;
        let own = sections.get(&format!("{}.KafkaServer", listener.to_ascii_lowercase()));
        if let Some(modules) = own.or(sections.get("KafkaServer")) {
            users = users_of_modules(modules, &file)?;
        }
    } else if settings.is_empty() {
        settings.extend(context.properties.get("sasl.jaas.config"));
    }
    for setting in settings {
        // The images write variables into a properties file, where a backslash continues the line.
        let modules = jaas::modules(&setting.value.replace("\\\n", ""))
            .or_else(|| jaas::modules(&setting.value.replace(" \\ ", " ")));
        let modules = modules.ok_or_else(|| setting.invalid("expected CLASS required NAME=\"VALUE\" …;"))?;
        users.extend(users_of_modules(&modules, setting)?);
    }
    Ok(users)
}

fn jaas_file(context: &Context<'_>) -> Option<Property> {
    let named = context.properties.get("opts").and_then(|options| {
        let mut words = options
            .value
            .split_whitespace()
            .rev()
            .map(|word| word.trim_matches(['"', '\'']));
        let path = words.find_map(|word| word.strip_prefix("-Djava.security.auth.login.config="))?;
        Some(Property::new(
            &options.name,
            path.trim_start_matches(['=', '"', '\'']).trim_start_matches("file:"),
        ))
    });
    let mut mounted = [
        "/opt/bitnami/kafka/config/kafka_jaas.conf",
        "/bitnami/kafka/config/kafka_jaas.conf",
    ]
    .into_iter();
    named.or_else(|| {
        mounted
            .find(|path| context.files.exists(path))
            .map(|path| Property::new("the JAAS file", path))
    })
}

fn users_of_modules(modules: &[Module], origin: &Property) -> Result<Users, Error> {
    let mut users = Users::new();
    for module in modules {
        match module.class.strip_prefix("org.apache.kafka.common.security.") {
            Some("plain.PlainLoginModule") => {
                let options = module.options.iter();
                users.extend(
                    options.filter_map(|(name, password)| {
                        Some((name.strip_prefix("user_")?.to_owned(), password.clone()))
                    }),
                );
            }
            // These modules hold the broker's own credentials, and define no users.
            Some("scram.ScramLoginModule" | "oauthbearer.OAuthBearerLoginModule") => {}
            _ => {
                return Err(
                    origin.unsupported("use Kafka's PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule")
                );
            }
        }
    }
    Ok(users)
}

/// Escapes the separators of `initial_users`.
fn escape(text: &str) -> String {
    let needs_escape = |c: char| matches!(c, '\\' | ';' | '=');
    text.chars()
        .flat_map(|c| needs_escape(c).then_some('\\').into_iter().chain([c]))
        .collect()
}
