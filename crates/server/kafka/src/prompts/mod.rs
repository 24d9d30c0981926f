//! Prompts clients to refresh their metadata after a broker has gone silent.
//!
//! A host that vanishes closes no connection, so its clients wait for their own timeouts long after the cluster has
//! elected new leaders. They still talk to the other brokers, and one retriable failure there makes them refresh their
//! metadata and leave the silent broker. A prompted request has no effect on the refused partitions.
//!
//! `silences` decides who is prompted, and `software` how. Without a silence, a request costs two atomic loads.
//! `transactions` has another prompt, for producers that wait for a former group coordinator.

mod silences;
mod software;
mod transactions;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use klamm_broker::api::PromptedClients;
use klamm_metadata::Image;
use klamm_types::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::context::{Client, Shared};
use crate::net::request::Request;

use silences::{Silences, Verdict};
pub(crate) use software::{Prompt, Role, Software};

/// A fetch that waits no longer than this is not interrupted, because the next one gets the prompt soon enough.
const SHORT_WAIT_MAX: Duration = Duration::from_millis(500);

/// The state that all connections share.
#[derive(Default)]
pub(crate) struct Prompts {
    silences: watch::Sender<Silences>,
    /// The index of the metadata that showed the newest silence.
    newest_index: AtomicU64,
    coordinators: Mutex<transactions::KnownCoordinators>,
}

/// What the broker knows about the client of one connection.
pub(crate) struct Peer {
    software: OnceLock<Software>,
    /// The client needs no prompt for a silence up to this metadata index.
    known_index: AtomicU64,
    transaction: Mutex<transactions::Progress>,
}

impl Peer {
    /// A client that connects has just read the metadata, or is about to.
    pub fn new(image: &Image) -> Peer {
        Peer {
            software: OnceLock::new(),
            known_index: AtomicU64::new(image.applied_index()),
            transaction: Mutex::default(),
        }
    }

    pub fn note_software(&self, software: Software) {
        let _ = self.software.set(software);
    }

    pub fn is_klamm(&self) -> bool {
        self.software.get().is_some_and(|software| software.is_klamm())
    }

    pub fn drops_unlisted_brokers(&self) -> bool {
        self.software
            .get()
            .is_some_and(|software| software.drops_unlisted_brokers())
    }

    pub fn note_metadata(&self, index: u64) {
        self.known_index.fetch_max(index, Ordering::Relaxed);
    }
}

/// Follows the metadata for as long as the front end serves.
pub(crate) async fn watch_brokers(shared: Arc<Shared>, mut before: Arc<Image>) {
    if shared.settings.prompted_clients == PromptedClients::None {
        return;
    }
    let Prompts {
        silences, newest_index, ..
    } = &shared.prompts;
    loop {
        shared.metadata().newer_image(before.applied_index()).await;
        let after = shared.metadata().image();
        silences.send_if_modified(|silences| {
            let has_news = silences.observe(shared.now(), &before, &after);
            if has_news {
                newest_index.store(after.applied_index(), Ordering::Relaxed);
            }
            has_news
        });
        before = after;
    }
}

impl Client {
    /// Whether a broker has gone silent since the client's last metadata.
    pub fn may_need_prompt(&self) -> bool {
        let newest_index = self.shared.prompts.newest_index.load(Ordering::Relaxed);
        newest_index > self.peer_state.known_index.load(Ordering::Relaxed)
    }

    /// Returns the prompt that a request for these partitions must get. The connection then counts as prompted.
    pub fn take_prompt(
        &self,
        request: &Request,
        role: Role,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> Option<Prompt> {
        if !self.may_need_prompt() {
            return None;
        }
        let (shared, peer) = (&self.shared, &self.peer_state);
        let by_client_id = || Software::with_client_id(request.client_id().unwrap_or_default());
        let software = peer.software.get().copied().unwrap_or_else(by_client_id);
        let prompt = software.prompt(role, shared.settings.prompted_clients);
        let partitions: Vec<TopicPartition> = partitions.collect();
        // The index cannot change while the silences are borrowed.
        let silences = shared.prompts.silences.borrow();
        let known_index = peer.known_index.load(Ordering::Relaxed);
        let verdict = prompt.map_or(Verdict::Settled, |_| {
            silences.judge(shared.now(), known_index, role, &partitions)
        });
        if verdict != Verdict::NotYet {
            peer.note_metadata(shared.prompts.newest_index.load(Ordering::Relaxed));
        }
        let prompt = prompt.filter(|_| verdict == Verdict::Prompt)?;
        shared.metrics.prompts.add(1);
        tracing::debug!(peer = %self.peer, ?software, ?prompt, "prompting a client to refresh its metadata");
        Some(prompt)
    }

    /// Runs a consumer's fetch, which waits for up to `max_wait`. `None` if the consumer must be prompted instead.
    pub async fn unless_prompted<F: Future>(
        &self,
        request: &Request,
        partitions: impl Iterator<Item = TopicPartition> + Clone,
        max_wait: Duration,
        fetch: impl FnOnce() -> F,
    ) -> Option<F::Output> {
        let is_prompted = |partitions| self.take_prompt(request, Role::Consumer, partitions).is_some();
        if is_prompted(partitions.clone()) {
            return None;
        }
        if max_wait <= SHORT_WAIT_MAX {
            return Some(fetch().await);
        }
        let prompted = async move {
            let mut news = self.shared.prompts.silences.subscribe();
            while !is_prompted(partitions.clone()) {
                // The sender lives as long as the client.
                let _ = news.changed().await;
            }
        };
        tokio::select! {
            biased;
            fetched = fetch() => Some(fetched),
            () = prompted => None,
        }
    }
}
