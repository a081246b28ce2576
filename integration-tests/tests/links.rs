//! Checks that the links in the project's Markdown files lead somewhere, and so do the paths of pages in all other
//! files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use dohle_integration_tests::checkout::package_folder;

/// The text of each file, by its path from the root of the project. A binary file has an empty text.
type Files = BTreeMap<PathBuf, String>;

/// Folders with build products, downloads and the data of `make run`.
const SKIPPED: [&str; 5] = [".git", "target", "data", "node_modules", "corpus"];

fn read_folder(root: &Path, folder: &Path, files: &mut Files) -> io::Result<()> {
    for entry in fs::read_dir(root.join(folder))? {
        let entry = entry?;
        let path = folder.join(entry.file_name());

        if !entry.file_type()?.is_dir() {
            files.insert(path, fs::read_to_string(entry.path()).unwrap_or_default());
        } else if !SKIPPED.iter().any(|name| entry.file_name() == *name) {
            read_folder(root, &path, files)?;
        }
    }

    Ok(())
}

/// The lines of a page outside its fenced blocks of code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_fence && !is_code
    })
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(text).filter(|line| line.starts_with('#')) {
        let mut first = heading
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        first.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));

        let mut anchor = first.clone();
        let mut repetition = 0;
        while !anchors.insert(anchor) {
            repetition += 1;
            anchor = format!("{first}-{repetition}");
        }
    }

    anchors
}

/// The targets of the inline links and images on a page that stay within the project.
fn relative_links(text: &str) -> impl Iterator<Item = &str> {
    let after_labels = prose(text).flat_map(|line| line.split("](").skip(1));
    after_labels
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|target| !target.contains(':'))
}

/// The paths of pages in `docs` that a text names, each with its anchor if it has one.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let words =
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"/._-#".contains(letter));
    let paths = words.map(|word| word.trim_start_matches(['.', '/']).trim_end_matches('.'));
    paths.filter(|path| path.starts_with("docs/") && is_page(Path::new(split_anchor(path).0)))
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

fn split_anchor(target: &str) -> (&str, &str) {
    target.split_once('#').unwrap_or((target, ""))
}

/// The path from the root that a link on `page` leads to, or `None` if it leaves the project.
fn resolve(page: &Path, link: &str) -> Option<PathBuf> {
    if link.is_empty() {
        return Some(page.to_owned());
    }

    let mut path = page.parent()?.to_owned();
    for component in Path::new(link).components() {
        match component {
            Component::ParentDir if !path.pop() => return None,
            Component::ParentDir | Component::CurDir => {}
            _ => path.push(component),
        }
    }

    Some(path)
}

fn exists(files: &Files, path: &Path, anchor: &str) -> bool {
    match files.get(path) {
        Some(text) => anchor.is_empty() || anchors(text).contains(anchor),
        None => anchor.is_empty() && files.keys().any(|file| file.starts_with(path)),
    }
}

/// Describes each reference that leads nowhere in one line.
fn broken_references(files: &Files) -> BTreeSet<String> {
    let mut broken = BTreeSet::new();
    for (file, text) in files {
        for target in is_page(file)
            .then(|| relative_links(text))
            .into_iter()
            .flatten()
        {
            let (link, anchor) = split_anchor(target);
            if !resolve(file, link).is_some_and(|path| exists(files, &path, anchor)) {
                broken.insert(format!("{} links to {target}", file.display()));
            }
        }

        for target in named_pages(text) {
            let (path, anchor) = split_anchor(target);
            if !exists(files, Path::new(path), anchor) {
                broken.insert(format!("{} names {target}", file.display()));
            }
        }
    }

    broken
}

#[test]
fn all_links_and_named_pages_exist() {
    let mut files = Files::new();
    read_folder(&package_folder().join(".."), Path::new(""), &mut files).unwrap();
    assert!(
        relative_links(&files[Path::new("README.md")]).count() > 10,
        "the README links to the manual"
    );

    // The examples below name pages that do not exist.
    files.insert(file!().into(), String::new());

    let broken = Vec::from_iter(broken_references(&files));
    assert!(
        broken.is_empty(),
        "these references lead nowhere:\n{}",
        broken.join("\n")
    );
}

#[test]
fn missing_file_or_anchor_is_reported() {
    let check = |file: &str, text: &str, expected: &[&str]| {
        let page = "# The `a.b` page: one\n## Twice\n## Twice\n```sh\n# comment\n```\n";
        let files = [("docs/page.md", page), (file, text)]
            .map(|(path, text)| (path.into(), text.to_owned()));
        assert_eq!(
            Vec::from_iter(broken_references(&files.into())),
            expected,
            "{text}"
        );
    };

    let other = "docs/guides/other.md";
    check(
        other,
        "# Own\n[a](../page.md#the-ab-page-one) [b](../page.md#twice-1) [c](#own) [d](..)",
        &[],
    );

    check(
        other,
        "[a](https://example.com/x.md)\n```\n[b](missing.md)\n```",
        &[],
    );

    check(
        other,
        "[a](page.md)",
        &["docs/guides/other.md links to page.md"],
    );

    check(
        other,
        "| a |\n| - |\n| ![a\\|b](a.svg) |",
        &["docs/guides/other.md links to a.svg"],
    );

    check(
        other,
        "[two\nlines](../page.md#comment)",
        &["docs/guides/other.md links to ../page.md#comment"],
    );

    check(
        other,
        "[a](../../../docs)",
        &["docs/guides/other.md links to ../../../docs"],
    );

    check("src/main.rs", "// See docs/page.md#twice.", &[]);
    check(
        "src/main.rs",
        "include_str!(\"../docs/gone.md\")",
        &["src/main.rs names docs/gone.md"],
    );

    check(
        "src/main.rs",
        "// See `docs/page.md#thrice`.",
        &["src/main.rs names docs/page.md#thrice"],
    );
}
