//! The list of topics.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_client::admin::{
    OffsetSpec, PartitionSizes, Rates, TieredAmounts, TieredLog, TopicDescription, TopicRates,
};
use dohle_client::{Admin, ClientError};
use futures_util::future::join3;
use maud::{Markup, html};
use tokio::time::timeout;

use super::{Health, ReplicationFactor, gap, gaps, is_covered};
use crate::http::{PageError, PageResult, Request, Url};
use crate::pages::{changes, mirrors, tiering};
use crate::ui::{self, Column, Emphasis, Listing, Page, Section, Table};

/// The field of the query that asks for the table with sizes and rates, as a fragment.
const DETAILS: &str = "details";
/// In a cluster with more partitions, sizes and rates follow the page.
const PARTITIONS_AT_ONCE_MAX: usize = 5_000;
/// A silent leader must not hold up the list for the sake of its numbers of records.
const COUNTING_TIME_MAX: Duration = Duration::from_secs(2);

/// Which topics are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum View {
    Ordinary,
    Internal,
    Unhealthy,
}

impl View {
    /// Each view with the value of `view` in the query, and its label.
    const ALL: [(Self, Option<&'static str>, &'static str); 3] = [
        (Self::Ordinary, None, "Topics"),
        (Self::Internal, Some("internal"), "Internal"),
        (Self::Unhealthy, Some("unhealthy"), "Need attention"),
    ];

    fn includes(self, topic: &Topic) -> bool {
        match self {
            Self::Ordinary => !topic.is_internal,
            Self::Internal => topic.is_internal,
            Self::Unhealthy => {
                !topic.health.is_good()
                    || topic.has_mirror_trouble
                    || topic.tiered.as_ref().is_some_and(tiering::needs_attention)
            }
        }
    }
}

struct Topic {
    name: String,
    description: TopicDescription,
    /// Whether the topic belongs to a coordinator or to the schema registry.
    is_internal: bool,
    health: Health,
    tiered: Option<TieredLog>,
    mirror_badges: Markup,
    has_mirror_trouble: bool,
}

impl Topic {
    fn tiered_amounts(&self) -> Option<TieredAmounts> {
        Some(
            self.tiered
                .as_ref()?
                .amounts(self.description.partitions.len()),
        )
    }
}

/// What only the brokers of a topic know.
struct Details {
    sizes: Result<PartitionSizes, ClientError>,
    /// The rates of the topics. `None` for Apache Kafka.
    rates: Option<Result<TopicRates, ClientError>>,
    /// The number of offsets of each visible partition that has answered.
    record_counts: BTreeMap<(String, i32), i64>,
}

impl Details {
    /// Asks about the visible topics, or about all if the order depends on the answer.
    async fn load(request: &Request, listing: &Listing, visible: &[&Topic]) -> Self {
        let is_sorted_by_details = is_sorted_by_details(listing);
        let names: Vec<String> = visible.iter().map(|topic| topic.name.clone()).collect();
        let partitions = partitions_of(visible);
        let sizes = request
            .admin()
            .describe_partition_sizes((!is_sorted_by_details).then_some(&partitions));

        let rates = async {
            match request.is_dohle().await {
                true => Some(
                    request
                        .admin()
                        .describe_topic_rates((!is_sorted_by_details).then_some(names.as_slice()))
                        .await,
                ),
                false => None,
            }
        };

        // Otherwise, the order decides which partitions are visible.
        let counts = async {
            match is_sorted_by_details {
                true => BTreeMap::new(),
                false => record_counts(request.admin(), &partitions).await,
            }
        };

        let (sizes, rates, record_counts) = join3(sizes, rates, counts).await;
        Self {
            sizes,
            rates,
            record_counts,
        }
    }

    fn record_count(&self, topic: &Topic) -> Option<i64> {
        let partitions = topic.description.partitions.iter();
        partitions
            .map(|it| self.record_counts.get(&(topic.name.clone(), it.index)))
            .sum()
    }

    fn size(&self, topic: &Topic) -> Option<i64> {
        let sizes = self
            .sizes
            .as_ref()
            .ok()
            .filter(|it| is_covered(&topic.description, &it.unanswered))?;
        Some(sizes.of_topic(&topic.name)?.bytes)
    }

    fn rates(&self, topic: &Topic) -> Option<Rates> {
        let rates = self
            .rates
            .as_ref()?
            .as_ref()
            .ok()
            .filter(|it| is_covered(&topic.description, &it.unanswered))?;

        Some(rates.topics.get(&topic.name).copied().unwrap_or_default())
    }

    /// Orders the topics if the listing is sorted by one of these values.
    fn sort(&self, listing: &Listing, topics: &mut Vec<&Topic>) {
        let value: &dyn Fn(&Topic) -> Option<f64> = match listing.sort_key() {
            "size" => &|topic| self.size(topic).map(|bytes| bytes as f64),
            "in" => &|topic| self.rates(topic).map(|it| it.bytes_in),
            "out" => &|topic| self.rates(topic).map(|it| it.bytes_out),
            "records" => &|topic| self.rates(topic).map(|it| it.records_in),
            _ => return,
        };

        let mut keyed: Vec<_> = topics.iter().map(|topic| (value(topic), *topic)).collect();
        listing.sort(&mut keyed, |left, right| {
            left.0.partial_cmp(&right.0).unwrap_or(Ordering::Equal)
        });
        *topics = keyed.into_iter().map(|(_, topic)| topic).collect();
    }
}

fn is_sorted_by_details(listing: &Listing) -> bool {
    matches!(listing.sort_key(), "size" | "in" | "out" | "records")
}

fn partitions_of(topics: &[&Topic]) -> BTreeSet<(String, i32)> {
    let mut partitions = BTreeSet::new();
    for topic in topics {
        let indexes = topic.description.partitions.iter().map(|it| it.index);
        partitions.extend(indexes.map(|index| (topic.name.clone(), index)));
    }

    partitions
}

/// The distance between the first and the last offset of each partition that answers in time.
async fn record_counts(
    admin: &Admin,
    partitions: &BTreeSet<(String, i32)>,
) -> BTreeMap<(String, i32), i64> {
    let counting = async {
        // The ends are read last, so that no partition ends before it starts.
        let starts = admin
            .list_offsets(partitions, OffsetSpec::Earliest)
            .await
            .ok()?;
        let ends = admin
            .list_offsets(partitions, OffsetSpec::Latest)
            .await
            .ok()?;

        let counts = ends.into_iter().filter_map(|(partition, end)| {
            let start = *starts.get(&partition)?.as_ref().ok()?;
            Some((partition, (end.ok()? - start).max(0)))
        });
        Some(counts.collect())
    };

    timeout(COUNTING_TIME_MAX, counting)
        .await
        .ok()
        .flatten()
        .unwrap_or_default()
}

pub(super) async fn show(request: Request) -> PageResult {
    let Some((view, ..)) = View::ALL
        .into_iter()
        .find(|(_, value, _)| *value == request.query().text("view"))
    else {
        return Err(PageError::invalid(
            "The view of the topics must be \"internal\" or \"unhealthy\", or be left out.",
        ));
    };

    let (all, remote, mirrored) = join3(
        request.admin().list_topics(),
        tiering::describe(request.admin(), None),
        mirrors::describe(&request),
    )
    .await;

    let all: Vec<Topic> = all?
        .into_iter()
        .map(|(name, description)| Topic {
            tiered: remote
                .as_ref()
                .ok()
                .and_then(|remote| remote.topics.get(&name).cloned()),
            mirror_badges: mirrored
                .as_ref()
                .map(|it| mirrors::topic::badges(it, &name))
                .unwrap_or_default(),
            has_mirror_trouble: mirrored
                .as_ref()
                .is_ok_and(|it| mirrors::topic::needs_attention(it, &name)),
            is_internal: description.is_internal || request.is_registry_topic(&name),
            name,
            health: Health::of(&description.partitions, |isr| request.confirms(isr)),
            description,
        })
        .collect();

    let url = request.current_url().without(DETAILS);
    let listing = Listing::new(&url, "name");
    let mut topics: Vec<&Topic> = all
        .iter()
        .filter(|topic| view.includes(topic) && listing.matches(&topic.name))
        .collect();

    match listing.sort_key() {
        "name" => listing.sort(&mut topics, |left, right| left.name.cmp(&right.name)),
        "partitions" => listing.sort(&mut topics, |left, right| {
            left.description
                .partitions
                .len()
                .cmp(&right.description.partitions.len())
        }),
        "replicas" => listing.sort(&mut topics, |left, right| {
            ReplicationFactor::of(&left.description).cmp(&ReplicationFactor::of(&right.description))
        }),
        "remote" => listing.sort(&mut topics, |left, right| {
            let size = |topic: &Topic| topic.tiered_amounts()?.remote_bytes;
            size(left).cmp(&size(right))
        }),
        _ => {}
    }

    let is_small = all
        .iter()
        .map(|topic| topic.description.partitions.len())
        .sum::<usize>()
        <= PARTITIONS_AT_ONCE_MAX;
    let wants_details = request.query().has(DETAILS);
    let mut details = None;

    if is_small || wants_details {
        let loaded =
            details.insert(Details::load(&request, &listing, listing.visible(&topics)).await);
        loaded.sort(&listing, &mut topics);

        if is_sorted_by_details(&listing) {
            let partitions = partitions_of(listing.visible(&topics));
            loaded.record_counts = record_counts(request.admin(), &partitions).await;
        }
    }

    let has_rates = request.is_dohle().await;
    let is_complete = !request.lacks_controller();
    let table = table(&request, &listing, &topics, details.as_ref(), has_rates)
        .tools(views(&url, view, &all))
        .complete_if(is_complete);

    let create = changes::button(
        &request,
        Emphasis::Primary,
        "Create topic",
        &request.url(&["create-topic"]),
    );

    let table = match view {
        View::Ordinary => table.empty("No topics yet", "Create one, or let a producer do it."),
        View::Internal => table.empty(
            "No internal topics yet",
            "The first consumer group or transaction creates them.",
        ),
        View::Unhealthy => table.empty(
            "No topic needs attention",
            "Every partition has a leader, and all replicas are in sync.",
        ),
    };

    let table = html! {
        @if let Some(details) = &details {
            (gaps([
                gap("Sizes", details.sizes.as_ref().map(|it| &it.unanswered)),
                gap("Remote sizes", remote.as_ref().map(|it| &it.unanswered)),
                if request.viewer().has_mirrors() { gap("Mirrors", mirrored.as_ref().map(|it| &it.unanswered)) } else { None },
                details.rates.as_ref().and_then(|rates| gap("Rates", rates.as_ref().map(|it| &it.unanswered))),
            ]))
        }
        (table)
    };

    if wants_details {
        return Ok(table.into());
    }

    let body = if is_small {
        ui::refreshing("topics", table)
    } else {
        ui::later(url.with(DETAILS, ""), table)
    };
    let body = html! { (body) (crate::pages::visibility::note(&request, "topics").await) };

    Ok(Page::new(Section::Topics, "Topics", body)
        .action(create)
        .into())
}

fn views(url: &Url, current: View, topics: &[Topic]) -> Markup {
    let choices = View::ALL.map(|(view, value, label)| {
        let start = url.clone().without("page").without("view");
        let count = topics.iter().filter(|topic| view.includes(topic)).count();
        let href = value
            .into_iter()
            .fold(start, |url, value| url.with("view", value));

        (
            html! { (label) " " (ui::muted(ui::number(count))) },
            href,
            view == current,
        )
    });

    ui::choices("Kinds of topics", choices)
}

/// The table of topics. Without `details`, their cells show that they are loading.
fn table<'a>(
    request: &Request,
    listing: &'a Listing,
    topics: &[&Topic],
    details: Option<&Details>,
    has_rates: bool,
) -> Table<'a, 10> {
    let has_tiered = topics.iter().any(|topic| topic.tiered.is_some());
    let columns = [
        Column::text("Topic").sortable("name"),
        Column::number("Partitions").sortable("partitions").minor(),
        Column::number("Replicas").sortable("replicas").minor(),
        Column::number("Records"),
        Column::number(if has_tiered { "Local size" } else { "Size" })
            .sortable("size")
            .shown_if(details.is_none_or(|it| it.sizes.is_ok())),
        Column::number("Remote size")
            .sortable("remote")
            .shown_if(has_tiered),
        Column::number("Upload lag").minor().shown_if(has_tiered),
        Column::number("Records in")
            .sortable("records")
            .minor()
            .shown_if(has_rates),
        Column::number("Bytes in")
            .sortable("in")
            .shown_if(has_rates),
        Column::number("Bytes out")
            .sortable("out")
            .minor()
            .shown_if(has_rates),
    ];

    let rows = listing.visible(topics).iter().map(|topic| {
        let rate = |pick: fn(Rates) -> f64, show: fn(f64) -> Markup| {
            let shown = |value: f64| if value > 0.0 { show(value) } else { ui::muted("0") };
            details.map_or_else(ui::loading, |details| ui::or_unknown(details.rates(topic).map(pick).map(shown)))
        };

        [
            html! {
                (ui::link(request.url(&["topics", &topic.name]), &topic.name)) " " (topic.health.badges())
                (topic.mirror_badges)
                @if let Some(log) = &topic.tiered { (tiering::badge(log)) }
            },
            ui::number(topic.description.partitions.len()),
            html! { (ReplicationFactor::of(&topic.description)) },
            details.map_or_else(ui::loading, |details| ui::or_unknown(details.record_count(topic).map(ui::number))),
            details.map_or_else(ui::loading, |details| ui::or_unknown(details.size(topic).map(ui::bytes))),
            ui::or_absent(topic.tiered_amounts().map(|it| tiering::size(it.remote_bytes))),
            ui::or_absent(topic.tiered_amounts().map(tiering::lag)),
            rate(|it| it.records_in, ui::rate),
            rate(|it| it.bytes_in, ui::byte_rate),
            rate(|it| it.bytes_out, ui::byte_rate),
        ]
    });

    Table::new("Topics", columns)
        .rows(rows)
        .listing(listing, topics.len())
        .searchable()
}
