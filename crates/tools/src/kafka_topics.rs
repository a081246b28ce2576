//! `kafka-topics`: creates, lists, describes, grows and deletes topics.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;

use dohle_client::{ClientError, Cluster, Route};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use dohle_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use dohle_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use dohle_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use dohle_protocol::messages::list_partition_reassignments_response::OngoingPartitionReassignment;
use dohle_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DescribeTopicPartitionsRequest, ListPartitionReassignmentsRequest,
};

use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::settings;
use crate::tool::{Ended, Failure, Output, block_on, cluster_of_brokers, log_time};
use crate::topics::{self, DEFAULT_CONFIG, TopicFilter};

const PURPOSE: &str = "This tool helps to create, delete, describe, or change a topic.";
const ACTIONS: [&str; 5] = ["alter", "create", "delete", "describe", "list"];
/// Describes only partitions in a certain state.
const REPORTS: [&str; 4] =
    ["under-replicated-partitions", "under-min-isr-partitions", "at-min-isr-partitions", "unavailable-partitions"];
/// Partitions in one response to DescribeTopicPartitions.
const PAGE: i32 = 2000;

pub(crate) const OPTIONS: [Spec; 22] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    ("list", Takes::Nothing, "List topics"),
    ("describe", Takes::Nothing, "Show the settings and partitions of topics"),
    ("create", Takes::Nothing, "Create a topic"),
    ("alter", Takes::Nothing, "Add partitions to a topic; kafka-configs changes its settings"),
    ("delete", Takes::Nothing, "Delete topics"),
    ("topic", Takes::Value("NAME"), "The topic; a regular expression unless it is created"),
    ("topic-id", Takes::Value("ID"), "The id of the topic to describe"),
    ("config", Takes::Value("NAME=VALUE"), "A setting of the new topic; may be repeated"),
    ("delete-config", Takes::Value("NAME"), "No longer supported: use kafka-configs"),
    ("partitions", Takes::Value("COUNT"), "Partitions of the topic [default for a new one: that of the cluster]"),
    ("replication-factor", Takes::Value("COUNT"), "Replicas of each partition [default: that of the cluster]"),
    ("replica-assignment", Takes::Value("1:2,2:3"), "The brokers of each partition, the preferred leader first"),
    ("under-replicated-partitions", Takes::Nothing, "Describe only partitions with replicas out of sync"),
    ("under-min-isr-partitions", Takes::Nothing, "Describe only partitions that refuse acks=all"),
    ("at-min-isr-partitions", Takes::Nothing, "Describe only partitions that may lose no further replica"),
    ("unavailable-partitions", Takes::Nothing, "Describe only partitions without a leader"),
    ("topics-with-overrides", Takes::Nothing, "Describe only topics with settings of their own, without partitions"),
    ("if-exists", Takes::Nothing, "Do nothing if the topic does not exist"),
    ("if-not-exists", Takes::Nothing, "Do nothing if the topic exists"),
    ("exclude-internal", Takes::Nothing, "Leave out internal topics"),
];
const PAGE_SIZE: Spec =
    ("partition-size-limit-per-response", Takes::Value("COUNT"), "Partitions to ask for at a time [default: 2000]");

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let mut specs = OPTIONS.to_vec();
    specs.push(PAGE_SIZE);
    let purpose = if arguments.is_empty() { "Create, delete, describe, or change a topic." } else { PURPOSE };
    let options = Options::parse(purpose, &specs, arguments)?;
    if ACTIONS.iter().filter(|action| options.has(action)).count() != 1 {
        return Err(
            options.usage("Command must include exactly one action: --list, --describe, --create, --alter or --delete")
        );
    }
    if options.has("delete-config") {
        writeln!(
            output.err,
            "delete-config option is no longer supported and deprecated since version 4.0. The config will be fully removed in future \
             releases."
        )?;
    }
    check(&options)?;
    let mut cluster = cluster_of_brokers(&options, "kafka-topics")?;
    match block_on(carry_out(&options, &mut cluster, output.out)) {
        Err(Failure::Output(error)) => Err(error.into()),
        Err(failure) => {
            writeln!(output.out, "Error while executing topic command : {}", failure.message())?;
            output.out.flush()?;
            writeln!(output.err, "[{}] ERROR {failure}\n (org.apache.kafka.tools.TopicCommand)", log_time())?;
            Ok(ExitCode::FAILURE)
        }
        Ok(()) => Ok(ExitCode::SUCCESS),
    }
}

/// Refuses combinations of options as Kafka's tool does.
fn check(options: &Options) -> Result<(), Failure> {
    if !options.has("bootstrap-server") {
        return Err(Failure::text("--bootstrap-server must be specified"));
    }
    if options.has("describe") && options.has("if-exists") && !options.has("topic") && !options.has("topic-id") {
        return Err(options.usage("--topic or --topic-id is required to describe a topic"));
    }
    if !options.has("list") && !options.has("describe") {
        options.require(&["topic"])?;
    }
    if options.has("alter") {
        if options.has("config") {
            return Err(options.usage(
                "Option combination \"[[config], [bootstrap-server]]\" can't be used with option \"[alter]\" (To alter topic \
                 configurations, the kafka-configs tool can be used.)",
            ));
        }
        options.require(&["partitions"])?;
    }
    let only_with = |option: &str, actions: &[&str], others: &[&str]| {
        let invalid: Vec<&str> =
            ACTIONS.iter().chain(others).copied().filter(|name| !actions.contains(name) && *name != option).collect();
        options.exclude(option, &invalid)
    };
    only_with("config", &["alter", "create"], &[])?;
    only_with("partitions", &["alter", "create"], &[])?;
    only_with("replication-factor", &["create"], &[])?;
    only_with("replica-assignment", &["alter", "create"], &[])?;
    if options.has("create") {
        options.exclude("replica-assignment", &["partitions", "replication-factor"])?;
    }
    for report in REPORTS {
        only_with(report, &["describe"], &["topics-with-overrides"])?;
    }
    only_with("topics-with-overrides", &["describe"], &REPORTS)?;
    only_with("if-exists", &["alter", "delete", "describe"], &[])?;
    only_with("if-not-exists", &["create"], &[])?;
    only_with("exclude-internal", &["list", "describe"], &[])
}

async fn carry_out(options: &Options, cluster: &mut Cluster, out: &mut dyn Write) -> Result<(), Failure> {
    if options.has("create") {
        return create(options, cluster, out).await;
    }
    if let (true, Some(id)) = (options.has("describe"), options.value("topic-id")?) {
        let id: Uuid = id.parse().map_err(|_| Failure::Text(why_no_id(id)))?;
        if id != Uuid::ZERO {
            return describe_by_id(options, cluster, id, out).await;
        }
    }
    let name = options.value("topic")?;
    let filter = name.map(TopicFilter::new).transpose()?;
    let topics = topics::names(cluster, filter.as_ref(), options.has("exclude-internal")).await?;
    if options.has("list") {
        return Ok(writeln!(out, "{}", topics.join("\n"))?);
    }
    if let (true, false, Some(name)) =
        (topics.is_empty(), options.has("if-exists"), name.filter(|name| !name.is_empty()))
    {
        return Err(Failure::text(format!("Topic '{name}' does not exist as expected")));
    }
    if topics.is_empty() {
        return Ok(());
    }
    if options.has("describe") {
        let described = partitions(options, cluster, &topics).await?;
        describe(options, cluster, described, out).await
    } else if options.has("alter") {
        grow(options, cluster, topics).await
    } else {
        topics::delete(cluster, topics).await
    }
}

/// Why a text is not the id of a topic, in Java's words.
fn why_no_id(text: &str) -> String {
    // With padding.
    const LENGTH_MAX: usize = 24;
    if let Some(wrong) = text.chars().find(|letter| !letter.is_ascii_alphanumeric() && !"-_=".contains(*letter)) {
        return format!("Illegal base64 character {:x}", u32::from(wrong));
    }
    if text.len() > LENGTH_MAX {
        let prefix = &text[..LENGTH_MAX];
        return format!("Input string with prefix `{prefix}` is too long to be decoded as a base64 UUID");
    }
    let bytes = text.trim_end_matches('=').len() * 6 / 8;
    format!(
        "Input string `{text}` decoded as {bytes} bytes, which is not equal to the expected 16 bytes of a base64-encoded UUID"
    )
}

/// Reads `1:2,2:3`: the replicas of each partition.
fn replica_assignment(text: &str) -> Result<Vec<Vec<i32>>, Failure> {
    let mut partitions: Vec<Vec<i32>> = Vec::new();
    for (index, partition) in text.split(',').enumerate() {
        let id =
            |id: &str| id.trim().parse().map_err(|_| Failure::text(format!("For input string: \"{}\"", id.trim())));
        let brokers: Vec<i32> = partition.split(':').map(id).collect::<Result<_, _>>()?;
        let mut seen = BTreeSet::new();
        let repeated: BTreeSet<_> = brokers.iter().filter(|id| !seen.insert(**id)).map(i32::to_string).collect();
        if !repeated.is_empty() {
            let repeated = repeated.into_iter().collect::<Vec<_>>().join(",");
            return Err(Failure::text(format!(
                "Partition replica lists may not contain duplicate entries: {repeated}"
            )));
        }
        if partitions.first().is_some_and(|first| first.len() != brokers.len()) {
            return Err(Failure::text(format!("Partition {index} has different replication factor: {brokers:?}")));
        }
        partitions.push(brokers);
    }
    Ok(partitions)
}

async fn create(options: &Options, cluster: &mut Cluster, out: &mut dyn Write) -> Result<(), Failure> {
    let name = options.value("topic")?.unwrap_or_default();
    let partitions = options.number::<i32>("partitions")?;
    let replicas = options.number::<i32>("replication-factor")?;
    let assignment = options.value("replica-assignment")?.filter(|text| !text.is_empty());
    let assignment = assignment.map(replica_assignment).transpose()?.unwrap_or_default();
    let mut configs = Vec::new();
    for config in options.values("config") {
        // Java's `split` drops an empty value, and a second `=` makes a third part.
        let parts: Vec<&str> = config.split('=').map(str::trim).collect();
        let [name, value] = parts[..] else {
            return Err(Failure::text(
                "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\".",
            ));
        };
        if value.is_empty() {
            return Err(Failure::text(
                "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\".",
            ));
        }
        configs.push(CreatableTopicConfig { name: name.to_owned(), value: Some(value.to_owned()) });
    }
    if name.contains(['.', '_']) {
        writeln!(
            out,
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. To avoid \
             issues it is best to use either, but not both."
        )?;
    }
    if replicas.is_some_and(|count| !(1..=i32::from(i16::MAX)).contains(&count)) {
        return Err(Failure::text("The replication factor must be between 1 and 32767 inclusive"));
    }
    if partitions.is_some_and(|count| count < 1) {
        return Err(Failure::text("The partitions must be greater than 0"));
    }
    if name.is_empty() {
        return Err(Failure::text("The given topic name '' cannot be represented in a request."));
    }
    let assignments = (0..).zip(assignment);
    cluster.begin("createTopics");
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: replicas.and_then(|count| i16::try_from(count).ok()).unwrap_or(-1),
        assignments: assignments
            .map(|(partition_index, broker_ids)| CreatableReplicaAssignment { partition_index, broker_ids })
            .collect(),
        configs,
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: cluster.remaining_ms(), ..Default::default() };
    let created = cluster.call(Route::Any, &request).await?;
    for topic in created.topics {
        let exists = topic.error_code == ErrorCode::TopicAlreadyExists.code();
        if exists && options.has("if-not-exists") {
            return Ok(());
        }
        ClientError::check(topic.error_code, topic.error_message.as_deref())?;
    }
    Ok(writeln!(out, "Created topic {name}.")?)
}

async fn grow(options: &Options, cluster: &mut Cluster, topics: Vec<String>) -> Result<(), Failure> {
    let count = options.number::<i32>("partitions")?.unwrap_or(-1);
    let assignment = options.value("replica-assignment")?.filter(|text| !text.is_empty());
    let assignment = assignment.map(replica_assignment).transpose()?;
    let existing: BTreeMap<String, usize> = match &assignment {
        None => BTreeMap::new(),
        Some(_) => {
            let metadata = cluster.metadata(Some(&topics)).await?;
            let count = |topic: dohle_protocol::messages::metadata_response::MetadataResponseTopic| {
                Some((topic.name?, topic.partitions.len()))
            };
            metadata.topics.into_iter().filter_map(count).collect()
        }
    };
    let topic = |name: String| CreatePartitionsTopic {
        count,
        // The list begins with the partitions that exist.
        assignments: assignment.as_ref().map(|assignment| {
            let new = assignment.iter().skip(existing.get(&name).copied().unwrap_or(0));
            new.map(|brokers| CreatePartitionsAssignment { broker_ids: brokers.clone() }).collect()
        }),
        name,
    };
    cluster.begin("createPartitions");
    let request = CreatePartitionsRequest {
        topics: topics.into_iter().map(topic).collect(),
        timeout_ms: cluster.remaining_ms(),
        validate_only: false,
    };
    let grown = cluster.call(Route::Any, &request).await?;
    for result in grown.results {
        ClientError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

#[derive(Debug)]
struct Topic {
    name: String,
    id: Uuid,
    partitions: Vec<Partition>,
}

#[derive(Debug)]
struct Partition {
    index: i32,
    leader: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    /// The eligible leader replicas and the last known ones. `None` if the broker does not report them.
    eligible: Option<(Vec<i32>, Vec<i32>)>,
}

/// Asks for all partitions of topics, a page at a time.
async fn partitions(options: &Options, cluster: &mut Cluster, names: &[String]) -> Result<Vec<Topic>, Failure> {
    cluster.begin("describeTopics");
    let mut topics: Vec<Topic> = Vec::new();
    let mut request = DescribeTopicPartitionsRequest {
        topics: names.iter().map(|name| TopicRequest { name: name.clone() }).collect(),
        response_partition_limit: options.number(PAGE_SIZE.0)?.unwrap_or(PAGE),
        cursor: None,
    };
    loop {
        let page = match cluster.call(Route::Any, &request).await {
            // Before Kafka 3.8.
            Err(ClientError::Unsupported(_)) => return partitions_from_metadata(cluster, names).await,
            page => page?,
        };
        for topic in page.topics {
            ClientError::check(topic.error_code, None)?;
            let name = topic.name.unwrap_or_default();
            let partitions = topic.partitions.into_iter().map(|partition| Partition {
                index: partition.partition_index,
                leader: partition.leader_id,
                replicas: partition.replica_nodes,
                isr: partition.isr_nodes,
                eligible: Some((
                    partition.eligible_leader_replicas.unwrap_or_default(),
                    partition.last_known_elr.unwrap_or_default(),
                )),
            });
            match topics.last_mut().filter(|last| last.name == name) {
                Some(last) => last.partitions.extend(partitions),
                None => topics.push(Topic { name, id: topic.topic_id, partitions: partitions.collect() }),
            }
        }
        let Some(next) = page.next_cursor else { return Ok(topics) };
        request.topics.retain(|topic| topic.name >= next.topic_name);
        request.cursor = Some(Cursor { topic_name: next.topic_name, partition_index: next.partition_index });
    }
}

async fn partitions_from_metadata(cluster: &mut Cluster, names: &[String]) -> Result<Vec<Topic>, Failure> {
    let metadata = cluster.metadata(Some(names)).await?;
    let mut topics = Vec::new();
    for topic in metadata.topics {
        ClientError::check(topic.error_code, None)?;
        let mut partitions: Vec<_> = topic
            .partitions
            .into_iter()
            .map(|partition| Partition {
                index: partition.partition_index,
                leader: partition.leader_id,
                replicas: partition.replica_nodes,
                isr: partition.isr_nodes,
                eligible: None,
            })
            .collect();
        partitions.sort_by_key(|partition| partition.index);
        topics.push(Topic { name: topic.name.unwrap_or_default(), id: topic.topic_id, partitions });
    }
    Ok(topics)
}

async fn describe_by_id(
    options: &Options,
    cluster: &mut Cluster,
    id: Uuid,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    cluster.begin("listTopics");
    let known = cluster.metadata(None).await?;
    let is_shown = |topic: &dohle_protocol::messages::metadata_response::MetadataResponseTopic| {
        topic.topic_id == id && !(topic.is_internal && options.has("exclude-internal"))
    };
    // Kafka 3.0 finds a topic only by its name.
    let Some(name) = known.topics.into_iter().find(is_shown).and_then(|topic| topic.name) else {
        return match options.has("if-exists") {
            true => Ok(()),
            false => Err(Failure::text(format!("TopicId '{id}' does not exist as expected"))),
        };
    };
    cluster.begin("describeTopicsWithIds");
    let topics = partitions_from_metadata(cluster, &[name]).await?;
    describe(options, cluster, topics, out).await
}

/// The reassignments that are under way, by topic and partition.
async fn reassignments(
    cluster: &mut Cluster,
    topics: &[Topic],
) -> Result<BTreeMap<(String, i32), OngoingPartitionReassignment>, Failure> {
    cluster.begin("listPartitionReassignments");
    let asked = |topic: &Topic| ListPartitionReassignmentsTopics {
        name: topic.name.clone(),
        partition_indexes: topic.partitions.iter().map(|partition| partition.index).collect(),
    };
    let request = ListPartitionReassignmentsRequest {
        timeout_ms: cluster.remaining_ms(),
        topics: Some(topics.iter().map(asked).collect()),
    };
    let listed = match cluster.call(Route::Any, &request).await {
        Err(ClientError::Unsupported(_)) => return Ok(BTreeMap::new()),
        listed => listed?,
    };
    if listed.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
        return Ok(BTreeMap::new());
    }
    ClientError::check(listed.error_code, listed.error_message.as_deref())?;
    let by_partition = listed.topics.into_iter().flat_map(|topic| {
        let name = topic.name;
        topic.partitions.into_iter().map(move |partition| ((name.clone(), partition.partition_index), partition))
    });
    Ok(by_partition.collect())
}

impl Partition {
    /// The number of replicas, without those that a reassignment is adding.
    fn replication_factor(&self, moving: Option<&OngoingPartitionReassignment>) -> usize {
        match moving {
            Some(moving)
                if self
                    .replicas
                    .iter()
                    .any(|id| moving.adding_replicas.contains(id) || moving.removing_replicas.contains(id)) =>
            {
                moving.replicas.len().saturating_sub(moving.adding_replicas.len())
            }
            _ => self.replicas.len(),
        }
    }
}

fn ids(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

async fn describe(
    options: &Options,
    cluster: &mut Cluster,
    topics: Vec<Topic>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let configs = settings::describe(cluster, topics::TOPIC, &names).await?;
    cluster.begin("describeCluster");
    let alive: BTreeSet<i32> = cluster.nodes().await?.iter().map(|node| node.id).collect();
    let reassignments = reassignments(cluster, &topics).await?;
    let reports_partitions = REPORTS.iter().any(|report| options.has(report));
    for Topic { name, id, mut partitions } in topics {
        partitions.sort_by_key(|partition| partition.index);
        let configs = configs.get(&name).map(Vec::as_slice).unwrap_or_default();
        let set: Vec<_> = configs.iter().filter(|config| config.config_source != DEFAULT_CONFIG).collect();
        let moving = |index| reassignments.get(&(name.clone(), index));
        if !reports_partitions
            && (!options.has("topics-with-overrides") || !set.is_empty())
            && let Some(first) = partitions.first()
        {
            let replicas = first.replication_factor(moving(first.index));
            let settings: Vec<_> = set
                .iter()
                .map(|config| format!("{}={}", config.name, config.value.as_deref().unwrap_or("null")))
                .collect();
            write!(out, "Topic: {name}")?;
            if id != Uuid::ZERO {
                write!(out, "\tTopicId: {id}")?;
            }
            write!(out, "\tPartitionCount: {}\tReplicationFactor: {replicas}", partitions.len())?;
            writeln!(out, "\tConfigs: {}", settings.join(","))?;
        }
        if options.has("topics-with-overrides") {
            continue;
        }
        let min_isr = configs.iter().find(|config| config.name == "min.insync.replicas");
        let min_isr: usize = min_isr.and_then(|config| config.value.as_ref()?.parse().ok()).unwrap_or(1);
        for partition in &partitions {
            let (moving, isr) = (moving(partition.index), partition.isr.len());
            let has_leader = partition.leader >= 0;
            let is_shown = !reports_partitions
                || options.has("under-replicated-partitions") && partition.replication_factor(moving) > isr
                || options.has("unavailable-partitions") && !(has_leader && alive.contains(&partition.leader))
                || options.has("under-min-isr-partitions") && (!has_leader || isr < min_isr)
                || options.has("at-min-isr-partitions") && isr == min_isr;
            if is_shown {
                write_partition(&name, partition, moving, out)?;
            }
        }
    }
    Ok(())
}

fn write_partition(
    topic: &str,
    partition: &Partition,
    moving: Option<&OngoingPartitionReassignment>,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let leader = if partition.leader >= 0 { partition.leader.to_string() } else { "none".to_owned() };
    write!(out, "\tTopic: {topic}\tPartition: {}\tLeader: {leader}", partition.index)?;
    write!(out, "\tReplicas: {}\tIsr: {}", ids(&partition.replicas), ids(&partition.isr))?;
    if let Some(moving) = moving {
        write!(out, "\tAdding Replicas: {}", ids(&moving.adding_replicas))?;
        write!(out, "\tRemoving Replicas: {}", ids(&moving.removing_replicas))?;
    }
    match &partition.eligible {
        Some((eligible, last_known)) => writeln!(out, "\tElr: {}\tLastKnownElr: {}", ids(eligible), ids(last_known)),
        None => writeln!(out, "\tElr: N/A\tLastKnownElr: N/A"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_are_read_and_checked() {
        assert_eq!(replica_assignment("1:2, 2:3").unwrap(), [[1, 2], [2, 3]]);
        for (text, words) in [("1:1", "duplicate entries: 1"), ("1,1:2", "Partition 1 has different"), ("a", "\"a\"")] {
            assert!(replica_assignment(text).unwrap_err().to_string().contains(words), "{text}");
        }
    }

    fn parsed(line: &str) -> Result<(), Failure> {
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        check(&Options::parse(PURPOSE, &OPTIONS, &arguments)?)
    }

    #[test]
    fn wrong_combinations_are_refused() {
        for (line, words) in [
            ("--list", "--bootstrap-server must be specified"),
            ("--bootstrap-server a --create", "Missing required argument \"[topic]\""),
            ("--bootstrap-server a --alter --topic t", "Missing required argument \"[partitions]\""),
            ("--bootstrap-server a --list --partitions 3", "\"[partitions]\" can't be used with option \"[list]\""),
            ("--bootstrap-server a --delete --topic t --if-not-exists", "\"[if-not-exists]\" can't be used with"),
        ] {
            let refused = parsed(line).unwrap_err().to_string();
            assert!(refused.contains(words), "{line}: {refused}");
        }
        parsed("--bootstrap-server a --describe --under-replicated-partitions").unwrap();
        parsed("--bootstrap-server a --create --topic t --partitions 3 --if-not-exists").unwrap();
    }
}
