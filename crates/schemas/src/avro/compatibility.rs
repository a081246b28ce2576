//! Whether a reader's schema resolves all data of a writer's, by the rules of Java's `SchemaCompatibility`.
//!
//! These ignore logical types, and the namespaces of types. A pair that is met again within its own comparison passes.
//! Changes of [`values`] are collected beside the verdicts, because they do not affect which branch a reader takes.

use std::collections::HashMap;

use super::model::{Declaration, Enum, Field, Record, Type};
use super::{Schema, names, values};
use crate::limits::INCOMPATIBILITIES_MAX;
use crate::{Effort, Incompatibility, TooComplex};

/// How many missing symbols a message names.
const SYMBOLS_SHOWN_MAX: usize = 10;

impl Schema {
    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        effort: &mut Effort,
    ) -> Result<Vec<Incompatibility>, TooComplex> {
        let mut comparison = Comparison {
            reader: self,
            writer,
            effort,
            verdicts: HashMap::new(),
            failed: Vec::new(),
            branches: HashMap::new(),
            path: vec![names::simple(&self.definition(self.root).name)],
            found: Vec::new(),
            changed: Vec::new(),
        };

        comparison.compare(self.root, writer.root, 0)?;

        let all = comparison.found.into_iter().chain(comparison.changed);
        Ok(all.take(INCOMPATIBILITIES_MAX).collect())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Compatible,
    Incompatible,
}

impl Verdict {
    fn and(self, other: Self) -> Self {
        if self == Self::Compatible {
            other
        } else {
            self
        }
    }
}

type Outcome = Result<Verdict, TooComplex>;
/// The indexes of a reader's and a writer's definition.
type Pair = (usize, usize);
/// The branches of a union by their simple names and their aliases. Branches without a name are under `None`.
type Branches<'a> = HashMap<Option<&'a str>, Vec<usize>>;

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    effort: &'a mut Effort,
    verdicts: HashMap<Pair, Verdict>,
    /// The incompatible pairs, in the order in which they were found.
    failed: Vec<Pair>,
    /// The branches of each of the reader's unions. Without this index, two long unions would take quadratic time.
    branches: HashMap<usize, Branches<'a>>,
    path: Vec<&'a str>,
    found: Vec<Incompatibility>,
    changed: Vec<Incompatibility>,
}

impl<'a> Comparison<'a> {
    fn compare(&mut self, reader: usize, writer: usize, depth: usize) -> Outcome {
        self.effort.step(depth)?;

        let pair = (self.reader.resolve(reader), self.writer.resolve(writer));
        if let Some(verdict) = self.verdicts.get(&pair) {
            return Ok(*verdict);
        }

        self.verdicts.insert(pair, Verdict::Compatible);

        let verdict = self.compare_definitions(pair, depth + 1)?;
        if verdict == Verdict::Incompatible {
            self.verdicts.insert(pair, verdict);
            self.failed.push(pair);
        }

        Ok(verdict)
    }

    fn compare_definitions(&mut self, pair: Pair, depth: usize) -> Outcome {
        let reader = self.reader.definition(pair.0);
        let writer = self.writer.definition(pair.1);
        let contents = match (&reader.kind, &writer.kind) {
            (_, Type::Union(branches)) => return self.compare_each_branch(pair.0, branches, depth),
            (Type::Union(branches), _) => return self.find_branch(pair, branches, depth),
            (Type::Array(read), Type::Array(written)) => {
                return self.compare_within("[]", *read, *written, depth);
            }
            (Type::Map(read), Type::Map(written)) => {
                return self.compare_within("{}", *read, *written, depth);
            }
            (Type::Record(read), Type::Record(written)) => {
                self.compare_fields(read, written, depth)?
            }
            (Type::Enum(read), Type::Enum(written)) => {
                self.compare_symbols(&reader.name, read, written)?
            }
            (Type::Fixed(read), Type::Fixed(written)) => {
                self.compare_values(reader, writer)?;
                self.compare_sizes(&reader.name, *read, *written)?
            }
            (read, written) if is_promotable(written, read) => {
                self.compare_values(reader, writer)?;
                return Ok(Verdict::Compatible);
            }
            _ => return self.report_types(reader, writer),
        };

        Ok(contents.and(self.compare_names(reader, writer)?))
    }

    fn compare_values(
        &mut self,
        reader: &Declaration,
        writer: &Declaration,
    ) -> Result<(), TooComplex> {
        if self.changed.len() < INCOMPATIBILITIES_MAX
            && let Some(problem) = values::change(reader, writer)
        {
            let path = self.path()?;
            self.changed.push(Incompatibility {
                kind: Incompatibility::VALUE_CHANGED,
                path,
                problem,
                remedy: "Keep the type, and use a new field with a default. If no value is affected, set the \
                         compatibility to NONE for this change."
                    .to_owned(),
            });
        }

        Ok(())
    }

    fn compare_within(
        &mut self,
        segment: &'a str,
        reader: usize,
        writer: usize,
        depth: usize,
    ) -> Outcome {
        self.path.push(segment);
        let outcome = self.compare(reader, writer, depth);
        self.path.pop();
        outcome
    }

    fn compare_each_branch(&mut self, reader: usize, branches: &[usize], depth: usize) -> Outcome {
        let mut verdict = Verdict::Compatible;
        for branch in branches {
            verdict = verdict.and(self.compare(reader, *branch, depth)?);
        }

        Ok(verdict)
    }

    fn find_branch(&mut self, pair: Pair, branches: &[usize], depth: usize) -> Outcome {
        let writer = self.writer.definition(pair.1);
        let found_count = self.found.len();
        let failed_count = self.failed.len();
        for candidate in self.candidates(pair.0, branches, writer)? {
            if self.compare(candidate, pair.1, depth)? == Verdict::Compatible {
                // The faults of other branches do not matter here. Where they do, they have to be reported again.
                self.found.truncate(found_count);

                for failed in self.failed.drain(failed_count..) {
                    self.verdicts.remove(&failed);
                }

                return Ok(Verdict::Compatible);
            }
        }

        // What is wrong within a branch of the right name or kind stays in the list, since it names the field.
        self.report(
            "MISSING_UNION_BRANCH",
            || format!("No branch of the reader's union can read the writer's {}.", described(writer)),
            "Keep a branch in the reader's union that reads this type, or use a new field for the new type.",
        )
    }

    /// The branches of a reader's union that have the name or the kind which a writer's type needs.
    fn candidates(
        &mut self,
        union: usize,
        branches: &[usize],
        writer: &'a Declaration,
    ) -> Result<Vec<usize>, TooComplex> {
        let reader = self.reader;

        if !self.branches.contains_key(&union) {
            let by_name = branches_by_name(reader, branches, self.effort)?;
            self.branches.insert(union, by_name);
        }

        let mut keys = vec![None];

        if writer.is_named() {
            keys.extend([
                Some(names::simple(&writer.name)),
                Some(writer.name.as_str()),
            ]);
            keys.dedup();
        }

        let mut candidates = Vec::new();
        for branch in keys
            .iter()
            .filter_map(|key| self.branches[&union].get(key))
            .flatten()
        {
            self.effort.step(0)?;
            if has_fitting_kind(&reader.definition(*branch).kind, &writer.kind) {
                candidates.push(*branch);
            }
        }

        // A reader takes the writer's own type before one that it could be promoted to.
        candidates.sort_by_key(|branch| reader.definition(*branch).name != writer.name);
        Ok(candidates)
    }

    fn compare_fields(&mut self, reader: &'a Record, writer: &'a Record, depth: usize) -> Outcome {
        let mut verdict = Verdict::Compatible;
        for field in &reader.fields {
            self.path.push(&field.name);
            verdict = verdict.and(self.compare_field(field, writer, depth)?);
            self.path.pop();
        }

        Ok(verdict)
    }

    fn compare_field(&mut self, field: &Field, writer: &Record, depth: usize) -> Outcome {
        let aliases = field.aliases.iter().filter(|it| **it != field.name);
        let mut sources = Vec::new();
        for name in [&field.name].into_iter().chain(aliases) {
            self.effort.step(0)?;
            sources.extend(writer.field(name));
        }

        match sources[..] {
            [source] => self.compare(field.type_index, source.type_index, depth),
            [] if field.written_default.is_some() => Ok(Verdict::Compatible),
            [] => self.report(
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                || format!("The reader's field {} has no default, and the writer lacks it.", field.name),
                "Give the reader's field a default, or an alias with the name that it has for the writer.",
            ),
            // Java has no kind for this. It throws an exception, which Confluent treats as an incompatibility.
            [first, second, ..] => self.report(
                "AMBIGUOUS_FIELD_ALIAS",
                || format!("The reader's field matches two of the writer's, {} and {}.", first.name, second.name),
                "Remove an alias from the reader's field.",
            ),
        }
    }

    fn compare_symbols(&mut self, name: &str, reader: &Enum, writer: &Enum) -> Outcome {
        let has_default = reader
            .default
            .as_deref()
            .is_some_and(|it| reader.position(it).is_some());
        if has_default {
            return Ok(Verdict::Compatible);
        }

        let mut missing = Vec::new();
        for symbol in &writer.symbols {
            self.effort.step(0)?;
            if reader.position(symbol).is_none() {
                missing.push(symbol.as_str());
            }
        }

        if missing.is_empty() {
            return Ok(Verdict::Compatible);
        }

        let more = if missing.len() > SYMBOLS_SHOWN_MAX {
            " and more"
        } else {
            ""
        };
        missing.truncate(SYMBOLS_SHOWN_MAX);

        self.report(
            "MISSING_ENUM_SYMBOLS",
            || {
                format!(
                    "The reader's enum {name} lacks the writer's {}{more}.",
                    missing.join(", ")
                )
            },
            "Keep these symbols in the reader's enum, or give that enum a default.",
        )
    }

    fn compare_sizes(&mut self, name: &str, reader: u32, writer: u32) -> Outcome {
        if reader == writer {
            return Ok(Verdict::Compatible);
        }

        self.report(
            "FIXED_SIZE_MISMATCH",
            || format!("The fixed {name} has {reader} bytes for the reader, and {writer} for the writer."),
            "Keep the size, and use a new field with a default for the new size.",
        )
    }

    fn compare_names(&mut self, reader: &Declaration, writer: &Declaration) -> Outcome {
        if names::simple(&reader.name) == names::simple(&writer.name) {
            return Ok(Verdict::Compatible);
        }

        for alias in &reader.aliases {
            self.effort.step(0)?;
            if *alias == writer.name {
                return Ok(Verdict::Compatible);
            }
        }

        self.report(
            "NAME_MISMATCH",
            || {
                format!(
                    "The reader calls the type {}, and the writer {}.",
                    reader.name, writer.name
                )
            },
            "Keep the name, or add the writer's full name to the aliases of the reader's type.",
        )
    }

    fn report_types(&mut self, reader: &Declaration, writer: &Declaration) -> Outcome {
        self.report(
            "TYPE_MISMATCH",
            || format!("The reader's {} cannot read the writer's {}.", described(reader), described(writer)),
            "Keep the type, give the reader a union of both types, or use a new field with a default.",
        )
    }

    fn report(
        &mut self,
        kind: &'static str,
        problem: impl FnOnce() -> String,
        remedy: &str,
    ) -> Outcome {
        if self.found.len() == INCOMPATIBILITIES_MAX {
            return Ok(Verdict::Incompatible);
        }

        let path = self.path()?;
        self.found.push(Incompatibility {
            kind,
            path,
            problem: problem(),
            remedy: remedy.to_owned(),
        });

        Ok(Verdict::Incompatible)
    }

    fn path(&mut self) -> Result<String, TooComplex> {
        let mut path = String::new();
        for segment in &self.path {
            // Unions discard reports, so their limit does not bound this work.
            self.effort.step(0)?;

            if !path.is_empty() && !matches!(*segment, "[]" | "{}") {
                path.push('.');
            }

            path.push_str(segment);
        }

        Ok(path)
    }
}

fn branches_by_name<'a>(
    schema: &'a Schema,
    branches: &[usize],
    effort: &mut Effort,
) -> Result<Branches<'a>, TooComplex> {
    let mut by_name = Branches::new();
    for branch in branches {
        let definition = schema.definition(*branch);
        let name = definition
            .is_named()
            .then(|| names::simple(&definition.name));
        let aliases = definition.aliases.iter().map(|it| Some(it.as_str()));
        for key in [name].into_iter().chain(aliases) {
            effort.step(0)?;
            by_name.entry(key).or_default().push(*branch);
        }
    }

    Ok(by_name)
}

/// Whether a primitive type is the reader's, or can be promoted to it.
fn is_promotable(writer: &Type, reader: &Type) -> bool {
    matches!(
        (writer, reader),
        (Type::Null, Type::Null)
            | (Type::Boolean, Type::Boolean)
            | (
                Type::Int,
                Type::Int | Type::Long | Type::Float | Type::Double
            )
            | (Type::Long, Type::Long | Type::Float | Type::Double)
            | (Type::Float, Type::Float | Type::Double)
            | (Type::Double, Type::Double)
            | (Type::String | Type::Bytes, Type::String | Type::Bytes)
    )
}

fn has_fitting_kind(reader: &Type, writer: &Type) -> bool {
    let is_same = std::mem::discriminant(reader) == std::mem::discriminant(writer);
    // Only a stored schema can have a union as a branch.
    is_same || is_promotable(writer, reader) || matches!(reader, Type::Union(_))
}

fn described(declaration: &Declaration) -> String {
    let name = &declaration.name;

    match declaration.kind {
        Type::Record(_) => format!("record {name}"),
        Type::Enum(_) => format!("enum {name}"),
        Type::Fixed(_) => format!("fixed {name}"),
        _ => name.clone(),
    }
}
