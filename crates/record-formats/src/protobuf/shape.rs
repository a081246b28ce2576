//! The well-known types, which have forms of their own in JSON.

use dohle_schemas::protobuf::{Message, Schema, Type};

/// What a message becomes in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Object,
    Any,
    Duration,
    FieldMask,
    Timestamp,
    Decimal,
    /// The value of its only field, or this JSON if it is empty.
    Wrapper(&'static str),
}

impl Shape {
    pub(super) fn of(message: &Message) -> Self {
        let full_name = &message.full_name;
        match full_name.strip_prefix("google.protobuf.") {
            Some("Any") => Self::Any,
            Some("Duration") => Self::Duration,
            Some("FieldMask") => Self::FieldMask,
            Some("Timestamp") => Self::Timestamp,
            Some("BoolValue") => Self::Wrapper("false"),
            Some("BytesValue" | "StringValue") => Self::Wrapper("\"\""),
            Some("DoubleValue" | "FloatValue") => Self::Wrapper("0.0"),
            Some("Int32Value" | "UInt32Value") => Self::Wrapper("0"),
            Some("Int64Value" | "UInt64Value") => Self::Wrapper("\"0\""),
            Some("Struct") => Self::Wrapper("{}"),
            Some("ListValue") => Self::Wrapper("[]"),
            Some("Value") => Self::Wrapper("null"),
            None if full_name == "confluent.type.Decimal" => Self::Decimal,
            _ => Self::Object,
        }
    }
}

/// Whether a type is the enum whose only value is `null` in JSON.
pub(super) fn is_null(schema: &Schema, kind: Type) -> bool {
    matches!(kind, Type::Enum(id) if schema.enumeration(id).full_name == "google.protobuf.NullValue")
}

/// The message that the URL in an `Any` names.
pub(super) fn message_of_url<'a>(schema: &'a Schema, url: &str) -> Option<&'a Message> {
    schema.message_named(url.rsplit('/').next()?)
}
