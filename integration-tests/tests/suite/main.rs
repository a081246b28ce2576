//! The integration tests: clients and Kafka's tools against a running broker. `integration-tests/README.md` explains
//! how to run them.

mod admin;
mod adoption;
mod balancing;
mod cluster_tools;
mod cold_reads;
mod command_line;
mod compaction;
mod configs;
mod console;
mod console_access;
mod consuming;
mod containers;
mod damaged_files;
mod dashboards;
mod data_tools;
mod dead_letters;
mod decoders;
mod delegation_tokens;
mod dev;
mod directory_moves;
mod distance;
mod dump_log;
mod example;
mod expired_producers;
mod failing_jobs;
mod failover;
mod failures;
mod family_selection;
mod full_disks;
mod group_members;
mod group_protocol;
mod group_takeover;
mod guides;
mod hanging_transactions;
mod hostile_bytes;
mod joining_brokers;
mod joining_commands;
mod joining_divergence;
mod joining_mistakes;
mod journeys;
mod kerberos;
mod kills;
mod large_records;
mod limits;
mod log_directories;
mod many_cores;
mod migration;
mod mirror_command;
mod mirror_reports;
mod mirrors;
mod monitoring;
mod oauth;
mod own_commands;
mod own_tools;
mod packages;
mod partitioning;
mod payloads;
mod producing;
mod queues;
mod quotas;
mod raw_connection;
mod released_data;
mod restart;
mod safe_defaults;
mod safe_stop;
mod scale;
mod scenario;
mod schema_registry;
mod security;
mod security_changes;
mod seeking;
mod stage;
mod stalled_disks;
mod streams_groups;
mod telemetry;
mod tiered_storage;
mod tool_cluster;
mod tools;
mod topic_rules;
mod topics;
mod transactions;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use dohle_integration_tests::families::families;
use libtest_mimic::{Arguments, Trial};

use crate::stage::Suite;

/// Default number of concurrent tests. Tests with a JVM wait for a permit, while others use the time.
const TESTS_AT_ONCE: usize = 6;

fn main() -> anyhow::Result<ExitCode> {
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(TESTS_AT_ONCE);

    let suite = Arc::new(Suite::new(families(Path::new(env!(
        "CARGO_BIN_EXE_librdkafka-driver"
    )))));
    let mut trials: Vec<Trial> = Vec::new();

    // This test takes minutes on one core, so it must not be the last to start.
    trials.extend(packages::trials());
    trials.extend(example::trials(&suite));
    trials.extend(journeys::trials());
    trials.extend(tiered_storage::trials());
    trials.extend(mirrors::trials(&suite));
    trials.extend(console::trials());
    trials.extend(scenario::trials(&suite)?);
    trials.extend(tools::trials(&suite));
    trials.extend(cluster_tools::trials(&suite));
    trials.extend(data_tools::trials(&suite));
    trials.extend(dump_log::trials(&suite));
    trials.extend(compaction::trials(&suite));

    trials.extend(restart::trials(&suite));
    trials.extend(safe_stop::trials());
    trials.extend(hostile_bytes::trials(&suite));
    trials.extend(cold_reads::trials());
    trials.extend(many_cores::trials());
    trials.extend(limits::trials(&suite));
    trials.extend(quotas::trials(&suite));
    trials.extend(scale::trials(&suite));
    trials.extend(failures::trials(&suite));
    trials.extend(failover::trials(&suite));
    trials.extend(failing_jobs::trials(&suite));
    trials.extend(dead_letters::trials());
    trials.extend(dev::trials());

    trials.extend(distance::trials());
    trials.extend(command_line::trials(&suite));
    trials.extend(joining_commands::trials(&suite));
    trials.extend(migration::trials());
    trials.extend(mirror_command::trials());
    trials.extend(own_commands::trials());
    trials.extend(hanging_transactions::trials());
    trials.extend(topic_rules::trials());
    trials.extend(own_tools::trials());
    trials.extend(security::trials());
    trials.extend(safe_defaults::trials());
    trials.extend(oauth::trials());
    trials.extend(joining_mistakes::trials());
    trials.extend(joining_brokers::trials(&suite));

    trials.extend(joining_divergence::trials());
    trials.extend(kerberos::trials());
    trials.extend(delegation_tokens::trials());
    trials.extend(security_changes::trials());
    trials.extend(log_directories::trials(&suite));
    trials.extend(adoption::trials(&suite));
    trials.extend(damaged_files::trials(&suite));
    trials.extend(balancing::trials());
    trials.extend(directory_moves::trials(&suite));
    trials.extend(full_disks::trials(&suite));
    trials.extend(stalled_disks::trials());
    trials.extend(configs::trials(&suite));

    trials.extend(mirror_reports::trials());
    trials.extend(monitoring::trials());
    trials.extend(telemetry::trials());
    trials.extend(streams_groups::trials());
    trials.extend(console_access::trials());
    trials.extend(dashboards::trials());
    trials.extend(decoders::trials());
    trials.extend(schema_registry::trials());
    trials.extend(guides::trials());
    trials.extend(released_data::trials()?);

    let trials = family_selection::apply(trials, &suite.families, &arguments)?;
    let conclusion = libtest_mimic::run(&arguments, trials);
    suite.end();
    Ok(conclusion.exit_code())
}
