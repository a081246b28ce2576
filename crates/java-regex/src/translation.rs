//! Translates Java's regular expressions for the library, in whose syntax some of them are errors, and others mean
//! something else.
//!
//! Every character is written so that it has no other meaning, and every flag is applied here. What has no translation
//! is an error.

/// The characters that end a line, as the content of a class.
const LINE_ENDS: &str = r"\n\r\x{85}\x{2028}\x{2029}";
const SPACES: &str = r"\x20\t\n\x0B\x0C\r";

/// The classes of POSIX by Java's names. They are limited to ASCII.
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank",
    "Cntrl", "XDigit", "Space",
];

/// Why a regular expression in the syntax of Java cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    /// A group, class or name lacks this closing character.
    #[error("a {0} is missing")]
    Missing(char),
    /// There are more closing parentheses than opening ones.
    #[error("a ) closes no group")]
    UnmatchedParenthesis,
    /// No number follows an opening brace.
    #[error("a {{ begins no repetition")]
    MalformedRepetition,
    /// A flag has no translation.
    #[error("the flag {0} is not supported")]
    UnsupportedFlag(char),
    /// A class such as `\d` follows the hyphen of a range.
    #[error("a range ends with a class")]
    RangeEndsWithClass,
    /// The pattern ends within an escape sequence.
    #[error("nothing follows the last backslash")]
    TrailingBackslash,
    /// The escape sequence with this letter has no translation.
    #[error("\\{0} is not supported")]
    UnsupportedEscape(char),
    /// The escape sequence with this letter has no valid code.
    #[error("no character follows \\{0}")]
    MalformedEscape(char),
    /// A named class has no translation, or none with the current flags.
    #[error("\\p{{{0}}} is not supported here")]
    UnsupportedProperty(String),
    /// The library refuses the translated pattern.
    #[error("{0}")]
    Compilation(Box<dyn std::error::Error + Send + Sync>),
}

/// Java's flags, which last to the end of their group.
#[derive(Clone, Copy, Default)]
struct Flags {
    case_insensitive: bool,
    unicode_case: bool,
    unicode_classes: bool,
    dot_all: bool,
    multiline: bool,
    comments: bool,
}

/// What an escape sequence stands for.
enum Escaped {
    Character(char),
    /// A class, in the syntax of the library.
    Class(String),
}

struct Translation<'a> {
    rest: &'a str,
    flags: Flags,
    /// The flags around each open group.
    outer_flags: Vec<Flags>,
}

/// The pattern in the syntax of `fancy_regex`, with the same groups. The library `regex` takes it, too, unless it needs
/// backtracking, as `$` does.
///
/// # Errors
/// If the pattern is malformed or not supported. The libraries find further mistakes.
pub fn translate(pattern: &str) -> Result<String, PatternError> {
    let pattern = without_quotations(pattern);
    let mut translation = Translation {
        rest: &pattern,
        flags: Flags::default(),
        outer_flags: Vec::new(),
    };

    let mut text = String::new();
    while let Some(character) = translation.next_significant() {
        text += &translation.element(character)?;
    }

    Ok(text)
}

/// Replaces what stands between `\Q` and `\E` by escape sequences.
fn without_quotations(pattern: &str) -> String {
    let mut text = String::new();
    let mut rest = pattern;
    while let Some((before, after)) = rest.split_once('\\') {
        text += before;

        if let Some(after) = after.strip_prefix('Q') {
            let quoted;
            (quoted, rest) = after.split_once(r"\E").unwrap_or((after, ""));
            text.extend(quoted.chars().map(literal));
        } else {
            let escaped;
            (escaped, rest) = after.split_at(after.chars().next().map_or(0, char::len_utf8));
            text.extend(["\\", escaped]);
        }
    }

    text + rest
}

/// A character in a form that both syntaxes take literally, within a class and outside.
fn literal(character: char) -> String {
    format!(r"\x{{{:X}}}", u32::from(character))
}

impl<'a> Translation<'a> {
    fn next(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    /// Skips white space and comments if the flag `x` is set.
    fn next_significant(&mut self) -> Option<char> {
        loop {
            match self.next()? {
                '#' if self.flags.comments => {
                    self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest)
                }
                character if self.flags.comments && character.is_ascii_whitespace() => {}
                character => return Some(character),
            }
        }
    }

    fn skips(&mut self, prefix: &str) -> bool {
        self.rest
            .strip_prefix(prefix)
            .map(|rest| self.rest = rest)
            .is_some()
    }

    /// Takes the text up to a character, and that character.
    fn until(&mut self, end: char) -> Result<&'a str, PatternError> {
        let text;
        (text, self.rest) = self
            .rest
            .split_once(end)
            .ok_or(PatternError::Missing(end))?;
        Ok(text)
    }

    /// Takes up to `count` digits.
    fn digits(&mut self, radix: u32, count: usize) -> &'a str {
        let digits;
        (digits, self.rest) = self.rest.split_at(
            self.rest
                .chars()
                .take(count)
                .take_while(|it| it.is_digit(radix))
                .count(),
        );

        digits
    }

    /// Translates what begins with a character outside of classes.
    fn element(&mut self, first: char) -> Result<String, PatternError> {
        Ok(match first {
            '\\' => match self.assertion_or_reference()? {
                Some(text) => text,
                None => match self.escaped()? {
                    Escaped::Character(character) => self.character(character),
                    Escaped::Class(class) => self.with_case(class),
                },
            },
            '[' => {
                let class = self.class()?;
                self.with_case(class)
            }
            '(' => self.group()?,
            ')' => {
                self.flags = self
                    .outer_flags
                    .pop()
                    .ok_or(PatternError::UnmatchedParenthesis)?;
                ")".to_owned()
            }
            '{' => match self.until('}')? {
                counts if counts.starts_with(|it: char| it.is_ascii_digit()) => {
                    format!("{{{counts}}}")
                }
                _ => return Err(PatternError::MalformedRepetition),
            },
            '.' if self.flags.dot_all => "(?s:.)".to_owned(),
            '.' => format!("[^{LINE_ENDS}]"),
            '^' if self.flags.multiline => format!(r"(?:\A|(?<=[{LINE_ENDS}]))(?!\z)"),
            '$' if self.flags.multiline => format!(r"(?=[{LINE_ENDS}]|\z)"),
            '$' => end_of_last_line(),
            '^' | '|' | '*' | '+' | '?' => first.to_string(),
            character => self.character(character),
        })
    }

    fn character(&self, character: char) -> String {
        if self.flags.case_insensitive {
            return self.with_case(format!("[{}]", self.range(character, character)));
        }

        literal(character)
    }

    /// The library ignores case by the rules of Unicode, which Java does only with the flag `u`.
    fn with_case(&self, text: String) -> String {
        if self.flags.case_insensitive && self.flags.unicode_case {
            format!("(?i:{text})")
        } else {
            text
        }
    }

    /// A range within a class, with the other case of its ASCII letters if case is ignored.
    fn range(&self, first: char, last: char) -> String {
        let mut text = format!("{}-{}", literal(first), literal(last));

        if self.flags.case_insensitive {
            for letter in ('A'..='Z')
                .chain('a'..='z')
                .filter(|letter| (first..=last).contains(letter))
            {
                text.extend([letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
            }
        }

        text
    }

    /// Translates what follows an opening parenthesis.
    fn group(&mut self) -> Result<String, PatternError> {
        self.outer_flags.push(self.flags);

        if !self.skips("?") {
            return Ok("(".to_owned());
        }

        if let Some(kind) = ["=", "!", ">", "<=", "<!"]
            .into_iter()
            .find(|kind| self.skips(kind))
        {
            return Ok(format!("(?{kind}"));
        }

        if self.skips("<") {
            return Ok(format!("(?<{}>", self.until('>')?));
        }

        let mut is_set = true;
        loop {
            match self.next().ok_or(PatternError::Missing(')'))? {
                '-' => is_set = false,
                'i' => self.flags.case_insensitive = is_set,
                'u' => self.flags.unicode_case = is_set,
                'U' => (self.flags.unicode_classes, self.flags.unicode_case) = (is_set, is_set),
                's' => self.flags.dot_all = is_set,
                'm' => self.flags.multiline = is_set,
                'x' => self.flags.comments = is_set,
                ':' => return Ok("(?:".to_owned()),
                ')' => {
                    self.outer_flags.pop();
                    return Ok(String::new());
                }
                other => return Err(PatternError::UnsupportedFlag(other)),
            }
        }
    }

    /// Translates what follows an opening bracket.
    fn class(&mut self) -> Result<String, PatternError> {
        let mut text = if self.skips("^") { "[^" } else { "[" }.to_owned();
        let start = text.len();
        loop {
            let first = match self.next_significant().ok_or(PatternError::Missing(']'))? {
                ']' if text.len() > start => return Ok(text + "]"),
                '[' => Escaped::Class(self.class()?),
                '&' if self.skips("&") => Escaped::Class("&&".to_owned()),
                '\\' => self.escaped()?,
                character => Escaped::Character(character),
            };

            // A hyphen makes a range only between two characters.
            let is_range = self
                .rest
                .strip_prefix('-')
                .is_some_and(|after| !after.starts_with(['[', ']']));
            text += &match first {
                Escaped::Class(class) => class,
                Escaped::Character(first) if is_range => {
                    self.skips("-");

                    let last = match self.next_significant().ok_or(PatternError::Missing(']'))? {
                        '\\' => self.escaped()?,
                        last => Escaped::Character(last),
                    };
                    let Escaped::Character(last) = last else {
                        return Err(PatternError::RangeEndsWithClass);
                    };

                    self.range(first, last)
                }
                Escaped::Character(character) => self.range(character, character),
            };
        }
    }

    /// Translates what follows a backslash, if it is one of the sequences that classes cannot have.
    fn assertion_or_reference(&mut self) -> Result<Option<String>, PatternError> {
        let reference = |this: &Self, text: String| {
            if this.flags.case_insensitive {
                format!("(?i:{text})")
            } else {
                text
            }
        };

        Ok(Some(if self.skips("k<") {
            let name = self.until('>')?;
            reference(self, format!(r"\k<{name}>"))
        } else if self.rest.starts_with(|it: char| ('1'..='9').contains(&it)) {
            let number = self.digits(10, 2);
            reference(self, format!(r"\{number}"))
        } else if self.skips("Z") {
            end_of_last_line()
        } else if self.skips("R") {
            format!(r"(?:\r\n|[\x0B\x0C{LINE_ENDS}])")
        } else if let Some(same) = ["A", "z", "b", "B", "G"]
            .into_iter()
            .find(|same| self.skips(same))
        {
            format!(r"\{same}")
        } else {
            return Ok(None);
        }))
    }

    /// Reads what follows a backslash.
    fn escaped(&mut self) -> Result<Escaped, PatternError> {
        let kind = self.next().ok_or(PatternError::TrailingBackslash)?;
        let class = |content: &str| {
            Ok(Escaped::Class(format!(
                "[{}{content}]",
                if kind.is_ascii_uppercase() { "^" } else { "" }
            )))
        };

        let code = match kind {
            'd' | 'D' | 'w' | 'W' | 's' | 'S' if self.flags.unicode_classes => {
                return Ok(Escaped::Class(format!(r"\{kind}")));
            }
            'd' | 'D' => return class("0-9"),
            'w' | 'W' => return class("0-9A-Za-z_"),
            's' | 'S' => return class(SPACES),
            'h' | 'H' => return class(r"\t\x{180E}\p{Zs}"),
            'v' | 'V' => return class(&format!(r"\x0B\x0C{LINE_ENDS}")),
            'p' | 'P' => return class(&self.property()?),
            't' => Some(0x09),
            'n' => Some(0x0A),
            'f' => Some(0x0C),
            'r' => Some(0x0D),
            'a' => Some(0x07),
            'e' => Some(0x1B),
            'c' => self.next().map(|character| u32::from(character) ^ 0x40),
            '0' => {
                let count = if self.rest.starts_with(['0', '1', '2', '3']) {
                    3
                } else {
                    2
                };
                u32::from_str_radix(self.digits(8, count), 8).ok()
            }
            'x' if self.skips("{") => u32::from_str_radix(self.until('}')?, 16).ok(),
            'x' => u32::from_str_radix(self.digits(16, 2), 16).ok(),
            'u' => u32::from_str_radix(self.digits(16, 4), 16).ok(),
            _ if kind.is_ascii_alphanumeric() => return Err(PatternError::UnsupportedEscape(kind)),
            _ => Some(kind.into()),
        };

        code.and_then(char::from_u32)
            .map(Escaped::Character)
            .ok_or(PatternError::MalformedEscape(kind))
    }

    /// Translates what follows `\p`, as the content of a class.
    fn property(&mut self) -> Result<String, PatternError> {
        let name = if self.skips("{") {
            self.until('}')?.to_owned()
        } else {
            self.next().into_iter().collect()
        };
        let is_posix = POSIX_CLASSES.contains(&name.as_str());

        Ok(match name.as_str() {
            _ if is_posix && self.flags.unicode_classes || name.starts_with("In") => {
                return Err(PatternError::UnsupportedProperty(name));
            }
            "Lower" | "Upper" if self.flags.case_insensitive => "[:alpha:]".to_owned(),
            _ if is_posix => format!("[:{}:]", name.to_ascii_lowercase()),
            "Ll" | "Lu" | "Lt" if self.flags.case_insensitive => r"\p{LC}".to_owned(),
            "javaLowerCase" => r"\p{Lowercase}".to_owned(),
            "javaUpperCase" => r"\p{Uppercase}".to_owned(),
            "javaLetter" => r"\p{L}".to_owned(),
            "javaDigit" => r"\p{Nd}".to_owned(),
            "javaLetterOrDigit" => r"\p{L}\p{Nd}".to_owned(),
            // The library knows the names of Unicode, and refuses others.
            _ => format!(r"\p{{{}}}", name.strip_prefix("Is").unwrap_or(&name)),
        })
    }
}

/// Matches at the end, and before a line end there.
fn end_of_last_line() -> String {
    format!(r"(?=(?:\r\n|[{LINE_ENDS}])?\z)")
}
