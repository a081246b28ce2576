//! `dohle storage split` and `merge`: a node with both roles becomes a broker and a controller with the same `node.id`,
//! and one node again.
//!
//! The metadata folder is copied, never renamed, so that the two directories may be on different file systems. Two
//! files decide which copy counts, for Apache Kafka and for Dohle alike:
//!
//! - In the log directory, a sentence in `quorum-state` keeps every controller out, and Kafka's broker, too.
//! - In the controller's directory, no controller starts without `meta.properties`.
//!
//! Both commands close one place before they open the other, and delete a copy only while the other one is complete. So
//! a voter never exists twice and never starts empty, and either command can follow an interrupted one.
//!
//! Metadata that has a directory of its own stays there. The first log directory gets the same sentence then, because a
//! broker of Apache Kafka would begin a second copy in it, whose fetches the leader counts as the acknowledgements of
//! the voter with that id.

mod configurations;
mod files;
#[cfg(test)]
mod tests;

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use dohle_config::ServerConfig;
use dohle_log::{LogDirectory, LogDirectoryError};
use dohle_quorum::{METADATA_FOLDER, QuorumError, has_metadata_log};
use dohle_seams::{Disk, DiskLock};

use self::configurations::Configurations;
pub(crate) use self::files::{Files, inherit_access};
use crate::log_directories;
use crate::options::{MergeOptions, SplitOptions};

const VOTE: &str = "quorum-state";
const IDENTITY: &str = "meta.properties";
/// Kafka before 4.4 keeps the records of a new cluster beside the metadata folder.
const BOOTSTRAP: &str = "bootstrap.checkpoint";
/// A node that was formatted as a mere broker has the second file, which keeps it from founding a quorum.
const BOOTSTRAP_FILES: [&str; 2] = [BOOTSTRAP, "broker-bootstrap.checkpoint"];
/// The file in the log directory that has the path of the controller's directory.
const LOCATION: &str = "split-metadata-dir";
/// Replaces the vote in the log directory. An Apache Kafka reports this text, and ends.
const MOVED: &[u8] =
    b"\"This node is split into a broker and a controller. To run it as one process again, or its broker with \
    Apache Kafka, run: dohle storage merge --config FILE\"\n";
/// All versions of [`MOVED`] start with this.
const MOVED_PREFIX: &[u8] = b"\"This node is split";

/// Keeps a controller out of the log directory from which its metadata has moved. Changes nothing.
///
/// # Errors
/// If the settings have the controller role and name that directory, or the disk fails.
pub(crate) fn check_not_split(disk: &dyn Disk, config: &ServerConfig) -> anyhow::Result<()> {
    if !config.roles.controller {
        return Ok(());
    }

    for path in if config.roles.broker {
        log_directories::paths(config)
    } else {
        vec![config.metadata_log_dir.clone()]
    } {
        // A node starts without a failed disk, unless that has the metadata.
        let is_split = match has_moved(disk, &path) {
            Err(_) if path != config.metadata_log_dir => false,
            other => other?,
        };
        ensure!(
            !is_split,
            "this node is split into a broker and a controller, as {} says. Use their two files, or run \
             `dohle storage merge --config FILE` first",
            path.join(METADATA_FOLDER).join(VOTE).display()
        );
    }

    Ok(())
}

/// Returns the controller's directory if the metadata has moved there from the log directory `home`.
pub(crate) fn moved_to(disk: &dyn Disk, home: &Path) -> anyhow::Result<Option<PathBuf>> {
    if has_moved(disk, home)? {
        location(disk, home)
    } else {
        Ok(None)
    }
}

/// Splits a node that is not running, and writes the configuration files of its two parts.
///
/// # Errors
/// If it cannot be split, and then nothing has been changed. After an error of the disk, the command can be repeated.
pub(crate) fn split(
    files: &Files<'_>,
    config: &ServerConfig,
    options: &SplitOptions,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let disk = files.disk;
    let home = &config.metadata_log_dir;
    let _locks = lock_node(files, config)?;
    let wanted = options
        .metadata_dir
        .as_deref()
        .map(|path| disk.absolute(path))
        .transpose()?;

    let is_shared = config.log_dirs.contains(home);
    let is_decided = has_moved(disk, home)?;
    let earlier = if is_shared {
        location(disk, home)?
    } else {
        Some(disk.absolute(home)?)
    };
    let target = match (wanted, earlier.clone()) {
        (Some(wanted), Some(earlier)) if wanted != earlier && is_shared => bail!(
            "an earlier split has chosen {}: repeat the command with that folder, or undo it with `dohle storage merge`",
            earlier.display()
        ),
        (Some(wanted), Some(earlier)) if wanted != earlier => {
            bail!(
                "the metadata has a folder of its own already, {}: leave out --metadata-dir",
                earlier.display()
            )
        }
        (_, Some(earlier)) => earlier,
        (_, None) if is_decided => bail!("{}", lost_location(home)),
        (Some(wanted), None) => wanted,
        (None, None) => {
            bail!(
                "the metadata is in {}, with partitions: name a new folder with --metadata-dir",
                home.display()
            )
        }
    };

    if is_decided {
        check_copy(disk, home, &target)?;
    }

    let is_kafkas = is_kafkas(disk, if is_decided { &target } else { home })?;

    if is_shared && !is_decided {
        check_target(disk, config, &target, earlier.is_some())?;
    }

    let is_marked = !is_shared && has_moved(disk, &config.log_dirs[0])?;

    if !is_shared {
        marks(disk, config)?;
    }

    let configurations =
        Configurations::plan(disk, config, options, &target, is_decided || is_marked)?;
    let _lock = if is_shared && disk.facts(&target)?.is_some() {
        Some(lock(files, home, &target)?)
    } else {
        None
    };
    let [broker, controller] = configurations.paths().map(Path::display);

    if options.dry_run {
        for folder in configurations
            .paths()
            .into_iter()
            .filter_map(Path::parent)
            .filter(|it| *it != Path::new(""))
        {
            ensure!(
                disk.facts(folder)?.is_some(),
                "the folder {} does not exist",
                folder.display()
            );
        }

        writeln!(
            out,
            "The metadata would be in {}, and the settings in {controller} and {broker}.",
            target.display()
        )?;
        return Ok(writeln!(out, "Nothing was changed.")?);
    }

    if is_shared && disk.facts(&target)?.is_none() {
        files.create_folder(home, &target)?;
    }

    configurations.write(files, &options.config)?;

    let done = if is_shared {
        move_out(files, home, &target, is_decided)
    } else {
        mark(files, &config.log_dirs[0], &target)
    };
    done.context("the split is not complete: repeat the command")?;

    writeln!(
        out,
        "Split. The metadata is in {}. Start the controller and the broker:",
        target.display()
    )?;

    let program = if is_kafkas {
        "kafka-server-start.sh"
    } else {
        "dohle server --config"
    };
    writeln!(
        out,
        "  {program} {controller}\n  dohle server --config {broker}"
    )?;

    writeln!(
        out,
        "`dohle storage merge --config {}` makes them one node again.",
        options.config.display()
    )?;

    Ok(())
}

fn move_out(files: &Files<'_>, home: &Path, target: &Path, is_decided: bool) -> anyhow::Result<()> {
    let from = home.join(METADATA_FOLDER);
    let to = target.join(METADATA_FOLDER);
    let identity = home.join(IDENTITY);

    if !is_decided {
        write_location(files, home, target)?;

        // The node may have run since an earlier attempt.
        files.remove(&to)?;
        files.create_folder(&from, &to)?;
        files.copy_contents(&from, &to, None)?;

        for name in BOOTSTRAP_FILES {
            files.copy_if_present(&home.join(name), &target.join(name))?;
        }

        files.write(&identity, &from.join(VOTE), MOVED)?;
    }

    // The process that has written the sentence may have ended before that was durable.
    files.sync(&from)?;
    files.clear(&from, VOTE)?;

    if files.disk.facts(&target.join(IDENTITY))?.is_none() {
        // A dynamic quorum knows its voter by this directory's id, and the controller knows the broker's replicas by
        // it.
        files.copy_if_present(&identity, &target.join(IDENTITY))?;
    }

    files.sync(target)
}

fn write_location(files: &Files<'_>, directory: &Path, target: &Path) -> anyhow::Result<()> {
    files.write(
        &directory.join(IDENTITY),
        &directory.join(LOCATION),
        format!("{}\n", target.display()).as_bytes(),
    )
}

/// Keeps Apache Kafka's broker out of a log directory that has never had the metadata.
fn mark(files: &Files<'_>, directory: &Path, target: &Path) -> anyhow::Result<()> {
    let folder = directory.join(METADATA_FOLDER);
    write_location(files, directory, target)?;
    files.create_folder(directory, &folder)?;
    files.write(&directory.join(IDENTITY), &folder.join(VOTE), MOVED)?;
    files.sync(directory)
}

/// The log directories that have all or a part of a [`mark`], if the metadata has a directory of its own.
fn marks<'a>(disk: &dyn Disk, config: &'a ServerConfig) -> anyhow::Result<Vec<&'a PathBuf>> {
    let home = &config.metadata_log_dir;
    let mut marked = Vec::new();
    for path in &config.log_dirs {
        let shown = path.display();
        let is_marked = has_moved(disk, path)?;
        ensure!(
            is_marked || matches!(has_metadata_log(disk, path), Ok(false)),
            "{shown} has metadata, too, so a node has run with another metadata.log.dir than {}. Correct that property, or move \
             the {METADATA_FOLDER} away that the controller has not used",
            home.display()
        );
        ensure!(
            LogDirectory::read_meta(disk, path)? != LogDirectory::read_meta(disk, home)?,
            "{} was split from {shown}: use the configuration file from before the split",
            home.display()
        );

        if is_marked || disk.facts(&path.join(LOCATION))?.is_some() {
            marked.push(path);
        }
    }

    Ok(marked)
}

fn remove_mark(files: &Files<'_>, directory: &Path) -> anyhow::Result<()> {
    let folder = directory.join(METADATA_FOLDER);
    // Apache Kafka creates a segment before it reads the sentence. Without that sentence, the segment would be mistaken
    // for metadata.
    if files.disk.facts(&folder)?.is_some() {
        files.clear(&folder, VOTE)?;
    }

    files.remove(&folder)?;
    files.remove(&directory.join(LOCATION))
}

/// Merges a split node whose processes are not running. `config` is the configuration from before the split, and
/// `may_merge` checks the metadata of a controller of this broker in a directory.
///
/// # Errors
/// If it cannot be merged, and then nothing has been changed. After an error of the disk, the command can be repeated.
pub(crate) fn merge(
    files: &Files<'_>,
    config: &ServerConfig,
    MergeOptions {
        config: file,
        dry_run,
    }: &MergeOptions,
    may_merge: &dyn Fn(&Path) -> anyhow::Result<()>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let disk = files.disk;
    let home = &config.metadata_log_dir;
    let _locks = lock_node(files, config)?;
    let marked = if config.log_dirs.contains(home) {
        Vec::new()
    } else {
        marks(disk, config)?
    };

    let source = location(disk, home)?;
    let is_away = has_moved(disk, home)?;
    ensure!(source.is_some() || !is_away, "{}", lost_location(home));

    let holder = match source.as_deref() {
        Some(source) if is_away => source,
        _ => home,
    };

    match &source {
        Some(source) if is_away => check_copy(disk, home, source)?,
        Some(source) => check_unformatted(disk, home, source)?,
        None => {}
    }

    let is_kafkas = is_kafkas(disk, holder)?;
    let _lock = match &source {
        Some(source) if disk.facts(source)?.is_some() => Some(lock(files, home, source)?),
        _ => None,
    };

    if !is_kafkas && (is_away || !marked.is_empty()) {
        may_merge(holder)?;
    }

    if source.is_none() && marked.is_empty() {
        writeln!(
            out,
            "The node is not split, and its metadata is in {}.",
            home.display()
        )?;
    } else if *dry_run {
        writeln!(
            out,
            "The metadata would be in {}, and the files of the split would be renamed.",
            home.display()
        )?;
        return Ok(writeln!(out, "Nothing was changed.")?);
    } else {
        let retired = configurations::retire(files, file);
        let done = match &source {
            Some(source) => move_back(files, home, source, is_away),
            None => marked
                .iter()
                .try_for_each(|directory| remove_mark(files, directory)),
        };

        done.context("the merge is not complete: repeat the command")?;
        writeln!(out, "Merged. The metadata is in {}.", home.display())?;

        for (path, result) in &retired {
            match result {
                Ok(renamed) => writeln!(out, "{} is now {}.", path.display(), renamed.display())?,
                Err(error) => writeln!(out, "{} cannot be renamed: {error:#}.", path.display())?,
            }
        }

        writeln!(
            out,
            "Do not use the files of the split again. If you have edited them, repeat that in the original file."
        )?;
    }

    let program = if is_kafkas {
        "kafka-server-start.sh"
    } else {
        "dohle server --config"
    };
    writeln!(
        out,
        "Start the node as one process:\n  {program} {}",
        file.display()
    )?;

    Ok(())
}

fn move_back(files: &Files<'_>, home: &Path, source: &Path, is_away: bool) -> anyhow::Result<()> {
    let from = source.join(METADATA_FOLDER);
    let to = home.join(METADATA_FOLDER);

    if is_away {
        files.remove(&source.join(IDENTITY))?;
        files.clear(&to, VOTE)?;
        files.copy_contents(&from, &to, Some(VOTE))?;

        for name in BOOTSTRAP_FILES {
            files.copy_if_present(&source.join(name), &home.join(name))?;
        }

        if !files.copy_if_present(&from.join(VOTE), &to.join(VOTE))? {
            files.remove(&to.join(VOTE))?;
        }
    }

    // The process that has restored the vote may have ended before that was durable.
    files.sync(&to)?;

    for name in [METADATA_FOLDER].into_iter().chain(BOOTSTRAP_FILES) {
        files.remove(&source.join(name))?;
    }

    files.remove(&home.join(LOCATION))
}

/// Locks all log directories of a node with both roles, and checks that they are its own.
fn lock_node(files: &Files<'_>, config: &ServerConfig) -> anyhow::Result<Vec<Box<dyn DiskLock>>> {
    ensure!(
        config.roles.broker && config.roles.controller,
        "this command needs the configuration file of the whole node, with process.roles=broker,controller"
    );

    let locks = log_directories::paths(config).into_iter().map(|path| {
        let owner = LogDirectory::read_meta(files.disk, &path)?.node_id;
        let node_id = config.node_id.0;
        ensure!(
            owner == node_id,
            "{} belongs to node {owner}, but node.id is {node_id}",
            path.display()
        );

        lock(files, &path, &path)
    });

    locks.collect()
}

/// Locks `directory`. A new lock file gets the owner of the files in the log directory `home`.
fn lock(files: &Files<'_>, home: &Path, directory: &Path) -> anyhow::Result<Box<dyn DiskLock>> {
    let path = directory.join(".lock");
    let is_new = files.disk.facts(&path)?.is_none();

    let lock = files
        .disk
        .lock(&path)
        .map_err(|source| match source.kind() {
            std::io::ErrorKind::WouldBlock => {
                anyhow::anyhow!(
                    "a process is using {}: stop the node first, both broker and controller",
                    directory.display()
                )
            }
            _ => LogDirectoryError::NoLock {
                path: path.clone(),
                source,
            }
            .into(),
        })?;

    if is_new {
        (files.inherit_access)(&home.join(IDENTITY), &path)?;
    }

    Ok(lock)
}

/// Whether the metadata in a directory belongs to Apache Kafka. Fails if there is none, or if it is changing hands.
fn is_kafkas(disk: &dyn Disk, directory: &Path) -> anyhow::Result<bool> {
    match has_metadata_log(disk, directory) {
        Ok(true) => Ok(false),
        Ok(false) => {
            bail!(
                "{} holds no metadata: start the node once, or correct its configuration",
                directory.display()
            )
        }
        Err(QuorumError::KafkasLog { .. }) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Checks that the metadata may be copied to `target`. With `is_begun`, it may have what an interrupted split has left.
fn check_target(
    disk: &dyn Disk,
    config: &ServerConfig,
    target: &Path,
    is_begun: bool,
) -> anyhow::Result<()> {
    let shown = target.display();
    let is_plain = target
        .to_str()
        .is_some_and(|text| !text.contains([',', '\n']) && text.trim() == text);
    ensure!(
        is_plain,
        "{shown} cannot be written as a value of log.dirs: choose another name"
    );

    for path in &config.log_dirs {
        // Kafka does not start with a folder in a log directory that is no partition.
        ensure!(
            !target.starts_with(disk.absolute(path)?),
            "{shown} is in log.dirs: choose a folder outside of them"
        );
    }

    if is_begun {
        return check_unformatted(disk, &config.metadata_log_dir, target);
    }

    if disk.facts(target)?.is_some() {
        let entries = disk
            .list(target)
            .with_context(|| format!("cannot read {shown}"))?;
        if let Some(entry) = entries
            .iter()
            .find(|entry| ![".lock", "lost+found"].contains(&entry.name.as_str()))
        {
            bail!(
                "{shown} is not empty (it has {}): choose an empty or a new folder",
                entry.name
            );
        }
    }

    Ok(())
}

/// Checks that the controller's directory is closed while the log directory `home` is open, so that its content does
/// not count.
fn check_unformatted(disk: &dyn Disk, home: &Path, directory: &Path) -> anyhow::Result<()> {
    ensure!(
        disk.facts(&directory.join(IDENTITY))?.is_none(),
        "both {} and {} are ready for a controller, so one of them was restored or formatted since the split. Move the one away \
         that the controller did not use last",
        home.join(METADATA_FOLDER).display(),
        directory.display()
    );

    Ok(())
}

/// Checks that `directory` has the metadata that has moved from `home`.
fn check_copy(disk: &dyn Disk, home: &Path, directory: &Path) -> anyhow::Result<()> {
    let shown = directory.display();
    ensure!(
        !matches!(has_metadata_log(disk, directory), Ok(false)),
        "the metadata has moved to {shown}, but there is none. Mount that disk, or correct the path in {}",
        home.join(LOCATION).display()
    );

    if let Some(found) = log_directories::owner(disk, directory)? {
        let own = LogDirectory::read_meta(disk, home)?;
        ensure!(
            found == own,
            "{shown} was not split from {}: their meta.properties differ",
            home.display()
        );
    }

    Ok(())
}

fn has_moved(disk: &dyn Disk, home: &Path) -> anyhow::Result<bool> {
    Ok(files::read(disk, &home.join(METADATA_FOLDER).join(VOTE))?
        .is_some_and(|vote| vote.starts_with(MOVED_PREFIX)))
}

fn location(disk: &dyn Disk, home: &Path) -> anyhow::Result<Option<PathBuf>> {
    let file = home.join(LOCATION);
    let Some(bytes) = files::read(disk, &file)? else {
        return Ok(None);
    };

    let path = PathBuf::from(String::from_utf8_lossy(&bytes).trim());
    ensure!(
        path.is_absolute(),
        "{} must contain the absolute path of the controller's directory",
        file.display()
    );

    Ok(Some(path))
}

fn lost_location(home: &Path) -> String {
    let file = home.join(LOCATION);
    format!(
        "this node is split, but {} is missing: write the path of the controller's directory into it",
        file.display()
    )
}
