//! What only streams groups have: tasks, a topology, and a state in which they wait for topics.

use std::collections::BTreeSet;

use dohle_client::ClientError;
use dohle_client::admin::{
    Lag, LagDetail, MemberDescription, NotReadyCause, StreamsAssignment, StreamsGroupDescription,
    StreamsMemberDescription, TaskIds, only,
};
use maud::{Markup, html};

use super::members::{lag_of, ranges};
use super::{Group, Membership, lag_age, lag_records};
use crate::http::{PageError, PageResult, Request};
use crate::ui::{self, Column, Listing, Table, Tone};

/// The number of subtopologies that the row of a member names.
const SUBTOPOLOGIES_MAX: usize = 10;

pub(super) async fn describe(group: &Group<'_>) -> Result<StreamsGroupDescription, ClientError> {
    only(
        group
            .request
            .admin()
            .describe_streams_groups(&[group.id.to_owned()])
            .await,
    )
}

/// The members as the readers of partitions, and what the group waits for.
pub(super) async fn membership(group: &Group<'_>) -> Result<Membership, ClientError> {
    let described = describe(group).await?;
    let topics = Vec::from_iter(
        described
            .input_topics()
            .union(&described.internal_topics())
            .copied()
            .cloned(),
    );

    let partitions = group.request.admin().list_replicas(&topics).await?;
    let existing: BTreeSet<&str> = partitions.keys().map(|(topic, _)| topic.as_str()).collect();
    let mut members = described.consumers();
    members.iter_mut().for_each(|member| {
        member
            .assignment
            .retain(|partition| partitions.contains_key(partition))
    });

    Ok(Membership {
        coordinator_id: described.coordinator.id,
        not_ready_cause: described.not_ready_cause(|topic| existing.contains(topic)),
        epoch: Some(described.group_epoch),
        assignor: described.assignor,
        members,
    })
}

pub(super) fn not_ready_notice(cause: &NotReadyCause) -> Markup {
    ui::notice(
        Tone::Warning,
        html! { "The group is not ready: " (ui::name(&cause.to_string())) },
        cause.advice(),
    )
}

/// The table of the tab "Members".
pub(super) async fn members(group: &Group<'_>) -> PageResult {
    let described = describe(group).await?;
    let members = &described.members;
    let consumers = described.consumers();
    let listing = Listing::new(&group.request.current_url(), "client");
    let matches = |(it, _): &(&StreamsMemberDescription, &MemberDescription)| {
        [&it.client_id, &it.id, &it.host, &it.process_id]
            .into_iter()
            .chain(&it.instance_id)
            .any(|it| listing.matches(it))
    };

    let rows = members.iter().zip(&consumers).filter(matches);
    let mut rows: Vec<_> = rows
        .map(|(member, consumer)| (member, lag_of(&group.lag, consumer)))
        .collect();
    listing.sort(
        &mut rows,
        |(left, left_lag), (right, right_lag)| match listing.sort_key() {
            "host" => (&left.host, &left.process_id).cmp(&(&right.host, &right.process_id)),
            "lag" => left_lag.records.cmp(&right_lag.records),
            "age" => left_lag.age.cmp(&right_lag.age),
            _ => (&left.client_id, &left.id).cmp(&(&right.client_id, &right.id)),
        },
    );

    let has = |role: fn(&StreamsAssignment) -> &TaskIds| {
        members
            .iter()
            .any(|it| !role(&it.assignment).is_empty() || !role(&it.target_assignment).is_empty())
    };
    let columns = [
        Column::text("Client id").sortable("client"),
        Column::text("Instance id")
            .shown_if(members.iter().any(|member| member.instance_id.is_some())),
        Column::text("Host and process").sortable("host"),
        Column::short("Endpoint").shown_if(members.iter().any(|member| member.endpoint.is_some())),
        Column::number("Epoch"),
        Column::text("Active tasks"),
        Column::text("Standby tasks").shown_if(has(|it| &it.standby)),
        Column::text("Warm-up tasks").shown_if(has(|it| &it.warmup)),
        Column::number("Lag").sortable("lag"),
        Column::number("Behind").sortable("age"),
    ];

    let cells = listing
        .visible(&rows)
        .iter()
        .map(|(member, lag)| member_cells(group, member, *lag));
    let table = Table::new("Members", columns)
        .rows(cells)
        .listing(&listing, rows.len())
        .searchable();
    let table = table.empty(
        "No members",
        "Start the application, and it continues where the group has stopped.",
    );

    Ok(group
        .page("members", ui::refreshing("members", table))
        .into())
}

fn member_cells(group: &Group<'_>, member: &StreamsMemberDescription, lag: Lag) -> [Markup; 10] {
    let role = |of: fn(&StreamsAssignment) -> &TaskIds| {
        let current = of(&member.assignment);
        let target = of(&member.target_assignment);
        html! { (tasks(current)) @if current != target { (ui::remark(html! { "Target: " (tasks(target)) })) } }
    };

    [
        html! { (ui::name(&member.client_id)) (ui::remark(ui::name(&member.id))) },
        ui::or_absent(member.instance_id.as_deref().map(ui::name)),
        html! { (ui::literal(member.host.trim_start_matches('/'))) (ui::remark(ui::name(&member.process_id))) },
        ui::or_absent(member.endpoint.as_ref().map(ui::literal)),
        ui::number(member.epoch),
        role(|it| &it.active),
        role(|it| &it.standby),
        role(|it| &it.warmup),
        lag_records(lag),
        lag_age(lag, group.lag.is_age_estimated),
    ]
}

/// Writes each subtopology with its partitions: `0 (0–3), 1 (2)`.
fn tasks(tasks: &TaskIds) -> Markup {
    let shown = tasks
        .iter()
        .take(SUBTOPOLOGIES_MAX)
        .map(|(id, partitions)| {
            html! { (ui::name(id)) " (" (ranges(&Vec::from_iter(partitions.iter().copied()))) ")" }
        });

    let more = tasks.len().saturating_sub(SUBTOPOLOGIES_MAX);
    html! { (ui::list(shown)) @if more > 0 { (ui::muted(html! { " and " (ui::number(more)) " more" })) } }
}

/// The tab "Topology".
pub(super) async fn topology(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Topics).await?;
    if !group.is_streams_group() {
        return Err(PageError::not_found(format!(
            "\"{}\" is no streams group, so it has no topology.",
            group.id
        )));
    }

    let described = describe(&group).await?;

    let links = |topics: &BTreeSet<String>| {
        ui::list(
            topics
                .iter()
                .map(|it| ui::link(request.url(&["topics", it]), it)),
        )
    };

    // Kafka Streams numbers its subtopologies, and 10 belongs after 9.
    let mut subtopologies = Vec::from_iter(&described.subtopologies);
    subtopologies.sort_by_key(|(id, _)| id.len());

    let listing = Listing::new(&request.current_url(), "");
    let rows = listing.visible(&subtopologies).iter().map(|(id, it)| {
        [
            ui::name(id),
            links(&it.source_topics),
            links(&it.repartition_source_topics),
            links(&it.repartition_sink_topics),
            links(&it.changelog_topics),
        ]
    });

    let columns = [
        Column::short("Subtopology"),
        Column::text("Source topics"),
        Column::text("Reads repartitioned"),
        Column::text("Writes repartitioned"),
        Column::text("Changelogs"),
    ];

    let table = Table::new("Subtopologies", columns)
        .rows(rows)
        .listing(&listing, subtopologies.len());
    let table = table.empty(
        "No topology",
        "The first member that joins brings it along.",
    );

    let epoch = html! { @if let Some(epoch) = described.topology_epoch { (ui::muted(html! { "topology epoch " (epoch) })) } };
    Ok(group
        .page("topology", ui::panel_with("Subtopologies", epoch, table))
        .into())
}
