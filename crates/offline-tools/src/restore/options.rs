//! The options of `dohle restore`.

use std::path::PathBuf;

use clap::Args;
use dohle_metadata::remote_storage::cluster_folder;
use dohle_model::{BrokerId, DirectoryId};

const HELP: &str = "\
Use the configuration of a controller of the new cluster, with empty log directories and the former brokers' bucket.
  1. Without a mode, the command shows what can be restored, and changes nothing.
  2. With --rehearse or --take-over, it prepares this node, and prints the command for all others.
  3. Run that command for them, and then start all nodes.
If the command is interrupted, repeat it. If the former brokers still have their disks, use `dohle recover` instead.";

/// Make a new cluster from the bucket of tiered storage
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct RestoreOptions {
    /// Configuration file of the new node
    #[arg(long, short, value_name = "FILE")]
    pub config: PathBuf,

    /// Folder of the former cluster, if the bucket has several
    #[arg(long, value_name = "FOLDER", allow_hyphen_values = true)]
    pub(super) from: Option<String>,

    /// All brokers of the new cluster, separated by commas [default: this node, if it is the only controller]
    #[arg(long, value_name = "ID[:RACK]", value_delimiter = ',', value_parser = broker)]
    pub(super) brokers: Vec<(BrokerId, Option<String>)>,

    /// Download all records, and verify their checksums
    #[arg(long)]
    pub(super) verify: bool,

    /// Id of the new cluster [default: a random one]
    #[arg(long, value_name = "ID", requires = "mode", value_parser = cluster_id)]
    pub(super) cluster_id: Option<String>,

    /// Go on although objects are missing or damaged
    #[arg(long)]
    pub(super) accept_damage: bool,

    /// Do not ask before a takeover
    #[arg(long, short, requires = "mode")]
    pub(super) yes: bool,

    /// Check the mode and show the plan, but change nothing
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,

    /// Print what can be restored as JSON
    #[arg(long, conflicts_with = "mode")]
    pub(super) json: bool,

    /// With --join, the broker and the log directory that get the committed offsets, as the first command has printed
    #[arg(long, value_name = "ID:DIRECTORY", requires = "join", conflicts_with_all = ["rehearse", "take_over"])]
    #[arg(value_parser = directory)]
    pub(super) offsets_on: Option<(BrokerId, DirectoryId)>,

    /// Make a cluster that only reads the bucket; the former cluster may go on running
    #[arg(long, group = "mode", help_heading = "Modes")]
    pub(super) rehearse: bool,

    /// Make a cluster that owns the bucket; the former cluster can never write there again
    #[arg(long, group = "mode", help_heading = "Modes")]
    pub(super) take_over: bool,

    /// Prepare another node of the restored cluster with this id
    #[arg(long, group = "mode", help_heading = "Modes", value_name = "ID", value_parser = cluster_id)]
    #[arg(conflicts_with_all = ["brokers", "verify", "cluster_id"])]
    pub(super) join: Option<String>,
}

fn broker(text: &str) -> Result<(BrokerId, Option<String>), &'static str> {
    let (id, rack) = text
        .split_once(':')
        .map_or((text, None), |(id, rack)| (id, Some(rack.to_owned())));
    let id = id
        .trim()
        .parse()
        .ok()
        .filter(|id| *id >= 0)
        .ok_or("expected a node.id, such as 4 or 4:zone-a")?;

    Ok((BrokerId(id), rack))
}

fn directory(text: &str) -> Result<(BrokerId, DirectoryId), &'static str> {
    let parsed = broker(text)
        .ok()
        .and_then(|(id, rest)| Some((id, DirectoryId(rest?.parse().ok()?))));
    parsed.ok_or("copy the value that the first command has printed")
}

fn cluster_id(text: &str) -> Result<String, &'static str> {
    let is_plain = !text.is_empty() && cluster_folder(text) == text;
    is_plain
        .then(|| text.to_owned())
        .ok_or("expected letters, digits, - and _, as from `dohle storage random-uuid`")
}
