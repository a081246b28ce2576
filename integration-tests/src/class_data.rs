//! Archives for the JVM's class data sharing. The tests start hundreds of JVMs, and an archive halves the processor
//! time of each start.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anyhow::{Context, Result};

use crate::cache::made_once;
use crate::checkout::package_folder;
use crate::process::run_to_end;

const ARCHIVE: &str = "classes.jsa";

/// The options for each folder of jars.
static OPTIONS: Mutex<BTreeMap<PathBuf, Arc<OnceLock<Vec<String>>>>> = Mutex::new(BTreeMap::new());

/// The options for a JVM whose class path begins with all jars of this folder.
///
/// A JVM is only slower without an archive. So if none can be made, this prints the cause and returns no options.
#[expect(
    clippy::print_stderr,
    reason = "the person who runs the tests should learn why they are slow"
)]
pub(crate) fn options(jars: &Path) -> Vec<String> {
    let known = Arc::clone(
        OPTIONS
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(jars.to_owned())
            .or_default(),
    );

    let options = known.get_or_init(|| match archive(jars) {
        // Warnings about an archive would go to standard output, which tests read.
        Ok(archive) => vec![
            format!("-XX:SharedArchiveFile={}", archive.display()),
            "-Xlog:cds*=off".to_owned(),
        ],
        Err(error) => {
            eprintln!("JVMs start without class data sharing: {error:#}");
            Vec::new()
        }
    });

    options.clone()
}

fn archive(jars: &Path) -> Result<PathBuf> {
    let lister = package_folder().join("kafka-tools/class-data/SharedClasses.java");
    let source =
        fs::read_to_string(&lister).with_context(|| format!("read {}", lister.display()))?;

    // A JVM ignores an archive of another JVM, or of jars that were written again.
    let version = Command::new("java")
        .arg("--full-version")
        .output()
        .context("run java")?
        .stdout;

    let written = fs::metadata(jars)?.modified()?;
    let inputs = format!(
        "{} {written:?} {}",
        jars.display(),
        String::from_utf8_lossy(&version)
    );
    let folder = made_once("class-data", &[&source, &inputs], |folder| {
        let list = folder.join("classes.txt");
        let mut listing = Command::new("java");
        listing.arg(&lister).arg(jars).arg(&list);
        run_to_end(listing)?;

        let mut dump = Command::new("java");
        dump.args(["-XX:+UseSerialGC", "-Xshare:dump", "-Xlog:cds*=off", "-cp"])
            .arg(jars.join("*"));
        dump.arg(format!("-XX:SharedClassListFile={}", list.display()));
        dump.arg(format!(
            "-XX:SharedArchiveFile={}",
            folder.join(ARCHIVE).display()
        ));

        run_to_end(dump)
    })?;

    Ok(folder.join(ARCHIVE))
}
