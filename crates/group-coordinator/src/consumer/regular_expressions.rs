//! Regular expressions in subscriptions. Clients write them in RE2's syntax, as Kafka's RE2/J reads it, which differs
//! from that of `regex` in many details. The names of topics are ASCII, so classes are cut down to that: with all of
//! Unicode, a repetition would soon exceed the limit.

use std::fmt;

use dohle_protocol::ErrorCode;
use regex::{Regex, RegexBuilder};

use crate::error::GroupError;

/// RE2's limit for the count of a repetition.
const COUNT_MAX: u32 = 1000;
const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// The limit for a compiled expression. It bounds the time for which one client can occupy the coordinator.
const COMPILED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Compiles an expression that has to match the whole name of a topic.
///
/// # Errors
/// `INVALID_REGULAR_EXPRESSION`.
pub(crate) fn compile(pattern: &str) -> Result<Regex, GroupError> {
    let compiled = translate(pattern).and_then(|translated| {
        let whole = format!(r"\A(?:{translated})\z");
        RegexBuilder::new(&whole)
            .size_limit(COMPILED_BYTES_MAX)
            .build()
            .map_err(PatternError::from)
    });

    compiled.map_err(|cause| {
        let message =
            format!("SubscribedTopicRegex `{pattern}` is not a valid regular expression: {cause}.");
        GroupError::new(ErrorCode::InvalidRegularExpression, message)
    })
}

/// Why an expression is refused.
#[derive(Debug)]
enum PatternError {
    MissingParenthesis,
    UnexpectedParenthesis,
    MissingBracket,
    MissingRepeatArgument,
    NestedRepetition,
    InvalidRepeatCount,
    InvalidCaptureName,
    DuplicateCaptureName,
    UnsupportedSyntax,
    TrailingBackslash,
    InvalidEscape,
    InvalidRange,
    TooLarge,
    /// `regex` has refused the translated expression with this message.
    Other(String),
}

/// The words are those of RE2/J, which Kafka's users know.
impl fmt::Display for PatternError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MissingParenthesis => "missing closing )",
            Self::UnexpectedParenthesis => "unexpected )",
            Self::MissingBracket => "missing closing ]",
            Self::MissingRepeatArgument => "missing argument to repetition operator",
            Self::NestedRepetition => "invalid nested repetition operator",
            Self::InvalidRepeatCount => "invalid repeat count",
            Self::InvalidCaptureName => "invalid named capture",
            Self::DuplicateCaptureName => "duplicate capture group name",
            Self::UnsupportedSyntax => "invalid or unsupported Perl syntax",
            Self::TrailingBackslash => "trailing backslash at end of expression",
            Self::InvalidEscape => "invalid escape sequence",
            Self::InvalidRange => "invalid character class range",
            Self::TooLarge => "expression too large",
            Self::Other(message) => message,
        })
    }
}

impl From<regex::Error> for PatternError {
    fn from(error: regex::Error) -> Self {
        let regex::Error::Syntax(report) = error else {
            return Self::TooLarge;
        };

        match report.rsplit("error: ").next().unwrap_or(&report) {
            "Unicode property value not found" => Self::InvalidRange,
            "repetition operator missing expression" => Self::MissingRepeatArgument,
            other => Self::Other(other.to_owned()),
        }
    }
}

fn translate(pattern: &str) -> Result<String, PatternError> {
    let mut rest = pattern;
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut names = Vec::new();
    loop {
        out.push_str(repetition(&mut rest)?);

        let Some(next) = next_char(&mut rest) else {
            return if depth == 0 {
                Ok(out)
            } else {
                Err(PatternError::MissingParenthesis)
            };
        };

        match next {
            '\\' if skip(&mut rest, "Q") => {
                let (quoted, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
                out.push_str(&regex::escape(quoted));
                rest = after;
            }
            '\\' if rest.starts_with(['A', 'z', 'b', 'B']) => {
                out.extend(['\\'].into_iter().chain(next_char(&mut rest)))
            }
            '\\' => match escaped_class(&mut rest)? {
                Some(class) => out.push_str(&format!("[{class}&&[:ascii:]]")),
                None => out.push_str(&literal(escaped_character(&mut rest)?)),
            },
            '[' => out.push_str(&format!("[{}&&[:ascii:]]", class(&mut rest)?)),
            '.' => out.push_str("[[:ascii:]]"),
            '(' => {
                let opening = group(&mut rest, &mut names)?;
                if opening.ends_with(':') {
                    depth += 1;
                } else {
                    // An operator after flags repeats what precedes them.
                    out.push_str(repetition(&mut rest)?);
                }

                out.push_str(opening);
            }
            ')' => {
                depth = depth
                    .checked_sub(1)
                    .ok_or(PatternError::UnexpectedParenthesis)?;
                out.push(next);
            }
            '{' => out.push_str(r"\{"),
            other => out.push(other),
        }
    }
}

fn next_char(rest: &mut &str) -> Option<char> {
    let next = rest.chars().next()?;
    *rest = &rest[next.len_utf8()..];
    Some(next)
}

fn skip(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix)
        .map(|after| *rest = after)
        .is_some()
}

/// Consumes the text up to and including `end`, and returns the part before `end`.
fn take_until<'a>(rest: &mut &'a str, end: &str) -> Option<&'a str> {
    let (taken, after) = rest.split_once(end)?;
    *rest = after;
    Some(taken)
}

fn literal(character: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(character))
}

/// Takes a repetition operator, if one follows. Whether it is greedy does not matter to a match of the whole name.
fn repetition<'a>(rest: &mut &'a str) -> Result<&'a str, PatternError> {
    let (operator, after) = rest.split_at(operator_length(rest)?);
    *rest = after;
    skip(rest, "?");

    // Java's possessive operators, such as `*+`, would mean something else here.
    if operator_length(rest)? == 0 {
        Ok(operator)
    } else {
        Err(PatternError::NestedRepetition)
    }
}

/// The length of the repetition operator at the start of a text, or 0. A brace without a count is a literal.
fn operator_length(text: &str) -> Result<usize, PatternError> {
    let Some(inner) = text.strip_prefix('{') else {
        return Ok(usize::from(text.starts_with(['*', '+', '?'])));
    };

    let after = inner.trim_start_matches(|next: char| next.is_ascii_digit() || next == ',');
    let counts = &inner[..inner.len() - after.len()];

    let count = |digits: &str| {
        let is_number = digits == "0"
            || !(digits.is_empty() || digits.starts_with('0') || digits.contains(','));
        is_number.then(|| digits.parse().unwrap_or(u32::MAX))
    };

    if !after.starts_with('}') {
        return Ok(0);
    }

    let (least, most) = counts.split_once(',').unwrap_or((counts, ""));
    let most = if most.is_empty() { least } else { most };
    match count(least).zip(count(most)) {
        Some((least, most)) if least <= most && most <= COUNT_MAX => Ok(counts.len() + "{}".len()),
        Some(_) => Err(PatternError::InvalidRepeatCount),
        None => Ok(0),
    }
}

/// Translates the text after an opening parenthesis. The result ends with a colon if it opens a group. Of the flags,
/// only `i` matters to the name of a topic.
fn group<'a>(rest: &mut &'a str, names: &mut Vec<&'a str>) -> Result<&'static str, PatternError> {
    if skip(rest, "?P<") || skip(rest, "?<") {
        let is_valid = |name: &&str| {
            !name.is_empty()
                && name
                    .chars()
                    .all(|it| it.is_ascii_alphanumeric() || it == '_')
        };
        let name = take_until(rest, ">")
            .filter(is_valid)
            .ok_or(PatternError::InvalidCaptureName)?;
        if names.contains(&name) {
            return Err(PatternError::DuplicateCaptureName);
        }

        names.push(name);
        return Ok("(?:");
    }

    if !skip(rest, "?") {
        return Ok("(?:");
    }

    let (flags, after) = rest.split_at(
        rest.find(|next| !"imsU-".contains(next))
            .unwrap_or(rest.len()),
    );
    *rest = after;

    let (set, cleared) = flags
        .split_once('-')
        .map_or((flags, None), |(set, cleared)| (set, Some(cleared)));
    if cleared.is_some_and(|cleared| cleared.is_empty() || cleared.contains('-')) {
        return Err(PatternError::UnsupportedSyntax);
    }

    match (
        next_char(rest),
        set.contains('i'),
        cleared.is_some_and(|cleared| cleared.contains('i')),
    ) {
        (Some(':'), _, true) => Ok("(?-i:"),
        (Some(':'), true, _) => Ok("(?i:"),
        (Some(':'), ..) => Ok("(?:"),
        (Some(')'), _, true) => Ok("(?-i)"),
        (Some(')'), true, _) => Ok("(?i)"),
        (Some(')'), ..) => Ok(""),
        _ => Err(PatternError::UnsupportedSyntax),
    }
}

/// Translates the text after a backslash if it names a class. The result is valid within brackets.
fn escaped_class(rest: &mut &str) -> Result<Option<String>, PatternError> {
    let Some(letter) = rest
        .chars()
        .next()
        .filter(|letter| "dDsSwWpP".contains(*letter))
    else {
        return Ok(None);
    };

    next_char(rest);
    let mut is_negated = letter.is_ascii_uppercase();
    let class = match letter.to_ascii_lowercase() {
        'd' => "[:digit:]".to_owned(),
        's' => r"\t\n\f\r ".to_owned(),
        'w' => "[:word:]".to_owned(),
        _ => {
            let braced = skip(rest, "{").then(|| take_until(rest, "}").map(str::to_owned));
            let name = braced
                .unwrap_or_else(|| next_char(rest).map(String::from))
                .ok_or(PatternError::InvalidRange)?;
            is_negated ^= name.starts_with('^');
            unicode_class(name.strip_prefix('^').unwrap_or(&name))?
        }
    };

    Ok(Some(format!(
        "[{}{class}]",
        if is_negated { "^" } else { "" }
    )))
}

/// Translates the name of a Unicode class. RE2 knows general categories by their short names, and scripts. `regex`
/// would also accept other properties, in any spelling.
fn unicode_class(name: &str) -> Result<String, PatternError> {
    match name.as_bytes() {
        b"Any" => Ok(r"\p{Any}".to_owned()),
        // `regex` has no surrogates.
        b"Cs" => Ok(r"\P{Any}".to_owned()),
        [kind] | [kind, b'a'..=b'z'] if b"CLMNPSZ".contains(kind) => {
            Ok(format!(r"\p{{gc={name}}}"))
        }
        [b'A'..=b'Z', rest @ ..]
            if !name.starts_with("Is")
                && rest
                    .iter()
                    .all(|it| it.is_ascii_alphabetic() || *it == b'_') =>
        {
            Ok(format!(r"\p{{sc={name}}}"))
        }
        _ => Err(PatternError::InvalidRange),
    }
}

/// The character that the text after a backslash stands for.
fn escaped_character(rest: &mut &str) -> Result<char, PatternError> {
    let is_octal = |text: &str| text.starts_with(|next: char| next.is_digit(8));
    let (digits, radix) = match next_char(rest).ok_or(PatternError::TrailingBackslash)? {
        // A back reference must not be mistaken for an octal number.
        first @ '0'..='7' if first == '0' || is_octal(rest) => {
            let further =
                std::iter::from_fn(|| is_octal(rest).then(|| next_char(rest)).flatten()).take(2);
            (std::iter::once(first).chain(further).collect(), 8)
        }
        'x' if skip(rest, "{") => (
            take_until(rest, "}")
                .ok_or(PatternError::InvalidEscape)?
                .to_owned(),
            16,
        ),
        'x' => (
            [next_char(rest), next_char(rest)]
                .into_iter()
                .collect::<Option<String>>()
                .ok_or(PatternError::InvalidEscape)?,
            16,
        ),
        'a' => return Ok('\x07'),
        'f' => return Ok('\x0c'),
        'n' => return Ok('\n'),
        'r' => return Ok('\r'),
        't' => return Ok('\t'),
        'v' => return Ok('\x0b'),
        other if other.is_ascii_alphanumeric() => return Err(PatternError::InvalidEscape),
        other => return Ok(other),
    };

    let code = u32::from_str_radix(&digits, radix)
        .ok()
        .filter(|code| !digits.starts_with('+') && *code <= char::MAX.into());

    // The first character after the surrogates stands in for them.
    code.map(|code| char::from_u32(code).unwrap_or('\u{e000}'))
        .ok_or(PatternError::InvalidEscape)
}

/// Translates the text after an opening bracket. RE2 has neither nested classes nor operations on sets.
fn class(rest: &mut &str) -> Result<String, PatternError> {
    let mut out = String::from(if skip(rest, "^") { "[^" } else { "[" });
    loop {
        if let Some(name) = rest
            .strip_prefix("[:")
            .and_then(|mut after| take_until(&mut after, ":]"))
        {
            if !POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                return Err(PatternError::InvalidRange);
            }

            let (whole, after) = rest.split_at(name.len() + "[::]".len());
            out.push_str(whole);
            *rest = after;
        } else if let Some(mut after) = rest.strip_prefix('\\')
            && let Some(class) = escaped_class(&mut after)?
        {
            out.push_str(&class);
            *rest = after;
        } else {
            let first = class_character(rest)?;
            let last = if !rest.starts_with("-]") && skip(rest, "-") {
                class_character(rest)?
            } else {
                first
            };
            if last < first {
                return Err(PatternError::InvalidRange);
            }

            out.push_str(&format!("{}-{}", literal(first), literal(last)));
        }

        if skip(rest, "]") {
            return Ok(out + "]");
        }
    }
}

fn class_character(rest: &mut &str) -> Result<char, PatternError> {
    match next_char(rest).ok_or(PatternError::MissingBracket)? {
        '\\' => escaped_character(rest),
        other => Ok(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_match_whole_names_as_in_re2() {
        for (pattern, matching, other) in [
            ("orders|bills", "bills", "orders-eu"),
            ("(^a.*)|(^b)", "ab", "ba"),
            (r"\Qa.b\E.*", "a.bc", "axbc"),
            (r"x\Qa.", "xa.", "xab"),
            ("[a&&b]+", "ab", "c"),
            ("[a-c~~b]", "b", "d"),
            ("[+--]x", "-x", ".x"),
            ("[[a]b", "ab", "b"),
            ("[]a]", "a", "b"),
            (r"[\w-.]{1,249}", "a-b.c", ""),
            ("[[:upper:]_-]+", "A_-", "a"),
            (r"(?i)EU\d{2}", "eu12", "eu1"),
            (r"\p{Lu}[^\d]", "Ab", "A1"),
            ("a{,2}|b", "b", "aa"),
            ("a{01}|b", "b", "a"),
            ("a(?i)+b", "aaB", "Ab"),
            (r"\pL{1,50}", "Orders", "orders1"),
            (r"[\pL\pN._-]{1,249}\S{0,1000}.{0,1000}", "a-1", ""),
            (r"\p{^Lu}\P{^Lu}", "aB", "Ab"),
            (r"\p{Latin}\p{Any}[^\p{Cs}]", "a1_", "1a_"),
            (r"(?P<1st>a)(?<second>b)+?", "abb", "a"),
            (r"(?ii)a(?si-i:b)(?)", "Ab", "AB"),
            (r"\141\x62\x{63}\_\-", "abc_-", "abc"),
        ] {
            let compiled = compile(pattern).unwrap();
            assert!(
                compiled.is_match(matching) && !compiled.is_match(other),
                "{pattern}"
            );
        }
    }

    #[test]
    fn invalid_and_huge_expressions_are_refused_with_their_cause() {
        let causes: [(&str, &[&str]); 11] = [
            ("missing closing ]", &["[", "[]", "[a-"]),
            ("missing closing )", &["(a", "(?i:a"]),
            ("unexpected )", &["a)(b"]),
            ("missing argument to repetition operator", &["*", "a|+"]),
            ("invalid nested repetition operator", &[".*+", "a{2}{3}"]),
            ("invalid repeat count", &["a{1001}", "a{2,1}"]),
            ("trailing backslash at end of expression", &[r"a\"]),
            (
                "invalid escape sequence",
                &[r"(a)\1", r"\u0041", r"a\Z", r"[\b]", r"[a-\d]"],
            ),
            (
                "invalid character class range",
                &[
                    "[z-a]",
                    "[[:letter:]]",
                    r"\p{Alpha}",
                    r"\p{lu}",
                    r"\p{IsLatin}",
                ],
            ),
            (
                "invalid or unsupported Perl syntax",
                &["(?=a)", "(?x)a", "(?-u)a", "(?i-)a"],
            ),
            ("expression too large", &["((a{999}){999}){999}"]),
        ];

        for (cause, patterns) in causes {
            for pattern in patterns {
                let GroupError { code, message } = compile(pattern).unwrap_err();
                assert_eq!(code, ErrorCode::InvalidRegularExpression);
                assert!(
                    message.as_ref().unwrap().ends_with(&format!(": {cause}.")),
                    "{message:?}"
                );
            }
        }
    }
}
