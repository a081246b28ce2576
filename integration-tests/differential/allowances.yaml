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
  - reason: documentation texts are our own
    places:
      - { field: Documentation, api: DescribeConfigs }

# Known deviations with their reasons.
deviations:
  - reason: unsupported APIs and features are not advertised
    places:
      - { api: ApiVersions, field: ApiKeys, dohle: (missing) }
      - { api: ApiVersions, field: SupportedFeatures, dohle: (missing) }
  - reason: a quota that is not a number (NaN) is refused, because it would limit nothing
    places:
      - { api: AlterClientQuotas, field: Entries.ErrorCode, case: Value=NaN, kafka: "0", dohle: "42" }
      - { api: AlterClientQuotas, field: Entries.ErrorMessage, case: Value=NaN }
  - reason: share groups are refused with a final error, so that clients do not retry forever
    places:
      - { api: FindCoordinator, field: ErrorCode, dohle: "35" }
      
      - { api: FindCoordinator, field: ErrorMessage, dohle: '"Share groups are not supported by this broker yet."' }
      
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
  - reason: Kafka returns an unknown server error for two billion partitions, and for the largest and smallest session ids
    places:
      - { api: CreatePartitions, field: ErrorCode, kafka: "-1", dohle: "44" }
      - { api: CreatePartitions, field: ErrorMessage, case: Topics.Count=2147483647 }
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
