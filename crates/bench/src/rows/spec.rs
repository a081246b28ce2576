//! The definition of a case: its metrics, goals and requirements.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::clients::Client;
use crate::headlines::HEADLINES;
use crate::latencies::CurvePoint;
use crate::statistics::ENOUGH_ROUNDS;

/// A text that is either a literal or read from a results file.
pub(crate) type Text = Cow<'static, str>;

/// Number of rounds for most cases in the full form.
const ROUNDS: usize = 3;
/// Number of rounds for cases that take half a minute each with Kafka.
pub(crate) const LONG_ROUNDS: usize = 2;
/// In seconds.
const MINUTE: f64 = 60.0;

/// The definition of a case.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Spec {
    /// Number of the row.
    pub(crate) row: u32,
    /// Name of the case. It is unique, even if a row has several cases.
    pub(crate) name: Text,
    /// One-line description.
    pub(crate) about: Text,
    /// The metrics. The first one is the main metric.
    pub(crate) metrics: Vec<Metric>,
    /// The goals.
    pub(crate) goals: Vec<Goal>,
    /// Whether the floor server supports the case.
    pub(crate) floor: bool,
    /// Number of rounds in the full form, if the figures are stable and time is not short.
    pub(crate) rounds: usize,
    /// Approximate time for one server in one round at full length, in seconds.
    pub(crate) seconds: f64,
    /// Approximate time to prepare all servers once they run, and to clean up, in seconds. Their start and warming
    /// come on top.
    #[serde(default)]
    pub(crate) preparing_seconds: f64,
    /// About how long Kafka usually takes until its cost is steady, in seconds. 0 means no warming.
    #[serde(default)]
    pub(crate) warming_seconds: f64,
    /// Whether the case is often quoted and has short rounds. Such a case makes no claim with fewer than five of them.
    #[serde(default)]
    pub(crate) headline: bool,
    /// The client that the case needs.
    #[serde(default)]
    pub(crate) client: Option<Client>,
    /// The case that sends the same batches without a client library, and to the floor server, too.
    #[serde(default)]
    pub(crate) same_batches: Option<Text>,
    /// Whether the case needs three brokers that form a cluster.
    #[serde(default)]
    pub(crate) cluster: bool,
    /// Whether the load goes to a listener with TLS.
    #[serde(default)]
    pub(crate) tls: bool,
    /// Properties that only Dohle has, as `name=value`, for a single server without TLS. Only Dohle runs such a case.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) own_settings: Vec<Text>,
    /// Whether only Dohle runs the case, although the shared server has no such properties.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) only_dohle: bool,
    /// Whether the case starts nodes with settings of its own, which a peer cannot take.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) own_nodes: bool,
    /// Whether the servers are measured one after the other instead of in turns, because an idle one would disturb.
    #[serde(default)]
    pub(crate) alone: bool,
    /// Whether the case needs freshly started servers.
    pub(crate) fresh: bool,
    /// If set, the case is part of the short form and must not exceed this limit there.
    pub(crate) guard: Option<Guard>,
    /// The ratio between Apache Kafka and the floor in the first metric, from an earlier measurement (4.1.1, on two
    /// cores). Used for runs without a live Kafka.
    pub(crate) recorded_kafka_over_floor: Option<f64>,
}

impl Spec {
    /// Creates a case with the given metrics and default settings.
    pub(crate) fn new(
        row: u32,
        name: impl Into<Text>,
        about: impl Into<Text>,
        metrics: Vec<Metric>,
    ) -> Self {
        Self {
            row,
            name: name.into(),
            about: about.into(),
            metrics,
            goals: Vec::new(),
            floor: true,
            rounds: ROUNDS,
            seconds: 3.0,
            preparing_seconds: 0.0,
            warming_seconds: 8.0,
            headline: false,
            client: None,
            same_batches: None,
            cluster: false,
            tls: false,
            own_settings: Vec::new(),
            only_dohle: false,
            own_nodes: false,
            alone: false,
            fresh: false,
            guard: None,
            recorded_kafka_over_floor: None,
        }
    }

    /// The main metric, and those with a goal, a guard or a line in the README.
    pub(crate) fn decisive_metrics(&self) -> impl Iterator<Item = &Metric> {
        self.metrics
            .iter()
            .enumerate()
            .filter_map(|(index, metric)| {
                let is_decisive = index == 0
                    || self.goals.iter().any(|goal| goal.metric == metric.name)
                    || self.guard.iter().any(|guard| guard.metric == metric.name)
                    || HEADLINES
                        .iter()
                        .any(|line| line.case == self.name && line.metric == metric.name);

                is_decisive.then_some(metric)
            })
    }

    /// The number of rounds whose spread may be claimed. A round of a minute evens out most disturbances by itself,
    /// and the spread of three is their whole range.
    pub(crate) fn enough_rounds(&self) -> usize {
        if self.seconds >= MINUTE {
            ROUNDS
        } else {
            ENOUGH_ROUNDS
        }
    }

    /// Whether the README has a line for the case.
    pub(crate) fn is_in_readme(&self) -> bool {
        HEADLINES.iter().any(|line| line.case == self.name)
    }

    /// Finds a metric by name.
    pub(crate) fn metric(&self, name: &str) -> Option<&Metric> {
        self.metrics.iter().find(|metric| metric.name == name)
    }
}

/// A measured quantity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Metric {
    /// Key in samples. `name@number` is a point of the curve `name`.
    pub(crate) name: Text,
    /// Label for reports.
    pub(crate) label: Text,
    /// Unit.
    pub(crate) unit: Text,
    /// Whether lower or higher is better.
    pub(crate) better: Better,
}

/// Whether lower or higher values are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Better {
    /// Lower is better.
    Lower,
    /// Higher is better.
    Higher,
}

/// A goal for a metric.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Goal {
    /// Name of the metric.
    pub(crate) metric: Text,
    /// The target.
    pub(crate) wanted: Wanted,
}

/// The target of a goal.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Wanted {
    /// At least this many times better than Kafka.
    TimesKafka(f64),
    /// At least the first number of times better than Kafka. If even the floor is not that in the case with the same
    /// batches, then within the second number of times the floor there.
    TimesKafkaOrFloor(f64, f64),
    /// At most this many times the floor's value. For a rate, at least the floor's value divided by
    /// this number.
    WithinFloor(f64),
    /// At most this value, in the unit of the metric.
    AtMost(f64),
    /// At least this value, in the unit of the metric.
    AtLeast(f64),
}

/// A limit that changes must not exceed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Guard {
    /// Name of the metric.
    pub(crate) metric: Text,
    /// The maximum ratio to the floor, high enough that noise does not reach it.
    pub(crate) ratio_max: f64,
}

/// The figures of one server in one round.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    /// Values by metric name.
    pub(crate) metrics: BTreeMap<String, f64>,
    /// The latency distribution, if the case measures latencies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) latencies: Vec<CurvePoint>,
}

impl Sample {
    /// Adds a value, unless it is not finite: JSON has no such numbers, so the results could not be read again.
    pub(crate) fn with(mut self, metric: &str, value: f64) -> Self {
        if value.is_finite() {
            self.metrics.insert(metric.to_owned(), value);
        }
        self
    }

    /// Adds all values of another sample.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.metrics.extend(
            other
                .metrics
                .iter()
                .map(|(name, value)| (name.clone(), *value)),
        );
    }
}
