//! The file in which a run saves its results, and what becomes of the results that it held before.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::results::Results;

/// The name of the file.
pub(crate) const RESULTS: &str = "results.json";
/// The file as it was before the latest run. A short trial must not destroy the results of a long run.
const PREVIOUS: &str = "results.previous.json";

/// The saved results.
#[derive(Debug)]
pub(crate) struct Saved {
    path: PathBuf,
    /// The results to which this run adds.
    earlier: Option<Results>,
    /// Why this run does not add to the results that the folder held.
    warning: Option<String>,
}

impl Saved {
    /// Begins new results in `folder`.
    ///
    /// # Errors
    /// If the previous results cannot be copied.
    pub(crate) fn new(folder: &Path) -> Result<Self> {
        let path = folder.join(RESULTS);
        if path.exists() {
            std::fs::copy(&path, folder.join(PREVIOUS))
                .with_context(|| format!("copy {}", path.display()))?;
        }

        Ok(Self {
            path,
            earlier: None,
            warning: None,
        })
    }

    /// Continues the results in `folder` if `run` can be added to them, and begins new ones otherwise.
    ///
    /// # Errors
    /// If the previous results cannot be copied.
    pub(crate) fn continuing(folder: &Path, run: &Results) -> Result<Self> {
        let Self { path, .. } = Self::new(folder)?;
        let earlier = Results::load(&path)
            .and_then(|earlier| earlier.clone().add(run.clone()).map(|()| earlier));
        let mut warning = None;

        if let Err(reason) = &earlier
            && path.exists()
        {
            // The next trial would replace the previous results, which may have taken an hour.
            let mut names =
                (1..).map(|number| folder.join(format!("results.replaced-{number}.json")));
            let kept = names.find(|name| !name.exists()).context("no free name")?;
            std::fs::copy(&path, &kept).with_context(|| format!("copy {}", path.display()))?;
            warning = Some(format!(
                "this run begins new results, and {} keeps the old ones: {reason:#}",
                kept.display()
            ));
        }

        Ok(Self {
            path,
            earlier: earlier.ok(),
            warning,
        })
    }

    /// Says why the run does not continue the results that it found.
    pub(crate) fn warning(&self) -> Option<&String> {
        self.warning.as_ref()
    }

    /// Saves the results of the run so far.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn save(&self, run: &Results) -> Result<()> {
        let Some(mut all) = self.earlier.clone() else {
            return run.save(&self.path);
        };
        all.add(run.clone())?;
        all.save(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::results;

    /// Saves a run with the cases "case" and "other", then `later`. Returns the results and the previous ones.
    fn after(later: &Results) -> (Results, Results) {
        let folder = tempfile::tempdir().unwrap();
        let mut first = results(&[(1.0, 2.0, 3.0)]);
        first.cases.push(first.cases[0].clone());
        first.cases[1].spec.name = "other".into();
        Saved::new(folder.path()).unwrap().save(&first).unwrap();
        Saved::continuing(folder.path(), later)
            .unwrap()
            .save(later)
            .unwrap();

        let load = |name| Results::load(&folder.path().join(name)).unwrap();
        (load(RESULTS), load(PREVIOUS))
    }

    #[test]
    fn part_replaces_only_its_own_cases_and_marks_them() {
        let (all, _) = after(&results(&[(1.0, 2.0, 3.0); 4]));
        let found = |name| {
            all.case(name)
                .map(|case| (case.rounds.len(), case.measured.is_some()))
        };
        assert_eq!(
            (found("case"), found("other")),
            (Some((4, true)), Some((1, false)))
        );
    }

    #[test]
    fn results_that_a_trial_replaces_outlast_further_trials() {
        let folder = tempfile::tempdir().unwrap();
        for scale in [1.0, 0.1, 0.2] {
            let run = Results {
                scale,
                ..results(&[(1.0, 2.0, 3.0)])
            };
            Saved::continuing(folder.path(), &run)
                .unwrap()
                .save(&run)
                .unwrap();
        }

        assert_eq!(
            Results::load(&folder.path().join("results.replaced-1.json"))
                .unwrap()
                .scale,
            1.0
        );
    }

    #[test]
    fn run_at_another_scale_is_not_mixed_in_and_destroys_nothing() {
        let (all, previous) = after(&Results {
            scale: 0.1,
            ..results(&[(1.0, 2.0, 3.0)])
        });
        assert_eq!((all.cases.len(), previous.cases.len()), (1, 2));
    }
}
