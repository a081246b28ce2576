//! Maps the names in client certificates to principals, as `ssl.principal.mapping.rules` says.

use dohle_java_regex::{JavaPattern, Substitution, SubstitutionError, UnknownGroups};

use crate::error::TlsError;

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
    /// The pattern or the replacement is malformed.
    #[error(transparent)]
    Substitution(#[from] SubstitutionError),
}

/// The rules of `ssl.principal.mapping.rules`: `DEFAULT`, or `RULE:pattern/replacement/` with an optional `L` or `U`
/// for lower or upper case. They use Java's syntax of regular expressions. The first rule whose pattern matches the
/// whole name wins.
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
    filter: JavaPattern,
    substitution: Substitution,
    case: Case,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    Kept,
    Lower,
    Upper,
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
            let invalid = |reason| TlsError::Rule {
                rules: rest.to_owned(),
                reason,
            };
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

    /// The name of the principal for a certificate's distinguished name. None if no rule matches: such a client gets no
    /// connection.
    #[must_use]
    pub fn apply(&self, distinguished_name: &str) -> Option<String> {
        for rule in &self.0 {
            let Rule::Replace(replacement) = rule else {
                return Some(distinguished_name.to_owned());
            };

            // A pattern that takes too long might have matched. So no later rule may decide.
            if replacement.filter.matches_whole(distinguished_name)? {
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
        let filter = JavaPattern::new(pattern).map_err(SubstitutionError::from)?;
        Ok(Self {
            filter,
            substitution: Substitution::new(pattern, replacement, UnknownGroups::AreText)?,
            case,
        })
    }

    fn apply(&self, name: &str) -> Option<String> {
        let result = self.substitution.apply(name, usize::MAX)?;
        Some(match self.case {
            Case::Kept => result,
            Case::Lower => result.to_lowercase(),
            Case::Upper => result.to_uppercase(),
        })
    }
}
