//! How to reach a store: a node's `bucket_*` settings, or the same settings in a properties file. Pure.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use klamm_http_client::Address;

use crate::OpenError;

/// The endpoint, credentials and options of a store. The node's reference describes each field as `bucket_FIELD`.
#[derive(Clone, PartialEq, Eq)]
pub struct Settings {
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub path_style: Option<bool>,
    pub ssl_ca_location: Option<PathBuf>,
    pub credentials: Option<Credentials>,
    pub access_key_id: Option<String>,
    pub secret_access_key: Option<String>,
    pub credentials_file: Option<PathBuf>,
    pub encryption: Option<Encryption>,
    pub kms_key_id: Option<String>,
    pub request_timeout: Duration,
}

/// Where the credentials come from. There is no chain of fallbacks, so only `Instance` contacts the cloud's instance
/// metadata service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credentials {
    Keys,
    Environment,
    File,
    WebIdentity,
    Container,
    Instance,
    Anonymous,
}

/// The server-side encryption that each upload asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    Aes256,
    Kms,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            endpoint: None,
            region: None,
            path_style: None,
            ssl_ca_location: None,
            credentials: None,
            access_key_id: None,
            secret_access_key: None,
            credentials_file: None,
            encryption: None,
            kms_key_id: None,
            request_timeout: Duration::from_secs(10),
        }
    }
}

impl Settings {
    /// Checks that the settings fit together.
    ///
    /// # Errors
    /// A value is malformed, or lacks a setting that it depends on.
    pub fn check(&self) -> Result<(), OpenError> {
        self.address()?;
        let is_in_region = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if !self.region.iter().flat_map(|region| region.bytes()).all(is_in_region) {
            return Err(OpenError::bad("bucket_region", "must be a name such as eu-west-1"));
        }
        if self.kms_key_id.is_some() && self.encryption != Some(Encryption::Kms) {
            return Err(OpenError::bad("bucket_kms_key_id", "needs bucket_encryption=aws:kms"));
        }
        let source = self.source();
        for (setting, is_set, user) in [
            ("bucket_access_key_id", self.access_key_id.is_some(), Credentials::Keys),
            (
                "bucket_secret_access_key",
                self.secret_access_key.is_some(),
                Credentials::Keys,
            ),
            (
                "bucket_credentials_file",
                self.credentials_file.is_some(),
                Credentials::File,
            ),
        ] {
            if is_set != (source == user) {
                let state = if is_set { "is set" } else { "is missing" };
                let problem = format!("{state}, but bucket_credentials is {}", source.name());
                return Err(OpenError::bad(setting, problem));
            }
        }
        Ok(())
    }

    /// Reads a properties file with the names of a node's settings, written with underscores or dots. Errors quote
    /// nothing from the file, since a request may name any file.
    pub(crate) fn from_properties(text: &str, path: &Path) -> Result<Settings, OpenError> {
        let mut settings = Settings::default();
        for entry in klamm_text::properties::entries(text) {
            let key = entry.key.replace(['.', '-'], "_");
            settings
                .set(&key, entry.value.trim())
                .map_err(|problem| OpenError::BadLine {
                    path: path.to_owned(),
                    line: entry.line,
                    problem,
                })?;
        }
        Ok(settings)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key.strip_prefix("bucket_").unwrap_or_default() {
            "endpoint" => self.endpoint = optional(key, value)?,
            "region" => self.region = optional(key, value)?,
            "path_style" => self.path_style = optional(key, value)?,
            "ssl_ca_location" => self.ssl_ca_location = optional(key, value)?,
            "credentials" => self.credentials = optional(key, value)?,
            "access_key_id" => self.access_key_id = optional(key, value)?,
            "secret_access_key" => self.secret_access_key = optional(key, value)?,
            "credentials_file" => self.credentials_file = optional(key, value)?,
            "encryption" => self.encryption = optional(key, value)?,
            "kms_key_id" => self.kms_key_id = optional(key, value)?,
            "request_timeout_ms" => match value.parse() {
                Ok(ms @ 100..=600_000) => self.request_timeout = Duration::from_millis(ms),
                _ => return Err(format!("needs a value from 100 to 600000 for {key}")),
            },
            "url" => return Err("sets bucket_url, which the command gives instead".to_owned()),
            _ => return Err("is not one of the bucket_* settings, such as bucket_endpoint=URL".to_owned()),
        }
        Ok(())
    }

    pub(crate) fn source(&self) -> Credentials {
        match self.credentials {
            Some(source) => source,
            None if self.access_key_id.is_some() || self.secret_access_key.is_some() => Credentials::Keys,
            None if self.credentials_file.is_some() => Credentials::File,
            None => Credentials::Environment,
        }
    }

    pub(crate) fn address(&self) -> Result<Option<Address>, OpenError> {
        let parse = |text: &String| match text.parse::<Address>() {
            Ok(address) if address.scheme.is_some() => Ok(address),
            _ => Err(OpenError::bad(
                "bucket_endpoint",
                "must have the form https://HOST:PORT or http://HOST:PORT, without credentials",
            )),
        };
        self.endpoint.as_ref().map(parse).transpose()
    }
}

fn optional<T: FromStr>(key: &str, value: &str) -> Result<Option<T>, String> {
    match value {
        "" => Ok(None),
        _ => value
            .parse()
            .map(Some)
            .map_err(|_| format!("has an invalid value for {key}")),
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Settings");
        fields.field("credentials", &self.source()).finish_non_exhaustive()
    }
}

impl Credentials {
    const ALL: [Credentials; 7] = [
        Credentials::Keys,
        Credentials::Environment,
        Credentials::File,
        Credentials::WebIdentity,
        Credentials::Container,
        Credentials::Instance,
        Credentials::Anonymous,
    ];

    /// The value of `bucket_credentials`.
    pub fn name(self) -> &'static str {
        match self {
            Credentials::Keys => "keys",
            Credentials::Environment => "environment",
            Credentials::File => "file",
            Credentials::WebIdentity => "web-identity",
            Credentials::Container => "container",
            Credentials::Instance => "instance",
            Credentials::Anonymous => "anonymous",
        }
    }
}

impl FromStr for Credentials {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Credentials, &'static str> {
        let named = Credentials::ALL.into_iter().find(|source| source.name() == text);
        named.ok_or("expected keys, environment, file, web-identity, container, instance or anonymous")
    }
}

impl Encryption {
    /// The value of `bucket_encryption`, which is S3's own name.
    pub fn name(self) -> &'static str {
        match self {
            Encryption::Aes256 => "AES256",
            Encryption::Kms => "aws:kms",
        }
    }
}

impl FromStr for Encryption {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Encryption, &'static str> {
        let named = [Encryption::Aes256, Encryption::Kms]
            .into_iter()
            .find(|kind| kind.name() == text);
        named.ok_or("expected AES256 or aws:kms")
    }
}
