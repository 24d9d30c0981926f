//! What must hold in every history, as seen by the members, and the last steps of one that fails.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use klamm_types::{ErrorCode, Moment};

use super::member::Claim;
use crate::call::{Call, CallId, Sync};
use crate::classic;
use crate::draft::Decision;
use crate::group::Group;
use crate::history::Happened;
use crate::reply::Reply;
use crate::shard::Event;

/// Collects what members received and did.
#[derive(Default)]
pub struct Watch {
    /// The owner of each partition in each epoch.
    owners: BTreeMap<(i32, i32), String>,
    /// By partition: all records below this offset have been processed.
    processed: BTreeMap<i32, i64>,
    /// By partition: the highest acknowledged commit.
    acknowledged: BTreeMap<i32, i64>,
    /// The calls that this coordinator has answered.
    answered: BTreeSet<CallId>,
}

impl Watch {
    /// Checks that a partition has one owner per epoch.
    pub fn claimed(&mut self, claim: &Claim) {
        for &partition in &claim.partitions {
            let owner = self
                .owners
                .entry((claim.epoch, partition))
                .or_insert_with(|| claim.owner.clone());
            assert_eq!(
                *owner, claim.owner,
                "partition {partition} has two owners in epoch {}",
                claim.epoch
            );
        }
    }

    /// The group was empty and was replaced by one of the other kind, so epochs may be used again.
    pub fn epochs_begin_anew(&mut self) {
        self.owners.clear();
    }

    /// Checks that no record is skipped.
    pub fn processed(&mut self, partition: i32, offset: i64) {
        let reached = self.processed.entry(partition).or_default();
        assert!(
            offset <= *reached,
            "partition {partition}: {offset} is processed, but nothing since {reached}"
        );
        *reached = (*reached).max(offset + 1);
    }

    /// How many records have been processed.
    pub fn processed_count(&self) -> i64 {
        self.processed.values().sum()
    }

    /// Checks that a call is answered only once.
    pub fn answered(&mut self, call: CallId) {
        assert!(self.answered.insert(call), "{call:?} is answered twice");
    }

    /// Checks an answer that has reached its member.
    pub fn heard(&mut self, call: &Call, reply: &Reply) {
        match (call, reply) {
            (Call::CommitOffsets(call), Reply::CommitOffsets(committed)) => {
                let asked = call.topics.iter().flat_map(|topic| &topic.partitions);
                let told = committed.iter().flat_map(|topic| &topic.partitions);
                for (asked, (_, error)) in asked.zip(told) {
                    if *error == ErrorCode::None {
                        let reached = self.acknowledged.entry(asked.partition).or_default();
                        *reached = (*reached).max(asked.offset);
                    }
                }
            }
            (Call::FetchOffsets(_), Reply::FetchOffsets(fetched)) => {
                for fetched in fetched.topics.iter().flat_map(|topic| &topic.partitions) {
                    let acknowledged = self.acknowledged.get(&fetched.partition).copied().unwrap_or_default();
                    let start = fetched.offset.max(0);
                    assert!(
                        start >= acknowledged,
                        "partition {}: committed {acknowledged}, fetched {start}",
                        fetched.partition
                    );
                }
            }
            _ => {}
        }
    }

    /// Checks that every member of a stable group has an assignment if the leader sent one for it.
    pub fn became_stable(&self, sync: &Sync, group: &classic::Group) {
        let assigned: BTreeSet<&str> = sync.assignments.iter().map(|(member, _)| member.as_str()).collect();
        let members: BTreeSet<&str> = group.members().map(|member| member.member.as_str()).collect();
        // The assignments can be for other members: a lost coordinator may have begun a generation with the same
        // number.
        if assigned == members {
            for member in group.members() {
                assert!(!member.assignment.is_empty(), "{} has no assignment", member.member);
            }
        }
    }

    /// Checks that a new coordinator has loaded what the last one had agreed on with the members.
    pub fn reloaded(before: Option<&Group>, after: Option<&Group>) {
        if let Some(Group::Classic(before)) = before
            && (before.is_stable() || before.is_empty())
        {
            let Some(Group::Classic(after)) = after else {
                panic!("the group is gone: {before:?}")
            };
            let agreed = |group: &classic::Group| {
                let member = |member: &classic::Member| (member.member.clone(), member.assignment.clone());
                let leader = group.leader().map(str::to_owned);
                let protocol = group.protocol().map(str::to_owned);
                let members: Vec<_> = group.members().map(member).collect();
                (group.state_name(), group.generation(), leader, protocol, members)
            };
            // If a member left without a new generation, the loaded group contains it until its session ends.
            if before.is_empty() || before.member_count() == after.member_count() {
                assert_eq!(agreed(before), agreed(after));
            }
        }
    }
}

const STEPS_MAX: usize = 150;

/// The last steps of a history. Prints itself if it is dropped during a panic.
#[derive(Default)]
pub struct Recent {
    steps: VecDeque<Step>,
}

/// One event and its results.
struct Step {
    moment: Moment,
    event: Event,
    replies: Vec<(CallId, Reply)>,
    history: Vec<Happened>,
}

impl Recent {
    pub fn remember(&mut self, moment: Moment, event: &Event, decision: &Decision) {
        if self.steps.len() == STEPS_MAX {
            self.steps.pop_front();
        }
        self.steps.push_back(Step {
            moment,
            event: event.clone(),
            replies: decision.replies.clone(),
            history: decision.history.iter().map(|entry| entry.happened.clone()).collect(),
        });
    }
}

impl Drop for Recent {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for step in &self.steps {
                eprintln!("{:.3} s {:?}", step.moment.0 as f64 / 1e6, step.event);
                step.history.iter().for_each(|happened| eprintln!("    {happened:?}"));
                step.replies.iter().for_each(|reply| eprintln!("    {reply:?}"));
            }
        }
    }
}
