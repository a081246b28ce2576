//! The names and values in a query or a form.

use std::fmt;
use std::str::FromStr;

use dohle_http::server::form_fields;

use super::response::PageError;

/// The most fields of a request. A request with more fields is refused, because each takes far more memory than its
/// text.
const FIELDS_MAX: usize = 100_000;

/// The fields of a query or a form, in their order. A name may occur several times.
#[derive(Clone, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Reads `application/x-www-form-urlencoded` text.
    ///
    /// # Errors
    /// If a name or a value is not UTF-8, or there are too many fields.
    pub(crate) fn parse(encoded: &[u8]) -> Result<Self, PageError> {
        if encoded
            .split(|&byte| byte == b'&')
            .nth(FIELDS_MAX)
            .is_some()
        {
            return Err(PageError::invalid("The request has too many fields."));
        }

        form_fields(encoded)
            .map(Self)
            .map_err(|_| PageError::invalid("The request contains text that is not UTF-8."))
    }

    /// The first value of a field, exactly as it was sent. Browsers send the line breaks of a text area as CR LF.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.iter()
            .find(|(field, _)| *field == name)
            .map(|(_, value)| value)
    }

    /// The first value of a field without blanks around it, unless nothing is left.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.get(name)
            .map(str::trim)
            .filter(|value| !value.is_empty())
    }

    /// Like [`text`](Self::text), for a field that must have a value.
    ///
    /// # Errors
    /// If it has none.
    pub(crate) fn required(&self, name: &str) -> Result<&str, PageError> {
        self.text(name)
            .ok_or_else(|| PageError::invalid(format!("The field \"{name}\" needs a value.")))
    }

    /// The whole number in a field. `None` if the field is missing or empty.
    ///
    /// # Errors
    /// If the value is not a number of this type.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, PageError> {
        let parse = |value: &str| {
            value.parse().map_err(|_| {
                let problem = if value.parse::<i128>().is_ok() {
                    "is out of range"
                } else {
                    "is not a whole number"
                };

                PageError::invalid(format!(
                    "The value \"{value}\" of the field \"{name}\" {problem}."
                ))
            })
        };

        self.text(name).map(parse).transpose()
    }

    /// Whether the field was sent, as a checked box is.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// All values of a field.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.iter()
            .filter(move |(field, _)| *field == name)
            .map(|(_, value)| value)
    }

    /// All names with their values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// Shows only the names, because a value may be a password.
impl fmt::Debug for Parameters {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_list()
            .entries(self.iter().map(|(name, _)| name))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_decoded_in_their_order() {
        let form = Parameters::parse(b"a=1+%2B%C3%A4&&b&a=x=y&c=+").unwrap();
        assert_eq!(
            form.iter().collect::<Vec<_>>(),
            [("a", "1 +ä"), ("b", ""), ("a", "x=y"), ("c", " ")]
        );
        assert_eq!(form.all("a").count(), 2);
        assert!(form.has("b") && form.text("c").is_none() && form.required("c").is_err());
        assert!(Parameters::parse(b"a=%FF").is_err());
    }

    #[test]
    fn numbers_are_exact_or_refused() {
        let form = Parameters::parse(b"big=9223372036854775807&word=ten&empty=").unwrap();
        assert_eq!(form.number("big").unwrap(), Some(i64::MAX));
        assert_eq!(form.number::<i32>("empty").unwrap(), None);
        assert!(
            form.number::<i32>("big")
                .unwrap_err()
                .message
                .contains("out of range")
        );
        assert!(
            form.number::<i32>("word")
                .unwrap_err()
                .message
                .contains("not a whole number")
        );
    }
}
