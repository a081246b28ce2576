//! Finds the folders of clusters in a bucket, and those of their partitions.

use std::io::Write;
use std::sync::Arc;

use anyhow::{Context, bail};
use dohle_bucket::Bucket;
use dohle_metadata::dohle_state::PartitionKey;
use dohle_metadata::remote_storage::cluster_folder;
use dohle_metadata::{BucketClaim, Image};
use dohle_model::{PartitionIndex, Uuid};
use dohle_tiering::backup::{Backup, Subject, decode_metadata};
use dohle_tiering::{Store, TieringError};

use super::patient_bucket::PatientBucket;
use super::report::time;
use super::with_progress;

/// The folder of one cluster in a bucket.
#[derive(Clone, Debug)]
pub struct Source {
    pub(super) bucket: Arc<dyn Bucket>,
    pub(super) folder: String,
}

impl Source {
    /// Finds the only cluster, or the one that `from` names by its folder or by the first part of that.
    ///
    /// # Errors
    /// If the bucket fails, or there is not exactly one such cluster. The message then lists all.
    pub async fn find(bucket: Arc<dyn Bucket>, from: Option<&str>) -> anyhow::Result<Self> {
        let bucket: Arc<dyn Bucket> = Arc::new(PatientBucket(bucket));
        let source = |folder| Self {
            bucket: Arc::clone(&bucket),
            folder,
        };

        let failure = || {
            format!(
                "cannot search {bucket}; if only a part of it is readable, name that with --from"
            )
        };
        let clusters = match from.map(|from| from.trim_matches('/').to_owned()) {
            Some(folder) if folder.contains('/') => return Ok(source(folder)),
            Some(cluster) => vec![cluster],
            None => bucket.list("").await.with_context(failure)?.folders,
        };

        let mut all = Vec::new();
        for cluster in clusters
            .iter()
            .filter(|name| cluster_folder(name) == **name)
        {
            let folders = bucket.list(cluster).await.with_context(failure)?.folders;
            let foundings = folders.iter().filter(|it| it.parse::<Uuid>().is_ok());
            all.extend(foundings.map(|founding| source(format!("{cluster}/{founding}"))));
        }

        let mut message = match (&all[..], from) {
            ([only], _) => {
                // With a prefix too few, the id of the cluster is mistaken for that of its founding.
                let inner = bucket
                    .list(&only.folder)
                    .await
                    .with_context(failure)?
                    .folders;

                if inner.iter().any(|name| name.parse::<Uuid>().is_ok()) {
                    bail!(
                        "{bucket} has a cluster in {}: set rsm.config.key.prefix as the former brokers did",
                        only.folder
                    );
                }

                return Ok(only.clone());
            }
            ([], Some(from)) => {
                bail!("{bucket} has no cluster in {from}: leave out --from to see what it has")
            }
            ([], None) => {
                bail!("{bucket} has no cluster: use all rsm.config settings of the former brokers")
            }
            _ => format!("{bucket} has several clusters. Choose one:"),
        };

        for source in &all {
            let facts = match source.metadata().await {
                Ok((backup, id, image)) => {
                    format!(
                        "cluster {id}, topics: {}, metadata of {}",
                        image.topic_count(),
                        time(backup.taken_at_ms)
                    )
                }
                Err(error) => error.to_string(),
            };

            message = format!("{message}\n  --from {}  ({facts})", source.folder);
        }

        bail!(message)
    }

    /// A store that refuses all writes.
    pub(super) fn store(&self) -> Arc<Store> {
        Store::new(
            Arc::clone(&self.bucket),
            BucketClaim {
                folder: self.folder.clone(),
                generation: 0,
                is_read_only: true,
            },
        )
    }

    /// The backup of the metadata, with the cluster id and the image in it.
    pub(super) async fn metadata(&self) -> Result<(Backup, String, Image), TieringError> {
        let store = self.store();
        let backup = Backup::read(&store, Subject::Metadata).await?;
        let (cluster_id, image) = decode_metadata(&backup.content, backup.position)
            .ok_or_else(|| TieringError::Damaged(Subject::Metadata.key(&store)))?;
        Ok((backup, cluster_id, image))
    }

    /// All partitions that have a folder.
    pub(super) async fn partitions(
        &self,
        out: &mut dyn Write,
    ) -> anyhow::Result<Vec<PartitionKey>> {
        let store = &self.store();
        let list = |topic| async move {
            let folders = store
                .bucket()
                .list(&store.key(&format!("{}/{topic}", Store::TOPICS)))
                .await?
                .folders;

            anyhow::Ok(Vec::from_iter(
                folders
                    .iter()
                    .filter_map(|it| Some((topic, PartitionIndex(it.parse().ok()?)))),
            ))
        };

        Ok(with_progress(
            "Listing topics",
            store.stored_topics().await?.into_iter().map(list),
            out,
        )
        .await?
        .concat())
    }
}
