# Alerts for any Klamm cluster that Prometheus scrapes as job "klamm".
# docs/guide/runbooks.md says what each means and what to do.
groups:
  - name: klamm-recording
    rules:
      # A group's lag per partition, in records. The offset comes from the group's coordinator, the end from the leader.
      - record: klamm:group_lag:records
        expr: >
          clamp_min(
            max by (topic, partition) (klamm_partition_high_watermark)
            - on (topic, partition) group_right ()
            max by (group, topic, partition) (klamm_group_committed_offset), 0)

  - name: klamm
    rules:
      - alert: KlammNodeDown
        expr: up{job="klamm"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: The process has died, or its HTTP port cannot be reached. A three-node cluster keeps working, but cannot lose a second node.
      - alert: KlammPartitionWithoutLeader
        expr: max(klamm_cluster_leaderless_partitions) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "Partitions without a leader: {{ $value }}"
          description: Clients can neither write to these partitions nor read from them. All their in-sync replicas are down or have failed disks.
      - alert: KlammUnderMinIsr
        expr: sum(klamm_broker_under_min_isr_partitions) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "Partitions below min.insync.replicas: {{ $value }}"
          description: Writes with acks=all are rejected until enough replicas are back in sync.
      - alert: KlammPartitionShortOfReplicas
        expr: max by (topic) (klamm_cluster_partitions_short_of_replicas) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Some partitions of {{ $labels.topic }} have fewer replicas than the others"
          description: These partitions survive fewer failures. klamm doctor names them.
      - alert: KlammUnderReplicated
        expr: sum(klamm_broker_under_replicated_partitions) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Under-replicated partitions: {{ $value }}"
          description: A broker is down or lagging. No data is lost, but one more failure may stop writes.
      - alert: KlammBrokerFenced
        expr: klamm_broker_fenced == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is fenced"
          description: The broker is running, but its heartbeats do not reach the controller in time. It leads no partitions.
      - alert: KlammNoActiveController
        expr: sum(klamm_quorum_active_controller) < 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: No active controller
          description: A majority of the controllers is unavailable. Brokers keep serving, but failed leaders are not replaced and topics cannot be created.
      - alert: KlammMetadataBehind
        expr: klamm_metadata_committed_index - klamm_metadata_applied_index > 100
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stale metadata"
          description: The node may direct clients to former leaders.
      - alert: KlammDiskFailed
        expr: increase(klamm_broker_disk_failures_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A disk of {{ $labels.instance }} has failed"
          description: Replicas have stopped, and recover by themselves if the error passes. Otherwise replace the disk and start the node with an empty data directory; it copies its replicas from their leaders.
      - alert: KlammAlarm
        expr: increase(klamm_broker_alarms_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found a problem with a replica"
          description: An ERROR line in the node's log names the replica and the problem.
      - alert: KlammRecordsSetAside
        expr: klamm_broker_set_aside_bytes > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has truncated records that may have been committed"
          description: The broker has kept a copy. Export or discard it with klamm set-aside.
      - alert: KlammRecoveryHold
        expr: max(klamm_cluster_recovery_hold) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Retention and compaction are suspended after a quorum recovery
          description: Check the topics' settings, then set klamm.recovery.hold to false.
      - alert: KlammClockSkew
        expr: klamm_clock_expiry_paused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No majority confirms the clock of {{ $labels.instance }}"
          description: The node neither compacts nor deletes anything for its age. klamm doctor shows the clock skew.
      - alert: KlammDiskLow
        expr: klamm_broker_disk_level{level="low"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: Writes are still accepted. Run klamm doctor for ways to free space.
      - alert: KlammDiskFull
        expr: klamm_broker_disk_level{level=~"full|read-only"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full ({{ $labels.level }})"
          description: Partitions that no other broker can lead reject writes. At the read-only level, replication to this broker stops too. The broker resumes automatically once space is available. Run klamm doctor for ways to free space.
      - alert: KlammDiskSlow
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(klamm_broker_flush_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Flushes on {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          description: Every acknowledgement waits for a flush on each in-sync replica.
      - alert: KlammDiskStalled
        expr: klamm_broker_oldest_flush_seconds > 5
        labels: {severity: critical}
        annotations:
          summary: "A flush on {{ $labels.instance }} has been blocked for {{ $value | humanizeDuration }}"
          description: The disk is not responding.
      - alert: KlammDirectoryOffline
        expr: klamm_directory_online == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} is offline"
          description: The disk has failed, hangs or is not mounted. Its replicas are offline, and the other disks keep working.
      - alert: KlammDirectoryLow
        expr: klamm_directory_level{level="low"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} is nearly full"
          description: Writes are still accepted. klamm cluster balance evens out the disks.
      - alert: KlammDirectoryFull
        expr: klamm_directory_level{level=~"full|read-only"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} is full ({{ $labels.level }})"
          description: Partitions on this disk reject writes unless another broker can lead them.
      - alert: KlammBucketUnusable
        expr: klamm_bucket_usable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its bucket"
          description: Writes and recent reads continue, but the disks fill up and older records cannot be read. klamm doctor gives the cause.
      - alert: KlammTierUploadsLate
        expr: max by (topic) (klamm_tier_oldest_waiting_seconds) > 7200
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Records of {{ $labels.topic }} have waited more than two hours for their upload"
          description: The bucket is unavailable, uploads are throttled, or a transaction hangs. Local retention cannot delete these records.
      - alert: KlammTierDamaged
        expr: increase(klamm_tier_fetch_damaged_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found a missing or damaged object in the bucket"
          description: Consumers cannot get past its records. The node's log names the object.
      - alert: KlammBackupLate
        expr: max(klamm_backup_possible_loss_seconds > klamm_backup_max_loss_seconds)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A restore would lose {{ $value | humanizeDuration }} of writes"
          description: The newest restore point is older than klamm.backup.max.loss.ms allows. klamm backup status gives the cause.
      - alert: KlammBackupDamaged
        expr: max(klamm_backup_damaged_objects) > 0
        labels: {severity: critical}
        annotations:
          summary: The backup has damage that cannot be repaired
          description: The disks no longer have the records of a missing or damaged object. klamm backup status names the object.
      - alert: KlammRequestsFailing
        expr: sum by (instance, api, error) (rate(klamm_kafka_errors_total{error=~"UNKNOWN_SERVER_ERROR|KAFKA_STORAGE_ERROR|CORRUPT_MESSAGE"}[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $labels.api }} with {{ $labels.error }}"
          description: Requests are failing with server errors. Check the node's log.
      - alert: KlammGroupStalled
        expr: sum by (group, topic) (klamm:group_lag:records) > 0 and sum by (group, topic) (increase(klamm_group_committed_offset[10m])) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has stopped consuming {{ $labels.topic }}"
          description: The group has lag and has not committed for ten minutes. klamm group why shows what happened to its members.
      - alert: KlammMemoryHigh
        expr: klamm_node_resident_memory_bytes > 0.9 * klamm_node_memory_limit_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is close to its memory limit"
          description: The kernel may kill the node. Its log lists the budgets at the start.
      - alert: KlammResponseMemoryShort
        expr: rate(klamm_kafka_response_memory_shortages_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks memory for responses"
          description: Consumers wait, and connections that do not read are closed.
      - alert: KlammProducerStateFull
        expr: rate(klamm_broker_producers_evicted_total[5m]) > 0 or rate(klamm_broker_producers_refused_total[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has too many producers"
          description: Idle producers are forgotten early, or new producers have to wait.
      - alert: KlammFileLimitLow
        expr: rate(klamm_node_log_files_evicted_total[5m]) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps reopening its log files"
          description: The open file limit is too low for the busy replicas, which slows them down.
      - alert: KlammConnectionsRefused
        expr: rate(klamm_kafka_connections_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses client connections"
          description: A connection limit or quota is reached. The node's log names a limit.
      - alert: KlammCertificateExpiring
        expr: (klamm_certificate_expiry_timestamp - time() > 0) < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate in {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Renew the certificate and replace the file. The node loads it without a restart.
      - alert: KlammCertificateExpired
        expr: klamm_certificate_expiry_timestamp <= time()
        labels: {severity: critical}
        annotations:
          summary: "A certificate in {{ $labels.file }} on {{ $labels.instance }} has expired"
          description: New connections that rely on the certificate fail. Replace the file.
      - alert: KlammGroupLagGrowing
        expr: max by (group, topic) (min_over_time(klamm_group_lag[5m])) > max by (group, topic) (min_over_time(klamm_group_lag[5m] offset 10m)) + 1000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lag of {{ $labels.group }} on {{ $labels.topic }} keeps growing"
          description: The group reads more slowly than producers write.
      - alert: KlammMoveFallingBehind
        expr: avg_over_time(clamp_max(klamm_broker_reassignments_falling_behind, 1)[5m:30s]) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Reassignments from {{ $labels.instance }} are falling behind"
          description: Producers write faster than the new replicas copy. Raise the throttle.
      - alert: KlammMoveWaitingForSpace
        expr: klamm_broker_reassignments_waiting_for_space > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Reassignments to {{ $labels.instance }} are waiting for disk space"
          description: Free some space, or cancel the reassignments.
      - alert: KlammPlanBlocked
        expr: max(klamm_plan_waiting) > 0 unless max(klamm_plan_paused) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "A plan or self-healing is blocked"
          description: klamm cluster why gives the reason.
      - alert: KlammPlanPaused
        expr: max(klamm_plan_paused) > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "A plan has been paused for 30 minutes"
          description: Resume or cancel the plan.
      - alert: KlammClientsThrottled
        expr: sum by (quota) (rate(klamm_kafka_throttled_total[5m])) > 0
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "Clients keep exceeding their {{ $labels.quota }}"
          description: The brokers' logs name the clients.
      - alert: KlammMirrorFailed
        expr: sum by (mirror, topic) (klamm_mirror_failed_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has stopped copying {{ $labels.topic }}"
          description: klamm mirror status gives the cause.
      - alert: KlammMirrorStalled
        expr: sum by (mirror) (klamm_mirror_stalled_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot copy"
          description: klamm mirror status gives the cause.
      - alert: KlammMirrorSyncFailing
        expr: max by (mirror) (klamm_mirror_sync_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot copy new topics, group offsets or ACLs"
          description: klamm mirror status gives the cause.
      - alert: KlammMirrorLagging
        expr: time() - min by (mirror) (klamm_mirror_caught_up_timestamp) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} is more than 10 minutes behind"
          description: A failover would lose the newer records. Resume the mirror, or raise its rate.
      - alert: KlammShareRecordsDiscarded
        expr: >
          count by (group, topic) (increase(klamm_share_discarded_records_total[15m]) > 0
          or (klamm_share_discarded_records_total > 0 unless klamm_share_discarded_records_total offset 15m))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has discarded records from {{ $labels.topic }}"
          description: The records were rejected or reached the delivery limit, and the group has no dead-letter topic.
      - alert: KlammShareGroupStalled
        expr: max by (group, topic, cause) (klamm_share_stalled_partitions) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The queue {{ $labels.group }} is stalled on {{ $labels.topic }} ({{ $labels.cause }})"
          description: klamm doctor names the partitions and explains the cause.
      - alert: KlammShareDeadLettersStuck
        expr: sum by (group, topic) (klamm_share_archiving_records) > 0 unless sum by (group, topic) (rate(klamm_share_dead_lettered_records_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} cannot write the dead letters of {{ $labels.topic }}"
          description: Deliveries stop once the in-flight limit is reached. The broker's log gives the cause.
      - alert: KlammShareHotKey
        expr: max by (group, topic) (klamm_share_hot_key_records) > 2500
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "One key holds up {{ $labels.group }} on {{ $labels.topic }}"
          description: The key takes over half of the default limit on waiting records. klamm group lag finds the key.
      - alert: KlammShareLocksExpiring
        expr: sum by (group, topic) (rate(klamm_share_expired_records_total[5m])) > 0.01 * sum by (group, topic) (rate(klamm_share_delivered_records_total[5m]))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} keeps losing its locks on {{ $labels.topic }}"
          description: Records are processed again because consumers acknowledge too late.
      - alert: KlammShareStateFailing
        expr: rate(klamm_broker_share_state_failures_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot store the state of share groups"
          description: Acknowledgements fail. Check the partitions of __consumer_offsets.
