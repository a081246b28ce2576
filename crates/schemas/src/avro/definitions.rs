//! Finds the definitions of named types in a document, and says whether two of them are the same.
//!
//! Since Avro 1.12, a name may precede its definition, and a definition may be repeated. Java then prints the type
//! once, where it is first used, which older libraries need.

use std::collections::HashMap;

use super::model::{Declaration, Field, Properties, Type};
use super::names;
use crate::json::Json;

/// The first definition of each full name in a document, with the namespace around it.
#[derive(Default)]
pub(super) struct Definitions<'a>(HashMap<String, (&'a Json, String)>);

impl<'a> Definitions<'a> {
    pub(super) fn of(document: &'a Json) -> Self {
        let mut definitions = Self::default();
        definitions.collect(document, "");
        definitions
    }

    /// Removes the definition of a full name, and returns it.
    pub(super) fn take(&mut self, name: &str) -> Option<(&'a Json, String)> {
        self.0.remove(name)
    }

    /// Passes over what is malformed, which the parser reports.
    fn collect(&mut self, json: &'a Json, enclosing: &str) -> Option<()> {
        if let Json::Array(branches) = json {
            for branch in branches {
                self.collect(branch, enclosing);
            }
            return None;
        }

        let text = |attribute| json.get(attribute)?.as_str();
        match text("type")? {
            "array" => self.collect(json.get("items")?, enclosing),
            "map" => self.collect(json.get("values")?, enclosing),
            "record" | "error" | "enum" | "fixed" => {
                let name =
                    names::full(text("name")?, text("namespace").unwrap_or(enclosing)).ok()?;
                self.0
                    .entry(name.clone())
                    .or_insert_with(|| (json, enclosing.to_owned()));

                let fields = json.get("fields")?.as_array()?;
                for field_type in fields.iter().filter_map(|it| it.get("type")) {
                    self.collect(field_type, names::split(&name).0);
                }
                None
            }
            _ => None,
        }
    }
}

/// Whether two definitions of a name are equal for Java, which ignores docs and aliases. The named types within them
/// must be the very same ones.
pub(super) fn are_same(declarations: &[Declaration], first: usize, second: usize) -> bool {
    let resolved = |index: usize| match declarations[index].kind {
        Type::Reference(target) => target,
        _ => index,
    };
    let is_same_part = |first: usize, second: usize| {
        let [first, second] = [first, second].map(resolved);
        first == second
            || (!declarations[first].is_named() && are_same(declarations, first, second))
    };
    let is_same_field = |(first, second): (&Field, &Field)| {
        first.name == second.name
            && first.written_default == second.written_default
            && first.order == second.order
            && have_same_members(&first.properties, &second.properties)
            && is_same_part(first.type_index, second.type_index)
    };

    let [first, second] = [first, second].map(|index| &declarations[index]);
    let has_same_contents = match (&first.kind, &second.kind) {
        (Type::Record(first), Type::Record(second)) => {
            first.is_complete
                && first.fields.len() == second.fields.len()
                && first.fields.iter().zip(&second.fields).all(is_same_field)
        }
        (Type::Enum(first), Type::Enum(second)) => {
            first.symbols == second.symbols && first.default == second.default
        }
        (Type::Fixed(first), Type::Fixed(second)) => first == second,
        (Type::Array(first), Type::Array(second)) | (Type::Map(first), Type::Map(second)) => {
            is_same_part(*first, *second)
        }
        (Type::Union(first), Type::Union(second)) => {
            first.len() == second.len()
                && first
                    .iter()
                    .zip(second)
                    .all(|(first, second)| is_same_part(*first, *second))
        }
        _ => Type::primitive(&first.name).is_some(),
    };

    first.name == second.name
        && has_same_contents
        && have_same_members(&first.properties, &second.properties)
}

fn have_same_members(first: &Properties, second: &Properties) -> bool {
    let sorted = |properties: &Properties| {
        let mut object = Json::Object(properties.clone());
        object.sort_members();
        object
    };

    first.len() == second.len() && sorted(first) == sorted(second)
}
