//! Keys and values in the output of Dohle's own commands.

/// Text on one line that cannot control a terminal. Other bytes are written as in `\x00`.
pub(crate) fn escaped(bytes: &[u8]) -> String {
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
