//! Finds a keytab, and the keys of a principal in it, as Java does.

use std::collections::BTreeSet;
use std::path::Path;

use crate::error::KerberosError;
use crate::library::{Credential, GssError, Keys, Library};
use crate::settings::Location;

/// The number of other principals that an error lists.
const NAMES_MAX: usize = 5;

/// A keytab, which other programs may replace at any time.
#[derive(Debug)]
pub(crate) struct Keytab {
    library: &'static Library,
    pub(crate) path: String,
    /// The principal whose keys are used. `None` stands for all principals of the keytab.
    principal: Option<String>,
}

impl Keytab {
    /// Finds the path, without reading the keytab. Blocks.
    pub(crate) fn new(
        library: &'static Library,
        location: &Location,
        principal: Option<&str>,
    ) -> Result<Self, KerberosError> {
        let path = match location {
            Location::Named(path) => path.clone(),
            Location::Default => {
                let names = library
                    .default_keytab()
                    .ok_or(KerberosError::NoDefaultKeytab)?;
                default_path(&names, std::env::var("HOME").ok(), |path| {
                    Path::new(path).exists()
                })
            }
        };

        Ok(Self {
            library,
            path,
            principal: principal.map(str::to_owned),
        })
    }

    /// Runs `work` with the keys that the keytab has for its principal now. Blocks, but needs no KDC.
    pub(crate) fn with_keys<T>(&self, work: impl FnOnce(&Keys<'_>) -> T) -> Result<T, GssError> {
        self.library
            .with_keys(&self.path, self.principal.as_deref(), select, work)
    }

    /// The credential that accepts tickets for these keys. Blocks, but needs no KDC.
    pub(crate) fn keys(&self) -> Result<Credential, KerberosError> {
        self.with_keys(|keys| Credential::of_service(self.library, keys))
            .flatten()
            .map_err(|error| KerberosError::UnusableKeytab {
                path: self.path.clone(),
                principal: self.principal.clone(),
                error,
            })
    }
}

/// Java takes these prefixes in either case, and the library only the first one, in upper case.
pub(crate) fn without_type(name: &str) -> &str {
    let rest = |prefix: &str| {
        name.split_at_checked(prefix.len())
            .filter(|it| it.0.eq_ignore_ascii_case(prefix))
    };

    ["FILE:", "ANY:FILE:", "SRVTAB:"]
        .into_iter()
        .find_map(rest)
        .map_or(name, |(_, path)| path)
}

/// `names` is the library's default. Java takes it for a list, and has a default of its own in the home folder.
fn default_path(names: &str, home: Option<String>, exists: impl Fn(&str) -> bool) -> String {
    let whole = without_type(names);
    let own = home.map(|home| format!("{home}/krb5.keytab"));
    let mut paths = [whole]
        .into_iter()
        .chain(names.split(' ').map(without_type))
        .chain(own.as_deref());
    paths.find(|path| exists(path)).unwrap_or(whole).to_owned()
}

/// Marks the entries of a principal. Like Active Directory, Java ignores the case. Other KDCs do not, so the exact
/// spelling takes precedence.
fn select(principal: Option<&str>, names: &[String]) -> Result<Vec<bool>, GssError> {
    let is_spelled_out = names.iter().any(|name| Some(name.as_str()) == principal);
    let is_own = |name: &String| match principal {
        Some(principal) if is_spelled_out => name == principal,
        Some(principal) => name.to_lowercase() == principal.to_lowercase(),
        None => true,
    };

    match principal {
        _ if names.is_empty() => Err(GssError::new("it has no keys")),
        Some(principal) if !names.iter().any(is_own) => {
            let others: Vec<_> = BTreeSet::from_iter(names)
                .into_iter()
                .take(NAMES_MAX)
                .cloned()
                .collect();

            Err(GssError::new(&format!(
                "No key table entry found for {principal}, but for {}",
                others.join(", ")
            )))
        }
        _ => Ok(names.iter().map(is_own).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_of_a_principal_counts_only_if_an_entry_has_it() {
        let names = ["KAFKA/B1@R", "kafka/b1@R", "HTTP/b1@R", "HTTP/b1@R"].map(str::to_owned);
        assert_eq!(
            select(Some("kafka/b1@R"), &names).unwrap(),
            [false, true, false, false]
        );
        assert_eq!(
            select(Some("Kafka/b1@r"), &names).unwrap(),
            [true, true, false, false]
        );
        assert_eq!(select(None, &names).unwrap(), [true; 4]);

        let missing = select(Some("kafka/b2@R"), &names).unwrap_err().to_string();
        assert_eq!(
            missing,
            "No key table entry found for kafka/b2@R, but for HTTP/b1@R, KAFKA/B1@R, kafka/b1@R"
        );
        assert_eq!(select(None, &[]).unwrap_err().to_string(), "it has no keys");
    }

    #[test]
    fn default_keytab_is_the_first_that_exists() {
        let path = |existing: &[&str]| {
            default_path("File:/a any:file:/b", Some("/h".into()), |it| {
                existing.contains(&it)
            })
        };
        assert_eq!(path(&["/b", "/a"]), "/a");
        assert_eq!(path(&["/h/krb5.keytab", "/b"]), "/b");
        assert_eq!(path(&["/h/krb5.keytab"]), "/h/krb5.keytab");
        assert_eq!(default_path("FILE:/my keys", None, |_| false), "/my keys");
    }
}
