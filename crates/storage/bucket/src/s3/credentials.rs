//! Gives the library exactly one source of credentials. Left to itself, the library falls back on the cloud's instance
//! metadata service.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use object_store::{CredentialProvider, StaticCredentialProvider};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Variables;
use crate::buckets::read_text;
use crate::{Credentials, OpenError, Settings};

/// How long the keys from a file are used before the file is read again.
const REREAD_AFTER: Duration = Duration::from_secs(1);

pub(super) fn configure(
    builder: AmazonS3Builder,
    settings: &Settings,
    variable: &Variables<'_>,
) -> Result<AmazonS3Builder, OpenError> {
    let fixed =
        |builder: AmazonS3Builder, keys| builder.with_credentials(Arc::new(StaticCredentialProvider::new(keys)));
    let missing = |origin, needed| OpenError::NoCredentials { origin, needed };
    let optional = |builder: AmazonS3Builder, key, name| match variable(name) {
        Some(value) => builder.with_config(key, value),
        None => builder,
    };
    Ok(match settings.source() {
        Credentials::Keys => {
            let keys = keys(settings.access_key_id.clone(), settings.secret_access_key.clone(), None);
            let needed = "bucket_access_key_id and bucket_secret_access_key, without spaces";
            fixed(builder, keys.ok_or(missing("the settings", needed))?)
        }
        Credentials::Environment => {
            let (id, secret) = (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"));
            let needed = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; bucket_credentials selects another source";
            let keys = keys(id, secret, variable("AWS_SESSION_TOKEN"));
            fixed(builder, keys.ok_or(missing("the environment", needed))?)
        }
        Credentials::File => {
            let path = settings.credentials_file.clone().unwrap_or_default();
            let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
            builder.with_credentials(Arc::new(KeyFile::open(path, profile)?))
        }
        Credentials::WebIdentity => {
            let both = variable("AWS_WEB_IDENTITY_TOKEN_FILE").zip(variable("AWS_ROLE_ARN"));
            let (file, role) = both.ok_or(missing(
                "a web identity",
                "AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN",
            ))?;
            let builder = builder.with_config(Key::WebIdentityTokenFile, file);
            let builder = optional(builder, Key::RoleSessionName, "AWS_ROLE_SESSION_NAME");
            optional(builder, Key::StsEndpoint, "AWS_ENDPOINT_URL_STS").with_config(Key::RoleArn, role)
        }
        Credentials::Container => container(builder, variable)?,
        Credentials::Instance => optional(builder, Key::MetadataEndpoint, "AWS_EC2_METADATA_SERVICE_ENDPOINT"),
        Credentials::Anonymous => {
            let unused = AwsCredential {
                key_id: String::new(),
                secret_key: String::new(),
                token: None,
            };
            fixed(builder, unused).with_skip_signature(true)
        }
    })
}

fn container(builder: AmazonS3Builder, variable: &Variables<'_>) -> Result<AmazonS3Builder, OpenError> {
    if let Some(path) = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        return Ok(builder.with_config(Key::ContainerCredentialsRelativeUri, path));
    }
    let both = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").zip(variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
    let (url, file) = both.ok_or(OpenError::NoCredentials {
        origin: "the container",
        needed: "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI, or AWS_CONTAINER_CREDENTIALS_FULL_URI and \
                 AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    })?;
    let builder = builder.with_config(Key::ContainerCredentialsFullUri, url);
    Ok(builder.with_config(Key::ContainerAuthorizationTokenFile, file))
}

/// Trims the values, because a secret from a file often ends with a newline. The rest must fit into an HTTP header.
fn keys(id: Option<String>, secret: Option<String>, token: Option<String>) -> Option<AwsCredential> {
    let clean = |text: String| {
        let text = text.trim();
        (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())).then(|| text.to_owned())
    };
    Some(AwsCredential {
        key_id: clean(id?)?,
        secret_key: secret?.trim().to_owned(),
        token: match token {
            Some(token) => Some(clean(token)?),
            None => None,
        },
    })
}

/// Reads a file in the format of `~/.aws/credentials`. Lines before the first section belong to every profile.
fn read_keys(path: &Path, profile: &str) -> Result<AwsCredential, OpenError> {
    let (mut id, mut secret, mut token) = (None, None, None);
    let mut is_wanted = true;
    for line in read_text(path)?.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            is_wanted = section.trim() == profile;
        } else if let Some((name, value)) = line.split_once('=').filter(|_| is_wanted) {
            match name.trim().to_ascii_lowercase().as_str() {
                "aws_access_key_id" => id = Some(value.to_owned()),
                "aws_secret_access_key" => secret = Some(value.to_owned()),
                "aws_session_token" => token = Some(value.to_owned()),
                _ => {}
            }
        }
    }
    keys(id, secret, token).ok_or_else(|| OpenError::Unreadable {
        path: path.to_owned(),
        reason: format!("the profile {profile} needs aws_access_key_id and aws_secret_access_key"),
    })
}

/// Keys that can be replaced while the node runs. While the file is unreadable or hangs, the previous keys stay in use.
#[derive(Debug)]
struct KeyFile {
    keys: Arc<parking_lot::Mutex<Arc<AwsCredential>>>,
    /// Locked during a read.
    reader: Arc<Mutex<Reader>>,
}

#[derive(Debug)]
struct Reader {
    path: PathBuf,
    profile: String,
    read_at: Instant,
    has_failed: bool,
}

impl KeyFile {
    fn open(path: PathBuf, profile: String) -> Result<KeyFile, OpenError> {
        let keys = Arc::new(read_keys(&path, &profile)?);
        let reader = Reader {
            path,
            profile,
            read_at: Instant::now(),
            has_failed: false,
        };
        Ok(KeyFile {
            keys: Arc::new(keys.into()),
            reader: Arc::new(reader.into()),
        })
    }
}

impl Reader {
    fn read(&mut self) -> Option<AwsCredential> {
        let outcome = read_keys(&self.path, &self.profile);
        if let (Err(error), false) = (&outcome, self.has_failed) {
            tracing::warn!(%error, "keeping the bucket's previous keys");
        }
        self.has_failed = outcome.is_err();
        outcome.ok()
    }
}

#[async_trait]
impl CredentialProvider for KeyFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        if let Ok(mut reader) = self.reader.clone().try_lock_owned()
            && reader.read_at.elapsed() >= REREAD_AFTER
        {
            reader.read_at = Instant::now();
            let keys = self.keys.clone();
            let reread = move || {
                if let Some(new) = reader.read() {
                    *keys.lock() = Arc::new(new);
                }
            };
            tokio::task::spawn_blocking(reread).await?;
        }
        Ok(self.keys.lock().clone())
    }
}
