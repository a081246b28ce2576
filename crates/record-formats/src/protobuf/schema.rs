//! Joins the files of a Protobuf schema, and resolves the names of their types.

use std::collections::{BTreeMap, HashMap};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::declarations::{self, Scope};
use super::{built_in, descriptor, source};
use crate::error::SchemaError;
use crate::schema::{DECLARATIONS_MAX, NAME_BYTES_MAX};

/// The name of each scalar type, and its number in descriptors.
pub(super) const SCALARS: [(&str, u64, Type); 15] = [
    ("double", 1, Type::Double),
    ("float", 2, Type::Float),
    ("int64", 3, Type::Int64),
    ("uint64", 4, Type::Uint64),
    ("int32", 5, Type::Int32),
    ("fixed64", 6, Type::Fixed64),
    ("fixed32", 7, Type::Fixed32),
    ("bool", 8, Type::Bool),
    ("string", 9, Type::String),
    ("bytes", 12, Type::Bytes),
    ("uint32", 13, Type::Uint32),
    ("sfixed32", 15, Type::Sfixed32),
    ("sfixed64", 16, Type::Sfixed64),
    ("sint32", 17, Type::Sint32),
    ("sint64", 18, Type::Sint64),
];

/// A name is looked up once for each part of its scope.
const NAME_PARTS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Schema {
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<BTreeMap<i64, String>>,
    /// The top-level messages of the schema's own file.
    roots: Vec<usize>,
    /// By full names, which begin with a dot. The first declaration of a name counts.
    types: HashMap<String, Type>,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) fields: BTreeMap<u64, Field>,
    /// The numbers of the fields that have a value even if a message leaves them out, in ascending order.
    pub(super) defaults: Vec<u64>,
    pub(super) shape: Shape,
    nested: Vec<usize>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) kind: Type,
    pub(super) is_repeated: bool,
    has_default: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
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
    Any,
    Duration,
    FieldMask,
    Timestamp,
    Decimal,
    /// The value of its only field, or this JSON if it is empty.
    Wrapper(&'static str),
}

impl Shape {
    fn of(full_name: &str) -> Self {
        match full_name.strip_prefix(".google.protobuf.") {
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
            None if full_name == ".confluent.type.Decimal" => Self::Decimal,
            _ => Self::Object,
        }
    }
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[String]) -> Result<Self, SchemaError> {
        let mut linker = Linker::default();
        linker.schema.roots = linker.add_file(text)?;
        for file in references.iter().map(String::as_str).chain(built_in::FILES) {
            linker.add_file(file)?;
        }
        Ok(linker.link())
    }

    /// The message that the URL in an `Any` names.
    pub(super) fn message_named(&self, url: &str) -> Option<&Message> {
        match self.types.get(&format!(".{}", url.rsplit('/').next()?))? {
            Type::Message(index) => Some(&self.messages[*index]),
            _ => None,
        }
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
    /// That of the file which is being added.
    has_implicit_presence: bool,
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
        self.has_implicit_presence = file.has_implicit_presence;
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
            self.schema.types.entry(name).or_insert(kind);
            // Of the aliases of a number, the first is its name.
            self.schema.enums.push(declared.values.into_iter().rev().collect());
        }
        messages.into_iter().map(|message| self.add_message(scope, message)).collect()
    }

    fn add_message(&mut self, scope: &str, mut message: Scope) -> Result<usize, SchemaError> {
        self.count(1 + message.fields.len())?;
        let name = full_name(scope, &message.name)?;
        let nested = self.add_nested(&name, message.messages, message.enums)?;
        let shape = if message.is_map_entry { Shape::MapEntry } else { Shape::of(&name) };
        let index = self.schema.messages.len();
        self.schema.messages.push(Message { fields: BTreeMap::new(), defaults: Vec::new(), shape, nested });
        self.schema.types.entry(name.clone()).or_insert(Type::Message(index));
        for field in &mut message.fields {
            field.has_implicit_presence.get_or_insert(self.has_implicit_presence);
        }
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
            for declarations::Field { name, number, type_name, is_repeated, has_implicit_presence } in fields {
                let kind = resolve(&self.schema.types, &scope, &type_name);
                // A type that is not declared may be a message, and those have no default.
                let is_scalar = !matches!(kind, Type::Message(_) | Type::Unknown);
                let has_default = is_repeated || (is_scalar && has_implicit_presence == Some(true));
                message.fields.insert(number, Field { name, kind, is_repeated, has_default });
            }
            message.defaults =
                message.fields.iter().filter(|(_, it)| it.has_default).map(|(number, _)| *number).collect();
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
