//! The load from the Java client: runs `client/Load.java`, and reads its reports.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::{Context, Result, bail};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::{classes, jars, java};
use dohle_integration_tests::process::spawn;

use crate::journal::{Journal, Library, Placed, Role};
use crate::load::Target;
use crate::moment::Moment;

const LIBRARY: Library = Library::Java;

/// The `transactional.id` of the producer that sends its records in transactions.
const TRANSACTIONAL_ID: &str = "measured";

/// The version of the client.
const VERSION: &str = "4.3.1";

/// The program. It is killed when this is dropped.
pub(crate) struct Java {
    process: Child,
    commands: ChildStdin,
    reader: Option<JoinHandle<()>>,
}

impl Java {
    /// Starts the program, which also sends records in transactions if `with_transactions`. The client's log is written
    /// to `log`.
    ///
    /// # Errors
    /// Its jars cannot be fetched, or it cannot be compiled or started.
    pub(crate) fn start(
        target: &Target,
        with_transactions: bool,
        journal: &Arc<Journal>,
        log: &Path,
    ) -> Result<Self> {
        let mut command = java(&program()?);
        command.args([
            "Load",
            &target.bootstrap,
            &target.topic,
            &target.group(LIBRARY),
        ]);

        command.args([
            target.partitions.to_string(),
            target.records_per_second().to_string(),
        ]);

        if with_transactions {
            command.arg(TRANSACTIONAL_ID);
        }

        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(File::create(log).with_context(|| format!("create {}", log.display()))?);

        let mut process = spawn(&mut command).context("start the Java client")?;
        let commands = process.stdin.take().context("standard input is piped")?;
        let lines =
            BufReader::new(process.stdout.take().context("standard output is piped")?).lines();
        let journal = Arc::clone(journal);
        let reader = std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                if let Err(error) = note(&line, &journal) {
                    journal.failed(LIBRARY, &format!("{error:#}"));
                }
            }
        });

        Ok(Self {
            process,
            commands,
            reader: Some(reader),
        })
    }

    /// Tells the producers to stop or to continue.
    ///
    /// # Errors
    /// The program has ended.
    pub(crate) fn rest(&mut self, rest: bool) -> Result<()> {
        let command = if rest { "rest" } else { "go on" };
        writeln!(self.commands, "{command}").context("the Java client has ended")
    }
}

impl Drop for Java {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
    }
}

/// The class path of the program.
fn program() -> Result<[PathBuf; 2]> {
    let pom = package_folder()
        .join("clients")
        .join("java")
        .join("pom.xml");
    let jars = jars(
        &format!("kafka-clients-{VERSION}"),
        &pom,
        &[format!("kafka.version={VERSION}")],
    )?;
    let classes = classes(
        "failover-client",
        &[package_folder().join("failover").join("client")],
        &jars,
    )?;
    Ok([classes, jars.join("*")])
}

fn note(line: &str, journal: &Journal) -> Result<()> {
    let fields: Vec<&str> = line.split('\t').collect();
    match fields.as_slice() {
        [
            event @ ("acknowledged" | "delivered"),
            partition,
            offset,
            value,
            at,
        ] => {
            let record = Placed::parse(partition.parse()?, offset.parse()?, value)?;
            let (library, role) = if *event == "delivered" {
                (LIBRARY, Role::Consumer)
            } else {
                (record.from, Role::Producer)
            };
            journal.passed(library, role, record, Moment(at.parse()?));
        }
        ["resting", producer] => journal.resting(Library::named(producer)?),
        ["failed", error] => journal.failed(LIBRARY, error),
        _ => bail!("unknown report: {line:?}"),
    }

    Ok(())
}
