//! The producer's way to the coordinators of its transactions and of groups: finds them, and repeats requests for as long
//! as `judge` says so, up to `api_timeout`.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_types::{ErrorCode, NodeId};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::error::TransactionError;
use super::judge::{Failure, Step, Verdict, is_inconclusive, judge};
use super::requests::{self, Answered, GroupOffsets};
use crate::client::Client;
use crate::consumer::TopicPartition;
use crate::consumer::group::{CoordinatorKind, FoundCoordinator, find_coordinator_of};
use crate::error::RequestError;
use crate::net::Connection;
use crate::producer::core::{Identity, TransactionVersion};
use crate::runtime::{sleep, timeout};

/// The level of the feature `transaction.version` from which on producers use transaction version 2.
const TRANSACTION_V2_LEVEL: i16 = 2;
/// A cluster that completes the transaction before needs only some milliseconds.
const RETRY_FIRST: Duration = Duration::from_millis(2);

/// After this time without an answer, other brokers are asked whether the coordinator has moved.
const SLOW_AFTER: Duration = Duration::from_millis(250);

type Key = (CoordinatorKind, String);

pub(in crate::producer) struct Coordinator {
    client: Client,
    id: String,
    transaction_timeout: Duration,
    /// Where the coordinators were found. Locked during each call, so that the calls of a producer reach the cluster in
    /// their order.
    nodes: Mutex<BTreeMap<Key, NodeId>>,
}

impl Coordinator {
    pub fn new(client: Client, id: String, transaction_timeout: Duration) -> Coordinator {
        Coordinator {
            client,
            id,
            transaction_timeout,
            nodes: Mutex::new(BTreeMap::new()),
        }
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    fn own(&self) -> Key {
        (CoordinatorKind::Transaction, self.id.clone())
    }

    fn timeout(&self) -> Duration {
        self.client.config().request_timeout
    }

    /// Registers the producer. This aborts the open transaction of an earlier one and fences it.
    #[inline(never)]
    pub fn init(
        &self,
        current: Option<Identity>,
    ) -> BoxFuture<'_, Result<(Identity, TransactionVersion), TransactionError>> {
        Box::pin(async move {
            let attempt = |connection: Connection| async move {
                // An epoch that was given for one version is valid in both, so it's enough to choose here.
                let transaction_version = match connection.versions().transaction_level() {
                    TRANSACTION_V2_LEVEL.. => TransactionVersion::V2,
                    _ => TransactionVersion::V1,
                };
                let timeout = self.timeout();
                let asked = requests::init(&connection, &self.id, self.transaction_timeout, current, timeout);
                let (code, identity) = asked.await?;
                Ok((code, (identity, transaction_version)))
            };
            Ok(self.call(Step::Init, self.own(), attempt).await?)
        })
    }

    pub async fn add_partitions(
        &self,
        identity: Identity,
        partitions: &[TopicPartition],
    ) -> Result<(), TransactionError> {
        let attempt = |connection: Connection| async move {
            requests::add_partitions(&connection, &self.id, identity, partitions, self.timeout()).await
        };
        Ok(self.call(Step::AddPartitions, self.own(), attempt).await?)
    }

    #[inline(never)]
    pub(super) fn commit_offsets<'a>(
        &'a self,
        identity: Identity,
        transaction_version: TransactionVersion,
        commit: &'a GroupOffsets,
    ) -> BoxFuture<'a, Result<(), TransactionError>> {
        Box::pin(async move {
            let group_id = commit.group.group_id.as_str();
            if transaction_version == TransactionVersion::V1 {
                let attempt = |connection: Connection| async move {
                    requests::add_offsets(&connection, &self.id, identity, group_id, self.timeout()).await
                };
                self.call(Step::AddOffsets, self.own(), attempt).await?;
            }
            let producer = (identity, transaction_version);
            let attempt = |connection: Connection| async move {
                requests::commit_offsets(&connection, &self.id, producer, commit, self.timeout()).await
            };
            let group = (CoordinatorKind::Group, group_id.to_owned());
            Ok(self.call(Step::CommitOffsets, group, attempt).await?)
        })
    }

    /// Commits or aborts. Returns the identity for the next transaction.
    pub(super) async fn end(
        &self,
        identity: Identity,
        transaction_version: TransactionVersion,
        committed: bool,
    ) -> Result<Identity, Failure> {
        let producer = (identity, transaction_version);
        let attempt = |connection: Connection| async move {
            requests::end(&connection, &self.id, producer, committed, self.timeout()).await
        };
        let step = if committed { Step::Commit } else { Step::Abort };
        self.call(step, self.own(), attempt).await
    }

    async fn call<T, F>(&self, step: Step, key: Key, attempt: impl Fn(Connection) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Answered<T>>,
    {
        let mut nodes = self.nodes.lock().await;
        let config = self.client.config();
        let (begin, doing, mut pause) = (Instant::now(), step.doing(), RETRY_FIRST);
        let mut in_doubt = false;
        loop {
            let answered = match self.connect(&mut nodes, &key).await {
                Ok(Found::At(connection)) => {
                    let node = nodes.get(&key).copied();
                    let answered = unless_moved(attempt(connection), || self.has_moved(&key, node)).await;
                    in_doubt |= match &answered {
                        Some(Ok((code, _))) => is_inconclusive(*code),
                        Some(Err(failure)) => failure.may_have_had_effect(),
                        None => true,
                    };
                    match answered {
                        Some(answered) => answered.map(|(code, value)| (code, Some(value))),
                        None => Ok((ErrorCode::NotCoordinator, None)),
                    }
                }
                Ok(Found::Refused(code)) => Ok((code, None)),
                Err(failure) => Err(failure),
            };
            let failed = |error| Err(Failure { error, in_doubt });
            let cause = match answered {
                Ok((code, value)) => match (judge(step, code), value) {
                    (Verdict::Done, Some(value)) => return Ok(value),
                    (Verdict::Abort, _) => return failed(TransactionError::MustAbort { doing, code }),
                    (Verdict::Fenced, _) => return failed(TransactionError::Fenced),
                    (Verdict::Refused, _) => return failed(TransactionError::Refused { doing, code }),
                    (Verdict::Retry, _) => None,
                    (Verdict::Move | Verdict::Done, _) => {
                        nodes.remove(&key);
                        None
                    }
                },
                Err(failure) if failure.is_retriable() => {
                    tracing::debug!(error = %failure, "{doing} failed");
                    nodes.remove(&key);
                    self.client.refresh();
                    Some(Arc::new(failure))
                }
                Err(failure) => {
                    let cause = Arc::new(failure);
                    return failed(TransactionError::Request { doing, cause });
                }
            };
            let waited = begin.elapsed();
            if waited >= config.api_timeout {
                return failed(if step.adds() {
                    TransactionError::Incomplete { doing, waited, cause }
                } else {
                    TransactionError::Unavailable { doing, waited, cause }
                });
            }
            sleep(pause).await;
            pause = (pause * 2).min(config.retry_backoff.max(RETRY_FIRST));
        }
    }

    /// A connection to the coordinator, which is looked up if it isn't known.
    async fn connect(&self, nodes: &mut BTreeMap<Key, NodeId>, key: &Key) -> Result<Found, RequestError> {
        if let Some(&node) = nodes.get(key) {
            return self.client.connection(node).await.map(Found::At);
        }
        let found = self.find(key, None).await?;
        if found.code.is_error() {
            return Ok(Found::Refused(found.code));
        }
        let connection = self.client.connection(found.node).await?;
        nodes.insert(key.clone(), found.node);
        Ok(Found::At(connection))
    }

    async fn find(&self, key: &Key, first: Option<NodeId>) -> Result<FoundCoordinator, RequestError> {
        let timeout = self.timeout();
        let ask = |anyone: Connection| async move { find_coordinator_of(&anyone, key.0, &key.1, timeout).await };
        self.client.ask_any(first, ask).await
    }

    /// Whether another broker than this one has become the coordinator.
    async fn has_moved(&self, key: &Key, node: Option<NodeId>) -> bool {
        // The broker itself may not know it.
        let cluster = self.client.cluster();
        let other = cluster.brokers.keys().copied().find(|&other| Some(other) != node);
        let found = self.find(key, other).await;
        found.is_ok_and(|found| !found.code.is_error() && Some(found.node) != node)
    }
}

/// Waits for an answer of a coordinator. `None` if the coordinator has moved meanwhile: a broker that hangs or is cut off may
/// never answer. The request can be repeated, also if it was carried out.
async fn unless_moved<T, F>(answered: impl Future<Output = T>, has_moved: impl Fn() -> F) -> Option<T>
where
    F: Future<Output = bool>,
{
    let mut answered = pin!(answered);
    loop {
        if let Ok(answered) = timeout(SLOW_AFTER, &mut answered).await {
            return Some(answered);
        }
        tokio::select! {
            answered = &mut answered => return Some(answered),
            moved = has_moved() => if moved { return None },
        }
    }
}

enum Found {
    At(Connection),
    Refused(ErrorCode),
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_broker_that_hangs_is_left_once_the_coordinator_has_moved() {
        let asked = AtomicU32::new(0);
        let moves_later = || ready(asked.fetch_add(1, Ordering::Relaxed) == 1);
        assert_eq!(unless_moved(pending::<()>(), moves_later).await, None);
        assert_eq!(asked.into_inner(), 2);
        let slow = async {
            sleep(SLOW_AFTER * 2).await;
            7
        };
        assert_eq!(unless_moved(slow, || ready(false)).await, Some(7));
        assert_eq!(unless_moved(ready(8), pending).await, Some(8));
    }
}
