//! The power fails at every write of a command. At most one program starts afterwards, and repeating the command
//! completes the work.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_seams::Disk;
use dohle_seams::simulated::SimulatedDisk;

use super::kraft::KafkaVoter;
use super::{Cluster, files};
use crate::store::folder::Owner;
use crate::tests::{Machine, copy_of, simulate};
use crate::{ReleasedLog, has_metadata_log};

/// The files that the owner of the folder reads.
fn owned_files(disk: &SimulatedDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let folder = Machine::folder();
    let mut files = files(disk, &folder);
    files.retain(|path, _| {
        path.parent() == Some(&folder) || path.starts_with(folder.join("quorum"))
    });

    // What an interrupted replacement of a file leaves.
    files.retain(|path, _| path.extension().is_none_or(|extension| extension != "tmp"));
    files
}

/// A copy of a disk in which everything is durable.
fn durable_copy(disk: &SimulatedDisk, seed: u64) -> Arc<SimulatedDisk> {
    let copy = copy_of(disk, seed);
    for path in files(&copy, Path::new("/data")).keys() {
        path.ancestors()
            .skip(1)
            .for_each(|folder| copy.sync_directory(folder).unwrap());
    }

    copy
}

/// Runs a command on copies of the disk of node 1, and returns the owners that the interruptions have left.
fn interrupt(
    cluster: &mut Cluster,
    command: &dyn Fn(&Cluster) -> Result<(), String>,
) -> Vec<Owner> {
    let before = cluster.disk(1);
    let first_owner = cluster.owner(1);
    cluster.machines.get_mut(&1).unwrap().disk = durable_copy(&before, 0);
    command(cluster).unwrap();

    let expected = owned_files(&cluster.disk(1));
    let last_owner = cluster.owner(1);
    let mut owners = Vec::new();
    for writes in 0.. {
        let disk = durable_copy(&before, writes);
        cluster.machines.get_mut(&1).unwrap().disk = Arc::clone(&disk);
        disk.fail_after(Some(writes));

        let result = command(cluster);
        disk.fail_after(None);
        disk.power_loss();

        let owner = cluster.owner(1);
        let kafka_starts = KafkaVoter::load(&disk).is_some();
        let dohle_starts = has_metadata_log(&*disk, Path::new("/data")).is_ok();
        assert_eq!(
            (kafka_starts, dohle_starts),
            (owner == Owner::Kafka, owner == Owner::Dohle),
            "after {writes} writes"
        );

        if owner == first_owner && owner != last_owner {
            assert_eq!(
                owned_files(&disk),
                owned_files(&before),
                "after {writes} writes"
            );
        }

        if owner != last_owner || first_owner == last_owner {
            assert!(
                result.is_err() || first_owner == last_owner,
                "success was reported after {writes} writes"
            );
            command(cluster).unwrap();
        }

        assert_eq!(owned_files(&disk), expected, "after {writes} writes");

        owners.push(owner);

        if result.is_ok() {
            break;
        }
    }

    owners.dedup();
    owners
}

const RELEASE: [Owner; 3] = [Owner::Dohle, Owner::Releasing, Owner::Kafka];

#[test]
fn adoption_and_release_of_an_unchanged_voter_survive_every_power_failure() {
    for (is_dynamic, has_checkpoint) in [(false, false), (true, true)] {
        simulate(1, async {
            let mut cluster = Cluster::new(1, 3, is_dynamic, Arc::default());
            cluster.commit().await;

            if has_checkpoint {
                cluster.kraft.voters.get_mut(&1).unwrap().take_checkpoint();
                cluster.commit().await;
            }

            cluster.stop(1).await;
            let kafkas = files(&cluster.disk(1), &Machine::folder());
            assert_eq!(
                interrupt(&mut cluster, &|cluster| cluster.adopt(1)),
                [Owner::Kafka, Owner::Adopting, Owner::Dohle]
            );
            assert_eq!(
                interrupt(&mut cluster, &|cluster| cluster.release(1).map(drop)),
                RELEASE
            );
            assert_eq!(
                owned_files(&cluster.disk(1)),
                kafkas,
                "Apache Kafka gets its own files, and its own vote"
            );
        });
    }
}

#[test]
fn release_with_a_checkpoint_survives_every_power_failure() {
    simulate(2, async {
        let mut cluster = Cluster::new(2, 3, true, Arc::default());
        cluster.commit().await;
        cluster.convert(1).await;
        cluster.convert(2).await;
        cluster.commit().await;
        cluster.stop(1).await;

        let release = |cluster: &Cluster| {
            let log = cluster.release(1)?;
            assert!(
                log.is_none_or(|log| log == ReleasedLog::Checkpoint { dropped: 0 }),
                "{log:?}"
            );

            Ok(())
        };

        assert_eq!(interrupt(&mut cluster, &release), RELEASE);

        // The third voter has never left, and gets the checkpoint.
        cluster.start(1).await;
        cluster.commit().await;
    });
}

#[test]
fn finalization_survives_every_power_failure() {
    simulate(3, async {
        let mut cluster = Cluster::converted(3).await;
        cluster.register_all(&[]).await;
        cluster.stop(1).await;
        assert_eq!(
            interrupt(&mut cluster, &|cluster| cluster.finalize(1)),
            [Owner::Dohle]
        );
        assert_eq!(
            cluster
                .disk(1)
                .facts(&Machine::folder().join("kafka"))
                .unwrap(),
            None
        );

        cluster.start(1).await;
        cluster.stop(2).await;
        cluster.commit().await;
        assert!(cluster.dohle[&1].0.service().way_back().is_none());
    });
}
