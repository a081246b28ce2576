//! The faults that damage the files of one node. The other replicas must make up for them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use dohle_integration_tests::harness::cluster::copy_folder;
use dohle_integration_tests::harness::faults::Fault;
use dohle_integration_tests::harness::unless_ok;

use crate::run::Run;
use crate::topics::{COMPACTED, OF_FRANZ_GO, OF_STREAMS};

/// No client reads the old records of these topics. One that did could meet a flipped bit before a check does.
const DAMAGED_TOPICS: [&str; 3] = [OF_STREAMS.name, OF_FRANZ_GO.name, COMPACTED.name];

/// What happens to a segment.
#[derive(Debug, Clone, Copy)]
enum Damage {
    FlippedBit,
    LostFile,
    ShortenedFile,
}

impl Run {
    /// Damages one segment of some replicas while their node is shut down, and waits for the repairs.
    pub(crate) fn damage_segments(&mut self, id: i32) -> Result<()> {
        self.cluster.inject(&[id], &Fault::Stop)?;

        let mut details = Vec::new();
        for folder in sorted_entries(&self.cluster.disk(id))?
            .into_iter()
            .filter(|folder| is_damaged_topic(folder))
        {
            let segments = filled_segments(&folder)?;
            let Some(last) = segments.len().checked_sub(1) else {
                continue;
            };

            let (path, size_bytes) = &segments[usize::try_from(self.dice.roll(0..=last as u64))?];
            let position = self.dice.roll(0..=size_bytes - 1);
            let damage =
                self.dice
                    .pick(&[Damage::FlippedBit, Damage::LostFile, Damage::ShortenedFile]);
            apply(damage, path, position).with_context(|| format!("damage {}", path.display()))?;

            details.push(format!(
                "{damage:?} in {}",
                path.strip_prefix(self.cluster.disk(id))?.display()
            ));
        }

        self.announce(&format!("node {id}: {}", details.join(", ")));
        self.cluster.heal(&[id], &Fault::Stop)?;

        self.wait_until("the repairs", |run| {
            let check = |topic| run.cluster.tool(&format!("recover check --topic {topic}"));
            Ok(DAMAGED_TOPICS
                .into_iter()
                .find_map(|topic| unless_ok(check(topic))))
        })
    }

    /// Lets a node run for a while, and then start from a copy that its disk had before.
    pub(crate) fn restore_old_disk(&mut self, id: i32, seconds: u64) -> Result<()> {
        self.announce(&format!("node {id} goes back by {seconds} s"));

        let snapshot = self.cluster.nodes.folder().join("snapshot");
        self.cluster.inject(&[id], &Fault::Stop)?;
        copy_folder(&self.cluster.disk(id), &snapshot)?;
        self.cluster.heal(&[id], &Fault::Stop)?;
        self.wait_until_healthy()?;
        self.last(seconds)?;
        self.cluster.inject(&[id], &Fault::Kill)?;
        self.cluster.erase_disk(id)?;
        copy_folder(&snapshot, &self.cluster.disk(id))?;
        fs::remove_dir_all(&snapshot)?;

        self.cluster.heal(&[id], &Fault::Kill)
    }
}

fn apply(damage: Damage, path: &Path, position: u64) -> std::io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;

    match damage {
        Damage::FlippedBit => {
            let mut byte = [0];
            file.read_exact_at(&mut byte, position)?;
            file.write_all_at(&[byte[0] ^ 0x10], position)
        }
        Damage::LostFile => fs::remove_file(path),
        Damage::ShortenedFile => file.set_len(position),
    }
}

fn is_damaged_topic(folder: &Path) -> bool {
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    name.rsplit_once('-').is_some_and(|(topic, index)| {
        DAMAGED_TOPICS.contains(&topic) && index.parse::<i32>().is_ok()
    })
}

/// The segments of a partition that are not empty, with their sizes in bytes.
fn filled_segments(folder: &Path) -> Result<Vec<(PathBuf, u64)>> {
    let mut segments = Vec::new();
    for path in sorted_entries(folder)?
        .into_iter()
        .filter(|path| path.extension().is_some_and(|it| it == "log"))
    {
        if let size_bytes @ 1.. = fs::metadata(&path)?.len() {
            segments.push((path, size_bytes));
        }
    }

    Ok(segments)
}

fn sorted_entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}
