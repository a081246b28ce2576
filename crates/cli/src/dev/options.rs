//! The command line of `dohle dev`.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use dohle_client::admin::NewTopic;
use dohle_failure_proxy::RuleId;
use dohle_model::TopicName;

use super::listeners::Advertised;
use super::security::User;
use crate::command_line::ServerOptions;

/// The most nodes of one cluster.
pub(super) const NODES_MAX: u8 = 9;
/// The variable with the address for the actions, such as `kill`.
pub(super) const CONTROL_VARIABLE: &str = "DOHLE_DEV_CONTROL";

const EXAMPLES: &str = "\
Examples:
  dohle dev --topic orders:3               a broker on localhost:9092, a schema registry and the console, until Ctrl-C
  dohle dev --nodes 3 -- go test ./...     a cluster for as long as the command runs
  dohle dev kill 2                         within that command: kill node 2
  dohle dev --tls --user alice:secret      clients must use TLS and log in
  dohle dev --failures                     allow rules, such as the next one
  dohle dev fail Produce NOT_ENOUGH_REPLICAS --topic orders --times 3";

/// Start a cluster for tests and development.
///
/// The nodes listen on loopback by default, have no rebalance delay, let no record expire, and ignore all KAFKA_*
/// variables. Their data is deleted at the end unless --data names a folder. They end with this process, and this
/// process ends with the one that has started it.
///
/// A COMMAND runs once all topics have leaders. It gets the addresses in KAFKA_BOOTSTRAP_SERVERS, SCHEMA_REGISTRY_URL,
/// DOHLE_DEV_CONSOLE and DOHLE_DEV_CONTROL, and files with the settings of clients in DOHLE_DEV_CLIENT_CONFIG,
/// DOHLE_DEV_LIBRDKAFKA_CONFIG and DOHLE_DEV_CA_FILE. Its exit status becomes that of dohle dev.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_value_name = "ACTION",
    subcommand_help_heading = "Actions"
)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DevOptions {
    #[command(subcommand)]
    pub(super) action: Option<Action>,

    /// Number of nodes, at most 9 [default: that of the --data folder, or 1]
    #[arg(long, short, value_name = "COUNT", value_parser = value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    pub(super) nodes: Option<u8>,

    /// Create a topic, such as orders, orders:3, orders:3:2 or users:cleanup.policy=compact; may be repeated [default:
    /// one partition, and up to three replicas]
    #[arg(long = "topic", short, value_name = "NAME[:PARTITIONS[:REPLICAS]][:KEY=VALUE]...", value_parser = topic)]
    pub(super) topics: Vec<NewTopic>,

    /// Port of node 1; the other nodes take the next ones, and 0 means free ports [default: 9092, or 0 with a COMMAND]
    #[arg(long, short)]
    pub(super) port: Option<u16>,

    /// Address on which the brokers listen for clients, such as 0.0.0.0 [default: loopback]
    #[arg(long, value_name = "IP")]
    pub(super) listen: Option<IpAddr>,

    /// Where clients reach the brokers: one HOST, or a HOST:PORT for each, with commas [default: where they listen]
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', value_parser = Advertised::parse)]
    pub(super) advertise: Vec<Advertised>,

    /// Add a user for PLAIN and SCRAM, and let only users in; may be repeated
    #[arg(long = "user", value_name = "NAME:PASSWORD", value_parser = User::parse)]
    pub(super) users: Vec<User>,

    /// Serve clients with TLS, with a certificate authority of its own
    #[arg(long)]
    pub(super) tls: bool,

    /// Put a proxy in front of the brokers, for the actions fail, delay and lose-response
    #[arg(long)]
    pub(super) failures: bool,

    /// Keep the data in this folder, and continue with the data that it has
    #[arg(long, value_name = "FOLDER")]
    pub(super) data: Option<PathBuf>,

    /// Set a property of all nodes; may be repeated
    #[arg(long = "override", value_name = "NAME=VALUE")]
    pub(super) overrides: Vec<String>,

    /// Print the addresses to stdout as one line of JSON
    #[arg(long)]
    pub(super) json: bool,

    /// Print the logs of the nodes to stderr
    #[arg(long, short)]
    pub(super) verbose: bool,

    /// The command to run, with its arguments
    #[arg(last = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

#[derive(Debug, Subcommand)]
pub(super) enum Action {
    #[command(flatten)]
    Control(ControlAction),
    /// Be a node of the parent process
    #[command(hide = true)]
    Node(ServerOptions),
    /// Own the temporary folder of the parent process
    #[command(hide = true)]
    TemporaryFolder,
}

/// What a running `dohle dev` can be asked to do.
#[derive(Debug, Subcommand)]
pub(super) enum ControlAction {
    /// Kill a node of a running dohle dev with SIGKILL
    Kill(NodeOptions),
    /// Freeze a node with SIGSTOP, so that its connections stay open and get no answers
    Freeze(NodeOptions),
    /// Stop a node with a clean shutdown, and wait until it has ended
    Shutdown(NodeOptions),
    /// Start a node that is down or continue a frozen one, and wait until its replicas are in sync
    Start(NodeOptions),
    /// Remove all records, groups, transactions, schemas and rules, and create the topics of --topic again
    Reset(ControlOptions),
    /// Add a rule that answers requests with an error, and print its id (needs --failures)
    Fail {
        /// Kafka's name of the API, such as Produce, Fetch, OffsetCommit or EndTxn
        api: String,
        /// Kafka's name of the error, such as NOT_ENOUGH_REPLICAS
        error: String,
        #[command(flatten)]
        scope: ScopeOptions,
    },
    /// Add a rule that carries out requests and holds back their responses, and print its id (needs --failures)
    Delay {
        /// Kafka's name of the API, such as Produce, Fetch, OffsetCommit or Metadata
        api: String,
        /// How long each response is held back
        milliseconds: u32,
        #[command(flatten)]
        scope: ScopeOptions,
    },
    /// Add a rule that carries out requests and closes their connections, and print its id (needs --failures)
    LoseResponse {
        /// Kafka's name of the API, such as Produce, OffsetCommit or EndTxn
        api: String,
        #[command(flatten)]
        scope: ScopeOptions,
    },
    /// Print how many requests a rule has hit
    Fired(RuleOptions),
    /// End a rule
    Remove(RuleOptions),
}

impl ControlAction {
    /// The value of `--control`.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        let options = match self {
            Self::Kill(it) | Self::Freeze(it) | Self::Shutdown(it) | Self::Start(it) => &it.control,
            Self::Reset(control) => control,
            Self::Fail { scope, .. }
            | Self::Delay { scope, .. }
            | Self::LoseResponse { scope, .. } => &scope.control,
            Self::Fired(it) | Self::Remove(it) => &it.control,
        };

        options.control
    }
}

#[derive(Debug, Args)]
pub(super) struct ControlOptions {
    /// The control address that dohle dev has printed [default: $DOHLE_DEV_CONTROL]
    #[arg(long, value_name = "IP:PORT")]
    control: Option<SocketAddr>,
}

#[derive(Debug, Args)]
pub(super) struct NodeOptions {
    /// The id of the node, from 1
    pub(super) node: u8,

    #[command(flatten)]
    control: ControlOptions,
}

#[derive(Debug, Args)]
pub(super) struct ScopeOptions {
    /// Only requests for this topic
    #[arg(long, value_name = "NAME", value_parser = topic_name)]
    pub(super) topic: Option<String>,

    /// Only requests for this group
    #[arg(long, value_name = "ID")]
    pub(super) group: Option<String>,

    /// Only the next COUNT requests [default: all, until the rule is removed]
    #[arg(long, value_name = "COUNT", value_parser = times)]
    pub(super) times: Option<NonZeroU32>,

    #[command(flatten)]
    control: ControlOptions,
}

#[derive(Debug, Args)]
pub(super) struct RuleOptions {
    /// The id that fail, delay or lose-response has printed
    pub(super) rule: RuleId,

    #[command(flatten)]
    control: ControlOptions,
}

/// Refuses a name that no topic can have, because its rule would never fire.
fn topic_name(text: &str) -> Result<String, String> {
    TopicName::from(text)
        .validate()
        .map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

fn times(text: &str) -> Result<NonZeroU32, String> {
    text.parse()
        .map_err(|_| format!("expected a number from 1 to {}", u32::MAX))
}

/// Reads the value of `--topic`. The controller checks the name and the settings.
fn topic(text: &str) -> Result<NewTopic, String> {
    let mut parts = text.split(':');
    let name = parts
        .next()
        .filter(|name| !name.is_empty())
        .ok_or("the name of the topic is missing")?;
    let mut topic = NewTopic {
        name: name.to_owned(),
        ..NewTopic::default()
    };
    for part in parts {
        match (part.split_once('='), topic.configs.last_mut()) {
            (Some((name, value)), _) => topic.configs.push((name.to_owned(), value.to_owned())),
            // Some values have colons, such as lists of throttled replicas.
            (None, Some((_, value))) => *value = format!("{value}:{part}"),
            (None, None) if topic.partitions.is_none() => {
                topic.partitions = Some(count(part, "partitions")?.into())
            }
            (None, None) if topic.replication_factor.is_none() => {
                topic.replication_factor = Some(count(part, "replicas")?);
            }
            (None, None) => return Err(format!("'{part}' is not a setting of the form KEY=VALUE")),
        }
    }

    Ok(topic)
}

fn count(text: &str, what: &str) -> Result<i16, String> {
    text.parse().ok().filter(|count| *count > 0).ok_or_else(|| {
        let advice = if text.contains(',') {
            "; repeat --topic for each topic"
        } else {
            ""
        };

        format!(
            "'{text}' is not a number of {what} from 1 to {}{advice}",
            i16::MAX
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        topic(text).map(|it| {
            format!(
                "{} {:?} {:?} {:?}",
                it.name, it.partitions, it.replication_factor, it.configs
            )
        })
    }

    #[test]
    fn topic_has_optional_counts_and_settings() {
        assert_eq!(read("a").unwrap(), "a None None []");
        assert_eq!(read("a:3").unwrap(), "a Some(3) None []");
        assert_eq!(
            read("a:3:2:b=c,d").unwrap(),
            r#"a Some(3) Some(2) [("b", "c,d")]"#
        );
        assert_eq!(
            read("a:b=0:1:c=").unwrap(),
            r#"a None None [("b", "0:1"), ("c", "")]"#
        );
    }

    #[test]
    fn mistake_in_a_topic_is_named() {
        for (text, expected) in [
            (":3", "name"),
            ("a:", "number of partitions"),
            ("a:0", "number of partitions"),
            ("a:1:-1", "number of replicas"),
            ("a:1:1:compact", "KEY=VALUE"),
            ("a:1,b:2", "repeat --topic"),
        ] {
            assert!(read(text).unwrap_err().contains(expected), "{text}");
        }
    }
}
