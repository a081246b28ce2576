//! The names of pattern types, operations and principals on the command line.

use dohle_client::admin::{PatternType, operation_name};
use dohle_security::Operation;

use crate::tool::Failure;

/// Reads the name of a type of pattern, in any case.
pub(super) fn pattern_type(name: &str) -> Option<PatternType> {
    PatternType::KNOWN
        .into_iter()
        .find(|known| known.name().eq_ignore_ascii_case(name))
}

/// Reads the name of an operation, such as `DescribeConfigs`, in any case. As in Kafka, it has no underscores.
pub(super) fn operation(name: &str) -> Option<Operation> {
    (0..i8::MAX)
        .filter_map(Operation::from_code)
        .find(|operation| operation_name(*operation).eq_ignore_ascii_case(name))
}

/// Reads a principal, such as `User:alice`.
///
/// # Errors
/// It has no type or no name.
pub(super) fn principal(text: &str) -> Result<String, Failure> {
    match text.trim().split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.trim().to_owned()),
        _ => Err(Failure::Text(format!(
            "expected a string in format principalType:principalName but got {}",
            text.trim()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_have_no_underscores() {
        assert_eq!(
            operation("Describeconfigs"),
            Some(Operation::DescribeConfigs)
        );
        assert_eq!(operation("DESCRIBE_CONFIGS"), None);
    }
}
