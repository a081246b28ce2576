//! Sizes, tables and foreign text in the output of Dohle's own commands.

/// A size in decimal units, such as "1.2 MB".
pub(crate) fn size(bytes: u64) -> String {
    let (mut value, mut units) = (bytes as f64, &["B", "KB", "MB", "GB", "TB", "PB"][..]);
    while value >= 999.5 && units.len() > 1 {
        (value, units) = (value / 1000.0, &units[1..]);
    }
    let decimals = usize::from(value < 9.95 && bytes >= 1000);
    format!("{value:.decimals$} {}", units[0])
}

/// Lines whose cells stand below each other. The first row is the header.
pub(crate) fn aligned(rows: &[Vec<String>]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        format!("{}\n", cells.join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}

/// Text on one line that cannot control a terminal. Other bytes are written as in `\x00`.
pub(crate) fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\'' => text.push(character),
                _ => text.extend(character.escape_debug()),
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}
