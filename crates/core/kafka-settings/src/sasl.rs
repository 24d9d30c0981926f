//! Translates each listener's SASL settings, and collects the users from JAAS and from Bitnami's variables.
//!
//! A mechanism that Klamm cannot run as configured is turned off on its listener, so nobody logs in who could not before.

use crate::jaas::{Jaas, Users};
use crate::listeners::Protocol;
use crate::per_listener::{self, Values, listener_key, native};
use crate::properties::{Property, unqualified};
use crate::table::dotted;
use crate::{Context, Error, Translation};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const REAUTH: &str = "connections.max.reauth.ms";
const JAAS: &str = "sasl.jaas.config";
const HANDLER: &str = "sasl.server.callback.handler.class";
const VALIDATOR: &str = "sasl.oauthbearer.jwt.validator.class";
const KEYS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";

const TOKEN_SETTINGS: [&str; 6] = [
    KEYS_URL,
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    AUDIENCE,
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.clock.skew.seconds",
];

const SUPPORTED: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
/// Kafka's own handlers and validators, whose checks Klamm makes too.
const STANDARD_CLASSES: [&str; 5] = [
    "PlainServerCallbackHandler",
    "ScramServerCallbackHandler",
    "OAuthBearerValidatorCallbackHandler",
    "DefaultJwtValidator",
    "BrokerJwtValidator",
];

/// How clients log in on one listener.
struct Login<'a> {
    listener: &'a str,
    /// The setting that lists the mechanisms.
    origin: Property,
    /// The listed mechanisms that Klamm can run.
    mechanisms: Vec<String>,
    /// The other listed mechanisms, each with the reason.
    turned_off: Vec<(String, Error)>,
    jaas: Jaas,
}

pub(crate) fn translate(context: &Context<'_>, out: &mut Translation) -> Result<(), Error> {
    for listener in context.listeners.using(|protocol| !protocol.has_login()) {
        let names = [&[MECHANISMS, REAUTH, JAAS, HANDLER, VALIDATOR][..], &TOKEN_SETTINGS].concat();
        per_listener::report_unused(context, listener, &names, out);
    }
    // Kafka reads this setting only with a listener's and a mechanism's prefix.
    out.without_effect
        .extend(context.properties.get(HANDLER).map(|handler| handler.name.clone()));
    let listeners = context.listeners.using(Protocol::has_login);
    if listeners.is_empty() {
        context.warn_unused(&[MECHANISMS, JAAS, "client.users"], "SASL", out);
        return Ok(());
    }
    let logins = listeners.into_iter().map(|listener| Login::read(context, listener));
    let logins = logins.collect::<Result<Vec<_>, _>>()?;
    let closed = logins.iter().filter(|login| login.mechanisms.is_empty());
    if closed.count() == context.listeners.clients.len()
        && let Some((_, reason)) = logins.iter().find_map(|login| login.turned_off.first())
    {
        return Err(reason.clone());
    }
    set_mechanisms(context, &logins, out);
    let (mut sessions, mut tokens) = (Vec::new(), Vec::new());
    for login in &logins {
        sessions.push((login.listener, login.session(context, out)?));
        if login.has("OAUTHBEARER") {
            tokens.push((login.listener, login.tokens(context, out)));
        } else {
            per_listener::report_unused(context, login.listener, &TOKEN_SETTINGS, out);
        }
    }
    per_listener::set_shared(&sessions, out);
    per_listener::set_shared(&tokens, out);
    set_users(context, &logins, out)
}

impl<'a> Login<'a> {
    fn read(context: &Context<'_>, listener: &'a str) -> Result<Login<'a>, Error> {
        let default = match (context.is_bitnami(), context.is_native("listeners")) {
            (true, _) => Property::new("the default of Bitnami's image", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
            (false, true) => Property::new("the default", "SCRAM-SHA-256,SCRAM-SHA-512"),
            (false, false) => Property::new("the default of sasl.enabled.mechanisms", "GSSAPI"),
        };
        let given = setting(context, listener, "", MECHANISMS).cloned();
        let mut login = Login {
            listener,
            origin: native(context, listener, MECHANISMS).or(given).unwrap_or(default),
            mechanisms: Vec::new(),
            turned_off: Vec::new(),
            jaas: if context.is_native("initial_users") {
                Jaas::default()
            } else {
                Jaas::read(context, listener)?
            },
        };
        let listed: Vec<_> = login.origin.items().map(str::to_ascii_uppercase).collect();
        for mechanism in listed {
            match login.obstacle(context, &mechanism) {
                Some(reason) => login.turned_off.push((mechanism, reason)),
                None => login.mechanisms.push(mechanism),
            }
        }
        Ok(login)
    }

    fn has(&self, mechanism: &str) -> bool {
        self.mechanisms.iter().any(|other| other == mechanism)
    }

    /// Why Klamm cannot run the mechanism as it is configured.
    fn obstacle(&self, context: &Context<'_>, mechanism: &str) -> Option<Error> {
        let (listener, prefix) = (self.listener, prefix(mechanism));
        if !SUPPORTED.contains(&mechanism) {
            return Some(self.origin.unsupported(
                "Klamm has PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER, but no Kerberos (GSSAPI) or plug-ins",
            ));
        }
        let has_tokens = mechanism == "OAUTHBEARER";
        let handler = own_setting(context, listener, &prefix, HANDLER);
        let validator = setting(context, listener, &prefix, VALIDATOR).filter(|_| has_tokens);
        let mut classes = handler.into_iter().chain(validator);
        if let Some(class) = classes.find(|class| !STANDARD_CLASSES.contains(&unqualified(&class.value))) {
            let advice = "Klamm cannot load Java classes; use stored users or OAUTHBEARER with a JWKS endpoint";
            return Some(class.unsupported(advice));
        }
        if let Some(origin) = self.jaas.custom_module(&prefix) {
            return Some(
                origin.unsupported("use Kafka's PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule"),
            );
        }
        let is_set =
            |name| native(context, listener, name).is_some() || setting(context, listener, &prefix, name).is_some();
        // The node itself checks Klamm's own list.
        let is_native = native(context, listener, MECHANISMS).is_some();
        (has_tokens && !is_native && !(is_set(KEYS_URL) && is_set(AUDIENCE))).then(|| {
            self.origin.unsupported(
                "OAUTHBEARER needs sasl.oauthbearer.jwks.endpoint.url and sasl.oauthbearer.expected.audience, because \
                 Klamm accepts only signed tokens that are meant for it",
            )
        })
    }

    /// A listener has one session length, so the shortest one among its mechanisms applies.
    fn session(&self, context: &Context<'_>, out: &mut Translation) -> Result<Values, Error> {
        if let Some(own) = native(context, self.listener, REAUTH) {
            per_listener::warn_overridden(context, self.listener, REAUTH, &own.name, out);
            return Ok(Values::new());
        }
        let mut limits = Vec::new();
        for mechanism in &self.mechanisms {
            if let Some(limit) = setting(context, self.listener, &prefix(mechanism), REAUTH) {
                limits.push((limit.integer()?, limit));
            }
        }
        limits.retain(|(ms, _)| *ms != 0);
        let Some(&(shortest, limit)) = limits.iter().min_by_key(|(ms, _)| *ms) else {
            return Ok(Values::new());
        };
        if limits.iter().filter(|(ms, _)| *ms == shortest).count() < self.mechanisms.len() {
            let (name, listener) = (&limit.name, self.listener);
            out.warnings
                .push(format!("{name} applies to all mechanisms of the listener {listener}"));
        }
        Ok(Values::from([(REAUTH, limit.clone())]))
    }

    fn tokens(&self, context: &Context<'_>, out: &mut Translation) -> Values {
        let (listener, prefix, mut values) = (self.listener, "oauthbearer.", Values::new());
        for name in TOKEN_SETTINGS {
            match native(context, listener, name) {
                Some(own) => per_listener::warn_overridden(context, listener, name, &own.name, out),
                None => values.extend(setting(context, listener, prefix, name).map(|value| (name, value.clone()))),
            }
        }
        // Java also takes `file:/path`.
        if let Some(url) = values.get_mut(KEYS_URL)
            && let Some(path) = url.value.strip_prefix("file:/").filter(|path| !path.starts_with('/'))
        {
            url.value = format!("file:///{path}");
        }
        let mut implied = Values::new();
        if let Some(url) = values.get(KEYS_URL).filter(|url| url.value.starts_with("http://")) {
            out.warnings.push(format!(
                "{} has no TLS, so anyone who can alter its response can log in as any user",
                url.name
            ));
            implied.insert(
                "sasl.oauthbearer.jwks.allow.insecure.http",
                Property::new(&url.name, "true"),
            );
        }
        let truststore = self.jaas.option(prefix, "ssl.truststore.location");
        implied.extend(truststore.map(|file| ("sasl.oauthbearer.ssl.truststore.location", file)));
        implied.retain(|name, _| native(context, listener, name).is_none());
        values.extend(implied);
        values
    }

    /// The users of the listener's JAAS configuration.
    fn users(&self) -> Users {
        if self.turned_off.iter().any(|(mechanism, _)| mechanism == "PLAIN") {
            Users::new()
        } else {
            self.jaas.users()
        }
    }
}

/// The prefix of a mechanism's settings, such as `scram.sha.256.`.
fn prefix(mechanism: &str) -> String {
    format!("{}.", dotted(mechanism))
}

/// The value for a mechanism on a listener, or else for the listener.
fn own_setting<'a>(context: &Context<'a>, listener: &str, prefix: &str, name: &str) -> Option<&'a Property> {
    let of_mechanism = context.properties.of_listener(listener, &format!("{prefix}{name}"));
    of_mechanism.or(context.properties.of_listener(listener, name))
}

/// Like [`own_setting`], but falls back to the broker's value.
fn setting<'a>(context: &Context<'a>, listener: &str, prefix: &str, name: &str) -> Option<&'a Property> {
    own_setting(context, listener, prefix, name).or(context.properties.get(name))
}

fn set_mechanisms(context: &Context<'_>, logins: &[Login<'_>], out: &mut Translation) {
    let node_key = per_listener::node_key(MECHANISMS);
    let are_shared = !context.is_native(&node_key)
        && logins.iter().all(|login| {
            let is_native = native(context, login.listener, MECHANISMS).is_some();
            !is_native && !login.mechanisms.is_empty() && login.mechanisms == logins[0].mechanisms
        });
    for login in logins {
        let listener = login.listener;
        for (mechanism, reason) in &login.turned_off {
            out.warnings
                .push(format!("{reason}. The listener {listener} runs without {mechanism}"));
        }
        let key = match native(context, listener, MECHANISMS) {
            Some(own) => {
                per_listener::warn_overridden(context, listener, MECHANISMS, &own.name, out);
                if login.turned_off.is_empty() {
                    continue;
                }
                out.take_native(&listener_key(listener, MECHANISMS));
                listener_key(listener, MECHANISMS)
            }
            None if are_shared => node_key.clone(),
            None => listener_key(listener, MECHANISMS),
        };
        out.set(&key, login.mechanisms.join(","), &login.origin.name);
    }
}

/// Stored users can log in on every listener. So JAAS users are stored only if all listeners have the same ones;
/// otherwise each listener keeps its own, for PLAIN alone, as in Kafka.
fn set_users(context: &Context<'_>, logins: &[Login<'_>], out: &mut Translation) -> Result<(), Error> {
    if context.is_native("initial_users") {
        for login in logins {
            per_listener::warn_overridden(context, login.listener, JAAS, "initial_users", out);
        }
        return Ok(());
    }
    let mut stored = bitnami_users(context)?;
    let open: Vec<_> = logins.iter().filter(|login| !login.mechanisms.is_empty()).collect();
    let is_same = |one: &Login<'_>, other: &Login<'_>| {
        one.users() == other.users() && (one.has("PLAIN") == other.has("PLAIN") || one.users().is_empty())
    };
    let are_shared = open.iter().all(|login| is_same(login, open[0]));
    if are_shared {
        stored.extend(open.first().map(|login| login.users()).unwrap_or_default());
    } else {
        set_own_users(context, &open, &stored, out);
    }
    let needs_stored = |login: &&Login<'_>| {
        let own_users = native(context, login.listener, "sasl.plain.users");
        let uses_stored = |name: &String| name.starts_with("SCRAM") || (name == "PLAIN" && own_users.is_none());
        login.mechanisms.iter().any(uses_stored)
    };
    if !stored.is_empty() {
        out.set("initial_users", list(&stored), "JAAS or KAFKA_CLIENT_USERS");
        let warning = "each user is created only once. Editing the settings later neither changes a \
                       password nor removes a user; use `klamm user` for that";
        out.warnings.push(warning.to_owned());
    } else if are_shared && open.iter().any(needs_stored) {
        out.warnings
            .push("a listener requires a login, but the settings define no user; see initial_users".to_owned());
    }
    Ok(())
}

/// `of_image` has the users that Bitnami's image gives to a listener without JAAS users.
fn set_own_users(context: &Context<'_>, logins: &[&Login<'_>], of_image: &Users, out: &mut Translation) {
    let mut listeners = Vec::new();
    for login in logins.iter().filter(|login| login.has("PLAIN")) {
        let (listener, users) = (login.listener, login.users());
        if let Some(own) = native(context, listener, "sasl.plain.users") {
            per_listener::warn_overridden(context, listener, JAAS, &own.name, out);
            continue;
        }
        let users = if users.is_empty() { of_image } else { &users };
        // An empty value would unset the list, and so admit the stored users.
        let value = if users.is_empty() { ";".to_owned() } else { list(users) };
        out.set(
            &listener_key(listener, "sasl.plain.users"),
            value,
            "the listener's JAAS users",
        );
        listeners.push(listener);
    }
    if listeners.is_empty() || context.is_native("http_login_listeners") {
        return;
    }
    let listeners = listeners.join(",");
    // An internal listener's passwords may be weak because few can reach it, so they must not open an exposed port.
    if context.is_native("http_bind") {
        out.warnings.push(format!(
            "the JAAS users of {listeners} cannot log in on the HTTP port unless http_login_listeners names their listener"
        ));
    } else {
        out.set("http_login_listeners", listeners, "the HTTP port is local");
    }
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

/// Writes users as `NAME=PASSWORD;…`.
fn list(users: &Users) -> String {
    let pairs = users
        .iter()
        .map(|(name, password)| format!("{}={}", escape(name), escape(password)));
    pairs.collect::<Vec<_>>().join(";")
}

/// Escapes the separators of a list of users.
fn escape(text: &str) -> String {
    let needs_escape = |c: char| matches!(c, '\\' | ';' | '=');
    text.chars()
        .flat_map(|c| needs_escape(c).then_some('\\').into_iter().chain([c]))
        .collect()
}
