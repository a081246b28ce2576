//! Prints options and their values.

use super::constant::{Constant, Setting, quoted};

pub(super) const INDENT: &str = "  ";

/// `name = value`. Its later lines begin with `indent`.
pub(super) fn assignment(setting: &Setting, indent: &str) -> String {
    let mut text = format!("{} = ", setting.path.join("."));
    value(&mut text, &setting.value, indent);
    text
}

/// The options after a field, a value of an enum, or a range. Several have a line each.
pub(super) fn bracketed(settings: &[Setting], indent: &str) -> String {
    match settings {
        [] => String::new(),
        [only] => format!(" [{}]", assignment(only, indent)),
        _ => {
            let mut text = " ".to_owned();
            lines(
                &mut text,
                ['[', ']'],
                settings,
                indent,
                |text, it, indent| text.push_str(&assignment(it, indent)),
            );

            text
        }
    }
}

fn value(text: &mut String, constant: &Constant, indent: &str) {
    match constant {
        Constant::Word(word) => text.push_str(word),
        Constant::String(bytes) => text.push_str(&quoted(bytes)),
        Constant::List(items) => lines(text, ['[', ']'], items, indent, value),
        Constant::Message(members) => lines(
            text,
            ['{', '}'],
            members,
            indent,
            |text, (name, member), indent| {
                text.push_str(name);
                text.push_str(": ");
                value(text, member, indent);
            },
        ),
    }
}

fn lines<T>(
    text: &mut String,
    brackets: [char; 2],
    items: &[T],
    indent: &str,
    print: fn(&mut String, &T, &str),
) {
    let inner = format!("{indent}{INDENT}");
    text.push(brackets[0]);

    for (index, item) in items.iter().enumerate() {
        text.push_str(if index == 0 { "\n" } else { ",\n" });
        text.push_str(&inner);
        print(text, item, &inner);
    }

    if !items.is_empty() {
        text.push('\n');
        text.push_str(indent);
    }

    text.push(brackets[1]);
}
