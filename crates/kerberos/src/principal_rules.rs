//! Maps Kerberos principals to short names, as `sasl.kerberos.principal.to.local.rules` says.

use dohle_java_regex::{JavaPattern, Substitution, SubstitutionError, UnknownGroups};

use crate::error::{KerberosError, MappingError, MappingFailure, RuleError};

pub(crate) const RULES: &str = "sasl.kerberos.principal.to.local.rules";

/// The rules of `sasl.kerberos.principal.to.local.rules`, in Kafka's syntax. The first one that applies to a principal
/// wins.
#[derive(Debug)]
pub struct PrincipalRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    /// Takes the first component of the principals in this realm, which is the default one.
    Default(String),
    Custom(Box<CustomRule>),
}

/// `RULE:[components:format](filter)s/pattern/replacement/g/L`, of which only the brackets are required.
#[derive(Debug)]
struct CustomRule {
    components: usize,
    format: Vec<Part>,
    filter: Option<JavaPattern>,
    /// The substitution, with the greatest number of matches that it replaces.
    substitution: Option<(Substitution, usize)>,
    change_case: fn(&str) -> String,
}

/// A piece of a format.
#[derive(Debug)]
enum Part {
    Text(String),
    /// 0 is the realm, and the components follow.
    Parameter(usize),
}

impl PrincipalRules {
    /// Reads a list of rules. As in Kafka, every comma separates two of them.
    ///
    /// # Errors
    /// If a rule is malformed, or none could ever apply. The error names the rule.
    pub fn parse(rules: &str, default_realm: Option<&str>) -> Result<Self, KerberosError> {
        let mut parsed = Vec::new();
        for rule in rules
            .split(',')
            .map(str::trim)
            .filter(|rule| !rule.is_empty())
        {
            if rule == "DEFAULT" {
                parsed.extend(default_realm.map(|realm| Rule::Default(realm.to_owned())));
                continue;
            }

            let invalid = |reason| KerberosError::InvalidRule {
                rule: rule.to_owned(),
                reason,
            };
            parsed.push(Rule::Custom(Box::new(
                CustomRule::parse(rule).map_err(invalid)?,
            )));
        }

        if parsed.is_empty() {
            return Err(KerberosError::NoRules(rules.to_owned()));
        }

        Ok(Self(parsed))
    }

    /// The short name for `name@REALM` or `name/host@REALM`.
    ///
    /// # Errors
    /// If the principal has another form, if no rule applies, or if the first that does leaves nothing, a `/` or an
    /// `@`.
    pub fn short_name(&self, principal: &str) -> Result<String, MappingError> {
        let refused = |reason| MappingError {
            principal: principal.to_owned(),
            reason,
        };
        let parameters = parameters(principal).ok_or_else(|| refused(MappingFailure::OtherForm))?;
        for rule in &self.0 {
            let name = match rule {
                Rule::Default(realm) => (realm == parameters[0]).then(|| parameters[1].to_owned()),
                Rule::Custom(rule) => rule.apply(&parameters).map_err(refused)?,
            };
            match name {
                Some(name) if name.contains(['/', '@']) => {
                    return Err(refused(MappingFailure::Separator));
                }
                Some(name) if name.is_empty() => return Err(refused(MappingFailure::Empty)),
                Some(name) => return Ok(name),
                None => {}
            }
        }

        Err(refused(MappingFailure::NoRule))
    }
}

/// The realm of a principal, followed by its one or two components.
fn parameters(principal: &str) -> Option<Vec<&str>> {
    let (name, realm) = principal.split_once('@')?;
    let parameters: Vec<_> = [realm].into_iter().chain(name.split('/')).collect();
    // A backslash makes a separator part of a component, which a rule could not distinguish from a real one.
    (parameters.len() <= 3 && !realm.contains(['/', '@']) && !principal.contains('\\'))
        .then_some(parameters)
}

impl CustomRule {
    fn parse(rule: &str) -> Result<Self, RuleError> {
        let (selector, rest) = rule
            .strip_prefix("RULE:[")
            .and_then(|it| it.split_once(']'))
            .ok_or(RuleError::Syntax)?;
        let (components, format) = selector.split_once(':').ok_or(RuleError::Syntax)?;
        let components = components.parse().map_err(|_| RuleError::Syntax)?;

        let (filter, rest) = match rest.strip_prefix('(') {
            Some(rest) => {
                let (filter, rest) = rest.split_once(')').ok_or(RuleError::UnclosedFilter)?;
                (
                    Some(JavaPattern::new(filter).map_err(SubstitutionError::from)?),
                    rest,
                )
            }
            None => (None, rest),
        };

        let (substitution, rest) = match rest.strip_prefix("s/") {
            Some(rest) => {
                let [pattern, replacement, rest] = rest.splitn(3, '/').collect::<Vec<_>>()[..]
                else {
                    return Err(RuleError::Syntax);
                };

                let substitution =
                    Substitution::new(pattern, replacement, UnknownGroups::AreErrors);
                let (count, rest) = rest
                    .strip_prefix('g')
                    .map_or((1, rest), |rest| (usize::MAX, rest));
                (Some((substitution?, count)), rest)
            }
            None => (None, rest),
        };

        let change_case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(RuleError::TrailingText(rest.to_owned())),
        };

        Ok(Self {
            components,
            format: parse_format(format, components)?,
            filter,
            substitution,
            change_case,
        })
    }

    /// Returns `None` if the rule does not apply.
    fn apply(&self, parameters: &[&str]) -> Result<Option<String>, MappingFailure> {
        if parameters.len() - 1 != self.components {
            return Ok(None);
        }

        let parts = self.format.iter().map(|part| match part {
            Part::Text(text) => text.as_str(),
            Part::Parameter(index) => parameters[*index],
        });
        let mut name: String = parts.collect();
        if let Some(filter) = &self.filter
            && !filter
                .matches_whole(&name)
                .ok_or(MappingFailure::SlowPattern)?
        {
            return Ok(None);
        }

        if let Some((substitution, count)) = &self.substitution {
            name = substitution
                .apply(&name, *count)
                .ok_or(MappingFailure::SlowPattern)?;
        }

        Ok(Some((self.change_case)(&name)))
    }
}

fn parse_format(format: &str, components: usize) -> Result<Vec<Part>, RuleError> {
    let mut pieces = format.split('$');
    let mut parts = vec![Part::Text(pieces.next().unwrap_or_default().to_owned())];
    for piece in pieces {
        let (digits, text) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
        let index = digits.parse().ok().filter(|index| *index <= components);
        let index = index.ok_or_else(|| RuleError::UnknownParameter {
            digits: digits.to_owned(),
            components,
        })?;
        parts.extend([Part::Parameter(index), Part::Text(text.to_owned())]);
    }

    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rules: &str, principal: &str) -> String {
        match PrincipalRules::parse(rules, Some("HOME")) {
            Ok(rules) => rules
                .short_name(principal)
                .unwrap_or_else(|error| error.to_string()),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn first_rule_that_applies_gives_the_name() {
        for (rules, principal, expected) in [
            ("DEFAULT", "alice@HOME", "alice"),
            ("DEFAULT", "kafka/host@HOME", "kafka"),
            ("RULE:[1:$1@$0](.*@AWAY)s/@.*//, DEFAULT", "Bob@AWAY", "Bob"),
            ("RULE:[1:$1@$0](.*@AWAY)s/@.*///L", "Bob@AWAY", "bob"),
            ("RULE:[1:$1@$0](.*@AWAY)s/@.*//U", "Bob@AWAY", "BOB"),
            ("RULE:[1:$1]/L", "Bob@AWAY", "bob"),
            ("RULE:[1:x],RULE:[2:$2-$1]", "app/host@AWAY", "host-app"),
            ("RULE:[1:$1](b),DEFAULT", "bob@HOME", "bob"),
            ("RULE:[1:$1]s/b/p/", "bob@HOME", "pob"),
            ("RULE:[1:$1]s/b/p/g/U", "bob@HOME", "POP"),
            ("RULE:[1:$1]s/x/y/,RULE:[1:other]", "bob@HOME", "bob"),
            (r"RULE:[1:$1]s/(\w+)-(\w+)/$2_$1/", "a-b@HOME", "b_a"),
            ("RULE:[2:$1](kafka)s/.*/node/", "kafka/host@HOME", "node"),
        ] {
            assert_eq!(name(rules, principal), expected, "{rules}");
        }
    }

    #[test]
    fn principal_without_a_simple_name_is_refused() {
        for (rules, principal, reason) in [
            ("DEFAULT", "alice@AWAY", "no rule applies"),
            ("DEFAULT", "alice@home", "no rule applies"),
            ("RULE:[1:$1@$0],DEFAULT", "alice@HOME", "contains / or @"),
            ("RULE:[1:$1]s/.*//,DEFAULT", "alice@HOME", "is empty"),
            (
                "DEFAULT",
                "a/b/c@HOME",
                "neither name@REALM nor name/host@REALM",
            ),
            (
                "DEFAULT",
                r"admin\@HOME@AWAY",
                "neither name@REALM nor name/host@REALM",
            ),
            (
                "RULE:[2:$2]",
                r"a\/admin@HOME",
                "neither name@REALM nor name/host@REALM",
            ),
        ] {
            assert!(
                name(rules, principal).ends_with(reason),
                "{rules}: {}",
                name(rules, principal)
            );
        }
    }

    #[test]
    fn malformed_rule_is_refused_with_its_cause() {
        for (rules, reason) in [
            ("default", "expected DEFAULT or RULE:"),
            ("RULE:[:$1]", "expected DEFAULT or RULE:"),
            ("RULE:[1:$1]s/a/b", "expected DEFAULT or RULE:"),
            ("RULE:[1:$2]", "$2 is none of $0 to $1"),
            ("RULE:[1:$1](a{1,2})", "cannot contain a comma"),
            ("RULE:[1:$1]s/a/$1/", "no group 1"),
            ("RULE:[1:$1]/LU", "unexpected /LU"),
            ("RULE:[1:$1] DEFAULT", "unexpected  DEFAULT"),
            ("", "gives no client a name"),
        ] {
            assert!(
                name(rules, "a@HOME").contains(reason),
                "{rules}: {}",
                name(rules, "a@HOME")
            );
        }

        assert!(
            PrincipalRules::parse("DEFAULT", None)
                .unwrap_err()
                .to_string()
                .contains("default_realm")
        );
    }
}
