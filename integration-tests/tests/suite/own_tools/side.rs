//! The cluster and the files of one of the two tools.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::process::{Finished, Running, said};
use dohle_integration_tests::waiting::PATIENCE;

use super::Step;
use super::outcome::{Outcome, is_logger_of_module, option_of, with_sorted_list, without_numbers};
use crate::tool_cluster::{Server, ToolCluster, until};

pub(super) struct Side {
    topic_id: String,
    /// Standard output of the last call, unchanged.
    pub(super) last_output: Vec<String>,
    background: Vec<Running>,
    cluster: ToolCluster,
    is_earlier_kafka: bool,
}

impl Side {
    pub(super) fn start(script: &str) -> Result<Self> {
        let asked = script
            .lines()
            .next()
            .and_then(|line| line.strip_prefix("cluster "));
        let words: Vec<&str> = asked.unwrap_or("1").split(' ').collect();
        let peer = std::env::var("DOHLE_TOOLS_PEER").unwrap_or_else(|_| "dohle".to_owned());
        let named = script.lines().find_map(|line| line.strip_prefix("peer "));
        let server = Server::named(named.unwrap_or(&peer))?;
        let is_earlier_kafka = matches!(
            server,
            Server::EarlierKafka(_) | Server::KafkaWithZooKeeper(_)
        );

        let cluster = ToolCluster::start(server, words[0].parse()?, &words[1..])?;
        Ok(Self {
            topic_id: String::new(),
            last_output: Vec::new(),
            background: Vec::new(),
            cluster,
            is_earlier_kafka,
        })
    }

    /// Whether the nodes have the listener for a call. Earlier ones may have none for controllers, and a tool would
    /// wait for it.
    pub(super) fn can_serve(&self, line: &str) -> bool {
        !self.is_earlier_kafka
            || !line
                .split(' ')
                .any(|word| matches!(word, "%" | "CONTROLLER"))
    }

    /// Carries out the steps that are the same on both sides.
    pub(super) fn prepare(&mut self, step: &Step<'_>) -> Result<()> {
        match step {
            Step::File { name, text } => fs::write(
                self.cluster.nodes.folder().join(name),
                self.with_values(text),
            )?,
            Step::Background(line) => {
                let running = self.tool(line)?;
                running.wait_for(line, PATIENCE, |lines| (!lines.is_empty()).then_some(()))?;
                self.background.push(running);
            }
            Step::Preparation { line, input } => {
                let outcome = self.run(line, input)?;
                ensure!(outcome.status == 0, "{line}: {outcome:?}");
            }
            Step::Wait { words, line } => {
                let has_words = |lines: &[String]| {
                    lines
                        .join(" ")
                        .split_whitespace()
                        .collect::<Vec<_>>()
                        .join(" ")
                        .contains(words)
                };

                until(&self.arguments(line).join(" "), has_words)?;
            }
            Step::Kill(id) => self.cluster.nodes[id.parse()?].kill(),
            Step::Shell(line) => drop(said("bash", &["-ec", &self.with_values(line)])?),
            Step::Streams(line) => {
                crate::streams_groups::members::act(&self.cluster.address(), line)?
            }
            Step::Call { .. } => {}
        }

        Ok(())
    }

    /// The values that differ between the two sides, with their names in the scripts.
    fn names(&self) -> [(String, &'static str); 4] {
        let [address, controller, secure] =
            ["PLAINTEXT", "CONTROLLER", "SASL_SSL"].map(|name| self.cluster.address_of(name));
        let folder = self.cluster.nodes.folder().display().to_string();
        [
            (folder, "FOLDER"),
            (address, "ADDRESS"),
            (controller, "CONTROLLER"),
            (secure, "SECURE"),
        ]
    }

    fn with_values(&self, text: &str) -> String {
        let mut text = text.replace("TOPIC-ID", &self.topic_id);

        if let Ok(marks) =
            fs::read_to_string(self.cluster.nodes.folder().join("2a/meta.properties"))
        {
            text = text.replace(
                "SECOND-DIRECTORY",
                marks
                    .lines()
                    .find_map(|line| line.strip_prefix("directory.id="))
                    .unwrap_or_default(),
            );
        }

        self.names()
            .iter()
            .fold(text, |text, (value, name)| text.replace(name, value))
    }

    pub(super) fn arguments(&self, line: &str) -> Vec<String> {
        let words = line.split_whitespace().flat_map(|word| match word {
            "@" => vec!["--bootstrap-server", "ADDRESS"],
            "%" => vec!["--bootstrap-controller", "CONTROLLER"],
            "$" => vec![
                "--bootstrap-server",
                "SECURE",
                "--command-config",
                "FOLDER/secure.properties",
            ],
            "''" => vec![""],
            other => vec![other],
        });

        words.map(|word| self.with_values(word)).collect()
    }

    /// Starts our tool.
    fn tool(&self, line: &str) -> Result<Running> {
        let mut command = Command::new(binary()?);
        command.args(self.arguments(line));
        Running::start(line, command)
    }

    pub(super) fn run(&mut self, line: &str, input: &str) -> Result<Outcome> {
        let mut running = self.tool(line)?;
        // A tool that fails early does not read its input.
        let _ = running.write(input);
        let Finished {
            status,
            output,
            errors,
        } = running.finish(PATIENCE)?;

        Ok(self.outcome(
            status.code().context("the tool was killed")?,
            &output,
            &errors,
        ))
    }

    pub(super) fn outcome(&mut self, status: i32, output: &[String], errors: &[String]) -> Outcome {
        let shown = output
            .iter()
            .filter_map(|line| line.split_once("TopicId: ")?.1.split('\t').next())
            .next_back();
        if let Some(id) = shown {
            id.clone_into(&mut self.topic_id);
        }

        // One tool writes its stack traces to standard output, after the line with the error.
        let trace = output.iter().position(|line| line.starts_with("\tat "));
        let output = &output[..trace.map_or(output.len(), |at| at.saturating_sub(1))];
        self.last_output = output.to_vec();

        let listeners = self.cluster.nodes.iter().flat_map(|node| &node.listeners);
        let ports: Vec<u16> = listeners.map(|listener| listener.port).collect();
        let plain = |line: &String| {
            let line = self
                .names()
                .iter()
                .fold(line.clone(), |line, (value, name)| {
                    line.replace(value, name)
                });

            with_sorted_list(&without_numbers(&line, &ports))
        };

        // Records in the notation of Kafka's Java classes, which `kafka-storage format` shows first.
        let output = output
            .iter()
            .filter(|line| !line.starts_with("Bootstrap metadata: "));
        let output = output.filter(|line| !is_logger_of_module(line));

        // In a list, Kafka begins the line of the first one with a blank, whichever it is.
        let output = output.map(|line| {
            plain(
                &line
                    .strip_prefix(' ')
                    .filter(|rest| rest.starts_with('\t'))
                    .unwrap_or(line)
                    .to_owned(),
            )
        });

        let mut output: Vec<String> = output.collect();
        output.sort();

        let is_reported = output.iter().any(|line| line.starts_with("Error: "));

        // Each entry of a log begins with its time, and may end with the name of a class and a stack trace.
        let of_logs = [
            "[",
            " (org.apache.kafka.",
            "\tat ",
            "\t...",
            "Caused by: ",
            "com.fasterxml.",
            " at [Source: ",
            "The consumer rebalance protocol (KIP-848)",
        ];

        let is_log = |line: &&String| {
            line.is_empty()
                || of_logs.iter().any(|start| line.starts_with(start))
                || is_reported && line.contains("Exception: ")
        };
        let first_error = errors.iter().find(|line| !is_log(line)).map(plain);
        let first_error = first_error.map(|line| match line.split_once(": ") {
            Some((class, message))
                if class.starts_with("joptsimple.") || class == "java.lang.RuntimeException" =>
            {
                message.to_owned()
            }
            _ => line,
        });

        let options = errors.iter().filter_map(|line| option_of(line)).collect();
        Outcome {
            status,
            output,
            first_error,
            options,
        }
    }
}
