//! What was set aside still belongs to its topic. It goes when the topic is deleted, and a replaced log also goes when
//! the topic's retention would have deleted it.
//!
//! A follower that was away cannot tell whether `retention.bytes` has moved the start of its leader's log, because it
//! does not know that log's size. So it sets its old segments aside, and decides once it has caught up.

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_config::TopicConfig;
use dohle_log::{SetAsideCause, SetAsideFolder};
use dohle_metadata::Image;
use dohle_metadata::founding::Founding;
use dohle_model::{Offset, TopicName};

use crate::directories::hosted_directory::HostedDirectory;
use crate::directories::set_aside::Expiry;
use crate::hosting::Hosting;

/// The log of the same partition that this broker hosts now.
#[derive(Clone, Copy, Debug)]
struct LiveLog {
    log_start_offset: Offset,
    size_bytes: u64,
}

/// The limit of a topic by which retention would have deleted all records in a folder, if there is one.
fn expiry_by_topic(
    folder: &SetAsideFolder,
    config: &TopicConfig,
    live: Option<LiveLog>,
    now_ms: Option<i64>,
) -> Option<Expiry> {
    // The timestamps of the records are not at hand, and are rarely later than the time at which they were set aside.
    let is_too_old = |now_ms: i64| {
        config.retention_ms >= 0 && now_ms - folder.set_aside_at_ms > config.retention_ms
    };
    let is_followed_by_enough = |live: LiveLog| {
        let is_full =
            u64::try_from(config.retention_bytes).is_ok_and(|limit| live.size_bytes >= limit);
        is_full && folder.segments.last_base_offset < live.log_start_offset
    };

    if !config.cleanup_policy.delete {
        None
    } else if now_ms.is_some_and(is_too_old) {
        Some(Expiry::TopicAge)
    } else if live.is_some_and(is_followed_by_enough) {
        Some(Expiry::TopicSize)
    } else {
        None
    }
}

/// Whether a topic that `image` lacks must have been deleted. The metadata of a rebuilt quorum may have lost it.
pub(crate) fn knows_all_topics(image: &Image) -> bool {
    image.founding().and_then(Founding::rebuild).is_none()
}

impl Hosting {
    /// Deletes what was set aside of these deleted topics, whose names may already belong to new ones.
    pub(crate) fn delete_copies_in_background(self: &Arc<Self>, deleted: BTreeSet<TopicName>) {
        if deleted.is_empty() {
            return;
        }

        for directory in self.replicas.directories() {
            if directory.failure().is_some() {
                continue;
            }

            let hosting = Arc::clone(self);
            let at = Arc::clone(directory);
            let deleted = deleted.clone();
            directory.pools().deletions.spawn(Box::new(move || {
                hosting.delete_obsolete_copies(&at, &deleted)
            }));
        }
    }

    /// Deletes what a directory has set aside, and its topics would not keep. Blocks.
    pub(crate) fn delete_obsolete_copies(
        &self,
        directory: &HostedDirectory,
        deleted: &BTreeSet<TopicName>,
    ) {
        directory.delete_set_aside_where(self.replicas.environment(), |folder, _| {
            // Read after the folders were listed, so that it has the topics of all of them.
            let image = self.replicas.newest_image();
            if is_of_deleted_topic(folder, &image, deleted) {
                return Some(Expiry::DeletedTopic);
            }

            self.expiry_of_replaced(directory, folder, &image)
        });
    }

    fn expiry_of_replaced(
        &self,
        directory: &HostedDirectory,
        folder: &SetAsideFolder,
        image: &Image,
    ) -> Option<Expiry> {
        if folder.cause != SetAsideCause::Replacement || folder.has_cut_name() {
            return None;
        }

        let topic = image.topic(&folder.partition.topic)?;
        let hosted = self
            .replicas
            .topics()
            .load()
            .partition(&folder.partition)
            .cloned();
        let has_stale_limits = match &hosted {
            Some(partition) => partition.may_have_stale_limits(),
            None => directory.set_aside_records().recent_rebuild().is_some(),
        };
        if has_stale_limits {
            return None;
        }

        let now_ms = hosted.as_ref().map_or_else(
            || self.replicas.shared().clocks.expiry_time_ms(),
            |partition| partition.expiry_time_ms(),
        );
        let live = hosted.map(|partition| LiveLog {
            log_start_offset: partition.reader().log_start_offset(),
            size_bytes: partition.reader().size_bytes(),
        });
        expiry_by_topic(folder, &self.config_of(image, topic), live, now_ms)
    }
}

fn is_of_deleted_topic(
    folder: &SetAsideFolder,
    image: &Image,
    deleted: &BTreeSet<TopicName>,
) -> bool {
    let name = &folder.partition.topic;
    if folder.has_cut_name() {
        return knows_all_topics(image)
            && !image
                .topics()
                .any(|topic| topic.name.starts_with(name.as_str()));
    }

    deleted.contains(name) || (knows_all_topics(image) && image.topic(name).is_none())
}

#[cfg(test)]
mod tests {
    use dohle_config::CleanupPolicy;
    use dohle_log::SegmentFiles;

    use super::*;
    use crate::tests::topic_partition;

    #[test]
    fn replaced_log_expires_only_by_evidence() {
        let folder = SetAsideFolder {
            cause: SetAsideCause::Replacement,
            set_aside_at_ms: 1000,
            path: "/data/folder".into(),
            partition: topic_partition(),
            segments: SegmentFiles {
                size_bytes: 50,
                last_base_offset: Offset(10),
            },
        };

        let limited = TopicConfig {
            retention_ms: 500,
            retention_bytes: 100,
            ..TopicConfig::default()
        };

        let unlimited = TopicConfig {
            retention_ms: -1,
            retention_bytes: -1,
            ..TopicConfig::default()
        };

        let compacted = TopicConfig {
            cleanup_policy: CleanupPolicy {
                compact: true,
                delete: false,
            },
            ..limited.clone()
        };

        let live = |start, size_bytes| {
            Some(LiveLog {
                log_start_offset: Offset(start),
                size_bytes,
            })
        };

        let cases = [
            (&limited, None, Some(1500), None),
            (&limited, None, Some(1501), Some(Expiry::TopicAge)),
            (&limited, live(20, 100), None, Some(Expiry::TopicSize)),
            (&limited, live(20, 99), None, None),
            (&limited, live(10, 100), None, None),
            (&unlimited, live(20, 100), Some(9000), None),
            (&compacted, live(20, 100), Some(9000), None),
        ];

        for (config, live, now_ms, expected) in cases {
            assert_eq!(
                expiry_by_topic(&folder, config, live, now_ms),
                expected,
                "{live:?} at {now_ms:?}"
            );
        }
    }
}
