//! The outer levels of OpenTelemetry's Protobuf messages. The metrics within them pass through unchanged.
//!
//! Clients push a `MetricsData`, which has the layout of an `ExportMetricsServiceRequest`. Both are a list of
//! `ResourceMetrics`, so the concatenation of several is a valid request.

use dohle_protobuf_wire::{self as wire, Value, WireError};

// The numbers of fields, by message.
const METRICS_DATA_RESOURCE_METRICS: u64 = 1;
const RESOURCE_METRICS_RESOURCE: u64 = 1;
const RESOURCE_METRICS_SCOPE_METRICS: u64 = 2;
const RESOURCE_METRICS_SCHEMA_URL: u64 = 3;
const RESOURCE_ATTRIBUTES: u64 = 1;
const KEY_VALUE_KEY: u64 = 1;
const KEY_VALUE_VALUE: u64 = 2;
const ANY_VALUE_STRING: u64 = 1;
const RESPONSE_PARTIAL_SUCCESS: u64 = 1;
const PARTIAL_SUCCESS_REJECTED_DATA_POINTS: u64 = 1;
const PARTIAL_SUCCESS_ERROR_MESSAGE: u64 = 2;
const STATUS_MESSAGE: u64 = 2;

/// Why metrics cannot be labelled.
#[derive(Debug, thiserror::Error)]
pub enum LabelError {
    /// The bytes are no `MetricsData`.
    #[error(transparent)]
    Malformed(#[from] WireError),
    /// The result would exceed its limit.
    #[error("the metrics are too large with their labels")]
    TooLarge,
}

/// Adds `labels` to the attributes of each resource in a `MetricsData`, in place of the client's own ones with these
/// names.
///
/// Java's client repeats its resource for each metric. So neighbours with equal resources are merged, and share their
/// labels.
///
/// # Errors
/// If the outer levels are malformed, or the result is longer than `size_bytes_max`.
pub fn add_labels(
    metrics: &[u8],
    labels: &[(&str, String)],
    size_bytes_max: usize,
) -> Result<Vec<u8>, LabelError> {
    let mut result = Vec::new();
    let mut pending = None::<ResourceMetrics<'_>>;

    let mut write = |finished: Option<ResourceMetrics<'_>>| -> Result<(), LabelError> {
        if let Some(finished) = finished {
            put(
                &mut result,
                METRICS_DATA_RESOURCE_METRICS,
                &finished.encode(labels)?,
            );
        }

        if result.len() > size_bytes_max {
            Err(LabelError::TooLarge)
        } else {
            Ok(())
        }
    };

    for bytes in values_of(metrics, METRICS_DATA_RESOURCE_METRICS)? {
        let next = ResourceMetrics::decode(bytes)?;

        match &mut pending {
            Some(last) if last.resource == next.resource && last.schema_url == next.schema_url => {
                last.scope_metrics.extend(next.scope_metrics);
            }
            _ => write(pending.replace(next))?,
        }
    }

    write(pending)?;
    Ok(result)
}

struct ResourceMetrics<'a> {
    /// A message may come in several parts, which readers merge.
    resource: Vec<&'a [u8]>,
    scope_metrics: Vec<&'a [u8]>,
    schema_url: Option<&'a [u8]>,
}

impl<'a> ResourceMetrics<'a> {
    fn decode(bytes: &'a [u8]) -> Result<Self, WireError> {
        Ok(Self {
            resource: values_of(bytes, RESOURCE_METRICS_RESOURCE)?,
            scope_metrics: values_of(bytes, RESOURCE_METRICS_SCOPE_METRICS)?,
            schema_url: values_of(bytes, RESOURCE_METRICS_SCHEMA_URL)?.pop(),
        })
    }

    fn encode(&self, labels: &[(&str, String)]) -> Result<Vec<u8>, WireError> {
        let mut resource = Vec::new();
        for part in &self.resource {
            copy_without_labels(part, labels, &mut resource)?;
        }

        for (name, value) in labels {
            put(&mut resource, RESOURCE_ATTRIBUTES, &attribute(name, value));
        }

        let mut encoded = field(RESOURCE_METRICS_RESOURCE, &resource);
        for scope_metrics in &self.scope_metrics {
            put(&mut encoded, RESOURCE_METRICS_SCOPE_METRICS, scope_metrics);
        }

        if let Some(schema_url) = self.schema_url {
            put(&mut encoded, RESOURCE_METRICS_SCHEMA_URL, schema_url);
        }

        Ok(encoded)
    }
}

/// Copies a `Resource` without the attributes by which a client could be mistaken for another one.
fn copy_without_labels(
    resource: &[u8],
    labels: &[(&str, String)],
    out: &mut Vec<u8>,
) -> Result<(), WireError> {
    let is_label = |key: &&[u8]| labels.iter().any(|(name, _)| name.as_bytes() == *key);
    for (number, value) in wire::fields(resource)? {
        match value {
            Value::Bytes(bytes) => {
                if number != RESOURCE_ATTRIBUTES
                    || !values_of(bytes, KEY_VALUE_KEY)?.iter().any(is_label)
                {
                    put(out, number, bytes);
                }
            }
            Value::Varint(_) => wire::put(out, number, value),
            _ => return Err(WRONG_TYPE),
        }
    }

    Ok(())
}

/// The reservation in a successful `ExportMetricsServiceResponse`, if it has one: the number of rejected data points,
/// and why.
pub(crate) fn partial_success(response: &[u8]) -> Option<(u64, String)> {
    let partial = values_of(response, RESPONSE_PARTIAL_SUCCESS).ok()?.pop()?;
    let rejected = wire::fields(partial)
        .ok()?
        .into_iter()
        .find_map(|field| match field {
            (PARTIAL_SUCCESS_REJECTED_DATA_POINTS, Value::Varint(count)) => Some(count),
            _ => None,
        });

    let reservation = (
        rejected.unwrap_or(0),
        text_of(partial, PARTIAL_SUCCESS_ERROR_MESSAGE),
    );

    // Collectors also send the field when it is empty.
    Some(reservation).filter(|(rejected, message)| *rejected > 0 || !message.is_empty())
}

/// The message of the `Status` with which a collector explains an error. Empty if the response is none.
pub(crate) fn status_message(response: &[u8]) -> String {
    text_of(response, STATUS_MESSAGE)
}

/// The start of a string field, for the log.
fn text_of(message: &[u8], number: u64) -> String {
    excerpt(
        values_of(message, number)
            .unwrap_or_default()
            .pop()
            .unwrap_or_default(),
    )
}

/// The start of a collector's text, for the log.
pub(crate) fn excerpt(text: &[u8]) -> String {
    String::from_utf8_lossy(text).chars().take(200).collect()
}

const WRONG_TYPE: WireError =
    WireError::Malformed("a field has another type than in OpenTelemetry's schema");

/// All values of a field that holds strings or messages.
fn values_of(message: &[u8], number: u64) -> Result<Vec<&[u8]>, WireError> {
    let fields = wire::fields(message)?
        .into_iter()
        .filter(|(found, _)| *found == number);
    fields
        .map(|(_, value)| {
            if let Value::Bytes(bytes) = value {
                Ok(bytes)
            } else {
                Err(WRONG_TYPE)
            }
        })
        .collect()
}

/// A `KeyValue` with a string.
fn attribute(name: &str, value: &str) -> Vec<u8> {
    let mut encoded = field(KEY_VALUE_KEY, name.as_bytes());
    put(
        &mut encoded,
        KEY_VALUE_VALUE,
        &field(ANY_VALUE_STRING, value.as_bytes()),
    );

    encoded
}

pub(crate) fn field(number: u64, content: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    put(&mut encoded, number, content);
    encoded
}

fn put(out: &mut Vec<u8>, number: u64, content: &[u8]) {
    wire::put(out, number, Value::Bytes(content));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource_metrics(attributes: &[(&str, &str)], scopes: &[&str]) -> Vec<u8> {
        let resource: Vec<u8> = attributes
            .iter()
            .flat_map(|(name, value)| field(1, &attribute(name, value)))
            .collect();
        let scopes = scopes.iter().flat_map(|scope| field(2, scope.as_bytes()));

        field(
            1,
            &field(1, &resource)
                .into_iter()
                .chain(scopes)
                .collect::<Vec<_>>(),
        )
    }

    fn labelled(metrics: &[u8]) -> Result<Vec<u8>, LabelError> {
        add_labels(metrics, &[("principal", "User:a".to_owned())], 1000)
    }

    #[test]
    fn metrics_without_a_resource_get_one() {
        let expected = b"\x0a\x1c\x0a\x17\x0a\x15\x0a\x09principal\x12\x08\x0a\x06User:a\x12\x01m";
        assert_eq!(labelled(b"\x0a\x03\x12\x01m").unwrap(), expected);
        assert_eq!(labelled(b"").unwrap(), b"");
    }

    #[test]
    fn client_keeps_its_attributes_but_cannot_set_labels() {
        let long = "m".repeat(300);
        let pushed = resource_metrics(&[("principal", "User:admin"), ("group_id", "g")], &[&long]);
        assert_eq!(
            labelled(&pushed).unwrap(),
            resource_metrics(&[("group_id", "g"), ("principal", "User:a")], &[&long])
        );
    }

    #[test]
    fn neighbours_with_equal_resources_share_their_labels() {
        let (a, b, label) = (
            ("group_id", "a"),
            ("group_id", "b"),
            ("principal", "User:a"),
        );
        let pushed = [
            resource_metrics(&[a], &["1"]),
            resource_metrics(&[a], &["2"]),
            resource_metrics(&[b], &["3"]),
        ];

        let expected = [
            resource_metrics(&[a, label], &["1", "2"]),
            resource_metrics(&[b, label], &["3"]),
        ];
        assert_eq!(labelled(&pushed.concat()).unwrap(), expected.concat());
    }

    #[test]
    fn labels_cannot_multiply_a_push_beyond_the_limit() {
        let pair = [resource_metrics(&[], &[]), field(1, &[])].concat();
        assert!(matches!(
            labelled(&pair.repeat(20)),
            Err(LabelError::TooLarge)
        ));
    }

    #[test]
    fn truncated_and_mistyped_messages_are_malformed() {
        for pushed in [
            &b"\x0a\x05\x12"[..],
            b"\x08\x01",
            b"\x0a\x02\x10\x01",
            b"\x0a\x03\x0a\x01\xff",
            b"{}",
        ] {
            assert!(
                matches!(labelled(pushed), Err(LabelError::Malformed(_))),
                "{pushed:?}"
            );
        }
    }

    #[test]
    fn responses_of_collectors_are_explained() {
        assert_eq!(
            partial_success(b"\x0a\x07\x08\x03\x12\x03old"),
            Some((3, "old".to_owned()))
        );
        assert_eq!(
            (partial_success(b""), partial_success(b"\x0a\x00")),
            (None, None)
        );
        assert_eq!(status_message(b"\x08\x03\x12\x03bad"), "bad");
        assert_eq!(status_message(b"<html>"), "");
    }
}
