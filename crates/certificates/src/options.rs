//! The command-line options.

use std::path::PathBuf;

use clap::Args;

use crate::members::Member;

const DEFAULT_DAYS: u32 = 825;

/// Make the certificates of a cluster and its users, or renew them.
///
/// The first run creates a certificate authority (CA) in the folder. Each node and user gets a folder of its own with a
/// key, a certificate, and the settings that use them. Later runs keep the CA, renew certificates with less than a
/// third of their life left, and add new nodes and users. They include all nodes and users of the folder, also those
/// that are not named again.
#[derive(Debug, Args)]
pub struct CertificatesOptions {
    /// Folder for the certificates; created if it does not exist
    #[arg(long, value_name = "FOLDER")]
    pub(crate) out: PathBuf,

    /// Host names and addresses of a node, separated by commas; the first one names it; may be repeated
    #[arg(long = "node", value_name = "HOSTS", value_parser = Member::node)]
    pub(crate) nodes: Vec<Member>,

    /// Name of a user, which is the common name in the certificate; may be repeated
    #[arg(long = "user", value_name = "NAME", value_parser = Member::user)]
    pub(crate) users: Vec<Member>,

    /// Life of new certificates of nodes and users, in days
    #[arg(long, value_name = "DAYS", default_value_t = DEFAULT_DAYS, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(crate) days: u32,

    /// Renew all certificates except the CA's
    #[arg(long)]
    pub(crate) renew: bool,

    /// Only list the certificates that would be made or renewed
    #[arg(long)]
    pub(crate) dry_run: bool,

    /// Folder on the nodes to which their files will be copied, for the paths in their settings
    #[arg(long, value_name = "FOLDER")]
    pub(crate) node_folder: Option<PathBuf>,
}

impl CertificatesOptions {
    /// The options of `--out FOLDER --node HOSTS`.
    ///
    /// # Errors
    /// A message for the user, if one of the hosts is neither a name nor an address.
    pub fn of_node(folder: PathBuf, hosts: &str) -> Result<Self, String> {
        Ok(Self {
            out: folder,
            nodes: vec![Member::node(hosts).map_err(|error| error.to_string())?],
            users: Vec::new(),
            days: DEFAULT_DAYS,
            renew: false,
            dry_run: false,
            node_folder: None,
        })
    }
}
