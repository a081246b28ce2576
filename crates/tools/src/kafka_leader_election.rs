//! `kafka-leader-election`: returns partitions to their preferred leaders, or elects replicas that are not in sync.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use dohle_client::admin::{ElectionType, Results};
use dohle_client::{Admin, ClientError, PartitionName};
use dohle_protocol::ErrorCode;
use serde::Deserialize;

use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, block_on, prepare, renamed_command_config};
use crate::{files, java, json_file};

const PURPOSE: &str = "Elects the leaders of partitions.";
const EXAMPLE: &str = r#"{"partitions": [{"topic": "orders", "partition": 0}]}"#;
const SCOPES: [&str; 3] = ["topic", "all-topic-partitions", "path-to-json-file"];
pub(crate) const OPTIONS: [Spec; 8] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    (
        "admin.config",
        Takes::Value("FILE"),
        "Deprecated name of --command-config",
    ),
    (
        "election-type",
        Takes::Value("TYPE"),
        "preferred: the first replica; unclean: any replica if none leads, which may lose records",
    ),
    (
        "all-topic-partitions",
        Takes::Nothing,
        "All partitions that need the election",
    ),
    (
        "topic",
        Takes::Value("NAME"),
        "The topic of a single partition",
    ),
    (
        "partition",
        Takes::Value("INDEX"),
        "The index of this partition",
    ),
    ("path-to-json-file", Takes::Value("FILE"), EXAMPLE),
];

#[derive(Deserialize)]
struct PartitionFile {
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(deserialize_with = "json_file::topic")]
    topic: String,
    partition: i32,
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    let missing: Vec<_> = ["bootstrap-server", "election-type"]
        .into_iter()
        .filter(|name| !options.has(name))
        .collect();
    if !missing.is_empty() {
        return Err(Failure::text(format!(
            "Missing required option(s): {}",
            missing.join(", ")
        )));
    }

    let partitions = partitions(&options)?;
    let kind = options.text("election-type")?.to_ascii_uppercase();
    let election_type = match kind.as_str() {
        "PREFERRED" => ElectionType::Preferred,
        "UNCLEAN" => ElectionType::Unclean,
        _ => return Err(Failure::text("--election-type is preferred or unclean")),
    };

    let mut properties = renamed_command_config(&options, "admin.config", output.out)?;
    properties.set("bootstrap.servers", options.text("bootstrap-server")?);
    properties.set_default("default.api.timeout.ms", "30000");
    properties.set_default("request.timeout.ms", "15000");

    let admin = Admin::new(prepare(&properties, "kafka-leader-election")?);
    let text = match block_on(async {
        Ok(admin
            .elect_leaders(election_type, partitions.as_ref())
            .await?)
    }) {
        Ok(outcomes) => return report(outcomes, &kind, output.out),
        Err(Failure::Client(ClientError::TimedOut(_))) => "Timeout waiting for election results",
        Err(Failure::Client(error))
            if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) =>
        {
            "Not authorized to perform leader election"
        }
        Err(failure) => return Err(failure),
    };

    writeln!(output.out, "{text}")?;
    Err(Failure::text(text))
}

/// The partitions that the options name. `None` stands for all partitions.
fn partitions(options: &Options) -> Result<Option<BTreeSet<PartitionName>>, Failure> {
    let mistake = match (options.only(&SCOPES), options.number("partition")?) {
        (None, _) => format!(
            "One and only one of the following options is required: {}",
            SCOPES.join(", ")
        ),
        (Some("topic"), Some(index)) => {
            return Ok(Some([(options.text("topic")?.to_owned(), index)].into()));
        }
        (Some("topic"), None) => "Missing required option(s): partition".to_owned(),
        (_, Some(_)) => "Option partition is only allowed if topic is used".to_owned(),
        (Some("all-topic-partitions"), None) => return Ok(None),
        (Some(option), None) => {
            let file: PartitionFile = json_file::read(options.text(option)?, EXAMPLE)?;
            let partitions: Vec<_> = file
                .partitions
                .into_iter()
                .map(|entry| (entry.topic, entry.partition))
                .collect();
            let repeated = files::repeated(partitions.clone());
            if repeated.is_empty() {
                return Ok(Some(partitions.into_iter().collect()));
            }

            format!(
                "Replica election data contains duplicate partitions: {}",
                java::list(java::partition_set(repeated))
            )
        }
    };

    Err(Failure::Text(mistake))
}

fn report(outcomes: Results<PartitionName, ()>, kind: &str, out: &mut dyn Write) -> Ended {
    let mut elected = Vec::new();
    let mut unchanged = Vec::new();
    let mut failed = Vec::new();
    for (partition, outcome) in outcomes {
        match outcome {
            Ok(()) => elected.push(partition),
            Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                unchanged.push(partition)
            }
            Err(error) => failed.push((partition, error)),
        }
    }

    let success = format!("Successfully completed leader election ({kind})");
    for (words, partitions) in [
        (success.as_str(), elected),
        ("Valid replica already elected", unchanged),
    ] {
        if !partitions.is_empty() {
            writeln!(
                out,
                "{words} for partitions {}",
                java::partition_set(partitions).join(", ")
            )?;
        }
    }

    let count = failed.len();

    for ((topic, index), error) in java::partition_order(failed) {
        writeln!(
            out,
            "Error completing leader election ({kind}) for partition: {topic}-{index}: {error}"
        )?;
    }

    if count == 0 {
        Ok(ExitCode::SUCCESS)
    } else {
        Err(Failure::text(format!(
            "{count} replica(s) could not be elected"
        )))
    }
}
