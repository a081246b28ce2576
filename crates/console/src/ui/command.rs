//! The command that does the same as a change.

use std::borrow::Cow;

use maud::{Markup, html};

/// A box headed "The same in a terminal", with a button that copies. `words` are the program and its arguments,
/// unquoted.
pub(crate) fn command(words: impl IntoIterator<Item: AsRef<str>>) -> Markup {
    command_line("The same in a terminal", &shell_words(words))
}

/// A box with a line for a shell, such as a pipeline whose parts come from [`shell_words`].
pub(crate) fn command_line(caption: &str, line: &str) -> Markup {
    html! {
        div.command {
            div { span { (caption) } button.small type="button" data-copy { "Copy" } }
            pre { code { (line) } }
        }
    }
}

/// Joins words so that a shell passes each on unchanged.
pub(crate) fn shell_words(words: impl IntoIterator<Item: AsRef<str>>) -> String {
    let quoted: Vec<_> = words
        .into_iter()
        .map(|word| quoted(word.as_ref()).into_owned())
        .collect();
    quoted.join(" ")
}

/// Quotes a word for a shell. Control characters are written as escapes: a terminal into which they are pasted would
/// act on them even within quotes.
fn quoted(word: &str) -> Cow<'_, str> {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "-_.,:/=@+".contains(character);

    // zsh replaces a word that starts with "=" by the path of a program.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.into();
    }
    if !word.contains(is_invisible) {
        return format!("'{}'", word.replace('\'', r"'\''")).into();
    }

    let escaped = word.chars().map(|character| match character {
        '\'' | '\\' => format!("\\{character}"),
        '\n' => r"\n".to_owned(),
        _ if is_invisible(character) => character
            .to_string()
            .bytes()
            .map(|byte| format!("\\{byte:03o}"))
            .collect(),
        _ => character.to_string(),
    });

    format!("$'{}'", escaped.collect::<String>()).into()
}

/// Whether a character is a control character, or changes the order in which the command is shown.
fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
