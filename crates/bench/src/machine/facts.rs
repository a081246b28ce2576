//! Information about the machine, for readers of the results.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde::{Deserialize, Serialize};

use super::memory::{PageCache, meminfo_bytes};

/// The machine and the conditions of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Facts {
    /// Processor model.
    pub(crate) processor: String,
    /// Number of CPUs available.
    pub(crate) cpus: usize,
    /// Memory size in bytes.
    pub(crate) memory_bytes: u64,
    /// Whether the page cache was full when records were written.
    #[serde(default)]
    pub(crate) has_full_page_cache: bool,
    /// Kernel release.
    pub(crate) kernel: String,
    /// File system and device of the folder for the brokers' data.
    pub(crate) file_system: String,
    /// Network namespace and congestion control.
    pub(crate) network: String,
    /// The first line of `java -version`, if Java is installed.
    pub(crate) java: Option<String>,
    /// The commit of the checkout, if there is one, with a mark if there are uncommitted changes.
    pub(crate) commit: Option<String>,
    /// Start of the run, UTC.
    pub(crate) began: String,
}

impl Facts {
    /// Collects the information. `work` is the folder for the brokers' data.
    pub(crate) fn gather(work: &Path, network: String, page_cache: &PageCache) -> Self {
        let text = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let field = |text: &str, name: &str| {
            let line = text
                .lines()
                .find(|line| line.starts_with(name))
                .unwrap_or_default()
                .to_owned();

            line.split_once(':')
                .map(|(_, value)| value.trim().to_owned())
                .unwrap_or_default()
        };

        Self {
            processor: field(&text("/proc/cpuinfo"), "model name"),
            cpus: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            memory_bytes: meminfo_bytes("MemTotal").unwrap_or(0),
            has_full_page_cache: matches!(page_cache, PageCache::Full(_)),
            kernel: text("/proc/sys/kernel/osrelease").trim().to_owned(),
            file_system: first_line(
                Command::new("df")
                    .args(["--output=fstype,source"])
                    .arg(work),
                |line| !line.starts_with("Type"),
            )
            .map_or_else(String::new, |line| {
                line.split_whitespace().collect::<Vec<_>>().join(" on ")
            }),
            network,
            java: first_line(Command::new("java").arg("-version"), |_| true),
            commit: first_line(
                Command::new("git").args(["describe", "--always", "--dirty"]),
                |_| true,
            ),
            began: first_line(
                Command::new("date").args(["--utc", "+%Y-%m-%d %H:%M"]),
                |_| true,
            )
            .unwrap_or_default(),
        }
    }

    /// The processor without its trademark signs, and the number of cores.
    pub(crate) fn short_name(&self) -> String {
        let processor = self
            .processor
            .replace("(R)", "")
            .replace("(TM)", "")
            .replace(" Processor", "");
        format!("{processor}, {} cores", self.cpus)
    }
}

/// Returns the first line of a program's output that `wanted` accepts, if the program succeeds.
fn first_line(command: &mut Command, wanted: impl Fn(&str) -> bool) -> Option<String> {
    let output = command
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    let text = [output.stdout, output.stderr].concat();

    String::from_utf8_lossy(&text)
        .lines()
        .find(|line| wanted(line))
        .map(|line| line.trim().to_owned())
}
