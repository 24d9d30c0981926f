//! Derives the settings of the broker's parts from a node's settings, so that those parts need not know [`NodeConfig`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use klamm_broker::access::AccessSettings;
use klamm_broker::coordinator::CoordinatorConfig;
use klamm_coordinator::transactions;
use klamm_security::Secret;
use klamm_security::node::NodeFiles;
use klamm_security::tls::{CipherError, Ciphers, ServerFiles, StoreOptions};

use super::address::Listener;
use super::declared::NodeConfig;

impl NodeConfig {
    /// The authorization settings for the Kafka and HTTP front ends.
    pub fn access_settings(&self) -> AccessSettings {
        AccessSettings {
            mode: self.authorization,
            super_users: self.super_users.0.clone(),
            everyone_if_no_rule: self.allow_everyone_if_no_acl_found,
        }
    }

    /// The certificate and the client CAs of a listener, if it has a certificate.
    ///
    /// # Errors
    /// None of the listed TLS versions or cipher suites can be used.
    pub fn listener_tls_files(&self, listener: &Listener) -> Result<Option<ServerFiles>, CipherError> {
        let own = self.of_listener(listener);
        // Messages and metrics name the setting that holds PEM text, where they would name a file.
        let named = |pem: &Option<Secret>, key| pem.as_ref().map(|_| PathBuf::from(self.key_for(listener, key)));
        let chain = named(&own.ssl_keystore_certificate_chain, "ssl_keystore_certificate_chain");
        let Some(keystore) = chain.or(own.ssl_keystore_location.clone()) else {
            return Ok(None);
        };
        let truststore = named(&own.ssl_truststore_certificates, "ssl_truststore_certificates");
        let ciphers = own.ciphers()?;
        Ok(Some(ServerFiles {
            keystore,
            truststore: truststore.or(own.ssl_truststore_location),
            client_auth: own.ssl_client_auth,
            options: StoreOptions {
                key_file: own.ssl_key_location,
                key_password: own.ssl_key_password,
                keystore_password: own.ssl_keystore_password,
                truststore_password: own.ssl_truststore_password,
                keystore_pem: own.ssl_keystore_certificate_chain,
                key_pem: own.ssl_keystore_key,
                truststore_pem: own.ssl_truststore_certificates,
                ciphers,
            },
        }))
    }

    /// The certificate files for the HTTP port, if a keystore is set. The CAs are the node's, never those of one listener.
    pub fn http_tls_files(&self) -> Option<ServerFiles> {
        let inline = self.ssl_truststore_certificates.as_ref();
        let inline = inline.map(|_| PathBuf::from("ssl_truststore_certificates"));
        Some(ServerFiles {
            keystore: self.http_ssl_keystore_location.clone()?,
            truststore: inline.or(self.ssl_truststore_location.clone()),
            client_auth: self.ssl_client_auth,
            options: StoreOptions {
                key_file: self.http_ssl_key_location.clone(),
                key_password: self.http_ssl_key_password.clone(),
                keystore_password: self.http_ssl_keystore_password.clone(),
                truststore_password: self.ssl_truststore_password.clone(),
                truststore_pem: self.ssl_truststore_certificates.clone(),
                // Loading the settings has checked the lists.
                ciphers: self.ciphers().unwrap_or_default(),
                ..StoreOptions::default()
            },
        })
    }

    pub(super) fn ciphers(&self) -> Result<Ciphers, CipherError> {
        Ciphers::parse(&self.ssl_cipher_suites.join(","), &self.ssl_enabled_protocols.join(","))
    }

    /// The passwords of `sasl_plain_users` by name, if that is set.
    pub fn plain_users(&self) -> Option<BTreeMap<String, Secret>> {
        let users = self.sasl_plain_users.as_ref()?.0.iter();
        Some(users.map(|user| (user.name.clone(), user.password.clone())).collect())
    }

    /// The users of the listeners that `http_login_listeners` names.
    pub fn http_plain_users(&self) -> Vec<BTreeMap<String, Secret>> {
        let is_named = |listener: &Listener| {
            let mut names = self.http_login_listeners.iter();
            names.any(|name| name.eq_ignore_ascii_case(&listener.name))
        };
        let named = self.resolved_listeners().into_iter().filter(is_named);
        named
            .filter_map(|listener| self.of_listener(&listener).plain_users())
            .collect()
    }

    /// The certificate files for the gRPC port. Both paths are set unless `grpc_tls` is off.
    pub(crate) fn grpc_tls_files(&self) -> NodeFiles {
        NodeFiles {
            node: self.node_id,
            keystore: self.grpc_ssl_keystore_location.clone().unwrap_or_default(),
            truststore: self.grpc_ssl_truststore_location.clone().unwrap_or_default(),
            options: StoreOptions {
                key_file: self.grpc_ssl_key_location.clone(),
                key_password: self.grpc_ssl_key_password.clone(),
                keystore_password: self.grpc_ssl_keystore_password.clone(),
                truststore_password: self.grpc_ssl_truststore_password.clone(),
                ..StoreOptions::default()
            },
        }
    }

    pub(crate) fn coordinator_config(&self) -> CoordinatorConfig {
        let milliseconds = Duration::from_millis;
        CoordinatorConfig {
            groups: klamm_coordinator::Settings {
                session_timeout_min: milliseconds(self.group_min_session_timeout_ms),
                session_timeout_max: milliseconds(self.group_max_session_timeout_ms),
                members_max: self.group_max_size,
                consumer_session_timeout: milliseconds(self.group_consumer_session_timeout_ms),
                consumer_heartbeat_interval: milliseconds(self.group_consumer_heartbeat_interval_ms),
                consumer_reconcile_interval: milliseconds(self.group_consumer_reconcile_interval_ms),
                consumer_resting_interval: milliseconds(self.group_consumer_resting_interval_ms),
                consumer_members_max: self.group_consumer_max_size,
                consumer_assignment_interval: milliseconds(self.group_consumer_assignment_interval_ms),
                consumer_migration_policy: self.group_consumer_migration_policy,
                share_session_timeout: milliseconds(self.group_share_session_timeout_ms),
                share_heartbeat_interval: milliseconds(self.group_share_heartbeat_interval_ms),
                share_members_max: self.group_share_max_size,
                streams_session_timeout: milliseconds(self.group_streams_session_timeout_ms),
                streams_heartbeat_interval: milliseconds(self.group_streams_heartbeat_interval_ms),
                streams_initial_rebalance_delay: milliseconds(self.group_streams_initial_rebalance_delay_ms),
                streams_assignment_interval: milliseconds(self.group_streams_assignment_interval_ms),
                streams_members_max: self.group_streams_max_size,
                offset_metadata_bytes_max: self.offset_metadata_max_bytes,
                offsets_retention: Duration::from_secs(self.offsets_retention_minutes * 60),
                offsets_retention_check: milliseconds(self.offsets_retention_check_interval_ms),
                ..klamm_coordinator::Settings::default()
            },
            offsets_partitions: self.offsets_topic_num_partitions,
            offsets_replication_factor: self.offsets_topic_replication_factor,
            transactions: transactions::Settings {
                timeout_max: milliseconds(self.transaction_max_timeout_ms),
                id_expiration: milliseconds(self.transactional_id_expiration_ms),
                ..transactions::Settings::default()
            },
            transactions_partitions: self.transaction_state_log_num_partitions,
            transactions_replication_factor: self.transaction_state_log_replication_factor,
            commit_timeout: milliseconds(self.offsets_commit_timeout_ms),
            history_entries: self.group_history_entries,
            history_retention: Duration::from_secs(self.group_history_retention_minutes * 60),
            unowned_warning_delay: milliseconds(self.group_unowned_warning_ms),
            brokers_expected: self.controllers.len(),
        }
    }
}
