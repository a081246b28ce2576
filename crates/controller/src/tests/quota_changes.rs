//! AlterClientQuotas. `make differential` compares the errors of single fields with Kafka's.

use dohle_protocol::messages::AlterClientQuotasRequest;
use dohle_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};

use super::cluster::Cluster;
use crate::Requester;

const BYTES: &str = "producer_byte_rate";

fn entry(user: &str, limits: &[(&str, Option<f64>)]) -> EntryData {
    let change = |(key, limit): &(&str, Option<f64>)| OpData {
        key: (*key).to_owned(),
        value: limit.unwrap_or_default(),
        remove: limit.is_none(),
    };

    let entity = vec![EntityData {
        entity_type: "user".to_owned(),
        entity_name: Some(user.to_owned()),
    }];

    EntryData {
        entity,
        ops: limits.iter().map(change).collect(),
    }
}

/// Returns the error codes and the number of records.
fn alter(cluster: &mut Cluster, entries: Vec<EntryData>) -> (Vec<i16>, usize) {
    let request = AlterClientQuotasRequest {
        entries,
        validate_only: false,
    };
    let response = cluster.controller.alter_quotas(&request, &Requester::Node);

    (
        response
            .entries
            .iter()
            .map(|entry| entry.error_code)
            .collect(),
        cluster.commit().len(),
    )
}

#[test]
fn only_differences_become_records() {
    let mut cluster = Cluster::of(&[1]);
    for (limit, records) in [
        (None, 0),
        (Some(5.0), 1),
        (Some(5.0), 0),
        (Some(6.0), 1),
        (None, 1),
    ] {
        assert_eq!(
            alter(&mut cluster, vec![entry("a", &[(BYTES, limit)])]),
            (vec![0], records)
        );
        assert_eq!(
            cluster.committed.accounts().quota_table().limits_clients(),
            limit.is_some()
        );
    }
}

#[test]
fn entity_with_an_error_stays_as_it_is() {
    let valid = (BYTES, Some(5.0));
    let entries = vec![
        entry("a", &[valid]),
        entry("b", &[valid, ("request_percentage", Some(f64::INFINITY))]),
        entry("c", &[valid, ("connection_creation_rate", Some(1.0))]),
        entry("d", &[valid, valid]),
        entry("e", &[valid]),
        entry("e", &[valid]),
    ];

    assert_eq!(
        alter(&mut Cluster::of(&[1]), entries),
        (vec![0, 42, 42, 42, 42], 1)
    );
}

#[test]
fn quotas_wait_until_every_node_can_read_them() {
    let mut cluster = Cluster::of(&[1]);
    let mut kafka = super::cluster::registration(7, 1);
    kafka.features.retain(|it| !it.name.starts_with("dohle."));
    cluster.register(&kafka).unwrap();

    assert_eq!(
        alter(&mut cluster, vec![entry("a", &[(BYTES, Some(5.0))])]),
        (vec![35], 0)
    );
}
