//! `kafka-metadata-shell`: browses a snapshot of the metadata like a file system.

mod layout;
mod shell;
mod snapshot;
mod tree;

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::Parser;

use crate::commands;
use crate::tool::{Ended, Output};
use shell::Shell;

/// Browses a snapshot of the metadata like a file system.
#[derive(Debug, Parser)]
#[command(name = "kafka-metadata-shell", after_help = shell::HELP)]
pub(crate) struct CommandLine {
    /// A file in __cluster_metadata-0 that ends in .checkpoint; of Apache Kafka, also the first log segment
    #[arg(long, short, value_name = "FILE")]
    snapshot: String,
    /// One command with its paths [default: each line of standard input]
    command: Vec<String>,
}

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let line: CommandLine = commands::parse(arguments)?;
    let root = layout::tree(&snapshot::read(&line.snapshot)?);
    let mut shell = Shell::new(&root);

    if !line.command.is_empty() {
        shell.run(&line.command, output.out)?;
        return Ok(ExitCode::SUCCESS);
    }

    let prompt = if std::io::stdin().is_terminal() {
        ">> "
    } else {
        ""
    };

    let mut lines = std::io::stdin().lines();
    loop {
        write!(output.out, "{prompt}")?;
        output.out.flush()?;

        let Some(line) = lines.next() else {
            return Ok(ExitCode::SUCCESS);
        };

        match shlex::split(line?.trim_start_matches('\u{feff}')) {
            Some(words) if words == ["exit"] => return Ok(ExitCode::SUCCESS),
            Some(words) => shell.run(&words, output.out)?,
            None => writeln!(output.out, "A quotation mark is missing.")?,
        }
    }
}
