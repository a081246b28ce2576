//! Wall clocks that jump for single nodes, by libfaketime. The clock of the machine is never changed.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::nodes::Node;
use crate::requirement::Missing;

/// The longest jump in seconds. It stands for days, as the retentions and expiries do. A longer one would let a node
/// delete records before they are audited, and rightly so.
pub const JUMP_MAX: u64 = 40;

/// The file in a node's folder with the difference between its clock and the machine's.
const FILE: &str = "clock";

/// The path of libfaketime for programs with threads.
///
/// # Errors
/// It is not installed.
pub fn library() -> Result<PathBuf, Missing> {
    let of_debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let folders = [
        of_debian.as_str(),
        "/usr/lib64",
        "/usr/lib",
        "/usr/local/lib",
    ];

    let found = folders
        .iter()
        .map(|it| Path::new(it).join("faketime/libfaketimeMT.so.1"))
        .find(|library| library.is_file());
    found.ok_or_else(|| Missing("libfaketime, which `scripts/setup soak` installs".to_owned()))
}

/// Gives a node a clock of its own, from its next start on.
pub(super) fn install(node: &mut Node, library: &Path) -> Result<()> {
    fs::create_dir_all(&node.folder)?;
    write(node, 0)?;

    node.wrapper.extend([
        "env".to_owned(),
        format!("LD_PRELOAD={}", library.display()),
        format!(
            "FAKETIME_TIMESTAMP_FILE={}",
            node.folder.join(FILE).display()
        ),
    ]);

    // As when an operator sets the time, the monotonic clock and the times of existing files stay as they are.
    let options = [
        "FAKETIME_DONT_FAKE_MONOTONIC=1",
        "NO_FAKE_STAT=1",
        "FAKETIME_CACHE_DURATION=1",
    ];
    node.wrapper.extend(options.map(Into::into));

    Ok(())
}

/// Sets the clock of a running node `seconds` ahead of the machine's. The node sees that within two seconds.
pub(super) fn set(node: &Node, seconds: i64) -> Result<()> {
    let maps = fs::read_to_string(format!("/proc/{}/maps", node.process()?.id()))?;
    ensure!(
        maps.contains("libfaketime"),
        "node {} has not loaded libfaketime",
        node.id
    );

    write(node, seconds)
}

/// Removes the shared memory that libfaketime has made for a node that has started. It would outlast a kill, and stop
/// a later process with the same id. Only children of the node would need it.
pub(super) fn tidy(node: &Node) -> Result<()> {
    let process = node.process()?.id();
    for name in ["faketime_shm", "sem.faketime_sem"] {
        // There is none without libfaketime.
        let _ = fs::remove_file(format!("/dev/shm/{name}_{process}"));
    }

    Ok(())
}

fn write(node: &Node, seconds: i64) -> Result<()> {
    // The library must never read half a file.
    let new = node.folder.join("clock.new");
    let file = node.folder.join(FILE);
    fs::write(&new, format!("{seconds:+}\n"))
        .and_then(|()| fs::rename(new, file))
        .context("set a clock")
}
