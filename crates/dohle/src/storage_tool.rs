//! `dohle storage`: the counterpart of `kafka-storage.sh`. Output that scripts may parse is the same.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use dohle_config::ServerConfig;
use dohle_log::{LogDirectory, LogDirectoryError, MetaProperties};
use dohle_model::{DirectoryId, Uuid};
use dohle_quorum::{Endpoint, Endpoints, MetadataLogStore, NewCluster, ReplicaKey};
use dohle_quorum_rocksdb::RocksDbStore;
use dohle_seams::live::{LiveDisk, LiveRandomness};
use dohle_seams::{Disk, Randomness, RandomnessExt};

use crate::command_line::{FormatOptions, StorageCommand};
use crate::{
    configuration, log_directories, scram_option, storage_adopt, storage_features, storage_release, storage_verify,
};

const METADATA_VERSION: &str = "metadata.version";

pub(crate) fn run(command: &StorageCommand, out: &mut dyn Write) -> anyhow::Result<ExitCode> {
    match command {
        StorageCommand::RandomUuid => {
            writeln!(out, "{}", LiveRandomness.uuid())?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::VersionMapping(options) => {
            storage_features::map(options.release_version.as_deref(), out)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::FeatureDependencies(options) => {
            storage_features::describe_dependencies(&options.feature, out)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::Info(options) => {
            let config = load(&LiveDisk, &options.config)?;
            let is_good = info(&LiveDisk, &config, out)?;
            Ok(if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        StorageCommand::Format(options) => {
            let config = load(&LiveDisk, &options.config)?;
            format(&LiveDisk, &LiveRandomness, &config, options, out)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::Verify(options) => storage_verify::run(&live_disk(), options, out),
        StorageCommand::Adopt(options) => {
            let config = load(&LiveDisk, &options.config)?;
            storage_adopt::adopt(&live_disk(), &config, options.dry_run, &open_store, out)?;
            Ok(ExitCode::SUCCESS)
        }
        StorageCommand::Release(options) => {
            let config = load(&LiveDisk, &options.config)?;
            storage_release::release(&live_disk(), &config, options.dry_run, &open_store, out)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn live_disk() -> Arc<dyn Disk> {
    Arc::new(LiveDisk)
}

fn open_store(folder: &Path) -> std::io::Result<Arc<dyn MetadataLogStore>> {
    Ok(Arc::new(RocksDbStore::open(folder)?))
}

/// Loads the node's configuration. Warnings about settings without effect are logged when the server starts.
fn load(disk: &dyn Disk, path: &Path) -> anyhow::Result<ServerConfig> {
    configuration::load_for_storage(disk, path)
}

fn format(
    disk: &dyn Disk,
    randomness: &dyn Randomness,
    config: &ServerConfig,
    options: &FormatOptions,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let mut new_cluster = initial_features(options)?;
    for credential in &options.add_scram {
        new_cluster.add_account(scram_option::parse(credential, randomness)?);
    }
    let metadata_directory_id = choose_voters(randomness, config, options, &mut new_cluster)?;
    log_directories::has_metadata(disk, config)?;
    let mut unformatted = Vec::new();
    let mut formatted = Vec::new();
    for path in log_directories::paths(config) {
        match log_directories::owner(disk, &path)? {
            None => {
                log_directories::check_unowned(disk, &path)?;
                unformatted.push(path);
            }
            Some(meta) => formatted.push((path, meta)),
        }
    }
    for (path, meta) in &formatted {
        let file = path.join("meta.properties");
        if meta.cluster_id != options.cluster_id {
            let (expected, found) = (&options.cluster_id, &meta.cluster_id);
            bail!(
                "Invalid cluster.id in: {}. Expected {expected}, but read {found}\n\
                 {} already belongs to a cluster, and needs no formatting. To go on with its data, run `dohle server --config {}`. To \
                 add a disk, use --cluster-id {found} --ignore-formatted. For a new cluster, set log.dirs to an empty folder.",
                file.display(),
                path.display(),
                options.config.display()
            );
        }
        if meta.node_id != config.node_id.0 {
            let (expected, found) = (config.node_id.0, meta.node_id);
            bail!(
                "Invalid node.id in: {}. Expected {expected}, but read {found}\n\
                 To go on with that data, set node.id={found}. For another node, set log.dirs to an empty folder.",
                file.display()
            );
        }
    }
    if let (false, Some((path, _))) = (options.ignore_formatted, formatted.first()) {
        return Err(LogDirectoryError::AlreadyFormatted(path.clone()).into());
    }
    if unformatted.is_empty() {
        writeln!(out, "All of the log directories are already formatted.")?;
    }
    for path in unformatted {
        let is_metadata = path == config.metadata_log_dir;
        let is_dynamic_voter = config.roles.controller && config.static_voters.is_empty();
        let kind = match (is_metadata, is_dynamic_voter) {
            (true, true) => "dynamic metadata voter directory",
            (true, false) => "metadata directory",
            (false, _) => "data directory",
        };
        let release = new_cluster.release();
        writeln!(out, "Formatting {kind} {} with {METADATA_VERSION} {release}.", path.display())?;
        // First, so that an interrupted run can be repeated.
        if is_metadata {
            new_cluster.write(disk, &path).with_context(|| format!("cannot format {}", path.display()))?;
        }
        let directory_id = if is_metadata { metadata_directory_id } else { DirectoryId(randomness.uuid()) };
        let meta = MetaProperties { cluster_id: options.cluster_id.clone(), node_id: config.node_id.0, directory_id };
        LogDirectory::format(disk, &path, &meta)?;
    }
    Ok(())
}

/// The feature levels that the options select for a new cluster.
fn initial_features(options: &FormatOptions) -> anyhow::Result<NewCluster> {
    let mut levels = Vec::new();
    for feature in &options.feature {
        let (name, level) = feature
            .split_once('=')
            .with_context(|| format!("Can't parse feature=level string {feature}: equals sign not found."))?;
        let (name, level) = (name.trim(), level.trim());
        let level: i16 = level.parse().with_context(|| {
            format!("Can't parse feature=level string {feature}: unable to parse {level} as a short.")
        })?;
        levels.push((name, level));
    }
    // The defaults of the other features depend on this level.
    let metadata_version = levels.iter().find(|(name, _)| *name == METADATA_VERSION).map(|(_, level)| *level);
    let mut new_cluster = match (options.release_version.as_deref(), metadata_version) {
        (Some(_), Some(_)) => {
            bail!("Use --release-version instead of --feature {METADATA_VERSION}=X to avoid ambiguity.")
        }
        (Some(release), None) => NewCluster::of_release(release)
            .with_context(|| format!("--release-version {release} is not supported: use one from 3.3 to 4.3"))?,
        (None, Some(level)) => NewCluster::of_metadata_version(level)
            .with_context(|| format!("--feature {METADATA_VERSION}={level} is not supported yet"))?,
        (None, None) => NewCluster::default(),
    };
    for (name, level) in levels {
        if !new_cluster.set_level(name, level) {
            bail!("--feature {name}={level} is not supported yet");
        }
    }
    new_cluster.check().map_err(anyhow::Error::msg)?;
    Ok(new_cluster)
}

/// Sets the voters with which the quorum begins, and returns the directory id for the metadata log directory.
fn choose_voters(
    randomness: &dyn Randomness,
    config: &ServerConfig,
    options: &FormatOptions,
    new_cluster: &mut NewCluster,
) -> anyhow::Result<DirectoryId> {
    let has_static_voters = !config.static_voters.is_empty();
    if has_static_voters && (options.standalone || options.initial_controllers.is_some()) {
        bail!(
            "You cannot specify controller.quorum.voters and format the node with --initial-controllers or --standalone. \
             If you want to use dynamic quorum, please remove controller.quorum.voters and specify \
             controller.quorum.bootstrap.servers instead."
        );
    }
    if !config.roles.controller {
        if options.standalone {
            bail!("You can only use --standalone on a controller.");
        }
        // It does not found a quorum if it becomes a controller later.
        new_cluster.set_founders(Vec::new());
        return Ok(DirectoryId(randomness.uuid()));
    }
    new_cluster.found_with_static_voters(config);
    if options.no_initial_controllers {
        new_cluster.set_founders(Vec::new());
        return Ok(DirectoryId(randomness.uuid()));
    }
    if !has_static_voters && !options.standalone && options.initial_controllers.is_none() {
        bail!(
            "Because controller.quorum.voters is not set on this controller, you must specify one of the following: \
             --standalone, --initial-controllers, or --no-initial-controllers."
        );
    }
    match &options.initial_controllers {
        None => {
            let directory = DirectoryId(randomness.uuid());
            if options.standalone {
                let own = ReplicaKey { id: config.node_id.0, directory };
                new_cluster.set_founders(vec![(own, Endpoints::default())]);
            }
            Ok(directory)
        }
        Some(text) => {
            let voters = parse_voters(text, config)?;
            let Some((own, _)) = voters.iter().find(|(key, _)| key.id == config.node_id.0) else {
                bail!("--initial-controllers {text} does not contain this node ({})", config.node_id.0);
            };
            let directory_id = own.directory;
            new_cluster.set_founders(voters);
            Ok(directory_id)
        }
    }
}

/// Parses `id@host:port:directory-id` entries.
fn parse_voters(text: &str, config: &ServerConfig) -> anyhow::Result<Vec<(ReplicaKey, Endpoints)>> {
    let listener = config.controller_listener_names.first().cloned().unwrap_or_default();
    let mut voters = Vec::<(ReplicaKey, Endpoints)>::new();
    for entry in text.split(',').map(str::trim) {
        let parsed = (|| {
            let (id, rest) = entry.split_once('@')?;
            let (address, directory_id) = rest.rsplit_once(':')?;
            let (host, port) = address.rsplit_once(':')?;
            let port = port.parse::<u16>().ok().filter(|_| !host.is_empty())?;
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            let key = ReplicaKey { id: id.parse().ok()?, directory: DirectoryId(directory_id.parse::<Uuid>().ok()?) };
            Some((key, Endpoints(vec![Endpoint { listener: listener.clone(), host, port }])))
        })();
        let (key, endpoints) = parsed.with_context(|| {
            format!("--initial-controllers: '{entry}' does not have the form id@host:port:directory-id")
        })?;
        if voters.iter().any(|(other, _)| other.id == key.id) {
            bail!("--initial-controllers: node {} is listed twice", key.id);
        }
        voters.push((key, endpoints));
    }
    Ok(voters)
}

/// Prints the log directories, their owner, and any problems. Returns whether there are none.
fn info(disk: &dyn Disk, config: &ServerConfig, out: &mut dyn Write) -> anyhow::Result<bool> {
    let mut problems = Vec::new();
    let mut found = Vec::new();
    let mut first: Option<MetaProperties> = None;
    for path in log_directories::paths(config) {
        let shown = path.display().to_string();
        match disk.facts(&path)? {
            None => problems.push(format!("{shown} does not exist")),
            Some(facts) if !facts.is_directory => problems.push(format!("{shown} is not a directory")),
            Some(_) => {
                match log_directories::owner(disk, &path) {
                    Ok(None) => problems.push(format!("{shown} is not formatted.")),
                    Ok(Some(meta)) => match &first {
                        None => first = Some(meta),
                        Some(first) if first.cluster_id != meta.cluster_id => {
                            problems.push("Mismatched cluster IDs between storage directories.".to_owned());
                        }
                        Some(first) if first.node_id != meta.node_id => {
                            problems.push("Mismatched node IDs between storage directories.".to_owned());
                        }
                        Some(_) => {}
                    },
                    Err(error) => problems.push(format!("Error loading {shown}/meta.properties: {error}")),
                }
                found.push(shown);
            }
        }
    }
    write_list(out, "Found log directory:", "Found log directories:", &found)?;
    if let Some(meta) = first {
        let MetaProperties { cluster_id, node_id, directory_id } = meta;
        writeln!(
            out,
            "Found metadata: {{cluster.id={cluster_id}, directory.id={directory_id}, node.id={node_id}, version=1}}\n"
        )?;
    }
    write_list(out, "Found problem:", "Found problems:", &problems)?;
    Ok(problems.is_empty())
}

fn write_list(out: &mut dyn Write, one: &str, several: &str, entries: &[String]) -> std::io::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    writeln!(out, "{}", if entries.len() == 1 { one } else { several })?;
    for entry in entries {
        writeln!(out, "  {entry}")?;
    }
    writeln!(out)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::PathBuf;

    use clap::Parser;
    use dohle_config::Settings;
    use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};

    use super::*;
    use crate::command_line::{Command, CommandLine};

    const CLUSTER: &str = "MkU3OEVBNTcwNTJENDM2Qg";

    fn config(extra: &str) -> ServerConfig {
        let mut text = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
                        controller.listener.names=CONTROLLER\nlog.dirs=/d1,/d2\n"
            .to_owned();
        text.push_str(if extra.is_empty() { "controller.quorum.bootstrap.servers=localhost:9093\n" } else { extra });
        ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap()).unwrap().0
    }

    /// Returns the output of `format`, or its error.
    fn run_format(disk: &SimulatedDisk, config: &ServerConfig, options: &str) -> Result<String, String> {
        let line = format!("dohle storage format -c s {options}");
        let Command::Storage(StorageCommand::Format(options)) =
            CommandLine::try_parse_from(line.split_whitespace()).unwrap().command
        else {
            panic!("{line}")
        };
        let mut out = Vec::new();
        format(disk, &SeededRandomness::new(1), config, &options, &mut out).map_err(|error| format!("{error:#}"))?;
        Ok(String::from_utf8(out).unwrap())
    }

    fn run_info(disk: &SimulatedDisk, config: &ServerConfig) -> (bool, String) {
        let mut out = Vec::new();
        let is_good = info(disk, config, &mut out).unwrap();
        (is_good, String::from_utf8(out).unwrap())
    }

    /// The expected output is that of Kafka 4.3.1, which also prints its bootstrap records.
    #[test]
    fn format_skips_or_rejects_formatted_directories() {
        let (disk, config) = (SimulatedDisk::new(1), config(""));
        let standalone = format!("-t {CLUSTER} -s");
        assert!(
            run_format(&disk, &config, "-t abc")
                .unwrap_err()
                .starts_with("Because controller.quorum.voters is not set")
        );
        assert_eq!(
            run_format(&disk, &config, &standalone).unwrap(),
            "Formatting dynamic metadata voter directory /d1 with metadata.version 4.3-IV0.\n\
             Formatting data directory /d2 with metadata.version 4.3-IV0.\n"
        );
        assert_eq!(
            run_format(&disk, &config, &standalone).unwrap_err(),
            "Log directory /d1 is already formatted. Use --ignore-formatted to ignore this directory and format the others."
        );
        assert_eq!(
            run_format(&disk, &config, &format!("{standalone} -g")).unwrap(),
            "All of the log directories are already formatted.\n"
        );
        let error = run_format(&disk, &config, "-t other -s -g").unwrap_err();
        let (cause, remedy) = error.split_once('\n').unwrap();
        assert_eq!(cause, format!("Invalid cluster.id in: /d1/meta.properties. Expected other, but read {CLUSTER}"));
        assert!(remedy.contains("To go on with its data, run `dohle server --config s`"), "{remedy}");
    }

    #[test]
    fn several_controllers_found_the_quorum_together() {
        let id = "3IBloumLRo-ZDk5duwRYIw";
        let initial = format!("-I 1@a:9093:{id},2@b:9093:MkU3OEVBNTcwNTJENDM2Qg");
        let fixed = config("controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093\n");
        let disk = SimulatedDisk::new(1);
        run_format(&disk, &config(""), &format!("-t {CLUSTER} --no-initial-controllers")).unwrap();
        for (config, options) in [(config(""), initial.as_str()), (fixed, "")] {
            let disk = SimulatedDisk::new(1);
            run_format(&disk, &config, &format!("-t {CLUSTER} {options}")).unwrap();
            let founded = disk.read_to_end(Path::new("/d1/bootstrap.checkpoint")).unwrap();
            assert!(founded.windows(10).any(|bytes| bytes == b"CONTROLLER"), "the addresses are recorded");
            let meta = log_directories::owner(&*disk, Path::new("/d1")).unwrap().unwrap();
            assert_eq!(meta.directory_id.0.to_string() == id, !options.is_empty());
        }
    }

    #[test]
    fn info_shows_directories_and_problems() {
        let (disk, config) = (SimulatedDisk::new(1), config(""));
        let (is_good, text) = run_info(&disk, &config);
        assert!(!is_good);
        assert_eq!(text, "Found problems:\n  /d1 does not exist\n  /d2 does not exist\n\n");
        let id = "3IBloumLRo-ZDk5duwRYIw";
        run_format(&disk, &config, &format!("-t {CLUSTER} -I 1@localhost:9093:{id}")).unwrap();
        let (is_good, text) = run_info(&disk, &config);
        assert!(is_good);
        assert_eq!(
            text,
            format!(
                "Found log directories:\n  /d1\n  /d2\n\n\
                 Found metadata: {{cluster.id={CLUSTER}, directory.id={id}, node.id=1, version=1}}\n\n"
            )
        );
    }

    #[test]
    fn broker_alone_needs_no_voters() {
        let disk = SimulatedDisk::new(1);
        let text = "process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://:9192\nlog.dirs=/d1,/d2\n\
                    controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=localhost:9093\n";
        let config = ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap()).unwrap().0;
        let error = run_format(&disk, &config, &format!("-t {CLUSTER} -s")).unwrap_err();
        assert_eq!(error, "You can only use --standalone on a controller.");
        assert_eq!(
            run_format(&disk, &config, &format!("-t {CLUSTER}")).unwrap(),
            "Formatting metadata directory /d1 with metadata.version 4.3-IV0.\n\
             Formatting data directory /d2 with metadata.version 4.3-IV0.\n"
        );
        disk.create_directories(Path::new("/d2/orders-0")).unwrap();
        disk.replace_file(Path::new("/d2/orders-0/partition.metadata"), b"version: 0\n").unwrap();
        let settled = log_directories::settle(disk.clone(), &SeededRandomness::new(2), &config, false);
        assert_eq!(settled.unwrap(), CLUSTER, "its metadata is that of the controllers");
        let text = text.replace(
            "process.roles=broker\nnode.id=2\nlisteners=",
            "process.roles=broker,controller\nnode.id=2\nlisteners=CONTROLLER://:9193,",
        );
        let config = ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap()).unwrap().0;
        let settled = log_directories::settle(disk.clone(), &SeededRandomness::new(2), &config, false);
        assert_eq!(settled.unwrap(), CLUSTER, "a controller that joins a quorum copies the metadata");
    }

    #[test]
    fn unsupported_options_are_rejected() {
        let (disk, dynamic) = (SimulatedDisk::new(1), config(""));
        let fixed = config("controller.quorum.voters=1@localhost:9093\n");
        for (config, options) in [
            (&dynamic, "-s --add-scram SCRAM-SHA-256=[name=a]"),
            (&dynamic, "-s -r 4.4"),
            (&dynamic, "-s -r 3.9 -f eligible.leader.replicas.version=1"),
            (&dynamic, "-s -f transaction.version=3"),
            (&dynamic, "-s -f metadata.version=31"),
            (&dynamic, "-s -f eligible.leader.replicas.version=2"),
            (&dynamic, "-s -f metadata.version"),
            (&dynamic, "-s -r 4.3 -f metadata.version=30"),
            (&dynamic, "-I 2@h:1:3IBloumLRo-ZDk5duwRYIw"),
            (&dynamic, "-I 1@h:1:x"),
            (&fixed, "-s"),
        ] {
            run_format(&disk, config, &format!("-t {CLUSTER} {options}")).unwrap_err();
        }
        assert_eq!(disk.facts(Path::new("/d1")).unwrap(), None, "nothing was written");
        let options = format!("-t {CLUSTER} -r 3.9 -f transaction.version=0");
        let text = run_format(&disk, &fixed, &options).unwrap();
        assert!(text.starts_with("Formatting metadata directory /d1 with metadata.version 3.9-IV0."), "{text}");
    }

    #[test]
    fn node_starts_only_in_its_own_log_directories() {
        let (disk, config) = (SimulatedDisk::new(1), config(""));
        let settle = |may_format| {
            log_directories::settle(disk.clone(), &SeededRandomness::new(2), &config, may_format)
                .map_err(|error| format!("{error:#}"))
        };
        assert_eq!(
            settle(false).unwrap_err(),
            "No `meta.properties` found in /d1 (have you run `dohle storage format` to format the directory?)"
        );
        let meta = |cluster_id: &str, node_id| MetaProperties {
            cluster_id: cluster_id.to_owned(),
            node_id,
            directory_id: DirectoryId(Uuid::ONE),
        };
        LogDirectory::format(&*disk, Path::new("/d1"), &meta("a", 1)).unwrap();
        let error = settle(false).unwrap_err();
        assert!(error.starts_with("No `meta.properties` found in /d2 ") && error.contains("not mounted"), "{error}");
        LogDirectory::format(&*disk, Path::new("/d2"), &meta("a", 1)).unwrap();
        assert_eq!(settle(false), Ok("a".to_owned()));
        for (other, words) in [(meta("b", 1), "belongs to cluster b"), (meta("a", 2), "belongs to node 2")] {
            disk.remove_file(Path::new("/d2/meta.properties")).unwrap();
            LogDirectory::format(&*disk, Path::new("/d2"), &other).unwrap();
            let error = settle(true).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn node_does_not_start_with_missing_metadata_or_owner() {
        let (disk, randomness) = (SimulatedDisk::new(7), SeededRandomness::new(7));
        let config = config("");
        run_format(&disk, &config, &format!("-t {CLUSTER} -s")).unwrap();
        let settle =
            || log_directories::settle(disk.clone(), &randomness, &config, false).map_err(|error| error.to_string());
        let partition = Path::new("/d2/orders-0");
        disk.create_directories(partition).unwrap();
        settle().expect("an empty folder contains no data");
        disk.replace_file(&partition.join("partition.metadata"), b"version: 0\n").unwrap();
        let error = settle().unwrap_err();
        assert!(
            error.contains("/d2 holds partitions (orders-0), but the metadata that knows them is missing"),
            "{error}"
        );
        disk.create_directories(Path::new("/d1/__cluster_metadata-0/quorum")).unwrap();
        settle().expect_err("the store is empty");
        disk.replace_file(Path::new("/d1/__cluster_metadata-0/quorum/CURRENT"), b"x").unwrap();
        settle().unwrap();
        disk.remove_file(Path::new("/d2/meta.properties")).unwrap();
        let error = settle().unwrap_err();
        assert!(error.contains("/d2 holds data (orders-0) but no meta.properties"), "{error}");
        let error = run_format(&disk, &config, &format!("-t {CLUSTER} -s -g")).unwrap_err();
        assert!(error.contains("/d2 holds data (orders-0) but no meta.properties"), "{error}");
    }

    /// Returns all files below a folder, with their content.
    fn files(disk: &SimulatedDisk, folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut found = BTreeMap::new();
        for entry in disk.list(folder).unwrap() {
            let path = folder.join(&entry.name);
            if entry.is_directory {
                found.extend(files(disk, &path));
            } else {
                found.insert(path.clone(), disk.read_to_end(&path).unwrap());
            }
        }
        found
    }

    #[test]
    fn log_directories_of_apache_kafka_are_rejected_and_unchanged() {
        let disk = SimulatedDisk::new(1);
        // A node with everything in `log.dirs`, and one with a separate disk for the metadata.
        let combined = config("");
        let separate = config("controller.quorum.bootstrap.servers=localhost:9093\nmetadata.log.dir=/m\n");
        let meta = format!(
            "#\n#Fri Dec 18\nnode.id=1\ndirectory.id=Gw2_cqkdtVJ2RRyiRGsSag\nversion=1\ncluster.id={CLUSTER}\n"
        );
        for file in ["/d1/orders-0/00000000000000000000.log", "/d1/.kafka_cleanshutdown", "/d1/.lock"] {
            disk.create_directories(Path::new(file).parent().unwrap()).unwrap();
            disk.replace_file(Path::new(file), b"x").unwrap();
        }
        for (config, metadata) in [(&combined, "/d1"), (&separate, "/m")] {
            let folder = Path::new(metadata).join("__cluster_metadata-0");
            disk.create_directories(&folder).unwrap();
            disk.replace_file(&folder.join("quorum-state"), b"{}").unwrap();
            for path in log_directories::paths(config) {
                disk.create_directories(&path).unwrap();
                disk.replace_file(&path.join("meta.properties"), meta.as_bytes()).unwrap();
            }
            let before = files(&disk, Path::new("/"));
            let settled = log_directories::settle(disk.clone(), &SeededRandomness::new(2), config, true);
            let formatted = run_format(&disk, config, &format!("-t {CLUSTER} -s -g"));
            for error in [settled.unwrap_err().to_string(), formatted.unwrap_err()] {
                assert!(error.contains("holds the metadata of an Apache Kafka"), "{error}");
            }
            assert_eq!(files(&disk, Path::new("/")), before);
            disk.remove_directory_all(&folder).unwrap();
        }
        // Kafka's partitions without its metadata.
        let error = log_directories::settle(disk.clone(), &SeededRandomness::new(2), &combined, true).unwrap_err();
        assert!(error.to_string().contains("/d1 holds partitions (orders-0)"), "{error}");
    }

    #[test]
    fn first_start_without_a_configuration_file_formats_the_folder() {
        let disk = SimulatedDisk::new(1);
        let config = ServerConfig::zero_config(None).unwrap();
        let settle = || log_directories::settle(disk.clone(), &SeededRandomness::new(3), &config, true).unwrap();
        let cluster_id = settle();
        assert_eq!(settle(), cluster_id);
        assert!(cluster_id.parse::<Uuid>().is_ok());
    }

    #[test]
    fn start_without_a_configuration_file_formats_only_new_folders() {
        let settle = |disk: &Arc<SimulatedDisk>| {
            log_directories::settle(disk.clone(), &SeededRandomness::new(3), &config(""), true)
                .map_err(|error| error.to_string())
        };
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/d2")).unwrap();
        let error = settle(&disk).unwrap_err();
        assert!(error.starts_with("No `meta.properties` found in /d2 "), "it may be a mount point: {error}");
        let disk = SimulatedDisk::new(1);
        settle(&disk).unwrap();
        disk.remove_directory_all(Path::new("/d2")).unwrap();
        settle(&disk).expect("the node has not run yet");
        disk.create_directories(Path::new("/d1/__cluster_metadata-0/quorum")).unwrap();
        disk.replace_file(Path::new("/d1/__cluster_metadata-0/quorum/CURRENT"), b"x").unwrap();
        disk.remove_directory_all(Path::new("/d2")).unwrap();
        settle(&disk).unwrap_err();

        let only = ServerConfig::zero_config(None).unwrap();
        let settle = |disk: &Arc<SimulatedDisk>| {
            log_directories::settle(disk.clone(), &SeededRandomness::new(3), &only, true).is_ok()
        };
        for (name, may_be_formatted) in
            [(".lock", true), (".kafka_cleanshutdown", true), (".spare-space", true), ("notes.txt", false)]
        {
            let disk = SimulatedDisk::new(1);
            disk.create_directories(&only.metadata_log_dir).unwrap();
            disk.replace_file(&only.metadata_log_dir.join(name), b"").unwrap();
            assert_eq!(settle(&disk), may_be_formatted, "{name}");
        }
    }
}
