//! `docs/guides/tests.md`, one test for each section. Those for pytest and Node.js also test the wheel and the npm
//! package, which they install in an empty project.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::cache::made_once;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::{self, JvmPermits};
use dohle_integration_tests::node_js;
use dohle_integration_tests::process::{run_to_end, said};
use dohle_integration_tests::requirement::{program, skip};
use libtest_mimic::{Completion, Trial};
use tempfile::TempDir;

use super::applications::{download, go_caches, run_in};
use super::page::Step;
use super::{follow, follow_steps, guide_trial, in_terminal, steps_of};

const PAGE: &str = "docs/guides/tests.md";
const NEEDED_BY: &str = "the guide to tests";

pub(super) fn trials() -> [Trial; 5] {
    [
        guide_trial("tests_with_any_command", || {
            in_terminal(|terminal| follow((PAGE, Some("Any command")), terminal))
        }),
        guide_trial("tests_with_pytest", with_pytest),
        guide_trial("tests_with_junit", with_junit),
        guide_trial("tests_in_go", in_go),
        guide_trial("tests_in_node_js", in_node_js),
    ]
}

fn with_pytest() -> Result<Completion> {
    if let Err(missing) = program("python3", "--version", NEEDED_BY) {
        return skip(&missing);
    }
    with_package("wheel", "pytest", &said("python3", &["--version"])?)
}

fn in_node_js() -> Result<Completion> {
    if let Err(missing) = node_js::check_toolchain(NEEDED_BY)
        .and_then(|()| program("python3", "--version", NEEDED_BY))
    {
        return skip(&missing);
    }
    with_package("npm", "Node.js", &said("node", &["--version"])?)
}

fn with_package(kind: &str, section: &'static str, toolchain_version: &str) -> Result<Completion> {
    let packages = TempDir::with_prefix("dohle-test-")?;
    let mut pack = Command::new(package_folder().join("../scripts/package-for-tests"));
    pack.arg(kind).arg(binary()?).arg(packages.path());
    run_to_end(pack)?;

    let (downloaded, steps) = download((PAGE, Some(section)), "tests", toolchain_version)?;
    // The package must not depend on a binary elsewhere.
    follow_from(
        &downloaded,
        &format!(
            "rm ~/bin/dohle; DOHLE_PACKAGES='{}'",
            packages.path().display()
        ),
        &steps,
    )
}

fn in_go() -> Result<Completion> {
    if let Err(missing) = program("go", "version", NEEDED_BY) {
        return skip(&missing);
    }
    let (downloaded, steps) = download((PAGE, Some("Go")), "tests", &said("go", &["version"])?)?;
    follow_from(&downloaded, &go_caches(&downloaded)?, &steps)
}

fn with_junit() -> Result<Completion> {
    /// Maven reads this file in the project.
    const OWN_REPOSITORY: &str =
        "mkdir .mvn && echo -Dmaven.repo.local=.mvn/repository >.mvn/maven.config";

    if let Err(missing) = java::check_toolchain(NEEDED_BY) {
        return skip(&missing);
    }

    let _permit = JvmPermits::acquire(1);
    let steps = steps_of((PAGE, Some("JUnit")))?;

    // Maven downloads some of its parts only when it runs a test, so the whole section runs once with a network.
    let commands = steps
        .iter()
        .map(|step| step.commands.as_str())
        .collect::<Vec<_>>()
        .join("\n");

    let programs = binary()?
        .parent()
        .context("the binary has a folder")?
        .display()
        .to_string();
    let warm_up =
        format!("PATH='{programs}':$PATH\n{OWN_REPOSITORY}\n{commands}\nrm -r pom.xml src target");
    let downloaded = made_once("tests-with-junit", &[&commands], |folder| {
        run_in(folder, &warm_up)
    })?;
    follow_from(&downloaded, "echo --offline >>.mvn/maven.config", &steps)
}

fn follow_from(downloaded: &Path, preparation: &str, steps: &[Step]) -> Result<Completion> {
    in_terminal(|terminal| {
        terminal.run(&format!(
            "cp -a '{}'/. .\n{preparation}",
            downloaded.display()
        ))?;
        follow_steps(PAGE, steps, terminal)
    })
}
