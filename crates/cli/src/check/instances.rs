//! Runs several instances of the program, if a trial shows that they can share the input.
//!
//! After a death, the program first recovers with the instances that are left, or with one new instance. The missing
//! instances join before the next fault, while inputs arrive, so partitions with unfinished work change hands.

use std::time::{Duration, Instant};

use klamm_client::admin::{GroupDescription, GroupMember, GroupState};
use klamm_verify::application::{Order, Step};

use super::session::{Session, Stop};
use crate::units;

const INSTANCES_DEFAULT: usize = 2;
/// A further instance has this long to join, in addition to a multiple of the first instance's startup time.
const JOIN_TIME: Duration = Duration::from_secs(10);
/// The time for members to learn of a rebalance, and to rejoin.
const REBALANCE_TIME: Duration = Duration::from_secs(15);
const QUIET_TIME: Duration = Duration::from_millis(300);
const QUIET_TRIES_MAX: usize = 10;
const POLL: Duration = Duration::from_millis(50);

/// The group in which the instances share the input.
#[derive(Clone)]
pub struct SharedGroup {
    id: String,
    /// The group has at least this many members once every instance has joined.
    members: usize,
}

impl Session<'_> {
    /// Starts the other instances, or goes on with one. Returns whether a trial has disturbed the program.
    pub async fn add_instances(&mut self, startup_time: Duration) -> Result<bool, Stop> {
        let wanted = self.args.instances.unwrap_or(INSTANCES_DEFAULT);
        let groups = self.reading_groups().await?;
        let obstacle = match groups.first() {
            _ if wanted == 1 => "--instances is 1",
            _ if !self.topics.has_trace() => "this `klamm dev` is too old",
            None => "the program reads its input without a group, or does not stay in its group",
            Some(group) if group.group_type.is_share() && self.args.expectation().order != Order::Any => {
                "the members of a share group keep no order; add --any-order"
            }
            Some(_) => {
                self.topics.history.instances = wanted;
                match self.trial(&groups, JOIN_TIME + 4 * startup_time).await {
                    Err(Stop::Stall(obstacle)) => self.end_trial(&obstacle).await?,
                    outcome => outcome?,
                }
                return Ok(true);
            }
        };
        self.stay_single(obstacle).map(|()| false)
    }

    /// Stalls if the instances cannot run together. `before` has the groups of the first instance.
    async fn trial(&mut self, before: &[GroupDescription], join_time: Duration) -> Result<(), Stop> {
        let group = SharedGroup {
            id: before[0].group_id.clone(),
            members: before[0].members.len() * (self.topics.history.instances - 1) + 1,
        };
        self.await_quiet().await?;
        self.trial_since = Some(self.topics.moment);
        self.note_members(&before[0]);
        self.start_missing()?;
        let began = Instant::now();
        loop {
            self.watch(POLL).await?;
            let now = self.topics.describe_group(&group.id).await?;
            if group.is_complete(&now) {
                break;
            }
            let has_joined = now.members.len() >= group.members;
            let time = if has_joined { self.idle_max() } else { join_time };
            let obstacle = if let Some(id) = taken_instance_id(&before[0], &now) {
                format!("the instances share the group.instance.id {id}")
            } else if self.reading_groups().await?.len() > before.len() {
                "each instance reads the input in a group of its own".to_owned()
            } else if began.elapsed() >= time {
                format!(
                    "no further instance joined group {} within {}s",
                    group.id,
                    time.as_secs()
                )
            } else {
                continue;
            };
            return Err(Stop::Stall(obstacle));
        }
        // Some programs take a lock or a transactional id only when their first input arrives.
        self.topics.send(self.records()).await?;
        self.catch_up().await?;
        self.topics.read_trace().await?;
        self.watch(POLL).await?;
        self.trial_since = None;
        self.shared_group = Some(group);
        Ok(())
    }

    /// A program may exit if a rebalance makes its commit fail, which says nothing about running twice.
    async fn await_quiet(&mut self) -> Result<(), Stop> {
        for _ in 0..QUIET_TRIES_MAX {
            let moment = self.topics.moment;
            self.watch(QUIET_TIME).await?;
            self.topics.read_trace().await?;
            if self.topics.moment == moment {
                break;
            }
        }
        Ok(())
    }

    /// How long the program may make no progress. Several instances also wait for each other.
    pub fn idle_max(&self) -> Duration {
        match self.topics.history.instances {
            1 => self.args.idle_timeout,
            _ => self.args.idle_timeout + REBALANCE_TIME,
        }
    }

    async fn end_trial(&mut self, obstacle: &str) -> Result<(), Stop> {
        self.trial_since = None;
        self.topics.history.first_judged = self.topics.sent();
        self.stay_single(obstacle)?;
        self.note(None, format!("started over with one instance: {obstacle}"));
        self.kill().await?;
        self.restart().await?;
        self.topics.history.instances = 1;
        self.catch_up().await
    }

    fn stay_single(&mut self, obstacle: &str) -> Result<(), Stop> {
        if let Some(count @ 2..) = self.args.instances {
            return Err(Stop::Unsupported(format!(
                "The program cannot run as {count} instances: {obstacle}."
            )));
        }
        self.topics
            .history
            .limit(format!("several instances at once ({obstacle})"));
        Ok(())
    }

    /// Starts the missing instances, and waits until all are members of a stable group.
    pub async fn regroup(&mut self) -> Result<(), Stop> {
        let Some(group) = self.shared_group.clone() else {
            return Ok(());
        };
        let restarts = self.restarts();
        let began = Instant::now();
        loop {
            let now = self.topics.describe_group(&group.id).await?;
            self.note_members(&now);
            if !self.start_missing()? && group.is_complete(&now) {
                break;
            }
            if began.elapsed() >= self.idle_max() {
                let time = units::exact_duration(self.idle_max());
                return Err(Stop::Stall(format!(
                    "an instance did not rejoin group {} for {time}",
                    group.id
                )));
            }
            // A program may exit whenever a rebalance makes its commit fail, so the next attempts have no inputs.
            if self.restarts() == restarts {
                self.catch_up().await?;
            } else {
                self.watch(POLL).await?;
            }
        }
        // The new owners may repeat inputs, which must not be blamed on the next fault.
        self.catch_up().await
    }

    pub async fn kill_instance(&mut self, step: &Step) -> Result<(), Stop> {
        let instances = self.topics.history.instances;
        if instances == 1 {
            self.missed(step, "only one instance ran");
            return Ok(());
        }
        let instance = 1 + step.choice % instances;
        let rest = self.send_first_part(step).await?;
        self.began(step, &format!("killed instance {instance}"));
        self.program.kill_instance(instance).await?;
        self.topics.send(rest).await?;
        self.restart().await?;
        self.catch_up().await?;
        self.regroup().await
    }

    /// Attributes new members to the only running instance that has none. The cluster knows no processes.
    fn note_members(&mut self, group: &GroupDescription) {
        let ids = group.members.iter().map(|member| &member.member_id);
        self.members.retain(|known, _| ids.clone().any(|id| id == known));
        let mut candidates = self.program.running();
        candidates.retain(|instance| self.members.values().all(|owner| owner != instance));
        if let [instance] = candidates[..] {
            for id in ids {
                self.members.entry(id.clone()).or_insert(instance);
            }
        }
    }

    /// Returns whether an instance was missing.
    fn start_missing(&mut self) -> Result<bool, Stop> {
        let running = self.program.running();
        for instance in (1..=self.topics.history.instances).filter(|number| !running.contains(number)) {
            self.note(None, format!("started instance {instance}"));
            self.program.start(instance)?;
        }
        Ok(running.len() < self.topics.history.instances)
    }

    /// The program's groups that read the input.
    async fn reading_groups(&mut self) -> anyhow::Result<Vec<GroupDescription>> {
        let mut groups = self.describe_groups().await?;
        let reads = |member: &GroupMember| {
            member
                .assignment
                .iter()
                .any(|partition| *partition.topic == self.args.input)
        };
        groups.retain(|group| group.members.iter().any(reads));
        Ok(groups)
    }
}

impl SharedGroup {
    fn is_complete(&self, now: &GroupDescription) -> bool {
        now.state == GroupState::Stable && now.members.len() >= self.members
    }
}

/// The `group.instance.id` of a static member that another member has replaced.
fn taken_instance_id<'a>(before: &GroupDescription, now: &'a GroupDescription) -> Option<&'a str> {
    now.members.iter().find_map(|member| {
        let id = member.group_instance_id.as_deref()?;
        let earlier = before
            .members
            .iter()
            .find(|one| one.group_instance_id.as_deref() == Some(id))?;
        (earlier.member_id != member.member_id).then_some(id)
    })
}
