//! Sizes, lengths of time, counts and tables as people read them, in commands, the console and the node's messages.

use std::fmt::{Display, Write};
use std::time::Duration;

/// A number of bytes in decimal units, with one decimal below ten: `999 B`, `1.2 MB`, `53 GB`.
#[must_use]
pub fn size(bytes: impl Into<i128>) -> String {
    const UNITS: [&str; 7] = ["B", "KB", "MB", "GB", "TB", "PB", "EB"];

    let mut value = bytes.into() as f64;
    let mut unit = 0;
    while value.abs() >= 999.5 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }

    let decimals = usize::from(unit > 0 && value.abs() < 9.95);
    format!("{value:.decimals$} {}", UNITS[unit])
}

/// A length of time in its two largest units, rounded down: `1500 ms`, `42 s`, `3 min 5 s`, `7 d`.
#[must_use]
pub fn rounded_time(time: Duration) -> String {
    let both = |large: u64, large_unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large} {large_unit}"),
        _ => format!("{large} {large_unit} {small} {small_unit}"),
    };

    match time.as_secs() {
        0..2 if time.subsec_nanos() > 0 => format!("{} ms", time.as_millis()),
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..3600 => both(seconds / 60, "min", seconds % 60, "s"),
        seconds @ 3600..86_400 => both(seconds / 3600, "h", seconds % 3600 / 60, "min"),
        seconds => both(seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    }
}

/// A number with its noun: `1 topic`, `2 topics`, `3 batches`.
#[must_use]
pub fn counted(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let ending = match noun {
        _ if number == "1" => "",
        _ if noun.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{number} {noun}{ending}")
}

/// Escapes the characters that a terminal would act on, or that change the direction of the text. Clients choose their
/// own names.
#[must_use]
pub fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control()
            || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }

    escaped
}

/// Lines whose cells stand below each other, and are [`printable`]. All rows have as many cells as the first.
#[must_use]
pub fn table(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows
        .iter()
        .map(|row| row.iter().map(|cell| printable(cell)).collect())
        .collect();
    let columns = rows.first().map_or(0, Vec::len);
    let widths: Vec<_> = (0..columns)
        .map(|column| {
            rows.iter()
                .map(|row| row[column].chars().count())
                .max()
                .unwrap_or(0)
        })
        .collect();

    let mut text = String::new();
    for row in rows {
        // A width in a format is limited to 16 bits, and an escaped name may be longer.
        let pad = |(cell, width): (&String, &usize)| {
            cell.clone() + &" ".repeat(width - cell.chars().count())
        };
        let cells: Vec<_> = row.iter().zip(&widths).map(pad).collect();
        let _ = writeln!(text, "{}", cells.join("  ").trim_end());
    }

    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_at_most_three_digits() {
        let sizes = [0, 999, 1000, 9960, 999_499, 999_500, u64::MAX].map(size);
        assert_eq!(
            sizes,
            [
                "0 B", "999 B", "1.0 KB", "10 KB", "999 KB", "1.0 MB", "18 EB"
            ]
        );
    }

    #[test]
    fn times_have_at_most_two_units() {
        let times = [
            0,
            250,
            1000,
            1500,
            59_999,
            60_000,
            185_000,
            3_660_000,
            604_800_000,
        ];

        let expected = [
            "0 s",
            "250 ms",
            "1 s",
            "1500 ms",
            "59 s",
            "1 min",
            "3 min 5 s",
            "1 h 1 min",
            "7 d",
        ];

        assert_eq!(times.map(Duration::from_millis).map(rounded_time), expected);
    }

    #[test]
    fn only_one_has_no_plural() {
        assert_eq!(
            [
                counted(0, "topic"),
                counted(1, "batch"),
                counted(2, "batch")
            ],
            ["0 topics", "1 batch", "2 batches"]
        );
    }

    #[test]
    fn names_of_clients_cannot_control_the_terminal() {
        let rows =
            [["\u{1b}[2J\n", "a"], ["Jürgen's", "b"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table(&rows), "\\u{1b}[2J\\n  a\nJürgen's     b\n");
    }

    #[test]
    fn cell_may_be_wider_than_a_format_allows() {
        let rows = [
            ["x".repeat(70_000), "a".to_owned()],
            ["y".to_owned(), "b".to_owned()],
        ]
        .map(Vec::from);
        assert_eq!(table(&rows).len(), 2 * 70_004);
    }
}
