//! `dohle recover inspect`: compares the metadata of stopped nodes.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::bail;
use chrono::DateTime;
use dohle_quorum::{MetadataOrigin, StoredMetadata};
use serde_json::{Value, json};

use super::{LockedNode, Machine};
use crate::ownership;

/// The metadata in one folder, or in a broker's copy that was set aside.
struct Found {
    folder: PathBuf,
    node_id: i32,
    cluster_id: String,
    metadata: StoredMetadata,
}

impl Found {
    /// Whether this metadata makes `other` unnecessary.
    fn supersedes(&self, other: &Self) -> bool {
        let own = self.metadata.image.founding_state();
        let others = other.metadata.image.founding_state();

        // A controller can be rebuilt in place.
        let rank = |it: &Self| {
            (
                it.metadata.position(),
                it.metadata.origin != MetadataOrigin::BrokerCopy,
                -it.node_id,
            )
        };

        self.cluster_id == other.cluster_id
            && if own.conflicts_with(others) {
                own.replaces(others)
            } else {
                rank(self) > rank(other)
            }
    }

    fn as_json(&self, is_set_aside: bool, is_latest: bool) -> Value {
        let StoredMetadata {
            origin,
            image,
            epoch,
            decided_at_ms,
            ..
        } = &self.metadata;

        json!({
            "path": self.folder.to_string_lossy(),
            "node_id": self.node_id,
            "cluster_id": self.cluster_id,
            "origin": match origin {
                MetadataOrigin::Log => "log",
                MetadataOrigin::Snapshot(_) => "snapshot",
                MetadataOrigin::BrokerCopy => "broker",
            },
            "epoch": epoch,
            "offset": image.metadata_offset(),
            "changed_at_ms": (*decided_at_ms > 0).then_some(decided_at_ms),
            "topic_count": image.topic_count(),
            "is_set_aside": is_set_aside,
            "is_latest": is_latest,
        })
    }
}

/// What was found in all folders.
#[derive(Default)]
struct Findings {
    /// The metadata that the nodes would start with.
    current: Vec<Found>,
    /// What earlier recoveries have set aside. It was given up on purpose or by mistake, so it is only offered.
    set_aside: Vec<Found>,
}

impl Findings {
    /// Describes the metadata of one node, and adds it.
    ///
    /// # Errors
    /// If its current metadata cannot be read.
    fn read(
        &mut self,
        folder: &Path,
        machine: &Machine<'_>,
        out: &mut dyn Write,
    ) -> anyhow::Result<()> {
        let LockedNode { directory, node } = &LockedNode::open(&machine.disk, folder, &[])?;
        let node_id = directory.meta().node_id;
        let found = |folder, metadata| Found {
            folder,
            node_id,
            cluster_id: node.cluster_id.clone(),
            metadata,
        };

        writeln!(
            out,
            "{}: node {node_id} of cluster {}",
            folder.display(),
            node.cluster_id
        )?;

        let current = node.metadata(machine.open_store);
        match &current {
            Ok(Some(metadata)) => describe(metadata, out)?,
            Ok(None) => writeln!(out, "  It has no metadata.")?,
            // It is reported last, because what was set aside matters all the more.
            Err(_) => {}
        }

        for path in node.set_aside_paths()? {
            match node.set_aside_metadata(&path, machine.open_store) {
                Ok(Some(metadata)) => {
                    writeln!(out, "{}: set aside by a recovery", path.display())?;
                    describe(&metadata, out)?;
                    self.set_aside.push(found(path, metadata));
                }
                Ok(None) => {}
                Err(error) => writeln!(
                    out,
                    "{}: set aside by a recovery, and cannot be read: {error}",
                    path.display()
                )?,
            }
        }

        self.current
            .extend(current?.map(|metadata| found(folder.to_owned(), metadata)));
        Ok(())
    }

    /// What was set aside, and is not superseded by anything else.
    fn latest_set_aside(&self) -> Vec<&Found> {
        let all = || self.current.iter().chain(&self.set_aside);
        self.set_aside
            .iter()
            .filter(|it| !all().any(|other| other.supersedes(it)))
            .collect()
    }
}

/// Describes each folder, and names the one with the latest metadata. `json_out` gets the same as JSON.
///
/// # Errors
/// If a folder cannot be read, or none has metadata. The others have been described by then.
pub(super) fn inspect(
    folders: &[PathBuf],
    machine: &Machine<'_>,
    out: &mut dyn Write,
    json_out: Option<&mut dyn Write>,
) -> anyhow::Result<()> {
    let mut findings = Findings::default();
    let mut unread = Vec::new();
    for folder in folders {
        if let Err(error) = ownership::keep(folder, || findings.read(folder, machine, out)) {
            writeln!(out, "{} cannot be read: {error:#}", folder.display())?;
            unread.push(json!({ "path": folder.to_string_lossy(), "error": format!("{error:#}") }));
        }
    }

    let found = &findings.current;
    let set_aside = findings.latest_set_aside();
    let latest: Vec<_> = found
        .iter()
        .filter(|it| !found.iter().any(|other| other.supersedes(it)))
        .collect();

    if let Some(json_out) = json_out {
        let is_among =
            |all: &[&Found], it: &Found| all.iter().any(|other| other.folder == it.folder);
        let current = found
            .iter()
            .map(|it| it.as_json(false, is_among(&latest, it)));

        let former = findings
            .set_aside
            .iter()
            .map(|it| it.as_json(true, is_among(&set_aside, it)));
        writeln!(
            json_out,
            "{:#}",
            json!({ "metadata": Value::from_iter(current.chain(former)), "unreadable": unread })
        )?;
    }

    writeln!(out)?;

    match latest[..] {
        [] if !set_aside.is_empty() => writeln!(out, "None of these nodes has metadata in use.")?,
        [] => {
            bail!(
                "none of these folders has metadata that can be read: inspect the other controllers and the brokers"
            )
        }
        [first, ..]
            if latest.iter().all(|it| {
                it.node_id == first.node_id && it.metadata.position() == first.metadata.position()
            }) =>
        {
            recommend(first, found.len(), out)?;
        }
        _ => {
            writeln!(
                out,
                "These folders belong to different clusters or foundings. Choose the one that has your topics:"
            )?;

            for Found {
                folder,
                node_id,
                metadata,
                ..
            } in latest
            {
                writeln!(
                    out,
                    "  {}: node {node_id} (topics: {})",
                    folder.display(),
                    metadata.image.topic_count()
                )?;
            }
        }
    }

    if !set_aside.is_empty() {
        writeln!(
            out,
            "Metadata was set aside that may be the latest. If that was a mistake, run one of these for a stopped controller:"
        )?;

        for Found { folder, .. } in set_aside {
            writeln!(
                out,
                "  dohle recover rebuild --config FILE --from {}",
                folder.display()
            )?;
        }
    }

    if !unread.is_empty() {
        bail!(
            "{} of the folders cannot be read, and may have later metadata",
            unread.len()
        );
    }

    Ok(())
}

fn recommend(
    Found {
        folder,
        node_id,
        metadata,
        ..
    }: &Found,
    count: usize,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    if metadata.image.topic_count() == 0 {
        return writeln!(
            out,
            "This metadata has no topics. Empty controllers may have founded it: inspect the other nodes."
        );
    }

    if count > 1 {
        writeln!(out, "Node {node_id} has the latest metadata.")?;
    }

    writeln!(
        out,
        "Compare with all other nodes of the same founding: the highest epoch counts, then the highest offset."
    )?;

    let from = match metadata.origin {
        MetadataOrigin::BrokerCopy => {
            format!(
                "a stopped controller: dohle recover rebuild --config FILE --from {}",
                folder.display()
            )
        }
        _ => format!("node {node_id}: dohle recover rebuild --config FILE"),
    };

    writeln!(
        out,
        "If the majority of the voters is lost for good, run this for {from}"
    )
}

/// Prints indented lines about metadata.
pub(super) fn describe(metadata: &StoredMetadata, out: &mut dyn Write) -> std::io::Result<()> {
    let StoredMetadata {
        origin,
        image,
        epoch,
        decided_at_ms,
        voters,
    } = metadata;

    match origin {
        MetadataOrigin::Log => writeln!(
            out,
            "  It has the log of a controller, with the voters {voters:?}."
        )?,
        MetadataOrigin::Snapshot(reason) => writeln!(
            out,
            "  It has only a snapshot, because its log cannot be read: {reason}"
        )?,
        MetadataOrigin::BrokerCopy => writeln!(out, "  It has a broker's copy of the metadata.")?,
    }

    let time = match DateTime::from_timestamp_millis(*decided_at_ms) {
        Some(time) if *decided_at_ms > 0 => time.format("%Y-%m-%d %H:%M:%S UTC").to_string(),
        _ => "an unknown time".to_owned(),
    };
    writeln!(
        out,
        "  The metadata ends in epoch {epoch} at offset {}, and last changed at {time}.",
        image.metadata_offset()
    )?;

    writeln!(
        out,
        "  It belongs to {} (brokers: {}, topics: {}, partitions: {}).",
        image.founding_state(),
        image.brokers().count(),
        image.topic_count(),
        image.partitions().count()
    )
}
