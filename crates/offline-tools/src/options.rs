//! The command-line options, which are those of `kafka-storage.sh`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use crate::verify::VerifyOptions;

/// The commands of `dohle storage`.
#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// Format the log directories of a node
    Format(FormatOptions),
    /// Show the log directories of a node and their owner
    Info(InfoOptions),
    /// Print a new id for a cluster or directory
    RandomUuid,
    /// Show the feature levels of a new cluster of a release
    VersionMapping(MappingOptions),
    /// Show the levels of other features that a feature level requires
    FeatureDependencies(DependencyOptions),
    #[expect(
        missing_docs,
        reason = "a comment would replace the help text, which is that of the options"
    )]
    Verify(VerifyOptions),
    /// Continue with the log directories of a stopped Apache Kafka: a single node, or one controller of a running
    /// cluster
    Adopt(AdoptOptions),
    /// Hand the log directories of a stopped single node, or of one adopted controller, over to Apache Kafka
    Release(ReleaseOptions),
    /// Turn a stopped node with both roles into a broker and a controller, and write their configuration files
    Split(SplitOptions),
    /// Turn the stopped broker and controller of a split node into one node again
    Merge(MergeOptions),
}

/// The options of `split`.
#[derive(Debug, Args)]
pub struct SplitOptions {
    /// Configuration file of the node, which stays as it is
    #[arg(long, short, value_name = "FILE")]
    pub config: PathBuf,

    /// New or empty folder for the controller, outside of log.dirs; not needed if metadata.log.dir is such a folder
    #[arg(long, value_name = "FOLDER")]
    pub metadata_dir: Option<PathBuf>,

    /// File to write for the broker [default: server-broker.properties beside server.properties]
    #[arg(long, value_name = "FILE")]
    pub broker_config: Option<PathBuf>,

    /// File to write for the controller [default: server-controller.properties beside server.properties]
    #[arg(long, value_name = "FILE")]
    pub controller_config: Option<PathBuf>,

    /// Print what would be done, without doing it
    #[arg(long)]
    pub dry_run: bool,
}

/// The options of `merge`.
#[derive(Debug, Args)]
pub struct MergeOptions {
    /// Configuration file that the node had before the split
    #[arg(long, short, value_name = "FILE")]
    pub config: PathBuf,

    /// Print what would be done, without doing it
    #[arg(long)]
    pub dry_run: bool,
}

/// The options of `adopt` and `release`.
#[derive(Debug, Args)]
pub struct HandoverOptions {
    /// Configuration file of the node
    #[arg(long, short, value_name = "FILE")]
    pub config: PathBuf,

    /// Print what would be done, without doing it
    #[arg(long)]
    pub dry_run: bool,
}

/// The options of `adopt`.
#[derive(Debug, Args)]
pub struct AdoptOptions {
    #[command(flatten)]
    #[expect(
        missing_docs,
        reason = "a comment would replace the help text of the command"
    )]
    pub handover: HandoverOptions,

    /// End the way back of a controller that was adopted earlier, so that features can rise beyond the levels of its
    /// Kafka
    #[arg(long)]
    pub finalize: bool,
}

/// The options of `release`.
#[derive(Debug, Args)]
pub struct ReleaseOptions {
    #[command(flatten)]
    #[expect(
        missing_docs,
        reason = "a comment would replace the help text of the command"
    )]
    pub handover: HandoverOptions,

    /// Version of the Kafka that continues [default: 4.4 for data from that release or with its metadata.version, else
    /// 4.3]
    #[arg(long, value_name = "VERSION")]
    pub kafka_version: Option<KafkaVersion>,
}

/// The versions of Apache Kafka that differ in what they can take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum KafkaVersion {
    /// Kafka 4.3 or earlier, which has neither dead-letter queues nor ACLs for networks
    #[value(name = "4.3")]
    V4_3,
    /// Kafka 4.4 or later
    #[value(name = "4.4")]
    V4_4,
}

/// The options of `format`.
#[derive(Debug, Args)]
pub struct FormatOptions {
    /// Configuration file of the node
    #[arg(long, short, value_name = "FILE")]
    pub config: PathBuf,

    /// Id of the node's cluster; `dohle storage random-uuid` generates one for a new cluster
    #[arg(long, short = 't', value_name = "ID")]
    pub cluster_id: String,

    /// Skip directories that are already formatted, instead of failing
    #[arg(long, short = 'g')]
    pub ignore_formatted: bool,

    /// Make the node the only voter of its metadata quorum
    #[arg(long, short, conflicts_with_all = ["no_initial_controllers", "initial_controllers"])]
    pub standalone: bool,

    /// Let the node join a metadata quorum later, as an observer or with `kafka-metadata-quorum add-controller`
    #[arg(long, short = 'N', conflicts_with = "initial_controllers")]
    pub no_initial_controllers: bool,

    /// Voters of a new metadata quorum, as id@host:port:directory-id, separated by commas; the same on each of them
    #[arg(long, short = 'I', value_name = "VOTERS")]
    pub initial_controllers: Option<String>,

    /// Release that determines the initial feature levels of the cluster, from 3.3 to 4.4 [default: 4.4]
    #[arg(long, short, value_name = "VERSION")]
    pub release_version: Option<String>,

    /// Initial level of a feature, as NAME=LEVEL; may be repeated
    #[arg(long, short, value_name = "NAME=LEVEL")]
    pub feature: Vec<String>,

    /// Initial SCRAM credential of the cluster, as MECHANISM=[name=USER,password=PASSWORD]; may be repeated
    #[arg(long, short = 'S', value_name = "CREDENTIAL")]
    pub add_scram: Vec<String>,

    /// File or pipe with a value of --add-scram on each line, which keeps passwords out of the list of processes; may
    /// be repeated
    #[arg(long, value_name = "FILE")]
    pub add_scram_file: Vec<PathBuf>,
}

/// The options of `version-mapping`.
#[derive(Debug, Args)]
pub struct MappingOptions {
    /// Release, from 3.3-IV3 to 4.4-IV2 [default: 4.4-IV2]
    #[arg(long, short, value_name = "VERSION")]
    pub release_version: Option<String>,
}

/// The options of `feature-dependencies`.
#[derive(Debug, Args)]
pub struct DependencyOptions {
    /// Feature and its level, as NAME=LEVEL; may be repeated
    #[arg(long, short, value_name = "NAME=LEVEL", required = true)]
    pub feature: Vec<String>,
}

/// The options of `info`.
#[derive(Debug, Args)]
pub struct InfoOptions {
    /// Configuration file of the node
    #[arg(long, short, value_name = "FILE")]
    pub config: PathBuf,
}
