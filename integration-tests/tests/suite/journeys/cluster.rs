//! The processes of a journey's nodes, which the commands in `docs/migration.md` start.
//!
//! A block of the page runs in the folder of one node. Only the examples for an address, a cluster's id and a folder
//! are replaced.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::harness::cluster::copy_folder;
use dohle_integration_tests::harness::logs::is_error;
use dohle_integration_tests::nodes::{CLUSTER_ID, Nodes, Program};
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::PATIENCE;

use super::evidence::harm_to_kafka;
use super::security::{ADMIN, Entrance};
use crate::guides::page::{Step, is_shown_as, steps};

/// A block of commands on the page: the heading of its section, and its number there, from 0.
pub(super) type Block = (&'static str, usize);

/// The files of settings that the page names.
pub(super) const WHOLE: &str = "server.properties";
pub(super) const BROKER: &str = "server-broker.properties";
pub(super) const CONTROLLER: &str = "server-controller.properties";

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// By SIGTERM.
    Stop,
    /// By `kill -9`.
    Kill,
}

struct Process {
    running: Running,
    is_kafka: bool,
}

/// What a process has logged.
struct Log {
    name: String,
    is_kafka: bool,
    lines: Vec<String>,
}

pub(super) struct Cluster {
    /// The running processes, by their nodes and their files of settings. They end before the folder of the nodes is
    /// deleted.
    processes: BTreeMap<(i32, String), Process>,
    pub(super) nodes: Nodes,
    pub(super) entrance: Entrance,
    kafka: Program,
    logs: Vec<Log>,
}

impl Cluster {
    pub(super) fn new(nodes: Nodes, entrance: Entrance, kafka: Program) -> Self {
        Self {
            processes: BTreeMap::new(),
            nodes,
            entrance,
            kafka,
            logs: Vec::new(),
        }
    }

    /// The file with which the controller of a node runs by itself.
    pub(super) fn controller_file(&self, id: i32) -> &'static str {
        if self.nodes[id].is_broker() {
            CONTROLLER
        } else {
            WHOLE
        }
    }

    /// Starts Kafka or Dohle with one of the files of a node, and does not wait for it.
    pub(super) fn spawn(&mut self, id: i32, file: &str, is_kafka: bool) -> Result<()> {
        let program = if is_kafka {
            self.kafka.clone()
        } else {
            Program::Dohle(binary()?)
        };
        let command = self.command(id, &program.server(Some(Path::new(file))));
        let running = Running::start(format!("node {id} with {file}"), command)?;
        let former = self
            .processes
            .insert((id, file.to_owned()), Process { running, is_kafka });
        ensure!(former.is_none(), "node {id} was running with {file}");

        Ok(())
    }

    /// Waits until all processes listen.
    pub(super) fn wait_until_listening(&mut self) -> Result<()> {
        for ((id, file), process) in &mut self.processes {
            let node = &self.nodes[*id];
            let address = if file == CONTROLLER {
                node.listener("CONTROLLER")?.address()
            } else {
                node.address()
            };
            process.running.wait_until_listening(&address)?;
        }

        Ok(())
    }

    pub(super) fn end(&mut self, id: i32, file: &str, ending: Ending) -> Result<()> {
        let Process {
            mut running,
            is_kafka,
        } = self
            .processes
            .remove(&(id, file.to_owned()))
            .context("not running")?;

        match ending {
            Ending::Stop => running.terminate(),
            Ending::Kill => running.kill(),
        }

        let status = running.wait(PATIENCE);
        let last_words = running.last_words();
        running.kill();
        self.keep_log(id, file, is_kafka, running.finish(PATIENCE)?.errors);

        // A JVM reports a clean exit after SIGTERM as 143.
        let is_clean = matches!(status?.code(), Some(0 | 143));
        ensure!(
            is_clean || ending == Ending::Kill,
            "node {id} has not stopped cleanly\n{last_words}"
        );

        Ok(())
    }

    /// Ends a process, and starts the same program again.
    pub(super) fn restart(&mut self, id: i32, file: &str, ending: Ending) -> Result<()> {
        let is_kafka = self.process(id, file)?.is_kafka;
        self.end(id, file, ending)?;
        self.spawn(id, file, is_kafka)?;
        self.wait_until_listening()
    }

    /// The log of a running process.
    pub(super) fn log(&self, id: i32, file: &str) -> Result<Vec<String>> {
        Ok(self.process(id, file)?.running.errors())
    }

    /// Runs a block of the page on a node, and waits until the programs that it starts listen.
    pub(super) fn follow(&mut self, id: i32, block: Block) -> Result<()> {
        let step = printed(block)?;
        let mut output = String::new();
        for line in step.commands.lines() {
            let line = self.filled_in(id, line);
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["kafka-server-start.sh", file] => self.spawn(id, file, true)?,
                ["dohle", "server", "--config", file] => self.spawn(id, file, false)?,
                _ => {
                    let finished = self.run(id, &line)?;
                    ensure!(
                        finished.status.success(),
                        "docs/migration.md:{}: {line}\n{}",
                        step.line,
                        finished.text()
                    );

                    output += &finished.text();
                }
            }
        }

        let is_true = step
            .output
            .as_ref()
            .is_none_or(|shown| is_shown_as(&output, shown));
        ensure!(
            is_true,
            "docs/migration.md:{} shows something else than:\n{output}",
            step.line
        );

        self.wait_until_listening()
    }

    /// Runs the only command of a block, whose failure is left to the caller.
    pub(super) fn attempt(&self, id: i32, block: Block) -> Result<Finished> {
        self.run(id, &self.filled_in(id, &printed(block)?.commands))
    }

    /// Runs a command of Dohle in the folder of a node.
    pub(super) fn run(&self, id: i32, line: &str) -> Result<Finished> {
        let arguments = line
            .strip_prefix("dohle ")
            .with_context(|| format!("the test cannot run: {line}"))?;
        let mut command = Command::new(binary()?);
        command
            .args(arguments.split_whitespace())
            .current_dir(&self.nodes[id].folder);

        Running::start(line, command)?.finish(PATIENCE)
    }

    /// Kills all processes, and returns the lines of all logs that show a fault.
    pub(super) fn close(&mut self) -> Vec<String> {
        // The logs are taken first, because the last processes complain about the end of the first.
        let running: Vec<_> = self
            .processes
            .iter()
            .map(|(key, it)| (key.clone(), it.is_kafka, it.running.errors()))
            .collect();
        self.processes.clear();
        running
            .into_iter()
            .for_each(|((id, file), is_kafka, lines)| self.keep_log(id, &file, is_kafka, lines));

        let faults = |log: &Log| {
            let lines = if log.is_kafka {
                harm_to_kafka(&log.lines)
            } else {
                log.lines
                    .iter()
                    .filter(|line| is_error(line))
                    .cloned()
                    .collect()
            };

            lines
                .first()
                .map(|first| format!("{}: {} lines, the first: {first}", log.name, lines.len()))
        };

        self.logs.iter().filter_map(faults).collect()
    }

    /// Writes the logs of all ended processes and the files of all nodes into a new folder that outlasts the test.
    pub(super) fn save_logs(&self, journey: &str) -> Result<PathBuf> {
        let folder = tempfile::TempDir::with_prefix(format!("dohle-{journey}-"))?.keep();
        self.logs
            .iter()
            .try_for_each(|log| fs::write(folder.join(&log.name), log.lines.join("\n") + "\n"))?;

        copy_folder(self.nodes.folder(), &folder.join("nodes"))?;
        Ok(folder)
    }

    fn command(&self, id: i32, words: &[OsString]) -> Command {
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .current_dir(&self.nodes[id].folder);
        command
    }

    fn process(&self, id: i32, file: &str) -> Result<&Process> {
        self.processes
            .get(&(id, file.to_owned()))
            .with_context(|| format!("node {id} does not run with {file}"))
    }

    fn keep_log(&mut self, id: i32, file: &str, is_kafka: bool, lines: Vec<String>) {
        let program = if is_kafka { "kafka" } else { "dohle" };
        let file = file.trim_end_matches(".properties");
        self.logs.push(Log {
            name: format!("{:02}-{program}-{id}-{file}.log", self.logs.len()),
            is_kafka,
            lines,
        });
    }

    fn filled_in(&self, id: i32, line: &str) -> String {
        let line = line.split('#').next().unwrap_or_default();
        line.replace(
            "--bootstrap-server kafka1:9092",
            &self.entrance.options(ADMIN),
        )
        .replace(
            "/var/lib/kafka-metadata",
            &self.nodes[id].folder.join("metadata").display().to_string(),
        )
        .replace("CLUSTER_ID", CLUSTER_ID)
        .replace(CONTROLLER, self.controller_file(id))
    }
}

fn printed((heading, index): Block) -> Result<Step> {
    let page = fs::read_to_string(package_folder().join("../docs/migration.md"))?;
    let step = steps(&page, Some(heading))
        .context(heading)?
        .into_iter()
        .nth(index);
    step.with_context(|| format!("the section {heading:?} has no block {index}"))
}
