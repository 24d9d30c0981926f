//! The shell of a group coordinator: loads the shard of the offsets partition, passes it calls and the time, appends
//! the records that it decides, and replies once they are committed. As in a broker, a refused append drops the shard,
//! which is loaded again if this broker still leads. All decisions are made by the core.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_coordinator::serving::{Answer, Append, CommitId, Limits, Refused, Unwritable};
use klamm_coordinator::{
    At, BatchKind, Call, CallId, Change, Coordinator, Loading, Reply, Serving, Settings, Shard, Topics, TopicsAge,
};
use klamm_invariants::core_orderings;
use klamm_metadata::config::StreamsConfig;
use klamm_partition::{Fetched, ReadFailure};
use klamm_record::{Batch, DECOMPRESSED_SIZE_MAX};
use klamm_replication::{Acks, Event, Isolation, Origin, Produce, RequestId, Role};
use klamm_types::{ErrorCode, LeaderEpoch};

use super::hosted::{Asked, Here};
use super::serving::batches_of;
use crate::metadata::TOPIC;
use crate::plan::{MS, Time};
use crate::transactions::{self, AtTransactions, batch_of, kind_of};
use crate::world::{AtReplica, CallAsked, GroupCaller, MemberAnswer, SimEvent, World};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(3600);
const LOAD_RETRY: Time = 3 * MS;
const RELOAD_PAUSE: Time = 5 * MS;
const READ_BYTES_MAX: usize = 4_000;

/// One run of a shard, within one leader epoch.
#[derive(Debug)]
pub struct Coordinating {
    leader_epoch: LeaderEpoch,
    /// Distinguishes this run from others in the same epoch.
    run: u64,
    stage: Stage,
    /// Calls that have arrived but are not yet in a bundle.
    asks: VecDeque<CallAsked>,
    /// Who made each open call.
    open: BTreeMap<CallId, GroupCaller>,
    next_call: u64,
    /// Appends in progress.
    appends: VecDeque<(RequestId, CommitId)>,
    tick_at: Option<Time>,
    expiry_at: Option<Time>,
}

#[derive(Debug)]
enum Stage {
    Loading(Shard, Loading),
    Serving(Serving),
}

impl Coordinating {
    fn core(&mut self) -> Option<&mut Serving> {
        match &mut self.stage {
            Stage::Loading(..) => None,
            Stage::Serving(core) => Some(core),
        }
    }
}

fn settings() -> Settings {
    Settings {
        session_timeout_min: Duration::from_millis(10),
        initial_rebalance_delay: Duration::from_millis(20),
        consumer_session_timeout: Duration::from_millis(400),
        consumer_heartbeat_interval: Duration::from_millis(40),
        consumer_reconcile_interval: Duration::from_millis(10),
        consumer_resting_interval: Duration::from_millis(40),
        share_session_timeout: Duration::from_millis(400),
        share_heartbeat_interval: Duration::from_millis(80),
        streams_session_timeout: Duration::from_millis(400),
        streams_heartbeat_interval: Duration::from_millis(40),
        streams_initial_rebalance_delay: Duration::from_millis(20),
        streams: StreamsConfig {
            standby_replicas: 1,
            acceptable_recovery_lag: 0,
            ..StreamsConfig::default()
        },
        ..Settings::default()
    }
}

/// Small bundles, and few of them, so that both limits are reached. Group timeouts are a hundredth of a broker's, so
/// that much happens within one seed.
fn limits() -> Limits {
    Limits {
        bundle_bytes_max: 400,
        waiting_max: 4,
        commit_timeout: Duration::from_millis(100),
        late_max: Duration::from_millis(20),
        ..Limits::default()
    }
}

impl World {
    /// The role of a replica of the offsets partition has changed: stops its coordinator, and starts another if it
    /// leads.
    pub(super) fn coordinate(&mut self, here: &mut Here<'_>, role: Role) {
        if here.partition != self.controller.offsets_partition() {
            return;
        }
        self.drop_shard(here, ErrorCode::NotCoordinator);
        if let Role::Leader { leader_epoch } = role {
            self.begin_to_load(here, leader_epoch);
        }
    }

    fn topics_for(&self, here: &Here<'_>, leader_epoch: LeaderEpoch) -> (Arc<Topics>, TopicsAge) {
        let (image, id) = (&self.brokers[here.broker].image, here.own.named.id);
        let epoch = image.partition(id.topic, id.partition).map(|state| state.leader_epoch);
        let topics = crate::clients::with_modelled_topic(Topics::from_image(image));
        (Arc::new(topics), TopicsAge::of(epoch, leader_epoch))
    }

    /// Gives a serving coordinator the current topics. Only the careless operator changes a topic that groups use.
    pub(super) fn update_topics(&mut self, here: &mut Here<'_>) {
        let Some(own) = here.own.shard.as_ref().filter(|_| self.plan.setup.careless) else {
            return;
        };
        let ((topics, age), at) = (self.topics_for(here, own.leader_epoch), self.shard_time(here));
        if let Some(core) = here.own.shard.as_mut().and_then(|own| own.core()) {
            let changes = core.surroundings_changed(at, Arc::new(settings()), topics, age);
            self.told_of(here, "new topics", changes);
            self.end_bundle(here);
        }
    }

    fn begin_to_load(&mut self, here: &mut Here<'_>, leader_epoch: LeaderEpoch) {
        self.counts.coordinator_loads += 1;
        let (topics, age) = self.topics_for(here, leader_epoch);
        let mut shard = Shard::new(Arc::new(settings()), topics.clone());
        shard.set_topics(topics, age);
        // In a broker, the log has already written everything that was accepted. Here an append takes time, and an
        // earlier shard of the same epoch may have left one in progress.
        let log_end = here.own.replica.producers().end();
        self.attempts += 1;
        let run = self.attempts;
        here.own.shard = Some(Box::new(Coordinating {
            leader_epoch,
            run,
            stage: Stage::Loading(shard, Loading::new(here.own.log.log_start_offset(), log_end)),
            asks: VecDeque::new(),
            open: BTreeMap::new(),
            next_call: 0,
            appends: VecDeque::new(),
            tick_at: None,
            expiry_at: None,
        }));
        self.tell_replica(here.replica_id(), self.now + MS, AtReplica::ShardLoads { run });
    }

    /// Continues loading. The shard starts serving once everything that may be committed has been read.
    pub(super) fn shard_loads(&mut self, here: &mut Here<'_>, run: u64) {
        let at = self.shard_time(here);
        let own = here.own.shard.as_ref().filter(|own| own.run == run);
        let Some(Stage::Loading(_, loading)) = own.map(|own| &own.stage) else {
            return;
        };
        let read = match here.own.fetch_at_once(loading.position(), READ_BYTES_MAX) {
            Ok(Fetched::Data(data)) => batches_of(&data.records),
            Ok(Fetched::SkipTo(_)) => return self.hold(Err(core_orderings("the offsets partition has a gap"))),
            Err(ReadFailure::Refused(_)) => Vec::new(),
            Err(failure) => {
                // The read reports the damage, and the next leader loads its own copy.
                self.tell_replica(here.replica_id(), self.now + LOAD_RETRY, AtReplica::ShardLoads { run });
                return self.read_failed(here, &failure);
            }
        };
        let Some(own) = here.own.shard.as_mut() else { return };
        let Stage::Loading(shard, loading) = &mut own.stage else {
            return;
        };
        for batch in &read {
            if let Err(problem) = replay(shard, at, batch) {
                return self.hold(Err(core_orderings(problem)));
            }
            loading.read_to(batch.next_offset());
        }
        let latest = here.own.replica.latest_offset_answer(Isolation::ReadUncommitted);
        if let Ok(latest) = latest {
            loading.committed_to(latest.offset);
        }
        if !loading.is_complete() {
            let wait = if read.is_empty() { LOAD_RETRY } else { MS / 5 };
            return self.tell_replica(here.replica_id(), self.now + wait, AtReplica::ShardLoads { run });
        }
        let mut shard = shard.clone();
        shard.start(at);
        let position = loading.position();
        own.stage = Stage::Serving(Serving::new(shard, limits()));
        self.say(
            format_args!("{}", here.replica_id()),
            format_args!("is the coordinator from offset {position}"),
        );
        self.update_topics(here);
        self.set_alarms(here);
    }

    /// A call from a member: it waits for the next bundle, with others that arrive at about the same time.
    pub(super) fn called(&mut self, here: &mut Here<'_>, asked: CallAsked) {
        let refusal = match here.own.shard.as_ref().map(|own| &own.stage) {
            None => Some(ErrorCode::NotCoordinator),
            Some(Stage::Loading(..)) => Some(ErrorCode::CoordinatorLoadInProgress),
            Some(Stage::Serving(_)) => None,
        };
        if let Some(error) = refusal {
            return self.answer_member(here, asked.caller, Err(error));
        }
        let soon = self.rng.delay(50, 5 * MS);
        if let Some(own) = here.own.shard.as_mut() {
            own.asks.push_back(asked);
            let run = own.run;
            self.tell_replica(here.replica_id(), self.now + soon, AtReplica::ShardServes { run });
        }
    }

    /// Starts a bundle with as many of the waiting calls as fit.
    pub(super) fn shard_serves(&mut self, here: &mut Here<'_>, run: u64) {
        let at = self.shard_time(here);
        let Some(own) = here.own.shard.as_mut().filter(|own| own.run == run) else {
            return;
        };
        let Stage::Serving(core) = &mut own.stage else {
            return;
        };
        if !core.has_room() {
            return;
        }
        let mut decided = Vec::new();
        while !core.bundle_is_full()
            && let Some(CallAsked { caller, call }) = own.asks.pop_front()
        {
            // A deleted topic has no offsets. Real clients would not find the topic, and would not ask.
            if matches!(call, Call::FetchOffsets(_)) && core.shard().topics().by_name(TOPIC).is_none() {
                continue;
            }
            let id = CallId(own.next_call);
            own.next_call += 1;
            own.open.insert(id, caller);
            let at = At {
                draw: self.random(),
                ..at
            };
            let told = self.trace.is_on().then(|| format!("{id:?} {call:?}"));
            decided.push((told.unwrap_or_default(), core.call(at, id, call)));
        }
        let is_left = !own.asks.is_empty();
        if decided.is_empty() {
            return;
        }
        for (event, changes) in decided {
            self.told_of(here, &event, changes);
        }
        self.end_bundle(here);
        if is_left {
            self.tell_replica(here.replica_id(), self.now, AtReplica::ShardServes { run });
        }
    }

    pub(super) fn shard_ticks(&mut self, here: &mut Here<'_>, run: u64) {
        let at = self.shard_time(here);
        let Some(own) = here.own.shard.as_mut().filter(|own| own.run == run) else {
            return;
        };
        if own.tick_at.take_if(|due| *due <= self.now).is_none() {
            return;
        }
        if let Some(core) = own.core() {
            let ticked = core.tick(at).map(|ticked| ticked.changes);
            self.told_of(here, "a tick", ticked);
            self.end_bundle(here);
        }
    }

    pub(super) fn expire_shard_calls(&mut self, here: &mut Here<'_>, run: u64) {
        let now = here.host.moment(self.now);
        let Some(own) = here.own.shard.as_mut().filter(|own| own.run == run) else {
            return;
        };
        if own.expiry_at.take_if(|due| *due <= self.now).is_none() {
            return;
        }
        let expired = own.core().map(|core| core.expire_calls(now));
        self.answer_calls(here, expired.unwrap_or_default());
        self.set_alarms(here);
    }

    fn shard_time(&mut self, here: &Here<'_>) -> At {
        At {
            moment: here.host.moment(self.now),
            wall: self.wall(here.broker),
            pauses_expiry: false,
            draw: self.random(),
        }
    }

    /// Adds the decisions to the timeline. Every decision of these groups can be written, so an error is a violation.
    fn told_of(&mut self, here: &Here<'_>, event: &str, decided: Result<Vec<Change>, Unwritable>) {
        let replica_id = here.replica_id();
        match decided {
            Ok(changes) if self.trace.is_on() && !changes.is_empty() => {
                self.say(format_args!("{replica_id}"), format_args!("<= {event}"));
                for change in changes {
                    self.say(format_args!("{replica_id}"), format_args!("   => {change:?}"));
                }
            }
            Ok(_) => {}
            Err(error) => self.hold(Err(core_orderings(format!("{event}: {error}")))),
        }
    }

    fn end_bundle(&mut self, here: &mut Here<'_>) {
        let now = here.host.moment(self.now);
        let Some(core) = here.own.shard.as_mut().and_then(|own| own.core()) else {
            return;
        };
        let (told, appends) = core.end_bundle(now);
        let valid = core.shard().validate().map_err(core_orderings);
        self.hold(valid);
        self.answer_calls(here, told.answers);
        for append in appends {
            self.append_bundle(here, append);
        }
        self.set_alarms(here);
    }

    fn append_bundle(&mut self, here: &mut Here<'_>, append: Append) {
        let wall = self.wall(here.broker);
        let batch = match batch_of(append.kind, &append.records, wall) {
            Ok(batch) => batch,
            Err(problem) => return self.hold(Err(core_orderings(problem.to_string()))),
        };
        let request = here.own.new_request(Asked::Bundle);
        let Some(own) = here.own.shard.as_mut() else {
            return;
        };
        own.appends.push_back((request, append.commit));
        let leader_epoch = own.leader_epoch;
        let produce = Produce {
            request,
            batch,
            acks: Acks::All,
            timeout: COMMIT_TIMEOUT,
            origin: Origin::Coordinator { leader_epoch },
            disk_full: self.brokers[here.broker].is_full,
            refusal: None,
        };
        let event = Event::Produce(Box::new(produce));
        match &mut self.brokers[here.broker].hangs {
            Some(hangs) => {
                // Records can't be appended after ones that have no place in the log yet, so the shard waits for the
                // worker.
                hangs.shard_waits = true;
                self.tell_replica(here.replica_id(), self.now, AtReplica::Event(Box::new(event)));
            }
            None => self.feed(here, event),
        }
    }

    fn answer_calls(&mut self, here: &mut Here<'_>, answers: Vec<Answer>) {
        for (call, result) in answers {
            let caller = here.own.shard.as_mut().and_then(|own| own.open.remove(&call));
            if let Some(caller) = caller {
                self.say(
                    format_args!("{}", here.replica_id()),
                    format_args!("   => {call:?} returns {result:?}"),
                );
                self.answer_member(here, caller, result);
            }
        }
    }

    /// A bundle was committed or refused.
    pub(super) fn bundle_done(&mut self, here: &mut Here<'_>, request: RequestId, result: Result<(), ErrorCode>) {
        let Some(own) = here.own.shard.as_mut() else {
            return;
        };
        let Some(position) = own.appends.iter().position(|(append, _)| *append == request) else {
            return;
        };
        let Some((_, commit)) = own.appends.drain(..=position).next_back() else {
            return;
        };
        let (epoch, run, is_left) = (own.leader_epoch, own.run, !own.asks.is_empty());
        match own.core().map(|core| core.committed(commit, result)) {
            Some(Ok(told)) => {
                self.answer_calls(here, told.answers);
                if is_left {
                    self.tell_replica(here.replica_id(), self.now, AtReplica::ShardServes { run });
                }
                self.set_alarms(here);
            }
            Some(Err(Refused { answers, .. })) => {
                self.answer_calls(here, answers);
                self.drop_shard(here, ErrorCode::NotCoordinator);
                let again = AtReplica::ShardAgain { epoch };
                self.tell_replica(here.replica_id(), self.now + RELOAD_PAUSE, again);
            }
            None => {}
        }
    }

    /// Loads the shard again after a refused append, if this broker still leads.
    pub(super) fn shard_again(&mut self, here: &mut Here<'_>, leader_epoch: LeaderEpoch) {
        if here.own.shard.is_none() && here.own.replica.role() == (Role::Leader { leader_epoch }) {
            self.begin_to_load(here, leader_epoch);
        }
    }

    fn drop_shard(&mut self, here: &mut Here<'_>, told: ErrorCode) {
        if let Some(own) = here.own.shard.take() {
            let waiting = own.asks.into_iter().map(|asked| asked.caller);
            for caller in own.open.into_values().chain(waiting) {
                self.answer_member(here, caller, Err(told));
            }
        }
    }

    /// Sets the alarms for the times at which the core next wants to be called.
    fn set_alarms(&mut self, here: &mut Here<'_>) {
        let (replica_id, soonest) = (here.replica_id(), self.now + 100);
        let Some(own) = here.own.shard.as_mut() else {
            return;
        };
        let (run, tick_at, expiry_at) = (own.run, own.tick_at, own.expiry_at);
        let Some(core) = own.core() else {
            return;
        };
        let (tick, expiry) = (core.shard().next_deadline(), core.next_expiry());
        let time = |moment| here.host.time_of(moment).max(soonest);
        let sooner = |due: Option<Time>, set: Option<Time>| due.filter(|due| set.is_none_or(|set| *due < set));
        let (tick, expiry) = (sooner(tick.map(time), tick_at), sooner(expiry.map(time), expiry_at));
        if let Some(at) = tick {
            own.tick_at = Some(at);
            self.tell_replica(replica_id, at, AtReplica::ShardTicks { run });
        }
        if let Some(at) = expiry {
            own.expiry_at = Some(at);
            self.tell_replica(replica_id, at, AtReplica::ShardCallsExpire { run });
        }
    }

    fn answer_member(&mut self, here: &Here<'_>, caller: GroupCaller, result: Result<Reply, ErrorCode>) {
        let newest = self.controller.state(here.partition).map(|state| state.leader_epoch);
        let is_current = here
            .own
            .shard
            .as_ref()
            .is_some_and(|own| Some(own.leader_epoch) == newest);
        if self.is_lost_now() {
            return;
        }
        let delay = self.rng.delay(200, 10 * MS);
        let view = here.own.view.as_ref();
        let answer = Box::new(MemberAnswer {
            result,
            is_current,
            has_min_isr: view.is_some_and(|view| view.isr.len() >= view.min_insync_effective()),
            log_epoch: here.own.log_epoch,
        });
        let heard = match caller {
            GroupCaller::Share(caller) => return self.answer_share_caller(here.broker, caller, answer.result),
            GroupCaller::Member { member, attempt } => SimEvent::MemberHears {
                member,
                attempt,
                answer: Some(answer),
            },
            GroupCaller::Producer { producer, attempt } => SimEvent::Transactions(AtTransactions::Hears {
                producer,
                attempt,
                answer: transactions::Answer::Group(answer),
            }),
            GroupCaller::Marker { attempt } => SimEvent::Transactions(AtTransactions::MarkerAnswered {
                attempt,
                answer: transactions::answer_to_marker(answer.result),
            }),
        };
        self.after(delay, heard);
    }
}

/// Replays the records of a batch of the offsets partition.
fn replay(shard: &mut Shard, at: At, batch: &Batch) -> Result<(), String> {
    let Some(kind) = kind_of(batch).map_err(|error| format!("a batch of a group: {error}"))? else {
        return Ok(());
    };
    let unreadable = |error| format!("a record of a group: {error}");
    if let BatchKind::Marker(_) = kind {
        return Coordinator::replay(shard, at, kind, None, None).map_err(unreadable);
    }
    for record in batch.records(DECOMPRESSED_SIZE_MAX).into_iter().flatten().flatten() {
        Coordinator::replay(shard, at, kind, record.key.as_ref(), record.value.as_ref()).map_err(unreadable)?;
    }
    Ok(())
}
