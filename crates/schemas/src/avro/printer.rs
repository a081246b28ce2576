//! The texts of a schema.
//!
//! Each type is printed where it was written, so the recursion is no deeper than that of the parser.

use std::collections::{HashSet, VecDeque};

use super::model::{Declaration, Field, Properties, Type};
use super::{Schema, logical_types, names};
use crate::json::Json;

/// What Java's `Schema.toString` gives.
pub(super) fn canonical_text(schema: &Schema) -> String {
    Printer::new(schema, Form::Canonical)
        .declaration(schema.root, "")
        .to_string()
}

/// What Confluent's `AvroSchema.normalize` gives.
pub(super) fn normalized_text(schema: &Schema) -> String {
    Printer::new(schema, Form::Normalized)
        .declaration(schema.root, "")
        .to_string()
}

/// The root, and then each named type that it reaches, on a line of its own. So it does not matter where a type is
/// defined, and a long chain of them needs no recursion.
pub(super) fn lookup_text(schema: &Schema) -> String {
    let mut printer = Printer::new(schema, Form::Lookup);
    let mut text = printer.declaration(schema.root, "").to_string();
    while let Some(index) = printer.pending.pop_front() {
        text.push('\n');
        text.push_str(&printer.named(&schema.declarations[index], "").to_string());
    }

    text
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Canonical,
    Normalized,
    Lookup,
}

struct Printer<'a> {
    schema: &'a Schema,
    form: Form,
    /// The named types that a lookup text has mentioned.
    mentioned: HashSet<usize>,
    /// The mentioned types that it has yet to define.
    pending: VecDeque<usize>,
}

type Members = Vec<(String, Json)>;

fn member(name: &str, value: impl Into<Json>) -> (String, Json) {
    (name.to_owned(), value.into())
}

fn strings(texts: &[String]) -> Json {
    Json::Array(texts.iter().cloned().map(Json::String).collect())
}

impl<'a> Printer<'a> {
    fn new(schema: &'a Schema, form: Form) -> Self {
        Self {
            schema,
            form,
            mentioned: HashSet::new(),
            pending: VecDeque::new(),
        }
    }

    fn declaration(&mut self, index: usize, namespace: &str) -> Json {
        let schema = self.schema;
        if self.form == Form::Lookup && schema.definition(index).is_named() {
            return self.mention(schema.resolve(index));
        }

        let declaration = &schema.declarations[index];
        let mut members = vec![member("type", declaration.name.as_str())];

        match &declaration.kind {
            Type::Record(_) | Type::Enum(_) | Type::Fixed(_) => {
                return self.named(declaration, namespace);
            }
            Type::Union(branches) => {
                return Json::Array(
                    branches
                        .iter()
                        .map(|it| self.declaration(*it, namespace))
                        .collect(),
                );
            }
            Type::Array(items) => {
                members.push(member("items", self.declaration(*items, namespace)))
            }
            Type::Map(values) => {
                members.push(member("values", self.declaration(*values, namespace)))
            }
            _ if declaration.properties.is_empty() => return Json::from(declaration.name.as_str()),
            _ => {}
        }

        members.extend(self.type_properties(declaration));
        Json::Object(members)
    }

    fn mention(&mut self, index: usize) -> Json {
        if self.mentioned.insert(index) {
            self.pending.push_back(index);
        }
        Json::from(self.schema.declarations[index].name.as_str())
    }

    fn named(&mut self, declaration: &Declaration, enclosing: &str) -> Json {
        let (namespace, name) = names::split(&declaration.name);
        let mut members = vec![
            member("type", self.keyword(&declaration.kind)),
            member("name", name),
        ];

        if namespace != enclosing {
            members.push(member("namespace", namespace));
        }

        members.extend(self.type_doc(declaration.doc.as_deref()));

        match &declaration.kind {
            Type::Record(record) => {
                let fields = record
                    .fields
                    .iter()
                    .map(|it| self.field(it, namespace))
                    .collect();
                members.push(member("fields", Json::Array(fields)));
            }
            Type::Enum(symbols) => {
                members.push(member("symbols", strings(&symbols.symbols)));
                members.extend(symbols.default.as_deref().map(|it| member("default", it)));
            }
            Type::Fixed(size) => members.push(member("size", Json::Number(size.to_string()))),
            _ => {}
        }

        members.extend(self.type_properties(declaration));
        members.extend(self.aliases(&declaration.aliases, |alias| {
            alias_spelling(alias, namespace)
        }));

        Json::Object(members)
    }

    fn keyword(&self, kind: &Type) -> &'static str {
        match kind {
            Type::Enum(_) => "enum",
            Type::Fixed(_) => "fixed",
            Type::Record(record) if record.is_error && self.form != Form::Normalized => "error",
            _ => "record",
        }
    }

    fn field(&mut self, field: &Field, namespace: &str) -> Json {
        let field_type = self.declaration(field.type_index, namespace);
        let mut members = vec![
            member("name", field.name.as_str()),
            member("type", field_type),
        ];
        members.extend(field.doc.as_deref().map(|it| member("doc", it)));
        members.extend(self.default(field).map(|it| member("default", it)));
        members.extend(field.order.map(|it| member("order", it)));
        members.extend(self.aliases(&field.aliases, str::to_owned));
        members.extend(self.properties(&field.properties));

        Json::Object(members)
    }

    /// The normalised text drops an empty doc of a type, but not that of a field.
    fn type_doc(&self, doc: Option<&str>) -> Option<(String, Json)> {
        let is_dropped = self.form == Form::Normalized && doc == Some("");
        if is_dropped {
            return None;
        }

        doc.map(|it| member("doc", it))
    }

    fn default(&self, field: &Field) -> Option<Json> {
        let mut json = match (&field.default, self.form) {
            (Some(value), Form::Normalized) => value.to_json(),
            _ => field.written_default.clone()?,
        };

        if self.form != Form::Canonical {
            json.sort_members();
        }

        Some(json)
    }

    fn aliases(
        &self,
        aliases: &[String],
        spelling: impl Fn(&str) -> String,
    ) -> Option<(String, Json)> {
        let mut aliases: Vec<&str> = aliases.iter().map(String::as_str).collect();

        if self.form != Form::Canonical {
            aliases.sort_by(|left, right| left.encode_utf16().cmp(right.encode_utf16()));
        }

        let spelled: Vec<Json> = aliases
            .into_iter()
            .map(|it| Json::String(spelling(it)))
            .collect();
        (!spelled.is_empty()).then(|| member("aliases", Json::Array(spelled)))
    }

    fn type_properties(&self, declaration: &Declaration) -> Members {
        let mut others = self.properties(&declaration.properties);

        if self.form != Form::Normalized {
            return others;
        }

        let mut members = logical_types::attributes(declaration);
        others.retain(|(name, _)| members.iter().all(|(it, _)| it != name));
        members.extend(others);
        members
    }

    fn properties(&self, properties: &Properties) -> Members {
        let mut members = properties.clone();

        if self.form != Form::Canonical {
            members.sort_by(|(left, _), (right, _)| left.encode_utf16().cmp(right.encode_utf16()));
            members
                .iter_mut()
                .for_each(|(_, value)| value.sort_members());
        }

        members
    }
}

fn alias_spelling(alias: &str, namespace: &str) -> String {
    // Java drops this dot, which moves the alias into the namespace of its type when the text is read again.
    let needs_dot = !alias.contains('.') && !namespace.is_empty();
    if needs_dot {
        format!(".{alias}")
    } else {
        names::relative(alias, namespace).to_owned()
    }
}
