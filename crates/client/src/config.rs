//! The settings of a client.

use std::time::Duration;

/// Settings of a [`Client`](crate::Client). Set them with a [`ClientBuilder`](crate::ClientBuilder).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientConfig {
    /// Brokers to contact first: `host:port`, separated by commas. The default port is 9092. One reachable broker is
    /// enough, but with several the client can start while one is down.
    pub bootstrap: String,
    /// Identifies this program in the brokers' logs and quotas. Default `klamm`.
    pub client_id: String,
    /// How long to wait for a response before the connection is closed. Default 30 s. Lower values detect silent
    /// brokers earlier, but make slow writes fail if replication takes longer.
    pub request_timeout: Duration,
    /// Time limit for a new connection: TCP connect and handshake. Default 5 s. The name lookup before them has its
    /// own limit: the same time, but at least 10 s.
    pub connect_timeout: Duration,
    /// The pause before a retry. Default 20 ms, because a failed leader is usually replaced within 300 ms. Repeated
    /// attempts to connect back off up to one second. A leader that was only just elected is retried sooner, at first
    /// after 2 ms.
    pub retry_backoff: Duration,
    /// Time limit for an operation with all its retries: starting a client, looking up a topic, administration. Default
    /// 60 s. Producing has a limit of its own, `delivery_timeout`.
    pub api_timeout: Duration,
    /// The cluster metadata is refreshed after this time even if nothing failed. Default 5 min.
    pub metadata_max_age: Duration,
    /// Whether a lookup, a send, a subscription or an assignment may create a missing topic that it names, if the
    /// cluster allows that (`auto.create.topics.enable`). A metadata refresh never creates a topic.
    /// Default true, as in Kafka. With false, a mistyped name is an error.
    pub auto_create_topics: bool,
}

impl ClientConfig {
    /// The default settings, with these bootstrap servers.
    pub fn new(bootstrap: impl Into<String>) -> ClientConfig {
        ClientConfig {
            bootstrap: bootstrap.into(),
            client_id: "klamm".to_owned(),
            request_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(5),
            retry_backoff: Duration::from_millis(20),
            api_timeout: Duration::from_secs(60),
            metadata_max_age: Duration::from_secs(300),
            auto_create_topics: true,
        }
    }
}
