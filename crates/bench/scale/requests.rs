//! What clients, leaders and a monitoring system ask the nodes for.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Result, ensure};
use dohle_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::describe_topic_partitions_request::Cursor;
use dohle_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic as Topic;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::metadata_request::MetadataRequestTopic;
use dohle_protocol::messages::{
    AlterPartitionRequest, CreateTopicsRequest, DescribeTopicPartitionsRequest,
    IncrementalAlterConfigsRequest, MetadataRequest,
};

use crate::connection::Connection;
use crate::stand_ins::StandIns;

/// Creates topics with three replicas, in one request.
pub(crate) fn create(active: &mut Connection, names: &[String], num_partitions: i32) -> Result<()> {
    let topic = |name: &String| CreatableTopic {
        name: name.clone(),
        num_partitions,
        replication_factor: 3,
        ..Default::default()
    };

    active.succeed(
        7,
        &CreateTopicsRequest {
            topics: names.iter().map(topic).collect(),
            ..Default::default()
        },
    )?;

    Ok(())
}

/// Asks for the metadata of one topic.
pub(crate) fn metadata(broker: &mut Connection, topic: &str) -> Result<()> {
    let topics = Some(vec![MetadataRequestTopic {
        name: Some(topic.to_owned()),
        ..Default::default()
    }]);

    broker
        .succeed(
            12,
            &MetadataRequest {
                topics,
                ..Default::default()
            },
        )
        .map(drop)
}

/// Reads all pages of DescribeTopicPartitions. A topic may occur several times.
pub(crate) fn describe_all(broker: &mut Connection) -> Result<Vec<Topic>> {
    let mut request = DescribeTopicPartitionsRequest::default();
    let mut topics = Vec::new();
    loop {
        let page = broker.succeed(0, &request)?;
        topics.extend(page.topics);

        let Some(next) = page.next_cursor else {
            return Ok(topics);
        };

        request.cursor = Some(Cursor {
            topic_name: next.topic_name,
            partition_index: next.partition_index,
        });
    }
}

/// The request of each leader that brings a broker back into the in-sync replicas. They succeed only if its failure
/// has been the only change of these partitions, and has made the next replica their leader.
pub(crate) fn isr_expansions(
    all: &[Topic],
    returned: i32,
    stand_ins: &StandIns,
) -> Vec<AlterPartitionRequest> {
    let mut by_leader = BTreeMap::<i32, Vec<TopicData>>::new();
    for topic in all {
        for partition in topic
            .partitions
            .iter()
            .filter(|it| it.replica_nodes.contains(&returned))
        {
            let has_led = partition.replica_nodes[0] == returned;
            let member = |id: &i32| BrokerState {
                broker_id: *id,
                broker_epoch: stand_ins.epoch(*id),
            };
            let proposal = PartitionData {
                partition_index: partition.partition_index,
                leader_epoch: has_led.into(),
                partition_epoch: 1,
                new_isr_with_epochs: partition.replica_nodes.iter().map(member).collect(),
                ..Default::default()
            };

            let topics = by_leader
                .entry(partition.replica_nodes[usize::from(has_led)])
                .or_default();
            match topics
                .last_mut()
                .filter(|last| last.topic_id == topic.topic_id)
            {
                Some(last) => last.partitions.push(proposal),
                None => topics.push(TopicData {
                    topic_id: topic.topic_id,
                    partitions: vec![proposal],
                }),
            }
        }
    }

    let request = |(id, topics)| AlterPartitionRequest {
        broker_id: id,
        broker_epoch: stand_ins.epoch(id),
        topics,
    };
    by_leader.into_iter().map(request).collect()
}

/// Sets `auto.balance.enable` for the cluster.
pub(crate) fn set_balancing(broker: &mut Connection, is_enabled: bool) -> Result<()> {
    const BROKER_RESOURCE: i8 = 4;

    let name = "auto.balance.enable".to_owned();
    let value = Some(is_enabled.to_string());
    let configs = vec![AlterableConfig {
        name,
        value,
        ..Default::default()
    }];
    let resources = vec![AlterConfigsResource {
        resource_type: BROKER_RESOURCE,
        configs,
        ..Default::default()
    }];

    broker.succeed(
        1,
        &IncrementalAlterConfigsRequest {
            resources,
            ..Default::default()
        },
    )?;

    Ok(())
}

/// Fetches the metrics of a node on this machine.
pub(crate) fn scrape(port: u16) -> Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    let mut page = String::new();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    stream.read_to_string(&mut page)?;
    ensure!(
        page.starts_with("HTTP/1.1 200"),
        "no metrics: {}",
        page.lines().next().unwrap_or_default()
    );

    Ok(())
}
