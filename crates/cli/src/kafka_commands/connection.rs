//! The flags and client properties with which all of Kafka's tools connect.

use std::path::PathBuf;

use anyhow::Context;
use klamm_client::admin::Admin;
use klamm_client::{Client, ClientConfig, Security};

use super::properties::Properties;
use crate::failure::Failure;
use crate::{command_config, commands, output};

#[derive(clap::Args)]
pub struct Connection {
    /// The brokers to connect to.
    #[arg(long, short, value_name = "HOST:PORT,…", aliases = ["broker-list", "bootstrap_broker_list"])]
    bootstrap_server: Option<String>,
    /// A file of client properties, such as the TLS and SASL settings.
    #[arg(long, short, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl Connection {
    pub fn properties(&self, overrides: &[(String, String)]) -> anyhow::Result<Properties> {
        let mut properties = Properties::load(self.command_config.as_deref(), overrides)?;
        properties.set("bootstrap.servers", self.bootstrap_server.as_deref());
        Ok(properties)
    }

    pub fn settings(&self) -> anyhow::Result<Settings> {
        Settings::take(&mut self.properties(&[])?, "adminclient-1")
    }

    pub async fn admin(&self) -> Result<Admin, Failure> {
        Ok(self.settings()?.connect().await?.admin())
    }
}

pub struct Settings {
    pub config: ClientConfig,
    pub security: Security,
}

impl Settings {
    pub fn take(properties: &mut Properties, client_id: &str) -> anyhow::Result<Settings> {
        let text = properties.to_text();
        let default = ClientConfig::new(command_config::bootstrap(&text).context("--bootstrap-server is required")?);
        let security = command_config::security(&text)?;
        properties
            .0
            .retain(|key, _| !key.starts_with("bootstrap.") && !command_config::is_about_security(key));
        let config = ClientConfig {
            client_id: properties.text("client.id", client_id),
            request_timeout: properties
                .millis("request.timeout.ms")?
                .unwrap_or(default.request_timeout),
            api_timeout: properties
                .millis("default.api.timeout.ms")?
                .unwrap_or(default.api_timeout),
            retry_backoff: properties.millis("retry.backoff.ms")?.unwrap_or(default.retry_backoff),
            metadata_max_age: properties
                .millis("metadata.max.age.ms")?
                .unwrap_or(default.metadata_max_age),
            auto_create_topics: false,
            ..default
        };
        Ok(Settings { config, security })
    }

    /// Keeps trying after a refused connection: startup scripts use Kafka's tools to wait for a broker.
    pub async fn connect(self) -> Result<Client, Failure> {
        let (bootstrap, timeout) = (self.config.bootstrap.clone(), self.config.api_timeout);
        let mut opening = std::pin::pin!(commands::open(self.config, self.security));
        tokio::select! {
            client = &mut opening => client,
            true = commands::all_refuse(&bootstrap) => {
                output::note(format_args!("warning: {bootstrap} refused the connection; retrying for {timeout:?}"));
                opening.await
            }
        }
    }
}
