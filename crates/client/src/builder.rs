//! The builder of a client, and the setters that all builders share.

use std::time::Duration;

use crate::properties::Properties;
use crate::{Client, ClientConfig, MetadataError, PropertiesError, Security};

/// Defines a setter for each listed field of the settings that `$path` leads to.
macro_rules! setters {
    ($config:ident in $path:ident: $($field:ident: $type:ty),+ $(,)?) => {$(
        #[doc = concat!("See [`", stringify!($config), "::", stringify!($field), "`].")]
        pub fn $field(mut self, $field: $type) -> Self {
            self.$path.$field = $field;
            self
        }
    )+};
}
pub(crate) use setters;

/// Configures and creates a [`Client`]. Options that [`ClientConfig`] lacks exist only here.
///
/// ```no_run
/// # async fn example() -> Result<(), klamm_client::MetadataError> {
/// let client = klamm_client::Client::builder("localhost:9092").client_id("billing").connect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    pub(crate) config: ClientConfig,
    security: Security,
    follows_other_cluster: bool,
}

impl Client {
    /// A builder with the default settings. `bootstrap` lists brokers as `host:port`, separated by commas.
    pub fn builder(bootstrap: impl Into<String>) -> ClientBuilder {
        ClientConfig::new(bootstrap).into()
    }
}

impl From<ClientConfig> for ClientBuilder {
    fn from(config: ClientConfig) -> ClientBuilder {
        ClientBuilder {
            config,
            security: Security::default(),
            follows_other_cluster: false,
        }
    }
}

impl ClientBuilder {
    /// Reads the connection and security settings.
    ///
    /// # Errors
    /// `bootstrap.servers` is missing, or a value is invalid.
    pub fn from_properties(properties: &Properties) -> Result<ClientBuilder, PropertiesError> {
        let builder = properties.configure_client(Client::builder(""))?;
        if builder.config.bootstrap.is_empty() {
            return Err(PropertiesError::Missing {
                setting: "bootstrap.servers",
            });
        }
        Ok(builder.security(Security::from_pairs(properties.pairs())?))
    }

    setters!(ClientConfig in config:
        request_timeout: Duration,
        connect_timeout: Duration,
        retry_backoff: Duration,
        api_timeout: Duration,
        metadata_max_age: Duration,
        auto_create_topics: bool,
    );

    /// See [`ClientConfig::client_id`].
    pub fn client_id(mut self, client_id: impl Into<String>) -> ClientBuilder {
        self.config.client_id = client_id.into();
        self
    }

    /// TLS and the login. The default is plaintext without a login.
    pub fn security(mut self, security: Security) -> ClientBuilder {
        self.security = security;
        self
    }

    /// Whether the client continues with another cluster that answers at its addresses. By default, the client stays
    /// with the first cluster id that it sees, and treats the brokers of other clusters as unavailable.
    pub fn follow_other_cluster(mut self, follows: bool) -> ClientBuilder {
        self.follows_other_cluster = follows;
        self
    }

    /// Creates the client, and waits until a broker has sent the cluster metadata.
    ///
    /// # Errors
    /// As for [`start`](Self::start), or no broker answered within `api_timeout`. The call fails at once if the brokers refuse
    /// the login, or if one side does not accept the other's certificate.
    pub async fn connect(self) -> Result<Client, MetadataError> {
        let client = self.start()?;
        client.known_cluster().await?;
        Ok(client)
    }

    /// Creates the client without waiting for the cluster. The first operations wait instead.
    ///
    /// # Errors
    /// The bootstrap list is empty or malformed, or a file that `security` names can't be used.
    pub fn start(self) -> Result<Client, MetadataError> {
        Client::start_pinned(self.config, self.security, !self.follows_other_cluster)
    }
}
