//! The metrics of quotas.

use dohle_quotas::{QuotaKind, QuotaOwner, Usage};

use super::*;

/// Adds the limit, the rate and the delay of each quota in use.
pub(super) fn quotas(values: &mut Values, used: &[Usage]) {
    values.all(
        &QUOTA_LIMIT,
        used.iter().map(|usage| (labels(usage), usage.limit)),
    );
    values.all(
        &QUOTA_THROTTLE_TIME,
        used.iter()
            .map(|usage| (labels(usage), usage.delay.number() * 1000.0)),
    );

    for (definition, kinds) in [
        (
            &QUOTA_BYTE_RATE,
            &[QuotaKind::Produce, QuotaKind::Fetch][..],
        ),
        (&QUOTA_REQUEST_TIME, &[QuotaKind::Request]),
        (&QUOTA_MUTATION_RATE, &[QuotaKind::ControllerMutation]),
        (&QUOTA_CONNECTION_RATE, &[QuotaKind::Connection]),
    ] {
        let of_kinds = used.iter().filter(|usage| kinds.contains(&usage.kind));
        values.all(
            definition,
            of_kinds.map(|usage| (labels(usage), usage.rate)),
        );
    }
}

fn labels(usage: &Usage) -> [String; 4] {
    // Prometheus takes an empty label for a missing one, which here stands for all names.
    let label = |name: &Option<String>| match name.as_deref() {
        Some("") => "<empty>".to_owned(),
        name => name.unwrap_or_default().to_owned(),
    };
    let resource = format!("{:?}", usage.kind);

    match &usage.holder {
        QuotaOwner::Clients { user, client_id } => {
            [resource, label(user), label(client_id), String::new()]
        }
        QuotaOwner::Address(address) => {
            [resource, String::new(), String::new(), address.to_string()]
        }
    }
}
