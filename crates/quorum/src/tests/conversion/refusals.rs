//! A step that is not safe is refused, and changes no file.

use std::path::Path;
use std::sync::Arc;

use dohle_controller::Requester;
use dohle_metadata::features::{COMBINED_NODE, METADATA_VERSION, READABLE_RECORDS, WAY_BACK};
use dohle_metadata::{FeatureRange, config_resource_type};
use dohle_model::Uuid;
use dohle_protocol::messages::controller_registration_request::Feature;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::{
    BrokerRegistrationRequest, ControllerRegistrationRequest, IncrementalAlterConfigsRequest,
    RemoveRaftVoterRequest, UpdateFeaturesRequest,
};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::records::metadata::{
    BeginTransactionRecord, ConfigRecord, FeatureLevelRecord, MetadataRecord, RegisterBrokerRecord,
    TopicRecord, ZkMigrationStateRecord,
};
use dohle_seams::Disk;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::kraft::dohle_broker;
use super::{Cluster, STEP, files};
use crate::consensus::lost_entries;
use crate::kraft::adoption::AdoptedVoter;
use crate::tests::adoption::{open_store, registration_with_bucket};
use crate::tests::chaos::founder;
use crate::tests::{Machine, registration, simulate};
use crate::{ControllerHandle, Release, ReleaseTarget, ReleasedLog};

impl Cluster {
    /// Three fixed voters that run this broker.
    pub(super) async fn converted(seed: u64) -> Self {
        Self::converted_quorum(seed, false).await
    }

    async fn converted_quorum(seed: u64, is_dynamic: bool) -> Self {
        let mut cluster = Self::new(seed, 3, is_dynamic, Arc::default());
        cluster.commit().await;

        for node in 1..=3 {
            cluster.convert(node).await;
        }

        cluster.commit().await;
        cluster
    }

    fn controller(&self) -> ControllerHandle {
        self.dohle_leader().unwrap().1.controller()
    }

    /// Registers the running voters as their nodes do, with `more` features.
    pub(super) async fn register_all(&mut self, more: &[(&'static str, FeatureRange)]) {
        self.register_all_as(&[&[WAY_BACK], more].concat()).await;
    }

    /// The same without the mark of a voter that can go back, unless `more` has it.
    pub(super) async fn register_all_as(&mut self, more: &[(&'static str, FeatureRange)]) {
        for (node, (quorum, _)) in &self.dohle {
            let ranges = quorum
                .service()
                .way_back()
                .unwrap()
                .supported_features()
                .into_iter();

            let features = ranges
                .chain([READABLE_RECORDS])
                .chain(more.iter().copied())
                .map(|(name, range)| Feature {
                    name: name.to_owned(),
                    min_supported_version: range.min,
                    max_supported_version: range.max,
                });

            let incarnation_id = Uuid(u128::from(self.randomness.next()).to_be_bytes());
            let controller_id = i32::from(*node);
            let features = features.collect();
            let request = ControllerRegistrationRequest {
                controller_id,
                incarnation_id,
                features,
                ..Default::default()
            };

            assert_eq!(
                self.controller()
                    .ask_here(request, Requester::Node)
                    .await
                    .unwrap()
                    .error_code,
                0
            );
        }

        self.pass(4).await;
    }

    #[track_caller]
    fn check_refusal<T: std::fmt::Debug>(
        &self,
        node: u16,
        command: fn(&Self, u16) -> Result<T, String>,
        words: &str,
    ) {
        let before = files(&self.disk(node), Path::new("/data"));
        let refusal = command(self, node).unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
        assert!(
            files(&self.disk(node), Path::new("/data")) == before,
            "files have changed: {refusal}"
        );
    }

    /// Lets the leader append an entry that no other voter gets, and stops it. Returns its id.
    async fn stop_leader_with_uncommitted_entry(&mut self) -> u16 {
        let leader = self.dohle_leader().unwrap().0;
        (1..=3).for_each(|other| self.wire.cut(leader, other));
        self.change();
        self.pass(1).await;
        self.stop(leader).await;
        leader
    }
}

fn feature(name: &str, feature_level: i16) -> MetadataRecord {
    FeatureLevelRecord {
        name: name.to_owned(),
        feature_level,
    }
    .into()
}

#[test]
fn metadata_that_the_quorum_could_not_continue_is_not_adopted() {
    let resource_name = "old".to_owned();
    let name = "remote.storage.enable".to_owned();
    let value = Some("true".to_owned());
    let tiered = vec![
        TopicRecord {
            name: resource_name.clone(),
            topic_id: Uuid([1; 16]),
        }
        .into(),
        ConfigRecord {
            resource_type: config_resource_type::TOPIC,
            resource_name,
            name,
            value,
        }
        .into(),
    ];

    let cases: [(Vec<MetadataRecord>, &str); 7] = [
        (
            vec![
                RegisterBrokerRecord {
                    broker_id: 7,
                    broker_epoch: 6,
                    ..Default::default()
                }
                .into(),
            ],
            "brokers [7] still run Apache Kafka",
        ),
        (vec![feature(METADATA_VERSION, 20)], "only from 21 on"),
        (
            vec![feature(METADATA_VERSION, 34)],
            "metadata.version is finalized at level 34",
        ),
        (
            vec![feature("later.version", 1)],
            "later.version is finalized at level 1",
        ),
        (tiered, "tiered storage (remote.storage.enable of old)"),
        (
            vec![BeginTransactionRecord::default().into()],
            "a metadata transaction is open",
        ),
        (
            vec![
                ZkMigrationStateRecord {
                    zk_migration_state: 1,
                }
                .into(),
            ],
            "migration from ZooKeeper is unfinished",
        ),
    ];

    for (records, words) in cases {
        simulate(1, async {
            let mut cluster = Cluster::new(1, 3, false, Arc::default());
            cluster.kraft.voters.get_mut(&1).unwrap().append(records);
            cluster.stop(1).await;
            cluster.check_refusal(1, Cluster::adopt, words);
        });
    }
}

#[test]
fn torn_log_is_not_adopted() {
    simulate(2, async {
        let mut cluster = Cluster::new(2, 3, false, Arc::default());
        cluster.stop(1).await;

        let disk = cluster.disk(1);
        let path = Machine::folder().join("00000000000000000000.log");
        disk.replace_file(
            &path,
            disk.read_to_end(&path).unwrap().split_last().unwrap().1,
        )
        .unwrap();
        cluster.check_refusal(1, Cluster::adopt, "start it once, shut it down cleanly");
    });
}

#[test]
fn voter_is_adopted_only_with_the_voters_that_kafka_has() {
    simulate(3, async {
        let mut cluster = Cluster::new(3, 3, false, Arc::default());
        cluster.stop(1).await;

        cluster
            .machines
            .get_mut(&1)
            .unwrap()
            .config
            .static_voters
            .truncate(1);

        cluster.check_refusal(
            1,
            Cluster::adopt,
            "lists [1], but Apache Kafka has last run with the voters [1, 2, 3]",
        );

        let mut cluster = Cluster::new(3, 3, true, Arc::default());
        cluster.commit().await;

        let leader = cluster.history.lock().leaders.last_key_value().unwrap().1.0;
        let removed = leader % 3 + 1;
        cluster.kraft.change_voters(removed);
        cluster.commit().await;
        cluster.stop(removed).await;
        cluster.check_refusal(removed, Cluster::adopt, "is not a voter");
    });
}

#[test]
fn uncommitted_end_is_dropped_only_after_kafka_has_committed_in_a_later_epoch() {
    simulate(4, async {
        let mut cluster = Cluster::converted(4).await;
        let last = cluster.stop_leader_with_uncommitted_entry().await;
        cluster.check_refusal(last, Cluster::release, "not known to be committed");

        for other in (1..=3).filter(|other| *other != last) {
            cluster.stop(other).await;
            assert_eq!(
                cluster.release(other),
                Ok(Some(ReleasedLog::Checkpoint { dropped: 0 }))
            );

            cluster.start(other).await;
        }

        cluster.commit().await;
        cluster.check_refusal(last, Cluster::release, "not known to be committed");

        (1..=3).for_each(|other| cluster.wire.mend(last, other));
        cluster.start(last).await;
        cluster.pass(20).await;
        cluster.crash(last).await;
        cluster.check_refusal(last, Cluster::finalize, "are not known to run Dohle");
        cluster.check_refusal(last, Cluster::may_merge, "Dohle does not lead");

        assert_eq!(
            cluster.release(last),
            Ok(Some(ReleasedLog::Checkpoint { dropped: 1 }))
        );

        cluster.start(last).await;
        cluster.commit().await;
    });
}

#[test]
fn voter_that_stops_under_load_can_be_released() {
    for seed in 0..3 {
        simulate(seed, async {
            let mut cluster = Cluster::converted(seed).await;
            cluster.wire.delay(seed, STEP / 2);

            // The second is needed for every commit until it stops.
            for node in [cluster.dohle_leader().unwrap().0, 0] {
                let node = if node == 0 {
                    *cluster.dohle.keys().next().unwrap()
                } else {
                    node
                };
                let (quorum, watching) = cluster.dohle.remove(&node).unwrap();

                let load = async {
                    loop {
                        cluster.change();
                        tokio::time::sleep(STEP / 10).await;
                    }
                };

                tokio::select! {
                    () = load => {}
                    () = async { tokio::time::sleep(STEP).await; quorum.hand_over().await } => {}
                }

                cluster.change();
                cluster.pass(2).await;
                cluster.dohle.insert(node, (quorum, watching));
                cluster.stop(node).await;
                assert_eq!(
                    cluster.release(node),
                    Ok(Some(ReleasedLog::Checkpoint { dropped: 0 })),
                    "seed {seed}"
                );
            }
        });
    }
}

#[test]
fn voter_is_not_released_between_the_two_steps_of_a_change_of_voters() {
    simulate(5, async {
        let mut cluster = Cluster::converted_quorum(5, true).await;
        let (leader, changes) = cluster
            .dohle_leader()
            .map(|(node, quorum)| (node, quorum.service().changes))
            .unwrap();
        cluster.wire.delay(5, STEP / 5);

        let removed = leader % 3 + 1;
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: removed.into(),
            voter_directory_id: founder(removed).directory.0,
        };

        // The second step is not taken once nobody waits for the first.
        let _turn = {
            assert!(timeout(STEP / 50, changes.respond(&request)).await.is_err());
            changes.one_at_a_time.lock().await
        };
        cluster.pass(4).await;
        cluster.stop(removed).await;

        cluster.check_refusal(
            removed,
            Cluster::release,
            "a change of the voters is unfinished",
        );
    });
}

#[test]
fn voter_that_has_lost_entries_is_not_released() {
    simulate(6, async {
        let mut cluster = Cluster::converted(6).await;
        cluster.stop(1).await;

        cluster
            .disk(1)
            .replace_file(
                &Machine::folder().join(lost_entries::FILE),
                b"0\n1\n50 1000\n",
            )
            .unwrap();

        cluster.check_refusal(
            1,
            Cluster::release,
            "lacks entries of the metadata log that it had confirmed",
        );
    });
}

#[test]
fn voter_is_released_only_with_the_voters_that_the_quorum_has() {
    simulate(11, async {
        let mut unchanged = Cluster::new(11, 3, false, Arc::default());
        unchanged.stop(1).await;
        unchanged.adopt(1).unwrap();

        for mut cluster in [unchanged, Cluster::converted(11).await] {
            cluster.stop(1).await;

            for (kept, words) in [
                (
                    1,
                    "lists [1], but the quorum has the fixed voters [1, 2, 3]",
                ),
                (0, "lists [], but"),
            ] {
                cluster
                    .machines
                    .get_mut(&1)
                    .unwrap()
                    .config
                    .static_voters
                    .truncate(kept);

                cluster.check_refusal(1, Cluster::release, words);
            }
        }
    });
}

#[test]
fn only_an_adopted_voter_with_its_former_files_is_released() {
    simulate(12, async {
        let mut cluster = Cluster::new(12, 3, false, Arc::default());
        cluster.commit().await;
        cluster.stop(1).await;
        cluster.check_refusal(
            1,
            Cluster::release,
            "holds the metadata of an Apache Kafka already",
        );
        cluster.adopt(1).unwrap();

        let as_single_node = |cluster: &Cluster, node| {
            let disk = cluster.disk(node) as Arc<dyn Disk>;
            let target = ReleaseTarget::default();
            let release = Release::plan(
                &disk,
                Path::new("/data"),
                founder(node),
                &target,
                &open_store(&cluster.disk(node)),
            );

            release.map_err(|error| error.to_string())
        };

        cluster.check_refusal(1, as_single_node, "the nodes [1] have both roles");

        let disk = cluster.disk(1);
        let folder = Machine::folder();
        let segment = folder.join("kafka/00000000000000000000.log");
        let log = disk.read_to_end(&segment).unwrap();
        disk.replace_file(
            &segment,
            &log[..BatchHeader::decode(&log).unwrap().size_bytes()],
        )
        .unwrap();

        cluster.check_refusal(
            1,
            Cluster::release,
            "the log is not the one that was adopted",
        );
        disk.remove_file(&folder.join("adopted-voter")).unwrap();
        cluster.check_refusal(1, Cluster::release, "was not adopted from a voter");
    });
}

#[test]
fn metadata_that_the_former_kafka_could_not_continue_is_not_released() {
    simulate(13, async {
        let mut cluster = Cluster::new(13, 1, false, Arc::default());
        cluster
            .kraft
            .voters
            .get_mut(&1)
            .unwrap()
            .append(vec![dohle_broker(7, 1000).into()]);

        cluster.convert(1).await;
        cluster.commit().await;
        cluster.stop(1).await;
        cluster.check_refusal(1, Cluster::release, "a broker epoch lies beyond the end");

        let disk = cluster.disk(1);
        let folder = Machine::folder();
        let mut adopted = AdoptedVoter::read(&*disk, &folder).unwrap().unwrap();
        adopted
            .highest_levels
            .insert(METADATA_VERSION.to_owned(), 25);

        adopted.write(&*disk, &folder).unwrap();
        cluster.check_refusal(
            1,
            Cluster::release,
            "metadata.version is at level 29, but the former Apache Kafka",
        );
    });
}

#[test]
fn no_voter_is_released_while_one_has_both_roles() {
    simulate(7, async {
        let mut cluster = Cluster::converted(7).await;
        cluster.register_all(&[COMBINED_NODE]).await;
        cluster.stop(1).await;
        cluster.check_refusal(1, Cluster::release, "the nodes [1, 2, 3] have both roles");
    });
}

#[test]
fn no_voter_is_released_while_a_broker_has_a_bucket() {
    simulate(7, async {
        let mut cluster = Cluster::converted(7).await;
        let request = BrokerRegistrationRequest {
            broker_id: 100,
            ..registration_with_bucket(1)
        };
        assert_eq!(
            cluster
                .controller()
                .ask_here(request, Requester::Node)
                .await
                .unwrap()
                .error_code,
            0
        );

        cluster.register_all(&[]).await;
        cluster.stop(1).await;
        cluster.check_refusal(1, Cluster::release, "the brokers [100] have remote storage");
    });
}

#[test]
fn voter_is_not_released_once_another_is_finalized() {
    simulate(7, async {
        let mut cluster = Cluster::converted(7).await;
        cluster.register_all_as(&[]).await;
        cluster.stop(1).await;
        cluster.check_refusal(1, Cluster::release, "the voters [2, 3] cannot return");
    });
}

#[test]
fn way_back_ends_only_after_all_voters_are_converted() {
    simulate(8, async {
        let mut cluster = Cluster::new(8, 3, false, Arc::default());
        cluster.commit().await;
        cluster.stop(1).await;
        cluster.check_refusal(1, Cluster::finalize, "nothing to finalize");
        cluster.adopt(1).unwrap();
        cluster.check_refusal(1, Cluster::may_merge, "Dohle does not lead");
        cluster.start(1).await;
        cluster.convert(2).await;
        cluster.commit().await;
        cluster.register_all(&[]).await;
        cluster.stop(1).await;

        cluster.check_refusal(
            1,
            Cluster::finalize,
            "the voters [3] are not known to run Dohle",
        );

        cluster.start(1).await;
        cluster.convert(3).await;
        cluster.commit().await;
        cluster.register_all(&[]).await;
        cluster.stop(1).await;
        cluster.may_merge(1).unwrap();
        cluster.finalize(1).unwrap();
        cluster.check_refusal(1, Cluster::release, "was finalized");
    });
}

/// Kafka's last voter stands for election in vain, and so reaches the epoch in which this broker leads.
#[test]
fn last_voter_may_be_merged_although_kafka_has_reached_the_same_epoch() {
    simulate(8, async {
        let mut cluster = Cluster::new(8, 3, false, Arc::default());
        cluster.commit().await;
        cluster.convert(1).await;
        cluster.convert(2).await;
        cluster.commit().await;

        let term = cluster
            .dohle_leader()
            .unwrap()
            .1
            .active_in()
            .borrow()
            .unwrap();

        cluster
            .kraft
            .voters
            .get_mut(&3)
            .unwrap()
            .learn(term.try_into().unwrap());

        cluster.convert(3).await;
        cluster.commit().await;
        cluster.pass(20).await;
        cluster.stop(3).await;
        assert_eq!(
            *cluster.dohle_leader().unwrap().1.active_in().borrow(),
            Some(term)
        );

        cluster.may_merge(3).unwrap();
    });
}

#[test]
fn nothing_is_written_that_the_former_kafka_cannot_read() {
    simulate(9, async {
        let mut cluster = Cluster::converted(9).await;
        cluster.register_all(&[]).await;

        let controller = cluster.controller();
        let update = FeatureUpdateKey {
            feature: METADATA_VERSION.to_owned(),
            max_version_level: 31,
            upgrade_type: 1,
            ..Default::default()
        };

        let request = UpdateFeaturesRequest {
            feature_updates: vec![update],
            ..Default::default()
        };
        let refusal = controller
            .ask_here(request, Requester::Node)
            .await
            .unwrap()
            .error_message
            .unwrap();

        assert!(
            refusal.contains("Controller 1 can still return to an Apache Kafka without this level"),
            "{refusal}"
        );

        // Like Kafka 3.9, the model has no `group.version`.
        let configs = vec![AlterableConfig {
            name: "consumer.session.timeout.ms".to_owned(),
            config_operation: 0,
            value: Some("50000".to_owned()),
        }];
        let resource = AlterConfigsResource {
            resource_type: config_resource_type::GROUP,
            resource_name: "g".to_owned(),
            configs,
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: false,
        };

        let refusal = controller
            .ask_here(request, Requester::Node)
            .await
            .unwrap()
            .responses
            .remove(0)
            .error_message
            .unwrap();

        assert!(
            refusal.contains("can still return to Kafka 3.9"),
            "{refusal}"
        );
    });
}

#[test]
fn broker_epochs_stay_at_or_below_the_index_of_their_entry() {
    simulate(10, async {
        let cluster = Cluster::converted(10).await;
        let controller = cluster.controller();
        let register = |id: u8| {
            let request = BrokerRegistrationRequest {
                broker_id: id.into(),
                log_dirs: vec![Uuid([id; 16])],
                ..registration(id)
            };
            controller.ask_here(request, Requester::Node)
        };

        let responses = join_all((100..160).map(register)).await;
        assert!(
            responses
                .into_iter()
                .all(|response| response.unwrap().error_code == 0)
        );

        let image = controller.image();
        assert!(
            image
                .brokers()
                .all(|broker| broker.epoch.0 <= broker.registered_at),
            "{:?}",
            image.brokers().last()
        );
    });
}
