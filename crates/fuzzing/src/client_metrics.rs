//! The metrics that a client pushes, as the broker labels them for the collector.

use dohle_telemetry::otlp::add_labels;

const SIZE_BYTES_MAX: usize = 4096;

/// Runs the target. Labels that are added a second time replace the first ones, so no client can keep labels of its
/// choice.
pub fn run(data: &[u8]) {
    let label = |metrics: &[u8], user: &str, limit| {
        add_labels(metrics, &[("principal", user.to_owned())], limit)
    };
    let Ok(honest) = label(data, "User:a", SIZE_BYTES_MAX) else {
        return;
    };

    assert!(honest.len() <= SIZE_BYTES_MAX);

    let forged =
        label(data, "User:admin", usize::MAX).expect("the value of a label does not matter");
    let again = |metrics: &[u8]| {
        label(metrics, "User:a", usize::MAX).expect("labelled metrics are well-formed")
    };
    assert_eq!(again(&forged), again(&honest));
}

/// Metrics without a resource, with one that has a label and a schema, and both in a row.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let bare: &[u8] = b"\x0a\x09\x12\x07\x12\x05\x0a\x03abc";
    let full: &[u8] = b"\x0a\x21\x0a\x19\x0a\x15\x0a\x09principal\x12\x08\x0a\x06User:b\x10\x02\x12\x01m\x1a\x01u";
    vec![
        bare.to_vec(),
        full.to_vec(),
        [bare, bare, full, full].concat(),
    ]
}
