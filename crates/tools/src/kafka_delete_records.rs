//! `kafka-delete-records`: deletes the records of partitions before given offsets.

use std::process::ExitCode;

use dohle_client::{ClientError, Cluster, Outcomes, PartitionName, ask_leaders, by_topic};
use dohle_protocol::messages::DeleteRecordsRequest;
use dohle_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use serde::Deserialize;

use crate::groups::Offsets;
use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, block_on, cluster_of_brokers};
use crate::{files, java};

const PURPOSE: &str = "Deletes the records of partitions before an offset; -1 stands for the end of a partition.";
const EXAMPLE: &str = r#"{"partitions": [{"topic": "orders", "partition": 0, "offset": 100}]}"#;
pub(crate) const OPTIONS: [Spec; 3] =
    [BOOTSTRAP_SERVER, COMMAND_CONFIG, ("offset-json-file", Takes::Value("FILE"), EXAMPLE)];

#[derive(Deserialize)]
struct OffsetFile {
    version: Option<i32>,
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
    offset: i64,
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    options.require(&["bootstrap-server", "offset-json-file"])?;
    let mut cluster = cluster_of_brokers(&options, "kafka-delete-records")?;
    let offsets = read(options.text("offset-json-file")?)?;
    writeln!(output.out, "Executing records delete operation")?;
    output.out.flush()?;
    let outcomes = block_on(delete(&mut cluster, &offsets))?;
    writeln!(output.out, "Records delete operation completed:")?;
    for ((topic, index), outcome) in java::partition_order(outcomes) {
        match outcome {
            Ok(offset) => writeln!(output.out, "partition: {topic}-{index}\tlow_watermark: {offset}")?,
            Err(error) => writeln!(output.out, "partition: {topic}-{index}\terror: {error}")?,
        }
    }
    // Also after errors of partitions, as in Kafka.
    Ok(ExitCode::SUCCESS)
}

fn read(path: &str) -> Result<Offsets, Failure> {
    let file: OffsetFile = files::json(path, EXAMPLE)?;
    files::check_version(file.version)?;
    let repeated = files::repeated(file.partitions.iter().map(|entry| (entry.topic.clone(), entry.partition)));
    if !repeated.is_empty() {
        let names = java::partition_set(repeated).join(",");
        return Err(Failure::text(format!("Offset json file contains duplicate topic partitions: {names}")));
    }
    Ok(file.partitions.into_iter().map(|entry| ((entry.topic, entry.partition), entry.offset)).collect())
}

/// Returns the new first offset of each partition.
async fn delete(cluster: &mut Cluster, offsets: &Offsets) -> Result<Outcomes<i64>, Failure> {
    cluster.begin("deleteRecords");
    let timeout_ms = cluster.remaining_ms();
    let request = |led: &[PartitionName]| {
        let topics = by_topic(led).map(|(name, indexes)| {
            let partition =
                |index| DeleteRecordsPartition { partition_index: index, offset: offsets[&(name.clone(), index)] };
            DeleteRecordsTopic { partitions: indexes.into_iter().map(partition).collect(), name }
        });
        DeleteRecordsRequest { topics: topics.collect(), timeout_ms }
    };
    let partitions = offsets.keys().cloned().collect();
    let outcomes = ask_leaders(cluster, &partitions, request, |deleted| {
        let results =
            deleted.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.name.clone(), it)));
        results
            .map(|(topic, it)| {
                ((topic, it.partition_index), ClientError::check(it.error_code, None).map(|()| it.low_watermark))
            })
            .collect()
    });
    Ok(outcomes.await?)
}
