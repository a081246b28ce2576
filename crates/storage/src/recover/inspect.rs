//! `dohle recover inspect`: compares the metadata of stopped nodes.

use std::io::Write;
use std::path::PathBuf;

use anyhow::bail;
use chrono::DateTime;
use dohle_quorum::{MetadataOrigin, StoredMetadata};

use super::LockedNode;
use crate::{OpenStore, ownership};

/// The metadata in one folder.
struct Found {
    folder: PathBuf,
    node_id: i32,
    cluster_id: String,
    metadata: StoredMetadata,
}

impl Found {
    /// Whether this metadata makes `other` unnecessary.
    fn supersedes(&self, other: &Self) -> bool {
        let (own, others) = (self.metadata.image.founding_state(), other.metadata.image.founding_state());
        // A controller can be rebuilt in place.
        let rank = |it: &Self| (it.metadata.position(), it.metadata.origin != MetadataOrigin::BrokerCopy, -it.node_id);
        self.cluster_id == other.cluster_id
            && if own.conflicts_with(others) { own.replaces(others) } else { rank(self) > rank(other) }
    }
}

/// Describes each folder, and names the one with the latest metadata.
///
/// # Errors
/// If a folder cannot be read, or none has metadata. The others have been described by then.
pub(super) fn inspect(folders: &[PathBuf], open_store: OpenStore<'_>, out: &mut dyn Write) -> anyhow::Result<()> {
    let (mut found, mut unread) = (Vec::new(), 0);
    for folder in folders {
        let read = ownership::keep(folder, || {
            let locked = LockedNode::open(folder)?;
            let (node_id, cluster_id) = (locked.directory.meta().node_id, locked.node.cluster_id.clone());
            let metadata = locked.node.metadata(open_store)?;
            writeln!(out, "{}: node {node_id} of cluster {cluster_id}", folder.display())?;
            let Some(metadata) = metadata else { return Ok(writeln!(out, "  It has no metadata.")?) };
            describe(&metadata, out)?;
            found.push(Found { folder: folder.clone(), node_id, cluster_id, metadata });
            Ok(())
        });
        if let Err(error) = read {
            writeln!(out, "{} cannot be read: {error:#}", folder.display())?;
            unread += 1;
        }
    }
    let latest: Vec<_> = found.iter().filter(|it| !found.iter().any(|other| other.supersedes(it))).collect();
    writeln!(out)?;
    match latest[..] {
        [] => {
            bail!("none of these folders has metadata that can be read: inspect the other controllers and the brokers")
        }
        [first, ..]
            if latest
                .iter()
                .all(|it| it.node_id == first.node_id && it.metadata.position() == first.metadata.position()) =>
        {
            recommend(first, found.len(), out)?;
        }
        _ => {
            writeln!(
                out,
                "These folders belong to different clusters or foundings. Choose the one that has your topics:"
            )?;
            for Found { folder, node_id, metadata, .. } in latest {
                writeln!(out, "  {}: node {node_id} (topics: {})", folder.display(), metadata.image.topic_count())?;
            }
        }
    }
    if unread > 0 {
        bail!("{unread} of the folders cannot be read, and may have later metadata");
    }
    Ok(())
}

fn recommend(
    Found { folder, node_id, metadata, .. }: &Found,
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
            format!("a stopped controller: dohle recover rebuild --config FILE --from {}", folder.display())
        }
        _ => format!("node {node_id}: dohle recover rebuild --config FILE"),
    };
    writeln!(out, "If the majority of the voters is lost for good, run this for {from}")
}

/// Prints indented lines about metadata.
pub(super) fn describe(metadata: &StoredMetadata, out: &mut dyn Write) -> std::io::Result<()> {
    let StoredMetadata { origin, image, epoch, decided_at_ms, voters } = metadata;
    match origin {
        MetadataOrigin::Log => writeln!(out, "  It has the log of a controller, with the voters {voters:?}.")?,
        MetadataOrigin::Snapshot(reason) => {
            writeln!(out, "  It has only a snapshot, because its log cannot be read: {reason}")?
        }
        MetadataOrigin::BrokerCopy => writeln!(out, "  It has a broker's copy of the metadata.")?,
    }
    let time = DateTime::from_timestamp_millis(*decided_at_ms).filter(|_| *decided_at_ms > 0);
    let time = time.map_or("an unknown time".to_owned(), |time| time.format("%Y-%m-%d %H:%M:%S UTC").to_string());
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
