//! The defaults of fields.

use super::model::{Declaration, Record, Type};
use super::numbers;
use crate::json::Json;
use crate::{Effort, TooComplex};

/// A default that fits its type.
///
/// As in Java, any string fits an enum, bytes and a fixed. So its symbol, characters and length may still be wrong.
#[derive(Debug)]
pub enum DefaultValue {
    /// Null.
    Null,
    /// A boolean.
    Boolean(bool),
    /// An int or a long.
    Integer(i64),
    /// A float.
    Float(f32),
    /// A double.
    Double(f64),
    /// A string, the symbol of an enum, or bytes with one character for each.
    Text(String),
    /// The items of an array.
    Items(Vec<DefaultValue>),
    /// The entries of a map, or the fields of a record. Fields that are left out have defaults of their own.
    Members(Vec<(String, DefaultValue)>),
    /// The position of a union's branch, and its value.
    Branch(usize, Box<DefaultValue>),
}

impl DefaultValue {
    /// The JSON of the default, with the numbers spelled as their types demand.
    pub(super) fn to_json(&self) -> Json {
        match self {
            Self::Null => Json::Null,
            Self::Boolean(value) => Json::Bool(*value),
            Self::Integer(value) => Json::Number(value.to_string()),
            Self::Float(value) => numbers::float(*value),
            Self::Double(value) => numbers::double(*value),
            Self::Text(text) => Json::String(text.clone()),
            Self::Items(items) => Json::Array(items.iter().map(Self::to_json).collect()),
            Self::Members(members) => Json::Object(
                members
                    .iter()
                    .map(|(name, it)| (name.clone(), it.to_json()))
                    .collect(),
            ),
            Self::Branch(_, value) => value.to_json(),
        }
    }
}

/// A default, or `None` if the JSON does not fit the type.
type Fit = Result<Option<DefaultValue>, TooComplex>;

/// Matches defaults with their types. Unions make it try several types for one value, so its effort has a limit.
pub(super) struct Matcher<'a> {
    pub(super) declarations: &'a [Declaration],
    pub(super) effort: &'a mut Effort,
}

impl Matcher<'_> {
    pub(super) fn field(&mut self, index: usize, json: &Json) -> Fit {
        // Only a field itself can have infinity or NaN as its default, and not a value within it.
        let special = json.as_str().and_then(numbers::in_string);
        match (&self.declarations[index].kind, special) {
            (Type::Float, Some(value)) => Ok(Some(DefaultValue::Float(value as f32))),
            (Type::Double, Some(value)) => Ok(Some(DefaultValue::Double(value))),
            _ => self.value(index, json, 0),
        }
    }

    fn value(&mut self, index: usize, json: &Json, depth: usize) -> Fit {
        self.effort.step(depth)?;

        let declarations = self.declarations;
        let kind = match &declarations[index].kind {
            Type::Reference(target) => &declarations[*target].kind,
            kind => kind,
        };
        match (kind, json) {
            (Type::Union(branches), _) => self.branch(branches, json, depth + 1),
            (Type::Array(items), Json::Array(values)) => self.items(*items, values, depth + 1),
            (Type::Map(values), Json::Object(members)) => self.entries(*values, members, depth + 1),
            (Type::Record(record), Json::Object(members)) => {
                self.record(record, members, depth + 1)
            }
            (_, Json::String(text) | Json::Number(text)) => {
                self.count_text(text)?;
                Ok(scalar(kind, json))
            }
            _ => Ok(scalar(kind, json)),
        }
    }

    /// A long text is read again for each branch of a union, so it counts as several steps.
    fn count_text(&mut self, text: &str) -> Result<(), TooComplex> {
        (0..text.len() / 64).try_for_each(|_| self.effort.step(0))
    }

    /// Since Avro 1.12, a default belongs to the first branch that it fits. Before, it had to fit the first of all.
    fn branch(&mut self, branches: &[usize], json: &Json, depth: usize) -> Fit {
        for (position, branch) in branches.iter().enumerate() {
            if let Some(value) = self.value(*branch, json, depth)? {
                return Ok(Some(DefaultValue::Branch(position, Box::new(value))));
            }
        }

        Ok(None)
    }

    fn items(&mut self, index: usize, values: &[Json], depth: usize) -> Fit {
        let mut items = Vec::new();
        for json in values {
            let Some(item) = self.value(index, json, depth)? else {
                return Ok(None);
            };
            items.push(item);
        }

        Ok(Some(DefaultValue::Items(items)))
    }

    fn entries(&mut self, index: usize, members: &[(String, Json)], depth: usize) -> Fit {
        let mut entries = Vec::new();
        for (name, json) in members {
            self.count_text(name)?;
            let Some(value) = self.value(index, json, depth)? else {
                return Ok(None);
            };
            entries.push((name.clone(), value));
        }

        Ok(Some(DefaultValue::Members(entries)))
    }

    fn record(&mut self, record: &Record, members: &[(String, Json)], depth: usize) -> Fit {
        // As in Java, a default within a record cannot hold that record. So no default contains itself.
        if !record.is_complete {
            return Ok(None);
        }

        let mut values = Vec::new();
        let mut required_count = 0;
        for (name, json) in members {
            self.effort.step(depth)?;
            self.count_text(name)?;

            // Java's readers ignore a member that is no field.
            let Some(field) = record.field(name) else {
                continue;
            };
            let Some(value) = self.value(field.type_index, json, depth)? else {
                return Ok(None);
            };

            required_count += usize::from(field.written_default.is_none());
            values.push((name.clone(), value));
        }

        Ok((required_count == record.required_count).then_some(DefaultValue::Members(values)))
    }
}

fn scalar(kind: &Type, json: &Json) -> Option<DefaultValue> {
    let double = || {
        json.as_f64()
            .filter(|it| it.is_finite())
            .map(DefaultValue::Double)
    };

    match (kind, json) {
        (Type::Null, Json::Null) => Some(DefaultValue::Null),
        (Type::Boolean, Json::Bool(value)) => Some(DefaultValue::Boolean(*value)),
        (Type::Int, _) => json
            .as_i64()
            .filter(|it| i32::try_from(*it).is_ok())
            .map(DefaultValue::Integer),
        (Type::Long, _) => json.as_i64().map(DefaultValue::Integer),
        (Type::Float, Json::Number(digits)) => {
            // A number that is too large for a float stays a number, so that the normalised text is valid, too.
            digits
                .parse()
                .ok()
                .filter(|it: &f32| it.is_finite())
                .map(DefaultValue::Float)
                .or_else(double)
        }
        (Type::Double, _) => double(),
        (Type::String | Type::Bytes | Type::Enum(_) | Type::Fixed(_), Json::String(text)) => {
            Some(DefaultValue::Text(text.clone()))
        }
        _ => None,
    }
}
