//! Finds the mistakes with `krb5.conf` that the library ignores, after which it only misses a realm.

use std::io;

use crate::error::KerberosError;

pub(crate) const DEFAULT_FILE: &str = "/etc/krb5.conf";

/// Checks the files that the library will read. `named` lists them with colons, and `origin` is the variable that names
/// them.
///
/// # Errors
/// None of the named files can be read, or the library would skip a part of one.
pub(crate) fn check(
    named: Option<&str>,
    origin: &str,
    read: impl Fn(&str) -> io::Result<Vec<u8>>,
) -> Result<(), KerberosError> {
    let mut is_found = false;
    let mut failure = None;
    for path in named
        .unwrap_or(DEFAULT_FILE)
        .split(':')
        .filter(|path| !path.is_empty())
    {
        match read(path) {
            Ok(content) if is_misread(&content) => {
                return Err(KerberosError::ByteOrderMark(path.to_owned()));
            }
            // The library reads the files in a directory.
            Err(error) if error.kind() != io::ErrorKind::IsADirectory => {
                failure.get_or_insert((path, error));
            }
            _ => is_found = true,
        }
    }

    match failure {
        Some((path, error)) if named.is_some() && !is_found => {
            Err(KerberosError::UnreadableConfiguration {
                path: path.to_owned(),
                origin: origin.to_owned(),
                error,
            })
        }
        _ => Ok(()),
    }
}

/// The library skips everything before the first line that begins with a bracket, so a mark before a comment does no
/// harm.
fn is_misread(content: &[u8]) -> bool {
    match content.strip_prefix(b"\xEF\xBB\xBF") {
        Some(text) => text.starts_with(b"[") || text.starts_with(b"include"),
        None => content.starts_with(b"\xFF\xFE") || content.starts_with(b"\xFE\xFF"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(named: Option<&str>) -> Option<String> {
        let read = |path: &str| match path {
            "clean" => Ok(b"[libdefaults]".to_vec()),
            "marked" => Ok(b"\xEF\xBB\xBF[libdefaults]".to_vec()),
            "commented" => Ok(b"\xEF\xBB\xBF# Ours\n[libdefaults]".to_vec()),
            "utf-16" => Ok(b"\xFF\xFE#\0".to_vec()),
            "folder" => Err(io::ErrorKind::IsADirectory.into()),
            _ => Err(io::ErrorKind::NotFound.into()),
        };

        check(named, "KRB5_CONFIG", read)
            .err()
            .map(|error| error.to_string())
    }

    #[test]
    fn one_of_the_named_files_must_be_readable() {
        assert!(
            refusal(Some("missing:other"))
                .unwrap()
                .starts_with("cannot read missing, which KRB5_CONFIG names")
        );

        for named in [None, Some("missing:clean"), Some("folder")] {
            assert_eq!(refusal(named), None, "{named:?}");
        }
    }

    #[test]
    fn byte_order_mark_that_hides_a_section_is_named() {
        assert!(
            refusal(Some("clean:marked"))
                .unwrap()
                .starts_with("marked begins with a byte order mark")
        );
        assert!(
            refusal(Some("utf-16"))
                .unwrap()
                .starts_with("utf-16 begins with a byte order mark")
        );
        assert_eq!(refusal(Some("commented")), None);
    }
}
