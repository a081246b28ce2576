//! Whether a reader gets the value that was written, where Avro resolves the writer's type.

use super::logical_types::decimal;
use super::model::{Declaration, Type};
use crate::json::Json;

/// What a number or some bytes stand for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meaning<'a> {
    Plain,
    /// A decimal with this scale.
    Decimal(i32),
    /// A date, a time or a timestamp, with the name of its logical type.
    Time(&'a str),
}

fn meaning(declaration: &Declaration) -> Meaning<'_> {
    let name = declaration.property("logicalType").and_then(Json::as_str);
    let is_timestamp = |name: &str| {
        let unit = name.trim_start_matches("local-").strip_prefix("timestamp-");
        matches!(unit, Some("millis" | "micros" | "nanos"))
    };

    match (name, &declaration.kind) {
        (Some("decimal"), _) => {
            decimal(declaration).map_or(Meaning::Plain, |(_, scale)| Meaning::Decimal(scale))
        }
        (Some(name @ ("date" | "time-millis")), Type::Int)
        | (Some(name @ "time-micros"), Type::Long) => Meaning::Time(name),
        (Some(name), Type::Long) if is_timestamp(name) => Meaning::Time(name),
        _ => Meaning::Plain,
    }
}

fn described(declaration: &Declaration) -> String {
    match meaning(declaration) {
        Meaning::Plain => declaration.name.clone(),
        Meaning::Decimal(scale) => format!("decimal with the scale {scale}"),
        Meaning::Time(name) => name.to_owned(),
    }
}

/// A sentence on how a value changes, if one may. The types are primitive or fixed, and resolve.
pub(super) fn change(reader: &Declaration, writer: &Declaration) -> Option<String> {
    let effect = match (meaning(writer), meaning(reader)) {
        (Meaning::Decimal(written), Meaning::Decimal(read)) if written == read => return None,
        (Meaning::Decimal(_), _) | (_, Meaning::Decimal(_)) => "gives other numbers",
        (Meaning::Time(written), Meaning::Time(read)) if written != read => "gives other times",
        _ => match (&writer.kind, &reader.kind) {
            (Type::Int | Type::Long, Type::Float) | (Type::Long, Type::Double) => {
                "rounds large numbers"
            }
            (Type::Bytes, Type::String) => "replaces bytes that are not UTF-8",
            _ => return None,
        },
    };

    Some(format!(
        "Reading the writer's {} as the reader's {} {effect}.",
        described(writer),
        described(reader)
    ))
}
