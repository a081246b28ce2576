//! The lag of groups in the last hour, which only Dohle's brokers keep.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use dohle_protocol::messages::DescribeLagHistoryRequest;

use super::own_apis::time_in;
use super::{Admin, Lag};
use crate::errors::ClientError;

/// The lag of groups by their ids, oldest first. Each sample comes with the time since it was taken.
pub type LagHistory = BTreeMap<String, Vec<(Duration, Lag)>>;

impl Admin {
    /// The lag of one group in the last hour, or with `None` that of each broker's groups that were furthest behind.
    /// All brokers are asked, because the group may have moved. The times of a broker that does not answer are
    /// missing, and so are groups with a topic that the client may not describe.
    pub async fn describe_lag_history(
        &self,
        group_id: Option<&str>,
    ) -> Result<LagHistory, ClientError> {
        let request = DescribeLagHistoryRequest {
            group_id: group_id.map(str::to_owned),
        };
        let (responses, _) = self
            .ask_all_brokers("describeLagHistory", &request, |it| it.error_code)
            .await?;

        let mut history = LagHistory::new();
        for group in responses
            .into_iter()
            .flat_map(|(_, response)| response.groups)
        {
            let samples = history.entry(group.group_id).or_default();
            samples.extend(group.samples.iter().filter_map(|sample| {
                let lag = Lag {
                    records: Some(sample.lag),
                    age: time_in(sample.lag_ms),
                    ..Lag::default()
                };
                Some((time_in(sample.age_ms)?, lag))
            }));

            samples.sort_by_key(|(age, _)| Reverse(*age));
        }

        Ok(history)
    }
}
