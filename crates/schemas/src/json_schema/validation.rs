//! Checks a value against a schema.

use std::collections::{BTreeSet, HashSet};

use super::address::{Token, pointer};
use super::decimal::{Decimal, value_key};
use super::model::{Combinator, Measure, Model, Node, NodeId, Type};
use super::patterns::{Patterns, Search, spend, spend_on_bytes};
use crate::json::{Json, Quoted};
use crate::limits::{DEPTH_MAX, STEPS_MAX};
use crate::{Effort, TooComplex};

/// The positions of the items or members that a subschema has evaluated, which `unevaluated*` skips.
type Evaluated = BTreeSet<usize>;

/// A rule that a part of the value breaks.
struct Violation<'v> {
    /// The path, from the part outwards.
    path: Vec<Token<'v>>,
    rule: String,
}

enum Failure<'v> {
    Invalid(Violation<'v>),
    /// There is no verdict, so neither `not` nor another branch can make up for it.
    Unchecked(String),
}

impl From<TooComplex> for Failure<'_> {
    fn from(_: TooComplex) -> Self {
        Self::Unchecked(format!(
            "that takes more than {STEPS_MAX} steps or {DEPTH_MAX} levels"
        ))
    }
}

fn invalid<'v, T>(rule: String) -> Result<T, Failure<'v>> {
    Err(Failure::Invalid(Violation {
        path: Vec::new(),
        rule,
    }))
}

pub(super) fn validate(model: &Model, value: &Json) -> Result<(), String> {
    let mut validation = Validation {
        model,
        effort: Effort::default(),
        patterns: Patterns::default(),
        depth: 0,
    };

    match validation.check(model.root, value) {
        Ok(_) => Ok(()),
        Err(Failure::Invalid(Violation { mut path, rule })) => {
            path.reverse();
            Err(format!("the value at {} {rule}", pointer(&path)))
        }
        Err(Failure::Unchecked(reason)) => Err(format!("the value cannot be checked: {reason}")),
    }
}

struct Validation<'a> {
    model: &'a Model,
    effort: Effort,
    patterns: Patterns<'a>,
    depth: usize,
}

impl<'a> Validation<'a> {
    fn check<'v>(&mut self, id: NodeId, value: &'v Json) -> Result<Evaluated, Failure<'v>> {
        self.effort.step(self.depth)?;
        self.depth += 1;
        let outcome = self.keywords(self.model.node(id), value);
        self.depth -= 1;
        outcome
    }

    /// Checks a value that need not be valid.
    fn attempt<'v>(
        &mut self,
        id: NodeId,
        value: &'v Json,
    ) -> Result<Result<Evaluated, Violation<'v>>, Failure<'v>> {
        match self.check(id, value) {
            Ok(evaluated) => Ok(Ok(evaluated)),
            Err(Failure::Invalid(violation)) => Ok(Err(violation)),
            Err(unchecked) => Err(unchecked),
        }
    }

    fn check_part<'v>(
        &mut self,
        id: NodeId,
        token: Token<'v>,
        part: &'v Json,
    ) -> Result<(), Failure<'v>> {
        let Err(mut violation) = self.attempt(id, part)? else {
            return Ok(());
        };
        violation.path.push(token);
        Err(Failure::Invalid(violation))
    }

    fn keywords<'v>(&mut self, node: &'a Node, value: &'v Json) -> Result<Evaluated, Failure<'v>> {
        self.any_value(node, value)?;

        let mut evaluated = Evaluated::new();
        self.links(node, value, &mut evaluated)?;

        for (combinator, branches) in &node.combinators {
            self.combinator(*combinator, branches, value, &mut evaluated)?;
        }

        self.conditions(node, value, &mut evaluated)?;

        match value {
            Json::Null | Json::Bool(_) => Ok(()),
            Json::Number(digits) => self.number(node, digits),
            Json::String(text) => self.string(node, text),
            Json::Array(items) => self.array(node, items, &mut evaluated),
            Json::Object(members) => self.object(node, value, members, &mut evaluated),
        }?;

        spend(&mut self.effort, evaluated.len() / 8)?;
        Ok(evaluated)
    }

    fn any_value<'v>(&mut self, node: &Node, value: &Json) -> Result<(), Failure<'v>> {
        if let Some(keyword) = &node.malformed {
            return Err(Failure::Unchecked(format!(
                "the schema has a malformed {keyword}"
            )));
        }

        if node.is_false {
            return invalid(
                "is not allowed: the schema declares no such property or item, or is false"
                    .to_owned(),
            );
        }

        if let Json::Number(digits) = value {
            spend(&mut self.effort, digits.len() / 8)?;
        }

        if !node.types.is_empty() && !node.types.iter().any(|it| has_type(value, *it, node)) {
            let names: Vec<_> = node.types.iter().map(|it| it.name()).collect();
            return invalid(format!("must have the type {}", names.join(" or ")));
        }

        if let Some(constant) = &node.constant
            && *constant != self.key(value)?
        {
            return invalid(format!("must be the const {constant:.100}"));
        }

        if let Some(allowed) = &node.enumeration
            && !allowed.contains(&self.key(value)?)
        {
            const SHOWN_MAX: usize = 10;

            let shown: Vec<_> = allowed
                .iter()
                .take(SHOWN_MAX)
                .map(|it| format!("{it:.50}"))
                .collect();

            let more = if allowed.len() > SHOWN_MAX {
                ", ..."
            } else {
                ""
            };
            return invalid(format!("must be in the enum [{}{more}]", shown.join(", ")));
        }

        Ok(())
    }

    fn key(&mut self, value: &Json) -> Result<String, TooComplex> {
        let key = value_key(value);
        spend(&mut self.effort, 1 + key.len() / 4)?;
        Ok(key)
    }

    fn links<'v>(
        &mut self,
        node: &Node,
        value: &'v Json,
        evaluated: &mut Evaluated,
    ) -> Result<(), Failure<'v>> {
        for id in &node.links {
            let link = self.model.link(*id);
            let (Some(target), false) = (link.target, link.is_dynamic) else {
                let problem = if link.is_dynamic {
                    "is dynamic, and has several targets"
                } else {
                    "has no target"
                };
                return Err(Failure::Unchecked(format!(
                    "the reference {:.200} {problem}",
                    link.address
                )));
            };

            evaluated.extend(self.check(target, value)?);
        }

        Ok(())
    }

    fn combinator<'v>(
        &mut self,
        combinator: Combinator,
        branches: &[NodeId],
        value: &'v Json,
        evaluated: &mut Evaluated,
    ) -> Result<(), Failure<'v>> {
        let mut matches = 0;
        let mut deepest: Option<Violation<'v>> = None;
        for branch in branches {
            match self.attempt(*branch, value)? {
                Ok(positions) => {
                    matches += 1;
                    evaluated.extend(positions);
                }
                Err(violation) if combinator == Combinator::All => {
                    return Err(Failure::Invalid(violation));
                }
                Err(violation)
                    if violation.path.len() > deepest.as_ref().map_or(0, |it| it.path.len()) =>
                {
                    deepest = Some(violation);
                }
                Err(_) => {}
            }
        }

        match (matches, deepest) {
            // The branch that got furthest into the value is most likely the one that was meant.
            (0, Some(violation)) => Err(Failure::Invalid(violation)),
            (0, None) => invalid(format!("matches no branch of {}", combinator.keyword())),
            (2.., _) if combinator == Combinator::One => {
                invalid(format!("matches {matches} branches of oneOf"))
            }
            _ => Ok(()),
        }
    }

    fn conditions<'v>(
        &mut self,
        node: &Node,
        value: &'v Json,
        evaluated: &mut Evaluated,
    ) -> Result<(), Failure<'v>> {
        if let Some(negated) = node.not
            && self.attempt(negated, value)?.is_ok()
        {
            return invalid("matches the schema of not".to_owned());
        }

        let Some(condition) = node.condition else {
            return Ok(());
        };

        let consequence = match self.attempt(condition, value)? {
            Ok(positions) => {
                evaluated.extend(positions);
                node.then
            }
            Err(_) => node.otherwise,
        };

        if let Some(consequence) = consequence {
            evaluated.extend(self.check(consequence, value)?);
        }

        Ok(())
    }

    fn bounds<'v>(
        &mut self,
        node: &Node,
        measure: Measure,
        measured: &Decimal,
    ) -> Result<(), Failure<'v>> {
        for (bound, limit) in node
            .bounds
            .iter()
            .filter(|(bound, _)| bound.measure == measure)
        {
            spend_on_bytes(&mut self.effort, limit.digit_count())?;

            if !bound.allows(limit, measured) {
                return invalid(format!(
                    "breaks {} {limit:.50} with {measured:.50}",
                    bound.keyword
                ));
            }
        }

        Ok(())
    }

    fn number<'v>(&mut self, node: &Node, digits: &str) -> Result<(), Failure<'v>> {
        let number = Decimal::parse(digits);
        self.bounds(node, Measure::Number, &number)?;

        let Some(divisor) = &node.multiple_of else {
            return Ok(());
        };

        match number.is_multiple_of(divisor) {
            Some(true) => Ok(()),
            Some(false) => invalid(format!("breaks multipleOf {divisor:.50}")),
            None => Err(Failure::Unchecked(format!(
                "multipleOf {divisor:.50} has too many digits"
            ))),
        }
    }

    fn string<'v>(&mut self, node: &'a Node, text: &str) -> Result<(), Failure<'v>> {
        spend_on_bytes(&mut self.effort, text.len())?;
        self.bounds(
            node,
            Measure::Length,
            &Decimal::of_count(text.chars().count()),
        )?;

        match &node.pattern {
            Some(pattern) if self.search(pattern, text)? == Search::NoMatch => {
                invalid(format!("does not match the pattern {pattern:.200}"))
            }
            _ => Ok(()),
        }
    }

    fn search<'v>(&mut self, pattern: &'a str, text: &str) -> Result<Search, Failure<'v>> {
        match self.patterns.search(pattern, text, &mut self.effort)? {
            Search::Unsupported => Err(Failure::Unchecked(format!(
                "the pattern {pattern:.200} is malformed or too large, or has lookaround or backreferences"
            ))),
            found => Ok(found),
        }
    }

    fn array<'v>(
        &mut self,
        node: &Node,
        items: &'v [Json],
        evaluated: &mut Evaluated,
    ) -> Result<(), Failure<'v>> {
        self.bounds(node, Measure::Items, &Decimal::of_count(items.len()))?;

        let Some(rules) = &node.array else {
            return Ok(());
        };

        self.contains(node, items, evaluated)?;

        let mut seen = HashSet::new();
        for (index, item) in items.iter().enumerate() {
            self.effort.step(0)?;

            if rules.unique_items && !seen.insert(self.key(item)?) {
                return invalid(format!("breaks uniqueItems with the item {index}"));
            }

            let unevaluated = if rules.unevaluated_items.is_some() && !evaluated.contains(&index) {
                rules.unevaluated_items
            } else {
                None
            };
            let in_prefix = rules.prefix_items.get(index).copied();
            if let Some(id) = in_prefix.or(rules.additional_items).or(unevaluated) {
                self.check_part(id, Token::Index(index), item)?;
                evaluated.insert(index);
            }
        }

        Ok(())
    }

    fn contains<'v>(
        &mut self,
        node: &Node,
        items: &'v [Json],
        evaluated: &mut Evaluated,
    ) -> Result<(), Failure<'v>> {
        let rules = node.array_rules();
        let Some(wanted) = rules.contains else {
            return Ok(());
        };

        let mut matches = 0;
        for (index, item) in items.iter().enumerate() {
            if self.attempt(wanted, item)?.is_ok() {
                matches += 1;
                if rules.contains_evaluates {
                    evaluated.insert(index);
                }
            }
        }

        let has_minimum = node
            .bounds
            .keys()
            .any(|bound| bound.keyword == "minContains");
        if matches == 0 && !has_minimum {
            return invalid("has no item that matches contains".to_owned());
        }

        self.bounds(node, Measure::Matches, &Decimal::of_count(matches))
    }

    fn object<'v>(
        &mut self,
        node: &'a Node,
        value: &'v Json,
        members: &'v [(String, Json)],
        evaluated: &mut Evaluated,
    ) -> Result<(), Failure<'v>> {
        self.bounds(node, Measure::Properties, &Decimal::of_count(members.len()))?;

        let Some(rules) = &node.object else {
            return Ok(());
        };

        self.names(node, members)?;

        for (name, _) in members {
            if let Some(id) = rules.dependent_schemas.get(name) {
                evaluated.extend(self.check(*id, value)?);
            }
        }

        for (index, (name, member)) in members.iter().enumerate() {
            for id in self.subschemas_of_member(node, name, evaluated.contains(&index))? {
                self.check_part(id, Token::Name(name), member)?;
                evaluated.insert(index);
            }
        }

        Ok(())
    }

    fn subschemas_of_member<'v>(
        &mut self,
        node: &'a Node,
        name: &str,
        is_evaluated: bool,
    ) -> Result<Vec<NodeId>, Failure<'v>> {
        let rules = node.object_rules();
        let mut applying = Vec::from_iter(rules.properties.get(name).copied());
        for (pattern, id) in &rules.pattern_properties {
            if self.search(pattern, name)? == Search::Match {
                applying.push(*id);
            }
        }

        if applying.is_empty() {
            if let Some(id) = rules.additional_properties {
                applying.push(id);
            } else if !is_evaluated && let Some(id) = rules.unevaluated_properties {
                applying.push(id);
            }
        }

        Ok(applying)
    }

    /// Checks which properties an object has.
    fn names<'v>(&mut self, node: &Node, members: &[(String, Json)]) -> Result<(), Failure<'v>> {
        let rules = node.object_rules();
        let mut present = HashSet::new();
        for (name, _) in members {
            spend_on_bytes(&mut self.effort, name.len())?;
            present.insert(name);

            let Some(id) = rules.property_names else {
                continue;
            };

            match self.check(id, &Json::from(name.as_str())) {
                Ok(_) => {}
                Err(Failure::Invalid(Violation { rule, .. })) => {
                    return invalid(format!("breaks propertyNames: the name {name:.100} {rule}"));
                }
                Err(Failure::Unchecked(reason)) => return Err(Failure::Unchecked(reason)),
            }
        }

        let dependent = members
            .iter()
            .filter_map(|(name, _)| rules.dependent_required.get(name));
        for name in rules.required.iter().chain(dependent.flatten()) {
            spend_on_bytes(&mut self.effort, name.len())?;

            if !present.contains(name) {
                let reason = if rules.required.contains(name) {
                    "is required"
                } else {
                    "another one depends on"
                };
                return invalid(format!(
                    "lacks the property {}, which {reason}",
                    Quoted(&format!("{name:.100}"))
                ));
            }
        }

        Ok(())
    }
}

fn has_type(value: &Json, wanted: Type, node: &Node) -> bool {
    match (value, wanted) {
        (Json::Number(digits), Type::Integer) if node.has_plain_integers => {
            !digits.contains(['.', 'e', 'E'])
        }
        (Json::Number(digits), Type::Integer) => Decimal::parse(digits).is_integer(),
        (Json::Null, Type::Null)
        | (Json::Bool(_), Type::Boolean)
        | (Json::Number(_), Type::Number)
        | (Json::String(_), Type::String)
        | (Json::Array(_), Type::Array)
        | (Json::Object(_), Type::Object) => true,
        _ => false,
    }
}
