//! The context of a request: the node's shared state, and the caller's rights, producer and memory.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::memory::Budget;
use klamm_client::admin::TopicDescription;
use klamm_client::{Client, Cluster, Delivery, DeliveryFuture, ErrorCode, Producer, ProducerRecord};
use klamm_metadata::Image;
use klamm_registry::{Permits, Registry};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, NOT_AUTHORIZED, RETRIABLE, UNKNOWN_TOPIC};
use crate::limits::{Limits, METADATA_TIMEOUT};
use crate::memory::TURN_MAX;
use crate::metrics::Metrics;
use crate::partitions::Sticky;

const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// An authenticated caller, as the node sees it now.
pub trait Caller: Permits {
    /// # Errors
    /// The reason for which the ACLs forbid writing to the topic.
    fn check_write(&self, topic: &str) -> Result<(), String>;
    /// Whether the user was deleted, or got a new password, since the request began.
    fn is_revoked(&self) -> bool;
    fn image(&self) -> Arc<Image>;
    fn cluster_id(&self) -> String;
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// How long a request waits for memory, and how long a lookup or a record is retried.
    pub timeout: Duration,
    /// Whether v2 answers 503 although some records were stored.
    pub fails_partial_success: bool,
}

/// The state that all callers share.
pub struct Proxy {
    pub(crate) registry: Arc<Registry>,
    pub(crate) limits: Limits,
    pub(crate) settings: Settings,
    pub(crate) memory: Budget,
    pub(crate) metrics: Arc<Metrics>,
}

/// The state that all requests of one caller share. A producer per request would flood the brokers' producer state.
pub struct Account {
    pub(crate) client: Client,
    producer: Producer,
    pub(crate) memory: Budget,
    pub(crate) sticky: Mutex<Sticky>,
}

#[derive(Clone)]
pub struct Call {
    pub proxy: Arc<Proxy>,
    pub account: Arc<Account>,
    pub caller: Arc<dyn Caller>,
}

impl Proxy {
    /// `memory_bytes` must be at least 1 MiB.
    pub fn new(registry: Arc<Registry>, memory_bytes: usize, settings: Settings, metrics: Arc<Metrics>) -> Proxy {
        let limits = Limits::within(memory_bytes);
        Proxy {
            registry,
            limits,
            settings,
            memory: Budget::new(limits.shared_bytes, TURN_MAX),
            metrics,
        }
    }

    /// `client` must have the caller's rights.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn account(&self, client: Client) -> Account {
        let producer = client
            .producer_builder()
            .request_size_max(self.limits.record_bytes)
            .buffer_memory(self.limits.caller_bytes)
            .max_block(METADATA_TIMEOUT)
            .delivery_timeout(self.settings.timeout)
            .wait_out_throttling(true)
            .resend_valid_records(true);
        Account {
            producer: producer.build().expect("the limits fit each other"),
            client,
            memory: Budget::new(self.limits.caller_bytes, TURN_MAX),
            sticky: Mutex::new(Sticky::random()),
        }
    }
}

/// A record that the producer has accepted or refused.
pub type Sent = Result<DeliveryFuture, Error>;

impl Call {
    /// Repeats a lookup while its failure may pass, until the timeout.
    pub(crate) async fn retrying<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + self.proxy.settings.timeout;
        loop {
            match attempt().await {
                Err(error) if error.code == RETRIABLE && Instant::now() < deadline => sleep(RETRY_BACKOFF).await,
                result => return result,
            }
        }
    }

    /// The brokers check again. This check keeps a caller without the right from taking memory or registering schemas.
    pub(crate) fn authorize(&self, topic: &str) -> Result<(), Error> {
        klamm_types::validate_topic_name(topic).map_err(|error| Error::new(UNKNOWN_TOPIC, error.to_string()))?;
        if klamm_metadata::config::is_internal_topic(topic) {
            return Err(Error::new(
                NOT_AUTHORIZED,
                "only the cluster may write to internal topics",
            ));
        }
        self.caller
            .check_write(topic)
            .map_err(|reason| Error::new(NOT_AUTHORIZED, reason))
    }

    pub(crate) async fn describe(&self, topic: &str) -> Result<TopicDescription, Error> {
        self.account
            .client
            .admin()
            .describe_topic(topic)
            .await
            .map_err(|error| match error.code() {
                Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException) => {
                    Error::unknown_topic(topic)
                }
                _ => error.into(),
            })
    }

    /// Waits until the producer knows the topic, and returns its partition count. Like any producer's, this lookup creates
    /// the topic if the cluster allows that.
    pub(crate) async fn partition_count(&self, topic: &str) -> Result<i32, Error> {
        self.retrying(|| self.look_up_topic(topic)).await
    }

    async fn look_up_topic(&self, topic: &str) -> Result<i32, Error> {
        let (client, image) = (&self.account.client, self.caller.image());
        let current = || {
            self.caller
                .image()
                .topic_by_name(topic)
                .map(|topic| topic.partitions.len())
        };
        if current().is_none() && !image.cluster_config().auto_create_topics_enable {
            self.describe(topic).await?;
        }
        let count = |cluster: &Cluster| cluster.topic(topic).map(|topic| topic.partitions.len());
        let known = async {
            loop {
                match count(&client.cluster()) {
                    None => drop(client.topic(topic).await?),
                    Some(known) if current() == Some(known) => return Ok(known as i32),
                    // The topic has grown or was deleted. Keys must go where other nodes send them.
                    Some(_) => {
                        client.refresh();
                        sleep(RETRY_BACKOFF).await;
                    }
                }
            }
        };
        let late = |_| {
            Error::new(
                RETRIABLE,
                format!("timed out waiting for the metadata of the topic {topic}"),
            )
        };
        timeout(METADATA_TIMEOUT, known).await.map_err(late)?
    }

    pub(crate) async fn send(&self, record: ProducerRecord) -> Sent {
        Ok(self.account.producer.send(record).await?)
    }

    pub(crate) async fn delivery(&self, sent: Sent) -> Result<Delivery, Error> {
        let outcome = async { Ok(sent?.await?) }.await;
        let metrics = &self.proxy.metrics;
        let counter = if outcome.is_ok() {
            &metrics.written
        } else {
            &metrics.failed
        };
        counter.add(1);
        outcome
    }
}
