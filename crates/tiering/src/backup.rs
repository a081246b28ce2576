//! The backups of the metadata and of committed offsets, from which `dohle restore` makes a cluster.
//! `docs/decisions/restore.md` has the formats.

mod metadata;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

use bytes::Bytes;
use dohle_bucket::Version;
use tokio::time::Instant;

pub use self::metadata::{decode_metadata, encode_metadata, retention_defaults};
pub use self::survey::{PartitionSurvey, SurveyOptions};
use crate::encoding::{Decoder, Encoder, seal, unseal};
use crate::error::TieringError;
use crate::removal::BucketRemoval;
use crate::store::Store;

/// An unchanged backup is written again after this time, in case its object was lost.
const REFRESH_INTERVAL: Duration = Duration::from_hours(1);
/// A broker that is behind a backup for longer has probably come back from an old disk.
const LAG_MAX: Duration = Duration::from_mins(1);

/// A kept backup is deleted once the next one has reached this age, in milliseconds.
const KEPT_FOR_MS: i64 = 30 * 24 * 3600 * 1000;

/// What a backup is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The metadata of the cluster.
    Metadata,
    /// The committed offsets in this partition of `__consumer_offsets`.
    Offsets(i32),
}

impl Subject {
    /// The folder with the backups of offsets.
    pub const OFFSETS: &str = "backups/offsets";

    /// The key of the object with the backup of this subject.
    #[must_use]
    pub fn key(self, store: &Store) -> String {
        store.key(&format!("backups/{}", self.name()))
    }

    fn name(self) -> String {
        match self {
            Self::Metadata => "metadata".to_owned(),
            Self::Offsets(partition) => format!("offsets/{partition}"),
        }
    }

    fn kind(self) -> [u8; 4] {
        if self == Self::Metadata {
            *b"DBM0"
        } else {
            *b"DBO0"
        }
    }
}

/// The object of one [`Subject`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The generation of the cluster that has written the backup.
    pub generation: u32,
    /// Orders the writers of a generation: the offset of their metadata, or 0 for `dohle restore`.
    pub position: i64,
    /// When the content was taken, in milliseconds since 1970.
    pub taken_at_ms: i64,
    /// The encoded metadata or offsets.
    pub content: Bytes,
}

impl Backup {
    fn encode(&self, subject: Subject) -> Bytes {
        let mut encoder = Encoder::default();
        encoder.numbers([self.generation.into(), self.position, self.taken_at_ms]);
        encoder.0.extend_from_slice(&self.content);
        seal(subject.kind(), &encoder.0)
    }

    fn decode(subject: Subject, bytes: &Bytes) -> Option<Self> {
        let mut decoder = Decoder(unseal(subject.kind(), bytes)?);
        let generation = decoder.number()?;
        let position = decoder.number()?;
        let taken_at_ms = decoder.number()?;

        Some(Self {
            generation,
            position,
            taken_at_ms,
            content: bytes.slice_ref(decoder.0),
        })
    }

    /// Writes a backup again in the name of this generation, unless it is missing or damaged.
    ///
    /// # Errors
    /// If the bucket fails, or a later generation has taken over.
    pub async fn fence(store: &Store, subject: Subject) -> Result<(), TieringError> {
        let key = subject.key(store);
        let generation = store.claim().generation;
        let Some(object) = store.bucket().get(&key).await? else {
            return Ok(());
        };

        let stored = Self::decode(subject, &object.bytes);
        if let Some(stored) = stored
            && stored.generation < generation
        {
            let fenced = Self {
                generation,
                position: 0,
                ..stored
            };
            let bytes = fenced.encode(subject);

            let bucket = store.writable().await?;
            bucket.put_if(&key, bytes, Some(&object.version)).await?;
        }

        Ok(())
    }

    /// Reads a backup.
    ///
    /// # Errors
    /// If the bucket fails, or the backup is missing or damaged.
    pub async fn read(store: &Store, subject: Subject) -> Result<Self, TieringError> {
        let key = subject.key(store);
        let Some(object) = store.bucket().get(&key).await? else {
            return Err(TieringError::Missing(key));
        };
        Self::decode(subject, &object.bytes).ok_or(TieringError::Damaged(key))
    }
}

/// Writes the backups of one subject, for as long as a broker is responsible for it without interruption.
#[derive(Debug)]
pub struct BackupWriter {
    subject: Subject,
    rebuilt_at: i64,
    is_after_start: bool,
    /// The hash, the version and the time of the last write, if that has succeeded.
    written: Option<(u64, Version, Instant)>,
    /// The value of [`Store::doubt_count`] before that write.
    doubt_count: u32,
    /// Since when the stored backup is ahead of this writer, and whether a copy of it is kept.
    behind: Option<(Instant, bool)>,
}

impl BackupWriter {
    /// Creates a writer. `rebuilt_at` is the first metadata offset of a rebuilt quorum, and otherwise 0.
    #[must_use]
    pub fn new(subject: Subject, rebuilt_at: i64) -> Self {
        Self {
            subject,
            rebuilt_at,
            is_after_start: false,
            written: None,
            doubt_count: 0,
            behind: None,
        }
    }

    /// Sets whether this process has yet to store a backup of the subject. It cannot tell whether its disks are older
    /// than the stored one, and so keeps a copy of that.
    #[must_use]
    pub fn after_start(self, is_after_start: bool) -> Self {
        Self {
            is_after_start,
            ..self
        }
    }

    /// Stores a backup, unless the same content was stored recently. After a failure it writes in any case, which
    /// keeps the failed write from arriving later.
    ///
    /// # Errors
    /// If the bucket fails, or a later writer has stored a backup.
    pub async fn write(&mut self, store: &Store, backup: &Backup) -> Result<(), TieringError> {
        let mut hasher = DefaultHasher::new();
        hasher.write(&backup.content);
        let hash = hasher.finish();

        // An earlier write no longer counts once it is old, or the token has cast doubt on it.
        let former_doubt_count = std::mem::replace(&mut self.doubt_count, store.doubt_count());
        self.written.take_if(|(.., at)| {
            at.elapsed() >= REFRESH_INTERVAL || former_doubt_count != self.doubt_count
        });

        if self
            .written
            .as_ref()
            .is_some_and(|(stored, ..)| *stored == hash)
        {
            return Ok(());
        }

        let former = match self.written.take() {
            Some((_, version, _)) => Some(version),
            None => self.replaceable(store, backup).await?,
        };

        let key = self.subject.key(store);
        let bytes = backup.encode(self.subject);
        let version = store
            .writable()
            .await?
            .put_if(&key, bytes, former.as_ref())
            .await?;

        self.written = Some((hash, version, Instant::now()));
        self.behind = None;
        self.is_after_start = false;

        Ok(())
    }

    /// The version of the stored object, unless a later writer has written it. A backup of another history may be newer
    /// whatever its position, so a copy of it is kept.
    async fn replaceable(
        &mut self,
        store: &Store,
        backup: &Backup,
    ) -> Result<Option<Version>, TieringError> {
        let key = self.subject.key(store);
        let Some(object) = store.bucket().get(&key).await? else {
            return Ok(None);
        };

        let stored = match Backup::decode(self.subject, &object.bytes) {
            Some(stored) if stored.generation > backup.generation => {
                return Err(TieringError::TakenOver);
            }
            Some(stored) if stored.generation == backup.generation => stored,
            _ => return Ok(Some(object.version)),
        };

        let is_ahead = stored.position > backup.position;
        let wants_copy = match self.behind {
            Some((since, is_kept)) => !is_kept && (!is_ahead || since.elapsed() >= LAG_MAX),
            None => {
                (1..self.rebuilt_at).contains(&stored.position)
                    || (self.is_after_start && stored.content != backup.content)
            }
        };

        if wants_copy {
            let stem = store.key(&format!("kept/{}.", self.subject.name()));
            let copy = format!("{stem}{}", stored.taken_at_ms);
            store.writable().await?.put(&copy, object.bytes).await?;
            tracing::info!(
                copy,
                "kept the former backup, in case the disks of this cluster are older"
            );

            if let Err(error) = prune_kept(store, &stem, backup.taken_at_ms).await {
                tracing::warn!(%error, "cannot delete old copies of a backup");
            }

            self.behind = Some((Instant::now(), true));
        }

        if !is_ahead {
            return Ok(Some(object.version));
        }

        self.behind.get_or_insert((Instant::now(), false));
        Err(TieringError::Local(format!(
            "{key} is newer than what this broker has; if that lasts, the disks are older than the bucket: go on \
             from the bucket with `dohle restore`, or from the disks with `dohle recover rebuild`"
        )))
    }
}

/// Deletes the copies that have long had a successor. Their keys are `stem` and a time.
async fn prune_kept(store: &Store, stem: &str, now_ms: i64) -> Result<(), TieringError> {
    let (folder, name) = stem.rsplit_once('/').unwrap_or_default();
    let objects = store.bucket().list(folder).await?.objects;
    let times = objects
        .iter()
        .filter_map(|object| object.strip_prefix(name)?.parse::<i64>().ok());
    let mut old: BTreeSet<i64> = times
        .filter(|time_ms| *time_ms < now_ms - KEPT_FOR_MS)
        .collect();
    old.pop_last();

    for time_ms in old {
        store
            .remove(BucketRemoval::old_backup(format!("{stem}{time_ms}")))
            .await?;
    }

    Ok(())
}
