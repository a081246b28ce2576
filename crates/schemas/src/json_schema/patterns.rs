//! The regular expressions of `pattern` and `patternProperties`, and what work on texts costs.
//!
//! They are written in the dialect of JavaScript. The engine takes linear time, so it has no lookaround and no
//! backreferences.

use std::collections::HashMap;

use regex::{Regex, RegexBuilder};

use crate::{Effort, TooComplex};

/// Comparing or hashing this many bytes takes about as long as a step.
const BYTES_PER_STEP: usize = 128;

/// What the patterns up to a size cost. The engine does not report the size, but refuses a pattern above a limit.
struct SizeClass {
    compiled_bytes_max: usize,
    steps_to_compile: usize,
    steps_per_byte: usize,
}

const SIZE_CLASSES: [SizeClass; 2] = [
    SizeClass {
        compiled_bytes_max: 16 * 1024,
        steps_to_compile: 1000,
        steps_per_byte: 1,
    },
    SizeClass {
        compiled_bytes_max: 1024 * 1024,
        steps_to_compile: 40_000,
        steps_per_byte: 32,
    },
];

/// Counts the steps for reading a text.
pub(super) fn spend_on_bytes(effort: &mut Effort, size_bytes: usize) -> Result<(), TooComplex> {
    spend(effort, 1 + size_bytes / BYTES_PER_STEP)
}

pub(super) fn spend(effort: &mut Effort, steps: usize) -> Result<(), TooComplex> {
    (0..steps).try_for_each(|_| effort.step(0))
}

/// What a search has found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Search {
    Match,
    NoMatch,
    /// The pattern is malformed or too large, or needs backtracking.
    Unsupported,
}

/// The patterns that one comparison or validation has compiled.
#[derive(Default)]
pub(super) struct Patterns<'a> {
    compiled: HashMap<&'a str, Option<(Regex, &'static SizeClass)>>,
}

impl<'a> Patterns<'a> {
    pub(super) fn search(
        &mut self,
        pattern: &'a str,
        text: &str,
        effort: &mut Effort,
    ) -> Result<Search, TooComplex> {
        spend_on_bytes(effort, pattern.len())?;

        if !self.compiled.contains_key(pattern) {
            self.compiled.insert(pattern, compile(pattern, effort)?);
        }

        let Some((regex, class)) = &self.compiled[pattern] else {
            return Ok(Search::Unsupported);
        };

        spend(effort, text.len().saturating_mul(class.steps_per_byte))?;
        Ok(if regex.is_match(text) {
            Search::Match
        } else {
            Search::NoMatch
        })
    }
}

fn compile(
    pattern: &str,
    effort: &mut Effort,
) -> Result<Option<(Regex, &'static SizeClass)>, TooComplex> {
    /// A class such as `\p{L}` takes kilobytes before the limit of the size applies.
    const STEPS_PER_PATTERN_BYTE: usize = 50;

    /// The compiler of patterns is recursive, and shares the stack with the caller's recursion.
    const NESTING_MAX: u32 = 40;

    spend(effort, pattern.len() * STEPS_PER_PATTERN_BYTE)?;

    let mut builder = RegexBuilder::new(&translate(pattern));
    for class in &SIZE_CLASSES {
        spend(effort, class.steps_to_compile)?;

        match builder
            .nest_limit(NESTING_MAX)
            .size_limit(class.compiled_bytes_max)
            .build()
        {
            Ok(regex) => return Ok(Some((regex, class))),
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(_) => break,
        }
    }

    Ok(None)
}

/// Rewrites what means something else to the engine than to JavaScript.
fn translate(pattern: &str) -> String {
    let mut translated = String::new();
    let mut is_in_class = false;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some('d') => translated.push_str("[0-9]"),
                Some('D') => translated.push_str("[^0-9]"),
                Some('w') => translated.push_str("[0-9A-Za-z_]"),
                Some('W') => translated.push_str("[^0-9A-Za-z_]"),
                Some('b') if is_in_class => translated.push_str(r"\x08"),
                Some('b') => translated.push_str(r"(?-u:\b)"),
                Some(literal @ ('<' | '>')) => translated.push(literal),
                escaped => translated.extend(std::iter::once('\\').chain(escaped)),
            },
            '.' if !is_in_class => translated.push_str(r"[^\n\r\u2028\u2029]"),
            '[' | '&' | '~' if is_in_class => translated.extend(['\\', character]),
            '-' if is_in_class && translated.ends_with('-') => translated.push_str(r"\-"),
            '[' | ']' => {
                is_in_class = character == '[';
                translated.push(character);
            }
            _ => translated.push(character),
        }
    }

    translated
}
