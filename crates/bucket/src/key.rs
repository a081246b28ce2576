//! The syntax of keys.

use crate::BucketError;

/// Whether a key needs no escaping in any store, and stays within a directory.
pub(crate) fn is_valid(key: &str) -> bool {
    key.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
        && key.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

/// The key below a prefix, which may be empty.
pub(crate) fn of_object(prefix: &str, key: &str) -> Result<String, BucketError> {
    if !is_valid(key) {
        return Err(BucketError::Unsuitable(format!(
            "{key:?} is no valid key of an object"
        )));
    }

    Ok(if prefix.is_empty() {
        key.to_owned()
    } else {
        format!("{prefix}/{key}")
    })
}

/// Like [`of_object`], and allows the top folder.
pub(crate) fn of_folder(prefix: &str, folder: &str) -> Result<String, BucketError> {
    if folder.is_empty() {
        Ok(prefix.to_owned())
    } else {
        of_object(prefix, folder)
    }
}
