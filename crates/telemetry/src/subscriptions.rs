//! The subscriptions of the cluster, and what they ask of one client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_config::property::{Scope, properties};
use dohle_config::{SettingError, Value};
use dohle_java_regex::JavaPattern;
use dohle_model::Uuid;

use crate::client::Selectors;
use crate::settings::Temporality;

const ALL_METRICS: &str = "*";
/// The interval of a client without a subscription. As in Kafka, no subscription can extend it.
const INTERVAL_MAX_MS: i32 = 300_000;

/// Why stored settings cannot be used. Kafka accepts regular expressions that only Java understands.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SubscriptionError {
    #[error(transparent)]
    InvalidValue(SettingError),
    #[error("the pattern {0} is not supported")]
    UnsupportedPattern(String),
}

/// A resource of the type `client-metrics`.
#[derive(Debug)]
pub(crate) struct Subscription {
    prefixes: Vec<String>,
    interval_ms: i32,
    /// The pattern of each selector. A client must match all of them.
    patterns: BTreeMap<String, JavaPattern>,
}

impl Subscription {
    pub(crate) fn new(settings: &BTreeMap<String, String>) -> Result<Self, SubscriptionError> {
        let value = |name: &str| match (
            properties().find(Scope::ClientMetrics, name),
            settings.get(name),
        ) {
            (Some(property), Some(text)) => property
                .parse(text)
                .map_err(SubscriptionError::InvalidValue),
            _ => Ok(Value::Null),
        };

        let list = |name: &str| {
            value(name).map(|value| {
                if let Value::List(list) = value {
                    list
                } else {
                    Vec::new()
                }
            })
        };

        let pattern =
            |text: String| parse_pattern(&text).ok_or(SubscriptionError::UnsupportedPattern(text));
        Ok(Self {
            prefixes: list("metrics")?,
            interval_ms: if let Value::Int(interval_ms) = value("interval.ms")? {
                interval_ms
            } else {
                INTERVAL_MAX_MS
            },
            patterns: list("match")?
                .into_iter()
                .map(pattern)
                .collect::<Result<_, _>>()?,
        })
    }

    fn matches(&self, selectors: &Selectors) -> bool {
        self.patterns.iter().all(|(selector, pattern)| {
            // A match that backtracks too often ends with an error.
            selectors.iter().any(|(name, value)| {
                name == selector && pattern.matches_whole(value.as_str()).unwrap_or(false)
            })
        })
    }
}

/// Reads `selector=regular expression`. The expression must match the whole value.
fn parse_pattern(text: &str) -> Option<(String, JavaPattern)> {
    let (selector, expression) = text.split_once('=')?;
    let pattern = JavaPattern::stored(expression.trim_end_matches('=').trim()).ok()?;
    Some((selector.trim().to_owned(), pattern))
}

/// The union of the subscriptions that match a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientSubscription {
    /// The id of the subscription. It depends only on the client instance id, the temporality and the other fields, so
    /// that a client can push to any broker.
    pub(crate) id: i32,
    /// The prefixes of the wanted metrics, in ascending order. `*` alone stands for all metrics.
    pub(crate) prefixes: Vec<String>,
    pub(crate) interval_ms: i32,
}

impl ClientSubscription {
    pub(crate) fn new(
        subscriptions: &[Subscription],
        temporality: Temporality,
        instance_id: Uuid,
        selectors: &Selectors,
    ) -> Self {
        let mut prefixes = BTreeSet::new();
        let mut interval_ms = INTERVAL_MAX_MS;
        for subscription in subscriptions
            .iter()
            .filter(|subscription| subscription.matches(selectors))
        {
            prefixes.extend(subscription.prefixes.iter().map(String::as_str));
            interval_ms = interval_ms.min(subscription.interval_ms);
        }

        if prefixes.contains(ALL_METRICS) {
            prefixes = BTreeSet::from([ALL_METRICS]);
        }

        let prefixes: Vec<String> = prefixes.into_iter().map(str::to_owned).collect();

        // Running clients learn of another temporality only through another id.
        let mark = if temporality == Temporality::Cumulative {
            "cumulative,"
        } else {
            ""
        };
        let id = crc32c::crc32c(
            format!("{mark}{instance_id},{interval_ms},{}", prefixes.join(",")).as_bytes(),
        );

        Self {
            id: id.cast_signed(),
            prefixes,
            interval_ms,
        }
    }

    pub(crate) fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms.unsigned_abs().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Client;

    const INSTANCE: Uuid = Uuid([7; 16]);

    fn subscription(settings: &[(&str, &str)]) -> Result<Subscription, SubscriptionError> {
        Subscription::new(
            &settings
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
        )
    }

    fn union(all: &[&[(&str, &str)]]) -> ClientSubscription {
        let all: Vec<_> = all
            .iter()
            .map(|settings| subscription(settings).unwrap())
            .collect();

        ClientSubscription::new(
            &all,
            Temporality::Delta,
            INSTANCE,
            &Client::example("orders", "10.0.0.7:5000").selectors(INSTANCE),
        )
    }

    #[test]
    fn client_gets_all_prefixes_and_the_shortest_interval_of_its_subscriptions() {
        let found = union(&[
            &[("metrics", "b, a"), ("interval.ms", "2000")],
            &[("metrics", "c,a"), ("interval.ms", "1000")],
            &[
                ("metrics", "d"),
                ("interval.ms", "100"),
                ("match", "client_id=payments"),
            ],
        ]);

        assert_eq!(
            (found.prefixes.join(" ").as_str(), found.interval_ms),
            ("a b c", 1000)
        );
        assert_eq!(
            union(&[&[("metrics", "a")], &[("metrics", "*")]]).prefixes,
            ["*"]
        );
    }

    #[test]
    fn interval_is_at_most_five_minutes() {
        let none = union(&[]);
        let slow = union(&[&[("metrics", "a"), ("interval.ms", "3600000")]]);
        assert_eq!(
            (none.prefixes.len(), none.interval_ms, slow.interval_ms),
            (0, 300_000, 300_000)
        );
    }

    #[test]
    fn all_patterns_must_match_whole_values() {
        for (patterns, address, expected) in [
            ("", "10.0.0.7:5000", true),
            ("client_id=orders", "10.0.0.7:5000", true),
            ("client_id=order", "10.0.0.7:5000", false),
            ("client_id=order|orders", "10.0.0.7:5000", true),
            ("client_id=x|ders", "10.0.0.7:5000", false),
            (
                " client_id = (?!payments).* , client_software_name=librdkafka",
                "10.0.0.7:5000",
                true,
            ),
            (
                "client_id=orders,client_software_version=1.*",
                "10.0.0.7:5000",
                false,
            ),
            ("client_id=payments,client_id=orders", "10.0.0.7:5000", true),
            (
                "client_instance_id=BwcHBwcHBwcHBwcHBwcHBw",
                "10.0.0.7:5000",
                true,
            ),
            (
                r"client_source_address=10\.0\..*,client_source_port=5000",
                "[::ffff:10.0.0.7]:5000",
                true,
            ),
            (
                "client_source_address=fd00:0:0:0:0:0:0:a",
                "[fd00::a]:5000",
                true,
            ),
        ] {
            let selectors = Client::example("orders", address).selectors(INSTANCE);
            assert_eq!(
                subscription(&[("match", patterns)])
                    .unwrap()
                    .matches(&selectors),
                expected,
                "{patterns}"
            );
        }
    }

    #[test]
    fn id_changes_only_with_what_the_client_is_asked_for() {
        let id = union(&[&[("metrics", "a,b")]]).id;
        assert_eq!(
            union(&[
                &[("metrics", "b")],
                &[("metrics", "a")],
                &[("match", "client_id=x")]
            ])
            .id,
            id
        );
        assert_ne!(union(&[&[("metrics", "ab")]]).id, id);
        assert_ne!(
            union(&[&[("metrics", "a,b"), ("interval.ms", "1000")]]).id,
            id
        );
    }

    #[test]
    fn pattern_that_only_java_understands_is_named() {
        let error = subscription(&[("match", r"client_id=\X")]).unwrap_err();
        assert_eq!(
            error.to_string(),
            r"the pattern client_id=\X is not supported"
        );
    }
}
