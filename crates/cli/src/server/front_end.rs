//! Derives the settings of the Kafka front end from a node's settings.

use std::time::Duration;

use anyhow::Context;
use klamm_kafka::{ListenerLimits, ListenerSecurity, ListenerSettings, Settings, TokenSettings};
use klamm_node::config::{Listener, NodeConfig};
use klamm_security::sasl::Mechanism;
use klamm_security::sasl::provider::Location;
use klamm_security::sasl::token::Expected;

pub(super) fn settings(config: &NodeConfig) -> anyhow::Result<Settings> {
    let listeners = config.resolved_listeners().into_iter().map(|listener| {
        let context = format!("reading the settings of the listener {}", listener.name);
        listener_settings(config, listener).context(context)
    });
    let overrides = config.max_connections_per_ip_overrides.iter();
    let budgets = config.budgets();
    Ok(Settings {
        listeners: listeners.collect::<anyhow::Result<_>>()?,
        access: config.access_settings(),
        connections_per_address_max: config.max_connections_per_ip,
        connections_of_hosts_max: overrides
            .map(|limit| (limit.host.clone(), limit.connections_max))
            .collect(),
        connections_max: budgets.connections,
        refusals_max: budgets.pending_connections,
        socket_memory_bytes_max: budgets.socket_bytes,
        connections_per_second_max: creation_rate(config),
        request_bytes_max: budgets.largest_request_bytes,
        request_entries_max: budgets.request_entries,
        request_memory_bytes_max: budgets.request_bytes,
        response_memory_bytes_max: budgets.response_bytes,
        fetch_bytes_max: config.fetch_max_bytes,
        fetch_sessions_memory_bytes_max: budgets.fetch_session_bytes,
        idle_max: Duration::from_millis(config.connections_idle_ms_max),
        fetch_sessions_max: config.max_incremental_fetch_session_cache_slots,
        share_sessions_max: config.group_share_max_share_sessions,
        prompted_clients: config.prompted_clients,
        failover_hold: Duration::from_millis(config.failover_hold_ms),
        ..Settings::default()
    })
}

fn listener_settings(config: &NodeConfig, listener: Listener) -> anyhow::Result<ListenerSettings> {
    let own = config.of_listener(&listener);
    let has_tokens = listener.protocol.has_login() && own.sasl_enabled_mechanisms.contains(&Mechanism::OAuthBearer);
    let tls = listener
        .protocol
        .has_tls()
        .then(|| config.listener_tls_files(&listener));
    Ok(ListenerSettings {
        name: listener.name,
        protocol: listener.protocol,
        bind_host: listener.bind_host,
        bind_port: listener.bind_port,
        advertised_host: listener.advertised_host,
        advertised_port: (listener.advertised_port != 0).then_some(listener.advertised_port),
        security: ListenerSecurity {
            tls: tls.transpose()?.flatten(),
            principal_mapping: own.ssl_principal_mapping_rules.clone(),
            mechanisms: own.sasl_enabled_mechanisms.clone(),
            plain_users: own.plain_users(),
            tokens: has_tokens.then(|| token_settings(&own)).transpose()?,
            session_max: (own.connections_max_reauth_ms > 0)
                .then(|| Duration::from_millis(own.connections_max_reauth_ms)),
        },
        limits: ListenerLimits {
            connections_max: Some(own.connections_max),
            connections_per_second_max: creation_rate(&own),
        },
    })
}

fn token_settings(config: &NodeConfig) -> anyhow::Result<TokenSettings> {
    let keys = config.sasl_oauthbearer_jwks_endpoint_url.parse::<Location>();
    let issuer = &config.sasl_oauthbearer_expected_issuer;
    Ok(TokenSettings {
        keys: keys.context("reading sasl_oauthbearer_jwks_endpoint_url")?,
        truststore: config.sasl_oauthbearer_ssl_truststore_location.clone(),
        refresh_interval: Duration::from_millis(config.sasl_oauthbearer_jwks_endpoint_refresh_ms),
        expected: Expected {
            audiences: config.sasl_oauthbearer_expected_audience.clone(),
            audience_claim: config.sasl_oauthbearer_audience_claim_name.clone(),
            issuer: (!issuer.is_empty()).then(|| issuer.clone()),
            user_claim: config.sasl_oauthbearer_sub_claim_name.clone(),
            clock_skew: Duration::from_secs(config.sasl_oauthbearer_clock_skew_seconds),
        },
    })
}

/// Kafka's default of 2147483647 means no limit.
fn creation_rate(config: &NodeConfig) -> Option<u32> {
    Some(config.max_connection_creation_rate).filter(|&rate| rate < i32::MAX.unsigned_abs())
}
