//! Share groups (KIP-932): the starting points of their APIs, and sequences.

use crate::bases::{Base, Before, STANDING_GROUP};
use crate::corpus::{self, Case, Step};
use crate::sequences::{case, delete_group, with};
use crate::value::Value;

const MEMBER: &str = "first";
const ACCEPT: i64 = 1;
const RELEASE: i64 = 2;
const REJECT: i64 = 3;
const RENEW: i64 = 4;
/// The first fetch of a partition has to read its state, which may take Kafka a while.
const PATIENT_MS: i64 = 5000;
/// The wait of a fetch that may find nothing.
const BRIEF_MS: i64 = 100;

/// Whether an API belongs to share groups.
pub(crate) fn is_api(name: &str) -> bool {
    name.contains("Share")
}

fn one(fields: Vec<(&str, Value)>) -> Value {
    Value::Array(vec![Value::of(fields)])
}

fn numbers(numbers: &[i64]) -> Value {
    Value::Array(numbers.iter().copied().map(Value::Int).collect())
}

fn names(names: &[&str]) -> Value {
    Value::Array(names.iter().copied().map(Value::text).collect())
}

/// A list with one partition of `plain`.
fn topics(partition: Vec<(&str, Value)>) -> Value {
    one(vec![
        ("TopicId", Value::symbol("topic:plain")),
        ("Partitions", one(partition)),
    ])
}

/// Fills in the starting point of an API, if it belongs to share groups.
pub(crate) fn extend_base(name: &str, group: &str, base: &mut Base) {
    let int = Value::Int;
    let of_member = vec![
        ("GroupId", Value::text(group)),
        ("MemberId", Value::text(MEMBER)),
    ];

    match name {
        "ShareGroupHeartbeat" => {
            base.before = Before::ShareOffsets;
            base.fields = [
                of_member,
                vec![("SubscribedTopicNames", names(&["compacted"]))],
            ]
            .concat();

            base.special = vec![
                ("RackId", Value::text(" ")),
                ("GroupId", Value::text(STANDING_GROUP)),
            ];
            base.special
                .extend([36, 37].map(|length| ("MemberId", Value::Text("m".repeat(length)))));
        }
        "ShareGroupDescribe" => {
            base.before = Before::ShareMember;
            base.fields = vec![("GroupIds", names(&[group]))];
            base.others = vec![(
                "a classic group",
                vec![("GroupIds", names(&[STANDING_GROUP, ""]))],
            )];
        }
        "ShareFetch" | "ShareAcknowledge" => {
            const TYPES: &str = "Topics.Partitions.AcknowledgementBatches.AcknowledgeTypes";

            base.before = Before::ShareSession;
            base.fields = of_member;

            base.fields.extend([
                ("ShareSessionEpoch", int(1)),
                ("MaxWaitMs", int(BRIEF_MS)),
                ("MinBytes", int(1)),
                ("MaxRecords", int(500)),
                ("BatchSize", int(500)),
                ("ForgottenTopicsData", Value::Array(Vec::new())),
                (
                    "Topics.Partitions.AcknowledgementBatches.LastOffset",
                    int(2),
                ),
                (TYPES, numbers(&[ACCEPT])),
            ]);

            let types: [&[i64]; 6] = [&[0], &[REJECT], &[RENEW], &[5], &[-1], &[ACCEPT, REJECT, 0]];
            base.special = types.map(|types| (TYPES, numbers(types))).to_vec();

            let mut renewal = vec![
                ("IsRenewAck", Value::Bool(true)),
                (TYPES, numbers(&[RENEW])),
            ];
            renewal.extend(
                ["MaxWaitMs", "MinBytes", "MaxBytes", "MaxRecords"].map(|limit| (limit, int(0))),
            );
            base.others = vec![("a renewal", renewal)];
        }
        "DescribeShareGroupOffsets" => {
            base.before = Before::ShareOffsets;
            base.fields = vec![("Groups.GroupId", Value::text(group))];
            base.special = vec![("Groups.GroupId", Value::text(STANDING_GROUP))];
        }
        "AlterShareGroupOffsets" | "DeleteShareGroupOffsets" => {
            base.before = Before::ShareOffsets;
            base.special = vec![
                ("GroupId", Value::text(STANDING_GROUP)),
                ("Topics.TopicName", Value::text("empty")),
            ];
        }
        _ if is_api(name) => {
            base.before = Before::ShareState;

            base.fields = vec![
                ("GroupId", Value::text(group)),
                ("Topics.Partitions.StateEpoch", int(1)),
                ("Topics.Partitions.LeaderEpoch", int(1)),
                ("Topics.Partitions.StartOffset", int(1)),
                ("Topics.Partitions.StateBatches.FirstOffset", int(2)),
                ("Topics.Partitions.StateBatches.LastOffset", int(5)),
                ("Topics.Partitions.StateBatches.DeliveryCount", int(2)),
            ];
        }
        _ => {}
    }
}

/// Creates the group if necessary, and sets its start offset in partition 0 of a topic.
pub(crate) fn alter_offset(group: &str, topic: &str, offset: i64) -> Step {
    let partitions = one(vec![
        ("PartitionIndex", Value::Int(0)),
        ("StartOffset", Value::Int(offset)),
    ]);
    let topics = one(vec![
        ("TopicName", Value::text(topic)),
        ("Partitions", partitions),
    ]);

    Step::new(
        91,
        0,
        Value::of(vec![("GroupId", Value::text(group)), ("Topics", topics)]),
    )
}

fn heartbeat(group: &str, member: &str, epoch: i64, topic: Option<&str>) -> Step {
    let request = vec![
        ("GroupId", Value::text(group)),
        ("MemberId", Value::text(member)),
        ("MemberEpoch", Value::Int(epoch)),
        (
            "SubscribedTopicNames",
            topic.map_or(Value::Null, |topic| names(&[topic])),
        ),
    ];

    Step::new(76, 1, Value::of(request))
}

/// The member `first` joins a group whose only partition is initialized, so that both brokers assign it at once.
pub(crate) fn member(group: &str) -> Vec<Step> {
    vec![
        alter_offset(group, "compacted", 0),
        heartbeat(group, MEMBER, 0, Some("compacted")),
    ]
}

/// The member `first` opens a session, and acquires the first batch of `plain`.
pub(crate) fn session(group: &str) -> Vec<Step> {
    let worker = Worker {
        group,
        member: MEMBER,
    };

    vec![
        alter_offset(group, "plain", 0),
        with(
            worker.fetch(0, PATIENT_MS),
            vec![("MaxRecords", Value::Int(3))],
        ),
    ]
}

/// A request to the share coordinator about partition 0 of `plain`, in epoch 1 of the state and of the leader.
fn state_request(key: i16, version: i16, group: &str, mut partition: Vec<(&str, Value)>) -> Step {
    partition.extend([
        ("StateEpoch", Value::Int(1)),
        ("LeaderEpoch", Value::Int(1)),
    ]);

    Step::new(
        key,
        version,
        Value::of(vec![
            ("GroupId", Value::text(group)),
            ("Topics", topics(partition)),
        ]),
    )
}

/// Gives partition 0 of `plain` a state with acknowledged records.
pub(crate) fn state(group: &str) -> Vec<Step> {
    let batch = [
        ("FirstOffset", 1),
        ("LastOffset", 3),
        ("DeliveryState", 2),
        ("DeliveryCount", 1),
    ];

    let batches = one(batch
        .map(|(name, value)| (name, Value::Int(value)))
        .to_vec());
    let written = vec![
        ("DeliveryCompleteCount", Value::Int(3)),
        ("StateBatches", batches),
    ];

    vec![
        state_request(83, 0, group, Vec::new()),
        state_request(85, 1, group, written),
    ]
}

fn describe(group: &str) -> Step {
    Step::new(77, 1, Value::of(vec![("GroupIds", names(&[group]))]))
}

fn offsets(group: &str) -> Step {
    let groups = one(vec![
        ("GroupId", Value::text(group)),
        ("Topics", Value::Null),
    ]);
    Step::new(90, 1, Value::of(vec![("Groups", groups)])).until_equal()
}

/// Requests that show what a request of an API has changed.
pub(crate) fn look_after(name: &str, group: &str) -> Vec<Step> {
    match name {
        "ShareGroupHeartbeat" => vec![describe(group)],
        "ShareFetch"
        | "ShareAcknowledge"
        | "AlterShareGroupOffsets"
        | "DeleteShareGroupOffsets" => {
            vec![offsets(group)]
        }
        _ if name.ends_with("ShareGroupState") => {
            vec![
                state_request(87, 1, group, Vec::new()),
                state_request(84, 0, group, Vec::new()),
            ]
        }
        _ => Vec::new(),
    }
}

/// A member with a session for partition 0 of `plain`.
#[derive(Clone, Copy)]
struct Worker<'a> {
    group: &'a str,
    member: &'a str,
}

impl Worker<'_> {
    fn request(self, key: i16, epoch: i64, batches: Value) -> Step {
        let request = vec![
            ("GroupId", Value::text(self.group)),
            ("MemberId", Value::text(self.member)),
            ("ShareSessionEpoch", Value::Int(epoch)),
            ("Topics", topics(vec![("AcknowledgementBatches", batches)])),
        ];

        Step::new(key, 2, Value::of(request))
    }

    fn fetch(self, epoch: i64, wait_ms: i64) -> Step {
        let limits = [
            ("MaxWaitMs", wait_ms),
            ("MinBytes", 1),
            ("MaxRecords", 500),
            ("BatchSize", 500),
        ];

        let limits = limits
            .map(|(name, value)| (name, Value::Int(value)))
            .to_vec();
        with(self.request(78, epoch, Value::Array(Vec::new())), limits)
    }

    fn acknowledge(self, epoch: i64, (first, last): (i64, i64), types: &[i64]) -> Step {
        let batch = vec![
            ("FirstOffset", Value::Int(first)),
            ("LastOffset", Value::Int(last)),
            ("AcknowledgeTypes", numbers(types)),
        ];

        with(
            self.request(79, epoch, one(batch)),
            vec![("IsRenewAck", Value::Bool(types.contains(&RENEW)))],
        )
    }
}

/// All sequences. `run` makes the names of their groups unique.
pub(crate) fn sequences(run: usize) -> Vec<Case> {
    let group = |name: &str| format!("seq-share-{name}-{run}");
    vec![
        membership(&group("members")),
        deliveries(&group("deliveries")),
        two_workers(&group("workers")),
        other_protocol(&group("other")),
    ]
}

fn other_protocol(group: &str) -> Case {
    let steps = vec![
        alter_offset(group, "plain", 0),
        corpus::commit(group),
        corpus::join(group, 9),
    ];
    case("share group: requests of consumers", None, steps)
}

fn membership(group: &str) -> Case {
    let topic = Some("compacted");
    let steps = vec![
        heartbeat(group, "a", 1, None),
        alter_offset(group, "compacted", 0),
        heartbeat(group, "a", 0, topic),
        heartbeat(group, "b", 0, topic),
        heartbeat(group, "a", 2, None),
        heartbeat(group, "a", 2, None),
        heartbeat(group, "a", 1, None),
        heartbeat(group, "b", 9, None),
        heartbeat(group, "c", 3, None),
        alter_offset(group, "compacted", 1),
        delete_group(group),
        heartbeat(group, "b", 3, Some("missing")),
        heartbeat(group, "b", -1, None),
        heartbeat(group, "b", -1, None),
        heartbeat(group, "a", -1, None),
        delete_group(group),
        offsets(group),
    ];

    let watched = steps.into_iter().flat_map(|step| [step, describe(group)]);
    case("share group: members come and go", None, watched.collect())
}

/// Releases all records until the delivery limit, with fewer records in each delivery towards the end.
fn deliveries(group: &str) -> Case {
    let worker = Worker { group, member: "a" };
    let mut steps = vec![alter_offset(group, "plain", 0), worker.fetch(0, PATIENT_MS)];
    for (round, last) in [5, 5, 5, 2, 0, 0, 0].into_iter().enumerate() {
        let epoch = 1 + 2 * round as i64;
        steps.extend([
            worker.acknowledge(epoch, (0, last), &[RELEASE]),
            worker.fetch(epoch + 1, BRIEF_MS),
            offsets(group),
        ]);
    }

    case(
        "share group: records are released again and again",
        None,
        steps,
    )
}

fn two_workers(group: &str) -> Case {
    let a = Worker { group, member: "a" };
    let b = Worker { group, member: "b" };
    let limited = vec![
        ("ShareAcquireMode", Value::Int(1)),
        ("MaxRecords", Value::Int(2)),
    ];
    let steps = vec![
        alter_offset(group, "plain", 1),
        a.acknowledge(1, (1, 1), &[ACCEPT]),
        with(a.fetch(0, PATIENT_MS), limited),
        b.fetch(0, BRIEF_MS),
        b.acknowledge(1, (2, 3), &[ACCEPT]),
        b.acknowledge(2, (3, 5), &[ACCEPT, RELEASE, RENEW]),
        b.acknowledge(3, (3, 3), &[ACCEPT]),
        b.fetch(3, BRIEF_MS),
        a.fetch(1, BRIEF_MS),
        a.acknowledge(2, (1, 2), &[REJECT]),
        offsets(group),
        b.acknowledge(-1, (5, 5), &[ACCEPT]),
        b.fetch(4, BRIEF_MS),
        a.acknowledge(3, (0, 1), &[ACCEPT]),
        a.acknowledge(4, (4, 4), &[ACCEPT]),
        a.fetch(5, BRIEF_MS),
        offsets(group),
    ];

    case("share group: two workers", None, steps)
}
