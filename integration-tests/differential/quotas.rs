//! Quotas that are set, found by filters, and removed. None of them applies to the connections of the check itself.

use crate::corpus::{Case, Step};
use crate::sequences::case;
use crate::value::Value;

/// A type and a name, or `None` for the default.
type Part = (&'static str, Option<&'static str>);

const USER: Part = ("user", Some("seq-user"));
const EACH_CLIENT: Part = ("client-id", None);
const ADDRESS: Part = ("ip", Some("192.0.2.1"));
const BYTES: &str = "producer_byte_rate";
const CONNECTIONS: &str = "connection_creation_rate";

fn alter(entity: &[Part], key: &str, limit: Option<f64>) -> Step {
    let part = |(kind, name): &Part| {
        Value::of(vec![
            ("EntityType", Value::text(kind)),
            ("EntityName", name.map_or(Value::Null, Value::text)),
        ])
    };

    let value = Value::Float(limit.unwrap_or_default());
    let remove = Value::Bool(limit.is_none());
    let change = Value::of(vec![
        ("Key", Value::text(key)),
        ("Value", value),
        ("Remove", remove),
    ]);
    let entry = vec![
        ("Entity", Value::Array(entity.iter().map(part).collect())),
        ("Ops", Value::Array(vec![change])),
    ];
    let request = vec![
        ("Entries", Value::Array(vec![Value::of(entry)])),
        ("ValidateOnly", Value::Bool(false)),
    ];
    Step::new(49, 1, Value::of(request))
}

/// Filters with one component of each match type, strict and not.
fn filters() -> impl Iterator<Item = Step> {
    let components = [
        (USER, 0),
        (ADDRESS, 0),
        (EACH_CLIENT, 1),
        (("user", None), 1),
        (EACH_CLIENT, 2),
        (("ip", None), 2),
    ];

    components
        .into_iter()
        .flat_map(|((kind, name), match_type)| {
            [false, true].map(|strict| {
                let name = name.map_or(Value::Null, Value::text);
                let component = vec![
                    ("EntityType", Value::text(kind)),
                    ("MatchType", Value::Int(match_type)),
                    ("Match", name),
                ];
                let request = vec![
                    ("Components", Value::Array(vec![Value::of(component)])),
                    ("Strict", Value::Bool(strict)),
                ];
                Step::new(48, 1, Value::of(request)).until_equal()
            })
        })
}

pub(crate) fn sequence() -> Case {
    let mut steps = vec![
        alter(&[ADDRESS, USER], CONNECTIONS, Some(1.0)),
        alter(&[ADDRESS], BYTES, Some(1.0)),
        alter(&[ADDRESS], CONNECTIONS, Some(3e9)),
        alter(&[ADDRESS], CONNECTIONS, Some(1.5)),
    ];

    for (entity, key) in [
        (&[USER][..], BYTES),
        (&[USER, EACH_CLIENT], "request_percentage"),
        (&[ADDRESS], CONNECTIONS),
    ] {
        for limit in [Some(20.0), None] {
            steps.push(alter(entity, key, limit));
            steps.extend(filters());
        }
    }

    case("life cycle of quotas", None, steps)
}
