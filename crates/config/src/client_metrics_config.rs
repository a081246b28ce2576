//! Settings of client metrics subscriptions (KIP-714).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::property::{Scope, properties};
use crate::value::Value;

/// The subscription in which `dohle rebalance` and `dohle drain` keep their journal. It matches no client.
pub const JOURNAL_SUBSCRIPTION: &str = "dohle-rebalance";

/// Valid push intervals, in milliseconds.
const INTERVAL_MS: RangeInclusive<i64> = 100..=3_600_000;

/// The client attributes that a pattern can match.
const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// Why a subscription is refused, with Kafka's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientMetricsError {
    /// A refusal with the error INVALID_REQUEST.
    Request(String),
    /// A refusal with the error INVALID_CONFIG.
    Config(String),
}

/// Checks a subscription with all its settings.
///
/// # Errors
/// Kafka's error and message.
pub fn validate_client_metrics(
    subscription: &str,
    settings: &BTreeMap<String, String>,
) -> Result<(), ClientMetricsError> {
    let request = |message: String| Err(ClientMetricsError::Request(message));

    if subscription.is_empty() {
        return request("Subscription name can't be empty".to_owned());
    }

    if let Some(name) = settings
        .keys()
        .find(|name| properties().find(Scope::ClientMetrics, name).is_none())
    {
        return request(format!("Unknown client metrics configuration: {name}"));
    }

    let mut values = BTreeMap::new();
    for property in properties().of(Scope::ClientMetrics) {
        if let Some(text) = settings.get(property.name) {
            let value = property
                .parse(text)
                .map_err(|error| ClientMetricsError::Config(error.to_string()))?;
            values.insert(property.name, value);
        }
    }

    if let Some(interval) = values.get("interval.ms").and_then(Value::as_i64)
        && !INTERVAL_MS.contains(&interval)
    {
        return request(format!(
            "Invalid value {interval} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
        ));
    }

    if let Some(Value::List(patterns)) = values.get("match")
        && let Some(pattern) = patterns.iter().find(|pattern| !is_pattern(pattern))
    {
        return Err(ClientMetricsError::Config(format!(
            "Illegal client matching pattern: {pattern}"
        )));
    }

    Ok(())
}

/// Whether a text has the form `selector=regular expression`.
fn is_pattern(text: &str) -> bool {
    match text.split_once('=') {
        Some((selector, expression)) => {
            let expression = expression.trim_end_matches('=');
            let is_one = !expression.is_empty() && !expression.contains('=');
            is_one
                && SELECTORS.contains(&selector.trim())
                && dohle_java_regex::JavaPattern::stored(expression.trim()).is_ok()
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, value: &str) -> Result<(), String> {
        let settings = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        validate_client_metrics("m", &settings).map_err(|refusal| match refusal {
            ClientMetricsError::Request(message) => format!("request: {message}"),
            ClientMetricsError::Config(message) => format!("config: {message}"),
        })
    }

    /// Responses of a Kafka 4.3.1 broker.
    #[test]
    fn errors_are_kafkas() {
        let pattern = |text: &str| format!("config: Illegal client matching pattern: {text}");
        let interval = |text: &str| {
            format!(
                "request: Invalid value {text} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
            )
        };

        for (name, value, message) in [
            ("interval.ms", "50", interval("50")),
            ("interval.ms", "5000000", interval("5000000")),
            (
                "interval.ms",
                "a",
                "config: Invalid value a for configuration interval.ms: Not a number of type INT"
                    .to_owned(),
            ),
            (
                "zzz",
                "a",
                "request: Unknown client metrics configuration: zzz".to_owned(),
            ),
            (
                "metrics",
                ",",
                "config: Configuration 'metrics' values must not be empty.".to_owned(),
            ),
            (
                "metrics",
                "a,,b",
                "config: Configuration 'metrics' values must not be empty.".to_owned(),
            ),
            ("match", "a", pattern("a")),
            ("match", "zzz=1", pattern("zzz=1")),
            ("match", "client_id=(", pattern("client_id=(")),
            ("match", "client_id=a=b", pattern("client_id=a=b")),
            ("match", "client_id=", pattern("client_id=")),
        ] {
            assert_eq!(check(name, value), Err(message), "{name}={value}");
        }

        for (name, value) in [
            ("interval.ms", "100"),
            ("metrics", ""),
            ("metrics", "*"),
            ("metrics", "a,a"),
            ("match", ""),
            ("match", "client_id=x.*,client_software_name=(?!java)y"),
        ] {
            assert_eq!(check(name, value), Ok(()), "{name}={value}");
        }

        assert_eq!(
            validate_client_metrics("", &BTreeMap::new()),
            Err(ClientMetricsError::Request(
                "Subscription name can't be empty".to_owned()
            ))
        );
    }
}
