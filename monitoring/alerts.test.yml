# Tests of alerts.yml: promtool test rules alerts.test.yml
# Each alert is silent at first, fires in trouble, and ends with it.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: NodeDown
    interval: 1m
    input_series:
      - series: up{job="kafka",instance="a"}
        values: 1 0 0 0 1
      - series: up{job="other",instance="b"}
        values: 0x4
    alert_rule_test:
      - { alertname: NodeDown, eval_time: 1m }
      - { alertname: NodeDown, eval_time: 4m }
      - alertname: NodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "a does not answer"

  - name: NoActiveController
    interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="kafka",instance="a"}
        values: 1 0 0 0 0
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="kafka",instance="b"}
        values: 0 1 0 0 1
    alert_rule_test:
      - { alertname: NoActiveController, eval_time: 1m }
      - { alertname: NoActiveController, eval_time: 4m }
      - alertname: NoActiveController
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: kafka }
            exp_annotations:
              summary: "No controller decides: a majority of them is missing. Records are served, but no leader is replaced"

  - name: PartitionsWithoutLeader
    interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_offlinepartitionscount{job="kafka",instance="a"}
        values: 0 3 3 0
      - series: kafka_controller_kafkacontroller_offlinepartitionscount{job="kafka",instance="b"}
        values: 0 3 3 0
    alert_rule_test:
      - { alertname: PartitionsWithoutLeader, eval_time: 1m }
      - { alertname: PartitionsWithoutLeader, eval_time: 3m }
      - alertname: PartitionsWithoutLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: kafka }
            exp_annotations:
              summary: "3 partitions can be neither written nor read: all their in-sync replicas are down"

  - name: PartitionsRefuseRecords
    interval: 1m
    input_series:
      - series: kafka_server_replicamanager_underminisrpartitioncount{job="kafka",instance="a"}
        values: 0 1 1 0
      - series: kafka_server_replicamanager_underminisrpartitioncount{job="kafka",instance="b"}
        values: 0 2 2 0
    alert_rule_test:
      - { alertname: PartitionsRefuseRecords, eval_time: 1m }
      - { alertname: PartitionsRefuseRecords, eval_time: 3m }
      - alertname: PartitionsRefuseRecords
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: kafka }
            exp_annotations:
              summary: "3 partitions refuse records sent with acks=all: too few replicas are in sync"

  - name: UnderReplicatedPartitions
    interval: 1m
    input_series:
      - series: kafka_server_replicamanager_underreplicatedpartitions{job="kafka",instance="a"}
        values: 0 4x11 0
    alert_rule_test:
      - { alertname: UnderReplicatedPartitions, eval_time: 10m }
      - { alertname: UnderReplicatedPartitions, eval_time: 13m }
      - alertname: UnderReplicatedPartitions
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: kafka }
            exp_annotations:
              summary: "4 partitions lack a replica. One more failure may stop them"

  - name: LogDirectoryFailed
    interval: 1m
    input_series:
      - series: kafka_log_logmanager_offlinelogdirectorycount{job="kafka",instance="a"}
        values: 0 1 0
    alert_rule_test:
      - { alertname: LogDirectoryFailed, eval_time: 0m }
      - { alertname: LogDirectoryFailed, eval_time: 2m }
      - alertname: LogDirectoryFailed
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "a cannot use 1 of its log directories"

  - name: DiskAlmostFull
    interval: 1m
    input_series:
      - series: dohle_log_directory_almost_full{job="kafka",instance="a",logDirectory="/data"}
        values: 0 1 0
    alert_rule_test:
      - { alertname: DiskAlmostFull, eval_time: 0m }
      - { alertname: DiskAlmostFull, eval_time: 2m }
      - alertname: DiskAlmostFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a, logDirectory: /data }
            exp_annotations:
              summary: "a refuses records: the disk of /data is almost full"

  - name: RecordsMayBeLost
    interval: 1m
    input_series:
      - series: kafka_controller_controllerstats_uncleanleaderelections_total{job="kafka",instance="a"}
        values: 5x11 7x12
    alert_rule_test:
      - { alertname: RecordsMayBeLost, eval_time: 11m }
      - { alertname: RecordsMayBeLost, eval_time: 23m }
      - alertname: RecordsMayBeLost
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "2 partitions have a leader that may lack committed records"

  - name: ConsumersBehind
    interval: 1m
    input_series:
      - series: kafka_consumergroup_lag_seconds{job="kafka",instance="a",consumergroup="billing",topic="orders",partition="0"}
        values: 0 900x6 0
      - series: kafka_consumergroup_lag_seconds{job="kafka",instance="a",consumergroup="billing",topic="orders",partition="1"}
        values: 599x8
    alert_rule_test:
      - { alertname: ConsumersBehind, eval_time: 5m }
      - { alertname: ConsumersBehind, eval_time: 8m }
      - alertname: ConsumersBehind
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, consumergroup: billing, topic: orders }
            exp_annotations:
              summary: "billing is 900 s behind in orders"

  - name: LagUnknown
    interval: 1m
    input_series:
      - series: dohle_group_lag_unknown_partitions{job="kafka",instance="a",group="workers",topic="jobs",cause="beyond-end"}
        values: _ 2x16 stale
      - series: dohle_group_lag_unknown_partitions{job="kafka",instance="a",group="late",topic="jobs",cause="no-commit-idle"}
        values: 1x18
    alert_rule_test:
      - { alertname: LagUnknown, eval_time: 15m }
      - { alertname: LagUnknown, eval_time: 18m }
      - alertname: LagUnknown
        eval_time: 17m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a, group: workers, topic: jobs, cause: beyond-end }
            exp_annotations:
              summary: "The lag of workers is not known in 2 partitions of jobs: beyond-end"

  - name: GroupsNotMeasured
    interval: 1m
    input_series:
      - series: dohle_consumergroups_omitted{job="kafka",instance="a"}
        values: 0 2x16 0
      - series: dohle_sharegroups_omitted{job="kafka",instance="a"}
        values: 0x18
    alert_rule_test:
      - { alertname: GroupsNotMeasured, eval_time: 15m }
      - { alertname: GroupsNotMeasured, eval_time: 18m }
      - alertname: GroupsNotMeasured
        eval_time: 17m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "a reports no lag for 2 groups: its groups read too many partitions"

  - name: RecordsDeletedUnread
    interval: 1m
    input_series:
      - series: dohle_group_deleted_unread_records{job="kafka",instance="a",group="workers",topic="jobs"}
        values: _ 30 30 stale
    alert_rule_test:
      - { alertname: RecordsDeletedUnread, eval_time: 1m }
      - { alertname: RecordsDeletedUnread, eval_time: 3m }
      - alertname: RecordsDeletedUnread
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a, group: workers, topic: jobs }
            exp_annotations:
              summary: "Up to 30 records of jobs were deleted before workers has reached them"

  - name: RecordBlocksQueue
    interval: 1m
    input_series:
      - series: dohle_sharegroup_blocking_offset{job="kafka",instance="a",group="workers",topic="jobs",partition="0"}
        values: 3 7 7 stale
    alert_rule_test:
      - { alertname: RecordBlocksQueue, eval_time: 1m }
      - { alertname: RecordBlocksQueue, eval_time: 3m }
      - alertname: RecordBlocksQueue
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a, group: workers, topic: jobs, partition: "0" }
            exp_annotations:
              summary: "workers receives no new records of jobs-0: offset 7 is not finished"

  - name: DeadLetterTopicWrong
    interval: 1m
    input_series:
      - series: dohle_sharegroup_dead_letter_topic_wrong{job="kafka",instance="a",group="workers",cause="missing"}
        values: _ 1 1 stale
      - series: dohle_sharegroup_dead_letter_topic_wrong{job="kafka",instance="b",group="workers",cause="missing"}
        values: _ 1 1 stale
    alert_rule_test:
      - { alertname: DeadLetterTopicWrong, eval_time: 1m }
      - { alertname: DeadLetterTopicWrong, eval_time: 3m }
      - alertname: DeadLetterTopicWrong
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: kafka, group: workers, cause: missing }
            exp_annotations:
              summary: "The dead-letter topic of workers cannot take its letters: missing"

  - name: DeadLettersGivenUp
    interval: 1m
    input_series:
      - series: dohle_sharegroup_dead_letters_given_up_total{job="kafka",instance="a",group="workers"}
        values: _ 1x12
    alert_rule_test:
      - { alertname: DeadLettersGivenUp, eval_time: 0m }
      - { alertname: DeadLettersGivenUp, eval_time: 12m }
      - alertname: DeadLettersGivenUp
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a, group: workers }
            exp_annotations:
              summary: "Records of workers were archived without their dead letters: the log of a says why"

  - name: BucketUnusable
    interval: 1m
    input_series:
      - series: dohle_remote_bucket_usable{job="kafka",instance="a"}
        values: 1 0x3 1
    alert_rule_test:
      - { alertname: BucketUnusable, eval_time: 2m }
      - { alertname: BucketUnusable, eval_time: 5m }
      - alertname: BucketUnusable
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "a cannot use the bucket: tiered topics fill its disks, and their old records may be unreadable"

  - name: UploadsOverdue
    interval: 1m
    input_series:
      - series: dohle_remote_overdue_partitions{job="kafka",instance="a",topic="orders"}
        values: 0 2x6 0
    alert_rule_test:
      - { alertname: UploadsOverdue, eval_time: 5m }
      - { alertname: UploadsOverdue, eval_time: 8m }
      - alertname: UploadsOverdue
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, topic: orders }
            exp_annotations:
              summary: "2 partitions of orders have records that should be in the bucket by now"

  - name: PartitionsWaitForBucket
    interval: 1m
    input_series:
      - series: dohle_remote_waiting_partitions{job="kafka",instance="a",topic="orders"}
        values: 0 2x3 0
    alert_rule_test:
      - { alertname: PartitionsWaitForBucket, eval_time: 1m }
      - { alertname: PartitionsWaitForBucket, eval_time: 5m }
      - alertname: PartitionsWaitForBucket
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: kafka, topic: orders }
            exp_annotations:
              summary: "2 partitions of orders can be neither written nor read: their leaders wait for the bucket"

  - name: UploadLagUnknown
    interval: 1m
    input_series:
      - series: dohle_remote_unknown_partitions{job="kafka",instance="a",topic="orders"}
        values: 0 2x16 0
    alert_rule_test:
      - { alertname: UploadLagUnknown, eval_time: 15m }
      - { alertname: UploadLagUnknown, eval_time: 18m }
      - alertname: UploadLagUnknown
        eval_time: 17m
        exp_alerts:
          - exp_labels: { job: kafka, topic: orders }
            exp_annotations:
              summary: "The lag of uploads is not known in 2 partitions of orders"

  - name: TieredPartitionsFailing
    interval: 1m
    input_series:
      - series: dohle_remote_failing_partitions{job="kafka",instance="a",topic="orders"}
        values: 0 2x6 0
      - series: dohle_remote_failing_partitions{job="kafka",instance="b",topic="orders"}
        values: 0 2x6 0
      - series: dohle_remote_bucket_usable{job="kafka",instance="a"}
        values: 1x8
      - series: dohle_remote_bucket_usable{job="kafka",instance="b"}
        values: 0x8
    alert_rule_test:
      - { alertname: TieredPartitionsFailing, eval_time: 5m }
      - { alertname: TieredPartitionsFailing, eval_time: 8m }
      - alertname: TieredPartitionsFailing
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, topic: orders }
            exp_annotations:
              summary: "Tiered storage fails for 2 replicas of orders: dohle status says why"

  - name: BackupsBehind
    interval: 1m
    input_series:
      - series: dohle_remote_backup_behind{job="kafka",instance="a"}
        values: 0 1x6 0
      - series: dohle_remote_backup_behind{job="kafka",instance="b"}
        values: 0 1x6 0
      - series: dohle_remote_bucket_usable{job="kafka",instance="a"}
        values: 1x8
      - series: dohle_remote_bucket_usable{job="kafka",instance="b"}
        values: 0x8
    alert_rule_test:
      - { alertname: BackupsBehind, eval_time: 5m }
      - { alertname: BackupsBehind, eval_time: 8m }
      - alertname: BackupsBehind
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "The backups of a fail or hang: a restore would bring back older metadata and offsets"

  - name: MirrorSourceUnusable
    interval: 1m
    input_series:
      - series: dohle_mirror_source_failing{job="kafka",instance="a",mirror="main"}
        values: 0 1x3 0
    alert_rule_test:
      - { alertname: MirrorSourceUnusable, eval_time: 2m }
      - { alertname: MirrorSourceUnusable, eval_time: 5m }
      - alertname: MirrorSourceUnusable
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main }
            exp_annotations:
              summary: "The mirror main cannot use its source: dohle status says why"

  - name: MirrorPartitionsFailed
    interval: 1m
    input_series:
      - series: dohle_mirror_failed_partitions{job="kafka",instance="a",mirror="main",topic="orders"}
        values: 0 2x2 0
    alert_rule_test:
      - { alertname: MirrorPartitionsFailed, eval_time: 1m }
      - { alertname: MirrorPartitionsFailed, eval_time: 4m }
      - alertname: MirrorPartitionsFailed
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main, topic: orders }
            exp_annotations:
              summary: "The mirror main has failed in 2 partitions of orders: dohle status has the remedy"

  - name: MirrorPartitionsStalled
    interval: 1m
    input_series:
      - series: dohle_mirror_stalled_partitions{job="kafka",instance="a",mirror="main",topic="orders"}
        values: 0 2x6 0
    alert_rule_test:
      - { alertname: MirrorPartitionsStalled, eval_time: 5m }
      - { alertname: MirrorPartitionsStalled, eval_time: 8m }
      - alertname: MirrorPartitionsStalled
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main }
            exp_annotations:
              summary: "The mirror main copies nothing in 2 partitions, whose lag is not known"

  - name: MirrorBehind
    interval: 1m
    input_series:
      - series: dohle_mirror_lag_seconds{job="kafka",instance="a",mirror="main",topic="orders"}
        values: 300 400x6 0
    alert_rule_test:
      - { alertname: MirrorBehind, eval_time: 5m }
      - { alertname: MirrorBehind, eval_time: 8m }
      - alertname: MirrorBehind
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main }
            exp_annotations:
              summary: "The mirror main is 400 s behind: a failover would lose these records"

  - name: MirrorOffsetsOld
    interval: 1m
    input_series:
      - series: dohle_mirror_offsets_age_seconds{job="kafka",instance="a",mirror="main"}
        values: 300 400x6 0
    alert_rule_test:
      - { alertname: MirrorOffsetsOld, eval_time: 5m }
      - { alertname: MirrorOffsetsOld, eval_time: 8m }
      - alertname: MirrorOffsetsOld
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main }
            exp_annotations:
              summary: "The offsets that main has copied are at least 400 s old: groups would repeat that work after a failover"

  - name: MirrorMetadataOld
    interval: 1m
    input_series:
      - series: dohle_mirror_metadata_age_seconds{job="kafka",instance="a",mirror="main"}
        values: 900 1000x6 0
    alert_rule_test:
      - { alertname: MirrorMetadataOld, eval_time: 5m }
      - { alertname: MirrorMetadataOld, eval_time: 8m }
      - alertname: MirrorMetadataOld
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main }
            exp_annotations:
              summary: "The mirror main has not copied new topics, settings and ACLs for at least 1000 s"

  - name: MirrorIncomplete
    interval: 1m
    input_series:
      - series: dohle_mirror_errors{job="kafka",instance="a",mirror="main"}
        values: 0 2x6 0
    alert_rule_test:
      - { alertname: MirrorIncomplete, eval_time: 5m }
      - { alertname: MirrorIncomplete, eval_time: 8m }
      - alertname: MirrorIncomplete
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main }
            exp_annotations:
              summary: "The mirror main cannot copy everything: dohle mirror describe lists 2 errors"

  - name: MirrorPaused
    interval: 1m
    input_series:
      - series: dohle_mirror_topics{job="kafka",instance="a",mirror="main",state="paused"}
        values: 0 2x61 0
    alert_rule_test:
      - { alertname: MirrorPaused, eval_time: 60m }
      - { alertname: MirrorPaused, eval_time: 63m }
      - alertname: MirrorPaused
        eval_time: 62m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main }
            exp_annotations:
              summary: "2 topics of main are paused: the source may delete records before they are copied"

  - name: MirrorStopHangs
    interval: 1m
    input_series:
      - series: dohle_mirror_topics{job="kafka",instance="a",mirror="main",state="stopping"}
        values: 0 2x3 0
    alert_rule_test:
      - { alertname: MirrorStopHangs, eval_time: 2m }
      - { alertname: MirrorStopHangs, eval_time: 5m }
      - alertname: MirrorStopHangs
        eval_time: 4m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main }
            exp_annotations:
              summary: "2 topics of main have not finished their stop, and refuse producers"

  - name: MirrorSourceHasMoreRecords
    interval: 1m
    input_series:
      - series: dohle_mirror_uncopied_records{job="kafka",instance="a",mirror="main",topic="orders"}
        values: 0 2x2 0
    alert_rule_test:
      - { alertname: MirrorSourceHasMoreRecords, eval_time: 1m }
      - { alertname: MirrorSourceHasMoreRecords, eval_time: 4m }
      - alertname: MirrorSourceHasMoreRecords
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: kafka, mirror: main, topic: orders }
            exp_annotations:
              summary: "The source of main has up to 2 records of orders that were not copied before the stop"

  - name: BrokerBusy
    interval: 1m
    input_series:
      - series: kafka_network_socketserver_networkprocessoravgidle_percent{job="kafka",instance="a"}
        values: 0.9 0.1x11 0.9
    alert_rule_test:
      - { alertname: BrokerBusy, eval_time: 10m }
      - { alertname: BrokerBusy, eval_time: 13m }
      - alertname: BrokerBusy
        eval_time: 12m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "a has little CPU time left for more clients"

  - name: MemoryBudgetRunningLow
    interval: 1m
    input_series:
      - series: dohle_memory_budget_used_ratio{job="kafka",instance="a",budget="groups"}
        values: 0.8 0.9x6 0.5
    alert_rule_test:
      - { alertname: MemoryBudgetRunningLow, eval_time: 5m }
      - { alertname: MemoryBudgetRunningLow, eval_time: 8m }
      - alertname: MemoryBudgetRunningLow
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a, budget: groups }
            exp_annotations:
              summary: "a has used 90% of its memory for groups"

  - name: FilesRunningLow
    interval: 1m
    input_series:
      - series: process_open_fds{job="kafka",instance="a"}
        values: 80 90x6 50
      - series: process_max_fds{job="kafka",instance="a"}
        values: 100x8
    alert_rule_test:
      - { alertname: FilesRunningLow, eval_time: 5m }
      - { alertname: FilesRunningLow, eval_time: 8m }
      - alertname: FilesRunningLow
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "a is close to its limit of open files and connections"

  - name: RecordsLost
    interval: 1m
    input_series:
      - series: dohle_lost_offsets{job="kafka",instance="a"}
        values: 0 7 0
    alert_rule_test:
      - { alertname: RecordsLost, eval_time: 0m }
      - { alertname: RecordsLost, eval_time: 2m }
      - alertname: RecordsLost
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "a lacks the records of 7 offsets, and no replica has them: see dohle status"

  - name: ReplicasDamaged
    interval: 1m
    input_series:
      - series: dohle_damaged_replicas{job="kafka",instance="a"}
        values: 0 2x16 0
    alert_rule_test:
      - { alertname: ReplicasDamaged, eval_time: 10m }
      - { alertname: ReplicasDamaged, eval_time: 18m }
      - alertname: ReplicasDamaged
        eval_time: 17m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "a has 2 damaged replicas that are not repaired: see dohle status"

  - name: SegmentsRepaired
    interval: 1m
    input_series:
      - series: dohle_repaired_segments_total{job="kafka",instance="a"}
        values: 0 0 1x70
    alert_rule_test:
      - { alertname: SegmentsRepaired, eval_time: 1m }
      - { alertname: SegmentsRepaired, eval_time: 70m }
      - alertname: SegmentsRepaired
        eval_time: 3m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "a has repaired damaged segments: check its disks"

  - name: SegmentsNotChecked
    interval: 1m
    input_series:
      - series: dohle_log_directory_check_age_seconds{job="kafka",instance="a",logDirectory="/data"}
        values: 86400 1300000 0
    alert_rule_test:
      - { alertname: SegmentsNotChecked, eval_time: 0m }
      - { alertname: SegmentsNotChecked, eval_time: 2m }
      - alertname: SegmentsNotChecked
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a, logDirectory: /data }
            exp_annotations:
              summary: "a has not verified all of /data for two weeks"

  - name: ClockWrong
    interval: 1m
    input_series:
      - series: dohle_clock_ahead_seconds{job="kafka",instance="a"}
        values: 0 900x6 0
    alert_rule_test:
      - { alertname: ClockWrong, eval_time: 3m }
      - { alertname: ClockWrong, eval_time: 8m }
      - alertname: ClockWrong
        eval_time: 7m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a }
            exp_annotations:
              summary: "The clock of a is far from most other brokers'"

  - name: CertificateExpiring
    interval: 1m
    input_series:
      # It lives for an hour, and is renewed five minutes too late.
      - series: dohle_certificate_not_before_timestamp_seconds{job="kafka",instance="a",store="short"}
        values: 0x64 3900x5
      - series: dohle_certificate_not_after_timestamp_seconds{job="kafka",instance="a",store="short"}
        values: 3600x64 7500x5
      # It lives for a year, of which two weeks are left in minute 60, and is renewed in minute 65.
      - series: dohle_certificate_not_before_timestamp_seconds{job="kafka",instance="a",store="long"}
        values: -30322800x64 3900x5
      - series: dohle_certificate_not_after_timestamp_seconds{job="kafka",instance="a",store="long"}
        values: 1213200x64 31539900x5
    alert_rule_test:
      - { alertname: CertificateExpiring, eval_time: 49m }
      - { alertname: CertificateExpiring, eval_time: 66m }
      - alertname: CertificateExpiring
        eval_time: 51m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a, store: short }
            exp_annotations:
              summary: "A certificate in short of a expires soon, or has expired: renew it"
      - alertname: CertificateExpiring
        eval_time: 61m
        exp_alerts:
          - exp_labels: { job: kafka, instance: a, store: short }
            exp_annotations:
              summary: "A certificate in short of a expires soon, or has expired: renew it"
          - exp_labels: { job: kafka, instance: a, store: long }
            exp_annotations:
              summary: "A certificate in long of a expires soon, or has expired: renew it"
