//! The pages of topics: their list, one topic with its partitions and its settings, and the changes.

mod creation;
mod deletion;
mod growth;
mod list;
mod overview;
mod record_deletion;
mod settings;

use dohle_client::admin::{PartitionInfo, TopicDescription, UnansweredBrokers, only};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;
use maud::{Markup, Render, html};

use super::brokers::is_in_notice;
use super::changes;
use crate::http::{PageError, Request, Route, Url};
use crate::ui::{self, Page, Section, Tone};

pub(crate) fn routes() -> Vec<Route> {
    let mut routes = vec![
        Route::get("/topics", list::show),
        Route::get("/topics/{topic}", overview::show),
        Route::get("/topics/{topic}/groups", overview::groups),
        Route::get("/topics/{topic}/settings", settings::show),
    ];

    routes.extend(changes::routes::<creation::TopicCreation>("/create-topic"));
    routes.extend(changes::routes::<growth::TopicGrowth>(
        "/topics/{topic}/grow",
    ));
    routes.extend(changes::routes::<deletion::TopicDeletion>(
        "/topics/{topic}/delete",
    ));

    routes.extend(changes::routes::<record_deletion::RecordDeletion>(
        "/topics/{topic}/delete-records",
    ));
    routes.extend(changes::routes::<settings::NewValue>(
        "/topics/{topic}/settings/{setting}",
    ));

    routes.extend(changes::routes::<settings::Reset>(
        "/topics/{topic}/settings/{setting}/reset",
    ));
    routes
}

/// The views of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tab {
    Overview,
    Records,
    Settings,
}

/// Puts `body` on a page with the title, the trail and the tabs of a topic.
pub(crate) fn frame(request: &Request, topic: &str, current: Tab, body: Markup) -> Page {
    let url = request.url(&["topics", topic]);
    Page::new(Section::Topics, topic, body)
        .parent("Topics", request.url(&["topics"]))
        .tab("Overview", &url, current == Tab::Overview)
        .tab(
            "Records",
            url.clone().join("records"),
            current == Tab::Records,
        )
        .tab("Settings", url.join("settings"), current == Tab::Settings)
}

/// The page of a change to the topic in the address.
fn change_page(request: &Request, title: &str, body: Markup) -> Page {
    let page = Page::new(Section::Topics, title, body).parent("Topics", request.url(&["topics"]));
    page.parent(request.name("topic"), topic_url(request))
}

/// The overview of the topic in the address.
fn topic_url(request: &Request) -> Url {
    request.url(&["topics", request.name("topic")])
}

async fn describe(admin: &Admin, name: &str) -> Result<TopicDescription, PageError> {
    only(admin.describe_topics(&[name.to_owned()]).await)
        .map_err(|error| topic_error(name, error).needing("Describe on the topic"))
}

/// Names the topic in an error, which brokers do not.
fn topic_error(name: &str, error: ClientError) -> PageError {
    match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException) => {
            PageError::not_found(format!("The topic \"{name}\" does not exist."))
        }
        _ => error.into(),
    }
}

/// The value of `--topic` that selects only this topic. Except with `--create`, `kafka-topics` reads a regular
/// expression, and the period is the only character of a name that has a meaning there.
fn topic_pattern(name: &str) -> String {
    name.replace('.', r"\.")
}

/// The numbers of partitions that need attention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Health {
    offline: usize,
    under_replicated: usize,
    /// The partitions whose leaders and in-sync replicas cannot be believed.
    unknown: usize,
}

impl Health {
    fn of(partitions: &[PartitionInfo], confirms: impl Fn(&[i32]) -> bool) -> Self {
        let led = || {
            partitions
                .iter()
                .filter(|partition| partition.leader.is_some())
        };

        Self {
            offline: partitions.len() - led().count(),
            under_replicated: led()
                .filter(|it| confirms(&it.isr) && it.isr.len() < it.replicas.len())
                .count(),
            unknown: led().filter(|partition| !confirms(&partition.isr)).count(),
        }
    }

    fn is_good(self) -> bool {
        self == Self::default()
    }

    /// The badges for these numbers. There are none if all is well.
    fn badges(self) -> Markup {
        html! {
            @if self.offline > 0 { (ui::badge(Tone::Bad, html! { (ui::number(self.offline)) " offline" })) " " }
            @if self.under_replicated > 0 {
                (ui::badge(Tone::Warning, html! { (ui::number(self.under_replicated)) " under-replicated" })) " "
            }
            @if self.unknown > 0 { (ui::badge(Tone::Warning, html! { (ui::number(self.unknown)) " unknown" })) }
        }
    }
}

/// The smallest and the greatest number of replicas among the partitions of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReplicationFactor(usize, usize);

impl ReplicationFactor {
    fn of(topic: &TopicDescription) -> Self {
        let counts = || {
            topic
                .partitions
                .iter()
                .map(|partition| partition.replicas.len())
        };

        Self(counts().min().unwrap_or(0), counts().max().unwrap_or(0))
    }
}

impl Render for ReplicationFactor {
    fn render(&self) -> Markup {
        html! { (self.0) @if self.1 != self.0 { " to " (self.1) } }
    }
}

/// Says why values are missing or incomplete, unless the frame does. `subject` is a plural, such as "Sizes".
fn gap(subject: &str, result: Result<&UnansweredBrokers, &ClientError>) -> Option<String> {
    match result {
        Ok(unanswered) => {
            let (broker, error) = unanswered.iter().find(|(_, error)| !is_in_notice(error))?;
            Some(format!(
                "{subject} lack the answer of broker {broker}: {}",
                error.message()
            ))
        }
        // A missing permission is no fault, and the page has no place for such values.
        Err(error) if is_in_notice(error) || error.is_authorization_failure() => None,
        Err(error) => Some(format!("{subject} are not known: {}", error.message())),
    }
}

/// One notice for all [gaps](gap) of a page.
fn gaps(gaps: impl IntoIterator<Item = Option<String>>) -> Markup {
    let gaps: Vec<String> = gaps.into_iter().flatten().collect();
    html! {
        @if !gaps.is_empty() { (ui::notice(Tone::Warning, "Some values are unknown", html! { ul { @for it in &gaps { li { (it) } } } })) }
    }
}

/// Whether the leaders of all partitions have answered, so that a sum over them is the whole.
fn is_covered(topic: &TopicDescription, unanswered: &UnansweredBrokers) -> bool {
    topic.partitions.iter().all(|it| {
        it.leader
            .is_some_and(|leader| unanswered.iter().all(|(id, _)| *id != leader))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_of_a_name_matches_no_other_topic() {
        let pattern = regex::Regex::new(&format!("^{}$", topic_pattern("orders.eu-1"))).unwrap();
        assert!(pattern.is_match("orders.eu-1") && !pattern.is_match("orders-eu-1"));
    }

    #[test]
    fn partition_without_a_leader_is_not_also_under_replicated() {
        let partition = |leader, isr: &[i32]| PartitionInfo {
            index: 0,
            leader,
            replicas: vec![1, 2],
            isr: isr.to_vec(),
            eligible: None,
        };

        let partitions = [
            partition(Some(1), &[1, 2]),
            partition(Some(1), &[1]),
            partition(None, &[]),
        ];
        assert_eq!(
            Health::of(&partitions, |_| true),
            Health {
                offline: 1,
                under_replicated: 1,
                unknown: 0
            }
        );
        assert_eq!(
            Health::of(&partitions, |_| false),
            Health {
                offline: 1,
                under_replicated: 0,
                unknown: 2
            }
        );
        assert!(Health::of(&partitions[..1], |_| true).is_good());
    }
}
