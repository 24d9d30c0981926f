//! The broker's membership in the cluster: registers, stores its epoch, keeps the session, and registers again if it
//! must.
//!
//! ```text
//!   Registering ──epoch granted, stored──► InSession ──session ends──► InSession (same epoch, another stream)
//!        ▲                                      │
//!        └────── epoch stale or unknown ────────┘
//! ```
//! A session that ends without a goodbye looks like the death of this process. So it is dropped only when the process
//! dies, or when the stream has failed already.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::api::PartitionStatus;
use klamm_broker::controllers::Controllers;
use klamm_broker::partitions::{LatencyReporter, Partitions};
use klamm_broker::published_image::PublishedImage;
use klamm_controller::{Controller, ControllerClient, Session, SessionError};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{RegisterBrokerRequest, ReplicaLog, SessionHeartbeat, SessionOpen};
use klamm_metadata_records::{Bytes, id_bytes};
use klamm_types::{BrokerEpoch, ClusterId, ErrorCode};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout_at};

use crate::latencies::Assessments;
use crate::lifecycle::directories::DataDirectories;
use crate::recovered::{enter_directories, optional_id};

const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);
const STORE_CHECK_TIMEOUT: Duration = Duration::from_millis(500);
const REGISTER_PAUSE: Duration = Duration::from_millis(50);
const SESSION_DEADLINE: Duration = Duration::from_secs(10);
/// A tenth of the shortest sensible session timeout.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1000);

/// The state of the broker's membership, for readiness and status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    pub epoch: Option<BrokerEpoch>,
    pub in_session: bool,
    pub fenced: bool,
    /// A plan has removed this broker, so it will not register again.
    pub removed: bool,
}

/// Why the broker cannot be a member of the cluster.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("registering this broker: {code}: {message}")]
    Refused { code: ErrorCode, message: String },
    #[error("the controllers refused this node: {0}")]
    Stranger(String),
    #[error(transparent)]
    Directory(#[from] crate::lifecycle::directory::DirectoryError),
}

/// Everything the task needs.
pub(crate) struct Membership {
    /// This node's controller, whose store shows whether the data directory is an old copy.
    pub controller: Option<Controller>,
    pub client: ControllerClient,
    pub controllers: Arc<dyn Controllers>,
    pub partitions: Partitions,
    pub reporter: LatencyReporter,
    pub assessments: Assessments,
    pub published: PublishedImage,
    pub directories: DataDirectories,
    /// The first registration. Later ones update its epochs and log ends.
    pub registration: RegisterBrokerRequest,
    pub epoch: watch::Sender<BrokerEpoch>,
    pub standing: watch::Sender<Standing>,
    /// Gets the request for a goodbye. The answer is the data directories, after the goodbye has been said.
    pub goodbye: oneshot::Receiver<oneshot::Sender<DataDirectories>>,
}

enum SessionOver {
    /// Open another session under the same epoch.
    Again,
    RegisterAgain,
    Goodbye(oneshot::Sender<DataDirectories>),
}

impl Membership {
    /// Runs until a goodbye has been said, or the broker cannot be a member.
    pub async fn run(mut self) -> Result<(), MembershipError> {
        if let Some(controller) = self.controller.take() {
            self.registration.old_copy = self.is_old_copy(&controller).await;
            // A registered broker would truncate the records that the quorum has forgotten.
            controller.wait_while_forked().await;
        }
        loop {
            let epoch = match self.register().await {
                // A removed broker keeps running, because a supervisor would restart a process that exits.
                Err(MembershipError::Refused {
                    code: ErrorCode::BrokerIdNotRegistered,
                    message,
                }) => {
                    tracing::warn!("{message}");
                    self.standing.send_modify(|standing| standing.removed = true);
                    if !self.goodbye.is_terminated()
                        && let Ok(answer) = self.goodbye.await
                    {
                        let _ = answer.send(self.directories);
                    }
                    return Ok(());
                }
                registered => registered?,
            };
            loop {
                match self.session(epoch).await? {
                    SessionOver::Again => {}
                    SessionOver::RegisterAgain => break,
                    SessionOver::Goodbye(answer) => {
                        let _ = answer.send(self.directories);
                        return Ok(());
                    }
                }
            }
            self.wait_until_roles_end(epoch).await;
            let statuses = self.partitions.complete_statuses().await;
            self.renew_logs(&statuses);
        }
    }

    /// Waits for another controller's word on this node's store. Metadata prove that a quorum runs, so the wait ends soon
    /// after they have arrived.
    async fn is_old_copy(&self, controller: &Controller) -> bool {
        let mut published = self.published.watch();
        let has_quorum = async {
            while self.published.image().applied_index() == 0 && published.changed().await.is_ok() {}
            sleep(STORE_CHECK_TIMEOUT).await;
        };
        tokio::select! {
            is_outdated = controller.had_outdated_store() => is_outdated,
            () = has_quorum => false,
        }
    }

    fn renew_logs(&mut self, statuses: &[PartitionStatus]) {
        self.registration.old_copy = false;
        self.registration.short_logs.clear();
        // Open replicas report their own damage. A log that could not be opened has no status, and is still damaged.
        let open: BTreeMap<_, _> = statuses.iter().map(|one| (place_of(one), one.partition)).collect();
        let damaged = &mut self.registration.damaged;
        damaged.retain(|replica| !open.contains_key(&(replica.topic_id.clone(), replica.partition)));
        // A log that no replica uses is still as recovery found it.
        let unused = self.partitions.unused_logs().into_iter();
        let unused = unused.map(|(at, id)| (id_bytes(at.topic.as_bytes()), at.partition.0, optional_id(Some(id))));
        let unused: BTreeSet<_> = unused.collect();
        let is_unused =
            |log: &mut ReplicaLog| unused.contains(&(log.topic_id.clone(), log.partition, log.directory_id.clone()));
        let logs = &mut self.registration.replica_logs;
        let unchanged: Vec<_> = logs.extract_if(.., is_unused).collect();
        renew(logs, statuses);
        for log in logs.iter_mut().filter(|_| self.directories.count() > 1) {
            let partition = open.get(&(log.topic_id.clone(), log.partition));
            log.directory_id = optional_id(partition.and_then(|&at| self.partitions.directory_of(at)));
        }
        logs.extend(unchanged);
    }

    /// Waits until the partitions have applied an image without this registration. Until then their logs may grow, and an
    /// election after a quorum recovery would compare outdated log ends.
    async fn wait_until_roles_end(&mut self, epoch: BrokerEpoch) {
        let mut published = self.published.watch();
        let deadline = Instant::now() + SESSION_DEADLINE;
        while self.is_registered_as(epoch) {
            if !matches!(timeout_at(deadline, published.changed()).await, Ok(Ok(()))) {
                tracing::warn!("registering again, although the metadata still show the refused registration");
                return;
            }
        }
    }

    async fn register(&mut self) -> Result<BrokerEpoch, MembershipError> {
        loop {
            self.directories.drop_failed(self.partitions.directories());
            enter_directories(&mut self.registration, &self.directories);
            if let Some(cluster) = self.directories.first.cluster {
                self.registration.cluster_id = id_bytes(cluster.as_bytes());
            }
            let request = Request::RegisterBroker(self.registration.clone());
            match self
                .controllers
                .submit(request, REGISTER_TIMEOUT)
                .await
                .map(|decided| decided.reply)
            {
                Ok(Reply::RegisterBroker(reply)) => {
                    let code = i16::try_from(reply.error_code).ok().and_then(ErrorCode::from_code);
                    match code.unwrap_or(ErrorCode::UnknownServerError) {
                        ErrorCode::None => {
                            return self
                                .registered(BrokerEpoch(reply.broker_epoch), &reply.cluster_id)
                                .await;
                        }
                        // The session of the previous process has not ended yet, or the quorum is changing its leader.
                        code if code == ErrorCode::DuplicateBrokerRegistration || code.is_retriable() => {
                            tracing::info!(%code, message = reply.error_message, "retrying the registration shortly");
                        }
                        code => {
                            return Err(MembershipError::Refused {
                                code,
                                message: reply.error_message,
                            });
                        }
                    }
                }
                Ok(other) => tracing::warn!(?other, "unexpected response to the registration"),
                Err(error) if error.code == ErrorCode::RequestTimedOut => {
                    tracing::info!(%error, "no controller has registered this broker yet");
                }
                Err(error) => {
                    return Err(MembershipError::Refused {
                        code: error.code,
                        message: error.message,
                    });
                }
            }
            sleep(REGISTER_PAUSE).await;
        }
    }

    /// Stores the new epoch durably, before it is used.
    async fn registered(&mut self, epoch: BrokerEpoch, cluster: &[u8]) -> Result<BrokerEpoch, MembershipError> {
        let cluster = ClusterId::from_slice(cluster)
            .or(self.directories.first.cluster)
            .unwrap_or_default();
        self.directories.drop_failed(self.partitions.directories());
        self.directories.join(cluster.into()).await?;
        self.directories.update(move |one| one.store_epoch(epoch)).await?;
        for offline in &self.directories.offline {
            if let Some((id, reason)) = offline.id.zip(offline.failure.as_deref()) {
                self.partitions.fail_directory(id, reason);
            }
        }
        tracing::info!(%epoch, "registered");
        drop(self.partitions.registered(cluster, epoch));
        self.epoch.send_replace(epoch);
        self.standing.send_modify(|standing| standing.epoch = Some(epoch));
        Ok(epoch)
    }

    async fn session(&mut self, epoch: BrokerEpoch) -> Result<SessionOver, MembershipError> {
        let open = SessionOpen {
            cluster_id: self.registration.cluster_id.clone(),
            broker: self.registration.broker,
            broker_epoch: epoch.0,
            incarnation: self.registration.incarnation.clone(),
            applied_index: self.published.image().applied_index(),
        };
        let opened = tokio::select! {
            opened = self.client.open_session(open, SESSION_DEADLINE) => opened,
            Ok(answer) = &mut self.goodbye, if !self.goodbye.is_terminated() => return Ok(SessionOver::Goodbye(answer)),
        };
        match opened {
            Ok(session) => {
                self.standing.send_modify(|standing| standing.in_session = true);
                let over = self.keep(session, epoch).await;
                self.standing.send_modify(|standing| standing.in_session = false);
                Ok(over)
            }
            Err(SessionError::Deadline { last }) => {
                tracing::warn!(
                    last,
                    "no active controller for {SESSION_DEADLINE:?}; the broker continues to serve"
                );
                Ok(SessionOver::Again)
            }
            Err(SessionError::Refused { code, message }) => {
                tracing::info!(%code, message, "the session was refused; registering again");
                Ok(SessionOver::RegisterAgain)
            }
            Err(SessionError::Stranger(reason)) => Err(MembershipError::Stranger(reason)),
        }
    }

    /// Sends heartbeats until the session is over.
    async fn keep(&mut self, mut session: Session, epoch: BrokerEpoch) -> SessionOver {
        let mut beat = interval(HEARTBEAT_INTERVAL);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut published = self.published.watch();
        let mut due = Instant::now();
        loop {
            tokio::select! {
                _ = beat.tick() => {}
                Ok(()) = published.changed() => {}
                Ok(answer) = &mut self.goodbye, if !self.goodbye.is_terminated() => {
                    session.goodbye().await;
                    return SessionOver::Goodbye(answer);
                }
                next = session.next() => match next {
                    Ok(reply) => {
                        self.standing.send_modify(|standing| standing.fenced = reply.fenced);
                        self.assessments.keep(reply.assessment);
                        continue;
                    }
                    Err(end) => {
                        tracing::info!("the session with the controller ended: {end}");
                        return SessionOver::Again;
                    }
                },
            }
            let heartbeat = SessionHeartbeat {
                applied_index: self.published.image().applied_index(),
                ready: self.is_registered_as(epoch),
                report: Some(self.reporter.report(due.elapsed())),
            };
            let sent = tokio::time::timeout(HEARTBEAT_TIMEOUT, session.heartbeat(heartbeat)).await;
            // Waiting for the stream is no pause of this process.
            due = Instant::now() + HEARTBEAT_INTERVAL;
            if !matches!(sent, Ok(Ok(()))) {
                tracing::info!("a heartbeat could not be sent; looking for the active controller");
                return SessionOver::Again;
            }
        }
    }

    fn is_registered_as(&self, epoch: BrokerEpoch) -> bool {
        let image = self.published.image();
        let own = image.broker(klamm_types::NodeId(self.registration.broker));
        own.is_some_and(|broker| broker.epoch == epoch)
    }
}

fn place_of(status: &PartitionStatus) -> (Bytes, i32) {
    (
        id_bytes(status.partition.topic.as_bytes()),
        status.partition.partition.0,
    )
}

/// Updates the log ends for another registration: they are the current ones, not those at the start of the process.
/// Logs that have since moved away or been deleted are left out.
fn renew(logs: &mut Vec<ReplicaLog>, statuses: &[PartitionStatus]) {
    let mut known: BTreeMap<(Bytes, i32), ReplicaLog> = logs
        .drain(..)
        .map(|log| ((log.topic_id.clone(), log.partition), log))
        .collect();
    for status in statuses {
        let place = place_of(status);
        let before = known.get(&place);
        let log = ReplicaLog {
            topic_id: place.0.clone(),
            partition: place.1,
            highest_leader_epoch: before
                .map_or(-1, |log| log.highest_leader_epoch)
                .max(status.last_epoch.0),
            last_epoch: status.last_epoch.0,
            endorsed_epoch: status.endorsed_epoch.map(|epoch| epoch.0),
            log_end_offset: status.log_end_offset.0,
            unflushed: before.is_some_and(|log| log.unflushed),
            ..Default::default()
        };
        known.insert(place, log);
    }
    logs.extend(statuses.iter().filter_map(|status| known.remove(&place_of(status))));
}

#[cfg(test)]
mod tests {
    use klamm_broker::api::PartitionRole;
    use klamm_types::{LeaderEpoch, Offset, PartitionId, TopicId, TopicPartition};

    use super::*;
    use crate::metrics::tests::status;

    fn log(topic: u128, (highest_leader_epoch, last_epoch, log_end_offset): (i32, i32, i64)) -> ReplicaLog {
        ReplicaLog {
            topic_id: id_bytes(TopicId::from_u128(topic).as_bytes()),
            partition: 0,
            highest_leader_epoch,
            last_epoch,
            log_end_offset,
            ..Default::default()
        }
    }

    #[test]
    fn who_registers_again_tells_where_its_logs_end_by_now() {
        let now = |topic, role, epoch, end| PartitionStatus {
            partition: TopicPartition {
                topic: TopicId::from_u128(topic),
                partition: PartitionId(0),
            },
            last_epoch: LeaderEpoch(epoch),
            log_end_offset: Offset(end),
            ..status(role, &[1])
        };
        let mut logs = vec![log(1, (3, 2, 10)), log(2, (3, 3, 10)), log(3, (1, 1, 5))];
        let statuses = [
            now(1, PartitionRole::Leader, 2, 90),
            now(2, PartitionRole::Stopped, 4, 30),
            now(4, PartitionRole::Follower, 6, 7),
        ];
        renew(&mut logs, &statuses);
        let expected = [log(1, (3, 2, 90)), log(2, (4, 4, 30)), log(4, (6, 6, 7))];
        assert_eq!(logs, expected);
    }
}
