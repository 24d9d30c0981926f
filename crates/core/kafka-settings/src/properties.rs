//! Merges the file, the variables and the overrides into one set of properties, and checks their names against the table.

use std::collections::BTreeMap;

use klamm_text::properties::unescaped;

use crate::table::{Class, class_of, dotted, is_image_variable};
use crate::{Error, Files, Input, Translation};

const PROPERTIES_MAX: usize = 4096;
const VALUE_BYTES_MAX: usize = 1 << 20;
pub(crate) const LISTENER_PREFIX: &str = "listener.name.";
/// An empty value of this setting allows every topic name, so it differs from the default.
const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

/// The prefixes with which a listener's setting applies to one SASL mechanism.
pub(crate) const MECHANISM_PREFIXES: [&str; 5] =
    ["plain.", "scram.sha.256.", "scram.sha.512.", "oauthbearer.", "gssapi."];

/// A value, with its name as the user spelled it.
#[derive(Clone)]
pub(crate) struct Property {
    pub name: String,
    pub value: String,
}

/// Kafka's settings by dotted name.
#[derive(Default)]
pub(crate) struct Properties {
    global: BTreeMap<String, Property>,
    /// Keyed by the listener's name and the rest of the setting's name.
    per_listener: BTreeMap<(String, String), Property>,
    /// Errors in prefixed settings, which count only if their listener serves clients.
    deferred: BTreeMap<String, Error>,
}

/// The names of the variables that would configure a broker. `CLUSTER_ID` is too generic a name to count.
pub fn broker_variables(variables: &BTreeMap<String, String>) -> Vec<&str> {
    let is_setting = |key: String| key == "zookeeper.connect" || (key != "opts" && has_class_with_effect(&key));
    let found = variables
        .iter()
        .filter(|(name, value)| name.starts_with("KAFKA_") && key_of_variable(name, value).is_some_and(is_setting));
    found.map(|(name, _)| name.as_str()).collect()
}

/// Whether a setting, with or without a listener's prefix, may change what the node does.
pub(crate) fn has_effect(key: &str) -> bool {
    key.starts_with(LISTENER_PREFIX) || has_class_with_effect(key)
}

fn has_class_with_effect(key: &str) -> bool {
    !matches!(class_of(key), None | Some(Class::NoEffect(_) | Class::Warned(..)))
}

impl Property {
    pub fn new(name: &str, value: impl Into<String>) -> Self {
        Self {
            name: name.to_owned(),
            value: value.into(),
        }
    }

    /// The items of a comma-separated list.
    pub fn items(&self) -> impl Iterator<Item = &str> {
        self.value.split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    pub fn integer(&self) -> Result<i64, Error> {
        self.value.parse().map_err(|_| self.invalid("expected an integer"))
    }

    /// Treats the value as a path, and returns the file's content under the same name.
    pub fn read(&self, files: &dyn Files) -> Result<Property, Error> {
        let text = files.read(&self.value).map_err(|reason| Error::Unreadable {
            name: self.name.clone(),
            path: self.value.clone(),
            reason,
        })?;
        Ok(Property::new(&self.name, text.trim()))
    }

    pub fn invalid(&self, reason: impl Into<String>) -> Error {
        Error::Invalid {
            name: self.name.clone(),
            reason: reason.into(),
        }
    }

    pub fn unsupported(&self, advice: &'static str) -> Error {
        Error::Unsupported {
            name: self.name.clone(),
            advice,
        }
    }
}

impl Properties {
    pub fn collect(input: &Input, out: &mut Translation) -> Result<Self, Error> {
        let mut properties = Self::default();
        for (name, value) in &input.file {
            properties.insert(key_of_property(name, value)?, Property::new(name, value.trim()))?;
        }
        let mut variables: Vec<_> = input.variables.iter().collect();
        variables.sort_by_key(|(name, _)| name.starts_with("KAFKA_CFG_"));
        for (name, value) in variables {
            if let Some(key) = key_of_variable(name, value) {
                let property = of_variable(&key, Property::new(name, value), out);
                properties.insert(key, property)?;
            }
        }
        for (name, value) in &input.overrides {
            properties.insert(key_of_property(name, value)?, Property::new(name, value.trim()))?;
        }
        Ok(properties)
    }

    pub fn insert(&mut self, key: String, property: Property) -> Result<(), Error> {
        if self.global.len() >= PROPERTIES_MAX || property.value.len() > VALUE_BYTES_MAX {
            let reason = format!("the limits are {PROPERTIES_MAX} settings and {VALUE_BYTES_MAX} bytes per value");
            return Err(property.invalid(reason));
        }
        // An empty value unsets a setting, but an empty cleanup policy means that records are kept forever.
        if property.value.is_empty() && key != "log.cleanup.policy" && key != DEAD_LETTER_PREFIX {
            self.global.remove(&key);
        } else {
            self.global.insert(key, property);
        }
        Ok(())
    }

    pub fn get(&self, key: &str) -> Option<&Property> {
        self.global.get(key)
    }

    /// The settings whose values may refer to a config provider.
    pub fn with_references(&self) -> Vec<(String, Property)> {
        let found = self.global.iter().filter(|(_, property)| property.value.contains("${"));
        found.map(|(key, property)| (key.clone(), property.clone())).collect()
    }

    pub fn defer(&mut self, key: String, error: Error) {
        self.deferred.insert(key, error);
    }

    /// The value that is set with the prefix of this listener.
    pub fn of_listener(&self, listener: &str, key: &str) -> Option<&Property> {
        self.per_listener.get(&(listener.to_owned(), key.to_owned()))
    }

    /// Refuses unsupported settings, reports ignored ones, and assigns prefixed ones to the client `listeners`.
    pub fn classify(&mut self, listeners: &[&str], out: &mut Translation) -> Result<(), Error> {
        for (key, property) in &self.global {
            let Some(rest) = key.strip_prefix(LISTENER_PREFIX) else {
                check(key, property, out)?;
                continue;
            };
            let Some((listener, rest)) = split_listener(rest, listeners) else {
                out.without_effect.push(property.name.clone());
                continue;
            };
            if let Some(error) = self.deferred.remove(key) {
                return Err(error);
            }
            let setting = without_mechanism(rest);
            // Kafka ignores the prefix on other settings, too.
            let is_for_listeners = ["max.connections", "max.connection.creation.rate"].contains(&setting)
                || setting.starts_with("ssl.")
                || setting.starts_with("sasl.")
                || ["connections.max.reauth.ms", "principal.builder.class"].contains(&setting);
            if !is_for_listeners {
                out.without_effect.push(property.name.clone());
                continue;
            }
            check(setting, property, out)?;
            self.per_listener
                .insert((listener.to_owned(), rest.to_owned()), property.clone());
        }
        Ok(())
    }
}

/// The broker setting that a property or a `KAFKA_*` variable names; `None` if Kafka has no such setting.
pub fn kafka_name(name: &str) -> Option<String> {
    let key = key_of_variable(name, "set").unwrap_or_else(|| name.to_owned());
    (key.starts_with(LISTENER_PREFIX) || class_of(&key).is_some()).then_some(key)
}

/// The last segment of a Java class name.
pub(crate) fn unqualified(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}

fn check(key: &str, property: &Property, out: &mut Translation) -> Result<(), Error> {
    let Property { name, value } = property;
    let is_in = |list: &[&str]| list.iter().any(|item| item.eq_ignore_ascii_case(unqualified(value)));
    match class_of(key) {
        Some(Class::Refused(advice, accepted)) if !is_in(accepted) => return Err(property.unsupported(advice)),
        Some(Class::Warned(reason, harmless)) if !is_in(harmless) => {
            out.warnings.push(format!("{name} has no effect, because {reason}"));
        }
        Some(Class::NoEffect(_) | Class::Warned(..) | Class::Refused(..)) => out.without_effect.push(name.clone()),
        Some(_) if is_quoted(value) && !is_image_variable(key) => {
            out.warnings
                .push(format!("{name} is in quotes, which are part of the value, as in Kafka"));
        }
        Some(_) => {}
        None => out.unknown.push(name.clone()),
    }
    Ok(())
}

fn is_quoted(value: &str) -> bool {
    ['"', '\'']
        .into_iter()
        .any(|quote| value.starts_with(quote) && value.ends_with(quote))
}

/// The images copy a variable into a properties file as it is, so Java removes one level of backslashes.
fn of_variable(key: &str, property: Property, out: &mut Translation) -> Property {
    let Property { name, value } = property;
    if !value.contains('\\') || is_image_variable(key) {
        return Property::new(&name, value.trim());
    }
    let is_lost = |rest: &str| rest.starts_with(|c: char| c.is_alphanumeric() && !"tnrfu".contains(c));
    if has_effect(key) && value.replace(r"\\", "").split('\\').skip(1).any(is_lost) {
        out.warnings.push(format!(
            "{name} has a single backslash, which is removed, as in Kafka's images; double it to keep it"
        ));
    }
    Property::new(&name, unescaped(&value).trim())
}

/// Splits `LISTENER.SETTING`. One listener's name may be a prefix of another's, so the rest must be a known setting.
fn split_listener<'a>(key: &'a str, listeners: &[&'a str]) -> Option<(&'a str, &'a str)> {
    let splits = listeners
        .iter()
        .filter_map(|&name| Some((name, key.strip_prefix(&dotted(name))?.strip_prefix('.')?)));
    splits
        .filter(|(_, rest)| class_of(without_mechanism(rest)).is_some())
        .max_by_key(|(name, _)| name.len())
}

fn without_mechanism(key: &str) -> &str {
    MECHANISM_PREFIXES
        .iter()
        .find_map(|prefix| key.strip_prefix(prefix))
        .unwrap_or(key)
}

/// Kafka ignores a variable in a properties file. A whole file of them would leave the node unprotected.
fn key_of_property(name: &str, value: &str) -> Result<String, Error> {
    let variable = match name {
        "export" | "-" => value.split('=').next().unwrap_or_default().trim_matches(['"', '\'']),
        _ => name,
    };
    let is_setting = |key: String| key != "opts" && has_effect(&key);
    if variable.starts_with("KLAMM_")
        || (variable.starts_with("KAFKA_") && key_of_variable(variable, "set").is_some_and(is_setting))
    {
        let reason = "this is not a property; a file of variables needs a name that ends in .env";
        return Err(Property::new(name, "").invalid(reason));
    }
    Ok(match name {
        _ if name.starts_with(LISTENER_PREFIX) => dotted(name),
        _ => name.to_owned(),
    })
}

fn key_of_variable(name: &str, value: &str) -> Option<String> {
    // Compose passes an undefined `${NAME}` as an empty variable.
    if (value.trim().is_empty() && !dotted(name).ends_with(DEAD_LETTER_PREFIX)) || is_service_link(name, value) {
        return None;
    }
    let rest = match name {
        "CLUSTER_ID" | "BROKER_ID_COMMAND" | "HOSTNAME_COMMAND" | "PORT_COMMAND" | "RACK_COMMAND" => name,
        _ => name.strip_prefix("KAFKA_CFG_").or(name.strip_prefix("KAFKA_"))?,
    };
    // Bitnami spells a listener's client authentication as KAFKA_TLS_<LISTENER>_CLIENT_AUTH.
    Some(
        match rest
            .strip_prefix("TLS_")
            .and_then(|rest| rest.strip_suffix("_CLIENT_AUTH"))
        {
            Some(listener) => format!("{LISTENER_PREFIX}{}.ssl.client.auth", dotted(listener)),
            None => dotted(rest),
        },
    )
}

/// Whether Kubernetes or Docker generated the variable for a service whose name starts with `kafka`.
fn is_service_link(name: &str, value: &str) -> bool {
    let has_port_number = name
        .split("_PORT_")
        .skip(1)
        .any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    has_port_number
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.ends_with("_PORT") && value.contains("://"))
}
