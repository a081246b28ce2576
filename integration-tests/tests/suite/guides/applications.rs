//! The programs of `docs/guides/applications.md`, one test for each language.
//!
//! The first block of a language's section downloads its client, which the terminal cannot do without a network. So
//! that block runs on this machine, once for each version of its text, and the terminal begins with a copy of the files
//! that it has left.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use dohle_integration_tests::cache::made_once;
use dohle_integration_tests::java::{self, JvmPermits};
use dohle_integration_tests::process::{run_to_end, said};
use dohle_integration_tests::requirement::{program, skip};
use libtest_mimic::{Completion, Trial};

use super::page::Step;
use super::{Guide, follow_steps, guide_trial, in_terminal, steps_of};

const PAGE: &str = "docs/guides/applications.md";
const NEEDED_BY: &str = "the guide to applications";
/// The options with which the Go drivers are built, so that the guide reuses their compiled packages.
const GO_OPTIONS: &str = "CGO_ENABLED=0 GOFLAGS=-trimpath";

pub(super) fn trials() -> [Trial; 3] {
    [
        guide_trial("application_in_java", in_java),
        guide_trial("application_in_python", in_python),
        guide_trial("application_in_go", in_go),
    ]
}

fn in_java() -> Result<Completion> {
    if let Err(missing) = java::check_toolchain(NEEDED_BY) {
        return skip(&missing);
    }

    let _permit = JvmPermits::acquire(1);
    follow_language("Java", "any version", |_| Ok(String::new()))
}

fn in_python() -> Result<Completion> {
    if let Err(missing) = program("python3", "--version", NEEDED_BY) {
        return skip(&missing);
    }

    follow_language("Python", &said("python3", &["--version"])?, |_| {
        Ok(String::new())
    })
}

fn in_go() -> Result<Completion> {
    if let Err(missing) = program("go", "version", NEEDED_BY) {
        return skip(&missing);
    }

    follow_language("Go", &said("go", &["version"])?, go_caches)
}

/// Compiles the client of a Go module, and returns the command with which a terminal finds it.
pub(super) fn go_caches(module: &Path) -> Result<String> {
    // Go keeps the client in caches of its own, which may have been emptied since the download.
    run_in(
        module,
        &format!("{GO_OPTIONS} go build github.com/twmb/franz-go/pkg/kgo"),
    )?;

    let [modules, packages] = ["GOMODCACHE", "GOCACHE"].map(|name| said("go", &["env", name]));
    Ok(format!(
        "export {GO_OPTIONS} GOMODCACHE='{}' GOCACHE='{}'",
        modules?.trim(),
        packages?.trim()
    ))
}

/// Runs the first block of a section on this machine. Returns the folder with its files, and the other steps.
pub(super) fn download(
    guide: Guide,
    purpose: &str,
    toolchain_version: &str,
) -> Result<(PathBuf, Vec<Step>)> {
    let (page, section) = guide;
    let mut steps = steps_of(guide)?;
    let first = steps.remove(0);
    ensure!(
        first.output.is_none(),
        "{page}:{}: nothing would check the output of a download",
        first.line
    );

    let name = format!(
        "{purpose}-in-{}",
        section.unwrap_or_default().to_lowercase().replace('.', "-")
    );
    let sources = [first.commands.as_str(), toolchain_version];

    Ok((
        made_once(&name, &sources, |folder| run_in(folder, &first.commands))?,
        steps,
    ))
}

/// Follows the page for one language. `prepare` gets the folder of the download, and returns commands that the terminal
/// runs first.
fn follow_language(
    language: &'static str,
    toolchain_version: &str,
    prepare: impl FnOnce(&Path) -> Result<String>,
) -> Result<Completion> {
    let (downloaded, own_steps) =
        download((PAGE, Some(language)), "application", toolchain_version)?;
    let preparation = prepare(&downloaded)?;

    let mut steps = steps_of((PAGE, Some("Before you begin")))?;
    steps.extend(own_steps);
    steps.extend(steps_of((PAGE, Some("Look at the group")))?);

    in_terminal(|terminal| {
        terminal.run(&format!(
            "cp -a '{}'/. .\n{preparation}",
            downloaded.display()
        ))?;
        follow_steps(PAGE, &steps, terminal)
    })
}

pub(super) fn run_in(folder: &Path, commands: &str) -> Result<()> {
    let mut bash = Command::new("bash");
    bash.current_dir(folder)
        .args(["-e", "-o", "pipefail", "-c", commands]);
    run_to_end(bash)
}
