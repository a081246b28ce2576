//! Formats options, results and collections whose elements implement [`Display`]. `Cargo.toml` says why this crate
//! exists.

use std::collections::BTreeSet;
use std::fmt::{Display, Formatter, Result as Written, from_fn};

/// How many elements of a collection are shown unless the caller asks for another number.
const ELEMENTS_MAX: usize = 5;

/// Formats an option.
pub trait DisplayOptionExt {
    /// Shows the value, or `None`.
    fn display(&self) -> impl Display;
}

impl<T: Display> DisplayOptionExt for Option<T> {
    fn display(&self) -> impl Display {
        from_fn(move |out| match self {
            Some(value) => value.fmt(out),
            None => out.write_str("None"),
        })
    }
}

/// Formats a result.
pub trait DisplayResultExt {
    /// Shows `Ok(value)` or `Err(error)`.
    fn display(&self) -> impl Display;
}

impl<T: Display, E: Display> DisplayResultExt for Result<T, E> {
    fn display(&self) -> impl Display {
        from_fn(move |out| match self {
            Ok(value) => write!(out, "Ok({value})"),
            Err(error) => write!(out, "Err({error})"),
        })
    }
}

/// Formats a slice.
pub trait DisplaySliceExt {
    /// Shows up to `max` elements in brackets: the first ones and the last one.
    fn display_n(&self, max: usize) -> impl Display;

    /// Shows up to five elements.
    fn display(&self) -> impl Display {
        self.display_n(ELEMENTS_MAX)
    }
}

impl<T: Display> DisplaySliceExt for [T] {
    fn display_n(&self, max: usize) -> impl Display {
        from_fn(move |out| {
            write_list(
                out,
                &mut self.iter().map(|element| element as &dyn Display),
                max,
            )
        })
    }
}

/// Formats a set.
pub trait DisplayBTreeSetExt {
    /// Shows up to five elements in brackets: the first ones and the last one.
    fn display(&self) -> impl Display;
}

impl<T: Display> DisplayBTreeSetExt for BTreeSet<T> {
    fn display(&self) -> impl Display {
        from_fn(move |out| {
            write_list(
                out,
                &mut self.iter().map(|element| element as &dyn Display),
                ELEMENTS_MAX,
            )
        })
    }
}

fn write_list(
    out: &mut Formatter<'_>,
    elements: &mut dyn ExactSizeIterator<Item = &dyn Display>,
    max: usize,
) -> Written {
    let count = elements.len();
    out.write_str("[")?;

    for (index, element) in elements.enumerate() {
        if index + 1 == count {
            write!(out, "{}{element}", if count > max { "..," } else { "" })?;
        } else if index + 1 < max {
            write!(out, "{element},")?;
        }
    }

    out.write_str("]")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_keeps_its_first_elements_and_its_last_one() {
        let shown = |count: u8| (1..=count).collect::<Vec<_>>().display().to_string();
        assert_eq!(
            [0, 1, 5, 7].map(shown),
            ["[]", "[1]", "[1,2,3,4,5]", "[1,2,3,4,..,7]"]
        );
    }
}
