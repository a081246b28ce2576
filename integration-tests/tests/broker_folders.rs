//! Checks that the folders of the crate `broker` use each other in one direction only.

use std::fs;
use std::path::{Path, PathBuf};

use dohle_integration_tests::checkout::package_folder;

/// The folders of `crates/broker/src`. Each may use those before it.
const FOLDERS: [&str; 17] = [
    // The components. Each is given only the others that it uses.
    "process",
    "settings",
    "accounting",
    "authorization",
    "outbound",
    "metadata",
    "fetching",
    "records",
    "coordination",
    "sharing",
    // From here on, code can reach all components.
    "state",
    "request",
    "authentication",
    "metrics",
    "handlers",
    "dispatch",
    "node",
];

fn source_files(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }

    let entries = fs::read_dir(path).expect("a readable folder");
    entries
        .flat_map(|entry| source_files(&entry.expect("an entry").path()))
        .collect()
}

/// The first name after each occurrence of `prefix`. It is empty for a group such as `crate::{a, b}`.
fn names_after<'a>(code: &'a str, prefix: &str) -> impl Iterator<Item = &'a str> {
    let is_in_name = |letter: char| letter.is_alphanumeric() || letter == '_';
    code.split(prefix).skip(1).map(move |rest| {
        rest.split(|letter| !is_in_name(letter))
            .next()
            .unwrap_or_default()
    })
}

/// Describes each violation in a file, whose path is relative to `src`.
fn violations(file: &str, source: &str) -> Vec<String> {
    let module: Vec<&str> = file.trim_end_matches(".rs").split('/').collect();
    let Some(own) = FOLDERS.iter().position(|folder| *folder == module[0]) else {
        return vec![format!("{file} is in none of the FOLDERS")];
    };

    let to_root = "super::".repeat(module.len());
    let mut found = Vec::new();
    for line in source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
    {
        // In a module of tests, the same number of `super` does not reach the root.
        let relative = names_after(line, &to_root).filter(|name| FOLDERS.contains(name));
        for name in names_after(line, "crate::").chain(relative) {
            match FOLDERS.iter().position(|folder| *folder == name) {
                Some(used) if used <= own => {}
                Some(_) => found.push(format!("{file} uses {name}, which comes later in FOLDERS")),
                None => found.push(format!(
                    "{file} has a path that names no folder after crate::"
                )),
            }
        }
    }

    found
}

#[test]
fn each_folder_uses_only_those_before_it() {
    let root = package_folder().join("../crates/broker/src");
    for folder in FOLDERS {
        assert!(root.join(folder).is_dir(), "{folder} does not exist");
    }

    let mut found = Vec::new();
    for path in source_files(&root)
        .into_iter()
        .filter(|path| *path != root.join("lib.rs"))
    {
        let file = path.strip_prefix(&root).unwrap().to_str().unwrap();
        found.extend(violations(file, &fs::read_to_string(&path).unwrap()));
    }

    assert_eq!(found, Vec::<String>::new());
}

#[test]
fn use_of_a_later_folder_is_reported() {
    for (file, source) in [
        ("sharing/fetch.rs", "use crate::state::BrokerState;"),
        (
            "sharing/fetch.rs",
            "fn fetch(broker: &super::super::state::BrokerState) {}",
        ),
        ("sharing.rs", "use super::state;"),
    ] {
        assert_eq!(
            violations(file, source),
            [format!("{file} uses state, which comes later in FOLDERS")]
        );
    }

    let allowed = "use crate::outbound::peers;\nuse super::state;\n/// See [`crate::node`].";
    assert_eq!(
        violations("sharing/fetch.rs", allowed),
        Vec::<String>::new()
    );
}

#[test]
fn ways_around_the_order_are_reported() {
    assert_eq!(
        violations("loose.rs", ""),
        ["loose.rs is in none of the FOLDERS"]
    );

    for source in ["use crate::{outbound, state};", "use crate::Node;"] {
        assert_eq!(
            violations("sharing.rs", source),
            ["sharing.rs has a path that names no folder after crate::"]
        );
    }
}
