//! Log directories that the broker must leave as they are: those of an Apache Kafka, in use, not mounted, or damaged.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions, binary, wait_until_listening};
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::nodes::{Quorum, combined};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::run_to_end;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rustix::fs::{FlockOperation, fcntl_lock};
use tempfile::TempDir;

use crate::command_line::{CLUSTER, Settings, dohle, one_line, quick_server, start_in};
use crate::packages::use_broker;
use crate::stage::{Suite, trial_with_brokers};

type Test = fn() -> Result<()>;

pub(crate) fn trials(_: &Arc<Suite>) -> Vec<Trial> {
    let tests: [(&str, Test); 6] = [
        (
            "folder_of_apache_kafka_is_refused_and_unchanged",
            refuses_kafkas_folder,
        ),
        ("lock_of_another_kind_excludes_the_server", excludes_java),
        (
            "missing_disk_is_refused_and_a_new_one_can_be_formatted",
            refuses_a_missing_disk,
        ),
        ("damaged_files_cost_no_records", starts_with_damaged_files),
        (
            "server_killed_while_it_creates_topics_starts_again",
            survives_kills_during_creation,
        ),
        (
            "single_node_and_sample_cluster_share_the_data_folder",
            shares_the_folder_with_the_sample_cluster,
        ),
    ];

    let trial = |(name, test): (&str, Test)| {
        trial_with_brokers(format!("log_directories::{name}"), move || {
            test().map(|()| Completion::Completed)
        })
    };
    tests.into_iter().map(trial).collect()
}

/// The names below a folder, with the content of the files.
fn tree(folder: &Path) -> Result<BTreeMap<PathBuf, Option<Vec<u8>>>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(tree(&path)?);
            found.insert(path, None);
        } else {
            let content = std::fs::read(&path)?;
            found.insert(path, Some(content));
        }
    }

    Ok(found)
}

fn write(path: &Path, content: &str) -> Result<()> {
    std::fs::create_dir_all(path.parent().context("a file in a folder")?)?;
    std::fs::write(path, content).with_context(|| format!("write {}", path.display()))
}

/// The log directory as Apache Kafka leaves it after a clean shutdown, as far as file names matter.
fn refuses_kafkas_folder() -> Result<()> {
    let settings = Settings::kafkas_properties()?;
    let data = settings.data();
    let meta = format!(
        "#\nnode.id=1\ndirectory.id=Gw2_cqkdtVJ2RRyiRGsSag\nversion=1\ncluster.id={CLUSTER}\n"
    );
    write(&data.join("meta.properties"), &meta)?;
    write(&data.join("bootstrap.checkpoint"), "x")?;

    write(
        &data.join(".kafka_cleanshutdown"),
        "{\"version\":0,\"brokerEpoch\":7}",
    )?;
    write(
        &data.join("recovery-point-offset-checkpoint"),
        "0\n1\norders 0 0\n",
    )?;

    for partition in ["__cluster_metadata-0", "orders-0"] {
        write(
            &data.join(partition).join("partition.metadata"),
            "version: 0\ntopic_id: Ug8ag8kFRU-2IdRvKQjfjw",
        )?;
        write(&data.join(partition).join("00000000000000000000.log"), "")?;
    }

    write(&data.join("__cluster_metadata-0/quorum-state"), "{}")?;

    let before = tree(&data)?;
    let file = settings.file();
    let format = [
        "storage",
        "format",
        "--config",
        &file,
        "--cluster-id",
        CLUSTER,
        "--standalone",
        "--ignore-formatted",
    ];

    for arguments in [&["server", "--config", &file][..], &format] {
        one_line(
            "Kafka's folder",
            &dohle(arguments)?,
            &["Apache Kafka", "Nothing was changed", "log.dirs"],
        )?;
        ensure!(
            tree(&data)? == before,
            "{arguments:?} has changed the folder"
        );
    }

    one_line(
        "Kafka's folder, without a file",
        &start_in(&data)?,
        &["Apache Kafka"],
    )?;
    ensure!(
        tree(&data)? == before,
        "a start without a file has changed the folder"
    );

    Ok(())
}

/// This process takes the lock that Java takes.
fn excludes_java() -> Result<()> {
    let mut broker = Broker::start(BrokerOptions::default())?;
    let lock = || {
        std::fs::File::options()
            .read(true)
            .write(true)
            .open(broker.data().join(".lock"))
    };

    let taken = fcntl_lock(&lock()?, FlockOperation::NonBlockingLockExclusive);
    ensure!(
        taken.is_err(),
        "a running broker leaves its folder to others"
    );

    let data = broker.data();
    broker.stop()?;

    // Closing any handle of the file releases the lock, so the folder is read first.
    let before = tree(&data)?;
    let file = std::fs::File::options()
        .read(true)
        .write(true)
        .open(data.join(".lock"))?;
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive)?;

    one_line(
        "a folder in use",
        &start_in(&data)?,
        &["Failed to acquire lock", &data.display().to_string()],
    )?;
    drop(file);

    ensure!(
        tree(&data)? == before,
        "the refused start has changed the folder"
    );

    broker.start_again()
}

fn refuses_a_missing_disk() -> Result<()> {
    let mut nodes = combined(1)?
        .quorum(Quorum::Standalone)
        .log_directories(&["one", "two"])
        .format()?;
    let file = nodes[1].settings_file().display().to_string();
    let kept = nodes.folder().join("kept");
    let disks = ["one", "two"].map(|name| nodes[1].folder.join(name));

    let mut with_server = |look: &dyn Fn(&Observer) -> Result<()>| -> Result<()> {
        nodes.start(1)?;
        nodes[1].wait_for_log(&["ready"])?;
        look(&Observer::new(&nodes.bootstrap())?).with_context(|| nodes.last_words())?;
        nodes[1].stop()
    };

    with_server(&|observer| {
        observer.create_topic("spread", 4, &[])?;
        (0..4).try_for_each(|partition| {
            observer
                .send_numbered("spread", partition, "record", 10)
                .map(drop)
        })
    })?;

    // What is left where a disk was mounted.
    std::fs::rename(&disks[1], &kept)?;
    std::fs::create_dir(&disks[1])?;

    let words = [
        "No `meta.properties` found in",
        &disks[1].display().to_string(),
        "not mounted",
        "--ignore-formatted",
    ];

    one_line(
        "a missing disk",
        &dohle(&["server", "--config", &file])?,
        &words,
    )?;
    ensure!(
        std::fs::read_dir(&disks[1])?.next().is_none(),
        "the mount point was written to"
    );

    std::fs::remove_dir(&disks[1])?;
    one_line(
        "a missing mount point",
        &dohle(&["server", "--config", &file])?,
        &words,
    )?;
    std::fs::rename(&kept, &disks[1])?;

    with_server(&|observer| {
        ensure!(
            observer.records("spread")?.len() == 40,
            "records are missing"
        );
        Ok(())
    })?;

    // A new disk takes the place of the old one.
    std::fs::rename(&disks[1], &kept)?;

    let formatted = dohle(&[
        "storage",
        "format",
        "--config",
        &file,
        "--cluster-id",
        CLUSTER,
        "--standalone",
        "--ignore-formatted",
    ])?;

    let words = format!("Formatting data directory {}", disks[1].display());
    ensure!(
        formatted.status.success() && formatted.text().contains(&words),
        "{formatted:?}"
    );

    with_server(&|observer| {
        let leaders = observer.leaders("spread")?;
        ensure!(
            leaders.contains(&-1),
            "partitions without any copy must not pass for empty ones: {leaders:?}"
        );

        for partition in (0..4)
            .zip(&leaders)
            .filter(|(_, leader)| **leader == 1)
            .map(|(partition, _)| partition)
        {
            ensure!(
                observer.watermarks("spread", partition)? == (0, 10),
                "what lies on the other disk is gone"
            );
        }

        observer.create_topic("new", 2, &[])
    })
}

/// Each kind of damage by itself, in a folder that `kill -9` has left.
fn starts_with_damaged_files() -> Result<()> {
    let mut broker = Broker::start(BrokerOptions::default())?;
    let observer = Observer::new(&broker.bootstrap())?;
    observer.create_topic("kept", 1, &[("segment.bytes", "1048576")])?;

    for _ in 0..3 {
        observer.send(
            "kept",
            0,
            (0..600).map(|number| (None, format!("{number}{}", "x".repeat(1000)))),
            &[],
        )?;
    }

    broker.kill();
    let data = broker.data();
    let first_index = data.join("kept-0/00000000000000000000.index");
    ensure!(first_index.is_file(), "no index");

    let small_files = [
        "recovery-point-offset-checkpoint",
        "log-start-offset-checkpoint",
        "replication-offset-checkpoint",
        ".kafka_cleanshutdown",
        "kept-0/leader-epoch-checkpoint",
        "kept-0/00000000000000000000.index",
        "kept-0/00000000000000000000.timeindex",
        "__cluster_metadata-0/log-end-checkpoint",
    ];

    for name in small_files {
        std::fs::write(data.join(name), "")?;
        broker
            .start_again()
            .with_context(|| format!("{name} is empty"))?;

        let found = Observer::new(&broker.bootstrap())?.records("kept")?.len();
        ensure!(found == 1800, "{name} is empty: {found} of 1800 records");

        broker.kill();
    }

    // Without these nobody knows whose the records are.
    let refused = [
        ("meta.properties", &["meta.properties", "Restore"]),
        (
            "kept-0/partition.metadata",
            &["partition.metadata", "Restore"],
        ),
        (
            "__cluster_metadata-0/quorum/CURRENT",
            &["__cluster_metadata-0", "backup"],
        ),
    ];

    for (name, words) in refused {
        let path = data.join(name);
        let content = std::fs::read(&path)?;
        std::fs::write(&path, "")?;

        let said = start_in(&data)?;
        one_line(name, &said, words)?;

        let last = said.errors.last().context("no output")?;
        ensure!(
            last.matches(words[1]).count() == 1,
            "{name}: the message is repeated in {last:?}"
        );

        std::fs::write(&path, content)?;
    }

    broker.start_again()?;
    let found = Observer::new(&broker.bootstrap())?.records("kept")?.len();
    ensure!(found == 1800, "{found} of 1800 records");

    Ok(())
}

fn survives_kills_during_creation() -> Result<()> {
    let mut broker = Broker::start(BrokerOptions::default())?;
    for round in 0..5 {
        let bootstrap = broker.bootstrap();
        // Fails when the broker is killed.
        std::thread::spawn(move || -> Result<()> {
            let observer = Observer::new(&bootstrap)?;
            for number in 0.. {
                let name = format!("round-{round}-{number}");
                observer.create_topic(&name, 20, &[])?;
                if number % 2 == 0 {
                    observer.delete_topic(&name)?;
                }
            }

            Ok(())
        });

        let reached = broker.data().join(format!(
            "round-{round}-{}-{}",
            3 + 2 * round,
            5 * round % 20
        ));
        wait_for("a topic is created", PATIENCE, || {
            reached.exists().then_some(())
        })?;

        broker.kill();
        broker.start_again()?;
        broker.wait_for_log(&["ready"])?;
    }

    Ok(())
}

/// `make cluster` and `make run` follow each other in one checkout, in either order.
fn shares_the_folder_with_the_sample_cluster() -> Result<()> {
    let format = |checkout: &Path, node: u8| {
        let file = package_folder().join(format!("../config/cluster/node-{node}.properties"));
        let mut format = Command::new(binary()?);
        format
            .args(["storage", "format", "--cluster-id", CLUSTER, "--config"])
            .arg(file)
            .current_dir(checkout);

        run_to_end(format)
    };

    let checkout = TempDir::with_prefix("dohle-test-")?;
    let data = checkout.path().join("data");
    format(checkout.path(), 1)?;
    one_line("a folder above other nodes", &start_in(&data)?, &["data"])?;
    write(&data.join("cluster/cluster-id"), CLUSTER)?;

    let before = tree(&data.join("cluster"))?;
    let (mut server, port) = quick_server(&data)?;
    use_broker(&mut server, port)?;
    ensure!(
        tree(&data.join("cluster"))? == before,
        "the single node has changed the data of the cluster"
    );

    format(checkout.path(), 2)?;

    let (mut server, port) = quick_server(&data)?;
    wait_until_listening(&mut server, port)?;

    let records = Observer::new(&format!("localhost:{port}"))?.records("orders")?;
    ensure!(
        records.len() == 3,
        "the single node has {} of its 3 records",
        records.len()
    );

    Ok(())
}
