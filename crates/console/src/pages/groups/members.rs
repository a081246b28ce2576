//! The members of a group, with their partitions and their share of the lag.

use std::collections::BTreeSet;

use dohle_client::admin::{GroupLag, Lag, LagDetail, MemberDescription};
use dohle_client::{PartitionName, by_topic};
use maud::{Markup, html};

use super::{Group, host_of, lag_age, lag_records, reads_topics, streams};
use crate::http::{PageResult, Request};
use crate::ui::{self, Column, Listing, Table, Tone};

/// The number of topics that a row names.
const TOPICS_MAX: usize = 10;

pub(super) async fn show(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Partitions).await?;
    if group.is_streams_group() {
        return streams::members(&group).await;
    }

    let members = group.membership().await?.members;
    let listing = Listing::new(&request.current_url(), "client");
    let matches = |it: &&MemberDescription| {
        [&it.client_id, &it.id, &it.host]
            .into_iter()
            .chain(&it.instance_id)
            .any(|text| listing.matches(text))
    };

    let mut rows: Vec<_> = members
        .iter()
        .filter(matches)
        .map(|member| (member, lag_of(&group.lag, member)))
        .collect();
    listing.sort(
        &mut rows,
        |(left, left_lag), (right, right_lag)| match listing.sort_key() {
            "host" => left.host.cmp(&right.host),
            "partitions" => left.assignment.len().cmp(&right.assignment.len()),
            "lag" => left_lag.records.cmp(&right_lag.records),
            "age" => left_lag.age.cmp(&right_lag.age),
            _ => (&left.client_id, &left.id).cmp(&(&right.client_id, &right.id)),
        },
    );

    let has_partitions = reads_topics(&group.lag.protocol_type);
    // The members of a share group have their partitions in common, and so their backlog.
    let has_own_lag = has_partitions && !group.lag.is_share_group();
    let columns = [
        Column::text("Client id").sortable("client"),
        Column::text("Instance id")
            .shown_if(members.iter().any(|member| member.instance_id.is_some())),
        Column::short("Host").sortable("host"),
        Column::number("Epoch").shown_if(members.iter().any(|member| member.epoch.is_some())),
        Column::text("Assignment").shown_if(has_partitions),
        Column::number("Partitions")
            .sortable("partitions")
            .shown_if(has_partitions),
        Column::number("Lag").sortable("lag").shown_if(has_own_lag),
        Column::number("Behind")
            .sortable("age")
            .shown_if(has_own_lag),
    ];

    let cells = listing
        .visible(&rows)
        .iter()
        .map(|(member, lag)| cells(&group, member, *lag));
    let table = Table::new("Members", columns)
        .rows(cells)
        .listing(&listing, rows.len())
        .searchable();
    let table = table.empty(
        "No members",
        "Start a client with this group.id, and it continues where the group has stopped.",
    );

    Ok(group
        .page("members", ui::refreshing("members", table))
        .into())
}

pub(super) fn lag_of(group: &GroupLag, member: &MemberDescription) -> Lag {
    member
        .assignment
        .iter()
        .filter_map(|(topic, index)| Some(group.topics.get(topic)?.partitions.get(index)?.lag))
        .sum()
}

fn cells(group: &Group<'_>, member: &MemberDescription, lag: Lag) -> [Markup; 8] {
    let is_reconciling =
        group.lag.group_type == "consumer" && member.target_assignment != member.assignment;
    [
        html! {
            (ui::name(&member.client_id))
            @if member.is_upgraded == Some(false) { " " (ui::badge(Tone::Neutral, "Classic")) }
            (ui::remark(ui::name(&member.id)))
        },
        ui::or_absent(member.instance_id.as_deref().map(ui::name)),
        ui::literal(host_of(member)),
        ui::or_absent(member.epoch.map(ui::number)),
        html! {
            (assignment(group, &member.assignment))
            @if is_reconciling { (ui::remark(html! { "Target: " (assignment(group, &member.target_assignment)) })) }
        },
        ui::number(member.assignment.len()),
        lag_records(lag),
        lag_age(lag, group.lag.is_age_estimated),
    ]
}

fn assignment(group: &Group<'_>, partitions: &BTreeSet<PartitionName>) -> Markup {
    let topics: Vec<_> = by_topic(partitions).collect();
    let shown = topics.iter().take(TOPICS_MAX).map(|(name, indexes)| {
        html! { (ui::link(group.request.url(&["topics", name]), name)) " (" (ranges(indexes)) ")" }
    });
    html! {
        (ui::list(shown))
        @if topics.len() > TOPICS_MAX { (ui::muted(html! { " and " (ui::number(topics.len() - TOPICS_MAX)) " more" })) }
    }
}

/// Writes ascending indexes as `0–3, 7`.
pub(super) fn ranges(indexes: &[i32]) -> String {
    let runs = indexes
        .chunk_by(|left, right| left.checked_add(1) == Some(*right))
        .map(|run| match run {
            [first, .., last] => format!("{first}–{last}"),
            _ => run[0].to_string(),
        });

    runs.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_partitions_are_written_as_ranges() {
        assert_eq!(
            ranges(&[0, 1, 2, 3, 7, 9, 10, i32::MAX]),
            "0–3, 7, 9–10, 2147483647"
        );
    }
}
