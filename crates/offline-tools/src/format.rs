//! `dohle storage format`: prepares the log directories of a node, and records how a new cluster begins.

use std::io::Write;

use anyhow::{Context, bail};
use dohle_config::ServerConfig;
use dohle_log::{LogDirectory, LogDirectoryError, MetaProperties};
use dohle_metadata::features::{KRAFT_VERSION, METADATA_VERSION};
use dohle_model::{DirectoryId, Uuid};
use dohle_quorum::{Endpoint, Endpoints, NewCluster, ReplicaKey};
use dohle_seams::{Disk, Randomness, RandomnessExt};

use crate::options::FormatOptions;
use crate::{log_directories, scram_option};

pub(crate) fn format(
    disk: &dyn Disk,
    randomness: &dyn Randomness,
    config: &ServerConfig,
    options: &FormatOptions,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let mut new_cluster = initial_features(config, options)?;
    for credential in &options.add_scram {
        new_cluster.add_account(scram_option::parse(credential, randomness)?);
    }

    for path in &options.add_scram_file {
        for credential in scram_option::read_file(path, randomness)? {
            new_cluster.add_account(credential);
        }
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
            let expected = &options.cluster_id;
            let found = &meta.cluster_id;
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
            let expected = config.node_id.0;
            let found = meta.node_id;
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
        writeln!(
            out,
            "Formatting {kind} {} with {METADATA_VERSION} {release}.",
            path.display()
        )?;

        // First, so that an interrupted run can be repeated.
        if is_metadata {
            let write = if config.roles.controller {
                NewCluster::write
            } else {
                NewCluster::write_for_broker
            };
            write(&new_cluster, disk, &path)
                .with_context(|| format!("cannot format {}", path.display()))?;
        }

        let directory_id = if is_metadata {
            metadata_directory_id
        } else {
            DirectoryId(randomness.uuid())
        };
        let meta = MetaProperties {
            cluster_id: options.cluster_id.clone(),
            node_id: config.node_id.0,
            directory_id,
        };
        LogDirectory::format(disk, &path, &meta)?;
    }

    Ok(())
}

/// The feature levels that the options select for a new cluster.
fn initial_features(config: &ServerConfig, options: &FormatOptions) -> anyhow::Result<NewCluster> {
    let mut levels = Vec::new();
    for feature in &options.feature {
        let (name, level) = feature.split_once('=').with_context(|| {
            format!("Can't parse feature=level string {feature}: equals sign not found.")
        })?;
        let name = name.trim();
        let level = level.trim();
        let level: i16 = level.parse().with_context(|| {
            format!(
                "Can't parse feature=level string {feature}: unable to parse {level} as a short."
            )
        })?;
        levels.push((name, level));
    }

    // The defaults of the other features depend on this level.
    let metadata_version = levels
        .iter()
        .find(|(name, _)| *name == METADATA_VERSION)
        .map(|(_, level)| *level);
    let mut new_cluster = match (options.release_version.as_deref(), metadata_version) {
        (Some(_), Some(_)) => {
            bail!(
                "Use --release-version instead of --feature {METADATA_VERSION}=X to avoid ambiguity."
            )
        }
        (Some(release), None) => NewCluster::of_release(release).with_context(|| {
            format!("--release-version {release} is not supported: use one from 3.3 to 4.4")
        })?,
        (None, Some(level)) => NewCluster::of_metadata_version(level).with_context(|| {
            format!("--feature {METADATA_VERSION}={level} is not supported yet")
        })?,
        (None, None) => NewCluster::default(),
    };

    for (name, level) in levels {
        if name == KRAFT_VERSION {
            check_kraft_version(config, level)?;
        } else if !new_cluster.set_level(name, level) {
            bail!("--feature {name}={level} is not supported yet");
        }
    }

    new_cluster.check()?;
    Ok(new_cluster)
}

/// Checks the requested level of `kraft.version`. The level follows from the kind of the quorum, so the option can only
/// confirm it.
fn check_kraft_version(config: &ServerConfig, level: i16) -> anyhow::Result<()> {
    let is_dynamic = config.static_voters.is_empty();

    match level {
        0 if is_dynamic && config.roles.controller => bail!(
            "Cannot set {KRAFT_VERSION} to 0 if controller.quorum.voters is empty: such a quorum is dynamic. Remove the --feature \
             option, or list the voters."
        ),
        1 if !is_dynamic => bail!(
            "Cannot set {KRAFT_VERSION} to 1 unless controller.quorum.voters is empty. For a dynamic quorum, set \
             controller.quorum.bootstrap.servers instead, and use --standalone, --initial-controllers or --no-initial-controllers."
        ),
        0 | 1 => Ok(()),
        _ => bail!("--feature {KRAFT_VERSION}={level} is not supported yet"),
    }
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

        // The node does not found a quorum if it becomes a controller later.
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
                let own = ReplicaKey {
                    id: config.node_id.0,
                    directory,
                };
                new_cluster.set_founders(vec![(own, Endpoints::default())]);
            }

            Ok(directory)
        }
        Some(text) => {
            let voters = parse_voters(text, config)?;
            let Some((own, _)) = voters.iter().find(|(key, _)| key.id == config.node_id.0) else {
                bail!(
                    "--initial-controllers {text} does not contain this node ({})",
                    config.node_id.0
                );
            };

            let directory_id = own.directory;
            new_cluster.set_founders(voters);
            Ok(directory_id)
        }
    }
}

/// Parses `id@host:port:directory-id` entries.
fn parse_voters(text: &str, config: &ServerConfig) -> anyhow::Result<Vec<(ReplicaKey, Endpoints)>> {
    let listener = config
        .controller_listener_names
        .first()
        .cloned()
        .unwrap_or_default();

    let mut voters = Vec::<(ReplicaKey, Endpoints)>::new();
    for entry in text.split(',').map(str::trim) {
        let parsed = (|| {
            let (id, rest) = entry.split_once('@')?;
            let (address, directory_id) = rest.rsplit_once(':')?;
            let (host, port) = address.rsplit_once(':')?;
            if host.is_empty() {
                return None;
            }

            let port = port.parse::<u16>().ok()?;
            let host = host
                .trim_start_matches('[')
                .trim_end_matches(']')
                .to_owned();

            let key = ReplicaKey {
                id: id.parse().ok()?,
                directory: DirectoryId(directory_id.parse::<Uuid>().ok()?),
            };

            Some((
                key,
                Endpoints(vec![Endpoint {
                    listener: listener.clone(),
                    host,
                    port,
                }]),
            ))
        })();

        let (key, endpoints) = parsed.with_context(|| {
            format!(
                "--initial-controllers: '{entry}' does not have the form id@host:port:directory-id"
            )
        })?;

        if voters.iter().any(|(other, _)| other.id == key.id) {
            bail!("--initial-controllers: node {} is listed twice", key.id);
        }

        voters.push((key, endpoints));
    }

    Ok(voters)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use dohle_config::Settings;
    use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};

    use super::*;
    use crate::fixtures::{CLUSTER, config, run_format};

    /// The expected output is that of Kafka 4.4.0, which also prints its bootstrap records.
    #[test]
    fn format_skips_or_rejects_formatted_directories() {
        let disk = SimulatedDisk::new(1);
        let config = config("");
        let standalone = format!("-t {CLUSTER} -s");
        assert!(
            run_format(&disk, &config, "-t abc")
                .unwrap_err()
                .starts_with("Because controller.quorum.voters is not set")
        );
        assert_eq!(
            run_format(&disk, &config, &standalone).unwrap(),
            "Formatting dynamic metadata voter directory /d1 with metadata.version 4.4-IV2.\n\
             Formatting data directory /d2 with metadata.version 4.4-IV2.\n"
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
        assert_eq!(
            cause,
            format!(
                "Invalid cluster.id in: /d1/meta.properties. Expected other, but read {CLUSTER}"
            )
        );
        assert!(
            remedy.contains("To go on with its data, run `dohle server --config s`"),
            "{remedy}"
        );
    }

    #[test]
    fn several_controllers_found_the_quorum_together() {
        let id = "3IBloumLRo-ZDk5duwRYIw";
        let initial = format!("-I 1@a:9093:{id},2@b:9093:MkU3OEVBNTcwNTJENDM2Qg");
        let fixed = config("controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093\n");
        let disk = SimulatedDisk::new(1);
        run_format(
            &disk,
            &config(""),
            &format!("-t {CLUSTER} --no-initial-controllers"),
        )
        .unwrap();

        for (config, options) in [(config(""), initial.as_str()), (fixed, "")] {
            let disk = SimulatedDisk::new(1);
            run_format(&disk, &config, &format!("-t {CLUSTER} {options}")).unwrap();

            let founded = disk
                .read_to_end(Path::new("/d1/bootstrap.checkpoint"))
                .unwrap();
            assert!(
                founded.windows(10).any(|bytes| bytes == b"CONTROLLER"),
                "the addresses are recorded"
            );

            let meta = log_directories::owner(&*disk, Path::new("/d1"))
                .unwrap()
                .unwrap();
            assert_eq!(meta.directory_id.0.to_string() == id, !options.is_empty());
        }
    }

    #[test]
    fn broker_alone_needs_no_voters() {
        let disk = SimulatedDisk::new(1);
        let text = "process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://:9192\nlog.dirs=/d1,/d2\n\
                    controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=localhost:9093\n";
        let config =
            ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap())
                .unwrap()
                .0;
        let error = run_format(&disk, &config, &format!("-t {CLUSTER} -s")).unwrap_err();
        assert_eq!(error, "You can only use --standalone on a controller.");
        assert_eq!(
            run_format(&disk, &config, &format!("-t {CLUSTER}")).unwrap(),
            "Formatting metadata directory /d1 with metadata.version 4.4-IV2.\n\
             Formatting data directory /d2 with metadata.version 4.4-IV2.\n"
        );

        let read_by_kafka = disk.facts(Path::new("/d1/bootstrap.checkpoint")).unwrap();
        assert_eq!(
            read_by_kafka, None,
            "Apache Kafka would fail at its voters and levels"
        );

        disk.create_directories(Path::new("/d2/orders-0")).unwrap();
        disk.replace_file(
            Path::new("/d2/orders-0/partition.metadata"),
            b"version: 0\n",
        )
        .unwrap();

        let settled =
            log_directories::settle(disk.clone(), &SeededRandomness::new(2), &config, false);
        assert_eq!(
            settled.unwrap(),
            CLUSTER,
            "its metadata is that of the controllers"
        );

        let text = text.replace(
            "process.roles=broker\nnode.id=2\nlisteners=",
            "process.roles=broker,controller\nnode.id=2\nlisteners=CONTROLLER://:9193,",
        );
        let config =
            ServerConfig::resolve(&Settings::from_properties("s", text.as_bytes()).unwrap())
                .unwrap()
                .0;
        let settled =
            log_directories::settle(disk.clone(), &SeededRandomness::new(2), &config, false);
        assert_eq!(
            settled.unwrap(),
            CLUSTER,
            "a controller that joins a quorum copies the metadata"
        );
    }

    #[test]
    fn unsupported_options_are_rejected() {
        let disk = SimulatedDisk::new(1);
        let dynamic = config("");
        let fixed = config("controller.quorum.voters=1@localhost:9093\n");
        for (config, options) in [
            (&dynamic, "-s --add-scram SCRAM-SHA-256=[name=a]"),
            (&dynamic, "-s -r 4.5"),
            (&dynamic, "-s -r 3.9 -f eligible.leader.replicas.version=1"),
            (&dynamic, "-s -f transaction.version=3"),
            (&dynamic, "-s -f metadata.version=34"),
            (&dynamic, "-s -f kraft.version=0"),
            (&dynamic, "-s -f kraft.version=2"),
            (&fixed, "-f kraft.version=1"),
            (&dynamic, "-s -f eligible.leader.replicas.version=2"),
            (&dynamic, "-s -f metadata.version"),
            (&dynamic, "-s -r 4.3 -f metadata.version=30"),
            (&dynamic, "-I 2@h:1:3IBloumLRo-ZDk5duwRYIw"),
            (&dynamic, "-I 1@h:1:x"),
            (&fixed, "-s"),
        ] {
            run_format(&disk, config, &format!("-t {CLUSTER} {options}")).unwrap_err();
        }

        assert_eq!(
            disk.facts(Path::new("/d1")).unwrap(),
            None,
            "nothing was written"
        );

        let options = format!("-t {CLUSTER} -r 3.9 -f transaction.version=0 -f kraft.version=0");
        let text = run_format(&disk, &fixed, &options).unwrap();
        assert!(
            text.starts_with("Formatting metadata directory /d1 with metadata.version 3.9-IV0."),
            "{text}"
        );
    }
}
