//! Finds out whether a store does everything that [`Bucket`] promises.

use bytes::Bytes;

use crate::{Bucket, BucketError, Version};

/// Tries every operation with the object `key`, which no other caller may use, and which an earlier check may have
/// left.
///
/// # Errors
/// Names the operation that fails, or the promise that the store breaks. A delayed write of an earlier check can look
/// like the latter, so any failure is worth another check.
pub async fn check(bucket: &dyn Bucket, key: &str) -> Result<(), BucketError> {
    let probe = Probe { bucket, key };
    let (folder, name) = key.rsplit_once('/').unwrap_or(("", key));

    // Some stores create a missing bucket on a write, which would hide a mistake in its name.
    bucket.list(folder).await?;
    bucket.put(key, "first".into()).await?;

    let first = probe.read("first").await?;

    if !bucket
        .list(folder)
        .await?
        .objects
        .iter()
        .any(|listed| listed == name)
    {
        return Err(probe.unfit("does not list an object that was just written"));
    }

    probe
        .expect_conflict(
            None,
            "ignores the condition that an object does not exist (If-None-Match)",
        )
        .await?;

    probe.write_if("second", Some(&first)).await?;
    probe
        .expect_conflict(
            Some(&first),
            "ignores the condition that an object is unchanged (If-Match)",
        )
        .await?;

    probe.delete().await?;
    probe.write_if("third", None).await?;
    probe.delete().await
}

struct Probe<'a> {
    bucket: &'a dyn Bucket,
    key: &'a str,
}

impl Probe<'_> {
    fn unfit(&self, fault: &str) -> BucketError {
        let Self { bucket, key } = self;
        BucketError::Unsuitable(format!(
            "{bucket} {fault}, as the object {key} shows: use a store with consistent reads and conditional writes"
        ))
    }

    async fn read(&self, content: &str) -> Result<Version, BucketError> {
        let object = self
            .bucket
            .get(self.key)
            .await?
            .filter(|object| object.bytes == content);

        Ok(object
            .ok_or_else(|| self.unfit("does not return what was just written"))?
            .version)
    }

    async fn write_if(
        &self,
        content: &'static str,
        expected: Option<&Version>,
    ) -> Result<(), BucketError> {
        match self.bucket.put_if(self.key, content.into(), expected).await {
            Ok(version) if version == self.read(content).await? => Ok(()),
            Ok(_) => {
                Err(self.unfit("reports different versions when an object is written and read"))
            }
            // A repeated write conflicts with itself.
            Err(BucketError::Conflict(_)) => match self.bucket.get(self.key).await? {
                Some(object) if object.bytes == content => Ok(()),
                _ => Err(self.unfit("refuses a write whose condition holds")),
            },
            Err(error) => Err(error),
        }
    }

    async fn expect_conflict(
        &self,
        expected: Option<&Version>,
        fault: &str,
    ) -> Result<(), BucketError> {
        match self
            .bucket
            .put_if(self.key, Bytes::from("refused"), expected)
            .await
        {
            Ok(_) => Err(self.unfit(fault)),
            Err(BucketError::Conflict(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn delete(&self) -> Result<(), BucketError> {
        self.bucket.delete(&[self.key.to_owned()]).await?;
        match self.bucket.get(self.key).await? {
            Some(_) => Err(self.unfit("returns an object that was just deleted")),
            None => Ok(()),
        }
    }
}
