//! A subschema as a comparison sees it: either a single demand, or a combination of branches.
//!
//! A list of types is an `anyOf`. A subschema with several demands, such as `type` beside `enum`, is an `allOf`.

use std::collections::{BTreeSet, HashSet};

use super::address::Token;
use super::model::{Combinator, FALSE, LinkId, Measure, Model, Node, NodeId, Type};
use super::patterns::spend;
use crate::{Effort, TooComplex};

/// Some of the keywords of a subschema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Part {
    Whole,
    Link(LinkId),
    TypeList,
    /// A type with the keywords that apply to it.
    Typed(Type),
    Enumeration,
    Constant,
    Combinator(Combinator),
    Not(NodeId),
    Conditional(NodeId),
}

/// A subschema, or a part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct View {
    id: NodeId,
    part: Part,
}

impl From<NodeId> for View {
    fn from(id: NodeId) -> Self {
        Self {
            id,
            part: Part::Whole,
        }
    }
}

/// A branch of a combination.
#[derive(Clone, Copy)]
pub(super) struct Branch {
    pub(super) view: View,
    /// The keyword and the position, if the schema has the branch in a list of subschemas.
    pub(super) written_at: Option<[Token<'static>; 2]>,
}

/// Branches, without duplicates.
pub(super) struct Combination {
    pub(super) combinator: Combinator,
    pub(super) branches: Vec<Branch>,
}

pub(super) enum Shape<'a> {
    Anything,
    Nothing,
    /// A `$ref` of a stored schema that leads nowhere.
    Dangling(&'a str),
    Typed(Type, &'a Node),
    Enumeration(&'a BTreeSet<String>),
    Constant(&'a str),
    Not(NodeId),
    /// The subschema of `if`, and the one that has it.
    Conditional(NodeId, &'a Node),
    Combined(Combination),
}

impl Shape<'_> {
    /// What the shape allows, for a message.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Anything => "any value",
            Self::Nothing => "no value",
            Self::Dangling(_) => "a $ref without a target",
            Self::Typed(named, _) => named.name(),
            Self::Enumeration(_) => "an enum",
            Self::Constant(_) => "a const",
            Self::Not(_) => "a not",
            Self::Conditional(..) => "an if",
            Self::Combined(combination) => combination.combinator.keyword(),
        }
    }
}

impl View {
    /// Follows references, and goes from a subschema with a single demand to that demand.
    pub(super) fn resolve(self, model: &Model, effort: &mut Effort) -> Result<Self, TooComplex> {
        let mut view = self;
        let mut links_left = model.links.len();
        loop {
            effort.step(0)?;

            view = match view.part {
                Part::Whole => match parts(model.node(view.id)).as_slice() {
                    [part] => Self {
                        part: *part,
                        ..view
                    },
                    _ => return Ok(view),
                },
                // References that only lead to each other describe no value.
                Part::Link(_) if links_left == 0 => return Ok(FALSE.into()),
                Part::Link(link) => {
                    links_left -= 1;
                    let Some(target) = model.link(link).target else {
                        return Ok(view);
                    };
                    target.into()
                }
                _ => return Ok(view),
            };
        }
    }

    /// The shape of a [resolved](Self::resolve) view.
    pub(super) fn shape<'a>(
        self,
        model: &'a Model,
        effort: &mut Effort,
    ) -> Result<Shape<'a>, TooComplex> {
        let node = model.node(self.id);

        let implied = |combinator, parts: Vec<Part>| {
            let branches = parts.into_iter().map(|part| Branch {
                view: Self { part, ..self },
                written_at: None,
            });

            Shape::Combined(Combination {
                combinator,
                branches: branches.collect(),
            })
        };

        Ok(match self.part {
            Part::Whole if node.is_false => Shape::Nothing,
            Part::Whole => match parts(node) {
                parts if parts.is_empty() => Shape::Anything,
                parts => implied(Combinator::All, parts),
            },
            Part::Link(link) => Shape::Dangling(&model.link(link).address),
            Part::TypeList => implied(
                Combinator::Any,
                node.types.iter().copied().map(Part::Typed).collect(),
            ),
            Part::Typed(named) => Shape::Typed(named, node),
            Part::Enumeration => node
                .enumeration
                .as_ref()
                .map_or(Shape::Anything, Shape::Enumeration),
            Part::Constant => node
                .constant
                .as_deref()
                .map_or(Shape::Anything, Shape::Constant),
            Part::Not(negated) => Shape::Not(negated),
            Part::Conditional(condition) => Shape::Conditional(condition, node),
            Part::Combinator(combinator) => {
                Shape::Combined(combination(model, node, combinator, effort)?)
            }
        })
    }
}

fn combination(
    model: &Model,
    node: &Node,
    combinator: Combinator,
    effort: &mut Effort,
) -> Result<Combination, TooComplex> {
    let mut seen = HashSet::new();
    let mut branches = Vec::new();
    for (index, id) in node.combinators[&combinator].iter().enumerate() {
        let view = View::from(*id).resolve(model, effort)?;
        if seen.insert(view) {
            let written_at = Some([Token::Name(combinator.keyword()), Token::Index(index)]);
            branches.push(Branch { view, written_at });
        }
    }

    spend(effort, branches.len())?;
    Ok(Combination {
        combinator,
        branches,
    })
}

/// The demands of a subschema.
fn parts(node: &Node) -> Vec<Part> {
    let mut parts: Vec<_> = node.links.iter().copied().map(Part::Link).collect();

    match node.types.as_slice() {
        [] => parts.extend(implied_types(node).map(Part::Typed)),
        [single] => parts.push(Part::Typed(*single)),
        _ => parts.push(Part::TypeList),
    }

    parts.extend(node.enumeration.as_ref().map(|_| Part::Enumeration));
    parts.extend(node.constant.as_ref().map(|_| Part::Constant));
    parts.extend(node.combinators.keys().copied().map(Part::Combinator));
    parts.extend(node.not.map(Part::Not));
    parts.extend(node.condition.map(Part::Conditional));

    parts
}

fn implied_types(node: &Node) -> impl Iterator<Item = Type> {
    let limits = |measure| node.bounds.keys().any(|bound| bound.measure == measure);
    let implied = [
        (
            Type::Number,
            limits(Measure::Number) || node.multiple_of.is_some(),
        ),
        (
            Type::String,
            limits(Measure::Length) || node.pattern.is_some(),
        ),
        (Type::Array, limits(Measure::Items) || node.array.is_some()),
        (
            Type::Object,
            limits(Measure::Properties) || node.object.is_some(),
        ),
    ];

    implied
        .into_iter()
        .filter(|(_, is_implied)| *is_implied)
        .map(|(named, _)| named)
}
