//! UpdateFeatures: results and messages are those of a Kafka 4.4.0 controller.

use dohle_metadata::FeatureRange;
use dohle_metadata::features::{
    DOHLE_VERSION, KRAFT_VERSION, METADATA_VERSION, SHARE_VERSION, STREAMS_VERSION,
};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::ControllerRegistrationRequest;
use dohle_protocol::messages::controller_registration_request::Feature;
use dohle_protocol::messages::update_features_request::FeatureUpdateKey;
use dohle_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use dohle_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord};

use super::cluster::{Cluster, registration, registration_of_earlier_release};
use crate::update_features::{QuorumKind, check_update};

const UPGRADE: i8 = 1;
const SAFE: i8 = 2;
const UNSAFE: i8 = 3;

fn update(feature: &str, max_version_level: i16, upgrade_type: i8) -> FeatureUpdateKey {
    FeatureUpdateKey {
        feature: feature.to_owned(),
        max_version_level,
        upgrade_type,
        ..Default::default()
    }
}

fn ask(
    cluster: &mut Cluster,
    feature_updates: Vec<FeatureUpdateKey>,
    validate_only: bool,
) -> (UpdateFeaturesResponse, Vec<MetadataRecord>) {
    let request = UpdateFeaturesRequest {
        feature_updates,
        validate_only,
        ..Default::default()
    };
    let response = cluster.controller.update_features(&request);
    (response, cluster.commit())
}

/// The result of an update if the feature is at level `current` and two nodes support `ranges`.
fn check(
    update: &FeatureUpdateKey,
    current: i16,
    ranges: [(i16, i16); 2],
) -> Result<Option<i16>, String> {
    let nodes: Vec<_> = ["Local controller 1", "Broker 2"]
        .into_iter()
        .zip(ranges)
        .map(|(node, (min, max))| (node.to_owned(), FeatureRange { min, max }))
        .collect();

    match check_update(update, current, &nodes) {
        Ok(record) => Ok(record.map(|record| record.feature_level)),
        Err(error) => {
            assert_eq!(error.code, ErrorCode::InvalidUpdateVersion);
            Err(error.message.unwrap())
        }
    }
}

#[test]
fn updates_are_checked_individually() {
    let metadata = [(7, 30); 2];
    let group = [(0, 1); 2];
    let invalid = |feature: &str, level: i16, reason: &str| {
        Err(format!(
            "Invalid update version {level} for feature {feature}. {reason}"
        ))
    };

    let mv = "metadata.version";
    let gv = "group.version";
    let unset_type = "Can't downgrade the version of this feature without setting the upgrade type to either safe or \
                      unsafe downgrade.";
    let unknown_type = "The controller does not support the given upgrade type.";

    let down = |reason: &str| {
        Err(format!(
            "Unsupported metadata.version downgrade from 30 to 29. {reason}"
        ))
    };

    for (asked, current, ranges, expected) in [
        (update(mv, 30, UPGRADE), 30, metadata, Ok(Some(30))),
        (update(mv, 30, SAFE), 30, metadata, Ok(Some(30))),
        (
            update(mv, 30, 0),
            30,
            metadata,
            invalid(mv, 30, unknown_type),
        ),
        (
            update(mv, 30, 9),
            30,
            metadata,
            invalid(mv, 30, unknown_type),
        ),
        (
            update(mv, -1, UPGRADE),
            30,
            metadata,
            invalid(mv, -1, "A feature version cannot be less than 0."),
        ),
        (
            update(mv, 31, UPGRADE),
            30,
            metadata,
            invalid(mv, 31, "Local controller 1 only supports versions 7-30"),
        ),
        (
            update(mv, 6, UNSAFE),
            30,
            metadata,
            invalid(mv, 6, "Local controller 1 only supports versions 7-30"),
        ),
        (
            update(mv, 30, UPGRADE),
            29,
            [(7, 30), (7, 29)],
            invalid(mv, 30, "Broker 2 only supports versions 7-29"),
        ),
        (
            update(mv, 29, UPGRADE),
            30,
            metadata,
            invalid(mv, 29, unset_type),
        ),
        (
            update(mv, 29, SAFE),
            30,
            metadata,
            down(
                "Refusing to perform the requested downgrade because it might delete metadata information.",
            ),
        ),
        (
            update(mv, 29, UNSAFE),
            30,
            metadata,
            down("Unsafe metadata downgrade is not supported in this version."),
        ),
        (update(gv, 1, UPGRADE), 0, group, Ok(Some(1))),
        (update(gv, 1, UPGRADE), 1, group, Ok(Some(1))),
        (update(gv, 0, UPGRADE), 1, group, invalid(gv, 0, unset_type)),
        (update(gv, 0, SAFE), 1, group, Ok(Some(0))),
        (update(gv, 0, UNSAFE), 1, group, Ok(Some(0))),
        (
            update(gv, 1, SAFE),
            0,
            group,
            invalid(gv, 1, "Can't downgrade to a newer version."),
        ),
        (
            update(gv, 2, UPGRADE),
            1,
            group,
            invalid(gv, 2, "Local controller 1 only supports versions 0-1"),
        ),
        (
            update(gv, 1, UPGRADE),
            0,
            [(0, 1), (0, 0)],
            invalid(gv, 1, "Broker 2 does not support this feature."),
        ),
        (
            update(gv, 3, UPGRADE),
            0,
            [(2, 2), (2, 2)],
            invalid(gv, 3, "Local controller 1 only supports versions 2"),
        ),
        (
            update("nope", 0, UPGRADE),
            0,
            [(0, 0); 2],
            invalid("nope", 0, "Feature nope not found."),
        ),
        (
            update("kraft.version", 0, UPGRADE),
            0,
            [(0, 0); 2],
            Ok(None),
        ),
    ] {
        assert_eq!(check(&asked, current, ranges), expected, "{asked:?}");
    }
}

#[test]
fn updates_are_applied_all_or_nothing() {
    let mut cluster = Cluster::of(&[1]);
    let (response, records) = ask(
        &mut cluster,
        vec![
            update("metadata.version", 33, UPGRADE),
            update("nope", 1, UPGRADE),
        ],
        false,
    );

    let message = "The update failed for all features since the following feature had an error: Invalid update version \
                   1 for feature nope. Local controller 1 does not support this feature.";
    assert_eq!(response.error_code, ErrorCode::InvalidUpdateVersion.code());
    assert_eq!(
        (response.error_message.as_deref(), response.results.len()),
        (Some(message), 0)
    );
    assert_eq!(records, []);
}

#[test]
fn level_is_recorded_unless_validate_only() {
    let mut cluster = Cluster::of(&[1]);
    for validate_only in [true, false] {
        let updates = vec![
            update("metadata.version", 33, UPGRADE),
            update("group.version", 0, SAFE),
        ];
        let (response, records) = ask(&mut cluster, updates, validate_only);
        assert_eq!((response.error_code, response.error_message), (0, None));

        let results: Vec<_> = response
            .results
            .iter()
            .map(|it| (it.feature.as_str(), it.error_code))
            .collect();
        assert_eq!(results, [("metadata.version", 0), ("group.version", 0)]);

        let level = |name: &str, feature_level| FeatureLevelRecord {
            name: name.to_owned(),
            feature_level,
        };
        let expected =
            [level("group.version", 0), level("metadata.version", 33)].map(MetadataRecord::from);
        assert_eq!(records, if validate_only { &[][..] } else { &expected });
    }

    let (response, records) = ask(&mut cluster, Vec::new(), false);
    assert_eq!(
        (
            response.error_code,
            response.error_message,
            response.results,
            records
        ),
        (0, None, vec![], vec![])
    );
}

#[test]
fn unsupported_features_cannot_be_enabled() {
    let mut cluster = Cluster::of(&[1]);
    for (feature, level, reason) in [
        (
            "metadata.version",
            6,
            "Local controller 1 only supports versions 7-33",
        ),
        (
            "metadata.version",
            34,
            "Local controller 1 only supports versions 7-33",
        ),
        (
            "transaction.version",
            3,
            "Local controller 1 only supports versions 0-2",
        ),
        (
            "share.version",
            3,
            "Local controller 1 only supports versions 0-2",
        ),
        (
            "streams.version",
            2,
            "Local controller 1 only supports versions 0-1",
        ),
        (
            "kraft.version",
            2,
            "Local controller 1 only supports versions 0-1",
        ),
    ] {
        let (response, records) = ask(&mut cluster, vec![update(feature, level, UPGRADE)], false);
        assert!(
            response.error_message.as_deref().unwrap().ends_with(reason),
            "{response:?}"
        );
        assert_eq!(records, []);
    }
}

#[test]
fn metadata_version_is_lowered_only_if_no_records_are_lost() {
    let mut cluster = Cluster::with_features(&[("metadata.version", 29)], 1, |_| {});
    cluster.join(1);

    let (response, records) = ask(
        &mut cluster,
        vec![update("metadata.version", 23, SAFE)],
        false,
    );
    assert_eq!((response.error_code, records.len()), (0, 1), "{response:?}");

    let (response, records) = ask(
        &mut cluster,
        vec![update("metadata.version", 22, SAFE)],
        false,
    );
    let message = response.error_message.unwrap();
    assert!(
        message.contains("downgrade from 23 to 22. Refusing to perform"),
        "{message}"
    );
    assert_eq!(records, []);
}

#[test]
fn eligible_leader_replicas_depend_on_the_metadata_version() {
    let mut cluster = Cluster::with_features(&[("metadata.version", 22)], 1, |_| {});
    cluster.join(1);

    let eligible = || update("eligible.leader.replicas.version", 1, UPGRADE);
    let (response, _) = ask(&mut cluster, vec![eligible()], false);
    let message = response.error_message.unwrap();
    assert!(
        message.ends_with("because it depends on metadata.version level 23"),
        "{message}"
    );

    let (response, _) = ask(
        &mut cluster,
        vec![eligible(), update("metadata.version", 23, UPGRADE)],
        false,
    );
    assert_eq!(response.error_code, 0, "{response:?}");
}

#[test]
fn last_update_of_a_feature_wins() {
    let mut cluster = Cluster::of(&[1]);
    let twice = vec![
        update("metadata.version", 34, UPGRADE),
        update("metadata.version", 33, UPGRADE),
    ];
    let (response, _) = ask(&mut cluster, twice, true);
    assert_eq!((response.error_code, response.results.len()), (0, 2));
}

/// How a refusal ends that names a voter without a registration.
fn unregistered(voter: i32) -> String {
    format!("controller {voter} has not registered, and may not support this feature")
}

#[test]
fn consumer_groups_wait_for_voters_that_have_not_registered() {
    let mut cluster = Cluster::of(&[1]);
    cluster.controller.follow_voters(vec![1, 7]);

    let (response, _) = ask(
        &mut cluster,
        vec![update("group.version", 1, UPGRADE)],
        false,
    );
    assert!(response.error_message.unwrap().ends_with(&unregistered(7)));
    assert_eq!(
        ask(
            &mut cluster,
            vec![update("transaction.version", 2, UPGRADE)],
            false
        )
        .0
        .error_code,
        0
    );
}

#[test]
fn share_groups_wait_until_every_node_supports_them() {
    let mut cluster = Cluster::of(&[1]);
    cluster.controller.follow_voters(vec![1, 7]);

    let refusal = |cluster: &mut Cluster, level, upgrade_type| {
        ask(
            cluster,
            vec![update(SHARE_VERSION, level, upgrade_type)],
            false,
        )
        .0
        .error_message
        .unwrap_or_default()
    };

    let register_voter = |cluster: &mut Cluster, max_supported_version: u8| {
        let name = SHARE_VERSION.to_owned();
        let feature = Feature {
            name,
            min_supported_version: 0,
            max_supported_version: max_supported_version.into(),
        };
        let features = vec![feature];
        let incarnation_id = Uuid([max_supported_version; 16]);
        let request = ControllerRegistrationRequest {
            controller_id: 7,
            incarnation_id,
            features,
            ..Default::default()
        };

        cluster.controller.register_controller(&request);
        cluster.commit();
    };

    assert!(refusal(&mut cluster, 1, UPGRADE).ends_with(&unregistered(7)));

    register_voter(&mut cluster, 0);
    assert!(
        refusal(&mut cluster, 1, UPGRADE).ends_with("Controller 7 does not support this feature.")
    );

    register_voter(&mut cluster, 2);
    assert_eq!(refusal(&mut cluster, 2, UPGRADE), "");

    cluster.controller.follow_voters(vec![1, 7, 8]);
    assert_eq!(
        refusal(&mut cluster, 1, SAFE),
        "",
        "a voter that can follow level 2 can follow level 1"
    );
    assert!(refusal(&mut cluster, 2, UPGRADE).ends_with(&unregistered(8)));
}

#[test]
fn levels_of_kafka_4_4_wait_for_earlier_brokers_and_for_voters_that_have_not_registered() {
    for (feature, level, reason) in [
        (METADATA_VERSION, 31, "only supports versions 7-30"),
        (STREAMS_VERSION, 1, "does not support this feature."),
        (KRAFT_VERSION, 1, "does not support this feature."),
    ] {
        let mut cluster = Cluster::with_features(&[(METADATA_VERSION, 30)], 1, |_| {});
        cluster.controller.follow_quorum_kind(QuorumKind::Static {
            unidentified_voter: None,
        });

        let refusal = |cluster: &mut Cluster| {
            ask(cluster, vec![update(feature, level, UPGRADE)], true)
                .0
                .error_message
        };
        assert_eq!(refusal(&mut cluster), None);

        cluster.controller.follow_voters(vec![1, 7]);
        assert!(
            refusal(&mut cluster).unwrap().ends_with(&unregistered(7)),
            "{feature}"
        );

        cluster
            .register(&registration_of_earlier_release(2))
            .unwrap();
        assert!(
            refusal(&mut cluster)
                .unwrap()
                .ends_with(&format!("Broker 2 {reason}")),
            "{feature}"
        );
    }
}

#[test]
fn kraft_version_is_raised_once_all_voters_are_identified_and_never_lowered() {
    let mut cluster = Cluster::of(&[1]);
    let raise =
        |cluster: &mut Cluster| ask(cluster, vec![update(KRAFT_VERSION, 1, UPGRADE)], false);
    cluster.controller.follow_quorum_kind(QuorumKind::Static {
        unidentified_voter: Some(3),
    });

    let (response, records) = raise(&mut cluster);
    assert!(
        response
            .error_message
            .unwrap()
            .contains("voter 3 has not reported its directory id")
            && records.is_empty()
    );

    cluster.controller.follow_quorum_kind(QuorumKind::Static {
        unidentified_voter: None,
    });

    assert_eq!(
        raise(&mut cluster).1,
        [FeatureLevelRecord {
            name: KRAFT_VERSION.to_owned(),
            feature_level: 1
        }
        .into()]
    );
    assert_eq!(raise(&mut cluster).1, []);

    let (response, _) = ask(&mut cluster, vec![update(KRAFT_VERSION, 0, UNSAFE)], false);
    assert!(
        response
            .error_message
            .unwrap()
            .ends_with("Can't downgrade the version of this feature.")
    );
}

#[test]
fn quorum_that_was_founded_as_a_dynamic_one_gets_no_record_of_its_level() {
    let mut cluster = Cluster::of(&[1]);
    let (response, records) = ask(&mut cluster, vec![update(KRAFT_VERSION, 1, UPGRADE)], false);
    assert_eq!((response.error_code, records), (0, vec![]));
}

#[test]
fn dohle_version_waits_for_all_nodes_and_then_stays() {
    let mut cluster = Cluster::with_features(&[(METADATA_VERSION, 30)], 1, |_| {});
    cluster
        .register(&registration_of_earlier_release(2))
        .unwrap();
    assert!(
        cluster
            .raise_dohle_version()
            .unwrap()
            .ends_with("Broker 2 does not support this feature.")
    );

    cluster.register(&registration(2, 2)).unwrap();
    assert_eq!(cluster.raise_dohle_version(), None);

    let (response, records) = ask(&mut cluster, vec![update(DOHLE_VERSION, 0, UNSAFE)], false);
    assert!(
        response
            .error_message
            .unwrap()
            .ends_with("Can't downgrade the version of this feature.")
    );
    assert_eq!(records, []);
}

#[test]
fn dohle_version_2_follows_either_level_and_then_stays() {
    for level in [0, 1] {
        let mut cluster =
            Cluster::with_features(&[(METADATA_VERSION, 30), (DOHLE_VERSION, level)], 1, |_| {});
        cluster.join(1);
        assert_eq!(
            ask(&mut cluster, vec![update(DOHLE_VERSION, 2, UPGRADE)], false)
                .0
                .error_message,
            None
        );
        assert_ne!(
            ask(&mut cluster, vec![update(DOHLE_VERSION, 1, UNSAFE)], false)
                .0
                .error_code,
            0
        );
        assert_eq!(cluster.committed.feature_level(DOHLE_VERSION), Some(2));
    }
}
