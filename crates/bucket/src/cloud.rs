//! A bucket in S3, Google Cloud Storage or Azure. `object_store` signs requests, obtains tokens and parses listings.
//! Sending, repeating and the meaning of errors are left to this module.

pub(crate) mod azure;
mod credentials;
mod failure;
pub(crate) mod gcs;
pub(crate) mod s3;
mod transport;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use dohle_network::Connect;
use dohle_seams::Environment;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use object_store::path::Path;
use object_store::{
    GetOptions, ObjectStore, PutMode, PutOptions, PutResult, RetryConfig, UpdateVersion,
};
use tokio::time::timeout;

use self::credentials::CurrentClient;
use self::failure::Failure;
use self::transport::{Checksum, Transport};
use crate::settings::Store;
use crate::{
    Bucket, BucketError, BucketSettings, Listing, Object, SettingsError, Version, Visitor, key,
};

/// The time limit that ends even an operation that makes progress.
const OPERATION_TIME_MAX: Duration = Duration::from_mins(10);
/// The number of deletions that share a deadline, and a request to S3.
const DELETIONS_MAX: usize = 1000;

/// What the settings say about one store.
pub(crate) struct Plan {
    endpoint: String,
    /// The file with the credentials, if they are in one.
    file: Option<String>,
    build: Build,
}

/// Makes a client, given the text of [`Plan::file`].
type Build =
    Box<dyn Fn(Transport, Option<&str>) -> Result<Arc<dyn Client>, SettingsError> + Send + Sync>;

/// A store with its credentials.
trait Client: Send + Sync {
    fn store(&self) -> &dyn ObjectStore;

    /// The checksum of an upload, unless `object_store` adds one.
    fn checksum(&self, _bytes: &[u8]) -> Option<Checksum> {
        None
    }

    fn delete(&self, paths: Vec<Path>) -> BoxStream<'_, Result<(), Failure>> {
        let results = self
            .store()
            .delete_stream(stream::iter(paths).map(Ok).boxed());
        results.map(|result| Ok(result.map(drop)?)).boxed()
    }
}

/// Turns off the retries of `object_store`, because [`Transport`] repeats requests instead.
fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

pub(crate) struct CloudBucket {
    settings: BucketSettings,
    client: CurrentClient,
}

impl CloudBucket {
    pub(crate) fn open(
        settings: &BucketSettings,
        plan: Plan,
        environment: &Environment,
        network: &Arc<dyn Connect>,
    ) -> Result<Self, SettingsError> {
        let offload = environment.offload.pool("bucket", 2);
        let transport = Transport::new(settings, &plan.endpoint, network, &offload)?;
        let client = CurrentClient::new(plan, transport, Arc::clone(&environment.disk), offload)?;
        Ok(Self {
            settings: settings.clone(),
            client,
        })
    }

    fn path(&self, key: &str) -> Result<Path, BucketError> {
        key::of_object(&self.settings.prefix, key).map(Path::from)
    }

    async fn run<T>(
        &self,
        action: &str,
        key: &str,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, BucketError> {
        let result = timeout(OPERATION_TIME_MAX, work).await;
        result
            .unwrap_or_else(|_| {
                Err(Failure::Other(format!(
                    "it takes more than {OPERATION_TIME_MAX:?}"
                )))
            })
            .map_err(|failure| failure.into_error(&format!("cannot {action} {self}/{key}")))
    }

    /// The version of an object. Google's conditions refer to generations, and the others' to ETags.
    fn version(
        &self,
        e_tag: Option<String>,
        generation: Option<String>,
    ) -> Result<Version, Failure> {
        let version = if self.settings.store == Store::Gcs {
            generation
        } else {
            e_tag
        };

        version
            .map(Version)
            .ok_or_else(|| Failure::Other("the answer has no version of the object".to_owned()))
    }

    async fn write(&self, path: &Path, bytes: Bytes, mode: PutMode) -> Result<PutResult, Failure> {
        let client = self.client.get().await;
        let mut options = PutOptions::from(mode);

        if self.settings.sends_checksums()
            && let Some(checksum) = client.checksum(&bytes)
        {
            options.extensions.insert(checksum);
        }

        Ok(client.store().put_opts(path, bytes.into(), options).await?)
    }
}

#[async_trait]
impl Bucket for CloudBucket {
    async fn get(&self, key: &str) -> Result<Option<Object>, BucketError> {
        let path = self.path(key)?;
        self.run("read", key, async {
            let client = self.client.get().await;
            let object = match client
                .store()
                .get_opts(&path, GetOptions::default())
                .await
                .map_err(Failure::from)
            {
                Err(failure) if failure.is_missing_object() => return Ok(None),
                result => result?,
            };

            let version = self.version(object.meta.e_tag.clone(), object.meta.version.clone())?;
            Ok(Some(Object {
                bytes: object.bytes().await?,
                version,
            }))
        })
        .await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.run(
            "write",
            key,
            self.write(&self.path(key)?, bytes, PutMode::Overwrite),
        )
        .await
        .map(drop)
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<Version, BucketError> {
        let path = self.path(key)?;
        let mode = expected.map_or(PutMode::Create, |Version(version)| {
            PutMode::Update(UpdateVersion {
                e_tag: Some(version.clone()),
                version: Some(version.clone()),
            })
        });

        let write = async {
            match self.write(&path, bytes, mode).await {
                Ok(written) => self.version(written.e_tag, written.version).map(Some),
                Err(failure) if failure.is_conflict() => Ok(None),
                Err(failure) => Err(failure),
            }
        };

        self.run("conditionally write", key, write)
            .await?
            .ok_or_else(|| BucketError::Conflict(key.to_owned()))
    }

    async fn list(&self, folder: &str) -> Result<Listing, BucketError> {
        let path = Path::from(key::of_folder(&self.settings.prefix, folder)?);
        let list = async {
            Ok(self
                .client
                .get()
                .await
                .store()
                .list_with_delimiter(Some(&path))
                .await?)
        };

        let listed = self.run("list", folder, list).await?;
        let names = |paths: Vec<Path>| {
            // Web consoles mark a folder with an empty object of the same name.
            let names = paths
                .iter()
                .filter(|listed| **listed != path)
                .filter_map(Path::filename);
            let mut names: Vec<_> = names
                .filter(|name| key::is_valid(name))
                .map(str::to_owned)
                .collect();
            names.sort();

            names
        };

        let objects = listed
            .objects
            .into_iter()
            .map(|object| object.location)
            .collect();

        Ok(Listing {
            folders: names(listed.common_prefixes),
            objects: names(objects),
        })
    }

    async fn walk(&self, folder: &str, visitor: &mut Visitor<'_>) -> Result<(), BucketError> {
        let path = Path::from(key::of_folder(&self.settings.prefix, folder)?);
        self.run("list", folder, async {
            let mut objects = self.client.get().await.store().list(Some(&path));
            while let Some(object) = objects.next().await.transpose()? {
                let rest = object
                    .location
                    .as_ref()
                    .strip_prefix(path.as_ref())
                    .map(|rest| rest.trim_start_matches('/'));

                if let Some(name) = rest.filter(|name| key::is_valid(name)) {
                    visitor(name, object.size);
                }
            }

            Ok(())
        })
        .await
    }

    async fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        for keys in keys.chunks(DELETIONS_MAX) {
            let paths = keys
                .iter()
                .map(|key| self.path(key))
                .collect::<Result<_, _>>()?;
            self.run("delete", &keys[0], async {
                let client = self.client.get().await;
                let mut results = client.delete(paths);
                while let Some(result) = results.next().await {
                    result.or_else(|failure| {
                        if failure.is_missing_object() {
                            Ok(())
                        } else {
                            Err(failure)
                        }
                    })?;
                }

                Ok(())
            })
            .await?;
        }

        Ok(())
    }
}

impl fmt::Display for CloudBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.settings)
    }
}

/// Leaves out the client, which has secrets.
impl fmt::Debug for CloudBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CloudBucket({self})")
    }
}
