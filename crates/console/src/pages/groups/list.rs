//! The list of all groups. It asks for the lag of the visible ones only, unless it is sorted by something that the lag
//! includes.

use std::collections::BTreeMap;

use dohle_client::ClientError;
use dohle_client::admin::{GroupLag, GroupListing, LagDetail, UnansweredBrokers};
use dohle_protocol::ErrorCode;
use futures_util::future::{join, join_all};
use maud::{Markup, Render as _, html};

use super::{
    OFFSETS_TOPIC, lag_age, lag_records, reads_topics, state_badge, total_lag, type_label,
};
use crate::http::{PageError, PageResult, Request, Url};
use crate::pages::brokers::{is_in_notice, unanswered, without_coordinator, without_retries};
use crate::ui::{self, Column, Listing, Page, Section, Table, Tone};

/// With more groups than this, the page appears before the lag of all of them is known.
const MEASURED_AT_ONCE_MAX: usize = 1_000;
/// The field of the query with which that page asks for the rest.
const MEASURE_ALL: &str = "measure";
/// The number of topics that a row names.
const TOPICS_MAX: usize = 3;
/// The values of the field `kind`, with their labels.
const KINDS: [(&str, &str); 5] = [
    ("", "All"),
    ("consumer", "Consumer groups"),
    ("share", "Share groups"),
    ("streams", "Streams groups"),
    ("other", "Other protocols"),
];

/// The lag of groups, as far as it is known.
#[derive(Default)]
struct Measurements {
    groups: BTreeMap<String, GroupLag>,
    /// The first reason why a group is missing.
    error: Option<ClientError>,
}

/// The groups that match the search and the filter.
struct Selection<'a> {
    request: &'a Request,
    url: Url,
    listing: Listing,
    kind: &'a str,
    /// The number of groups of each kind that match the search.
    counts: BTreeMap<&'static str, usize>,
    groups: Vec<GroupListing>,
    unanswered: UnansweredBrokers,
    /// The number of partitions of [`OFFSETS_TOPIC`] whose groups have no coordinator.
    leaderless_count: usize,
}

pub(super) async fn show(request: Request) -> PageResult {
    let mut selection = Selection::load(&request).await?;
    let needs_all = matches!(
        selection.listing.sort_key(),
        "members" | "lag" | "age" | "rebalanced"
    );

    let is_second_step = request.query().has(MEASURE_ALL);
    let body = if needs_all && selection.groups.len() > MEASURED_AT_ONCE_MAX && !is_second_step {
        let waiting = ui::empty(
            html! { "Measuring " (ui::count(selection.groups.len(), "group")) },
            ui::loading(),
        );
        ui::later_refreshing(selection.url.clone().with(MEASURE_ALL, "all"), waiting)
    } else {
        let measured = match needs_all {
            true => {
                let measured = measure_all(&request).await?;
                selection.sort(&measured);
                measured
            }
            false => {
                selection.sort(&Measurements::default());
                measure(&request, selection.listing.visible(&selection.groups)).await
            }
        };

        let table = selection.table(&measured);

        if is_second_step && request.is_fragment() {
            return Ok(table.into());
        }

        ui::refreshing("groups", table)
    };

    let body =
        html! { (body) (crate::pages::visibility::note(&request, "groups and topics").await) };
    Ok(Page::new(Section::Groups, "Groups", body).into())
}

async fn measure_all(request: &Request) -> Result<Measurements, ClientError> {
    let lags = without_retries(request.admin())
        .list_group_lag(None, LagDetail::Topics)
        .await?;
    Ok(Measurements {
        groups: lags.groups,
        error: lags.failures.into_values().next(),
    })
}

async fn measure(request: &Request, groups: &[GroupListing]) -> Measurements {
    let ids: Vec<String> = groups.iter().map(|group| group.group_id.clone()).collect();
    let mut measured = Measurements::default();
    for (id, lag) in request
        .admin()
        .describe_group_lag(&ids, LagDetail::Topics)
        .await
    {
        match lag {
            Ok(lag) => {
                measured.groups.insert(id, lag);
            }
            // The group has just been deleted.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
            Err(error) => measured.error = measured.error.or(Some(error)),
        }
    }

    measured
}

/// The groups of the brokers that answer, and the other brokers.
async fn list(request: &Request) -> Result<(Vec<GroupListing>, UnansweredBrokers), ClientError> {
    let admin = &without_retries(request.admin());
    let brokers = request.admin().list_node_ids().await?.into_iter();
    merge(
        join_all(brokers.map(|id| async move { (id, admin.list_groups_of(id, &[], &[]).await) }))
            .await,
    )
}

/// Puts the answers of brokers together, ordered by group id. Fails if none has answered.
fn merge(
    answers: Vec<(i32, Result<Vec<GroupListing>, ClientError>)>,
) -> Result<(Vec<GroupListing>, UnansweredBrokers), ClientError> {
    let broker_count = answers.len();

    // While a group moves to another coordinator, both may list it.
    let mut by_id = BTreeMap::new();
    let mut failures = UnansweredBrokers::new();
    for (broker, answer) in answers {
        match answer {
            Ok(groups) => by_id.extend(
                groups
                    .into_iter()
                    .map(|group| (group.group_id.clone(), group)),
            ),
            Err(error) => failures.push((broker, error)),
        }
    }

    match failures.first() {
        Some((_, error)) if failures.len() == broker_count => Err(error.clone()),
        _ => Ok((by_id.into_values().collect(), failures)),
    }
}

fn kind_of(group: &GroupListing) -> &'static str {
    match reads_topics(&group.protocol_type) {
        true if group.group_type.eq_ignore_ascii_case("share") => "share",
        true if group.group_type.eq_ignore_ascii_case("streams") => "streams",
        true => "consumer",
        false => "other",
    }
}

impl<'a> Selection<'a> {
    async fn load(request: &'a Request) -> Result<Self, PageError> {
        let kind = request.query().text("kind").unwrap_or("");
        if !KINDS.iter().any(|(known, _)| *known == kind) {
            return Err(PageError::invalid(format!(
                "\"{kind}\" is no kind of group. Use consumer, share, streams or other."
            )));
        }

        let url = request.current_url().without(MEASURE_ALL);
        let listing = Listing::new(&url, "name");
        let (listed, leaderless_count) = join(
            list(request),
            request.admin().count_leaderless_partitions(OFFSETS_TOPIC),
        )
        .await;
        let (mut groups, unanswered) = listed?;
        groups.retain(|group| listing.matches(&group.group_id));

        let mut counts = BTreeMap::from([("", groups.len())]);
        groups
            .iter()
            .for_each(|group| *counts.entry(kind_of(group)).or_default() += 1);
        groups.retain(|group| kind.is_empty() || kind_of(group) == kind);

        Ok(Self {
            request,
            url,
            listing,
            kind,
            counts,
            groups,
            unanswered,
            leaderless_count,
        })
    }

    /// Whether every group has a coordinator that has answered.
    fn is_complete(&self) -> bool {
        self.unanswered.is_empty() && self.leaderless_count == 0
    }

    fn sort(&mut self, measured: &Measurements) {
        let key = self.listing.sort_key();
        let amount = |group: &GroupListing| {
            let lag = measured.groups.get(&group.group_id)?;

            match key {
                "members" => lag.member_count?.try_into().ok(),
                "lag" => lag.total().records,
                "age" => lag.total().age?.as_millis().try_into().ok(),
                _ => lag.rebalanced_at_ms,
            }
        };

        let mut rows: Vec<(Option<i64>, GroupListing)> =
            self.groups.drain(..).map(|it| (amount(&it), it)).collect();
        self.listing.sort(
            &mut rows,
            |(left_amount, left), (right_amount, right)| match key {
                "members" | "lag" | "age" | "rebalanced" => left_amount.cmp(right_amount),
                "type" => (&left.group_type, &left.protocol_type)
                    .cmp(&(&right.group_type, &right.protocol_type)),
                "state" => left.group_state.cmp(&right.group_state),
                _ => left.group_id.cmp(&right.group_id),
            },
        );

        self.groups = rows.into_iter().map(|(_, group)| group).collect();
    }

    fn table(&self, measured: &Measurements) -> Markup {
        let columns = [
            Column::text("Group").sortable("name"),
            Column::short("Type").sortable("type").minor(),
            Column::short("State").sortable("state"),
            Column::text("Topics").minor(),
            Column::number("Members").sortable("members").minor(),
            Column::number("Lag").sortable("lag"),
            Column::number("Behind").sortable("age"),
            Column::number("Rebalanced")
                .sortable("rebalanced")
                .minor()
                .shown_if(
                    measured
                        .groups
                        .values()
                        .any(|lag| lag.rebalanced_at_ms.is_some()),
                ),
        ];

        let visible = self.listing.visible(&self.groups);
        let rows = visible
            .iter()
            .map(|group| self.row(group, measured.groups.get(&group.group_id)));
        let table = Table::new("Groups", columns)
            .rows(rows)
            .listing(&self.listing, self.groups.len())
            .searchable();

        let omitted = measured
            .groups
            .values()
            .filter(|lag| lag.is_lag_omitted)
            .count();

        let headline = if self.kind.is_empty() {
            "No groups"
        } else {
            "No groups of this kind"
        };

        html! {
            (unanswered(&self.unanswered))
            (without_coordinator("groups", OFFSETS_TOPIC, self.leaderless_count))
            @if let Some(error) = measured.error.as_ref().filter(|error| !is_in_notice(error) && self.unanswered.is_empty()) {
                (ui::notice(Tone::Warning, "The lag of some groups is not known", error.message()))
            }
            @if omitted > 0 {
                (ui::notice(
                    Tone::Warning,
                    html! { "The lag of " (ui::count(omitted, "group")) " was not measured" },
                    "They have too many offsets for one request. Sort by name, or open a group.",
                ))
            }
            (table.tools(self.filter()).empty(headline, self.next_step()).complete_if(self.is_complete()))
        }
    }

    fn row(&self, group: &GroupListing, lag: Option<&GroupLag>) -> [Markup; 8] {
        let url = self.request.url(&["groups", &group.group_id]);
        let total = total_lag(lag);
        let rebalanced = lag.and_then(|lag| lag.rebalanced_at_ms).map(|at_ms| {
            html! { a href=(url.clone().join("rebalances").to_string()) { (ui::ago(at_ms, self.request.now_ms())) } }
        });

        [
            ui::link(&url, &group.group_id),
            type_label(&group.group_type, &group.protocol_type),
            state_badge(&group.group_state),
            ui::or_absent(lag.map(|lag| self.topics(lag))),
            ui::or_absent(lag.and_then(|lag| lag.member_count).map(ui::number)),
            lag_records(total),
            lag_age(total, lag.is_some_and(|lag| lag.is_age_estimated)),
            ui::or_absent(rebalanced),
        ]
    }

    fn topics(&self, lag: &GroupLag) -> Markup {
        let links = lag
            .topics
            .keys()
            .take(TOPICS_MAX)
            .map(|name| ui::link(self.request.url(&["topics", name]), name));
        let more = lag.topics.len().saturating_sub(TOPICS_MAX);
        html! { (ui::list(links)) @if more > 0 { (ui::muted(html! { " and " (ui::number(more)) " more" })) } }
    }

    fn filter(&self) -> Markup {
        let is_offered = |kind: &str| {
            !matches!(kind, "streams" | "other")
                || kind == self.kind
                || self.counts.contains_key(kind)
        };
        let choices =
            KINDS
                .into_iter()
                .filter(|(kind, _)| is_offered(kind))
                .map(|(kind, label)| {
                    let all = self.url.clone().without("page").without("kind");
                    let count = ui::at_least(
                        self.counts.get(kind).copied().unwrap_or(0),
                        self.is_complete(),
                    );

                    (
                        html! { (label) " " (ui::muted(count)) },
                        if kind.is_empty() {
                            all
                        } else {
                            all.with("kind", kind)
                        },
                        kind == self.kind,
                    )
                });

        ui::choices("Kind of group", choices)
    }

    fn next_step(&self) -> Markup {
        let (tool, sentence) = match self.kind {
            "other" => return "Programs such as Kafka Connect form such groups.".render(),
            "streams" => return "A Kafka Streams application with group.protocol=streams forms such a group.".render(),
            "share" => (
                "kafka-console-share-consumer",
                "A share group works through a topic like a queue. It appears when its first member joins.",
            ),
            _ => ("kafka-console-consumer", "A group appears when a consumer joins it."),
        };

        let mut words = self.request.command(tool);
        words.extend(["--topic", "TOPIC", "--group", "my-group"].map(str::to_owned));
        html! { p { (sentence) } (ui::command_line("Start a member", &ui::shell_words(words))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_that_does_not_answer_hides_only_its_own_groups() {
        let group = |id: &str| GroupListing {
            group_id: id.to_owned(),
            ..GroupListing::default()
        };
        let error =
            || ClientError::check(ErrorCode::CoordinatorLoadInProgress.code(), None).unwrap_err();
        let answers = vec![
            (1, Ok(vec![group("b"), group("a")])),
            (2, Err(error())),
            (3, Ok(vec![group("a")])),
        ];
        let (groups, failures) = merge(answers).unwrap();

        assert_eq!(
            groups
                .iter()
                .map(|it| it.group_id.as_str())
                .collect::<Vec<_>>(),
            ["a", "b"]
        );
        assert_eq!(
            failures
                .iter()
                .map(|(broker, _)| *broker)
                .collect::<Vec<_>>(),
            [2]
        );
        assert!(merge(vec![(1, Err(error()))]).is_err());
    }
}
