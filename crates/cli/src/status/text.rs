//! Writes text for a terminal.

use std::fmt::{Display, Write};

use chrono::DateTime;
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;

/// Dates what is asked from now on, because a report may be read much later.
pub(super) fn as_of_now() -> String {
    format!("as of {}", DateTime::from_timestamp(LiveClock.now_ms() / 1000, 0).unwrap_or_default())
}

/// Escapes the characters that a terminal would act on, or that change the direction of the text. Clients choose their
/// own names.
pub(crate) fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// A value that may be unknown, or lack some of its parts.
pub(super) fn amount(value: Option<impl Display>, is_partial: bool) -> String {
    value.map_or_else(|| "unknown".to_owned(), |value| format!("{}{value}", if is_partial { ">=" } else { "" }))
}

/// Aligns the columns. The cells are made [`printable`].
pub(super) fn table(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let columns = rows.first().map_or(0, Vec::len);
    let widths: Vec<_> =
        (0..columns).map(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0)).collect();
    let mut text = String::new();
    for row in rows {
        // A width in a format is limited to 16 bits, and an escaped name may be longer.
        let pad = |(cell, width): (&String, &usize)| cell.clone() + &" ".repeat(width - cell.chars().count());
        let cells: Vec<_> = row.iter().zip(&widths).map(pad).collect();
        let _ = writeln!(text, "{}", cells.join("  ").trim_end());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_clients_cannot_control_the_terminal() {
        let rows = [["\u{1b}[2J\n", "a"], ["Jürgen's", "b"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table(&rows), "\\u{1b}[2J\\n  a\nJürgen's     b\n");
    }
}
