use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_config::Settings;
use dohle_seams::simulated::SimulatedDisk;

use super::*;
use crate::fixtures::{CLUSTER, all_files, put};

const SETTINGS: &str = "process.roles=broker,controller\nnode.id=1\nlog.dirs=/d1,/d2\n\
    listeners=INSIDE://:9092,CONTROLLER://:9093\nadvertised.listeners=INSIDE://a:9092\ninter.broker.listener.name=INSIDE\n\
    listener.security.protocol.map=INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT\ncontroller.listener.names=CONTROLLER\n\
    controller.quorum.voters=1@a:9093,2@[::1]:9093\nssl.key.password=a\\\\b\\n\\u00e4\n";
const KAFKAS: [&str; 3] = [
    "quorum-state",
    "00000000000000000000.log",
    "00000000000000000009-0000000001.checkpoint",
];
const DOHLES: [&str; 3] = [
    "quorum-state",
    "quorum/CURRENT",
    "kafka/00000000000000000000.log",
];

type Contents = BTreeMap<PathBuf, Vec<u8>>;

fn node(seed: u64, metadata: &[&str]) -> Arc<SimulatedDisk> {
    let disk = SimulatedDisk::new(seed);
    put(&disk, "/etc/server.properties", SETTINGS.as_bytes());

    for (path, id) in [
        ("/d1", "Gw2_cqkdtVJ2RRyiRGsSag"),
        ("/d2", "3IBloumLRo-ZDk5duwRYIw"),
    ] {
        let meta = format!("node.id=1\ndirectory.id={id}\nversion=1\ncluster.id={CLUSTER}\n");
        put(&disk, &format!("{path}/meta.properties"), meta.as_bytes());
    }

    put(&disk, "/d1/bootstrap.checkpoint", b"levels");

    for name in metadata {
        put(
            &disk,
            &format!("/d1/{METADATA_FOLDER}/{name}"),
            name.as_bytes(),
        );
    }

    disk
}

fn load(disk: &SimulatedDisk, file: &str) -> ServerConfig {
    let settings = Settings::from_file(file, &disk.read_to_end(Path::new(file)).unwrap()).unwrap();
    ServerConfig::resolve(&settings).unwrap().0
}

/// Runs `merge`, or `split` with the folder that follows.
fn run(disk: &SimulatedDisk, command: &str) -> Result<String, String> {
    let file = "/etc/server.properties";
    let mut out = Vec::new();
    let config = load(disk, file);
    let files = Files {
        disk,
        inherit_access: &|_, _| Ok(()),
    };
    let result = match command.strip_prefix("split") {
        Some(folder) => {
            let metadata_dir = folder.strip_prefix(' ').map(PathBuf::from);
            let options = SplitOptions {
                config: file.into(),
                metadata_dir,
                broker_config: None,
                controller_config: None,
                dry_run: false,
            };

            split(&files, &config, &options, &mut out)
        }
        None => merge(
            &files,
            &config,
            &MergeOptions {
                config: file.into(),
                dry_run: false,
            },
            &|_| Ok(()),
            &mut out,
        ),
    };

    result
        .map(|()| String::from_utf8(out).unwrap())
        .map_err(|error| format!("{error:#}"))
}

/// The metadata of each directory in which a controller would start.
fn startable(disk: &SimulatedDisk) -> BTreeMap<&'static str, Contents> {
    let directories = ["/d1", "/m"].into_iter().filter(|path| {
        let path = Path::new(path);
        disk.facts(&path.join(IDENTITY)).unwrap().is_some() && !has_moved(disk, path).unwrap()
    });

    let metadata = |path: &str| {
        let folder = Path::new(path).join(METADATA_FOLDER);
        let relative =
            |(path, bytes): (PathBuf, _)| (path.strip_prefix(&folder).unwrap().to_owned(), bytes);
        let files = all_files(disk, &folder).into_iter().map(relative);

        files
            .filter(|(path, _)| path.extension().is_none_or(|it| it != "tmp"))
            .collect()
    };

    directories.map(|path| (path, metadata(path))).collect()
}

#[test]
fn power_failure_at_any_write_leaves_at_most_one_complete_voter_and_either_command_goes_on() {
    for metadata in [&KAFKAS[..], &DOHLES[..], &DOHLES[1..]] {
        for (first, second) in [
            ("split /m", "split /m"),
            ("split /m", "merge"),
            ("merge", "merge"),
            ("merge", "split /m"),
        ] {
            'writes: for writes in 0.. {
                for seed in 0..3 {
                    let disk = node(writes * 3 + seed, metadata);
                    let mut expected = startable(&disk).remove("/d1").unwrap();

                    if first == "merge" {
                        run(&disk, "split /m").unwrap();
                    }

                    disk.fail_after(Some(writes));

                    if run(&disk, first).is_ok() {
                        assert!(writes > 15, "{first} has only {writes} writes");
                        break 'writes;
                    }

                    disk.fail_after(None);

                    // With seed 0, only the process ends, and the power fails after the next command.
                    if seed > 0 {
                        disk.power_loss();
                    }

                    let context = format!(
                        "{metadata:?}: {first} up to write {writes}, then {second}, seed {seed}"
                    );
                    let found = startable(&disk);
                    assert!(
                        found.len() <= 1 && found.values().all(|it| *it == expected),
                        "{context}: {found:?}"
                    );

                    for path in found.keys() {
                        put(
                            &disk,
                            &format!("{path}/{METADATA_FOLDER}/later"),
                            b"the voter has run",
                        );
                        expected.insert("later".into(), b"the voter has run".to_vec());
                    }

                    run(&disk, second).expect(&context);
                    disk.power_loss();

                    let place = if second == "merge" { "/d1" } else { "/m" };
                    assert_eq!(
                        startable(&disk),
                        BTreeMap::from([(place, expected)]),
                        "{context}"
                    );
                    assert_eq!(
                        disk.read_to_end(&Path::new(place).join(BOOTSTRAP)).unwrap(),
                        b"levels",
                        "{context}"
                    );

                    if second == "merge" {
                        assert_eq!(
                            all_files(&disk, Path::new("/m")),
                            Contents::new(),
                            "{context}"
                        );
                    } else {
                        assert_eq!(
                            all_files(&disk, &Path::new("/d1").join(METADATA_FOLDER)).len(),
                            1,
                            "{context}"
                        );

                        load(&disk, "/etc/server-controller.properties");
                    }
                }
            }
        }
    }
}

#[test]
fn written_files_run_the_two_roles_at_their_former_addresses() {
    let disk = node(1, &KAFKAS);
    let whole = load(&disk, "/etc/server.properties");
    let text = run(&disk, "split /m").unwrap();
    assert!(
        text.contains("kafka-server-start.sh /etc/server-controller.properties\n"),
        "{text}"
    );

    let broker = load(&disk, "/etc/server-broker.properties");
    let controller = load(&disk, "/etc/server-controller.properties");
    assert_eq!(
        (&broker.listeners, &broker.log_dirs),
        (&whole.listeners, &whole.log_dirs)
    );
    assert_eq!(broker.controller_addresses, whole.controller_addresses);
    assert_eq!(controller.controller_listeners, whole.controller_listeners);
    assert_eq!(
        (&controller.static_voters, &*controller.metadata_log_dir),
        (&whole.static_voters, Path::new("/m"))
    );
    assert_eq!(controller.monitoring_listener(), Some("127.0.0.1:9405"));
    assert_eq!(broker.static_values()["ssl.key.password"], "a\\b\n\u{e4}");
    assert!(
        check_not_split(&*disk, &broker).is_ok() && check_not_split(&*disk, &controller).is_ok()
    );
    assert!(
        log_directories::has_metadata(&*disk, &whole)
            .unwrap_err()
            .to_string()
            .contains("dohle storage merge")
    );
}

/// The metadata is in `/d1`, and the partitions in `/d2`.
fn node_with_separate_metadata(seed: u64) -> Arc<SimulatedDisk> {
    let disk = node(seed, &DOHLES);
    put(
        &disk,
        "/etc/server.properties",
        format!("{SETTINGS}log.dirs=/d2\nmetadata.log.dir=/d1\n").as_bytes(),
    );

    disk
}

#[test]
fn separate_metadata_directory_stays_where_it_is_and_kafkas_broker_is_kept_out() {
    let disk = node_with_separate_metadata(1);
    let directories = || ["/d1", "/d2"].map(|path| all_files(&disk, Path::new(path)));
    let before = directories();
    let whole = load(&disk, "/etc/server.properties");
    check_refusal(&disk, "split /m", "leave out --metadata-dir");

    assert!(
        run(&disk, "split")
            .unwrap()
            .contains("dohle server --config /etc/server-controller.properties")
    );

    let [broker, controller] =
        ["broker", "controller"].map(|it| load(&disk, &format!("/etc/server-{it}.properties")));
    assert_eq!(
        (&*broker.metadata_log_dir, &*controller.metadata_log_dir),
        (Path::new("/d2"), Path::new("/d1"))
    );
    assert_eq!(
        disk.read_to_end(Path::new("/d2/__cluster_metadata-0/quorum-state"))
            .unwrap(),
        MOVED
    );
    assert_eq!(
        moved_to(&*disk, Path::new("/d2")).unwrap(),
        Some("/d1".into())
    );
    assert!(
        [broker, controller]
            .iter()
            .all(|part| log_directories::has_metadata(&*disk, part).is_ok())
    );
    assert!(
        log_directories::has_metadata(&*disk, &whole)
            .unwrap_err()
            .to_string()
            .contains("dohle storage merge")
    );

    // What Kafka leaves before it reads the sentence.
    put(
        &disk,
        "/d2/__cluster_metadata-0/00000000000000000000.log",
        b"",
    );

    assert!(run(&disk, "merge").unwrap().starts_with("Merged."));
    assert_eq!(directories(), before);
    assert!(
        run(&disk, "merge")
            .unwrap()
            .starts_with("The node is not split")
    );

    put(&disk, "/d2/__cluster_metadata-0/quorum-state", b"{}");
    check_refusal(&disk, "split", "/d2 has metadata, too");
}

#[test]
fn power_failure_at_any_write_of_the_mark_lets_either_command_go_on() {
    for (first, second) in [
        ("split", "split"),
        ("split", "merge"),
        ("merge", "merge"),
        ("merge", "split"),
    ] {
        for writes in 0.. {
            let disk = node_with_separate_metadata(writes);

            if first == "merge" {
                run(&disk, "split").unwrap();
                put(
                    &disk,
                    "/d2/__cluster_metadata-0/00000000000000000000.log",
                    b"",
                );
            }

            disk.fail_after(Some(writes));

            let is_complete = run(&disk, first).is_ok();
            disk.fail_after(None);
            disk.power_loss();

            let context = format!("{first} up to write {writes}, then {second}");
            run(&disk, second).expect(&context);
            disk.power_loss();
            assert_eq!(
                has_moved(&*disk, Path::new("/d2")).unwrap(),
                second == "split",
                "{context}"
            );

            // Kafka does not start with such a folder in another directory than that of the metadata.
            let folder = disk.facts(Path::new("/d2/__cluster_metadata-0")).unwrap();
            assert_eq!(folder.is_some(), second == "split", "{context}");

            if is_complete {
                break;
            }
        }
    }
}

#[test]
fn files_of_a_merged_node_are_renamed_so_that_it_can_be_split_with_other_settings() {
    let disk = split_node();
    let broker = disk
        .read_to_end(Path::new("/etc/server-broker.properties"))
        .unwrap();
    put(&disk, "/etc/server-controller.properties", b"mine=1\n");
    run(&disk, "merge").unwrap();

    let etc = all_files(&disk, Path::new("/etc"));
    assert_eq!(
        etc[Path::new("/etc/server-broker.properties.merged")],
        broker
    );
    assert_eq!(
        (
            etc.len(),
            &etc[Path::new("/etc/server-controller.properties")][..]
        ),
        (3, &b"mine=1\n"[..])
    );
}

#[test]
fn controllers_directory_cannot_become_the_metadata_directory_of_the_whole_node() {
    let disk = split_node();
    put(
        &disk,
        "/etc/server.properties",
        format!("{SETTINGS}metadata.log.dir=/m\n").as_bytes(),
    );
    check_refusal(&disk, "merge", "/m was split from /d1");
}

#[track_caller]
fn check_refusal(disk: &SimulatedDisk, command: &str, words: &str) {
    let before = all_files(disk, Path::new("/"));
    let error = run(disk, command).unwrap_err();
    assert!(error.contains(words), "{error}");
    assert_eq!(all_files(disk, Path::new("/")), before);
}

fn split_node() -> Arc<SimulatedDisk> {
    let disk = node(1, &KAFKAS);
    run(&disk, "split /m").unwrap();
    disk
}

#[test]
fn running_node_is_refused() {
    for (disk, lock, command) in [
        (node(1, &KAFKAS), "/d2/.lock", "split /m"),
        (split_node(), "/d1/.lock", "merge"),
        (split_node(), "/m/.lock", "merge"),
        (split_node(), "/m/.lock", "split /m"),
    ] {
        let _running = disk.lock(Path::new(lock)).unwrap();
        check_refusal(&disk, command, "stop the node first");
    }
}

#[test]
fn unsuitable_folder_is_refused() {
    let disk = node(1, &KAFKAS);
    check_refusal(&disk, "split", "name a new folder");
    check_refusal(&disk, "split /d2/m", "outside of them");
    check_refusal(&disk, "split /etc", "is not empty");
    check_refusal(&disk, "split /a,b", "choose another name");

    check_refusal(
        &split_node(),
        "split /other",
        "an earlier split has chosen /m",
    );
}

#[test]
fn unsuitable_node_is_refused() {
    check_refusal(&node(1, &[]), "split /m", "holds no metadata");

    let disk = node(1, &KAFKAS);
    put(
        &disk,
        "/etc/server.properties",
        format!("{SETTINGS}node.id=2\n").as_bytes(),
    );
    check_refusal(&disk, "split /m", "belongs to node 1");

    let disk = split_node();
    disk.rename(
        Path::new("/etc/server-broker.properties"),
        Path::new("/etc/server.properties"),
    )
    .unwrap();
    check_refusal(&disk, "merge", "process.roles=broker,controller");
}

#[test]
fn configuration_file_of_the_operator_is_not_overwritten() {
    let disk = node(1, &KAFKAS);
    put(&disk, "/etc/server-controller.properties", b"mine=1\n");
    check_refusal(&disk, "split /m", "--controller-config");
}

#[test]
fn missing_foreign_or_second_copy_is_refused() {
    for command in ["split /m", "merge"] {
        let disk = split_node();
        disk.remove_directory_all(Path::new("/m")).unwrap();
        check_refusal(&disk, command, "Mount that disk");

        let disk = split_node();
        put(
            &disk,
            "/m/meta.properties",
            &disk.read_to_end(Path::new("/d2/meta.properties")).unwrap(),
        );
        check_refusal(&disk, command, "was not split from /d1");

        let disk = split_node();
        put(&disk, "/d1/__cluster_metadata-0/quorum-state", b"{}");
        check_refusal(&disk, command, "restored or formatted");

        let disk = split_node();
        disk.remove_file(Path::new("/d1/split-metadata-dir"))
            .unwrap();
        check_refusal(&disk, command, "is missing");
    }
}
