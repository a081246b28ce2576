//! Runs the production code of a whole cluster on a simulated network and simulated disks, driven by one seed.
#![expect(clippy::unwrap_used, reason = "errors fail the test")]

mod acts;
mod aging;
mod application;
mod archive;
mod auto_balance;
mod bad_days;
mod billing;
mod blocking;
mod bucket_failures;
mod bucket_guards;
mod cases;
mod catching_up;
mod changing_acls;
mod chaos;
mod claims;
#[path = "../node/simulation/client.rs"]
#[allow(
    dead_code,
    unreachable_pub,
    reason = "shared with the tests of a single node, which use other parts of it"
)]
mod client;
mod closest_replica;
mod compacted_backups;
mod connect_secrets;
mod connections;
mod controllers;
mod coordinator_moves;
mod coordinators;
mod damaged_replicas;
mod deleted_divergence;
mod disasters;
mod distance;
mod earlier_releases;
mod faults;
mod fetch_sessions;
mod finding;
mod founding;
mod generator;
mod history;
mod interventions;
mod invariants;
mod large_decisions;
mod ledger;
mod logs;
mod mirroring;
mod mixed_group;
mod model;
mod moves;
mod name_server;
mod names;
mod node_rights;
mod objects;
mod observer;
mod old_nodes;
mod open_transactions;
mod out_of_sync_replicas;
mod power_cuts;
mod progress;
mod queue;
mod queue_damage;
mod queue_failures;
mod queue_resets;
mod quiet_partitions;
mod readers;
mod recovery;
mod replaced_logs;
mod replication;
mod runs;
mod safe_stops;
mod scenario;
#[path = "../node/simulation/share_consumer.rs"]
#[allow(
    dead_code,
    unreachable_pub,
    reason = "shared with the tests of a single node, which use other parts of it"
)]
mod share_consumer;
mod shrinking;
mod site;
mod slow_disks;
mod slow_syncs;
mod stage;
mod throttling;
mod tiering;
mod topics;
#[path = "../node/simulation/transactions.rs"]
#[allow(
    dead_code,
    unreachable_pub,
    reason = "shared with the tests of a single node, which use other parts of it"
)]
mod transactional;
mod transactions;
mod unconfirmed_changes;
mod withdrawn_replicas;
mod workers;
mod workload;
mod world;
