//! Reads settings files: Java's properties format and YAML.

use serde_yaml::Value as Yaml;

use crate::encoding::{self, Contents};
use crate::properties_file::{self, Entry};
use crate::settings::{ConfigError, ConfigErrors, Origin, Setting, Settings};

impl Settings {
    /// Reads a file: YAML if its name ends in `.yaml` or `.yml`, otherwise Java's properties format. `file` is shown in
    /// messages. Settings that cannot be read are reported when the settings are resolved, with all other errors.
    ///
    /// # Errors
    /// The file is not text, or not YAML.
    pub fn from_file(file: &str, bytes: &[u8]) -> Result<Self, ConfigErrors> {
        let lower = file.to_ascii_lowercase();
        if lower.ends_with(".yaml") || lower.ends_with(".yml") {
            Self::from_yaml(file, bytes)
        } else {
            Self::from_properties(file, bytes)
        }
    }

    /// Reads Java's properties format. A file with a byte-order mark is read as it says, any other as Latin-1, as Kafka
    /// does.
    ///
    /// # Errors
    /// The file is not text.
    pub fn from_properties(file: &str, bytes: &[u8]) -> Result<Self, ConfigErrors> {
        let mut settings = Self {
            file: Some(file.to_owned()),
            ..Self::default()
        };
        for (entry, slip) in properties_file::parse_file(bytes)
            .map_err(|error| settings.unreadable(error.to_string()))?
        {
            settings.add_entry(file, &entry, slip);
        }

        Ok(settings)
    }

    fn add_entry(&mut self, file: &str, entry: &Entry, slip: Option<String>) {
        let origin = Origin::Line {
            file: file.to_owned(),
            line: entry.line,
        };
        let name = entry.key.trim();

        if entry.is_malformed {
            let message = format!(
                "{name}: \\u must be followed by four hexadecimal digits; write \\\\ for a backslash"
            );
            self.errors
                .push((name.to_owned(), ConfigError::new(origin, message)));
            return;
        }

        if let Some(earlier) = self.entries.get(name) {
            let before = &earlier.origin;
            self.warnings.push(format!(
                "{origin}: {name} was already set at {before}; the later line counts"
            ));
        }

        self.insert(
            name,
            Setting {
                value: entry.value.trim().to_owned(),
                origin,
                slip,
            },
        );
    }

    /// Reads YAML: flat dotted names, or nested maps whose keys are joined by dots. A LIST may be a sequence.
    ///
    /// # Errors
    /// The file is not YAML, or not a map.
    pub fn from_yaml(file: &str, bytes: &[u8]) -> Result<Self, ConfigErrors> {
        let mut settings = Self {
            file: Some(file.to_owned()),
            ..Self::default()
        };
        let text = match encoding::decode(bytes)
            .map_err(|error| settings.unreadable(error.to_string()))?
        {
            Contents::Unicode(text) => text,
            // Outside of settings, in comments, characters of another encoding do no harm.
            Contents::Unidentified(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        };

        // The parser rejects tabs in lines that are otherwise empty.
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let text: String = text
            .lines()
            .flat_map(|line| [line.trim_end(), "\n"])
            .collect();
        match serde_yaml::from_str(&text)
            .and_then(|mut document| merge_maps(&mut document).map(|()| document))
        {
            Err(error) => return Err(settings.unreadable(format!("{error}{}", yaml_advice(&text)))),
            Ok(Yaml::Null) => {}
            Ok(Yaml::Mapping(map)) => settings.add_yaml("", &map),
            Ok(_) => {
                let advice = yaml_advice(&text);
                return Err(settings.unreadable(format!(
                    "expected a map of property names to values{advice}"
                )));
            }
        }

        Ok(settings)
    }

    fn add_yaml(&mut self, prefix: &str, map: &serde_yaml::Mapping) {
        for (key, value) in map {
            let Some(key) = yaml_scalar(key) else {
                self.refuse(prefix, format!("'{prefix}' holds a key that is not a name"));
                continue;
            };

            let name = if prefix.is_empty() {
                key
            } else {
                format!("{prefix}.{key}")
            };
            let text = match value {
                Yaml::Mapping(inner) => {
                    self.add_yaml(&name, inner);
                    continue;
                }
                Yaml::Sequence(entries) => {
                    let entries: Option<Vec<String>> = entries.iter().map(yaml_scalar).collect();
                    entries.map(|entries| entries.join(","))
                }
                other => yaml_scalar(other),
            };

            match text {
                Some(_) if self.entries.contains_key(&name) => self.refuse(&name, format!("{name} is set twice")),
                Some(text) if text.contains('\u{fffd}') => {
                    self.refuse(&name, format!("{name} contains characters that are not UTF-8: save the file as UTF-8"));
                }
                Some(text) => self.set(&name, &text, self.source()),
                None => self.refuse(
                    &name,
                    format!(
                        "{name} must be a text, a number, true or false, or a sequence of these; leave it out to keep the \
                         default"
                    ),
                ),
            }
        }
    }

    fn refuse(&mut self, name: &str, message: String) {
        self.errors
            .push((name.to_owned(), ConfigError::new(self.source(), message)));
    }

    fn unreadable(&self, message: String) -> ConfigErrors {
        ConfigErrors(vec![ConfigError::new(self.source(), message)])
    }
}

/// Replaces each merge key (`<<: *anchor`) by the entries of its map.
fn merge_maps(value: &mut Yaml) -> Result<(), serde_yaml::Error> {
    // The library works from the top, and would lose the merge keys of the maps that it merges.
    match value {
        Yaml::Mapping(map) => map.values_mut().try_for_each(merge_maps)?,
        Yaml::Sequence(entries) => entries.iter_mut().try_for_each(merge_maps)?,
        _ => {}
    }

    value.apply_merge()
}

/// Explains a common cause of errors that YAML's own message does not name.
fn yaml_advice(text: &str) -> String {
    let mut lines = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    if lines
        .next()
        .and_then(|line| line.split_once('='))
        .is_some_and(|(name, _)| !name.contains(':'))
    {
        return "; lines of the form name=value belong in a .properties file".to_owned();
    }

    let is_tab = |line: &str| {
        line.trim_start_matches(' ').starts_with('\t') && !line.trim_start().is_empty()
    };
    match text.lines().position(is_tab) {
        Some(index) => format!(
            "; line {} is indented with a tab: YAML allows only spaces",
            index + 1
        ),
        None if text.contains('\\') => {
            "; in double quotes a backslash starts an escape: use single quotes".to_owned()
        }
        None => String::new(),
    }
}

fn yaml_scalar(value: &Yaml) -> Option<String> {
    match value {
        Yaml::String(text) => Some(text.clone()),
        Yaml::Number(number) => Some(number.to_string()),
        Yaml::Bool(value) => Some(value.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
