//! Transactional ids on a node that is short of memory.

use dohle_coordinator_runtime::{Allowance, Coordinator as _};
use dohle_protocol::ErrorCode;

use super::machine::Machine;
use crate::transaction::{EPOCH_PER_TRANSACTION, TransactionState};

const BUDGET_BYTES: usize = 1 << 20;

#[test]
fn new_id_waits_for_memory() {
    let mut machine = Machine::new();
    machine.memory = Allowance::new(BUDGET_BYTES, BUDGET_BYTES);
    assert_eq!(
        machine.begin(None),
        Some(Err(ErrorCode::CoordinatorLoadInProgress))
    );
    assert_eq!((machine.state(), machine.shard.memory_bytes()), (None, 0));

    machine.memory = Allowance::new(BUDGET_BYTES, BUDGET_BYTES / 2);
    machine.begin(None).unwrap().unwrap();
    assert!(machine.shard.memory_bytes() > 0);
}

#[test]
fn known_id_begins_transactions_within_the_reserve_and_always_ends_them() {
    let mut machine = Machine::new();
    machine.begin(None).unwrap().unwrap();

    let idle_bytes = machine.shard.memory_bytes();
    let exhausted = Allowance::new(BUDGET_BYTES, 2 * BUDGET_BYTES);
    machine.memory = exhausted;

    let producer = machine.begin(None).unwrap().unwrap();
    assert_eq!(
        machine.add(producer, 0, EPOCH_PER_TRANSACTION),
        Some(Err(ErrorCode::CoordinatorLoadInProgress))
    );

    machine.memory = Allowance::new(BUDGET_BYTES, BUDGET_BYTES + BUDGET_BYTES / 3);
    assert_eq!(
        machine.add(producer, 0, EPOCH_PER_TRANSACTION),
        Some(Ok(producer))
    );
    assert!(machine.shard.memory_bytes() > idle_bytes);

    machine.memory = exhausted;
    machine
        .end(producer, true, EPOCH_PER_TRANSACTION)
        .unwrap()
        .unwrap();

    machine.write_markers();
    assert_eq!(
        (machine.state(), machine.shard.memory_bytes()),
        (Some(TransactionState::CompleteCommit), idle_bytes)
    );
}
