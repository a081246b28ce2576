//! `kafka-delete-records`: deletes the records of partitions before given offsets.

use std::process::ExitCode;

use dohle_client::admin::Offsets;
use serde::Deserialize;

use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, admin_of_brokers, block_on};
use crate::{files, java, json_file};

const PURPOSE: &str =
    "Deletes the records of partitions before an offset; -1 stands for the end of a partition.";
const EXAMPLE: &str = r#"{"partitions": [{"topic": "orders", "partition": 0, "offset": 100}]}"#;
pub(crate) const OPTIONS: [Spec; 3] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("offset-json-file", Takes::Value("FILE"), EXAMPLE),
];

#[derive(Deserialize)]
struct OffsetFile {
    version: Option<i32>,
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(deserialize_with = "json_file::topic")]
    topic: String,
    partition: i32,
    offset: i64,
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    options.require(&["bootstrap-server", "offset-json-file"])?;

    let admin = admin_of_brokers(&options, "kafka-delete-records")?;
    let offsets = read(options.text("offset-json-file")?)?;
    writeln!(output.out, "Executing records delete operation")?;
    output.out.flush()?;

    let outcomes = block_on(async { Ok(admin.delete_records(&offsets).await?) })?;
    writeln!(output.out, "Records delete operation completed:")?;

    for ((topic, index), outcome) in java::partition_order(outcomes) {
        match outcome {
            Ok(offset) => writeln!(
                output.out,
                "partition: {topic}-{index}\tlow_watermark: {offset}"
            )?,
            Err(error) => writeln!(output.out, "partition: {topic}-{index}\terror: {error}")?,
        }
    }

    // Also after errors of partitions, as in Kafka.
    Ok(ExitCode::SUCCESS)
}

fn read(path: &str) -> Result<Offsets, Failure> {
    let file: OffsetFile = json_file::read(path, EXAMPLE)?;
    json_file::check_version(file.version)?;

    let repeated = files::repeated(
        file.partitions
            .iter()
            .map(|entry| (entry.topic.clone(), entry.partition)),
    );

    if !repeated.is_empty() {
        let names = java::partition_set(repeated).join(",");
        return Err(Failure::text(format!(
            "Offset json file contains duplicate topic partitions: {names}"
        )));
    }

    Ok(file
        .partitions
        .into_iter()
        .map(|entry| ((entry.topic, entry.partition), entry.offset))
        .collect())
}
