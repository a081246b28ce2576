//! `dohle storage release`: gives adopted log directories back to Apache Kafka.

use std::io::Write;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_quorum::Release;
use dohle_seams::Disk;

use crate::adopt::{LockedDirectories, OpenStore};
use crate::leftovers;

/// Releases the log directories of a node, or only prints what would happen.
///
/// # Errors
/// If they cannot be released, and then nothing has been changed. After an error of the disk, the command can be repeated.
pub(crate) fn release(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    is_dry_run: bool,
    open_store: OpenStore<'_>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let directories = LockedDirectories::open(disk, config)?;
    let release = Release::plan(disk, &config.metadata_log_dir, directories.replica, open_store)?;
    match release.found() {
        None => writeln!(out, "An earlier release was interrupted. Its last steps will be repeated.")?,
        Some(found) => {
            directories.check_shutdown("Dohle")?;
            writeln!(
                out,
                "Found metadata up to offset {} in epoch {} (topics: {}, partitions: {}).",
                found.end_offset, found.epoch, found.topics, found.partitions
            )?;
            writeln!(out, "Apache Kafka will continue there:")?;
            writeln!(out, "  Records, committed offsets and settings stay as they are, in their folders.")?;
            writeln!(out, "  Records of groups that other groups have replaced get their tombstones.")?;
            for (name, present, new) in &found.restored {
                writeln!(out, "  {name} changes from {present} back to {new}.")?;
            }
        }
    }
    if is_dry_run {
        writeln!(out, "Nothing was changed.")?;
        return Ok(());
    }
    out.flush()?;
    if release.found().is_some() {
        for directory in &directories.locked {
            leftovers::remove(disk, config, directory, out)?;
        }
    }
    release.carry_out()?;
    writeln!(out, "Released. Apache Kafka can start with the same configuration as before.")?;
    Ok(())
}
