//! The parts of a page other than tables, forms and charts.

use std::fmt::Display;

use maud::{Markup, Render, html};

/// What a colour means. The text next to it always says the same, for those who cannot tell colours apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Neutral,
    Info,
    Good,
    Warning,
    Bad,
}

impl Tone {
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Info => "info",
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }
}

/// A box with a heading. Tables and empty states within it reach to its edges.
pub(crate) fn panel(title: &str, body: impl Render) -> Markup {
    panel_with(title, "", body)
}

/// A [`panel`] with buttons, links or a remark opposite its heading.
pub(crate) fn panel_with(title: &str, aside: impl Render, body: impl Render) -> Markup {
    html! {
        section.panel {
            div.panel-head { h2 { (title) } div.inline { (aside) } }
            div.panel-body { (body) }
        }
    }
}

/// Puts the top-level elements of `body` side by side, or below each other on a narrow screen.
pub(crate) fn columns(body: impl Render) -> Markup {
    html! { div.columns { (body) } }
}

/// Puts buttons or badges into a line that wraps.
pub(crate) fn inline(body: impl Render) -> Markup {
    html! { span.inline { (body) } }
}

/// A strip of the three to seven most important numbers of a page. `body` is a sequence of [`figure`]s.
pub(crate) fn figures(body: impl Render) -> Markup {
    html! { dl.figures { (body) } }
}

/// One of the [`figures`]. The `remark` stands below the value, and may be empty.
pub(crate) fn figure(label: &str, value: impl Render, remark: impl Render) -> Markup {
    html! { div { dt { (label) } dd.value { (value) } dd.remark { (remark) } } }
}

/// A list of labels and values. `body` is a sequence of [`fact`]s.
pub(crate) fn facts(body: impl Render) -> Markup {
    html! { dl.facts { (body) } }
}

/// One of the [`facts`].
pub(crate) fn fact(label: impl Render, value: impl Render) -> Markup {
    html! { dt { (label) } dd { (value) } }
}

/// A word or two that name a state or a kind.
pub(crate) fn badge(tone: Tone, text: impl Render) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (text) } }
}

/// Text in the colour of a tone, such as a lag that is too high.
pub(crate) fn toned(tone: Tone, text: impl Render) -> Markup {
    html! { span class={ "toned " (tone.class()) } { (text) } }
}

/// Text of minor importance.
pub(crate) fn muted(text: impl Render) -> Markup {
    html! { span.muted { (text) } }
}

/// A line of small, muted text below the value of a cell or a fact.
pub(crate) fn remark(text: impl Render) -> Markup {
    html! { span.remark { (text) } }
}

/// A message: an outcome, an error, or a finding. `detail` says why or what to do, and may be empty.
pub(crate) fn notice(tone: Tone, headline: impl Render, detail: impl Render) -> Markup {
    html! { div class={ "notice " (tone.class()) } { strong { (headline) } div { (detail) } } }
}

/// Stands in for a list without entries. `next_step` says what to do, and may hold a button or a command.
pub(crate) fn empty(headline: impl Render, next_step: impl Render) -> Markup {
    html! { div.empty { strong { (headline) } div { (next_step) } } }
}

/// A link whose text is the [`name`](super::name) of a topic, a group or the like.
pub(crate) fn link(href: impl Display, name: &str) -> Markup {
    html! { a href=(href.to_string()) { (super::name(name)) } }
}

/// How much a button stands out. A page has at most one primary button.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Emphasis {
    Plain,
    Primary,
    /// For what destroys data or takes rights away.
    Danger,
}

impl Emphasis {
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Plain => "button",
            Self::Primary => "button primary",
            Self::Danger => "button danger",
        }
    }
}

/// A link that looks like a button. It is smaller within a table.
pub(crate) fn button(emphasis: Emphasis, label: &str, href: impl Display) -> Markup {
    html! { a class=(emphasis.class()) href=(href.to_string()) { (label) } }
}

/// A row of links of which one is current, such as a filter. Each choice is a label, an `href` and whether it is
/// current.
pub(crate) fn choices<L: Render, H: Display>(
    label: &str,
    choices: impl IntoIterator<Item = (L, H, bool)>,
) -> Markup {
    html! {
        div.choices role="group" aria-label=(label) {
            @for (text, href, is_current) in choices {
                a href=(href.to_string()) aria-current=[is_current.then_some("true")] { (text) }
            }
        }
    }
}

/// Shows `summary`, cut to one line, and `body` on request. The summary must not hold links or buttons.
pub(crate) fn disclosure(summary: impl Render, body: impl Render) -> Markup {
    html! { details { summary { span { (summary) } } div.stack { (body) } } }
}

/// A sentence in which backticks enclose code, as in the description of a setting.
pub(crate) fn prose(text: &str) -> Markup {
    html! { @for (index, part) in text.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } } }
}

/// Text whose line breaks and spaces matter. Long lines wrap.
pub(crate) fn code_block(text: &str) -> Markup {
    html! { pre { code { (text) } } }
}

/// JSON with coloured names, strings and literals, character for character as given. Put it into a `pre` to keep its
/// lines.
pub(crate) fn json(text: &str) -> Markup {
    html! {
        code.json {
            @for (class, token) in json_tokens(text) {
                @if let Some(class) = class { span class=(class) { (token) } } @else { (token) }
            }
        }
    }
}

/// Splits any text, also JSON that was cut short, into tokens with their classes.
fn json_tokens(mut text: &str) -> impl Iterator<Item = (Option<&'static str>, &str)> {
    let is_literal =
        |character: char| character.is_ascii_alphanumeric() || "+-.".contains(character);
    std::iter::from_fn(move || {
        let first = text.chars().next()?;
        let (class, end) = if first == '"' {
            let end = string_end(text);
            (
                Some(if text[end..].starts_with(':') {
                    "key"
                } else {
                    "string"
                }),
                Some(end),
            )
        } else if is_literal(first) {
            (
                Some("literal"),
                text.find(|character| !is_literal(character)),
            )
        } else {
            (
                None,
                text.find(|character| character == '"' || is_literal(character)),
            )
        };

        let (token, rest) = text.split_at(end.unwrap_or(text.len()));
        text = rest;
        Some((class, token))
    })
}

/// Returns the position after the quote that closes the string with which `text` starts.
fn string_end(text: &str) -> usize {
    let mut is_escaped = false;
    for (position, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return position + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }

    text.len()
}

/// A bar that shows which share of `total` is `used`, with the percentage. `label` is for screen readers.
pub(crate) fn meter(label: &str, used: u64, total: u64, tone: Tone) -> Markup {
    let percent = (u128::from(used) * 100)
        .checked_div(u128::from(total))
        .unwrap_or(0)
        .min(100);
    html! {
        span class={ "meter " (tone.class()) } {
            progress aria-label=(label) max="100" value=(percent) {}
            span { (percent) "%" }
        }
    }
}
