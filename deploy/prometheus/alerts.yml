# What somebody should be told of, for any Klamm cluster that Prometheus scrapes as job "klamm".
# docs/guide/runbooks.md says what each means and what to do.
groups:
  - name: klamm-recording
    rules:
      # By how many records a group is behind, per partition. The offset comes from the group's coordinator, the end from the leader.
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
          summary: "{{ $labels.instance }} does not answer"
          description: The process has died, or its HTTP port cannot be reached. With three nodes the cluster goes on; a second one must not be lost.
      - alert: KlammPartitionWithoutLeader
        expr: max(klamm_cluster_leaderless_partitions) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: Nobody can write to them or read from them. All members of their in-sync replicas are down, or their disks are.
      - alert: KlammUnderMinIsr
        expr: sum(klamm_broker_under_min_isr_partitions) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions take no records"
          description: Their in-sync replicas are fewer than min.insync.replicas; producers with acks=all are refused until replicas come back.
      - alert: KlammUnderReplicated
        expr: sum(klamm_broker_under_replicated_partitions) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack an in-sync replica"
          description: A broker is down or behind. Nothing is lost; one more failure may stop writes.
      - alert: KlammBrokerFenced
        expr: klamm_broker_fenced == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is fenced"
          description: Its process runs, but the controllers do not hear from it in time; it leads nothing.
      - alert: KlammNoActiveController
        expr: sum(klamm_quorum_active_controller) < 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: No active controller
          description: A majority of the quorum is missing. Records flow on, but no leader can be replaced and no topic created.
      - alert: KlammMetadataBehind
        expr: klamm_metadata_committed_index - klamm_metadata_applied_index > 100
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not follow the metadata"
          description: It sends clients to leaders of yesterday.
      - alert: KlammDiskFailed
        expr: increase(klamm_broker_disk_failures_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A disk of {{ $labels.instance }} has failed"
          description: Replicas on it have stopped. Replace the disk and start the node with an empty directory; it refills itself.
      - alert: KlammAlarm
        expr: increase(klamm_broker_alarms_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found something that a person must look at"
          description: Its log at level ERROR says which replica, and what.
      - alert: KlammDiskLow
        expr: klamm_broker_disk_level{level="low"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} runs full"
          description: Records are still taken. klamm doctor says what would free space.
      - alert: KlammDiskFull
        expr: klamm_broker_disk_level{level=~"full|read-only"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full ({{ $labels.level }})"
          description: Partitions that no other broker can lead refuse producers; at read-only the broker's replicas stand still. It resumes by itself when there is room. klamm doctor says what would free space.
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
          summary: "A flush on {{ $labels.instance }} hangs for {{ $value | humanizeDuration }}"
          description: The disk does not answer.
      - alert: KlammRequestsFail
        expr: sum by (instance, api, error) (rate(klamm_kafka_errors_total{error=~"UNKNOWN_SERVER_ERROR|KAFKA_STORAGE_ERROR|CORRUPT_MESSAGE"}[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers {{ $labels.api }} with {{ $labels.error }}"
          description: Clients see failures that are not theirs.
      - alert: KlammGroupStands
        expr: sum by (group, topic) (klamm:group_lag:records) > 0 and sum by (group, topic) (increase(klamm_group_committed_offset[10m])) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} reads nothing of {{ $labels.topic }}"
          description: It is behind and has committed nothing for ten minutes. klamm group why shows what happened to its members.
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
          summary: "{{ $labels.group }} has discarded records of {{ $labels.topic }}"
          description: They were rejected or reached the delivery limit, and the group has no dead-letter topic.
      - alert: KlammShareDeadLettersStuck
        expr: sum by (group, topic) (klamm_share_archiving_records) > 0 unless sum by (group, topic) (rate(klamm_share_dead_lettered_records_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} cannot write the dead letters of {{ $labels.topic }}"
          description: Deliveries stop once the in-flight limit is reached. The broker's log gives the cause.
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
