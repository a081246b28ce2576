//! Groups of all types. This file has what their pages share: the frame of one group, and the cells of states and lags.

mod dead_letters;
mod deletion;
mod lag;
mod list;
mod members;
mod rebalances;
mod reset;
mod streams;

use std::time::Duration;

use dohle_client::ClientError;
use dohle_client::admin::{GroupLag, Lag, LagDetail, MemberDescription, NotReadyCause, only};
use dohle_protocol::ErrorCode;
use hyper::StatusCode;
use maud::{Markup, html};

use crate::http::{PageError, Request, Route, Url};
use crate::ui::{self, Emphasis, Page, Section, Tone};

/// The topic whose leaders are the coordinators of groups.
pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// From this age on, a lag stands out.
const NOTABLE_AGE: Duration = Duration::from_secs(5 * 60);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/groups", list::show),
        Route::get("/groups/{group}", lag::show),
        Route::get("/groups/{group}/members", members::show),
        Route::get("/groups/{group}/topology", streams::topology),
        Route::get("/groups/{group}/rebalances", rebalances::show),
        Route::get("/groups/{group}/dead-letters", dead_letters::show),
        Route::get("/groups/{group}/dead-letters/resend", dead_letters::confirm),
        Route::post("/groups/{group}/dead-letters/resend", dead_letters::apply),
        Route::get("/groups/{group}/reset", reset::preview),
        Route::post("/groups/{group}/reset", reset::apply),
        Route::get("/groups/{group}/delete", deletion::confirm),
        Route::post("/groups/{group}/delete", deletion::apply),
    ]
}

/// The state of a group, as Kafka names it.
pub(crate) fn state_badge(state: &str) -> Markup {
    let tone = match state {
        "Stable" => Tone::Good,
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" | "NotReady" => {
            Tone::Warning
        }
        _ => Tone::Neutral,
    };

    ui::badge(tone, state)
}

/// The lag of a group over all its topics. That of a group which was not measured is unknown.
pub(crate) fn total_lag(group: Option<&GroupLag>) -> Lag {
    match group.filter(|group| !group.is_lag_omitted) {
        Some(group) => group.total(),
        None => Lag {
            unknown_partition_count: 1,
            ..Lag::default()
        },
    }
}

/// A lag in records. It is a lower bound if some partitions are not counted.
pub(crate) fn lag_records(lag: Lag) -> Markup {
    let amount = match lag.records {
        None | Some(0) if lag.unknown_partition_count > 0 => ui::unknown(),
        None => ui::absent(),
        Some(records) if lag.unknown_partition_count > 0 => html! { "≥ " (ui::number(records)) },
        Some(0) => ui::muted("0"),
        Some(records) => ui::number(records),
    };

    html! { (amount) @if lag.deleted_unread > 0 { (ui::remark(ui::toned(Tone::Warning, html! { "up to " (ui::number(lag.deleted_unread)) " missed" }))) } }
}

/// The age of the oldest record that a group has yet to process.
pub(crate) fn lag_age(lag: Lag, is_estimated: bool) -> Markup {
    match lag.age {
        None if lag.records.is_none() && lag.unknown_partition_count == 0 => ui::absent(),
        None => ui::unknown(),
        Some(age) if age.is_zero() && lag.unknown_partition_count > 0 => ui::unknown(),
        Some(age) if age.is_zero() => ui::muted(ui::duration(age)),
        Some(age) => {
            let text = html! { @if lag.unknown_partition_count > 0 || lag.lacks_an_age { "≥ " } @else if is_estimated { "≈ " } (ui::duration(age)) };

            if age >= NOTABLE_AGE {
                ui::toned(Tone::Warning, text)
            } else {
                text
            }
        }
    }
}

/// Whether the members of a group read topics. Those of Kafka Connect and of similar programs share other work.
fn reads_topics(protocol_type: &str) -> bool {
    matches!(protocol_type, "" | "consumer" | "share" | "streams")
}

/// The type of a group, with its protocol if that is unusual.
pub(crate) fn type_label(group_type: &str, protocol_type: &str) -> Markup {
    html! {
        @match group_type.to_ascii_lowercase().as_str() {
            "" | "classic" => { "Classic" },
            "consumer" => { "Consumer" },
            "share" => { "Share" },
            "streams" => { "Streams" },
            other => { (other) },
        }
        @if !reads_topics(protocol_type) { " · " (ui::name(protocol_type)) }
    }
}

/// The group that an address names.
struct Group<'a> {
    request: &'a Request,
    id: &'a str,
    lag: GroupLag,
}

/// What only the description of a group has.
struct Membership {
    coordinator_id: i32,
    /// The name of the assignor. It is empty for share groups, and for classic groups without members.
    assignor: String,
    epoch: Option<i32>,
    members: Vec<MemberDescription>,
    /// Why the group is not ready. Only a streams group has one.
    not_ready_cause: Option<NotReadyCause>,
}

impl<'a> Group<'a> {
    async fn load(request: &'a Request, detail: LagDetail) -> Result<Self, PageError> {
        let id = request.name("group");
        match only(
            request
                .admin()
                .describe_group_lag(&[id.to_owned()], detail)
                .await,
        ) {
            Ok(lag) => Ok(Self { request, id, lag }),
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                Err(PageError::not_found(format!(
                    "The group \"{id}\" does not exist. A group appears when a member joins it or commits an offset."
                )))
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn membership(&self) -> Result<Membership, ClientError> {
        if self.is_streams_group() {
            return streams::membership(self).await;
        }

        let admin = self.request.admin();
        let ids = [self.id.to_owned()];

        if self.lag.is_share_group() {
            let group = only(admin.describe_share_groups(&ids).await)?;
            let coordinator_id = group.coordinator.id;
            let epoch = Some(group.group_epoch);
            let assignor = String::new();
            let members = group.members;
            return Ok(Membership {
                coordinator_id,
                assignor,
                epoch,
                members,
                not_ready_cause: None,
            });
        }

        let mut group = only(admin.describe_consumer_groups(&ids).await)?;

        if !reads_topics(&self.lag.protocol_type) {
            // The assignments of other protocols have another format, and may look like partitions by chance.
            group
                .members
                .iter_mut()
                .for_each(|member| member.assignment.clear());
        }

        let coordinator_id = group.coordinator.id;
        let epoch = group.group_epoch;
        Ok(Membership {
            coordinator_id,
            assignor: group.assignor,
            epoch,
            members: group.members,
            not_ready_cause: None,
        })
    }

    fn is_streams_group(&self) -> bool {
        self.lag.group_type == "streams"
    }

    fn url(&self) -> Url {
        self.request.url(&["groups", self.id])
    }

    /// Whether members keep the group from being changed.
    fn is_active(&self) -> bool {
        !matches!(self.lag.state.as_str(), "Empty" | "Dead")
    }

    /// Whether the brokers keep a history of the lag. Only the coordinators that measure the age of a lag keep the
    /// history, too.
    fn has_history(&self) -> bool {
        !self.lag.is_age_estimated
    }

    /// The command of the tool for this type of group, with an action such as `--delete`.
    fn command(&self, action: &str) -> Vec<String> {
        let tool = match self.lag.group_type.as_str() {
            "share" => "kafka-share-groups",
            "streams" => "kafka-streams-groups",
            _ => "kafka-consumer-groups",
        };
        let mut words = self.request.command(tool);
        words.push(action.to_owned());
        words.extend(option("--group", self.id));

        words
    }

    /// The options with which that tool names one topic, and all topics.
    fn topic_options(&self) -> (&'static str, &'static str) {
        if self.is_streams_group() {
            ("--input-topic", "--all-input-topics")
        } else {
            ("--topic", "--all-topics")
        }
    }

    /// A view of the group. `tab` is the last segment of its address, or empty.
    fn page(&self, tab: &str, body: Markup) -> Page {
        let mut page = Page::new(Section::Groups, self.id, body)
            .parent("Groups", self.request.url(&["groups"]))
            .badge(state_badge(&self.lag.state))
            .badge(ui::badge(
                Tone::Neutral,
                type_label(&self.lag.group_type, &self.lag.protocol_type),
            ))
            .tab(
                if self.lag.is_share_group() {
                    "Backlog"
                } else {
                    "Lag"
                },
                self.url(),
                tab.is_empty(),
            )
            .tab("Members", self.url().join("members"), tab == "members");

        if self.is_streams_group() {
            page = page.tab("Topology", self.url().join("topology"), tab == "topology");
        }

        if self.lag.is_share_group() {
            page = page.tab(
                "Dead letters",
                self.url().join("dead-letters"),
                tab == "dead-letters",
            );
        }

        if self.has_history() {
            page = page.tab(
                "Rebalances",
                self.url().join("rebalances"),
                tab == "rebalances",
            );
        }

        if reads_topics(&self.lag.protocol_type) {
            let label = if self.request.is_read_only() {
                "Preview an offset reset"
            } else {
                "Reset offsets"
            };
            page = page.action(ui::button(Emphasis::Plain, label, self.url().join("reset")));
        }

        if !self.request.is_read_only() {
            page = page.action(ui::button(
                Emphasis::Danger,
                "Delete",
                self.url().join("delete"),
            ));
        }

        page
    }

    /// A page that prepares a change of the group.
    fn change_page(&self, title: &str, body: Markup) -> Page {
        Page::new(Section::Groups, title, body)
            .parent("Groups", self.request.url(&["groups"]))
            .parent(self.id, self.url())
    }

    /// Says that the members are in the way of a change.
    fn active_notice(&self) -> Markup {
        let detail = html! {
            "Stop " a href=(self.url().join("members").to_string()) { "its members" }
            " first. One that has not left in an orderly way counts until its session expires."
        };
        ui::notice(Tone::Warning, "The group is active", detail)
    }
}

/// An option with its value. A value that begins with a hyphen would be mistaken for another option if it stood alone.
fn option(name: &str, value: &str) -> Vec<String> {
    if value.starts_with('-') {
        vec![format!("{name}={value}")]
    } else {
        vec![name.to_owned(), value.to_owned()]
    }
}

/// Explains the errors with which coordinators refuse to change a group that is in use.
fn change_error(error: ClientError) -> PageError {
    let message = match error.code() {
        Some(
            ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId | ErrorCode::RebalanceInProgress,
        ) => "The group has members, so nothing was changed. Stop them, and try again.",
        Some(ErrorCode::GroupSubscribedToTopic) => {
            "A member of the group reads this topic. Stop it, and try again."
        }
        _ => return error.into(),
    };

    PageError::new(StatusCode::CONFLICT, message)
}

/// The address of a member without the slash that Java puts before it.
fn host_of(member: &MemberDescription) -> &str {
    member.host.trim_start_matches('/')
}

/// The shortest name that tells an operator which client a member is.
fn name_of(member: &MemberDescription) -> &str {
    member
        .instance_id
        .as_deref()
        .unwrap_or(if member.client_id.is_empty() {
            &member.id
        } else {
            &member.client_id
        })
}
