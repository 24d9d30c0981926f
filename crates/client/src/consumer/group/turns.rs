//! The consumer's part in a rebalance: carries out turns while the program polls, and gives up all partitions when it
//! leaves.
//!
//! A turn has two stages: the listener runs, and then offsets are committed. The consumer holds the current stage, so a
//! cancelled call loses no progress. The listener has a task of its own, because a suspended future could hold a lock
//! that the program needs before its next call.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::PendingCommit;
use super::core::{Event, Settled, Subscription, Turn, TurnKind};
use super::link::Next;
use super::listener::{AnyListener, Assigned, CommittedOffset, Revoked};
use crate::consumer::Consumer;
use crate::consumer::config::Start;
use crate::consumer::error::{CommitError, ConsumeError};
use crate::consumer::record::TopicPartition;
use crate::runtime;

/// How long to wait for the coordinator when leaving. If it does not answer, it notices by itself later.
const LEAVE_MAX: Duration = Duration::from_secs(30);

pub(super) type SharedListener = Arc<tokio::sync::Mutex<dyn AnyListener>>;

/// A turn that has begun.
pub(super) struct Progress {
    turn: Turn,
    stage: Stage,
    /// Set if this is the last turn of the membership.
    pub leaving: Option<Leaving>,
}

pub(super) struct Leaving {
    reason: String,
    /// The program has subscribed again after a cancelled `unsubscribe`.
    pub next: Option<Subscription>,
}

enum Stage {
    Listening(ListenerTask),
    Listened(Wishes),
    Committing(PendingCommit),
}

struct ListenerTask(JoinHandle<Wishes>);

impl Drop for ListenerTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// What the listener has asked for.
#[derive(Default)]
struct Wishes {
    starts: BTreeMap<TopicPartition, Start>,
    commits: BTreeMap<TopicPartition, CommittedOffset>,
}

/// The end of a turn.
struct Ended {
    committed: Result<(), CommitError>,
    /// After the last turn: resolves when the coordinator knows that the member has left.
    left: Option<oneshot::Receiver<Settled>>,
}

impl Consumer {
    #[inline(never)]
    pub(super) fn leave<'a>(&'a mut self, reason: &'a str) -> BoxFuture<'a, Result<(), CommitError>> {
        Box::pin(async move {
            let mut has_left_here = false;
            loop {
                let Some(group) = &mut self.group else { return Ok(()) };
                if let Some((left, _)) = &mut group.farewell {
                    // The core gives up earlier. This only counts if its task has ended.
                    let _ = runtime::timeout(LEAVE_MAX, left).await;
                    // After a cancelled call, the program may have read more records, which need another commit.
                    if let Some((_, committed)) = group.farewell.take()
                        && !group.link.look(|core| core.is_subscribed())
                        && (committed.is_err() || has_left_here)
                    {
                        return committed;
                    }
                }
                if group.progress.is_none() {
                    self.begin_leaving(reason);
                }
                if let Some(Ended {
                    committed,
                    left: Some(left),
                }) = poll_fn(|context| self.poll_progress(context)).await
                    && let Some(group) = &mut self.group
                {
                    group.farewell = Some((left, committed));
                    has_left_here = true;
                }
            }
        })
    }

    /// Begins the turn for partitions that are already lost, or else the last turn.
    fn begin_leaving(&mut self, reason: &str) {
        let Some(group) = &self.group else { return };
        let (next, owned, has_lost) = group
            .link
            .look(|core| (core.turn().cloned(), core.owned().clone(), core.has_lost()));
        if let Some(turn) = next.filter(|turn| turn.kind == TurnKind::Lose) {
            return self.begin_turn(turn, None);
        }
        let kind = if has_lost && !owned.is_empty() {
            TurnKind::Lose
        } else {
            TurnKind::Revoke
        };
        let leaving = Leaving {
            reason: reason.to_owned(),
            next: None,
        };
        self.begin_turn(
            Turn {
                id: 0,
                kind,
                partitions: owned,
            },
            Some(leaving),
        );
    }

    /// Carries out the open turns. Is ready when records may be returned.
    pub(in crate::consumer) fn poll_turns(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ConsumeError>> {
        while let Some(group) = &self.group {
            if group.progress.is_none() {
                match group.link.next() {
                    Next::Turn(turn) => self.begin_turn(turn, None),
                    Next::Failed(failure) => return Poll::Ready(Err(failure)),
                    Next::Nothing => break,
                }
            }
            if let Some(Ended {
                committed: Err(failure),
                ..
            }) = ready!(self.poll_progress(context))
            {
                tracing::warn!(error = %failure, "offsets were not committed before partitions were revoked");
            }
        }
        Poll::Ready(Ok(()))
    }

    fn begin_turn(&mut self, turn: Turn, leaving: Option<Leaving>) {
        let positions = turn
            .partitions
            .iter()
            .map(|key| (key.clone(), self.position(key)))
            .collect();
        let Some(group) = &mut self.group else { return };
        let (kind, partitions) = (turn.kind, turn.partitions.iter().cloned().collect::<Vec<_>>());
        let listener = group
            .listener
            .clone()
            .filter(|_| kind == TurnKind::Assign || !partitions.is_empty());
        let stage = listener.map_or(Stage::Listened(Wishes::default()), |listener| {
            Stage::Listening(ListenerTask(runtime::spawn(listen(
                listener,
                kind,
                partitions,
                Revoked::new(positions),
            ))))
        });
        group.progress = Some(Progress { turn, stage, leaving });
    }

    /// Advances the current turn by one stage. Returns the end of the turn after its last stage.
    fn poll_progress(&mut self, context: &mut Context<'_>) -> Poll<Option<Ended>> {
        let Some(mut progress) = self.group.as_mut().and_then(|group| group.progress.take()) else {
            return Poll::Ready(None);
        };
        let polled = match &mut progress.stage {
            Stage::Listening(task) => match task.0.poll_unpin(context) {
                Poll::Ready(Ok(wishes)) => Poll::Ready(Stage::Listened(wishes)),
                Poll::Ready(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The listener's runtime has shut down, so the listener runs again.
                Poll::Ready(Err(_)) => {
                    self.begin_turn(progress.turn, progress.leaving);
                    return Poll::Ready(None);
                }
                Poll::Pending => Poll::Pending,
            },
            Stage::Listened(wishes) => {
                let wishes = std::mem::take(wishes);
                match (progress.turn.kind, &progress.leaving) {
                    (TurnKind::Assign, _) => {
                        self.accept(progress.turn, wishes.starts);
                        return Poll::Ready(None);
                    }
                    (TurnKind::Lose, None) => return Poll::Ready(self.end_turn(progress, Ok(()))),
                    // An empty commit waits for the earlier asynchronous commits.
                    (TurnKind::Lose, Some(_)) => {
                        Poll::Ready(Stage::Committing(self.commit_offsets_async(BTreeMap::new())))
                    }
                    (TurnKind::Revoke, _) => {
                        Poll::Ready(Stage::Committing(self.commit_before_revoking(wishes.commits)))
                    }
                }
            }
            Stage::Committing(commit) => match commit.poll_unpin(context) {
                Poll::Ready(committed) => return Poll::Ready(self.end_turn(progress, committed)),
                Poll::Pending => Poll::Pending,
            },
        };
        let polled = polled.map(|stage| progress.stage = stage);
        if let Some(group) = &mut self.group {
            group.progress = Some(progress);
        }
        polled.map(|()| None)
    }

    fn commit_before_revoking(&self, mut commits: BTreeMap<TopicPartition, CommittedOffset>) -> PendingCommit {
        let mut offsets = if self.commits_by_itself() {
            self.committable()
        } else {
            BTreeMap::new()
        };
        offsets.append(&mut commits);
        self.commit_offsets_async(offsets)
    }

    /// Ends a turn that takes partitions away.
    fn end_turn(&mut self, progress: Progress, committed: Result<(), CommitError>) -> Option<Ended> {
        self.release(&progress.turn.partitions);
        let committed = match committed {
            Err(failure) if failure.is_of_unknown_topic() => {
                tracing::info!(error = %failure, "offsets of a deleted topic were not committed");
                Ok(())
            }
            committed => committed,
        };
        let link = &self.group.as_ref()?.link;
        let Some(Leaving { reason, next }) = progress.leaving else {
            link.step(Event::TurnDone {
                turn: progress.turn.id,
                begun: BTreeSet::new(),
            });
            return Some(Ended { committed, left: None });
        };
        let left = Some(link.ask(|waiter| Event::Leave { waiter, reason }));
        if let Some(subscription) = next {
            link.subscribe(subscription, self.creation);
        }
        Some(Ended { committed, left })
    }

    /// Stops reading, and remembers which partitions were paused.
    fn release(&mut self, partitions: &BTreeSet<TopicPartition>) {
        let paused = self.paused();
        self.shared.core().note_revoked(partitions);
        for key in partitions {
            self.unassign(key);
        }
        if let Some(group) = &mut self.group {
            group
                .paused
                .extend(paused.into_iter().filter(|key| partitions.contains(key)));
        }
    }

    /// Starts reading new partitions, each at the listener's start or else at its committed offset.
    fn accept(&mut self, turn: Turn, starts: BTreeMap<TopicPartition, Start>) {
        let Some(group) = &mut self.group else { return };
        let begun = starts.keys().cloned().collect();
        {
            let mut core = self.shared.core();
            for key in turn.partitions.iter().filter(|key| !starts.contains_key(key)) {
                core.assign_awaiting(key.clone());
            }
            core.assign(starts.into_iter().collect());
            for key in std::mem::take(&mut group.paused).intersection(&turn.partitions) {
                core.pause(key);
            }
        }
        self.shared.wake.notify_one();
        group.assignments += 1;
        group.link.step(Event::TurnDone { turn: turn.id, begun });
        // The member may have left since the turn began, if the program did not poll after a cancelled call.
        if !group.link.look(|core| turn.partitions.is_subset(core.owned())) {
            self.begin_turn(
                Turn {
                    kind: TurnKind::Lose,
                    ..turn
                },
                None,
            );
        }
    }
}

async fn listen(
    listener: SharedListener,
    kind: TurnKind,
    partitions: Vec<TopicPartition>,
    mut revoked: Revoked,
) -> Wishes {
    let (mut listener, mut wishes) = (listener.lock().await, Wishes::default());
    match kind {
        TurnKind::Assign => {
            let mut assigned = Assigned::new(partitions);
            listener.assigned(&mut assigned).await;
            wishes.starts = assigned.into_starts();
        }
        TurnKind::Revoke => {
            listener.revoked(&mut revoked).await;
            wishes.commits = revoked.into_commits();
        }
        TurnKind::Lose => listener.lost(&partitions).await,
    }
    wishes
}
