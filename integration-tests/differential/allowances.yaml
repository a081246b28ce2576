# Allowed differences between a Kafka and a Dohle in the same state. A place is the end of a field's path in an answer,
# with `[*]` for any configuration; `api`, `case`, `kafka` and `dohle` narrow it down. The reasons appear in the report
# and in docs/compatibility.md.

# Values that each broker chooses itself.
own:
  - reason: timestamps and durations
    places:
      - { field: ThrottleTimeMs }
      - { field: LogAppendTimeMs }
      - { field: LastTimestamp, api: DescribeProducers }
      - { field: TransactionStartTimeMs, api: DescribeTransactions }
      - { field: LastFetchTimestamp, api: DescribeQuorum }
      - { field: LastCaughtUpTimestamp, api: DescribeQuorum }
      - { field: BatchIndexErrorMessage, api: Produce, case: far future }
  - reason: ids chosen by each broker
    places:
      - { field: SessionId }
      - { field: ProducerId, api: InitProducerId }
  - reason: length of the metadata log, and number of elections
    places:
      - { field: FinalizedFeaturesEpoch, api: ApiVersions }
      - { field: LogEndOffset, api: DescribeQuorum }
      - { field: HighWatermark, api: DescribeQuorum }
      - { field: LeaderEpoch, api: DescribeQuorum }
  - reason: size of the volume, and each broker's own data
    places:
      - { field: TotalBytes, api: DescribeLogDirs }
      - { field: UsableBytes, api: DescribeLogDirs }
      - { field: PartitionSize, api: DescribeLogDirs, case: Topics=null }
  - reason: order of the elements of a set
    places:
      - { field: SubscribedTopicNames, api: ShareGroupDescribe, case: with an unknown element }
  - reason: whether a fetch learns that one partition has no state before it has the records of another
    places:
      - { field: Partitions.ErrorCode, api: ShareFetch, case: "PartitionIndex=1," }
      - { field: Partitions.ErrorCode, api: ShareFetch, case: "PartitionIndex=2," }
  - reason: documentation texts are our own
    places:
      - { field: Documentation, api: DescribeConfigs }

# Known deviations with their reasons.
deviations:
  - reason: a member of a share group gets new partitions in its first response, and its assignment again after a lost response
    places:
      - { api: ShareGroupHeartbeat, field: Assignment.TopicPartitions, case: GroupId=, kafka: (missing) }
      - { api: ShareGroupHeartbeat, field: Assignment, case: "members come and go, request 11", kafka: "null" }
  - reason: acknowledgements that name an offset twice are refused, also if they are in two entries for one partition
    places:
      - { api: ShareFetch, field: AcknowledgeErrorCode, case: twice the same, dohle: "42" }
      - { api: ShareAcknowledge, field: Partitions.ErrorCode, case: twice the same, dohle: "42" }
      - { api: DescribeShareGroupOffsets, field: Lag, case: twice the same, kafka: "3", dohle: "6" }
  - reason: a fetch with an unknown mode of acquiring fails before its acknowledgements are applied
    places:
      - { api: DescribeShareGroupOffsets, field: Lag, case: ShareAcquireMode=, kafka: "3", dohle: "6" }
  - reason: Kafka fails, overflows or never answers for some numbers and names that no share consumer sends
    places:
      - { api: ShareFetch, field: Partitions.ErrorCode, case: MaxBytes=-, kafka: "-1" }
      - { api: ShareFetch, field: AcquiredRecords, case: BatchSize=- }
      - { api: ShareFetch, field: AcquiredRecords, case: BatchSize=0 }
      - { api: AlterShareGroupOffsets, field: ErrorCode, case: PartitionIndex=-, kafka: "-1" }
      - { api: AlterShareGroupOffsets, field: ErrorMessage, case: PartitionIndex=- }
      - { api: AlterShareGroupOffsets, field: Responses, case: PartitionIndex=-, kafka: (missing) }
      - { api: DescribeShareGroupOffsets, field: (outcome), case: Partitions=with an unknown element, kafka: no answer }
      - { api: DescribeShareGroupOffsets, field: Groups.ErrorCode, kafka: "-1" }
      - { api: DescribeShareGroupOffsets, field: Groups.ErrorMessage, case: GroupId="" }
      - { api: DescribeShareGroupOffsets, field: Groups.Topics, case: GroupId="", kafka: (missing) }
      - { api: DescribeShareGroupOffsets, field: Groups.ErrorMessage, case: Partitions=empty }
      - { api: DescribeShareGroupOffsets, field: Groups.Topics, case: Partitions=empty, kafka: (missing) }
      - { api: DescribeShareGroupOffsets, field: Lag, case: StartOffset=-9223372036854775808 }
  - reason: a state batch is refused if it ends before it begins, and may end at the largest offset
    places:
      - { api: WriteShareGroupState, field: ErrorCode, case: StateBatches.FirstOffset=, kafka: "-1", dohle: "42" }
      - { api: WriteShareGroupState, field: ErrorMessage, case: StateBatches.FirstOffset= }
      - { api: WriteShareGroupState, field: ErrorCode, case: StateBatches.LastOffset= }
      - { api: WriteShareGroupState, field: ErrorMessage, case: StateBatches.LastOffset= }
      - { api: ReadShareGroupState, field: StartOffset, case: StateBatches.LastOffset= }
      - { api: ReadShareGroupState, field: StateBatches, case: StateBatches.LastOffset= }
      - { api: ReadShareGroupStateSummary, field: StartOffset, case: StateBatches.LastOffset= }
      - { api: ReadShareGroupStateSummary, field: DeliveryCompleteCount, case: StateBatches.LastOffset= }
  - reason: a member of a streams group is told about a negative topology epoch, or a repeated subtopology or tag, for which Kafka fails
    places:
      - { api: StreamsGroupHeartbeat, field: ErrorCode, kafka: "-1", dohle: "130" }
      - { api: StreamsGroupHeartbeat, field: ErrorCode, case: ClientTags=, kafka: "-1", dohle: "42" }
      - { api: StreamsGroupHeartbeat, field: ErrorMessage, case: ClientTags=, kafka: "null" }
      - { api: StreamsGroupHeartbeat, field: ErrorMessage, case: Topology.Epoch=-, kafka: "null" }
      - { api: StreamsGroupHeartbeat, field: ErrorMessage, case: Topology.Subtopologies=, kafka: "null" }
  - reason: a source topic that a subtopology names twice is described once
    places:
      - { api: StreamsGroupDescribe, field: SourceTopics, case: twice the same }
  - reason: batches and markers of a transaction must have a producer id and an epoch
    places:
      - { api: WriteTxnMarkers, field: Markers.Topics.Partitions.ErrorCode, dohle: "-1" }
      - { api: Produce, field: ErrorCode, case: transactional without a producer, kafka: "53", dohle: "87" }
      - { api: Produce, field: LogStartOffset, case: transactional without a producer }
  - reason: Kafka never answers some requests that are empty or name something twice
    places:
      - { api: Produce, field: (outcome), case: Records=null }
      - { api: AlterConfigs, field: (outcome), case: twice the same }
      - { api: AddPartitionsToTxn, field: (outcome), case: Transactions=empty }
      - { api: WriteTxnMarkers, field: (outcome), case: twice the same }
  - reason: two billion partitions are refused with another message
    places:
      - { api: CreatePartitions, field: ErrorMessage, case: Topics.Count=2147483647 }
  - reason: Kafka returns an unknown server error for the largest and smallest session ids
    places:
      - { api: Fetch, field: ErrorCode, case: SessionId=, kafka: "-1" }
      - { api: Fetch, field: Responses, case: SessionId= }
      - { api: Fetch, field: AbortedTransactions, case: SessionId= }
      - { api: Fetch, field: HighWatermark, case: SessionId= }
      - { api: Fetch, field: LastStableOffset, case: SessionId= }
      - { api: Fetch, field: LogStartOffset, case: SessionId= }
      - { api: Fetch, field: Records, case: SessionId= }
  - reason: a partition that a fetch request both adds and forgets is forgotten
    places:
      - { api: Fetch, field: Responses, case: "a fetch session, request 13" }
  - reason: a refused member does not leave an empty group behind
    places:
      - { api: ListGroups, field: Groups, dohle: (missing) }
      - { api: DescribeGroups, field: GroupState, kafka: '"Empty"', dohle: '"Dead"' }
  - reason: the brokers have different loggers
    places:
      - { api: DescribeConfigs, field: "Configs[root].Value" }
      - { api: DescribeConfigs, field: "Configs[org.apache.kafka.server.logger.LoggingController]" }
      - { api: DescribeConfigs, field: "Configs[*]", kafka: (missing), case: loggers }

# Known deviations only with --denied, where the client may do almost nothing.
denied:
  - reason: access is decided before the request is validated
    places:
      - { field: ErrorCode, kafka: "2", dohle: "29" }
      - { field: ErrorCode, kafka: "7", dohle: "29" }
      - { field: ErrorCode, kafka: "17", dohle: "29" }
      - { field: ErrorCode, kafka: "42", dohle: "29" }
      - { field: ErrorCode, kafka: "42", dohle: "31" }
      - { field: ErrorCode, kafka: "114", dohle: "31" }
      - { field: ErrorMessage, dohle: '"Authorization failed."' }
      - { field: ErrorMessage, dohle: '"Topic authorization failed."' }
      - { field: ErrorMessage, api: Produce, dohle: "null" }
      - { field: ErrorMessage, case: twice the same }
      - { field: Topics, case: twice the same }
      - { field: Responses, case: twice the same }
      - { field: Results, case: twice the same }
      - { field: Partitions, case: twice the same }
      - { field: Topics, api: DeleteRecords, case: Topics.Partitions=empty }
      - { field: AcquisitionLockTimeoutMs, api: ShareFetch, case: ShareAcquireMode= }
      - { field: ErrorCode, api: ShareFetch, case: ShareAcquireMode= }
      - { field: Responses, api: ShareFetch, case: ShareAcquireMode= }
      - { field: (outcome), api: CreateAcls }
      - { field: (outcome), api: DeleteAcls }
      - { field: (outcome), api: DescribeAcls }
      - { field: (outcome), api: DescribeUserScramCredentials, kafka: no answer }
      - { field: ErrorCode, api: Fetch, case: IsolationLevel }
      - { field: Responses, api: Fetch, case: IsolationLevel }
  - reason: Kafka's message describes the request with addresses and internal names
    places:
      - { field: ErrorMessage, dohle: '"Cluster authorization failed."' }
  - reason: the refusal does not repeat the request
    places:
      - { field: Topics, api: ListPartitionReassignments, dohle: (missing) }
  - reason: access to a group is decided before its unsupported protocol is refused
    places:
      - { field: ErrorCode, kafka: "35", dohle: "30" }
      - { field: ErrorMessage, dohle: '"Group authorization failed."' }
  - reason: the refusal does not reveal the id of a topic
    places:
      - { api: AlterShareGroupOffsets, field: TopicId, dohle: "00000000000000000000000000000000" }
      - { api: AlterShareGroupOffsets, field: Responses, case: Partitions=empty, kafka: (missing) }
  - reason: with an authorizer, Kafka fails the whole request of a share consumer if it does not know one of the topics
    places:
      - { api: ShareFetch, field: ErrorCode, kafka: "-1", dohle: "0" }
      - { api: ShareFetch, field: AcquisitionLockTimeoutMs, kafka: "0" }
      - { api: ShareFetch, field: Responses, case: TopicId=, kafka: (missing) }
      - { api: ShareFetch, field: Responses, case: with an unknown element, kafka: (missing) }
      - { api: ShareAcknowledge, field: ErrorCode, kafka: "-1", dohle: "0" }
      - { api: ShareAcknowledge, field: AcquisitionLockTimeoutMs, kafka: "0" }
      - { api: ShareAcknowledge, field: Responses, case: TopicId=, kafka: (missing) }
      - { api: ShareAcknowledge, field: Responses, case: with an unknown element, kafka: (missing) }
  - reason: a follower with the right to act as a node may ask for offsets, because it may fetch the records, too
    places:
      - { api: ListOffsets, field: ErrorCode, case: ReplicaId=, kafka: "29", dohle: "0" }
      - { api: ListOffsets, field: LeaderEpoch, case: ReplicaId=, kafka: "-1" }
      - { api: ListOffsets, field: Offset, case: ReplicaId=, kafka: "-1" }
