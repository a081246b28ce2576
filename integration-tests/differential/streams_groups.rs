//! Streams groups (KIP-1071): the starting points of their APIs, and sequences. Each group has one member at a time, or
//! one task, so that its assignment does not depend on the broker.

use crate::bases::{Base, Before, STANDING_GROUP};
use crate::corpus::{self, Case, Step};
use crate::sequences::{case, delete_group, offsets, with};
use crate::value::Value;

const MEMBER: &str = "first";
const TASKS: [&str; 3] = ["ActiveTasks", "StandbyTasks", "WarmupTasks"];
/// The fields that a member leaves out if they have not changed.
const OPTIONAL: [&str; 8] = [
    "InstanceId",
    "RackId",
    "Topology",
    "ProcessId",
    "UserEndpoint",
    "ClientTags",
    "TaskOffsets",
    "TaskEndOffsets",
];

/// Whether an API belongs to streams groups.
pub(crate) fn is_api(name: &str) -> bool {
    name.starts_with("StreamsGroup")
}

fn one(fields: Vec<(&str, Value)>) -> Value {
    Value::Array(vec![Value::of(fields)])
}

fn none() -> Value {
    Value::Array(Vec::new())
}

fn names(names: &[&str]) -> Value {
    Value::Array(names.iter().copied().map(Value::text).collect())
}

fn internal_topic(name: &str, partitions: i64) -> Value {
    one(vec![
        ("Name", Value::text(name)),
        ("Partitions", Value::Int(partitions)),
    ])
}

/// Fills in the starting point of an API, if it belongs to streams groups.
pub(crate) fn extend_base(name: &str, group: &str, base: &mut Base) {
    match name {
        "StreamsGroupHeartbeat" => {
            const SOURCES: &str = "Topology.Subtopologies.SourceTopics";
            const CHANGELOGS: &str = "Topology.Subtopologies.StateChangelogTopics";

            base.before = Before::Group;

            base.fields = vec![
                ("MemberId", Value::text(MEMBER)),
                ("RebalanceTimeoutMs", Value::Int(3_600_000)),
                ("ProcessId", Value::text("process")),
                ("Topology.Subtopologies.SubtopologyId", Value::text("0")),
                ("UserEndpoint", Value::Null),
                ("ClientTags.Key", Value::text("zone")),
                ("TaskOffsets", Value::Null),
                ("TaskEndOffsets", Value::Null),
                (CHANGELOGS, none()),
                ("Topology.Subtopologies.RepartitionSinkTopics", none()),
                ("Topology.Subtopologies.RepartitionSourceTopics", none()),
                ("Topology.Subtopologies.CopartitionGroups", none()),
            ];

            base.fields.extend(TASKS.map(|role| (role, none())));

            base.special = vec![
                ("GroupId", Value::text(STANDING_GROUP)),
                ("RackId", Value::text(" ")),
                (SOURCES, names(&["__consumer_offsets"])),
                (SOURCES, names(&["a b"])),
                (SOURCES, names(&["plain", "compacted"])),
                ("Topology.Subtopologies.SourceTopicRegex", names(&["pl.*"])),
                (CHANGELOGS, internal_topic("changelog", 3)),
                // It exists, with another number of partitions than the source topic.
                (CHANGELOGS, internal_topic("compacted", 0)),
            ];

            base.special.extend(TASKS.map(|role| (role, tasks(&[0]))));

            // Only here, because Kafka fails if a member has an endpoint and its topics are not ready.
            let endpoint = Value::of(vec![
                ("Host", Value::text("host")),
                ("Port", Value::Int(8080)),
            ]);
            base.others = vec![("with an endpoint", vec![("UserEndpoint", endpoint)])];

            // A broker would fence the member of a short timeout at a time of its own.
            base.fixed = vec!["RebalanceTimeoutMs"];
        }
        "StreamsGroupDescribe" => {
            base.before = Before::StreamsMember;
            base.others = vec![(
                "a classic group",
                vec![("GroupIds", names(&[STANDING_GROUP, ""]))],
            )];
        }
        "StreamsGroupTopologyDescriptionUpdate" => {
            base.before = Before::StreamsMember;
            base.fields = vec![
                ("GroupId", Value::text(group)),
                ("MemberId", Value::text(MEMBER)),
            ];
            base.fixed = vec!["TopologyDescription"];
            base.fields
                .push(("TopologyDescription", Value::Struct(Vec::new())));
        }
        _ => {}
    }
}

/// Tasks of the only subtopology.
fn tasks(partitions: &[i64]) -> Value {
    let numbers = Value::Array(partitions.iter().copied().map(Value::Int).collect());

    if partitions.is_empty() {
        none()
    } else {
        one(vec![
            ("SubtopologyId", Value::text("0")),
            ("Partitions", numbers),
        ])
    }
}

/// `active` are the tasks that the member has, if it reports them.
fn heartbeat(group: &str, member: &str, epoch: i64, active: Option<&[i64]>) -> Step {
    let mut request = vec![
        ("GroupId", Value::text(group)),
        ("MemberId", Value::text(member)),
        ("MemberEpoch", Value::Int(epoch)),
        ("RebalanceTimeoutMs", Value::Int(-1)),
        ("ActiveTasks", active.map_or(Value::Null, tasks)),
    ];

    request.extend(
        ["StandbyTasks", "WarmupTasks"].map(|role| (role, active.map_or(Value::Null, |_| none()))),
    );
    request.extend(OPTIONAL.map(|field| (field, Value::Null)));

    Step::new(88, 1, Value::of(request))
}

/// Joins with a topology that reads `topic`.
fn join(group: &str, member: &str, topic: &str, topology_epoch: i64) -> Step {
    let subtopologies = one(vec![
        ("SubtopologyId", Value::text("0")),
        ("SourceTopics", names(&[topic])),
    ]);
    let details = vec![
        ("RebalanceTimeoutMs", Value::Int(3_600_000)),
        ("ProcessId", Value::text(&format!("process of {member}"))),
        (
            "Topology",
            Value::of(vec![
                ("Epoch", Value::Int(topology_epoch)),
                ("Subtopologies", subtopologies),
            ]),
        ),
    ];

    with(heartbeat(group, member, 0, Some(&[])), details)
}

/// Creates a group whose member `first` has the tasks for `plain`.
pub(crate) fn member(group: &str) -> Vec<Step> {
    vec![join(group, MEMBER, "plain", 0)]
}

pub(crate) fn describe(group: &str) -> Step {
    Step::new(89, 1, Value::of(vec![("GroupIds", names(&[group]))]))
}

/// The cases with several steps. `run` makes the names of their groups unique.
pub(crate) fn sequences(run: usize) -> Vec<Case> {
    let watched = |name: &str, steps: fn(&str) -> Vec<Step>| {
        let group = format!("seq-streams-{run}-{}", name.replace(' ', "-"));
        let steps = steps(&group)
            .into_iter()
            .flat_map(|step| [step, describe(&group)]);
        case(&format!("streams group: {name}"), None, steps.collect())
    };

    vec![
        watched("members", members),
        watched("static members", static_members),
        watched("topologies", topologies),
    ]
}

fn members(group: &str) -> Vec<Step> {
    let commit = |member: &str, epoch| {
        let sender = vec![
            ("MemberId", Value::text(member)),
            ("GenerationIdOrMemberEpoch", Value::Int(epoch)),
        ];

        Step {
            version: 9,
            ..with(corpus::commit(group), sender)
        }
    };

    vec![
        join(group, "a", "compacted", 0),
        heartbeat(group, "a", 2, Some(&[0])),
        join(group, "b", "compacted", 0),
        heartbeat(group, "a", 2, None),
        heartbeat(group, "a", 9, None),
        heartbeat(group, "nobody", 3, None),
        commit("a", 3),
        commit("a", 9),
        commit("nobody", 3),
        offsets(group),
        delete_group(group),
        with(
            heartbeat(group, "a", -1, None),
            vec![("ShutdownApplication", Value::Bool(true))],
        ),
        heartbeat(group, "b", 3, None),
        heartbeat(group, "b", -1, None),
        commit("", -1),
        delete_group(group),
        offsets(group),
    ]
}

fn static_members(group: &str) -> Vec<Step> {
    let of_instance = |step| with(step, vec![("InstanceId", Value::text("instance"))]);

    let steps = [
        join(group, "a", "plain", 0),
        heartbeat(group, "a", 2, Some(&[0, 1, 2])),
        join(group, "b", "plain", 0),
        heartbeat(group, "b", 2, None),
        heartbeat(group, "a", -2, None),
        join(group, "b", "plain", 0),
        heartbeat(group, "a", 2, None),
        heartbeat(group, "b", -1, None),
    ];

    steps.map(of_instance).into()
}

fn topologies(group: &str) -> Vec<Step> {
    vec![
        join(group, "a", "nobody-knows-this", 1),
        heartbeat(group, "a", 2, None),
        join(group, "b", "plain", 1),
        join(group, "b", "plain", 0),
        join(group, "b", "plain", 2),
        heartbeat(group, "a", -1, None),
        join(group, "b", "plain", 2),
    ]
}
