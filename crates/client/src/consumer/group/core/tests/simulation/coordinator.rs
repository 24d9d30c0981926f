//! A minimal coordinator for the simulation: it supports both kinds of groups, stores nothing on disk and has no
//! timeouts. The simulation removes members.

use bytes::Bytes;

use super::super::*;

/// A waiting request: the index of its sender, and its id.
type Waiting = (usize, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Joining,
    Syncing,
    Stable,
}

#[derive(Default)]
struct Membership {
    protocols: Vec<(&'static str, Bytes)>,
    joined: bool,
    join: Option<Waiting>,
    sync: Option<Waiting>,
    assignment: Bytes,
    // Only for KIP-848:
    epoch: i32,
    previous: i32,
    told: BTreeSet<i32>,
    owned: BTreeSet<i32>,
    to_revoke: BTreeSet<i32>,
    target: BTreeSet<i32>,
}

pub struct Group {
    protocol: GroupProtocol,
    partitions: i32,
    memberships: BTreeMap<String, Membership>,
    /// The generation, or the group epoch.
    generation: i32,
    phase: Phase,
    leader: String,
    ids: u32,
    ready: Vec<(usize, u64, Response)>,
}

pub fn refused_join(code: ErrorCode) -> JoinResponse {
    JoinResponse {
        code,
        generation: -1,
        protocol_type: None,
        protocol_name: String::new(),
        leader: String::new(),
        skip_assignment: false,
        member_id: String::new(),
        members: vec![],
    }
}

pub fn refused_beat(code: ErrorCode) -> ConsumerHeartbeatResponse {
    ConsumerHeartbeatResponse {
        code,
        message: String::new(),
        epoch: 0,
        interval: Duration::ZERO,
        assignment: None,
    }
}

impl Group {
    pub fn new(protocol: GroupProtocol, partitions: i32) -> Group {
        Group {
            protocol,
            partitions,
            memberships: BTreeMap::new(),
            generation: 1,
            phase: Phase::Stable,
            leader: String::new(),
            ids: 0,
            ready: Vec::new(),
        }
    }

    pub fn memberships(&self) -> Vec<String> {
        self.memberships.keys().cloned().collect()
    }

    /// Takes the responses to requests that had to wait.
    pub fn ready(&mut self) -> Vec<(usize, u64, Response)> {
        std::mem::take(&mut self.ready)
    }

    /// The coordinator moves. Returns the waiting requests, which it never answers.
    pub fn drop_waiting(&mut self) -> Vec<Waiting> {
        let memberships = self.memberships.values_mut();
        memberships
            .flat_map(|membership| [membership.join.take(), membership.sync.take()])
            .flatten()
            .collect()
    }

    /// Removes a member whose session has ended, and returns its waiting requests.
    pub fn remove(&mut self, member_id: &str) -> Vec<Waiting> {
        let Some(membership) = self.memberships.remove(member_id) else {
            return Vec::new();
        };
        match self.protocol {
            GroupProtocol::Classic => self.rebalance(),
            GroupProtocol::Consumer => self.retarget(),
        }
        [membership.join, membership.sync].into_iter().flatten().collect()
    }

    /// Whether the coordinator counts this consumer as a member with its partitions.
    pub fn counts(&self, core: &Core) -> bool {
        match self.protocol {
            GroupProtocol::Classic => self.memberships.contains_key(&core.classic.member_id) && !core.classic.lost,
            GroupProtocol::Consumer => {
                self.memberships.contains_key(&core.config.member_id) && core.reconciler.epoch > 0
            }
        }
    }

    pub fn may_commit(&self, identity: &Identity) -> ErrorCode {
        let Some(membership) = self.memberships.get(&identity.member_id) else {
            return ErrorCode::UnknownMemberId;
        };
        match self.protocol {
            GroupProtocol::Classic if identity.generation != self.generation => ErrorCode::IllegalGeneration,
            GroupProtocol::Classic if self.phase == Phase::Syncing => ErrorCode::RebalanceInProgress,
            GroupProtocol::Consumer if identity.generation != membership.epoch => ErrorCode::StaleMemberEpoch,
            GroupProtocol::Classic | GroupProtocol::Consumer => ErrorCode::None,
        }
    }

    /// Handles a request. Returns the response, unless the request has to wait.
    pub fn take(&mut self, index: usize, id: u64, call: &Call) -> Option<Response> {
        match call {
            Call::Join(call) => self.join((index, id), call),
            Call::Sync(call) => self.sync((index, id), call),
            Call::Heartbeat(identity) => Some(Response::Heartbeat(self.heartbeat(identity))),
            Call::Leave { identity, .. } => {
                let waiting = self.remove(&identity.member_id);
                assert!(waiting.len() <= 2);
                Some(Response::Left(ErrorCode::None))
            }
            Call::ConsumerHeartbeat(call) => Some(Response::ConsumerHeartbeat(self.beat(call))),
            _ => None,
        }
    }

    fn join(&mut self, waiting: Waiting, call: &JoinCall) -> Option<Response> {
        let member_id = call.identity.member_id.clone();
        if member_id.is_empty() {
            self.ids += 1;
            let member_id = format!("id{}", self.ids);
            return Some(Response::Joined(JoinResponse {
                member_id,
                ..refused_join(ErrorCode::MemberIdRequired)
            }));
        }
        let fresh = !self.memberships.contains_key(&member_id);
        // A removed member gets an error, but not one that has just received its id.
        if fresh && member_id != format!("id{}", self.ids) {
            return Some(Response::Joined(refused_join(ErrorCode::UnknownMemberId)));
        }
        if self.phase != Phase::Joining || fresh {
            self.memberships.entry(member_id.clone()).or_default();
            if self.phase != Phase::Joining {
                self.rebalance();
            }
        }
        let membership = self.memberships.entry(member_id).or_default();
        (membership.protocols, membership.joined, membership.join) = (call.protocols.clone(), true, Some(waiting));
        self.complete();
        None
    }

    /// Starts a rebalance: all members have to join again, and waiting SyncGroup requests get an error.
    fn rebalance(&mut self) {
        self.phase = Phase::Joining;
        for membership in self.memberships.values_mut() {
            membership.joined = membership.join.is_some();
            if let Some((index, id)) = membership.sync.take() {
                let answer = Response::Synced {
                    code: ErrorCode::RebalanceInProgress,
                    assignment: Bytes::new(),
                };
                self.ready.push((index, id, answer));
            }
        }
        self.complete();
    }

    fn complete(&mut self) {
        if self.phase != Phase::Joining
            || self.memberships.is_empty()
            || self.memberships.values().any(|membership| !membership.joined)
        {
            return;
        }
        self.generation += 1;
        self.phase = Phase::Syncing;
        if !self.memberships.contains_key(&self.leader) {
            self.leader = self.memberships.keys().next().cloned().unwrap_or_default();
        }
        let member = |(id, membership): (&String, &Membership)| JoinedMember {
            member_id: id.clone(),
            instance_id: None,
            metadata: membership.protocols[0].1.clone(),
        };
        let members: Vec<JoinedMember> = self.memberships.iter().map(member).collect();
        for (id, membership) in &mut self.memberships {
            let Some((index, request)) = membership.join.take() else {
                continue;
            };
            let answer = JoinResponse {
                code: ErrorCode::None,
                generation: self.generation,
                protocol_type: Some("consumer".to_owned()),
                protocol_name: membership.protocols[0].0.to_owned(),
                leader: self.leader.clone(),
                skip_assignment: false,
                member_id: id.clone(),
                members: if *id == self.leader { members.clone() } else { vec![] },
            };
            self.ready.push((index, request, Response::Joined(answer)));
        }
    }

    fn sync(&mut self, waiting: Waiting, call: &SyncCall) -> Option<Response> {
        let refused = |code| {
            Some(Response::Synced {
                code,
                assignment: Bytes::new(),
            })
        };
        let Some(membership) = self.memberships.get_mut(&call.identity.member_id) else {
            return refused(ErrorCode::UnknownMemberId);
        };
        if call.identity.generation != self.generation {
            return refused(ErrorCode::IllegalGeneration);
        }
        match self.phase {
            Phase::Joining => return refused(ErrorCode::RebalanceInProgress),
            Phase::Stable => {
                return Some(Response::Synced {
                    code: ErrorCode::None,
                    assignment: membership.assignment.clone(),
                });
            }
            Phase::Syncing => membership.sync = Some(waiting),
        }
        if call.identity.member_id == self.leader {
            self.phase = Phase::Stable;
            let given: BTreeMap<&String, &Bytes> = call.assignments.iter().map(|(id, bytes)| (id, bytes)).collect();
            for (id, membership) in &mut self.memberships {
                membership.assignment = given.get(id).map(|&bytes| bytes.clone()).unwrap_or_default();
                if let Some((index, request)) = membership.sync.take() {
                    let answer = Response::Synced {
                        code: ErrorCode::None,
                        assignment: membership.assignment.clone(),
                    };
                    self.ready.push((index, request, answer));
                }
            }
        }
        None
    }

    fn heartbeat(&self, identity: &Identity) -> ErrorCode {
        match self.phase {
            _ if !self.memberships.contains_key(&identity.member_id) => ErrorCode::UnknownMemberId,
            _ if identity.generation != self.generation => ErrorCode::IllegalGeneration,
            Phase::Joining => ErrorCode::RebalanceInProgress,
            Phase::Syncing | Phase::Stable => ErrorCode::None,
        }
    }

    /// Assigns all partitions again and ignores their owners: the more partitions move, the better for the test.
    fn retarget(&mut self) {
        self.generation += 1;
        let (count, shift) = (self.memberships.len(), self.generation.unsigned_abs() as usize);
        for (place, membership) in self.memberships.values_mut().enumerate() {
            let mine = |number: &i32| (number.unsigned_abs() as usize + shift) % count == place;
            membership.target = (0..self.partitions).filter(mine).collect();
        }
    }

    fn beat(&mut self, call: &ConsumerHeartbeatCall) -> ConsumerHeartbeatResponse {
        let id = call.identity.member_id.clone();
        let epoch = call.identity.generation;
        match epoch {
            0 => {
                assert_eq!(call.owned, Some(BTreeSet::new()), "who joins owns nothing");
                self.memberships.insert(id.clone(), Membership::default());
                self.retarget();
            }
            -1 => {
                self.remove(&id);
                return ConsumerHeartbeatResponse {
                    epoch: -1,
                    ..refused_beat(ErrorCode::None)
                };
            }
            _ => {}
        }
        let Some(membership) = self.memberships.get_mut(&id) else {
            return refused_beat(ErrorCode::UnknownMemberId);
        };
        let owned = call
            .owned
            .as_ref()
            .map(|owned| owned.iter().map(|(_, number)| *number).collect::<BTreeSet<i32>>());
        // The response with the current epoch may have been lost.
        let late =
            epoch == membership.previous && owned.as_ref().is_some_and(|owned| owned.is_subset(&membership.told));
        if epoch > 0 && epoch != membership.epoch && !late {
            return refused_beat(ErrorCode::FencedMemberEpoch);
        }
        if let Some(owned) = owned {
            if membership.to_revoke.is_disjoint(&owned) {
                membership.to_revoke.clear();
            }
            // What it loses and does not own goes to others at once.
            let (told, target) = (&mut membership.told, &membership.target);
            told.retain(|number| target.contains(number) || owned.contains(number));
            membership.owned = owned;
        }
        self.reconcile(&id)
    }

    fn reconcile(&mut self, id: &str) -> ConsumerHeartbeatResponse {
        let others = self.memberships.iter().filter(|(other, _)| *other != id);
        let held: BTreeSet<i32> = others
            .flat_map(|(_, membership)| {
                membership
                    .told
                    .iter()
                    .chain(&membership.owned)
                    .chain(&membership.to_revoke)
            })
            .copied()
            .collect();
        let generation = self.generation;
        let membership = self.memberships.get_mut(id).expect("it is there");
        let gone: BTreeSet<i32> = membership
            .told
            .union(&membership.owned)
            .filter(|number| !membership.target.contains(number))
            .copied()
            .collect();
        membership.to_revoke.extend(gone);
        if membership.to_revoke.is_empty() {
            if membership.epoch != generation {
                (membership.previous, membership.epoch) = (membership.epoch, generation);
            }
            membership.told = membership.target.difference(&held).copied().collect();
        } else {
            membership.told.retain(|number| membership.target.contains(number));
            // A member that has just joined needs an epoch nevertheless.
            membership.epoch = membership.epoch.max(1);
        }
        ConsumerHeartbeatResponse {
            epoch: membership.epoch,
            interval: Duration::from_secs(1),
            assignment: Some([(topic_id("t"), membership.told.clone())].into()),
            ..refused_beat(ErrorCode::None)
        }
    }
}
