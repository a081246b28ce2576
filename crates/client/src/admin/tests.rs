//! Calls to two scripted brokers, over loopback.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::header::{RequestHeader, encode_response_header};
use dohle_protocol::messages::delete_groups_response::DeletableGroupResult;
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResult;
use dohle_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use dohle_protocol::messages::find_coordinator_response::Coordinator;
use dohle_protocol::messages::metadata_response::MetadataResponseBroker;
use dohle_protocol::messages::{
    ApiVersionsResponse, DeleteGroupsRequest, DeleteGroupsResponse, DeleteTopicsResponse,
    DescribeConfigsRequest, DescribeConfigsResponse, DescribeLogDirsResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, ListGroupsResponse, MetadataResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Writer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use super::*;
use crate::Properties;

const HOST: &str = "127.0.0.1";
/// Ends a test in which a call waits for another one.
const PATIENCE: Duration = Duration::from_secs(20);

/// The brokers 1 and 2. Like real ones, they answer the requests of a connection in order.
struct Brokers {
    ports: [u16; 2],
    /// The highest version of FindCoordinator.
    find_version: i16,
    /// The requests so far, each after the id of its broker.
    requests: watch::Sender<Vec<(i32, ApiKey)>>,
    /// While this is true, broker 1 holds its responses to DescribeLogDirs.
    holds: watch::Sender<bool>,
}

impl Brokers {
    async fn start(find_version: i16) -> (Arc<Self>, Admin) {
        let listeners = [
            TcpListener::bind((HOST, 0)).await.unwrap(),
            TcpListener::bind((HOST, 0)).await.unwrap(),
        ];
        let ports = listeners
            .each_ref()
            .map(|listener| listener.local_addr().unwrap().port());
        let brokers = Arc::new(Self {
            ports,
            find_version,
            requests: watch::Sender::default(),
            holds: watch::Sender::default(),
        });

        for (id, listener) in (1..).zip(listeners) {
            let brokers = brokers.clone();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(brokers.clone().serve(id, stream));
                }
            });
        }

        let mut properties = Properties::default();
        properties.set("bootstrap.servers", &format!("{HOST}:{}", ports[0]));
        properties.set("retry.backoff.ms", "0");
        (
            brokers,
            Admin::new(Cluster::new(&properties, "test", |_| {}).unwrap()),
        )
    }

    async fn serve(self: Arc<Self>, id: i32, mut stream: TcpStream) -> std::io::Result<()> {
        loop {
            let mut frame = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut frame).await?;

            let (key, response) = self.answer(id, &frame.into());
            self.requests
                .send_modify(|requests| requests.push((id, key)));

            if (id, key) == (1, ApiKey::DescribeLogDirs) {
                self.holds
                    .subscribe()
                    .wait_for(|holds| !holds)
                    .await
                    .unwrap();
            }

            stream
                .write_all(
                    &[
                        &u32::try_from(response.len()).unwrap().to_be_bytes(),
                        &response[..],
                    ]
                    .concat(),
                )
                .await?;
        }
    }

    fn answer(&self, id: i32, frame: &Bytes) -> (ApiKey, Bytes) {
        let reader = &mut Reader::new(frame);
        let mut response = Writer::new();
        let header = RequestHeader::decode(reader).unwrap();
        let key = ApiKey::from_code(header.api_key).unwrap();
        let version = header.api_version;
        let writer = &mut response;
        encode_response_header(writer, key, version, header.correlation_id);

        match key {
            ApiKey::ApiVersions => {
                let max = |api_key| {
                    if api_key == ApiKey::FindCoordinator.code() {
                        self.find_version
                    } else {
                        4
                    }
                };

                let api_keys = (0..50).map(|api_key| ApiVersion {
                    api_key,
                    min_version: 0,
                    max_version: max(api_key),
                });
                ApiVersionsResponse {
                    api_keys: api_keys.collect(),
                    ..Default::default()
                }
                .encode(writer, version);
            }
            ApiKey::Metadata => {
                let broker = |node_id| MetadataResponseBroker {
                    node_id,
                    host: HOST.into(),
                    port: self.port(node_id),
                    rack: None,
                };

                MetadataResponse {
                    brokers: [1, 2].map(broker).into(),
                    ..Default::default()
                }
                .encode(writer, version);
            }
            ApiKey::FindCoordinator => {
                self.find(FindCoordinatorRequest::decode(reader, version).unwrap())
                    .encode(writer, version);
            }
            ApiKey::DeleteGroups => {
                let groups = DeleteGroupsRequest::decode(reader, version)
                    .unwrap()
                    .groups_names;
                let results = groups.into_iter().map(|group_id| {
                    let error = match (group_id.as_str(), id) {
                        ("moved", 1) => ErrorCode::NotCoordinator,
                        ("active", _) => ErrorCode::NonEmptyGroup,
                        _ => ErrorCode::None,
                    };

                    DeletableGroupResult {
                        group_id,
                        error_code: error.code(),
                        error_message: None,
                    }
                });

                DeleteGroupsResponse {
                    results: results.collect(),
                    ..Default::default()
                }
                .encode(writer, version);
            }
            ApiKey::DescribeLogDirs => {
                let results = vec![DescribeLogDirsResult {
                    log_dir: format!("/disk{id}"),
                    ..Default::default()
                }];
                DescribeLogDirsResponse {
                    results,
                    ..Default::default()
                }
                .encode(writer, version);
            }
            ApiKey::DescribeConfigs => {
                let asked = DescribeConfigsRequest::decode(reader, version)
                    .unwrap()
                    .resources;
                let results = asked.into_iter().map(|it| DescribeConfigsResult {
                    resource_type: it.resource_type,
                    resource_name: it.resource_name,
                    ..Default::default()
                });
                DescribeConfigsResponse {
                    results: results.collect(),
                    ..Default::default()
                }
                .encode(writer, version);
            }
            ApiKey::DeleteTopics => DeleteTopicsResponse::default().encode(writer, version),
            ApiKey::ListGroups => ListGroupsResponse::default().encode(writer, version),
            other => panic!("no test sends {other:?}"),
        }

        (key, response.into_bytes())
    }

    /// Broker 2 coordinates the groups whose names end with 2, and the group `moved` once broker 1 has been asked for
    /// it.
    fn find(&self, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
        let has_moved = self.count(1, ApiKey::DeleteGroups) > 0;
        let find = |key: String| {
            let node_id = if key.ends_with('2') || key == "moved" && has_moved {
                2
            } else {
                1
            };

            let error = if key == "denied" {
                ErrorCode::GroupAuthorizationFailed
            } else {
                ErrorCode::None
            };

            let host = HOST.to_owned();
            let port = self.port(node_id);
            Coordinator {
                key,
                node_id,
                host,
                port,
                error_code: error.code(),
                error_message: None,
            }
        };

        let Coordinator {
            node_id,
            host,
            port,
            error_code,
            ..
        } = find(request.key);

        let coordinators = request.coordinator_keys.into_iter().map(find).collect();
        FindCoordinatorResponse {
            node_id,
            host,
            port,
            error_code,
            coordinators,
            ..Default::default()
        }
    }

    fn port(&self, id: i32) -> i32 {
        self.ports[usize::from(id == 2)].into()
    }

    fn count(&self, id: i32, key: ApiKey) -> usize {
        self.requests
            .borrow()
            .iter()
            .filter(|request| **request == (id, key))
            .count()
    }

    async fn wait_for(&self, id: i32, key: ApiKey) {
        let mut requests = self.requests.subscribe();
        timeout(
            PATIENCE,
            requests.wait_for(|requests| requests.contains(&(id, key))),
        )
        .await
        .unwrap()
        .unwrap();
    }
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[tokio::test]
async fn held_response_delays_no_other_broker_and_no_other_call() {
    let (brokers, admin) = Brokers::start(4).await;
    // Leaves an idle connection to each broker.
    admin.list_groups(&[], &[]).await.unwrap();
    brokers.holds.send_replace(true);

    let slow = tokio::spawn({
        let admin = admin.clone();
        async move { admin.describe_log_dirs(&[1, 2].into()).await }
    });
    brokers.wait_for(1, ApiKey::DescribeLogDirs).await;
    brokers.wait_for(2, ApiKey::DescribeLogDirs).await;

    timeout(PATIENCE, admin.list_groups(&[], &[]))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(brokers.count(1, ApiKey::ListGroups), 2);
    assert!(!slow.is_finished());

    brokers.holds.send_replace(false);

    let described = all(slow.await.unwrap()).unwrap();
    assert_eq!(
        [&described[&1][0].path, &described[&2][0].path],
        ["/disk1", "/disk2"]
    );
}

#[tokio::test]
async fn cancelled_call_leaves_no_connection_that_waits() {
    let (brokers, admin) = Brokers::start(4).await;
    brokers.holds.send_replace(true);

    let first = BTreeSet::from([1]);
    tokio::select! {
        _ = admin.describe_log_dirs(&first) => panic!("the response is held"),
        () = brokers.wait_for(1, ApiKey::DescribeLogDirs) => {}
    }

    timeout(PATIENCE, admin.list_groups_of(1, &[], &[]))
        .await
        .unwrap()
        .unwrap();
}

/// A client with further properties, whose first bootstrap server accepts connections and never answers.
async fn admin_with_frozen_server(next: &str, lines: &str) -> (TcpListener, Admin) {
    let frozen = TcpListener::bind((HOST, 0)).await.unwrap();
    let file = format!(
        "bootstrap.servers={},{next}\nrequest.timeout.ms=600000\n{lines}",
        frozen.local_addr().unwrap()
    );

    (
        frozen,
        Admin::new(
            Cluster::new(
                &Properties::from_file(file.as_bytes()).unwrap(),
                "test",
                |_| {},
            )
            .unwrap(),
        ),
    )
}

#[tokio::test]
async fn api_timeout_ends_a_connection_attempt_and_a_request_that_are_under_way() {
    let (brokers, _) = Brokers::start(4).await;
    brokers.holds.send_replace(true);

    for next in [String::new(), format!("{HOST}:{}", brokers.port(1))] {
        let (_frozen, admin) = admin_with_frozen_server(&next, "default.api.timeout.ms=100").await;
        let described = timeout(PATIENCE, admin.describe_log_dirs(&[1].into()))
            .await
            .unwrap();
        assert!(
            matches!(described[&1], Err(ClientError::TimedOut(_))),
            "{described:?}"
        );
    }

    brokers.wait_for(1, ApiKey::DescribeLogDirs).await;
}

#[tokio::test]
async fn frozen_bootstrap_server_leaves_time_for_the_next_one() {
    let (brokers, _) = Brokers::start(4).await;
    let next = format!("{HOST}:{}", brokers.port(1));
    let (_frozen, admin) = admin_with_frozen_server(&next, "default.api.timeout.ms=3000").await;
    let began = tokio::time::Instant::now();

    assert_eq!(
        timeout(PATIENCE, admin.list_node_ids())
            .await
            .unwrap()
            .unwrap(),
        [1, 2].into()
    );
    assert!(began.elapsed() < Duration::from_secs(3));
}

#[tokio::test]
async fn calls_in_turn_share_their_connections() {
    let (brokers, admin) = Brokers::start(4).await;
    for _ in 0..3 {
        admin.clone().list_groups(&[], &[]).await.unwrap();
    }

    // Broker 1 is the bootstrap server, too.
    assert_eq!(
        [1, 2].map(|id| brokers.count(id, ApiKey::ApiVersions)),
        [2, 1]
    );
}

#[tokio::test]
async fn each_coordinator_gets_one_request_and_each_group_its_own_result() {
    for (find_version, finds) in [(4, 1), (3, 5)] {
        let (brokers, admin) = Brokers::start(find_version).await;
        let results = admin
            .delete_consumer_groups(&names(&["a1", "a2", "active", "b2", "denied"]))
            .await;
        let errors: Vec<_> = results
            .into_values()
            .map(|result| result.map_err(|error| error.code().unwrap()))
            .collect();

        let active = Err(ErrorCode::NonEmptyGroup);
        let denied = Err(ErrorCode::GroupAuthorizationFailed);
        assert_eq!(errors, [Ok(()), Ok(()), active, Ok(()), denied]);
        assert_eq!(
            [1, 2].map(|id| brokers.count(id, ApiKey::DeleteGroups)),
            [1, 1]
        );
        assert_eq!(brokers.count(1, ApiKey::FindCoordinator), finds);
    }
}

#[tokio::test]
async fn only_the_group_that_has_moved_is_retried() {
    let (brokers, admin) = Brokers::start(4).await;
    all(admin.delete_consumer_groups(&names(&["a1", "moved"])).await).unwrap();
    assert_eq!(
        [1, 2].map(|id| brokers.count(id, ApiKey::DeleteGroups)),
        [1, 1]
    );
}

#[tokio::test]
async fn item_that_a_response_omits_has_failed() {
    let (_brokers, admin) = Brokers::start(4).await;
    let error = only(admin.delete_topics(&names(&["orders"])).await).unwrap_err();
    assert_eq!(
        error.message(),
        "the response lacks a result that was asked for"
    );
}

/// Compiles only if a server can run every call in a task of its own.
#[expect(dead_code, reason = "the compiler makes the check")]
fn calls_can_move_between_threads(
    admin: &Admin,
    partition: &crate::PartitionName,
    producer: &ProducerState,
) {
    fn is_send(_: impl Send) {}

    let partitions = &BTreeSet::new();
    let brokers = &BTreeSet::new();
    let execution = Execution::Apply;
    is_send(async {
        drop(admin.describe_health().await);
        drop(admin.describe_api_versions().await);
        drop(admin.unregister_broker(1).await);
        drop(admin.describe_topic_partitions(&[], 1).await);
        drop(admin.create_topics(&[], execution).await);
        drop(admin.create_partitions(&BTreeMap::new(), execution).await);
        drop(admin.delete_topics(&[]).await);
        drop(admin.list_replicas(&[]).await);
        drop(admin.list_config_resources(ConfigResourceType::Group).await);
        drop(admin.list_consumer_groups(&[], &[]).await);
        drop(admin.describe_consumer_groups(&[]).await);
        drop(admin.delete_consumer_groups(&[]).await);

        drop(admin.remove_members_from_consumer_group("", &[], "").await);
        drop(admin.describe_consumer_group_lag(&BTreeMap::new()).await);
        drop(admin.delete_consumer_group_offsets("", partitions).await);
        drop(
            admin
                .plan_offset_reset(&[], &ResetScope::Committed, &ResetTarget::Latest)
                .await,
        );
        drop(admin.apply_offset_reset(&BTreeMap::new()).await);
        drop(admin.delete_records(&Offsets::new()).await);
        drop(admin.describe_acls(&[]).await);
        drop(admin.create_acls(&Acls::new()).await);

        drop(admin.delete_acls(&[]).await);
        drop(admin.describe_user_scram_credentials(&[]).await);
        drop(admin.alter_user_scram_credentials(Vec::new(), &[]).await);
        drop(admin.describe_client_quotas(&[]).await);
        drop(admin.alter_client_quotas(&BTreeMap::new(), execution).await);
        drop(admin.list_partition_reassignments(None).await);
        drop(admin.cancel_partition_reassignments(partitions).await);
        drop(
            admin
                .throttle_reassignments(
                    &Reassignments::new(),
                    &Replicas::new(),
                    &Replicas::new(),
                    1,
                )
                .await,
        );

        drop(admin.clear_broker_throttles(brokers).await);
        drop(admin.describe_replica_log_dirs(brokers).await);
        drop(
            admin
                .alter_replica_log_dirs(&LogDirMoves::new(), Duration::ZERO)
                .await,
        );
        drop(admin.elect_leaders(ElectionType::Preferred, None).await);
        drop(admin.force_terminate_transaction("").await);
        drop(admin.describe_producers(partitions, None).await);
        drop(admin.find_hanging_transactions(BTreeMap::new(), 0).await);
        drop(admin.search_hanging_transactions(&BTreeSet::new()).await);

        drop(admin.abort_transaction(partition, producer).await);
        drop(admin.describe_features(None).await);
        drop(
            admin
                .update_features(&[], UpgradeType::Upgrade, execution)
                .await,
        );
        drop(admin.add_raft_voter(1, dohle_model::Uuid::ZERO, &[]).await);
        drop(admin.remove_raft_voter(1, dohle_model::Uuid::ZERO).await);
    });
}

#[tokio::test]
async fn settings_of_many_groups_are_described_in_parts() {
    let (brokers, admin) = Brokers::start(4).await;
    let of_kind = |kind: ConfigResourceType| (0..401).map(move |number| kind.named(number));
    let resources: Vec<_> = of_kind(ConfigResourceType::Group)
        .chain(of_kind(ConfigResourceType::Topic))
        .collect();
    let described = all(admin
        .describe_configs(&resources, &DescribeConfigsOptions::default())
        .await)
    .unwrap();
    assert_eq!(described.len(), resources.len());
    assert_eq!(brokers.count(1, ApiKey::DescribeConfigs), 4);
}
