//! Checks that the modules of this crate use each other in one direction only, and that none adds methods to a type of
//! another. Visibility can hide a lower floor's state, but it can forbid neither of these.

use std::fs;
use std::path::{Path, PathBuf};

/// The modules in `src`. Each may use those before it.
const MODULES: [&str; 13] = [
    // These know neither log directories nor partitions.
    "completeness",
    "peers",
    "traffic",
    "clocks",
    // The lowest floor.
    "directories",
    // The middle floor.
    "partition",
    // The top floor.
    "replicas",
    "compaction",
    "directory_moves",
    "repair",
    "replicating",
    "hosting",
    "replica_manager",
];

/// A source file without its comments.
struct Source {
    /// The path of its module, without `crate`.
    module: Vec<String>,
    lines: Vec<String>,
}

impl Source {
    /// `file` is relative to `src`.
    fn new(file: &str, text: &str) -> Self {
        let module = file.trim_end_matches(".rs").split('/');
        let lines = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));

        Self {
            module: module.map(str::to_owned).collect(),
            lines: lines.map(str::to_owned).collect(),
        }
    }

    fn declares(&self, type_name: &str) -> bool {
        self.lines.iter().any(|line| {
            let mut declared = names_after(line, "struct ").chain(names_after(line, "enum "));
            declared.any(|name| name == type_name)
        })
    }

    /// The names that the file takes from the root of the crate. That of a group, as in `crate::{a, b}`, is empty.
    fn used_modules(&self) -> Vec<&str> {
        let to_root = "super::".repeat(self.module.len());

        let mut used = Vec::new();
        for line in &self.lines {
            // Only tests can use `tests`, and they may reach all floors.
            used.extend(names_after(line, "crate::").filter(|name| *name != "tests"));
            // In a module of tests, the same number of `super` does not reach the root.
            used.extend(names_after(line, &to_root).filter(|name| MODULES.contains(name)));
        }

        used
    }

    /// The types for which the file has an `impl` block.
    fn extended_types(&self) -> impl Iterator<Item = &str> {
        let headers = self.lines.iter().filter(|line| line.starts_with("impl"));
        headers.filter_map(|header| {
            let before_type = if header.contains(" for ") {
                " for "
            } else {
                " "
            };
            names_after(header, before_type).next()
        })
    }
}

/// The first name after each occurrence of `prefix`.
fn names_after<'a>(code: &'a str, prefix: &str) -> impl Iterator<Item = &'a str> {
    let is_in_name = |letter: char| letter.is_alphanumeric() || letter == '_';
    code.split(prefix)
        .skip(1)
        .filter_map(move |rest| rest.split(|letter| !is_in_name(letter)).next())
}

fn violations(sources: &[Source]) -> Vec<String> {
    let position = |module: &str| MODULES.iter().position(|known| *known == module);

    let mut found = Vec::new();
    for source in sources {
        let name = source.module.join("::");
        let own = &source.module[0];
        if position(own).is_none() {
            found.push(format!("{name} is in none of the MODULES"));
            continue;
        }

        for used in source.used_modules() {
            if position(used).is_none() || position(used) > position(own) {
                found.push(format!("{name} uses crate::{used}"));
            }
        }

        for extended in source.extended_types() {
            let owners: Vec<_> = sources
                .iter()
                .filter(|other| other.declares(extended))
                .collect();
            if !owners.is_empty() && owners.iter().all(|owner| owner.module[0] != *own) {
                found.push(format!("{name} extends {extended}"));
            }
        }
    }

    found
}

fn files_in(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }

    let entries = fs::read_dir(path).unwrap();
    entries
        .flat_map(|entry| files_in(&entry.unwrap().path()))
        .collect()
}

#[test]
fn no_module_uses_a_later_one_or_extends_the_type_of_another() {
    // Cargo runs tests in the folder of their crate.
    let root = Path::new("src");

    let mut sources = Vec::new();
    for path in files_in(root) {
        let file = path.strip_prefix(root).unwrap().to_str().unwrap();
        if file != "lib.rs" && !file.starts_with("tests") {
            sources.push(Source::new(file, &fs::read_to_string(&path).unwrap()));
        }
    }

    assert!(sources.len() > MODULES.len());
    assert_eq!(violations(&sources), [""; 0]);
}

#[test]
fn each_kind_of_violation_is_found() {
    let sources = [
        Source::new("directories/pools.rs", "use crate::partition::Partition;"),
        Source::new("directories.rs", "use super::hosting::Hosting;"),
        Source::new("partition.rs", "pub struct Partition;\nimpl Partition {}"),
        Source::new("repair.rs", "use crate::Partition;\nimpl Partition {}"),
        Source::new("hosting.rs", "impl<'a> Steps<'a> for Partition {}"),
        Source::new("attic.rs", ""),
    ];

    assert_eq!(
        violations(&sources),
        [
            "directories::pools uses crate::partition",
            "directories uses crate::hosting",
            "repair uses crate::Partition",
            "repair extends Partition",
            "hosting extends Partition",
            "attic is in none of the MODULES",
        ]
    );
}
