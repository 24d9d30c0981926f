//! Known bugs that can be switched on in the cores, each at one named place, to test whether the simulation finds them.
//!
//! Only the simulation plants a bug, and only in debug builds. Otherwise [`is_planted`] always returns `false`, so
//! the compiler removes the code of all planted bugs from released builds. This module is in this crate because all
//! cores depend on it. It contains no bug itself.

macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident $name:literal;)*) => {
        /// A bug that Klamm or Kafka once had, or that a rule of the design prevents.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[$doc])* $bug,)*
        }

        #[cfg(debug_assertions)]
        impl Bug {
            pub const ALL: [Bug; [$($name),*].len()] = [$(Bug::$bug),*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Bug::$bug => $name,)*
                }
            }

            pub fn from_name(name: &str) -> Option<Bug> {
                Bug::ALL.into_iter().find(|bug| bug.name() == name)
            }
        }
    };
}

bugs! {
    /// Buckets: a restored or promoted cluster neither copies its inherited objects nor reports them.
    KeepInheritedObjects "keep-inherited-objects";
    /// Buckets: a takeover assumes that the other cluster is gone.
    TakeOverRunningCluster "take-over-running-cluster";
    /// Buckets: after a takeover, every unlisted object of the other cluster counts as an orphan.
    SweepWholeOrigin "sweep-whole-origin";
    /// Buckets: a standby ignores a restore point whose time is earlier than that of its own point.
    OrderPointsByTime "order-points-by-time";
    /// Replication: a follower cuts its log at its own high watermark (fixed by KIP-101).
    CutAtHighWatermark "cut-at-high-watermark";
    /// Replication: a leader accepts subscriptions of followers without comparing the logs.
    SkipDivergenceCheck "skip-divergence-check";
    /// Replication: a leader uses its ISR proposal before the controller has committed it (fixed by KIP-497).
    CountProposedAway "count-proposed-away";
    /// Replication: written batches count as flushed, both on the leader and in a follower's acknowledgements.
    CountWrittenAsFlushed "count-written-as-flushed";
    /// Replication: the high watermark advances although the ISR is smaller than the minimum.
    CommitBelowMinimum "commit-below-minimum";
    /// Replication: a duplicate is acknowledged before the original batch is committed.
    AnswerDuplicateEarly "answer-duplicate-early";
    /// Replication: a producer snapshot is read as if it were empty.
    ForgetProducerSnapshot "forget-producer-snapshot";
    /// Replication: a new leader returns the latest offset before it knows what is committed.
    AnswerLatestEarly "answer-latest-early";
    /// Replication: readers get records up to the end of the log.
    ServeUncommitted "serve-uncommitted";
    /// Replication: a broker becomes leader before it has seen its own registration.
    LeadUnregistered "lead-unregistered";
    /// Replication: after a failed write the leader assigns the same offsets again in the same epoch.
    LeadOnAfterFailedAppend "lead-on-after-failed-append";
    /// Metadata: ISR changes with outdated leader and partition epochs are accepted (fixed by KIP-497).
    AcceptStaleEpoch "accept-stale-epoch";
    /// Metadata: a replica with an empty disk stays eligible.
    TrustEmptyDirectory "trust-empty-directory";
    /// Metadata: after a quorum recovery, the first member of the recovered ISR that registers becomes the leader.
    TrustRecoveredIsr "trust-recovered-isr";
    /// Metadata: eligible replicas stay eligible although the ISR has reached the minimum again.
    KeepEligibleAboveMinimum "keep-eligible-above-minimum";
    /// Metadata: if no eligible replica can lead, any other replica is elected as if it had all records.
    ElectAnybody "elect-anybody";
    /// Metadata: an election may lose records although the topic does not allow it.
    ElectUncleanUnasked "elect-unclean-unasked";
    /// Metadata: a broker keeps its epoch when it registers again (KIP-903 needs a new one).
    ReuseBrokerEpoch "reuse-broker-epoch";
    /// Metadata: a replica stays eligible after a crash of its machine, although its topic acknowledges unflushed
    /// records.
    TrustLostPageCache "trust-lost-page-cache";
    /// Metadata: a move finishes although the remaining ISR is smaller than the minimum.
    FinishBelowMinimum "finish-below-minimum";
    /// Metadata: a replica that a move has removed stays eligible.
    KeepRemovedEligible "keep-removed-eligible";
    /// Metadata: the removal of a replica does not raise the leader epoch.
    KeepEpochOnRemoval "keep-epoch-on-removal";
    /// Log: the journal is overwritten before the segments hold what it holds.
    OverwriteJournal "overwrite-journal";
    /// Log: after a loss of power, the journal is not read.
    IgnoreJournal "ignore-journal";
    /// Log: a start with another number of data threads does not read the journals of the former layout.
    IgnoreFormerJournals "ignore-former-journals";
    /// Log: a flush does not sync the segments that were closed since the last flush.
    FlushOpenSegmentOnly "flush-open-segment-only";
    /// Log: a flush syncs the segment without first writing the deferred batches.
    SyncWithoutDeferred "sync-without-deferred";
    /// Log: a flush does not sync the directory.
    FlushWithoutDirectory "flush-without-directory";
    /// Log: a flush syncs nothing.
    FlushNothing "flush-nothing";
    /// Log: if the file of leader epochs is missing, the log has no leader epochs.
    LoseEpochFile "lose-epoch-file";
    /// Log: records found above the recovery point at startup are not written again before the flush.
    TrustPageCache "trust-page-cache";
    /// Log: deleting segments below the log start also deletes the segment that contains it.
    DeleteOneSegmentMore "delete-one-segment-more";
    /// Log: after a restart the log begins with its first segment, whatever was deleted from that.
    LoseLogStart "lose-log-start";
    /// Retention: segments expire although their records are not committed.
    ExpireUncommitted "expire-uncommitted";
    /// Retention: a segment expires with its first batch instead of its newest record.
    ExpireByFirstBatch "expire-by-first-batch";
    /// Retention: a segment is deleted although less than `retention.bytes` then remains.
    KeepTooFewBytes "keep-too-few-bytes";
    /// Hosting: a new replica takes over the directory that a deleted topic of the same name has left.
    AdoptDirectory "adopt-directory";
    /// Hosting: a replica that moves back to a broker does not wait until its previous directory has been renamed.
    HostBeforeRename "host-before-rename";
    /// Hosting: a broker deletes its replica as soon as a move away from the broker begins.
    DeleteBeforeMoveEnds "delete-before-move-ends";
    /// Hosting: the journal's space is freed when a background sync is due, instead of when it has ended.
    FreeJournalEarly "free-journal-early";
    /// Compaction: a tombstone goes at once, before readers have seen it.
    DropTombstoneEarly "drop-tombstone-early";
    /// Compaction: a follower keeps its log although tombstones have expired before it copied them.
    MissExpiredTombstones "miss-expired-tombstones";
    /// Compaction: the same for transaction markers.
    MissExpiredMarkers "miss-expired-markers";
    /// Compaction: where small segments become one, only the records of the first are kept.
    LoseKeysInJoin "lose-keys-in-join";
    /// Coordinator: an offset commit is acknowledged, but not written.
    AnswerUnwrittenCommit "answer-unwritten-commit";
    /// Coordinator: responses do not wait until earlier records are committed.
    AnswerBeforeCommit "answer-before-commit";
    /// Coordinator: a classic group rebalances without a new generation.
    KeepGeneration "keep-generation";
    /// Transactions: a marker that a leader refused counts as written.
    LoseMarker "lose-marker";
    /// Coordinator: offsets of a transaction are visible before it is committed.
    ShowOffsetsEarly "show-offsets-early";
    /// Replication: a transaction no longer holds back the last stable offset as soon as its marker is accepted.
    TrustAcceptedMarker "trust-accepted-marker";
    /// Replication: a producer that was fenced may go on.
    AcceptZombie "accept-zombie";
    /// Transactions: a producer may skip a refused sequence although it has committed that transaction.
    ForgiveGapAfterCommit "forgive-gap-after-commit";
    /// Transactions: a producer may skip a refused sequence although it has begun to reuse that sequence.
    ForgiveGapAfterReuse "forgive-gap-after-reuse";
    /// Mirroring: the source's producers stay in the producer table after a promotion.
    KeepSourceProducers "keep-source-producers";
    /// Mirroring: copied batches keep the source's leader epochs.
    KeepSourceEpochs "keep-source-epochs";
    /// Mirroring: a leader appends a late response from the source although the partition is sealed.
    AcceptLateCopy "accept-late-copy";
    /// Mirroring: a promotion does not wait until the source's end offsets have stopped moving.
    PromoteAtZeroLag "promote-at-zero-lag";
    /// Mirroring: copying resumes without a check that the source's log is unchanged.
    TrustSourceLog "trust-source-log";
    /// Sharing: records that were acquired but never sent count as delivered.
    CountUnsentDelivery "count-unsent-delivery";
    /// Sharing: a leader answers fetches without storing the start offset that it chose.
    KeepStartInMemory "keep-start-in-memory";
    /// Sharing: an acknowledgement is confirmed before the coordinator has committed it.
    ConfirmBeforeStored "confirm-before-stored";
    /// Sharing: the coordinator accepts loads and writes from a deposed leader.
    TrustDeposedShareLeader "trust-deposed-share-leader";
    /// Sharing: a leader delivers records although its lease has expired.
    DeliverWithoutLease "deliver-without-lease";
    /// Sharing: a leader forgets its locks when it loads the state again.
    DropLocksOnReload "drop-locks-on-reload";
    /// Sharing: a record is stored as finished before its dead letter is written.
    ArchiveBeforeDeadLetter "archive-before-dead-letter";
    /// Sharing: a key's next record is delivered before the coordinator has stored that the previous one is finished.
    UnblockBeforeStored "unblock-before-stored";
    /// Sharing: a new leader does not look up the keys of the records that its predecessor has left unfinished.
    ForgetKeysOnLoad "forget-keys-on-load";
    /// Sharing: a record that waits for the dead-letter topic no longer holds back its key.
    UnblockBeforeDeadLetter "unblock-before-dead-letter";
    /// Sharing: a new leader delivers failed records without their backoff.
    SkipBackoffOnLoad "skip-backoff-on-load";
    /// Sharing: a member that holds a record's last attempt acquires further records.
    FetchBesideLastAttempt "fetch-beside-last-attempt";
    /// Streams groups: a task becomes active on a member before its former owner has released it.
    GrantHeldTask "grant-held-task";
    /// Streams groups: a member gets a task of which another thread of its process still holds a copy.
    IgnoreSiblingThreads "ignore-sibling-threads";
    /// Tiering: an upload counts as committed as soon as the store has its manifest, whatever becomes of the pointer.
    TakePutForCommit "take-put-for-commit";
    /// Tiering: a leader keeps a log that is shorter than the tier, or that contradicts the tier.
    LeadAgainstTier "lead-against-tier";
    /// Tiering: retention counts a record twice if it is both in the bucket and on the disk.
    CountBytesTwice "count-bytes-twice";
    /// Tiering: an object lists only the aborted transactions whose markers it contains.
    ForgetLaterAborts "forget-later-aborts";
    /// Tiering: local retention deletes segments above the tiered end.
    DeleteBeforeUpload "delete-before-upload";
    /// Directories: a replica switches to its copy on another disk before that copy is synced.
    SwitchToUnsyncedCopy "switch-to-unsynced-copy";
    /// Directories: a replica appends to its original again although the commit of the switch is unanswered.
    ResumeUnansweredSwitch "resume-unanswered-switch";
    /// Controller: once a partition has had an unclean election, its further elections count as clean.
    HideSecondLoss "hide-second-loss";
    /// Controller: after a recovery, a move can be cancelled although its new replica holds the only second copy.
    CancelUnprovenMove "cancel-unproven-move";
    /// Compaction: a replica is compacted before its metadata say whether it is tiered.
    CompactWithoutMetadata "compact-without-metadata";
    /// Key order: a compacted record that waits for its dead letter holds back no later record.
    ForgetKeylessRecords "forget-keyless-records";
    /// Tiering: a leader continues another replica's objects although its own log lacks their tombstones.
    KeepOutdatedObjects "keep-outdated-objects";
    /// Controller: after a total outage, the first eligible replica leads without a comparison of the logs.
    TrustOldSnapshot "trust-old-snapshot";
    /// Log: a missing first segment counts as deleted.
    TakeAbsenceForDeletion "take-absence-for-deletion";
    /// Log: the index of aborted transactions is used without a check of its checksum.
    TrustAbortIndex "trust-abort-index";
    /// Buckets: a cluster deletes objects although the bucket shows another writer.
    IgnoreSecondWriter "ignore-second-writer";
    /// Leader: commits the records of an old epoch without an endorsement, so that a stale log outranks them.
    CommitUnendorsed "commit-unendorsed";
}

/// Whether the current thread should behave as if it had this bug.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn is_planted(_: Bug) -> bool {
    false
}

/// Whether the current thread has any planted bug.
#[cfg(not(debug_assertions))]
pub const fn is_any_planted() -> bool {
    false
}

#[cfg(debug_assertions)]
pub use self::planting::{is_any_planted, is_planted, plant};

#[cfg(debug_assertions)]
mod planting {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Whether the current thread should behave as if it had this bug.
    pub fn is_planted(bug: Bug) -> bool {
        PLANTED.get() == Some(bug)
    }

    /// Whether the current thread has any planted bug.
    pub fn is_any_planted() -> bool {
        PLANTED.get().is_some()
    }

    /// Switches this bug on for the current thread, and all others off. `None` switches all off.
    pub fn plant(bug: Option<Bug>) {
        PLANTED.set(bug);
    }
}
