//! Which transactions are open, and which client is named for them.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::messages::describe_open_transactions_response::OpenTransaction;
use dohle_security::{ClientIdentity, Principal};

use super::machine::{ID, Machine, Writes};
use crate::config::TransactionCoordinatorConfig;

fn connect_as(machine: &mut Machine, name: &str) {
    machine.client = Some(Arc::new(ClientIdentity {
        principal: Principal::new(Principal::USER, name),
        address: Ipv4Addr::new(192, 0, 2, 7).into(),
        client_id: Some(format!("{name}-1")),
        knows_quota_errors: true,
    }));
}

fn open(machine: &Machine) -> Option<OpenTransaction> {
    let mut all = machine.shard.open_transactions(None, machine.now.wall_ms);
    assert_eq!(
        all,
        machine
            .shard
            .open_transactions(Some(ID), machine.now.wall_ms)
    );
    assert_eq!(
        machine
            .shard
            .open_transactions(Some("other"), machine.now.wall_ms),
        []
    );

    all.pop()
}

fn principal(machine: &Machine) -> Option<String> {
    open(machine).expect("a transaction is open").principal
}

#[test]
fn transaction_names_its_client_from_its_first_partition_to_its_last_marker() {
    for client_version in [0, 2] {
        let mut machine = Machine::new();
        connect_as(&mut machine, "alice");

        let producer = machine.begin(None).unwrap().unwrap();
        assert_eq!(open(&machine), None);

        machine.add(producer, 4, client_version);
        machine.advance(Duration::from_secs(3));

        let described = open(&machine).unwrap();
        assert_eq!(
            (described.state.as_str(), described.open_ms),
            ("Ongoing", 3000)
        );
        assert_eq!(described.topics[0].partitions, [4]);

        let client = [
            described.principal,
            described.client_address,
            described.client_id,
        ]
        .map(Option::unwrap);

        assert_eq!(client, ["User:alice", "192.0.2.7", "alice-1"]);

        machine.end(producer, true, client_version);
        assert_eq!(principal(&machine).as_deref(), Some("User:alice"));

        machine.write_markers();
        assert_eq!(open(&machine), None);
    }
}

#[test]
fn new_instance_is_not_named_for_the_transaction_that_it_aborts() {
    let mut machine = Machine::new();
    connect_as(&mut machine, "old");

    let old = machine.begin(None).unwrap().unwrap();
    machine.add(old, 0, 2);
    connect_as(&mut machine, "new");
    assert_eq!(machine.begin(None), None, "it waits for the markers");
    assert_eq!(principal(&machine).as_deref(), Some("User:old"));

    machine.write_markers();

    let new = machine.shard.transactions[ID].producer;
    connect_as(&mut machine, "old");
    machine.end(old, true, 2).unwrap().unwrap_err();
    machine.add(new, 0, 2);
    assert_eq!(principal(&machine).as_deref(), Some("User:new"));
}

#[test]
fn client_whose_epoch_was_not_written_is_not_named() {
    let mut machine = Machine::new();
    connect_as(&mut machine, "old");

    let old = machine.begin(None).unwrap().unwrap();
    connect_as(&mut machine, "new");
    machine.writes = Writes::Fail;
    assert_eq!(machine.begin(None), None);

    machine.writes = Writes::Succeed;
    machine.add(old, 0, 2);
    assert_eq!(principal(&machine), None);
}

#[test]
fn next_coordinator_learns_the_client_when_a_transaction_ends() {
    let mut machine = Machine::new();
    connect_as(&mut machine, "alice");

    let first = machine.begin(None).unwrap().unwrap();
    machine.add(first, 0, 2);
    machine.change_leader();
    assert_eq!(principal(&machine), None);

    let second = machine.end(first, true, 2).unwrap().unwrap();
    machine.write_markers();
    machine.add(second, 0, 2);
    assert_eq!(principal(&machine).as_deref(), Some("User:alice"));
}

#[test]
fn client_is_forgotten_with_its_transactional_id() {
    let mut machine = Machine::new();
    connect_as(&mut machine, "alice");
    machine.writes = Writes::Fail;
    machine.begin(None);
    assert_eq!(machine.shard.clients.len(), 0, "the id was never written");

    machine.writes = Writes::Succeed;
    machine.begin(None);
    assert_eq!(machine.shard.clients.len(), 1);

    let config = TransactionCoordinatorConfig::default();
    machine.advance(config.id_expiration + config.id_expiration_check_interval);
    assert_eq!(machine.shard.clients.len(), 0);
}
