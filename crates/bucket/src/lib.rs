//! The seam to an object store. Objects are small, a few MiB, and are read and written whole.
//!
//! [`Bucket`] is all that callers see of a store. [`BucketSettings`] validates the `rsm.config` settings, and opens one
//! of the implementations: S3, Google Cloud Storage or Azure (`cloud`), or a directory (`directory`). Tests use the one
//! in [`simulated`]. [`check()`] finds out whether a store has what Dohle needs, such as conditional writes.
//!
//! A call to a cloud store goes through the crate `object_store`, which signs the request, and then through Dohle's own
//! HTTP client. A failure becomes a [`BucketError`], which says whether another attempt may succeed.
//!
//! This crate knows nothing about partitions, manifests or who may write: the crate `tiering` decides all that. Its
//! errors and locations never contain secrets.

mod check;
mod cloud;
mod directory;
mod key;
mod names;
mod settings;
pub mod simulated;
#[cfg(test)]
mod tests;

use std::fmt::{Debug, Display};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use twox_hash::XxHash3_128;

pub use check::check;
pub use settings::{BucketSettings, SettingsError};

/// An operation fails if it makes no progress for this long.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Identifies the content of an object at one time, like an ETag. Equal content may have an equal version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version(pub(crate) String);

/// The content of an object.
#[derive(Clone, Debug)]
pub struct Object {
    /// All bytes of the object.
    pub bytes: Bytes,
    /// The condition for replacing exactly this content.
    pub version: Version,
}

impl Object {
    /// Derives the version from the content.
    fn of(bytes: Bytes) -> Self {
        Self {
            version: Version(format!("{:032x}", XxHash3_128::oneshot(&bytes))),
            bytes,
        }
    }
}

/// What a folder contains directly, as names without the folder, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The subfolders. Some stores keep listing a folder that has become empty.
    pub folders: Vec<String>,
    /// The objects.
    pub objects: Vec<String>,
}

/// Takes the key of an object without the folder that is walked, and its size in bytes.
pub type Visitor<'a> = dyn FnMut(&str, u64) + Send + 'a;

/// Why an operation has failed, in words for an operator and without secrets. A write may have been applied
/// nevertheless, or may still be applied later.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    /// The object does not have the expected version. A write that was retried can conflict with itself.
    #[error("{0} was changed by another writer")]
    Conflict(String),
    /// The store does not accept the credentials, or they lack a right.
    #[error("{0}")]
    Denied(String),
    /// The bucket, the endpoint, the region or the key is wrong, or the store lacks what Dohle needs.
    #[error("{0}")]
    Unsuitable(String),
    /// The store has not answered, is busy, or has failed in a way that may pass.
    #[error("{0}")]
    Unavailable(String),
}

impl BucketError {
    /// Whether the same operation may succeed soon, without an operator.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

/// An object store. Keys and folders consist of ASCII letters, digits and `-_.`, with `/` between their parts and at
/// neither end. Every operation ends within a deadline. A bucket is displayed as its location, without secrets.
#[async_trait]
pub trait Bucket: Send + Sync + Debug + Display {
    /// Reads an object. `None` if the bucket exists and the object does not.
    async fn get(&self, key: &str) -> Result<Option<Object>, BucketError>;

    /// Writes an object durably and atomically.
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError>;

    /// Like [`Self::put`], if the object has the version `expected`, or does not exist where that is `None`.
    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<Version, BucketError>;

    /// Lists a folder, over all pages. The top folder is the empty string, and a missing one is empty.
    async fn list(&self, folder: &str) -> Result<Listing, BucketError>;

    /// Shows all objects below a folder to `visitor`, in any order. It takes one request for 1,000 of them.
    async fn walk(&self, folder: &str, visitor: &mut Visitor<'_>) -> Result<(), BucketError>;

    /// Deletes objects. One that does not exist is no error.
    async fn delete(&self, keys: &[String]) -> Result<(), BucketError>;
}
