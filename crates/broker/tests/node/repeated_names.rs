//! Requests that name a topic, a group or a transactional id several times get no further than those that name it once.

use std::time::Duration;

use bytes::Bytes;
use dohle_metadata::config_resource_type::{GROUP as GROUP_RESOURCE, TOPIC as TOPIC_RESOURCE};
use dohle_model::Uuid;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::describe_producers_request::TopicRequest;
use dohle_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use dohle_protocol::messages::*;
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Writer};

use crate::authorization::{AUTHORIZER, DENIALS};
use crate::every_api::{ADVERTISED, PRODUCE_SERVED_FROM, prepare};
use crate::requests::{GROUP, TOPIC, errors, request};
use crate::simulation::{Client, World, simulate};

/// The name of the topic, the group and the transactional id with which the client may do nothing.
const HIDDEN: &str = "hidden";

/// What an entry of a request is about.
#[derive(Clone, Copy, Debug)]
enum Entry {
    Open,
    /// With the id of the topic.
    Hidden(Uuid),
}

/// Replaces a list of the request in `body` by `entries`. Each is a copy of the list's first element, in which `hide`
/// puts the name and the id of the hidden resource. A list that this version does not have stays empty.
fn with_entries<Q: Message, T: Clone>(
    (body, version, entries): (&Bytes, i16, &[Entry]),
    list: impl FnOnce(&mut Q) -> Option<&mut Vec<T>>,
    hide: impl Fn(&mut T, String, Uuid),
) -> Bytes {
    let mut request = Q::decode(&mut Reader::new(body), version).unwrap();
    if let Some(list) = list(&mut request)
        && let Some(model) = list.first().cloned()
    {
        *list = vec![model; entries.len()];

        for (element, entry) in list.iter_mut().zip(entries) {
            if let Entry::Hidden(id) = entry {
                hide(element, HIDDEN.to_owned(), *id);
            }
        }
    }

    let mut writer = Writer::new();
    request.encode(&mut writer, version);
    writer.into_bytes()
}

/// A request for each list of an API whose elements are authorized one by one.
fn requests(api: ApiKey, version: i16, topic_id: Uuid, entries: &[Entry]) -> Vec<Bytes> {
    let body = request(api, version, topic_id);
    let model = (&body, version, entries);

    /// The list has plain names, or elements with a field for the name and perhaps one for the id.
    macro_rules! list {
        ($request:ty: $list:ident) => {
            with_entries(
                model,
                |it: &mut $request| Some(&mut it.$list),
                |it, name, _| *it = name,
            )
        };
        ($request:ty: $list:ident.$name:ident) => {
            with_entries(
                model,
                |it: &mut $request| Some(&mut it.$list),
                |it, name, _| it.$name = name,
            )
        };
        ($request:ty: $list:ident.$name:ident, $id:ident) => {
            with_entries(
                model,
                |it: &mut $request| Some(&mut it.$list),
                |it, name, id| (it.$name, it.$id) = (name, id),
            )
        };
    }

    use ApiKey::*;

    match api {
        Produce => vec![list!(ProduceRequest: topic_data.name, topic_id)],
        Fetch => vec![list!(FetchRequest: topics.topic, topic_id)],
        ListOffsets => vec![list!(ListOffsetsRequest: topics.name)],
        Metadata => {
            vec![with_entries(
                model,
                |it: &mut MetadataRequest| it.topics.as_mut(),
                |it, name, _| it.name = Some(name),
            )]
        }
        OffsetCommit => vec![list!(OffsetCommitRequest: topics.name, topic_id)],
        OffsetFetch => vec![
            list!(OffsetFetchRequest: groups.group_id),
            with_entries(
                model,
                |it: &mut OffsetFetchRequest| it.topics.as_mut(),
                |it, name, _| it.name = name,
            ),
            with_entries(
                model,
                |it: &mut OffsetFetchRequest| it.groups.first_mut()?.topics.as_mut(),
                |it, name, id| (it.name, it.topic_id) = (name, id),
            ),
        ],
        FindCoordinator => vec![list!(FindCoordinatorRequest: coordinator_keys)],
        DescribeGroups => vec![list!(DescribeGroupsRequest: groups)],
        CreateTopics => vec![list!(CreateTopicsRequest: topics.name)],
        DeleteTopics => vec![
            list!(DeleteTopicsRequest: topic_names),
            with_entries(
                model,
                |it: &mut DeleteTopicsRequest| Some(&mut it.topics),
                |it, name, _| it.name = Some(name),
            ),
            with_entries(
                model,
                |it: &mut DeleteTopicsRequest| Some(&mut it.topics),
                |it, _, id| (it.name, it.topic_id) = (None, id),
            ),
        ],
        DeleteRecords => vec![list!(DeleteRecordsRequest: topics.name)],
        OffsetForLeaderEpoch => vec![list!(OffsetForLeaderEpochRequest: topics.topic)],
        AddPartitionsToTxn => vec![list!(AddPartitionsToTxnRequest: v3_and_below_topics.name)],
        TxnOffsetCommit => vec![list!(TxnOffsetCommitRequest: topics.name, topic_id)],
        DescribeConfigs => vec![list!(DescribeConfigsRequest: resources.resource_name)],
        AlterConfigs => vec![list!(AlterConfigsRequest: resources.resource_name)],
        IncrementalAlterConfigs => {
            vec![list!(IncrementalAlterConfigsRequest: resources.resource_name)]
        }
        CreatePartitions => vec![list!(CreatePartitionsRequest: topics.name)],
        DeleteGroups => vec![list!(DeleteGroupsRequest: groups_names)],
        OffsetDelete => vec![list!(OffsetDeleteRequest: topics.name)],
        DescribeProducers => vec![list!(DescribeProducersRequest: topics.name)],
        DescribeTransactions => vec![list!(DescribeTransactionsRequest: transactional_ids)],
        DescribeTopicPartitions => vec![list!(DescribeTopicPartitionsRequest: topics.name)],
        ConsumerGroupHeartbeat => vec![with_entries(
            model,
            |it: &mut ConsumerGroupHeartbeatRequest| it.subscribed_topic_names.as_mut(),
            |it, name, _| *it = name,
        )],
        ConsumerGroupDescribe => vec![list!(ConsumerGroupDescribeRequest: group_ids)],
        ShareGroupDescribe => vec![list!(ShareGroupDescribeRequest: group_ids)],
        StreamsGroupDescribe => vec![list!(StreamsGroupDescribeRequest: group_ids)],
        StreamsGroupHeartbeat => vec![with_entries(
            model,
            |it: &mut StreamsGroupHeartbeatRequest| {
                Some(&mut it.topology.as_mut()?.subtopologies[0].source_topics)
            },
            |it, name, _| *it = name,
        )],
        ShareGroupHeartbeat => vec![with_entries(
            model,
            |it: &mut ShareGroupHeartbeatRequest| it.subscribed_topic_names.as_mut(),
            |it, name, _| *it = name,
        )],
        ShareFetch => {
            vec![with_entries(
                model,
                |it: &mut ShareFetchRequest| Some(&mut it.topics),
                |it, _, id| it.topic_id = id,
            )]
        }
        DescribeShareGroupOffsets => vec![
            list!(DescribeShareGroupOffsetsRequest: groups.group_id),
            with_entries(
                model,
                |it: &mut DescribeShareGroupOffsetsRequest| it.groups.first_mut()?.topics.as_mut(),
                |it, name, _| it.topic_name = name,
            ),
        ],
        AlterShareGroupOffsets => vec![list!(AlterShareGroupOffsetsRequest: topics.topic_name)],
        DeleteShareGroupOffsets => vec![list!(DeleteShareGroupOffsetsRequest: topics.topic_name)],
        // Each request needs the next epoch of a session, so `share_groups.rs` repeats its topics.
        ShareAcknowledge => Vec::new(),
        // One check decides about the whole request, whatever it lists.
        JoinGroup | Heartbeat | LeaveGroup | SyncGroup | InitProducerId | AddOffsetsToTxn
        | EndTxn => Vec::new(),
        WriteTxnMarkers | DescribeAcls | CreateAcls | DeleteAcls | AlterReplicaLogDirs
        | DescribeLogDirs => Vec::new(),
        ElectLeaders
        | AlterPartitionReassignments
        | ListPartitionReassignments
        | ListConfigResources => Vec::new(),
        DescribeClientQuotas | AlterClientQuotas | DescribeUserScramCredentials => Vec::new(),
        AlterUserScramCredentials | DescribeQuorum | UpdateFeatures | UnregisterBroker => {
            Vec::new()
        }
        AddRaftVoter | RemoveRaftVoter | InitializeShareGroupState => Vec::new(),
        ReadShareGroupState
        | WriteShareGroupState
        | DeleteShareGroupState
        | ReadShareGroupStateSummary => Vec::new(),
        StreamsGroupTopologyDescriptionUpdate | UnregisterController => Vec::new(),
        CreateDelegationToken
        | RenewDelegationToken
        | ExpireDelegationToken
        | DescribeDelegationToken => Vec::new(),
        // These name no resource.
        ApiVersions | SaslHandshake | SaslAuthenticate | DescribeCluster | ListGroups
        | ListTransactions => Vec::new(),
        other => panic!("the lists of {} are not known", other.name()),
    }
}

/// Creates the hidden resources, with offsets of both topics in both groups, and then the ACLs. Returns the ids of the
/// open and the hidden topic.
async fn hide(client: &mut Client) -> (Uuid, Uuid) {
    let open_id = prepare(client).await;
    client.create_topic(HIDDEN, 1, &[]).await.unwrap();
    client
        .produce(HIDDEN, 0, &["kept".to_owned()])
        .await
        .unwrap()
        .unwrap();

    let topics = client.metadata().await.unwrap().topics;
    let hidden_id = topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(HIDDEN))
        .unwrap()
        .topic_id;
    let body = &requests(
        ApiKey::OffsetCommit,
        9,
        open_id,
        &[Entry::Open, Entry::Hidden(hidden_id)],
    )[0];

    for group in [GROUP, HIDDEN] {
        let mut commit = OffsetCommitRequest::decode(&mut Reader::new(body), 9).unwrap();
        commit.group_id = group.to_owned();

        loop {
            let response: OffsetCommitResponse =
                client.call(ApiKey::OffsetCommit, 9, &commit).await.unwrap();
            if response
                .topics
                .iter()
                .all(|topic| topic.partitions[0].error_code == 0)
            {
                break;
            }

            // The coordinator is still loading.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    // Topic, group, transactional id. Rights on the cluster would include some on all topics.
    let denials = [(2, HIDDEN), (3, HIDDEN), (5, HIDDEN), (4, "kafka-cluster")].map(
        |(resource_type, name)| {
            const LITERAL: i8 = 3;
            const ALL: i8 = 2;
            const DENY: i8 = 2;

            AclCreation {
                resource_type,
                resource_name: name.to_owned(),
                resource_pattern_type: LITERAL,
                principal: "User:ANONYMOUS".to_owned(),
                host: "*".to_owned(),
                operation: ALL,
                permission_type: DENY,
            }
        },
    );

    let request = CreateAclsRequest {
        creations: denials.to_vec(),
    };
    let created: CreateAclsResponse = client.call(ApiKey::CreateAcls, 3, &request).await.unwrap();
    assert!(
        created.results.iter().all(|result| result.error_code == 0),
        "{created:?}"
    );

    (open_id, hidden_id)
}

/// The number of results in the response that are refusals, and that of the others.
async fn outcome(client: &mut Client, api: ApiKey, version: i16, body: &Bytes) -> (usize, usize) {
    // The second is Kafka's error for a duplicate.
    let others = [ErrorCode::OperationNotAttempted, ErrorCode::InvalidRequest];
    let codes = errors(
        api,
        version,
        &client.call_raw(api.code(), version, body).await.unwrap(),
    );
    let refusals = codes
        .iter()
        .filter(|code| DENIALS.iter().chain(&others).any(|it| it.code() == **code))
        .count();
    (refusals, codes.len() - refusals)
}

#[test]
fn no_api_shows_or_does_more_if_a_name_appears_twice() {
    simulate(1, |mut world: World| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let node = world.start().await;
        let mut client = world.connect();

        let (open_id, hidden_id) = hide(&mut client).await;
        let open = Entry::Open;
        let hidden = Entry::Hidden(hidden_id);
        for (api, min, max) in ADVERTISED {
            let served_from = if api == ApiKey::Produce {
                PRODUCE_SERVED_FROM
            } else {
                min
            };

            for version in served_from..=max {
                let case = format!("{} version {version}", api.name());
                let allowed = requests(api, version, open_id, &[open, open]);
                if allowed.is_empty() {
                    let body = client
                        .call_raw(api.code(), version, &request(api, version, open_id))
                        .await
                        .unwrap();
                    assert!(!String::from_utf8_lossy(&body).contains(HIDDEN), "{case}");
                }

                for entries in [[open, hidden, hidden, open], [hidden, open, open, hidden]] {
                    let mixed = requests(api, version, open_id, &entries);
                    for (allowed, mixed) in allowed
                        .iter()
                        .zip(&mixed)
                        .filter(|(allowed, mixed)| allowed != mixed)
                    {
                        let (_, results_max) = outcome(&mut client, api, version, allowed).await;
                        let (refusals, results) = outcome(&mut client, api, version, mixed).await;
                        assert!(
                            refusals > 0 && results <= results_max,
                            "{case}, {entries:?}: {results} results"
                        );
                    }
                }
            }
        }

        node.shutdown().await;

        world.configure("");
        let node = world.start().await;
        let mut client = world.connect();
        assert_eq!(
            client.read_all(HIDDEN, 0).await.unwrap(),
            [(0, "kept".to_owned())]
        );

        node.shutdown().await;
    });
}

#[test]
fn each_entry_of_a_repeated_group_gets_the_offsets_that_it_would_get_alone() {
    simulate(2, |mut world: World| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let node = world.start().await;
        let mut client = world.connect();
        let (open_id, hidden_id) = hide(&mut client).await;

        let topic = |name: &str, topic_id| {
            vec![OffsetFetchRequestTopics {
                name: name.to_owned(),
                topic_id,
                partition_indexes: vec![0],
            }]
        };

        let entries = [
            None,
            Some(topic(TOPIC, open_id)),
            Some(topic(HIDDEN, hidden_id)),
        ]
        .map(|topics| OffsetFetchRequestGroup {
            group_id: GROUP.to_owned(),
            topics,
            ..Default::default()
        });

        for version in 8..=OffsetFetchRequest::MAX_VERSION {
            let mut fetch = async |groups: &[&OffsetFetchRequestGroup]| {
                let groups = groups.iter().copied().cloned().collect();
                let request = OffsetFetchRequest {
                    groups,
                    ..Default::default()
                };
                let response: OffsetFetchResponse = client
                    .call(ApiKey::OffsetFetch, version, &request)
                    .await
                    .unwrap();
                response.groups
            };

            let all = fetch(&[&entries[0]]).await;
            assert_eq!(all[0].topics.len(), 1, "only the open topic is shown");

            for first in &entries {
                for second in &entries {
                    let alone = [fetch(&[first]).await, fetch(&[second]).await].concat();
                    assert_eq!(fetch(&[first, second]).await, alone, "version {version}");
                }
            }
        }

        node.shutdown().await;
    });
}

/// The settings of a node with and without a memory limit.
const MEMORY_LIMITS: [(&str, bool); 2] = [
    ("memory.limit.bytes=67108864\n", true),
    ("memory.limit.bytes=-1\n", false),
];

#[test]
fn only_limited_memory_keeps_repeated_names_from_multiplying_a_response() {
    use ApiKey::*;

    for (limit, is_limited) in MEMORY_LIMITS {
        simulate(3, |mut world: World| async move {
            world.configure(limit);

            let node = world.start().await;
            let mut client = world.connect();
            let topic_id = prepare(&mut client).await;

            let groups = [
                DescribeGroups,
                ConsumerGroupDescribe,
                ShareGroupDescribe,
                StreamsGroupDescribe,
                OffsetFetch,
            ];

            let is_checked = |api| {
                groups.contains(&api) || [DescribeProducers, DescribeTransactions].contains(&api)
            };
            for (api, min, max) in ADVERTISED.into_iter().filter(|(api, ..)| is_checked(*api)) {
                for version in min..=max {
                    let [once, twice, often] = [1, 2, 50]
                        .map(|count| requests(api, version, topic_id, &vec![Entry::Open; count]));
                    for list in (0..once.len()).filter(|list| once[*list] != twice[*list]) {
                        let mut sizes = Vec::new();
                        for bodies in [&once, &twice, &often] {
                            sizes.push(
                                client
                                    .call_raw(api.code(), version, &bodies[list])
                                    .await
                                    .unwrap()
                                    .len(),
                            );
                        }

                        let expected = sizes[1]
                            + if is_limited {
                                0
                            } else {
                                48 * (sizes[1] - sizes[0])
                            };

                        assert!(
                            sizes[0] < sizes[1] && sizes[2] == expected,
                            "{} version {version}: {sizes:?}",
                            api.name()
                        );
                    }
                }
            }

            let topic = |name: &str, indexes: &[i32]| TopicRequest {
                name: name.to_owned(),
                partition_indexes: indexes.to_vec(),
            };
            let topics = vec![
                topic(TOPIC, &[0, 0, 0]),
                topic(TOPIC, &[0, 1]),
                topic(&"x".repeat(9000), &[0]),
            ];
            let response: DescribeProducersResponse = client
                .call(DescribeProducers, 0, &DescribeProducersRequest { topics })
                .await
                .unwrap();

            let counts: Vec<_> = response
                .topics
                .iter()
                .map(|topic| topic.partitions.len())
                .collect();
            assert_eq!(counts, if is_limited { [2, 1, 1] } else { [3, 2, 1] });
            assert_eq!(
                response.topics[2].partitions[0].error_message.is_none(),
                is_limited
            );

            let groups = vec![
                describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
include_untouched: false,
                    group_id: GROUP.to_owned(),
                    topics: None
                };
                5
            ];

            let response: DescribeShareGroupOffsetsResponse = client
                .call(
                    DescribeShareGroupOffsets,
                    0,
                    &DescribeShareGroupOffsetsRequest { groups },
                )
                .await
                .unwrap();

            assert_eq!(response.groups.len(), if is_limited { 2 } else { 5 });

            node.shutdown().await;
        });
    }
}

#[test]
fn settings_beyond_the_memory_are_refused_but_each_topic_is_described_once() {
    for (limit, is_limited) in MEMORY_LIMITS {
        simulate(4, |mut world: World| async move {
            world.configure(limit);

            let node = world.start().await;
            let mut client = world.connect();
            client.create_topic(TOPIC, 1, &[]).await.unwrap();

            let resource = |resource_type, resource_name| DescribeConfigsResource {
                resource_type,
                resource_name,
                configuration_keys: None,
            };
            let groups =
                (0..2000).map(|number| resource(GROUP_RESOURCE, format!("group-{number}")));
            let resources = groups
                .chain(vec![resource(TOPIC_RESOURCE, TOPIC.to_owned()); 2])
                .collect();
            let request = DescribeConfigsRequest {
                resources,
                include_synonyms: true,
                include_documentation: false,
            };

            let response: DescribeConfigsResponse = client
                .call(ApiKey::DescribeConfigs, 4, &request)
                .await
                .unwrap();
            let results = [100, 1999, 2000, 2001].map(|at| {
                (
                    response.results[at].error_code,
                    response.results[at].configs.is_empty(),
                )
            });

            let beyond = if is_limited {
                (ErrorCode::InvalidRequest.code(), true)
            } else {
                (0, false)
            };
            assert_eq!(results, [(0, false), beyond, (0, false), beyond]);

            node.shutdown().await;
        });
    }
}

#[test]
fn filters_that_match_the_same_acls_too_often_for_the_memory_remove_none() {
    for (limit, is_limited) in MEMORY_LIMITS {
        simulate(5, |mut world: World| async move {
            const ANY: i8 = 1;

            world.configure(&format!("{AUTHORIZER}super.users=User:ANONYMOUS\n{limit}"));

            let node = world.start().await;
            let mut client = world.connect();
            hide(&mut client).await;

            let filter = DeleteAclsFilter {
                resource_type_filter: ANY,
                resource_name_filter: None,
                pattern_type_filter: ANY,
                principal_filter: None,
                host_filter: None,
                operation: ANY,
                permission_type: ANY,
            };

            let mut results = Vec::new();
            for count in [3000, 2] {
                let request = DeleteAclsRequest {
                    filters: vec![filter.clone(); count],
                };
                let response: DeleteAclsResponse =
                    client.call(ApiKey::DeleteAcls, 3, &request).await.unwrap();
                results.push((
                    response.filter_results[1].error_code,
                    response.filter_results[1].matching_acls.len(),
                ));
            }

            assert_eq!(
                results,
                if is_limited {
                    [(ErrorCode::InvalidRequest.code(), 0), (0, 4)]
                } else {
                    [(0, 4), (0, 0)]
                }
            );

            node.shutdown().await;
        });
    }
}

#[test]
fn only_limited_memory_lowers_the_number_of_elements_in_a_request() {
    for (limit, is_limited) in MEMORY_LIMITS {
        simulate(3, |mut world: World| async move {
            world.configure(limit);

            let _node = world.start().await;

            for (count, is_served) in [(8191, true), (8192, !is_limited)] {
                let topics = vec![TopicRequest {
                    name: TOPIC.to_owned(),
                    partition_indexes: (0..count).collect(),
                }];
                let response: Result<DescribeProducersResponse, _> = world
                    .connect()
                    .call(
                        ApiKey::DescribeProducers,
                        0,
                        &DescribeProducersRequest { topics },
                    )
                    .await;

                assert_eq!(response.is_ok(), is_served, "{count} partitions");

                let partition = |index| produce_request::PartitionProduceData {
                    index,
                    records: None,
                };
                let partition_data = (0..count).map(partition).collect();
                let topic = produce_request::TopicProduceData {
                    name: TOPIC.to_owned(),
                    partition_data,
                    ..Default::default()
                };
                let request = ProduceRequest {
                    acks: 1,
                    topic_data: vec![topic],
                    ..Default::default()
                };

                let response: Result<ProduceResponse, _> =
                    world.connect().call(ApiKey::Produce, 9, &request).await;
                assert_eq!(
                    response.is_ok(),
                    is_served,
                    "records for {count} partitions"
                );
            }
        });
    }
}
