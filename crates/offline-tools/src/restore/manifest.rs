//! `dohle recover manifest` rebuilds the manifest of a partition from the segments that its folder has.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use dohle_config::TopicConfig;
use dohle_metadata::BucketClaim;
use dohle_model::{PartitionIndex, TopicId};
use dohle_tiering::{Manifest, RebuiltManifest, RemotePartition, SegmentId, Store, StoredSegment};

use super::command::{OpenBucket, confirm, find};
use super::{Source, plan, with_progress};
use crate::Terminal;

/// The most segments or gaps that are named in one line.
const NAMED_MAX: usize = 10;

/// The options of `dohle recover manifest`.
#[derive(Debug, Args)]
pub struct ManifestOptions {
    /// Configuration file of a broker, which names the bucket. The cluster may be running
    #[arg(long, short, value_name = "FILE")]
    pub config: PathBuf,

    /// Folder of the cluster, if the bucket has several
    #[arg(long, value_name = "FOLDER", allow_hyphen_values = true)]
    from: Option<String>,

    /// Name or id of the topic
    #[arg(long, value_name = "TOPIC", allow_hyphen_values = true)]
    topic: String,

    /// Its partition
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(0..))]
    partition: i32,

    /// Leave out these segments, separated by commas. A leader will delete them
    #[arg(long, value_name = "SEGMENT", value_delimiter = ',', value_parser = segment)]
    without: Vec<SegmentId>,

    /// Do not ask for a confirmation
    #[arg(long, short)]
    yes: bool,

    /// Only show the plan
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

fn segment(text: &str) -> Result<SegmentId, &'static str> {
    SegmentId::parse(text.trim())
        .ok_or("expected the name of a segment's folder, such as 00000000000000000040-2-5f3a9c01")
}

/// Runs the command. `defaults` are those in the broker's file.
///
/// # Errors
/// If it is refused, or the bucket fails. The message is for the user.
pub async fn rebuild_manifest(
    options: &ManifestOptions,
    defaults: &TopicConfig,
    open_bucket: OpenBucket<'_>,
    terminal: &mut Terminal<'_>,
) -> anyhow::Result<()> {
    let source = find(options.from.as_deref(), open_bucket).await?;
    let topic_id = topic_id(&source, &options.topic).await?;
    let generation = source.store().owner().await?.0;
    let claim = BucketClaim {
        folder: source.folder.clone(),
        generation,
        is_read_only: false,
    };
    let store = Store::new(Arc::clone(&source.bucket), claim);
    let remote = &store.partition(topic_id, PartitionIndex(options.partition));

    // Read first, so that the write fails if a leader lists or deletes a segment meanwhile.
    let present = store.bucket().get(&remote.manifest_key()).await?;
    let former = present
        .as_ref()
        .map(|object| Manifest::decode(&object.bytes));

    let out = &mut *terminal.out;
    let stored = read_segments(remote, &options.without, out).await?;
    let incomplete: Vec<_> = stored
        .iter()
        .filter(|it| !it.is_complete)
        .map(|it| it.segment.id)
        .collect();

    let RebuiltManifest { mut manifest, redundant } = RebuiltManifest::of(stored).map_err(|ambiguity| {
        anyhow!(
            "{ambiguity}. After an unclean election, the running cluster has the later one. Leave out the other with \
             --without, and repeat the command"
        )
    })?;

    manifest.is_backup = matches!(&former, Some(Some(it)) if it.is_backup)
        || is_compacted(&source, topic_id, defaults).await;

    if manifest.is_backup {
        check_one_backup(&manifest, &redundant)?;
    }

    if let Some(Some(former)) = &former {
        succeed(&mut manifest, former);
    }

    match &former {
        None => writeln!(out, "{} is missing.", remote.manifest_key())?,
        Some(None) => writeln!(out, "{} is damaged.", remote.manifest_key())?,
        Some(Some(former)) => {
            writeln!(out, "{} lists {}.", remote.manifest_key(), content(former))?
        }
    }

    writeln!(out, "The new manifest will list {}.", content(&manifest))?;

    if manifest.offsets.start.0 > 0 && !manifest.is_backup {
        writeln!(
            out,
            "A leader deletes any records before offset {}, also on the disks.",
            manifest.offsets.start
        )?;
    }

    let gaps = manifest
        .segments_in(manifest.offsets.clone())
        .filter_map(Result::err);
    let gaps: Vec<_> = gaps
        .map(|gap| format!("{} to {}", gap.start, gap.end.plus(-1)))
        .collect();
    show(
        out,
        "No segment has these offsets, so their readers get an error",
        &gaps,
    )?;

    let incomplete: Vec<_> = incomplete
        .into_iter()
        .filter(|id| !redundant.contains(id))
        .collect();
    show(
        out,
        "These segments have missing or damaged objects",
        &incomplete,
    )?;

    show(
        out,
        "These segments only repeat others, and a leader will delete them",
        &redundant,
    )?;
    writeln!(
        out,
        "It may list records that were deleted. A running leader unlists those again, but a restore brings them back."
    )?;

    if options.dry_run {
        return Ok(writeln!(out, "Nothing was changed.")?);
    }

    if !options.yes {
        confirm(terminal, "write it")?;
    }

    if let Some(object) = &present {
        let copy = store.key(&format!("kept/manifests/{topic_id}.{}", options.partition));
        store
            .writable()
            .await?
            .put(&copy, object.bytes.clone())
            .await?;
        writeln!(terminal.out, "Copied the former manifest to {copy}.")?;
    }

    let written = remote
        .write_manifest(
            &mut manifest,
            present.as_ref().map(|object| &object.version),
        )
        .await;

    written.context("cannot write the manifest; repeat the command")?;
    Ok(writeln!(
        terminal.out,
        "Wrote the manifest. A running leader takes it over by itself."
    )?)
}

/// Keeps what only the former manifest knows.
pub(super) fn succeed(manifest: &mut Manifest, former: &Manifest) {
    // Otherwise, a replaced leader could write it again.
    manifest.leader_epoch = manifest.leader_epoch.max(former.leader_epoch);
    manifest.write_count = former.write_count;

    // If the first segments are lost, a later start would make the replicas delete their copies, too.
    if !manifest.is_backup {
        manifest.offsets.start = manifest.offsets.start.min(former.offsets.start);
    }
}

pub(super) async fn is_compacted(
    source: &Source,
    topic_id: TopicId,
    defaults: &TopicConfig,
) -> bool {
    let Ok((.., image)) = source.metadata().await else {
        return false;
    };
    image
        .topic_by_id(topic_id)
        .is_some_and(|topic| plan::is_compacted(&image, topic, defaults))
}

/// Refuses the segments of several backups, which might fit together by their offsets, and still lack tombstones.
fn check_one_backup(manifest: &Manifest, redundant: &[SegmentId]) -> anyhow::Result<()> {
    let overlapping = manifest
        .segments
        .iter()
        .filter(|it| it.offsets.start != it.id.base_offset)
        .map(|it| it.id);
    let Some(first) = overlapping.chain(redundant.iter().copied()).min() else {
        return Ok(());
    };

    Err(anyhow!(
        "the topic is compacted, and {first} overlaps another segment, so they belong to several backups, and a mixture \
         could bring back deleted keys. If the partition's leader runs, delete the manifest, so that it makes a new \
         backup. Otherwise, find the segment with the first offset that the bucket has received last, and leave out all \
         that it has received before that one, with --without"
    ))
}

async fn topic_id(source: &Source, topic: &str) -> anyhow::Result<TopicId> {
    if let Ok(id) = topic.parse().map(TopicId)
        && source.store().stored_topics().await?.contains(&id)
    {
        return Ok(id);
    }

    let (.., image) = source
        .metadata()
        .await
        .context("cannot look up the topic; name it by its id")?;
    let found = image
        .topic(topic)
        .with_context(|| format!("the backup of the metadata has no topic {topic}"))?;
    Ok(found.id)
}

async fn read_segments(
    remote: &RemotePartition,
    without: &[SegmentId],
    out: &mut dyn Write,
) -> anyhow::Result<Vec<StoredSegment>> {
    let mut ids = remote.stored_segments().await?;
    if let Some(unknown) = without.iter().find(|id| !ids.contains(id)) {
        return Err(anyhow!("the partition has no segment {unknown}"));
    }

    ids.retain(|id| !without.contains(id));

    let found = with_progress(
        "Reading segments",
        ids.iter().map(|id| remote.stored_segment(*id)),
        out,
    )
    .await?;

    let unusable: Vec<_> = ids
        .iter()
        .zip(&found)
        .filter(|(_, found)| found.is_none())
        .map(|(id, _)| *id)
        .collect();

    show(
        out,
        "These segments have no index or no records, and a leader will delete them",
        &unusable,
    )?;

    ensure!(
        unusable.len() < ids.len(),
        "there is no usable segment beside {}",
        remote.manifest_key()
    );

    Ok(found.into_iter().flatten().collect())
}

fn content(manifest: &Manifest) -> String {
    match manifest.segments.len() {
        0 => "no segment".to_owned(),
        count => {
            let noun = if count == 1 { "segment" } else { "segments" };
            format!(
                "the offsets {} to {} in {count} {noun}",
                manifest.offsets.start,
                manifest.offsets.end.plus(-1)
            )
        }
    }
}

/// Writes a line that names the first of the items, unless there are none.
fn show(out: &mut dyn Write, heading: &str, items: &[impl ToString]) -> std::io::Result<()> {
    let named: Vec<_> = items
        .iter()
        .take(NAMED_MAX)
        .map(ToString::to_string)
        .collect();

    match items.len().saturating_sub(NAMED_MAX) {
        _ if items.is_empty() => Ok(()),
        0 => writeln!(out, "{heading}: {}", named.join(", ")),
        more => writeln!(out, "{heading}: {}, and {more} more", named.join(", ")),
    }
}
