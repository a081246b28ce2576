//! Replicas that move between log directories while they are written.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::access::Access;
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::group_protocol::Protocol;
use crate::kills::{Brokers, keeps_order, play};
use crate::stage::{Suite, trial_with_brokers, with_tools};

pub(crate) fn trials(suite: &Arc<Suite>) -> Vec<Trial> {
    let suite = Arc::clone(suite);
    vec![trial_with_brokers(
        "directory_moves::replicas_move_under_load_and_through_a_kill",
        move || {
            let Some(family) = suite
                .families
                .iter()
                .find(|family| family.name() == "librdkafka")
            else {
                return Ok(Completion::ignored_with("librdkafka is not selected"));
            };
            let _permits = family.permits(2);
            with_tools(|tools| {
                let mut moving = Moving::start(tools)?;
                let played = play(
                    &mut moving,
                    family,
                    keeps_order(family)?,
                    2,
                    Protocol::Classic,
                );
                played.with_context(|| {
                    format!(
                        "the broker's log ends with:\n{}",
                        moving.broker.last_words()
                    )
                })
            })
        },
    )]
}

/// A partition that the clients of the test write and read.
const PARTITION: &str = "idempotent-0";
const TOOL: &str = "kafka-reassign-partitions";

/// A broker with two log directories, between which a partition moves instead of mere kills.
struct Moving<'a> {
    tools: &'a KafkaTools,
    broker: Broker,
    folder: TempDir,
}

impl<'a> Moving<'a> {
    fn start(tools: &'a KafkaTools) -> Result<Self> {
        let folder = TempDir::with_prefix("dohle-test-")?;
        let directories = ["one", "two"].map(|name| folder.path().join(name).display().to_string());
        let log_dirs = format!("log.dirs={}", directories.join(","));
        let quick = [
            "group.initial.rebalance.delay.ms=0",
            "group.min.session.timeout.ms=1000",
        ];
        let broker = Broker::start(BrokerOptions::with(&[&log_dirs, quick[0], quick[1]]))?;

        Ok(Self {
            tools,
            broker,
            folder,
        })
    }

    /// The directory that holds the partition, and the other one.
    fn directories(&self) -> Result<[PathBuf; 2]> {
        let [one, two] = ["one", "two"].map(|name| self.folder.path().join(name));
        let is_in = |directory: &PathBuf| directory.join(PARTITION).is_dir();
        ensure!(
            is_in(&one) != is_in(&two),
            "the partition is in both directories, or in none"
        );

        Ok(if is_in(&one) { [one, two] } else { [two, one] })
    }

    fn run(&self, tool: &str, arguments: &[&str]) -> Result<String> {
        let bootstrap = self.broker.bootstrap();
        let arguments = [&["--bootstrap-server", &bootstrap][..], arguments].concat();
        Ok(self.tools.succeed(tool, &arguments, "")?.text())
    }

    /// Starts to move the partition. Returns the file that describes the move, and the target.
    fn execute(&self, more: &[&str]) -> Result<(String, PathBuf)> {
        let [_, target] = self.directories()?;
        let (topic, _) = PARTITION.rsplit_once('-').context("a topic and an index")?;
        let moves =
            json!([{"topic": topic, "partition": 0, "replicas": [1], "log_dirs": [target]}]);
        let file = self.folder.path().join("moves.json");
        fs::write(
            &file,
            json!({"version": 1, "partitions": moves}).to_string(),
        )?;

        let file = file.display().to_string();
        let executed = self.run(
            TOOL,
            &[&["--reassignment-json-file", &file, "--execute"][..], more].concat(),
        )?;

        let started = format!(
            "Successfully started moving log directory to {}",
            target.display()
        );
        ensure!(executed.contains(&started), "{executed}");

        Ok((file, target))
    }

    fn verify(&self, file: &str) -> Result<String> {
        self.run(
            TOOL,
            &[
                "--reassignment-json-file",
                file,
                "--verify",
                "--preserve-throttles",
            ],
        )
    }

    fn wait_until_moved(&self, target: &PathBuf) -> Result<()> {
        wait_for("the partition to arrive", PATIENCE, || {
            self.directories()
                .is_ok_and(|[current, _]| current == *target)
                .then_some(())
        })
    }

    /// Moves the partition slowly, and kills the broker meanwhile. The next start continues.
    fn move_through_a_kill(&mut self) -> Result<()> {
        let (file, target) = self.execute(&["--replica-alter-log-dirs-throttle", "100"])?;
        let verified = self.verify(&file)?;
        let continues = format!("Reassignment of replica {PARTITION}-1 is still in progress.");
        ensure!(verified.contains(&continues), "{verified}");

        let described = self.run(
            "kafka-log-dirs",
            &["--describe", "--topic-list", "idempotent"],
        )?;
        let described = described
            .lines()
            .find(|line| line.starts_with('{'))
            .context("no JSON")?;
        let described: Value = serde_json::from_str(described)?;
        let directories = described["brokers"][0]["logDirs"]
            .as_array()
            .context("no directories")?;

        let in_target = directories
            .iter()
            .find(|directory| directory["logDir"] == json!(target));
        let replicas = in_target
            .and_then(|directory| directory["partitions"].as_array())
            .context("no target")?;
        let future = replicas
            .iter()
            .find(|replica| replica["isFuture"] == true)
            .context("no future replica")?;
        ensure!(
            future["partition"] == PARTITION && future["offsetLag"].as_i64() > Some(0),
            "{described}"
        );

        self.broker.kill();
        self.broker.start_again()?;

        self.run(
            "kafka-configs",
            &[
                "--alter",
                "--entity-type",
                "brokers",
                "--entity-name",
                "1",
                "--delete-config",
                "replica.alter.log.dirs.io.max.bytes.per.second",
            ],
        )?;

        self.wait_until_moved(&target)?;

        let verified = self.verify(&file)?;
        let completed = format!("Reassignment of replica {PARTITION}-1 completed successfully.");
        ensure!(verified.contains(&completed), "{verified}");

        Ok(())
    }
}

impl Brokers for Moving<'_> {
    fn bootstrap(&self) -> String {
        self.broker.bootstrap()
    }

    fn access(&self) -> Access {
        self.broker.access()
    }

    fn replicas(&self) -> i32 {
        1
    }

    fn interrupt(&mut self, number: usize, carries_on: &dyn Fn() -> Result<()>) -> Result<()> {
        if number == 1 {
            let (_, target) = self.execute(&[])?;
            self.wait_until_moved(&target)?;
        } else {
            self.move_through_a_kill()?;
        }

        carries_on()
    }
}
