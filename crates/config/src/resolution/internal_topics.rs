//! Settings with which the internal topics could never be created. Kafka starts with them, and then refuses every group
//! or transaction.

use super::Resolution;
use crate::setting_error::SettingError;
use crate::topic_config::validate_topic_config;

/// The controller writes at most this many records for one request. A new topic takes one for itself, one for each of
/// its settings and one for each partition.
const RECORDS_PER_REQUEST_MAX: i64 = 10_000;

/// The properties of an internal topic.
struct InternalTopic {
    name: &'static str,
    partitions: &'static str,
    segment_bytes: &'static str,
    /// The number of settings that the topic is created with.
    setting_count: i64,
}

const INTERNAL_TOPICS: [InternalTopic; 3] = [
    InternalTopic {
        name: "__consumer_offsets",
        partitions: "offsets.topic.num.partitions",
        segment_bytes: "offsets.topic.segment.bytes",
        setting_count: 3,
    },
    InternalTopic {
        name: "__transaction_state",
        partitions: "transaction.state.log.num.partitions",
        segment_bytes: "transaction.state.log.segment.bytes",
        setting_count: 5,
    },
    InternalTopic {
        name: "__share_group_state",
        partitions: "share.coordinator.state.topic.num.partitions",
        segment_bytes: "share.coordinator.state.topic.segment.bytes",
        setting_count: 5,
    },
];

/// The size in bytes of a batch with a group of one consumer. Names of clients and topics make it larger.
const GROUP_BATCH_BYTES: i64 = 400;

impl Resolution<'_> {
    pub(super) fn check_internal_topics(&mut self) {
        for InternalTopic {
            name,
            partitions,
            segment_bytes,
            setting_count,
        } in INTERNAL_TOPICS
        {
            let count = self.number(partitions);
            let count_max = RECORDS_PER_REQUEST_MAX - 1 - setting_count;
            self.require(partitions, count <= count_max, || {
                format!("{partitions}={count}: {name} can be created with at most {count_max} partitions")
            });

            let bytes = self.number(segment_bytes);
            if let Err(SettingError::InvalidValue { reason, .. }) =
                validate_topic_config("segment.bytes", Some(&bytes.to_string()))
            {
                self.require(segment_bytes, false, || {
                    format!("{segment_bytes}={bytes}: {reason}, because {name} cannot be created with smaller segments")
                });
            }
        }

        let batch_max = self.number("message.max.bytes");
        if self.warns_of_file && batch_max < GROUP_BATCH_BYTES {
            self.warnings.push(format!(
                "message.max.bytes={batch_max} also limits __consumer_offsets and __transaction_state, which need about \
                 {GROUP_BATCH_BYTES} bytes for a group: set max.message.bytes for these topics once they exist"
            ));
        }
    }
}
