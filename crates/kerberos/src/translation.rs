//! Rewrites a `krb5.conf` that Java reads, but that the library would misread or refuse.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

/// The maximum depth of includes. It ends a cycle of files that include each other, which the library reports.
const DEPTH_MAX: usize = 8;

/// The settings of Java that the library ignores. It has timeouts and retries of its own.
const JAVA_ONLY: [&str; 2] = ["kdc_timeout", "max_retries"];

/// The file system.
pub(crate) trait Files {
    /// The text of a regular file.
    fn text(&self, path: &Path) -> Option<String>;
    /// The names in a folder.
    fn names(&self, folder: &Path) -> Option<Vec<String>>;
}

/// The settings that Java finds in a file and in those that it includes, in the library's syntax. Returns `None` if the
/// library understands the files as they are.
pub(crate) fn translate(path: &Path, files: &dyn Files) -> Option<String> {
    let mut translation = Translation::default();
    translation.add_file(path, files, 0)?;
    translation.differs.then_some(translation.text)
}

/// The names of the settings without effect in a file and in those that it includes.
pub(crate) fn ignored_settings(path: &Path, files: &dyn Files) -> BTreeSet<&'static str> {
    let mut translation = Translation::default();
    translation.add_file(path, files, 0);
    translation.ignored
}

/// The file for `java.security.krb5.realm` and `java.security.krb5.kdc`, which separates hosts with colons.
pub(crate) fn of_properties(realm: &str, hosts: &str) -> String {
    let mut text = format!("[libdefaults]\ndefault_realm = {realm}\n[realms]\n{realm} = {{");
    for part in hosts.split(':').filter(|part| !part.is_empty()) {
        // People write ports there, which Java takes for further hosts.
        text += if part.parse::<u16>().is_ok() {
            ":"
        } else {
            "\nkdc = "
        };
        text += part;
    }

    text + "\n}\n"
}

#[derive(Default)]
struct Translation {
    text: String,
    differs: bool,
    ignored: BTreeSet<&'static str>,
}

impl Translation {
    fn add_file(&mut self, path: &Path, files: &dyn Files, depth: usize) -> Option<()> {
        let text = files
            .text(path)
            .filter(|text| depth < DEPTH_MAX && !text.starts_with('\u{feff}'))?;
        let is_setting =
            |line: &&str| !line.trim().is_empty() && !line.trim().starts_with(['#', ';']);
        let mut lines = text.lines().filter(is_setting).peekable();
        let mut section = None::<String>;
        while let Some(whole) = lines.next() {
            let line = whole.trim();
            let is_indented = whole.starts_with(char::is_whitespace);
            let has_section = section.is_some();

            let directive = ["include ", "includedir "]
                .into_iter()
                .find(|it| line.starts_with(it));
            match (
                directive,
                line.strip_prefix('[').and_then(|rest| rest.split_once(']')),
            ) {
                (Some(directive), _) if !line.contains('=') || !has_section => {
                    self.differs |= is_indented;
                    self.include(line, directive, files, depth);

                    // The included text has sections of its own.
                    section
                        .iter()
                        .for_each(|title| self.add(format_args!("[{title}]")));
                }
                (_, Some((title, rest))) => {
                    // The library skips all lines before the first one that begins with a bracket.
                    let plain = title.trim().to_lowercase();
                    self.differs |= plain != title || (is_indented && !has_section);
                    self.add(format_args!("[{plain}]{rest}"));
                    section = Some(plain);
                }
                _ if has_section => self.add_setting(
                    line,
                    lines.peek().is_some_and(|it| it.trim().starts_with('{')),
                ),
                _ if whole.starts_with("module ") => self.add(line),
                _ => {}
            }
        }

        Some(())
    }

    /// What cannot be read here is left to the library, which reports it.
    fn include(&mut self, line: &str, directive: &str, files: &dyn Files, depth: usize) {
        let path = Path::new(line[directive.len()..].trim());
        let paths = match directive {
            "include " => Some(vec![path.to_owned()]),
            _ => files.names(path).map(|mut names| {
                names.sort();
                names
                    .iter()
                    .filter(|name| is_included(name))
                    .map(|name| path.join(name))
                    .collect()
            }),
        };

        let Some(paths) = paths else {
            return self.add(line);
        };

        for path in paths {
            // Java skips the folders in a folder.
            if self.add_file(&path, files, depth + 1).is_none() && files.names(&path).is_none() {
                self.add(format_args!("include {}", path.display()));
            }
        }
    }

    fn add_setting(&mut self, line: &str, is_before_brace: bool) {
        if let Some(rest) = line
            .strip_prefix('{')
            .map(str::trim)
            .filter(|rest| rest.contains('='))
        {
            self.differs = true;
            self.add('{');
            return self.add_setting(rest, is_before_brace);
        }

        let Some((key, value)) = line
            .split_once('=')
            .map(|(key, value)| (key.trim(), value.trim()))
        else {
            return self.add(line);
        };

        self.ignored
            .extend(JAVA_ONLY.into_iter().find(|name| *name == key));

        let unquoted = |quote| {
            value
                .strip_prefix(quote)?
                .strip_suffix(quote)
                .map(str::trim)
        };

        let hosts = unquoted('"')
            .or(unquoted('\''))
            .unwrap_or(value)
            .split([' ', '\t', ',']);
        let hosts: Vec<_> = hosts
            .filter(|it| !it.is_empty())
            .take_while(|it| !it.starts_with(['#', ';']))
            .collect();
        let values = match unquoted('\'') {
            // The library takes an empty value for the start of a group.
            _ if value.is_empty() && !is_before_brace => Vec::new(),
            _ if key == "kdc" && (hosts.len() > 1 || value.contains(',')) => hosts,
            Some(value) => Vec::from_iter(Some(value).filter(|value| !value.is_empty())),
            None => return self.add(line),
        };

        self.differs = true;

        for value in values {
            self.add(format_args!("{key} = {value}"));
        }
    }

    fn add(&mut self, line: impl std::fmt::Display) {
        let _ = writeln!(self.text, "{line}");
    }
}

/// Java and the library skip the backups of editors and package managers.
fn is_included(name: &str) -> bool {
    name.chars()
        .all(|it| it.is_ascii_alphanumeric() || "_-".contains(it))
        || (!name.starts_with('.') && Path::new(name).extension().is_some_and(|it| it == "conf"))
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Files for &[(&str, &str)] {
        fn text(&self, path: &Path) -> Option<String> {
            self.iter()
                .find(|(name, _)| Path::new(name) == path)
                .map(|(_, text)| (*text).to_owned())
        }

        fn names(&self, folder: &Path) -> Option<Vec<String>> {
            let names = self
                .iter()
                .filter_map(|(name, _)| name.strip_prefix(folder.to_str()?)?.strip_prefix('/'));
            Some(names.map(str::to_owned).collect()).filter(|names: &Vec<_>| !names.is_empty())
        }
    }

    fn translated(text: &str) -> Option<String> {
        let files = [
            ("main", text),
            ("d/b.conf", " [b]"),
            ("d/a", "[a]"),
            ("d/c.conf~", "[c]"),
            ("ok", "[ok]"),
        ];

        translate(Path::new("main"), &files.as_slice()).map(|text| text.trim().replace('\n', "|"))
    }

    #[test]
    fn file_that_the_library_understands_is_left_alone() {
        for text in [
            "# Ours\r\n[libdefaults]\r\n  default_realm = \"R\"\r\n  [realms]\r\n",
            "include ok\nincludedir missing\n[realms]\nR =\n{\nkdc = a:88 # the only one\n}\ninclude ok",
            "include main\n[libdefaults]\npermitted_enctypes = aes256-cts, aes128-cts",
        ] {
            assert_eq!(translated(text), None, "{text}");
        }
    }

    #[test]
    fn syntax_of_java_is_translated() {
        for (text, expected) in [
            (
                "  [libdefaults]\n  a = b\n[realms]",
                "[libdefaults]|a = b|[realms]",
            ),
            ("[ LibDefaults ]\nA = B", "[libdefaults]|A = B"),
            ("[x]\ndefault_realm = 'R'", "[x]|default_realm = R"),
            ("[x]\nempty =\nR =\n# Ours\n{\n}", "[x]|R =|{|}"),
            ("[x]\nR =\n{ kdc = a\n}", "[x]|R =|{|kdc = a|}"),
            (
                "[x]\nkdc = a:88, b c # or d",
                "[x]|kdc = a:88|kdc = b|kdc = c",
            ),
            ("[x]\nkdc = \"a b\"", "[x]|kdc = a|kdc = b"),
            (
                " include ok\ninclude missing\nunknown\n[x]",
                "[ok]|include missing|[x]",
            ),
            ("includedir d\n[x]", "[a]|[b]|[x]"),
            ("[x]\ninclude d/b.conf\na = b", "[x]|[b]|[x]|a = b"),
        ] {
            assert_eq!(translated(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn settings_that_only_java_has_are_found_also_in_included_files() {
        let files = [
            (
                "main",
                "include realm\n[libdefaults]\n# kdc_timeout = 1\n  max_retries=2",
            ),
            ("realm", "[realms]\nR = {\nkdc_timeout = 3s\n}"),
            (
                "plain",
                "[libdefaults]\n; max_retries = 2\ndefault_realm = kdc_timeout",
            ),
        ];

        let ignored = |name| Vec::from_iter(ignored_settings(Path::new(name), &files.as_slice()));
        assert_eq!(ignored("main"), ["kdc_timeout", "max_retries"]);
        assert!(ignored("plain").is_empty());
    }

    #[test]
    fn properties_name_several_hosts_and_their_ports() {
        let expected =
            "[libdefaults]\ndefault_realm = R\n[realms]\nR = {\nkdc = a:8800\nkdc = b\n}\n";
        assert_eq!(of_properties("R", "a:8800:b"), expected);
    }
}
