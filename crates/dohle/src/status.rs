//! `dohle status`: the state of a cluster on one screen, from Kafka's own requests to its brokers.

mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow};
use dohle_broker::reserve_bytes;
use dohle_client::{ClientError, Cluster as Nodes, Connection, Properties, Route};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResult;
use dohle_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use dohle_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use dohle_protocol::messages::{
    DescribeClusterRequest, DescribeConfigsRequest, DescribeLogDirsRequest, DescribeQuorumRequest, ListGroupsRequest,
    MetadataRequest,
};
use tokio::runtime::Builder;

use crate::command_line::StatusOptions;
pub(crate) use report::size;
use report::{Broker, Cluster, Controller, Directory, Hidden, Need, Partition, report};

/// How long a broker may take to connect, and to answer each request.
const ANSWER_MAX_MS: &str = "5000";
/// The types of resources in DescribeConfigs.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const MIN_ISR: &str = "min.insync.replicas";
/// Properties that ask for a number of brokers, what fails with fewer, and the topic that is then missing. Once it exists, the
/// property has no effect.
const NEEDS: [(&str, &str, Option<&str>); 3] = [
    ("default.replication.factor", "topics without a replication factor of their own cannot be created", None),
    ("offsets.topic.replication.factor", "consumer groups cannot start", Some("__consumer_offsets")),
    ("transaction.state.log.replication.factor", "transactions cannot start", Some("__transaction_state")),
];

/// Prints the state of the cluster. Fails if something is wrong with it.
pub(crate) fn run(options: &StatusOptions, out: &mut dyn Write) -> anyhow::Result<ExitCode> {
    let runtime = Builder::new_current_thread().enable_all().build().context("cannot start")?;
    // A failure is reported once, when all addresses were tried.
    let nodes = Nodes::new(&properties(options)?, "dohle-status", |_| {}).map_err(|error| anyhow!(error.message()))?;
    let cluster = runtime.block_on(examine(nodes)).map_err(|error| anyhow!(error.message()))?;
    let (text, is_healthy) = report(&cluster);
    // Ignore errors such as a closed pipe.
    let _ = out.write_all(text.as_bytes());
    Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The properties of the client, with the limits of this tool.
fn properties(options: &StatusOptions) -> anyhow::Result<Properties> {
    let mut properties = Properties::default();
    if let Some(path) = &options.command_config {
        #[expect(clippy::disallowed_methods, reason = "a tool reads files that its user names")]
        let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        properties = Properties::from_file(&bytes).with_context(|| path.display().to_string())?.resolved();
    }
    match &options.bootstrap_server {
        Some(servers) => properties.set("bootstrap.servers", servers),
        None => properties.set_default("bootstrap.servers", "localhost:9092"),
    }
    for limit in ["request.timeout.ms", "socket.connection.setup.timeout.ms"] {
        properties.set(limit, ANSWER_MAX_MS);
    }
    Ok(properties)
}

async fn examine(mut nodes: Nodes) -> Result<Cluster, ClientError> {
    let mut client = nodes.open(Route::Any).await?;
    let request = DescribeClusterRequest { include_fenced_brokers: true, endpoint_type: 1, ..Default::default() };
    let described = client.call(&request).await?;
    ClientError::check(described.error_code, described.error_message.as_deref())?;
    let mut hidden = BTreeSet::new();
    let mut brokers = Vec::new();
    // Most brokers have the same settings.
    let mut needs = BTreeSet::new();
    for broker in described.brokers {
        let (host, port) = (broker.host, u16::try_from(broker.port).unwrap_or(0));
        let own = if broker.is_fenced {
            Err("the controller receives no heartbeats from it".to_owned())
        } else {
            let examined = examine_broker(&nodes, broker.broker_id, &host, port, &mut hidden).await;
            examined.map_err(|error| error.message()).map(|(own, wanted)| {
                needs.extend(wanted);
                own
            })
        };
        brokers.push(Broker { id: broker.broker_id, address: format!("{host}:{port}"), own });
    }
    brokers.sort_by_key(|broker| broker.id);
    let controllers = match visible(controllers(&mut client).await, Hidden::Controllers, &mut hidden) {
        Ok(controllers) => controllers.map(Ok),
        Err(error) => Some(Err(error.message())),
    };
    let (topics, partitions) = partitions(&mut client, &mut hidden).await?;
    let exists = |topic: &str| partitions.iter().any(|partition| partition.topic == topic);
    let topic_of = |need: &Need| NEEDS.iter().find(|(property, ..)| *property == need.property)?.2;
    let needs = needs.into_iter().filter(|need| !topic_of(need).is_some_and(exists)).collect();
    Ok(Cluster { id: described.cluster_id, brokers, controllers, topics, partitions, needs, hidden })
}

/// Turns a refusal for lack of a permission into `None`, and notes what is hidden.
fn visible<T>(
    result: Result<T, ClientError>,
    what: Hidden,
    hidden: &mut BTreeSet<Hidden>,
) -> Result<Option<T>, ClientError> {
    const DENIALS: [ErrorCode; 3] = [
        ErrorCode::ClusterAuthorizationFailed,
        ErrorCode::TopicAuthorizationFailed,
        ErrorCode::GroupAuthorizationFailed,
    ];
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.code().is_some_and(|code| DENIALS.contains(&code)) => {
            hidden.insert(what);
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Reads what only the broker itself knows. The error says why that is not possible.
async fn examine_broker(
    nodes: &Nodes,
    id: i32,
    host: &str,
    port: u16,
    hidden: &mut BTreeSet<Hidden>,
) -> Result<(report::Own, Vec<Need>), ClientError> {
    let mut client = nodes.open_address(host, port).await?;
    let described = client.call(&DescribeLogDirsRequest { topics: None }).await?;
    let directories =
        ClientError::check(described.error_code, None).map(|()| described.results.into_iter().map(directory).collect());
    let directories = visible(directories, Hidden::Directories, hidden)?.unwrap_or_default();
    // Without a permission, this lists fewer groups.
    let listed = client.call(&ListGroupsRequest::default()).await?;
    ClientError::check(listed.error_code, None)?;
    let mut groups = BTreeMap::new();
    for group in listed.groups {
        *groups.entry(group.group_state).or_default() += 1;
    }
    let needs = visible(needs(&mut client, id).await, Hidden::BrokerSettings, hidden)?.unwrap_or_default();
    Ok((report::Own { directories, groups }, needs))
}

/// Reads for how many brokers the settings of a broker ask.
async fn needs(client: &mut Connection, id: i32) -> Result<Vec<Need>, ClientError> {
    let names = NEEDS.iter().map(|(property, ..)| (*property).to_owned()).collect();
    let configs = describe_configs(client, BROKER, vec![id.to_string()], names).await?;
    configs.iter().try_for_each(|result| ClientError::check(result.error_code, result.error_message.as_deref()))?;
    let need = |(property, purpose, _): &(&'static str, &'static str, _)| {
        let config = configs.iter().flat_map(|result| &result.configs).find(|config| config.name == *property)?;
        Some(Need { purpose, property, brokers: config.value.as_ref()?.parse().ok()? })
    };
    Ok(NEEDS.iter().filter_map(need).collect())
}

async fn describe_configs(
    client: &mut Connection,
    resource_type: i8,
    resources: Vec<String>,
    names: Vec<String>,
) -> Result<Vec<DescribeConfigsResult>, ClientError> {
    let resource = |resource_name| DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: Some(names.clone()),
    };
    let request =
        DescribeConfigsRequest { resources: resources.into_iter().map(resource).collect(), ..Default::default() };
    Ok(client.call(&request).await?.results)
}

fn directory(described: DescribeLogDirsResult) -> Directory {
    let partitions = described.topics.iter().flat_map(|topic| &topic.partitions);
    Directory {
        path: described.log_dir,
        has_failed: described.error_code != ErrorCode::None.code(),
        used_bytes: partitions.map(|partition| partition.partition_size).sum(),
        free_bytes: described.usable_bytes,
        is_almost_full: match (u64::try_from(described.usable_bytes), u64::try_from(described.total_bytes)) {
            (Ok(free_bytes), Ok(total_bytes)) => free_bytes < reserve_bytes(total_bytes),
            _ => false,
        },
    }
}

async fn controllers(client: &mut Connection) -> Result<Vec<Controller>, ClientError> {
    let metadata = TopicData {
        topic_name: "__cluster_metadata".to_owned(),
        partitions: vec![PartitionData { partition_index: 0 }],
    };
    let request = DescribeQuorumRequest { topics: vec![metadata] };
    let described = client.call(&request).await?;
    ClientError::check(described.error_code, described.error_message.as_deref())?;
    let partition = described.topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
    ClientError::check(partition.error_code, partition.error_message.as_deref())?;
    let voters = partition.current_voters;
    let leader = voters.iter().find(|voter| voter.replica_id == partition.leader_id).cloned().unwrap_or_default();
    let controllers = voters.into_iter().map(|voter| Controller {
        id: voter.replica_id,
        is_active: voter.replica_id == partition.leader_id,
        entries_behind: (leader.log_end_offset - voter.log_end_offset).max(0),
        // Negative if it has not fetched from this leader.
        silence: u64::try_from(voter.last_fetch_timestamp).ok().map(|_| {
            let milliseconds = leader.last_fetch_timestamp - voter.last_fetch_timestamp;
            Duration::from_millis(u64::try_from(milliseconds).unwrap_or(0))
        }),
    });
    Ok(controllers.collect())
}

/// Returns the number of topics, and all partitions.
async fn partitions(
    client: &mut Connection,
    hidden: &mut BTreeSet<Hidden>,
) -> Result<(usize, Vec<Partition>), ClientError> {
    // Leaves out topics that the user may not describe.
    let request = MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    let metadata = client.call(&request).await?;
    let names: Vec<String> = metadata.topics.iter().filter_map(|topic| topic.name.clone()).collect();
    let min_isr = min_isr(client, names, hidden).await?;
    let topics = metadata.topics.len();
    let mut partitions = Vec::new();
    for topic in metadata.topics {
        let name = topic.name.unwrap_or_default();
        let min_isr = min_isr.get(&name).copied().unwrap_or(1);
        partitions.extend(topic.partitions.into_iter().map(|partition| Partition {
            topic: name.clone(),
            index: partition.partition_index,
            leader: (partition.leader_id >= 0).then_some(partition.leader_id),
            min_isr: min_isr.min(partition.replica_nodes.len()),
            replicas: partition.replica_nodes,
            isr: partition.isr_nodes,
        }));
    }
    Ok((topics, partitions))
}

async fn min_isr(
    client: &mut Connection,
    topics: Vec<String>,
    hidden: &mut BTreeSet<Hidden>,
) -> Result<BTreeMap<String, usize>, ClientError> {
    let mut values = BTreeMap::new();
    for result in describe_configs(client, TOPIC, topics, vec![MIN_ISR.to_owned()]).await? {
        let described = ClientError::check(result.error_code, result.error_message.as_deref());
        // Another error concerns a topic that was just deleted.
        let _ = visible(described, Hidden::TopicSettings, hidden);
        let config = result.configs.into_iter().find(|config| config.name == MIN_ISR);
        if let Some(value) = config.and_then(|config| config.value?.parse().ok()) {
            values.insert(result.resource_name, value);
        }
    }
    Ok(values)
}
