//! Repeats operations after a transient error, because one failure among thousands must not end a command.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use dohle_bucket::{Bucket, BucketError, Listing, Object, Version, Visitor};
use dohle_seams::Backoff;

/// The delays between attempts. An operation is given up after the longest one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));

#[derive(Debug)]
pub(super) struct PatientBucket(pub(super) Arc<dyn Bucket>);

async fn retry<T, F: Future<Output = Result<T, BucketError>>>(
    operation: impl Fn() -> F,
) -> Result<T, BucketError> {
    let mut backoff = BACKOFF;
    while !backoff.has_reached_max() {
        match operation().await {
            Err(error) if error.is_transient() => {}
            other => return other,
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }

    operation().await
}

impl fmt::Display for PatientBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[async_trait]
impl Bucket for PatientBucket {
    async fn get(&self, key: &str) -> Result<Option<Object>, BucketError> {
        retry(|| self.0.get(key)).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        retry(|| self.0.put(key, bytes.clone())).await
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<Version, BucketError> {
        retry(|| self.0.put_if(key, bytes.clone(), expected)).await
    }

    async fn list(&self, folder: &str) -> Result<Listing, BucketError> {
        retry(|| self.0.list(folder)).await
    }

    /// A walk is not repeated, because the visitor would see objects twice.
    async fn walk(&self, folder: &str, visitor: &mut Visitor<'_>) -> Result<(), BucketError> {
        self.0.walk(folder, visitor).await
    }

    async fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        retry(|| self.0.delete(keys)).await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_outage_is_waited_for() {
        let errors = [
            BucketError::Unavailable,
            BucketError::Denied,
            BucketError::Unsuitable,
            BucketError::Conflict,
        ];

        for (error, expected) in errors.into_iter().zip([7, 1, 1, 1]) {
            let attempts = Cell::new(0);
            let fail = || async {
                attempts.set(attempts.get() + 1);
                Err::<(), _>(error(String::new()))
            };
            retry(fail).await.unwrap_err();
            assert_eq!(attempts.get(), expected, "{:?}", error(String::new()));
        }
    }
}
