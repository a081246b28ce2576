//! The commands that work on the files of a node, not through its listeners.
//!
//! - [`run`] runs a [`StorageCommand`] of `dohle storage`, the counterpart of `kafka-storage.sh`. It formats, verifies,
//!   splits and merges log directories, and hands them over between Apache Kafka and Dohle. Output that scripts may
//!   parse is the same as Kafka's.
//! - [`recover()`] runs a [`RecoverCommand`]: the part of `dohle recover` that inspects and repairs stopped nodes.
//! - [`restore`] makes a new cluster from a bucket.
//! - [`JoinReport`] is the part of `dohle check-join` that reads a node's files.
//! - [`log_directories`] checks the log directories before a node starts.
//!
//! # The way of one command
//! The binary parses the command line, and passes in a function that loads the configuration and one that opens the
//! metadata store ([`OpenStore`]). A command such as `adopt` then locks the log directories, so that no node starts
//! meanwhile, checks its conditions, and only then writes. After an error of the disk, it can be repeated.
//!
//! # What this crate may not do
//! It depends neither on the broker nor on RocksDB. The formats of the logs and of the metadata belong to `dohle-log`
//! and `dohle-quorum`.

mod adopt;
mod features;
#[cfg(test)]
mod fixtures;
mod format;
mod info;
mod internal_logs;
mod joining;
mod leftovers;
pub mod log_directories;
mod options;
mod ownership;
mod recover;
mod release;
pub mod restore;
mod scram_option;
mod share_state;
mod split;
mod verify;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_quorum::Adoption;
use dohle_seams::live::{LiveDisk, LiveRandomness};
use dohle_seams::{Disk, RandomnessExt};

pub use crate::adopt::OpenStore;
pub use crate::joining::{JoinReport, Obstacle};
pub use crate::options::{AdoptOptions, MergeOptions, SplitOptions};
pub use crate::options::{
    DependencyOptions, FormatOptions, HandoverOptions, InfoOptions, KafkaVersion, MappingOptions,
    ReleaseOptions, StorageCommand,
};
pub use crate::recover::{RecoverCommand, Terminal, recover};
pub use crate::verify::VerifyOptions;
pub use ownership::keep as keep_owner;

const LIVE_FILES: split::Files<'static> = split::Files {
    disk: &LiveDisk,
    inherit_access: &split::inherit_access,
};

/// Runs a command. `load` reads the configuration file of a node.
///
/// # Errors
/// If the configuration is invalid, or the command is refused or fails. The message is for the user.
pub fn run(
    command: &StorageCommand,
    load: &dyn Fn(&Path) -> anyhow::Result<ServerConfig>,
    open_store: OpenStore<'_>,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    match command {
        StorageCommand::RandomUuid => {
            writeln!(out, "{}", LiveRandomness.uuid())?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::VersionMapping(options) => {
            features::map(options.release_version.as_deref(), out)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::FeatureDependencies(options) => {
            features::describe_dependencies(&options.feature, out)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::Info(options) => {
            let config = load(&options.config)?;
            let is_good = info::info(&LiveDisk, &config, out)?;
            Ok(if is_good {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            })
        }
        StorageCommand::Format(options) => {
            let config = load(&options.config)?;
            format::format(&LiveDisk, &LiveRandomness, &config, options, out)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::Verify(options) => verify::run(&live_disk(), options, out),
        StorageCommand::Split(options) => {
            split::split(&LIVE_FILES, &load(&options.config)?, options, out)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::Merge(options) => {
            let may_merge = |holder: &Path| {
                ownership::keep(holder, || {
                    Ok(Adoption::check_taken_over(
                        &live_disk(),
                        holder,
                        open_store,
                    )?)
                })
            };

            split::merge(
                &LIVE_FILES,
                &load(&options.config)?,
                options,
                &may_merge,
                out,
            )?;

            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::Adopt(AdoptOptions {
            handover: options,
            finalize: true,
        }) => {
            let config = load(&options.config)?;
            split::check_not_split(&LiveDisk, &config)?;

            let finalize =
                || adopt::finalize(&live_disk(), &config, options.dry_run, open_store, out);
            ownership::keep(&config.metadata_log_dir, finalize)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::Adopt(AdoptOptions {
            handover: options,
            finalize: false,
        }) => {
            let config = load(&options.config)?;
            split::check_not_split(&LiveDisk, &config)?;
            let adopt = || adopt::adopt(&live_disk(), &config, options.dry_run, open_store, out);
            ownership::keep(&config.metadata_log_dir, adopt)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::Release(options) => {
            let config = load(&options.handover.config)?;
            split::check_not_split(&LiveDisk, &config)?;
            let release = || release::release(&live_disk(), &config, options, open_store, out);
            ownership::keep(&config.metadata_log_dir, release)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn live_disk() -> Arc<dyn Disk> {
    Arc::new(LiveDisk)
}
