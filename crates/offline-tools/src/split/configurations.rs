//! Derives the configuration files of a broker and of a controller from that of a node with both roles.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use dohle_config::{ServerConfig, Settings, properties_file};
use dohle_seams::Disk;

use super::files::{self, Files};
use crate::options::SplitOptions;

const VOTERS: &str = "controller.quorum.voters";
const SERVERS: &str = "controller.quorum.bootstrap.servers";
const MONITORING: &str = "monitoring.listener";
const AUDIT_LOG: &str = "audit.log.file";
/// The lists whose entries begin with the name of a listener.
const LISTENER_LISTS: [&str; 3] = ["listeners", "advertised.listeners", "early.start.listeners"];
const NOT_FOR_BROKER: [&str; 3] = [
    VOTERS,
    "controller.quorum.auto.join.enable",
    "controller.quorum.founders",
];
const NOT_FOR_CONTROLLER: [&str; 5] = [
    "log.dir",
    "metadata.log.dir",
    "cordoned.log.dirs",
    "inter.broker.listener.name",
    "security.inter.broker.protocol",
];

/// Properties as the file has them. References are not resolved, so that no secret is copied from elsewhere.
type Properties = BTreeMap<String, String>;

/// The file of the broker and that of the controller, each with its text if that has to be written.
pub(super) struct Configurations([(PathBuf, Option<String>); 2]);

impl Configurations {
    /// Plans the two files, and changes nothing. With `is_decided`, an earlier run has written the files, and the
    /// operator may have edited them.
    pub(super) fn plan(
        disk: &dyn Disk,
        config: &ServerConfig,
        options: &SplitOptions,
        metadata_dir: &Path,
        is_decided: bool,
    ) -> anyhow::Result<Self> {
        let origin = &options.config;
        let bytes = disk
            .read_to_end(origin)
            .with_context(|| format!("cannot read {}", origin.display()))?;
        let settings = Settings::from_file(&origin.display().to_string(), &bytes)?;

        let written: Properties = settings
            .iter()
            .map(|(name, it)| (name.to_owned(), it.value.clone()))
            .collect();
        let broker = of_broker(&written, config);
        let controller = of_controller(&written, config, metadata_dir);
        for (name, value) in config.static_values() {
            let is_from_file = written
                .get(name)
                .is_some_and(|text| text == value || text.contains("${"));
            let is_changed =
                broker.get(name) != controller.get(name) || NOT_FOR_BROKER.contains(&name.as_str());
            ensure!(
                is_from_file || !is_changed && !NOT_FOR_CONTROLLER.contains(&name.as_str()),
                "an environment variable sets {name}, in which the broker and the controller differ: set it in {} instead",
                origin.display()
            );
        }

        let plan = |role: &str, chosen: &Option<PathBuf>, properties: &Properties, advice: &str| {
            let path = chosen.clone().unwrap_or_else(|| default_path(origin, role));
            let is_yaml = path.extension().is_some_and(|it| {
                it.eq_ignore_ascii_case("yaml") || it.eq_ignore_ascii_case("yml")
            });
            ensure!(
                !is_yaml,
                "{} would be read as YAML: let its name end in .properties",
                path.display()
            );

            let text = format!("{}\n# {advice}\n{}", first_line(role), lines(properties));
            let present = files::read(disk, &path)?;
            ensure!(
                is_decided
                    || present
                        .as_ref()
                        .is_none_or(|present| present == text.as_bytes()),
                "{} exists, and has other settings: remove it, or name another file with --{role}-config",
                path.display()
            );

            anyhow::Ok((path, present.is_none().then_some(text)))
        };

        let warning = "Only Dohle may run this file: a broker of Apache Kafka would fetch the metadata under the voter's id.";
        let broker = plan("broker", &options.broker_config, &broker, warning)?;
        let advice = "Both Apache Kafka and Dohle can run this file.";
        let controller = plan(
            "controller",
            &options.controller_config,
            &controller,
            advice,
        )?;

        ensure!(
            disk.absolute(&broker.0)? != disk.absolute(&controller.0)?,
            "the broker and the controller need two files"
        );

        Ok(Self([broker, controller]))
    }

    /// Writes the missing files, which are as accessible as `origin`.
    pub(super) fn write(&self, files: &Files<'_>, origin: &Path) -> anyhow::Result<()> {
        for (path, text) in &self.0 {
            if let Some(text) = text {
                let written = files.write(origin, path, text.as_bytes());
                written.context(
                    "the configuration files need a writable place: see --broker-config and --controller-config",
                )?;
            } else {
                // The process that has written it may have ended before that was durable.
                files.sync_parent(path)?;
            }
        }

        Ok(())
    }

    /// The file of the broker, and that of the controller.
    pub(super) fn paths(&self) -> [&Path; 2] {
        [&self.0[0].0, &self.0[1].0]
    }
}

/// Renames the files that a split has written beside `origin`, so that no service starts with them, and another split
/// can write them again. Returns each with its new name. One that cannot be renamed does not stop a merge, because its
/// folder may be read-only.
pub(super) fn retire(files: &Files<'_>, origin: &Path) -> Vec<(PathBuf, anyhow::Result<PathBuf>)> {
    let retire = |role: &str| {
        let path = default_path(origin, role);
        files
            .disk
            .read_to_end(&path)
            .ok()
            .filter(|text| text.starts_with(first_line(role).as_bytes()))?;

        let renamed = path.with_extension("properties.merged");
        let result = files.rename(&path, &renamed).map(|()| renamed);
        Some((path, result))
    };

    ["broker", "controller"]
        .into_iter()
        .filter_map(retire)
        .collect()
}

fn default_path(origin: &Path, role: &str) -> PathBuf {
    let stem = origin.file_stem().unwrap_or_default().to_string_lossy();
    origin.with_file_name(format!("{stem}-{role}.properties"))
}

fn first_line(role: &str) -> String {
    format!("# The {role} of a node, written by `dohle storage split`.")
}

fn of_broker(written: &Properties, config: &ServerConfig) -> Properties {
    let mut properties = with_role(written, config, "broker");
    properties.retain(|name, _| !NOT_FOR_BROKER.contains(&name.as_str()));

    // A broker must not be one of the voters that its file lists.
    properties.insert(SERVERS.to_owned(), controller_addresses(config));

    if !config.log_dirs.contains(&config.metadata_log_dir) {
        properties.remove("metadata.log.dir");
    }

    properties
}

fn of_controller(written: &Properties, config: &ServerConfig, metadata_dir: &Path) -> Properties {
    let mut properties = with_role(written, config, "controller");
    properties.retain(|name, _| {
        !NOT_FOR_CONTROLLER.contains(&name.as_str()) && !name.starts_with("console.")
    });
    properties.insert("log.dirs".to_owned(), metadata_dir.display().to_string());

    if config.static_voters.is_empty() {
        properties
            .entry(SERVERS.to_owned())
            .or_insert_with(|| controller_addresses(config));
    }

    // Two processes can share neither a port nor a file. Port 0 is any free one.
    let monitoring = config.monitoring_listener().and_then(|address| {
        let (host, port) = address.rsplit_once(':')?;
        Some(format!(
            "{host}:{}",
            port.parse::<u16>()
                .ok()
                .filter(|port| *port > 0)?
                .checked_add(1)?
        ))
    });

    properties.extend(monitoring.map(|address| (MONITORING.to_owned(), address)));

    if let Some(file) = config
        .static_values()
        .get(AUDIT_LOG)
        .filter(|file| !file.is_empty())
    {
        properties.insert(AUDIT_LOG.to_owned(), format!("{file}.controller"));
    }

    properties
}

/// Keeps the listeners of one role.
fn with_role(written: &Properties, config: &ServerConfig, role: &str) -> Properties {
    let mut properties = written.clone();
    properties.insert("process.roles".to_owned(), role.to_owned());

    let is_kept = |entry: &&str| {
        let name = entry.split(':').next().unwrap_or_default();
        config
            .controller_listener_names
            .iter()
            .any(|it| it.eq_ignore_ascii_case(name))
            == (role == "controller")
    };

    for name in LISTENER_LISTS {
        let Some(resolved) = config.static_values().get(name) else {
            continue;
        };

        let kept: Vec<&str> = resolved
            .split(',')
            .map(str::trim)
            .filter(|it| !it.is_empty())
            .filter(is_kept)
            .collect();

        if kept.is_empty() {
            properties.remove(name);
        } else {
            properties.insert(name.to_owned(), kept.join(","));
        }
    }

    properties
}

fn controller_addresses(config: &ServerConfig) -> String {
    let addresses =
        config
            .controller_addresses
            .iter()
            .map(|(host, port)| match host.contains(':') {
                true => format!("[{host}]:{port}"),
                false => format!("{host}:{port}"),
            });

    addresses.collect::<Vec<_>>().join(",")
}

/// Formats properties in Java's properties format, in ASCII.
fn lines(properties: &Properties) -> String {
    properties
        .iter()
        .map(|(name, value)| properties_file::line(name, value))
        .collect()
}
