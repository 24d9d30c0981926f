//! The metrics of the coordinator runtime.

crate::metrics! {
    "klamm_coordinator_";
    /// Requests passed to coordinator shards.
    calls: Counter, "calls";
    /// Records appended by coordinator shards.
    records: Counter, "records";
    /// Batches appended by coordinator shards.
    batches: Counter, "batches";
    /// Shard loads started.
    loads: Counter, "loads";
    /// Duration of successful shard loads.
    load_seconds: Histogram, "seconds";
    /// Records read while loading shards.
    loaded_records: Counter, "records";
    /// Records skipped while loading because this version does not recognise them.
    unknown_records: Counter, "records";
    /// Shards unloaded after a failed append or a loss of leadership.
    drops: Counter, "shards";
    /// Requests whose outcome is unknown because the commit timed out.
    unknown_outcomes: Counter, "calls";
    /// Group history entries written.
    history_entries: Counter, "entries";
    /// Group history entries dropped because the queue or their memory was full, or the write failed.
    history_lost: Counter, "entries";
    /// Partitions with committed offsets that stayed unassigned for too long.
    unowned_partitions: Counter, "partitions";
    /// Failed attempts to write a share group's dead letters; the records are kept and retried.
    dead_letter_failures: Counter, "attempts";
    /// Dead letters written without the requested copy, because the record was too large, deleted or unreadable.
    dead_letters_uncopied: Counter, "records";
    /// Committed transactions.
    transactions_committed: Counter, "transactions";
    /// Transactions aborted by their producer or by a timeout.
    transactions_aborted: Counter, "transactions";
    /// Time from the decision to commit or abort a transaction until its last marker is written.
    transaction_end_seconds: Histogram, "seconds";
    /// Transactions that still lacked a marker 30 seconds after the decision to commit or abort.
    transactions_late: Counter, "transactions";
    /// Coordinator stalls of more than 500 ms; each restarts the groups' timeouts.
    late_ticks: Counter, "ticks";
}
