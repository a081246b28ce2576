//! Programs for Node.js: installs their packages with npm, and puts their modules next to them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache::made_once;
use crate::process::run_to_end;
use crate::requirement::{Missing, program, version};
use crate::sources::{sources, texts};

/// Checks that Node.js and npm are installed.
///
/// # Errors
/// One is missing. `needed_by` names the user of the toolchain in the message.
pub fn check_toolchain(needed_by: &str) -> Result<(), Missing> {
    program("node", "--version", needed_by)?;
    program("npm", "--version", needed_by)
}

/// Returns a copy of the folder `package` in the cache, whose modules can import the packages of its
/// `package-lock.json`. They can also import the modules in the folder above, as `../NAME.mjs`.
///
/// # Errors
/// A file cannot be read, or npm fails, for example because the first run is offline.
pub fn installed(package: &Path) -> Result<PathBuf> {
    let (parent, name) = package
        .parent()
        .zip(package.file_name())
        .context("a package has a folder")?;
    let packages = packages(&format!("node-{}", name.display()), package)?.join("node_modules");
    let sources = sources(&[parent.to_owned(), package.to_owned()], &[".mjs"])?;
    let where_packages_are = packages.display().to_string();

    // Node.js looks for packages beside the importing file, so the source files are copied into the cache as well.
    let inputs = texts(&sources, &[&where_packages_are]);
    let made = made_once(
        &format!("node-program-{}", name.display()),
        &inputs,
        |folder| {
            fs::create_dir(folder.join(name)).context("create the program's folder")?;

            for source in &sources {
                let place = folder.join(source.path.strip_prefix(parent)?);
                fs::write(&place, &source.text)
                    .with_context(|| format!("write {}", place.display()))?;
            }

            std::os::unix::fs::symlink(&packages, folder.join("node_modules"))
                .context("link the packages")
        },
    )?;

    Ok(made.join(name))
}

/// The folder that contains `node_modules`, without the packages that only linters need.
fn packages(name: &str, package: &Path) -> Result<PathBuf> {
    let lists = sources(
        &[package.to_owned()],
        &["package.json", "package-lock.json"],
    )?;
    let version = version("node", "--version")?;

    made_once(name, &texts(&lists, &[&version]), |folder| {
        for list in &lists {
            let place = folder.join(list.path.file_name().context("a file has a name")?);
            fs::write(&place, &list.text).with_context(|| format!("write {}", place.display()))?;
        }

        let mut npm = Command::new("npm");
        npm.current_dir(folder).args([
            "ci",
            "--omit=dev",
            "--no-audit",
            "--no-fund",
            "--loglevel=error",
        ]);

        run_to_end(npm)
    })
}
