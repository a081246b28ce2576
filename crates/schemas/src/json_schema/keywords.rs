//! Reads the keywords of a subschema. A keyword that its draft does not know is an annotation.

use std::collections::{BTreeMap, BTreeSet};

use super::address::{Token, pointer};
use super::decimal::{Decimal, value_key};
use super::loader::{Definitions, Draft, Loader, Scope};
use super::model::{ArrayRules, Bound, Combinator, Measure, Node, NodeId, ObjectRules, Type};
use crate::json::Json;
use crate::{SchemaError, Strictness};

/// Why a keyword was not read.
enum Refusal {
    /// What its value must be.
    Expected(&'static str),
    /// The error of a subschema.
    Within(SchemaError),
}

/// A member of a subschema.
#[derive(Clone, Copy)]
struct Keyword<'a> {
    name: &'a str,
    value: &'a Json,
    /// The subschema, because some keywords depend on their neighbours.
    parent: &'a Json,
    scope: Scope,
}

impl<'a> Loader<'a> {
    pub(super) fn node(
        &mut self,
        parent: &'a Json,
        scope: Scope,
    ) -> Result<Box<Node>, SchemaError> {
        let mut node = Box::<Node>::default();
        let Json::Object(members) = parent else {
            node.is_false = *parent == Json::Bool(false);

            if !matches!(parent, Json::Bool(_)) {
                self.refuse(
                    &mut node,
                    "subschema",
                    "a schema: an object, true or false",
                    scope,
                )?;
            }

            return Ok(node);
        };

        for (name, value) in members
            .iter()
            .filter(|(name, _)| is_known(name, scope.draft))
        {
            self.path.push(Token::Name(name));

            match self.keyword(
                &mut node,
                Keyword {
                    name,
                    value,
                    parent,
                    scope,
                },
            ) {
                Ok(()) => {}
                Err(Refusal::Expected(expected)) => {
                    self.refuse(&mut node, name, expected, scope)?
                }
                Err(Refusal::Within(error)) => return Err(error),
            }

            self.path.pop();
        }

        if scope.draft <= Draft::V7 && !node.links.is_empty() {
            keep_only_links(&mut node);
        }

        Ok(node)
    }

    /// Refuses a malformed value of a new schema, and notes that of a stored one.
    fn refuse(
        &self,
        node: &mut Node,
        keyword: &str,
        expected: &str,
        scope: Scope,
    ) -> Result<(), SchemaError> {
        if scope.strictness != Strictness::Stored {
            return Err(SchemaError::Invalid(format!(
                "{} must be {expected}",
                pointer(&self.path)
            )));
        }

        node.malformed = Some(keyword.to_owned());
        Ok(())
    }

    fn keyword(&mut self, node: &mut Node, keyword: Keyword<'a>) -> Result<(), Refusal> {
        let Keyword {
            name, value, scope, ..
        } = keyword;
        match name {
            "$ref" | "$recursiveRef" | "$dynamicRef" => {
                let address = text(value)?;
                node.links.push(self.link(name, address, scope));
                Ok(())
            }
            "definitions" | "$defs" => self.definitions(keyword),
            "allOf" => self.combinator(node, Combinator::All, keyword),
            "anyOf" => self.combinator(node, Combinator::Any, keyword),
            "oneOf" => self.combinator(node, Combinator::One, keyword),
            "not" => self.set(&mut node.not, keyword),
            "if" => self.set(&mut node.condition, keyword),
            "then" => self.set(&mut node.then, keyword),
            "else" => self.set(&mut node.otherwise, keyword),
            "items" | "prefixItems" | "additionalItems" | "unevaluatedItems" | "contains"
            | "uniqueItems" => self.array_keyword(node.array.get_or_insert_default(), keyword),
            "properties"
            | "patternProperties"
            | "additionalProperties"
            | "unevaluatedProperties" => {
                self.object_keyword(node.object.get_or_insert_default(), keyword)
            }
            "propertyNames" | "required" => {
                self.object_keyword(node.object.get_or_insert_default(), keyword)
            }
            "dependencies" | "dependentRequired" | "dependentSchemas" => {
                self.dependencies(node.object.get_or_insert_default(), keyword)
            }
            _ => plain_keyword(node, keyword),
        }
    }

    fn definitions(&mut self, keyword: Keyword<'a>) -> Result<(), Refusal> {
        if self.definitions == Definitions::All || keyword.scope.strictness == Strictness::Stored {
            return self.named_subschemas(keyword).map(drop);
        }

        for (_, definition) in keyword.value.as_object().unwrap_or_default() {
            self.enter(definition, keyword.scope)
                .map_err(Refusal::Within)?;
        }

        Ok(())
    }

    fn array_keyword(
        &mut self,
        rules: &mut ArrayRules,
        keyword: Keyword<'a>,
    ) -> Result<(), Refusal> {
        let Keyword {
            name,
            value,
            parent,
            scope,
        } = keyword;

        let has_list = matches!(parent.get("items"), Some(Json::Array(_)));

        match name {
            "items"
                if has_list
                    && scope.draft == Draft::V2020
                    && scope.strictness != Strictness::Stored =>
            {
                Err(Refusal::Expected(
                    "a schema, because draft 2020-12 has prefixItems for a list",
                ))
            }
            "items" if !has_list => self.set(&mut rules.additional_items, keyword),
            "items" | "prefixItems" => self
                .listed_subschemas(keyword)
                .map(|list| rules.prefix_items = list),
            "additionalItems" if has_list => self.set(&mut rules.additional_items, keyword),
            "additionalItems" => self.set(&mut None, keyword),
            "unevaluatedItems" => self.set(&mut rules.unevaluated_items, keyword),
            "contains" => {
                rules.contains_evaluates = scope.draft == Draft::V2020;
                self.set(&mut rules.contains, keyword)
            }
            _ => flag(value).map(|is_set| rules.unique_items = is_set),
        }
    }

    fn object_keyword(
        &mut self,
        rules: &mut ObjectRules,
        keyword: Keyword<'a>,
    ) -> Result<(), Refusal> {
        match keyword.name {
            "properties" => self
                .named_subschemas(keyword)
                .map(|named| rules.properties = named),
            "patternProperties" => self
                .named_subschemas(keyword)
                .map(|named| rules.pattern_properties = named),
            "additionalProperties" => self.set(&mut rules.additional_properties, keyword),
            "unevaluatedProperties" => self.set(&mut rules.unevaluated_properties, keyword),
            "propertyNames" => self.set(&mut rules.property_names, keyword),
            _ => names(keyword.value).map(|names| rules.required = names),
        }
    }

    fn dependencies(
        &mut self,
        rules: &mut ObjectRules,
        keyword: Keyword<'a>,
    ) -> Result<(), Refusal> {
        for (name, value) in keyword
            .value
            .as_object()
            .ok_or(Refusal::Expected("an object"))?
        {
            let is_list = match keyword.name {
                "dependencies" => matches!(value, Json::Array(_)),
                other => other == "dependentRequired",
            };
            if is_list {
                let required =
                    names(value).map_err(|_| Refusal::Expected("an object with lists of names"))?;
                rules.dependent_required.insert(name.clone(), required);
            } else {
                rules.dependent_schemas.insert(
                    name.clone(),
                    self.part(Token::Name(name), value, keyword.scope)?,
                );
            }
        }

        Ok(())
    }

    fn combinator(
        &mut self,
        node: &mut Node,
        combinator: Combinator,
        keyword: Keyword<'a>,
    ) -> Result<(), Refusal> {
        let branches = self.listed_subschemas(keyword)?;
        if branches.is_empty() {
            return Err(Refusal::Expected("a list of at least one schema"));
        }

        node.combinators.insert(combinator, branches);
        Ok(())
    }

    fn set(&mut self, field: &mut Option<NodeId>, keyword: Keyword<'a>) -> Result<(), Refusal> {
        *field = Some(
            self.subschema(keyword.value, keyword.scope)
                .map_err(Refusal::Within)?,
        );
        Ok(())
    }

    fn listed_subschemas(&mut self, keyword: Keyword<'a>) -> Result<Vec<NodeId>, Refusal> {
        let items = keyword
            .value
            .as_array()
            .ok_or(Refusal::Expected("a list of schemas"))?;
        let mut listed = Vec::new();
        for (index, item) in items.iter().enumerate() {
            listed.push(self.part(Token::Index(index), item, keyword.scope)?);
        }

        Ok(listed)
    }

    fn named_subschemas(
        &mut self,
        keyword: Keyword<'a>,
    ) -> Result<BTreeMap<String, NodeId>, Refusal> {
        let members = keyword
            .value
            .as_object()
            .ok_or(Refusal::Expected("an object whose members are schemas"))?;
        let mut named = BTreeMap::new();
        for (name, member) in members {
            named.insert(
                name.clone(),
                self.part(Token::Name(name), member, keyword.scope)?,
            );
        }

        Ok(named)
    }

    fn part(&mut self, token: Token<'a>, value: &'a Json, scope: Scope) -> Result<NodeId, Refusal> {
        self.path.push(token);
        let id = self.subschema(value, scope).map_err(Refusal::Within)?;
        self.path.pop();
        Ok(id)
    }
}

/// Up to draft 7, the keywords beside a `$ref` demand nothing.
fn keep_only_links(node: &mut Node) {
    *node = Node {
        links: std::mem::take(&mut node.links),
        has_default: node.has_default,
        ..Node::default()
    };
}

/// Whether a keyword has a meaning in a draft, if it has one in any.
fn is_known(keyword: &str, draft: Draft) -> bool {
    match keyword {
        "$id" | "const" | "contains" | "propertyNames" => draft >= Draft::V6,
        "if" | "then" | "else" => draft >= Draft::V7,
        "dependencies" => draft <= Draft::V7,
        "$anchor" | "dependentRequired" | "dependentSchemas" | "minContains" | "maxContains" => {
            draft >= Draft::V2019
        }
        "unevaluatedItems" | "unevaluatedProperties" => draft >= Draft::V2019,
        "$recursiveRef" => draft == Draft::V2019,
        "$dynamicRef" | "$dynamicAnchor" | "prefixItems" => draft == Draft::V2020,
        _ => true,
    }
}

/// Reads a keyword that has no subschemas.
fn plain_keyword(node: &mut Node, keyword: Keyword<'_>) -> Result<(), Refusal> {
    let Keyword {
        name, value, scope, ..
    } = keyword;
    match name {
        "type" => {
            node.types = types(value)?;
            node.has_plain_integers = scope.draft == Draft::V4;
        }
        "enum" => {
            let values = value
                .as_array()
                .ok_or(Refusal::Expected("a list of values"))?;
            node.enumeration = Some(values.iter().map(value_key).collect());
        }
        "const" => node.constant = Some(value_key(value)),
        "default" => node.has_default = true,
        "connect.type" => node.is_bytes = value.as_str() == Some("bytes"),
        "pattern" => node.pattern = Some(text(value)?.to_owned()),
        "multipleOf" => {
            let divisor = number(value).filter(|it| it.sign().is_gt());
            node.multiple_of = Some(divisor.ok_or(Refusal::Expected("a number above 0"))?);
        }
        "$schema" | "$id" | "$anchor" | "$dynamicAnchor" | "title" | "description" | "format" => {
            if scope.strictness != Strictness::Stored {
                text(value)?;
            }
        }
        _ => {
            if let Some(bound) = Bound::named(name) {
                node.bounds
                    .extend(limit(bound, keyword)?.map(|limit| (bound, limit)));
            }
        }
    }

    Ok(())
}

/// The value of a bound. In draft 4, an exclusive bound is a flag that refers to the inclusive one.
fn limit(bound: Bound, keyword: Keyword<'_>) -> Result<Option<Decimal>, Refusal> {
    let Keyword {
        name,
        value,
        parent,
        scope,
    } = keyword;

    let inclusive = match name {
        "exclusiveMinimum" => Some("minimum"),
        "exclusiveMaximum" => Some("maximum"),
        _ => None,
    };

    let is_stored = scope.strictness == Strictness::Stored;
    let is_flag = if is_stored {
        matches!(value, Json::Bool(_))
    } else {
        scope.draft == Draft::V4
    };

    if is_flag && let Some(inclusive) = inclusive {
        let is_set = flag(value)?;
        if !is_set {
            return Ok(None);
        }
        return Ok(parent.get(inclusive).and_then(number));
    }
    if bound.measure == Measure::Number {
        return number(value).map(Some).ok_or(Refusal::Expected("a number"));
    }

    let count = number(value).filter(|it| it.is_integer() && it.sign().is_ge());
    count
        .map(Some)
        .ok_or(Refusal::Expected("a whole number that is not negative"))
}

fn types(value: &Json) -> Result<Vec<Type>, Refusal> {
    const EXPECTED: &str =
        "null, boolean, integer, number, string, array or object in quotes, or a list of these";

    let mut types = Vec::new();
    for name in value.as_array().unwrap_or(std::slice::from_ref(value)) {
        let named = Type::ALL
            .into_iter()
            .find(|it| Some(it.name()) == name.as_str());
        let named = named.ok_or(Refusal::Expected(EXPECTED))?;
        if !types.contains(&named) {
            types.push(named);
        }
    }

    if types.is_empty() {
        Err(Refusal::Expected(EXPECTED))
    } else {
        Ok(types)
    }
}

fn names(value: &Json) -> Result<BTreeSet<String>, Refusal> {
    let names = value.as_array().and_then(|items| {
        items
            .iter()
            .map(|it| it.as_str().map(str::to_owned))
            .collect()
    });

    names.ok_or(Refusal::Expected("a list of names"))
}

fn text(value: &Json) -> Result<&str, Refusal> {
    value.as_str().ok_or(Refusal::Expected("a string"))
}

fn flag(value: &Json) -> Result<bool, Refusal> {
    if let Json::Bool(is_set) = value {
        Ok(*is_set)
    } else {
        Err(Refusal::Expected("true or false"))
    }
}

fn number(value: &Json) -> Option<Decimal> {
    if let Json::Number(digits) = value {
        Some(Decimal::parse(digits))
    } else {
        None
    }
}
