//! The options of most of Kafka's tools, as their Java library reads them.
//!
//! `--name VALUE`, `--name=VALUE` and the same with a single dash are equal. Names are never abbreviated. An option
//! that takes no value ignores one. Arguments without an option are ignored, too, but Kafka does not warn of them.

use std::fmt::Write as _;
use std::str::FromStr;

use crate::tool::{Failure, warn};

/// Whether an option takes a value. The text names it in the help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Takes {
    Nothing,
    Value(&'static str),
    /// The next argument, unless it begins with a dash.
    MaybeValue(&'static str),
}

/// An option: its name, its value, and what it does.
pub(crate) type Spec = (&'static str, Takes, &'static str);

/// The options that all tools have.
pub(crate) const HELP: Spec = ("help", Takes::Nothing, "Show this help");
pub(crate) const VERSION: Spec = (
    "version",
    Takes::Nothing,
    "Show the version of Kafka that the tool corresponds to",
);
pub(crate) const BOOTSTRAP_SERVER: Spec = (
    "bootstrap-server",
    Takes::Value("HOST:PORT,..."),
    "Brokers to connect to first",
);
pub(crate) const BOOTSTRAP_CONTROLLER: Spec = (
    "bootstrap-controller",
    Takes::Value("HOST:PORT,..."),
    "Controllers to connect to, instead of brokers",
);
pub(crate) const COMMAND_CONFIG: Spec = (
    "command-config",
    Takes::Value("FILE"),
    "Properties of the client",
);

/// The options of a command line.
#[derive(Debug)]
pub(crate) struct Options {
    purpose: &'static str,
    specs: Vec<Spec>,
    /// The options with their values, in the order of the command line.
    given: Vec<(&'static str, Option<String>)>,
    /// The positions of the arguments that belong to no option, from 1.
    ignored: Vec<usize>,
}

impl Options {
    fn none(purpose: &'static str, specs: &[Spec]) -> Self {
        let mut specs = [specs, &[HELP, VERSION]].concat();
        specs.sort_by_key(|(name, ..)| *name);
        Self {
            purpose,
            specs,
            given: Vec::new(),
            ignored: Vec::new(),
        }
    }

    /// Like [`parse`](Self::parse), for tools that show their help after every mistake. They miss `required` before all
    /// else.
    pub(crate) fn parse_or_help(
        purpose: &'static str,
        specs: &[Spec],
        required: Option<&str>,
        arguments: &[String],
    ) -> Result<Self, Failure> {
        let none = Self::none(purpose, specs);
        let parsed = Self::parse(purpose, specs, arguments);
        let is_missing = |name: &&str| {
            arguments.is_empty() || parsed.as_ref().is_ok_and(|options| !options.has(name))
        };
        match (required.filter(is_missing), parsed) {
            (Some(name), _) => Err(none.usage(&format!("Missing required option(s) [{name}]"))),
            (None, Err(Failure::Text(mistake))) => Err(none.usage(&mistake)),
            (None, parsed) => parsed,
        }
    }

    /// Reads the arguments. Without any, and with `--help`, the result is the help; with `--version`, the version.
    pub(crate) fn parse(
        purpose: &'static str,
        specs: &[Spec],
        arguments: &[String],
    ) -> Result<Self, Failure> {
        let mut options = Self::none(purpose, specs);
        let mut rest = arguments.iter().peekable();
        while let Some(argument) = rest.next() {
            let position = arguments.len() - rest.len();

            if argument == "--" {
                options.ignored.extend(position + 1..=arguments.len());
                break;
            }

            let Some(dashed) = argument.strip_prefix('-').filter(|rest| !rest.is_empty()) else {
                options.ignored.push(position);
                continue;
            };

            let dashed = dashed.strip_prefix('-').unwrap_or(dashed);
            let (name, attached) = match dashed.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (dashed, None),
            };
            let Some((name, takes, _)) = options
                .specs
                .iter()
                .find(|(known, ..)| *known == name)
                .copied()
            else {
                return Err(Failure::text(format!("{name} is not a recognized option")));
            };

            let value =
                match takes {
                    Takes::Nothing => None,
                    _ if attached.is_some() => attached,
                    Takes::Value(_) => Some(rest.next().cloned().ok_or_else(|| {
                        Failure::text(format!("Option {name} requires an argument"))
                    })?),
                    Takes::MaybeValue(_) => rest.next_if(|next| !next.starts_with('-')).cloned(),
                };

            options.given.push((name, value));
        }

        if arguments.is_empty() || options.has("help") {
            return Err(options.usage(purpose));
        }
        if options.has("version") {
            return Err(Failure::Version);
        }

        for position in &options.ignored {
            // Its text is not shown, since it may be the second word of a password.
            warn(&format!(
                "Argument {position} is ignored, because it belongs to no option"
            ));
        }

        Ok(options)
    }

    /// Whether the option was given.
    pub(crate) fn has(&self, name: &str) -> bool {
        debug_assert!(
            self.specs.iter().any(|(known, ..)| *known == name),
            "{name} is not declared"
        );
        self.given.iter().any(|(given, _)| *given == name)
    }

    /// All values of an option.
    pub(crate) fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.given
            .iter()
            .filter(move |(given, _)| *given == name)
            .filter_map(|(_, value)| value.as_deref())
    }

    /// The values of several options in the order of the command line. `None` for those without one.
    pub(crate) fn in_order<'a>(
        &'a self,
        names: &'a [&str],
    ) -> impl Iterator<Item = Option<&'a str>> {
        self.given
            .iter()
            .filter(|(given, _)| names.contains(given))
            .map(|(_, value)| value.as_deref())
    }

    /// The value of an option that may be given once.
    pub(crate) fn value<'a>(&'a self, name: &'a str) -> Result<Option<&'a str>, Failure> {
        let mut values = self.values(name);
        let first = values.next();

        match values.next() {
            Some(_) => Err(Failure::Unreadable(format!(
                "Found multiple arguments for option {name}, but you asked for only one"
            ))),
            None => Ok(first),
        }
    }

    /// The value of an option that is a number.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Failure> {
        let Some(text) = self.value(name)? else {
            return Ok(None);
        };

        let number = text.parse().map_err(|_| {
            Failure::Unreadable(format!("Cannot parse argument '{text}' of option {name}"))
        });
        number.map(Some)
    }

    /// The value of an option that may be given once. Empty without it.
    pub(crate) fn text<'a>(&'a self, name: &'a str) -> Result<&'a str, Failure> {
        Ok(self.value(name)?.unwrap_or_default())
    }

    /// The parts between commas in all values of an option.
    pub(crate) fn list(&self, name: &str) -> Vec<String> {
        self.values(name)
            .flat_map(|value| value.split(','))
            .filter(|part| !part.is_empty())
            .map(str::to_owned)
            .collect()
    }

    /// The ids of brokers between commas.
    pub(crate) fn broker_ids(&self, name: &str) -> Result<Vec<i32>, Failure> {
        let wrong = |id| {
            Failure::text(format!(
                "--{name} takes ids of brokers, such as 1,2,3, not \"{id}\""
            ))
        };

        self.list(name)
            .into_iter()
            .map(|id| id.trim().parse().map_err(|_| wrong(id)))
            .collect()
    }

    /// The names of the options, in the order of the command line.
    pub(crate) fn given(&self) -> impl Iterator<Item = &'static str> {
        self.given.iter().map(|(name, _)| *name)
    }

    /// The one of these options that was given. `None` if there is none, or several.
    pub(crate) fn only(&self, names: &[&'static str]) -> Option<&'static str> {
        let mut given = names.iter().copied().filter(|name| self.has(name));
        let first = given.next()?;
        given.next().is_none().then_some(first)
    }

    /// Refuses any two of these options together.
    pub(crate) fn exclude_each_other(&self, names: &[&str]) -> Result<(), Failure> {
        (0..names.len()).try_for_each(|at| self.exclude(names[at], &names[at + 1..]))
    }

    /// Requires options to be given.
    pub(crate) fn require(&self, names: &[&str]) -> Result<(), Failure> {
        match names.iter().find(|name| !self.has(name)) {
            Some(missing) => Err(self.usage(&format!("Missing required argument \"[{missing}]\""))),
            None => Ok(()),
        }
    }

    /// Refuses options together with `used`.
    pub(crate) fn exclude(&self, used: &str, invalid: &[&str]) -> Result<(), Failure> {
        match invalid.iter().find(|name| self.has(used) && self.has(name)) {
            Some(name) => Err(self.usage(&format!(
                "Option \"[{used}]\" can't be used with option \"[{name}]\""
            ))),
            None => Ok(()),
        }
    }

    /// The failure that shows a message and then all options.
    pub(crate) fn usage(&self, message: &str) -> Failure {
        let label = |(name, takes, _): &Spec| match takes {
            Takes::Nothing => format!("--{name}"),
            Takes::Value(value) => format!("--{name} <{value}>"),
            Takes::MaybeValue(value) => format!("--{name} [<{value}>]"),
        };
        let width = self
            .specs
            .iter()
            .map(|spec| label(spec).len())
            .max()
            .unwrap_or(0)
            .min(LABEL_WIDTH_MAX);

        let mut text = format!("{message}\n");

        if message != self.purpose {
            let _ = writeln!(text, "{}", self.purpose);
        }

        for spec in &self.specs {
            let label = label(spec);
            if label.len() > width {
                let _ = writeln!(text, "{label}\n{:width$}  {}", "", spec.2);
            } else {
                let _ = writeln!(text, "{label:width$}  {}", spec.2);
            }
        }

        Failure::Usage(text)
    }
}

/// Longer options are followed by a line break.
const LABEL_WIDTH_MAX: usize = 40;

#[cfg(test)]
mod tests {
    use super::*;

    const SPECS: [Spec; 3] = [
        ("topic", Takes::Value("NAME"), "t"),
        ("list", Takes::Nothing, "l"),
        ("state", Takes::MaybeValue("S"), "s"),
    ];

    fn parse(line: &str) -> Result<Options, Failure> {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Options::parse("purpose", &SPECS, &arguments)
    }

    #[test]
    fn every_spelling_is_read() {
        for line in [
            "--topic a --list",
            "--topic=a --list",
            "-topic a -list",
            "x --topic a y --list=z",
            "--list --topic a",
        ] {
            let options = parse(line).unwrap();
            assert_eq!(
                (options.value("topic").unwrap(), options.has("list")),
                (Some("a"), true),
                "{line}"
            );
        }

        assert_eq!(
            parse("--state a --list").unwrap().value("state").unwrap(),
            Some("a")
        );
        assert_eq!(
            parse("--state --list").unwrap().value("state").unwrap(),
            None
        );
        assert!(!parse("--state -- --list").unwrap().has("list"));
    }

    #[test]
    fn arguments_without_an_option_are_noted() {
        assert_eq!(
            parse("x --topic a y --state b -- --list").unwrap().ignored,
            [1, 4, 8]
        );
        assert!(parse("--topic a --list").unwrap().ignored.is_empty());
    }

    #[test]
    fn errors_are_javas() {
        let text = |result: Result<Options, Failure>| result.unwrap_err().to_string();
        assert_eq!(text(parse("--top a")), "top is not a recognized option");
        assert_eq!(text(parse("--topic")), "Option topic requires an argument");

        let twice = parse("--topic a --topic b").unwrap();
        assert!(
            twice
                .value("topic")
                .unwrap_err()
                .to_string()
                .starts_with("Found multiple arguments for option topic")
        );
        assert!(parse("--topic a").unwrap().number::<i32>("topic").is_err());
        assert!(text(parse("")).starts_with("purpose\n"));
        assert!(matches!(parse("--version"), Err(Failure::Version)));

        let missing = parse("--list")
            .unwrap()
            .require(&["topic"])
            .unwrap_err()
            .to_string();
        assert!(
            missing.starts_with("Missing required argument \"[topic]\"\npurpose\n--help"),
            "{missing}"
        );
    }
}
