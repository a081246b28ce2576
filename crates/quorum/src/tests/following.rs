//! A broker that follows the metadata of a quorum in another process.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use dohle_controller::Requester;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::describe_quorum_response::{PartitionData, TopicData};
use dohle_protocol::messages::{
    CreateTopicsRequest, DescribeQuorumResponse, FollowMetadataRequest, FollowMetadataResponse,
};
use dohle_protocol::{ApiKey, Message, Reader};
use dohle_seams::Disk;
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use dohle_security::{ClientIdentity, Principal};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::wire::encode;
use super::{CLUSTER_ID, Machine, copy_of, create_topic, join, simulate};
use crate::store::metadata_copy::BrokerFiles;
use crate::{
    ControllerCall, ControllerHandle, ControllerLink, ControllerResponse, MetadataFeed,
    MetadataFollower, QuorumError, StoppedNode,
};

/// A link without a network. It can be cut.
#[derive(Debug)]
struct Link {
    /// The controller that is running now.
    end: Mutex<(MetadataFeed, ControllerHandle)>,
    is_cut: Mutex<bool>,
    /// Whose request was the last change.
    last_client: Mutex<Option<ClientIdentity>>,
}

impl ControllerLink for Link {
    fn send(
        &self,
        call: ControllerCall,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, QuorumError>> {
        let version = call.versions.max;
        let body = call.body(call.versions.max);
        let ControllerCall {
            api_key, client, ..
        } = call;

        Box::pin(async move {
            if *self.is_cut.lock() {
                return Err(QuorumError::Unreachable("cut".to_owned()));
            }

            let mut reader = Reader::new(&body);
            let (feed, controller) = self.end.lock().clone();
            let answer = async {
                match api_key {
                    ApiKey::FollowMetadata => {
                        let request = FollowMetadataRequest::decode(&mut reader, version).unwrap();
                        Ok::<_, QuorumError>(encode(&feed.follow(request).await, version))
                    }
                    ApiKey::CreateTopics => {
                        *self.last_client.lock() = client;

                        let request = CreateTopicsRequest::decode(&mut reader, version).unwrap();
                        Ok(encode(
                            &controller.ask_here(request, Requester::Node).await?,
                            version,
                        ))
                    }
                    ApiKey::DescribeQuorum => {
                        let high_watermark = controller.quorum_state()?.high_watermark;
                        let partitions = vec![PartitionData {
                            high_watermark,
                            ..Default::default()
                        }];
                        let topics = vec![TopicData {
                            partitions,
                            ..Default::default()
                        }];

                        Ok(encode(
                            &DescribeQuorumResponse {
                                topics,
                                ..Default::default()
                            },
                            version,
                        ))
                    }
                    other => panic!("{other:?}"),
                }
            };

            let body = timeout_at(deadline, answer)
                .await
                .map_err(|_| QuorumError::TimedOut)??;
            Ok(ControllerResponse {
                body,
                version,
                metadata_offset: None,
                is_repeated: false,
            })
        })
    }
}

struct Cluster {
    machine: Machine,
    quorum: crate::Quorum,
    link: Arc<Link>,
}

impl Cluster {
    async fn start(seed: u64) -> Self {
        let mut machine = Machine::new(seed);
        let quorum = machine.start().await;
        let link = Link {
            end: Mutex::new((quorum.feed(), quorum.controller())),
            is_cut: Mutex::new(false),
            last_client: Mutex::default(),
        };

        Self {
            machine,
            quorum,
            link: Arc::new(link),
        }
    }

    fn follower(&self, cluster_id: &str) -> MetadataFollower {
        let link = Arc::clone(&self.link) as Arc<dyn ControllerLink>;
        MetadataFollower::start(
            link,
            &self.machine.environment(),
            &self.machine.config,
            cluster_id,
        )
    }

    /// Starts a broker that keeps its copy of the metadata on the disk of `machine`.
    fn broker(&self, machine: &Machine) -> MetadataFollower {
        machine
            .disk
            .create_directories(&machine.config.metadata_log_dir)
            .unwrap();
        let link = Arc::clone(&self.link) as Arc<dyn ControllerLink>;
        MetadataFollower::start(link, &machine.environment(), &machine.config, CLUSTER_ID)
    }

    /// Restores the controller from an older copy of its disk.
    async fn restore(&mut self, disk: Arc<SimulatedDisk>) {
        *self.link.is_cut.lock() = true;
        self.machine.disk = disk;

        let restored = self.machine.start().await;
        *self.link.end.lock() = (restored.feed(), restored.controller());
        std::mem::replace(&mut self.quorum, restored)
            .shutdown()
            .await;
    }

    /// Waits until a follower has caught up with the quorum, and checks that their metadata is equal.
    async fn caught_up(&self, follower: &MetadataFollower) {
        let mut subscription = follower.subscribe();
        let expected = self.quorum.controller().image();
        let caught_up = async {
            while subscription.image().metadata_offset() < expected.metadata_offset() {
                subscription.next().await.unwrap();
            }
        };
        timeout(Duration::from_secs(5), caught_up)
            .await
            .expect("the follower catches up");
        assert_eq!(subscription.image(), expected);
    }
}

#[test]
fn follower_has_the_same_metadata_as_the_quorum() {
    for seed in 0..5 {
        simulate(seed, async {
            let cluster = Cluster::start(seed).await;
            let controller = cluster.quorum.controller();
            join(&controller, 1).await;

            let early = cluster.follower(CLUSTER_ID);
            for n in 0..60 {
                create_topic(&controller, &format!("t{n}")).await.unwrap();
                if n % 20 == 0 {
                    cluster.caught_up(&early).await;
                }
            }

            // The first entries are no longer kept, so this follower starts with a snapshot.
            let late = cluster.follower(CLUSTER_ID);
            cluster.caught_up(&late).await;
            cluster.caught_up(&early).await;
        });
    }
}

/// As when a broker with many partitions fails. A snapshot for each of the others would take far longer.
#[test]
fn large_entry_is_kept_until_half_as_many_records_as_partitions_have_followed() {
    simulate(11, async {
        let cluster = Cluster::start(11).await;
        let controller = cluster.quorum.controller();
        let feed = cluster.quorum.feed();
        join(&controller, 1).await;

        let offset = controller.image().metadata_offset();
        let request = FollowMetadataRequest {
            cluster_id: CLUSTER_ID.to_owned(),
            offset,
            ..Default::default()
        };
        let create = async |name: &str, num_partitions| {
            let topic = CreatableTopic {
                name: name.to_owned(),
                num_partitions,
                replication_factor: 1,
                ..Default::default()
            };

            let topics = CreateTopicsRequest {
                topics: vec![topic],
                timeout_ms: 30_000,
                ..Default::default()
            };
            assert_eq!(
                controller.ask(topics).await.unwrap().topics[0].error_code,
                0
            );

            feed.follow(request.clone()).await
        };

        let first = create("a", 400).await;
        assert_eq!((first.entries.len(), first.snapshot), (1, None));

        let second = create("b", 300).await;
        assert_eq!((second.entries.len(), second.snapshot), (2, None));
        assert_eq!(
            first.entries[0].records.as_ptr(),
            second.entries[0].records.as_ptr(),
            "it is encoded once"
        );
        assert!(create("c", 200).await.snapshot.is_some());
    });
}

#[test]
fn brokers_that_start_together_share_a_snapshot_and_get_the_later_entries() {
    simulate(12, async {
        let cluster = Cluster::start(12).await;
        let controller = cluster.quorum.controller();
        let feed = cluster.link.end.lock().0.clone();
        join(&controller, 1).await;

        for n in 0..60 {
            create_topic(&controller, &format!("t{n}")).await.unwrap();
        }

        let request = FollowMetadataRequest {
            cluster_id: CLUSTER_ID.to_owned(),
            offset: -1,
            ..Default::default()
        };
        let (first, second) =
            tokio::join!(feed.follow(request.clone()), feed.follow(request.clone()));
        create_topic(&controller, "later").await.unwrap();

        let third = feed.follow(request.clone()).await;
        let address =
            |response: &FollowMetadataResponse| response.snapshot.as_ref().unwrap().as_ptr();
        assert_eq!([address(&second), address(&third)], [address(&first); 2]);
        assert_eq!(
            (third.entries.len(), third.committed_offset),
            (1, controller.image().metadata_offset())
        );

        cluster.caught_up(&cluster.follower(CLUSTER_ID)).await;

        sleep(Duration::from_secs(31)).await;

        let fourth = feed.follow(request).await;
        assert!(
            address(&fourth) != address(&first) && fourth.entries.is_empty(),
            "the first one is still kept"
        );
    });
}

#[test]
fn follower_keeps_its_metadata_without_a_controller_and_catches_up_later() {
    simulate(7, async {
        let cluster = Cluster::start(7).await;
        let controller = cluster.quorum.controller();
        join(&controller, 1).await;

        let follower = cluster.follower(CLUSTER_ID);
        cluster.caught_up(&follower).await;

        let known = follower.controller().image();
        *cluster.link.is_cut.lock() = true;
        sleep(Duration::from_secs(2)).await;
        create_topic(&controller, "meanwhile").await.unwrap();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(follower.controller().image(), known);

        *cluster.link.is_cut.lock() = false;
        cluster.caught_up(&follower).await;
    });
}

#[test]
fn committed_offset_covers_changes_made_through_a_link() {
    simulate(8, async {
        let cluster = Cluster::start(8).await;
        join(&cluster.quorum.controller(), 1).await;

        let follower = cluster.follower(CLUSTER_ID);
        let controller = follower.controller();
        create_topic(&controller, "orders").await.unwrap();

        let committed = controller.committed_offset().await.unwrap();
        assert!(
            committed
                >= cluster
                    .quorum
                    .controller()
                    .image()
                    .topic("orders")
                    .map_or(i64::MAX, |_| 0)
        );

        cluster.caught_up(&follower).await;
        assert!(controller.image().metadata_offset() >= committed);
        assert!(controller.image().topic("orders").is_some());
    });
}

#[test]
fn only_forwarded_requests_name_a_client() {
    simulate(10, async {
        let cluster = Cluster::start(10).await;
        join(&cluster.quorum.controller(), 1).await;

        let follower = cluster.follower(CLUSTER_ID);
        let controller = follower.controller();
        let alice = ClientIdentity {
            principal: Principal::new(Principal::USER, "alice"),
            knows_quota_errors: true,
            address: Ipv4Addr::LOCALHOST.into(),
            client_id: Some("console".to_owned()),
        };

        let request = CreateTopicsRequest {
            timeout_ms: 1000,
            ..CreateTopicsRequest::default()
        };
        controller
            .forward(
                request.clone(),
                alice.clone(),
                crate::ControllerRequest::decide,
            )
            .await
            .unwrap();

        assert_eq!(*cluster.link.last_client.lock(), Some(alice));

        controller.ask(request).await.unwrap();
        assert_eq!(*cluster.link.last_client.lock(), None);
    });
}

#[test]
fn follower_of_another_cluster_receives_nothing() {
    simulate(9, async {
        let cluster = Cluster::start(9).await;
        join(&cluster.quorum.controller(), 1).await;
        let stranger = cluster.follower("another-cluster");
        sleep(Duration::from_secs(5)).await;
        assert!(stranger.controller().image().is_empty());
    });
}

/// The controller is restored from a backup while brokers follow it. They return when it lacks entries that they have,
/// when it has others in their place, or as if nothing had happened. None may go on with metadata that the controller
/// no longer has.
#[test]
fn follower_stops_if_the_controller_has_lost_metadata_that_it_has() {
    let mut stopped = 0;
    for seed in 0..60 {
        stopped += simulate(seed, async {
            let randomness = SeededRandomness::new(seed);
            let below = |end: u64| randomness.next() % end;
            let mut cluster = Cluster::start(seed).await;
            join(&cluster.quorum.controller(), 1).await;

            for number in 0..below(3) {
                create_topic(&cluster.quorum.controller(), &format!("kept-{number}"))
                    .await
                    .unwrap();
            }

            let broker = Machine::new(seed);
            let follower = cluster.broker(&broker);
            cluster.caught_up(&follower).await;

            let copy = copy_of(&cluster.machine.disk, seed);
            let lost = below(4);
            for number in 0..lost {
                create_topic(&cluster.quorum.controller(), &format!("lost-{number}"))
                    .await
                    .unwrap();
            }

            cluster.caught_up(&follower).await;
            cluster.restore(copy).await;

            for number in 0..below(50) {
                create_topic(&cluster.quorum.controller(), &format!("new-{number}"))
                    .await
                    .unwrap();
            }

            *cluster.link.is_cut.lock() = false;

            let failure = timeout(Duration::from_secs(2), follower.failed()).await;
            assert_eq!(failure.is_ok(), lost > 0, "seed {seed}: {failure:?}");

            match failure {
                Ok(failure) => assert!(
                    failure
                        .to_string()
                        .contains("restored from an older backup"),
                    "{failure}"
                ),
                Err(_) => cluster.caught_up(&follower).await,
            }

            drop(follower);
            let restarted = cluster.broker(&broker);
            let failure = timeout(Duration::from_secs(2), restarted.failed()).await;
            assert_eq!(
                failure.is_ok(),
                lost > 0,
                "seed {seed}, after a restart: {failure:?}"
            );

            u32::from(lost > 0)
        });
    }

    assert!(
        (10..60).contains(&stopped),
        "{stopped} of 60 runs lost metadata"
    );
}

/// More than a broker takes to write its copy of the metadata.
const UNTIL_COPIED: Duration = Duration::from_secs(3);

fn files_of(broker: &Machine) -> BrokerFiles {
    let directory = broker.config.metadata_log_dir.clone();
    BrokerFiles {
        disk: Arc::clone(&broker.disk) as _,
        directory,
        cluster_id: CLUSTER_ID.to_owned(),
    }
}

/// A controller that was restored while its broker was stopped, and that broker. Only the broker knows the topic
/// `lost`.
async fn restored_behind_its_broker(seed: u64) -> (Cluster, Machine) {
    let mut cluster = Cluster::start(seed).await;
    join(&cluster.quorum.controller(), 1).await;

    let backup = copy_of(&cluster.machine.disk, seed);
    create_topic(&cluster.quorum.controller(), "lost")
        .await
        .unwrap();

    let broker = Machine::new(seed);
    let follower = cluster.broker(&broker);
    sleep(UNTIL_COPIED).await;
    drop(follower);
    cluster.restore(backup).await;
    *cluster.link.is_cut.lock() = false;

    (cluster, broker)
}

#[test]
fn broker_whose_copy_is_ahead_of_the_controller_does_not_start_until_it_joins() {
    for new_topics in [0, 5] {
        simulate(1, async {
            let (cluster, broker) = restored_behind_its_broker(1).await;
            for number in 0..new_topics {
                create_topic(&cluster.quorum.controller(), &format!("new-{number}"))
                    .await
                    .unwrap();
            }

            let refused = cluster.broker(&broker);
            let failure = timeout(UNTIL_COPIED, refused.failed())
                .await
                .unwrap()
                .to_string();
            assert!(
                failure.contains("dohle recover rebuild") && failure.contains("dohle recover join"),
                "{failure}"
            );
            assert!(refused.controller().image().is_empty());

            sleep(UNTIL_COPIED).await;

            let (copy, _) = files_of(&broker).read_copy().unwrap().unwrap();
            assert!(copy.topic("lost").is_some());

            files_of(&broker).set_aside().unwrap();

            let BrokerFiles {
                disk,
                directory,
                cluster_id,
            } = files_of(&broker);
            let stopped = StoppedNode {
                disk,
                directory,
                cluster_id,
            };
            let kept = &stopped.set_aside_paths().unwrap()[0];
            assert_eq!(
                StoppedNode::directory_of_set_aside(kept),
                Some(&*stopped.directory)
            );
            assert_eq!(
                *stopped
                    .set_aside_metadata(kept, &broker.opener())
                    .unwrap()
                    .unwrap()
                    .image,
                copy
            );

            cluster.caught_up(&cluster.broker(&broker)).await;
        });
    }
}

#[test]
fn broker_whose_copy_is_ahead_follows_a_quorum_that_was_rebuilt() {
    simulate(2, async {
        let (mut cluster, broker) = restored_behind_its_broker(2).await;
        let mut stopped = Machine::new(2);
        stopped.disk = copy_of(&cluster.machine.disk, 2);
        stopped.rebuild();
        cluster.restore(stopped.disk).await;
        *cluster.link.is_cut.lock() = false;
        cluster.caught_up(&cluster.broker(&broker)).await;
    });
}

#[test]
fn broker_whose_copy_is_old_or_damaged_starts() {
    simulate(3, async {
        let cluster = Cluster::start(3).await;
        join(&cluster.quorum.controller(), 1).await;

        let broker = Machine::new(3);
        for round in 0..3 {
            let follower = cluster.broker(&broker);
            cluster.caught_up(&follower).await;
            sleep(UNTIL_COPIED).await;
            drop(follower);

            for number in 0..60 {
                create_topic(&cluster.quorum.controller(), &format!("t{round}-{number}"))
                    .await
                    .unwrap();
            }

            if round == 1 {
                broker
                    .disk
                    .flip_bit(&broker.config.metadata_log_dir.join("metadata-copy"), 40);
            }
        }
    });
}
