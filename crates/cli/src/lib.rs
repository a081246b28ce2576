//! Dohle, a broker for Kafka clients. This crate is the program around it: the command line, TCP, runtimes, signals and
//! logging, none of which a simulation needs.
//!
//! # The way of a command
//! [`main`] first looks whether the arguments name one of Kafka's tools, and then hands them to `dohle-tools`.
//! Otherwise it parses a `CommandLine`, and runs the command:
//!
//! | Command | Where it is implemented |
//! | --- | --- |
//! | `dohle server` | `server` sets up the process, and starts a [`dohle_broker::Node`], which does the serving |
//! | `dohle dev` | `dev`: a cluster for development and tests |
//! | `dohle status`, `dohle check-join` | `status`, `check_join` |
//! | `dohle console`, `dohle registry` | `console` and `registry` start the crates that serve them |
//! | `dohle storage`, `dohle restore` | `dohle-offline-tools` |
//! | `dohle mirror`, `dohle rebalance`, `dohle drain` | `dohle-tools` |
//!
//! # What it may not do
//! This crate makes no decisions about the cluster. It passes the broker what a simulation replaces, such as the
//! network and the quorum's store. Only the binary depends on it.

mod advertised_names;
mod allocator;
#[cfg(target_os = "linux")]
mod cgroup;
mod check_join;
mod client_service;
mod command_line;
mod configuration;
mod console;
mod dev;
mod empty_directories;
mod inspection;
mod jaas_file;
mod log_levels;
mod log_queue;
mod logging;
mod machine;
mod mirror_security;
mod monitoring;
mod open_port;
mod private_files;
mod process_metrics;
mod registry;
mod restore;
mod server;
mod signals;
mod status;
mod tcp_network;
mod tls_settings;
mod tls_stores;
mod version;
mod worker_count;

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use clap::CommandFactory;
use clap::error::ErrorKind;
use dohle_quorum_rocksdb::RocksDbStore;
use dohle_seams::WallClock;
use dohle_seams::live::{LiveClock, LiveDisk};

use crate::command_line::{Command, CommandLine, RecoverCommand};

/// Runs the command in the arguments of this process. `commit` is the one that the program was built from.
#[must_use]
pub fn main(commit: &'static str) -> ExitCode {
    version::set_commit(commit);

    let started = tokio::time::Instant::now();
    dohle_kerberos::apply_java_options();

    let line = match without_run_class(std::env::args_os().collect()) {
        Ok(line) => line,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "{error}");
            return ExitCode::FAILURE;
        }
    };

    if let Some((tool, arguments)) = tool_of(line.iter().cloned()) {
        return dohle_tools::run(tool, &arguments);
    }

    if let Some(tool) = tool_to_explain(&line) {
        // Most of Kafka's tools fail after their help.
        let _ = dohle_tools::run(tool, &["--help".to_owned()]);
        return ExitCode::SUCCESS;
    }

    let command_line = match CommandLine::read(&with_own_names(line)) {
        Ok(command_line) => command_line,
        Err(error) => {
            // Ignore errors such as a closed pipe.
            let _ = error.print();

            // Like Kafka's tools, return 1 for invalid options, not 2.
            return match error.kind() {
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::SUCCESS,
                _ => ExitCode::FAILURE,
            };
        }
    };

    let _flush = log_queue::FinalFlush;

    if matches!(
        command_line.command,
        Command::Storage(_) | Command::Recover(_) | Command::Restore(_)
    ) {
        private_files::deny_others();
        dohle_seams::live::inherit_owners();
    }

    let result = match &command_line.command {
        Command::Server(options) => server::run(options, started),
        Command::Dev(options) => dev::run(options, started),
        Command::Status(options) => status::run(options, &mut std::io::stdout().lock()),
        Command::CheckJoin(options) => check_join::run(options, &mut std::io::stdout().lock()),
        Command::Rebalance(options) => Ok(dohle_tools::rebalance(options)),
        Command::Drain(options) => Ok(dohle_tools::drain(options)),
        Command::DeadLetters(options) => Ok(dohle_tools::dead_letters(options)),
        Command::Mirror(options) => Ok(dohle_tools::mirror(options)),
        Command::Console(options) => console::run(options),
        Command::Registry(options) => registry::run(options),
        Command::Certificates(options) => {
            dohle_certificates::run(options, LiveClock.now_ms(), &mut std::io::stdout().lock())
                .map(|()| ExitCode::SUCCESS)
                .map_err(anyhow::Error::from)
        }
        Command::Completion { shell } => {
            let script = dohle_tools::completion_script(*shell, CommandLine::command());
            std::io::stdout()
                .write_all(&script)
                .map(|()| ExitCode::SUCCESS)
                .map_err(anyhow::Error::from)
        }
        Command::FileProperties { file } => {
            configuration::print_file(&LiveDisk, file, &mut std::io::stdout().lock())
                .map(|()| ExitCode::SUCCESS)
        }
        Command::OpenPort { port } => open_port::run(*port),
        Command::Recover(RecoverCommand::Topics(options)) => Ok(dohle_tools::stray_topics(options)),
        Command::Recover(RecoverCommand::Check(options)) => {
            Ok(dohle_tools::check_replicas(options))
        }
        Command::Recover(RecoverCommand::AcceptLoss(options)) => {
            Ok(dohle_tools::accept_loss(options))
        }
        Command::Recover(RecoverCommand::Manifest(options)) => restore::rebuild_manifest(options),
        Command::Recover(RecoverCommand::ClaimBucket(options)) => {
            Ok(dohle_tools::claim_bucket(options))
        }
        Command::Recover(RecoverCommand::Stopped(command)) => dohle_offline_tools::recover(
            command,
            &|path| configuration::load_for_storage(&LiveDisk, path),
            &|folder| Ok(Arc::new(RocksDbStore::open(folder)?)),
            &mut dohle_offline_tools::Terminal {
                input: &mut std::io::stdin().lock(),
                out: &mut std::io::stdout().lock(),
            },
        ),
        Command::Restore(options) => restore::run(options),
        Command::Storage(command) => dohle_offline_tools::run(
            command,
            &|path| configuration::load_for_storage(&LiveDisk, path),
            &|folder| Ok(Arc::new(RocksDbStore::open(folder)?)),
            &mut std::io::stdout().lock(),
        ),
    };

    match result {
        Ok(code) => code,
        Err(error) => {
            log_queue::print_last(&explain(&error));
            ExitCode::FAILURE
        }
    }
}

/// The tool of Kafka that is called, with its arguments: the binary's own name may be that of a tool, or the first
/// argument.
fn tool_of(line: impl Iterator<Item = OsString>) -> Option<(&'static str, Vec<String>)> {
    let mut line = line.peekable();
    let own = dohle_tools::named(&line.next()?);
    let tool = match own {
        Some(tool) => tool,
        None => {
            let tool = dohle_tools::named(line.peek()?)?;
            line.next();
            tool
        }
    };

    Some((
        tool,
        line.map(|argument| argument.to_string_lossy().into_owned())
            .collect(),
    ))
}

/// The tool of Kafka in `dohle help TOOL`.
fn tool_to_explain(line: &[OsString]) -> Option<&'static str> {
    match line {
        [_, help, name] if help == "help" => dohle_tools::named(name),
        _ => None,
    }
}

/// The name of one of Kafka's scripts, without its folder and `.sh`.
fn script_name(path: &OsString) -> &str {
    let name = Path::new(path)
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    name.strip_suffix(".sh").unwrap_or(name)
}

/// Replaces `kafka-run-class CLASS` by the name of the tool, in the same places as in [`tool_of`]. The error is for the
/// user.
fn without_run_class(line: Vec<OsString>) -> Result<Vec<OsString>, dohle_tools::RunClassError> {
    match line
        .iter()
        .take(2)
        .position(|word| script_name(word) == "kafka-run-class")
    {
        Some(at) => dohle_tools::command_of_class(&line[at + 1..]),
        None => Ok(line),
    }
}

/// Replaces the names of Kafka's tools that are commands of this binary, in the same places as in [`tool_of`].
fn with_own_names(mut line: Vec<OsString>) -> Vec<OsString> {
    for at in 0..line.len().min(2) {
        let own = match script_name(&line[at]) {
            "kafka-storage" => "storage",
            "kafka-server-start" => "server",
            _ => continue,
        };
        line.splice(..=at, ["dohle".into(), own.into()]);
        break;
    }

    line
}

/// Formats an error with its causes. Omits causes that the message already includes.
fn explain(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }

    text
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn tools_are_called_in_both_ways() {
        let called = |line: &str| tool_of(line.split(' ').map(OsString::from));
        let expected = Some(("kafka-topics", vec!["--list".to_owned()]));
        assert_eq!(
            called("/usr/lib/dohle/bin/kafka-topics.sh --list"),
            expected
        );
        assert_eq!(called("dohle kafka-topics --list"), expected);
        assert_eq!(called("dohle server --list"), None);
        assert_eq!(called("dohle"), None);
    }

    #[test]
    fn kafkas_names_of_own_commands_are_accepted() {
        let read = |line: &str| {
            with_own_names(line.split(' ').map(OsString::from).collect()).join(" ".as_ref())
        };
        assert_eq!(
            read("/opt/kafka/bin/kafka-storage.sh random-uuid"),
            "dohle storage random-uuid"
        );
        assert_eq!(
            read("dohle kafka-storage random-uuid"),
            "dohle storage random-uuid"
        );
        assert_eq!(
            read("kafka-server-start server.properties"),
            "dohle server server.properties"
        );
        assert_eq!(
            read("dohle server kafka-storage"),
            "dohle server kafka-storage"
        );
    }

    #[test]
    fn cause_is_not_repeated() {
        let cause = io::Error::other("no disk");
        let telling = anyhow::Error::new(cause)
            .context("cannot read x: no disk")
            .context("cannot start");
        assert_eq!(explain(&telling), "cannot start: cannot read x: no disk");

        let plain = anyhow::Error::new(io::Error::other("no disk")).context("cannot start");
        assert_eq!(explain(&plain), "cannot start: no disk");
    }
}
