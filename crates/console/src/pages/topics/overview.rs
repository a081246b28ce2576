//! One topic: its figures, the groups that read it, and its partitions.

use std::collections::BTreeSet;

use dohle_client::admin::{
    ConfigEntry, GroupLag, LagDetail, OffsetSpec, OutOfSyncReplicas, PartitionInfo, PartitionSizes,
    RemoteStorage, Results, TopicDescription, TopicRates,
};
use dohle_client::{ClientError, PartitionName};
use dohle_protocol::ErrorCode;
use futures_util::future::{join, join3, join5};
use maud::{Markup, Render, html};

use super::{
    Health, ReplicationFactor, Tab, describe, frame, gap, gaps, is_covered, settings, topic_url,
};
use crate::http::{PageResult, Request};
use crate::pages::brokers::{is_in_notice, unanswered, without_coordinator, without_retries};
use crate::pages::{changes, groups, mirrors, schemas, tiering};
use crate::ui::{self, Column, Emphasis, Listing, Table, Tone};

/// For a topic with more partitions, only the visible ones are measured, and the page has no sums.
const SUMMED_PARTITIONS_MAX: usize = 2_000;

type PartitionOffsets = Result<Results<PartitionName, i64>, ClientError>;

/// A topic with everything that its brokers say about it.
struct TopicState<'a> {
    request: &'a Request,
    name: &'a str,
    description: &'a TopicDescription,
    /// Whether the offsets and the sizes are those of all partitions.
    is_complete: bool,
    starts: PartitionOffsets,
    ends: PartitionOffsets,
    sizes: Result<PartitionSizes, ClientError>,
    /// The settings of the topic. They are empty if the viewer may not see them.
    configs: Vec<ConfigEntry>,
    /// The rates of the topic. `None` for Apache Kafka.
    rates: Option<Result<TopicRates, ClientError>>,
    /// The replicas that are out of sync. `None` for Apache Kafka, and if all replicas are in sync.
    out_of_sync: Option<Result<OutOfSyncReplicas, ClientError>>,
    remote: Result<RemoteStorage, ClientError>,
}

pub(super) async fn show(request: Request) -> PageResult {
    let name = request.name("topic");
    let description = describe(request.admin(), name).await?;
    let listing = Listing::new(&request.current_url(), "");
    let mut partitions: Vec<&PartitionInfo> = description.partitions.iter().collect();

    // Those that need attention come first, so that they are on the first page.
    partitions.sort_by_key(|it| {
        (
            it.leader.is_some(),
            request.confirms(&it.isr) && it.isr.len() >= it.replicas.len(),
        )
    });

    let visible = listing.visible(&partitions);
    let (topic, mirrored) = join(
        TopicState::load(&request, &description, visible),
        mirrors::describe(&request),
    )
    .await;
    let mirror_gap = if request.viewer().has_mirrors() {
        gap("Mirrors", mirrored.as_ref().map(|it| &it.unanswered))
    } else {
        None
    };
    let mirrored = mirrored.unwrap_or_default();

    let mut health = Health::of(&description.partitions, |isr| request.confirms(isr));
    let led = partitions.iter().filter(|it| it.leader.is_some());
    health.offline += led.filter(|it| topic.waits_for_bucket(it)).count();

    let readers = request
        .query()
        .iter()
        .filter(|(field, _)| field.starts_with("groups-"));
    let readers = readers.fold(topic_url(&request).join("groups"), |url, (field, value)| {
        url.adding(field, value)
    });

    let table = topic.partition_table(&request, &listing, &partitions);
    let tiered = topic
        .tiered()
        .map(|it| tiering::partitions(it, visible))
        .unwrap_or_default();

    let copied = mirrors::topic::partitions(&mirrored, name, visible);
    let notices =
        html! { (mirrors::topic::notice(&request, &mirrored)) (topic.problems(mirror_gap)) };
    let body = html! {
        (ui::refreshing("figures", html! { (notices) (topic.figures()) (topic.tiered_figures()) }))
        (ui::panel("Groups", ui::later_refreshing(readers, ui::loading())))
        (schemas::topic_panel(&request))
        (ui::refreshing("partitions", html! { (ui::panel("Partitions", table)) (copied) (tiered) }))
    };

    let action = |emphasis, label, segment| {
        changes::button(
            &request,
            emphasis,
            label,
            &topic_url(&request).join(segment),
        )
    };

    let can_delete_records = !description.is_internal && !mirrored.is_read_only(name);
    let page = frame(&request, name, Tab::Overview, body)
        .badge(html! { @if description.is_internal { (ui::badge(Tone::Neutral, "Internal")) } (health.badges()) })
        .badge(mirrors::topic::badges(&mirrored, name))
        .action(html! { @if !mirrored.is_copy(name) { (action(Emphasis::Plain, "Add partitions", "grow")) } })
        .action(html! { @if can_delete_records { (action(Emphasis::Danger, "Delete records", "delete-records")) } })
        .action(action(Emphasis::Danger, "Delete", "delete"));

    Ok(page.into())
}

impl<'a> TopicState<'a> {
    async fn load(
        request: &'a Request,
        description: &'a TopicDescription,
        visible: &[&PartitionInfo],
    ) -> Self {
        let name = request.name("topic");
        let is_complete = description.partitions.len() <= SUMMED_PARTITIONS_MAX;
        let named = |partition: &PartitionInfo| (name.to_owned(), partition.index);
        let partitions: BTreeSet<PartitionName> = match is_complete {
            true => description.partitions.iter().map(named).collect(),
            false => visible.iter().copied().map(named).collect(),
        };

        // A leader that has just died must not hold up the page that reports it.
        let admin = &without_retries(request.admin());
        let is_dohle = request.is_dohle().await;
        let rates = async {
            if is_dohle {
                Some(admin.describe_topic_rates(Some(&[name.to_owned()])).await)
            } else {
                None
            }
        };

        let out_of_sync = async {
            let is_wanted = is_dohle && !Health::of(&description.partitions, |_| true).is_good();
            if is_wanted {
                Some(admin.describe_out_of_sync_replicas(Some(name)).await)
            } else {
                None
            }
        };

        let offsets = async {
            // The ends are read last, so that no partition ends before it starts.
            let starts = admin.list_offsets(&partitions, OffsetSpec::Earliest).await;
            (
                starts,
                admin.list_offsets(&partitions, OffsetSpec::Latest).await,
            )
        };

        let sizes = join(
            admin.describe_partition_sizes(Some(&partitions)),
            tiering::describe(admin, Some(name)),
        );
        let ((starts, ends), (sizes, remote), configs, rates, out_of_sync) = join5(
            offsets,
            sizes,
            settings::describe(admin, name),
            rates,
            out_of_sync,
        )
        .await;

        Self {
            request,
            name,
            description,
            is_complete,
            starts,
            ends,
            sizes,
            configs: configs.unwrap_or_default(),
            rates,
            out_of_sync,
            remote,
        }
    }

    fn config(&self, name: &str) -> Option<&str> {
        self.configs
            .iter()
            .find(|config| config.name == name)?
            .value
            .as_deref()
    }

    /// The topic's tiered storage. `None` unless a broker reports the topic as tiered. Apache Kafka never does.
    fn tiered(&self) -> Option<&RemoteStorage> {
        self.remote
            .as_ref()
            .ok()
            .filter(|remote| !remote.topics.is_empty())
    }

    fn is_tiered(&self) -> bool {
        self.tiered().is_some()
            || self
                .config("remote.storage.enable")
                .is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    fn size_label(&self) -> &'static str {
        if self.is_tiered() {
            "Local size"
        } else {
            "Size"
        }
    }

    fn tiered_figures(&self) -> Markup {
        let log = self
            .tiered()
            .and_then(|remote| remote.topics.get(self.name));
        let amounts = log
            .map(|log| log.amounts(self.description.partitions.len()))
            .unwrap_or_default();
        html! { @if self.is_tiered() { (tiering::figures(amounts)) } }
    }

    fn offset(&self, offsets: &PartitionOffsets, partition: &PartitionInfo) -> Option<i64> {
        offsets
            .as_ref()
            .ok()?
            .get(&(self.name.to_owned(), partition.index))?
            .as_ref()
            .ok()
            .copied()
    }

    fn offset_count(&self, partition: &PartitionInfo) -> Option<i64> {
        Some(self.offset(&self.ends, partition)? - self.offset(&self.starts, partition)?)
    }

    fn waits_for_bucket(&self, partition: &PartitionInfo) -> bool {
        self.remote
            .as_ref()
            .is_ok_and(|remote| remote.is_waiting(self.name, partition.index))
    }

    /// Whether a partition has a leader, but too few in-sync replicas for `acks=all`.
    fn is_under_min_isr(&self, partition: &PartitionInfo) -> bool {
        let min_isr = self
            .config("min.insync.replicas")
            .and_then(|value| value.parse::<usize>().ok())
            .unwrap_or(1);
        partition.leader.is_some() && partition.isr.len() < min_isr.min(partition.replicas.len())
    }

    /// One notice for the partitions that clients cannot use, and one for the values that are missing otherwise.
    fn problems(&self, mirror_gap: Option<String>) -> Markup {
        let partitions = &self.description.partitions;
        let offline = partitions
            .iter()
            .filter(|partition| partition.leader.is_none())
            .count();
        let under_min_isr = partitions
            .iter()
            .filter(|it| self.request.confirms(&it.isr) && self.is_under_min_isr(it))
            .count();

        // A new leader without enough replicas cannot report its end.
        let is_explained = |error: &&ClientError| {
            error.is_missing_leader()
                || is_in_notice(error)
                || (under_min_isr > 0 && error.code() == Some(ErrorCode::OffsetNotAvailable))
        };
        let unread = match &self.ends {
            Ok(ends) => ends
                .values()
                .find_map(|end| end.as_ref().err().filter(|error| !is_explained(error))),
            Err(error) => Some(error),
        };

        let headline = html! {
            @if offline > 0 { "No broker leads " (ui::count(offline, "partition")) }
            @if offline > 0 && under_min_isr > 0 { br; }
            @if under_min_isr > 0 { "Producers with acks=all cannot write to " (ui::count(under_min_isr, "partition")) }
        };

        let advice = html! {
            @if offline > 0 { "Without a leader, clients can neither write nor read. Start a broker that was in sync last. " }
            @if under_min_isr > 0 { "Fewer replicas are in sync than min.insync.replicas requires. The table below says why." }
        };
        let reasons = "The reasons for replicas out of sync";
        html! {
            @if offline + under_min_isr > 0 { (ui::notice(Tone::Bad, headline, advice)) }
            @if let Some(remote) = self.tiered() { (tiering::notices(remote)) }
            (gaps([
                unread.map(|error| format!("Some offsets are not known: {}", why_no_offset(error))),
                gap("Sizes", self.sizes.as_ref().map(|it| &it.unanswered)),
                if self.is_tiered() { gap("Remote sizes", self.remote.as_ref().map(|it| &it.unanswered)) } else { None },
                self.rates.as_ref().and_then(|rates| gap("Rates", rates.as_ref().map(|it| &it.unanswered))),
                self.out_of_sync.as_ref().and_then(|replicas| gap(reasons, replicas.as_ref().map(|it| &it.unanswered))),
                mirror_gap,
            ]))
        }
    }

    fn figures(&self) -> Markup {
        let partitions = &self.description.partitions;
        let records: Option<i64> = partitions
            .iter()
            .map(|partition| self.offset_count(partition))
            .sum();

        let sizes = if self.is_complete {
            self.sizes.as_ref().ok()
        } else {
            None
        };
        let size = sizes.map(|sizes| {
            if is_covered(self.description, &sizes.unanswered) {
                sizes.of_topic(self.name)
            } else {
                None
            }
        });

        let rates = self
            .rates
            .as_ref()
            .and_then(|rates| rates.as_ref().ok())
            .map(|rates| {
                is_covered(self.description, &rates.unanswered)
                    .then(|| rates.topics.get(self.name).copied().unwrap_or_default())
            });

        let policy = self.config("cleanup.policy");
        let replicas = ReplicationFactor::of(self.description);
        ui::figures(html! {
            (ui::figure("Partitions", ui::number(partitions.len()), html! { "replication factor " (replicas) }))
            @if self.is_complete {
                // Compaction and the markers of transactions leave offsets without records.
                (ui::figure("Records", ui::or_unknown(records.map(ui::number)), "counted by offsets"))
            }
            @if let Some(size) = size {
                @let copies = html! { @if let Some(size) = &size { (ui::bytes(size.replicated_bytes)) " on all disks" } };
                (ui::figure(self.size_label(), ui::or_unknown(size.map(|size| ui::bytes(size.bytes))), copies))
            }
            @if let Some(rates) = rates {
                @let records = html! { @if let Some(rates) = rates { (ui::record_rate(rates.records_in)) } };
                (ui::figure("In", ui::or_unknown(rates.map(|it| ui::byte_rate(it.bytes_in))), records))
                (ui::figure("Out", ui::or_unknown(rates.map(|it| ui::byte_rate(it.bytes_out))), "to consumers"))
            }
            @if let Some(policy) = policy { (self.retention(policy)) }
        })
    }

    fn retention(&self, policy: &str) -> Markup {
        let limit = |name| {
            self.config(name)
                .and_then(|value| value.parse::<i64>().ok())
                .filter(|value| *value >= 0)
        };

        let deletes = policy.contains("delete");
        let compacts = policy.contains("compact");
        let time = if deletes { limit("retention.ms") } else { None };
        let size = if deletes {
            limit("retention.bytes")
        } else {
            None
        };
        let value = match (time, size) {
            (Some(time), _) => ui::duration_ms(time),
            (None, Some(size)) => ui::bytes(size),
            (None, None) if compacts => "Compacted".render(),
            (None, None) => "Unlimited".render(),
        };

        let remark = html! {
            @if let Some(size) = size { @if time.is_some() { "or " (ui::bytes(size)) " " } "per partition " }
            @if compacts { @if time.or(size).is_some() { "and compacted" } @else { "the latest record of each key" } }
        };
        ui::figure("Retention", value, remark)
    }

    fn partition_table<'t>(
        &self,
        request: &Request,
        listing: &'t Listing,
        partitions: &[&PartitionInfo],
    ) -> Table<'t, 8> {
        let sizes = self
            .sizes
            .as_ref()
            .ok()
            .and_then(|sizes| sizes.topics.get(self.name));
        let columns = [
            Column::short("Partition"),
            Column::short("Leader"),
            Column::short("Replicas").minor(),
            Column::text("State"),
            Column::number("Start offset").minor(),
            Column::number("End offset").minor(),
            Column::number("Records"),
            Column::number(self.size_label())
                .minor()
                .shown_if(self.sizes.is_ok()),
        ];

        let broker = |id: i32| html! { a href=(request.url(&["brokers"]).join(id)) { (id) } };
        let rows = listing.visible(partitions).iter().map(|partition| {
            let replica = |id: &i32| if partition.isr.contains(id) { id.render() } else { ui::toned(Tone::Warning, id) };
            [
                html! { a href=(topic_url(request).join("records").with("partition", partition.index)) { (partition.index) } },
                ui::or_absent(partition.leader.map(broker)),
                ui::list(partition.replicas.iter().map(replica)),
                self.partition_state(partition),
                ui::or_unknown(self.offset(&self.starts, partition).map(ui::literal)),
                ui::or_unknown(self.offset(&self.ends, partition).map(ui::literal)),
                ui::or_unknown(self.offset_count(partition).map(ui::number)),
                ui::or_unknown(sizes.and_then(|sizes| sizes.get(&partition.index)).map(|size| ui::bytes(size.bytes))),
            ]
        });

        Table::new("Partitions", columns)
            .rows(rows)
            .listing(listing, partitions.len())
    }

    /// The state of a partition, with a line for each replica that is out of sync.
    fn partition_state(&self, partition: &PartitionInfo) -> Markup {
        let missing: Vec<i32> = partition
            .replicas
            .iter()
            .copied()
            .filter(|id| !partition.isr.contains(id))
            .collect();

        let explained = self
            .out_of_sync
            .iter()
            .flatten()
            .flat_map(|it| &it.replicas);
        let explanation = |id: i32| {
            explained
                .clone()
                .find(|it| it.partition.1 == partition.index && it.broker == id)
        };

        html! {
            @if partition.leader.is_none() || self.waits_for_bucket(partition) { (ui::badge(Tone::Bad, "Offline")) }
            @else if !self.request.confirms(&partition.isr) { (ui::badge(Tone::Warning, "Unknown")) }
            @else if self.is_under_min_isr(partition) { (ui::badge(Tone::Bad, "Under min ISR")) }
            @else if missing.is_empty() { (ui::muted("In sync")) }
            @else { (ui::badge(Tone::Warning, "Under-replicated")) }
            @for id in missing {
                (ui::remark(match explanation(id) {
                    Some(replica) => format!("Replica {id} is out of sync: {replica}. {}", replica.advice()),
                    None => format!("Replica {id} is out of sync."),
                }))
            }
        }
    }
}

fn why_no_offset(error: &ClientError) -> String {
    match error.code() {
        Some(ErrorCode::OffsetNotAvailable) => {
            "A new leader reports its end offset only once enough replicas have caught up with it."
                .to_owned()
        }
        _ => error.message(),
    }
}

/// The fragment with the groups that read the topic.
pub(super) async fn groups(request: Request) -> PageResult {
    let admin = request.admin();
    let name = request.name("topic");
    let names = [name.to_owned()];
    let (topic, lags, leaderless_count) = join3(
        describe(admin, name),
        without_retries(admin).list_group_lag(Some(&names), LagDetail::Topics),
        admin.count_leaderless_partitions(groups::OFFSETS_TOPIC),
    )
    .await;

    let lags = topic.and(lags.map_err(Into::into))?;

    // The links of the table lead to the page of which it is a part.
    let page = request
        .query()
        .iter()
        .fold(topic_url(&request), |url, (field, value)| {
            url.adding(field, value)
        });

    let listing = Listing::prefixed(&page, "groups-", "-behind");
    let mut readers: Vec<(&String, &GroupLag)> = lags.groups.iter().collect();
    listing.sort(&mut readers, |left, right| match listing.sort_key() {
        "name" => left.0.cmp(right.0),
        "lag" => left.1.total().records.cmp(&right.1.total().records),
        _ => left.1.total().age.cmp(&right.1.total().age),
    });

    let columns = [
        Column::text("Group").sortable("name"),
        Column::short("Type").minor(),
        Column::short("State"),
        Column::number("Members").minor(),
        Column::number("Lag").sortable("lag"),
        Column::number("Behind").sortable("behind"),
    ];

    let rows = listing.visible(&readers).iter().map(|(id, group)| {
        [
            ui::link(request.url(&["groups", id]), id),
            groups::type_label(&group.group_type, &group.protocol_type),
            groups::state_badge(&group.state),
            ui::or_absent(group.member_count.map(ui::number)),
            groups::lag_records(groups::total_lag(Some(group))),
            groups::lag_age(groups::total_lag(Some(group)), group.is_age_estimated),
        ]
    });

    let table = Table::new("Groups", columns)
        .rows(rows)
        .listing(&listing, readers.len());
    let table = table.empty(
        "No group reads this topic",
        "A group appears here once it has a member or an offset in it.",
    );
    let table = table.complete_if(lags.failures.is_empty() && leaderless_count == 0);
    let failures = Vec::from_iter(lags.failures.clone());
    let missing = without_coordinator("groups", groups::OFFSETS_TOPIC, leaderless_count);
    Ok(html! { (unanswered(&failures)) (missing) (table) }.into())
}
