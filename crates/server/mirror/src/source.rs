//! Creates the client for a link's source cluster from a `client.properties` file on this node.
//!
//! The errors go to whoever named the file, so they never quote its content.

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use klamm_client::{Client, ClientBuilder, ClientConfig, MetadataError, PropertiesError, Security, SecurityError};
use klamm_text::Encodings;
use klamm_types::causes;

const FILE_BYTES_MAX: u64 = 1 << 20;
const API_TIMEOUT: Duration = Duration::from_secs(10);

/// Why there is no client for the source.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("reading {path}")]
    File { path: String, source: io::Error },
    #[error("reading {path}, which is relative to the broker's working directory (use an absolute path)")]
    RelativeFile { path: String, source: io::Error },
    #[error("{path}: {problem}")]
    Settings { path: String, problem: String },
    #[error(transparent)]
    Client(MetadataError),
}

/// Reads the file and the stores that it names, and starts a client without contacting the source. An empty
/// `config_path` means plain text without a login.
///
/// # Errors
/// A file can't be used, or the bootstrap list is malformed.
pub async fn open(link: &str, bootstrap: &str, config_path: &str) -> Result<Client, SourceError> {
    let (config, path) = (client_config(link, bootstrap), config_path.to_owned());
    blocking(move || builder(config, security(path)?).start().map_err(SourceError::Client)).await
}

/// Like [`open`], but waits for the source's metadata.
pub(crate) async fn contact(link: &str, bootstrap: &str, config_path: &str) -> Result<Client, SourceError> {
    let path = config_path.to_owned();
    let security = blocking(move || security(path)).await?;
    let connected = builder(client_config(link, bootstrap), security).connect().await;
    connected.map_err(SourceError::Client)
}

/// Whether the source and the client disagree about TLS or the login.
pub(crate) fn is_about_security(error: &(dyn Error + 'static)) -> bool {
    causes(error).any(|cause| {
        let connect = cause.downcast_ref::<klamm_client::ConnectError>();
        connect.is_some_and(|error| error.security().is_some())
    })
}

/// A link compares the source's cluster id by itself, and reports a change.
fn builder(config: ClientConfig, security: Security) -> ClientBuilder {
    ClientBuilder::from(config)
        .security(security)
        .follow_other_cluster(true)
}

fn client_config(link: &str, bootstrap: &str) -> ClientConfig {
    ClientConfig {
        client_id: format!("klamm-mirror-{link}"),
        api_timeout: API_TIMEOUT,
        auto_create_topics: false,
        ..ClientConfig::new(bootstrap)
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SourceError> + Send + 'static,
) -> Result<T, SourceError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or(Err(SourceError::Client(MetadataError::Closed)))
}

/// An error with its causes in one line, without the names that a security error takes from the file.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let mut parts = Vec::new();
    for cause in causes(error) {
        parts.push(cause.to_string());
        let connect = cause.downcast_ref::<klamm_client::ConnectError>();
        let summary = match connect.and_then(|error| error.security()) {
            Some(SecurityError::Files(_)) => "a keystore or truststore can't be read; check its path and password",
            Some(SecurityError::LoginRefused { .. }) => "the source refused the login",
            Some(SecurityError::Login { .. }) => "the source sent an invalid login response",
            _ => continue,
        };
        parts.push(summary.to_owned());
        break;
    }
    parts.join(": ")
}

fn security(path: String) -> Result<Security, SourceError> {
    if path.is_empty() {
        return Ok(Security::default());
    }
    match read(Path::new(&path)) {
        Err(source) if Path::new(&path).is_relative() => Err(SourceError::RelativeFile { path, source }),
        Err(source) => Err(SourceError::File { path, source }),
        Ok(text) => Security::from_properties(&text).map_err(|error| {
            let problem = without_values(&error);
            SourceError::Settings { path, problem }
        }),
    }
}

fn read(path: &Path) -> io::Result<String> {
    // A pipe or a device could block the thread for ever.
    let file = std::fs::metadata(path)?;
    if !file.is_file() || file.len() > FILE_BYTES_MAX {
        let message = format!("expected a regular file of at most {FILE_BYTES_MAX} bytes");
        return Err(io::Error::other(message));
    }
    klamm_text::read(path, Encodings::UnicodeOrLatin1)
}

fn without_values(error: &PropertiesError) -> String {
    let setting = match error {
        PropertiesError::Missing { .. }
        | PropertiesError::Jaas
        | PropertiesError::Inline { .. }
        | PropertiesError::Ciphers(_)
        | PropertiesError::Extension
        | PropertiesError::SeparateKey => return error.to_string(),
        PropertiesError::Reference { setting, .. } => {
            return format!("a config provider has no value for a reference in {setting}");
        }
        PropertiesError::Protocol(_) => "security.protocol",
        PropertiesError::Mechanism(_) => "sasl.mechanism",
        PropertiesError::TokenEndpoint(_) => "sasl.oauthbearer.token.endpoint.url",
        PropertiesError::JavaStore { setting, .. } => setting,
        PropertiesError::NameCheck { .. } => "ssl.endpoint.identification.algorithm",
        _ => "a security setting",
    };
    format!("{setting} has an unsupported value")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_bad_file_is_explained_without_its_content() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("client.properties");
        let store = format!(
            "security.protocol=SSL\nssl.truststore.location={}.secret",
            path.display()
        );
        for (text, expected) in [
            ("security.protocol=secret", "security.protocol has an unsupported value"),
            (
                "security.protocol=SSL\nssl.keystore.type=secret",
                "ssl.keystore.type has",
            ),
            ("security.protocol=SASL_SSL", "sasl.mechanism is missing"),
            (&store, "truststore can't be read"),
            (&"secret".repeat(200_000), "at most 1048576 bytes"),
        ] {
            std::fs::write(&path, text).unwrap();
            let opened = open("old", "127.0.0.1:1", path.to_str().unwrap()).await;
            let message = describe(&opened.err().unwrap());
            assert!(message.contains(expected) && !message.contains("secret"), "{message}");
        }
        let relative = open("old", "127.0.0.1:1", "client.properties").await;
        assert!(describe(&relative.err().unwrap()).contains("use an absolute path"));
        assert!(read(folder.path()).unwrap_err().to_string().contains("regular file"));
    }
}
