//! Exact numbers, and the equality of values. With binary fractions, 0.3 would be no multiple of 0.1.

use std::cmp::Ordering;
use std::fmt;

use crate::json::{Json, Quoted};

/// The most digits of a divisor. Ten times its remainder fits into 128 bits.
const DIVISOR_DIGITS_MAX: usize = 37;
/// A divisor of 128 bits has fewer factors 2 or 5 than this, so further zeros do not change whether it divides.
const ZEROS_MAX: i64 = 128;
/// Larger exponents are replaced by this one, so that sums with them do not overflow.
const EXPONENT_MAX: i64 = i64::MAX / 4;
/// A number with more zeros than this is displayed with an exponent.
const DISPLAYED_ZEROS_MAX: i64 = 20;

/// The number `digits` × 10 ^ `exponent`. Equal numbers have equal fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Decimal {
    is_negative: bool,
    /// The digits, without zeros at either end, and so empty for zero.
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// Reads a number in the syntax of JSON.
    pub(super) fn parse(text: &str) -> Self {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let overflow = if exponent.starts_with('-') {
            -EXPONENT_MAX
        } else {
            EXPONENT_MAX
        };
        let exponent = exponent
            .parse()
            .unwrap_or(overflow)
            .clamp(-EXPONENT_MAX, EXPONENT_MAX);

        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let written = format!("{}{fraction}", whole.trim_start_matches('-'));
        let digits = written.trim_matches('0');
        if digits.is_empty() {
            return Self::default();
        }

        let zeros = written.len() - written.trim_end_matches('0').len();
        let exponent = exponent + zeros as i64 - fraction.len() as i64;
        Self {
            is_negative: text.starts_with('-'),
            digits: digits.to_owned(),
            exponent,
        }
    }

    pub(super) fn of_count(count: usize) -> Self {
        Self::parse(&count.to_string())
    }

    pub(super) fn digit_count(&self) -> usize {
        self.digits.len()
    }

    pub(super) fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    /// How the number compares with zero.
    pub(super) fn sign(&self) -> Ordering {
        match (self.digits.is_empty(), self.is_negative) {
            (true, _) => Ordering::Equal,
            (false, true) => Ordering::Less,
            (false, false) => Ordering::Greater,
        }
    }

    /// Whether `divisor` divides the number, or `None` if the divisor is zero or has too many digits.
    pub(super) fn is_multiple_of(&self, divisor: &Self) -> Option<bool> {
        if self.digits.is_empty() || self == divisor {
            return Some(true);
        }
        if divisor.digits.len() > DIVISOR_DIGITS_MAX {
            return None;
        }

        let modulus: u128 = divisor.digits.parse().ok()?;
        let Ok(zeros) = usize::try_from((self.exponent - divisor.exponent).min(ZEROS_MAX)) else {
            return Some(false);
        };

        let digits = self
            .digits
            .bytes()
            .map(|it| it - b'0')
            .chain(std::iter::repeat_n(0, zeros));
        Some(digits.fold(0, |rest, digit| (rest * 10 + u128::from(digit)) % modulus) == 0)
    }

    /// The number of digits before the point. Zeros after the point make it negative.
    fn magnitude(&self) -> i64 {
        self.digits.len() as i64 + self.exponent
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_size = (self.magnitude(), &self.digits).cmp(&(other.magnitude(), &other.digits));
        self.sign().cmp(&other.sign()).then(if self.is_negative {
            by_size.reverse()
        } else {
            by_size
        })
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            digits, exponent, ..
        } = self;
        let sign = if self.is_negative { "-" } else { "" };
        let zeros = |count: i64| "0".repeat(count.unsigned_abs() as usize);
        let text = if digits.is_empty() {
            "0".to_owned()
        } else if *exponent > DISPLAYED_ZEROS_MAX || self.magnitude() < -DISPLAYED_ZEROS_MAX {
            format!("{sign}{digits}e{exponent}")
        } else if self.is_integer() {
            format!("{sign}{digits}{}", zeros(*exponent))
        } else if self.magnitude() <= 0 {
            format!("{sign}0.{}{digits}", zeros(self.magnitude()))
        } else {
            let (whole, fraction) = digits.split_at(self.magnitude() as usize);
            format!("{sign}{whole}.{fraction}")
        };

        f.pad(&text)
    }
}

/// Gives each number with a fraction or an exponent one spelling. Confluent's registry stores `1e-07` as `1E-7`.
pub(super) fn respell_numbers(value: &mut Json) {
    match value {
        Json::Number(digits) if digits.contains(['.', 'e', 'E']) => {
            // The mark keeps 1.0 apart from 1, as draft 4 does.
            *digits = format!("{}e0", Decimal::parse(digits));
        }
        Json::Array(items) => items.iter_mut().for_each(respell_numbers),
        Json::Object(members) => members.iter_mut().for_each(|(_, it)| respell_numbers(it)),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

/// A JSON text that two values share if JSON Schema calls them equal: 1.0 is 1, and members have no order.
pub(super) fn value_key(value: &Json) -> String {
    let mut key = String::new();
    append_key(value, &mut key);
    key
}

fn append_key(value: &Json, key: &mut String) {
    let separator = |index| if index == 0 { "" } else { "," };

    match value {
        Json::Number(digits) => key.push_str(&Decimal::parse(digits).to_string()),
        Json::Array(items) => {
            key.push('[');

            for (index, item) in items.iter().enumerate() {
                key.push_str(separator(index));
                append_key(item, key);
            }

            key.push(']');
        }
        Json::Object(members) => {
            let mut sorted: Vec<_> = members.iter().collect();
            sorted.sort_by_key(|(name, _)| name);
            key.push('{');

            for (index, (name, member)) in sorted.into_iter().enumerate() {
                key.push_str(&format!("{}{}:", separator(index), Quoted(name)));
                append_key(member, key);
            }

            key.push('}');
        }
        Json::Null | Json::Bool(_) | Json::String(_) => key.push_str(&value.to_string()),
    }
}
