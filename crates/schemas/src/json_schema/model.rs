//! What a schema demands, whichever draft it is written in.
//!
//! Subschemas are in one list and name each other by position, so cycles and long chains need no recursion to be
//! dropped. Subschemas that demand the same share a position.

use std::collections::{BTreeMap, BTreeSet};

use super::decimal::Decimal;

/// The position of a subschema in [`Model::nodes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct NodeId(pub(super) u32);

/// The position of a reference in [`Model::links`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct LinkId(pub(super) u32);

/// The schema `true`, which every model has.
pub(super) const TRUE: NodeId = NodeId(0);
/// The schema `false`, which every model has.
pub(super) const FALSE: NodeId = NodeId(1);

/// A document with its references.
#[derive(Debug)]
pub(super) struct Model {
    pub(super) root: NodeId,
    pub(super) nodes: Vec<Node>,
    pub(super) links: Vec<Link>,
}

impl Model {
    pub(super) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }

    pub(super) fn link(&self, id: LinkId) -> &Link {
        &self.links[id.0 as usize]
    }
}

/// A `$ref`, `$recursiveRef` or `$dynamicRef`.
#[derive(Debug)]
pub(super) struct Link {
    /// The address, as it was written.
    pub(super) address: String,
    /// The target, which only a stored schema can lack.
    pub(super) target: Option<NodeId>,
    /// Whether another target can take its place, depending on the way by which a validation arrives.
    pub(super) is_dynamic: bool,
}

/// A subschema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub(super) is_false: bool,
    pub(super) has_default: bool,
    /// Whether `connect.type` is `bytes`.
    pub(super) is_bytes: bool,
    /// In draft 4, 1.0 is no integer.
    pub(super) has_plain_integers: bool,
    /// A keyword of a stored schema whose value means nothing.
    pub(super) malformed: Option<String>,
    pub(super) links: Vec<LinkId>,
    /// The allowed types. The list is empty without `type`.
    pub(super) types: Vec<Type>,
    /// The [keys](super::decimal::value_key) of the values in `enum`.
    pub(super) enumeration: Option<BTreeSet<String>>,
    /// The key of `const`.
    pub(super) constant: Option<String>,
    pub(super) bounds: BTreeMap<Bound, Decimal>,
    pub(super) multiple_of: Option<Decimal>,
    pub(super) pattern: Option<String>,
    pub(super) array: Option<Box<ArrayRules>>,
    pub(super) object: Option<Box<ObjectRules>>,
    pub(super) combinators: BTreeMap<Combinator, Vec<NodeId>>,
    pub(super) not: Option<NodeId>,
    /// The subschema of `if`.
    pub(super) condition: Option<NodeId>,
    pub(super) then: Option<NodeId>,
    /// The subschema of `else`.
    pub(super) otherwise: Option<NodeId>,
}

static NO_ARRAY_RULES: ArrayRules = ArrayRules {
    prefix_items: Vec::new(),
    additional_items: None,
    unevaluated_items: None,
    unique_items: false,
    contains: None,
    contains_evaluates: false,
};

static NO_OBJECT_RULES: ObjectRules = ObjectRules {
    properties: BTreeMap::new(),
    pattern_properties: BTreeMap::new(),
    additional_properties: None,
    unevaluated_properties: None,
    property_names: None,
    required: BTreeSet::new(),
    dependent_required: BTreeMap::new(),
    dependent_schemas: BTreeMap::new(),
};

impl Node {
    pub(super) fn array_rules(&self) -> &ArrayRules {
        self.array.as_deref().unwrap_or(&NO_ARRAY_RULES)
    }

    pub(super) fn object_rules(&self) -> &ObjectRules {
        self.object.as_deref().unwrap_or(&NO_OBJECT_RULES)
    }
}

/// The keywords for arrays, apart from bounds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ArrayRules {
    /// `prefixItems`, or a list in `items`.
    pub(super) prefix_items: Vec<NodeId>,
    /// The subschema for the items after the prefix: `additionalItems`, or a schema in `items`.
    pub(super) additional_items: Option<NodeId>,
    pub(super) unevaluated_items: Option<NodeId>,
    pub(super) unique_items: bool,
    pub(super) contains: Option<NodeId>,
    /// Since 2020-12, `unevaluatedItems` skips the items that match `contains`.
    pub(super) contains_evaluates: bool,
}

/// The keywords for objects, apart from bounds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ObjectRules {
    pub(super) properties: BTreeMap<String, NodeId>,
    pub(super) pattern_properties: BTreeMap<String, NodeId>,
    pub(super) additional_properties: Option<NodeId>,
    pub(super) unevaluated_properties: Option<NodeId>,
    pub(super) property_names: Option<NodeId>,
    pub(super) required: BTreeSet<String>,
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
    pub(super) dependent_schemas: BTreeMap<String, NodeId>,
}

/// A value of `type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Type {
    Null,
    Boolean,
    Integer,
    Number,
    String,
    Array,
    Object,
}

impl Type {
    pub(super) const ALL: [Self; 7] = [
        Self::Null,
        Self::Boolean,
        Self::Integer,
        Self::Number,
        Self::String,
        Self::Array,
        Self::Object,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::String => "string",
            Self::Array => "array",
            Self::Object => "object",
        }
    }
}

/// A keyword with a list of branches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Combinator {
    All,
    Any,
    One,
}

impl Combinator {
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::All => "allOf",
            Self::Any => "anyOf",
            Self::One => "oneOf",
        }
    }
}

/// What a bound limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Measure {
    Number,
    Length,
    Items,
    Properties,
    /// The items that match `contains`.
    Matches,
}

/// Where the valid measures end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Side {
    AtLeast,
    Above,
    AtMost,
    Below,
}

/// A keyword that sets a minimum or a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Bound {
    pub(super) keyword: &'static str,
    pub(super) measure: Measure,
    pub(super) side: Side,
}

impl Bound {
    pub(super) fn named(keyword: &str) -> Option<Self> {
        let (keyword, measure, side) = match keyword {
            "minimum" => ("minimum", Measure::Number, Side::AtLeast),
            "maximum" => ("maximum", Measure::Number, Side::AtMost),
            "exclusiveMinimum" => ("exclusiveMinimum", Measure::Number, Side::Above),
            "exclusiveMaximum" => ("exclusiveMaximum", Measure::Number, Side::Below),
            "minLength" => ("minLength", Measure::Length, Side::AtLeast),
            "maxLength" => ("maxLength", Measure::Length, Side::AtMost),
            "minItems" => ("minItems", Measure::Items, Side::AtLeast),
            "maxItems" => ("maxItems", Measure::Items, Side::AtMost),
            "minProperties" => ("minProperties", Measure::Properties, Side::AtLeast),
            "maxProperties" => ("maxProperties", Measure::Properties, Side::AtMost),
            "minContains" => ("minContains", Measure::Matches, Side::AtLeast),
            "maxContains" => ("maxContains", Measure::Matches, Side::AtMost),
            _ => return None,
        };

        Some(Self {
            keyword,
            measure,
            side,
        })
    }

    /// Whether the keyword, with the value `limit`, allows what was measured.
    pub(super) fn allows(self, limit: &Decimal, measured: &Decimal) -> bool {
        match self.side {
            Side::AtLeast => measured >= limit,
            Side::Above => measured > limit,
            Side::AtMost => measured <= limit,
            Side::Below => measured < limit,
        }
    }
}
