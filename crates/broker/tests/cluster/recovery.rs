//! The commands of `dohle recover` on simulated disks, and what a power failure does to them.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_log::LogDirectory;
use dohle_model::Uuid;
use dohle_quorum::{
    FileStore, METADATA_FOLDER, MetadataLogStore, MetadataOrigin, QuorumError, Recovery,
    RecoveryError, StoppedNode, StoredMetadata, has_metadata_log,
};
use dohle_seams::simulated::{SeededRandomness, SimulatedDisk};
use dohle_seams::{Disk, Offload, OpenMode, RandomnessExt};

use crate::controllers::wait_for_members;
use crate::replication::create_topic;
use crate::world::{CLUSTER_ID, Cluster, address_of};

const DATA: &str = "/data";

#[derive(Debug)]
struct AtOnce;

impl Offload for AtOnce {
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn pool(&self, _: &'static str, _: usize) -> Arc<dyn Offload> {
        Arc::new(Self)
    }

    fn pause(&self, _: Duration) {}
}

fn stopped(disk: &Arc<SimulatedDisk>) -> StoppedNode {
    StoppedNode {
        disk: Arc::clone(disk) as _,
        directory: DATA.into(),
        cluster_id: CLUSTER_ID.to_owned(),
    }
}

pub(crate) fn opener(
    disk: &SimulatedDisk,
) -> impl Fn(&Path) -> io::Result<Arc<dyn MetadataLogStore>> {
    move |folder| Ok(Arc::new(FileStore::open(disk, Arc::new(AtOnce), folder)?))
}

pub(crate) fn inspect(disk: &Arc<SimulatedDisk>) -> Option<StoredMetadata> {
    stopped(disk).metadata(&opener(disk)).unwrap()
}

/// Rebuilds the quorum on `disk` from the metadata on `source`, which may be the same.
pub(crate) fn rebuild(
    disk: &Arc<SimulatedDisk>,
    config: &ServerConfig,
    source: &Arc<SimulatedDisk>,
    id: Uuid,
) -> Result<PathBuf, RecoveryError> {
    let node = stopped(disk);
    let recovery = match Recovery::interrupted_rebuild(&node)? {
        Some(rest) => rest,
        None => {
            let directory = LogDirectory::read_meta(&**disk, Path::new(DATA))
                .unwrap()
                .directory_id;
            let stale = stopped(source).metadata(&opener(source))?.unwrap();
            Recovery::rebuild((&node, config, directory), &stale, id, stale.decided_at_ms)?
        }
    };

    recovery.carry_out(&opener(disk))
}

pub(crate) fn join(
    disk: &Arc<SimulatedDisk>,
    config: &ServerConfig,
) -> Result<PathBuf, RecoveryError> {
    Recovery::join(&stopped(disk), config)?.carry_out(&opener(disk))
}

/// Runs a command whose disk loses its power after `writes`. Returns whether it has finished before.
fn with_power_failure(
    disk: &SimulatedDisk,
    writes: u64,
    command: impl FnOnce() -> Result<PathBuf, RecoveryError>,
) -> bool {
    disk.fail_after(Some(writes));
    let has_finished = command().is_ok();
    disk.power_loss();
    disk.fail_after(None);
    has_finished
}

/// Rebuilds the quorum of a stopped cluster from the latest metadata on a disk that is not `lost`, and lets the other
/// nodes join. Power failures interrupt the commands. Returns the first voter.
pub(crate) fn rebuild_quorum(
    cluster: &Cluster,
    nodes: &[u8],
    controllers: &[u8],
    lost: &[u8],
    randomness: &SeededRandomness,
) -> u8 {
    let kept = nodes.iter().filter(|id| !lost.contains(id));
    let source = *kept
        .max_by_key(|id| inspect(cluster.disk(**id)).unwrap().position())
        .unwrap();
    let mut candidates = [source]
        .into_iter()
        .chain(nodes.iter().copied().filter(|id| !lost.contains(id)));

    let target = candidates
        .find(|id| controllers.contains(id))
        .unwrap_or(controllers[0]);
    let disk = cluster.disk(target);
    let id = randomness.uuid();
    while !with_power_failure(disk, randomness.below(120), || {
        rebuild(disk, &cluster.config(target), cluster.disk(source), id)
    }) {}

    // A new disk of a broker may have followed a cluster that was founded again.
    for id in nodes
        .iter()
        .filter(|id| **id != target && (controllers.contains(id) || lost.contains(id)))
    {
        let disk = cluster.disk(*id);
        while !with_power_failure(disk, randomness.below(80), || {
            join(disk, &cluster.config(*id))
        }) {}
    }

    target
}

/// What the operating system does within half a minute.
pub(crate) fn write_back(disk: &SimulatedDisk) {
    for path in paths(disk) {
        disk.open(&path, OpenMode::ReadWrite)
            .unwrap()
            .sync()
            .unwrap();
        disk.sync_directory(path.parent().unwrap()).unwrap();
    }
}

/// All files below the log directory.
pub(crate) fn paths(disk: &SimulatedDisk) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    let mut folders = vec![PathBuf::from(DATA)];
    while let Some(folder) = folders.pop() {
        for entry in disk.list(&folder).unwrap() {
            if entry.is_directory {
                &mut folders
            } else {
                &mut paths
            }
            .push(folder.join(entry.name));
        }
    }

    paths
}

/// The files that the commands work on, with their contents.
fn files(disk: &SimulatedDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let is_used = |path: &PathBuf| {
        path.starts_with(Path::new(DATA).join(METADATA_FOLDER))
            || ["meta.properties", "bootstrap.checkpoint"]
                .iter()
                .any(|name| path.ends_with(name))
    };

    paths(disk)
        .into_iter()
        .filter(is_used)
        .map(|path| (path.clone(), disk.read_to_end(&path).unwrap()))
        .collect()
}

/// A durable copy of these files, whose power failures follow `seed`.
fn copy_of(disk: &SimulatedDisk, seed: u64) -> Arc<SimulatedDisk> {
    let copy = SimulatedDisk::new(seed);
    for (path, bytes) in files(disk) {
        copy.create_directories(path.parent().unwrap()).unwrap();
        copy.replace_file(&path, &bytes).unwrap();
        path.ancestors()
            .skip(1)
            .for_each(|folder| copy.sync_directory(folder).unwrap());
    }

    copy
}

/// Three controllers and a broker, which are stopped and know one topic.
fn stopped_cluster() -> Cluster {
    let mut cluster = Cluster::with_controllers(1, 4, 3, "");
    cluster.start(&[1, 2, 3, 4]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move { create_topic(&network).await });
    cluster.run_for(Duration::from_secs(3));
    (1..=4).for_each(|id| cluster.kill(id));

    cluster
}

/// Interrupts a command on node 1 at each of its writes in turn, and repeats it unless it has finished.
fn check_interruptions(
    cluster: &Cluster,
    command: impl Fn(&Arc<SimulatedDisk>) -> Result<PathBuf, RecoveryError>,
    is_result: impl Fn(Option<StoredMetadata>) -> bool,
) {
    let before = inspect(cluster.disk(1)).unwrap();
    let former: Vec<_> = files(cluster.disk(1))
        .into_iter()
        .filter(|(path, _)| path.parent() != Some(Path::new(DATA)))
        .collect();

    let mut refused_starts = 0;
    for (writes, seed) in (0..300).flat_map(|writes| (0..3).map(move |seed| (writes, seed))) {
        let disk = copy_of(cluster.disk(1), seed);
        let has_finished = with_power_failure(&disk, writes, || command(&disk));

        match has_metadata_log(&*disk, Path::new(DATA)) {
            Err(QuorumError::RecoveryInterrupted { .. }) => refused_starts += 1,
            Err(error) => panic!("after {writes} writes: {error}"),
            Ok(_) => {
                let found = inspect(&disk);
                let is_unchanged = found.as_ref().is_some_and(|it| it.image == before.image);
                assert!(
                    is_unchanged || is_result(found),
                    "after {writes} writes, a node would start with a mixture"
                );
            }
        }

        if !has_finished {
            command(&disk).unwrap();
            disk.power_loss();
        }

        assert!(is_result(inspect(&disk)), "after {writes} writes");

        let now = files(&disk);
        for (path, bytes) in &former {
            let is_kept = now
                .iter()
                .any(|(other, same)| other.file_name() == path.file_name() && same == bytes);
            assert!(is_kept, "after {writes} writes, {} is gone", path.display());
        }

        if has_finished {
            return assert!(refused_starts > 0);
        }
    }

    panic!("the command never finishes");
}

#[test]
fn rebuild_survives_a_power_failure_at_every_write() {
    let cluster = stopped_cluster();
    let config = cluster.config(1);
    let former = inspect(cluster.disk(1)).unwrap().image;
    let is_rebuilt = |found: Option<StoredMetadata>| {
        let StoredMetadata {
            image,
            voters,
            origin,
            ..
        } = found.unwrap();

        let has_topics = image
            .topics()
            .map(|it| it.id)
            .eq(former.topics().map(|it| it.id));

        image.founding_state().replaces(former.founding_state())
            && has_topics
            && voters == [1]
            && origin == MetadataOrigin::Log
    };

    check_interruptions(
        &cluster,
        |disk| rebuild(disk, &config, disk, Uuid([9; 16])),
        is_rebuilt,
    );
    assert_eq!(
        inspect(cluster.disk(4)).unwrap().origin,
        MetadataOrigin::BrokerCopy
    );

    check_interruptions(
        &cluster,
        |disk| rebuild(disk, &config, cluster.disk(4), Uuid([9; 16])),
        is_rebuilt,
    );
}

#[test]
fn join_survives_a_power_failure_at_every_write() {
    let cluster = stopped_cluster();
    check_interruptions(
        &cluster,
        |disk| join(disk, &cluster.config(1)),
        |found| found.is_none(),
    );
}

#[test]
fn damaged_copy_of_a_broker_is_not_used() {
    let cluster = stopped_cluster();
    let disk = cluster.disk(4);
    disk.flip_bit(Path::new("/data/metadata-copy"), 100);

    let error = stopped(disk)
        .metadata(&opener(disk))
        .unwrap_err()
        .to_string();
    assert!(error.contains("/data/metadata-copy is damaged"), "{error}");
}

#[test]
fn quorum_finds_itself_at_new_addresses_and_can_move_back() {
    let mut cluster = Cluster::with_one_founder(5, true);
    cluster.start(&[1, 2, 3]);
    wait_for_members(&mut cluster, 2, &[(1, 1), (2, 2), (3, 3)], &[]);

    for port in [9095, 9093] {
        cluster.run_for(Duration::from_secs(1));

        let addresses: Vec<_> = (1..=3)
            .map(|id| (i32::from(id), (address_of(id).to_string(), port)))
            .collect();
        let servers: Vec<_> = addresses
            .iter()
            .map(|(_, (host, port))| format!("{host}:{port}"))
            .collect();
        (1..=3).for_each(|id| cluster.kill(id));

        for id in 1..=3 {
            let host = address_of(id);
            let servers = servers.join(",");
            let listeners = format!("listeners=PLAINTEXT://{host}:9092,CONTROLLER://{host}:{port}");
            cluster.reconfigure(
                id,
                &format!("\n{listeners}\ncontroller.quorum.bootstrap.servers={servers}\n"),
            );

            let disk = cluster.disk(id);
            let moves = stopped(disk)
                .plan_moves(&cluster.config(id), &addresses, &opener(disk))
                .unwrap();
            assert_eq!(
                moves.len(),
                3,
                "node {id} knows the voters at their former port"
            );

            stopped(disk).move_voters(&moves).unwrap();
        }

        cluster.start(&[1, 2, 3]);

        let file = Path::new("/data/__cluster_metadata-0/voter-addresses");
        cluster.wait_until("the log has the addresses", |it| {
            it.disks()
                .all(|(_, disk)| disk.facts(file).unwrap().is_none())
        });
    }
}
