//! Presents the results: a table, charts, and pages for `docs/`.

mod bars;
mod charts;
mod document;
mod figures;
mod lines;
mod shortfalls;
mod summary;
mod svg;
mod table;

use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};

use crate::command_line::ReportOptions;
use crate::parts::Part;
use crate::results::{LeftOut, Results};
use crate::rows::all;
use crate::rows::spec::Spec;
use crate::saving::RESULTS;

/// Prints the table and writes the charts to `out`.
///
/// # Errors
/// If the output cannot be written.
pub(crate) fn show(results: &Results, out: &Path) -> Result<()> {
    write_charts(results, out)?;
    std::io::stdout()
        .write_all(table::table(results).as_bytes())
        .context("print the table")
}

/// Writes the pages, their charts and the README's summary. The results are saved beside them, so that anybody can
/// check the pages, and add a part that was measured again.
///
/// # Errors
/// If the results cannot be read, or the files cannot be written.
pub(crate) fn write(options: &ReportOptions) -> Result<()> {
    let mut results = Results::load(&options.results)?;
    for later in &options.add {
        results
            .add_of_any_setup(Results::load(later)?)
            .with_context(|| later.display().to_string())?;
    }

    let samples = serde_json::to_string(&results)? + "\n";
    note_missing_cases(&mut results);

    if let Some(path) = &options.readme {
        update_readme(path, &results).with_context(|| format!("update {}", path.display()))?;
    }

    let folder = options.docs.join(document::FOLDER);
    remove_charts(&folder)?;
    std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;

    let charts = write_charts(&results, &folder)?;
    let files = [
        (folder.join(RESULTS), samples),
        (
            folder.join(document::DETAILS),
            document::details(&results, &charts),
        ),
        (
            folder.with_extension("md"),
            document::comparison(&results, &charts),
        ),
    ];

    for (path, text) in files {
        std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
    }

    Ok(())
}

/// Removes the charts that the present page in `folder` shows, because the new results may not have all of them.
fn remove_charts(folder: &Path) -> Result<()> {
    let Ok(page) = std::fs::read_to_string(folder.join(document::DETAILS)) else {
        return Ok(());
    };

    for entry in std::fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))? {
        let entry = entry?;
        if page.contains(&format!("]({})", entry.file_name().display())) {
            std::fs::remove_file(entry.path())
                .with_context(|| format!("remove {}", entry.path().display()))?;
        }
    }

    Ok(())
}

/// Results may come from some parts only, or from a run that was interrupted. The page must say what they lack.
fn note_missing_cases(results: &mut Results) {
    let explained: Vec<u32> = results
        .left_out
        .iter()
        .map(|left_out| left_out.row)
        .collect();

    for spec in all().iter().map(|case| case.spec()) {
        if results.case(&spec.name).is_none() && !explained.contains(&spec.row) {
            results.left_out.push(LeftOut {
                row: spec.row,
                reason: format!("{} was not run", spec.name),
            });
        }
    }
}

fn update_readme(path: &Path, results: &Results) -> Result<()> {
    let updated = summary::into_readme(&std::fs::read_to_string(path)?, results)?;
    Ok(std::fs::write(path, updated)?)
}

/// Prints the list of rows.
///
/// # Errors
/// If the list cannot be written.
pub(crate) fn list_rows() -> Result<()> {
    let line = |spec: Spec| {
        let quick = if spec.guard.is_some() { " [quick]" } else { "" };
        let part = Part::all_rows()
            .find(|(_, row)| *row == spec.row)
            .map(|(part, _)| part.name())
            .unwrap_or_default();

        format!(
            "{:2} {}: {} [part {part}]{quick}\n",
            spec.row, spec.name, spec.about
        )
    };

    let text: String = all().iter().map(|case| line(case.spec())).collect();
    std::io::stdout()
        .write_all(text.as_bytes())
        .context("print the rows")
}

/// Writes the charts and returns their file names and titles.
fn write_charts(results: &Results, folder: &Path) -> Result<Vec<charts::Named>> {
    let charts = charts::charts(results);
    let mut named = Vec::new();
    for chart in charts {
        let path = folder.join(&chart.named.file);
        std::fs::write(&path, chart.svg).with_context(|| format!("write {}", path.display()))?;
        named.push(chart.named);
    }

    Ok(named)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::results;

    #[test]
    fn report_replaces_its_own_charts_and_keeps_other_files() {
        let docs = tempfile::tempdir().unwrap();
        let saved = docs.path().join(RESULTS);
        let folder = docs.path().join(document::FOLDER);
        let options = ReportOptions {
            results: saved,
            add: Vec::new(),
            docs: docs.path().to_owned(),
            readme: None,
        };

        let mut results = results(&[(1.0, 2.0, 3.0)]);
        results.save(&options.results).unwrap();
        write(&options).unwrap();
        assert!(folder.join("vs-kafka.svg").exists());

        std::fs::write(folder.join("mine.svg"), "").unwrap();
        results.servers.retain(|server| server.name != "kafka");
        results.save(&options.results).unwrap();
        write(&options).unwrap();
        assert!(folder.join("mine.svg").exists() && !folder.join("vs-kafka.svg").exists());
    }
}
