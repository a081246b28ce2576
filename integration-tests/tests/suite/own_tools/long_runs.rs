//! The tools in cases that are no single call: while a cluster changes, and in a script.

use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::kafka_tools::{KafkaTools, kafka_jars, main_class};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};

use crate::stage::{same, trial_with_brokers, with_tools};
use crate::tool_cluster::{Server, ToolCluster, call, start, until};

pub(super) fn trials() -> Vec<Trial> {
    let plain = |name: &str, body: fn() -> Result<()>| {
        trial_with_brokers(format!("own_tools::{name}"), move || {
            body().map(|()| Completion::Completed)
        })
    };

    vec![
        plain(
            "producer_writes_once_and_in_order_when_its_leader_dies",
            leader_dies,
        ),
        plain("script_of_an_operator_runs", || {
            runbook(|_, path| Ok(symlink(binary()?, path)?))
        }),
        // Each of its calls starts a JVM.
        plain("script_of_an_operator_runs_with_the_originals", || {
            runbook(install_original)
        })
        .with_ignored_flag(true),
        trial_with_brokers("own_tools::replica_that_differs_is_reported", || {
            with_tools(replica_differs)
        }),
    ]
}

fn leader_dies() -> Result<()> {
    const COUNT: usize = 20_000;

    let mut cluster = ToolCluster::start(Server::Dohle, 2, &[])?;
    let topic = format!("--bootstrap-server {} --topic numbers", cluster.address());

    // Full batches are too large for the topic, so the producer splits them, too.
    call(&format!(
        "kafka-topics {topic} --create --replica-assignment 2:1 --config max.message.bytes=4000"
    ))?;

    let load = format!(
        "--num-records {COUNT} --throughput 10000 --payload-monotonic --reporting-interval 100"
    );
    let producer = start(&format!(
        "kafka-producer-perf-test {topic} {load} --command-property linger.ms=0"
    ))?;
    producer.wait_for_lines("", 1, PATIENCE)?;
    cluster.nodes[2].kill();
    producer.succeed(PATIENCE)?;

    let values: Vec<String> = Observer::new(&cluster.address())?
        .records("numbers")?
        .into_iter()
        .map(|it| it.value)
        .collect();

    same(
        "the records",
        &(0..COUNT)
            .map(|number| number.to_string())
            .collect::<Vec<_>>(),
        &values,
    )
}

fn replica_differs(tools: &KafkaTools) -> Result<()> {
    const CHECKSUM: std::ops::Range<usize> = 17..21;

    let _permit = JvmPermits::acquire(1);
    let cluster = ToolCluster::start(Server::Dohle, 2, &[])?;
    let topic = format!("--bootstrap-server {} --topic orders", cluster.address());
    call(&format!(
        "kafka-topics {topic} --create --replica-assignment 1:2"
    ))?;

    call(&format!(
        "kafka-producer-perf-test {topic} --num-records 50 --throughput -1 --record-size 1000"
    ))?;
    until(&format!("kafka-get-offsets {topic}"), |lines| {
        lines == ["orders:0:50"]
    })?;

    let copies = ["2a", "2b"].map(|disk| {
        cluster
            .nodes
            .folder()
            .join(format!("{disk}/orders-0/{:020}.log", 0))
    });

    let copy = copies
        .iter()
        .find(|path| path.exists())
        .context("node 2 has no replica")?;

    // The first batch gets another value and a checksum that fits, because the broker would send no damaged one.
    let mut batch = fs::read(copy)?;
    batch.truncate(12 + usize::try_from(i32::from_be_bytes(batch[8..12].try_into()?))?);
    batch[100] ^= 1;

    let checksum = crc32c::crc32c(&batch[CHECKSUM.end..]);
    batch[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
    let file = fs::OpenOptions::new().write(true).open(copy)?;
    file.write_all_at(&batch, 0)?;

    let options = format!(
        "--broker-list {} --topics-include ord.* --time -2 --fetch-size 20000 --max-wait-ms 50 --report-interval-ms 1",
        cluster.address()
    );

    let findings = |running: Running| {
        let end = "max lag is 0 for partition orders-0 at offset 50 among 1 partitions";
        running.wait_for(end, PATIENCE, |lines| {
            lines.iter().any(|line| line.ends_with(end)).then_some(())
        })?;

        let mut texts: Vec<String> = running
            .output()
            .iter()
            .filter_map(|line| Some(line.split_once(": ")?.1.to_owned()))
            .collect();
        texts.retain(|text| !text.starts_with("max lag"));
        texts.sort();

        anyhow::Ok(texts)
    };

    let ours = findings(start(&format!("kafka-replica-verification {options}"))?)?;
    let ending = format!("replica 2's checksum {checksum}");
    ensure!(ours[0].ends_with(&ending), "{ours:?}");

    same(
        "the findings",
        &findings(tools.start(
            "kafka-replica-verification",
            &options.split(' ').collect::<Vec<_>>(),
        )?)?,
        &ours,
    )
}

fn install_original(name: &str, path: &Path) -> Result<()> {
    let class = if name == "kafka-run-class" {
        String::new()
    } else {
        main_class(name)?
    };
    fs::write(
        path,
        format!(
            "#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -cp '{}/*' {class} \"$@\"\n",
            kafka_jars()?.display()
        ),
    )?;

    Ok(fs::set_permissions(
        path,
        fs::Permissions::from_mode(0o755),
    )?)
}

/// Runs `runbook.sh`, whose comments with `#>` are its expected output.
fn runbook(install: fn(&str, &Path) -> Result<()>) -> Result<()> {
    let cluster = ToolCluster::start(Server::Dohle, 2, &[])?;
    let path = package_folder().join("tests/suite/own_tools/runbook.sh");
    let script = fs::read_to_string(&path)?;
    for name in script
        .split("./")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(".sh")?.0))
    {
        let tool = cluster.nodes.folder().join(format!("{name}.sh"));
        if !tool.exists() {
            install(name, &tool)?;
        }
    }

    let mut bash = Command::new("bash");
    bash.arg(path)
        .arg(cluster.address())
        .current_dir(cluster.nodes.folder());

    let expected: Vec<String> = script
        .lines()
        .filter_map(|line| line.strip_prefix("#> "))
        .map(str::to_owned)
        .collect();

    same(
        "the output",
        &expected,
        &Running::start("runbook.sh", bash)?
            .succeed(5 * PATIENCE)?
            .output,
    )
}
