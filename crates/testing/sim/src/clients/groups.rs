//! Consumer groups: calls between members and their coordinator, what members read, and the invariants that must hold.

use std::collections::BTreeMap;

use klamm_coordinator::{Call, Reply};
use klamm_invariants::Committer;
use klamm_replication::Isolation;
use klamm_types::{ErrorCode, Offset};

use super::member::{Member, OpenCall, Surroundings, group_name};
use super::streams::{PROCESSES, THREADS_PER_PROCESS};
use crate::broker::ReplicaId;
use crate::plan::{Fault, MS, Setup, Time, What};
use crate::rng::Rng;
use crate::world::{AtProcess, AtReplica, CallAsked, GroupCaller, MemberAnswer, SimEvent, World};

/// The number of members of each consumer group.
const MEMBERS: usize = 3;

/// In a seed with a streams group, that group takes the place of the first consumer group.
pub fn draw_members(setup: &Setup, rng: &mut Rng) -> Vec<Member> {
    let count = setup.groups * MEMBERS;
    let start = |_| 20 * MS + rng.below(100 * MS);
    let starts: Vec<Time> = (0..count).map(start).collect();
    let member = |(index, start): (usize, Time)| {
        let group = index % setup.groups;
        Member::new(index, group, group + setup.partitions, start)
    };
    let mut members: Vec<Member> = starts.into_iter().enumerate().map(member).collect();
    if setup.streams && setup.groups > 0 {
        members.retain(|member| member.group != 0);
        for index in 0..PROCESSES * THREADS_PER_PROCESS {
            members.push(Member::thread(
                index,
                0,
                index % PROCESSES,
                20 * MS + rng.below(200 * MS),
            ));
        }
    }
    members
}

impl World {
    pub fn begin_groups(&mut self) {
        for member in 0..self.members.len() {
            self.set_member_wake(member);
        }
    }

    fn around(&self) -> Surroundings {
        Surroundings {
            now: self.now,
            topic: self.controller.partition(0).topic,
            partitions: self.plan.setup.partitions,
            settled: self.healed_at.is_some(),
        }
    }

    fn set_member_wake(&mut self, member: usize) {
        let known = &mut self.members[member];
        let Some(at) = known.model.next_wake() else {
            return;
        };
        let at = at.max(known.paused_until);
        if known.wake_set.is_none_or(|set| at < set) {
            known.wake_set = Some(at);
            self.at(at, SimEvent::MemberWakes { member });
        }
    }

    pub fn member_wakes(&mut self, member: usize) {
        let now = self.now;
        let known = &mut self.members[member];
        if known.wake_set.take_if(|set| *set <= now).is_none() {
            return;
        }
        if known.paused_until <= now && known.model.next_wake().is_some_and(|at| at <= now) {
            self.member_reads(member);
            let around = self.around();
            let act = self.members[member].model.wake(around, &mut self.rng);
            for call in act.calls {
                self.call_coordinator(member, call);
            }
        }
        self.set_member_wake(member);
    }

    /// Every member reads some records of each partition it owns.
    fn member_reads(&mut self, member: usize) {
        let group = self.members[member].group;
        let positions: Vec<(i32, i64)> = self.members[member].model.positions().clone().into_iter().collect();
        for (partition, position) in positions {
            let index = partition as usize;
            let kept_from = self.ledgers[index].front.deletable();
            let Some((from, next)) = self.readable(index, Offset(position)) else {
                continue;
            };
            let read = self.groups[group].reading.read(partition, from, next, kept_from);
            self.hold(read.map_err(|broken| broken.at(group_name(group))));
            self.members[member].model.positions().insert(partition, next.0);
        }
    }

    /// The range of some committed records after a position, from the current leader. An out-of-range position is
    /// reset.
    fn readable(&mut self, partition: usize, position: Offset) -> Option<(Offset, Offset)> {
        let index = self.acting_leader(partition)?;
        let has_lost = self.ledgers[partition].has_restarted();
        let mut process = self.brokers[index].process.take()?;
        let replica_id = ReplicaId {
            broker: index,
            partition,
        };
        let read = process.here(replica_id).and_then(|mut here| {
            let bound = here.own.replica.fetch_bound(Isolation::ReadUncommitted);
            self.counts.overtaken_consumers += u64::from(position < here.own.log_start());
            let position = if has_lost && position > bound {
                bound
            } else {
                position.max(here.own.log_start())
            };
            if position >= bound {
                return Some((position, position));
            }
            let mut next = position;
            // A fetch from the bucket returns only one small block.
            let is_tiered = position < here.own.log.log_start_offset();
            for _ in 0..if is_tiered { 4 } else { 1 } {
                let fetched = self.fetch_from_leader(&here, next);
                let fetched = fetched.inspect_err(|failure| self.read_failed(&mut here, failure));
                next = self.checks().check_fetched(&here, next, &fetched.ok()?);
            }
            Some((position, next))
        });
        self.brokers[index].process = Some(process);
        read
    }

    fn call_coordinator(&mut self, member: usize, call: Call) {
        let group = self.members[member].group;
        let mut due = BTreeMap::new();
        match &call {
            Call::CommitOffsets(commit) => {
                let by = Committer {
                    member: &commit.member,
                    epoch: commit.generation,
                };
                for asked in commit.topics.iter().flat_map(|topic| &topic.partitions) {
                    self.groups[group]
                        .offsets
                        .tried(asked.partition, Offset(asked.offset), by);
                    self.members[member].overtakes(asked.partition, Offset(asked.offset));
                }
            }
            Call::FetchOffsets(fetch) => {
                let partitions = fetch.topics.iter().flatten().flat_map(|topic| &topic.partitions);
                due = partitions.map(|&it| (it, self.groups[group].offsets.due(it))).collect();
            }
            _ => {}
        }
        self.attempts += 1;
        let attempt = self.attempts;
        let delay = self.rng.delay(200, 12 * MS);
        let lost = self.is_lost_now();
        let offsets = self.controller.offsets_partition();
        let known = &mut self.members[member];
        known.last_arrival = (self.now + delay).max(known.last_arrival + 1);
        known.is_cut |= lost;
        let ((broker, life), at) = (known.target, known.last_arrival);
        // The response to a join waits for the other members.
        let timeout = match &call {
            Call::Join(_) => 700 * MS,
            _ => 120 * MS,
        };
        known.open.insert(
            attempt,
            OpenCall {
                call: call.clone(),
                sent: self.now,
                due,
                overtaken: BTreeMap::new(),
            },
        );
        if !known.is_cut {
            let caller = GroupCaller::Member { member, attempt };
            let asked = CallAsked { caller, call };
            let what = AtProcess::Replica(offsets, AtReplica::Called(Box::new(asked)));
            self.at(at, SimEvent::Process { broker, life, what });
        }
        let answer = None;
        self.after(
            timeout,
            SimEvent::MemberHears {
                member,
                attempt,
                answer,
            },
        );
    }

    pub fn member_hears(&mut self, member: usize, attempt: u64, answer: Option<Box<MemberAnswer>>) {
        let now = self.now;
        let known = &mut self.members[member];
        if known.paused_until > now {
            let at = known.paused_until;
            return self.at(
                at,
                SimEvent::MemberHears {
                    member,
                    attempt,
                    answer,
                },
            );
        }
        let Some(open) = known.open.remove(&attempt) else {
            return;
        };
        let reply = answer.as_ref().and_then(|answer| answer.result.as_ref().ok());
        let is_elsewhere = match (&answer, reply) {
            (None, _) | (Some(_), None) => true,
            (Some(_), Some(reply)) => says_not_coordinator(reply),
        };
        let ledger = &self.ledgers[self.controller.offsets_partition()];
        let is_lost = reply.is_some() && answer.as_ref().is_some_and(|answer| !ledger.knows(answer.log_epoch));
        known.may_hold_lost_state = is_lost || (known.may_hold_lost_state && known.model.claim().is_some());
        if let (Some(answer), Some(reply), false) = (&answer, reply, is_lost) {
            let checked = self.checks().check_answer(member, &open, reply, answer.is_current);
            self.hold(checked.map_err(|broken| broken.at(group_name(self.members[member].group))));
        }
        if is_elsewhere {
            self.look_for_coordinator(member);
        }
        let around = self.around();
        self.members[member].model.hear(around, &open.call, reply);
        let mut claimed = self.checks().check_claim(member);
        if let (Some(answer), Some(Reply::StreamsHeartbeat(_))) = (&answer, reply) {
            let is_lease = answer.is_current && answer.has_min_isr;
            claimed = claimed.and(self.checks().check_tasks(member, open.sent, is_lease));
        }
        self.hold(claimed.map_err(|broken| broken.at(group_name(self.members[member].group))));
        self.set_member_wake(member);
    }

    fn look_for_coordinator(&mut self, member: usize) {
        let offsets = self.controller.offsets_partition();
        let target = self.guess_target(offsets);
        let life = self.brokers[target].life;
        let known = &mut self.members[member];
        known.target = (target, life);
        known.is_cut = false;
        known.last_arrival = 0;
    }

    /// Makes a member crash, pause or leave.
    pub fn trouble_member(&mut self, fault: &Fault) {
        if self.members.is_empty() {
            return;
        }
        let member = fault.salt as usize % self.members.len();
        let (now, again_at) = (self.now, self.now + fault.lasts);
        self.counts.member_faults += 1;
        if fault.what != What::PauseMember {
            self.checks().member_has_stopped(member);
        }
        let known = &mut self.members[member];
        match fault.what {
            What::PauseMember => known.paused_until = known.paused_until.max(again_at),
            What::MemberLeaves => {
                let goodbye = known.model.leave(again_at);
                known.open.clear();
                if let Some(call) = goodbye {
                    self.call_coordinator(member, call);
                }
            }
            _ => {
                known.model.crash(now);
                known.open.clear();
            }
        }
        self.set_member_wake(member);
    }
}

fn says_not_coordinator(reply: &Reply) -> bool {
    let error = match reply {
        Reply::Heartbeat(error) => *error,
        Reply::FetchOffsets(fetched) => fetched.error,
        _ => ErrorCode::None,
    };
    matches!(error, ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)
}
