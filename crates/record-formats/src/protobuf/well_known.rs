//! Encodes the well-known types that are a string or a number in JSON. `None` says that a value has another form.

use chrono::DateTime;
use dohle_schemas::json::Json;
use dohle_schemas::protobuf::wire::{self, Value};

/// The conversion of a decimal takes quadratic time, and the decoder reads no more.
const DECIMAL_DIGITS_MAX: usize = 300;

/// A number may be written as a string.
pub(super) fn number_text(json: &Json) -> Option<&str> {
    if let Json::Number(text) | Json::String(text) = json {
        Some(text)
    } else {
        None
    }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|it| it.is_ascii_digit())
}

fn put_unless_zero(bytes: &mut Vec<u8>, number: u64, value: i64) {
    if value != 0 {
        wire::put(bytes, number, Value::Varint(value.cast_unsigned()));
    }
}

fn seconds_and_nanoseconds(seconds: i64, nanoseconds: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_unless_zero(&mut bytes, 1, seconds);
    put_unless_zero(&mut bytes, 2, nanoseconds);
    bytes
}

pub(super) fn duration(json: &Json) -> Option<Vec<u8>> {
    let text = json.as_str()?.strip_suffix('s')?;
    let (seconds, places) = text.split_once('.').unwrap_or((text, ""));
    if places.len() > 9 || !is_digits(places) {
        return None;
    }

    let nanoseconds: i64 = format!("{places:0<9}").parse().ok()?;
    let sign = if text.starts_with('-') { -1 } else { 1 };
    Some(seconds_and_nanoseconds(
        seconds.parse().ok()?,
        sign * nanoseconds,
    ))
}

pub(super) fn timestamp(json: &Json) -> Option<Vec<u8>> {
    let time = DateTime::parse_from_rfc3339(json.as_str()?).ok()?;
    let nanoseconds = time.timestamp_subsec_nanos();
    let is_leap_second = nanoseconds >= 1_000_000_000;
    (!is_leap_second).then(|| seconds_and_nanoseconds(time.timestamp(), nanoseconds.into()))
}

pub(super) fn field_mask(json: &Json) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for path in json.as_str()?.split_terminator(',') {
        let mut snake_case = String::new();
        for character in path.chars() {
            if character.is_ascii_uppercase() {
                snake_case.push('_');
            }

            snake_case.push(character.to_ascii_lowercase());
        }

        wire::put(&mut bytes, 1, Value::Bytes(snake_case.as_bytes()));
    }

    Some(bytes)
}

/// Confluent's decimal. Its scale is the count of places that the number is written with.
pub(super) fn decimal(json: &Json) -> Option<Vec<u8>> {
    let text = number_text(json)?;
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));

    let magnitude = mantissa.strip_prefix('-').unwrap_or(mantissa);
    let (whole, places) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let digits = [whole, places].concat();
    if !(1..=DECIMAL_DIGITS_MAX).contains(&digits.len()) || !is_digits(&digits) {
        return None;
    }

    let scale = i32::try_from(places.len())
        .ok()?
        .checked_sub(exponent.parse().ok()?)?;
    let mut bytes = Vec::new();
    wire::put(
        &mut bytes,
        1,
        Value::Bytes(&twos_complement(&digits, mantissa.starts_with('-'))),
    );
    put_unless_zero(&mut bytes, 3, scale.into());

    Some(bytes)
}

/// The shortest big-endian bytes of an integer.
fn twos_complement(digits: &str, is_negative: bool) -> Vec<u8> {
    // A byte holds more than two digits, so there is room for the sign.
    let mut bytes = vec![0_u8; digits.len() / 2 + 1];
    for digit in digits.bytes().map(|it| i32::from(it - b'0')) {
        let mut carry = if is_negative { -digit } else { digit };
        for byte in bytes.iter_mut().rev() {
            carry += i32::from(*byte) * 10;
            *byte = carry as u8;
            carry >>= 8;
        }
    }

    let is_redundant = |pair: &&[u8]| matches!(pair, [0, 0..=0x7f] | [0xff, 0x80..=0xff]);
    let redundant_count = bytes.windows(2).take_while(is_redundant).count();
    bytes.split_off(redundant_count)
}
