//! Deletes a group, or with the field `topic`, its offsets in one topic.

use std::collections::BTreeSet;

use dohle_client::admin::{LagDetail, TopicLag, all, only};
use maud::html;

use super::{Group, change_error, option};
use crate::http::{Notice, PageError, PageResult, Parameters, Request, Response};
use crate::ui::{self, Confirmation, Emphasis, Tone};

pub(super) async fn confirm(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Partitions).await?;
    let topic = request.query().get("topic");

    let (offsets, setting) = match group.lag.is_share_group() {
        true => (
            "start offsets and the state of all records",
            "share.auto.offset.reset",
        ),
        false => ("committed offsets", "auto.offset.reset"),
    };

    let (label, extent) = match topic {
        Some(name) => {
            let partitions = ui::count(offsets_in(&group, name)?.partitions.len(), "partition");
            (
                "Delete offsets",
                html! { "its " (offsets) " in " (partitions) " of " strong { (ui::name(name)) } },
            )
        }
        None => ("Delete group", html! { "its " (offsets) " in every topic" }),
    };

    // An active consumer group may give up a topic that it no longer reads.
    let is_blocked = group.is_active() && (topic.is_none() || group.lag.is_share_group());
    let consequences = html! {
        @if is_blocked { (group.active_notice()) }
        p {
            "The group " strong { (ui::name(group.id)) } @if topic.is_none() { " is deleted with " } @else { " loses " }
            (extent) ". This cannot be undone."
        }
        p { "Members that join later start where " code { (setting) } " says, and may skip records or process them again." }
        @if group.is_streams_group() && topic.is_none() {
            p { "The repartition and changelog topics of the application stay." }
        }
        @if let Some(name) = topic { (ui::hidden("topic", name)) }
    };

    let command = ui::command(command(&group, topic));
    let body = match request.is_read_only() {
        true => html! { (ui::notice(Tone::Info, "This console is read-only", "")) (command) },
        false => html! {
            (Confirmation {
                action: request.path().to_string(),
                body: consequences,
                command,
                emphasis: Emphasis::Danger,
                label,
                cancel: group.url().to_string(),
            })
        },
    };

    Ok(group.change_page(label, body).into())
}

pub(super) async fn apply(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Partitions).await?;
    let admin = request.admin();
    let id = group.id;
    let topic = topic_in(request.form(), request.query());
    let (next, text) = match topic {
        None => {
            only(admin.delete_consumer_groups(&[id.to_owned()]).await).map_err(change_error)?;
            (
                request.url(&["groups"]),
                format!("The group {id} is deleted."),
            )
        }
        Some(name) => {
            let partitions = offsets_in(&group, name)?
                .partitions
                .keys()
                .map(|index| (name.to_owned(), *index))
                .collect();
            let deleted = match group.lag.is_share_group() {
                true => admin
                    .delete_share_group_offsets(id, &BTreeSet::from([name.to_owned()]))
                    .await
                    .and_then(only),
                false => admin
                    .delete_consumer_group_offsets(id, &partitions)
                    .await
                    .and_then(all)
                    .map(drop),
            };

            deleted.map_err(change_error)?;
            (
                group.url(),
                format!("The offsets of {id} in {name} are deleted."),
            )
        }
    };

    Ok(Response::Redirect(
        next,
        Some(Notice {
            text,
            command: Some(ui::shell_words(command(&group, topic))),
        }),
    ))
}

/// The topic whose offsets are to be deleted. A POST to the address of the confirmation means what that page says, and
/// so must not delete the whole group.
fn topic_in<'a>(form: &'a Parameters, query: &'a Parameters) -> Option<&'a str> {
    form.get("topic").or_else(|| query.get("topic"))
}

fn offsets_in<'a>(group: &'a Group<'_>, topic: &str) -> Result<&'a TopicLag, PageError> {
    let found = group.lag.topics.get(topic);
    found.ok_or_else(|| {
        PageError::not_found(format!(
            "The group has no offsets in the topic \"{topic}\"."
        ))
    })
}

fn command(group: &Group<'_>, topic: Option<&str>) -> Vec<String> {
    match topic {
        Some(name) => [
            group.command("--delete-offsets"),
            option(group.topic_options().0, name),
        ]
        .concat(),
        None => group.command("--delete"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_in_the_address_spares_the_rest_of_the_group() {
        let none = Parameters::default();
        let some = Parameters::parse(b"topic=t").unwrap();
        assert_eq!(topic_in(&none, &some), Some("t"));
        assert_eq!(topic_in(&some, &none), Some("t"));
        assert_eq!(topic_in(&none, &none), None);
    }
}
