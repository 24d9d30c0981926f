//! Decides which requests the injected faults and the forced rebalances hit. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_control::AnyFaultKind::{Basic, Delay, LoseWrite};
use klamm_control::{AnyFault, Code, FaultKind, InjectedFault, Problem};
use klamm_kafka::{FaultEffect, FaultStage, FaultSubject};
use klamm_types::ErrorCode;
use klamm_wire::ApiKey;

use super::fetchers::Fetchers;
use super::trace::Tracer;

/// The limit for waiting faults. As many spent ones are remembered.
const FAULTS_MAX: usize = 1000;
const DELAY_MS_MAX: u64 = 3_600_000;

const PARTITION: &str = "partition";
const TOPIC: &str = "topic";
const GROUP: &str = "group";
const TRANSACTION: &str = "transactional_id";

/// The APIs that a fault can hit, each with the names that its requests contain.
const APIS: &[(ApiKey, &[&str])] = &[
    (ApiKey::Produce, &[TOPIC, PARTITION, TRANSACTION]),
    (ApiKey::Fetch, &[TOPIC, PARTITION]),
    (ApiKey::ListOffsets, &[TOPIC, PARTITION]),
    (ApiKey::Metadata, &[TOPIC]),
    (ApiKey::CreateTopics, &[TOPIC]),
    (ApiKey::FindCoordinator, &[GROUP, TRANSACTION]),
    (ApiKey::OffsetCommit, &[TOPIC, GROUP]),
    (ApiKey::OffsetFetch, &[TOPIC, GROUP]),
    (ApiKey::JoinGroup, &[GROUP]),
    (ApiKey::SyncGroup, &[GROUP]),
    (ApiKey::Heartbeat, &[GROUP]),
    (ApiKey::LeaveGroup, &[GROUP]),
    (ApiKey::ConsumerGroupHeartbeat, &[GROUP]),
    (ApiKey::ShareGroupHeartbeat, &[GROUP]),
    (ApiKey::StreamsGroupHeartbeat, &[GROUP]),
    (ApiKey::ShareFetch, &[GROUP]),
    (ApiKey::ShareAcknowledge, &[TOPIC, GROUP]),
    (ApiKey::InitProducerId, &[TRANSACTION]),
    (ApiKey::AddPartitionsToTxn, &[TOPIC, TRANSACTION]),
    (ApiKey::AddOffsetsToTxn, &[GROUP, TRANSACTION]),
    (ApiKey::TxnOffsetCommit, &[TOPIC, GROUP, TRANSACTION]),
    (ApiKey::EndTxn, &[TRANSACTION]),
];

/// The heartbeat of each group protocol, and the error that makes its member rejoin.
const HEARTBEATS: [(ApiKey, ErrorCode); 4] = [
    (ApiKey::Heartbeat, ErrorCode::RebalanceInProgress),
    (ApiKey::ConsumerGroupHeartbeat, ErrorCode::FencedMemberEpoch),
    (ApiKey::ShareGroupHeartbeat, ErrorCode::FencedMemberEpoch),
    (ApiKey::StreamsGroupHeartbeat, ErrorCode::FencedMemberEpoch),
];

#[derive(Default)]
pub struct Rules {
    last_id: u64,
    /// Oldest first.
    rules: Vec<Rule>,
    /// By id: a group, and those of its members that have not been told yet.
    rebalances: BTreeMap<u64, (String, BTreeSet<String>)>,
    /// By id: the fetches that each `wait-for-consumers` has seen.
    pub fetchers: BTreeMap<u64, Fetchers>,
    /// Set while a trace runs.
    pub tracer: Option<Tracer>,
}

struct Rule {
    injected: InjectedFault<AnyFault>,
    stage: FaultStage,
    effects: Vec<(ApiKey, Option<FaultEffect>)>,
}

/// The fate of a request, and a sentence for the cluster's events.
#[derive(Debug, PartialEq, Eq)]
pub struct Hit {
    pub effect: Option<FaultEffect>,
    /// The request waits this long, or until the fault with this id is removed.
    pub delay: Option<(Duration, u64)>,
    pub text: String,
}

impl Rules {
    pub fn inject(&mut self, fault: AnyFault) -> Result<InjectedFault<AnyFault>, Problem> {
        let effects = effects(&fault).map_err(|reason| Code::Invalid.because(reason))?;
        let waiting = self.rules.iter().filter(|rule| rule.waits()).count();
        if waiting >= FAULTS_MAX {
            return Err(Code::Refused.because(format!("{FAULTS_MAX} faults are already waiting")));
        }
        if self.rules.len() - waiting >= FAULTS_MAX
            && let Some(oldest) = self.rules.iter().position(|rule| !rule.waits())
        {
            self.rules.remove(oldest);
        }
        let stage = match fault.kind {
            Basic(FaultKind::LoseAck) => FaultStage::After,
            _ => FaultStage::Before,
        };
        self.last_id += 1;
        let injected = InjectedFault {
            id: self.last_id,
            fired: 0,
            fault,
        };
        self.rules.push(Rule {
            injected: injected.clone(),
            stage,
            effects,
        });
        Ok(injected)
    }

    pub fn faults(&self) -> impl Iterator<Item = &InjectedFault<AnyFault>> {
        self.rules.iter().map(|rule| &rule.injected)
    }

    /// Removes one fault or all, and returns the removed ones.
    pub fn clear(&mut self, id: Option<u64>) -> Vec<InjectedFault<AnyFault>> {
        let removed = self
            .rules
            .extract_if(.., |rule| id.is_none_or(|id| id == rule.injected.id));
        removed.map(|rule| rule.injected).collect()
    }

    /// Tells these members to rejoin at their next heartbeat. Returns the rebalance's id.
    pub fn begin_rebalance(&mut self, group: &str, members: BTreeSet<String>) -> u64 {
        let id = self.rebalances.last_key_value().map_or(0, |(last, _)| last + 1);
        self.rebalances.insert(id, (group.to_owned(), members));
        id
    }

    pub fn untold(&self, rebalance: u64) -> BTreeSet<String> {
        let found = self.rebalances.get(&rebalance);
        found.map(|(_, members)| members.clone()).unwrap_or_default()
    }

    pub fn end_rebalance(&mut self, rebalance: u64) {
        self.rebalances.remove(&rebalance);
    }

    /// The requests that [`Rules::hit`] must see.
    pub fn watched(&self) -> BTreeSet<(FaultStage, i16)> {
        let mut watched = BTreeSet::new();
        for rule in self.rules.iter().filter(|rule| rule.waits()) {
            watched.extend(rule.effects.iter().map(|(api, _)| (rule.stage, api.code())));
        }
        if !self.rebalances.is_empty() {
            watched.extend(HEARTBEATS.map(|(api, _)| (FaultStage::Before, api.code())));
        }
        if !self.fetchers.is_empty() {
            watched.insert((FaultStage::Before, ApiKey::Fetch.code()));
        }
        if self.tracer.is_some() {
            watched.extend(Tracer::watched());
        }
        watched
    }

    pub fn hit(&mut self, stage: FaultStage, subject: &FaultSubject) -> Option<Hit> {
        if stage == FaultStage::Before && subject.api_key == ApiKey::Fetch.code() {
            self.fetchers.values_mut().for_each(|fetchers| fetchers.note(subject));
        }
        if stage == FaultStage::Before
            && let Some(hit) = self.tell_to_rejoin(subject)
        {
            return Some(hit);
        }
        let mut rules = self.rules.iter_mut().filter(|rule| rule.stage == stage && rule.waits());
        let ((api, effect), rule) = rules.find_map(|rule| Some((rule.effect(subject)?, rule)))?;
        rule.injected.fired += 1;
        let InjectedFault { id, fired, fault } = &rule.injected;
        let names = [&subject.topics, &subject.groups, &subject.transactional_ids];
        let names: Vec<&str> = names.into_iter().flatten().map(String::as_str).collect();
        let text = format!(
            "fault {id} ({fault}) hit {api} [{}] of client {:?}, {fired} of {}",
            names.join(", "),
            subject.client_id,
            fault.times
        );
        let delay = fault.delay_ms.map(|ms| (Duration::from_millis(ms), *id));
        Some(Hit { effect, delay, text })
    }

    fn tell_to_rejoin(&mut self, subject: &FaultSubject) -> Option<Hit> {
        let (member, group) = (subject.member.as_ref()?, subject.groups.first()?);
        let (_, error) = HEARTBEATS.iter().find(|(api, _)| api.code() == subject.api_key)?;
        let mut is_due = false;
        for (_, untold) in self.rebalances.values_mut().filter(|(id, _)| id == group) {
            is_due |= untold.remove(member);
        }
        is_due.then(|| Hit {
            effect: Some(FaultEffect::Fail(error.code())),
            delay: None,
            text: format!("told member {member} of group {group} to rejoin"),
        })
    }
}

impl Rule {
    fn waits(&self) -> bool {
        self.injected.fired < self.injected.fault.times
    }

    fn effect(&self, subject: &FaultSubject) -> Option<(ApiKey, Option<FaultEffect>)> {
        let fault = &self.injected.fault;
        let &(api, effect) = self.effects.iter().find(|(api, _)| api.code() == subject.api_key)?;
        let effect = match (fault.kind, subject.acks) {
            (LoseWrite, Some(0 | 1)) => Some(FaultEffect::Swallow),
            // No response could carry the error.
            (Basic(_), Some(0)) => return None,
            _ => effect,
        };
        let names_partition = |wanted| {
            let mut topics = subject.topics.iter().zip(&subject.partitions);
            topics.any(|(topic, partitions)| Some(topic) == fault.topic.as_ref() && partitions.contains(&wanted))
        };
        let among = |wanted: &Option<String>, names: &[String]| wanted.as_ref().is_none_or(|name| names.contains(name));
        let matches = among(&fault.topic, &subject.topics)
            && fault.partition.is_none_or(names_partition)
            && among(&fault.group, &subject.groups)
            && among(&fault.transactional_id, &subject.transactional_ids)
            && among(&fault.client_id, std::slice::from_ref(&subject.client_id))
            && (subject.commits || !matches!(effect, Some(FaultEffect::Fence | FaultEffect::TimeOut)));
        matches.then_some((api, effect))
    }
}

/// A fault that could never fire is an error, because a test would pass without it.
fn check(fault: &AnyFault) -> Result<(), String> {
    if fault.times == 0 {
        return Err("times must be at least 1".to_owned());
    }
    if fault.client_id.as_deref() == Some(klamm_control::OWN_CLIENT_ID) {
        return Err(format!(
            "faults never hit the client id {}",
            klamm_control::OWN_CLIENT_ID
        ));
    }
    if fault
        .partition
        .is_some_and(|partition| partition < 0 || fault.topic.is_none())
    {
        return Err("a partition needs a topic, and cannot be negative".to_owned());
    }
    match (fault.kind, fault.delay_ms) {
        (Delay, Some(1..=DELAY_MS_MAX)) => Ok(()),
        (Delay, _) => Err("delay needs a time from 1 ms to 1 h".to_owned()),
        (kind, Some(_)) => Err(format!("{} takes no delay", kind.name())),
        (_, None) => Ok(()),
    }
}

/// The APIs that a fault hits, and how.
fn effects(fault: &AnyFault) -> Result<Vec<(ApiKey, Option<FaultEffect>)>, String> {
    check(fault)?;
    let kind = fault.kind.name();
    let api = fault.api.as_deref().map(api_named).transpose()?;
    let error = fault.error.as_deref().map(error_named).transpose()?;
    let fail = |code: ErrorCode| Some(FaultEffect::Fail(code.code()));
    let mut effects = match (fault.kind, api, error) {
        (Basic(FaultKind::LoseAck), ..) => vec![(
            api.unwrap_or(ApiKey::Produce),
            error.map_or(Some(FaultEffect::Disconnect), fail),
        )],
        (Basic(FaultKind::FailRequest), Some(api), Some(error)) => vec![(api, fail(error))],
        (Basic(FaultKind::FailRequest), ..) => return Err(format!("{kind} needs an api and an error")),
        (Basic(FaultKind::FailCommit), ..) => vec![
            (
                ApiKey::OffsetCommit,
                fail(error.unwrap_or(ErrorCode::RebalanceInProgress)),
            ),
            (
                ApiKey::TxnOffsetCommit,
                fail(error.unwrap_or(ErrorCode::IllegalGeneration)),
            ),
        ],
        (_, _, Some(_)) => return Err(format!("{kind} takes no error")),
        (Basic(FaultKind::FenceTransaction), ..) => vec![(ApiKey::EndTxn, Some(FaultEffect::Fence))],
        (Basic(FaultKind::TimeOutTransaction), ..) => vec![(ApiKey::EndTxn, Some(FaultEffect::TimeOut))],
        (Delay, ..) => vec![(api.unwrap_or(ApiKey::Produce), None)],
        (LoseWrite, ..) => vec![(ApiKey::Produce, fail(ErrorCode::NotLeaderOrFollower))],
        _ => return Err(format!("this version cannot inject {kind}")),
    };
    if let Some(api) = api {
        effects.retain(|(hit, _)| *hit == api);
        if effects.is_empty() {
            return Err(format!("{kind} cannot hit {api}"));
        }
    }
    for (name, is_set) in [
        (TOPIC, fault.topic.is_some()),
        (PARTITION, fault.partition.is_some()),
        (GROUP, fault.group.is_some()),
        (TRANSACTION, fault.transactional_id.is_some()),
    ] {
        if is_set && let Some(&(first, _)) = effects.first() {
            effects.retain(|(hit, _)| APIS.iter().any(|(api, names)| api == hit && names.contains(&name)));
            if effects.is_empty() {
                return Err(format!("{kind} cannot select {first} requests by {name}"));
            }
        }
    }
    Ok(effects)
}

fn api_named(name: &str) -> Result<ApiKey, String> {
    let mut apis = APIS.iter().map(|(api, _)| *api);
    let names: Vec<&str> = apis.clone().map(ApiKey::name).collect();
    let found = apis.find(|api| api.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| format!("faults cannot hit the api {name}; choose one of {}", names.join(", ")))
}

fn error_named(name: &str) -> Result<ErrorCode, String> {
    let mut codes = ErrorCode::ALL.iter().copied();
    let found = codes.find(|code| code.is_error() && code.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| format!("{name} is not the name of a Kafka error, such as NOT_ENOUGH_REPLICAS"))
}

#[cfg(test)]
mod tests {
    use FaultStage::{After, Before};

    use super::*;

    fn request(api: ApiKey, name: &str) -> FaultSubject {
        FaultSubject {
            api_key: api.code(),
            topics: vec![name.to_owned()],
            groups: vec![name.to_owned()],
            ..FaultSubject::default()
        }
    }

    fn effect(rules: &mut Rules, stage: FaultStage, subject: &FaultSubject) -> Option<FaultEffect> {
        rules.hit(stage, subject)?.effect
    }

    #[test]
    fn the_oldest_matching_fault_fires_as_often_as_it_may() {
        let mut rules = Rules::default();
        let lost = AnyFault::new(FaultKind::LoseAck).topic("a");
        rules.inject(lost.clone().times(2)).unwrap();
        rules.inject(lost.error("request_timed_out")).unwrap();
        assert_eq!(rules.watched(), [(After, 0)].into());
        let write = request(ApiKey::Produce, "a");
        assert_eq!(effect(&mut rules, Before, &write), None);
        assert_eq!(effect(&mut rules, After, &request(ApiKey::Produce, "b")), None);
        assert_eq!(effect(&mut rules, After, &request(ApiKey::Fetch, "a")), None);
        let effects = [(); 4].map(|()| effect(&mut rules, After, &write));
        let closed = Some(FaultEffect::Disconnect);
        assert_eq!(effects, [closed, closed, Some(FaultEffect::Fail(7)), None]);
        assert!(rules.watched().is_empty());
        assert_eq!(rules.clear(Some(1))[0].fired, 2);
        assert_eq!(rules.faults().count(), 1);
    }

    #[test]
    fn only_a_producer_with_acks_all_learns_of_a_lost_write() {
        let mut rules = Rules::default();
        rules
            .inject(AnyFault::new(LoseWrite).topic("a").partition(1).times(9))
            .unwrap();
        let effects = [(0, 1), (1, 1), (-1, 1), (1, 0)].map(|(acks, partition)| {
            let write = FaultSubject {
                acks: Some(acks),
                partitions: vec![vec![partition]],
                ..request(ApiKey::Produce, "a")
            };
            effect(&mut rules, Before, &write)
        });
        let swallowed = Some(FaultEffect::Swallow);
        assert_eq!(effects, [swallowed, swallowed, Some(FaultEffect::Fail(6)), None]);
    }

    #[test]
    fn only_the_commit_of_an_open_transaction_is_fenced() {
        let mut rules = Rules::default();
        rules.inject(AnyFault::new(FaultKind::FenceTransaction)).unwrap();
        let mut end = request(ApiKey::EndTxn, "");
        assert_eq!(effect(&mut rules, Before, &end), None);
        end.commits = true;
        assert_eq!(effect(&mut rules, Before, &end), Some(FaultEffect::Fence));
    }

    #[test]
    fn a_rebalance_tells_each_member_once() {
        let mut rules = Rules::default();
        let id = rules.begin_rebalance("g", ["m".to_owned(), "n".to_owned()].into());
        let beat = |api, group, member: &str| FaultSubject {
            member: Some(member.to_owned()),
            ..request(api, group)
        };
        let beats = [
            beat(ApiKey::Heartbeat, "other", "m"),
            beat(ApiKey::Heartbeat, "g", "m"),
            beat(ApiKey::Heartbeat, "g", "m"),
            beat(ApiKey::ConsumerGroupHeartbeat, "g", "n"),
        ];
        let expected = [None, Some(FaultEffect::Fail(27)), None, Some(FaultEffect::Fail(110))];
        assert_eq!(beats.map(|beat| effect(&mut rules, Before, &beat)), expected);
        assert!(rules.untold(id).is_empty());
        rules.end_rebalance(id);
        assert!(rules.watched().is_empty());
    }

    #[test]
    fn a_fault_that_could_never_fire_is_refused() {
        let (request, fence) = (
            AnyFault::new(FaultKind::FailRequest),
            AnyFault::new(FaultKind::FenceTransaction),
        );
        for (fault, reason) in [
            (request.clone().api("Produce"), "needs an api and an error"),
            (
                request.clone().api("Produce").error("NONE"),
                "not the name of a Kafka error",
            ),
            (
                request.api("ApiVersions").error("NOT_COORDINATOR"),
                "choose one of Produce",
            ),
            (fence.clone().topic("a"), "cannot select EndTxn requests by topic"),
            (fence.clone().api("Fetch"), "cannot hit Fetch"),
            (fence.clone().error("NOT_COORDINATOR"), "takes no error"),
            (AnyFault::new(Delay), "needs a time"),
            (AnyFault::new(LoseWrite).partition(0), "needs a topic"),
            (fence.times(0), "at least 1"),
            (AnyFault::new(FaultKind::LoseAck).group("g"), "by group"),
        ] {
            let problem = Rules::default().inject(fault).unwrap_err();
            assert!(problem.message.contains(reason), "{problem}");
        }
        let mut rules = Rules::default();
        let accepted = (0..=FAULTS_MAX).filter(|_| rules.inject(AnyFault::new(FaultKind::FailCommit)).is_ok());
        assert_eq!(accepted.count(), FAULTS_MAX);
    }
}
