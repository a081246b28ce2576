//! Makes up a message, in the form that the encoder takes.

use std::collections::HashSet;

use dohle_schemas::json::Json;
use dohle_schemas::protobuf::{Field, Message, Schema, Type};

use super::shape::{Shape, is_null};
use crate::sample::{Budget, number};

/// A value of the first message. `None` if the schema has none.
pub(crate) fn sample(schema: &Schema) -> Option<Json> {
    let message = *schema.messages_at(&[0]).first()?;
    let mut sampler = Sampler {
        schema,
        budget: Budget::default(),
    };
    Some(sampler.message(message))
}

struct Sampler<'a> {
    schema: &'a Schema,
    budget: Budget<Type>,
}

impl Sampler<'_> {
    fn message(&mut self, message: &Message) -> Json {
        match Shape::of(message) {
            Shape::Object => self.fields(message),
            Shape::Any => Json::Object(Vec::new()),
            Shape::Duration => Json::from("0s"),
            Shape::FieldMask => Json::from(""),
            Shape::Timestamp => Json::from("1970-01-01T00:00:00Z"),
            Shape::Decimal => number("0"),
            Shape::Wrapper(empty) => Json::parse(empty).unwrap_or(Json::Null),
        }
    }

    fn fields(&mut self, message: &Message) -> Json {
        let mut oneofs = HashSet::new();
        let mut members = Vec::new();

        for field in &message.fields {
            if self.budget.is_spent() {
                break;
            }

            let is_recursive = self
                .schema
                .message_of(field.kind)
                .is_some_and(|it| it.full_name == message.full_name);
            let is_welcome = field.kind != Type::Unknown
                && !is_recursive
                && self.budget.has_room_for(&field.kind);
            if field.is_required || (is_welcome && field.oneof.is_none_or(|it| oneofs.insert(it))) {
                members.push((field.name.clone(), self.field(field)));
            }
        }

        Json::Object(members)
    }

    fn field(&mut self, field: &Field) -> Json {
        match self.schema.message_of(field.kind) {
            Some(entry) if entry.is_map_entry => Json::Object(Vec::new()),
            _ if field.is_repeated() => Json::Array(vec![self.value(field.kind)]),
            _ => self.value(field.kind),
        }
    }

    fn value(&mut self, kind: Type) -> Json {
        if is_null(self.schema, kind) || !self.budget.enter(kind) {
            return Json::Null;
        }

        let value = match kind {
            Type::Message(id) => self.message(self.schema.message(id)),
            Type::Enum(id) => self
                .schema
                .enumeration(id)
                .default_name()
                .map_or(Json::Null, Json::from),
            Type::Bool => Json::Bool(false),
            Type::String | Type::Bytes => Json::from(""),
            Type::Float | Type::Double => number("0.0"),
            _ => number("0"),
        };

        self.budget.leave();
        value
    }
}
