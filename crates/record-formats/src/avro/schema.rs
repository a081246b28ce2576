//! Parses the JSON of an Avro schema into a list of types, which refer to each other by their indexes.

use std::collections::HashMap;

use serde_json::Value;

use crate::error::SchemaError;
use crate::schema::{DECLARATIONS_MAX, NAME_BYTES_MAX};

#[derive(Debug)]
pub(crate) struct Schema {
    types: Vec<Declaration>,
    pub(super) root: usize,
}

#[derive(Debug)]
pub(super) struct Declaration {
    /// The full name of a named type, and otherwise the name of its kind.
    pub(super) name: String,
    pub(super) kind: Type,
}

#[derive(Debug)]
pub(super) enum Type {
    Null,
    Boolean,
    /// An int or a long.
    Integer(Option<Temporal>),
    Float,
    Double,
    String,
    Bytes(Option<Binary>),
    Fixed(u64, Option<Binary>),
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Record(Vec<(String, usize)>),
    /// With more than one branch besides null, a value needs the name of its branch.
    Union {
        branches: Vec<usize>,
        is_ambiguous: bool,
    },
    /// The use of a named type.
    Reference(usize),
}

/// A logical type of integers. Times count units of which so many make a second.
#[derive(Clone, Copy, Debug)]
pub(super) enum Temporal {
    Date,
    Time(i64),
    Timestamp(i64),
    LocalTimestamp(i64),
}

/// A logical type of bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Binary {
    Decimal { scale: i64 },
    Uuid,
}

impl Schema {
    pub(crate) fn parse(text: &str, references: &[String]) -> Result<Self, SchemaError> {
        let mut parser = Parser::default();
        // serde_json limits the nesting, and thereby our recursion.
        let root = parser.declare(&serde_json::from_str(text)?, "")?;
        for reference in references {
            parser.declare(&serde_json::from_str(reference)?, "")?;
        }
        for (index, short_name) in parser.uses {
            let declaration = &mut parser.types[index];
            // As in Java, a name that is not in the current namespace may have none.
            let target = parser.named.get(&declaration.name).or_else(|| parser.named.get(&short_name));
            declaration.kind = Type::Reference(*target.ok_or(SchemaError::UndefinedType(short_name))?);
        }
        Ok(Self { types: parser.types, root })
    }

    /// The type with an index, or the one that it refers to.
    pub(super) fn get(&self, index: usize) -> &Declaration {
        match self.types[index].kind {
            Type::Reference(target) => &self.types[target],
            _ => &self.types[index],
        }
    }
}

#[derive(Default)]
struct Parser {
    types: Vec<Declaration>,
    named: HashMap<String, usize>,
    /// The references, with their names as written. They are resolved once all types are known.
    uses: Vec<(usize, String)>,
}

impl Parser {
    fn add(&mut self, name: &str, kind: Type) -> Result<usize, SchemaError> {
        if self.types.len() == DECLARATIONS_MAX {
            return Err(SchemaError::Invalid("it has too many types"));
        }
        self.types.push(Declaration { name: name.to_owned(), kind });
        Ok(self.types.len() - 1)
    }

    fn declare(&mut self, json: &Value, namespace: &str) -> Result<usize, SchemaError> {
        let name = match (json, &json["type"]) {
            (Value::Array(branches), _) => return self.declare_union(branches, namespace),
            (Value::String(name), _) | (_, Value::String(name)) => name.as_str(),
            (_, Value::Null) => return Err(SchemaError::Invalid("a type is missing")),
            (_, inner) => return self.declare(inner, namespace),
        };
        let kind = match name {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" | "long" => Type::Integer(temporal(json)),
            "float" => Type::Float,
            "double" => Type::Double,
            "string" => Type::String,
            "bytes" => Type::Bytes(binary(json)),
            "array" if json.is_object() => Type::Array(self.declare(&json["items"], namespace)?),
            "map" if json.is_object() => Type::Map(self.declare(&json["values"], namespace)?),
            "record" | "error" | "enum" | "fixed" if json.is_object() => return self.declare_named(json, namespace),
            _ => {
                let full_name = full_name(name, namespace)?;
                self.uses.push((self.types.len(), name.to_owned()));
                return self.add(&full_name, Type::Null);
            }
        };
        self.add(name, kind)
    }

    fn declare_union(&mut self, branches: &[Value], namespace: &str) -> Result<usize, SchemaError> {
        let branches = branches.iter().map(|it| self.declare(it, namespace)).collect::<Result<Vec<_>, _>>()?;
        let is_ambiguous = branches.iter().filter(|index| self.types[**index].name != "null").count() > 1;
        self.add("union", Type::Union { branches, is_ambiguous })
    }

    fn declare_named(&mut self, json: &Value, namespace: &str) -> Result<usize, SchemaError> {
        let name = full_name(&text(&json["name"])?, json["namespace"].as_str().unwrap_or(namespace))?;
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        let list = |key: &str, missing| json[key].as_array().ok_or(SchemaError::Invalid(missing));
        let kind = match json["type"].as_str() {
            Some("enum") => {
                Type::Enum(list("symbols", "an enum has no symbols")?.iter().map(text).collect::<Result<_, _>>()?)
            }
            Some("fixed") => {
                Type::Fixed(json["size"].as_u64().ok_or(SchemaError::Invalid("a fixed has no size"))?, binary(json))
            }
            _ => {
                let mut fields = Vec::new();
                for field in list("fields", "a record has no fields")? {
                    fields.push((text(&field["name"])?, self.declare(&field["type"], namespace)?));
                }
                Type::Record(fields)
            }
        };
        let index = self.add(&name, kind)?;
        self.named.entry(name).or_insert(index);
        Ok(index)
    }
}

fn text(json: &Value) -> Result<String, SchemaError> {
    json.as_str().map(str::to_owned).ok_or(SchemaError::Invalid("a name is missing"))
}

fn full_name(name: &str, namespace: &str) -> Result<String, SchemaError> {
    if name.len() + namespace.len() > NAME_BYTES_MAX {
        return Err(SchemaError::Invalid("the name of a type is too long"));
    }
    Ok(if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{namespace}.{name}")
    })
}

/// Avro's specification has readers ignore the logical types that they do not know.
fn temporal(json: &Value) -> Option<Temporal> {
    let name = json["logicalType"].as_str()?;
    if name == "date" {
        return Some(Temporal::Date);
    }
    let (kind, unit) = name.rsplit_once('-')?;
    let per_second = match unit {
        "millis" => 1_000,
        "micros" => 1_000_000,
        "nanos" => 1_000_000_000,
        _ => return None,
    };
    match kind {
        "time" => Some(Temporal::Time(per_second)),
        "timestamp" => Some(Temporal::Timestamp(per_second)),
        "local-timestamp" => Some(Temporal::LocalTimestamp(per_second)),
        _ => None,
    }
}

fn binary(json: &Value) -> Option<Binary> {
    match json["logicalType"].as_str()? {
        "decimal" => Some(Binary::Decimal { scale: json.get("scale").map_or(Some(0), Value::as_i64)? }),
        "uuid" => Some(Binary::Uuid),
        _ => None,
    }
}
