//! Regular expressions and replacements with the syntax and the meaning that they have in Java.
//!
//! Operators bring the rules that map certificates and Kerberos principals to names from Kafka, and a rule that matched
//! differently here would give a client another one's rights. So a pattern either means the same as in Java, or is
//! refused.
//!
//! A [`JavaPattern`] matches a whole text, and a [`Substitution`] replaces matches. Both first translate their pattern
//! into the syntax of the library `fancy_regex` (`translation.rs`). What has no translation is a [`PatternError`].

mod substitution;
mod translation;

pub use substitution::{JavaPattern, Separator, Substitution, SubstitutionError, UnknownGroups};
pub use translation::{PatternError, translate};
