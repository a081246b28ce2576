//! Numbers as Java prints them after it has read them.

use crate::json::Json;

/// A copy of a value in which each number has Java's spelling.
pub(super) fn respelled(json: &Json) -> Json {
    match json {
        Json::Number(digits) if digits == "-0" => Json::Number("0".to_owned()),
        Json::Number(digits) if digits.contains(['.', 'e', 'E']) => {
            // Java would turn a number beyond the range of a double into a string, which is another value.
            json.as_f64()
                .filter(|it| it.is_finite())
                .map_or_else(|| json.clone(), double)
        }
        Json::Array(items) => Json::Array(items.iter().map(respelled).collect()),
        Json::Object(members) => Json::Object(
            members
                .iter()
                .map(|(name, it)| (name.clone(), respelled(it)))
                .collect(),
        ),
        _ => json.clone(),
    }
}

/// JSON has no numbers for infinity and NaN, so they become strings.
pub(super) fn double(value: f64) -> Json {
    if value.is_nan() {
        return Json::from("NaN");
    }
    if value.is_infinite() {
        return Json::from(if value > 0.0 { "Infinity" } else { "-Infinity" });
    }
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return Json::Number(format!("{value:?}"));
    }

    let text = format!("{value:E}");
    Json::Number(if text.contains('.') {
        text
    } else {
        text.replace('E', ".0E")
    })
}

pub(super) fn float(value: f32) -> Json {
    // The shortest text of a float is not that of the double with the same value.
    double(value.to_string().parse().unwrap_or(f64::from(value)))
}

/// The number in a string, which Java accepts as the default of a float or a double.
pub(super) fn in_string(text: &str) -> Option<f64> {
    let text = text.trim();
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(unsigned, "NaN" | "Infinity") {
        return text.parse().ok();
    }

    let digits = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    let is_numeral = unsigned.starts_with(|it: char| it.is_ascii_digit() || it == '.');
    if is_numeral {
        digits.parse().ok()
    } else {
        None
    }
}
