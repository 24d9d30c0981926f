//! Request faults of development clusters: a request fails, its response is lost, or its transaction ends under it.
//!
//! This module only applies faults. A [`FaultSource`] chooses them, and only the nodes that `klamm dev` starts install
//! one. Without a source, a request costs one look at a static.

mod offsets;
mod refusal;
mod summary;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use klamm_coordinator::transactions::{self, Call, Described, End, Init, State};
use klamm_coordinator::{Outcome, Producer};
use klamm_types::ErrorCode;
use klamm_wire::ApiKey;
use serde::{Deserialize, Serialize};

use super::request::{Answer, Reply, Request, RequestError, Served, Started};
use crate::context::Client;
use crate::dispatch;
use summary::Summary;

/// From this version on, EndTxn raises the producer's epoch, as a timeout does.
const END_WITH_NEW_EPOCH: i16 = 5;

static SOURCE: OnceLock<Box<dyn FaultSource>> = OnceLock::new();
static NEXT_REQUEST: AtomicU64 = AtomicU64::new(0);

/// Chooses the faults of requests.
pub trait FaultSource: Send + Sync {
    /// Whether [`FaultSource::choose`] wants to see this client's requests of an API.
    fn watches(&self, stage: FaultStage, api: ApiKey, client_id: &str) -> bool;

    /// The request waits until this resolves.
    fn choose(&self, stage: FaultStage, subject: &FaultSubject) -> BoxFuture<'static, Option<FaultEffect>>;
}

/// Applies the faults of `source` to all listeners of this process. Only the first call counts.
pub fn install_fault_source(source: Box<dyn FaultSource>) {
    let _ = SOURCE.set(source);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FaultStage {
    /// The request has had no effect yet.
    Before,
    /// The request has succeeded, and its response has not been sent.
    After,
}

/// The parts of a request by which a fault selects it, and which the trace records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultSubject {
    pub api_key: i16,
    pub client_id: String,
    /// The client's address, which identifies the connection.
    pub peer: String,
    pub topics: Vec<String>,
    /// The partitions of each of `topics`.
    pub partitions: Vec<Vec<i32>>,
    /// Set for Produce.
    pub acks: Option<i16>,
    pub groups: Vec<String>,
    pub transactional_ids: Vec<String>,
    /// Set for the heartbeat of a member that has joined its group.
    pub member: Option<String>,
    /// Whether the request would commit an open transaction.
    pub commits: bool,
    /// Identifies the request in the whole cluster.
    pub request: String,
    /// The id and epoch of an idempotent or transactional producer.
    pub producer: Option<(i64, i16)>,
    /// The topics, partitions and offsets that the request commits, accepts or has written.
    pub records: Vec<(String, i32, Range<i64>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultEffect {
    /// The response has this error code.
    Fail(i16),
    /// The connection closes instead of a response.
    Disconnect,
    /// A write is dropped, and its producer gets no error.
    Swallow,
    /// Another producer takes the transactional id before the commit.
    Fence,
    /// The transaction is aborted before the commit.
    TimeOut,
}

/// A request that a fault may hit.
pub(super) struct Watched {
    source: &'static dyn FaultSource,
    client: Arc<Client>,
    summary: Summary,
}

impl Watched {
    pub fn may_delay(request: &Request) -> bool {
        let source = SOURCE.get();
        source.is_some_and(|source| {
            source.watches(FaultStage::Before, request.key, request.client_id().unwrap_or_default())
        })
    }

    pub fn of(client: &Arc<Client>, request: &Request) -> Option<Box<Watched>> {
        let source = SOURCE.get()?.as_ref();
        let watches = |stage| source.watches(stage, request.key, request.client_id().unwrap_or_default());
        if client.listener.is_inside || !(watches(FaultStage::Before) || watches(FaultStage::After)) {
            return None;
        }
        let mut summary = Summary::of(request, &client.image())?;
        summary.subject.peer = client.peer.to_string();
        summary.subject.request = format!(
            "{}-{}",
            std::process::id(),
            NEXT_REQUEST.fetch_add(1, Ordering::Relaxed)
        );
        Some(Box::new(Watched {
            source,
            client: client.clone(),
            summary,
        }))
    }

    /// Takes the place of [`dispatch::start_produce`].
    pub fn start_produce(mut self: Box<Self>, request: Request) -> BoxFuture<'static, Result<Started, RequestError>> {
        Box::pin(async move {
            let replacement = match self.choose(FaultStage::Before).await {
                Some(FaultEffect::Fail(code)) => {
                    self.keep_order();
                    Some(refusal::instead(&self.summary, code))
                }
                Some(FaultEffect::Swallow) if self.summary.subject.acks == Some(0) => Some(Ok(Reply::Nothing)),
                Some(FaultEffect::Swallow) => Some(refusal::instead(&self.summary, ErrorCode::None.code())),
                _ => None,
            };
            if let Some(answer) = replacement {
                return Ok(Started::InFlight(std::future::ready(answer).boxed()));
            }
            Ok(match dispatch::start_produce(self.client.clone(), request).await? {
                Started::InFlight(answer) => Started::InFlight(Box::pin(async move { self.after(answer.await).await })),
                waiting => waiting,
            })
        })
    }

    /// Takes the place of [`dispatch::answer`].
    pub fn answer(mut self: Box<Self>, request: Request, served: Served) -> BoxFuture<'static, Answer> {
        Box::pin(async move {
            if self.summary.is_incremental_fetch {
                return refusal::end_of_fetch_session(&self.summary);
            }
            let open = self.open_transaction().await;
            self.summary.subject.commits = open.is_some();
            let perform = |request| dispatch::answer(self.client.clone(), request, served);
            match (self.choose(FaultStage::Before).await, open) {
                // The client still needs the list of brokers.
                (Some(FaultEffect::Fail(code)), _) if request.key == ApiKey::Metadata => {
                    return refusal::replacing(&self.summary, perform(request).await?, code);
                }
                (Some(FaultEffect::Fail(code)), _) => return refusal::instead(&self.summary, code),
                (Some(effect), Some(open)) => self.abort(effect, *open).await,
                _ => {}
            }
            let answer = perform(request).await;
            self.after(answer).await
        })
    }

    async fn choose(&self, stage: FaultStage) -> Option<FaultEffect> {
        let Summary { key, subject, .. } = &self.summary;
        if self.source.watches(stage, *key, &subject.client_id) {
            self.source.choose(stage, subject).await
        } else {
            None
        }
    }

    async fn after(&mut self, answer: Answer) -> Answer {
        match &answer {
            Err(_) => return answer,
            Ok(Reply::Frame(_, errors)) if errors.names().is_some() => return answer,
            Ok(Reply::Frame(response, _)) if self.summary.key == ApiKey::Produce => {
                offsets::note_written(&mut self.summary, response);
                self.summary.name_topics(&self.client.image());
            }
            Ok(_) => {}
        }
        match self.choose(FaultStage::After).await {
            Some(FaultEffect::Fail(code)) => refusal::replacing(&self.summary, answer?, code),
            Some(FaultEffect::Disconnect) => Err(RequestError::ResponseLost),
            _ => answer,
        }
    }

    /// The leader never sees a failed batch, and so would accept a new producer's later batches out of order.
    fn keep_order(&self) {
        let (mut refused, now) = (self.client.refused_batches.lock(), self.client.shared.now());
        for topic in &self.summary.topics {
            for (partition, header) in &topic.batches {
                refused.note(topic.key(), *partition, header, now);
            }
        }
    }

    /// The transaction that the request would commit, if this broker coordinates it.
    async fn open_transaction(&self) -> Option<Box<Described>> {
        let producer = self.summary.committer?;
        let id = self.summary.subject.transactional_ids.first()?.clone();
        let described = self.client.transactions().coordinate_transaction(Call::Describe { id });
        match described.await {
            Ok(transactions::Reply::Describe(found)) => {
                Some(found).filter(|found| found.state == Some(State::Ongoing) && found.producer == producer)
            }
            _ => None,
        }
    }

    async fn abort(&self, effect: FaultEffect, open: Described) {
        let call = match effect {
            FaultEffect::Fence => Call::Init(Init {
                id: open.id,
                timeout_ms: open.timeout_ms,
                current: Producer::NONE,
                version: ApiKey::InitProducerId.advertised().max,
            }),
            FaultEffect::TimeOut => Call::End(End {
                id: open.id,
                producer: open.producer,
                outcome: Outcome::Abort,
                version: END_WITH_NEW_EPOCH,
                connection: None,
            }),
            FaultEffect::Fail(_) | FaultEffect::Disconnect | FaultEffect::Swallow => return,
        };
        let code = match self.client.transactions().coordinate_transaction(call).await {
            Ok(transactions::Reply::Init(code, _) | transactions::Reply::End(code, _)) | Err(code) => code,
            Ok(_) => ErrorCode::UnknownServerError,
        };
        // A fence has aborted the transaction even if its markers are still being written.
        if !matches!(code, ErrorCode::None | ErrorCode::ConcurrentTransactions) {
            tracing::warn!(error = code.name(), "a fault may have failed to abort its transaction");
        }
    }
}
