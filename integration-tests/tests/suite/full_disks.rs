//! Disks that are almost full, and completely full.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::events::{Event, acked};
use dohle_integration_tests::families::{Family, Play};
use dohle_integration_tests::nodes::{Nodes, single};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use tempfile::TempDir;

use crate::stage::{Suite, same, trial_with_brokers};

/// The size of the disk. 6.4 MB of it are reserved.
const SIZE: &str = "128m";
/// The size of a disk whose usual reserve, 107 MB, is well above that of `dohle dev`.
const CROWDED_SIZE: &str = "2g";
const TOPIC: &str = "filling";

pub(crate) fn trials(suite: &Arc<Suite>) -> Vec<Trial> {
    let suite = Arc::clone(suite);
    let continues = trial_with_brokers(
        "full_disks::producers_continue_once_there_is_room",
        move || {
            if std::env::var_os("DOHLE_PORTABLE").is_some_and(|value| value == "1") {
                return Ok(Completion::ignored_with(
                    "SKIPPED: only Linux allocates the spare space for a start",
                ));
            }

            let family = suite
                .families
                .iter()
                .find(|family| family.name() == "librdkafka")
                .context("no librdkafka")?;
            with_disk(SIZE, |disk| produce_through_a_full_disk(disk, family))
        },
    );

    let crowded = trial_with_brokers(
        "full_disks::dev_takes_records_on_a_crowded_disk_or_says_why_not",
        || with_disk(CROWDED_SIZE, start_dev_on_a_crowded_disk),
    );
    vec![continues, crowded]
}

fn with_disk(size: &str, test: impl FnOnce(&SmallDisk) -> Result<()>) -> Result<Completion> {
    let folder = TempDir::with_prefix("dohle-disk-")?;
    let Ok(disk) = SmallDisk::mount(folder.path(), size) else {
        return Ok(Completion::ignored_with(
            "SKIPPED, missing: the permission to mount a small disk",
        ));
    };

    test(&disk).map(|()| Completion::Completed)
}

/// A file system in memory. It disappears with the process that holds it.
struct SmallDisk {
    holder: Running,
    folder: PathBuf,
}

impl SmallDisk {
    fn mount(folder: &Path, size: &str) -> Result<Self> {
        let script = format!("mount -t tmpfs -o size={size} none \"$PWD\" && echo mounted && cat");
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", &script])
            .current_dir(folder);

        let holder = Running::start("small disk", command)?;
        holder.wait_for_line("mounted", PATIENCE)?;
        Ok(Self {
            holder,
            folder: folder.to_owned(),
        })
    }

    fn start_broker(&self) -> Result<Nodes> {
        let builder = single()?.each(|node| {
            node.wrapper = [
                "nsenter",
                "--mount",
                "--target",
                &self.holder.id().to_string(),
            ]
            .map(Into::into)
            .into();

            node.log_directories = vec![self.folder.join("data")];
        });

        builder.start()
    }

    /// The path of a file on the disk for this process, which does not see the mount.
    fn path(&self, name: &str) -> PathBuf {
        let inside = self
            .folder
            .strip_prefix("/")
            .unwrap_or(&self.folder)
            .join(name);

        Path::new("/proc")
            .join(self.holder.id().to_string())
            .join("root")
            .join(inside)
    }

    fn free_bytes(&self) -> Result<u64> {
        let space = rustix::fs::statvfs(self.path(""))?;
        Ok(space.f_bavail * space.f_frsize)
    }

    /// Fills the disk with a file of another program.
    fn fill(&self, name: &str, left_bytes: u64) -> Result<()> {
        let mut bytes = io::repeat(1).take(self.free_bytes()?.saturating_sub(left_bytes));
        match io::copy(&mut bytes, &mut File::create(self.path(name))?) {
            // The broker writes, too.
            Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// A disk runs almost full, then completely; the broker is killed and starts again; then there is room.
fn produce_through_a_full_disk(disk: &SmallDisk, family: &Family) -> Result<()> {
    let mut nodes = disk.start_broker()?;
    let bootstrap = nodes.bootstrap();
    let observer = Observer::new(&bootstrap)?;
    observer.create_topic(TOPIC, 2, &[])?;

    let parameters = [("idempotent", "true".to_owned())];
    let play = Play {
        scenario: "produce-until-told",
        bootstrap: &bootstrap,
        topic: TOPIC,
        group: "",
        parameters: &parameters,
    };

    let producer = family.start(&play)?;
    producer.wait_for_lines("acked\t", 1000, PATIENCE)?;

    disk.fill("others", 4_000_000)?;
    nodes[1].wait_for_log(&["the disk is almost full"])?;

    let end = |observer: &Observer| {
        Ok::<_, anyhow::Error>((
            observer.watermarks(TOPIC, 0)?.1,
            observer.watermarks(TOPIC, 1)?.1,
        ))
    };

    let refused = end(&observer)?;
    observer.commit("readers", TOPIC, &[(0, 7, "")])?;
    observer.create_topic("more", 1, &[])?;
    ensure!(!observer.records(TOPIC)?.is_empty(), "consumers read");
    ensure!(end(&observer)? == refused, "records were accepted");

    // The reserve is free again, but producers need one and a half times as much.
    let others = File::options().write(true).open(disk.path("others"))?;
    others.set_len(others.metadata()?.len() + disk.free_bytes()? - 8_000_000)?;
    drop(others);

    let status = Command::new(binary()?)
        .args(["status", "--json", "--bootstrap-server", &bootstrap])
        .output()?;
    let report = String::from_utf8_lossy(&status.stdout);
    ensure!(report.contains("disk-almost-full"), "{report}");

    disk.fill("more", 0)?;
    nodes[1].kill();
    nodes.start(1)?;
    ensure!(end(&observer)? == refused, "records were accepted or lost");
    ensure!(
        observer
            .committed("readers", TOPIC)?
            .get(&0)
            .is_some_and(|(offset, _)| *offset == 7),
        "an offset is lost"
    );

    observer.delete_topic("more")?;

    let so_far = producer.count_lines("acked\t");

    for file in ["others", "more"] {
        fs::remove_file(disk.path(file))?;
    }

    producer.wait_for_lines("acked\t", so_far + 1000, PATIENCE)?;

    let mut records = acked(&Event::parse_all(&producer.succeed(PATIENCE)?.output)?);
    records.sort_by_key(|record| record.partition);
    same(
        "records acknowledged and records in the topic",
        &records,
        &observer.records(TOPIC)?,
    )?;

    wait_for(
        "the log of the broker to show that producers continue",
        PATIENCE,
        || {
            nodes[1]
                .log()
                .iter()
                .any(|line| line.contains("producers may continue"))
                .then_some(())
        },
    )?;

    if nodes[1]
        .log()
        .iter()
        .any(|line| line.contains("log directory failed"))
    {
        bail!("a log directory went offline\n{}", nodes.last_words());
    }

    Ok(())
}

fn start_dev_on_a_crowded_disk(disk: &SmallDisk) -> Result<()> {
    const ROUND_TRIP: &str = r#"echo tea | "$0" kafka-console-producer --bootstrap-server "$KAFKA_BOOTSTRAP_SERVERS" --topic parcels &&
        "$0" kafka-get-offsets --bootstrap-server "$KAFKA_BOOTSTRAP_SERVERS" --topic parcels"#;

    let run = || {
        let mut command = Command::new("nsenter");
        command
            .args(["--mount", "--target", &disk.holder.id().to_string()])
            .env("TMPDIR", &disk.folder);
        command
            .arg(binary()?)
            .args(["dev", "--topic=parcels", "--", "sh", "-c", ROUND_TRIP])
            .arg(binary()?);

        Running::start("dohle dev", command)?.finish(PATIENCE)
    };

    disk.fill("others", 100_000_000)?;

    let finished = run()?;
    ensure!(
        finished.output == ["parcels:0:1"],
        "the record has not arrived: {}",
        finished.text()
    );

    disk.fill("more", 40_000_000)?;

    let finished = run()?;
    let names_disk = finished
        .text()
        .contains(&format!("the disk of {}", disk.folder.display()));
    ensure!(
        finished.status.code() == Some(1) && names_disk,
        "the start is not refused: {}",
        finished.text()
    );

    Ok(())
}
