//! Maps the names in client certificates to principals, as `ssl.principal.mapping.rules` says.

use fancy_regex::{Captures, Regex};

use crate::error::TlsError;
use crate::java_pattern::{self, PatternError};

/// Why a rule of `ssl.principal.mapping.rules` is malformed.
#[derive(Debug, thiserror::Error)]
pub enum MappingRuleError {
    /// The rule begins with another word.
    #[error("expected DEFAULT or RULE:")]
    UnknownKeyword,
    /// A slash is missing.
    #[error("expected RULE:pattern/replacement/")]
    Incomplete,
    /// Other text follows the rule.
    #[error("expected a comma after the rule")]
    MissingComma,
    /// The pattern is malformed or not supported.
    #[error(transparent)]
    Pattern(#[from] PatternError),
    /// The replacement names a group that the pattern lacks.
    #[error("the pattern has no group {0}")]
    UnknownGroup(String),
    /// The replacement ends within an escape sequence.
    #[error("nothing follows the last backslash")]
    TrailingBackslash,
    /// Neither a number nor a name follows `$` in the replacement.
    #[error("no group follows a dollar sign")]
    MissingGroup,
}

/// The rules of `ssl.principal.mapping.rules`: `DEFAULT`, or `RULE:pattern/replacement/` with an optional `L` or `U` for lower or
/// upper case. They use Java's syntax of regular expressions. The first rule whose pattern matches the whole name wins.
#[derive(Clone, Debug)]
pub struct PrincipalRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// Keeps the name.
    Default,
    Replace(Box<Replacement>),
}

#[derive(Clone, Debug)]
struct Replacement {
    /// Matches the whole name only.
    whole: Regex,
    pattern: Regex,
    parts: Vec<Part>,
    case: Case,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    Kept,
    Lower,
    Upper,
}

/// A piece of a replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(char),
    Group(usize),
    NamedGroup(String),
}

impl Default for PrincipalRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl PrincipalRules {
    /// Reads a list of rules, separated by commas.
    ///
    /// # Errors
    /// If a rule is malformed. The error names it.
    pub fn parse(rules: &str) -> Result<Self, TlsError> {
        let mut parsed = Vec::new();
        let mut rest = rules.trim();
        while !rest.is_empty() {
            let invalid = |reason| TlsError::Rule { rules: rest.to_owned(), reason };
            let after = if rest.starts_with(',') {
                rest
            } else if let Some(after) = rest.strip_prefix("DEFAULT") {
                parsed.push(Rule::Default);
                after
            } else if let Some(rule) = rest.strip_prefix("RULE:") {
                let incomplete = || invalid(MappingRuleError::Incomplete);
                let (pattern, after) = split_at_slash(rule).ok_or_else(incomplete)?;
                let (replacement, after) = split_at_slash(after).ok_or_else(incomplete)?;
                let (case, after) = match after.as_bytes().first() {
                    Some(b'L') => (Case::Lower, &after[1..]),
                    Some(b'U') => (Case::Upper, &after[1..]),
                    _ => (Case::Kept, after),
                };
                let rule = Replacement::new(pattern, replacement, case).map_err(invalid)?;
                parsed.push(Rule::Replace(Box::new(rule)));
                after
            } else {
                return Err(invalid(MappingRuleError::UnknownKeyword));
            };
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if after.is_empty() => after,
                None => return Err(invalid(MappingRuleError::MissingComma)),
            };
        }
        Ok(Self(parsed))
    }

    /// The name of the principal for a certificate's distinguished name. None if no rule matches: such a client gets no connection.
    #[must_use]
    pub fn apply(&self, distinguished_name: &str) -> Option<String> {
        for rule in &self.0 {
            let Rule::Replace(replacement) = rule else { return Some(distinguished_name.to_owned()) };
            // A pattern that takes too long might have matched. So no later rule may decide.
            if replacement.whole.is_match(distinguished_name).ok()? {
                return replacement.apply(distinguished_name);
            }
        }
        None
    }
}

/// Splits at the first slash without a backslash before it.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let at = text.bytes().position(|byte| {
        let is_end = byte == b'/' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    Some((&text[..at], &text[at + 1..]))
}

impl Replacement {
    fn new(pattern: &str, replacement: &str, case: Case) -> Result<Self, MappingRuleError> {
        let pattern = &java_pattern::translate(pattern)?;
        let whole =
            Regex::new(&format!(r"\A(?:{pattern})\z")).map_err(|error| PatternError::Compilation(error.into()))?;
        let pattern = Regex::new(pattern).map_err(|error| PatternError::Compilation(error.into()))?;
        let parts = parts(replacement, pattern.captures_len() - 1)?;
        for part in &parts {
            // It would drop out of the principal, so that different clients could get the same one.
            if let Part::NamedGroup(name) = part
                && !pattern.capture_names().any(|known| known == Some(name))
            {
                return Err(MappingRuleError::UnknownGroup(name.clone()));
            }
        }
        Ok(Self { whole, pattern, parts, case })
    }

    /// Replaces every match, as Java does: a pattern that also matches nothing, such as `.*`, matches again at the end.
    fn apply(&self, name: &str) -> Option<String> {
        let mut result = String::new();
        let (mut copied, mut from) = (0, 0);
        while from <= name.len()
            && let Some(captures) = self.pattern.captures_from_pos(name, from).ok()?
        {
            let found = captures.get(0)?;
            result.push_str(&name[copied..found.start()]);
            self.parts.iter().for_each(|part| part.append(&captures, &mut result));
            copied = found.end();
            from = match name[copied..].chars().next() {
                Some(next) if found.start() == copied => copied + next.len_utf8(),
                None if found.start() == copied => break,
                _ => copied,
            };
        }
        result.push_str(&name[copied..]);
        Some(match self.case {
            Case::Kept => result,
            Case::Lower => result.to_lowercase(),
            Case::Upper => result.to_uppercase(),
        })
    }
}

impl Part {
    fn append(&self, captures: &Captures<'_, str>, result: &mut String) {
        let group = match self {
            Self::Text(character) => return result.push(*character),
            Self::Group(number) => captures.get(*number),
            Self::NamedGroup(name) => captures.name(name),
        };
        result.push_str(group.map_or("", |group| group.as_str()));
    }
}

/// Splits a replacement into text and groups: `$` begins a group, a backslash makes the next character text. A group that the pattern
/// does not have is text.
fn parts(replacement: &str, groups: usize) -> Result<Vec<Part>, MappingRuleError> {
    let mut parts = Vec::new();
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => parts.push(Part::Text(characters.next().ok_or(MappingRuleError::TrailingBackslash)?)),
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters.by_ref().take_while(|character| *character != '}').collect();
                parts.push(Part::NamedGroup(name));
            }
            '$' => {
                let digit = |character: &char| character.to_digit(10).map(|digit| digit as usize);
                let first = characters.peek().and_then(digit).ok_or(MappingRuleError::MissingGroup)?;
                if first > groups {
                    parts.push(Part::Text('$'));
                    continue;
                }
                characters.next();
                let mut group = first;
                // Further digits belong to the number as long as there is such a group.
                while let Some(digit) = characters.peek().and_then(digit)
                    && group * 10 + digit <= groups
                {
                    group = group * 10 + digit;
                    characters.next();
                }
                parts.push(Part::Group(group));
            }
            _ => parts.push(Part::Text(character)),
        }
    }
    Ok(parts)
}
