//! The names of subjects and contexts. `:.staging:orders` is the subject `orders` in the context `.staging`.

use std::fmt;
use std::sync::Arc;

use crate::error::{ApiError, Code};

pub(crate) const DEFAULT_CONTEXT: &str = ".";
/// Confluent's context for the settings of all contexts.
const GLOBAL_CONTEXT: &str = ".__GLOBAL";
const NAME_BYTES_MAX: usize = 1024;
const TOPIC_NAME_BYTES_MAX: usize = 249;

/// A subject as answers and records name it: with its context, unless that is the default one. Without a name of its
/// own, it stands for its context, whose settings it has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Subject(Arc<str>);

impl Subject {
    /// Reads a name. Unless it has a context itself, it is in `context`.
    pub(crate) fn within(context: &str, text: &str) -> Self {
        let (context, name) = split(text).unwrap_or((context, text));
        Self(if context == DEFAULT_CONTEXT {
            name.into()
        } else {
            format!(":{context}:{name}").into()
        })
    }

    pub(crate) fn new(text: &str) -> Self {
        Self::within(DEFAULT_CONTEXT, text)
    }

    /// The scope of the settings that all subjects inherit.
    pub(crate) fn global() -> Self {
        Self::new("")
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// The context, which begins with a dot.
    pub(crate) fn context(&self) -> &str {
        split(&self.0).map_or(DEFAULT_CONTEXT, |(context, _)| context)
    }

    /// The name without the context.
    pub(crate) fn name(&self) -> &str {
        split(&self.0).map_or(&self.0, |(_, name)| name)
    }

    /// Adds the subject's context, also the default one, to a name that has none.
    pub(crate) fn qualify(&self, text: &str) -> String {
        if split(text).is_some() {
            text.to_owned()
        } else {
            format!(":{}:{text}", self.context())
        }
    }

    /// Where the subject's settings come from, the nearest first.
    pub(crate) fn scopes(&self) -> [Self; 4] {
        [
            self.clone(),
            Self::within(self.context(), ""),
            Self::within(GLOBAL_CONTEXT, ""),
            Self::global(),
        ]
    }

    /// Refuses a name under which nothing may be stored.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        let problem = if self.0.len() > NAME_BYTES_MAX {
            format!("has more than {NAME_BYTES_MAX} bytes")
        } else if self.0.contains(char::is_control) {
            "contains a control character".to_owned()
        } else if matches!(self.name(), "__GLOBAL" | "__EMPTY") || self.name().starts_with(":*:") {
            "is reserved".to_owned()
        } else if self.name().starts_with(":.") || Self::new(&self.0) != *self {
            // In the second case, its records would be read as those of another subject.
            "has two contexts".to_owned()
        } else {
            return Ok(());
        };

        Err(Code::InvalidSubject.because(format!("The name of the subject {problem}.")))
    }

    /// The topic whose ACLs protect the subject. That topic need not exist.
    pub(crate) fn topic(&self) -> String {
        let name = self.name();
        let topic = name
            .strip_suffix("-key")
            .or_else(|| name.strip_suffix("-value"))
            .filter(|it| !it.is_empty());

        let legal = |it: char| {
            if it.is_ascii_alphanumeric() || matches!(it, '.' | '-') {
                it
            } else {
                '_'
            }
        };

        topic
            .unwrap_or(name)
            .chars()
            .map(legal)
            .take(TOPIC_NAME_BYTES_MAX)
            .collect()
    }
}

/// The context and the rest, if the text begins with a context.
fn split(text: &str) -> Option<(&str, &str)> {
    let rest = text
        .strip_prefix(':')
        .filter(|rest| rest.starts_with('.'))?;
    Some(rest.split_once(':').unwrap_or((rest, "")))
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_has_one_spelling() {
        assert_eq!(Subject::new(":.:a"), Subject::new("a"));
        assert_eq!(Subject::within(".b", "a").as_str(), ":.b:a");
        assert_eq!(Subject::within(".b", ":.c:a").context(), ".c");
        assert_eq!(Subject::new(":.b").as_str(), ":.b:");
    }

    #[test]
    fn name_that_reads_as_another_is_refused() {
        for subject in [
            Subject::new(":.::.:a"),
            Subject::new(":.::.b"),
            Subject::within(".:b", "a"),
        ] {
            assert!(subject.check().is_err(), "{subject}");
        }
    }

    #[test]
    fn every_subject_has_a_topic_for_its_acls() {
        let topics = [
            "orders-key",
            ":.b:orders-value",
            "com.acme.Order",
            "acme/money.proto",
            "-key",
        ];

        let topics = topics.map(|it| Subject::new(it).topic());
        assert_eq!(
            topics,
            [
                "orders",
                "orders",
                "com.acme.Order",
                "acme_money.proto",
                "-key"
            ]
        );
    }
}
