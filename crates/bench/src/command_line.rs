//! The command line.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::parts::Part;
use crate::selection::Selection;
use crate::server::dohle::Dohle;
use crate::server::peer::Peer;

/// Measures brokers side by side.
#[derive(Debug, Parser)]
#[command(name = "dohle-bench")]
pub(crate) struct CommandLine {
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the benchmark; prints a table and writes results.json and charts.
    Run(RunOptions),
    /// Write a page with charts from a results.json file.
    Report(ReportOptions),
    /// Commit offsets and write keys for a long time, and check that the compacted logs stay small, load quickly and
    /// lose nothing. Continues an interrupted run.
    Endurance(EnduranceOptions),
    /// List the rows of the benchmark.
    Rows,
    /// Run the floor server in the foreground.
    Floor(FloorOptions),
    /// Mount an empty disk with 1 ms and 3,000 IOPS, until the standard input ends. Needs root.
    SlowDisk {
        /// Where to mount it.
        folder: PathBuf,
    },
}

/// Options of `run`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option")]
pub(crate) struct RunOptions {
    /// Path of the broker's binary.
    #[arg(long, value_name = "FILE")]
    pub(crate) dohle: PathBuf,
    /// Run the short form: seven rows with three rounds each, for Dohle and the floor server only, both without syncs.
    /// Fails if a ratio to the floor exceeds its limit eight times in a row.
    #[arg(long)]
    pub(crate) quick: bool,
    /// Skip Apache Kafka and show its recorded ratios to the floor instead.
    #[arg(long)]
    pub(crate) without_kafka: bool,
    /// An unpacked distribution of Apache Kafka to use instead of jars fetched by Maven.
    #[arg(long, value_name = "FOLDER", env = "KAFKA_HOME")]
    pub(crate) kafka_home: Option<PathBuf>,
    /// Another broker to measure, given as a command that runs it in the foreground. {port} and {data} are replaced by
    /// the port to listen on and the folder to use. Can be repeated.
    #[arg(long = "peer", value_name = "NAME=COMMAND")]
    pub(crate) peers: Vec<Peer>,
    /// Another binary of Dohle to measure, such as the previous release. Unlike a --peer, it also runs the rows with
    /// clusters and TLS. Can be repeated.
    #[arg(long = "peer-dohle", value_name = "NAME=FILE", value_parser = Dohle::peer)]
    pub(crate) other_builds: Vec<Dohle>,
    /// Also measure the broker with log.fsync.enable=false, as the peer `unsynced`.
    #[arg(long)]
    pub(crate) with_unsynced: bool,
    /// Give each node of a cluster a disk with 1 ms and 3,000 IOPS, as a common cloud volume has. Needs root.
    #[arg(long)]
    pub(crate) slow_disks: bool,
    /// Rows to measure, such as 1,4-7, or names of cases.
    #[arg(long, value_name = "ROWS")]
    pub(crate) rows: Option<Selection>,
    /// Parts to measure, in addition to --rows; without either, all are measured. Their cases replace those in the
    /// results that --out holds, if these are of the same machine, network, servers and scale.
    #[arg(long = "part", value_name = "PARTS", value_delimiter = ',')]
    pub(crate) parts: Vec<Part>,
    /// Exact number of rounds, instead of as many as each row needs.
    #[arg(long, value_name = "COUNT")]
    pub(crate) rounds: Option<NonZeroUsize>,
    /// Time limit for the full form in minutes. Unless time is ample, stable rows lose their third round, and the
    /// README's their sixth and seventh. If the run would still exceed the limit, unstable ones get fewer than five
    /// rounds and less warming, which the results then say. The README's rows and those with real clients on one
    /// node always get five rounds, or three of a minute, and the others two, even beyond the limit.
    #[arg(long, value_name = "MINUTES", default_value_t = 64)]
    pub(crate) minutes: u64,
    /// Shortens and shrinks all measurements by this factor. A factor below 1 checks that everything works, but its
    /// figures mean little.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0)]
    pub(crate) scale: f64,
    /// Do not try to fill the page cache, but touch free memory before each measurement. The short form, runs at a
    /// smaller scale, and machines that do not keep their cache full do so anyway.
    #[arg(long)]
    pub(crate) recycle_memory: bool,
    /// Folder for the results.
    #[arg(long, value_name = "FOLDER", default_value = "target/bench")]
    pub(crate) out: PathBuf,
    /// Parent of the temporary folder for the brokers' data, which is removed at the end. Should be on a disk, not in
    /// memory.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) work: Option<PathBuf>,
    /// First of the ports on which the brokers listen.
    #[arg(long, value_name = "PORT", default_value_t = 22_000)]
    pub(crate) base_port: u16,
    /// Maximum time to wait for an idle machine before each measurement, in seconds.
    #[arg(long, value_name = "SECONDS")]
    pub(crate) idle_wait: Option<u64>,
}

/// Options of `endurance`.
#[derive(Debug, Args)]
pub(crate) struct EnduranceOptions {
    /// Path of the broker's binary.
    #[arg(long, value_name = "FILE")]
    pub(crate) dohle: PathBuf,
    /// Folder for the broker's data, which is kept. The defaults need about 6 GB.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) data: PathBuf,
    /// Number of offsets to commit.
    #[arg(long, value_name = "COUNT", default_value_t = 100_000_000)]
    pub(crate) commits: u64,
    /// Number of keys, each of which is written three times.
    #[arg(long, value_name = "COUNT", default_value_t = 10_000_000)]
    pub(crate) keys: u64,
    /// Port on which the broker listens.
    #[arg(long, value_name = "PORT", default_value_t = 22_090)]
    pub(crate) port: u16,
}

/// Options of `report`.
#[derive(Debug, Args)]
pub(crate) struct ReportOptions {
    /// The results to report.
    #[arg(long, value_name = "FILE", default_value = "target/bench/results.json")]
    pub(crate) results: PathBuf,
    /// Results of a later run with some of the rows, which may be of another machine or build. The figures of
    /// additional peers are left out. Can be repeated.
    #[arg(long, value_name = "FILE")]
    pub(crate) add: Vec<PathBuf>,
    /// Folder in which to write benchmarks.md and the subfolder benchmarks with all figures, the charts and the
    /// samples.
    #[arg(long, value_name = "FOLDER", default_value = "docs")]
    pub(crate) docs: PathBuf,
    /// A file in which to write the summary, between the lines `<!-- benchmark: begin -->` and `<!-- benchmark: end
    /// -->`.
    #[arg(long, value_name = "FILE")]
    pub(crate) readme: Option<PathBuf>,
}

/// Options of `floor`.
#[derive(Debug, Args)]
pub(crate) struct FloorOptions {
    /// Address to listen on.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen: SocketAddr,
    /// A second address to listen on, with TLS.
    #[arg(long, value_name = "ADDRESS", requires = "key_store")]
    pub(crate) listen_tls: Option<SocketAddr>,
    /// A PEM file with the private key and the certificate for TLS.
    #[arg(long, value_name = "FILE")]
    pub(crate) key_store: Option<PathBuf>,
    /// Folder for the data.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) data: PathBuf,
}
