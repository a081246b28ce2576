//! Makes up a value that has the form of a schema.

use super::decimal::Decimal;
use super::model::{Bound, Combinator, Measure, Model, Node, NodeId, TRUE, Type};
use crate::json::Json;

/// Below this level, a value has only what its schema requires, so that a recursive schema has a finite sample.
const OPTIONAL_DEPTH_MAX: usize = 6;
const DEPTH_MAX: usize = 32;
/// The most subschemas that are visited.
const STEPS_MAX: usize = 5_000;
/// The most characters of a string, and items of an array.
const LENGTH_MAX: usize = 100;

pub(super) fn sample(model: &Model) -> Json {
    let mut sampler = Sampler {
        model,
        step_count: 0,
    };
    sampler.value(model.root, 0, 0)
}

struct Sampler<'a> {
    model: &'a Model,
    step_count: usize,
}

impl Sampler<'_> {
    /// Each `variant` gives another value, as far as the schema has that many.
    fn value(&mut self, id: NodeId, depth: usize, variant: usize) -> Json {
        self.step_count += 1;

        if depth > DEPTH_MAX || self.step_count > STEPS_MAX {
            return Json::Null;
        }

        let node = self.model.node(id);
        let listed = node
            .constant
            .iter()
            .chain(node.enumeration.iter().flatten())
            .take(variant + 1)
            .last();
        if let Some(key) = listed {
            return Json::parse(key).unwrap_or(Json::Null);
        }

        let mut value = self.own_value(node, depth, variant);
        for part in self.parts(node, depth) {
            value = merged(value, self.value(part, depth + 1, variant));
        }

        value
    }

    /// The other subschemas that the value is to satisfy: targets, all of `allOf`, and one of each choice.
    fn parts(&self, node: &Node, depth: usize) -> Vec<NodeId> {
        let links = node.links.iter().map(|link| self.model.link(*link));
        let mut parts: Vec<_> = links.filter_map(|link| link.target).collect();

        let wants_null = depth > OPTIONAL_DEPTH_MAX;
        let is_preferred =
            |id: &&NodeId| (self.model.node(**id).types == [Type::Null]) == wants_null;
        for (combinator, branches) in &node.combinators {
            match combinator {
                Combinator::All => parts.extend(branches),
                Combinator::Any | Combinator::One => {
                    parts.extend(branches.iter().find(is_preferred).or(branches.first()));
                }
            }
        }

        parts
    }

    fn own_value(&mut self, node: &Node, depth: usize, variant: usize) -> Json {
        let implied = match (&node.object, &node.array) {
            (Some(_), _) => Type::Object,
            (None, Some(_)) => Type::Array,
            (None, None) if variant > 0 && node.links.is_empty() && node.combinators.is_empty() => {
                Type::Integer
            }
            (None, None) => Type::Null,
        };
        let wants_null = depth > OPTIONAL_DEPTH_MAX;
        let preferred = node
            .types
            .iter()
            .find(|it| (**it == Type::Null) == wants_null);

        match preferred.or(node.types.first()).copied().unwrap_or(implied) {
            Type::Null => Json::Null,
            Type::Boolean => Json::Bool(variant > 0),
            kind @ (Type::Integer | Type::Number) => number(node, kind, variant),
            Type::String => string(node, variant),
            Type::Array => self.array(node, depth, variant),
            Type::Object => self.object(node, depth, variant),
        }
    }

    fn array(&mut self, node: &Node, depth: usize, variant: usize) -> Json {
        let rules = node.array_rules();
        let further = rules
            .additional_items
            .filter(|id| !self.model.node(*id).is_false);
        let shown = usize::from(further.is_some() && depth < OPTIONAL_DEPTH_MAX);
        let count = length(node, "minItems")
            .unwrap_or(0)
            .max(rules.prefix_items.len())
            .max(shown)
            .min(length(node, "maxItems").unwrap_or(usize::MAX));

        let prefix = rules.prefix_items.iter().copied();
        let items = prefix
            .chain(std::iter::repeat(further.unwrap_or(TRUE)))
            .take(count);
        let values = items.enumerate().map(|(place, id)| {
            let distinction = if rules.unique_items { place } else { 0 };
            self.value(id, depth + 1, variant + distinction)
        });

        Json::Array(values.collect())
    }

    fn object(&mut self, node: &Node, depth: usize, variant: usize) -> Json {
        let rules = node.object_rules();
        let further = rules.additional_properties.unwrap_or(TRUE);
        let undeclared = rules
            .required
            .iter()
            .filter(|name| !rules.properties.contains_key(*name))
            .map(|name| (name, &further));

        let mut members = Vec::new();
        for (name, id) in rules.properties.iter().chain(undeclared) {
            let is_shown = depth < OPTIONAL_DEPTH_MAX && !self.model.node(*id).is_false;
            if self.step_count < STEPS_MAX && (is_shown || rules.required.contains(name)) {
                // A member without rules stays null, because another subschema may have them.
                let variant = if *id == TRUE { 0 } else { variant };
                members.push((name.clone(), self.value(*id, depth + 1, variant)));
            }
        }

        Json::Object(members)
    }
}

fn length(node: &Node, keyword: &str) -> Option<usize> {
    let limit = node.bounds.get(&Bound::named(keyword)?)?;
    let length: usize = limit.to_string().parse().ok()?;
    Some(length.min(LENGTH_MAX))
}

fn string(node: &Node, variant: usize) -> Json {
    let width = length(node, "minLength").unwrap_or(0);
    let end = if variant == 0 {
        String::new()
    } else {
        variant.to_string()
    };

    Json::String(format!("{end:a>width$}"))
}

/// Zero if the schema allows it, and otherwise a number at or beside a bound. Each variant is one step further.
fn number(node: &Node, kind: Type, variant: usize) -> Json {
    let float = |number: &Decimal| number.to_string().parse::<f64>().ok();
    let step = node.multiple_of.as_ref().and_then(float).unwrap_or(1.0);
    let bounds = || {
        let all = node.bounds.iter();
        all.filter(|(bound, _)| bound.measure == Measure::Number)
    };

    // Fewer digits than a float has hide its errors, so that three times 0.1 is 0.3.
    let rounded = |number: f64| Decimal::parse(&format!("{number:.14e}"));
    let is_allowed = |number: &f64| {
        let exact = rounded(*number);
        let is_multiple = |divisor| exact.is_multiple_of(divisor) == Some(true);

        number.is_finite()
            && (kind == Type::Number || exact.is_integer())
            && node.multiple_of.as_ref().is_none_or(is_multiple)
            && bounds().all(|(bound, limit)| bound.allows(limit, &exact))
    };

    let limits: Vec<f64> = bounds().filter_map(|(_, limit)| float(limit)).collect();
    let beside = limits.iter().flat_map(|limit| {
        let above = ((limit / step).floor() + 1.0) * step;
        let below = ((limit / step).ceil() - 1.0) * step;
        [*limit, above, below]
    });
    let middle = limits.iter().sum::<f64>() / 2.0;
    let mut candidates = std::iter::once(0.0).chain(beside).chain([middle]);
    let first = candidates.find(is_allowed).unwrap_or(0.0);

    let distance = variant as f64 * step;
    let varied = [first + distance, first - distance]
        .into_iter()
        .find(is_allowed);
    Json::Number(rounded(varied.unwrap_or(first)).to_string())
}

/// One value for two subschemas that both apply.
fn merged(first: Json, second: Json) -> Json {
    match (first, second) {
        (Json::Object(mut members), Json::Object(others)) => {
            for (name, other) in others {
                match members.iter_mut().find(|(known, _)| *known == name) {
                    Some((_, member @ Json::Null)) => *member = other,
                    Some(_) => {}
                    None => members.push((name, other)),
                }
            }

            Json::Object(members)
        }
        (first, Json::Null) => first,
        (_, second) => second,
    }
}
