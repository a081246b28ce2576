//! Decides whether a reader's schema accepts what a writer's allows.
//!
//! The pairs of subschemas that must all be compatible wait in a queue, so nested objects take no stack. Only a trial,
//! such as that of a branch, is a recursion. A pair that is met again is assumed to be compatible. A trial that fails
//! takes back the assumptions made during it, because they may rest on its own pair.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use super::address::{Token, pointer};
use super::fault::Fault;
use super::model::{Measure, Model, Node, NodeId, Side, TRUE, Type};
use super::patterns::{Patterns, spend, spend_on_bytes};
use super::shape::{Shape, View};
use crate::limits::INCOMPATIBILITIES_MAX;
use crate::{Effort, Incompatibility, TooComplex};

/// A subschema of each side.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    pub(super) reader: View,
    pub(super) writer: View,
    /// Within a `not`, the two schemas have changed their roles.
    is_reversed: bool,
}

impl Pair {
    /// Other subschemas of the same sides.
    pub(super) fn with(self, reader: impl Into<View>, writer: impl Into<View>) -> Self {
        Self {
            reader: reader.into(),
            writer: writer.into(),
            ..self
        }
    }

    fn reversed(self) -> Self {
        Self {
            reader: self.writer,
            writer: self.reader,
            is_reversed: !self.is_reversed,
        }
    }
}

/// A position in [`Comparison::places`], or `None` for the root.
pub(super) type Place = Option<u32>;

#[derive(Clone, Copy)]
pub(super) struct Finding<'a> {
    pub(super) fault: Fault<'a>,
    pub(super) place: Place,
}

/// The work of the whole comparison, or of one trial.
#[derive(Default)]
struct Run<'a> {
    queue: VecDeque<(Pair, Place)>,
    findings: Vec<Finding<'a>>,
}

pub(super) struct Comparison<'a> {
    reader: &'a Model,
    writer: &'a Model,
    pub(super) effort: &'a mut Effort,
    pub(super) patterns: Patterns<'a>,
    /// Each place is a step from an earlier one.
    places: Vec<(Place, Token<'a>)>,
    assumed: HashSet<Pair>,
    /// The assumed pairs, in the order in which they were assumed.
    assumptions: Vec<Pair>,
    refuted: HashMap<Pair, Finding<'a>>,
    run: Run<'a>,
    /// The number of trials that are under way.
    depth: usize,
}

pub(super) fn incompatibilities(
    reader: &Model,
    writer: &Model,
    effort: &mut Effort,
) -> Result<Vec<Incompatibility>, TooComplex> {
    let mut comparison = Comparison {
        reader,
        writer,
        effort,
        patterns: Patterns::default(),
        places: Vec::new(),
        assumed: HashSet::new(),
        assumptions: Vec::new(),
        refuted: HashMap::new(),
        run: Run::default(),
        depth: 0,
    };

    comparison.demand(
        Pair {
            reader: reader.root.into(),
            writer: writer.root.into(),
            is_reversed: false,
        },
        None,
    );

    comparison.work_until(INCOMPATIBILITIES_MAX)?;

    let findings = comparison.run.findings.iter().take(INCOMPATIBILITIES_MAX);
    Ok(findings
        .map(|it| it.fault.report(comparison.path(it.place)))
        .collect())
}

impl<'a> Comparison<'a> {
    /// The models of the reader and the writer of a pair.
    pub(super) fn models(&self, pair: Pair) -> (&'a Model, &'a Model) {
        if pair.is_reversed {
            (self.writer, self.reader)
        } else {
            (self.reader, self.writer)
        }
    }

    pub(super) fn below(&mut self, parent: Place, tokens: &[Token<'a>]) -> Place {
        tokens.iter().fold(parent, |place, token| {
            self.places.push((place, *token));
            Some(self.places.len() as u32 - 1)
        })
    }

    fn path(&self, mut place: Place) -> String {
        let mut tokens = Vec::new();
        while let Some(index) = place {
            let (parent, token) = self.places[index as usize];
            tokens.push(token);
            place = parent;
        }

        tokens.reverse();
        pointer(&tokens)
    }

    pub(super) fn report(&mut self, fault: Fault<'a>, place: Place) {
        self.run.findings.push(Finding { fault, place });
    }

    fn report_keyword(&mut self, fault: Fault<'a>, parent: Place, keyword: &'static str) {
        let place = self.below(parent, &[Token::Name(keyword)]);
        self.report(fault, place);
    }

    /// Notes that a pair must be compatible.
    pub(super) fn demand(&mut self, pair: Pair, place: Place) {
        self.run.queue.push_back((pair, place));
    }

    /// Tries a pair without reporting anything. Returns its first fault, if it has any.
    pub(super) fn trial(
        &mut self,
        pair: Pair,
        place: Place,
    ) -> Result<Option<Finding<'a>>, TooComplex> {
        self.effort.step(self.depth + 1)?;

        let pair = self.resolve(pair)?;
        if let Some(finding) = self.refuted.get(&pair) {
            return Ok(Some(*finding));
        }

        let assumed_before = self.assumptions.len();
        let outer = std::mem::take(&mut self.run);
        self.depth += 1;
        self.demand(pair, place);
        self.work_until(1)?;
        self.depth -= 1;

        let finding = std::mem::replace(&mut self.run, outer)
            .findings
            .first()
            .copied();
        if let Some(finding) = finding {
            for assumption in self.assumptions.drain(assumed_before..) {
                self.assumed.remove(&assumption);
            }

            self.refuted.insert(pair, finding);
        }

        Ok(finding)
    }

    fn resolve(&mut self, pair: Pair) -> Result<Pair, TooComplex> {
        let (reader, writer) = self.models(pair);
        Ok(pair.with(
            pair.reader.resolve(reader, self.effort)?,
            pair.writer.resolve(writer, self.effort)?,
        ))
    }

    fn work_until(&mut self, findings_max: usize) -> Result<(), TooComplex> {
        while self.run.findings.len() < findings_max
            && let Some((pair, place)) = self.run.queue.pop_front()
        {
            let pair = self.resolve(pair)?;
            let findings_before = self.run.findings.len();
            let queued_before = self.run.queue.len();

            if self.assumed.insert(pair) {
                self.assumptions.push(pair);
                self.compare(pair, place)?;
            }

            // Equal subschemas are one pair, and each place that has the same fault should be named. That is
            // left at pairs without parts, because a recursive schema has no end of places.
            if self.run.findings.len() > findings_before && self.run.queue.len() == queued_before {
                self.assumed.remove(&pair);
            }
        }

        Ok(())
    }

    fn compare(&mut self, pair: Pair, place: Place) -> Result<(), TooComplex> {
        let (reader, writer) = self.models(pair);
        let reader = pair.reader.shape(reader, self.effort)?;
        let writer = pair.writer.shape(writer, self.effort)?;
        let type_changed = Fault::TypeChanged {
            reader: reader.name(),
            writer: writer.name(),
        };

        match (&reader, &writer) {
            (Shape::Anything, _) | (_, Shape::Nothing) => Ok(()),
            (Shape::Combined(reader), Shape::Combined(writer)) => {
                self.combinations(pair, place, reader, writer)
            }
            (Shape::Combined(reader), _) => self.combined_reader(pair, place, reader),
            (_, Shape::Combined(writer)) => self.combined_writer(pair, place, writer),
            (Shape::Typed(_, reader), Shape::Typed(_, writer))
                if reader.is_bytes && writer.is_bytes =>
            {
                Ok(())
            }
            (Shape::Typed(reader_type, reader), Shape::Typed(writer_type, writer)) => {
                match (reader_type, writer_type) {
                    (Type::Integer, Type::Number) => self.report(Fault::TypeNarrowed, place),
                    (Type::Number, Type::Integer) => {
                        self.typed(pair, place, Type::Number, reader, writer)?
                    }
                    _ if reader_type == writer_type => {
                        self.typed(pair, place, *reader_type, reader, writer)?
                    }
                    _ => self.report(type_changed, place),
                }

                Ok(())
            }
            (Shape::Enumeration(reader), Shape::Enumeration(writer)) => {
                self.enumerations(place, reader, writer)
            }
            (Shape::Constant(reader), Shape::Constant(writer)) => {
                if reader != writer {
                    self.report_keyword(Fault::EnumChanged { lost: writer }, place, "const");
                }

                spend_on_bytes(self.effort, reader.len())
            }
            (Shape::Not(reader), Shape::Not(writer)) => {
                let place = self.below(place, &[Token::Name("not")]);
                if self
                    .trial(pair.with(*reader, *writer).reversed(), place)?
                    .is_some()
                {
                    self.report(Fault::NotExtended, place);
                }

                Ok(())
            }
            (Shape::Conditional(reader_if, reader), Shape::Conditional(writer_if, writer)) => {
                self.conditionals(pair.with(*reader_if, *writer_if), place, reader, writer)
            }
            (Shape::Dangling(reader), Shape::Dangling(writer)) if reader == writer => {
                spend_on_bytes(self.effort, reader.len())
            }
            _ => {
                self.report(type_changed, place);
                Ok(())
            }
        }
    }

    fn typed(
        &mut self,
        pair: Pair,
        place: Place,
        common: Type,
        reader: &'a Node,
        writer: &'a Node,
    ) -> Result<(), TooComplex> {
        match common {
            Type::Null | Type::Boolean => Ok(()),
            Type::Integer | Type::Number => {
                self.bounds(place, Measure::Number, reader, writer)?;
                self.multiples(place, reader, writer)
            }
            Type::String => {
                self.bounds(place, Measure::Length, reader, writer)?;

                if reader.pattern.is_some() && reader.pattern != writer.pattern {
                    let fault = if writer.pattern.is_some() {
                        Fault::PatternChanged
                    } else {
                        Fault::PatternAdded
                    };
                    self.report_keyword(fault, place, "pattern");
                }

                spend_on_bytes(self.effort, reader.pattern.as_ref().map_or(0, String::len))
            }
            Type::Array => {
                self.bounds(place, Measure::Items, reader, writer)?;
                self.bounds(place, Measure::Matches, reader, writer)?;

                if reader.array_rules().unique_items && !writer.array_rules().unique_items {
                    self.report_keyword(Fault::UniqueItemsAdded, place, "uniqueItems");
                }

                self.arrays(pair, place, reader.array_rules(), writer.array_rules())
            }
            Type::Object => {
                self.bounds(place, Measure::Properties, reader, writer)?;
                self.objects(pair, place, reader.object_rules(), writer.object_rules())
            }
        }
    }

    fn bounds(
        &mut self,
        place: Place,
        measure: Measure,
        reader: &'a Node,
        writer: &'a Node,
    ) -> Result<(), TooComplex> {
        for (&bound, limit) in reader
            .bounds
            .iter()
            .filter(|(bound, _)| bound.measure == measure)
        {
            spend_on_bytes(self.effort, limit.digit_count())?;

            let written = writer.bounds.get(&bound);
            let is_as_wide = written.is_some_and(|written| match bound.side {
                Side::AtLeast | Side::Above => limit <= written,
                Side::AtMost | Side::Below => limit >= written,
            });
            if !is_as_wide {
                self.report_keyword(
                    Fault::Bound {
                        bound,
                        reader: limit,
                        writer: written,
                    },
                    place,
                    bound.keyword,
                );
            }
        }

        Ok(())
    }

    fn multiples(
        &mut self,
        place: Place,
        reader: &'a Node,
        writer: &'a Node,
    ) -> Result<(), TooComplex> {
        let Some(reader) = &reader.multiple_of else {
            return Ok(());
        };

        let writer = writer.multiple_of.as_ref();
        spend(self.effort, writer.map_or(0, |it| it.digit_count()))?;

        if writer.and_then(|it| it.is_multiple_of(reader)) != Some(true) {
            self.report_keyword(Fault::MultipleOf { reader, writer }, place, "multipleOf");
        }

        Ok(())
    }

    fn enumerations(
        &mut self,
        place: Place,
        reader: &'a BTreeSet<String>,
        writer: &'a BTreeSet<String>,
    ) -> Result<(), TooComplex> {
        if let Some(lost) = self.first_missing(writer, reader)? {
            let has_gained = self.first_missing(reader, writer)?.is_some();
            let fault = if has_gained {
                Fault::EnumChanged { lost }
            } else {
                Fault::EnumNarrowed { lost }
            };
            self.report_keyword(fault, place, "enum");
        }

        Ok(())
    }

    /// The first of `wanted` that `present` lacks.
    pub(super) fn first_missing(
        &mut self,
        wanted: &'a BTreeSet<String>,
        present: &BTreeSet<String>,
    ) -> Result<Option<&'a str>, TooComplex> {
        for text in wanted {
            spend_on_bytes(self.effort, text.len())?;
            if !present.contains(text) {
                return Ok(Some(text));
            }
        }

        Ok(None)
    }

    /// The conditions must choose the same values, so each must accept the other.
    fn conditionals(
        &mut self,
        conditions: Pair,
        place: Place,
        reader: &Node,
        writer: &Node,
    ) -> Result<(), TooComplex> {
        let condition_place = self.below(place, &[Token::Name("if")]);
        for pair in [conditions, conditions.reversed()] {
            if self.trial(pair, condition_place)?.is_some() {
                self.report(Fault::ConditionChanged, condition_place);
                return Ok(());
            }
        }

        let or_true = |id: Option<NodeId>| id.unwrap_or(TRUE);
        let outcomes = [
            ("then", reader.then, writer.then),
            ("else", reader.otherwise, writer.otherwise),
        ];
        for (keyword, reader, writer) in outcomes {
            let place = self.below(place, &[Token::Name(keyword)]);
            self.demand(conditions.with(or_true(reader), or_true(writer)), place);
        }

        Ok(())
    }
}
