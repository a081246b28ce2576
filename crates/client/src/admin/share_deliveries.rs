//! What the leaders of its partitions know about the deliveries to a share group. Only Dohle reports it.

use dohle_protocol::messages::DescribeShareGroupHealthRequest;
pub use dohle_protocol::share_groups::BlockingCause;

use super::Admin;
use super::own_apis::UnansweredBrokers;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// How many of a group's blocking records each broker names.
const BLOCKING_RECORDS_MAX: i32 = 10;

/// The deliveries to a share group, summed up over the brokers. Each counts since it leads the partition.
#[derive(Clone, Debug, Default)]
pub struct ShareDeliveries {
    /// The records that members hold now.
    pub in_flight: i64,
    /// The deliveries of records that had been delivered before.
    pub redeliveries: i64,
    /// The records that were written to the dead-letter topic.
    pub dead_letters: i64,
    /// The records that could not be written to the dead-letter topic.
    pub dead_letters_given_up: i64,
    /// Why the dead-letter topic would refuse letters, or lose the records in them.
    pub dead_letter_topic_problem: Option<String>,
    /// The offsets of unfinished records that keep later ones of their partitions from being delivered, with the
    /// causes.
    pub blocking_records: Vec<(PartitionName, i64, BlockingCause)>,
    /// The brokers that are not counted.
    pub unanswered: UnansweredBrokers,
}

impl Admin {
    /// The deliveries to a share group. Needs Describe on the cluster. Fails with [`ClientError::Unsupported`] at
    /// Apache Kafka.
    pub async fn describe_share_deliveries(
        &self,
        group_id: &str,
    ) -> Result<ShareDeliveries, ClientError> {
        let request = DescribeShareGroupHealthRequest {
            blocking_records_max: BLOCKING_RECORDS_MAX,
            omits_backlog: true,
        };
        let (responses, unanswered) = self
            .ask_all_brokers("describeShareGroupHealth", &request, |it| it.error_code)
            .await?;
        let mut sum = ShareDeliveries {
            unanswered,
            ..ShareDeliveries::default()
        };
        for part in responses
            .into_iter()
            .flat_map(|(_, it)| it.groups)
            .filter(|it| it.group_id == group_id)
        {
            sum.in_flight += part.in_flight;
            sum.redeliveries += part.redeliveries;
            sum.dead_letters += part.dead_letters;
            sum.dead_letters_given_up += part.dead_letters_given_up;

            if !part.dead_letter_topic_problem.is_empty() {
                sum.dead_letter_topic_problem = Some(part.dead_letter_topic_problem);
            }

            let blocking = part.blocking_records.into_iter();
            sum.blocking_records.extend(blocking.map(|it| {
                (
                    (it.topic_name, it.partition_index),
                    it.offset,
                    BlockingCause::from_code(it.cause),
                )
            }));
        }

        Ok(sum)
    }
}
