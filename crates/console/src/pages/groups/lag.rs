//! How far one group is behind, by topic and by partition.

use std::collections::BTreeMap;

use dohle_client::ClientError;
use dohle_client::admin::{
    BlockingCause, Lag, LagDetail, LagFinding, MemberDescription, PartitionProgress, Rebalance,
    ShareDeliveries, only,
};
use futures_util::future::join4;
use maud::{Markup, Render as _, html};

use super::{
    Group, Membership, host_of, lag_age, lag_records, name_of, reads_topics, rebalances, streams,
    total_lag,
};
use crate::history::group_lag_chart;
use crate::http::{PageResult, Request};
use crate::pages::brokers::unanswered;
use crate::ui::{self, Column, Emphasis, Listing, Table, Tone};

/// A partition in which the group has an offset, or that a member reads.
#[derive(Default)]
struct Row<'a> {
    progress: PartitionProgress,
    /// The members that read the partition. Only share groups have several.
    members: Vec<&'a MemberDescription>,
}

pub(super) async fn show(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Partitions).await?;
    let (membership, deliveries, latest, charts) = join4(
        group.membership(),
        deliveries(&group),
        latest_rebalance(&group),
        group_lag_chart(&request, group.id),
    )
    .await;

    let not_ready_cause = membership
        .as_ref()
        .ok()
        .and_then(|it| it.not_ready_cause.as_ref());
    let body = html! {
        (figures(&group, membership.as_ref().ok(), deliveries.as_ref().and_then(|it| it.as_ref().ok())))
        @if let Some(cause) = not_ready_cause { (streams::not_ready_notice(cause)) }
        (findings(&group, deliveries.as_ref()))
        @if let Some(rebalance) = &latest { (rebalances::latest(&group, rebalance)) }
        @if let Err(error) = &membership {
            (ui::notice(Tone::Warning, "The members are not known", error.message()))
        }
        @if reads_topics(&group.lag.protocol_type) {
            (charts)
            @if !group.lag.topics.is_empty() { (ui::panel("Topics", topics(&group))) }
            (ui::panel("Partitions", partitions(&group, membership.as_ref().map_or(&[][..], |it| &it.members))))
        } @else {
            (ui::empty("This group has no lag", html! {
                "Its members use the protocol " (ui::name(&group.lag.protocol_type)) " to share work other than partitions."
            }))
        }
    };

    Ok(group.page("", ui::refreshing("lag", body)).into())
}

/// The deliveries of a group. `None` unless it is a share group whose deliveries the viewer can learn.
async fn deliveries(group: &Group<'_>) -> Option<Result<ShareDeliveries, ClientError>> {
    if !group.lag.is_share_group() {
        return None;
    }

    match group
        .request
        .admin()
        .describe_share_deliveries(group.id)
        .await
    {
        Err(error)
            if error.is_authorization_failure() || matches!(error, ClientError::Unsupported(_)) =>
        {
            None
        }
        deliveries => Some(deliveries),
    }
}

/// The latest rebalance of a group. The tab with all rebalances reports an error.
async fn latest_rebalance(group: &Group<'_>) -> Option<Rebalance> {
    group.lag.rebalanced_at_ms?;

    only(
        group
            .request
            .admin()
            .describe_rebalances(&[group.id.to_owned()])
            .await,
    )
    .ok()?
    .into_iter()
    .next()
}

fn figures(
    group: &Group<'_>,
    membership: Option<&Membership>,
    deliveries: Option<&ShareDeliveries>,
) -> Markup {
    let lag = &group.lag;
    let total = total_lag(Some(&group.lag));
    let (label, remark) = if lag.is_share_group() {
        ("Backlog", "unfinished records")
    } else {
        ("Lag", "records")
    };

    let source = if lag.is_age_estimated {
        "oldest record, estimated"
    } else {
        "oldest record"
    };

    ui::figures(html! {
        @if reads_topics(&lag.protocol_type) {
            // A notice names the deleted records.
            (ui::figure(label, lag_records(Lag { deleted_unread: 0, ..total }), remark))
            (ui::figure("Behind", lag_age(total, lag.is_age_estimated), source))
        }
        @if let Some(deliveries) = deliveries {
            @let is_complete = deliveries.unanswered.is_empty() && total.unknown_partition_count == total.uncommitted_partition_count;
            @let count = |count: i64| ui::at_least(usize::try_from(count).unwrap_or(0), is_complete);
            (ui::figure("In flight", count(deliveries.in_flight), "held by members"))
            (ui::figure("Redeliveries", count(deliveries.redeliveries), "by current leaders"))
            (ui::figure("Dead letters", count(deliveries.dead_letters), "since the last start"))
        }
        (ui::figure("Members", ui::or_absent(lag.member_count.map(ui::number)), html! {
            @if let Some(it) = membership.filter(|it| !it.assignor.is_empty()) { "assignor " (ui::name(&it.assignor)) }
        }))
        @if let Some(membership) = membership {
            @let id = membership.coordinator_id.to_string();
            (ui::figure("Coordinator", ui::link(group.request.url(&["brokers", &id]), &format!("Broker {id}")), html! {
                @if let Some(epoch) = membership.epoch { "group epoch " (epoch) }
            }))
        }
    })
}

/// The offset of the next record of a consumer group, which may follow markers.
fn next_offset(progress: &PartitionProgress) -> Option<i64> {
    Some(progress.end_offset? - progress.lag.records?)
}

/// What keeps the group from catching up.
fn findings(
    group: &Group<'_>,
    deliveries: Option<&Result<ShareDeliveries, ClientError>>,
) -> Markup {
    let total = group.lag.total();
    let waits_for_transaction = |it: &&PartitionProgress| {
        next_offset(it)
            .is_some_and(|next| it.last_stable_offset == Some(next) && it.end_offset > Some(next))
    };
    let waiting = group
        .lag
        .topics
        .values()
        .flat_map(|topic| topic.partitions.values())
        .filter(waits_for_transaction)
        .count();

    html! {
        @if group.lag.is_lag_omitted {
            (ui::notice(Tone::Warning, "The lag was not measured", "The group has too many offsets for one request."))
        }
        @for finding in total.findings() {
            @match finding {
                // The frame has the cause.
                LagFinding::Unanswered(_) if group.request.is_in_doubt() => {},
                LagFinding::Unanswered(_) => {
                    (ui::notice(Tone::Warning, headline(finding), html! {
                        (finding.remedy()) " The " (ui::link(group.request.url(&[]), "overview")) " says why."
                    }))
                },
                _ => { (ui::notice(Tone::Warning, headline(finding), finding.remedy())) },
            }
        }
        @if waiting > 0 && !group.lag.is_share_group() {
            (ui::notice(
                Tone::Info,
                html! { "The group has reached an open transaction in " (ui::count(waiting, "partition")) },
                html! {
                    "Consumers with " code { "isolation.level=read_committed" } " wait there until the "
                    (ui::link(group.request.url(&["transactions"]), "transaction")) " ends."
                    @if group.request.viewer().has_mirrors() { " In a mirror topic, it has to end at the source." }
                },
            ))
        }
        @match deliveries {
            Some(Ok(deliveries)) => { (delivery_findings(group, deliveries)) },
            Some(Err(error)) => { (ui::notice(Tone::Warning, "The deliveries are not known", error.message())) },
            None => {},
        }
    }
}

/// The finding with a capital letter, and its code as a tooltip.
fn headline(finding: LagFinding) -> Markup {
    html! { span title=(finding.code().name()) { (ui::capitalized(finding)) } }
}

fn delivery_findings(group: &Group<'_>, deliveries: &ShareDeliveries) -> Markup {
    let mut blocking = BTreeMap::<_, Vec<_>>::new();
    for ((topic, index), offset, cause) in &deliveries.blocking_records {
        let record = html! { (ui::name(topic)) "-" (index) " at " (offset_link(group, topic, *index, *offset)) };
        blocking.entry(*cause).or_default().push(record);
    }

    html! {
        @for (cause, records) in &blocking {
            @let headline = match cause {
                BlockingCause::Record => "Unfinished records hold up their partitions",
                BlockingCause::DeadLetters => "Unwritten dead letters hold up their partitions",
                BlockingCause::Pauses => "Too many paused records hold up their partitions",
            };
            (ui::notice(Tone::Warning, headline, html! { "No new record is delivered in " (ui::list(records)) ". " (cause.remedy()) }))
        }
        @if let Some(reason) = &deliveries.dead_letter_topic_problem {
            (ui::notice(Tone::Warning, "The dead-letter topic is wrong", html! { "Correct this: " (reason) ". A record whose letter the topic refuses stays unfinished." }))
        }
        @if deliveries.dead_letters_given_up > 0 {
            (ui::notice(
                Tone::Bad,
                html! { (ui::count(deliveries.dead_letters_given_up, "dead letter")) " could not be written" },
                "The log of the brokers says why.",
            ))
        }
        (unanswered(&deliveries.unanswered))
    }
}

/// Leads to the record at an offset.
fn offset_link(group: &Group<'_>, topic: &str, index: i32, offset: i64) -> Markup {
    let url = group
        .request
        .url(&["topics", topic, "records"])
        .with("partition", index);
    html! { a href=(url.with("offset", offset).to_string()) { (ui::literal(offset)) } }
}

/// Compares lags by a column of the tables, or returns `None` for another column.
fn compare(key: &str, left: Lag, right: Lag) -> Option<std::cmp::Ordering> {
    match key {
        "lag" => Some(left.records.cmp(&right.records)),
        "age" => Some(left.age.cmp(&right.age)),
        _ => None,
    }
}

fn topics(group: &Group<'_>) -> Markup {
    let listing = Listing::prefixed(&group.request.current_url(), "topics-", "name");
    let mut topics: Vec<_> = group.lag.topics.iter().collect();
    listing.sort(&mut topics, |left, right| {
        compare(listing.sort_key(), left.1.lag, right.1.lag).unwrap_or_else(|| left.0.cmp(right.0))
    });

    let rows = listing.visible(&topics).iter().map(|(name, topic)| {
        let change = |label, page| {
            ui::button(
                Emphasis::Plain,
                label,
                group.url().join(page).with("topic", name),
            )
        };

        [
            ui::link(group.request.url(&["topics", name]), name),
            ui::number(topic.partitions.len()),
            lag_records(topic.lag),
            lag_age(topic.lag, group.lag.is_age_estimated),
            ui::inline(
                html! { (change("Reset offsets", "reset")) (change("Delete offsets", "delete")) },
            ),
        ]
    });

    let columns = [
        Column::text("Topic").sortable("name"),
        Column::number("Partitions").minor(),
        Column::number(if group.lag.is_share_group() {
            "Backlog"
        } else {
            "Lag"
        })
        .sortable("lag"),
        Column::number("Behind").sortable("age"),
        Column::actions()
            .minor()
            .shown_if(!group.request.is_read_only()),
    ];

    Table::new("Topics", columns)
        .rows(rows)
        .listing(&listing, topics.len())
        .render()
}

fn partitions(group: &Group<'_>, members: &[MemberDescription]) -> Markup {
    let mut rows = BTreeMap::<(&str, i32), Row<'_>>::new();
    for (name, topic) in &group.lag.topics {
        let partitions = topic.partitions.iter();
        rows.extend(partitions.map(|(index, it)| {
            (
                (name.as_str(), *index),
                Row {
                    progress: *it,
                    members: Vec::new(),
                },
            )
        }));
    }

    for member in members {
        for (topic, index) in &member.assignment {
            rows.entry((topic.as_str(), *index))
                .or_default()
                .members
                .push(member);
        }
    }

    let listing = Listing::new(&group.request.current_url(), "partition");
    let has_member = |row: &Row<'_>| {
        row.members
            .iter()
            .any(|it| listing.matches(name_of(it)) || listing.matches(&it.host))
    };
    let mut rows: Vec<_> = rows
        .into_iter()
        .filter(|((topic, _), row)| listing.matches(topic) || has_member(row))
        .collect();
    listing.sort(&mut rows, |left, right| {
        compare(
            listing.sort_key(),
            left.1.progress.lag,
            right.1.progress.lag,
        )
        .unwrap_or_else(|| left.0.cmp(&right.0))
    });

    let is_share = group.lag.is_share_group();
    let columns = [
        Column::text("Topic").sortable("partition"),
        Column::short("Partition"),
        Column::text(if is_share { "Members" } else { "Member" }).minor(),
        Column::number(if is_share {
            "First unfinished"
        } else {
            "Committed offset"
        })
        .minor(),
        Column::number("End offset").minor(),
        Column::number(if is_share { "Backlog" } else { "Lag" }).sortable("lag"),
        Column::number("Behind").sortable("age"),
    ];

    let cells = listing
        .visible(&rows)
        .iter()
        .map(|((topic, index), row)| partition_cells(group, topic, *index, row));
    let table = Table::new("Partitions", columns)
        .rows(cells)
        .listing(&listing, rows.len())
        .searchable();

    table
        .empty(
            "No offsets",
            "A partition appears here when a member reads it, or when the group commits an offset in it.",
        )
        .render()
}

fn partition_cells(group: &Group<'_>, topic: &str, index: i32, row: &Row<'_>) -> [Markup; 7] {
    let PartitionProgress {
        offset,
        end_offset,
        last_stable_offset,
        lag,
    } = row.progress;

    let member = match row.members.as_slice() {
        [] => ui::absent(),
        [member] => html! { (ui::name(name_of(member))) " " (ui::muted(host_of(member))) },
        members => ui::count(members.len(), "member").render(),
    };

    let position = match offset {
        Some(offset) if lag.records > Some(0) => offset_link(group, topic, index, offset),
        Some(offset) => ui::literal(offset),
        None if lag.unanswered_partition_count() > 0 => ui::unknown(),
        None => ui::muted("none yet"),
    };

    let stable = last_stable_offset.filter(|stable| Some(*stable) < end_offset);
    let stable_and_next = if group.lag.is_share_group() {
        None
    } else {
        stable.zip(next_offset(&row.progress))
    };

    [
        ui::link(group.request.url(&["topics", topic]), topic),
        ui::number(index),
        member,
        position,
        html! {
            (ui::or_absent(end_offset.map(ui::literal)))
            @if let Some(stable) = stable { (ui::remark(html! { "stable up to " (stable) })) }
        },
        html! {
            (lag_records(lag))
            @if lag.beyond_end_partition_count > 0 { (ui::remark(ui::toned(Tone::Warning, "beyond the end"))) }
            @if lag.uncommitted_partition_count > 0 { (ui::remark(ui::toned(Tone::Warning, "no offset"))) }
            @if let Some((stable, offset)) = stable_and_next {
                (ui::remark(html! { (ui::number((stable - offset).max(0))) " stable" }))
            }
        },
        lag_age(lag, group.lag.is_age_estimated),
    ]
}
