# Alerts for any Klamm cluster that Prometheus scrapes as job "klamm".
# The annotation `action` says what to do, and `runbook` names the manual's section on the subject.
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
          action: Read the node's log, then restart or replace the node.
          runbook: docs/guide/runbooks.md#replacing-a-node-that-has-lost-its-disk
      - alert: KlammPartitionWithoutLeader
        expr: max(klamm_cluster_leaderless_partitions) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "Partitions without a leader: {{ $value }}"
          description: Clients can neither write to these partitions nor read from them. All their in-sync replicas are down or have failed disks.
          action: Run klamm doctor for the cause. Start the brokers that are down, beginning with the last ISR members.
          runbook: docs/guide/runbooks.md#unavailable-partitions
      - alert: KlammUnderMinIsr
        expr: sum(klamm_broker_under_min_isr_partitions) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "Partitions below min.insync.replicas: {{ $value }}"
          description: Writes with acks=all are rejected until enough replicas are back in sync.
          action: Run klamm doctor for the cause, and start the missing brokers.
          runbook: docs/guide/runbooks.md#unavailable-partitions
      - alert: KlammPartitionShortOfReplicas
        expr: max by (topic) (klamm_cluster_partitions_short_of_replicas) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Some partitions of {{ $labels.topic }} have fewer replicas than the others"
          description: These partitions survive fewer failures.
          action: Run the command that klamm doctor gives, or wait for a running change of the replication factor.
      - alert: KlammUnderReplicated
        expr: sum(klamm_broker_under_replicated_partitions) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Under-replicated partitions: {{ $value }}"
          description: A broker is down, lagging or demoted. No data is lost, but one more failure may stop writes.
          action: Run klamm doctor, which names the broker. A restarted broker needs time to catch up, and a demoted one stays out of sync until its demotion ends.
      - alert: KlammBrokerFenced
        expr: klamm_broker_fenced == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is fenced"
          description: The broker is running, but its heartbeats do not reach the controller in time, or a hung disk blocks it. It leads no partitions.
          action: Run klamm cluster why. Check the network to the controllers, and whether the process was paused or starved of CPU.
      # Every broker reports the slow one. The range bridges the moments in which a demoted broker looks healthy.
      - alert: KlammBrokerSlow
        expr: max by (broker) (max_over_time(klamm_cluster_slow_broker[2m])) == 1
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.broker }} is much slower than the others"
          description: >-
            Unless the broker is demoted, it delays every write.
            {{- range query "count by (instance) (klamm_broker_latency_seconds)" | sortByLabel "instance" }}
            {{ .Labels.instance }} has
            {{- range $place, $one := printf "klamm_broker_latency_seconds{instance=%q}" .Labels.instance | query | sortByLabel "kind" }}
            {{- if $place }},{{ end }} {{ $one.Labels.kind }} {{ $one.Value | humanizeDuration }}{{ end }}.{{ end }}
          action: Run klamm doctor for the symptom, and repair the broker's disk, CPU limit or link. Demote the broker if the controller has not.
          runbook: docs/guide/runbooks.md#a-slow-broker
      - alert: KlammBrokerDemoted
        expr: max by (broker) (klamm_cluster_demoted_broker) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.broker }} has been demoted for 30 minutes"
          description: The other brokers carry its load. If it has left its ISRs, new records have one copy fewer.
          action: Run klamm doctor for the reason. Repair or replace the broker, and end a manual demotion with klamm cluster undemote.
          runbook: docs/guide/runbooks.md#a-slow-broker
      - alert: KlammDemotedBrokerBehind
        expr: max by (broker) (klamm_cluster_demoted_broker_behind) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The demoted broker {{ $labels.broker }} is behind"
          description: After one more failure, writes would pause until this broker has caught up.
          action: Stop no other broker. Start, repair or replace this one.
          runbook: docs/guide/runbooks.md#a-slow-broker
      # The histogram includes requests with acks=0 and acks=1, which are fast and can hide a few slow ones with acks=all.
      - alert: KlammProduceSlow
        expr: histogram_quantile(0.99, sum by (le) (rate(klamm_kafka_request_seconds_bucket{api="Produce"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 of produce requests is {{ $value | humanizeDuration }}"
          description: A broker is slow, a demoted broker cannot keep up, or the cluster is overloaded.
          action: Run klamm doctor to compare the brokers' latencies. If it names no broker, look for overload or a hot partition with klamm top.
          runbook: docs/guide/runbooks.md#a-slow-broker
      - alert: KlammNoActiveController
        expr: sum(klamm_quorum_active_controller) < 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: No active controller
          description: A majority of the controllers is unavailable. Brokers keep serving, but failed leaders are not replaced and topics cannot be created.
          action: Start the controllers, or recover the quorum if they are lost. Do not restart brokers, because with authentication or ACLs, a restarted broker serves no clients until a controller is active.
          runbook: docs/guide/runbooks.md#recovering-a-lost-quorum
      - alert: KlammMetadataBehind
        expr: klamm_metadata_committed_index - klamm_metadata_applied_index > 100
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stale metadata"
          description: The node may direct clients to former leaders.
          action: Run klamm cluster why. Check the network to the controllers, and whether the process was paused or starved of CPU.
      - alert: KlammDiskFailed
        expr: increase(klamm_broker_disk_failures_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A disk of {{ $labels.instance }} has failed"
          description: Replicas have stopped, and recover by themselves if the error passes.
          action: If the errors continue, replace the disk and start the node with an empty data directory. With several disks, replace only the failed one.
          runbook: docs/guide/disks.md#when-a-disk-fails
      - alert: KlammAlarm
        expr: increase(klamm_broker_alarms_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found a problem with a replica"
          description: An ERROR line in the node's log names the replica and the problem.
          action: Investigate the cause, although a corrupt or incomplete replica repairs itself.
          runbook: docs/guide/operations.md#recovery-from-faults
      - alert: KlammDamagedSegments
        expr: klamm_broker_damaged_segments > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damage that it cannot repair"
          description: Readers may be waiting at the damaged offsets.
          action: Run klamm scrub status for the reason.
          runbook: docs/guide/damage.md#when-no-copy-exists
      - alert: KlammDamageFound
        expr: increase(klamm_broker_damaged_segments_found_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damage in a log"
          description: The broker repairs the log from other copies, but the disk may be failing.
          action: Run klamm scrub run for this broker, and check its disk.
          runbook: docs/guide/damage.md#the-scrub
      - alert: KlammScrubOverdue
        expr: klamm_broker_scrub_age_seconds > 21 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not completed a scrub for three weeks"
          description: Damage may stay unnoticed until no intact copy is left.
          action: Raise scrub_bytes_per_second, or run klamm scrub run at a quiet time.
          runbook: docs/guide/damage.md#the-scrub
      - alert: KlammRecordsSetAside
        expr: klamm_broker_set_aside_bytes > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has truncated records that may have been committed"
          description: The broker has kept a copy.
          action: Export or discard the records with klamm set-aside.
          runbook: docs/guide/runbooks.md#records-that-were-set-aside
      - alert: KlammRecoveryHold
        expr: max(klamm_cluster_recovery_hold) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Retention and compaction are suspended after a quorum recovery
          description: The disks fill up until the recovery is finished.
          action: Check the topics' settings, then set klamm.recovery.hold to false.
          runbook: docs/guide/runbooks.md#finishing-a-recovery
      - alert: KlammClockSkew
        expr: klamm_clock_expiry_paused == 1 unless klamm_clock_expiry_delay_seconds > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No majority confirms the clock of {{ $labels.instance }}"
          description: The node neither compacts nor deletes anything for its age. klamm doctor shows the clock skew.
          action: Synchronize the node's clock before its disk fills up. If all other nodes are gone for good, unregister them.
          runbook: docs/guide/runbooks.md#a-wrong-clock
      - alert: KlammClockJumped
        expr: klamm_clock_jump_seconds > 0
        labels: {severity: critical}
        annotations:
          summary: "The clock of {{ $labels.instance }} has jumped forward"
          description: Expiry is delayed for at most clock_jump_delay_ms. If the date is still wrong then, fresh data is deleted for its age.
          action: Check the date and the time server, and correct them now. After a suspension of the machine, just wait.
          runbook: docs/guide/runbooks.md#a-wrong-clock
      - alert: KlammLogLinesDropped
        expr: increase(klamm_logging_lines_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping log lines of the kind {{ $labels.kind }}"
          description: Standard error is blocked, closed or too slow. Requests are not affected.
          action: Repair the log collector, or lower log_level.
          runbook: docs/guide/operations.md#logs-and-traces
      - alert: KlammDiskLow
        expr: klamm_broker_disk_level{level="low"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: Writes are still accepted.
          action: Run klamm doctor for ways to free space.
          runbook: docs/guide/runbooks.md#a-full-disk
      - alert: KlammDiskFull
        expr: klamm_broker_disk_level{level=~"full|read-only"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full ({{ $labels.level }})"
          description: Partitions that no other broker can lead reject writes. At the read-only level, replication to this broker stops too. The broker resumes automatically once space is available.
          action: Run klamm doctor for ways to free space.
          runbook: docs/guide/runbooks.md#a-full-disk
      - alert: KlammDiskSlow
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(klamm_broker_flush_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Flushes on {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          description: Every acknowledgement waits for a flush on each in-sync replica, so writes are slow unless the broker is demoted.
          action: If the problem continues, replace the disk.
          runbook: docs/guide/disks.md#when-a-disk-fails
      - alert: KlammDiskSaturated
        expr: klamm_broker_disk_saturation >= 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A disk of {{ $labels.instance }} is saturated"
          description: Writes queue for the disk during more than half of the time, so producers are slowed down.
          action: Give the disk more bandwidth and IOPS, put the journal on its own volume, or add brokers.
          runbook: docs/guide/install.md#disk-bandwidth-and-iops
      - alert: KlammDiskStalled
        expr: klamm_broker_oldest_flush_seconds > 5
        labels: {severity: critical}
        annotations:
          summary: "A flush on {{ $labels.instance }} has been blocked for {{ $value | humanizeDuration }}"
          description: The disk is not responding.
          action: If the problem continues, replace the disk.
          runbook: docs/guide/disks.md#when-a-disk-fails
      - alert: KlammDirectoryOffline
        expr: klamm_directory_online == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} is offline"
          description: The disk has failed, hangs or is not mounted. Its replicas are offline, and the other disks keep working.
          action: Run klamm cluster disks for the cause. Mount or replace the disk, or rebuild its replicas with klamm cluster drain.
          runbook: docs/guide/disks.md#when-a-disk-fails
      - alert: KlammDirectoryLow
        expr: klamm_directory_level{level="low"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} is nearly full"
          description: Writes are still accepted.
          action: Run klamm cluster balance --execute, or free some space.
          runbook: docs/guide/runbooks.md#a-full-disk
      - alert: KlammDirectoryFull
        expr: klamm_directory_level{level=~"full|read-only"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} is full ({{ $labels.level }})"
          description: Partitions on this disk reject writes unless another broker can lead them.
          action: Run klamm cluster balance --execute, or free some space.
          runbook: docs/guide/runbooks.md#a-full-disk
      - alert: KlammBucketUnusable
        expr: klamm_bucket_usable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its bucket"
          description: Writes and recent reads continue, but the disks fill up and older records cannot be read.
          action: Run klamm doctor for the cause, and check the store and the broker's credentials. Watch the disks meanwhile.
          runbook: docs/guide/tiered-storage.md#when-something-fails
      - alert: KlammTierUploadsLate
        expr: max by (topic) (klamm_tier_oldest_waiting_seconds) > 7200
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Records of {{ $labels.topic }} have waited more than two hours for their upload"
          description: The bucket is unavailable, uploads are throttled, or a transaction hangs. Local retention cannot delete these records.
          action: Run klamm doctor and klamm topic tiers TOPIC. Find and abort a hanging transaction with klamm transaction.
          runbook: docs/guide/tiered-storage.md#when-something-fails
      - alert: KlammTierDamaged
        expr: increase(klamm_tier_fetch_damaged_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found a missing or damaged object in the bucket"
          description: Consumers cannot get past its records. The node's log names the object.
          action: List the damaged objects with klamm bucket check URL. Restore their earlier versions in the store, or skip their records with klamm topic delete-records.
      - alert: KlammBackupLate
        expr: max(klamm_backup_possible_loss_seconds > klamm_backup_max_loss_seconds)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A restore would lose {{ $value | humanizeDuration }} of writes"
          description: The newest restore point is older than klamm.backup.max.loss.ms allows.
          action: Fix the cause that klamm backup status gives. A large first backup raises this alert until it is complete.
          runbook: docs/guide/backup.md#watching-the-possible-loss
      - alert: KlammBucketConflict
        expr: max(klamm_bucket_conflict) > 0
        labels: {severity: critical}
        annotations:
          summary: The bucket has a second writer
          description: A clone or a rolled-back copy of the cluster has used the bucket, so deletions there have stopped. At the value 2, uploads and backups have stopped too.
          action: Stop all copies of the cluster but one. Then run klamm bucket reclaim if that one still reports the problem.
          runbook: docs/guide/runbooks.md#a-second-writer-in-the-bucket
      - alert: KlammBackupDamaged
        expr: max(klamm_backup_damaged_objects) > 0
        labels: {severity: critical}
        annotations:
          summary: The backup has damage that cannot be repaired
          description: The disks no longer have the records of a missing or damaged object. klamm backup status names the object.
          action: Restore the object's earlier version in the store, or delete its records. Then run klamm backup verify.
          runbook: docs/guide/backup.md#verification
      - alert: KlammRequestsFailing
        expr: sum by (instance, api, error) (rate(klamm_kafka_errors_total{error=~"UNKNOWN_SERVER_ERROR|KAFKA_STORAGE_ERROR|CORRUPT_MESSAGE"}[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $labels.api }} with {{ $labels.error }}"
          description: Requests are failing with server errors.
          action: Check the node's log.
      # The groups klamm-replays-TOPIC only record which dead letters were replayed, and have no consumers.
      - alert: KlammGroupStalled
        expr: sum by (group, topic) (klamm:group_lag:records{group!~"klamm-replays-.*"}) > 0 and sum by (group, topic) (increase(klamm_group_committed_offset[10m])) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has stopped consuming {{ $labels.topic }}"
          description: The group has lag and has not committed for ten minutes.
          action: Run klamm group why GROUP and klamm group lag GROUP.
      - alert: KlammMemoryHigh
        expr: klamm_node_resident_memory_bytes > 0.9 * klamm_node_memory_limit_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is close to its memory limit"
          description: The kernel may kill the node. Its log lists the budgets at the start.
          action: Raise the memory limit, or add brokers.
          runbook: docs/guide/install.md#sizing
      - alert: KlammResponseMemoryShort
        expr: rate(klamm_kafka_response_memory_shortages_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks memory for responses"
          description: Consumers wait, and connections that do not read are closed.
          action: Raise the memory limit, or add brokers. The node's log names consumers that do not read.
          runbook: docs/guide/runbooks.md#a-full-memory-budget
      - alert: KlammProducerStateFull
        expr: rate(klamm_broker_producers_refused_total[5m]) > 0 or klamm_memory_producer_bytes / klamm_memory_producer_limit_bytes > 0.9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has too many producers"
          description: The memory for producer state is nearly full, or new producers already have to wait.
          action: Find the application that creates a producer for each record, or raise the memory limit or producer_memory_bytes_max.
          runbook: docs/guide/runbooks.md#a-full-memory-budget
      - alert: KlammCoordinatorMemoryFull
        expr: rate(klamm_memory_coordinator_refusals_total[5m]) > 0 or klamm_memory_coordinator_bytes / klamm_memory_coordinator_limit_bytes > 0.9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of memory for groups and transactions"
          description: At the limit, new groups and transactional ids are refused. Existing ones keep working.
          action: Delete unused groups, or raise the memory limit or coordinator_memory_bytes_max.
          runbook: docs/guide/runbooks.md#a-full-memory-budget
      - alert: KlammFileLimitLow
        expr: rate(klamm_node_log_files_evicted_total[5m]) > 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps reopening its log files"
          description: The open file limit is too low for the busy replicas, which slows them down.
          action: Raise the open file limit.
          runbook: docs/guide/install.md#sizing
      - alert: KlammConnectionsRefused
        expr: rate(klamm_kafka_connections_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses client connections"
          description: A connection limit or quota is reached. The node's log names a limit.
          action: Find the client that leaks connections, or raise that limit or the open file limit.
          runbook: docs/guide/security.md#connection-limits
      - alert: KlammCertificateExpiring
        expr: (klamm_certificate_expiry_timestamp - time() > 0) < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate in {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: New connections that rely on the certificate will fail once it expires.
          action: Renew the certificate and replace the file, which the node loads without a restart. Remove a CA that is no longer used. If the alert persists, the node's log says why the new file did not load.
      - alert: KlammCertificateExpired
        expr: klamm_certificate_expiry_timestamp <= time()
        labels: {severity: critical}
        annotations:
          summary: "A certificate in {{ $labels.file }} on {{ $labels.instance }} has expired"
          description: New connections that rely on the certificate fail.
          action: Replace the file. Remove a CA that is no longer used. If the alert persists, the node's log says why the new file did not load.
      - alert: KlammGroupLagGrowing
        expr: max by (group, topic) (min_over_time(klamm_group_lag[5m])) > max by (group, topic) (min_over_time(klamm_group_lag[5m] offset 10m)) + 1000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lag of {{ $labels.group }} on {{ $labels.topic }} keeps growing"
          description: The group reads more slowly than producers write.
          action: Add consumers, or check their quotas.
      - alert: KlammMoveFallingBehind
        expr: avg_over_time(clamp_max(klamm_broker_reassignments_falling_behind, 1)[5m:30s]) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Reassignments from {{ $labels.instance }} are falling behind"
          description: Producers write faster than the new replicas copy.
          action: Raise the plan's rate or the throttle, or move fewer partitions at once.
          runbook: docs/guide/scaling.md#throttles
      - alert: KlammMoveWaitingForSpace
        expr: klamm_broker_reassignments_waiting_for_space > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Reassignments to {{ $labels.instance }} are waiting for disk space"
          description: Moves to a broker pause while its disk is low on space.
          action: Free some space on the target, or cancel the moves that klamm cluster moves lists.
      - alert: KlammPlanBlocked
        expr: max(klamm_plan_waiting) > 0 unless max(klamm_plan_paused) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "A plan or self-healing is blocked"
          description: The controller cannot start the remaining moves.
          action: Run klamm cluster plan and klamm cluster why for the reason.
      - alert: KlammPlanPaused
        expr: max(klamm_plan_paused) > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "A plan has been paused for 30 minutes"
          description: Nothing is healed while a plan is paused.
          action: Run klamm cluster plan resume or klamm cluster plan cancel.
      - alert: KlammClientsThrottled
        expr: sum by (quota) (rate(klamm_kafka_throttled_total[5m])) > 0
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "Clients keep exceeding their {{ $labels.quota }}"
          description: The brokers' logs name the clients.
          action: Search the logs for "throttling a client", then fix the client or raise its quota.
      - alert: KlammMirrorFailed
        expr: sum by (mirror, topic) (klamm_mirror_failed_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Mirror {{ $labels.mirror }} has stopped copying {{ $labels.topic }}"
          description: Further copying would produce a wrong log. The copied records stay readable.
          action: Run klamm mirror status NAME, then copy the topic again or keep the local records.
          runbook: docs/guide/mirroring.md#when-a-topic-fails
      - alert: KlammMirrorStalled
        expr: sum by (mirror) (klamm_mirror_stalled_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot copy"
          description: The mirror falls behind, and resumes by itself once the cause is gone.
          action: Fix the cause that klamm mirror status NAME gives. If the source is lost, fail over.
          runbook: docs/guide/mirroring.md#a-standby-cluster
      - alert: KlammMirrorSyncFailing
        expr: max by (mirror) (klamm_mirror_sync_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} cannot copy new topics, group offsets or ACLs"
          description: A failover would lose the source's latest changes to them.
          action: Fix the cause that klamm mirror status NAME gives, such as a missing permission at the source.
      - alert: KlammMirrorLagging
        expr: time() - min by (mirror) (klamm_mirror_caught_up_timestamp) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} is more than 10 minutes behind"
          description: A failover would lose the newer records.
          action: Resume the mirror, or raise its rate. Check the source's quotas and the network.
      - alert: KlammShareRecordsDiscarded
        expr: >
          count by (group, topic) (increase(klamm_share_discarded_records_total[15m]) > 0
          or (klamm_share_discarded_records_total > 0 unless klamm_share_discarded_records_total offset 15m))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has discarded records from {{ $labels.topic }}"
          description: The records were rejected or reached the delivery limit, and the group has no dead-letter topic.
          action: Give the group a dead-letter topic. The records stay in their own topic until retention removes them.
          runbook: docs/guide/queues.md#dead-letters
      - alert: KlammShareGroupStalled
        expr: max by (group, topic, cause) (klamm_share_stalled_partitions) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The queue {{ $labels.group }} is stalled on {{ $labels.topic }} ({{ $labels.cause }})"
          description: The group makes no progress in some partitions.
          action: Run klamm doctor, which names the partitions and explains the cause.
          runbook: docs/guide/queues.md#stalled-queues
      - alert: KlammShareDeadLettersStuck
        expr: sum by (group, topic) (klamm_share_archiving_records) > 0 unless sum by (group, topic) (rate(klamm_share_dead_lettered_records_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} cannot write the dead letters of {{ $labels.topic }}"
          description: Deliveries stop once the in-flight limit is reached. The broker's log gives the cause.
          action: Run klamm doctor, then create or fix the dead-letter topic.
          runbook: docs/guide/queues.md#dead-letters
      - alert: KlammShareHotKey
        expr: max by (group, topic) (klamm_share_hot_key_records) > 2500
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "One key holds up {{ $labels.group }} on {{ $labels.topic }}"
          description: The key takes over half of the default limit on waiting records.
          action: Run klamm group lag, which prints the command that shows the key. Fix the key's failing records, or spread its work over more keys.
          runbook: docs/guide/queues.md#hot-keys
      - alert: KlammShareLocksExpiring
        expr: sum by (group, topic) (rate(klamm_share_expired_records_total[5m])) > 0.01 * sum by (group, topic) (rate(klamm_share_delivered_records_total[5m]))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} keeps losing its locks on {{ $labels.topic }}"
          description: Records are processed again because consumers acknowledge too late.
          action: Fetch fewer records at a time, renew the locks, or raise share.record.lock.duration.ms.
      - alert: KlammShareStateFailing
        expr: rate(klamm_broker_share_state_failures_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot store the state of share groups"
          description: Acknowledgements fail.
          action: Run klamm topic why __consumer_offsets, and check the network between the brokers.
