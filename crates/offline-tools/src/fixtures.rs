//! What the tests of several commands begin with.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use dohle_config::{ServerConfig, Settings};
use dohle_quorum::{FileStore, MetadataLogStore};
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use dohle_seams::{Disk, Offload};

use crate::format::format;
use crate::options::FormatOptions;

pub(crate) const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qg";

pub(crate) fn config(extra: &str) -> ServerConfig {
    let mut text = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
                    controller.listener.names=CONTROLLER\nlog.dirs=/d1,/d2\n"
        .to_owned();
    text.push_str(if extra.is_empty() {
        "controller.quorum.bootstrap.servers=localhost:9093\n"
    } else {
        extra
    });

    ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap())
        .unwrap()
        .0
}

/// Returns the output of `format`, or its error.
pub(crate) fn run_format(
    disk: &SimulatedDisk,
    config: &ServerConfig,
    options: &str,
) -> Result<String, String> {
    let line = format!("format -c s {options}");
    let matches = FormatOptions::augment_args(Command::new("format"))
        .try_get_matches_from(line.split_whitespace());
    let options = FormatOptions::from_arg_matches(&matches.unwrap()).unwrap();
    let mut out = Vec::new();
    format(disk, &SeededRandomness::new(1), config, &options, &mut out)
        .map_err(|error| format!("{error:#}"))?;

    Ok(String::from_utf8(out).unwrap())
}

/// Writes a file durably, with the folders above it.
pub(crate) fn put(disk: &SimulatedDisk, path: &str, bytes: &[u8]) {
    disk.create_directories(Path::new(path).parent().unwrap())
        .unwrap();
    disk.replace_file(Path::new(path), bytes).unwrap();
}

/// Returns all files below a folder, with their content.
pub(crate) fn all_files(disk: &SimulatedDisk, folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in disk.list(folder).unwrap_or_default() {
        let path = folder.join(&entry.name);

        if entry.is_directory {
            found.extend(all_files(disk, &path));
        } else {
            found.insert(path.clone(), disk.read_to_end(&path).unwrap());
        }
    }

    found
}

#[derive(Debug)]
struct AtOnce;

impl Offload for AtOnce {
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn pool(&self, _: &'static str, _: usize) -> Arc<dyn Offload> {
        Arc::new(Self)
    }

    fn pause(&self, _: Duration) {}
}

/// Opens the stores of stopped nodes.
pub(crate) fn opener(
    disk: &SimulatedDisk,
) -> impl Fn(&Path) -> std::io::Result<Arc<dyn MetadataLogStore>> {
    move |folder| Ok(Arc::new(FileStore::open(disk, Arc::new(AtOnce), folder)?))
}
