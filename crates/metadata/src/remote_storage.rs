//! What the metadata says about the bucket: whether it is new, which folder belongs to the cluster, and which topics
//! may be deleted there.
//!
//! Like the founding, these are settings of a broker id that no node has, so that earlier releases replicate them.
//!
//! The absence of a topic proves nothing, because metadata may be stale or rebuilt. So each deletion is noted, under
//! the name `<kind><time>.<topic id>`. The oldest notes of each kind thus come first, and pruning reads no others.

use dohle_model::{BrokerId, TopicId};
use dohle_protocol::records::metadata::{ConfigRecord, MetadataRecord};

use crate::features::{REMOTE_STORAGE, has_bucket_guards};
use crate::joining::is_tiered;
use crate::{ConfigResource, Image, TopicImage};

/// The resource whose settings are the claim and the deletions.
pub const REMOTE_STORAGE_RESOURCE: ConfigResource =
    ConfigResource::Broker(Some(BrokerId(i32::MAX - 2)));
const CLAIM: &str = "bucket.claim";
const NEW_BUCKET: &str = "bucket.new";
const FORMER_DEFAULT: &str = "former.";
const DELETED: &str = "deleted.";
const DELETED_UNTIERED: &str = "deleted.local.";
const DELETED_TIERED: &str = "deleted.tiered.";

/// The number of deletions that are remembered.
pub const DELETIONS_MAX: usize = 10_000;
/// How long a deletion is remembered, in milliseconds.
pub const DELETION_RETENTION_MS: i64 = 30 * 24 * 3_600_000;
/// The number of notes of each kind that expire with one request.
const EXPIRED_MAX: usize = 100;

/// The part of the bucket that a cluster uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketClaim {
    /// The folder, without a slash at its end.
    pub folder: String,
    /// The generation: 0 for the cluster that has begun the folder, and higher for each one that was restored from it.
    pub generation: u32,
    /// Whether the cluster must leave the folder unchanged.
    pub is_read_only: bool,
}

impl BucketClaim {
    /// The record that stores the claim.
    #[must_use]
    pub fn to_record(&self) -> MetadataRecord {
        let access = if self.is_read_only {
            "read-only"
        } else {
            "writable"
        };

        record(
            CLAIM.to_owned(),
            Some(format!("{} {access} {}", self.generation, self.folder)),
        )
    }

    fn parse(text: &str) -> Option<Self> {
        let (generation, rest) = text.split_once(' ')?;
        let (access, folder) = rest.split_once(' ')?;
        Some(Self {
            folder: folder.to_owned(),
            generation: generation.parse().ok()?,
            is_read_only: access != "writable",
        })
    }
}

/// The record that notes whether the cluster's bucket is one to which no broker has written yet.
#[must_use]
pub fn new_bucket_record(is_new: bool) -> MetadataRecord {
    record(NEW_BUCKET.to_owned(), Some(is_new.to_string()))
}

/// The record by which a backup notes the default of a broker property, which may only be in the broker's file.
#[must_use]
pub fn former_default_record(property: &str, value: i64) -> MetadataRecord {
    record(
        format!("{FORMER_DEFAULT}{property}"),
        Some(value.to_string()),
    )
}

fn record(name: String, value: Option<String>) -> MetadataRecord {
    let (resource_type, resource_name) = REMOTE_STORAGE_RESOURCE.type_and_name();
    ConfigRecord {
        resource_type,
        resource_name,
        name,
        value,
    }
    .into()
}

/// The name of the folder with all foundings of a cluster id. Bytes other than ASCII letters, digits, `-` and `_`
/// become `_` and two hexadecimal digits.
#[must_use]
pub fn cluster_folder(cluster_id: &str) -> String {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let safe = |byte: u8| {
        if is_safe(byte) {
            char::from(byte).to_string()
        } else {
            format!("_{byte:02x}")
        }
    };

    cluster_id.bytes().map(safe).collect()
}

impl Image {
    /// The claim that `dohle restore` has stored, or else the folder of the cluster's first founding. `None` until
    /// there is a founding, and if the stored claim is malformed.
    #[must_use]
    pub fn bucket_claim(&self, cluster_id: &str) -> Option<BucketClaim> {
        if let Some(stored) = self.stored_claim() {
            return BucketClaim::parse(stored);
        }

        let folder = format!(
            "{}/{}",
            cluster_folder(cluster_id),
            self.founding()?.origin()
        );

        Some(BucketClaim {
            folder,
            generation: 0,
            is_read_only: false,
        })
    }

    /// Whether the cluster may have written to a bucket: a broker has one, or a restore has claimed one.
    #[must_use]
    pub fn has_had_bucket(&self) -> bool {
        self.stored_claim().is_some()
            || self
                .brokers()
                .any(|broker| broker.features.contains_key(REMOTE_STORAGE.0))
    }

    /// What [`former_default_record`] has noted in a backup.
    #[must_use]
    pub fn former_default(&self, property: &str) -> Option<i64> {
        let noted = self.bucket_setting(&format!("{FORMER_DEFAULT}{property}"))?;
        noted.parse().ok()
    }

    /// What [`new_bucket_record`] has noted last.
    #[must_use]
    pub fn is_bucket_new(&self) -> Option<bool> {
        self.bucket_setting(NEW_BUCKET)
            .map(|is_new| is_new == "true")
    }

    /// Whether the bucket is new, and the brokers must not write there before `dohle.version` has been raised.
    #[must_use]
    pub fn awaits_bucket_guards(&self) -> bool {
        self.is_bucket_new() == Some(true) && !has_bucket_guards(self)
    }

    /// The active broker with a bucket and the lowest id, which does the work that belongs to no partition.
    #[must_use]
    pub fn first_broker_with_bucket(&self) -> Option<BrokerId> {
        let with_bucket = self
            .brokers()
            .filter(|broker| broker.features.contains_key(REMOTE_STORAGE.0));
        with_bucket
            .map(|broker| broker.id)
            .filter(|id| self.is_active(*id))
            .min()
    }

    /// The recently deleted topics that may have objects in the bucket. A topic that exists again is left out.
    #[must_use]
    pub fn deleted_remote_topics(&self) -> Vec<TopicId> {
        self.remote_topics_deleted_by(i64::MAX)
    }

    /// Like [`Self::deleted_remote_topics`], without those deleted after `latest_ms`, in milliseconds since 1970.
    #[must_use]
    pub fn remote_topics_deleted_by(&self, latest_ms: i64) -> Vec<TopicId> {
        let id_if_due = |name: &String| {
            let mut parts = name.rsplit('.');
            let id = TopicId(parts.next()?.parse().ok()?);
            (parts.next()?.parse::<i64>().ok()? <= latest_ms).then_some(id)
        };

        self.deletions(DELETED)
            .filter_map(id_if_due)
            .filter(|id| self.topic_by_id(*id).is_none())
            .collect()
    }

    /// The records that note the deletion of `topics` at `now_ms`, and prune earlier notes: some that have expired, and
    /// those beyond [`DELETIONS_MAX`], of untiered topics first.
    #[must_use]
    pub fn remote_deletion_records(
        &self,
        topics: &[&TopicImage],
        now_ms: i64,
    ) -> Vec<MetadataRecord> {
        let stamp = |kind: &str, time_ms: i64| format!("{kind}{:015}", time_ms.max(0));
        let kinds = [DELETED_UNTIERED, DELETED_TIERED].map(|kind| {
            let oldest = stamp(kind, now_ms.saturating_sub(DELETION_RETENTION_MS));
            (
                kind,
                self.deletions(kind)
                    .take(EXPIRED_MAX)
                    .take_while(|name| **name < oldest)
                    .count(),
            )
        });

        let settings = self
            .configs
            .get(&REMOTE_STORAGE_RESOURCE)
            .map_or(0, rpds::RedBlackTreeMapSync::size);
        let other_settings = [CLAIM, NEW_BUCKET]
            .into_iter()
            .filter_map(|name| self.bucket_setting(name))
            .count();
        let kept = settings - other_settings - kinds[0].1 - kinds[1].1;
        let mut excess = (kept + topics.len()).saturating_sub(DELETIONS_MAX);
        let mut records = Vec::new();
        for (kind, expired) in kinds {
            let pruned: Vec<&String> = self.deletions(kind).take(expired + excess).collect();
            excess -= pruned.len() - expired;
            records.extend(pruned.into_iter().map(|name| record(name.clone(), None)));

            for topic in topics
                .iter()
                .filter(|topic| is_tiered(self, &topic.name) == (kind == DELETED_TIERED))
            {
                // Even a new note of an untiered topic displaces none of a tiered one.
                if excess > 0 {
                    excess -= 1;
                } else {
                    records.push(record(
                        format!("{}.{}", stamp(kind, now_ms), topic.id),
                        Some(String::new()),
                    ));
                }
            }
        }

        records
    }

    fn stored_claim(&self) -> Option<&String> {
        self.bucket_setting(CLAIM)
    }

    fn bucket_setting(&self, name: &str) -> Option<&String> {
        self.configs.get(&REMOTE_STORAGE_RESOURCE)?.get(name)
    }

    /// The names of the notes that begin with `kind`, in order.
    fn deletions(&self, kind: &'static str) -> impl Iterator<Item = &String> {
        let settings = self.configs.get(&REMOTE_STORAGE_RESOURCE).into_iter();
        let names = settings
            .flat_map(move |settings| settings.range(kind.to_owned()..))
            .map(|(name, _)| name);
        names.take_while(move |name| name.starts_with(kind))
    }
}
