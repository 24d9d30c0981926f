//! The older constructors, which take structs of settings. A struct cannot gain a field without breaking programs, so only
//! the builders have every option.

use std::sync::Arc;

use crate::{
    Client, ClientBuilder, ClientConfig, Consumer, ConsumerConfig, MetadataError, Producer, ProducerConfig,
    ProducerConfigError, RetryConfig, RetrySetupError, RetryingConsumer, Security, TransactionError,
    TransactionalProducer, TransactionalProducerConfig,
};

/// # Older constructors
/// These remain supported. Each behaves and fails as the builder's method that it names.
impl Client {
    /// Prefer [`Client::builder`] and [`ClientBuilder::connect`].
    pub async fn connect(config: ClientConfig) -> Result<Client, MetadataError> {
        ClientBuilder::from(config).connect().await
    }

    /// Prefer [`ClientBuilder::security`] and [`ClientBuilder::connect`].
    pub async fn connect_with(config: ClientConfig, security: Security) -> Result<Client, MetadataError> {
        ClientBuilder::from(config).security(security).connect().await
    }

    /// Prefer [`Client::builder`] and [`ClientBuilder::start`].
    pub fn start(config: ClientConfig) -> Result<Client, MetadataError> {
        ClientBuilder::from(config).start()
    }

    /// Prefer [`ClientBuilder::security`] and [`ClientBuilder::start`].
    pub fn start_with(config: ClientConfig, security: Security) -> Result<Client, MetadataError> {
        ClientBuilder::from(config).security(security).start()
    }

    /// Prefer [`Client::producer_builder`] and [`build`](crate::ProducerBuilder::build).
    pub fn producer(&self, config: ProducerConfig) -> Result<Producer, ProducerConfigError> {
        Producer::start(self.clone(), config)
    }

    /// Prefer [`Client::producer_builder`] and [`build_transactional`](crate::ProducerBuilder::build_transactional).
    pub async fn transactional_producer(
        &self,
        config: TransactionalProducerConfig,
    ) -> Result<TransactionalProducer, TransactionError> {
        TransactionalProducer::start(self.clone(), config).await
    }

    /// Prefer [`Client::consumer_builder`]; this is its [`build`](crate::ConsumerBuilder::build).
    pub fn consumer(&self, config: ConsumerConfig) -> Consumer {
        self.consumer_builder_with(config).build()
    }

    /// Prefer [`Client::consumer_builder`] and [`rack`](crate::ConsumerBuilder::rack). `rack` overrides the group's
    /// `client_rack`.
    pub fn consumer_in_rack(&self, config: ConsumerConfig, rack: &str) -> Consumer {
        self.consumer_builder_with(config).rack(rack).build()
    }

    /// Prefer [`Client::consumer_builder`] and [`build_retrying`](crate::ConsumerBuilder::build_retrying).
    pub async fn retrying_consumer<T: Into<Arc<str>>>(
        &self,
        topics: impl IntoIterator<Item = T>,
        config: ConsumerConfig,
        retries: RetryConfig,
    ) -> Result<RetryingConsumer, RetrySetupError> {
        self.consumer_builder_with(config).build_retrying(topics, retries).await
    }
}
