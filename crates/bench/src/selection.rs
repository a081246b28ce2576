//! The selection of rows to measure.

use std::ops::RangeInclusive;
use std::str::FromStr;

use anyhow::{Context, Result, ensure};

use crate::rows::all;
use crate::rows::spec::Spec;

/// Row numbers, ranges of rows, and names of cases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selection {
    rows: Vec<RangeInclusive<u32>>,
    names: Vec<String>,
}

impl Selection {
    /// Whether a case is selected.
    pub(crate) fn contains(&self, spec: &Spec) -> bool {
        self.rows.iter().any(|rows| rows.contains(&spec.row))
            || self.names.iter().any(|name| *name == spec.name)
    }
}

impl FromStr for Selection {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut selection = Self {
            rows: Vec::new(),
            names: Vec::new(),
        };
        for part in text.split(',').map(str::trim) {
            ensure!(!part.is_empty(), "empty entry in {text:?}");

            if !part.starts_with(|first: char| first.is_ascii_digit()) {
                selection.names.push(part.to_owned());
                continue;
            }

            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let number = |text: &str| {
                text.parse::<u32>()
                    .with_context(|| format!("{text:?} is not a row number"))
            };
            selection.rows.push(number(first)?..=number(last)?);
        }

        let specs: Vec<Spec> = all().iter().map(|case| case.spec()).collect();
        for rows in &selection.rows {
            let first = rows.start();
            let last = rows.end();
            let exists = specs.iter().any(|spec| rows.contains(&spec.row));
            ensure!(
                exists,
                "there is no row from {first} to {last}; `dohle-bench rows` lists them"
            );
        }

        for name in &selection.names {
            let exists = specs.iter().any(|spec| spec.name == *name);
            ensure!(
                exists,
                "there is no case {name:?}; `dohle-bench rows` lists them"
            );
        }

        Ok(selection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_selected_by_number_range_or_name() {
        let selection: Selection = "1, 4-6,fetch-hot".parse().unwrap();
        let contains =
            |row, name: &'static str| selection.contains(&Spec::new(row, name, "", Vec::new()));
        assert!(
            contains(1, "a") && contains(4, "a") && contains(6, "a") && contains(12, "fetch-hot")
        );
        assert!(!contains(2, "a") && !contains(7, "a") && !contains(12, "fetch-hot-4"));

        for wrong in ["1,,2", "1-x", "2,typo", "2,99", "2,7-3"] {
            assert!(wrong.parse::<Selection>().is_err(), "{wrong}");
        }
    }
}
