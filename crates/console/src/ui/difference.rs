//! The difference between two texts, line by line.

use std::collections::HashMap;

use maud::{Markup, html};

use super::{Tone, count, notice};

/// The most cells of the table that finds the common lines. Filling it takes some milliseconds, and 8 MB.
const CELLS_MAX: usize = 4_000_000;
/// The number of unchanged lines before and after a change.
const CONTEXT_LINES: usize = 3;
/// The most lines that are shown. A browser takes long to show more.
const SHOWN_LINES_MAX: usize = 5000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Kept,
    Removed,
    Added,
}

/// The lines of both texts, in their order.
struct Alignment<'a> {
    lines: Vec<(Change, &'a str)>,
    /// Whether a part was too long to be searched for common lines.
    is_coarse: bool,
}

/// Shows the lines that were removed from `old` and added in `new`, with a few around them. The time is linear in the
/// size of the texts, apart from a bounded search.
pub(crate) fn difference(old: &str, new: &str) -> Markup {
    let Alignment { lines, is_coarse } =
        align(&Vec::from_iter(old.lines()), &Vec::from_iter(new.lines()));
    let is_shown = |index: &usize| {
        let near = index.saturating_sub(CONTEXT_LINES)..lines.len().min(index + CONTEXT_LINES + 1);
        lines[near]
            .iter()
            .any(|(change, _)| *change != Change::Kept)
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
        @if is_coarse {
            (notice(Tone::Info, "The texts differ widely", "Some lines are shown as changed although both have them."))
        }
        @if is_cut { (notice(Tone::Warning, "The difference is too long", "This is only its beginning.")) }
        pre.difference { code {
            @for (position, index) in shown.iter().enumerate() {
                (gap(index - position.checked_sub(1).map_or(0, |before| shown[before] + 1)))
                @match lines[*index] {
                    (Change::Kept, line) => span { "  " (line) },
                    (Change::Removed, line) => del.bad { "- " (line) },
                    (Change::Added, line) => ins.good { "+ " (line) },
                }
            }
            @if !is_cut { (gap(lines.len() - last - 1)) }
        } }
    }
}

fn align<'a>(old: &[&'a str], new: &[&'a str]) -> Alignment<'a> {
    let mut alignment = Alignment {
        lines: Vec::new(),
        is_coarse: false,
    };

    // Long texts are cut at the lines that occur once in each, such as the names of fields.
    let anchors = if old.len().saturating_mul(new.len()) > CELLS_MAX {
        anchors(old, new)
    } else {
        Vec::new()
    };

    let mut cells_left = CELLS_MAX;
    let mut old_start = 0;
    let mut new_start = 0;
    for (old_index, new_index) in anchors {
        alignment.add_part(
            &old[old_start..old_index],
            &new[new_start..new_index],
            &mut cells_left,
        );
        alignment.add(Change::Kept, &old[old_index..=old_index]);
        old_start = old_index + 1;
        new_start = new_index + 1;
    }

    alignment.add_part(&old[old_start..], &new[new_start..], &mut cells_left);
    alignment
}

/// The positions of the most lines that occur once in each text, and in the same order in both.
fn anchors(old: &[&str], new: &[&str]) -> Vec<(usize, usize)> {
    let in_old = unique_positions(old);
    let in_new = unique_positions(new);
    let pairs: Vec<(usize, usize)> = old
        .iter()
        .filter_map(|line| in_old[line].zip(*in_new.get(line)?))
        .collect();

    // For each length, the pair that ends an ascending chain of that length earliest.
    let mut ends: Vec<usize> = Vec::new();
    let mut predecessors = Vec::new();
    for (index, (_, new_index)) in pairs.iter().enumerate() {
        let length = ends.partition_point(|end| pairs[*end].1 < *new_index);
        predecessors.push(ends[..length].last().copied());

        match ends.get_mut(length) {
            Some(end) => *end = index,
            None => ends.push(index),
        }
    }

    let chain = std::iter::successors(ends.last().copied(), |index| predecessors[*index]);
    let mut anchors: Vec<_> = chain.map(|index| pairs[index]).collect();
    anchors.reverse();
    anchors
}

/// The position of each line, or `None` if it occurs several times.
fn unique_positions<'a>(lines: &[&'a str]) -> HashMap<&'a str, Option<usize>> {
    let mut positions = HashMap::new();
    for (index, line) in lines.iter().enumerate() {
        positions
            .entry(*line)
            .and_modify(|position| *position = None)
            .or_insert(Some(index));
    }

    positions
}

impl<'a> Alignment<'a> {
    fn add(&mut self, change: Change, lines: &[&'a str]) {
        self.lines.extend(lines.iter().map(|line| (change, *line)));
    }

    fn add_part(&mut self, old: &[&'a str], new: &[&'a str], cells_left: &mut usize) {
        let head_count = old
            .iter()
            .zip(new)
            .take_while(|(old, new)| old == new)
            .count();
        let (head, old) = old.split_at(head_count);
        let new = &new[head_count..];
        let tail_count = old
            .iter()
            .rev()
            .zip(new.iter().rev())
            .take_while(|(old, new)| old == new)
            .count();

        let (old, tail) = old.split_at(old.len() - tail_count);
        let new = &new[..new.len() - tail_count];
        self.add(Change::Kept, head);

        if let Some(left) = cells_left.checked_sub(old.len().saturating_mul(new.len())) {
            *cells_left = left;
            self.add_fewest_changes(old, new);
        } else {
            self.is_coarse = true;
            self.add(Change::Removed, old);
            self.add(Change::Added, new);
        }

        self.add(Change::Kept, tail);
    }

    fn add_fewest_changes(&mut self, old: &[&'a str], new: &[&'a str]) {
        // Numbers stand for the lines, so that the length of a line does not count in each cell.
        let numbers: HashMap<&str, usize> = old.iter().chain(new).copied().zip(0..).collect();
        let numbered = |lines: &[&str]| Vec::from_iter(lines.iter().map(|line| numbers[line]));
        let old_numbers = numbered(old);
        let new_numbers = numbered(new);

        // How many lines the rests of the texts have in common. The shorter text has at most 2,000.
        let width = new.len() + 1;
        let mut common = vec![0_u16; (old.len() + 1) * width];
        for (row, old_number) in old_numbers.iter().enumerate().rev() {
            for (column, new_number) in new_numbers.iter().enumerate().rev() {
                let cell = row * width + column;
                common[cell] = match old_number == new_number {
                    true => common[cell + width + 1] + 1,
                    false => common[cell + width].max(common[cell + 1]),
                };
            }
        }

        let mut row = 0;
        let mut column = 0;
        while row < old.len() && column < new.len() {
            let cell = row * width + column;

            if old_numbers[row] == new_numbers[column] {
                self.lines.push((Change::Kept, old[row]));
                row += 1;
                column += 1;
            } else if common[cell + width] >= common[cell + 1] {
                self.lines.push((Change::Removed, old[row]));
                row += 1;
            } else {
                self.lines.push((Change::Added, new[column]));
                column += 1;
            }
        }

        self.add(Change::Removed, &old[row..]);
        self.add(Change::Added, &new[column..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that both texts can be read from their alignment, and returns the number of changed lines.
    fn changes(old: &[&str], new: &[&str]) -> usize {
        let lines = align(old, new).lines;
        let without =
            |left_out| Vec::from_iter(lines.iter().filter(|it| it.0 != left_out).map(|it| it.1));
        assert!(without(Change::Added) == old && without(Change::Removed) == new);
        lines.iter().filter(|it| it.0 != Change::Kept).count()
    }

    #[test]
    fn short_texts_get_the_fewest_changes() {
        for (old, new, count) in [
            ("", "", 0),
            ("", "a b", 2),
            ("a b c", "b c a", 2),
            ("a b a b", "b x b a", 4),
        ] {
            let words = |text: &'static str| Vec::from_iter(text.split_whitespace());
            assert_eq!(changes(&words(old), &words(new)), count, "{old} and {new}");
        }
    }

    #[test]
    fn changes_at_both_ends_of_a_long_text_stay_small() {
        let numbers = Vec::from_iter((0..20_000).map(|it| it.to_string()));
        let old = Vec::from_iter(numbers.iter().flat_map(|it| [it.as_str(), "}"]));
        let mut new = old.clone();
        new.swap(2, old.len() - 2);
        assert_eq!(changes(&old, &new), 4);
    }

    #[test]
    fn long_texts_without_a_distinct_line_are_compared_coarsely_and_cut() {
        let shown = difference(&"a\nb\n".repeat(50_000), &"b\nb\nc\n".repeat(50_000)).into_string();
        assert!(
            shown.contains("differ widely") && shown.contains("too long") && shown.len() < 200_000
        );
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
