//! The run of automatic balancing. The controller stores it as the configuration of a broker id that no node has
//! (`controller/balancing/run.rs`), and every broker of Dohle describes that.

use std::collections::{BTreeMap, BTreeSet};

use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::DescribeConfigsRequest;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;

use super::PlannedMove;
use crate::admin::{Admin, ConfigResourceType};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::fetcher::PartitionName;

const HOLDER: i32 = i32::MAX;

/// What the controller is doing by itself. It lacks the moves of topics that the client may not describe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AutomaticRun {
    /// `new-broker`, `absent-broker` or `imbalance`.
    pub reason: String,
    /// The number of moves in the plan. It is 0 while the controller waits to plan again.
    pub total: usize,
    /// The number of those that have not started.
    pub waiting: usize,
    /// The partitions that it is copying.
    pub running: BTreeSet<PartitionName>,
    /// The first of the waiting moves, in the order in which they start.
    pub next: Vec<PlannedMove>,
}

impl Admin {
    /// The run of automatic balancing, if there is one. Needs Describe and DescribeConfigs on the cluster.
    pub async fn describe_automatic_run(&self) -> Result<Option<AutomaticRun>, ClientError> {
        let resource = DescribeConfigsResource {
            resource_type: ConfigResourceType::Broker as i8,
            resource_name: HOLDER.to_string(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
        let response = self.cluster.operation("describeConfigs").call(Route::Any, &request).await?;
        // Without a run, a broker refuses the id like any other that is not its own.
        let mut results = response.results.into_iter();
        let Some(result) = results.find(|it| it.error_code != ErrorCode::InvalidRequest.code()) else {
            return Ok(None);
        };
        ClientError::check(result.error_code, result.error_message.as_deref())?;
        let stored: BTreeMap<_, _> = result.configs.into_iter().filter_map(|it| Some((it.name, it.value?))).collect();
        let Some(reason) = stored.get("auto.balance.trigger").cloned() else { return Ok(None) };
        let names = self.list_topics().await?.into_iter().map(|(name, topic)| (topic.id, name)).collect();
        let (mut running, mut next) = (BTreeSet::new(), BTreeMap::new());
        for (name, value) in &stored {
            let partition = |prefix| partition_in(name.strip_prefix(prefix)?, &names);
            running.extend(partition("auto.balance.move."));
            next.extend(partition("auto.balance.next.").and_then(|partition| waiting_move(partition, value)));
        }
        let mut next: Vec<PlannedMove> = next.into_values().collect();
        if !next.is_empty() {
            let partitions = next.iter().map(|it| it.partition.clone()).collect();
            let sizes = self.describe_partition_sizes(Some(&partitions)).await?.topics;
            for planned in &mut next {
                let size = sizes.get(&planned.partition.0).and_then(|topic| topic.get(&planned.partition.1));
                planned.size_bytes = size.map_or(0, |it| it.bytes.unsigned_abs());
            }
        }
        let count = |name: &str| stored.get(name).and_then(|value| value.parse().ok()).unwrap_or(0);
        let (total, waiting) = (count("auto.balance.total"), count("auto.balance.planned"));
        Ok(Some(AutomaticRun { reason, total, waiting, running, next }))
    }
}

/// Reads `TOPIC_ID.PARTITION`.
fn partition_in(text: &str, names: &BTreeMap<Uuid, String>) -> Option<PartitionName> {
    let (topic, index) = text.split_once('.')?;
    let topic = Uuid(u128::from_str_radix(topic, 16).ok()?.to_be_bytes());
    Some((names.get(&topic)?.clone(), index.parse().ok()?))
}

/// Reads `POSITION:1,2,3>1,2,4`.
fn waiting_move(partition: PartitionName, text: &str) -> Option<(usize, PlannedMove)> {
    let list = |text: &str| text.split(',').map(|id| id.parse().ok()).collect::<Option<Vec<_>>>();
    let (position, brokers) = text.split_once(':')?;
    let (from, to) = brokers.split_once('>')?;
    Some((
        position.parse().ok()?,
        PlannedMove { partition, from: list(from)?, to: list(to)?, ..PlannedMove::default() },
    ))
}
