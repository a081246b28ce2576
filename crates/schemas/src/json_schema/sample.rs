//! Makes up a value that has the form of a schema.

use super::decimal::Decimal;
use super::model::{Bound, Combinator, Model, Node, NodeId, TRUE, Type};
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
    sampler.value(model.root, 0)
}

struct Sampler<'a> {
    model: &'a Model,
    step_count: usize,
}

impl Sampler<'_> {
    fn value(&mut self, id: NodeId, depth: usize) -> Json {
        self.step_count += 1;

        if depth > DEPTH_MAX || self.step_count > STEPS_MAX {
            return Json::Null;
        }

        let node = self.model.node(id);
        let listed = node
            .constant
            .iter()
            .chain(node.enumeration.iter().flatten())
            .next();
        if let Some(key) = listed {
            return Json::parse(key).unwrap_or(Json::Null);
        }

        let mut value = self.own_value(node, depth);
        for part in self.parts(node, depth) {
            value = merged(value, self.value(part, depth + 1));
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

    fn own_value(&mut self, node: &Node, depth: usize) -> Json {
        let implied = match (&node.object, &node.array) {
            (Some(_), _) => Type::Object,
            (None, Some(_)) => Type::Array,
            (None, None) => Type::Null,
        };
        let wants_null = depth > OPTIONAL_DEPTH_MAX;
        let preferred = node
            .types
            .iter()
            .find(|it| (**it == Type::Null) == wants_null);

        match preferred.or(node.types.first()).copied().unwrap_or(implied) {
            Type::Null => Json::Null,
            Type::Boolean => Json::Bool(false),
            Type::Integer | Type::Number => number(node),
            Type::String => Json::String("a".repeat(length(node, "minLength"))),
            Type::Array => self.array(node, depth),
            Type::Object => self.object(node, depth),
        }
    }

    fn array(&mut self, node: &Node, depth: usize) -> Json {
        let rules = node.array_rules();
        let further = rules
            .additional_items
            .filter(|id| !self.model.node(*id).is_false);
        let shown = usize::from(further.is_some() && depth < OPTIONAL_DEPTH_MAX);
        let count = length(node, "minItems")
            .max(rules.prefix_items.len())
            .max(shown);

        let prefix = rules.prefix_items.iter().copied();
        let items = prefix
            .chain(std::iter::repeat(further.unwrap_or(TRUE)))
            .take(count);
        Json::Array(items.map(|id| self.value(id, depth + 1)).collect())
    }

    fn object(&mut self, node: &Node, depth: usize) -> Json {
        let rules = node.object_rules();
        let mut members = Vec::new();

        for (name, id) in &rules.properties {
            let is_shown = depth < OPTIONAL_DEPTH_MAX && !self.model.node(*id).is_false;
            if self.step_count < STEPS_MAX && (is_shown || rules.required.contains(name)) {
                members.push((name.clone(), self.value(*id, depth + 1)));
            }
        }

        Json::Object(members)
    }
}

fn bound<'a>(node: &'a Node, keyword: &str) -> Option<&'a Decimal> {
    node.bounds.get(&Bound::named(keyword)?)
}

fn length(node: &Node, keyword: &str) -> usize {
    let least = bound(node, keyword).and_then(|it| it.to_string().parse().ok());
    least.unwrap_or(0).min(LENGTH_MAX)
}

/// Zero if the bounds allow it, and otherwise a number at or beside one of them.
fn number(node: &Node) -> Json {
    let limits = node
        .bounds
        .values()
        .filter_map(|it| it.to_string().parse::<f64>().ok());
    let beside = limits.flat_map(|limit| [limit, limit.floor() + 1.0, limit.ceil() - 1.0]);
    let finite = beside.filter(|it| it.is_finite());

    let is_allowed = |digits: &String| {
        let number = Decimal::parse(digits);
        node.bounds
            .iter()
            .all(|(bound, limit)| bound.allows(limit, &number))
    };
    let mut candidates = std::iter::once(0.0).chain(finite).map(|it| it.to_string());
    Json::Number(
        candidates
            .find(is_allowed)
            .unwrap_or_else(|| "0".to_owned()),
    )
}

/// One value for two subschemas that both apply.
fn merged(first: Json, second: Json) -> Json {
    match (first, second) {
        (Json::Object(mut members), Json::Object(mut others)) => {
            others.retain(|(name, _)| members.iter().all(|(known, _)| known != name));
            members.extend(others);
            Json::Object(members)
        }
        (first, Json::Null) => first,
        (_, second) => second,
    }
}
