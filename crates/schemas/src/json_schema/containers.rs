//! Compares what two objects, or two arrays, may contain.

use super::address::Token::{Index, Name};
use super::comparison::{Comparison, Pair, Place};
use super::fault::{ContentModel, Fault, Slot};
use super::model::{ArrayRules, FALSE, Model, NodeId, ObjectRules, TRUE};
use super::patterns::{Search, spend_on_bytes};
use super::shape::{Shape, View};
use crate::TooComplex;

impl<'a> Comparison<'a> {
    pub(super) fn arrays(
        &mut self,
        pair: Pair,
        place: Place,
        reader: &ArrayRules,
        writer: &ArrayRules,
    ) -> Result<(), TooComplex> {
        let rest = |rules: &ArrayRules| {
            rules
                .additional_items
                .or(rules.unevaluated_items)
                .unwrap_or(TRUE)
        };

        for index in 0..reader.prefix_items.len().max(writer.prefix_items.len()) {
            self.effort.step(0)?;

            let place = self.below(place, &[Name("items"), Index(index)]);

            match (
                reader.prefix_items.get(index),
                writer.prefix_items.get(index),
            ) {
                (Some(read), Some(written)) => self.demand(pair.with(*read, *written), place),
                (Some(read), None) => {
                    self.added_slot(Slot::Item, pair.with(*read, rest(writer)), place)?
                }
                (None, Some(written)) => {
                    self.removed_slot(Slot::Item, pair.with(rest(reader), *written), place)?
                }
                (None, None) => {}
            }
        }

        let keyword = match (reader.additional_items, reader.prefix_items.is_empty()) {
            (None, _) => "unevaluatedItems",
            (Some(_), true) => "items",
            (Some(_), false) => "additionalItems",
        };
        let place = self.below(place, &[Name(keyword)]);
        self.undeclared_slots(Slot::Item, pair.with(rest(reader), rest(writer)), place)
    }

    pub(super) fn objects(
        &mut self,
        pair: Pair,
        place: Place,
        reader: &'a ObjectRules,
        writer: &'a ObjectRules,
    ) -> Result<(), TooComplex> {
        self.properties(pair, place, reader, writer)?;
        self.required(pair, place, reader, writer)?;
        self.dependencies(pair, place, reader, writer)?;

        for (pattern, read) in &reader.pattern_properties {
            let place = self.member("patternProperties", pattern, place)?;
            if let Some(written) = writer.pattern_properties.get(pattern) {
                self.demand(pair.with(*read, *written), place);
            }
        }

        let has_additional = reader.additional_properties.is_some();
        let keyword = if has_additional {
            "additionalProperties"
        } else {
            "unevaluatedProperties"
        };
        let place = self.below(place, &[Name(keyword)]);
        let rest = |rules| further_properties(rules).unwrap_or(TRUE);
        self.undeclared_slots(Slot::Property, pair.with(rest(reader), rest(writer)), place)
    }

    /// The place of a member of a keyword. Also counts the steps for looking up its name.
    fn member(
        &mut self,
        keyword: &'static str,
        name: &'a str,
        parent: Place,
    ) -> Result<Place, TooComplex> {
        spend_on_bytes(self.effort, name.len())?;
        Ok(self.below(parent, &[keyword, name].map(Name)))
    }

    fn properties(
        &mut self,
        pair: Pair,
        place: Place,
        reader: &'a ObjectRules,
        writer: &'a ObjectRules,
    ) -> Result<(), TooComplex> {
        for (name, read) in &reader.properties {
            let place = self.member("properties", name, place)?;

            if let Some(written) = writer.properties.get(name) {
                self.demand(pair.with(*read, *written), place);
                continue;
            }

            for written in self.stand_ins(writer, name)? {
                self.added_slot(Slot::Property, pair.with(*read, written), place)?;
            }
        }

        for (name, written) in &writer.properties {
            spend_on_bytes(self.effort, name.len())?;

            if reader.properties.contains_key(name) {
                continue;
            }

            let place = self.member("properties", name, place)?;
            for read in self.stand_ins(reader, name)? {
                self.removed_slot(Slot::Property, pair.with(read, *written), place)?;
            }
        }

        Ok(())
    }

    /// The subschema for a property that an object does not declare. There are several if it is unknown whether a
    /// pattern matches, and then all of them must be compatible.
    fn stand_ins(&mut self, rules: &'a ObjectRules, name: &str) -> Result<Vec<NodeId>, TooComplex> {
        let mut possible = Vec::new();
        for (pattern, id) in &rules.pattern_properties {
            match self.patterns.search(pattern, name, self.effort)? {
                Search::Match => return Ok(vec![*id]),
                Search::Unsupported => possible.push(*id),
                Search::NoMatch => {}
            }
        }

        let unstated = if rules.pattern_properties.is_empty() {
            TRUE
        } else {
            FALSE
        };
        possible.push(further_properties(rules).unwrap_or(unstated));

        Ok(possible)
    }

    fn content_model(&mut self, model: &Model, rest: View) -> Result<ContentModel, TooComplex> {
        Ok(
            match rest
                .resolve(model, self.effort)?
                .shape(model, self.effort)?
            {
                Shape::Anything => ContentModel::Open,
                Shape::Nothing => ContentModel::Closed,
                _ => ContentModel::PartiallyOpen,
            },
        )
    }

    fn added_slot(&mut self, slot: Slot, pair: Pair, place: Place) -> Result<(), TooComplex> {
        if self.trial(pair, place)?.is_some() {
            let content_model = self.content_model(self.models(pair).1, pair.writer)?;
            self.report(Fault::SlotAdded(slot, content_model), place);
        }

        Ok(())
    }

    fn removed_slot(&mut self, slot: Slot, pair: Pair, place: Place) -> Result<(), TooComplex> {
        if self.trial(pair, place)?.is_some() {
            let content_model = self.content_model(self.models(pair).0, pair.reader)?;
            self.report(Fault::SlotRemoved(slot, content_model), place);
        }

        Ok(())
    }

    fn undeclared_slots(&mut self, slot: Slot, pair: Pair, place: Place) -> Result<(), TooComplex> {
        let (reader, writer) = self.models(pair);
        match (
            self.content_model(reader, pair.reader)?,
            self.content_model(writer, pair.writer)?,
        ) {
            (ContentModel::Open, _) | (_, ContentModel::Closed) => {}
            (ContentModel::PartiallyOpen, ContentModel::PartiallyOpen) => self.demand(pair, place),
            (content_model, _) => {
                if self.trial(pair, place)?.is_some() {
                    self.report(Fault::AdditionalNarrowed(slot, content_model), place);
                }
            }
        }

        Ok(())
    }

    fn required(
        &mut self,
        pair: Pair,
        place: Place,
        reader: &'a ObjectRules,
        writer: &ObjectRules,
    ) -> Result<(), TooComplex> {
        for name in &reader.required {
            spend_on_bytes(self.effort, name.len())?;

            let declared = reader.properties.get(name);
            if writer.required.contains(name)
                || declared.is_some_and(|id| has_default(self.models(pair).0, *id))
            {
                continue;
            }

            let is_new = declared.is_some() && !writer.properties.contains_key(name);
            let is_open = further_properties(writer).is_none_or(|id| id == TRUE);
            let (fault, keyword) = if is_new && !is_open {
                (Fault::RequiredPropertyAdded, "properties")
            } else {
                (Fault::RequiredAdded, "required")
            };
            let place = self.member(keyword, name, place)?;
            self.report(fault, place);
        }

        Ok(())
    }

    fn dependencies(
        &mut self,
        pair: Pair,
        place: Place,
        reader: &'a ObjectRules,
        writer: &ObjectRules,
    ) -> Result<(), TooComplex> {
        for (name, needed) in &reader.dependent_required {
            let place = self.member("dependencies", name, place)?;
            let fault = match writer.dependent_required.get(name) {
                Some(written) => self
                    .first_missing(needed, written)?
                    .map(|on| Fault::DependencyExtended { on }),
                None => needed.first().map(|on| Fault::DependencyAdded { on }),
            };

            if let Some(fault) = fault {
                self.report(fault, place);
            }
        }

        for (name, read) in &reader.dependent_schemas {
            let place = self.member("dependencies", name, place)?;

            if let Some(written) = writer.dependent_schemas.get(name) {
                self.demand(pair.with(*read, *written), place);
            } else if self.trial(pair.with(*read, TRUE), place)?.is_some() {
                self.report(Fault::DependentSchemaAdded, place);
            }
        }

        Ok(())
    }
}

fn further_properties(rules: &ObjectRules) -> Option<NodeId> {
    rules.additional_properties.or(rules.unevaluated_properties)
}

/// Whether a subschema or the target of its `$ref` has a `default`.
fn has_default(model: &Model, id: NodeId) -> bool {
    let node = model.node(id);
    let mut targets = node
        .links
        .iter()
        .filter_map(|link| model.link(*link).target);
    node.has_default || targets.any(|target| model.node(target).has_default)
}
