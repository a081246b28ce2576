//! The parts of the overview that show traffic and lag.

use std::sync::Arc;
use std::time::Duration;

use dohle_client::admin::{ClusterHealth, Lag, Rates, TRAFFIC_STEP, TopicRates, TrafficHistory};
use futures_util::future::join;
use maud::{Markup, html};
use tokio::time::timeout;

use crate::history::{History, LagPoint, measured_since};
use crate::http::Request;
use crate::pages::groups::{lag_age, lag_records, state_badge};
use crate::ui::{self, Chart, Column, Series, Table, Tone, Unit};

/// The number of topics that are listed.
const BUSIEST_MAX: usize = 5;
/// The number of groups in the chart of lag.
const CHARTED_MAX: usize = 3;
/// How long the findings wait for the first lag. Without it, the lag is unknown until the next refresh.
const FIRST_SAMPLE_WAIT_MAX: Duration = Duration::from_millis(700);

/// The traffic as the brokers report it, and the viewer's own samples.
pub(super) struct Activity {
    traffic: Option<TrafficHistory>,
    topics: Option<TopicRates>,
    history: Arc<History>,
}

impl Activity {
    /// If the brokers cannot or may not report their traffic, the history starts to derive it from end offsets.
    pub(super) async fn read(request: &Request) -> Self {
        let history = History::of(request);
        let admin = request.admin();
        let mut traffic = None;
        let mut topics = None;

        if request.is_dohle().await {
            let (reported, by_topic) = join(
                admin.describe_traffic_history(),
                admin.describe_topic_rates(None),
            )
            .await;
            traffic = reported
                .ok()
                .filter(|traffic| !traffic.by_broker.is_empty());
            topics = if traffic.is_some() {
                by_topic.ok()
            } else {
                None
            };
        }

        history.samples().wants_end_offsets = traffic.is_none();

        let _ = timeout(FIRST_SAMPLE_WAIT_MAX, history.first_sample()).await;
        Self {
            traffic,
            topics,
            history,
        }
    }

    /// Whether the traffic is known in bytes, and not only in records.
    pub(super) fn has_bytes(&self) -> bool {
        self.traffic.is_some()
    }

    /// The latest rates of a broker.
    pub(super) fn rates_of(&self, broker: i32) -> Option<Rates> {
        self.traffic
            .as_ref()?
            .by_broker
            .get(&broker)?
            .first()
            .copied()
    }

    pub(super) fn figures(&self, cluster: &ClusterHealth) -> Markup {
        let samples = self.history.samples();
        let furthest = samples.furthest_behind.first();
        let is_complete = samples.has_all_lags && cluster.has_all_groups();
        let lag = match furthest {
            Some((_, group)) => {
                let total = group.total();
                let unknown_partition_count =
                    total.unknown_partition_count + usize::from(!is_complete);
                lag_age(
                    Lag {
                        unknown_partition_count,
                        ..total
                    },
                    group.is_age_estimated,
                )
            }
            None if is_complete => html! { "None" },
            None => ui::unknown(),
        };

        html! {
            @if let Some(traffic) = &self.traffic {
                @let rates = traffic.total.first().copied().unwrap_or_default();
                @if traffic.unanswered.is_empty() {
                    (ui::figure("Produced", ui::byte_rate(rates.bytes_in), ui::record_rate(rates.records_in)))
                    (ui::figure("Consumed", ui::byte_rate(rates.bytes_out), "by all consumers"))
                } @else {
                    @for label in ["Produced", "Consumed"] { (ui::figure(label, ui::unknown(), "brokers are missing")) }
                }
            } @else {
                (ui::figure("Produced", ui::or_absent(samples.record_rates.back().map(|(_, rate)| ui::rate(*rate))), "records"))
            }
            (ui::figure("Longest lag", lag, html! { @if let Some((id, _)) = furthest { (ui::name(id)) } }))
        }
    }

    pub(super) fn charts(&self, request: &Request, cluster: &ClusterHealth) -> Markup {
        let now_ms = request.now_ms();
        let samples = self.history.samples();
        let lags = samples
            .highest_peaks(CHARTED_MAX)
            .into_iter()
            .map(|id| Series {
                label: id.to_owned(),
                points: samples.lag_of(id).filter_map(LagPoint::seconds).collect(),
            });

        let mut lags: Vec<_> = lags.collect();
        if lags.is_empty() {
            lags.push(Series {
                label: "All groups".to_owned(),
                points: samples.longest_lag_points(),
            });
        }

        let lag_remark = &measured_since(samples.first_lag_ms(), now_ms);
        let lag = Chart {
            title: "Lag",
            remark: lag_remark,
            unit: Unit::Seconds,
            series: lags,
            now_ms,
        };

        let Some(traffic) = &self.traffic else {
            let remark = &measured_since(
                samples.record_rates.front().map(|(time_ms, _)| *time_ms),
                now_ms,
            );
            let series = vec![Series {
                label: "Records produced".to_owned(),
                points: samples.record_rates.iter().copied().collect(),
            }];
            return html! {
                (ui::columns(html! { (Chart { title: "Traffic", remark, unit: Unit::PerSecond, series, now_ms }) (lag) }))
                @if let Some(error) = &samples.traffic_error { (ui::notice(Tone::Neutral, "The traffic is not known", error.message())) }
            };
        };

        let series = vec![
            traffic_series("Produced", &traffic.total, now_ms, |rates| rates.bytes_in),
            traffic_series("Consumed", &traffic.total, now_ms, |rates| rates.bytes_out),
        ];

        // A broker that is down has taken its share of the whole hour with it.
        let missing = cluster
            .brokers
            .iter()
            .map(|broker| broker.node.id)
            .filter(|id| !traffic.by_broker.contains_key(id));
        let missing: Vec<_> = missing.map(|id| id.to_string()).collect();
        let remark = &if missing.is_empty() {
            String::new()
        } else {
            format!("without broker {}", missing.join(", "))
        };

        ui::columns(
            html! { (Chart { title: "Traffic", remark, unit: Unit::BytesPerSecond, series, now_ms }) (lag) },
        )
    }

    pub(super) fn busiest_topics(&self, request: &Request) -> Markup {
        let samples = self.history.samples();
        let mut topics: Vec<(&String, Rates)> = match &self.topics {
            Some(rates) => rates
                .topics
                .iter()
                .map(|(name, rates)| (name, *rates))
                .collect(),
            None => samples
                .topic_rates
                .iter()
                .map(|(name, rate)| {
                    (
                        name,
                        Rates {
                            records_in: *rate,
                            ..Rates::default()
                        },
                    )
                })
                .collect(),
        };

        topics.retain(|(name, _)| !name.starts_with("__"));
        topics.sort_by(|(_, left), (_, right)| {
            let bytes = |rates: &Rates| rates.bytes_in + rates.bytes_out;
            bytes(right)
                .total_cmp(&bytes(left))
                .then(right.records_in.total_cmp(&left.records_in))
        });

        let rows = topics.into_iter().take(BUSIEST_MAX).map(|(name, rates)| {
            let link = ui::link(request.url(&["topics", name]), name);
            [
                link,
                ui::rate(rates.records_in),
                ui::byte_rate(rates.bytes_in),
                ui::byte_rate(rates.bytes_out),
            ]
        });

        let bytes = |label| Column::number(label).shown_if(self.topics.is_some());
        let table = Table::new(
            "Busiest topics",
            [
                Column::text("Topic"),
                Column::number("Records"),
                bytes("In"),
                bytes("Out"),
            ],
        );

        let is_complete = self
            .topics
            .as_ref()
            .map_or(samples.traffic_error.is_none(), |it| {
                it.unanswered.is_empty()
            });

        let table = if self.topics.is_none() && samples.record_rates.is_empty() {
            table.empty(
                "Nothing has been measured yet",
                "The first rates appear within a minute.",
            )
        } else {
            table.empty(
                "No recent traffic",
                html! { "Open a " (ui::link(request.url(&["topics"]), "topic")) " to produce a record." },
            )
        };

        ui::panel_with(
            "Busiest topics",
            ui::link(request.url(&["topics"]), "All topics"),
            table.rows(rows).complete_if(is_complete),
        )
    }

    pub(super) fn groups_behind(&self, request: &Request, cluster: &ClusterHealth) -> Markup {
        let samples = self.history.samples();
        let rows = samples.furthest_behind.iter().map(|(id, group)| {
            let link = html! {
                (ui::link(request.url(&["groups", id]), id))
                @if let Some(finding) = group.total().findings().first() { (ui::remark(ui::capitalized(finding))) }
            };

            [
                link,
                state_badge(&group.state),
                lag_records(group.total()),
                lag_age(group.total(), group.is_age_estimated),
            ]
        });

        let columns = [
            Column::text("Group"),
            Column::short("State").minor(),
            Column::number("Records"),
            Column::number("Behind"),
        ];

        let table = Table::new("Groups behind", columns).rows(rows);
        let is_complete = samples.has_all_lags && cluster.has_all_groups();
        let table = table.empty(
            "No group is behind",
            "Groups appear here while they have records to read.",
        );

        // A finding names the coordinators that are missing.
        let error = if cluster.has_all_groups() {
            samples.lag_error.as_ref()
        } else {
            None
        };
        let body = html! {
            @if let Some(error) = error { (ui::notice(Tone::Warning, "Some groups are missing", error.message())) }
            (table.complete_if(is_complete))
        };

        let aside = html! {
            @if let Some(at_ms) = samples.lag_time_ms { span { "measured " (ui::ago(at_ms, request.now_ms())) } }
            (ui::link(request.url(&["groups"]), "All groups"))
        };
        ui::panel_with("Groups furthest behind", aside, body)
    }
}

/// Turns rates, which have the newest first, into a line.
fn traffic_series(label: &str, rates: &[Rates], now_ms: i64, value: fn(&Rates) -> f64) -> Series {
    let step_ms = TRAFFIC_STEP.as_secs().cast_signed() * 1000;
    let mut points: Vec<_> = (0..)
        .zip(rates)
        .map(|(steps, rates)| (now_ms - steps * step_ms, value(rates)))
        .collect();
    points.reverse();

    Series {
        label: label.to_owned(),
        points,
    }
}
