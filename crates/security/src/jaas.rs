//! Login settings in the form of a JAAS file: modules with options, as in `sasl.jaas.config`.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::CharIndices;

use crate::secrets::are_equal;

/// Why login settings cannot be read. No message contains the value of an option, which may be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    /// The text ends within quotes.
    #[error("a quote is not closed")]
    UnclosedQuote,
    /// A word processor has replaced the quotes.
    #[error("a value has typographic quotes: replace them by \"")]
    TypographicQuotes,
    /// A word has bytes that could not be decoded.
    #[error("the file is not UTF-8: save it as UTF-8")]
    NotUtf8,
    /// A module does not begin with its class.
    #[error("Login module not specified in JAAS config")]
    MissingClass,
    /// The class is not followed by a flag such as `required`.
    #[error("Login module control flag not specified in JAAS config")]
    MissingFlag,
    /// The option with this name has no value.
    #[error("Value not specified for key '{0}' in JAAS config")]
    MissingValue(String),
    /// A module does not end with a semicolon.
    #[error("JAAS config entry not terminated by semi-colon")]
    UnterminatedModule,
    /// Something follows the module in `sasl.jaas.config`.
    #[error("JAAS config must contain only one login module")]
    SeveralModules,
    /// A section does not begin with its name.
    #[error("the name of a section is expected")]
    MissingSectionName,
    /// The section with this name has no opening brace.
    #[error("'{{' is expected after {0}")]
    UnopenedSection(String),
    /// The section with this name does not end with a semicolon.
    #[error("';' is missing after section {0}")]
    UnterminatedSection(String),
    /// The option with this name refers to a system property that has no value.
    #[error("the value of {0} refers to a system property that KAFKA_OPTS does not set with -D")]
    UnsetProperty(String),
    /// Another error, with the name of its section.
    #[error("section {0}: {1}")]
    InSection(String, Box<JaasError>),
    /// Another error, with the number of its line. The first line has the number 1.
    #[error("line {0}: {1}")]
    AtLine(usize, Box<JaasError>),
}

/// One login module.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// The name of the Java class.
    pub class: String,
    /// The options of the module, by name.
    pub options: BTreeMap<String, String>,
}

/// The options contain passwords.
impl std::fmt::Debug for LoginModule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoginModule")
            .field("class", &self.class)
            .finish_non_exhaustive()
    }
}

impl LoginModule {
    /// The last part of the class name, such as `PlainLoginModule`.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.class.rsplit('.').next().unwrap_or_default()
    }

    /// The module in the form of `sasl.jaas.config`, with its passwords.
    #[must_use]
    pub fn to_text(&self) -> String {
        let options = self
            .options
            .iter()
            .map(|(name, value)| format!(" {}={}", as_word(name), quoted(value)));

        format!(
            "{} required{};",
            as_word(&self.class),
            options.collect::<String>()
        )
    }

    /// The name and password with which this node or client logs in.
    #[must_use]
    pub fn login(&self) -> Option<(&str, &str)> {
        Some((self.options.get("username")?, self.options.get("password")?))
    }

    /// Whether the name and password are the id and HMAC of a delegation token.
    #[must_use]
    pub fn has_delegation_token(&self) -> bool {
        self.options
            .get("tokenauth")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Whether a user has this password according to the module, in an entry such as `user_alice="secret"`. An empty
    /// password never counts (RFC 4616): it is what a template leaves if a secret is not set.
    #[must_use]
    pub fn permits(&self, user: &str, password: &str) -> bool {
        let known = self.options.get(&format!("user_{user}"));
        known.is_some_and(|known| {
            !known.is_empty() && are_equal(known.as_bytes(), password.as_bytes())
        })
    }

    /// The users who cannot log in because their entry has an empty password.
    pub fn users_without_password(&self) -> impl Iterator<Item = &str> {
        let empty = self
            .options
            .iter()
            .filter(|(_, password)| password.is_empty());
        empty.filter_map(|(option, _)| option.strip_prefix("user_"))
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Adds quotes unless the text is a single word without them.
fn as_word(text: &str) -> String {
    let is_plain =
        |letter: char| letter.is_alphanumeric() || matches!(letter, '.' | '_' | '-' | '$');
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        quoted(text)
    }
}

/// The options of a JVM, as in `KAFKA_OPTS`. Its system properties name the JAAS file, and may be used in it.
#[derive(Clone, Copy)]
pub struct JavaOptions<'a>(pub &'a str);

/// The options may contain passwords.
impl std::fmt::Debug for JavaOptions<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("JavaOptions").finish_non_exhaustive()
    }
}

impl<'a> JavaOptions<'a> {
    /// The value of `-Dname=value`. As in Java, the last one counts.
    #[must_use]
    pub fn property(self, name: &str) -> Option<&'a str> {
        let value = |option: &'a str| {
            option
                .strip_prefix("-D")?
                .strip_prefix(name)?
                .strip_prefix('=')
        };

        // Compose files leave their quotes in the value.
        self.0
            .split_whitespace()
            .rev()
            .find_map(|option| value(option.trim_matches(QUOTES)))
    }

    /// The path of the JAAS file, if the options name one.
    #[must_use]
    pub fn jaas_file(self) -> Option<&'a str> {
        // A second `=` tells Java to read no other file, and there is no other one here.
        let path = self
            .property("java.security.auth.login.config")?
            .trim_start_matches('=')
            .trim_matches(QUOTES);
        let path = path
            .strip_prefix("file://")
            .or_else(|| path.strip_prefix("file:"))
            .unwrap_or(path);
        Some(path).filter(|path| !path.is_empty())
    }

    /// Replaces `${name}` in the values of a file's module by the system property, as Java does.
    ///
    /// # Errors
    /// If a property is not set: the reference itself must never count as a password.
    pub fn expand(self, module: &LoginModule) -> Result<LoginModule, JaasError> {
        let mut expanded = module.clone();
        for (option, value) in &mut expanded.options {
            let mut text = String::new();
            let mut rest = value.as_str();
            while let Some((before, reference)) = rest.split_once("${")
                && let Some((name, after)) = reference.split_once('}')
            {
                let found = self
                    .property(name)
                    .ok_or_else(|| JaasError::UnsetProperty(option.clone()))?;
                text.extend([before, found]);
                rest = after;
            }

            *value = text + rest;
        }

        Ok(expanded)
    }
}

/// Parses the value of `sasl.jaas.config`: `class required name="value" ...;`.
///
/// # Errors
/// What is wrong, without any values.
pub fn parse_module(text: &str) -> Result<LoginModule, JaasError> {
    let mut tokens = Tokens::of(text).map_err(|(_, reason)| reason)?;
    let module = module(&mut tokens)?;
    match tokens.next() {
        None => Ok(module),
        Some(_) => Err(JaasError::SeveralModules),
    }
}

/// Parses a JAAS file: sections such as `KafkaServer { modules };`, by name.
///
/// # Errors
/// The line and what is wrong there, without any values.
pub fn parse_file(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, JaasError> {
    let at_line = |(position, reason): (usize, JaasError)| {
        let line = 1 + text[..position]
            .replace("\r\n", "\n")
            .matches(['\n', '\r'])
            .count();
        JaasError::AtLine(line, Box::new(reason))
    };

    let mut tokens = Tokens::of(text).map_err(at_line)?;
    let is_undecoded = |token: &Token| matches!(token, Token::Word(word) if word.contains(char::REPLACEMENT_CHARACTER));
    if let Some((position, _)) = tokens
        .rest
        .as_slice()
        .iter()
        .find(|(_, token)| is_undecoded(token))
    {
        return Err(at_line((*position, JaasError::NotUtf8)));
    }

    sections(&mut tokens).map_err(|reason| at_line((tokens.position, reason)))
}

fn sections(tokens: &mut Tokens) -> Result<BTreeMap<String, Vec<LoginModule>>, JaasError> {
    let mut sections = BTreeMap::new();
    while let Some(token) = tokens.next() {
        let Token::Word(name) = token else {
            return Err(JaasError::MissingSectionName);
        };
        if !tokens.take_mark('{') {
            return Err(JaasError::UnopenedSection(name));
        }

        let mut modules = Vec::new();
        while !tokens.take_mark('}') {
            modules.push(
                module(tokens)
                    .map_err(|error| JaasError::InSection(name.clone(), Box::new(error)))?,
            );
        }

        if !tokens.take_mark(';') {
            return Err(JaasError::UnterminatedSection(name));
        }

        sections.insert(name, modules);
    }

    Ok(sections)
}

const MARKS: [char; 4] = [';', '=', '{', '}'];
const QUOTES: [char; 2] = ['"', '\''];

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    Mark(char),
}

/// The tokens of a text, each with the position of its first byte.
struct Tokens {
    rest: std::vec::IntoIter<(usize, Token)>,
    /// The position of the token that was taken last.
    position: usize,
}

impl Tokens {
    /// Divides a text. An error has its position.
    fn of(text: &str) -> Result<Self, (usize, JaasError)> {
        let mut tokens = Vec::new();
        let mut rest = text.char_indices().peekable();
        while let Some((position, next)) = rest.next() {
            let token = match next {
                _ if next.is_whitespace() => continue,
                _ if MARKS.contains(&next) => Token::Mark(next),
                _ if QUOTES.contains(&next) => Token::Word(
                    up_to_quote(&mut rest, next).ok_or((position, JaasError::UnclosedQuote))?,
                ),
                // Typographic quotes would become part of the user's name or password.
                '\u{ab}' | '\u{91}'..='\u{94}' | '\u{2018}'..='\u{201f}' => {
                    return Err((position, JaasError::TypographicQuotes));
                }
                '/' if rest.next_if(|(_, next)| *next == '/').is_some() => {
                    while rest
                        .next_if(|(_, next)| !matches!(next, '\n' | '\r'))
                        .is_some()
                    {}
                    continue;
                }
                '/' if rest.next_if(|(_, next)| *next == '*').is_some() => {
                    let mut last = ' ';
                    while let Some((_, next)) = rest
                        .next()
                        .filter(|(_, next)| !(last == '*' && *next == '/'))
                    {
                        last = next;
                    }

                    continue;
                }
                first => {
                    let mut word = first.to_string();
                    let is_part = |(_, it): &(usize, char)| {
                        !it.is_whitespace() && !MARKS.contains(it) && !QUOTES.contains(it)
                    };
                    while let Some((_, next)) = rest.next_if(is_part) {
                        word.push(next);
                    }

                    Token::Word(word)
                }
            };

            tokens.push((position, token));
        }

        Ok(Self {
            rest: tokens.into_iter(),
            position: 0,
        })
    }

    fn next(&mut self) -> Option<Token> {
        let (position, token) = self.rest.next()?;
        self.position = position;
        Some(token)
    }

    /// Takes the next token if it is this mark.
    fn take_mark(&mut self, mark: char) -> bool {
        self.rest
            .as_slice()
            .first()
            .is_some_and(|(_, token)| *token == Token::Mark(mark))
            && self.next().is_some()
    }
}

/// Reads the rest of a quoted text. `None` if the quote is not closed.
fn up_to_quote(rest: &mut Peekable<CharIndices<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        match rest.next()?.1 {
            next if next == quote => return Some(text),
            '\\' => text.extend(escaped(rest)),
            other => text.push(other),
        }
    }
}

/// The character after a backslash, by the rules of Java's `StreamTokenizer`: a password must be the same as for a Java
/// client.
fn escaped(rest: &mut Peekable<CharIndices<'_>>) -> Option<char> {
    const OCTAL: u32 = 8;

    let (_, first) = rest.next()?;
    let Some(mut code) = first.to_digit(OCTAL) else {
        let controls = [
            ('a', '\x07'),
            ('b', '\x08'),
            ('f', '\x0c'),
            ('n', '\n'),
            ('r', '\r'),
            ('t', '\t'),
            ('v', '\x0b'),
        ];

        return Some(
            controls
                .into_iter()
                .find(|(letter, _)| *letter == first)
                .map_or(first, |(_, control)| control),
        );
    };

    // The code fits into a byte.
    for _ in 0..if code < 4 { 2 } else { 1 } {
        let Some((_, digit)) = rest.next_if(|(_, next)| next.is_digit(OCTAL)) else {
            break;
        };
        code = code * OCTAL + digit.to_digit(OCTAL)?;
    }

    char::from_u32(code)
}

fn module(tokens: &mut Tokens) -> Result<LoginModule, JaasError> {
    const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

    let Some(Token::Word(class)) = tokens.next() else {
        return Err(JaasError::MissingClass);
    };

    match tokens.next() {
        Some(Token::Word(flag)) if FLAGS.iter().any(|known| flag.eq_ignore_ascii_case(known)) => {}
        _ => return Err(JaasError::MissingFlag),
    }

    let mut options = BTreeMap::new();
    loop {
        match tokens.next() {
            Some(Token::Mark(';')) => return Ok(LoginModule { class, options }),
            Some(Token::Word(name)) => match (tokens.next(), tokens.next()) {
                (Some(Token::Mark('=')), Some(Token::Word(value))) => {
                    options.insert(name, value);
                }
                _ => return Err(JaasError::MissingValue(name)),
            },
            _ => return Err(JaasError::UnterminatedModule),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_has_options() {
        let text = "org.apache.kafka.common.security.plain.PlainLoginModule required username=admin \
                    password=\"a \\\"b\\\" c;\"\n user_alice=\"x=y\";";
        let module = parse_module(text).unwrap();
        assert_eq!(
            (module.kind(), module.login()),
            ("PlainLoginModule", Some(("admin", "a \"b\" c;")))
        );
        assert_eq!(parse_module(&module.to_text()), Ok(module.clone()));
        assert!(
            module.permits("alice", "x=y")
                && !module.permits("alice", "x")
                && !module.permits("bob", "x=y")
        );
    }

    /// The expected values are those that Kafka 4.3.1 finds.
    #[test]
    fn values_are_read_as_in_java() {
        for (written, expected) in [
            ("'a b'", "a b"),
            (r#"'a"b'"#, "a\"b"),
            (r#""a'b""#, "a'b"),
            (r"'a\'b\\'", "a'b\\"),
            (r"'a\tb\qc'", "a\tbqc"),
            (r"'\101\0612\477'", "A12'7"),
            ("/*/ 'a' */ 'b'", "b"),
        ] {
            let module =
                parse_module(&format!("a.B required username='me' password={written};")).unwrap();
            assert_eq!(module.login(), Some(("me", expected)), "{written}");
            assert_eq!(parse_module(&module.to_text()), Ok(module));
        }
    }

    #[test]
    fn options_of_the_jvm_name_the_file_and_fill_in_its_references() {
        for option in ["/a", "=/a", "\"/a\"", "file:/a", "file:///a"] {
            let options = format!(
                "-Djava.security.auth.login.config=/first -Djava.security.auth.login.config={option}"
            );
            assert_eq!(JavaOptions(&options).jaas_file(), Some("/a"), "{option}");
        }

        assert_eq!(
            JavaOptions("\"-Djava.security.auth.login.config=/a\"").jaas_file(),
            Some("/a")
        );
        assert_eq!(
            JavaOptions("-Xmx1g -Djava.security.auth.login.config=").jaas_file(),
            None
        );

        let module =
            parse_module("a.B required username='${user}' password='a${secret}$b${';").unwrap();
        let expanded = JavaOptions("-Duser=me -Dsecret=s3 -Dsecrets=no")
            .expand(&module)
            .unwrap();
        assert_eq!(expanded.login(), Some(("me", "as3$b${")));
        assert_eq!(
            JavaOptions("-Duser=me").expand(&module),
            Err(JaasError::UnsetProperty("password".to_owned()))
        );
    }

    #[test]
    fn file_has_sections() {
        let text = "// comment\nKafkaServer {\n  a.B required x=\"1\";\n /* more */ c.D optional;\n};\nClient { e.F required; };";
        let sections = parse_file(text).unwrap();
        let kinds = |name: &str| {
            sections[name]
                .iter()
                .map(LoginModule::kind)
                .collect::<Vec<_>>()
        };

        assert_eq!(
            (kinds("KafkaServer"), kinds("Client")),
            (vec!["B", "D"], vec!["F"])
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (text, message) in [
            ("", "Login module not specified"),
            ("a.B", "control flag not specified"),
            ("a.B required", "not terminated by semi-colon"),
            ("a.B required x;", "Value not specified for key 'x'"),
            ("a.B required x=\"1;", "a quote is not closed"),
            ("a.B required; c.D required;", "only one login module"),
        ] {
            assert!(
                parse_module(text)
                    .unwrap_err()
                    .to_string()
                    .contains(message),
                "{text}"
            );
        }
    }

    #[test]
    fn mistakes_in_files_are_named_with_their_lines() {
        for (module, message) in [
            (
                "a.B required;\n}",
                "line 4: ';' is missing after section KafkaClient",
            ),
            (
                "a.B required\n x=\u{201c}s3cret\u{201d};\n};",
                "line 4: a value has typographic quotes: replace them by \"",
            ),
            (
                "a.B required x='s3cr\u{fffd}t';\n};",
                "line 3: the file is not UTF-8: save it as UTF-8",
            ),
            (
                "a.B required x='1'\n};",
                "line 4: section KafkaClient: JAAS config entry not terminated by semi-colon",
            ),
            ("a.B required x='1;\n};", "line 3: a quote is not closed"),
        ] {
            for end in ["\n", "\r\n", "\r"] {
                let text = ["// f\u{fffd}r uns\nKafkaClient {\n", module]
                    .concat()
                    .replace('\n', end);
                assert_eq!(
                    parse_file(&text).unwrap_err().to_string(),
                    message,
                    "{end:?}"
                );
            }
        }
    }
}
