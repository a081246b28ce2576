//! The command line of `dohle mirror`.

use clap::{Args, Subcommand, value_parser};
use dohle_config::NamePatterns;

use crate::own_commands::ClusterOptions;

const HELP: &str = "\
--bootstrap-server names the cluster that holds the copy, except for read-only and writable. PATTERNS are regular
expressions for whole names, separated by commas.

Examples:
  dohle mirror create --mirror main --source kafka-1:9092   copy all topics and groups of that cluster
  dohle mirror describe                                     show the lag, and what has failed
  dohle mirror verify --mirror main                         compare both sides
  dohle mirror stop --mirror main                           cut over without loss
  dohle mirror stop --mirror main --force                   fail over without the source";

const CREATE_HELP: &str = "\
The brokers connect to the source, so addresses and paths must be valid on their machines. A password is a reference such
as ${file:/etc/dohle/mirrors/main.properties:password}, which they resolve if mirror.secrets.allowlist permits it.
The first mirror raises dohle.version to 2, which cannot be undone.

Examples:
  dohle mirror check --mirror main --source kafka-1:9092
  dohle mirror create --mirror main --source kafka-1:9092 --topics 'orders,logs-.*' --groups billing
  dohle mirror create --mirror main --mirror-config main.properties";

const ALTER_HELP: &str = "\
--topics and --groups replace the former patterns. Stop a topic before you leave it out.

Examples:
  dohle mirror alter --mirror main --config mirror.replication.throttled.rate=20000000
  dohle mirror alter --mirror main --delete-config mirror.replication.throttled.rate";

const VERIFY_HELP: &str = "\
The command reads all records from both clusters, up to where the source ended at its start. It exits with 0 if they and
the groups' offsets are equal, with 1 after a difference or an error, and with 3 if it could not compare everything.

Example:
  dohle mirror verify --mirror main --topics orders --source-config client.properties";

const RECOVER_HELP: &str = "\
Examples:
  dohle mirror recover --mirror main --dry-run                            show what would be given up
  dohle mirror recover --mirror main --topics orders --partition 3 --yes  give it up in one partition";

const STOP_HELP: &str = "\
Stop the producers and consumers at the source first. The command waits until all records and offsets are copied, and
changes nothing if its time ends before. A stopped topic cannot be resumed.

Examples:
  dohle mirror stop --mirror main --topics 'orders.*'   cut some topics over
  dohle mirror stop --mirror main --dry-run             show what stands in the way, or stays behind
  dohle mirror stop --mirror main --force               the source is lost: make do with what is copied";

const REVERSE_HELP: &str = "\
Run it against the former source. Both clusters must be Dohle, and the topics must be stopped in the other one.
The topics keep their older records and their retention. The command first prints what they would give up.

Example:
  dohle mirror reverse --bootstrap-server old-1:9092 --mirror back --source new-1:9092";

/// The options of `dohle mirror`.
#[derive(Debug, Args)]
#[command(after_help = HELP, arg_required_else_help = true)]
pub struct MirrorOptions {
    #[command(subcommand)]
    pub(super) verb: Verb,

    #[command(flatten)]
    pub(super) cluster: ClusterOptions,
}

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// List what stands in the way of a new or an existing mirror; changes nothing
    #[command(after_help = CREATE_HELP)]
    Check(CheckOptions),
    /// Check a source, and begin to copy it
    #[command(after_help = CREATE_HELP)]
    Create(CreateOptions),
    /// Change the settings of a mirror
    #[command(after_help = ALTER_HELP)]
    Alter(AlterOptions),
    /// Show one line for each mirror
    List {
        /// Print the same as describe --json
        #[arg(long)]
        json: bool,
    },
    /// Show the lag of topics, the age of the copied offsets, and failures with their remedies
    Describe(DescribeOptions),
    /// Compare the records and offsets of a mirror with those of its source
    #[command(after_help = VERIFY_HELP)]
    Verify(VerifyOptions),
    /// Interrupt the copying; the topics stay read-only
    Pause(StateOptions),
    /// End a pause, and let failed partitions try again with the records that they have
    Resume(StateOptions),
    /// Let failed partitions give up the records that stand in their way
    #[command(after_help = RECOVER_HELP)]
    Recover(RecoverOptions),
    /// End the copying for good, and admit producers
    #[command(after_help = STOP_HELP)]
    Stop(StopOptions),
    /// Make a former source follow the cluster that has taken over from it
    #[command(after_help = REVERSE_HELP)]
    Reverse(ReverseOptions),
    /// Remove a mirror whose topics are stopped; the topics stay
    Delete {
        /// The name of the mirror
        #[arg(long, value_name = "NAME")]
        mirror: String,

        /// Only show what would happen
        #[arg(long)]
        dry_run: bool,
    },
    /// At a source that is Dohle: refuse producers before a cut-over; raises dohle.version to 2 for good
    ReadOnly(SourceTopics),
    /// At such a source: admit producers again
    Writable(SourceTopics),
}

// On the following types, a doc comment would replace the description of the verb in its help.
#[derive(Debug, Args)]
pub(super) struct Definition {
    /// The name of the mirror
    #[arg(long, value_name = "NAME")]
    pub(super) mirror: String,

    /// Address of a broker of the source, or of several; sets bootstrap.servers
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) source: Option<String>,

    /// The topics to copy; sets topics.include, whose default is all
    #[arg(long, value_name = "PATTERNS")]
    pub(super) topics: Option<String>,

    /// The groups whose offsets are copied; sets groups.include, whose default is all
    #[arg(long, value_name = "PATTERNS")]
    pub(super) groups: Option<String>,

    /// File with settings of the mirror, such as its login at the source; the other options take precedence
    #[arg(long, value_name = "FILE")]
    pub(super) mirror_config: Option<String>,

    /// One setting of the mirror; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    pub(super) config: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct CheckOptions {
    #[command(flatten)]
    pub(super) definition: Definition,

    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Debug, Args)]
pub(super) struct CreateOptions {
    #[command(flatten)]
    pub(super) definition: Definition,

    /// Only show what would happen
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct StateOptions {
    #[command(flatten)]
    pub(super) selection: Selection,

    /// Only show what would happen
    #[arg(long)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct AlterOptions {
    #[command(flatten)]
    pub(super) definition: Definition,

    /// A setting that returns to its default; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) delete_config: Vec<String>,

    /// Let topics with their own retention take that of the source; without this, such a change is refused
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Only show what would happen
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct ReverseOptions {
    #[command(flatten)]
    pub(super) definition: Definition,

    /// Give up what the plan names; without this, a plan with a loss changes nothing
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Only print the plan
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,

    /// Take the other cluster's retention, and delete the older records that it has deleted
    #[arg(long)]
    pub(super) follow_retention: bool,
    /// Go on although this cluster grants rights on the topics that the other one does not
    #[arg(long)]
    pub(super) keep_grants: bool,
}

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// The name of the mirror
    #[arg(long, value_name = "NAME")]
    pub(super) mirror: String,

    /// Only these topics [default: the whole mirror]
    #[arg(long, value_name = "PATTERNS", value_parser = patterns)]
    pub(super) topics: Option<NamePatterns>,
}

#[derive(Debug, Args)]
pub(super) struct DescribeOptions {
    /// Only this mirror
    #[arg(long, value_name = "NAME")]
    pub(super) mirror: Option<String>,

    /// Only these topics
    #[arg(long, value_name = "PATTERNS", value_parser = patterns)]
    pub(super) topics: Option<NamePatterns>,

    /// Show each partition
    #[arg(long)]
    pub(super) partitions: bool,

    /// Print everything as JSON, with null for what is unknown
    #[arg(long, conflicts_with = "partitions")]
    pub(super) json: bool,
}

#[derive(Debug, Args)]
pub(super) struct VerifyOptions {
    #[command(flatten)]
    pub(super) selection: Selection,

    /// Address of a broker of the source [default: that of --source-config, or else the mirror's]
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) source: Option<String>,

    /// File with properties of a Java client, for a source with TLS or SASL; the mirror's login is never used
    #[arg(long, value_name = "FILE")]
    pub(super) source_config: Option<String>,

    /// How long the mirror may take to catch up with the start of the command
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub(super) timeout: u32,

    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Debug, Args)]
pub(super) struct RecoverOptions {
    #[command(flatten)]
    pub(super) selection: Selection,

    /// Only this partition of the topics; may be repeated
    #[arg(long, value_name = "INDEX", requires = "topics", value_delimiter = ',')]
    pub(super) partition: Vec<i32>,

    /// Give up what the plan names; without this, nothing is changed
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Only print the plan
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,
}

#[derive(Debug, Args)]
pub(super) struct StopOptions {
    #[command(flatten)]
    pub(super) selection: Selection,

    /// Do not ask the source; what is not copied yet will be missing
    #[arg(long)]
    pub(super) force: bool,

    /// Only try the cut-over, and fail if it is not possible now; with --force, print what was last known to be missing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Groups that have moved first, and keep what they have committed here
    #[arg(long, value_name = "PATTERNS", value_parser = group_patterns, conflicts_with = "force")]
    pub(super) keep_offsets: Option<String>,
    /// Groups that have only been tried here, and go back to the offsets of the source
    #[arg(long, value_name = "PATTERNS", value_parser = group_patterns, conflicts_with = "force")]
    pub(super) copy_offsets: Option<String>,
    /// How long no record may have arrived at the source
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 5,
        conflicts_with = "force"
    )]
    pub(super) quiet_time: u16,

    /// How long new attempts are made, and then how long the topics may take to stop
    #[arg(long, value_name = "SECONDS", default_value_t = 300, value_parser = value_parser!(u32).range(1..))]
    pub(super) timeout: u32,
}

#[derive(Debug, Args)]
pub(super) struct SourceTopics {
    /// The topics, such as 'orders,logs-.*'
    #[arg(long, value_name = "PATTERNS", value_parser = patterns)]
    pub(super) topics: NamePatterns,

    /// Only show what would happen
    #[arg(long)]
    pub(super) dry_run: bool,
}

fn patterns(list: &str) -> Result<NamePatterns, String> {
    Some(NamePatterns::parse(list)?)
        .filter(|it| !it.is_empty())
        .ok_or_else(|| "it names no topic".to_owned())
}

fn group_patterns(list: &str) -> Result<String, String> {
    if NamePatterns::parse(list)?.is_empty() {
        Err("it names no group".to_owned())
    } else {
        Ok(list.to_owned())
    }
}
