//! Registration, sessions, unregistration, and producer ids. Error codes are those of a Kafka 4.3.1 controller.

use std::time::Duration;

use dohle_metadata::Image;
use dohle_model::{BrokerEpoch, BrokerId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{
    AllocateProducerIdsRequest, BrokerRegistrationRequest, ControllerRegistrationRequest,
    UnregisterBrokerRequest, UnregisterControllerRequest,
};
use dohle_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord};

use super::cluster::{Cluster, SESSION, directory, feature, listener, registration};
use crate::Requester;

#[test]
fn new_cluster_starts_with_its_feature_level() {
    let mut cluster = Cluster::of(&[]);
    assert_eq!(
        cluster.committed.feature_level("metadata.version"),
        Some(33)
    );

    cluster.controller.activate();
    assert_eq!(cluster.commit(), [], "written only once");

    let level = FeatureLevelRecord {
        name: "metadata.version".to_owned(),
        feature_level: 33,
    };
    assert_eq!(
        cluster.committed.to_records(),
        [MetadataRecord::from(level)]
    );
}

#[test]
fn invalid_registrations_are_rejected() {
    let mut cluster = Cluster::of(&[1]);
    let good = || registration(7, 1);
    let reserved = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9]);
    let mut unknown_protocol = listener("A", 1);
    unknown_protocol.security_protocol = 9;

    for (request, error) in [
        (
            BrokerRegistrationRequest {
                cluster_id: "x".to_owned(),
                ..good()
            },
            ErrorCode::InconsistentClusterId,
        ),
        (
            BrokerRegistrationRequest {
                is_migrating_zk_broker: true,
                ..good()
            },
            ErrorCode::BrokerIdNotRegistered,
        ),
        (
            BrokerRegistrationRequest {
                log_dirs: vec![],
                ..good()
            },
            ErrorCode::InvalidRegistration,
        ),
        (
            BrokerRegistrationRequest {
                log_dirs: vec![reserved],
                ..good()
            },
            ErrorCode::InvalidRegistration,
        ),
        (
            BrokerRegistrationRequest {
                log_dirs: vec![directory(7, 0); 2],
                ..good()
            },
            ErrorCode::InvalidRegistration,
        ),
        (
            BrokerRegistrationRequest {
                log_dirs: vec![directory(1, 0)],
                ..good()
            },
            ErrorCode::InvalidRegistration,
        ),
        (
            BrokerRegistrationRequest {
                features: vec![],
                ..good()
            },
            ErrorCode::InvalidRegistration,
        ),
        (
            BrokerRegistrationRequest {
                features: vec![feature("metadata.version", 7, 20)],
                ..good()
            },
            ErrorCode::UnsupportedVersion,
        ),
        (
            BrokerRegistrationRequest {
                features: vec![
                    feature("metadata.version", 7, 30),
                    feature("group.version", 1, 1),
                ],
                ..good()
            },
            ErrorCode::UnsupportedVersion,
        ),
        (
            BrokerRegistrationRequest {
                broker_id: -1,
                ..good()
            },
            ErrorCode::InvalidRegistration,
        ),
        (
            BrokerRegistrationRequest {
                listeners: vec![unknown_protocol],
                ..good()
            },
            ErrorCode::InvalidRegistration,
        ),
    ] {
        assert_eq!(cluster.register(&request), Err(error), "{request:?}");
        assert!(cluster.committed.broker(BrokerId(7)).is_none());
    }
}

#[test]
fn registration_contains_the_data_sent_by_the_broker() {
    let mut cluster = Cluster::of(&[]);

    let request = BrokerRegistrationRequest {
        listeners: vec![listener("A", 1), listener("B", 2), listener("A", 3)],
        features: vec![
            feature("metadata.version", 7, 33),
            feature("group.version", 0, 1),
        ],
        rack: Some("r".to_owned()),
        log_dirs: vec![directory(7, 0), directory(7, 1)],
        ..registration(7, 1)
    };

    let epoch = cluster.register(&request).unwrap();
    let broker = cluster.committed.broker(BrokerId(7)).unwrap();
    assert!(broker.fenced && !broker.in_controlled_shutdown);
    assert_eq!(
        (broker.epoch, broker.rack.as_deref()),
        (BrokerEpoch(epoch), Some("r"))
    );

    let endpoints: Vec<_> = broker
        .endpoints
        .iter()
        .map(|endpoint| (endpoint.name.as_str(), endpoint.port))
        .collect();
    assert_eq!(
        endpoints,
        [("B", 2), ("A", 3)],
        "the last endpoint of a listener wins"
    );
    assert_eq!(broker.registered_at, cluster.committed.metadata_offset());
    assert_eq!(broker.log_directories.len(), 2);
}

#[test]
fn same_incarnation_can_update_its_registration_and_another_must_wait_for_the_session() {
    let mut cluster = Cluster::of(&[]);
    let epoch = cluster.register(&registration(7, 1)).unwrap();
    let again = cluster.register(&registration(7, 2)).unwrap();
    assert!(
        again > epoch,
        "the first incarnation never sent a heartbeat"
    );

    cluster.heartbeat(7, again, |request| request.want_fence = true);
    assert_eq!(
        cluster.register(&registration(7, 3)),
        Err(ErrorCode::DuplicateBrokerRegistration)
    );

    cluster.heartbeat(7, again, |_| {});

    let amended = BrokerRegistrationRequest {
        listeners: vec![listener("PLAINTEXT", 5)],
        ..registration(7, 2)
    };
    assert_eq!(cluster.register(&amended), Ok(again));

    let broker = cluster.committed.broker(BrokerId(7)).unwrap();
    assert_eq!((broker.fenced, broker.endpoints[0].port), (false, 5));

    cluster.now += SESSION - Duration::from_millis(1);
    assert_eq!(
        cluster.register(&registration(7, 3)),
        Err(ErrorCode::DuplicateBrokerRegistration)
    );

    cluster.now += Duration::from_millis(1);

    let third = cluster.register(&registration(7, 3)).unwrap();
    assert!(third > again);
    assert!(cluster.is_fenced(7));
    assert_eq!(
        cluster.heartbeat(7, again, |_| {}).error_code,
        ErrorCode::StaleBrokerEpoch.code()
    );
}

#[test]
fn new_incarnation_leads_nothing_until_it_is_unfenced() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.create_assigned("alone", &[&[1]]);
    cluster.create_assigned("both", &[&[1, 2], &[2, 1]]);

    let epoch = cluster
        .register_as(&registration(1, 2), Requester::ThisProcess)
        .unwrap();
    let leaderships = |cluster: &Cluster| {
        [("alone", 0), ("both", 0), ("both", 1)]
            .map(|(topic, index)| cluster.leadership(topic, index))
    };
    assert_eq!(
        leaderships(&cluster),
        ["none (1) [1]", "2 (1) [2]", "2 (0) [2]"]
    );

    cluster.heartbeat(1, epoch, |_| {});
    assert_eq!(
        leaderships(&cluster),
        ["1 (2) [1]", "2 (1) [2]", "2 (0) [2]"]
    );
}

#[test]
fn broker_without_heartbeats_is_fenced() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.create_assigned("x", &[&[1, 2]]);

    let epoch = cluster.committed.broker(BrokerId(2)).unwrap().epoch.0;
    assert!(!cluster.controller.fence_expired_broker(cluster.now));

    cluster.now += SESSION / 2;
    cluster.heartbeat(2, epoch, |_| {});
    assert_eq!(
        cluster.controller.next_expiry(),
        Some(cluster.now + SESSION / 2)
    );

    cluster.now += SESSION / 2;
    assert!(cluster.controller.fence_expired_broker(cluster.now));
    assert!(
        !cluster.controller.fence_expired_broker(cluster.now),
        "broker 2 has sent a heartbeat"
    );

    cluster.commit();
    assert_eq!((cluster.is_fenced(1), cluster.is_fenced(2)), (true, false));
    assert_eq!(cluster.leadership("x", 0), "2 (1) [2]");
}

/// A process with the same id, but other log directories.
fn elsewhere(id: i32, number: u8) -> BrokerRegistrationRequest {
    BrokerRegistrationRequest {
        log_dirs: vec![directory(id, 9)],
        ..registration(id, number)
    }
}

#[test]
fn new_leader_creates_a_session_for_every_live_broker() {
    let mut cluster = Cluster::of(&[1]);
    cluster.register(&registration(7, 1)).unwrap();
    cluster.now += SESSION * 5;
    cluster.fail_over();
    assert_eq!(
        cluster.register(&elsewhere(1, 2)),
        Err(ErrorCode::DuplicateBrokerRegistration)
    );
    assert!(
        cluster.register(&registration(7, 2)).is_ok(),
        "fenced brokers have no session"
    );

    cluster.now += SESSION;

    // A pause of the controller itself extends all sessions.
    cluster.controller.extend_sessions(Duration::from_secs(2));
    assert!(!cluster.controller.fence_expired_broker(cluster.now));

    cluster.now += Duration::from_secs(2);
    assert!(cluster.controller.fence_expired_broker(cluster.now));
}

#[test]
fn broker_known_to_be_gone_is_fenced_immediately() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.create_assigned("x", &[&[1, 2]]);
    cluster.controller.fence_lost_broker(BrokerId(1));
    cluster.commit();
    assert_eq!(
        (cluster.is_fenced(1), cluster.leadership("x", 0)),
        (true, "2 (1) [2]".to_owned())
    );
    assert!(cluster.register(&registration(1, 2)).is_ok());
}

#[test]
fn broker_in_the_controllers_process_does_not_wait_for_the_old_session() {
    let mut cluster = Cluster::of(&[1]);
    cluster.fail_over();
    assert_eq!(
        cluster.register(&elsewhere(1, 2)),
        Err(ErrorCode::DuplicateBrokerRegistration)
    );
    assert!(
        cluster
            .register_as(&elsewhere(1, 2), Requester::ThisProcess)
            .is_ok()
    );
}

#[test]
fn restarted_broker_does_not_wait_for_a_session_that_a_new_controller_only_assumes() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.fail_over();
    assert!(
        cluster.register(&registration(1, 2)).is_ok(),
        "its directories can be locked by one process only"
    );

    cluster.fail_over();
    let epoch = cluster.committed.broker(BrokerId(2)).unwrap().epoch.0;
    cluster.heartbeat(2, epoch, |_| {});
    assert_eq!(
        cluster.register(&registration(2, 2)),
        Err(ErrorCode::DuplicateBrokerRegistration)
    );
}

#[test]
fn unregistration() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.create_assigned("x", &[&[1, 2]]);

    let unregister = |cluster: &mut Cluster, broker_id| {
        let response = cluster
            .controller
            .unregister_broker(&UnregisterBrokerRequest { broker_id });
        cluster.commit();
        (response.error_code, response.error_message.unwrap())
    };

    assert_eq!(
        unregister(&mut cluster, 77),
        (102, "Broker ID 77 is not currently registered".to_owned())
    );

    let epoch = cluster.committed.broker(BrokerId(1)).unwrap().epoch.0;
    assert_eq!(unregister(&mut cluster, 1), (0, String::new()));
    assert_eq!(cluster.leadership("x", 0), "2 (1) [2]");
    assert_eq!(
        cluster.heartbeat(1, epoch, |_| {}).error_code,
        ErrorCode::StaleBrokerEpoch.code()
    );

    let again = Image::from_records(0, &cluster.committed.to_records()).unwrap();
    assert_eq!(again, cluster.committed.at(0));
    assert!(
        cluster.register(&registration(1, 1)).unwrap() > epoch,
        "epochs are never reused"
    );
}

#[test]
fn producer_ids_are_allocated_in_blocks() {
    let mut cluster = Cluster::of(&[]);
    let epoch = cluster.join(7);

    let mut allocate = |broker_id, broker_epoch| {
        let request = AllocateProducerIdsRequest {
            broker_id,
            broker_epoch,
        };
        let response = cluster.controller.allocate_producer_ids(&request);

        (
            response.error_code,
            response.producer_id_start,
            response.producer_id_len,
        )
    };

    assert_eq!(allocate(7, epoch), (0, 0, 1000));
    assert_eq!(allocate(7, epoch + 1), (77, 0, 0));
    assert_eq!(allocate(55, epoch), (77, 0, 0));
    assert_eq!(allocate(7, epoch), (0, 1000, 1000), "also within one batch");
    assert_eq!(cluster.commit().len(), 2);
    assert_eq!(cluster.committed.next_producer_id(), 2000);
}

#[test]
fn only_another_registered_controller_is_unregistered_and_only_from_level_33() {
    let errors = |level| {
        let mut cluster = Cluster::with_features(&[("metadata.version", level)], 1, |_| {});
        for controller_id in [1, 2] {
            cluster
                .controller
                .register_controller(&ControllerRegistrationRequest {
                    controller_id,
                    ..Default::default()
                });
        }

        let errors = [1, 2, 2].map(|controller_id| {
            cluster
                .controller
                .unregister_controller(&UnregisterControllerRequest { controller_id })
                .error_code
        });

        cluster.commit();

        (
            errors,
            cluster
                .committed
                .controllers()
                .map(|controller| controller.id)
                .collect::<Vec<_>>(),
        )
    };

    assert_eq!(errors(33), ([42, 0, 136], vec![1]));
    assert_eq!(errors(32), ([42, 35, 35], vec![1, 2]));
}
