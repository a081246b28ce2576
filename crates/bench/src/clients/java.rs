//! Kafka's own tools. All calls share one JVM, whichever broker they address, so that no measurement contains the start
//! of the client or the compilation of its code.

use std::cell::RefCell;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::Result;

use super::applications::Applications;
use super::process::{LIMIT, Process};
use super::traffic::Traffic;
use crate::server::kafka::{Kafka, STOCK_JVM};

const RUN_TOOLS: &str = include_str!("../../kafka/RunTools.java");
const APPLICATIONS: &str = include_str!("../../kafka/Applications.java");
const PRODUCERS: &str = include_str!("../../kafka/Producers.java");
const CONSUMERS: &str = include_str!("../../kafka/Consumers.java");
/// The JVM's option that leaves out its second compiler. The second compiler would take a large part of a core from the
/// brokers for many minutes.
const FIRST_COMPILER_ONLY: &str = "-XX:TieredStopAtLevel=1";
/// The heap that kafka-producer-perf-test.sh sets. The locale fixes the format of the numbers in the output.
const JVM: [&str; 4] = [
    "-Xmx512M",
    "-XX:+UseG1GC",
    "-Duser.language=en",
    "-Duser.country=US",
];
const END_OF_OUTPUT: &str = ".";

/// Runs Kafka's tools.
#[derive(Debug)]
pub(crate) struct JavaTools {
    kafka: Kafka,
    folder: tempfile::TempDir,
    jvm: RefCell<Option<Process>>,
    traffic: RefCell<Option<Traffic>>,
}

impl JavaTools {
    /// Prepares to run the tools among the jars of `kafka`. The JVM starts with the first call.
    ///
    /// # Errors
    /// If no temporary folder can be created.
    pub(crate) fn new(kafka: Kafka) -> Result<Self> {
        Ok(Self {
            kafka,
            folder: tempfile::tempdir()?,
            jvm: RefCell::new(None),
            traffic: RefCell::new(None),
        })
    }

    /// Runs a main class of `org.apache.kafka.tools`, and returns its output. Blanks separate the words of `line`.
    ///
    /// # Errors
    /// If the tool fails or does not end in time. The next call then starts a new JVM.
    pub(crate) fn call(&self, line: &str) -> Result<Vec<String>> {
        let mut jvm = self
            .jvm
            .take()
            .map_or_else(|| self.start("RunTools.java", RUN_TOOLS, &[]), Ok)?;
        jvm.write_line(&format!("org.apache.kafka.tools.{line}"))?;

        let deadline = Instant::now() + LIMIT;
        let mut lines = Vec::new();
        loop {
            match jvm.read_line(deadline)? {
                line if line == END_OF_OUTPUT => break,
                line => lines.push(line),
            }
        }

        self.jvm.replace(Some(jvm));
        Ok(lines)
    }

    /// Starts another JVM, for applications.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn applications(&self) -> Result<Applications> {
        self.start("Applications.java", APPLICATIONS, &[FIRST_COMPILER_ONLY])
            .map(Applications)
    }

    /// Calls `drive` with the two JVMs for producers and a group, which all calls share.
    ///
    /// # Errors
    /// If a JVM cannot be started, or `drive` fails. The next call then starts new JVMs.
    pub(crate) fn with_traffic<T>(
        &self,
        drive: impl FnOnce(&mut Traffic) -> Result<T>,
    ) -> Result<T> {
        let start = || -> Result<Traffic> {
            let producers = self.start("Producers.java", PRODUCERS, &[FIRST_COMPILER_ONLY])?;
            let consumers = self.start("Consumers.java", CONSUMERS, &[FIRST_COMPILER_ONLY])?;
            Ok(Traffic::new(producers, consumers))
        };
        let mut traffic = self.traffic.take().map_or_else(start, Ok)?;
        let outcome = drive(&mut traffic)?;
        self.traffic.replace(Some(traffic));

        Ok(outcome)
    }

    /// The command that runs MirrorMaker 2 with this file of properties, and with the heap of its start script.
    pub(crate) fn mirror_maker(&self, properties: &Path) -> Command {
        let mut command = self.kafka.java();
        command
            .args(STOCK_JVM)
            .args(["-Xmx2G", "org.apache.kafka.connect.mirror.MirrorMaker"])
            .arg(properties);
        command
    }

    fn start(&self, name: &'static str, source: &str, options: &[&str]) -> Result<Process> {
        let file = self.folder.path().join(name);
        std::fs::write(&file, source)?;
        Process::start(name, self.kafka.java().args(JVM).args(options).arg(file))
    }
}
