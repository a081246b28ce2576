//! Disks that neither answer nor report an error.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::nodes::{Nodes, Roles, combined, temporary_folder, with_roles};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;

use crate::raw_connection::{
    FETCH, RECORD, RawConnection, Witness, batch, frame, header, produce_request, produced,
};
use crate::stage::trial_with_brokers;

/// With a single worker, the first call that blocks would stop everything.
const SETTINGS: &str =
    "num.io.threads=1\nbroker.session.timeout.ms=6000\nbroker.heartbeat.interval.ms=500";
/// How many producers wait for the frozen disk.
const PRODUCERS: usize = 4;

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial_with_brokers(
            "stalled_disks::frozen_disk_stops_only_its_own_partitions",
            || with_loop_disk(serves_beside_a_frozen_disk),
        ),
        trial_with_brokers(
            "stalled_disks::frozen_metadata_disk_stops_no_partition",
            || with_loop_disk(serves_beside_frozen_metadata),
        ),
        trial_with_brokers(
            "stalled_disks::frozen_metadata_disk_does_not_hold_up_a_shutdown",
            || with_loop_disk(stops_beside_frozen_metadata),
        ),
        trial_with_brokers(
            "stalled_disks::file_that_never_opens_stops_only_its_own_directory",
            || serves_beside_a_file_that_never_opens().map(|()| Completion::Completed),
        ),
    ]
}

fn with_loop_disk(test: fn(&mut LoopDisk) -> Result<()>) -> Result<Completion> {
    let folder = temporary_folder()?;
    let Ok(mut disk) = LoopDisk::mount(folder.path()) else {
        return Ok(Completion::ignored_with(
            "SKIPPED, missing: mkfs.ext4, or the permission to mount a loop device",
        ));
    };

    test(&mut disk).map(|()| Completion::Completed)
}

/// A file system that can be frozen. It disappears with the process that holds it.
struct LoopDisk {
    holder: Running,
    folder: PathBuf,
}

/// Thaws the disk when it is dropped. No process that waits for it can end before that.
struct Frozen<'a>(&'a mut LoopDisk);

impl LoopDisk {
    fn mount(folder: &Path) -> Result<Self> {
        let script = "truncate --size 256M image && mkfs.ext4 -q image && mkdir disk && mount -o loop image disk && \
                      echo mounted && read -r _ && fsfreeze --freeze disk && echo frozen && \
                      { read -r _; fsfreeze --unfreeze disk && echo thawed && cat; }";
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", script])
            .current_dir(folder);

        let holder = Running::start("loop disk", command)?;
        holder.wait_for_line("mounted", PATIENCE)?;
        Ok(Self {
            holder,
            folder: folder.join("disk"),
        })
    }

    /// A folder on the disk, for processes that do not see the mount.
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

    fn freeze(&mut self) -> Result<Frozen<'_>> {
        self.holder.write("\n")?;
        let frozen = Frozen(self);
        frozen.0.holder.wait_for_line("frozen", PATIENCE)?;
        Ok(frozen)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let holder = &mut self.0.holder;
        let thawed = holder
            .write("\n")
            .and_then(|()| holder.wait_for_line("thawed", PATIENCE));
        assert!(
            thawed.is_ok() || std::thread::panicking(),
            "the disk stays frozen: {thawed:?}"
        );
    }
}

/// Creates topics with one partition and the given number of replicas until `count` of them have this leader, and are
/// in this log directory.
fn topics_in(
    observer: &Observer,
    directory: &Path,
    (leader, replicas): (i32, i32),
    count: usize,
) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for number in observer.topics()?.len()..200 {
        let topic = format!("topic-{number}");
        observer.create_replicated_topic(&topic, 1, replicas, &[])?;

        // A partition whose folder appears later is only left out.
        if observer.leaders(&topic)? == [leader] && directory.join(format!("{topic}-0")).exists() {
            found.push(topic);
        }

        if found.len() == count {
            return Ok(found);
        }
    }

    anyhow::bail!(
        "too few partitions in {} are led by {leader}",
        directory.display()
    )
}

/// Sends a record without waiting for the answer.
fn begin_producing(address: &str, topic: &str) -> Result<RawConnection> {
    let mut connection = RawConnection::to(address)?;
    connection.send(&frame(&produce_request(topic, &batch(0, 1, &RECORD))))?;
    Ok(connection)
}

/// The second disk of broker 1 takes no writes. The broker leads and follows partitions on both.
fn serves_beside_a_frozen_disk(disk: &mut LoopDisk) -> Result<()> {
    let second = disk.path("logs");
    let builder = with_roles([(1, Roles::Combined), (2, Roles::Broker)])?.settings(SETTINGS);
    let mut nodes = builder
        .node(1, |node| node.log_directories.push(second.clone()))
        .start()?;
    let observer = Observer::new(&nodes.bootstrap())?;
    wait_for("both brokers", PATIENCE, || {
        observer.brokers().ok().filter(|count| *count == 2)
    })?;

    let stalled = topics_in(&observer, &second, (1, 2), PRODUCERS)?;
    let followed = topics_in(&observer, &second, (2, 2), 1)?.remove(0);

    let mut witnesses = Vec::new();
    for leader in [1, 2] {
        let topic = topics_in(&observer, &nodes[1].data(), (leader, 2), 1)?.remove(0);
        // The leader may learn of the topic later than the broker that has answered.
        witnesses.push(wait_for("the leader of a witness", PATIENCE, || {
            Witness::of(&nodes[leader].address(), &topic).ok()
        })?);
    }

    let frozen = disk.freeze()?;
    let mut others_are_served = |nodes: &Nodes| {
        witnesses
            .iter_mut()
            .try_for_each(Witness::looks)
            .with_context(|| nodes.last_words())
    };

    // The first append to block is that of a follower, whose task also copies the partition of a witness.
    let _first = begin_producing(&nodes[2].address(), &followed)?;
    wait_for("the leader's append", PATIENCE, || {
        let segment = nodes[2]
            .data()
            .join(format!("{followed}-0/00000000000000000000.log"));
        segment.metadata().ok().filter(|facts| facts.len() > 0)
    })?;

    (0..2).try_for_each(|_| others_are_served(&nodes))?;

    let mut waiting = Vec::new();
    for topic in &stalled {
        waiting.push(begin_producing(&nodes[1].address(), topic)?);
        others_are_served(&nodes)?;
    }

    nodes[1].wait_for_log(&[
        "log directory failed",
        &second.display().to_string(),
        "no write has finished",
    ])?;

    for (topic, mut producer) in stalled.iter().zip(waiting) {
        let (error, _) = produced(topic, &producer.answer()?)?;
        ensure!(error != 0, "a record for the frozen disk was acknowledged");

        wait_for("another leader", PATIENCE, || {
            observer
                .leaders(topic)
                .ok()
                .filter(|leaders| *leaders == [2])
        })?;
    }

    others_are_served(&nodes)?;

    nodes[1].process()?.terminate();
    nodes[1].wait_for_log(&["dohle::server", "stopped"])?;
    ensure!(
        nodes[1].data().join(".kafka_cleanshutdown").exists(),
        "the working disk was not closed cleanly"
    );
    drop(frozen);

    let (status, log) = nodes[1].wait_for_exit()?;
    ensure!(status.success(), "{status}: {log:#?}");

    Ok(())
}

/// The disk with the metadata of the active controller takes no writes. Its broker leads a partition on another disk,
/// and has to shrink the ISR for the next acknowledgement: this needs its timers, its connections to other nodes, and
/// another controller.
fn serves_beside_frozen_metadata(disk: &mut LoopDisk) -> Result<()> {
    let metadata = disk.path("metadata").display().to_string();
    let roles = [
        (1, Roles::Combined),
        (2, Roles::Combined),
        (3, Roles::Combined),
        (4, Roles::Broker),
    ];

    let builder = with_roles(roles)?
        .settings("replica.lag.time.max.ms=1500\nbroker.session.timeout.ms=12000");
    let mut nodes = builder
        .node(3, |node| node.set(&format!("metadata.log.dir={metadata}")))
        .start()?;

    // Among equally complete logs, a controller hands over to the highest id.
    make_active_controller(&mut nodes, 3)?;

    let observer = Observer::new(&nodes.bootstrap())?;
    wait_for("all brokers", PATIENCE, || {
        observer.brokers().ok().filter(|count| *count == 4)
    })?;

    let topic = topics_in(&observer, &nodes[3].data(), (3, 4), 1)?.remove(0);
    let mut witness = wait_for("the leader of the witness", PATIENCE, || {
        Witness::of(&nodes[3].address(), &topic).ok()
    })?;

    let frozen = disk.freeze()?;
    nodes[4].signal(Signal::STOP)?;
    witness.looks().with_context(|| nodes.last_words())?;

    // As in Kafka, a node cannot go on without its metadata log directory.
    nodes[3].wait_for_log(&["the node has failed", &metadata, "no write has finished"])?;
    drop(frozen);

    let (status, log) = nodes[3].wait_for_exit()?;
    ensure!(!status.success(), "{status}: {log:#?}");

    Ok(())
}

/// Restarts each other active controller, which hands over, until it is the turn of `wanted`.
fn make_active_controller(nodes: &mut Nodes, wanted: i32) -> Result<()> {
    let is_active = |nodes: &Nodes, id: i32| {
        let latest = nodes[id]
            .log()
            .into_iter()
            .rfind(|line| line.contains("the active controller term="));
        latest.is_some_and(|line| !line.contains("no longer"))
    };

    for _ in 0..20 {
        let active = wait_for("an active controller", PATIENCE, || {
            (1..=3).find(|id| is_active(nodes, *id))
        })?;
        if active == wanted {
            return Ok(());
        }

        nodes.restart(active)?;
        nodes[active].wait_for_log(&["ready"])?;
    }

    anyhow::bail!("node {wanted} does not become the active controller")
}

/// A node is stopped while the disk with its metadata takes no writes.
fn stops_beside_frozen_metadata(disk: &mut LoopDisk) -> Result<()> {
    let settings = format!(
        "{SETTINGS}\nmetadata.log.dir={}",
        disk.path("metadata").display()
    );
    let mut nodes = combined(1)?.settings(&settings).start()?;
    Observer::new(&nodes.bootstrap())?.create_topic("records", 1, &[])?;
    Witness::of(&nodes.bootstrap(), "records")?;

    let frozen = disk.freeze()?;
    nodes[1].process()?.terminate();
    nodes[1]
        .wait_for_log(&["dohle::server", "stopped"])
        .with_context(|| nodes.last_words())?;

    ensure!(
        nodes[1].data().join(".kafka_cleanshutdown").exists(),
        "the working disk was not closed cleanly"
    );
    drop(frozen);

    nodes[1].wait_for_exit().map(drop)
}

/// A Fetch request for the start of partition 0 of each topic.
fn fetch_request(topics: &[&str]) -> Result<Vec<u8>> {
    let limit = 1000_i32.to_be_bytes();
    // A consumer that waits for one byte, for ten seconds, and reads uncommitted records.
    let mut request = [
        &header(FETCH, 4)[..],
        &[0xff; 4],
        &10_000_i32.to_be_bytes(),
        &[0, 0, 0, 1],
        &limit,
        &[0],
    ]
    .concat();

    request.extend(u32::try_from(topics.len())?.to_be_bytes());

    for topic in topics {
        request.extend(u16::try_from(topic.len())?.to_be_bytes());
        request.extend([topic.as_bytes(), &[0, 0, 0, 1], &[0; 4], &[0; 8], &limit].concat());
    }

    Ok(request)
}

/// A named pipe takes the place of a segment: opening it waits for a writer. This needs no privileges.
fn serves_beside_a_file_that_never_opens() -> Result<()> {
    let mut nodes = combined(1)?
        .settings(SETTINGS)
        .log_directories(&["one", "two"])
        .start()?;
    let observer = Observer::new(&nodes.bootstrap())?;

    // Each new partition goes to the directory with the fewest.
    let mut topics = ["first", "second"];
    topics
        .iter()
        .try_for_each(|topic| observer.create_topic(topic, 1, &[("segment.bytes", "1048576")]))?;

    let folder = nodes[1].folder.join("two");
    topics.sort_by_key(|topic| folder.join(format!("{topic}-0")).exists());

    let [healthy, stalled] = topics;
    for _ in 0..2 {
        observer.send_numbered(stalled, 0, &"x".repeat(600_000), 1)?;
    }

    // Afterwards no flush is left that needs the segment.
    nodes.restart(1)?;
    nodes[1].wait_for_log(&["ready"])?;

    let segment = folder.join(format!("{stalled}-0/00000000000000000000.log"));
    std::fs::remove_file(&segment)?;
    mkfifoat(CWD, &segment, Mode::RUSR | Mode::WUSR)?;

    let mut witness = Witness::of(&nodes.bootstrap(), healthy)?;

    let mut consumers = Vec::new();
    for _ in 0..20 {
        let mut consumer = RawConnection::to(&nodes.bootstrap())?;
        consumer.send(&frame(&fetch_request(&[stalled, healthy])?))?;
        consumers.push(consumer);
        witness.looks().with_context(|| nodes.last_words())?;
    }

    // The one whose call has blocked the worker waits with it.
    wait_for("answers for all other consumers", PATIENCE, || {
        let waiting = consumers
            .iter_mut()
            .filter_map(|consumer| consumer.is_open().ok())
            .filter(|is_open| *is_open);
        (waiting.count() <= 1).then_some(())
    })?;

    for consumer in &mut consumers {
        if !consumer.is_open()? {
            let has_record = consumer
                .answer()?
                .windows(RECORD.len())
                .any(|bytes| bytes == RECORD);
            ensure!(
                has_record,
                "an answer lacks the records on the working disk"
            );
        }
    }

    nodes[1].wait_for_log(&[
        "log directory failed",
        &folder.display().to_string(),
        "no read has finished",
    ])?;
    witness.looks()?;

    nodes[1].stop()
}
