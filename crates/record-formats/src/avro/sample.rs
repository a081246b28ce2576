//! Makes up a value of a schema, in the form that the encoder takes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dohle_schemas::avro::{Record, Type};
use dohle_schemas::json::Json;
use uuid::Uuid;

use super::presentation::{Presentation, Schema};
use crate::sample::{Budget, number};

/// The largest `fixed` that a sample fills.
const FIXED_BYTES_MAX: u32 = 1024;

pub(crate) fn sample(schema: &Schema) -> Json {
    let mut sampler = Sampler {
        schema,
        budget: Budget::default(),
    };
    sampler.value(schema.model.root())
}

struct Sampler<'a> {
    schema: &'a Schema,
    budget: Budget<usize>,
}

impl Sampler<'_> {
    fn value(&mut self, index: usize) -> Json {
        let index = self.schema.model.resolve(index);
        if !self.budget.enter(index) {
            return Json::Null;
        }

        let value = match self.schema.get(index) {
            (_, Presentation::Temporal(temporal)) => {
                temporal.text(0).map_or_else(|| number("0"), Json::String)
            }
            (_, Presentation::Uuid) => Json::String(Uuid::nil().to_string()),
            (_, Presentation::Decimal { .. }) | (Type::Int | Type::Long, _) => number("0"),
            (Type::Float | Type::Double, _) => number("0.0"),
            (Type::Null | Type::Reference(_), _) => Json::Null,
            (Type::Boolean, _) => Json::Bool(false),
            (Type::String | Type::Bytes, _) => Json::from(""),
            (Type::Fixed(size), _) => {
                Json::String(STANDARD.encode(vec![0; FIXED_BYTES_MAX.min(*size) as usize]))
            }
            (Type::Enum(symbols), _) => symbols
                .symbols
                .first()
                .cloned()
                .map_or(Json::Null, Json::String),
            (Type::Array(items), _) => Json::Array(Vec::from_iter(self.optional(*items))),
            (Type::Map(values), _) => {
                let entry = self
                    .optional(*values)
                    .map(|value| ("key".to_owned(), value));
                Json::Object(Vec::from_iter(entry))
            }
            (Type::Record(record), _) => self.record(record),
            (Type::Union(branches), presentation) => self.union(branches, presentation),
        };

        self.budget.leave();
        value
    }

    /// A value that could be left out, unless it would repeat a type around it.
    fn optional(&mut self, index: usize) -> Option<Json> {
        self.is_welcome(index).then(|| self.value(index))
    }

    fn is_welcome(&self, index: usize) -> bool {
        self.budget.has_room_for(&self.schema.model.resolve(index))
    }

    fn record(&mut self, record: &Record) -> Json {
        let mut members = Vec::new();
        for field in &record.fields {
            if self.budget.is_spent() {
                break;
            }

            members.push((field.name.clone(), self.value(field.type_index)));
        }

        Json::Object(members)
    }

    fn union(&mut self, branches: &[usize], presentation: Presentation) -> Json {
        let schema = self.schema;
        let with_value = branches
            .iter()
            .find(|it| !schema.is_null(**it) && self.is_welcome(**it));
        let null = branches.iter().find(|it| schema.is_null(**it));
        let Some(&branch) = with_value.or(null).or(branches.first()) else {
            return Json::Null;
        };

        let value = self.value(branch);
        if matches!(presentation, Presentation::NamedBranch) && !schema.is_null(branch) {
            Json::Object(vec![(schema.model.definition(branch).name.clone(), value)])
        } else {
            value
        }
    }
}
