//! The system properties in `KAFKA_OPTS` that configure Kerberos, and the loading of the library that has to obey them.

use std::fs::File;
use std::path::Path;
use std::sync::{Once, OnceLock};

use dohle_security::jaas::JavaOptions;

use crate::configuration::{self, DEFAULT_FILE};
use crate::error::KerberosError;
use crate::library::{Library, set_variable};
use crate::translation::{self, Files, translate};

pub(crate) const FILE_PROPERTY: &str = "java.security.krb5.conf";
/// The variable that names the library's configuration. The library has no other way to learn its file.
pub(crate) const FILE_VARIABLE: &str = "KRB5_CONFIG";
pub(crate) const REALM_PROPERTY: &str = "java.security.krb5.realm";
pub(crate) const KDC_PROPERTY: &str = "java.security.krb5.kdc";

/// Set once the variable names what Java would read.
static APPLIED: OnceLock<Applied> = OnceLock::new();

struct Applied {
    /// The files that the user has named.
    named: Option<String>,
    /// The files that the library reads as translations.
    translated: Vec<String>,
    /// The translated copies, which exist for as long as they are open.
    _copies: Vec<File>,
}

/// Has the library read what Java would: the `krb5.conf` or the realm in `KAFKA_OPTS`, and files in Java's syntax. This
/// does not load it, and must precede the start of any other thread; otherwise it has no effect, and Kerberos refuses
/// to run with such settings.
pub fn apply_java_options() {
    if let Some(applied) = apply(JavaOptions(&kafka_opts())) {
        APPLIED.get_or_init(|| applied);
    }
}

fn apply(options: JavaOptions<'_>) -> Option<Applied> {
    let variable = std::env::var(FILE_VARIABLE).ok();
    let named = property(options, FILE_PROPERTY)
        .map(str::to_owned)
        .or_else(|| variable.clone());
    let mut paths = Vec::new();
    let mut copies = Vec::new();
    let mut translated = Vec::new();

    let mut copy = |text: &str| {
        let (file, path) = in_memory(text)?;
        copies.push(file);
        Some(path)
    };

    if let Some((realm, hosts)) =
        property(options, REALM_PROPERTY).zip(property(options, KDC_PROPERTY))
    {
        paths.push(copy(&translation::of_properties(realm, hosts))?);
    }

    for path in named.as_deref().unwrap_or(DEFAULT_FILE).split(':') {
        let text = translate(Path::new(path), &RealFiles);
        translated.extend(text.as_ref().map(|_| path.to_owned()));
        paths.push(text.map_or_else(|| Some(path.to_owned()), |text| copy(&text))?);
    }

    let is_unchanged = copies.is_empty() && named == variable;
    (is_unchanged || set_variable(FILE_VARIABLE, paths.join(":").as_ref())).then_some(Applied {
        named,
        translated,
        _copies: copies,
    })
}

/// A file that needs no writable folder, and its path.
#[cfg(target_os = "linux")]
fn in_memory(text: &str) -> Option<(File, String)> {
    use std::io::Write as _;
    use std::os::fd::AsRawFd as _;

    let mut file =
        File::from(rustix::fs::memfd_create("krb5.conf", rustix::fs::MemfdFlags::CLOEXEC).ok()?);
    file.write_all(text.as_bytes()).ok()?;

    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    Some((file, path))
}

#[cfg(not(target_os = "linux"))]
fn in_memory(_: &str) -> Option<(File, String)> {
    None
}

struct RealFiles;

#[expect(clippy::disallowed_methods, reason = "the library reads the real disk")]
impl Files for RealFiles {
    fn text(&self, path: &Path) -> Option<String> {
        // A pipe could be read only once.
        String::from_utf8(path.is_file().then(|| std::fs::read(path))?.ok()?).ok()
    }

    fn names(&self, folder: &Path) -> Option<Vec<String>> {
        Some(
            std::fs::read_dir(folder)
                .ok()?
                .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
                .collect(),
        )
    }
}

/// Loads the library. Blocks.
///
/// # Errors
/// If it is not installed, or would not use the configuration that the options or the environment name.
pub(crate) fn library() -> Result<&'static Library, KerberosError> {
    static NOTICE: Once = Once::new();
    static WARNING: Once = Once::new();

    let options = kafka_opts();
    let options = JavaOptions(&options);
    if property(options, REALM_PROPERTY).is_some() != property(options, KDC_PROPERTY).is_some() {
        return Err(KerberosError::RealmWithoutKdc);
    }

    let named = if let Some(Applied {
        named, translated, ..
    }) = APPLIED.get()
    {
        NOTICE.call_once(|| {
            for path in translated {
                tracing::info!(
                    path,
                    "this krb5.conf has Java's syntax; Kerberos uses a translation until the next start"
                );
            }
        });

        named.clone()
    } else {
        let variable = std::env::var(FILE_VARIABLE).ok();
        check_unapplied(options, variable.as_deref(), &RealFiles)?;
        variable
    };

    let origin = if property(options, FILE_PROPERTY).is_some() {
        "KAFKA_OPTS"
    } else {
        FILE_VARIABLE
    };
    #[expect(clippy::disallowed_methods, reason = "the library reads the real disk")]
    configuration::check(named.as_deref(), origin, |path| std::fs::read(path))?;

    let library = Library::get().map_err(KerberosError::NoLibrary)?;
    let path = named.unwrap_or_else(|| DEFAULT_FILE.to_owned());
    WARNING.call_once(|| {
        for path in path.split(':') {
            for setting in translation::ignored_settings(Path::new(path), &RealFiles) {
                tracing::warn!(
                    path,
                    "{setting} in this krb5.conf has no effect, because only Java has that setting"
                );
            }
        }
    });

    library
        .read_configuration()
        .map_err(|error| KerberosError::MalformedConfiguration { path, error })?;
    Ok(library)
}

/// The principal that replaces the one of every login module.
pub(crate) fn principal() -> Option<String> {
    property(JavaOptions(&kafka_opts()), "sun.security.krb5.principal").map(str::to_owned)
}

fn kafka_opts() -> String {
    std::env::var("KAFKA_OPTS").unwrap_or_default()
}

fn property<'a>(options: JavaOptions<'a>, name: &str) -> Option<&'a str> {
    options
        .property(name)
        .map(|value| value.trim_matches(['"', '\'']))
        .filter(|value| !value.is_empty())
}

/// Refuses what would need [`apply_java_options`]. `variable` names the files that the library will read.
fn check_unapplied(
    options: JavaOptions<'_>,
    variable: Option<&str>,
    files: &dyn Files,
) -> Result<(), KerberosError> {
    if property(options, REALM_PROPERTY).is_some() {
        return Err(KerberosError::RealmNotApplied);
    }

    let named = property(options, FILE_PROPERTY).or(variable);
    match named
        .unwrap_or(DEFAULT_FILE)
        .split(':')
        .find(|path| translate(Path::new(path), files).is_some())
    {
        Some(path) => Err(KerberosError::NotTranslated(path.to_owned())),
        None if named != variable => Err(KerberosError::ConfigurationNotApplied(
            named.unwrap_or_default().to_owned(),
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_the_library_would_not_obey_are_refused() {
        let files = [("/indented", " [libdefaults]")];
        let refusal = |options, variable| {
            check_unapplied(JavaOptions(options), variable, &files.as_slice())
                .err()
                .map(|error| error.to_string())
        };
        assert_eq!(refusal("-Xmx1g", Some("/other")), None);
        assert_eq!(
            refusal("-Djava.security.krb5.conf=\"/a\" -Xmx1g", Some("/a")),
            None
        );
        assert!(
            refusal("-Djava.security.krb5.conf=/a", Some("/other"))
                .unwrap()
                .ends_with("set KRB5_CONFIG=/a")
        );
        assert!(
            refusal("-Djava.security.krb5.realm=R", None)
                .unwrap()
                .starts_with("-Djava.security.krb5.realm can")
        );
        assert!(
            refusal("", Some("/a:/indented"))
                .unwrap()
                .starts_with("/indented has Java's syntax")
        );
    }
}
