//! Which partitions the instance at an `application.server` has. Applications use this to route interactive
//! queries.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, TopicPartition,
};
use dohle_protocol::records::group::streams_group_member_metadata_value as stored;

use super::tasks::{TaskId, TasksTuple};
use super::topology::ConfiguredTopology;

/// Takes the endpoint and the tasks of each member. Returns each endpoint once, in the place of its last member.
///
/// The threads of an instance are members with the same endpoint. Kafka lists it for each of them, but clients before
/// 4.4 keep only its last entry, and so cannot find the stores of the other threads.
pub(crate) fn partitions_by_endpoint<'a>(
    members: impl Iterator<Item = (&'a stored::Endpoint, &'a TasksTuple)>,
    topology: &ConfiguredTopology,
) -> Vec<EndpointToPartitions> {
    let mut endpoints = BTreeMap::<(&str, u16), (usize, Vec<&TasksTuple>)>::new();
    for (index, (endpoint, tasks)) in members.enumerate() {
        let (place, threads) = endpoints
            .entry((endpoint.host.as_str(), endpoint.port))
            .or_default();
        *place = index;
        threads.push(tasks);
    }

    let by_place = endpoints
        .into_iter()
        .map(|((host, port), (place, threads))| {
            let endpoint = Endpoint {
                host: host.to_owned(),
                port,
            };
            (place, partitions_of(endpoint, &threads, topology))
        });

    by_place.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Translates the tasks of an instance's threads into the partitions that they read. A warm-up task counts as a
/// standby.
fn partitions_of(
    user_endpoint: Endpoint,
    threads: &[&TasksTuple],
    topology: &ConfiguredTopology,
) -> EndpointToPartitions {
    let active = threads.iter().flat_map(|tasks| &tasks.active);
    let standby = threads
        .iter()
        .flat_map(|tasks| tasks.standby.union(&tasks.warmup));

    EndpointToPartitions {
        user_endpoint,
        active_partitions: input_partitions(active, topology),
        standby_partitions: input_partitions(standby, topology),
    }
}

/// The partitions that tasks read. Leaves out the tasks that the topology no longer has: a member keeps them until it
/// has revoked them.
fn input_partitions<'a>(
    tasks: impl Iterator<Item = &'a TaskId>,
    topology: &ConfiguredTopology,
) -> Vec<TopicPartition> {
    let mut topics = BTreeMap::<&str, BTreeSet<i32>>::new();
    for task in tasks {
        let Some(subtopology) = topology.subtopologies().get(&task.subtopology) else {
            continue;
        };

        for (name, _) in subtopology
            .inputs
            .iter()
            .filter(|(_, count)| task.partition < **count)
        {
            topics.entry(name).or_default().insert(task.partition);
        }
    }

    let topic = |(name, partitions): (&str, BTreeSet<i32>)| TopicPartition {
        topic: name.to_owned(),
        partitions: partitions.into_iter().collect(),
    };
    topics.into_iter().map(topic).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::streams::topology::tests::{configure, reading};

    #[test]
    fn tasks_stand_for_the_partitions_that_their_inputs_have() {
        let subtopologies = vec![reading("0", &["large", "small"]), reading("1", &["other"])];
        let topology =
            configure(subtopologies, &[("large", 4), ("small", 2), ("other", 3)]).unwrap();

        let tasks = |tasks: &[(&str, i32)]| {
            tasks
                .iter()
                .map(|&(id, partition)| TaskId {
                    subtopology: id.into(),
                    partition,
                })
                .collect()
        };

        let tasks = TasksTuple {
            active: tasks(&[("0", 1), ("0", 3), ("1", 7), ("gone", 0)]),
            standby: tasks(&[("0", 2), ("1", 2)]),
            warmup: tasks(&[("1", 0)]),
        };
        let found = partitions_of(Endpoint::default(), &[&tasks], &topology);

        let topic = |name: &str, partitions: &[i32]| TopicPartition {
            topic: name.into(),
            partitions: partitions.into(),
        };
        assert_eq!(
            found.active_partitions,
            [topic("large", &[1, 3]), topic("small", &[1])]
        );
        assert_eq!(
            found.standby_partitions,
            [topic("large", &[2]), topic("other", &[0, 2])]
        );
    }
}
