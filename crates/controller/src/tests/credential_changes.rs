use dohle_protocol::ErrorCode;
use dohle_protocol::messages::AlterUserScramCredentialsRequest;
use dohle_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};

use super::cluster::Cluster;

/// Deletions have a name and a mechanism; upsertions have a name, a mechanism and iterations.
#[track_caller]
pub(super) fn check(
    cluster: &mut Cluster,
    deletions: &[(&str, i8)],
    upsertions: &[(&str, i8, i32)],
    expected: &[(&str, ErrorCode, &str)],
) {
    let request = AlterUserScramCredentialsRequest {
        deletions: deletions
            .iter()
            .map(|(name, mechanism)| ScramCredentialDeletion {
                name: (*name).to_owned(),
                mechanism: *mechanism,
            })
            .collect(),
        upsertions: upsertions
            .iter()
            .map(|(name, mechanism, iterations)| ScramCredentialUpsertion {
                name: (*name).to_owned(),
                mechanism: *mechanism,
                iterations: *iterations,
                salted_password: b"salted".as_slice().into(),
                ..Default::default()
            })
            .collect(),
    };

    let response = cluster.controller.alter_credentials(&request);
    cluster.commit();

    let results = response.results.iter().map(|result| {
        let error = ErrorCode::from_code(result.error_code).unwrap();
        (
            result.user.as_str(),
            error,
            result.error_message.as_deref().unwrap_or_default(),
        )
    });

    assert_eq!(results.collect::<Vec<_>>(), expected);
}

/// Codes and messages are those of Kafka 4.3.1.
#[test]
fn errors_match_kafka() {
    let cluster = &mut Cluster::of(&[1]);
    let missing = "Attempt to delete a user credential that does not exist";
    let not_found = ErrorCode::ResourceNotFound;
    let unacceptable = ErrorCode::UnacceptableCredential;
    check(cluster, &[], &[], &[]);

    check(
        cluster,
        &[("x", 1), ("x", 2)],
        &[("x", 1, 1)],
        &[("x", not_found, missing)],
    );

    check(
        cluster,
        &[("x", 0), ("", 1)],
        &[],
        &[
            ("", unacceptable, "Username must not be empty"),
            (
                "x",
                ErrorCode::UnsupportedSaslMechanism,
                "Unknown SCRAM mechanism",
            ),
        ],
    );

    check(
        cluster,
        &[],
        &[
            ("few", 1, 4095),
            ("many", 2, 16_385),
            ("", 1, 5000),
            ("z", 9, 5000),
        ],
        &[
            ("", unacceptable, "Username must not be empty"),
            ("few", unacceptable, "Too few iterations"),
            ("many", unacceptable, "Too many iterations"),
            (
                "z",
                ErrorCode::UnsupportedSaslMechanism,
                "Unknown SCRAM mechanism",
            ),
        ],
    );

    let twice = "A user credential cannot be altered twice in the same request";
    check(
        cluster,
        &[],
        &[("x", 1, 5000), ("x", 2, 5000)],
        &[("x", ErrorCode::DuplicateResource, twice)],
    );

    assert_eq!(cluster.committed.accounts().credentials().count(), 0);
}

#[test]
fn credentials_are_added_and_removed() {
    let cluster = &mut Cluster::of(&[1]);
    let done = |user| (user, ErrorCode::None, "");
    check(
        cluster,
        &[],
        &[("x", 1, 4096), ("y", 2, 16_384)],
        &[done("x"), done("y")],
    );

    assert!(cluster.committed.accounts().credential("x", 1).is_some());

    check(
        cluster,
        &[("x", 1)],
        &[("y", 1, 5000)],
        &[done("x"), done("y")],
    );

    let left: Vec<_> = cluster
        .committed
        .accounts()
        .credentials()
        .map(|(user, mechanism, _)| (user, mechanism))
        .collect();

    assert_eq!(left, [("y", 1), ("y", 2)]);
}

#[test]
fn empty_salted_password_is_refused() {
    let mut cluster = Cluster::of(&[1]);
    let upsertion = ScramCredentialUpsertion {
        name: "alice".to_owned(),
        mechanism: 2,
        iterations: 4096,
        ..Default::default()
    };

    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion],
        ..Default::default()
    };
    let response = cluster.controller.alter_credentials(&request);
    assert_eq!(
        response.results[0].error_code,
        ErrorCode::UnacceptableCredential.code()
    );
    assert_eq!(cluster.commit(), []);
}
