# promtool test rules alerts_test.yml
rule_files:
  - alerts.yml
evaluation_interval: 5s
tests:
  - name: a node that is not responding
    interval: 5s
    input_series:
      - {series: 'up{job="klamm", instance="klamm-2:7080"}', values: '1x3 0x20'}
    alert_rule_test:
      - {eval_time: 30s, alertname: KlammNodeDown}
      - eval_time: 1m
        alertname: KlammNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: klamm, instance: "klamm-2:7080"}
            exp_annotations:
              summary: klamm-2:7080 is not responding
              description: The process has died, or its HTTP port cannot be reached. A three-node cluster keeps working, but cannot lose a second node.
              action: Read the node's log, then restart or replace the node.
              runbook: docs/guide/runbooks.md#replacing-a-node-that-has-lost-its-disk
  - name: under min isr, only while it lasts
    interval: 5s
    input_series:
      - {series: 'klamm_broker_under_min_isr_partitions{instance="a"}', values: '0x3 2x6 0x10'}
      - {series: 'klamm_broker_under_min_isr_partitions{instance="b"}', values: '1x30'}
    alert_rule_test:
      - eval_time: 40s
        alertname: KlammUnderMinIsr
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Partitions below min.insync.replicas: 3"
              description: Writes with acks=all are rejected until enough replicas are back in sync.
              action: Run klamm doctor for the cause, and start the missing brokers.
              runbook: docs/guide/runbooks.md#unavailable-partitions
  - name: a disk that fills up
    interval: 30s
    input_series:
      - {series: 'klamm_broker_disk_level{instance="a", level="ample"}', values: '1x4 0x20'}
      - {series: 'klamm_broker_disk_level{instance="a", level="low"}', values: '0x4 1x4 0x12'}
      - {series: 'klamm_broker_disk_level{instance="a", level="full"}', values: '0x8 0x1 1x12'}
      - {series: 'klamm_broker_disk_level{instance="a", level="read-only"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 4m
        alertname: KlammDiskLow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, level: low}
            exp_annotations:
              summary: The disk of a is nearly full
              description: Writes are still accepted.
              action: Run klamm doctor for ways to free space.
              runbook: docs/guide/runbooks.md#a-full-disk
      - eval_time: 4m
        alertname: KlammDiskFull
        exp_alerts: []
      - eval_time: 6m
        alertname: KlammDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, level: full}
            exp_annotations:
              summary: The disk of a is full (full)
              description: Partitions that no other broker can lead reject writes. At the read-only level, replication to this broker stops too. The broker resumes automatically once space is available.
              action: Run klamm doctor for ways to free space.
              runbook: docs/guide/runbooks.md#a-full-disk
  - name: lag is the high watermark minus the committed offset
    interval: 5s
    input_series:
      - {series: 'klamm_partition_high_watermark{instance="a", topic="t", partition="0"}', values: '100+10x20'}
      - {series: 'klamm_group_committed_offset{instance="b", group="g", topic="t", partition="0"}', values: '90x20'}
    promql_expr_test:
      - expr: klamm:group_lag:records
        eval_time: 10s
        exp_samples:
          - {labels: 'klamm:group_lag:records{group="g", topic="t", partition="0"}', value: 30}
  - name: a stalled group
    interval: 1m
    input_series:
      - {series: 'klamm_partition_high_watermark{instance="a", topic="t", partition="0"}', values: '100x60'}
      - {series: 'klamm_group_committed_offset{instance="b", group="g", topic="t", partition="0"}', values: '40x60'}
      - {series: 'klamm_group_committed_offset{instance="b", group="busy", topic="t", partition="0"}', values: '0+1x60'}
      - {series: 'klamm_group_committed_offset{instance="b", group="klamm-replays-t", topic="t", partition="0"}', values: '40x60'}
    alert_rule_test:
      - eval_time: 40m
        alertname: KlammGroupStalled
        exp_alerts:
          - exp_labels: {severity: warning, group: g, topic: t}
            exp_annotations:
              summary: g has stopped consuming t
              description: The group has lag and has not committed for ten minutes.
              action: Run klamm group why GROUP and klamm group lag GROUP.
  - name: no active controller
    interval: 5s
    input_series:
      - {series: 'klamm_quorum_active_controller{instance="a"}', values: '1x3 0x20'}
      - {series: 'klamm_quorum_active_controller{instance="b"}', values: '0x30'}
    alert_rule_test:
      - eval_time: 1m
        alertname: KlammNoActiveController
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No active controller
              description: A majority of the controllers is unavailable. Brokers keep serving, but failed leaders are not replaced and topics cannot be created.
              action: Start the controllers, or recover the quorum if they are lost. Do not restart brokers, because with authentication or ACLs, a restarted broker serves no clients until a controller is active.
              runbook: docs/guide/runbooks.md#recovering-a-lost-quorum
  - name: every node reports the same leaderless partitions
    interval: 5s
    input_series:
      - {series: 'klamm_cluster_leaderless_partitions{instance="a"}', values: '0x3 1x10'}
      - {series: 'klamm_cluster_leaderless_partitions{instance="b"}', values: '0x3 2x10'}
    alert_rule_test:
      - {eval_time: 5s, alertname: KlammPartitionWithoutLeader}
      - eval_time: 40s
        alertname: KlammPartitionWithoutLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Partitions without a leader: 2"
              description: Clients can neither write to these partitions nor read from them. All their in-sync replicas are down or have failed disks.
              action: Run klamm doctor for the cause. Start the brokers that are down, beginning with the last ISR members.
              runbook: docs/guide/runbooks.md#unavailable-partitions
  - name: a replica that stays out of sync
    interval: 5s
    input_series:
      - {series: 'klamm_broker_under_replicated_partitions{instance="a"}', values: '0x3 4x30'}
      - {series: 'klamm_broker_under_replicated_partitions{instance="b"}', values: '0x40'}
    alert_rule_test:
      - {eval_time: 40s, alertname: KlammUnderReplicated}
      - eval_time: 2m
        alertname: KlammUnderReplicated
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Under-replicated partitions: 4"
              description: A broker is down, lagging or demoted. No data is lost, but one more failure may stop writes.
              action: Run klamm doctor, which names the broker. A restarted broker needs time to catch up, and a demoted one stays out of sync until its demotion ends.
  - name: a process without a session
    interval: 5s
    input_series:
      - {series: 'klamm_broker_fenced{instance="a"}', values: '0x3 1x30'}
    alert_rule_test:
      - {eval_time: 30s, alertname: KlammBrokerFenced}
      - eval_time: 1m
        alertname: KlammBrokerFenced
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a is fenced
              description: The broker is running, but its heartbeats do not reach the controller in time, or a hung disk blocks it. It leads no partitions.
              action: Run klamm cluster why. Check the network to the controllers, and whether the process was paused or starved of CPU.
  - name: a slow broker raises one alert, with every broker's figures
    interval: 5s
    input_series:
      - {series: 'klamm_cluster_slow_broker{instance="a", broker="3", symptom="disk"}', values: '_x6 1x6 stale'}
      - {series: 'klamm_cluster_slow_broker{instance="c", broker="3", symptom="disk"}', values: '_x6 1x6 stale'}
      - {series: 'klamm_broker_latency_seconds{instance="a", kind="sync"}', values: '0.002x60'}
      - {series: 'klamm_broker_latency_seconds{instance="c", kind="sync"}', values: '0.6x60'}
      - {series: 'klamm_broker_latency_seconds{instance="c", kind="follower"}', values: '0.9x60'}
    alert_rule_test:
      - {eval_time: 20s, alertname: KlammBrokerSlow}
      - eval_time: 90s
        alertname: KlammBrokerSlow
        exp_alerts:
          - exp_labels: {severity: warning, broker: "3"}
            exp_annotations:
              summary: Broker 3 is much slower than the others
              description: Unless the broker is demoted, it delays every write. a has sync 2ms. c has follower 900ms, sync 600ms.
              action: Run klamm doctor for the symptom, and repair the broker's disk, CPU limit or link. Demote the broker if the controller has not.
              runbook: docs/guide/runbooks.md#a-slow-broker
      - {eval_time: 4m, alertname: KlammBrokerSlow}
  - name: a demotion that lasts, of a broker that falls behind
    interval: 1m
    input_series:
      - {series: 'klamm_cluster_demoted_broker{instance="a", broker="3", scope="replicas", by="controller"}', values: '1x35'}
      - {series: 'klamm_cluster_demoted_broker{instance="b", broker="3", scope="replicas", by="controller"}', values: '1x35'}
      - {series: 'klamm_cluster_demoted_broker_behind{instance="a", broker="3"}', values: '_x10 1x10'}
      - {series: 'klamm_cluster_demoted_broker_behind{instance="b", broker="3"}', values: '_x10 1x10'}
    alert_rule_test:
      - {eval_time: 11m, alertname: KlammDemotedBrokerBehind}
      - eval_time: 15m
        alertname: KlammDemotedBrokerBehind
        exp_alerts:
          - exp_labels: {severity: warning, broker: "3"}
            exp_annotations:
              summary: The demoted broker 3 is behind
              description: After one more failure, writes would pause until this broker has caught up.
              action: Stop no other broker. Start, repair or replace this one.
              runbook: docs/guide/runbooks.md#a-slow-broker
      - {eval_time: 25m, alertname: KlammBrokerDemoted}
      - eval_time: 31m
        alertname: KlammBrokerDemoted
        exp_alerts:
          - exp_labels: {severity: warning, broker: "3"}
            exp_annotations:
              summary: Broker 3 has been demoted for 30 minutes
              description: The other brokers carry its load. If it has left its ISRs, new records have one copy fewer.
              action: Run klamm doctor for the reason. Repair or replace the broker, and end a manual demotion with klamm cluster undemote.
              runbook: docs/guide/runbooks.md#a-slow-broker
  - name: slow produce requests count, waiting fetches do not
    interval: 1m
    input_series:
      - {series: 'klamm_kafka_request_seconds_bucket{instance="a", api="Produce", le="0.5"}', values: '0+100x15 1500x20'}
      - {series: 'klamm_kafka_request_seconds_bucket{instance="a", api="Produce", le="1"}', values: '0+100x36'}
      - {series: 'klamm_kafka_request_seconds_bucket{instance="a", api="Produce", le="+Inf"}', values: '0+100x36'}
      - {series: 'klamm_kafka_request_seconds_bucket{instance="a", api="Fetch", le="0.5"}', values: '0x36'}
      - {series: 'klamm_kafka_request_seconds_bucket{instance="a", api="Fetch", le="1"}', values: '0+100x36'}
      - {series: 'klamm_kafka_request_seconds_bucket{instance="a", api="Fetch", le="+Inf"}', values: '0+100x36'}
    alert_rule_test:
      - {eval_time: 20m, alertname: KlammProduceSlow}
      - eval_time: 30m
        alertname: KlammProduceSlow
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The p99 of produce requests is 995ms
              description: A broker is slow, a demoted broker cannot keep up, or the cluster is overloaded.
              action: Run klamm doctor to compare the brokers' latencies. If it names no broker, look for overload or a hot partition with klamm top.
              runbook: docs/guide/runbooks.md#a-slow-broker
  - name: a node that is cut off from the quorum
    interval: 5s
    input_series:
      - {series: 'klamm_metadata_committed_index{instance="a"}', values: '1000x30'}
      - {series: 'klamm_metadata_applied_index{instance="a"}', values: '1000x3 800x30'}
    alert_rule_test:
      - {eval_time: 15s, alertname: KlammMetadataBehind}
      - eval_time: 40s
        alertname: KlammMetadataBehind
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has stale metadata
              description: The node may direct clients to former leaders.
              action: Run klamm cluster why. Check the network to the controllers, and whether the process was paused or starved of CPU.
  - name: a disk that has failed
    interval: 1m
    input_series:
      - {series: 'klamm_broker_disk_failures_total{instance="a"}', values: '0x5 3x100'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammDiskFailed}
      - eval_time: 10m
        alertname: KlammDiskFailed
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: A disk of a has failed
              description: Replicas have stopped, and recover by themselves if the error passes.
              action: If the errors continue, replace the disk and start the node with an empty data directory. With several disks, replace only the failed one.
              runbook: docs/guide/disks.md#when-a-disk-fails
  - name: an alarm about a replica
    interval: 1m
    input_series:
      - {series: 'klamm_broker_alarms_total{instance="a"}', values: '0x5 1x100'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammAlarm}
      - eval_time: 10m
        alertname: KlammAlarm
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has found a problem with a replica
              description: An ERROR line in the node's log names the replica and the problem.
              action: Investigate the cause, although a corrupt or incomplete replica repairs itself.
              runbook: docs/guide/operations.md#recovery-from-faults
  - name: slow flushes
    interval: 1m
    input_series:
      - {series: 'klamm_broker_flush_seconds_bucket{instance="a", le="0.5"}', values: '0+50x20'}
      - {series: 'klamm_broker_flush_seconds_bucket{instance="a", le="1"}', values: '0+100x20'}
      - {series: 'klamm_broker_flush_seconds_bucket{instance="a", le="+Inf"}', values: '0+100x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammDiskSlow}
      - eval_time: 15m
        alertname: KlammDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Flushes on a take 990ms
              description: Every acknowledgement waits for a flush on each in-sync replica, so writes are slow unless the broker is demoted.
              action: If the problem continues, replace the disk.
              runbook: docs/guide/disks.md#when-a-disk-fails
  - name: lasting saturation counts, a burst does not
    interval: 1m
    input_series:
      - {series: 'klamm_broker_disk_saturation{instance="a"}', values: '0.9x20'}
      - {series: 'klamm_broker_disk_saturation{instance="b"}', values: '0.1x10 0.9x9'}
    alert_rule_test:
      - eval_time: 15m
        alertname: KlammDiskSaturated
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: A disk of a is saturated
              description: Writes queue for the disk during more than half of the time, so producers are slowed down.
              action: Give the disk more bandwidth and IOPS, put the journal on its own volume, or add brokers.
              runbook: docs/guide/install.md#disk-bandwidth-and-iops
  - name: a flush that hangs
    interval: 5s
    input_series:
      - {series: 'klamm_broker_oldest_flush_seconds{instance="a"}', values: '0x3 0+5x10'}
    alert_rule_test:
      - {eval_time: 15s, alertname: KlammDiskStalled}
      - eval_time: 40s
        alertname: KlammDiskStalled
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: A flush on a has been blocked for 20s
              description: The disk is not responding.
              action: If the problem continues, replace the disk.
              runbook: docs/guide/disks.md#when-a-disk-fails
  - name: server errors count, client errors do not
    interval: 30s
    input_series:
      - {series: 'klamm_kafka_errors_total{instance="a", api="Produce", error="KAFKA_STORAGE_ERROR"}', values: '0x4 0+3x20'}
      - {series: 'klamm_kafka_errors_total{instance="a", api="Fetch", error="OFFSET_OUT_OF_RANGE"}', values: '0+9x24'}
    alert_rule_test:
      - {eval_time: 1m, alertname: KlammRequestsFailing}
      - eval_time: 6m
        alertname: KlammRequestsFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, api: Produce, error: KAFKA_STORAGE_ERROR}
            exp_annotations:
              summary: a answers Produce with KAFKA_STORAGE_ERROR
              description: Requests are failing with server errors.
              action: Check the node's log.
  - name: a certificate that expires and is then replaced
    interval: 1m
    input_series:
      - {series: 'klamm_certificate_expiry_timestamp{instance="a", file="node.pem"}', values: '120x3 9000000x2'}
      - {series: 'klamm_certificate_expiry_timestamp{instance="a", file="ca.pem"}', values: '1300000x6'}
    alert_rule_test:
      - {eval_time: 1m, alertname: KlammCertificateExpired}
      - eval_time: 1m
        alertname: KlammCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, file: node.pem}
            exp_annotations:
              summary: A certificate in node.pem on a expires in 1m 0s
              description: New connections that rely on the certificate will fail once it expires.
              action: Renew the certificate and replace the file, which the node loads without a restart. Remove a CA that is no longer used. If the alert persists, the node's log says why the new file did not load.
      - {eval_time: 3m, alertname: KlammCertificateExpiring}
      - eval_time: 3m
        alertname: KlammCertificateExpired
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, file: node.pem}
            exp_annotations:
              summary: A certificate in node.pem on a has expired
              description: New connections that rely on the certificate fail.
              action: Replace the file. Remove a CA that is no longer used. If the alert persists, the node's log says why the new file did not load.
      - {eval_time: 5m, alertname: KlammCertificateExpired}
  - name: KlammGroupLagGrowing fires only when the condition lasts
    interval: 1m
    input_series:
      - {series: 'klamm_group_lag{group="g", topic="t"}', values: '0+500x60'}
      - {series: 'klamm_group_lag{group="steady", topic="t"}', values: '90000x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammGroupLagGrowing}
      - eval_time: 40m
        alertname: KlammGroupLagGrowing
        exp_alerts:
          - exp_labels: {severity: warning, group: g, topic: t}
            exp_annotations:
              summary: The lag of g on t keeps growing
              description: The group reads more slowly than producers write.
              action: Add consumers, or check their quotas.
  - name: KlammMoveFallingBehind fires only when the condition lasts
    interval: 1m
    input_series:
      - {series: 'klamm_broker_reassignments_falling_behind{instance="a"}', values: '2x60'}
      - {series: 'klamm_broker_reassignments_falling_behind{instance="b"}', values: '0x37 1 0x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammMoveFallingBehind}
      - eval_time: 40m
        alertname: KlammMoveFallingBehind
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Reassignments from a are falling behind
              description: Producers write faster than the new replicas copy.
              action: Raise the plan's rate or the throttle, or move fewer partitions at once.
              runbook: docs/guide/scaling.md#throttles
  - name: KlammMoveWaitingForSpace fires only when the condition lasts
    interval: 1m
    input_series:
      - {series: 'klamm_broker_reassignments_waiting_for_space{instance="a"}', values: '1x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammMoveWaitingForSpace}
      - eval_time: 40m
        alertname: KlammMoveWaitingForSpace
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Reassignments to a are waiting for disk space
              description: Moves to a broker pause while its disk is low on space.
              action: Free some space on the target, or cancel the moves that klamm cluster moves lists.
  - name: KlammPlanBlocked fires only when the condition lasts
    interval: 1m
    input_series:
      - {series: 'klamm_plan_waiting{instance="a"}', values: '1x30 stale'}
      - {series: 'klamm_plan_waiting{instance="b"}', values: '_x31 1x30'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammPlanBlocked}
      - eval_time: 40m
        alertname: KlammPlanBlocked
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A plan or self-healing is blocked
              description: The controller cannot start the remaining moves.
              action: Run klamm cluster plan and klamm cluster why for the reason.
  - name: KlammDamagedSegments fires, and ends with its cause
    interval: 1m
    input_series:
      - {series: 'klamm_broker_damaged_segments{instance="a"}', values: '1x30 0x10'}
    alert_rule_test:
      - eval_time: 20m
        alertname: KlammDamagedSegments
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a has damage that it cannot repair
              description: Readers may be waiting at the damaged offsets.
              action: Run klamm scrub status for the reason.
              runbook: docs/guide/damage.md#when-no-copy-exists
      - {eval_time: 35m, alertname: KlammDamagedSegments}
  - name: KlammDamageFound fires, and ends with its cause
    interval: 1m
    input_series:
      - {series: 'klamm_broker_damaged_segments_found_total{instance="a"}', values: '0x10 1x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: KlammDamageFound
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has found damage in a log
              description: The broker repairs the log from other copies, but the disk may be failing.
              action: Run klamm scrub run for this broker, and check its disk.
              runbook: docs/guide/damage.md#the-scrub
      - {eval_time: 35m, alertname: KlammDamageFound}
  - name: KlammScrubOverdue fires, and ends with its cause
    interval: 1m
    input_series:
      - {series: 'klamm_broker_scrub_age_seconds{instance="a"}', values: '2000000x30 0x10'}
    alert_rule_test:
      - eval_time: 20m
        alertname: KlammScrubOverdue
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has not completed a scrub for three weeks
              description: Damage may stay unnoticed until no intact copy is left.
              action: Raise scrub_bytes_per_second, or run klamm scrub run at a quiet time.
              runbook: docs/guide/damage.md#the-scrub
      - {eval_time: 35m, alertname: KlammScrubOverdue}
  - name: KlammRecordsSetAside fires until the records are discarded
    interval: 1m
    input_series:
      - {series: 'klamm_broker_set_aside_bytes{instance="a"}', values: '900x90 0x10'}
    alert_rule_test:
      - eval_time: 80m
        alertname: KlammRecordsSetAside
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has truncated records that may have been committed
              description: The broker has kept a copy.
              action: Export or discard the records with klamm set-aside.
              runbook: docs/guide/runbooks.md#records-that-were-set-aside
      - {eval_time: 95m, alertname: KlammRecordsSetAside}
  - name: KlammRecoveryHold fires only when the condition lasts
    interval: 1m
    input_series:
      - {series: 'klamm_cluster_recovery_hold{instance="a"}', values: '1x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammRecoveryHold}
      - eval_time: 40m
        alertname: KlammRecoveryHold
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Retention and compaction are suspended after a quorum recovery
              description: The disks fill up until the recovery is finished.
              action: Check the topics' settings, then set klamm.recovery.hold to false.
              runbook: docs/guide/runbooks.md#finishing-a-recovery
  - name: KlammClockSkew fires only when the condition lasts
    interval: 1m
    input_series:
      - {series: 'klamm_clock_expiry_paused{instance="a"}', values: '1x60'}
      - {series: 'klamm_clock_expiry_paused{instance="b"}', values: '1x60'}
      - {series: 'klamm_clock_expiry_delay_seconds{instance="b"}', values: '3600-60x59'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammClockSkew}
      - eval_time: 40m
        alertname: KlammClockSkew
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: No majority confirms the clock of a
              description: The node neither compacts nor deletes anything for its age. klamm doctor shows the clock skew.
              action: Synchronize the node's clock before its disk fills up. If all other nodes are gone for good, unregister them.
              runbook: docs/guide/runbooks.md#a-wrong-clock
  - name: KlammClockJumped names the node that has jumped
    interval: 1m
    input_series:
      - {series: 'klamm_clock_jump_seconds{instance="a"}', values: '0 691200'}
      - {series: 'klamm_clock_jump_seconds{instance="b"}', values: '0 0'}
    alert_rule_test:
      - {eval_time: 0m, alertname: KlammClockJumped}
      - eval_time: 1m
        alertname: KlammClockJumped
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: The clock of a has jumped forward
              description: Expiry is delayed for at most clock_jump_delay_ms. If the date is still wrong then, fresh data is deleted for its age.
              action: Check the date and the time server, and correct them now. After a suspension of the machine, just wait.
              runbook: docs/guide/runbooks.md#a-wrong-clock
  - name: KlammLogLinesDropped fires while lines are dropped
    interval: 1m
    input_series:
      - {series: 'klamm_logging_lines_dropped_total{instance="a", kind="audit"}', values: '0 0 7x30'}
    alert_rule_test:
      - {eval_time: 20m, alertname: KlammLogLinesDropped}
      - eval_time: 3m
        alertname: KlammLogLinesDropped
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: audit}
            exp_annotations:
              summary: a is dropping log lines of the kind audit
              description: Standard error is blocked, closed or too slow. Requests are not affected.
              action: Repair the log collector, or lower log_level.
              runbook: docs/guide/operations.md#logs-and-traces
  - name: KlammPlanPaused fires only when the condition lasts
    interval: 1m
    input_series:
      - {series: 'klamm_plan_paused{instance="a"}', values: '1x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammPlanPaused}
      - eval_time: 40m
        alertname: KlammPlanPaused
        exp_alerts:
          - exp_labels: {severity: info}
            exp_annotations:
              summary: A plan has been paused for 30 minutes
              description: Nothing is healed while a plan is paused.
              action: Run klamm cluster plan resume or klamm cluster plan cancel.
  - name: KlammClientsThrottled fires only when the condition lasts
    interval: 1m
    input_series:
      - {series: 'klamm_kafka_throttled_total{quota="producer_byte_rate"}', values: '0+5x60'}
      - {series: 'klamm_kafka_throttled_total{quota="consumer_byte_rate"}', values: '7x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammClientsThrottled}
      - eval_time: 40m
        alertname: KlammClientsThrottled
        exp_alerts:
          - exp_labels: {severity: info, quota: producer_byte_rate}
            exp_annotations:
              summary: Clients keep exceeding their producer_byte_rate
              description: The brokers' logs name the clients.
              action: Search the logs for "throttling a client", then fix the client or raise its quota.
  - name: KlammMirrorFailed names only the failed topic
    interval: 1m
    input_series:
      - {series: 'klamm_mirror_failed_partitions{mirror="old",topic="orders"}', values: '0x10 1x50'}
      - {series: 'klamm_mirror_failed_partitions{mirror="old",topic="payments"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammMirrorFailed}
      - eval_time: 40m
        alertname: KlammMirrorFailed
        exp_alerts:
          - exp_labels: {severity: critical, mirror: old, topic: orders}
            exp_annotations:
              summary: Mirror old has stopped copying orders
              description: Further copying would produce a wrong log. The copied records stay readable.
              action: Run klamm mirror status NAME, then copy the topic again or keep the local records.
              runbook: docs/guide/mirroring.md#when-a-topic-fails
  - name: KlammMirrorStalled ignores a brief outage
    interval: 1m
    input_series:
      - {series: 'klamm_mirror_stalled_partitions{mirror="old",topic="orders"}', values: '1x60'}
      - {series: 'klamm_mirror_stalled_partitions{mirror="brief",topic="logs"}', values: '0x37 1x3 0x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammMirrorStalled}
      - eval_time: 40m
        alertname: KlammMirrorStalled
        exp_alerts:
          - exp_labels: {severity: warning, mirror: old}
            exp_annotations:
              summary: Mirror old cannot copy
              description: The mirror falls behind, and resumes by itself once the cause is gone.
              action: Fix the cause that klamm mirror status NAME gives. If the source is lost, fail over.
              runbook: docs/guide/mirroring.md#a-standby-cluster
  - name: KlammMirrorLagging follows the slowest topic
    interval: 1m
    input_series:
      - {series: 'klamm_mirror_caught_up_timestamp{mirror="old",topic="orders"}', values: '0+30x60'}
      - {series: 'klamm_mirror_caught_up_timestamp{mirror="old",topic="payments"}', values: '0+60x60'}
      - {series: 'klamm_mirror_caught_up_timestamp{mirror="current",topic="logs"}', values: '0+60x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammMirrorLagging}
      - eval_time: 40m
        alertname: KlammMirrorLagging
        exp_alerts:
          - exp_labels: {severity: warning, mirror: old}
            exp_annotations:
              summary: Mirror old is more than 10 minutes behind
              description: A failover would lose the newer records.
              action: Resume the mirror, or raise its rate. Check the source's quotas and the network.
  - name: KlammPartitionShortOfReplicas ignores a passing condition
    interval: 1m
    input_series:
      - {series: 'klamm_cluster_partitions_short_of_replicas{topic="pay"}', values: '1 stale _ 1x12'}
    alert_rule_test:
      - {eval_time: 3m, alertname: KlammPartitionShortOfReplicas}
      - eval_time: 14m
        alertname: KlammPartitionShortOfReplicas
        exp_alerts:
          - exp_labels: {severity: warning, topic: pay}
            exp_annotations:
              summary: Some partitions of pay have fewer replicas than the others
              description: These partitions survive fewer failures.
              action: Run the command that klamm doctor gives, or wait for a running change of the replication factor.
  - name: KlammShareGroupStalled ignores a passing condition
    interval: 1m
    input_series:
      - {series: 'klamm_share_stalled_partitions{group="workers",topic="jobs",cause="dead_letters"}', values: '1 stale _ 1x12'}
    alert_rule_test:
      - {eval_time: 3m, alertname: KlammShareGroupStalled}
      - eval_time: 14m
        alertname: KlammShareGroupStalled
        exp_alerts:
          - exp_labels: {severity: critical, group: workers, topic: jobs, cause: dead_letters}
            exp_annotations:
              summary: The queue workers is stalled on jobs (dead_letters)
              description: The group makes no progress in some partitions.
              action: Run klamm doctor, which names the partitions and explains the cause.
              runbook: docs/guide/queues.md#stalled-queues
  - name: KlammMirrorSyncFailing ignores a passing condition
    interval: 1m
    input_series:
      - {series: 'klamm_mirror_sync_failing{mirror="old"}', values: '1 stale _ 1x12'}
    alert_rule_test:
      - {eval_time: 3m, alertname: KlammMirrorSyncFailing}
      - eval_time: 14m
        alertname: KlammMirrorSyncFailing
        exp_alerts:
          - exp_labels: {severity: warning, mirror: old}
            exp_annotations:
              summary: Mirror old cannot copy new topics, group offsets or ACLs
              description: A failover would lose the source's latest changes to them.
              action: Fix the cause that klamm mirror status NAME gives, such as a missing permission at the source.
  - name: KlammShareRecordsDiscarded notices a counter that starts above zero
    interval: 1m
    input_series:
      - {series: 'klamm_share_discarded_records_total{group="workers",topic="jobs"}', values: '_x30 1x30'}
      - {series: 'klamm_share_discarded_records_total{group="earlier",topic="jobs"}', values: '0x10 1x50'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammShareRecordsDiscarded}
      - eval_time: 40m
        alertname: KlammShareRecordsDiscarded
        exp_alerts:
          - exp_labels: {severity: warning, group: workers, topic: jobs}
            exp_annotations:
              summary: workers has discarded records from jobs
              description: The records were rejected or reached the delivery limit, and the group has no dead-letter topic.
              action: Give the group a dead-letter topic. The records stay in their own topic until retention removes them.
              runbook: docs/guide/queues.md#dead-letters
  - name: KlammShareDeadLettersStuck ignores a group that makes progress
    interval: 1m
    input_series:
      - {series: 'klamm_share_archiving_records{group="workers",topic="jobs"}', values: '1x60'}
      - {series: 'klamm_share_archiving_records{group="busy",topic="jobs"}', values: '9x60'}
      - {series: 'klamm_share_dead_lettered_records_total{group="busy",topic="jobs"}', values: '0+9x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammShareDeadLettersStuck}
      - eval_time: 40m
        alertname: KlammShareDeadLettersStuck
        exp_alerts:
          - exp_labels: {severity: warning, group: workers, topic: jobs}
            exp_annotations:
              summary: workers cannot write the dead letters of jobs
              description: Deliveries stop once the in-flight limit is reached. The broker's log gives the cause.
              action: Run klamm doctor, then create or fix the dead-letter topic.
              runbook: docs/guide/queues.md#dead-letters
  - name: KlammShareHotKey ignores a burst
    interval: 1m
    input_series:
      - {series: 'klamm_share_hot_key_records{group="workers",topic="jobs"}', values: '5000x30'}
      - {series: 'klamm_share_hot_key_records{group="bursty",topic="jobs"}', values: '5000x9 20x5 5000x14'}
    alert_rule_test:
      - {eval_time: 10m, alertname: KlammShareHotKey}
      - eval_time: 20m
        alertname: KlammShareHotKey
        exp_alerts:
          - exp_labels: {severity: warning, group: workers, topic: jobs}
            exp_annotations:
              summary: One key holds up workers on jobs
              description: The key takes over half of the default limit on waiting records.
              action: Run klamm group lag, which prints the command that shows the key. Fix the key's failing records, or spread its work over more keys.
              runbook: docs/guide/queues.md#hot-keys
  - name: KlammShareLocksExpiring ignores rare expiries
    interval: 1m
    input_series:
      - {series: 'klamm_share_expired_records_total{group="workers",topic="jobs"}', values: '0+50x60'}
      - {series: 'klamm_share_delivered_records_total{group="workers",topic="jobs"}', values: '0+1000x60'}
      - {series: 'klamm_share_expired_records_total{group="busy",topic="jobs"}', values: '0+1x60'}
      - {series: 'klamm_share_delivered_records_total{group="busy",topic="jobs"}', values: '0+1000x60'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammShareLocksExpiring}
      - eval_time: 40m
        alertname: KlammShareLocksExpiring
        exp_alerts:
          - exp_labels: {severity: warning, group: workers, topic: jobs}
            exp_annotations:
              summary: workers keeps losing its locks on jobs
              description: Records are processed again because consumers acknowledge too late.
              action: Fetch fewer records at a time, renew the locks, or raise share.record.lock.duration.ms.
  - name: KlammShareStateFailing ignores a failover
    interval: 1m
    input_series:
      - {series: 'klamm_broker_share_state_failures_total{instance="a"}', values: '0+5x60'}
      - {series: 'klamm_broker_share_state_failures_total{instance="b"}', values: '0x38 5x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammShareStateFailing}
      - eval_time: 40m
        alertname: KlammShareStateFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a cannot store the state of share groups
              description: Acknowledgements fail.
              action: Run klamm topic why __consumer_offsets, and check the network between the brokers.
  - name: one disk of several fails, and another fills up
    interval: 1m
    input_series:
      - {series: 'klamm_directory_online{instance="a",path="/d1"}', values: '1x10'}
      - {series: 'klamm_directory_online{instance="a",path="/d2"}', values: '1x2 0x8'}
      - {series: 'klamm_directory_level{instance="a",path="/d1",level="low"}', values: '1x4 0x6'}
      - {series: 'klamm_directory_level{instance="a",path="/d1",level="full"}', values: '0x4 1x6'}
    alert_rule_test:
      - {eval_time: 2m, alertname: KlammDirectoryOffline}
      - {eval_time: 3m, alertname: KlammDirectoryFull}
      - eval_time: 3m
        alertname: KlammDirectoryOffline
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, path: /d2}
            exp_annotations:
              summary: /d2 on a is offline
              description: The disk has failed, hangs or is not mounted. Its replicas are offline, and the other disks keep working.
              action: Run klamm cluster disks for the cause. Mount or replace the disk, or rebuild its replicas with klamm cluster drain.
              runbook: docs/guide/disks.md#when-a-disk-fails
      - eval_time: 3m
        alertname: KlammDirectoryLow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, path: /d1, level: low}
            exp_annotations:
              summary: /d1 on a is nearly full
              description: Writes are still accepted.
              action: Run klamm cluster balance --execute, or free some space.
              runbook: docs/guide/runbooks.md#a-full-disk
      - eval_time: 6m
        alertname: KlammDirectoryFull
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, path: /d1, level: full}
            exp_annotations:
              summary: /d1 on a is full (full)
              description: Partitions on this disk reject writes unless another broker can lead them.
              action: Run klamm cluster balance --execute, or free some space.
              runbook: docs/guide/runbooks.md#a-full-disk
  - name: the bucket is down for long, or has lost an object
    interval: 1m
    input_series:
      - {series: 'klamm_bucket_usable{instance="a"}', values: '0x10'}
      - {series: 'klamm_bucket_usable{instance="b"}', values: '1x4 0x1 1x4'}
      - {series: 'klamm_tier_oldest_waiting_seconds{instance="a",topic="stuck"}', values: '7200+60x10'}
      - {series: 'klamm_tier_oldest_waiting_seconds{instance="b",topic="trickle"}', values: '3000+60x10'}
      - {series: 'klamm_tier_fetch_damaged_total{instance="a"}', values: '0x5 3x5'}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammBucketUnusable}
      - {eval_time: 4m, alertname: KlammTierDamaged}
      - eval_time: 7m
        alertname: KlammBucketUnusable
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a cannot use its bucket
              description: Writes and recent reads continue, but the disks fill up and older records cannot be read.
              action: Run klamm doctor for the cause, and check the store and the broker's credentials. Watch the disks meanwhile.
              runbook: docs/guide/tiered-storage.md#when-something-fails
      - eval_time: 7m
        alertname: KlammTierUploadsLate
        exp_alerts:
          - exp_labels: {severity: warning, topic: stuck}
            exp_annotations:
              summary: Records of stuck have waited more than two hours for their upload
              description: The bucket is unavailable, uploads are throttled, or a transaction hangs. Local retention cannot delete these records.
              action: Run klamm doctor and klamm topic tiers TOPIC. Find and abort a hanging transaction with klamm transaction.
              runbook: docs/guide/tiered-storage.md#when-something-fails
      - eval_time: 7m
        alertname: KlammTierDamaged
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a has found a missing or damaged object in the bucket
              description: Consumers cannot get past its records. The node's log names the object.
              action: List the damaged objects with klamm bucket check URL. Restore their earlier versions in the store, or skip their records with klamm topic delete-records.
  - name: a node outgrows its machine
    interval: 1m
    input_series:
      - {series: 'klamm_node_resident_memory_bytes{instance="a"}', values: '95x20'}
      - {series: 'klamm_node_memory_limit_bytes{instance="a"}', values: '100x20'}
      - {series: 'klamm_kafka_response_memory_shortages_total{instance="a"}', values: '0+1x20'}
      - {series: 'klamm_memory_coordinator_bytes{instance="a"}', values: '80x10 95x9'}
      - {series: 'klamm_memory_coordinator_limit_bytes{instance="a"}', values: '100x20'}
      - {series: 'klamm_broker_producers_refused_total{instance="a"}', values: '0+1x20'}
      - {series: 'klamm_node_log_files_evicted_total{instance="a"}', values: '0+1000x20'}
      - {series: 'klamm_kafka_connections_refused_total{instance="a"}', values: '0+1x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: KlammResponseMemoryShort}
      - eval_time: 20m
        alertname: KlammMemoryHigh
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a is close to its memory limit
              description: The kernel may kill the node. Its log lists the budgets at the start.
              action: Raise the memory limit, or add brokers.
              runbook: docs/guide/install.md#sizing
      - eval_time: 20m
        alertname: KlammResponseMemoryShort
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a lacks memory for responses
              description: Consumers wait, and connections that do not read are closed.
              action: Raise the memory limit, or add brokers. The node's log names consumers that do not read.
              runbook: docs/guide/runbooks.md#a-full-memory-budget
      - eval_time: 20m
        alertname: KlammProducerStateFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has too many producers
              description: The memory for producer state is nearly full, or new producers already have to wait.
              action: Find the application that creates a producer for each record, or raise the memory limit or producer_memory_bytes_max.
              runbook: docs/guide/runbooks.md#a-full-memory-budget
      - {eval_time: 10m, alertname: KlammCoordinatorMemoryFull}
      - eval_time: 20m
        alertname: KlammCoordinatorMemoryFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a is running out of memory for groups and transactions
              description: At the limit, new groups and transactional ids are refused. Existing ones keep working.
              action: Delete unused groups, or raise the memory limit or coordinator_memory_bytes_max.
              runbook: docs/guide/runbooks.md#a-full-memory-budget
      - eval_time: 20m
        alertname: KlammFileLimitLow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a keeps reopening its log files
              description: The open file limit is too low for the busy replicas, which slows them down.
              action: Raise the open file limit.
              runbook: docs/guide/install.md#sizing
      - eval_time: 20m
        alertname: KlammConnectionsRefused
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a refuses client connections
              description: A connection limit or quota is reached. The node's log names a limit.
              action: Find the client that leaks connections, or raise that limit or the open file limit.
              runbook: docs/guide/security.md#connection-limits
  - name: the bucket gets a second writer
    interval: 1m
    input_series:
      - {series: 'klamm_bucket_conflict{instance="a"}', values: '0 0 1 2'}
    alert_rule_test:
      - {eval_time: 1m, alertname: KlammBucketConflict}
      - eval_time: 2m
        alertname: KlammBucketConflict
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The bucket has a second writer
              description: A clone or a rolled-back copy of the cluster has used the bucket, so deletions there have stopped. At the value 2, uploads and backups have stopped too.
              action: Stop all copies of the cluster but one. Then run klamm bucket reclaim if that one still reports the problem.
              runbook: docs/guide/runbooks.md#a-second-writer-in-the-bucket
  - name: a verification finds damage
    interval: 1m
    input_series:
      - {series: 'klamm_backup_damaged_objects{instance="a"}', values: '0 0 1 1'}
    alert_rule_test:
      - {eval_time: 1m, alertname: KlammBackupDamaged}
      - eval_time: 3m
        alertname: KlammBackupDamaged
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The backup has damage that cannot be repaired
              description: The disks no longer have the records of a missing or damaged object. klamm backup status names the object.
              action: Restore the object's earlier version in the store, or delete its records. Then run klamm backup verify.
              runbook: docs/guide/backup.md#verification
  - name: restore points stop
    interval: 1m
    input_series:
      - {series: 'klamm_backup_possible_loss_seconds{instance="a"}', values: '20 50 10 60+60x7'}
      - {series: 'klamm_backup_max_loss_seconds{instance="a"}', values: '60x10'}
      - {series: 'klamm_backup_possible_loss_seconds{instance="b"}', values: '20 50 10 60+60x7'}
      - {series: 'klamm_backup_max_loss_seconds{instance="b"}', values: '60x10'}
    alert_rule_test:
      - {eval_time: 3m, alertname: KlammBackupLate}
      - eval_time: 6m
        alertname: KlammBackupLate
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: A restore would lose 4m 0s of writes
              description: The newest restore point is older than klamm.backup.max.loss.ms allows.
              action: Fix the cause that klamm backup status gives. A large first backup raises this alert until it is complete.
              runbook: docs/guide/backup.md#watching-the-possible-loss
