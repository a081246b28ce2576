use dohle_metadata::features::{READABLE_RECORDS, SUPPORTED};
use dohle_protocol::messages::controller_registration_request::Feature;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::{
    ControllerRegistrationRequest, CreateAclsRequest, DeleteAclsRequest,
};

use super::cluster::{Cluster, registration as registration_of_broker};

fn creation(name: &str) -> AclCreation {
    AclCreation {
        resource_type: 2,
        resource_name: name.to_owned(),
        resource_pattern_type: 3,
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
    }
}

fn create(cluster: &mut Cluster, creations: &[AclCreation]) -> Vec<(i16, String)> {
    let response = cluster.controller.create_acls(&CreateAclsRequest {
        creations: creations.to_vec(),
    });
    response
        .results
        .into_iter()
        .map(|result| (result.error_code, result.error_message.unwrap_or_default()))
        .collect()
}

const SUCCESS: (i16, String) = (0, String::new());

#[test]
fn rules_are_added_once_and_removed_by_filter() {
    let mut cluster = Cluster::of(&[1]);
    assert_eq!(
        create(&mut cluster, &[creation("a"), creation("b"), creation("a")]),
        [SUCCESS; 3]
    );
    assert_eq!(cluster.commit().len(), 2);
    assert_eq!(create(&mut cluster, &[creation("a")]), [SUCCESS]);
    assert_eq!(cluster.commit(), []);

    let filter = |name: Option<&str>| DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: name.map(str::to_owned),
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        principal_filter: None,
        host_filter: None,
    };

    let request = DeleteAclsRequest {
        filters: vec![filter(Some("a")), filter(Some("x")), filter(None)],
    };
    let response = cluster.controller.delete_acls(&request);
    let matched = response
        .filter_results
        .iter()
        .map(|result| (result.error_code, result.matching_acls.len()));
    assert_eq!(matched.collect::<Vec<_>>(), [(0, 1), (0, 0), (0, 2)]);

    for result in &response.filter_results {
        assert!(
            result.error_message.is_none()
                && result
                    .matching_acls
                    .iter()
                    .all(|acl| acl.error_message.is_none())
        );
    }

    assert_eq!(cluster.commit().len(), 2, "each rule is removed once");
    assert!(cluster.committed.acls().is_empty());
}

/// The messages are those of Kafka 4.3.1.
#[test]
fn invalid_rules_are_rejected_one_by_one() {
    let mut cluster = Cluster::of(&[1]);
    let invalid = |message: &str| (42, message.to_owned());
    for (wrong, message) in [
        (
            AclCreation {
                resource_type: 4,
                ..creation("x")
            },
            "The only valid name for the CLUSTER resource is kafka-cluster",
        ),
        (creation(""), "Invalid empty resource name"),
        (
            AclCreation {
                resource_type: 1,
                ..creation("x")
            },
            "Invalid resourceType ANY",
        ),
        (
            AclCreation {
                resource_pattern_type: 2,
                ..creation("x")
            },
            "Invalid patternType MATCH",
        ),
        (
            AclCreation {
                operation: 1,
                ..creation("x")
            },
            "Invalid operation ANY",
        ),
        (
            AclCreation {
                permission_type: 1,
                ..creation("x")
            },
            "Invalid permissionType ANY",
        ),
        (
            AclCreation {
                principal: "alice".to_owned(),
                ..creation("x")
            },
            "Could not parse principal from `alice` (no colon is present separating the principal type from the principal name)",
        ),
    ] {
        assert_eq!(
            create(&mut cluster, &[wrong, creation("a")]),
            [invalid(message), SUCCESS]
        );
    }

    assert_eq!(cluster.commit().len(), 1);
}

/// The errors are those of Kafka 4.4.0.
#[test]
fn rules_for_networks_need_their_metadata_version() {
    let mut cluster = Cluster::with_features(&[("metadata.version", 31)], 1, |_| {});
    let from = |host: &str| AclCreation {
        host: host.to_owned(),
        ..creation("a")
    };

    let network = (
        35,
        "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.".to_owned(),
    );
    let empty = (42, "Host pattern cannot be null or empty".to_owned());

    let results = create(
        &mut cluster,
        &["127.0.0.0/8", "2001:db8::/32", "", "127.0.0.1"].map(from),
    );
    assert_eq!(results, [network.clone(), network, empty.clone(), SUCCESS]);
    assert_eq!(cluster.commit().len(), 1);

    let mut cluster = Cluster::with_features(&[("metadata.version", 32)], 1, |_| {});
    let malformed = (
        42,
        "Invalid CIDR notation '10.0.0.0/33': Value [33] not in range [0,32]".to_owned(),
    );

    let results = create(
        &mut cluster,
        &["127.0.0.0/8", "2001:db8::/32", "", "10.0.0.0/33"].map(from),
    );
    assert_eq!(results, [SUCCESS, SUCCESS, empty, malformed]);
    assert_eq!(cluster.commit().len(), 2);
}

#[test]
fn rules_wait_until_every_node_can_read_them() {
    let mut cluster = Cluster::of(&[1]);
    cluster.controller.follow_voters(vec![1, 2]);

    let registration = |controller_id, is_old: bool| {
        let known = SUPPORTED
            .iter()
            .chain((!is_old).then_some(&READABLE_RECORDS));
        let features = known.map(|(name, range)| Feature {
            name: (*name).to_owned(),
            min_supported_version: range.min,
            max_supported_version: range.max,
        });

        ControllerRegistrationRequest {
            controller_id,
            features: features.collect(),
            ..Default::default()
        }
    };

    let refusal = |cluster: &mut Cluster| create(cluster, &[creation("a")]).remove(0);
    cluster
        .controller
        .register_controller(&registration(1, false));
    cluster
        .controller
        .register_controller(&registration(2, true));

    let (code, message) = refusal(&mut cluster);
    assert!(
        code == 35 && message.contains("controller 2 runs"),
        "{message}"
    );

    let again = ControllerRegistrationRequest {
        incarnation_id: dohle_model::Uuid([9; 16]),
        ..registration(2, false)
    };
    cluster.controller.register_controller(&again);
    assert_eq!(refusal(&mut cluster), SUCCESS);

    cluster.commit();
    cluster.controller.register_controller(&again);
    assert_eq!(
        cluster.commit(),
        [],
        "the same registration again changes nothing"
    );

    let mut cluster = Cluster::of(&[1]);
    let mut old = registration_of_broker(7, 1);
    old.features
        .retain(|feature| feature.name != READABLE_RECORDS.0);
    cluster.register(&old).unwrap();

    let (_, message) = refusal(&mut cluster);
    assert!(message.contains("broker 7 runs Apache Kafka"), "{message}");
}
