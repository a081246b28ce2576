//! Kafka's command-line tools without a JVM, and Dohle's own commands for a running cluster.
//!
//! Kafka's tools have the same options, output and exit status as those of Apache Kafka 4.4. Output that scripts read
//! is the same to the blank; only help, which people read, has its own words. Each tool is a module `kafka_*` with a
//! function `run`, and [`tools`] lists them all.
//!
//! Dohle's own commands are [`rebalance`], [`drain`], [`mirror()`], [`dead_letters()`], [`check_replicas`],
//! [`accept_loss`], [`stray_topics`] and [`claim_bucket`]. The binary parses their options, such as [`DrainOptions`].
//! `docs/commands.md` describes their style.
//!
//! # The way of a command line
//! 1. The binary finds a tool by the name of the program ([`named`]) or of a Java class ([`command_of_class`]), and
//!    calls [`run`].
//! 2. The tool parses its arguments with `options`, which reads them as Kafka's Java library does, or with `commands`
//!    if it is one of Kafka's newer tools.
//! 3. It calls [`dohle_client::Admin`], or a producer or consumer of that crate, and prints the result.
//! 4. `tool` turns a failure into its message and its exit status.
//!
//! # What this crate may not do
//! It reaches a cluster only through [`dohle_client`], and does not depend on the broker. The tools that show files,
//! such as `kafka-dump-log`, read the formats themselves and open no log. Commands that change the files of a node are
//! in `dohle-offline-tools`.

mod balance;
mod bucket_claim;
mod commands;
mod completion;
mod console;
mod consumer;
mod damaged_records;
mod dead_letters;
mod escaping;
mod files;
mod formatter;
mod group_reset;
mod groups;
mod java;
mod json_file;
mod kafka_acls;
mod kafka_broker_api_versions;
mod kafka_client_metrics;
mod kafka_cluster;
mod kafka_configs;
mod kafka_console_consumer;
mod kafka_console_producer;
mod kafka_console_share_consumer;
mod kafka_consumer_groups;
mod kafka_consumer_perf_test;
mod kafka_delegation_tokens;
mod kafka_delete_records;
mod kafka_dump_log;
mod kafka_e2e_latency;
mod kafka_features;
mod kafka_get_offsets;
mod kafka_groups;
mod kafka_leader_election;
mod kafka_log_dirs;
mod kafka_metadata_quorum;
mod kafka_metadata_shell;
mod kafka_producer_perf_test;
mod kafka_reassign_partitions;
mod kafka_replica_verification;
mod kafka_run_class;
mod kafka_share_consumer_perf_test;
mod kafka_share_groups;
mod kafka_streams_application_reset;
mod kafka_streams_groups;
mod kafka_topics;
mod kafka_transactions;
mod lines;
mod measurement;
mod mirror;
mod offset_deletion;
mod offset_plan;
mod options;
mod own_commands;
mod payloads;
mod recover_topics;
mod segment_file;
mod share_consumer;
mod signals;
mod splittable_random;
mod standard_error;
mod standard_input;
mod standard_output;
mod table;
mod times;
mod tool;
mod tool_properties;
mod topics;

use std::ffi::OsStr;
use std::io::BufWriter;
use std::process::ExitCode;

use clap::CommandFactory;
use tool::{Ended, Output, end};

pub use balance::{DrainOptions, RebalanceOptions, drain, rebalance};
pub use bucket_claim::{ClaimBucketOptions, claim_bucket};
pub use clap_complete::Shell;
pub use completion::completion_script;
pub use damaged_records::{AcceptLossOptions, CheckOptions, accept_loss, check_replicas};
pub use dead_letters::{DeadLettersOptions, dead_letters};
pub use kafka_run_class::{RunClassError, command_of_class};
pub use mirror::{MirrorOptions, mirror};
pub use recover_topics::{StrayTopicOptions, stray_topics};
pub use tool::KAFKA_VERSION;

type Run = fn(&[String], &mut Output<'_>) -> Ended;

/// A tool: its name, its purpose, and its implementation.
struct Tool {
    name: &'static str,
    /// The main class of the original, without its package.
    class: &'static str,
    syntax: Syntax,
    purpose: &'static str,
    run: Run,
}

/// The declaration of a command line.
enum Syntax {
    Options(&'static [options::Spec]),
    Commands(fn() -> clap::Command),
}

const TOOLS: &[Tool] = &[
    Tool {
        name: "kafka-acls",
        class: "AclCommand",
        purpose: "Show and change ACLs",
        syntax: Syntax::Options(&kafka_acls::OPTIONS),
        run: kafka_acls::run,
    },
    Tool {
        name: "kafka-broker-api-versions",
        class: "BrokerApiVersionsCommand",
        purpose: "Show which requests each broker understands",
        syntax: Syntax::Options(&kafka_broker_api_versions::OPTIONS),
        run: kafka_broker_api_versions::run,
    },
    Tool {
        name: "kafka-client-metrics",
        class: "ClientMetricsCommand",
        purpose: "Manage subscriptions to metrics of clients",
        syntax: Syntax::Options(&kafka_client_metrics::OPTIONS),
        run: kafka_client_metrics::run,
    },
    Tool {
        name: "kafka-cluster",
        class: "ClusterTool",
        purpose: "Show the id, the nodes and the APIs of a cluster; unregister nodes",
        syntax: Syntax::Commands(kafka_cluster::CommandLine::command),
        run: kafka_cluster::run,
    },
    Tool {
        name: "kafka-configs",
        class: "ConfigCommand",
        purpose: "Show and change settings and quotas while the cluster runs",
        syntax: Syntax::Options(&kafka_configs::OPTIONS),
        run: kafka_configs::run,
    },
    Tool {
        name: "kafka-console-consumer",
        class: "ConsoleConsumer",
        purpose: "Write records to the terminal",
        syntax: Syntax::Options(&kafka_console_consumer::OPTIONS),
        run: kafka_console_consumer::run,
    },
    Tool {
        name: "kafka-console-producer",
        class: "ConsoleProducer",
        purpose: "Send lines as records",
        syntax: Syntax::Options(&kafka_console_producer::OPTIONS),
        run: kafka_console_producer::run,
    },
    Tool {
        name: "kafka-console-share-consumer",
        class: "ConsoleShareConsumer",
        purpose: "Take records from a queue, and write them to the terminal",
        syntax: Syntax::Options(&kafka_console_share_consumer::OPTIONS),
        run: kafka_console_share_consumer::run,
    },
    Tool {
        name: "kafka-consumer-groups",
        class: "ConsumerGroupCommand",
        purpose: "Show the lag of groups, delete them, and change their offsets",
        syntax: Syntax::Options(&kafka_consumer_groups::OPTIONS),
        run: kafka_consumer_groups::run,
    },
    Tool {
        name: "kafka-consumer-perf-test",
        class: "ConsumerPerformance",
        purpose: "Measure the throughput of a consumer",
        syntax: Syntax::Options(&kafka_consumer_perf_test::OPTIONS),
        run: kafka_consumer_perf_test::run,
    },
    Tool {
        name: "kafka-delegation-tokens",
        class: "DelegationTokenCommand",
        purpose: "Create, renew, expire and show delegation tokens",
        syntax: Syntax::Options(&kafka_delegation_tokens::OPTIONS),
        run: kafka_delegation_tokens::run,
    },
    Tool {
        name: "kafka-delete-records",
        class: "DeleteRecordsCommand",
        purpose: "Delete the records before an offset",
        syntax: Syntax::Options(&kafka_delete_records::OPTIONS),
        run: kafka_delete_records::run,
    },
    Tool {
        name: "kafka-dump-log",
        class: "DumpLogSegments",
        purpose: "Show log segments, indexes and snapshots",
        syntax: Syntax::Options(&kafka_dump_log::OPTIONS),
        run: kafka_dump_log::run,
    },
    Tool {
        name: "kafka-e2e-latency",
        class: "EndToEndLatency",
        purpose: "Measure the time from a producer to a consumer",
        syntax: Syntax::Options(&kafka_e2e_latency::OPTIONS),
        run: kafka_e2e_latency::run,
    },
    Tool {
        name: "kafka-features",
        class: "FeatureCommand",
        purpose: "Show and change feature levels",
        syntax: Syntax::Commands(kafka_features::CommandLine::command),
        run: kafka_features::run,
    },
    Tool {
        name: "kafka-get-offsets",
        class: "GetOffsetShell",
        purpose: "Show the offsets of partitions",
        syntax: Syntax::Options(&kafka_get_offsets::OPTIONS),
        run: kafka_get_offsets::run,
    },
    Tool {
        name: "kafka-groups",
        class: "GroupsCommand",
        purpose: "List groups of all types",
        syntax: Syntax::Options(&kafka_groups::OPTIONS),
        run: kafka_groups::run,
    },
    Tool {
        name: "kafka-leader-election",
        class: "LeaderElectionCommand",
        purpose: "Elect preferred or unclean leaders",
        syntax: Syntax::Options(&kafka_leader_election::OPTIONS),
        run: kafka_leader_election::run,
    },
    Tool {
        name: "kafka-log-dirs",
        class: "LogDirsCommand",
        purpose: "Show the size of each replica, by log directory",
        syntax: Syntax::Options(&kafka_log_dirs::OPTIONS),
        run: kafka_log_dirs::run,
    },
    Tool {
        name: "kafka-metadata-quorum",
        class: "MetadataQuorumCommand",
        purpose: "Show, add and remove controllers",
        syntax: Syntax::Commands(kafka_metadata_quorum::CommandLine::command),
        run: kafka_metadata_quorum::run,
    },
    Tool {
        name: "kafka-metadata-shell",
        class: "MetadataShell",
        purpose: "Browse a snapshot of the metadata",
        syntax: Syntax::Commands(kafka_metadata_shell::CommandLine::command),
        run: kafka_metadata_shell::run,
    },
    Tool {
        name: "kafka-producer-perf-test",
        class: "ProducerPerformance",
        purpose: "Measure the throughput and latency of a producer",
        syntax: Syntax::Commands(kafka_producer_perf_test::CommandLine::command),
        run: kafka_producer_perf_test::run,
    },
    Tool {
        name: "kafka-reassign-partitions",
        class: "ReassignPartitionsCommand",
        purpose: "Move replicas between brokers and disks",
        syntax: Syntax::Options(&kafka_reassign_partitions::OPTIONS),
        run: kafka_reassign_partitions::run,
    },
    Tool {
        name: "kafka-replica-verification",
        class: "ReplicaVerificationTool",
        purpose: "Compare the replicas of partitions",
        syntax: Syntax::Options(&kafka_replica_verification::OPTIONS),
        run: kafka_replica_verification::run,
    },
    Tool {
        name: "kafka-share-consumer-perf-test",
        class: "ShareConsumerPerformance",
        purpose: "Measure the throughput of share consumers",
        syntax: Syntax::Options(&kafka_share_consumer_perf_test::OPTIONS),
        run: kafka_share_consumer_perf_test::run,
    },
    Tool {
        name: "kafka-share-groups",
        class: "ShareGroupCommand",
        purpose: "Show the lag of share groups, delete them, and change their offsets",
        syntax: Syntax::Options(&kafka_share_groups::OPTIONS),
        run: kafka_share_groups::run,
    },
    Tool {
        name: "kafka-streams-application-reset",
        class: "StreamsResetter",
        purpose: "Make a Kafka Streams application start over",
        syntax: Syntax::Options(&kafka_streams_application_reset::OPTIONS),
        run: kafka_streams_application_reset::run,
    },
    Tool {
        name: "kafka-streams-groups",
        class: "StreamsGroupCommand",
        purpose: "Show the lag and the tasks of streams groups, delete them, and change their offsets",
        syntax: Syntax::Options(&kafka_streams_groups::OPTIONS),
        run: kafka_streams_groups::run,
    },
    Tool {
        name: "kafka-topics",
        class: "TopicCommand",
        purpose: "Create, list, describe, grow and delete topics",
        syntax: Syntax::Options(&kafka_topics::OPTIONS),
        run: kafka_topics::run,
    },
    Tool {
        name: "kafka-transactions",
        class: "TransactionsCommand",
        purpose: "Show transactions, and end those that hang",
        syntax: Syntax::Commands(kafka_transactions::CommandLine::command),
        run: kafka_transactions::run,
    },
];

/// The names of all tools, each with its purpose.
pub fn tools() -> impl Iterator<Item = (&'static str, &'static str)> {
    TOOLS.iter().map(|tool| (tool.name, tool.purpose))
}

/// The tool that a program name stands for: `kafka-topics`, `kafka-topics.sh`, or a path that ends so.
#[must_use]
pub fn named(program: &OsStr) -> Option<&'static str> {
    let name = std::path::Path::new(program).file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    TOOLS
        .iter()
        .find(|tool| tool.name == name)
        .map(|tool| tool.name)
}

/// Runs a tool with its arguments, and returns its exit status.
///
/// # Panics
/// If there is no such tool: see [`named`].
#[must_use]
pub fn run(name: &str, arguments: &[String]) -> ExitCode {
    let tool = TOOLS
        .iter()
        .find(|tool| tool.name == name)
        .expect("the name is that of a tool");

    // Not locked: the console producer prompts from another thread.
    let mut out = BufWriter::new(std::io::stdout());
    let mut err = std::io::stderr();
    let mut output = Output {
        out: &mut out,
        err: &mut err,
    };
    let ended = (tool.run)(arguments, &mut output);
    let code = end(ended, &mut output);

    match output.out.flush() {
        // The reader of a closed pipe has seen enough.
        Err(error)
            if code == ExitCode::SUCCESS && error.kind() != std::io::ErrorKind::BrokenPipe =>
        {
            end(Err(error.into()), &mut output)
        }
        _ => code,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_are_found_under_all_their_names() {
        for program in [
            "kafka-topics",
            "kafka-topics.sh",
            "/opt/kafka/bin/kafka-topics.sh",
        ] {
            assert_eq!(named(OsStr::new(program)), Some("kafka-topics"));
        }

        assert_eq!(named(OsStr::new("dohle")), None);
    }
}
