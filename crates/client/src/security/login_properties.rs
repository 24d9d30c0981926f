//! Reads the login from a client's properties and from its JAAS module.

use std::path::PathBuf;

use klamm_security::Secret;
use klamm_security::sasl::Mechanism;
use klamm_security::sasl::aws::{self, Credentials, Iam, Role};
use klamm_security::sasl::oauthbearer::is_extension;
use klamm_security::sasl::provider::{Location, url_encoded};

use super::settings::Settings;
use super::{PropertiesError, TokenEndpoint, TokenSource};
use crate::net::{Login, Method};

const HANDLERS: [&str; 2] = [
    "sasl.login.callback.handler.class",
    "sasl.client.callback.handler.class",
];
const IAM_HANDLER: &str = "software.amazon.msk.auth.iam.IAMClientCallbackHandler";
const IAM_TOKEN_HANDLER: &str = "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";

/// `options` are those of the login module, if there is one.
pub(super) fn login(
    settings: &Settings,
    mechanism: &str,
    options: Option<&Settings>,
) -> Result<Login, PropertiesError> {
    let has_handler = |test: &dyn Fn(&str) -> bool| HANDLERS.map(|name| settings.has(name, test)).contains(&true);
    let no_options = Settings::default();
    let any_options = options.unwrap_or(&no_options);
    if mechanism == aws::MECHANISM {
        has_handler(&|class| class == IAM_HANDLER);
        return Ok(Login::of(Method::Iam(iam(any_options)?)));
    }
    let mechanism: Mechanism = mechanism.parse()?;
    if mechanism != Mechanism::OAuthBearer {
        let (user, password) = user_and_password(settings, options)?;
        return Ok(Login::of_user(mechanism, user.to_owned(), Secret::new(password)));
    }
    let method = if has_handler(&|class| class == IAM_TOKEN_HANDLER) {
        Method::IamToken(iam(any_options)?)
    } else {
        has_handler(&|class| {
            class.starts_with("org.apache.kafka.") && class.ends_with(".OAuthBearerLoginCallbackHandler")
        });
        settings.has("sasl.oauthbearer.method", |method| method.eq_ignore_ascii_case("oidc"));
        Method::Token(tokens(settings, any_options)?)
    };
    Ok(Login {
        extensions: extensions(settings, any_options)?,
        ..Login::of(method)
    })
}

fn user_and_password<'a>(
    settings: &'a Settings,
    options: Option<&'a Settings>,
) -> Result<(&'a str, &'a str), PropertiesError> {
    let required = |value: Option<&'a str>, setting| value.ok_or(PropertiesError::Missing { setting });
    Ok(match options {
        Some(options) => (
            required(options.exact("username"), "username in sasl.jaas.config")?,
            required(options.exact("password"), "password in sasl.jaas.config")?,
        ),
        None => (
            required(settings.get("sasl.username"), "sasl.jaas.config")?,
            required(settings.exact("sasl.password"), "sasl.password")?.trim(),
        ),
    })
}

/// `options` are those of `sasl.jaas.config`, where clients before Kafka 4.1 have the id and the secret.
fn tokens(settings: &Settings, options: &Settings) -> Result<TokenSource, PropertiesError> {
    const URL: &str = "sasl.oauthbearer.token.endpoint.url";
    let missing = |setting| PropertiesError::Missing { setting };
    let url = settings.get(URL).ok_or(missing(URL))?;
    if let Location::File(path) = url.parse::<Location>()? {
        return Ok(TokenSource::file(path));
    }
    let credential = |of_kafka: &'static str, of_librdkafka: &str, option: &str| {
        let text = settings.get(of_kafka).or_else(|| settings.get(of_librdkafka));
        let text = text.or_else(|| options.exact(option)).ok_or(missing(of_kafka))?;
        Ok::<_, PropertiesError>(match settings.get("sasl.oauthbearer.header.urlencode") {
            Some("true") => url_encoded(text),
            _ => text.to_owned(),
        })
    };
    let secret = credential(
        "sasl.oauthbearer.client.credentials.client.secret",
        "sasl.oauthbearer.client.secret",
        "clientSecret",
    )?;
    let truststore = options.exact("ssl.truststore.location");
    let scope = settings
        .get("sasl.oauthbearer.scope")
        .or_else(|| options.exact("scope"));
    Ok(TokenSource::endpoint(TokenEndpoint {
        url: url.to_owned(),
        client_id: credential(
            "sasl.oauthbearer.client.credentials.client.id",
            "sasl.oauthbearer.client.id",
            "clientId",
        )?,
        client_secret: Secret::new(secret),
        scope: scope.map(str::to_owned),
        truststore: truststore
            .or_else(|| settings.get("https.ca.location"))
            .map(PathBuf::from),
    })?)
}

/// Java's options `extension_NAME`, and librdkafka's list of `NAME=VALUE`.
fn extensions(settings: &Settings, options: &Settings) -> Result<Vec<(String, String)>, PropertiesError> {
    let mut extensions = options.under("extension_");
    let list = settings.get("sasl.oauthbearer.extensions").unwrap_or_default();
    for entry in list.split(',').filter(|entry| !entry.trim().is_empty()) {
        let (name, value) = entry.split_once('=').ok_or(PropertiesError::Extension)?;
        extensions.push((name.trim().to_owned(), value.trim().to_owned()));
    }
    if extensions.iter().all(|(name, value)| is_extension(name, value)) {
        Ok(extensions)
    } else {
        Err(PropertiesError::Extension)
    }
}

/// The options are those of AWS's library for Java, where a profile hides all others.
fn iam(options: &Settings) -> Result<Iam, PropertiesError> {
    let text = |name| options.get(name).map(str::to_owned);
    let mut chosen = aws::Options {
        profile: text("awsProfileName"),
        sts_region: text("awsStsRegion"),
        ..aws::Options::default()
    };
    if chosen.profile.is_none() {
        chosen.role = text("awsRoleArn").map(|arn| Role {
            arn,
            session_name: text("awsRoleSessionName"),
            external_id: text("awsRoleExternalId"),
        });
        if let Some(key_id) = text("awsRoleAccessKeyId") {
            let setting = "awsRoleSecretAccessKey in sasl.jaas.config";
            let secret_key = text("awsRoleSecretAccessKey").ok_or(PropertiesError::Missing { setting })?;
            chosen.credentials = Some(Credentials {
                key_id,
                secret_key: Secret::new(secret_key),
                session_token: text("awsRoleSessionToken").map(Secret::new),
            });
        }
    }
    Ok(Iam::new(chosen))
}
