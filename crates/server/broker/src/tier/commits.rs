//! Sends the pointers of all partitions to the controller together, so that tiering adds only a few entries per second to
//! the metadata log.

use std::time::Duration;

use klamm_hosting::tier::{Term, commit_message, commit_outcome};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::CommitTierPointersRequest;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_tiering::writer::{Commit, CommitOutcome};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::Tier;

pub(super) const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a request. DeleteRecords may have to wait for it.
const PAUSE: Duration = Duration::from_millis(500);
const POINTERS_PER_REQUEST: usize = 1000;

/// Each writer has at most one commit here.
#[derive(Default)]
pub(super) struct Commits {
    waiting: Mutex<Vec<Waiting>>,
    added: Notify,
}

struct Waiting {
    term: Term,
    commit: Commit,
    reply: oneshot::Sender<CommitOutcome>,
}

impl Tier {
    pub(super) async fn commit(&self, term: Term, commit: Commit) -> CommitOutcome {
        let (reply, outcome) = oneshot::channel();
        self.0.commits.waiting.lock().push(Waiting { term, commit, reply });
        self.0.commits.added.notify_one();
        outcome.await.unwrap_or(CommitOutcome::Unknown)
    }
}

pub(super) async fn send(tier: Tier) {
    let commits = &tier.0.commits;
    loop {
        commits.added.notified().await;
        let mut waiting = std::mem::take(&mut *commits.waiting.lock());
        waiting.retain(|waiting| !waiting.reply.is_closed());
        while let Some(generation) = waiting.first().map(|first| first.term.prefix.generation) {
            let same = waiting.extract_if(.., |waiting| waiting.term.prefix.generation == generation);
            let batch: Vec<Waiting> = same.take(POINTERS_PER_REQUEST).collect();
            // A dropped sender means that the outcome is unknown.
            let outcomes = submit(&tier, &batch).await.unwrap_or_default();
            for (waiting, outcome) in batch.into_iter().zip(outcomes) {
                let _ = waiting.reply.send(outcome);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn submit(tier: &Tier, batch: &[Waiting]) -> Option<Vec<CommitOutcome>> {
    let links = tier.links().ok()?;
    let messages = batch
        .iter()
        .map(|waiting| commit_message(waiting.term, &waiting.commit));
    let request = Request::CommitTierPointers(CommitTierPointersRequest {
        broker: tier.0.config.node.0,
        broker_epoch: links.partitions.broker_epoch()?.0,
        generation: id_bytes(&batch.first()?.term.prefix.generation.0),
        partitions: messages.collect(),
    });
    let decided = links.controllers.submit(request, CONTROLLER_TIMEOUT).await.ok()?;
    let Reply::CommitTierPointers(reply) = decided.reply else {
        return None;
    };
    Some(match reply.error_code {
        0 => reply
            .partitions
            .iter()
            .map(|result| commit_outcome(result.error_code))
            .collect(),
        code => vec![commit_outcome(code); batch.len()],
    })
}
