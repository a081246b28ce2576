//! The command-line options.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, Parser, Subcommand};
use dohle_certificates::CertificatesOptions;
use dohle_offline_tools::StorageCommand;

/// A broker for Kafka clients: one binary, no JVM.
///
/// `dohle server` without options starts a node on localhost:9092 with its data in ./data, and logs the address of
/// its web console. `dohle dev` starts a cluster for tests, and keeps nothing.
#[derive(Debug, Parser)]
#[command(name = "dohle", version = crate::version::description(), arg_required_else_help = true, after_help = tools())]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a node
    Server(ServerOptions),
    Dev(crate::dev::DevOptions),
    /// Show the state of a cluster; fails if something is wrong with it
    Status(StatusOptions),
    CheckJoin(crate::check_join::CheckJoinOptions),
    /// Even out replicas, leaders, bytes and traffic over the brokers and their disks
    Rebalance(dohle_tools::RebalanceOptions),
    /// Move all replicas off brokers that are to leave
    Drain(dohle_tools::DrainOptions),
    /// List the dead letters of a share group, and send their records again
    DeadLetters(dohle_tools::DeadLettersOptions),
    /// Copy another cluster with equal offsets, and cut over or fail over to the copy
    Mirror(dohle_tools::MirrorOptions),
    /// Serve the web console for a cluster of Dohle or Apache Kafka
    #[command(long_about = None, after_help = CONSOLE_HELP)]
    Console(ConsoleOptions),
    /// Serve a schema registry for a cluster of Dohle or Apache Kafka
    #[command(long_about = None, after_help = crate::registry::HELP)]
    Registry(crate::registry::RegistryOptions),
    /// Format and inspect the log directories of a node
    #[command(subcommand)]
    Storage(StorageCommand),
    /// Recover from lost controllers, damaged records, or trouble with the bucket
    #[command(subcommand, after_help = RECOVER_HELP)]
    Recover(RecoverCommand),
    Restore(dohle_offline_tools::restore::RestoreOptions),
    /// Make the certificates of a cluster and its users, or renew them
    Certificates(CertificatesOptions),
    /// Print the script with which a shell completes commands and options
    Completion {
        /// The shell. For bash, add `source <(dohle completion bash)` to ~/.bashrc
        shell: dohle_tools::Shell,
    },
    /// Print the properties of a settings file as a node reads them, for the start scripts of the image
    #[command(hide = true)]
    FileProperties {
        /// The file
        file: PathBuf,
    },
    /// Accept connections and close them, for the image's zookeeper-server-start
    #[command(hide = true)]
    OpenPort {
        /// The port
        port: u16,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum RecoverCommand {
    #[command(flatten)]
    Stopped(dohle_offline_tools::RecoverCommand),
    /// List the partitions that brokers have and the rebuilt metadata lacks, or make a topic of them
    Topics(dohle_tools::StrayTopicOptions),
    /// Have the running brokers verify all records of a topic now, and repair what they can
    Check(dohle_tools::CheckOptions),
    /// Give up damaged records that no replica can provide, so that consumers pass over them
    AcceptLoss(dohle_tools::AcceptLossOptions),
    /// Write the manifest of a tiered partition again, from the segments in the bucket
    Manifest(dohle_offline_tools::restore::ManifestOptions),
    /// Let this cluster write to its bucket again, although it does not know the token there
    ClaimBucket(dohle_tools::ClaimBucketOptions),
}

const RECOVER_HELP: &str = "\
If lost controllers can return with their disks, start them: that loses nothing. Otherwise:
  1. Stop all nodes, and `inspect` those that have kept their disks.
  2. `rebuild` the quorum from the latest metadata, on one controller.
  3. Let the other controllers `join`, and start all nodes.
  4. Restore the `topics` that the metadata lacks.
`rebuild` and `join` keep the former metadata, and can be repeated after an interruption.

For damaged records, run `check` first. Three commands can cost records, so read their plans with --dry-run:
  - `accept-loss` gives up the damaged records.
  - After `manifest`, a leader deletes the records before the first one that the new manifest lists.
  - After `claim-bucket`, this cluster's retention applies to the records in the bucket, also to another cluster's.";

/// Lists Kafka's tools, which have options of their own.
fn tools() -> String {
    let tools = dohle_tools::tools().chain([(
        "kafka-run-class",
        "Run one of these by the name of its Java class",
    )]);
    let tools = tools.map(|(name, purpose)| format!("  {name:32} {purpose}\n"));

    format!(
        "Kafka's tools, with their usual options:\n{}",
        tools.collect::<String>()
    )
}

impl CommandLine {
    /// Reads the command line.
    ///
    /// # Errors
    /// Clap's error; for common mistakes it suggests what was probably meant.
    pub(crate) fn read(arguments: &[OsString]) -> Result<Self, clap::Error> {
        let mut line = Self::try_parse_from(arguments).map_err(|mut error| {
            if let Some(advice) = advice(&error, arguments) {
                let advice = ContextValue::StyledStrs(vec![advice.to_owned().into()]);
                error.insert(ContextKind::Suggested, advice);
            }
            error
        })?;

        if let Command::Server(options) = &mut line.command {
            options.config = options.config.take().or_else(|| options.file.take());
        }

        Ok(line)
    }
}

/// Suggests what an unknown command or option was probably meant to be.
fn advice(error: &clap::Error, arguments: &[OsString]) -> Option<&'static str> {
    let kind = match error.kind() {
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        _ => return None,
    };
    let Some(ContextValue::String(argument)) = error.get(kind) else {
        return None;
    };

    let lower = argument.to_ascii_lowercase();
    let is_file = [".properties", ".yaml", ".yml"]
        .iter()
        .any(|end| lower.ends_with(end));
    let advice = match (
        arguments
            .get(1)
            .and_then(|command| command.to_str())
            .unwrap_or_default(),
        &*lower,
    ) {
        ("storage", _) if is_file => "name the settings file with '--config FILE'",
        ("storage", _) => return None,
        ("server", "--port" | "--host" | "--address" | "--listeners" | "--bootstrap-server") => {
            "set the address with '--listen HOST:PORT'"
        }
        ("server", "--data-dir" | "--log-dir" | "--log-dirs" | "--dir") => {
            "set the folder with '--data FOLDER'"
        }
        ("server", "--properties" | "--config-file" | "--file") => {
            "name the settings file with '--config FILE'"
        }
        ("server", "-d" | "--daemon") => {
            "a node runs in the foreground: leave the rest to a service manager"
        }
        ("server", name) if name.contains('.') => "set a property with '--override NAME=VALUE'",
        ("server", _) => return None,
        ("dev", "--listen" | "--host" | "--address") => {
            "the nodes listen on loopback; set their port with '--port'"
        }
        ("dev", "--topics") => "repeat '--topic NAME' for each topic",
        ("dev", "--brokers") => "set the number of nodes with '--nodes'",
        ("dev", "--config" | "-c") => "set each property with '--override NAME=VALUE'",
        ("dev", name) if !name.starts_with('-') => "put '--' before a command to run",
        ("dev", _) => return None,
        ("console", "--port" | "--host" | "--address") => {
            "set the address with '--listen HOST:PORT'"
        }
        ("console", _) if is_file => "name the file of a client with '--command-config FILE'",
        ("console", name) if name.contains(':') => {
            "name the cluster with '--bootstrap-server HOST:PORT'"
        }
        ("console", _) => return None,
        (_, "ui" | "web" | "dashboard") => "start the web console with 'dohle console'",
        (_, "format" | "info" | "random-uuid") => "see 'dohle storage --help'",
        (_, "version") => "use 'dohle --version'",
        (
            _,
            "start" | "run" | "serve" | "broker" | "--config" | "-c" | "--listen" | "--data"
            | "--override",
        ) => "start a node with 'dohle server'",
        _ if is_file => "start a node with this file with 'dohle server FILE'",
        _ => return None,
    };

    Some(advice)
}

/// Start a node.
///
/// Without --config, the node is both broker and controller, listens only on localhost:9092, and formats ./data on its
/// first start. With --config, there are no such defaults, and the log directories must already be formatted (`dohle
/// storage format`). A node without --config also serves the web console on 127.0.0.1:9480; one with --config does so
/// only if console.listener is set.
///
/// Logs are written to stderr. DOHLE_LOG sets the log levels, for example `debug` or `warn,dohle_log=debug`, and
/// DOHLE_LOG_FORMAT=json writes one JSON object per line. SIGTERM and SIGINT shut the node down cleanly; a second
/// signal stops it immediately.
#[derive(Debug, Args)]
pub(crate) struct ServerOptions {
    /// The same as --config FILE
    #[arg(value_name = "FILE", conflicts_with_all = ["config", "listen", "data"])]
    file: Option<PathBuf>,

    /// Configuration file: a Kafka server.properties, or YAML if the name ends in .yaml or .yml
    #[arg(long, short, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Address to listen on instead of localhost:9092; 0.0.0.0 or an empty host means all interfaces
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "config")]
    pub(crate) listen: Option<String>,

    /// Folder for the data instead of ./data
    #[arg(long, value_name = "FOLDER", conflicts_with = "config")]
    pub(crate) data: Option<PathBuf>,

    /// Set a property, overriding the configuration file; may be repeated
    #[arg(long = "override", value_name = "NAME=VALUE")]
    pub(crate) overrides: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StatusOptions {
    /// Address of a broker, or of several, separated by commas, in case one is down [default: that of the client's
    /// file, or localhost:9092]
    #[arg(long, short, value_name = "HOST:PORT", global = true)]
    pub(crate) bootstrap_server: Option<String>,

    /// File with properties of a Java client, for clusters with TLS or SASL
    #[arg(long, short, value_name = "FILE", global = true)]
    pub(crate) command_config: Option<PathBuf>,

    /// Print everything as JSON, with null for what is unknown
    #[arg(long, global = true)]
    pub(crate) json: bool,

    /// Wait until the cluster answers and has no problems that waiting cures, and until the next step of a migration is
    /// safe
    #[arg(long)]
    pub(crate) wait: bool,

    /// Stop waiting after this time, and fail [default: no limit]
    #[arg(long, value_name = "SECONDS", requires = "wait")]
    pub(crate) timeout: Option<u64>,

    /// What to explain instead of showing the state of the cluster
    #[command(subcommand)]
    pub(crate) subject: Option<crate::status::Subject>,
}

const CONSOLE_HELP: &str = "\
The console prints its address, and runs until Ctrl-C. It is an ordinary Kafka client, so ACLs decide what a viewer may do.

Who may look:
  Without --command-config           every user of this machine
  A file with SASL and no account    whoever logs in with their own Kafka account or OAuth token
  Any other file                     whoever has the token in the printed address; they act with the file's credentials

Other machines get in only through TLS (console.ssl.keystore.location in --config) or a proxy (--proxy-url), and only
with a login or the token.

Examples:
  dohle console --bootstrap-server localhost:9092
  dohle console --bootstrap-server kafka-1:9093 --command-config client.properties --read-only";

#[derive(Debug, Args)]
pub(crate) struct ConsoleOptions {
    /// Address of a broker, or of several, separated by commas [default: that of the client's file, or localhost:9092]
    #[arg(long, short, value_name = "HOST:PORT")]
    pub(crate) bootstrap_server: Option<String>,

    /// File with properties of a Java client, for clusters with TLS or SASL
    #[arg(long, short, value_name = "FILE")]
    pub(crate) command_config: Option<PathBuf>,

    /// Address to listen on (console.listener) [default: 127.0.0.1:9480, or a free port if that is busy]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: Option<String>,

    /// Refuse all changes (console.read.only)
    #[arg(long)]
    pub(crate) read_only: bool,

    /// Address at which browsers reach a proxy in front of the console, with its path (console.proxy.url)
    #[arg(long, value_name = "URL")]
    pub(crate) proxy_url: Option<String>,

    /// Further host names under which the console is reached, separated by commas (console.hosts)
    #[arg(long, value_name = "NAMES")]
    pub(crate) hosts: Vec<String>,

    /// Schema registry for records in Avro, Protobuf and JSON Schema (console.schema.registry.url)
    #[arg(long, value_name = "URL")]
    pub(crate) schema_registry: Option<String>,

    /// File with console.* properties, as in the settings of a node: also the key store, and the registry's
    /// credentials
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn options_are_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn every_command_refuses_dry_run_together_with_yes() {
        let mut commands = vec![CommandLine::command()];
        while let Some(command) = commands.pop() {
            let option = |name| {
                command
                    .get_arguments()
                    .find(|option| option.get_long() == Some(name))
            };

            if let (Some(dry_run), Some(yes)) = (option("dry-run"), option("yes")) {
                assert!(
                    command.get_arg_conflicts_with(dry_run).contains(&yes),
                    "{}",
                    command.get_name()
                );
            }

            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn kafkas_short_options_are_accepted() {
        let line = [
            "dohle",
            "storage",
            "format",
            "-t",
            "a",
            "-c",
            "f",
            "-g",
            "-s",
            "-r",
            "4.3",
            "-f",
            "metadata.version=30",
        ];

        let parsed = CommandLine::try_parse_from(line).unwrap();
        let Command::Storage(StorageCommand::Format(options)) = parsed.command else {
            panic!("{parsed:?}")
        };

        assert!(options.standalone && options.ignore_formatted && options.cluster_id == "a");
        assert!(
            CommandLine::try_parse_from([
                "dohle", "storage", "format", "-t", "a", "-c", "f", "-s", "-N"
            ])
            .is_err()
        );
        assert!(
            CommandLine::try_parse_from(["dohle", "server", "--listen", ":1", "--config", "f"])
                .is_err()
        );
    }

    fn read(line: &str) -> Result<CommandLine, clap::Error> {
        CommandLine::read(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
    }

    /// The arguments of `kafka-server-start.sh`.
    #[test]
    fn server_takes_file_with_and_without_its_option() {
        for line in [
            "dohle server f --override a=b",
            "dohle server --config f --override a=b",
        ] {
            let Command::Server(options) = read(line).unwrap().command else {
                panic!("{line}")
            };

            assert_eq!(
                (options.config, options.overrides),
                (Some(PathBuf::from("f")), vec!["a=b".to_owned()])
            );
        }

        for line in [
            "dohle server f --config g",
            "dohle server f --listen :1",
            "dohle server f --data d",
        ] {
            assert_eq!(
                read(line).unwrap_err().kind(),
                ErrorKind::ArgumentConflict,
                "{line}"
            );
        }
    }

    #[test]
    fn errors_suggest_what_was_meant() {
        for (line, words) in [
            ("dohle start", "'dohle server'"),
            ("dohle --config f", "'dohle server'"),
            ("dohle config/server.properties", "'dohle server FILE'"),
            ("dohle format", "'dohle storage --help'"),
            ("dohle server --port 9092", "'--listen HOST:PORT'"),
            ("dohle server --log.dirs=/data", "'--override NAME=VALUE'"),
            ("dohle server -daemon server.properties", "foreground"),
            (
                "dohle storage format server.properties -t x",
                "'--config FILE'",
            ),
        ] {
            let error = read(line).unwrap_err().to_string();
            assert!(error.contains(words), "{line}: {error}");
        }
    }
}
