//! Formats the empty log directories of a node with `controller.quorum.founders`, and those of `dohle dev`.

use std::path::PathBuf;

use anyhow::ensure;
use dohle_config::ServerConfig;
use dohle_offline_tools::FormatOptions;
use dohle_seams::Disk;

/// Formats the empty log directories without voters, so that the node joins a cluster unless the founders agree that
/// there is none.
pub(crate) fn format(
    disk: &dyn Disk,
    config: &ServerConfig,
    file: Option<&PathBuf>,
) -> anyhow::Result<()> {
    let Some(cluster_id) = config.id_of_founded_cluster() else {
        return Ok(());
    };

    let paths = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    let (empty, formatted): (Vec<_>, Vec<_>) =
        paths.partition(|path| matches!(disk.facts(&path.join("meta.properties")), Ok(None)));
    let Some(first) = empty.first() else {
        return Ok(());
    };

    if !formatted.is_empty() {
        tracing::warn!(directory = %first.display(), "a log directory is empty, but others are not: it counts as a new disk");
    }

    format_as(config, cluster_id, file, Voters::Unknown)
}

/// Where a formatted node finds the voters of the quorum.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Voters {
    /// In `controller.quorum.voters`.
    Static,
    /// The node learns them from the cluster.
    Unknown,
}

/// Formats those log directories that are not formatted yet. `file` is the one that `config` comes from.
pub(crate) fn format_as(
    config: &ServerConfig,
    cluster_id: &str,
    file: Option<&PathBuf>,
    voters: Voters,
) -> anyhow::Result<()> {
    let options = FormatOptions {
        config: file.cloned().unwrap_or_default(),
        cluster_id: cluster_id.to_owned(),
        ignore_formatted: true,
        no_initial_controllers: voters == Voters::Unknown,
        standalone: false,
        initial_controllers: None,
        release_version: None,
        feature: Vec::new(),
        add_scram: Vec::new(),
        add_scram_file: Vec::new(),
    };

    let mut output = Vec::new();
    let command = dohle_offline_tools::StorageCommand::Format(options);
    dohle_offline_tools::run(
        &command,
        &|_| Ok(config.clone()),
        &|_| Err(std::io::ErrorKind::Unsupported.into()),
        &mut output,
    )?;

    String::from_utf8_lossy(&output)
        .lines()
        .for_each(|line| tracing::info!(cluster_id, "{line}"));
    Ok(())
}

/// Checks that formatted log directories belong to the configured cluster.
pub(crate) fn check_cluster(config: &ServerConfig, found: &str) -> anyhow::Result<()> {
    let configured = config.id_of_founded_cluster().unwrap_or(found);
    ensure!(
        configured == found,
        "cluster.id is {configured}, but the log directories belong to cluster {found}: correct cluster.id, or set log.dirs to \
         empty folders"
    );

    Ok(())
}
