//! The difference between two texts, line by line.

use maud::{Markup, html};
use similar::{Algorithm, ChangeTag, capture_diff_slices};

use super::{Tone, count, notice};

/// The most lines of a text that is compared. Two such texts with little in common take about a second.
const LINES_MAX: usize = 100_000;
/// The number of unchanged lines before and after a change.
const CONTEXT_LINES: usize = 3;
/// The most lines that are shown. A browser takes long to show more.
const SHOWN_LINES_MAX: usize = 5000;

/// Shows the lines that were removed from `old` and added in `new`, with a few around them.
pub(crate) fn difference(old: &str, new: &str) -> Markup {
    let old = Vec::from_iter(old.lines());
    let new = Vec::from_iter(new.lines());
    if old.len().max(new.len()) > LINES_MAX {
        let reason = format!("One of them has more than {}.", count(LINES_MAX, "line"));
        return notice(Tone::Warning, "The texts are too long to compare", reason);
    }

    let lines: Vec<(ChangeTag, &str)> = capture_diff_slices(Algorithm::Myers, &old, &new)
        .iter()
        .flat_map(|operation| operation.iter_changes(&old, &new))
        .map(|change| (change.tag(), change.value()))
        .collect();

    let is_shown = |index: &usize| {
        let near = index.saturating_sub(CONTEXT_LINES)..lines.len().min(index + CONTEXT_LINES + 1);
        lines[near]
            .iter()
            .any(|(change, _)| *change != ChangeTag::Equal)
    };

    let mut shown: Vec<usize> = (0..lines.len())
        .filter(is_shown)
        .take(SHOWN_LINES_MAX + 1)
        .collect();
    let is_cut = shown.len() > SHOWN_LINES_MAX;
    shown.truncate(SHOWN_LINES_MAX);

    let Some(last) = shown.last() else {
        return html! { p { "There is no difference." } };
    };

    let gap = |length: usize| html! { @if length > 0 { span.muted { "⋯ " (count(length, "unchanged line")) } } };
    html! {
        @if is_cut { (notice(Tone::Warning, "The difference is too long", "This is only its beginning.")) }
        pre.difference { code {
            @for (position, index) in shown.iter().enumerate() {
                (gap(index - position.checked_sub(1).map_or(0, |before| shown[before] + 1)))
                @match lines[*index] {
                    (ChangeTag::Equal, line) => span { "  " (line) },
                    (ChangeTag::Delete, line) => del.bad { "- " (line) },
                    (ChangeTag::Insert, line) => ins.good { "+ " (line) },
                }
            }
            @if !is_cut { (gap(lines.len() - last - 1)) }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_at_both_ends_of_a_long_text_stay_small() {
        let numbers = Vec::from_iter((0..20_000).map(|it| it.to_string()));
        let old = Vec::from_iter(numbers.iter().flat_map(|it| [it.as_str(), "}"]));
        let mut new = old.clone();
        new.swap(2, old.len() - 2);

        let shown = difference(&old.join("\n"), &new.join("\n")).into_string();
        assert_eq!(shown.matches("<del").count(), 2, "{shown}");
        assert_eq!(shown.matches("<ins").count(), 2, "{shown}");
    }

    #[test]
    fn a_long_difference_is_cut_and_a_longer_text_refused() {
        let shown = difference("", &"a\n".repeat(LINES_MAX)).into_string();
        assert!(shown.contains("only its beginning") && shown.len() < 200_000);

        let shown = difference("", &"a\n".repeat(LINES_MAX + 1)).into_string();
        assert!(shown.contains("too long to compare"), "{shown}");
    }

    #[test]
    fn lines_stay_text_and_distant_ones_are_left_out() {
        let shown = difference(&"same\n".repeat(10), &("same\n".repeat(10) + "<b>")).into_string();
        assert!(
            shown.contains("7 unchanged lines") && shown.contains("+ &lt;b&gt;</ins>"),
            "{shown}"
        );
        assert!(difference("a", "a").into_string().contains("no difference"));
    }
}
