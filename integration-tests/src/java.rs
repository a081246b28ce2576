//! Java programs: fetches jars with Maven, compiles with javac, and limits how many JVMs run at once.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Condvar, Mutex, PoisonError};

use anyhow::{Context, Result};

use crate::cache::made_once;
use crate::class_data;
use crate::process::run_to_end;
use crate::requirement::{Missing, program};
use crate::sources::{sources, texts};

/// Each JVM needs a quarter of a gigabyte, and a core while it starts. Members of groups then mostly wait.
const JVMS_AT_ONCE: usize = 4;

/// Options that suit the clients, tools and brokers of tests, which run briefly or have little load.
const JVM_OPTIONS: [&str; 7] = [
    "-Xmx256m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    // Otherwise compiling takes nearly a third of their processor time.
    "-XX:CompileThresholdScaling=10",
    "-XX:-UsePerfData",
    "-Xshare:auto",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

/// All warnings but those about the jars, and about deprecated calls: the same programs run with old and new clients.
const WARNINGS: &str = "-Xlint:all,-classfile,-path,-deprecation,-removal";

static FREE_JVMS: Mutex<usize> = Mutex::new(JVMS_AT_ONCE);
static FREED: Condvar = Condvar::new();

/// A permit to run some JVMs, released when dropped.
pub struct JvmPermits(usize);

impl JvmPermits {
    /// Waits until `count` more JVMs may run. `count` is capped at the number that may run at once.
    #[must_use]
    pub fn acquire(count: usize) -> Self {
        let count = count.min(JVMS_AT_ONCE);
        let mut free = FREE_JVMS.lock().unwrap_or_else(PoisonError::into_inner);
        while *free < count {
            free = FREED.wait(free).unwrap_or_else(PoisonError::into_inner);
        }

        *free -= count;
        Self(count)
    }
}

impl Drop for JvmPermits {
    fn drop(&mut self) {
        *FREE_JVMS.lock().unwrap_or_else(PoisonError::into_inner) += self.0;
        FREED.notify_all();
    }
}

/// Checks that the toolchain for Java programs is installed.
///
/// # Errors
/// A program is missing. `needed_by` names the user of the toolchain in the message.
pub fn check_toolchain(needed_by: &str) -> Result<(), Missing> {
    program("java", "-version", needed_by)?;
    program("javac", "-version", needed_by)?;
    program("mvn", "-version", needed_by)
}

/// Fetches the jars that a pom lists into a folder of the cache. `properties` are passed to Maven.
///
/// # Errors
/// Maven fails, for example because the first run is offline.
pub fn jars(name: &str, pom: &Path, properties: &[String]) -> Result<PathBuf> {
    let pom_text =
        std::fs::read_to_string(pom).with_context(|| format!("read {}", pom.display()))?;
    let mut sources = vec![pom_text.as_str()];
    sources.extend(properties.iter().map(String::as_str));

    made_once(name, &sources, |folder| {
        let mut maven = Command::new("mvn");
        maven
            .args(["--batch-mode", "--quiet", "--file"])
            .arg(pom)
            .arg("dependency:copy-dependencies");
        maven.args(properties.iter().map(|property| format!("-D{property}")));
        maven.arg(format!("-DoutputDirectory={}", folder.display()));

        run_to_end(maven)
    })
}

/// Compiles all `.java` files in `folders` against `jars`, into a folder of the cache.
///
/// # Errors
/// A file cannot be read or does not compile without warnings.
pub fn classes(name: &str, folders: &[PathBuf], jars: &Path) -> Result<PathBuf> {
    let sources = sources(folders, &[".java"])?;
    let where_jars_are = jars.display().to_string();
    made_once(name, &texts(&sources, &[&where_jars_are]), |folder| {
        let mut compiler = Command::new("javac");
        compiler
            .args([
                WARNINGS,
                "-Werror",
                "-proc:none",
                "-encoding",
                "UTF-8",
                "-d",
            ])
            .arg(folder);

        compiler
            .arg("-cp")
            .arg(jars.join("*"))
            .args(sources.iter().map(|source| &source.path));

        run_to_end(compiler)
    })
}

/// Options for a program that runs for a few seconds, and whose class path begins with all jars of this folder.
pub(crate) fn jvm_options(jars: &Path) -> Vec<String> {
    JVM_OPTIONS
        .map(String::from)
        .into_iter()
        .chain(class_data::options(jars))
        .collect()
}

/// The `java` command for a program that runs for a few seconds. Entries of the class path that end with `*` are
/// searched first.
#[must_use]
pub fn java(class_path: &[PathBuf]) -> Command {
    let (jars, folders): (Vec<_>, Vec<_>) = class_path.iter().partition(|path| path.ends_with("*"));
    let mut command = Command::new("java");

    match jars.first().and_then(|all| all.parent()) {
        Some(folder) => command.args(jvm_options(folder)),
        None => command.args(JVM_OPTIONS),
    };

    let paths: Vec<String> = jars
        .iter()
        .chain(&folders)
        .map(|path| path.display().to_string())
        .collect();
    command.args(["-cp", &paths.join(":")]);

    command
}
