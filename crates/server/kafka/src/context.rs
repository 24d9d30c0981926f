//! The context of a request: the broker, the settings, and the listener and connection of the client.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use klamm_broker::backend::{
    Backend, Backups, Groups, LocalNode, Metadata, Mirrors, Producers, Quorum, Records, Scrub, Shares, Transactions,
};
use klamm_broker::connection_limit::ConnectionLimit;
use klamm_broker::memory::{Lease, ResponseMemory};
use klamm_coordinator::resets::Activity;
use klamm_coordinator::{Call, share};
use klamm_metadata::Image;
use klamm_metadata::config::BrokerOverrides;
use klamm_security::Principal;
use klamm_security::sasl::token::TOKEN_BYTES_MAX;
use klamm_trace::Tracer;
use klamm_transport::HangUps;
use klamm_types::Moment;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::LogLimit;
use crate::api::metadata::AutoCreate;
use crate::api::streams_groups::Attempts;
use crate::audit::Audit;
use crate::failed_logins::FailedLogins;
use crate::failover::Usage;
use crate::fetch_sessions::{self, Limits, Sessions};
use crate::loggers::LoggerLevels;
use crate::metrics::Metrics;
use crate::net::{Budget, Listener};
use crate::passwords::Passwords;
use crate::prompts::{Peer, Prompts};
use crate::quotas::{Account, Buckets};
use crate::refused_batches::RefusedBatches;
use crate::session::Session;
use crate::settings::Settings;
use crate::shards::Shards;
use crate::share_sessions::{self, ConnectionId};

/// Memory for requests before the login, over all connections. Each also has 4 KiB of its own, in which passwords and most
/// tokens fit.
const LOGIN_MEMORY_BYTES: usize = 16 << 20;
/// Connections that may show a longer token at the same time: as many as that memory is enough for.
const TOKEN_PERMITS: usize = LOGIN_MEMORY_BYTES / TOKEN_BYTES_MAX;
/// Clients that were refused keep their permit until they have the answer, and others may be behind the same address.
const TOKEN_PERMITS_PER_ADDRESS: usize = TOKEN_PERMITS / 4;
/// Coordinators notice the death of a connection's further share group members only by their missed heartbeats.
const SHARE_MEMBERS_MAX: usize = 32;

/// Shared by all connections.
pub(crate) struct Shared {
    /// Private, so that handlers ask [`Client`] for the part that they need.
    backend: Arc<dyn Backend>,
    pub settings: Settings,
    pub budget: Budget,
    /// For answering requests that have many entries.
    pub entry_budget: Budget,
    /// Limits the part of `budget` that throttled connections occupy, so that they cannot stall other clients.
    pub paused_budget: Budget,
    /// For clients that have not logged in, so that strangers take no memory from others.
    pub login_budget: Budget,
    /// For those of them that show a long token. Each address has only a few permits.
    pub token_limit: Arc<ConnectionLimit>,
    pub responses: Arc<ResponseMemory>,
    /// Signals that a connection was refused because of `connections_max`.
    pub crowded: Notify,
    pub auto_create: AutoCreate,
    pub streams_topics: Mutex<Attempts>,
    pub metrics: Arc<Metrics>,
    pub tracer: Tracer,
    pub passwords: Passwords,
    pub login_log: LogLimit,
    pub limit_log: LogLimit,
    pub audit: Audit,
    pub buckets: Arc<Buckets>,
    pub prompts: Prompts,
    pub hang_ups: HangUps,
    pub logger_levels: watch::Sender<LoggerLevels>,
    failed_logins: Mutex<FailedLogins>,
    fetch_sessions: Shards<Sessions>,
    share_sessions: Shards<share_sessions::Sessions>,
    next_connection: AtomicU64,
    started: Instant,
}

impl Shared {
    pub fn new(backend: Arc<dyn Backend>, settings: Settings, metrics: Arc<Metrics>) -> Self {
        // The largest request must fit, or it would wait for memory until it times out.
        let memory = settings
            .request_memory_bytes_max
            .max(settings.request_bytes_max.saturating_add(8192));
        let budget = Budget::new(memory, settings.request_memory_wait_max);
        let limits = Limits {
            sessions_max: settings.fetch_sessions_max,
            memory_bytes_max: settings.fetch_sessions_memory_bytes_max,
        };
        let share_limits = share_sessions::Counts {
            sessions: settings.share_sessions_max,
            partitions: share_sessions::PARTITIONS_MAX,
        };
        let responses = metrics
            .responses
            .get_or_init(|| ResponseMemory::new(settings.response_memory_bytes_max));
        Self {
            responses: Arc::clone(responses),
            crowded: Notify::new(),
            tracer: backend.tracer(),
            hang_ups: backend.hang_ups(),
            backend,
            budget,
            entry_budget: Budget::new(memory, settings.request_memory_wait_max),
            paused_budget: Budget::new(memory / 4, Duration::ZERO),
            login_budget: Budget::new(LOGIN_MEMORY_BYTES, settings.request_memory_wait_max),
            token_limit: ConnectionLimit::new(TOKEN_PERMITS, TOKEN_PERMITS_PER_ADDRESS),
            settings,
            auto_create: AutoCreate::default(),
            streams_topics: Mutex::default(),
            buckets: Arc::new(Buckets::new(metrics.clone())),
            fetch_sessions: Shards::new(&metrics.fetch_sessions, || Sessions::new(limits)),
            share_sessions: Shards::new(&metrics.share_sessions, || share_sessions::Sessions::new(share_limits)),
            metrics,
            passwords: Passwords::default(),
            login_log: LogLimit::default(),
            limit_log: LogLimit::default(),
            audit: Audit::default(),
            prompts: Prompts::default(),
            logger_levels: watch::Sender::default(),
            failed_logins: Mutex::default(),
            next_connection: AtomicU64::new(0),
            started: Instant::now(),
        }
    }

    pub fn metadata(&self) -> &dyn Metadata {
        self.backend.as_ref()
    }

    /// Numbers the connections in the order in which they were opened.
    pub fn next_connection(&self) -> ConnectionId {
        ConnectionId(self.next_connection.fetch_add(1, Ordering::Relaxed))
    }

    /// Applies the address's connection quota. Returns false if the connection must be closed.
    pub async fn admit_connection(&self, address: IpAddr) -> bool {
        let quotas = self.backend.image().quotas().clone();
        self.buckets.admit_connection(&quotas, address).await
    }

    /// Takes a decision about the fetch session with this id.
    pub fn with_fetch_sessions<T>(&self, id: i32, decide: impl FnOnce(&mut Sessions, Moment) -> T) -> T {
        self.fetch_sessions
            .with(fetch_sessions::shard_key(id), |sessions| decide(sessions, self.now()))
    }

    /// Takes a decision about a member's share session.
    pub fn with_share_sessions<T>(
        &self,
        key: &share_sessions::Key,
        decide: impl FnOnce(&mut share_sessions::Sessions) -> T,
    ) -> T {
        self.share_sessions.with(key, |sessions| {
            let decided = decide(sessions);
            self.release_ended(sessions);
            decided
        })
    }

    /// Releases the record locks of ended sessions. Their shard is still locked, so a fetch of the member's next session
    /// cannot overtake the release.
    fn release_ended(&self, sessions: &mut share_sessions::Sessions) {
        for ended in sessions.take_ended() {
            self.backend
                .release_locks(&ended.key.group, &ended.key.member, &ended.partitions);
        }
    }

    /// The node settings that were changed at run time.
    pub fn overrides(&self) -> BrokerOverrides {
        self.backend.image().broker_overrides(self.backend.node_id())
    }

    /// Counts a login that failed, and returns how long its answer must wait.
    pub fn failed_login(&self, address: IpAddr) -> Duration {
        let now = self.now();
        self.failed_logins.lock().count(address, now)
    }

    pub fn now(&self) -> Moment {
        Moment::default() + self.started.elapsed()
    }
}

/// One connected client.
pub(crate) struct Client {
    pub shared: Arc<Shared>,
    pub listener: Arc<Listener>,
    pub connection: ConnectionId,
    /// The local address at which the connection arrived.
    pub local: SocketAddr,
    /// The client's address.
    pub peer: SocketAddr,
    /// The idle timeout that was in effect when the client connected.
    pub idle_max: Duration,
    pub session: Session,
    pub peer_state: Peer,
    pub usage: Usage,
    pub response_memory: Lease,
    pub refused_batches: Mutex<RefusedBatches>,
    /// As of the latest Produce request.
    pub sender: Mutex<Option<Arc<klamm_broker::api::Sender>>>,
    /// Tells offset resets from the commits of consumers.
    pub group_activity: Mutex<Activity>,
    /// Set by the first request that arrives while the cluster has quotas.
    pub account: OnceLock<Arc<Account>>,
    pub share_connection: ShareConnection,
}

/// The parts of share groups that end with a connection.
#[derive(Default)]
pub(crate) struct ShareConnection {
    /// Set by the first ShareFetch request.
    with_sessions: OnceLock<ConnectionId>,
    /// The group and id of each member that sends its heartbeats here.
    members: Mutex<BTreeSet<(String, String)>>,
}

impl Client {
    pub fn local_node(&self) -> &dyn LocalNode {
        self.shared.backend.as_ref()
    }

    pub fn metadata(&self) -> &dyn Metadata {
        self.shared.backend.as_ref()
    }

    pub fn records(&self) -> &dyn Records {
        self.shared.backend.as_ref()
    }

    pub fn producers(&self) -> &dyn Producers {
        self.shared.backend.as_ref()
    }

    pub fn groups(&self) -> &dyn Groups {
        self.shared.backend.as_ref()
    }

    pub fn shares(&self) -> &dyn Shares {
        self.shared.backend.as_ref()
    }

    pub fn share_connection(&self) -> ConnectionId {
        *self.share_connection.with_sessions.get_or_init(|| self.connection)
    }

    /// Notes a successful heartbeat. A negative epoch means that the member has left.
    pub fn note_share_heartbeat(&self, group: &str, member: &str, member_epoch: i32) {
        let (key, mut members) = (
            (group.to_owned(), member.to_owned()),
            self.share_connection.members.lock(),
        );
        if member_epoch < 0 {
            members.remove(&key);
        } else if members.len() < SHARE_MEMBERS_MAX {
            members.insert(key);
        }
    }

    /// Makes up for a pause of this connection, during which its share sessions cannot acknowledge records.
    pub fn extend_locks(&self, pause: Duration) {
        if let Some(&connection) = self.share_connection.with_sessions.get() {
            let mut own = Vec::new();
            self.shared
                .share_sessions
                .for_each(|sessions| own.extend(sessions.of_connection(connection)));
            for (key, partitions) in own {
                self.shares().extend_locks(&key.group, &key.member, &partitions, pause);
            }
        }
    }

    /// Ends the share sessions that this connection has opened, and tells the coordinators of its members.
    pub fn end_share_sessions(&self) {
        let (members, connection) = (
            std::mem::take(&mut *self.share_connection.members.lock()),
            self.connection.0,
        );
        for (group, member) in members {
            let call = Call::share(group, share::Request::Disconnected { member, connection });
            // If the call fails, the coordinator still notices the missed heartbeat.
            tokio::spawn(self.groups().coordinate(call));
        }
        if let Some(&connection) = self.share_connection.with_sessions.get() {
            self.shared.share_sessions.for_each(|sessions| {
                sessions.disconnect(connection);
                self.shared.release_ended(sessions);
            });
        }
    }

    pub fn transactions(&self) -> &dyn Transactions {
        self.shared.backend.as_ref()
    }

    pub fn mirrors(&self) -> Option<Arc<dyn Mirrors>> {
        self.shared.backend.mirrors().get()
    }

    pub fn backups(&self) -> Option<Arc<dyn Backups>> {
        self.shared.backend.backups()
    }

    pub fn scrub(&self) -> Option<&dyn Scrub> {
        self.shared.backend.scrub()
    }

    pub fn quorum(&self) -> &dyn Quorum {
        self.shared.backend.as_ref()
    }

    /// Who is connected.
    pub fn principal(&self) -> Principal {
        self.session.principal()
    }

    pub fn image(&self) -> Arc<Image> {
        self.shared.backend.image()
    }
}
