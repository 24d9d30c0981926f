//! Carries the loads and writes of this broker's share-partitions to the coordinators of their groups.
//!
//! A group's waiting requests travel together and share a commit. Groups travel separately, so that a slow shard delays
//! no other shard. Requests are repeated across a coordinator failover, which is safe because the state has a version.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use klamm_coordinator::share::Store;
use klamm_coordinator::{Call, Reply};
use klamm_sharing::{StoreError, StoreReply, StoreRequest};
use klamm_types::{NodeId, TopicPartition};
use tokio::time::{sleep, timeout};

use super::shards::leader_of;
use super::{Inner, OFFSETS_TOPIC};
use crate::partitions::ShareStoreCall;

/// The requests in one message. Even the largest states then fit into [`super::peers::MESSAGE_BYTES_MAX`].
const REQUESTS_MAX: usize = 64;
/// How long a request is repeated before its share-partition gets [`StoreError::Unavailable`].
const TIMEOUT: Duration = Duration::from_secs(5);
/// The metadata do not show when a new coordinator has finished loading, so it is polled at least this far apart.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// A longer pause is the time since the first attempt, divided by this number.
const PAUSE_DIVISOR: u32 = 8;

pub(super) type Outcome = Result<StoreReply, StoreError>;

/// Serves the share-partitions until the node stops.
pub(super) async fn run(inner: Weak<Inner>) {
    let Some(strong) = inner.upgrade() else { return };
    let (partitions, mut stopping) = (strong.partitions.clone(), strong.stopping.subscribe());
    drop(strong);
    loop {
        let calls = tokio::select! {
            _ = stopping.changed() => return,
            calls = partitions.share_store_calls() => calls,
        };
        let Some(inner) = inner.upgrade() else { return };
        let mut groups = BTreeMap::<Arc<str>, Vec<ShareStoreCall>>::new();
        for call in calls {
            groups.entry(call.group.clone()).or_default().push(call);
        }
        for (group, mut calls) in groups {
            while !calls.is_empty() {
                let batch = calls.split_off(calls.len().saturating_sub(REQUESTS_MAX));
                tokio::spawn(serve(inner.clone(), group.clone(), batch));
            }
        }
    }
}

async fn serve(inner: Arc<Inner>, group: Arc<str>, mut calls: Vec<ShareStoreCall>) {
    let mut stopping = inner.stopping.subscribe();
    tokio::select! {
        _ = timeout(TIMEOUT, repeat(&inner, &group, &mut calls)) => {}
        _ = stopping.wait_for(|is_stopping| *is_stopping) => {}
    }
    for call in calls {
        inner.partitions.share_stored(call.id, Err(StoreError::Unavailable));
    }
}

/// Answers and removes calls until none is left. A change of the coordinator cuts an attempt or a pause short.
async fn repeat(inner: &Inner, group: &str, calls: &mut Vec<ShareStoreCall>) {
    let began = tokio::time::Instant::now();
    loop {
        let coordinator = coordinator_of(inner, group);
        let outcomes = tokio::select! {
            biased;
            outcomes = attempt(inner, coordinator, group, calls) => outcomes,
            () = moved(inner, group, coordinator) => continue,
        };
        let mut outcomes = outcomes.into_iter();
        for call in std::mem::take(calls) {
            match outcomes.next() {
                None | Some(Err(StoreError::Unavailable)) => calls.push(call),
                Some(outcome) => inner.partitions.share_stored(call.id, outcome),
            }
        }
        if calls.is_empty() {
            return;
        }
        tokio::select! {
            () = sleep(PAUSE_MIN.max(began.elapsed() / PAUSE_DIVISOR)) => {}
            () = moved(inner, group, coordinator) => {}
        }
    }
}

/// One outcome for each call; empty if the coordinator did not answer.
async fn attempt(inner: &Inner, coordinator: Option<NodeId>, group: &str, calls: &[ShareStoreCall]) -> Vec<Outcome> {
    let requests = calls
        .iter()
        .map(|call| (call.partition, call.request.clone()))
        .collect();
    match coordinator {
        Some(node) if node == inner.node => store_here(inner, group, requests).await,
        Some(node) => inner
            .peers
            .store_share_state(node, group, requests)
            .await
            .unwrap_or_default(),
        None => Vec::new(),
    }
}

/// Passes requests to the group's shard on this broker.
pub(super) async fn store_here(
    inner: &Inner,
    group: &str,
    requests: Vec<(TopicPartition, StoreRequest)>,
) -> Vec<Outcome> {
    let calls = requests.into_iter().map(|(partition, request)| async move {
        let store = Store {
            group: group.to_owned(),
            partition,
            request,
        };
        match inner.groups.call(inner, group, Call::ShareStore(Box::new(store))).await {
            Ok(Reply::ShareStore(outcome)) => outcome,
            _ => Err(StoreError::Unavailable),
        }
    });
    join_all(calls).await
}

fn coordinator_of(inner: &Inner, group: &str) -> Option<NodeId> {
    leader_of(&inner.published.image(), OFFSETS_TOPIC, group).ok()
}

/// Waits until the metadata name another coordinator.
async fn moved(inner: &Inner, group: &str, from: Option<NodeId>) {
    let mut published = inner.published.watch();
    if published
        .wait_for(|_| coordinator_of(inner, group) != from)
        .await
        .is_err()
    {
        // The node is stopping.
        std::future::pending::<()>().await;
    }
}
