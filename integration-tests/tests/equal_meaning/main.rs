//! Kafka's records mean the same to Dohle: the translation of a controller's log equals each checkpoint that the
//! controller itself has written, epochs included.
//!
//! The folders in `recorded` come from the live test: `STEPS=600 RECORD_TO=folder make equal-meaning`.

mod administration;
mod connection;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use dohle_integration_tests::nodes::{self, Quorum};
use dohle_metadata::Image;
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::records::metadata::{MetadataRecord, PartitionChangeRecord};
use dohle_quorum::{METADATA_FOLDER, Translator};

use self::administration::Administration;

const RELEASES: [&str; 3] = ["3.9", "4.3", "4.4"];
/// How often the controller is started in one run. It is killed and stopped in turn.
const LIVES: u64 = 3;

const SETTINGS: &str = "metadata.log.max.record.bytes.between.snapshots=8000
broker.session.timeout.ms=1500
broker.heartbeat.interval.ms=500
controller.quorum.append.linger.ms=0
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS";

fn batches_of(path: &Path) -> Result<Vec<Bytes>> {
    let mut bytes = Bytes::from(fs::read(path)?);
    let mut batches = Vec::new();
    while let Some(header) = BatchHeader::decode_complete(&bytes)? {
        batches.push(bytes.split_to(header.size_bytes()));
    }

    Ok(batches)
}

fn files_in(folder: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|it| it == extension));
    paths.sort();
    Ok(paths)
}

/// The records of an image, without what Kafka's checkpoints do not keep: the order of sets, and the epochs of
/// unregistered brokers.
fn contents(image: &Image) -> Vec<MetadataRecord> {
    let mut records = image.to_records();
    records.retain_mut(|record| match record {
        MetadataRecord::RegisterBroker(broker) => {
            broker.log_dirs.sort();
            !broker.end_points.is_empty()
        }
        other => !matches!(other, MetadataRecord::UnregisterBroker(_)),
    });

    records
}

fn ensure_equal(ours: &Image, kafkas: &Image) -> Result<()> {
    let offset = kafkas.metadata_offset();
    let ours = contents(ours);
    let kafkas = contents(kafkas);
    let only_in = |one: &[MetadataRecord], other: &[MetadataRecord]| -> Vec<MetadataRecord> {
        one.iter()
            .filter(|record| !other.contains(record))
            .cloned()
            .collect()
    };

    ensure!(
        ours == kafkas,
        "at {offset}, we have {:?}, Kafka has {:?}",
        only_in(&ours, &kafkas),
        only_in(&kafkas, &ours)
    );

    Ok(())
}

/// Compares each checkpoint with the translation of the whole log, and with that of the checkpoint before and the log
/// since. Compares the `observed` images with the former, too. Returns the number of checkpoints.
fn compare(folder: &Path, observed: &BTreeMap<i64, Image>) -> Result<usize> {
    let mut checkpoints = BTreeMap::new();
    for path in files_in(folder, "checkpoint")? {
        let name = path
            .file_stem()
            .and_then(|name| name.to_str()?.split_once('-'));
        let (end_offset, epoch) = name.context("a checkpoint is named after its end")?;
        let checkpoint =
            Translator::from_checkpoint(end_offset.parse()?, epoch.parse()?, &batches_of(&path)?)?;
        checkpoints
            .extend((checkpoint.end_offset() > 0).then(|| (checkpoint.end_offset(), checkpoint)));
    }

    let count = checkpoints.len();
    let mut translators = [Translator::default(), Translator::default()];
    for segment in files_in(folder, "log")? {
        for batch in batches_of(&segment)? {
            translators
                .iter_mut()
                .try_for_each(|translator| translator.translate(&batch).map(drop))?;

            let end_offset = translators[0].end_offset();
            if let Some(image) = observed.get(&(end_offset - 1)) {
                ensure_equal(image, translators[0].image()).context("the observer's image")?;
            }

            if let Some(checkpoint) = checkpoints.remove(&end_offset) {
                for ours in &translators {
                    ensure_equal(ours.image(), checkpoint.image())?;
                    ensure!(ours.epoch() == checkpoint.epoch() && ours.lowered().is_empty());
                }
                translators[1] = checkpoint;
            }
        }
    }

    ensure!(
        checkpoints.is_empty(),
        "no batch ends at {:?}",
        checkpoints.keys()
    );

    Ok(count)
}

/// Cargo runs tests in the folder of their package.
fn recorded(release: &str) -> PathBuf {
    Path::new("tests/equal_meaning/recorded").join(release)
}

#[test]
fn recorded_logs_mean_what_their_checkpoints_say() -> Result<()> {
    for release in RELEASES {
        ensure!(compare(&recorded(release), &BTreeMap::new()).context(release)? >= 3);
    }

    Ok(())
}

/// The comparison would prove little without the one record to which Dohle's own replay gives another effect.
#[test]
fn recorded_logs_clear_the_eligible_replicas_of_a_partition_without_isr() -> Result<()> {
    let mut cleared = 0;
    for release in RELEASES {
        let mut translator = Translator::default();
        for batch in batches_of(&files_in(&recorded(release), "log")?[0])? {
            let translated = translator
                .translate(&batch)?
                .context("the log has each offset once")?;
            let offline = translated
                .change
                .from
                .partitions()
                .filter(|(_, _, partition)| partition.isr.is_empty());
            let clearings = offline.map(|(topic, index, _)| PartitionChangeRecord {
                topic_id: topic.id.0,
                partition_id: index.0,
                eligible_leader_replicas: Some(Vec::new()),
                last_known_elr: Some(Vec::new()),
                ..Default::default()
            });

            cleared += clearings
                .filter(|record| translated.records.contains(&record.clone().into()))
                .count();
        }
    }

    ensure!(cleared > 0);

    Ok(())
}

fn number(variable: &str, default: u64) -> Result<u64> {
    std::env::var(variable).map_or(Ok(default), |value| {
        value.parse().context(variable.to_owned())
    })
}

/// Odd seeds have a dynamic quorum.
fn administer(release: &str, seed: u64, steps: u64) -> Result<()> {
    let kafka = nodes::kafka_release(release)?;
    let quorum = if seed % 2 == 1 {
        Quorum::Dynamic
    } else {
        Quorum::Static
    };
    let mut nodes = nodes::separate(1, 0)?
        .quorum(quorum)
        .each(|node| node.program = kafka.clone())
        .settings(SETTINGS)
        .format()?;
    let controller = nodes.iter().next().context("there is a controller")?;

    let id = controller.id;
    let address = controller.listener("CONTROLLER")?.address();
    let mut administration = Administration::new(seed);
    for life in 0..LIVES {
        nodes.start(id)?;
        administration
            .run(&address, steps / LIVES)
            .with_context(|| nodes.last_words())?;

        if life % 2 == 1 {
            nodes[id].kill()
        } else {
            nodes[id].stop()?
        }
    }

    let folder = nodes[id].data().join(METADATA_FOLDER);

    if let Some(copies) = std::env::var_os("RECORD_TO") {
        let copy = Path::new(&copies).join(release);
        fs::create_dir_all(&copy)?;

        for path in [files_in(&folder, "log")?, files_in(&folder, "checkpoint")?].concat() {
            fs::copy(
                &path,
                copy.join(path.file_name().context("a file has a name")?),
            )?;
        }
    }

    ensure!(
        compare(&folder, &administration.observed)? >= 3,
        "Kafka has written too few checkpoints"
    );

    Ok(())
}

/// `SEED` and `STEPS` choose the administration. `RECORD_TO` names a folder for copies of the logs.
#[test]
#[ignore = "starts a JVM four times for each release"]
fn live_kafkas_mean_the_same_after_random_administration_and_failures() -> Result<()> {
    let seed = number("SEED", 0)?;
    let steps = number("STEPS", 3000)?;
    for (release, seed) in RELEASES.into_iter().zip(seed..) {
        administer(release, seed, steps)
            .with_context(|| format!("Kafka {release}, seed {seed}"))?;
    }

    Ok(())
}
