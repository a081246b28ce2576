//! The folder with the data of all nodes: a temporary one, or that of `--data`.

use std::ffi::OsString;
use std::io::{self, PipeWriter, Read, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitCode, Stdio};

use anyhow::{Context, bail, ensure};
use dohle_client::Properties;
use dohle_seams::live::{LiveDisk, LiveRandomness};
use dohle_seams::{Disk, DiskLock, RandomnessExt};

use super::own_process;

/// Names the cluster in a folder of `--data`.
const CLUSTER_FILE: &str = "dohle-dev.properties";
const LOCK_FILE: &str = "dohle-dev.lock";

/// The folder of a cluster.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    pub(super) cluster_id: String,
    pub(super) node_count: u8,
    owner: Owner,
}

enum Owner {
    /// The folder of `--data`, which is never deleted.
    User { _lock: Box<dyn DiskLock> },
    /// A process of its own deletes the folder when all copies of `lease` are closed, so even after `kill -9`.
    Janitor { process: Child, lease: PipeWriter },
}

impl Folder {
    /// Makes a temporary folder for a new cluster.
    pub(super) fn temporary(node_count: u8) -> anyhow::Result<Self> {
        let (leases, lease) = io::pipe()?;
        let mut command = own_process("temporary-folder")?;
        let mut process = command
            .stdin(leases)
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start a process")?;

        let mut path = Vec::new();
        let mut output = io::BufReader::new(process.stdout.take().context("no pipe")?);
        io::BufRead::read_until(&mut output, 0, &mut path)?;

        if path.pop() != Some(0) {
            process.wait()?;
            bail!("there is no temporary folder: set TMPDIR, or name a folder with --data");
        }

        let path = OsString::from_vec(path).into();
        let cluster_id = LiveRandomness.uuid().to_string();
        Ok(Self {
            path,
            cluster_id,
            node_count,
            owner: Owner::Janitor { process, lease },
        })
    }

    /// Opens the cluster in `path`, or starts one there. `node_count` is the one that the user has asked for.
    pub(super) fn kept(path: &Path, node_count: Option<u8>) -> anyhow::Result<Self> {
        let shown = path.display();
        LiveDisk
            .create_directories(path)
            .with_context(|| format!("--data: cannot make the folder {shown}"))?;
        ensure!(
            LiveDisk.facts(&path.join("meta.properties"))?.is_none(),
            "--data: {shown} is the log directory of a server: start it with 'dohle server', or name another folder"
        );

        let lock = match LiveDisk.lock(&path.join(LOCK_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                bail!("--data: another dohle dev uses {shown}")
            }
            lock => lock.with_context(|| format!("--data: cannot write to {shown}"))?,
        };

        let file = path.join(CLUSTER_FILE);
        let (cluster_id, found_count) = match LiveDisk.facts(&file)? {
            Some(_) => {
                read_cluster(&file).with_context(|| format!("cannot read {}", file.display()))?
            }
            None => write_cluster(path, node_count.unwrap_or(1))?,
        };

        ensure!(
            node_count.is_none_or(|count| count == found_count),
            "--data: the cluster in {shown} was made with --nodes {found_count}: keep that, or name another folder"
        );

        check_complete(path, found_count)?;
        Ok(Self {
            path: LiveDisk.absolute(path)?,
            cluster_id,
            node_count: found_count,
            owner: Owner::User { _lock: lock },
        })
    }

    pub(super) fn is_temporary(&self) -> bool {
        matches!(self.owner, Owner::Janitor { .. })
    }

    /// The log directory of a node.
    pub(super) fn of_node(&self, id: u8) -> PathBuf {
        node_folder(&self.path, id)
    }

    /// The stdout for a node, which keeps the folder for as long as the node lives.
    pub(super) fn lease(&self) -> io::Result<Stdio> {
        match &self.owner {
            Owner::User { .. } => Ok(Stdio::null()),
            Owner::Janitor { lease, .. } => Ok(lease.try_clone()?.into()),
        }
    }

    /// Waits until a temporary folder is deleted. All nodes must have ended.
    pub(super) fn release(self) {
        if let Owner::Janitor { mut process, lease } = self.owner {
            drop(lease);
            // It reports its own errors.
            let _ = process.wait();
        }
    }
}

fn node_folder(parent: &Path, id: u8) -> PathBuf {
    parent.join(format!("node-{id}"))
}

/// Refuses a cluster that has run, and has lost a node's data. Its partitions might wait for an operator's election.
fn check_complete(folder: &Path, node_count: u8) -> anyhow::Result<()> {
    let paths: Vec<_> = (1..=node_count).map(|id| node_folder(folder, id)).collect();

    let has_partitions = |path: &PathBuf| {
        LiveDisk.list(path).is_ok_and(|entries| {
            entries
                .iter()
                .any(|it| it.name.starts_with("__consumer_offsets-"))
        })
    };

    match paths
        .iter()
        .find(|path| matches!(LiveDisk.facts(&path.join("meta.properties")), Ok(None)))
    {
        Some(missing) if paths.iter().any(has_partitions) => {
            let missing = missing.display();
            bail!(
                "--data: {missing} is missing, or has lost its files: put it back, or start over with another folder"
            )
        }
        _ => Ok(()),
    }
}

fn read_cluster(file: &Path) -> anyhow::Result<(String, u8)> {
    let properties = Properties::from_file(&LiveDisk.read_to_end(file)?)?;
    let cluster_id = properties
        .get("cluster.id")
        .context("it has no cluster.id")?;
    let count = properties
        .get("nodes")
        .and_then(|count| count.trim().parse().ok());
    let count = count.filter(|count| (1..=super::options::NODES_MAX).contains(count));

    Ok((
        cluster_id.trim().to_owned(),
        count.context("it has no valid number of nodes")?,
    ))
}

fn write_cluster(folder: &Path, node_count: u8) -> anyhow::Result<(String, u8)> {
    for path in (1..=node_count).map(|id| node_folder(folder, id)) {
        ensure!(
            LiveDisk.facts(&path)?.is_none(),
            "--data: {} exists, but {CLUSTER_FILE} is missing beside it: name another folder",
            path.display()
        );
    }

    let cluster_id = LiveRandomness.uuid().to_string();
    let text = format!("cluster.id={cluster_id}\nnodes={node_count}\n");
    LiveDisk.replace_file(&folder.join(CLUSTER_FILE), text.as_bytes())?;
    Ok((cluster_id, node_count))
}

/// Makes a folder, prints its path with a final NUL, and deletes it at the end of stdin. It takes no path from
/// anywhere, so it cannot delete a folder that it has not made.
pub(super) fn run_janitor() -> anyhow::Result<ExitCode> {
    let parent = std::env::temp_dir();
    let path = std::path::absolute(parent.join(format!("dohle-dev-{}", LiveRandomness.uuid())))?;

    // A program that ends all processes of a test run must not end this one before its work is done.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let _ignored = runtime.block_on(async { crate::signals::Signals::listen(&LiveDisk) })?;
    let made = std::fs::DirBuilder::new().mode(0o700).create(&path);
    made.with_context(|| format!("cannot make a folder in {}", parent.display()))?;

    let mut out = io::stdout();
    // If the parent has ended already, so has stdin.
    let _ = out
        .write_all(&[path.as_os_str().as_encoded_bytes(), &[0]].concat())
        .and_then(|()| out.flush());
    let _ = io::stdin().read_to_end(&mut Vec::new());

    match LiveDisk.remove_directory_all(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            bail!("cannot delete {}: {error}", path.display())
        }
        _ => Ok(ExitCode::SUCCESS),
    }
}
