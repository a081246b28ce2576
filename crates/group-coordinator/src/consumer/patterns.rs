//! Regular expressions in subscriptions. Clients write them in RE2's syntax, which differs from that of `regex` in some details.

use dohle_protocol::ErrorCode;
use regex::{Regex, RegexBuilder};

use super::refusal::Refusal;

/// The limit for a compiled expression. It bounds the time for which one client can occupy the coordinator.
const COMPILED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Compiles an expression that has to match the whole name of a topic.
///
/// # Errors
/// `INVALID_REGULAR_EXPRESSION`.
pub(crate) fn compile(pattern: &str) -> Result<Regex, Refusal> {
    let build = |text: &str| RegexBuilder::new(text).octal(true).size_limit(COMPILED_BYTES_MAX).build();
    let compiled = translate(pattern).map_err(str::to_owned).and_then(|translated| {
        // Within the brackets, `a)(b` would be valid.
        build(&translated).and_then(|_| build(&format!(r"\A(?:{translated})\z"))).map_err(|error| cause_of(&error))
    });
    compiled.map_err(|cause| {
        let message = format!("SubscribedTopicRegex `{pattern}` is not a valid regular expression: {cause}.");
        Refusal::new(ErrorCode::InvalidRegularExpression, message)
    })
}

/// The most common mistakes have the words that Kafka's users know.
fn cause_of(error: &regex::Error) -> String {
    let regex::Error::Syntax(report) = error else { return "expression too large".to_owned() };
    let cause = match report.rsplit("error: ").next().unwrap_or(report) {
        "unclosed group" => "missing closing )",
        "repetition operator missing expression" => "missing argument to repetition operator",
        other => other,
    };
    cause.to_owned()
}

fn translate(pattern: &str) -> Result<String, &'static str> {
    let (mut rest, mut out) = (pattern, String::new());
    while let Some(next) = take(&mut rest) {
        match next {
            '\\' if rest.starts_with('Q') => {
                let (quoted, after) = rest[1..].split_once(r"\E").unwrap_or((&rest[1..], ""));
                out.push_str(&regex::escape(quoted));
                rest = after;
            }
            '\\' => drop(escape(&mut rest, &mut out)?),
            '[' => class(&mut rest, &mut out)?,
            '{' if !is_repetition(rest) => out.push_str(r"\{"),
            other => out.push(other),
        }
    }
    Ok(out)
}

fn take(rest: &mut &str) -> Option<char> {
    let next = rest.chars().next()?;
    *rest = &rest[next.len_utf8()..];
    Some(next)
}

/// Whether the text after an opening brace is a count. Any other brace is a literal.
fn is_repetition(rest: &str) -> bool {
    let is_digit = |next: char| next.is_ascii_digit();
    let after = rest.trim_start_matches(is_digit);
    after.len() < rest.len() && after.strip_prefix(',').unwrap_or(after).trim_start_matches(is_digit).starts_with('}')
}

/// Translates the text after a backslash. Returns whether it stands for a single character.
fn escape(rest: &mut &str, out: &mut String) -> Result<bool, &'static str> {
    const INVALID: &str = "invalid escape sequence";
    let letter = take(rest).ok_or("trailing backslash at end of expression")?;
    match letter {
        // These are ASCII in RE2. With all of Unicode, a repetition would soon exceed the limit.
        'd' => out.push_str("[[:digit:]]"),
        'D' => out.push_str("[[:^digit:]]"),
        'w' => out.push_str("[[:word:]]"),
        'W' => out.push_str("[[:^word:]]"),
        '<' | '>' => out.push(letter),
        // A back reference must not pass for an octal number.
        '1'..='9' if !rest.starts_with(|next: char| next.is_digit(8)) => return Err(INVALID),
        'p' | 'P' | 'x' if rest.starts_with('{') => {
            let (name, after) = rest.split_once('}').ok_or(INVALID)?;
            out.push_str(&format!("\\{letter}{name}}}"));
            *rest = after;
        }
        _ => out.extend(['\\', letter]),
    }
    Ok(!"dDwWsSpP".contains(letter))
}

/// Translates the text after an opening bracket. RE2 has neither nested classes nor operations on sets.
fn class(rest: &mut &str, out: &mut String) -> Result<(), &'static str> {
    out.push('[');
    if rest.starts_with('^') {
        out.extend(take(rest));
    }
    loop {
        if class_item(rest, out)? && rest.starts_with('-') && !rest.starts_with("-]") {
            out.extend(take(rest));
            class_item(rest, out)?;
        }
        if rest.starts_with(']') {
            out.extend(take(rest));
            return Ok(());
        }
    }
}

/// Returns whether the item is a single character, which may start a range.
fn class_item(rest: &mut &str, out: &mut String) -> Result<bool, &'static str> {
    let is_of_name = |next: char| next.is_ascii_lowercase() || next == '^';
    if let Some(after) = rest.strip_prefix("[:").and_then(|name| name.trim_start_matches(is_of_name).strip_prefix(":]"))
    {
        out.push_str(&rest[..rest.len() - after.len()]);
        *rest = after;
        return Ok(false);
    }
    match take(rest).ok_or("missing closing ]")? {
        '\\' => return escape(rest, out),
        special @ ('[' | ']' | '&' | '~' | '-' | '^') => out.extend(['\\', special]),
        other => out.push(other),
    }
    Ok(true)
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
        ] {
            let compiled = compile(pattern).unwrap();
            assert!(compiled.is_match(matching) && !compiled.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn invalid_and_huge_expressions_are_refused() {
        for pattern in ["[", "(a", "a)(b", "*", r"a\", r"(a)\1", "(?=a)", "[z-a]", "((a{999}){999}){999}"] {
            assert_eq!(compile(pattern).unwrap_err().code, ErrorCode::InvalidRegularExpression, "{pattern}");
        }
    }
}
