//! A fetch session does not visit its idle partitions, and still misses nothing that happens to them.

use std::time::Duration;

use dohle_broker::Node;
use dohle_broker::metrics::Value;
use dohle_model::Uuid;
use dohle_protocol::messages::delete_topics_request::DeleteTopicState;
use dohle_protocol::messages::fetch_request::FetchPartition;
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteTopicsRequest, DeleteTopicsResponse, FetchRequest,
    FetchResponse,
};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::time::{Instant, sleep};

use crate::authorization::{AUTHORIZER, rule};
use crate::partition_admin::delete_one;
use crate::produce_and_fetch::{fetch_request, partitions, position, size};
use crate::requests::TOPIC;
use crate::simulation::{Client, World, simulate};

const VERSION: i16 = 12;
const PARTITIONS: i32 = 20;
const WAIT: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

/// A consumer's session with all partitions of the topic.
struct Session {
    client: Client,
    id: i32,
    epoch: i32,
    max_bytes: i32,
}

impl Session {
    /// Opens a session at `offset`, and fetches until its partitions are idle.
    async fn idle(world: &World, offset: i64) -> Self {
        let mut session = Self {
            client: world.connect(),
            id: 0,
            epoch: 0,
            max_bytes: i32::MAX,
        };

        session
            .fetch(
                (0..PARTITIONS)
                    .map(|index| position(index, offset))
                    .collect(),
            )
            .await;

        assert_eq!(session.fetch(Vec::new()).await, []);

        session
    }

    fn request(&mut self, changed: Vec<FetchPartition>) -> FetchRequest {
        self.epoch += 1;

        FetchRequest {
            max_wait_ms: i32::try_from(WAIT.as_millis()).unwrap(),
            max_bytes: self.max_bytes,
            session_id: self.id,
            session_epoch: self.epoch - 1,
            ..fetch_request(TOPIC, Uuid::ZERO, changed)
        }
    }

    async fn fetch(&mut self, changed: Vec<FetchPartition>) -> Vec<PartitionData> {
        let request = self.request(changed);
        let response: FetchResponse = self
            .client
            .call(ApiKey::Fetch, VERSION, &request)
            .await
            .unwrap();
        assert_eq!(response.error_code, 0);

        self.id = response.session_id;
        partitions(&response).into_iter().cloned().collect()
    }

    /// Fetches, and makes a change after a second. Also returns how long the response has taken.
    async fn fetch_during(
        &mut self,
        change: impl Future<Output = ()>,
    ) -> (Vec<PartitionData>, Duration) {
        let started = Instant::now();
        let fetch = async { (self.fetch(Vec::new()).await, started.elapsed()) };
        let later = async {
            sleep(SECOND).await;
            change.await;
        };
        tokio::join!(fetch, later).0
    }
}

async fn produce(client: &mut Client, partition: i32) {
    client
        .produce(TOPIC, partition, &["a".to_owned()])
        .await
        .unwrap()
        .unwrap();
}

fn with_records(partitions: &[PartitionData]) -> Vec<i32> {
    partitions
        .iter()
        .filter(|it| size(it) > 0)
        .map(|it| it.partition_index)
        .collect()
}

/// How many partitions all fetches have visited.
async fn visits(node: &Node) -> String {
    let families = node.monitor().scrape().await;
    let family = families
        .iter()
        .find(|it| it.definition.name.ends_with("_totalfetchrequests_total"))
        .unwrap();
    let Value::Number(count) = family
        .samples
        .iter()
        .find(|it| *it.labels == [TOPIC])
        .unwrap()
        .value
    else {
        panic!()
    };

    count.to_string()
}

#[test]
fn fetch_visits_only_partitions_with_news() {
    simulate(1, |mut world: World| async move {
        let node = world.start().await;
        let mut admin = world.connect();
        admin.create_topic(TOPIC, PARTITIONS, &[]).await.unwrap();

        let mut session = Session::idle(&world, 0).await;
        assert_eq!(visits(&node).await, "40");

        let (found, waited) = session.fetch_during(async {}).await;
        assert!(
            found.is_empty() && waited >= WAIT,
            "a fetch of idle partitions waits: {found:?} after {waited:?}"
        );
        assert_eq!(visits(&node).await, "40");

        let (found, waited) = session.fetch_during(produce(&mut admin, 7)).await;
        assert_eq!(with_records(&found), [7]);
        assert!(waited < 2 * SECOND, "{waited:?}");
        assert_eq!(visits(&node).await, "41");

        // The client has not moved on, so it gets the record again.
        produce(&mut admin, 3).await;
        assert_eq!(with_records(&session.fetch(Vec::new()).await), [3, 7]);
        assert_eq!(
            session.fetch(vec![position(3, 1), position(7, 1)]).await,
            []
        );
        assert_eq!(visits(&node).await, "45");

        assert_eq!(
            with_records(&session.fetch(vec![position(3, 0)]).await),
            [3],
            "a client may go back"
        );

        node.shutdown().await;
    });
}

#[test]
fn partitions_that_did_not_fit_into_a_response_come_before_a_busy_one() {
    simulate(2, |mut world: World| async move {
        let node = world.start().await;
        let mut admin = world.connect();
        admin.create_topic(TOPIC, PARTITIONS, &[]).await.unwrap();

        let mut session = Session::idle(&world, 0).await;

        for partition in [0, 0, 5, 9] {
            produce(&mut admin, partition).await;
        }

        session.max_bytes = 1;
        assert_eq!(with_records(&session.fetch(Vec::new()).await), [0]);
        assert_eq!(
            with_records(&session.fetch(vec![position(0, 1)]).await),
            [5]
        );
        assert_eq!(
            with_records(&session.fetch(vec![position(5, 1)]).await),
            [9]
        );
        assert_eq!(
            with_records(&session.fetch(vec![position(9, 1)]).await),
            [0]
        );

        node.shutdown().await;
    });
}

#[test]
fn new_log_start_and_deletion_of_idle_partitions_are_reported() {
    simulate(3, |mut world: World| async move {
        let node = world.start().await;
        let mut admin = world.connect();
        admin
            .create_topic(TOPIC, PARTITIONS, &[("retention.ms", "-1")])
            .await
            .unwrap();

        for partition in 0..PARTITIONS {
            produce(&mut admin, partition).await;
        }

        let mut session = Session::idle(&world, 1).await;
        let starts = |found: &[PartitionData]| -> Vec<_> {
            found
                .iter()
                .map(|it| (it.partition_index, it.log_start_offset))
                .collect()
        };

        assert_eq!(delete_one(&mut admin, TOPIC, 4, 1).await, (1, 0));
        assert_eq!(starts(&session.fetch(Vec::new()).await), [(4, 1)]);

        assert_eq!(
            admin
                .set_config(2, TOPIC, "retention.ms", "1")
                .await
                .unwrap(),
            None
        );

        let mut expired = Vec::new();
        // Retention is checked every five minutes.
        for _ in 0..7 {
            expired.extend(starts(&session.fetch(Vec::new()).await));
        }

        expired.sort_unstable();

        assert_eq!(
            expired,
            (0..PARTITIONS)
                .filter(|index| *index != 4)
                .map(|index| (index, 1))
                .collect::<Vec<_>>()
        );

        assert_eq!(session.fetch(Vec::new()).await, []);

        let delete = async {
            let topics = vec![DeleteTopicState {
                name: Some(TOPIC.to_owned()),
                topic_id: Uuid::ZERO,
            }];
            let request = DeleteTopicsRequest {
                topics,
                timeout_ms: 10_000,
                ..DeleteTopicsRequest::default()
            };
            let _: DeleteTopicsResponse =
                admin.call(ApiKey::DeleteTopics, 6, &request).await.unwrap();
        };

        let (found, waited) = session.fetch_during(delete).await;
        assert_eq!(
            found[0].error_code,
            ErrorCode::UnknownTopicOrPartition.code()
        );
        assert!(waited < 2 * SECOND, "{waited:?}");

        node.shutdown().await;
    });
}

#[test]
fn idle_partitions_are_denied_once_an_acl_says_so() {
    const READ: i8 = 3;
    const DENY: i8 = 2;

    simulate(4, |mut world: World| async move {
        world.configure(&format!(
            "{AUTHORIZER}allow.everyone.if.no.acl.found=true\n"
        ));

        let node = world.start().await;
        let mut admin = world.connect();
        admin.create_topic(TOPIC, PARTITIONS, &[]).await.unwrap();

        let mut session = Session::idle(&world, 0).await;
        assert_eq!(session.fetch(Vec::new()).await, []);
        assert_eq!(
            visits(&node).await,
            "40",
            "an authorizer alone keeps no partition active"
        );

        let request = CreateAclsRequest {
            creations: vec![rule(READ, DENY, TOPIC)],
        };
        let created: CreateAclsResponse =
            admin.call(ApiKey::CreateAcls, 3, &request).await.unwrap();
        assert_eq!(created.results[0].error_code, 0);

        let errors: Vec<_> = session
            .fetch(Vec::new())
            .await
            .iter()
            .map(|it| it.error_code)
            .collect();

        assert_eq!(errors, [ErrorCode::TopicAuthorizationFailed.code(); 20]);

        node.shutdown().await;
    });
}

#[test]
fn abandoned_request_takes_no_mark_from_its_successor() {
    simulate(5, |mut world: World| async move {
        let node = world.start().await;
        let mut admin = world.connect();
        admin.create_topic(TOPIC, PARTITIONS, &[]).await.unwrap();

        let mut session = Session::idle(&world, 0).await;
        let mut other = world.connect();
        let abandoned = session.request(Vec::new());
        other
            .send(ApiKey::Fetch, VERSION, &abandoned)
            .await
            .unwrap();
        sleep(SECOND).await;

        let (found, waited) = session.fetch_during(produce(&mut admin, 2)).await;
        assert_eq!(with_records(&found), [2]);
        assert!(waited < 2 * SECOND, "{waited:?}");

        node.shutdown().await;
    });
}
