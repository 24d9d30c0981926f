//! The result and the statistics of a seed.

use klamm_invariants::Broken;

use crate::plan::{Plan, Time};

macro_rules! counts {
    ($($(#[$doc:meta])* $name:ident)*) => {
        /// How often each kind of event happened in a seed.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Counts {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Counts {
            /// The name and value of each counter.
            pub fn figures(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name)),*]
            }
        }
    };
}

counts! {
    /// Events at processes.
    steps
    leader_changes
    isr_changes
    truncations
    compacted_segments
    /// Followers that were told to copy a log again, because they had missed expired tombstones or markers.
    recopies
    crashes
    lossy_crashes
    /// Starts after a crash with another journal.
    journal_changes
    /// Journal writes with the batches of several data threads.
    shared_group_commits
    /// Planned power cuts, and those of them that only killed the process, because the cluster could not have survived
    /// them.
    power_cuts
    softened_power_cuts
    disk_faults
    /// Leaders that asked to be replaced because a write hung.
    stalls
    network_faults
    controller_changes
    /// Entries whose outcome their proposer did not learn.
    unknown_proposals
    /// ISR changes that reached the controller in a later leader epoch.
    stale_requests
    setting_changes
    /// Demotions that an operator has set or ended.
    demotions
    unclean_elections
    forced_elections
    ledger_restarts
    /// Acknowledgements that were checked against a restarted ledger.
    acknowledged_after_loss
    /// Commands that waited for their partition's log.
    waiting_commands
    backlogged_batches
    parked_fetches
    damaged_leaders
    damaged_headers
    damaged_files
    repaired_segments
    filled_holes
    old_disks
    old_folders
    lost_folders
    /// Committed batches that are in no log at the end, but were set aside.
    batches_set_aside
    /// The careless operator's requests, and those of them that were invalid or dry runs.
    careless_requests
    invalid_requests
    quorum_recoveries
    restored_backups
    restored_topics
    unregistered_brokers
    clean_stops
    /// DeleteRecords requests that advance the log start.
    deletions
    /// Segments that were deleted because of `retention.ms` or `retention.bytes`.
    expired_segments
    /// Followers whose next offset the leader had deleted, so that they restarted their logs.
    overtaken_followers
    /// Readers and group members that had to skip to the log start.
    overtaken_consumers
    /// Fetches that waited for the disk, and those of them whose log changed meanwhile.
    cold_reads
    outdated_reads
    released_replicas
    finished_moves
    retargeted_moves
    cancelled_moves
    /// Changes of a partition's replication factor.
    factor_changes
    finished_plans
    /// Finished plans that self-healing had started.
    healing_plans
    removed_brokers
    lost_brokers
    throttle_waits
    full_disk_reports
    /// Fetches that a leader sent on to a follower.
    redirected_fetches
    /// Logs that a failing disk kept from being recovered or created.
    unopened_logs
    /// Stopped replicas that returned without a restart.
    reopened_logs
    /// Appends that were refused for lack of file descriptors.
    postponed_writes
    /// Partitions that an unreachable leader handed over.
    handovers
    member_faults
    coordinator_loads
    /// New generations of groups.
    rebalances
    /// Acknowledged offset commits.
    commits
    /// Transactions whose producer heard of their end.
    transactions
    /// Producers that were replaced by another one with the same transactional id.
    transactional_restarts
    mirrored_batches
    /// Unclean elections and recreated topics at a mirror's source.
    source_accidents
    /// Offsets that a mirror's source deleted before they were copied.
    skipped_offsets
    /// Skips that dropped open transactions.
    skip_resets
    /// Copied records that a mirror compared with a source without leader epochs.
    compared_records
    /// A mirror's leader freed its low disk by following the source's log start.
    freed_disks
    failed_mirrors
    /// A mirror's writes that reached a replica in a later leader epoch.
    late_mirror_writes
    refused_promotions
    promotions
    failovers
    /// The source's transactions that a failover aborted.
    failover_aborts
    batches_after_seal
    /// Checked heartbeats of stream threads that run standby tasks.
    standby_claims
    /// Checked heartbeats of stream threads that run warm-up tasks.
    warmup_claims
    share_deliveries
    share_redeliveries
    /// Deliveries in a group with key order.
    ordered_deliveries
    /// Repeated deliveries in a group with backoff.
    delayed_deliveries
    /// Records whose acceptance or rejection was confirmed.
    share_confirmations
    share_consumer_crashes
    /// Loads of a share-partition that were refused because a later leader had loaded it.
    fenced_share_leaders
    dead_letters
    /// Committed pointers, and those of them that continued a tier after a quorum recovery.
    pointers
    adoptions
    /// Segments that a replica deleted while its partition was tiered.
    freed_segments
    /// Commits of a log start that the total retention had moved.
    expired_tiers
    deleted_objects
    /// Reads that the cache of the bucket served.
    tiered_reads
    /// Logs that restarted at the tiered end, and those of them whose replica was about to lead.
    tier_restarts
    overruled_leaders
    /// Partitions whose tiering was disabled after they had committed a pointer.
    ended_tiers
    /// Pointers to a manifest whose objects have replaced those of a formerly compacted log.
    replaced_tiers
    store_failures
    /// Replicas that have moved to another disk of their broker.
    directory_moves
    /// Copies that were given up, and those of them that failed.
    discarded_copies
    failed_copies
    /// Logs that were given up because their replica belongs on another disk.
    spare_logs
    /// Failures of one of a broker's several disks.
    failed_disks
    committed_batches
    acknowledged
}

/// The result of a seed.
#[derive(Debug)]
pub struct Outcome {
    /// The plan, with the faults that actually happened.
    pub plan: Plan,
    pub counts: Counts,
    /// The first broken invariant.
    pub violation: Option<Violation>,
    pub lines: Vec<String>,
    pub digest: u64,
}

/// A broken invariant, and when it broke.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub broken: Broken,
    pub at: Time,
    pub step: u64,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, at {} ms", self.broken, self.at / crate::plan::MS)
    }
}
