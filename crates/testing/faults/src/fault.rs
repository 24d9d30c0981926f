//! A fault as a value: which nodes it hits, its steps, and what must hold. Nothing here has side effects.

use std::time::Duration;

use klamm_client::GroupProtocol;

use crate::damage::Damage;
use crate::network::Refusal;

/// The id of the additional broker in [`Shape::FourBrokers`].
pub const FOURTH_BROKER: i32 = 4;
/// With this setting, each node also gets a rack of its own.
pub const RACK_AWARE: &str = "replica_selector_class=org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Which nodes a fault hits. They are determined just before it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// A leader of some partitions that is not the active controller.
    Leader,
    /// A broker that leads no partition and is not the active controller.
    Follower,
    /// The active controller, which leads no partition.
    Controller,
    /// The active controller, which leads some partitions.
    LeaderAndController,
    /// The coordinator of the load's group; it may also be a leader or the active controller.
    Coordinator,
    /// The coordinator of a producer's transactions; it may also be a leader or the active controller.
    TransactionCoordinator,
    /// The coordinator of the share group; it may also be a leader or the active controller.
    QueueCoordinator,
    /// A leader and another broker.
    TwoNodes,
    /// Every broker except the fourth.
    AllNodes,
    /// The fourth broker, which starts without replicas of the load's topic.
    EmptyBroker,
    /// The fourth broker, which leads some partitions.
    FourthBroker,
}

/// The roles of the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shape {
    /// Three nodes, each broker and controller.
    #[default]
    Combined,
    /// Three brokers and three controllers, in separate processes.
    Apart,
    /// Like `Combined`, plus a broker that is not a controller.
    FourBrokers,
}

/// What a fault needs from the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Need {
    /// Processes and their files.
    #[default]
    Processes,
    /// A small disk for the data of each node: needs root.
    SmallDisks,
    /// A breakable disk, made with FUSE, for the data of each node.
    BreakableDisks,
    /// Two breakable disks for each node. Faults hit the second one, which does not hold the quorum.
    TwoDisks,
    /// A bucket in a folder on a breakable disk.
    Bucket,
    /// A network namespace for each node.
    Network,
    /// A wall clock for each node: needs libfaketime and a dynamically linked server.
    Clocks,
}

/// Which connections a network fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ways {
    /// Between victims and all other nodes, both ways.
    ToOtherNodes,
    /// Only packets from victims to other nodes.
    FromVictims,
    /// Only packets from other nodes to victims.
    TowardsVictims,
    /// Only packets from other nodes and from clients to victims.
    ToAddresses,
    /// Between victims and the controllers, which are separate nodes.
    ToControllers,
    /// Between victims and the clients.
    ToClients,
    /// Between the victims.
    AmongVictims,
    /// Between all nodes, and between nodes and clients.
    Everywhere,
}

/// The kind of network fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// No packet arrives.
    Cut,
    /// No packet arrives at the receiver's gRPC port.
    GrpcPortBlocked,
    /// 30 % loss, 200 to 300 ms of latency, and packets reordered, duplicated and corrupted.
    Storm,
    /// 10 % loss.
    Lossy,
    /// Limited to 1 Mbit/s.
    Narrow,
    /// Limited to 4 Mbit/s.
    Slow,
    /// Every packet is refused, as by a firewall: with RST or with ICMP.
    Refused(Refusal),
}

/// A fault of the victims' disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// A write to a segment of the load's topic fails with EIO.
    FailedWrite,
    /// A sync of a segment of the load's topic fails with EIO.
    FailedSync,
    /// Every read, write and sync fails with EIO.
    Dead,
    /// No write and no sync returns until the disk is repaired.
    Hang,
    /// Each write and each sync takes this much longer.
    Stall(Duration),
    /// Each sync takes this much longer.
    StalledSync(Duration),
    /// Each write and each sync of the flooded topic takes this much longer.
    SlowFlood(Duration),
}

/// Which acknowledged records a fault may lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Nothing,
    /// Exactly the acknowledged records beyond the log end of the replica that an operator elected. Readers that had
    /// got further are told.
    BeyondChosen,
    /// The last records of each partition, if acknowledged at most this long before the power loss. The metadata must
    /// report it.
    Newest(Duration),
}

/// One action or wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Sends SIGKILL to all victims together, and waits until they have ended.
    Kill,
    /// Like `Kill`, but the victims' addresses vanish with them, as those of containers do: others learn that their
    /// connections ended, and nobody answers new ones.
    KillWithAddress,
    /// Sends SIGTERM to all victims together, and waits until they have ended.
    Terminate,
    /// Sends SIGSTOP to the victims.
    Pause,
    /// Sends SIGCONT to the victims.
    Resume,
    /// Freezes the victims for 0.8 of each second, until `StopStarving`.
    Starve,
    StopStarving,
    /// Starts the victims, and waits until they are ready.
    Start,
    /// Damages the files of the victims, which must not be running.
    Damage(Damage),
    /// Fills the victims' disks to the last byte.
    Fill,
    /// Fills the victims' disks so far that the load reaches `disk_full_bytes` within seconds.
    FillAlmost,
    /// Frees that space again.
    Free,
    /// Starts a network fault on some connections.
    LinkFault(Ways, LinkFault),
    /// Resets all connections once, between nodes and to clients.
    Reset,
    /// Ends all network faults.
    Clear,
    /// Makes the victims' disks fail or stall.
    Trouble(Trouble),
    /// Repairs the victims' disks.
    Mend,
    /// Waits until the replicas on the victims' second disks are offline. Those on the first disks must be untouched.
    SecondDiskOffline,
    /// Makes the bucket fail or hang.
    Outage(Trouble),
    /// Repairs the bucket.
    OutageOver,
    /// Waits until the records that have been written so far are only in the bucket.
    Tiered,
    /// Simulates a power loss of the victims' machines: everything that was not synced is lost. The processes must not
    /// be running.
    LosePower,
    /// Waits until every partition has taken more writes.
    WritesBack,
    /// Waits until no victim is in sync.
    OutOfSync,
    /// Ends automatic demotions, and waits until all replicas are in sync.
    InSync,
    /// Waits this long, for a state to last or a timeout to pass.
    Wait(Duration),
    /// Changes nothing for this long, to measure the gaps that the load has by itself.
    Watch(Duration),
    /// Sends a request that the active controller must decide.
    Ask(Ask),
    /// Runs the steps for each victim in turn.
    Each(&'static [Step]),
    /// Runs the steps for all brokers that are not victims.
    Others(&'static [Step]),
    /// Runs the steps for one broker that is neither a victim nor the active controller.
    Another(&'static [Step]),
    /// Sends SIGSTOP, or SIGCONT, to the client that runs in its own process.
    PauseClient,
    ResumeClient,
    /// Waits until the client's writes are acknowledged again.
    ClientBack,
    /// Writes so much to an extra topic that the victims, which are down, are far behind.
    FallBehind,
    /// Measures the usual throughput for this long, while the victims are down.
    Usual(Duration),
    /// Starts the victims and waits until they have caught up. In every second until then, the throughput must be at
    /// least this percentage of the usual one.
    CatchUp(u32),
    /// Writes this many records of 4 MiB, one after the other, to a topic that the victims follow. Meanwhile no replica
    /// may leave an ISR of this topic or of the load's.
    LargeRecords(u32),
    /// Floods a topic with this many partitions. No replica may leave an ISR meanwhile.
    Flood(i32),
    /// Waits until the controllers have fenced the victims.
    Fenced,
    /// Waits until the controller has demoted the victim, and `klamm doctor` says so.
    Demoted,
    /// Waits until the victim takes a record in a topic of which it has the only replica. The first such step creates
    /// the topic.
    TakesRecord(Duration),
    /// Sets `klamm.slow.broker.action`.
    SlowBrokerAction(&'static str),
    /// Does something to a member of the group whose members are processes of their own.
    Member(Act),
    /// Repeats the steps this many times.
    Times(u32, &'static [Step]),
    /// Waits until every partition has a leader that is not a victim.
    LeadersMoved,
    /// Sets the victims' wall clocks to the real time plus this many seconds.
    SetClock(i64),
    /// Waits until compaction has freed more space on the victims.
    Compacted,
    /// Runs a consumer in the victim's rack until the victim has served it.
    ReadFromVictim,
    /// Runs that consumer until it reaches the end of the load's topic.
    ReadToEnd,
    Move(Move),
    /// Waits until every partition has delivered another record to the share group.
    DeliveriesBack,
    /// Adds a consumer to the share group, and sends it SIGKILL while it holds records.
    KillConsumer,
    /// Delays EndTxn requests into their producers' next transactions.
    DelayEndTxn(TransactionVersion),
}

/// All steps, including nested ones; repeated steps appear once.
pub fn flat(steps: &[Step]) -> Vec<Step> {
    let inner = |step: &Step| match step {
        Step::Each(inner) | Step::Others(inner) | Step::Another(inner) | Step::Times(_, inner) => flat(inner),
        step => vec![*step],
    };
    steps.iter().flat_map(inner).collect()
}

/// The protocol of the transactional producers, as Kafka's feature `transaction.version` numbers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVersion {
    /// A producer keeps its epoch.
    One,
    /// Each transaction has its own epoch (KIP-890).
    Two,
}

/// An action or check that concerns moving replicas of the load's topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// Starts a throttled move to the fourth broker for every partition, and waits until data arrives there.
    Begin,
    /// Checks that some moves are still in progress.
    Pending,
    /// Waits until all replicas on the first three brokers are in sync.
    SourcesInSync,
    /// Cancels every third move.
    CancelSome,
    Unthrottle,
    /// Waits until the fourth broker has paused its copies because its disk is full.
    WaitingForSpace,
    /// Waits until every move has completed or rolled back, and the surplus logs are deleted.
    Finished,
    /// Waits until self-healing has replaced all of the victims' replicas.
    Heal,
}

/// An action on members of a group. Members 0, 1 and 2 are there from the start; 2 is static, and 3 has the same
/// instance id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    Start(u32),
    /// Sends SIGKILL: the member can't leave the group.
    Kill(u32),
    /// Sends SIGSTOP, or SIGCONT.
    Pause(u32),
    Resume(u32),
    /// Member 3 joins with the instance id of 2: one of them is refused, and the other gets the partitions.
    Double,
    /// The static member ends and comes back within its session timeout: it gets its partitions back without a
    /// rebalance.
    RestartStatic,
    /// Waits until this many members share all partitions, within a time limit.
    Stable(usize),
}

/// A request to the controller during a fault. Both the response and the effect are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// Creates a topic, and measures the time from the blow until it exists.
    NewTopic,
    /// Deletes a topic with records and creates it again; only new records may be read from it.
    RecreatedTopic,
    /// Adds partitions to a topic and changes its retention; both must have been applied exactly once in the end.
    ChangedTopic,
    /// Allows an unclean election, as an operator would, so that the victim, which is in no ISR, leads every partition
    /// of the load's topic.
    UncleanElection,
    /// Removes the victim's controller from the quorum.
    RemovedVoter,
    /// Makes the victim a voter again after its data were deleted.
    AddedVoter,
}

/// One scenario, with its name in the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The number in the checklist of faults.
    pub number: u32,
    pub name: &'static str,
    pub target: Target,
    pub steps: &'static [Step],
    pub shape: Shape,
    pub need: Need,
    /// A consumer group of three reads as well, and one of its members leaves and rejoins repeatedly.
    pub with_group: bool,
    /// A client in its own process writes and reads as well, on its own topic.
    pub with_client: bool,
    /// A group whose members are separate processes reads as well, with this protocol.
    pub members: Option<GroupProtocol>,
    /// Transactions run as well, and are judged.
    pub with_transactions: bool,
    /// The size of a share group that also consumes the load's topic; 0 for no group.
    pub queue_consumers: u32,
    /// A compacted topic is written as well, and checked on every replica. Needs the rack-aware replica selector.
    pub with_compaction: bool,
    /// Settings of all nodes; only for Klamm.
    pub settings: &'static [&'static str],
    /// The acknowledged records that may be missing.
    pub loss: Loss,
    /// Settings of the load's topic.
    pub configs: &'static [(&'static str, &'static str)],
    /// The highest p99 write gap allowed; `None` if no write can be acknowledged during the fault.
    pub gap_max: Option<Duration>,
    /// The load in records per second, if it differs from the default.
    pub load: Option<u32>,
    /// The lowest throughput allowed from the first blow to the last step, in percent of the usual one.
    pub throughput_min: Option<u32>,
    /// No produce request may fail.
    pub without_failures: bool,
    /// A run takes only seconds, so `scripts/test faults` includes this fault.
    pub quick: bool,
}

impl Fault {
    /// A fault with default values; the catalogue sets what differs.
    pub const fn new(number: u32, name: &'static str, target: Target, steps: &'static [Step]) -> Fault {
        Fault {
            number,
            name,
            target,
            steps,
            shape: Shape::Combined,
            need: Need::Processes,
            with_group: false,
            with_client: false,
            members: None,
            with_transactions: false,
            queue_consumers: 0,
            with_compaction: false,
            settings: &[],
            loss: Loss::Nothing,
            configs: &[],
            gap_max: None,
            load: None,
            throughput_min: None,
            without_failures: false,
            quick: false,
        }
    }

    /// Whether the victims stay down until all records have been read back.
    pub fn loses_victims(&self) -> bool {
        self.steps.contains(&Step::Move(Move::Heal))
    }

    /// The brokers that this fault gives the controllers no reason to fence.
    pub fn healthy(&self, brokers: &[i32], victims: &[i32]) -> Vec<i32> {
        let is_harmless = |step: &Step| matches!(step, Step::Reset | Step::Watch(_) | Step::WritesBack | Step::InSync);
        if self.steps.iter().all(is_harmless) {
            return brokers.to_vec();
        }
        if self
            .steps
            .iter()
            .any(|step| matches!(step, Step::Others(_) | Step::Another(_)))
        {
            return Vec::new();
        }
        brokers
            .iter()
            .copied()
            .filter(|broker| !victims.contains(broker))
            .collect()
    }

    pub fn demotes(&self) -> bool {
        self.steps.contains(&Step::Demoted)
    }

    pub fn changes_voters(&self) -> bool {
        self.steps.contains(&Step::Ask(Ask::RemovedVoter))
    }

    /// Whether it only signals processes and leaves files alone.
    pub fn is_of_signals(&self) -> bool {
        !self.steps.iter().any(|step| matches!(step, Step::Damage(_)))
            && !self.changes_voters()
            && self.loss == Loss::Nothing
    }

    /// The protocol whose EndTxn requests this fault delays.
    pub fn delayed_ends(&self) -> Option<TransactionVersion> {
        self.steps.iter().find_map(|step| match step {
            Step::DelayEndTxn(version) => Some(*version),
            _ => None,
        })
    }

    pub const fn losing(mut self, loss: Loss) -> Fault {
        self.loss = loss;
        self
    }

    pub const fn quick(mut self) -> Fault {
        self.quick = true;
        self
    }

    pub const fn within(mut self, milliseconds: u64) -> Fault {
        self.gap_max = Some(Duration::from_millis(milliseconds));
        self
    }
}
