//! Sequences for consumer groups (KIP-848). Members ask for `range`, whose result does not depend on the broker.

use crate::corpus::{self, Case, Step};
use crate::sequences::{
    self as classic, case, delete_group, delete_offsets, generation, member, offsets, with,
};
use crate::value::Value;

pub(crate) fn sequences() -> Vec<Case> {
    vec![rebalance(), static_member(), migration()]
}

/// `owned` are partitions of `plain`.
fn heartbeat(group: &str, member: &str, epoch: i64, owned: Option<&[i64]>) -> Step {
    let topics = |numbers: &[i64]| {
        let partitions = Value::Array(numbers.iter().copied().map(Value::Int).collect());
        let topic = Value::of(vec![
            ("TopicId", Value::symbol("topic:plain")),
            ("Partitions", partitions),
        ]);

        Value::Array(if numbers.is_empty() {
            Vec::new()
        } else {
            vec![topic]
        })
    };

    let mut request = vec![
        ("GroupId", Value::text(group)),
        ("MemberId", Value::text(member)),
        ("MemberEpoch", Value::Int(epoch)),
        ("RebalanceTimeoutMs", Value::Int(-1)),
        ("TopicPartitions", owned.map_or(Value::Null, topics)),
    ];

    let unchanged = [
        "InstanceId",
        "RackId",
        "SubscribedTopicNames",
        "SubscribedTopicRegex",
        "ServerAssignor",
    ];

    request.extend(unchanged.map(|field| (field, Value::Null)));
    Step::new(68, 1, Value::of(request))
}

fn subscribed(step: Step, topic: &str) -> Step {
    with(
        step,
        vec![(
            "SubscribedTopicNames",
            Value::Array(vec![Value::text(topic)]),
        )],
    )
}

pub(crate) fn join(group: &str, member: &str) -> Step {
    let details = vec![
        ("RebalanceTimeoutMs", Value::Int(3_600_000)),
        ("ServerAssignor", Value::text("range")),
    ];

    with(
        subscribed(heartbeat(group, member, 0, Some(&[])), "plain"),
        details,
    )
}

pub(crate) fn describe(group: &str) -> Step {
    Step::new(
        69,
        1,
        Value::of(vec![("GroupIds", Value::Array(vec![Value::text(group)]))]),
    )
}

/// Commits partitions 0 and 1.
fn commit(group: &str, member: &str, epoch: i64, version: i16) -> Step {
    let sender = vec![
        ("MemberId", Value::text(member)),
        ("GenerationIdOrMemberEpoch", Value::Int(epoch)),
    ];

    Step {
        version,
        ..with(corpus::commit(group), sender)
    }
}

fn fetch(group: &str, member: &str, epoch: i64) -> Step {
    let asked = vec![
        ("GroupId", Value::text(group)),
        ("MemberId", Value::text(member)),
        ("MemberEpoch", Value::Int(epoch)),
        ("Topics", Value::Null),
    ];

    Step::new(
        9,
        9,
        Value::of(vec![("Groups", Value::Array(vec![Value::of(asked)]))]),
    )
}

/// A case that describes the group after every step.
fn watched(name: &str, group: &str, steps: Vec<Step>) -> Case {
    let steps = steps.into_iter().flat_map(|step| [step, describe(group)]);
    case(&format!("consumer group: {name}"), None, steps.collect())
}

fn rebalance() -> Case {
    let group = "seq-consumers";
    let mut steps = vec![
        join(group, "a"),
        join(group, "b"),
        heartbeat(group, "a", 2, None),
        heartbeat(group, "a", 2, Some(&[0, 1, 2])),
        heartbeat(group, "b", 3, None),
        heartbeat(group, "a", 2, Some(&[0, 1])),
        heartbeat(group, "a", 2, Some(&[0, 1])),
        heartbeat(group, "a", 2, Some(&[2])),
        heartbeat(group, "a", 2, None),
        heartbeat(group, "a", 4, None),
        heartbeat(group, "c", 3, None),
        heartbeat(group, "b", 3, None),
    ];

    for (member, epoch) in [
        ("a", 1),
        ("a", 2),
        ("a", 3),
        ("a", 4),
        ("b", 2),
        ("b", 3),
        ("c", 3),
        ("", -1),
    ] {
        steps.extend([
            commit(group, member, epoch, 8),
            commit(group, member, epoch, 9),
            fetch(group, member, epoch),
        ]);
    }

    steps.extend([
        Step {
            version: 6,
            ..classic::describe(group)
        },
        classic::heartbeat(group, Value::Int(3), Value::text("a")),
        delete_group(group),
        delete_offsets(group, "plain"),
        subscribed(heartbeat(group, "b", 3, None), "empty"),
        heartbeat(group, "b", 3, Some(&[])),
        join(group, "a"),
        classic::leave(group, Value::text("a")),
        delete_offsets(group, "plain"),
        heartbeat(group, "b", -1, None),
        heartbeat(group, "b", -1, None),
        commit(group, "", -1, 8),
        delete_group(group),
    ]);

    watched("a rebalance, with commits in all epochs", group, steps)
}

fn static_member() -> Case {
    let group = "seq-static-consumer";
    let of = |instance, step| with(step, vec![("InstanceId", Value::text(instance))]);
    let steps = vec![
        of("one", join(group, "a")),
        of("one", join(group, "b")),
        of("one", heartbeat(group, "b", 2, None)),
        of("two", heartbeat(group, "a", 2, None)),
        of("one", heartbeat(group, "a", -2, None)),
        of("one", heartbeat(group, "a", 2, None)),
        of("one", join(group, "b")),
        commit(group, "b", 1, 9),
        of("one", heartbeat(group, "a", -1, None)),
        of("one", heartbeat(group, "b", -1, None)),
    ];

    watched("a static member", group, steps)
}

fn migration() -> Case {
    let group = "seq-migration";
    let rejoin = || with(corpus::join(group, 9), vec![("MemberId", member(group))]);
    let beat = || classic::heartbeat(group, generation(group), member(group));

    // It sorts after the id of the classic member.
    let modern = "~modern";
    let steps = vec![
        corpus::commit(group),
        heartbeat(group, modern, 1, None),
        corpus::join(group, 3),
        corpus::sync(group),
        join(group, modern),
        beat(),
        corpus::sync(group),
        rejoin(),
        corpus::sync(group),
        beat(),
        heartbeat(group, modern, -1, None),
        classic::describe(group),
        beat(),
        rejoin(),
        classic::leave(group, member(group)),
        join(group, modern),
        heartbeat(group, modern, -1, None),
        corpus::join(group, 3),
        classic::leave(group, member(group)),
        offsets(group),
    ];

    watched("from the classic protocol and back", group, steps)
}
