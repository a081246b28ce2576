//! The command lines of `dohle recover` for stopped nodes.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// A command that works on the files of stopped nodes.
#[derive(Debug, Subcommand)]
pub enum RecoverCommand {
    /// Show the metadata of stopped nodes, and which of them has the latest
    Inspect(InspectOptions),
    /// Make a stopped controller the only voter of a new quorum, from its own metadata or from another node's
    Rebuild(RebuildOptions),
    /// Set the metadata of a stopped node aside, so that it joins the quorum that runs
    Join(JoinOptions),
    /// Tell a stopped controller the new addresses of the voters
    Addresses(AddressOptions),
}

/// The options of `dohle recover inspect`.
#[derive(Debug, Args)]
pub struct InspectOptions {
    /// The metadata.log.dir of a controller or a broker, which by default is the first of its log.dirs; or a copy of it
    #[arg(value_name = "FOLDER", required_unless_present = "config")]
    pub(super) folders: Vec<PathBuf>,

    /// Configuration file of a node, instead of its folder; may be repeated
    #[arg(long, short, value_name = "FILE")]
    pub(super) config: Vec<PathBuf>,

    /// Print the result as JSON, and the text to standard error
    #[arg(long)]
    pub(super) json: bool,
}

/// The options of a command that changes a node.
#[derive(Debug, Args)]
pub(super) struct NodeOptions {
    /// Configuration file of the node
    #[arg(long, short, value_name = "FILE")]
    pub(super) config: PathBuf,

    /// Do not ask for a confirmation
    #[arg(long, short)]
    pub(super) yes: bool,

    /// Only show what would happen
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,
}

/// The options of `dohle recover rebuild`.
#[derive(Debug, Args)]
pub struct RebuildOptions {
    #[command(flatten)]
    pub(super) node: NodeOptions,

    /// Take the metadata from the metadata.log.dir of another stopped node, such as a broker, or from a copy of it;
    /// or from a path that `dohle recover inspect` names as set aside
    #[arg(long, value_name = "FOLDER")]
    pub(super) from: Option<PathBuf>,

    /// Go on although other controllers accept connections, because you know that they have no metadata
    #[arg(long)]
    pub(super) ignore_running: bool,
}

/// The options of `dohle recover join`.
#[derive(Debug, Args)]
pub struct JoinOptions {
    #[command(flatten)]
    pub(super) node: NodeOptions,

    /// Go on although the quorum has just been rebuilt on this node, because you keep one that was rebuilt on another
    #[arg(long)]
    pub(super) discard_rebuild: bool,
}

/// The options of `dohle recover addresses`.
#[derive(Debug, Args)]
pub struct AddressOptions {
    #[command(flatten)]
    pub(super) node: NodeOptions,

    /// The voters that have moved, with their new addresses, separated by commas
    #[arg(long, value_name = "ID@HOST:PORT", value_delimiter = ',', required = true, value_parser = voter)]
    pub(super) voters: Vec<(i32, (String, u16))>,
}

fn voter(text: &str) -> Result<(i32, (String, u16)), String> {
    let parsed = text.trim().split_once('@').and_then(|(id, address)| {
        let (host, port) = address.rsplit_once(':')?;
        let host = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
            .unwrap_or(host);
        let is_host = !host.is_empty()
            && host
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || ".-_:%".contains(it));

        let id = id.parse().ok()?;
        let port = port.parse().ok().filter(|port| *port > 0)?;
        is_host.then(|| (id, (host.to_owned(), port)))
    });

    parsed.ok_or_else(|| "expected ID@HOST:PORT, such as 1@controller-1:9093".to_owned())
}

#[cfg(test)]
mod tests {
    use super::voter;

    #[test]
    fn voter_has_the_form_of_controller_quorum_voters() {
        assert_eq!(voter(" 2@[::1]:9093"), Ok((2, ("::1".to_owned(), 9093))));

        for wrong in [
            "c:9093",
            "1@c",
            "1@:9093",
            "1@c:0",
            "1@a b:1",
            "1@CONTROLLER://c:9093",
            "1@c:9093:x",
        ] {
            assert!(voter(wrong).is_err(), "{wrong}");
        }
    }
}
