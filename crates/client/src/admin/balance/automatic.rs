//! The run of automatic balancing, which every broker of Dohle describes as the settings of a broker id that no node
//! has.

use std::collections::{BTreeMap, BTreeSet};

use dohle_metadata::dohle_state::{BALANCE_RUN_BROKER_ID, BalanceRun, PartitionKey};
use dohle_model::BrokerId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::DescribeConfigsRequest;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;

use super::PlannedMove;
use crate::admin::{Admin, ConfigResourceType};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

/// What the controller is doing by itself. It lacks the moves of topics that the client may not describe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AutomaticRun {
    /// Why the run has started: `new-broker`, `absent-broker` or `imbalance`.
    pub reason: String,
    /// The number of moves in the plan. It is 0 while the controller waits to plan again.
    pub total: usize,
    /// The number of moves that have not started.
    pub waiting: usize,
    /// The partitions that the controller is copying.
    pub running: BTreeSet<PartitionName>,
    /// The first of the waiting moves, in the order in which they start.
    pub next: Vec<PlannedMove>,
}

impl Admin {
    /// The run of automatic balancing, if there is one. Needs Describe and DescribeConfigs on the cluster.
    pub async fn describe_automatic_run(&self) -> Result<Option<AutomaticRun>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: ConfigResourceType::Broker as i8,
            resource_name: BALANCE_RUN_BROKER_ID.to_string(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            ..DescribeConfigsRequest::default()
        };
        let response = self
            .cluster
            .operation("describeConfigs")
            .call(Route::Any, &request)
            .await?;

        // Without a run, a broker refuses the id like any other that is not its own.
        let mut results = response.results.into_iter();
        let Some(result) = results.find(|it| it.error_code != ErrorCode::InvalidRequest.code())
        else {
            return Ok(None);
        };

        ClientError::check(result.error_code, result.error_message.as_deref())?;

        let stored: BTreeMap<_, _> = result
            .configs
            .into_iter()
            .filter_map(|it| Some((it.name, it.value?)))
            .collect();
        let run = BalanceRun::from_settings(&stored);
        let Some(trigger) = run.trigger else {
            return Ok(None);
        };

        let names: BTreeMap<_, _> = self
            .list_topics()
            .await?
            .into_iter()
            .map(|(name, topic)| (topic.id, name))
            .collect();

        let name = |(topic, index): &PartitionKey| Some((names.get(&topic.0)?.clone(), index.0));
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
        let by_position = run.preview.next.iter().filter_map(|(key, (position, it))| {
            let partition = name(key)?;
            let from = ids(&it.from);
            let to = ids(&it.to);
            Some((
                position,
                PlannedMove {
                    partition,
                    from,
                    to,
                    ..PlannedMove::default()
                },
            ))
        });

        let mut next: Vec<PlannedMove> = BTreeMap::from_iter(by_position).into_values().collect();
        if !next.is_empty() {
            let partitions = next.iter().map(|it| it.partition.clone()).collect();
            let sizes = self
                .describe_partition_sizes(Some(&partitions))
                .await?
                .topics;
            for planned in &mut next {
                let size = sizes
                    .get(&planned.partition.0)
                    .and_then(|topic| topic.get(&planned.partition.1));
                planned.size_bytes = size.map_or(0, |it| it.bytes.unsigned_abs());
            }
        }

        let reason = trigger.name().to_owned();
        let running = run.moves.keys().filter_map(name).collect();
        Ok(Some(AutomaticRun {
            reason,
            total: run.preview.total,
            waiting: run.planned,
            running,
            next,
        }))
    }
}
