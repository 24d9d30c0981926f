//! The metrics of the data path.

crate::metrics! {
    "klamm_broker_";
    /// Batches received from producers.
    produced_batches: Counter, "batches";
    /// Bytes of batches received from producers.
    produced_bytes: Counter, "bytes";
    /// Failed produce requests, counted once per partition.
    produce_errors: Counter, "requests";
    /// Produce requests that took at least `slow_request_ms`, counted once per partition.
    slow_produces: Counter, "requests";
    /// Idempotent producers that this broker remembers, counted once per replica.
    producers: Gauge, "producers";
    /// Producers forgotten before their expiry, to return borrowed memory or because `producer_memory_bytes_max` was used up.
    producers_evicted: Counter, "producers";
    /// Batches of new producers that were refused, because `klamm_memory_producer_limit_bytes` was reached.
    producers_refused: Counter, "batches";
    /// Bytes appended to logs, as leader and as follower.
    appended_bytes: Counter, "bytes";
    /// Write calls that appended batches.
    appends: Counter, "calls";
    /// Bytes of batches returned to consumers.
    fetched_bytes: Counter, "bytes";
    /// Bytes of batches that this broker returned to consumers as a follower.
    follower_fetched_bytes: Counter, "bytes";
    /// Redirects of consumers to a follower in their rack, counted once per partition.
    fetch_redirects: Counter, "redirects";
    /// Fetches that had to wait for records.
    fetches_parked: Counter, "requests";
    /// Time from a share-partition's load or write until the group's coordinator has committed it.
    share_state_write_seconds: Histogram, "seconds";
    /// Loads and writes of share-partitions that found no coordinator within five seconds.
    share_state_failures: Counter, "requests";
    /// Bytes of batches sent to followers.
    pushed_bytes: Counter, "bytes";
    /// Reads that were served from disk.
    cold_reads: Counter, "reads";
    /// Duration of partition flushes.
    flush_seconds: Histogram, "seconds";
    /// Journals opened.
    journals: Counter, "journals";
    /// Journals that were damaged when the broker started after a crash.
    journals_damaged: Counter, "journals";
    /// Journal writes; each makes the batches of many partitions durable at once.
    journal_rounds: Counter, "rounds";
    /// Partition flushes completed by a journal write.
    journal_flushes: Counter, "flushes";
    /// Partition flushes that a failed, stuck or too small journal refused, and that synced their segments instead.
    journal_fallbacks: Counter, "flushes";
    /// Bytes that leaders were allowed to send under the catch-up throttle.
    catch_up_bytes: Counter, "bytes";
    /// Pauses between the flushes of a replica that is catching up; they leave the disk free for other writes.
    catch_up_pause_seconds: Histogram, "seconds";
    /// Bytes sent to followers under a replication throttle or a plan's rate.
    leader_throttled_bytes: Counter, "bytes";
    /// Bytes received from leaders under a replication throttle or a plan's rate.
    follower_throttled_bytes: Counter, "bytes";
    /// Replicas that are waiting for one of this broker's replication throttles.
    throttled_replicas: Gauge, "replicas";
    /// Bytes that reassignments have copied to this broker.
    reassignment_bytes_in: Counter, "bytes";
    /// New replicas that are copying from this leader and are not in sync yet.
    reassigning_replicas: Gauge, "replicas";
    /// Records that new replicas still have to copy from this leader.
    reassignment_lag_records: Gauge, "records";
    /// New replicas whose lag behind this leader has grown over 30 seconds, except in a paused plan.
    reassignments_falling_behind: Gauge, "replicas";
    /// Moves to this broker that are paused because its disk space is low.
    reassignments_waiting_for_space: Gauge, "replicas";
    /// Replicas that this broker stopped hosting because they were moved or deleted.
    replicas_released: Counter, "replicas";
    /// Logs truncated because they diverged from the leader's.
    truncations: Counter, "truncations";
    /// Attempts to truncate a log that lacked the disk space to set committed records aside.
    truncations_postponed: Counter, "attempts";
    /// Records that may have been committed and were set aside before a truncation; see `klamm set-aside list`.
    set_aside_bytes: Gauge, "bytes";
    /// Logs that this broker keeps although the metadata do not assign them to it; see `klamm set-aside list`.
    stray_bytes: Gauge, "bytes";
    /// ISR changes proposed to the controller.
    isr_proposals: Counter, "requests";
    /// ISR shrinks of the partitions that this broker leads.
    isr_shrinks: Counter, "changes";
    /// ISR expansions of the partitions that this broker leads.
    isr_expands: Counter, "changes";
    /// Times this broker became a partition's leader. The sum over all brokers counts leader changes.
    leaderships: Counter, "leaderships";
    /// Problems that need an operator's attention, such as a corrupt log.
    alarms: Counter, "alarms";
    /// Replicas stopped by a disk error.
    disk_failures: Counter, "replicas";
    /// Replicas that an I/O error had stopped, and whose logs were recovered without a restart.
    replicas_recovered: Counter, "replicas";
    /// Appends and flushes that must be retried because the broker was out of file descriptors or memory.
    writes_postponed: Counter, "writes";
    /// Bytes that the scrub has read from the disks.
    scrubbed_bytes: Counter, "bytes";
    /// The longest time for which a data directory has had no complete pass of the scrub.
    scrub_age_seconds: Gauge, "seconds";
    /// Damaged segments that could not be repaired yet; see `klamm scrub status`.
    damaged_segments: Gauge, "segments";
    /// Segments in which a read, a recovery or the scrub has found damage.
    damaged_segments_found: Counter, "segments";
    /// Damaged segments that were repaired without a loss.
    segments_repaired: Counter, "segments";
    /// Damaged offsets that an operator has given up.
    offsets_given_up: Counter, "offsets";
    /// Segments deleted by retention.
    segments_deleted: Counter, "segments";
    /// Successful compaction runs.
    compactions: Counter, "runs";
    /// Failed compaction runs.
    compaction_failures: Counter, "runs";
    /// Times that this leader made a follower copy a partition again, because the follower had missed expired tombstones.
    recopies: Counter, "recopies";
    /// Segments replaced by compaction.
    compacted_segments: Counter, "segments";
    /// Bytes read by compaction.
    compaction_read_bytes: Counter, "bytes";
    /// Bytes freed by compaction.
    compaction_freed_bytes: Counter, "bytes";
    /// Pauses in compaction; they leave the disk free for other writes.
    compaction_pause_seconds: Histogram, "seconds";
}
