//! The reasons why a reader refuses what a writer allows, and their words.
//!
//! A comparison tries many branches in vain, so a fault only borrows its facts until it is reported. The kinds describe
//! the change from the writer to the reader.

use super::decimal::Decimal;
use super::model::{Bound, Combinator, Measure, Side};
use crate::Incompatibility;

/// A part of an object or of a tuple.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Slot {
    Property,
    Item,
}

/// What a container allows in the places that it does not declare.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ContentModel {
    Open,
    PartiallyOpen,
    Closed,
}

#[derive(Clone, Copy)]
pub(super) enum Fault<'a> {
    TypeChanged {
        reader: &'static str,
        writer: &'static str,
    },
    TypeNarrowed,
    Bound {
        bound: Bound,
        reader: &'a Decimal,
        writer: Option<&'a Decimal>,
    },
    MultipleOf {
        reader: &'a Decimal,
        writer: Option<&'a Decimal>,
    },
    PatternAdded,
    PatternChanged,
    UniqueItemsAdded,
    EnumNarrowed {
        lost: &'a str,
    },
    EnumChanged {
        lost: &'a str,
    },
    NotExtended,
    ConditionChanged,
    /// Only the reader declares the slot. The content model is the writer's.
    SlotAdded(Slot, ContentModel),
    /// Only the writer declares the slot. The content model is the reader's.
    SlotRemoved(Slot, ContentModel),
    /// The reader allows less in undeclared slots. The content model is the reader's.
    AdditionalNarrowed(Slot, ContentModel),
    RequiredAdded,
    RequiredPropertyAdded,
    DependencyAdded {
        on: &'a str,
    },
    DependencyExtended {
        on: &'a str,
    },
    DependentSchemaAdded,
    CombinatorChanged {
        reader: Combinator,
        writer: Combinator,
    },
    ProductExtended,
    SumNarrowed,
    BranchUnmatched,
}

impl Fault<'_> {
    pub(super) fn report(self, path: String) -> Incompatibility {
        Incompatibility {
            kind: self.kind(),
            path,
            problem: self.problem(),
            remedy: self.remedy().to_owned(),
        }
    }

    fn kind(self) -> &'static str {
        use ContentModel::{Closed, Open};

        match self {
            Self::TypeChanged { .. } => "TYPE_CHANGED",
            Self::TypeNarrowed => "TYPE_NARROWED",
            Self::Bound {
                bound,
                writer: None,
                ..
            } => bound_kinds(bound).0,
            Self::Bound { bound, .. } => bound_kinds(bound).1,
            Self::MultipleOf { writer: None, .. } => "MULTIPLE_OF_ADDED",
            Self::MultipleOf {
                reader,
                writer: Some(writer),
            } if reader.is_multiple_of(writer) == Some(true) => "MULTIPLE_OF_EXPANDED",
            Self::MultipleOf { .. } => "MULTIPLE_OF_CHANGED",
            Self::PatternAdded => "PATTERN_ADDED",
            Self::PatternChanged => "PATTERN_CHANGED",
            Self::UniqueItemsAdded => "UNIQUE_ITEMS_ADDED",
            Self::EnumNarrowed { .. } => "ENUM_ARRAY_NARROWED",
            Self::EnumChanged { .. } => "ENUM_ARRAY_CHANGED",
            Self::NotExtended => "NOT_TYPE_EXTENDED",
            Self::ConditionChanged => "CONDITION_CHANGED",
            Self::SlotAdded(Slot::Property, Open) => "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
            Self::SlotAdded(Slot::Property, _) => {
                "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
            }
            Self::SlotAdded(Slot::Item, Open) => "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
            Self::SlotAdded(Slot::Item, _) => {
                "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
            }
            Self::SlotRemoved(Slot::Property, Closed) => {
                "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"
            }
            Self::SlotRemoved(Slot::Property, _) => {
                "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
            }
            Self::SlotRemoved(Slot::Item, Closed) => "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
            Self::SlotRemoved(Slot::Item, _) => {
                "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
            }
            Self::AdditionalNarrowed(Slot::Property, Closed) => "ADDITIONAL_PROPERTIES_REMOVED",
            Self::AdditionalNarrowed(Slot::Property, _) => "ADDITIONAL_PROPERTIES_NARROWED",
            Self::AdditionalNarrowed(Slot::Item, Closed) => "ADDITIONAL_ITEMS_REMOVED",
            Self::AdditionalNarrowed(Slot::Item, _) => "ADDITIONAL_ITEMS_NARROWED",
            Self::RequiredAdded => "REQUIRED_ATTRIBUTE_ADDED",
            Self::RequiredPropertyAdded => "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
            Self::DependencyAdded { .. } => "DEPENDENCY_ARRAY_ADDED",
            Self::DependencyExtended { .. } => "DEPENDENCY_ARRAY_EXTENDED",
            Self::DependentSchemaAdded => "DEPENDENCY_SCHEMA_ADDED",
            Self::CombinatorChanged { .. } => "COMBINED_TYPE_CHANGED",
            Self::ProductExtended => "PRODUCT_TYPE_EXTENDED",
            Self::SumNarrowed => "SUM_TYPE_NARROWED",
            Self::BranchUnmatched => "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
        }
    }

    fn problem(self) -> String {
        let limit =
            |value: Option<&Decimal>| value.map_or("none".to_owned(), |it| format!("{it:.50}"));
        let sentence = match self {
            Self::TypeChanged { reader, writer } => {
                &format!("The reader expects {reader}, and the writer {writer}.")
            }
            Self::TypeNarrowed => {
                "The reader expects an integer, and the writer allows any number."
            }
            Self::Bound {
                bound,
                reader,
                writer,
            } => &format!(
                "The reader's {} is {reader:.50}, and the writer has {}.",
                bound.keyword,
                limit(writer)
            ),
            Self::MultipleOf { reader, writer } => &format!(
                "The reader's multipleOf is {reader:.50}, and the writer has {}.",
                limit(writer)
            ),
            Self::PatternAdded => "The reader has a pattern, and the writer has none.",
            Self::PatternChanged => "The reader has another pattern than the writer.",
            Self::UniqueItemsAdded => "The reader demands unique items, and the writer does not.",
            Self::EnumNarrowed { lost } | Self::EnumChanged { lost } => {
                &format!("The writer allows the value {lost:.100}, and the reader does not.")
            }
            Self::NotExtended => "The reader's not excludes values that the writer's does not.",
            Self::ConditionChanged => "The reader has another condition than the writer.",
            Self::SlotAdded(Slot::Property, ContentModel::Open) => {
                "Only the reader declares this property. The writer's object has an open content model: it allows \
                 properties that it does not declare, so its data may have this one already, with any value."
            }
            Self::SlotAdded(Slot::Item, ContentModel::Open) => {
                "Only the reader declares this position. The writer's array has an open content model: it allows \
                 further items, so its data may have any value here."
            }
            Self::SlotAdded(..) => {
                "Only the reader declares this, and refuses values that the writer allows here."
            }
            Self::SlotRemoved(_, ContentModel::Closed) => {
                "Only the writer declares this. The reader has a closed content model: it refuses what it does not \
                 declare."
            }
            Self::SlotRemoved(..) => {
                "Only the writer declares this, and allows values that the reader refuses here."
            }
            Self::AdditionalNarrowed(Slot::Property, _) => {
                "The reader refuses further properties that the writer allows."
            }
            Self::AdditionalNarrowed(Slot::Item, _) => {
                "The reader refuses items that the writer allows."
            }
            Self::RequiredAdded | Self::RequiredPropertyAdded => {
                "The reader requires this property and has no default for it, and the writer's data may lack it."
            }
            Self::DependencyAdded { on } | Self::DependencyExtended { on } => &format!(
                "Beside this property, the reader requires {on:.100}, and the writer does not."
            ),
            Self::DependentSchemaAdded => {
                "Only the reader has a schema for objects with this property."
            }
            Self::CombinatorChanged { reader, writer } => &format!(
                "The reader combines its branches as {}, and the writer as {}. A list of types counts as anyOf, and \
                 a type beside enum, const or a combinator as allOf.",
                reader.keyword(),
                writer.keyword()
            ),
            Self::ProductExtended => {
                "The reader makes more demands than the writer, in allOf or with enum, const or a combinator beside \
                 the type."
            }
            Self::SumNarrowed => "The reader has fewer alternatives than the writer.",
            Self::BranchUnmatched => {
                "A branch has no compatible branch of its own in the other schema."
            }
        };

        sentence.to_owned()
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::TypeChanged { .. } | Self::TypeNarrowed => {
                "Keep the type, or let the reader allow both with anyOf or a list of types."
            }
            Self::Bound { .. } => {
                "Remove the reader's limit, or make it at least as wide as the writer's."
            }
            Self::MultipleOf { .. } => {
                "Remove the reader's multipleOf, or make it a divisor of the writer's."
            }
            Self::PatternAdded | Self::PatternChanged => {
                "Keep the pattern as it is, or remove it from the reader."
            }
            Self::UniqueItemsAdded => "Remove uniqueItems from the reader.",
            Self::EnumNarrowed { .. } | Self::EnumChanged { .. } => {
                "Let the reader keep all values of the writer."
            }
            Self::NotExtended => "Let the reader exclude at most what the writer excludes.",
            Self::ConditionChanged => {
                "Keep the subschema of if as it is, or remove it from the reader."
            }
            Self::SlotAdded(Slot::Property, ContentModel::Open) => {
                "Declare the property as {} in the reader, or set the subject's compatibility to NONE for this change. \
                 Once the versions have \"additionalProperties\": false, a reader can have more optional properties."
            }
            Self::SlotAdded(..) => {
                "Let the reader allow all that the writer allows in places it does not declare."
            }
            Self::SlotRemoved(..) => {
                "Declare it in the reader, too. It need not be required there."
            }
            Self::AdditionalNarrowed(..) => {
                "Let the reader allow all that the writer does, or set the compatibility to NONE for this change."
            }
            Self::RequiredAdded | Self::RequiredPropertyAdded => {
                "Take the property out of the reader's required, or declare it there with a default."
            }
            Self::DependencyAdded { .. }
            | Self::DependencyExtended { .. }
            | Self::DependentSchemaAdded => "Remove the dependency from the reader.",
            Self::CombinatorChanged { .. } => "Keep the combinator, or use anyOf in the reader.",
            Self::ProductExtended => "Remove the further demands from the reader.",
            Self::SumNarrowed => "Let the reader keep all alternatives of the writer.",
            Self::BranchUnmatched => {
                "Change each branch only in compatible ways, and add a branch for anything else."
            }
        }
    }
}

/// The kinds for a bound that was added, and for one that was tightened.
fn bound_kinds(bound: Bound) -> (&'static str, &'static str) {
    match (bound.measure, bound.side) {
        (_, Side::Above) => ("EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"),
        (_, Side::Below) => ("EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"),
        (Measure::Number, Side::AtLeast) => ("MINIMUM_ADDED", "MINIMUM_INCREASED"),
        (Measure::Number, Side::AtMost) => ("MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
        (Measure::Length, Side::AtLeast) => ("MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
        (Measure::Length, Side::AtMost) => ("MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
        (Measure::Items, Side::AtLeast) => ("MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
        (Measure::Items, Side::AtMost) => ("MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
        (Measure::Matches, Side::AtLeast) => ("MIN_CONTAINS_ADDED", "MIN_CONTAINS_INCREASED"),
        (Measure::Matches, Side::AtMost) => ("MAX_CONTAINS_ADDED", "MAX_CONTAINS_DECREASED"),
        (Measure::Properties, Side::AtLeast) => {
            ("MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED")
        }
        (Measure::Properties, Side::AtMost) => ("MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
    }
}
