//! Gives a cluster's folder in the bucket to the next generation. A repetition takes the generation after that.

use std::io::Write;
use std::sync::Arc;

use dohle_bucket::BucketError;
use dohle_config::TopicConfig;
use dohle_metadata::BucketClaim;
use dohle_protocol::Writer;
use dohle_tiering::backup::{Backup, BackupWriter, Subject};
use dohle_tiering::{OWNER_CHECK_INTERVAL, RemotePartition, Store, TieringError};

use super::{Plan, Request, Source, with_progress};

/// How often a write is repeated after a conflict with a last write of the former cluster, or with its own first
/// attempt.
const CONFLICTS_MAX: usize = 5;

/// Fences the former cluster, and returns what it has left.
pub(super) async fn take_over(
    source: &Source,
    defaults: &TopicConfig,
    request: &Request,
    out: &mut dyn Write,
) -> anyhow::Result<(BucketClaim, Plan)> {
    let least = source.metadata().await?.0.generation;
    let store = &despite_conflicts(async || {
        let (owner, version) = source.store().owner().await?;
        let folder = source.folder.clone();
        let generation = owner.max(least).saturating_add(1);
        let store = Store::new(
            Arc::clone(&source.bucket),
            BucketClaim {
                folder,
                generation,
                is_read_only: false,
            },
        );

        store.become_owner(version.as_ref()).await?;
        Ok(store)
    })
    .await?;

    writeln!(
        out,
        "The bucket has a new owner. Waiting {OWNER_CHECK_INTERVAL:?} for the former cluster to notice."
    )?;
    tokio::time::sleep(OWNER_CHECK_INTERVAL).await;

    // Writes that are still under way expect the former versions of manifests and backups.
    let partitions = source
        .partitions(out)
        .await?
        .into_iter()
        .map(|(topic, index)| store.partition(topic, index));
    let fences =
        partitions.map(|partition| despite_conflicts(async move || fence(&partition).await));
    with_progress("Fencing partitions", fences, out).await?;

    let names = store
        .bucket()
        .list(&store.key(Subject::OFFSETS))
        .await?
        .objects;
    let subjects = names
        .iter()
        .filter_map(|name| name.parse().ok().map(Subject::Offsets))
        .chain([Subject::Metadata]);
    let fences = Vec::from_iter(
        subjects.map(|it| despite_conflicts(async move || Backup::fence(store, it).await)),
    );
    with_progress("Fencing backups", fences.into_iter(), out).await?;

    let plan = Plan::read(source, defaults, false, out).await?;
    let generation = store.claim().generation;
    request.check(&plan)?;

    // These are the lowered offsets. The former ones would skip the new cluster's records in a later restore.
    let offsets = plan.offsets.iter().map(|(index, (taken_at_ms, saved))| {
        let mut content = Writer::new();
        saved.iter().for_each(|saved| saved.encode(&mut content));

        let backup = Backup {
            generation,
            position: 0,
            taken_at_ms: *taken_at_ms,
            content: content.into_bytes(),
        };

        despite_conflicts(async move || {
            BackupWriter::new(Subject::Offsets(*index), 0)
                .write(store, &backup)
                .await
        })
    });

    with_progress("Storing offsets", offsets, out).await?;
    Ok((store.claim().clone(), plan))
}

async fn fence(partition: &RemotePartition) -> Result<(), TieringError> {
    match partition.manifest().await {
        Ok(Some((mut manifest, version))) => partition
            .write_manifest(&mut manifest, Some(&version))
            .await
            .map(drop),
        // The plan reports damage.
        Ok(None) | Err(TieringError::Damaged(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn despite_conflicts<T>(
    write: impl AsyncFn() -> Result<T, TieringError>,
) -> Result<T, TieringError> {
    for _ in 0..CONFLICTS_MAX {
        match write().await {
            Err(TieringError::Bucket(BucketError::Conflict(_))) => {}
            other => return other,
        }
    }

    write().await
}
