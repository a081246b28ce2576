//! `docs/guides/tests.md`, one test for each language. Each installs its package in an empty project, and then also
//! runs the tests of `dev-packages/` there, which cover what the guide does not show.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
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
/// A package that contains the binary must not depend on one elsewhere.
const WITHOUT_BINARY: &str = "rm ~/bin/dohle";

pub(super) fn trials() -> [Trial; 5] {
    [
        guide_trial("tests_with_any_command", || {
            in_terminal(|terminal| follow((PAGE, Some("Any command")), terminal))
        }),
        guide_trial("tests_with_pytest", with_pytest),
        guide_trial("tests_with_junit_and_spring", with_junit_and_spring),
        guide_trial("tests_in_go", in_go),
        guide_trial("tests_in_node_js", in_node_js),
    ]
}

fn with_pytest() -> Result<Completion> {
    if let Err(missing) = program("python3", "--version", NEEDED_BY) {
        return skip(&missing);
    }

    let version = said("python3", &["--version"])?;
    let (downloaded, mut steps) = download((PAGE, Some("pytest")), "tests", &version)?;
    steps.extend(steps_of((PAGE, Some("A test that finds a mistake")))?);

    let further_tests = "cp \"$TESTS\"/test_package.py .
        .venv/bin/python -m pytest --quiet test_package.py";
    let project = Project {
        downloaded: &downloaded,
        packages: &pack("wheel")?,
        preparation: WITHOUT_BINARY,
    };

    project.follow(&steps, &[further_tests])
}

fn in_node_js() -> Result<Completion> {
    if let Err(missing) = node_js::check_toolchain(NEEDED_BY)
        .and_then(|()| program("python3", "--version", NEEDED_BY))
    {
        return skip(&missing);
    }

    let version = said("node", &["--version"])?;
    let (downloaded, steps) = download((PAGE, Some("Node.js")), "tests", &version)?;

    let further_tests = "cp \"$TESTS\"/package.test.mjs .
        node --test package.test.mjs";
    let project = Project {
        downloaded: &downloaded,
        packages: &pack("npm")?,
        preparation: WITHOUT_BINARY,
    };

    project.follow(&steps, &[further_tests])
}

fn in_go() -> Result<Completion> {
    if let Err(missing) = program("go", "version", NEEDED_BY)
        .and_then(|()| program("python3", "--version", NEEDED_BY))
    {
        return skip(&missing);
    }

    let (downloaded, steps) = download((PAGE, Some("Go")), "tests", &said("go", &["version"])?)?;

    let further_tests = "cp \"$TESTS\"/package_test.go .
        go test -vet=all package_test.go";
    let project = Project {
        downloaded: &downloaded,
        packages: &pack("go")?,
        preparation: &go_caches(&downloaded)?,
    };

    project.follow(&steps, &[further_tests])
}

fn with_junit_and_spring() -> Result<Completion> {
    if let Err(missing) =
        java::check_toolchain(NEEDED_BY).and_then(|()| program("python3", "--version", NEEDED_BY))
    {
        return skip(&missing);
    }

    let _permit = JvmPermits::acquire(2);
    let packages = pack("jar")?;
    let options = maven_options(&packages);
    let mut steps = steps_of((PAGE, Some("JUnit")))?;
    steps.extend(steps_of((PAGE, Some("Spring Boot")))?);

    // Maven downloads some of its parts only when it runs a test, so both sections run once with a network.
    let commands = steps
        .iter()
        .map(|step| step.commands.as_str())
        .collect::<Vec<_>>()
        .join("\n");
    let warm_up = format!(
        "{options}; DOHLE_PACKAGES='{}'\n(\n{commands}\n)\nrm -r boot pom.xml src target repository/dohle",
        packages.path().display(),
    );
    let downloaded = made_once("tests-with-junit", &[&commands], |folder| {
        run_in(folder, &warm_up)
    })?;

    // The guide ends in the folder of the project for Spring Boot.
    let with_spring = "cp \"$TESTS\"/spring/*.java src/test/java/orders
        install -D -t src/test/resources \"$TESTS\"/spring/*.properties
        mvn --batch-mode test -Dtest='ContextTest*'";
    let without_spring = "cd ..
        cp \"$TESTS\"/junit/*.java src/test/java
        mvn --batch-mode test -Dtest='PackageTest*'";
    let of_the_binary = "mvn --batch-mode test -Dtest=BinaryTest";
    let project = Project {
        downloaded: &downloaded,
        packages: &packages,
        preparation: &format!(
            "{WITHOUT_BINARY}; {options}; mkdir .mvn; echo --offline >.mvn/maven.config"
        ),
    };

    project.follow(&steps, &[with_spring, without_spring, of_the_binary])
}

/// The command that gives Maven a repository in the project, and makes its short runs faster. The jar then unpacks its
/// binary beside the packages, so that it is deleted with them.
fn maven_options(packages: &TempDir) -> String {
    format!(
        "export MAVEN_OPTS=\"-Dmaven.repo.local=$PWD/repository -XX:TieredStopAtLevel=1 -DargLine=-Djava.io.tmpdir={}\"",
        packages.path().display()
    )
}

/// Returns a folder with one kind of package for the binary under test.
fn pack(kind: &str) -> Result<TempDir> {
    let packages = TempDir::with_prefix("dohle-test-")?;
    let mut pack = Command::new(package_folder().join("../scripts/package-for-tests"));
    pack.arg(kind).arg(binary()?).arg(packages.path());
    run_to_end(pack)?;

    Ok(packages)
}

/// What the reader's folder begins with.
struct Project<'a> {
    /// The files that the downloads of a section have left.
    downloaded: &'a Path,
    packages: &'a TempDir,
    /// Commands that run before those of the guide.
    preparation: &'a str,
}

impl Project<'_> {
    /// Follows the steps, and then runs further commands, which find `dev-packages/` in the variable `TESTS`.
    fn follow(&self, steps: &[Step], further_tests: &[&str]) -> Result<Completion> {
        in_terminal(|terminal| {
            terminal.run(&format!(
                "cp -a '{}'/. .\nDOHLE_PACKAGES='{}' TESTS='{}'\n{}",
                self.downloaded.display(),
                self.packages.path().display(),
                package_folder().join("dev-packages").display(),
                self.preparation
            ))?;
            follow_steps(PAGE, steps, terminal)?;

            further_tests
                .iter()
                .try_for_each(|commands| terminal.run(commands).map(drop))
        })
    }
}
