//! Joins the files of a Protobuf schema, and resolves the names of their types.

use std::collections::{BTreeMap, HashMap};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::declarations::{self, Scope};
use super::{descriptor, source};
use crate::error::SchemaError;
use crate::schema::{DECLARATIONS_MAX, NAME_BYTES_MAX};

/// The name of each scalar type, and its number in descriptors.
pub(super) const SCALARS: [(&str, u64, Type); 15] = [
    ("double", 1, Type::Double),
    ("float", 2, Type::Float),
    ("int64", 3, Type::Int64),
    ("uint64", 4, Type::Uint),
    ("int32", 5, Type::Int32),
    ("fixed64", 6, Type::Fixed64),
    ("fixed32", 7, Type::Fixed32),
    ("bool", 8, Type::Bool),
    ("string", 9, Type::String),
    ("bytes", 12, Type::Bytes),
    ("uint32", 13, Type::Uint),
    ("sfixed32", 15, Type::Sfixed32),
    ("sfixed64", 16, Type::Sfixed64),
    ("sint32", 17, Type::Sint),
    ("sint64", 18, Type::Sint),
];

/// The common types that registries do not list among the references of a schema.
const BUILT_IN: [&str; 3] = [
    "package google.protobuf;
     message Any { string type_url = 1; bytes value = 2; }
     message Duration { int64 seconds = 1; int32 nanos = 2; }
     message Empty {}
     message FieldMask { repeated string paths = 1; }
     message Timestamp { int64 seconds = 1; int32 nanos = 2; }
     message BoolValue { bool value = 1; }
     message BytesValue { bytes value = 1; }
     message DoubleValue { double value = 1; }
     message FloatValue { float value = 1; }
     message Int32Value { int32 value = 1; }
     message Int64Value { int64 value = 1; }
     message StringValue { string value = 1; }
     message UInt32Value { uint32 value = 1; }
     message UInt64Value { uint64 value = 1; }
     message Struct { map<string, Value> fields = 1; }
     message ListValue { repeated Value values = 1; }
     message Value { double number_value = 2; string string_value = 3; bool bool_value = 4;
                     Struct struct_value = 5; ListValue list_value = 6; NullValue null_value = 1; }
     enum NullValue { NULL_VALUE = 0; }",
    "package google.type;
     message Date { int32 year = 1; int32 month = 2; int32 day = 3; }
     message Decimal { string value = 1; }
     message LatLng { double latitude = 1; double longitude = 2; }
     message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }
     message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    "package confluent.type;
     message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
];

/// A name is looked up once for each part of its scope.
const NAME_PARTS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Schema {
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<BTreeMap<i64, String>>,
    /// The top-level messages of the schema's own file.
    roots: Vec<usize>,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) fields: BTreeMap<u64, Field>,
    pub(super) shape: Shape,
    nested: Vec<usize>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) kind: Type,
    pub(super) is_repeated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Double,
    Float,
    Int32,
    Int64,
    Uint,
    Sint,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
    /// The only value of `google.protobuf.NullValue`.
    Null,
    Enum(usize),
    Message(usize),
    /// A type that no file declares.
    Unknown,
}

/// What a message becomes in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Object,
    MapEntry,
    Timestamp,
    Decimal,
    /// The value of its only field, or this JSON if it is empty.
    Wrapper(&'static str),
}

impl Shape {
    fn of(full_name: &str) -> Self {
        match full_name.strip_prefix(".google.protobuf.") {
            Some("Timestamp") => Self::Timestamp,
            Some("BoolValue") => Self::Wrapper("false"),
            Some("BytesValue" | "StringValue") => Self::Wrapper("\"\""),
            Some("DoubleValue" | "FloatValue") => Self::Wrapper("0.0"),
            Some("Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value") => Self::Wrapper("0"),
            Some("Struct") => Self::Wrapper("{}"),
            Some("ListValue") => Self::Wrapper("[]"),
            Some("Value") => Self::Wrapper("null"),
            None if full_name == ".confluent.type.Decimal" => Self::Decimal,
            _ => Self::Object,
        }
    }
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[String]) -> Result<Self, SchemaError> {
        let mut linker = Linker::default();
        linker.schema.roots = linker.add_file(text)?;
        for file in references.iter().map(String::as_str).chain(BUILT_IN) {
            linker.add_file(file)?;
        }
        Ok(linker.link())
    }

    /// The message at a path of message indexes.
    pub(super) fn message_at(&self, indexes: &[usize]) -> Option<&Message> {
        let (first, rest) = indexes.split_first()?;
        let root = &self.messages[*self.roots.get(*first)?];
        rest.iter().try_fold(root, |outer, index| Some(&self.messages[*outer.nested.get(*index)?]))
    }
}

#[derive(Default)]
struct Linker {
    schema: Schema,
    /// By full names, which begin with a dot. The first declaration of a name counts.
    types: HashMap<String, Type>,
    /// The full name and the fields of each message.
    unresolved: Vec<(String, Vec<declarations::Field>)>,
    declaration_count: usize,
}

impl Linker {
    /// Returns the top-level messages.
    fn add_file(&mut self, text: &str) -> Result<Vec<usize>, SchemaError> {
        // No source is valid Base64, because each declaration has a brace or a semicolon.
        let file = match STANDARD.decode(text) {
            Ok(bytes) => descriptor::parse(&bytes)?,
            Err(_) => source::parse(text)?,
        };
        let package = if file.name.is_empty() { String::new() } else { full_name("", &file.name)? };
        self.add_nested(&package, file.messages, file.enums)
    }

    fn add_nested(
        &mut self,
        scope: &str,
        messages: Vec<Scope>,
        enums: Vec<declarations::Enum>,
    ) -> Result<Vec<usize>, SchemaError> {
        for declared in enums {
            self.count(1 + declared.values.len())?;
            let name = full_name(scope, &declared.name)?;
            let kind =
                if name == ".google.protobuf.NullValue" { Type::Null } else { Type::Enum(self.schema.enums.len()) };
            self.types.entry(name).or_insert(kind);
            // Of the aliases of a number, the first is its name.
            self.schema.enums.push(declared.values.into_iter().rev().collect());
        }
        messages.into_iter().map(|message| self.add_message(scope, message)).collect()
    }

    fn add_message(&mut self, scope: &str, message: Scope) -> Result<usize, SchemaError> {
        self.count(1 + message.fields.len())?;
        let name = full_name(scope, &message.name)?;
        let nested = self.add_nested(&name, message.messages, message.enums)?;
        let shape = if message.is_map_entry { Shape::MapEntry } else { Shape::of(&name) };
        let index = self.schema.messages.len();
        self.schema.messages.push(Message { fields: BTreeMap::new(), shape, nested });
        self.types.entry(name.clone()).or_insert(Type::Message(index));
        self.unresolved.push((name, message.fields));
        Ok(index)
    }

    fn count(&mut self, declarations: usize) -> Result<(), SchemaError> {
        self.declaration_count += declarations;
        if self.declaration_count > DECLARATIONS_MAX {
            return Err(SchemaError::Invalid("it has too many declarations"));
        }
        Ok(())
    }

    fn link(mut self) -> Schema {
        for (message, (scope, fields)) in self.schema.messages.iter_mut().zip(self.unresolved) {
            for declarations::Field { name, number, type_name, is_repeated } in fields {
                let kind = resolve(&self.types, &scope, &type_name);
                message.fields.insert(number, Field { name, kind, is_repeated });
            }
        }
        self.schema
    }
}

fn full_name(scope: &str, name: &str) -> Result<String, SchemaError> {
    let full_name = format!("{scope}.{name}");
    if full_name.len() > NAME_BYTES_MAX || full_name.matches('.').count() > NAME_PARTS_MAX {
        return Err(SchemaError::Invalid("the name of a type is too long"));
    }
    Ok(full_name)
}

/// Looks for a name from the innermost scope outwards.
fn resolve(types: &HashMap<String, Type>, scope: &str, name: &str) -> Type {
    if let Some((.., scalar)) = SCALARS.iter().find(|(scalar_name, ..)| *scalar_name == name) {
        return *scalar;
    }
    let mut scopes = std::iter::successors(Some(scope), |scope| Some(scope.rsplit_once('.')?.0));
    let found =
        if name.starts_with('.') { types.get(name) } else { scopes.find_map(|it| types.get(&format!("{it}.{name}"))) };
    found.copied().unwrap_or(Type::Unknown)
}
