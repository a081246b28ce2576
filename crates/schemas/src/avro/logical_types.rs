//! The logical types that Java knows.

use super::model::{Declaration, Properties, Type};
use crate::json::Json;

/// The attributes of a valid logical type, which precede the other properties.
pub(super) fn attributes(declaration: &Declaration) -> Properties {
    let Some(name) = declaration.property("logicalType").and_then(Json::as_str) else {
        return Vec::new();
    };

    let mut attributes = vec![("logicalType".to_owned(), Json::from(name))];

    match (name, &declaration.kind) {
        ("decimal", _) => {
            let Some((precision, scale)) = decimal(declaration) else {
                return Vec::new();
            };

            attributes.push(("precision".to_owned(), Json::Number(precision.to_string())));

            if scale != 0 {
                attributes.push(("scale".to_owned(), Json::Number(scale.to_string())));
            }
        }
        ("uuid", Type::String)
        | ("date" | "time-millis", Type::Int)
        | ("time-micros" | "timestamp-millis" | "timestamp-micros", Type::Long)
        | ("local-timestamp-millis" | "local-timestamp-micros", Type::Long) => {}
        _ => return Vec::new(),
    }

    attributes
}

/// The precision and the scale of a valid decimal.
pub(super) fn decimal(declaration: &Declaration) -> Option<(i32, i32)> {
    let int = |json: &Json| i32::try_from(json.as_i64()?).ok();
    let precision = int(declaration.property("precision")?)?;
    let scale = declaration.property("scale").map_or(Some(0), int)?;
    let precision_max = match declaration.kind {
        Type::Bytes => f64::INFINITY,
        Type::Fixed(size) => (8.0 * f64::from(size) - 1.0) * std::f64::consts::LOG10_2,
        _ => return None,
    };
    let is_valid =
        precision > 0 && f64::from(precision) <= precision_max && (0..=precision).contains(&scale);
    is_valid.then_some((precision, scale))
}
