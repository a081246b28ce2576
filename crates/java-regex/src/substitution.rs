//! Matches and replaces as Java's regular expressions do.

use fancy_regex::{Captures, Regex};

use crate::translation::{self, PatternError};

/// Why a pattern with its replacement cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SubstitutionError {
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

/// A regular expression in Java's syntax, which has to match a whole text.
#[derive(Clone, Debug)]
pub struct JavaPattern(Regex);

/// A regular expression and the replacement for its matches, both in Java's syntax.
#[derive(Clone, Debug)]
pub struct Substitution {
    pattern: Regex,
    parts: Vec<Part>,
}

/// What a replacement means by the numbers of groups that its pattern lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownGroups {
    /// The numbers stand for themselves, as in Kafka's rules for certificates.
    AreText,
    /// The numbers are refused, as everywhere else in Java.
    AreErrors,
}

/// A piece of a replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(char),
    Group(usize),
    NamedGroup(String),
}

fn compile(translated: &str) -> Result<Regex, PatternError> {
    Regex::new(translated).map_err(|error| PatternError::Compilation(error.into()))
}

impl JavaPattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// If it is malformed or not supported.
    pub fn new(pattern: &str) -> Result<Self, PatternError> {
        compile(&format!(r"\A(?:{})\z", translation::translate(pattern)?)).map(Self)
    }

    /// Like [`Self::new`], for a pattern that may be stored. One that the library reads keeps the meaning that it has
    /// there.
    ///
    /// # Errors
    /// If it is malformed or not supported.
    pub fn stored(pattern: &str) -> Result<Self, PatternError> {
        compile(pattern)
            .and_then(|_| compile(&format!(r"\A(?:{pattern})\z")))
            .map(Self)
            .or_else(|_| Self::new(pattern))
    }

    /// Whether the pattern matches all of `text`. Returns `None` if finding out takes too long.
    #[must_use]
    pub fn matches_whole(&self, text: &str) -> Option<bool> {
        self.0.is_match(text).ok()
    }
}

/// A regular expression in Java's syntax, at whose matches a text is divided.
#[derive(Clone, Debug)]
pub struct Separator(Regex);

impl Separator {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// If it is malformed or not supported.
    pub fn new(pattern: &str) -> Result<Self, PatternError> {
        compile(&translation::translate(pattern)?).map(Self)
    }

    /// Whether the pattern matches the empty text.
    #[must_use]
    pub fn may_be_empty(&self) -> bool {
        self.0.is_match("").unwrap_or(false)
    }

    /// The parts between the matches. Returns `None` if finding them takes too long.
    #[must_use]
    pub fn split<'a>(&self, text: &'a str) -> Option<Vec<&'a str>> {
        self.0.split(text).collect::<Result<_, _>>().ok()
    }
}

impl Substitution {
    /// Compiles a pattern and its replacement.
    ///
    /// # Errors
    /// If one of them is malformed or not supported.
    pub fn new(
        pattern: &str,
        replacement: &str,
        unknown: UnknownGroups,
    ) -> Result<Self, SubstitutionError> {
        let pattern = compile(&translation::translate(pattern)?)?;
        let parts = parts(replacement, pattern.captures_len() - 1, unknown)?;
        for part in &parts {
            // It would drop out of the principal, so that different clients could get the same one.
            if let Part::NamedGroup(name) = part
                && !pattern.capture_names().any(|known| known == Some(name))
            {
                return Err(SubstitutionError::UnknownGroup(name.clone()));
            }
        }

        Ok(Self { pattern, parts })
    }

    /// Replaces the first `count` matches. As in Java, a pattern that also matches nothing, such as `.*`, matches again
    /// at the end. Returns `None` if that takes too long.
    #[must_use]
    pub fn apply(&self, name: &str, mut count: usize) -> Option<String> {
        let mut result = String::new();
        let mut copied = 0;
        let mut from = 0;
        while count > 0
            && from <= name.len()
            && let Some(captures) = self.pattern.captures_from_pos(name, from).ok()?
        {
            count -= 1;

            let found = captures.get(0)?;
            result.push_str(&name[copied..found.start()]);
            self.parts
                .iter()
                .for_each(|part| part.append(&captures, &mut result));

            copied = found.end();
            from = match name[copied..].chars().next() {
                Some(next) if found.start() == copied => copied + next.len_utf8(),
                None if found.start() == copied => break,
                _ => copied,
            };
        }

        result.push_str(&name[copied..]);
        Some(result)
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

/// Splits a replacement into text and groups: `$` begins a group, a backslash makes the next character text.
fn parts(
    replacement: &str,
    groups: usize,
    unknown: UnknownGroups,
) -> Result<Vec<Part>, SubstitutionError> {
    let mut parts = Vec::new();
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => parts.push(Part::Text(
                characters
                    .next()
                    .ok_or(SubstitutionError::TrailingBackslash)?,
            )),
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters
                    .by_ref()
                    .take_while(|character| *character != '}')
                    .collect();
                parts.push(Part::NamedGroup(name));
            }
            '$' => {
                let digit = |character: &char| character.to_digit(10).map(|digit| digit as usize);
                let first = characters
                    .peek()
                    .and_then(digit)
                    .ok_or(SubstitutionError::MissingGroup)?;
                if first > groups {
                    if unknown == UnknownGroups::AreErrors {
                        return Err(SubstitutionError::UnknownGroup(first.to_string()));
                    }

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
