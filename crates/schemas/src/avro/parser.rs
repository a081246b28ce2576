//! Turns the JSON of a schema and of its references into declarations.
//!
//! A type is declared where it is first used. The recursion follows the nesting of the text that this gives, which has
//! a limit.

use std::collections::{HashMap, HashSet};

use super::defaults::{DefaultValue, Matcher};
use super::definitions::{self, Definitions};
use super::model::{Declaration, Enum, Field, Properties, Record, Type};
use super::{Schema, names, numbers};
use crate::json::Json;
use crate::limits::{DECLARATIONS_MAX, DEPTH_MAX, STEPS_MAX};
use crate::{Effort, Reference, SchemaError, Strictness};

/// The attributes that Java drops from any type that has no use for them.
const TYPE_ATTRIBUTES: [&str; 10] = [
    "type",
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "symbols",
    "size",
    "items",
    "values",
];
const FIELD_ATTRIBUTES: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];

pub(super) fn parse(
    text: &str,
    references: &[Reference<'_>],
    strictness: Strictness,
) -> Result<Schema, SchemaError> {
    let in_reference = |name: &str, error| match error {
        SchemaError::TooLarge { .. } => error,
        _ => SchemaError::Invalid(format!("in the reference {name:.200}: {error}")),
    };

    let mut seen = HashSet::new();
    let mut referenced = Vec::new();
    // Several paths may lead to one reference.
    for Reference { name, text } in references.iter().filter(|it| seen.insert(it.name)) {
        let json = Json::parse(text).map_err(|error| in_reference(name, error))?;
        referenced.push((name, json));
    }

    let document = Json::parse(text)?;
    let mut parser = Parser {
        strictness,
        declarations: Vec::new(),
        named: HashMap::new(),
        definitions: Definitions::default(),
        moved: HashMap::new(),
        early_uses: Vec::new(),
        depth: 0,
        count: 0,
        effort: Effort::default(),
    };

    for (name, json) in &referenced {
        parser
            .document(json)
            .map_err(|error| in_reference(name, error))?;
    }

    let root = parser.document(&document)?;
    parser.resolve_early_uses()?;
    Ok(Schema {
        declarations: parser.declarations,
        root,
    })
}

struct Parser<'a> {
    strictness: Strictness,
    declarations: Vec<Declaration>,
    /// The indexes of the definitions, by their full names.
    named: HashMap<String, usize>,
    /// The definitions in the present document.
    definitions: Definitions<'a>,
    /// The indexes of the definitions that were declared at an earlier use, by their places in memory.
    moved: HashMap<*const Json, usize>,
    /// The uses of types that a later document of a stored schema may define, with their enclosing namespaces.
    early_uses: Vec<(usize, String)>,
    /// The levels of JSON around the type that is being declared.
    depth: usize,
    /// The types, fields, symbols and aliases so far.
    count: usize,
    /// The effort that is left for all defaults together.
    effort: Effort,
}

impl<'a> Parser<'a> {
    fn document(&mut self, json: &'a Json) -> Result<usize, SchemaError> {
        self.definitions = Definitions::of(json);
        self.declare(json, "")
    }

    /// Refuses a new schema that breaks a rule. A stored one passes.
    fn demand(&self, is_kept: bool, problem: impl FnOnce() -> String) -> Result<(), SchemaError> {
        if is_kept || self.strictness == Strictness::Stored {
            Ok(())
        } else {
            Err(SchemaError::Invalid(problem()))
        }
    }

    fn check_name(&self, name: &str, role: &str) -> Result<(), SchemaError> {
        names::check_length(name)?;
        self.demand(names::is_valid(name), || {
            format!("\"{name}\" is no valid {role}: use letters, digits and underscores, and do not begin with a digit")
        })
    }

    fn count_one(&mut self) -> Result<(), SchemaError> {
        self.count += 1;

        if self.count > DECLARATIONS_MAX {
            return Err(SchemaError::TooLarge {
                limit: DECLARATIONS_MAX,
                unit: "types, fields, symbols and aliases",
            });
        }

        Ok(())
    }

    fn add(&mut self, name: &str, kind: Type) -> Result<usize, SchemaError> {
        self.count_one()?;
        self.declarations.push(Declaration::new(name, kind));
        Ok(self.declarations.len() - 1)
    }

    fn declare(&mut self, json: &Json, namespace: &str) -> Result<usize, SchemaError> {
        if let Some(target) = self.moved.get(&std::ptr::from_ref(json)).copied() {
            return self.refer_to(target, namespace);
        }

        if self.depth > DEPTH_MAX {
            return Err(SchemaError::TooLarge {
                limit: DEPTH_MAX,
                unit: "levels of nesting once each type is defined at its first use",
            });
        }

        // The types of a record are within its list of fields, and within a field.
        let levels = match json {
            Json::String(_) => 0,
            _ if json.get("fields").is_some() && text(json, "name").is_some() => 3,
            _ => 1,
        };

        self.depth += levels;
        let declared = match json {
            Json::String(name) => self.declare_use(name, namespace),
            Json::Array(branches) => self.declare_union(branches, namespace),
            Json::Object(_) => self.declare_object(json, namespace),
            _ => Err(SchemaError::Invalid(format!(
                "a type must be a string, an object or an array, not {json}"
            ))),
        };
        self.depth -= levels;

        declared
    }

    fn declare_object(&mut self, json: &Json, namespace: &str) -> Result<usize, SchemaError> {
        let inner = required(json, "type", "a type")?;
        let Some(name) = inner.as_str() else {
            self.demand(false, || {
                "the \"type\" within a type must be a string: remove the outer object".to_owned()
            })?;
            return self.declare(inner, namespace);
        };

        let kind = match (name, Type::primitive(name)) {
            (_, Some(primitive)) => primitive,
            ("array", _) => {
                Type::Array(self.declare(required(json, "items", "an array")?, namespace)?)
            }
            ("map", _) => Type::Map(self.declare(required(json, "values", "a map")?, namespace)?),
            ("record" | "error" | "enum" | "fixed", _) => {
                return self.declare_named(json, name, namespace);
            }
            _ => return self.declare_use(name, namespace),
        };

        let index = self.add(name, kind)?;
        self.declarations[index].properties = properties(json, &TYPE_ATTRIBUTES);
        Ok(index)
    }

    fn declare_use(&mut self, name: &str, namespace: &str) -> Result<usize, SchemaError> {
        if let Some(primitive) = Type::primitive(name) {
            return self.add(name, primitive);
        }

        if let Some(target) = self.find(name, namespace)? {
            return self.refer_to(target, namespace);
        }

        let later = self.definitions.take(&names::full(name, namespace)?);
        if let Some((json, enclosing)) = later.or_else(|| self.definitions.take(name)) {
            let index = self.declare(json, &enclosing)?;
            self.moved.insert(json, index);
            return Ok(index);
        }

        if self.strictness != Strictness::Stored {
            return Err(SchemaError::UndefinedType(name.to_owned()));
        }

        // Until it is resolved, it refers to itself, which no default fits.
        let index = self.declarations.len();
        self.early_uses.push((index, namespace.to_owned()));
        self.add(name, Type::Reference(index))
    }

    /// Adds a use of the named type that is defined at `target`.
    fn refer_to(&mut self, target: usize, namespace: &str) -> Result<usize, SchemaError> {
        let full_name = &self.declarations[target].name;
        let short = names::relative(full_name, namespace);

        // Java drops the dot of ".Name" even if the name then means a type of the enclosing namespace.
        let is_hidden = self.find(short, namespace)? != Some(target);
        let spelling = match (is_hidden, full_name.contains('.')) {
            (false, _) => short.to_owned(),
            (true, true) => full_name.clone(),
            (true, false) => format!(".{full_name}"),
        };

        self.add(&spelling, Type::Reference(target))
    }

    /// Looks up a name. As in Java, a name that the enclosing namespace lacks may be in the null namespace.
    fn find(&self, name: &str, namespace: &str) -> Result<Option<usize>, SchemaError> {
        let full_name = names::full(name, namespace)?;
        Ok(self
            .named
            .get(&full_name)
            .or_else(|| self.named.get(name))
            .copied())
    }

    fn resolve_early_uses(&mut self) -> Result<(), SchemaError> {
        for (index, namespace) in std::mem::take(&mut self.early_uses) {
            let name = &self.declarations[index].name;
            let target = self
                .find(name, &namespace)?
                .ok_or_else(|| SchemaError::UndefinedType(name.clone()))?;
            self.declarations[index].kind = Type::Reference(target);
        }

        Ok(())
    }

    fn declare_union(&mut self, items: &[Json], namespace: &str) -> Result<usize, SchemaError> {
        let mut branches = Vec::new();
        for item in items {
            branches.push(self.declare(item, namespace)?);
        }

        self.check_branches(&branches)?;
        self.add("union", Type::Union(branches))
    }

    fn check_branches(&self, branches: &[usize]) -> Result<(), SchemaError> {
        let mut seen = HashSet::new();
        for branch in branches {
            let definition = self.definition(*branch);
            let is_union = matches!(definition.kind, Type::Union(_));
            self.demand(!is_union, || {
                "a union contains another union: merge their branches".to_owned()
            })?;
            self.demand(seen.insert(&definition.name), || {
                format!("a union has two branches {}", definition.name)
            })?;
        }

        Ok(())
    }

    fn definition(&self, index: usize) -> &Declaration {
        match self.declarations[index].kind {
            Type::Reference(target) => &self.declarations[target],
            _ => &self.declarations[index],
        }
    }

    fn declare_named(
        &mut self,
        json: &Json,
        keyword: &str,
        enclosing: &str,
    ) -> Result<usize, SchemaError> {
        let index = self.define_name(json, keyword, enclosing)?;
        let name = self.declarations[index].name.clone();
        self.declarations[index].kind = match keyword {
            "enum" => Type::Enum(self.symbols(json, &name)?),
            "fixed" => Type::Fixed(size(json, &name)?),
            _ => Type::Record(self.record(json, keyword, &name)?),
        };

        let first = self.named[&name];
        if first == index {
            return Ok(index);
        }
        if definitions::are_same(&self.declarations, first, index) {
            return self.refer_to(first, enclosing);
        }

        self.demand(false, || {
            format!("the type {name} has two different definitions, here or in a reference: rename one of them")
        })?;
        self.named.insert(name, index);

        Ok(index)
    }

    /// Adds a named type without its contents, so that these can refer to it.
    fn define_name(
        &mut self,
        json: &Json,
        keyword: &str,
        enclosing: &str,
    ) -> Result<usize, SchemaError> {
        let written =
            text(json, "name").ok_or_else(|| missing(&format!("a type \"{keyword}\""), "name"))?;
        let name = names::full(written, text(json, "namespace").unwrap_or(enclosing))?;
        let (namespace, simple_name) = names::split(&name);
        self.check_name(simple_name, "name of a type")?;

        if Type::primitive(&name).is_some() {
            return Err(SchemaError::Invalid(format!(
                "a type cannot have the name of the primitive type {name}"
            )));
        }

        let mut aliases = Vec::new();
        for alias in self.aliases(json, &name)? {
            self.check_name(names::simple(&alias), "alias of a type")?;
            aliases.push(names::full(&alias, namespace)?);
        }

        let mut properties = properties(json, &TYPE_ATTRIBUTES);

        if keyword == "enum" {
            properties.retain(|(it, _)| it != "default");
        }

        let index = self.add(&name, Type::Record(Record::default()))?;
        let declaration = &mut self.declarations[index];
        declaration.doc = text(json, "doc").map(str::to_owned);
        declaration.aliases = distinct(aliases);
        declaration.properties = properties;
        self.named.entry(name).or_insert(index);

        Ok(index)
    }

    fn aliases(&mut self, json: &Json, owner: &str) -> Result<Vec<String>, SchemaError> {
        let Some(written) = json.get("aliases") else {
            return Ok(Vec::new());
        };

        let is_list = written
            .as_array()
            .is_some_and(|items| items.iter().all(|it| it.as_str().is_some()));
        self.demand(is_list, || {
            format!("the aliases of {owner} must be an array of strings")
        })?;

        let mut aliases = Vec::new();
        for alias in written
            .as_array()
            .unwrap_or_default()
            .iter()
            .filter_map(Json::as_str)
        {
            self.count_one()?;
            names::check_length(alias)?;
            aliases.push(alias.to_owned());
        }

        Ok(distinct(aliases))
    }

    fn symbols(&mut self, json: &Json, name: &str) -> Result<Enum, SchemaError> {
        let malformed = || {
            SchemaError::Invalid(format!(
                "the enum {name} needs \"symbols\", an array of strings"
            ))
        };

        let mut symbols = Enum::default();
        for item in json
            .get("symbols")
            .and_then(Json::as_array)
            .ok_or_else(malformed)?
        {
            let symbol = item.as_str().ok_or_else(malformed)?;
            self.count_one()?;
            self.check_name(symbol, "symbol")?;
            self.demand(symbols.position(symbol).is_none(), || {
                format!("the enum {name} has two symbols {symbol}")
            })?;
            symbols.push(symbol);
        }

        if let Some(default) = text(json, "default") {
            names::check_length(default)?;

            let is_symbol = symbols.position(default).is_some();
            self.demand(is_symbol, || {
                format!("the default \"{default}\" of the enum {name} is none of its symbols")
            })?;
            symbols.default = Some(default.to_owned());
        }

        Ok(symbols)
    }

    fn record(&mut self, json: &Json, keyword: &str, name: &str) -> Result<Record, SchemaError> {
        let malformed =
            || SchemaError::Invalid(format!("the record {name} needs \"fields\", an array"));
        let mut record = Record::default();
        for item in json
            .get("fields")
            .and_then(Json::as_array)
            .ok_or_else(malformed)?
        {
            let written_type = item
                .get("type")
                .ok_or_else(|| missing(&format!("a field of {name}"), "type"))?;
            let type_index = self.declare(written_type, names::split(name).0)?;
            self.add_field(&mut record, name, item, type_index)?;
        }

        record.is_error = keyword == "error";
        record.is_complete = true;
        Ok(record)
    }

    fn add_field(
        &mut self,
        record: &mut Record,
        owner: &str,
        json: &Json,
        type_index: usize,
    ) -> Result<(), SchemaError> {
        let name =
            text(json, "name").ok_or_else(|| missing(&format!("a field of {owner}"), "name"))?;
        self.count_one()?;
        self.check_name(name, "name of a field")?;
        self.demand(record.field(name).is_none(), || {
            format!("the record {owner} has two fields {name}")
        })?;

        let path = format!("{owner}.{name}");
        let written_default = json
            .get("default")
            .map(|it| self.respelled_default(it, type_index));
        let default = match &written_default {
            Some(written) => self.default(written, type_index, &path)?,
            None => None,
        };
        record.push(Field {
            name: name.to_owned(),
            type_index,
            default,
            written_default,
            doc: text(json, "doc").map(str::to_owned),
            order: self.order(json, &path)?,
            aliases: self.aliases(json, &path)?,
            properties: properties(json, &FIELD_ATTRIBUTES),
        });

        Ok(())
    }

    fn respelled_default(&self, json: &Json, type_index: usize) -> Json {
        let is_floating = matches!(
            self.declarations[type_index].kind,
            Type::Float | Type::Double
        );
        let number = if is_floating {
            json.as_str().and_then(numbers::in_string)
        } else {
            None
        };
        number.map_or_else(|| numbers::respelled(json), numbers::double)
    }

    fn default(
        &mut self,
        json: &Json,
        type_index: usize,
        path: &str,
    ) -> Result<Option<DefaultValue>, SchemaError> {
        let mut matcher = Matcher {
            declarations: &self.declarations,
            effort: &mut self.effort,
        };
        let value = match matcher.field(type_index, json) {
            Ok(value) => value,
            Err(_) if self.strictness == Strictness::Stored => None,
            Err(_) => {
                let unit = "steps, or too many levels, in the check of its defaults";
                return Err(SchemaError::TooLarge {
                    limit: STEPS_MAX as usize,
                    unit,
                });
            }
        };

        let is_accepted = value.is_some() || self.strictness == Strictness::NewWithAnyDefaults;
        self.demand(is_accepted, || {
            let type_name = &self.definition(type_index).name;
            format!(
                "the default {:.100} of the field {path} does not fit its type {type_name}",
                json.to_string()
            )
        })?;

        Ok(value)
    }

    fn order(&self, json: &Json, path: &str) -> Result<Option<&'static str>, SchemaError> {
        let Some(written) = json.get("order") else {
            return Ok(None);
        };

        let is_written = |order: &&str| {
            written
                .as_str()
                .is_some_and(|it| it.eq_ignore_ascii_case(order))
        };
        let order = ["ascending", "descending", "ignore"]
            .into_iter()
            .find(is_written);
        self.demand(order.is_some(), || {
            format!("the order of {path} must be ascending, descending or ignore")
        })?;

        Ok(order.filter(|it| *it != "ascending"))
    }
}

/// The text of an attribute. As in Java, one that is not a string counts as absent.
fn text<'a>(json: &'a Json, attribute: &str) -> Option<&'a str> {
    json.get(attribute)?.as_str()
}

fn required<'a>(json: &'a Json, attribute: &str, owner: &str) -> Result<&'a Json, SchemaError> {
    json.get(attribute).ok_or_else(|| missing(owner, attribute))
}

fn missing(owner: &str, attribute: &str) -> SchemaError {
    SchemaError::Invalid(format!("{owner} lacks the attribute \"{attribute}\""))
}

fn size(json: &Json, name: &str) -> Result<u32, SchemaError> {
    let int = json
        .get("size")
        .and_then(Json::as_i64)
        .and_then(|it| i32::try_from(it).ok());
    let size = int.and_then(|it| u32::try_from(it).ok());

    size.ok_or_else(|| {
        SchemaError::Invalid(format!(
            "the fixed {name} needs \"size\", a number of bytes"
        ))
    })
}

fn properties(json: &Json, attributes: &[&str]) -> Properties {
    let members = json.as_object().unwrap_or_default().iter();
    let others = members.filter(|(name, _)| !attributes.contains(&name.as_str()));
    others
        .map(|(name, value)| (name.clone(), numbers::respelled(value)))
        .collect()
}

fn distinct(mut names: Vec<String>) -> Vec<String> {
    let mut seen = HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}
