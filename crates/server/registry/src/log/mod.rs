//! The topic `_schemas`, where the registries of all nodes keep their records.
//!
//! # Several writers
//! Any node may write, and yet nothing that contradicts an earlier record ever gets into the topic. It must not, since a
//! registry of Confluent's that reads the same topic, or a copy of it, takes everything in it for valid. So records can't
//! be appended first and judged later, nor stand in transactions that may be aborted. Instead:
//!
//! 1. A writer starts a producer that fences all earlier ones, and sends a record that means nothing. From then on the
//!    leader of the partition refuses what earlier writers send.
//! 2. It reads the topic up to that record. Now it knows everything that was written before.
//! 3. It decides, and sends the result with the same producer. If another writer has done step 1 meanwhile, the leader
//!    refuses the result, and this writer begins again.
//!
//! As long as no other node writes, the first step is not repeated.

mod cluster;
mod reader;
mod writer;

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use klamm_client::admin::{CreateMode, NewTopic};
use klamm_client::{Client, ErrorCode, Offset};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::aside::aside;
use crate::error::RegistryError;
use crate::record::Record;
use crate::state::decide::Decision;
use crate::state::{State, retire_ids};
use crate::subject::DEFAULT_CONTEXT;
use cluster::{ClusterSettings, IdRecorder};
use reader::Reader;
use writer::Claim;

const TOPIC: &str = "_schemas";
/// How long a request may wait for the topic. A partition usually gets a new leader much sooner.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The pauses between attempts to write are random and grow up to this, so that two writers don't fence each other for
/// ever.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Decides what to write. It is called again if another writer was faster.
pub type Decide<T> = Arc<dyn Fn(&State) -> Result<Decision<T>, RegistryError> + Send + Sync>;

/// Returns the reason while the registry must not write.
pub type WriteGuard = Box<dyn Fn() -> Option<String> + Send + Sync>;

pub struct Log {
    guard: WriteGuard,
    own: Box<dyn Fn() -> Option<Client> + Send + Sync>,
    known: Mutex<Known>,
    reader: tokio::sync::Mutex<Reader>,
    /// Locked while this node writes.
    claim: tokio::sync::Mutex<Option<Claim>>,
    ids: Arc<IdRecorder>,
}

/// What was read so far.
#[derive(Default)]
struct Known {
    state: Arc<State>,
    /// Where the last record stands that fences writers, whoever sent it.
    fence: Option<Offset>,
}

impl Known {
    fn reset(&mut self) {
        self.state = Arc::new(self.state.emptied());
        self.fence = None;
    }
}

impl Log {
    pub fn new(own: impl Fn() -> Option<Client> + Send + Sync + 'static, guard: WriteGuard) -> Log {
        Log {
            guard,
            own: Box::new(own),
            known: Mutex::default(),
            reader: tokio::sync::Mutex::default(),
            claim: tokio::sync::Mutex::default(),
            ids: Arc::default(),
        }
    }

    pub fn client(&self) -> Result<Client, RegistryError> {
        (self.own)().ok_or_else(|| unavailable("this node is not ready"))
    }

    /// What earlier requests have read.
    pub fn known(&self) -> Arc<State> {
        Arc::clone(&self.known.lock().state)
    }

    /// A state with everything that was written before this call, by any node. The future is boxed so that the
    /// console does not compile the reader again.
    #[inline(never)]
    pub fn read(&self) -> BoxFuture<'_, Result<Arc<State>, RegistryError>> {
        Box::pin(async move {
            let read = timeout(TIMEOUT, self.read_to_end()).await;
            read.unwrap_or_else(|_| Err(unavailable("reading took too long")))
        })
    }

    /// Fails if an empty state may be wrong: a broker with stale metadata does not know a topic that was just created.
    pub async fn confirm_empty(&self) -> Result<(), RegistryError> {
        if self.reader.lock().await.has_topic() {
            return Ok(());
        }
        // Unlike a description, a dry run reaches the controller.
        let topic = [NewTopic::new(TOPIC).partitions(1).config("cleanup.policy", "compact")];
        let dry_run = self
            .client()?
            .admin()
            .create_topics(&topic, CreateMode::ValidateOnly)
            .await;
        match dry_run.map_err(|error| failed(true, &error))?.pop() {
            Some(Err(error)) if error.is_retriable() || error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                Err(failed(true, &error))
            }
            _ => Ok(()),
        }
    }

    async fn read_to_end(&self) -> Result<Arc<State>, RegistryError> {
        let asked = Instant::now();
        let mut reader = self.reader.lock().await;
        // Another request may have read to the end while this one waited.
        if !reader.has_read_since(asked) {
            reader.read(&self.client()?, &self.known, None).await?;
            // An older node or a mirroring tool may have written ids without recording them.
            self.ids.see(self.known().highest_id_of_any_context());
            if self.ids.is_behind() {
                tokio::spawn(Arc::clone(&self.ids).record(self.client()?));
            }
        }
        Ok(self.known())
    }

    /// Writes what `decide` returns. Returns its reply once that is in the topic.
    pub async fn write<T: Send + 'static>(&self, decide: Decide<T>) -> Result<T, RegistryError> {
        let written = timeout(TIMEOUT, self.write_until_done(&decide)).await;
        let reply = written.unwrap_or_else(|_| Err(unavailable("writing took too long")))?;
        if self.ids.is_behind()
            && let Ok(client) = self.client()
        {
            Arc::clone(&self.ids).record(client).await;
        }
        Ok(reply)
    }

    async fn write_until_done<T: Send + 'static>(&self, decide: &Decide<T>) -> Result<T, RegistryError> {
        // Most programs register what is there already.
        let decision = judge(decide, self.read_to_end().await?).await?;
        if decision.records.is_empty() {
            return Ok(decision.reply);
        }
        let mut held = self.claim.lock().await;
        let begun = Instant::now();
        let mut uncertain = None;
        let mut pause = Duration::from_millis(5);
        loop {
            if let Some(reason) = (self.guard)() {
                return Err(RegistryError::NotPermitted { reason });
            }
            // If this future is dropped on the way, so is the claim: records may still be on their way to the topic.
            let claim = held.take().filter(|claim| self.is_newest(claim) && !claim.is_too_old());
            match self.attempt(claim, decide, &mut uncertain).await {
                Ok((claim, outcome)) => {
                    *held = Some(claim);
                    return outcome;
                }
                Err(error) if !error.is_retriable() || begun.elapsed() > TIMEOUT / 2 => return Err(error),
                Err(error) => tracing::debug!(%error, "writing schemas failed; retrying"),
            }
            sleep(pause.mul_f64(rand::random())).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    fn is_newest(&self, claim: &Claim) -> bool {
        self.known.lock().fence == Some(claim.fence)
    }

    /// Reads through the claim's last record. Fails if another node has taken over.
    async fn catch_up(&self, claim: &Claim) -> Result<Arc<State>, RegistryError> {
        let mut reader = self.reader.lock().await;
        reader.read(&self.client()?, &self.known, Some(claim.last)).await?;
        if !self.is_newest(claim) {
            return Err(unavailable("another node is writing"));
        }
        let state = self.known();
        self.ids.see(state.highest_id_of_any_context());
        Ok(state)
    }

    /// Decides and writes once. The claim comes back with the outcome if it can be used again. `uncertain`: what an earlier
    /// attempt has sent without learning whether it was written.
    async fn attempt<T: Send + 'static>(
        &self,
        claim: Option<Claim>,
        decide: &Decide<T>,
        uncertain: &mut Option<Decision<T>>,
    ) -> Result<(Claim, Result<T, RegistryError>), RegistryError> {
        let mut claim = match claim {
            Some(claim) => claim,
            None => Claim::new(&self.client()?, self.known().fence(DEFAULT_CONTEXT)).await?,
        };
        let settings = ClusterSettings::read(&self.client()?).await?;
        let mut state = self.catch_up(&claim).await?;
        // A topic that holds only this fence has lost all ids, even if this node remembers some of them.
        let kept = if claim.last == Offset(0) {
            0
        } else {
            state.highest_id_of_any_context()
        };
        if settings.highest_id > kept {
            let retired = [retire_ids(settings.highest_id)];
            claim.append(&retired).await.map_err(|failed| failed.error)?;
            state = self.catch_up(&claim).await?;
        }
        // What was sent before the claim can't arrive any more.
        if let Some(decision) = uncertain.take()
            && state.has(&decision.records)
        {
            return Ok((claim, Ok(decision.reply)));
        }
        let decision = match judge(decide, state).await {
            Ok(decision) => decision,
            Err(refused) => return Ok((claim, Err(refused))),
        };
        if let Err(refused) = self.known().check_room(&decision.records, settings.size_max) {
            return Ok((claim, Err(refused)));
        }
        match claim.append(&decision.records).await {
            Ok(()) => {
                self.ids.see(highest_id(&decision.records));
                Ok((claim, Ok(decision.reply)))
            }
            Err(failed) => {
                *uncertain = failed.may_have_had_effect.then_some(decision);
                Err(failed.error)
            }
        }
    }
}

fn highest_id(records: &[Record]) -> u32 {
    let ids = records.iter().filter_map(|record| match record {
        Record::Schema { value, .. } => value.as_ref().map(|registered| registered.id),
        _ => None,
    });
    ids.max().unwrap_or(0)
}

/// Reading and comparing schemas may take a while, during which other requests go on.
async fn judge<T: Send + 'static>(decide: &Decide<T>, state: Arc<State>) -> Result<Decision<T>, RegistryError> {
    let decide = Arc::clone(decide);
    let judged = aside(move || decide(&state)).await;
    judged.unwrap_or_else(|failed| Err(unavailable(&failed.to_string())))
}

fn unavailable(reason: &str) -> RegistryError {
    RegistryError::Unavailable {
        reason: reason.to_owned(),
    }
}

/// An error of the client, with its causes.
fn failed(retriable: bool, error: &dyn Error) -> RegistryError {
    let reason = klamm_types::chain(error);
    if retriable {
        RegistryError::Unavailable { reason }
    } else {
        RegistryError::Unusable { reason }
    }
}
