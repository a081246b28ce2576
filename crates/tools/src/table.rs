//! The tables of Kafka's newer tools: each cell is as wide as its column, and a tab follows it.

use std::fmt::Display;
use std::io::Write;

/// A table with `COLUMNS` columns.
pub(crate) struct Table<const COLUMNS: usize>(Vec<[String; COLUMNS]>);

impl<const COLUMNS: usize> Table<COLUMNS> {
    pub(crate) fn new(header: [&str; COLUMNS]) -> Self {
        Self(vec![header.map(str::to_owned)])
    }

    pub(crate) fn add(&mut self, row: [&dyn Display; COLUMNS]) {
        self.0.push(row.map(ToString::to_string));
    }

    pub(crate) fn write(&self, out: &mut dyn Write) -> std::io::Result<()> {
        let width = |column: usize| {
            self.0
                .iter()
                .map(|row| row[column].chars().count())
                .max()
                .unwrap_or(0)
        };

        let widths: [usize; COLUMNS] = std::array::from_fn(width);
        for row in &self.0 {
            row.iter()
                .zip(widths)
                .try_for_each(|(cell, width)| write!(out, "{cell:width$}\t"))?;
            writeln!(out)?;
        }

        Ok(())
    }
}
