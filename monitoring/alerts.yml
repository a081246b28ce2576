# Alert rules for Prometheus. They need the metrics of every node of the cluster.
groups:
  - name: dohle
    rules:
      - alert: NodeDown
        expr: up{job="kafka"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: NoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 30s
        annotations:
          summary: "No controller decides: a majority of them is missing. Records are served, but no leader is replaced"
      - alert: PartitionsWithoutLeader
        expr: max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        annotations:
          summary: "{{ $value }} partitions can be neither written nor read: all their in-sync replicas are down"
      - alert: PartitionsRefuseRecords
        expr: sum by (job) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 30s
        annotations:
          summary: "{{ $value }} partitions refuse records sent with acks=all: too few replicas are in sync"
      - alert: UnderReplicatedPartitions
        expr: sum by (job) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 10m
        annotations:
          summary: "{{ $value }} partitions lack a replica. One more failure may stop them"
      - alert: LogDirectoryFailed
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        annotations:
          summary: "{{ $labels.instance }} cannot use {{ $value }} of its log directories"
      - alert: DiskAlmostFull
        expr: dohle_log_directory_almost_full > 0
        annotations:
          summary: "{{ $labels.instance }} refuses records: the disk of {{ $labels.logDirectory }} is almost full"
      - alert: RecordsMayBeLost
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m]) > 0
        annotations:
          summary: "{{ $value }} partitions have a leader that may lack committed records"
      - alert: RecordsLost
        expr: dohle_lost_offsets > 0
        annotations:
          summary: "{{ $labels.instance }} lacks the records of {{ $value }} offsets, and no replica has them: see dohle status"
      - alert: ReplicasDamaged
        expr: dohle_damaged_replicas > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged replicas that are not repaired: see dohle status"
      - alert: SegmentsRepaired
        expr: increase(dohle_repaired_segments_total[1h]) > 0
        annotations:
          summary: "{{ $labels.instance }} has repaired damaged segments: check its disks"
      - alert: SegmentsNotChecked
        expr: dohle_log_directory_check_age_seconds > 14 * 86400
        annotations:
          summary: "{{ $labels.instance }} has not verified all of {{ $labels.logDirectory }} for two weeks"
      - alert: ClockWrong
        expr: dohle_clock_ahead_seconds > 0 or dohle_clock_behind_seconds > 0
        for: 5m
        annotations:
          summary: "The clock of {{ $labels.instance }} is far from most other brokers'"
      - alert: ConsumersBehind
        expr: max by (job, consumergroup, topic) (kafka_consumergroup_lag_seconds) > 600
        for: 5m
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ $value }} s behind in {{ $labels.topic }}"
      - alert: LagUnknown
        # In these partitions, ConsumersBehind cannot fire. A member that has received no record has nothing to commit.
        expr: dohle_group_lag_unknown_partitions{cause!="no-commit-idle"} > 0
        for: 15m
        annotations:
          summary: "The lag of {{ $labels.group }} is not known in {{ $value }} partitions of {{ $labels.topic }}: {{ $labels.cause }}"
      - alert: GroupsNotMeasured
        # For these groups, neither ConsumersBehind nor LagUnknown can fire.
        expr: dohle_consumergroups_omitted + dohle_sharegroups_omitted > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} reports no lag for {{ $value }} groups: its groups read too many partitions"
      - alert: RecordsDeletedUnread
        expr: dohle_group_deleted_unread_records > 0
        for: 1m
        annotations:
          summary: "Up to {{ $value }} records of {{ $labels.topic }} were deleted before {{ $labels.group }} has reached them"
      - alert: RecordBlocksQueue
        # The offset is the same for a minute. Under load, a window is often full for a moment.
        expr: dohle_sharegroup_blocking_offset == dohle_sharegroup_blocking_offset offset 1m
        annotations:
          summary: "{{ $labels.group }} receives no new records of {{ $labels.topic }}-{{ $labels.partition }}: offset {{ $value }} is not finished"
      - alert: DeadLetterTopicWrong
        # Each broker reports the same.
        expr: max by (job, group, cause) (dohle_sharegroup_dead_letter_topic_wrong) > 0
        for: 1m
        annotations:
          summary: "The dead-letter topic of {{ $labels.group }} cannot take its letters: {{ $labels.cause }}"
      - alert: DeadLettersGivenUp
        # The second part covers the first letter, with which the series begins.
        expr: >-
          increase(dohle_sharegroup_dead_letters_given_up_total[10m]) > 0
          or (dohle_sharegroup_dead_letters_given_up_total > 0 unless dohle_sharegroup_dead_letters_given_up_total offset 10m)
        annotations:
          summary: "Records of {{ $labels.group }} were archived without their dead letters: the log of {{ $labels.instance }} says why"
      - alert: BucketUnusable
        expr: dohle_remote_bucket_usable == 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} cannot use the bucket: tiered topics fill its disks, and their old records may be unreadable"
      - alert: PartitionsWaitForBucket
        expr: sum by (job, topic) (dohle_remote_waiting_partitions) > 0
        for: 30s
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.topic }} can be neither written nor read: their leaders wait for the bucket"
      - alert: UploadsOverdue
        expr: sum by (job, topic) (dohle_remote_overdue_partitions) > 0
        for: 5m
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.topic }} have records that should be in the bucket by now"
      - alert: UploadLagUnknown
        expr: sum by (job, topic) (dohle_remote_unknown_partitions) > 0
        for: 15m
        annotations:
          summary: "The lag of uploads is not known in {{ $value }} partitions of {{ $labels.topic }}"
      - alert: TieredPartitionsFailing
        # BucketUnusable covers an outage.
        expr: sum by (job, topic) (dohle_remote_failing_partitions * on (job, instance) group_left dohle_remote_bucket_usable) > 0
        for: 5m
        annotations:
          summary: "Tiered storage fails for {{ $value }} replicas of {{ $labels.topic }}: dohle status says why"
      - alert: BackupsBehind
        # BucketUnusable covers an outage.
        expr: dohle_remote_backup_behind * on (job, instance) group_left dohle_remote_bucket_usable > 0
        for: 5m
        annotations:
          summary: "The backups of {{ $labels.instance }} fail or hang: a restore would bring back older metadata and offsets"
      - alert: MirrorSourceUnusable
        expr: max by (job, mirror) (dohle_mirror_source_failing) > 0
        for: 2m
        annotations:
          summary: "The mirror {{ $labels.mirror }} cannot use its source: dohle status says why"
      - alert: MirrorPartitionsFailed
        expr: sum by (job, mirror, topic) (dohle_mirror_failed_partitions) > 0
        for: 1m
        annotations:
          summary: "The mirror {{ $labels.mirror }} has failed in {{ $value }} partitions of {{ $labels.topic }}: dohle status has the remedy"
      - alert: MirrorPartitionsStalled
        expr: sum by (job, mirror) (dohle_mirror_stalled_partitions) > 0
        for: 5m
        annotations:
          summary: "The mirror {{ $labels.mirror }} copies nothing in {{ $value }} partitions, whose lag is not known"
      - alert: MirrorBehind
        expr: max by (job, mirror) (dohle_mirror_lag_seconds) > 300
        for: 5m
        annotations:
          summary: "The mirror {{ $labels.mirror }} is {{ $value }} s behind: a failover would lose these records"
      - alert: MirrorOffsetsOld
        expr: max by (job, mirror) (dohle_mirror_offsets_age_seconds) > 300
        for: 5m
        annotations:
          summary: "The offsets that {{ $labels.mirror }} has copied are at least {{ $value }} s old: groups would repeat that work after a failover"
      - alert: MirrorMetadataOld
        expr: max by (job, mirror) (dohle_mirror_metadata_age_seconds) > 900
        for: 5m
        annotations:
          summary: "The mirror {{ $labels.mirror }} has not copied new topics, settings and ACLs for at least {{ $value }} s"
      - alert: MirrorIncomplete
        expr: max by (job, mirror) (dohle_mirror_errors) > 0
        for: 5m
        annotations:
          summary: "The mirror {{ $labels.mirror }} cannot copy everything: dohle mirror describe lists {{ $value }} errors"
      - alert: MirrorPaused
        expr: max by (job, mirror) (dohle_mirror_topics{state="paused"}) > 0
        for: 60m
        annotations:
          summary: "{{ $value }} topics of {{ $labels.mirror }} are paused: the source may delete records before they are copied"
      - alert: MirrorStopHangs
        expr: max by (job, mirror) (dohle_mirror_topics{state="stopping"}) > 0
        for: 2m
        annotations:
          summary: "{{ $value }} topics of {{ $labels.mirror }} have not finished their stop, and refuse producers"
      - alert: MirrorSourceHasMoreRecords
        expr: max by (job, mirror, topic) (dohle_mirror_uncopied_records) > 0
        for: 1m
        annotations:
          summary: "The source of {{ $labels.mirror }} has up to {{ $value }} records of {{ $labels.topic }} that were not copied before the stop"
      - alert: BrokerBusy
        expr: kafka_network_socketserver_networkprocessoravgidle_percent < 0.2
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} has little CPU time left for more clients"
      - alert: MemoryBudgetRunningLow
        expr: dohle_memory_budget_used_ratio > 0.8
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its memory for {{ $labels.budget }}"
      - alert: FilesRunningLow
        expr: process_open_fds / process_max_fds > 0.8
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} is close to its limit of open files and connections"
      - alert: CertificateExpiring
        # Two weeks ahead, or in the last sixth of a short life, so that an ordinary renewal comes first.
        expr: >-
          dohle_certificate_not_after_timestamp_seconds - time()
          < clamp_max((dohle_certificate_not_after_timestamp_seconds - dohle_certificate_not_before_timestamp_seconds) / 6, 14 * 86400)
        annotations:
          summary: "A certificate in {{ $labels.store }} of {{ $labels.instance }} expires soon, or has expired: renew it"
