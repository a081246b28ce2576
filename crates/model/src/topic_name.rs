//! Topic names and Kafka's naming rules.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// A topic name that is cheap to clone. Names received from clients may be invalid; see [`TopicName::validate`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName(Arc<str>);

/// The reason why a topic name is invalid. The messages are Kafka's, as printed by its tools.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopicName {
    /// The empty name.
    #[error("Topic name is invalid: the empty string is not allowed")]
    Empty,
    /// `.` or `..`, which cannot be used as a folder name.
    #[error("Topic name is invalid: '{0}' is not allowed")]
    Dots(String),
    /// More than 249 characters.
    #[error("Topic name is invalid: the length of '{0}' is longer than the max allowed length 249")]
    TooLong(String),
    /// A character outside `[a-zA-Z0-9._-]`.
    #[error(
        "Topic name is invalid: '{0}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
    )]
    Characters(String),
}

impl TopicName {
    /// The maximum length of a name, in characters.
    pub const LENGTH_MAX: usize = 249;

    /// Checks the name against Kafka's rules.
    ///
    /// # Errors
    /// Returns the rule that the name violates.
    pub fn validate(&self) -> Result<(), InvalidTopicName> {
        let name: &str = &self.0;
        if name.is_empty() {
            return Err(InvalidTopicName::Empty);
        }
        if name == "." || name == ".." {
            return Err(InvalidTopicName::Dots(name.to_owned()));
        }

        if name.len() > Self::LENGTH_MAX {
            return Err(InvalidTopicName::TooLong(name.to_owned()));
        }

        if !name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
        {
            return Err(InvalidTopicName::Characters(name.to_owned()));
        }

        Ok(())
    }

    /// Returns the name as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this is one of Kafka's own topics, which it reports as `IsInternal`.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        matches!(
            &*self.0,
            "__consumer_offsets" | "__transaction_state" | "__share_group_state"
        )
    }

    /// Whether Kafka Streams gives such a name to a repartition topic, whose records it deletes once it has read them.
    #[must_use]
    pub fn is_of_repartitioning(&self) -> bool {
        const ENDS: [&str; 3] = [
            "-repartition",
            "-subscription-registration-topic",
            "-subscription-response-topic",
        ];
        const JOINS: [&str; 2] = [
            "-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION",
            "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE",
        ];

        let numbered = self
            .0
            .strip_suffix("-topic")
            .and_then(|rest| rest.rsplit_once('-'));
        let is_of_join = numbered.is_some_and(|(name, number)| {
            number.parse::<u64>().is_ok() && JOINS.iter().any(|end| name.ends_with(end))
        });

        is_of_join || ENDS.iter().any(|end| self.0.ends_with(end))
    }
}

/// Returns the form in which colliding names are equal: metric names do not distinguish `.` from `_`.
#[must_use]
pub fn colliding_name(name: &str) -> String {
    name.replace('.', "_")
}

impl From<&str> for TopicName {
    fn from(name: &str) -> Self {
        Self(name.into())
    }
}

impl From<String> for TopicName {
    fn from(name: String) -> Self {
        Self(name.into())
    }
}

impl Deref for TopicName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_validated_by_kafkas_rules() {
        for good in ["orders", "a.b_c-D9", &"x".repeat(249)] {
            assert_eq!(TopicName::from(good).validate(), Ok(()), "{good}");
        }

        for bad in ["", ".", "..", "a b", "ä", "a/b", &"x".repeat(250)] {
            assert!(TopicName::from(bad).validate().is_err(), "{bad}");
        }
    }

    #[test]
    fn dots_and_underscores_collide() {
        assert_eq!(colliding_name("a.b"), colliding_name("a_b"));
    }
}
