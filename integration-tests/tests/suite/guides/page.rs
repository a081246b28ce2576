//! Reads the commands of a Markdown page, and the output that it shows.
//!
//! An `sh` block has commands. If the next block is a `text` block, it shows all that they print, on standard output
//! and standard error. In it, `...` stands for any part of a line, and alone on a line for any number of lines. Empty
//! lines and the width of blanks do not count. A `java`, `python`, `go` or `js` block is a file, whose name is the
//! comment in its first line. Other kinds of blocks are errors, because nothing would test them.

use anyhow::{Context, Result, bail, ensure};
use libtest_mimic::Completion;

const FENCE: &str = "```";
const OMISSION: &str = "...";

/// A block of commands.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// The line of the page at which the block begins, from 1.
    pub(crate) line: usize,
    pub(crate) commands: String,
    /// What the page shows as their output.
    pub(crate) output: Option<String>,
}

/// The steps of a page, or those between the heading `section` and the next one.
///
/// # Errors
/// There are none, or a block is neither commands, nor their output, nor a program.
pub(crate) fn steps(page: &str, section: Option<&str>) -> Result<Vec<Step>> {
    let mut steps: Vec<Step> = Vec::new();
    let mut is_wanted = section.is_none();
    let mut lines = (1..).zip(page.lines());
    while let Some((line, text)) = lines.next() {
        if text.starts_with('#')
            && let Some(section) = section
        {
            is_wanted = text.trim_start_matches('#').trim() == section;
        }

        let Some(language) = text.trim_start().strip_prefix(FENCE) else {
            continue;
        };

        let block = lines
            .by_ref()
            .map(|(_, text)| text)
            .take_while(|text| text.trim() != FENCE);
        let block = block.collect::<Vec<_>>().join("\n");

        match language {
            _ if !is_wanted => {}
            "sh" => steps.push(Step {
                line,
                commands: block,
                output: None,
            }),
            "java" | "python" | "go" | "js" => {
                let commands = saving(&block)
                    .with_context(|| format!("line {line}: the first line names no file"))?;
                steps.push(Step {
                    line,
                    commands,
                    output: None,
                });
            }
            "text" => {
                let step = steps.last_mut().filter(|step| step.output.is_none());
                step.with_context(|| format!("line {line}: this output follows no commands"))?
                    .output = Some(block);
            }
            _ => bail!(
                "line {line}: a block in {language:?} would not be tested; let an `sh` block write the file"
            ),
        }
    }

    ensure!(!steps.is_empty(), "there are no commands");

    Ok(steps)
}

/// The command that saves a program under the name in its first line.
fn saving(program: &str) -> Option<String> {
    let (comment_sign, name) = program.lines().next()?.split_once(' ')?;
    let is_named = matches!(comment_sign, "//" | "#") && !name.contains(' ');
    is_named.then(|| format!("cat >{name} <<'END_OF_PROGRAM'\n{program}\nEND_OF_PROGRAM"))
}

/// Whether a page that shows `shown` tells the truth about the output `printed`.
pub(crate) fn is_shown_as(printed: &str, shown: &str) -> bool {
    let lines = |text: &str| {
        let lines = text
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        lines.filter(|line| !line.is_empty()).collect::<Vec<_>>()
    };

    lines_match(&lines(printed), &lines(shown))
}

fn lines_match(printed: &[String], shown: &[String]) -> bool {
    match shown.split_first() {
        None => printed.is_empty(),
        Some((first, rest)) if first == OMISSION => {
            (0..=printed.len()).any(|from| lines_match(&printed[from..], rest))
        }
        Some((first, rest)) => printed
            .split_first()
            .is_some_and(|(line, others)| line_matches(line, first) && lines_match(others, rest)),
    }
}

fn line_matches(printed: &str, shown: &str) -> bool {
    let Some((start, rest)) = shown.split_once(OMISSION) else {
        return printed == shown;
    };
    let Some(printed) = printed.strip_prefix(start) else {
        return false;
    };

    (0..=printed.len())
        .filter_map(|from| printed.get(from..))
        .any(|end| line_matches(end, rest))
}

/// A mistake in this module would let every guide pass.
pub(super) fn check_notation() -> Result<Completion> {
    for (printed, shown, is_true) in [
        ("a\t b\n\nc", "a b\nc", true),
        ("id 17 of 20", "id ... of ...", true),
        ("a\nb\nc\nd", "a\n...\nd", true),
        ("a\nd", "a\n...\nd", true),
        ("a\nwarning", "a", false),
        ("", "a", false),
        ("a b", "a", false),
        ("b\na", "a\nb", false),
        ("a\nb", "a...b", false),
        ("Isr: 1,2", "Isr: ...,...,...", false),
    ] {
        ensure!(
            is_shown_as(printed, shown) == is_true,
            "{printed:?} shown as {shown:?} must be {is_true}"
        );
    }

    let page = "# A\n```sh\n# B\none\n```\nIt prints:\n```text\n1\n```\n## B\n```sh\ntwo\n```\n## C\n```yaml\n```\n";
    let step = |line, commands: &str, output: Option<&str>| Step {
        line,
        commands: commands.to_owned(),
        output: output.map(str::to_owned),
    };
    ensure!(steps(page, Some("A"))? == [step(2, "# B\none", Some("1"))]);
    ensure!(steps(page, Some("B"))? == [step(11, "two", None)]);
    ensure!(steps(page, None).is_err() && steps(page, Some("D")).is_err());

    let saved = step(
        1,
        "cat >a.go <<'END_OF_PROGRAM'\n// a.go\npackage a\nEND_OF_PROGRAM",
        None,
    );
    ensure!(steps("```go\n// a.go\npackage a\n```\n", None)? == [saved]);
    ensure!(steps("```go\npackage a\n```\n", None).is_err());

    Ok(Completion::Completed)
}
