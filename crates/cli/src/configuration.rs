//! Loads and validates the configuration from the command line, the environment and the configuration file.

use std::io::{ErrorKind, Write};
use std::path::Path;

use anyhow::Context;
use dohle_config::{Origin, ReferenceSource, ServerConfig, Settings};
use dohle_seams::{Disk, remove_path};
use dohle_security::jaas::JavaOptions;

use crate::command_line::ServerOptions;
use crate::jaas_file;

const JAVA_OPTIONS: &str = "KAFKA_OPTS";
/// The property for log directories that ignore case. The usual file system of macOS ignores case.
const IGNORES_CASE: &str = "log.dirs.ignore.case";

/// Reads a configuration file.
pub(crate) fn read(disk: &dyn Disk, path: &Path) -> anyhow::Result<Settings> {
    let shown = path.display().to_string();
    let bytes = disk.read_to_end(path).with_context(|| {
        let advice = match &shown {
            text if text.contains('=') => " (a property is set with --override NAME=VALUE)",
            text if text.contains(':') => " (an address is set with --listen HOST:PORT)",
            _ => "",
        };
        format!("cannot read the configuration file {shown}{advice}")
    })?;

    Ok(Settings::from_file(&shown, &bytes)?)
}

/// Prints each property of a configuration file as `NAME=VALUE`, in one line. Neither names nor values are checked.
pub(crate) fn print_file(disk: &dyn Disk, path: &Path, out: &mut dyn Write) -> anyhow::Result<()> {
    let settings = read(disk, path)?;
    let lines = settings.iter().map(|(name, setting)| {
        format!("{name}={}", setting.value).replace(['\r', '\n'], " ") + "\n"
    });
    match out.write_all(lines.collect::<String>().as_bytes()) {
        // The reader of a closed pipe has found its line.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// The environment variables of this process. Those that are not UTF-8 name no property, and are left out.
pub(crate) fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Applies `KAFKA_*` variables, and returns a line for the log that lists the ones used.
pub(crate) fn read_environment(settings: &mut Settings) -> Option<String> {
    let mut report = settings.set_environment(variables());

    // This variable names no property, but `complete` reads its JAAS file.
    if JavaOptions(&java_options()).jaas_file().is_some() {
        report
            .used
            .extend(report.ignored.extract_if(.., |name| name == JAVA_OPTIONS));
    }

    let ignored = if report.ignored.is_empty() {
        String::new()
    } else {
        format!("; ignored: {}", report.ignored.join(", "))
    };
    let is_empty = report.used.is_empty() && report.ignored.is_empty();
    let used = if report.used.is_empty() {
        "none".to_owned()
    } else {
        report.used.join(", ")
    };
    (!is_empty).then(|| format!("settings from environment variables: {used}{ignored}"))
}

/// Returns the configuration of a node to start, and warnings about settings without effect.
pub(crate) fn load(
    disk: &dyn Disk,
    options: &ServerOptions,
) -> anyhow::Result<(ServerConfig, Vec<String>)> {
    let mut settings = match &options.config {
        Some(path) => read(disk, path)?,
        None => Settings::built_in(),
    };
    if let Some(line) = read_environment(&mut settings) {
        tracing::info!("{line}");
    }

    if let Some(address) = &options.listen {
        settings.set_listen(address)?;
    }

    if let Some(folder) = &options.data {
        let folder = folder
            .to_str()
            .context("--data: the folder name is not valid UTF-8")?;
        settings.set("log.dirs", folder, Origin::Option { name: "--data" });
    }

    for text in &options.overrides {
        settings.set_override(text)?;
    }

    // This respects the affinity of the process, and the CPU limit of its cgroup.
    if let Ok(cores) = std::thread::available_parallelism() {
        settings.set_available_cores(cores);
    }

    #[cfg(target_os = "linux")]
    if let Some(limit) = thread_limit() {
        settings.set_thread_limit(limit);
    }

    #[cfg(target_os = "linux")]
    if let Some(limit_bytes) = crate::cgroup::memory_limit() {
        settings.set_memory_limit(limit_bytes);
    }

    if cfg!(target_os = "macos") && settings.get(IGNORES_CASE).is_none() {
        settings.set(IGNORES_CASE, "true", Origin::BuiltIn);
    }

    complete(&mut settings, disk)?;
    Ok(ServerConfig::resolve(&settings)?)
}

/// The number of threads that the cgroup and `ulimit -u` allow. Other processes may use some of them.
#[cfg(target_os = "linux")]
fn thread_limit() -> Option<u64> {
    use rustix::process::{Resource, getrlimit};

    let limits = [
        crate::cgroup::thread_limit(),
        getrlimit(Resource::Nproc).current,
    ];
    limits.into_iter().flatten().min()
}

/// Adds what the settings refer to.
pub(crate) fn complete(settings: &mut Settings, disk: &dyn Disk) -> anyhow::Result<()> {
    settings.resolve_references(&HostSource(disk));
    settings.derive_node_id(&rustix::system::uname().nodename().to_string_lossy());
    settings.drop_single_node_defaults_in_cluster();
    jaas_file::apply(settings, disk, &java_options())
}

fn java_options() -> String {
    std::env::var(JAVA_OPTIONS).unwrap_or_default()
}

/// The disk, and the environment of this process.
pub(crate) struct HostSource<'a>(pub(crate) &'a dyn Disk);

impl ReferenceSource for HostSource<'_> {
    fn file(&self, path: &Path) -> std::io::Result<Vec<u8>> {
        // The messages about settings name the file themselves.
        self.0.read_to_end(path).map_err(remove_path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

/// The configuration of a node whose folders are formatted or inspected. A start repeats its warnings.
pub(crate) fn load_for_storage(disk: &dyn Disk, path: &Path) -> anyhow::Result<ServerConfig> {
    let mut settings = read(disk, path)?;
    read_environment(&mut settings);
    complete(&mut settings, disk)?;
    Ok(ServerConfig::resolve(&settings)?.0)
}
