//! Nodes need no right but ClusterAction, and a controller catches up with the changes of users and ACLs that it has
//! missed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use dohle_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ConsensusRequest,
    ConsensusResponse, CreateAclsRequest, CreateAclsResponse, DeleteRecordsRequest,
    DeleteRecordsResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_security::scram::ScramHash;
use dohle_security::{CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use tokio::time::sleep;

use crate::client::Client;
use crate::replication::{
    PARTITIONS, TOPIC, ask_for_leaders, cluster_heals, create_topic, produce,
};
use crate::transactional::{Producer, Versions};
use crate::world::{CLIENTS, Cluster, connect};

const NODES: &[u8] = &[1, 2, 3];
pub(crate) const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";
/// Long enough for all running nodes to apply what is committed.
const SETTLED: Duration = Duration::from_secs(1);

/// The settings of controllers that log in at each other with SCRAM.
fn scram(password: &str) -> String {
    format!(
        "\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\nsasl.mechanism.controller.protocol=SCRAM-SHA-256\n\
         listener.name.controller.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule \
         required username=\"node\" password=\"{password}\";\n"
    )
}

/// The settings with which a node is `User:node` on both of its listeners for other nodes. Clients are super users.
fn plain(id: u8, controller_host: Option<String>) -> String {
    let account = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" password=\"p\" \
                   user_node=\"p\";";
    let controller = controller_host
        .map(|host| format!(",CONTROLLER://{host}:9093"))
        .unwrap_or_default();

    format!(
        "\nlisteners=PLAINTEXT://10.0.0.{id}:9092,NODES://10.0.0.{id}:9094{controller}\ninter.broker.listener.name=NODES\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,NODES:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.nodes.plain.sasl.jaas.config={account}\nlistener.name.controller.plain.sasl.jaas.config={account}\n\
         {AUTHORIZER}super.users=User:ANONYMOUS\n"
    )
}

fn set_password(cluster: &mut Cluster, password: &str) {
    let hash = ScramHash::ALL
        .into_iter()
        .find(|it| it.mechanism() == "SCRAM-SHA-256")
        .unwrap();
    let salt = b"salt";
    let credential = ScramCredentialUpsertion {
        name: "node".to_owned(),
        mechanism: hash.code(),
        iterations: 4096,
        salt: salt.to_vec().into(),
        salted_password: hash.salted_password(password, salt, 4096).into(),
    };

    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![credential],
        deletions: Vec::new(),
    };
    let network = Arc::clone(&cluster.network);
    let response: AlterUserScramCredentialsResponse = cluster.run(async move {
        connect(&network, 1)
            .await
            .unwrap()
            .call(ApiKey::AlterUserScramCredentials, 0, &request)
            .await
            .unwrap()
    });

    assert_eq!(response.results[0].error_code, 0, "{response:?}");

    cluster.run_for(SETTLED);
}

/// Allows ClusterAction to a principal on these hosts.
pub(crate) fn allow_cluster_action(cluster: &mut Cluster, principal: &str, hosts: &[&str]) {
    let acl = |host: &&str| AclCreation {
        resource_type: ResourceType::Cluster.code(),
        resource_name: CLUSTER_NAME.to_owned(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: principal.to_owned(),
        host: (*host).to_owned(),
        operation: Operation::ClusterAction.code(),
        permission_type: Permission::Allow.code(),
    };

    let request = CreateAclsRequest {
        creations: hosts.iter().map(acl).collect(),
    };
    let network = Arc::clone(&cluster.network);
    let response: CreateAclsResponse = cluster.run(async move {
        connect(&network, 1)
            .await
            .unwrap()
            .call(ApiKey::CreateAcls, 3, &request)
            .await
            .unwrap()
    });

    assert!(
        response.results.iter().all(|result| result.error_code == 0),
        "{response:?}"
    );

    cluster.run_for(SETTLED);
}

/// Starts `founders`, which are super users until they have granted ClusterAction to all nodes, and kills them again.
fn found_with_cluster_action(cluster: &mut Cluster, founders: &[u8]) {
    for id in founders {
        cluster.reconfigure(*id, "super.users=User:ANONYMOUS;User:node\n");
    }

    cluster.start(founders);
    allow_cluster_action(cluster, "User:node", &["*"]);

    for id in founders {
        cluster.kill(*id);
        cluster.reconfigure(*id, "super.users=User:ANONYMOUS\n");
    }
}

/// A broker only becomes ready once the controller of its node has copied the log up to its registration.
#[test]
fn controller_that_has_missed_a_new_password_catches_up_even_before_there_is_a_leader() {
    let mut cluster = Cluster::with_controllers(1, 3, 3, &scram("first"));
    cluster.start(NODES);
    set_password(&mut cluster, "first");
    cluster.stop(3);
    set_password(&mut cluster, "second");
    cluster.kill(1);
    cluster.kill(2);

    for id in NODES {
        cluster.reconfigure(*id, &scram("second"));
    }

    cluster.start(&[2, 3]);
}

#[test]
fn controller_that_has_missed_an_acl_catches_up_and_keeps_no_broker_out() {
    let mut cluster = Cluster::with_controllers(2, 4, 3, "");
    for id in 1..=4 {
        cluster.reconfigure(id, &plain(id, (id <= 3).then(|| format!("10.0.1.{id}"))));
    }

    // The third controller has a log from before the ACL. Without any, it would have no vote.
    (1..=3).for_each(|id| cluster.reconfigure(id, "super.users=User:ANONYMOUS;User:node\n"));
    cluster.start(&[1, 2, 3]);
    (1..=3).for_each(|id| cluster.kill(id));
    cluster.reconfigure(3, "super.users=User:ANONYMOUS\n");
    found_with_cluster_action(&mut cluster, &[1, 2]);
    cluster.start(&[1, 3]);
    cluster.start(&[2]);

    // Brokers ask the first controller first. It has a new disk, and cannot fetch anything yet.
    cluster.kill(1);
    cluster.replace_disk(1);
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    cluster.begin(1);
    cluster.start(&[4]);
    cluster.restore(1, 2);
    cluster.restore(1, 3);

    cluster.wait_until("the controller with the new disk catches up", |cluster| {
        cluster.is_running(1)
    });
}

/// Connects a host that is not a node to the controller at this IP address.
pub(crate) async fn connect_to_controller(
    network: &Arc<SimulatedNetwork>,
    host: [u8; 4],
) -> Client {
    Client::new(
        network
            .reach([10, 0, 0, CLIENTS].into(), SocketAddr::from((host, 9093)))
            .await
            .unwrap(),
    )
}

/// Whether the controller at this IP address denies ClusterAction to a host that is not a node.
pub(crate) fn refuses_a_stranger(cluster: &mut Cluster, host: [u8; 4]) -> bool {
    let network = Arc::clone(&cluster.network);
    let response: ConsensusResponse = cluster.run(async move {
        let mut client = connect_to_controller(&network, host).await;
        client
            .call(ApiKey::Consensus, 0, &ConsensusRequest::default())
            .await
            .unwrap()
    });

    response.error_code == ErrorCode::ClusterAuthorizationFailed.code()
}

#[test]
fn only_a_majority_of_controllers_without_metadata_is_a_new_cluster() {
    let mut cluster = Cluster::with_controllers(
        6,
        5,
        5,
        &format!("{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"),
    );

    cluster.begin(1);
    cluster.begin(2);
    cluster.run_for(SETTLED);
    assert!(refuses_a_stranger(&mut cluster, [10, 0, 1, 1]));

    cluster.start(&[3]);
}

#[test]
fn controller_with_a_new_disk_does_not_take_the_lack_of_acls_for_a_permission() {
    let mut cluster = Cluster::with_controllers(
        3,
        3,
        3,
        &format!("{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"),
    );

    // A new cluster really has none, and starts without a super user.
    cluster.start(NODES);
    allow_cluster_action(
        &mut cluster,
        "User:ANONYMOUS",
        &["10.0.0.1", "10.0.0.2", "10.0.0.3"],
    );

    NODES.iter().for_each(|id| cluster.kill(*id));
    cluster.replace_disk(3);
    cluster.begin(3);
    cluster.run_for(SETTLED);
    assert!(refuses_a_stranger(&mut cluster, [10, 0, 1, 3]));

    cluster.start(&[1, 2]);
    cluster.wait_until("the controller with the new disk catches up", |cluster| {
        cluster.is_running(3)
    });
}

/// Repeats a request until it succeeds, as clients do while internal topics are created and loaded.
macro_rules! retried {
    ($request:expr) => {
        loop {
            match $request.await.unwrap() {
                Ok(value) => break value,
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
    };
}

#[test]
fn cluster_action_is_enough_for_all_that_nodes_ask_of_each_other() {
    let mut cluster = Cluster::with_one_founder(4, true);
    for id in NODES {
        let internal = "offsets.topic.num.partitions=1\ntransaction.state.log.num.partitions=1\n";
        cluster.reconfigure(*id, &(plain(*id, Some(format!("10.0.0.{id}"))) + internal));
    }

    found_with_cluster_action(&mut cluster, &[1]);
    cluster.start(NODES);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        create_topic(&network).await;

        let mut any = connect(&network, 2).await.unwrap();
        retried!(any.find_coordinator("group"));

        let coordinator = retried!(any.find_transaction_coordinator("id"));
        let mut coordinator = connect(&network, u8::try_from(coordinator).unwrap())
            .await
            .unwrap();
        let mut producer = retried!(Producer::begin(&mut coordinator, "id", Versions::NEWEST));
        for (partition, (leader, _)) in ask_for_leaders(&network, NODES).await {
            let mut leader = connect(&network, u8::try_from(leader).unwrap())
                .await
                .unwrap();
            producer
                .produce(&mut leader, TOPIC, partition, &["value".to_owned()])
                .await
                .unwrap()
                .unwrap();
        }

        retried!(producer.end(&mut coordinator, true));

        // The next producer has to wait for the markers.
        retried!(Producer::begin(&mut coordinator, "id", Versions::NEWEST));
    });

    // The other two can only go on if they have become voters.
    cluster.stop(1);
    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let partition_index = PARTITIONS - 1;
        let mut offset = 0;
        for _ in 0..3 {
            offset = produce(&network, &[2, 3], partition_index, "value").await;
        }

        let partitions = vec![DeleteRecordsPartition {
            partition_index,
            offset,
        }];
        let topics = vec![DeleteRecordsTopic {
            name: TOPIC.to_owned(),
            partitions,
        }];

        let leader = ask_for_leaders(&network, &[2, 3]).await[&partition_index].0;
        let mut leader = connect(&network, u8::try_from(leader).unwrap())
            .await
            .unwrap();
        let request = DeleteRecordsRequest {
            topics,
            timeout_ms: 30_000,
        };
        let response: DeleteRecordsResponse = leader
            .call(ApiKey::DeleteRecords, 2, &request)
            .await
            .unwrap();
        assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
    });

    // The follower has to ask where the log begins.
    cluster.start(&[1]);
    cluster_heals(&mut cluster);
}

#[test]
fn controller_needs_no_account_for_the_listener_of_brokers() {
    let mut cluster = Cluster::new(5, 1);
    cluster.reconfigure(
        1,
        "\nprocess.roles=controller\nlisteners=CONTROLLER://10.0.1.1:9093\ninter.broker.listener.name=NODES\n\
         listener.security.protocol.map=NODES:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n",
    );

    cluster.start(&[1]);
}
