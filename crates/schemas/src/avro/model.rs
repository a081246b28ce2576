//! The types of a schema.

use std::collections::HashMap;

use super::defaults::DefaultValue;
use crate::json::Json;

/// The attributes to which Avro gives no meaning of its own, in their written order. Logical types are among them.
pub(super) type Properties = Vec<(String, Json)>;

/// A type with its attributes.
#[derive(Debug)]
pub struct Declaration {
    /// The full name of a named type, the canonical spelling of a reference, and otherwise the name of the kind.
    pub name: String,
    /// What the values of the type are.
    pub kind: Type,
    pub(super) doc: Option<String>,
    /// The aliases, as full names.
    pub(super) aliases: Vec<String>,
    pub(super) properties: Properties,
}

impl Declaration {
    pub(super) fn new(name: &str, kind: Type) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            doc: None,
            aliases: Vec::new(),
            properties: Vec::new(),
        }
    }

    /// An attribute such as `logicalType`. The time is linear in the number of attributes.
    #[must_use]
    pub fn property(&self, name: &str) -> Option<&Json> {
        self.properties
            .iter()
            .find(|(it, _)| it == name)
            .map(|(_, value)| value)
    }

    pub(super) fn is_named(&self) -> bool {
        matches!(self.kind, Type::Record(_) | Type::Enum(_) | Type::Fixed(_))
    }
}

/// The kind of a type. Other types are given by their indexes in the [schema](super::Schema::declarations).
#[derive(Debug)]
pub enum Type {
    /// No value.
    Null,
    /// True or false.
    Boolean,
    /// An integer of 32 bits.
    Int,
    /// An integer of 64 bits.
    Long,
    /// A floating-point number of 32 bits.
    Float,
    /// A floating-point number of 64 bits.
    Double,
    /// Any number of bytes.
    Bytes,
    /// A text.
    String,
    /// A record or an error.
    Record(Record),
    /// One of some symbols.
    Enum(Enum),
    /// A fixed number of bytes.
    Fixed(u32),
    /// Items of this type.
    Array(usize),
    /// Strings with values of this type.
    Map(usize),
    /// A value of one of these branches.
    Union(Vec<usize>),
    /// The use of a named type, which is defined at this index.
    Reference(usize),
}

impl Type {
    pub(super) fn primitive(name: &str) -> Option<Self> {
        Some(match name {
            "null" => Self::Null,
            "boolean" => Self::Boolean,
            "int" => Self::Int,
            "long" => Self::Long,
            "float" => Self::Float,
            "double" => Self::Double,
            "bytes" => Self::Bytes,
            "string" => Self::String,
            _ => return None,
        })
    }
}

/// The fields of a record.
#[derive(Debug, Default)]
pub struct Record {
    /// The fields, in their written order.
    pub fields: Vec<Field>,
    positions: HashMap<String, usize>,
    /// The number of fields without a default.
    pub(super) required_count: usize,
    pub(super) is_error: bool,
    /// False while the parser is within the record.
    pub(super) is_complete: bool,
}

impl Record {
    pub(super) fn push(&mut self, field: Field) {
        self.positions
            .entry(field.name.clone())
            .or_insert(self.fields.len());
        self.required_count += usize::from(field.written_default.is_none());
        self.fields.push(field);
    }

    /// The field with a name. Aliases do not count.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.positions
            .get(name)
            .map(|position| &self.fields[*position])
    }
}

/// A field of a record.
#[derive(Debug)]
pub struct Field {
    /// The name of the field.
    pub name: String,
    /// The index of the field's type.
    pub type_index: usize,
    /// The field's default, unless it does not fit the type.
    pub default: Option<DefaultValue>,
    pub(super) written_default: Option<Json>,
    pub(super) doc: Option<String>,
    /// The sort order. `None` stands for `ascending`.
    pub(super) order: Option<&'static str>,
    pub(super) aliases: Vec<String>,
    pub(super) properties: Properties,
}

/// The symbols of an enum.
#[derive(Debug, Default)]
pub struct Enum {
    /// The symbols, in their written order.
    pub symbols: Vec<String>,
    positions: HashMap<String, usize>,
    /// What a reader uses in place of a symbol that it does not know.
    pub(super) default: Option<String>,
}

impl Enum {
    pub(super) fn push(&mut self, symbol: &str) {
        self.positions
            .entry(symbol.to_owned())
            .or_insert(self.symbols.len());
        self.symbols.push(symbol.to_owned());
    }

    /// The position of a symbol, counted from 0.
    #[must_use]
    pub fn position(&self, symbol: &str) -> Option<usize> {
        self.positions.get(symbol).copied()
    }
}
