//! Resets the offsets of a group. The form carries the offsets of its preview, so that exactly these are set, however
//! much later and however often it is sent.

mod input;

use std::collections::BTreeSet;

use dohle_client::admin::{
    GroupLag, LagDetail, OffsetReset, OffsetResetPlan, Offsets, ResetScope, ResetTarget, only,
};
use dohle_client::{ClientError, PartitionName};
use dohle_protocol::ErrorCode;
use maud::{Markup, Render as _, html};

use self::input::{ResetInput, TARGETS, offset_fields, parse_offsets};
use super::{Group, change_error, streams};
use crate::http::{Notice, PageError, PageResult, Request, Response};
use crate::ui::{self, Column, Confirmation, Emphasis, Field, Form, Listing, Table, Tone};

const TITLE: &str = "Reset offsets";

pub(super) async fn preview(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Partitions).await?;

    if !request.query().has("to") {
        return Ok(group.change_page(TITLE, form(&group, None)).into());
    }

    let planned = async {
        let input = ResetInput::parse(request.query(), group.lag.is_share_group())?;
        Ok::<_, PageError>((plan(&group, &input).await?, input))
    };
    match planned.await {
        Ok((plan, input)) => {
            let body = html! { (form(&group, None)) (changes(&group, &plan)) (last_step(&group, &input, &plan)) };
            Ok(group.change_page(TITLE, body).into())
        }
        Err(error) => Ok(Response::Rejected(
            error.status,
            group.change_page(TITLE, form(&group, Some(&error.message))),
        )),
    }
}

pub(super) async fn apply(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Topics).await?;
    let input = ResetInput::parse(request.form(), group.lag.is_share_group())?;
    let offsets = parse_offsets(request.form())?;
    let text = format!(
        "The offsets of {} are reset in {}.",
        group.id,
        ui::count(offsets.len(), "partition")
    );
    alter(&group, offsets).await?;

    Ok(Response::Redirect(
        group.url(),
        Some(Notice {
            text,
            command: Some(ui::shell_words(command(&group, &input))),
        }),
    ))
}

async fn plan(group: &Group<'_>, input: &ResetInput) -> Result<OffsetResetPlan, PageError> {
    let admin = group.request.admin();
    let scope = match &input.topic {
        None => ResetScope::Committed,
        Some(name) if input.partitions.is_empty() => {
            let topic =
                only(admin.describe_topics(std::slice::from_ref(name)).await).map_err(|error| {
                    match error.code() {
                        Some(ErrorCode::UnknownTopicOrPartition) => {
                            PageError::invalid(format!("The topic \"{name}\" does not exist."))
                        }
                        _ => error.into(),
                    }
                })?;

            ResetScope::Partitions(
                topic
                    .partitions
                    .iter()
                    .map(|partition| (name.clone(), partition.index))
                    .collect(),
            )
        }
        Some(name) => ResetScope::Partitions(
            input
                .partitions
                .iter()
                .map(|index| (name.clone(), *index))
                .collect(),
        ),
    };

    let plan = match group.lag.is_share_group() {
        false if group.is_streams_group() && input.topic.is_none() => {
            let groups = [(group.id.to_owned(), streams::describe(group).await?)].into();
            only(admin.plan_input_offset_reset(&groups, &input.target).await)?
        }
        true => {
            admin
                .plan_share_group_offset_reset(group.id, &scope, &input.target)
                .await?
        }
        false => only(
            admin
                .plan_offset_reset(&[group.id.to_owned()], &scope, &input.target)
                .await,
        )?,
    };

    if plan.is_empty() {
        return Err(PageError::invalid(
            "The group has no offsets yet. Name a topic.",
        ));
    }

    if matches!(input.target, ResetTarget::ShiftBy(_))
        && let Some(((topic, index), _)) = plan.iter().find(|(_, reset)| reset.committed.is_none())
    {
        return Err(PageError::invalid(format!(
            "The group has no offset in {topic}-{index} that could be shifted."
        )));
    }

    Ok(plan)
}

async fn alter(group: &Group<'_>, offsets: Offsets) -> Result<(), PageError> {
    let admin = group.request.admin();
    let count = offsets.len();
    let topic_count = BTreeSet::from_iter(offsets.keys().map(|(topic, _)| topic)).len();
    let refusal = |error: ClientError| {
        // These concern single partitions, or leave open whether the request has arrived.
        let is_partial = error.is_temporary()
            || (topic_count > 1 && error.code() == Some(ErrorCode::TopicAuthorizationFailed));
        let error = change_error(error);

        match is_partial && count > 1 {
            true => PageError::partial(format!(
                "{} Some of the offsets may have been set.",
                error.message
            )),
            false => error,
        }
    };

    if !group.lag.is_share_group() {
        return only(
            admin
                .alter_consumer_group_offsets(&[(group.id.to_owned(), offsets)].into())
                .await,
        )
        .map_err(refusal);
    }

    let results = admin
        .alter_share_group_offsets(group.id, &offsets)
        .await
        .map_err(refusal)?;
    let failed: Vec<_> = results
        .into_iter()
        .filter_map(|(partition, result)| Some((partition, result.err()?)))
        .collect();
    let Some(((topic, index), error)) = failed.first() else {
        return Ok(());
    };

    let PageError { status, message } = error.clone().into();
    let set = count - failed.len();
    let message =
        format!("{set} of {count} offsets were set. {topic}-{index} has failed: {message}");

    Err(if set > 0 {
        PageError::partial(message)
    } else {
        PageError::new(status, message)
    })
}

fn command(group: &Group<'_>, input: &ResetInput) -> Vec<String> {
    [
        group.command("--reset-offsets"),
        input.options(group.topic_options()),
        vec!["--execute".to_owned()],
    ]
    .concat()
}

fn form(group: &Group<'_>, error: Option<&str>) -> Markup {
    let value = |name| group.request.query().text(name).unwrap_or("");
    let mut topics: BTreeSet<&str> = group.lag.topics.keys().map(String::as_str).collect();
    let topic = match topics.is_empty() {
        true => Field::text("topic", "Topic").required(),
        false => {
            topics.extend(group.request.query().text("topic"));

            let all = if group.is_streams_group() {
                "All input topics"
            } else {
                "All topics of the group"
            };

            Field::select(
                "topic",
                "Topic",
                [("", all)]
                    .into_iter()
                    .chain(topics.into_iter().map(|it| (it, it))),
            )
        }
    };

    let targets = TARGETS
        .into_iter()
        .filter(|(name, _)| *name != "shift" || !group.lag.is_share_group());
    let hint = match group.lag.is_share_group() {
        true => "A time in UTC, such as 2026-03-01 12:00, or an offset.",
        false => {
            "A time in UTC, such as 2026-03-01 12:00, an offset, or a number of records: -100 leads back."
        }
    };

    let fields = html! {
        (ui::field_row(html! {
            (topic.value(value("topic")))
            (Field::text("partitions", "Partitions").value(value("partitions")).placeholder("All").hint("Of one topic, such as 0,1,5."))
        }))
        (ui::field_row(html! {
            (Field::select("to", "Continue", targets).value(value("to")))
            (Field::text("value", "Value").value(value("value")).hint(hint))
        }))
    };

    let form = Form::get(group.request.path(), fields).error(error);
    let is_first_step = error.is_some() || !group.request.query().has("to");
    html! {
        @if group.is_active() { (group.active_notice()) }
        @if is_first_step { (form.submit(Emphasis::Primary, "Preview").cancel(group.url())) }
        @else { (form.submit(Emphasis::Plain, "Preview")) }
    }
}

/// The number of records that a change skips, or if it is negative, that the group reads again.
fn movement(group: &GroupLag, (topic, index): &PartitionName, reset: &OffsetReset) -> Option<i64> {
    // A share group has also finished records after its start offset, and a reset forgets that. Only its backlog says
    // how many.
    let finished = || {
        if !group.is_share_group() {
            return None;
        }

        let progress = group.topics.get(topic)?.partitions.get(index)?;

        Some(progress.end_offset? - progress.lag.records?)
    };

    let position = reset.committed?.max(finished().unwrap_or(0));
    // Deleted records are neither.
    Some(reset.offset - position.clamp(reset.start, reset.end.max(reset.start)))
}

fn changes(group: &Group<'_>, plan: &OffsetResetPlan) -> Markup {
    let movements = plan
        .iter()
        .filter_map(|(partition, reset)| movement(&group.lag, partition, reset));
    let moved = |sign: i64| {
        movements
            .clone()
            .map(|count| (sign * count).max(0))
            .fold(0, i64::saturating_add)
    };

    let lag = plan
        .values()
        .map(|it| it.end - it.offset)
        .fold(0, i64::saturating_add);
    let figures = ui::figures(html! {
        (ui::figure("Partitions", ui::number(plan.len()), ""))
        (ui::figure("Read again", ui::number(moved(-1)), "records"))
        (ui::figure("Skipped", ui::number(moved(1)), "records"))
        (ui::figure("Lag afterwards", ui::number(lag), "records"))
    });

    let listing = Listing::new(&group.request.current_url(), "");
    let resets = Vec::from_iter(plan);
    let rows = listing.visible(&resets).iter().map(|(partition, reset)| {
        let (topic, index) = partition;
        let correction = match reset.wanted {
            None => "no record is that new",
            Some(wanted) if wanted < reset.offset => "the log starts here",
            Some(wanted) if wanted > reset.offset => "the log ends here",
            Some(_) => "",
        };

        let change = match movement(&group.lag, partition, reset) {
            None => ui::absent(),
            Some(0) => ui::muted("none"),
            Some(count @ 1..) => ui::toned(Tone::Warning, html! { "skips " (ui::number(count)) }),
            Some(count) => html! { "reads " (ui::number(-count)) " again" },
        };

        [
            ui::name(topic),
            ui::number(index),
            ui::or_absent(reset.committed.map(ui::literal)),
            html! { (ui::literal(reset.offset)) @if !correction.is_empty() { (ui::remark(correction)) } },
            change,
            ui::number(reset.end - reset.offset),
        ]
    });

    let columns = [
        Column::text("Topic"),
        Column::short("Partition"),
        Column::number("Offset now"),
        Column::number("New offset"),
        Column::number("Change"),
        Column::number("Lag afterwards"),
    ];

    html! { (figures) (ui::panel("Preview", Table::new("Partitions", columns).rows(rows).listing(&listing, resets.len()))) }
}

/// The confirmation, or only the command if the console cannot make the change.
fn last_step(group: &Group<'_>, input: &ResetInput, plan: &OffsetResetPlan) -> Markup {
    let command = ui::command(command(group, input));

    if group.request.is_read_only() || group.is_active() {
        return command;
    }

    let query = group.request.query();
    let body = html! {
        p {
            "Nothing has changed yet. The button sets exactly the offsets above."
            @if group.lag.is_share_group() { " The group forgets which later records it has finished, and how often it has received them." }
            @if group.is_streams_group() { " The application keeps its state, so it counts again what it reads again." }
        }
        @for name in ["topic", "partitions", "to", "value"] { (ui::hidden(name, query.get(name).unwrap_or(""))) }
        @for (name, value) in offset_fields(plan) { (ui::hidden(name, value)) }
    };

    let action = group.request.path().to_string();
    let cancel = group.url().to_string();
    Confirmation {
        action,
        body,
        command,
        emphasis: Emphasis::Danger,
        label: TITLE,
        cancel,
    }
    .render()
}

#[cfg(test)]
mod tests {
    use dohle_client::admin::{Lag, PartitionProgress, TopicLag};

    use super::*;

    #[test]
    fn share_group_reads_again_what_it_has_finished_after_its_start_offset() {
        let lag = Lag {
            records: Some(5),
            ..Lag::default()
        };
        let progress = PartitionProgress {
            offset: Some(0),
            end_offset: Some(20),
            last_stable_offset: None,
            lag,
        };

        let topics = [(
            "t".to_owned(),
            TopicLag {
                lag,
                partitions: [(0, progress)].into(),
            },
        )]
        .into();

        let group = GroupLag {
            group_type: "share".to_owned(),
            topics,
            ..GroupLag::default()
        };
        let moved = |offset| {
            let reset = OffsetReset {
                committed: Some(0),
                start: 0,
                end: 20,
                wanted: Some(offset),
                offset,
            };

            movement(&group, &("t".to_owned(), 0), &reset)
        };

        assert_eq!((moved(0), moved(20)), (Some(-15), Some(5)));
    }
}
