//! Checks the `rsm.config.*` settings, and opens the bucket that they name.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use dohle_config::ServerConfig;
use dohle_network::Connect;
use dohle_seams::Environment;
use hyper::Uri;

use crate::cloud::{CloudBucket, azure, gcs, s3};
use crate::directory::DirectoryBucket;
use crate::{Bucket, key, names};

/// What is wrong with the settings of a bucket, and how to correct it. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub(crate) String);

impl SettingsError {
    pub(crate) fn about(name: &str, problem: impl fmt::Display) -> Self {
        Self(format!("rsm.config.{name} {problem}"))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Store {
    S3,
    Gcs,
    Azure,
    Directory,
}

/// Where a bucket is, and how to log in. It is displayed as the bucket's location.
#[derive(Clone)]
pub struct BucketSettings {
    pub(crate) store: Store,
    /// The name of the bucket or the container, or the path of the directory.
    pub(crate) name: String,
    /// The folder for all objects, or empty.
    pub(crate) prefix: String,
    pub(crate) without_effect: Vec<String>,
    values: BTreeMap<String, String>,
    /// The environment of the process.
    variables: BTreeMap<String, String>,
}

impl BucketSettings {
    /// Returns `None` unless `remote.log.storage.system.enable` is set. It reads no file, and needs no credentials.
    ///
    /// # Errors
    /// If a setting is unknown, invalid or not supported, or the settings do not name exactly one bucket.
    pub fn of(config: &ServerConfig) -> Result<Option<Self>, SettingsError> {
        if !config.remote_log().system_enable {
            return Ok(None);
        }

        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self::parse(config.remote_storage_settings(), variables.collect()).map(Some)
    }

    pub(crate) fn parse(
        mut values: BTreeMap<String, String>,
        variables: BTreeMap<String, String>,
    ) -> Result<Self, SettingsError> {
        // Templates leave unused settings empty.
        values.retain(|_, value| !value.trim().is_empty());
        values
            .values_mut()
            .for_each(|value| *value = value.trim().to_owned());
        values
            .iter()
            .try_for_each(|(name, value)| check_setting(name, value))?;
        check_combinations(&values)?;

        let (store, name) = named_bucket(&values)?;
        let prefix = values
            .get(names::PREFIX)
            .map_or("", |prefix| prefix.trim_matches('/'))
            .to_owned();
        if key::of_folder("", &prefix).is_err() {
            return Err(SettingsError::about(
                names::PREFIX,
                "must be names of letters, digits and -_. with / between",
            ));
        }

        let is_unused = |name: &str| {
            is_tuning(name) || store == Store::Directory && names::OF_CLOUDS.contains(&name)
        };
        let without_effect = values
            .keys()
            .filter(|name| is_unused(name))
            .cloned()
            .collect();

        Ok(Self {
            store,
            name,
            prefix,
            without_effect,
            values,
            variables,
        })
    }

    /// Opens the bucket without using the network, and logs a warning for each setting that has no effect. It blocks
    /// to read small files, such as that of the credentials.
    ///
    /// # Errors
    /// If credentials are missing or malformed, or the settings for HTTPS or proxies cannot be used.
    pub fn open(
        &self,
        environment: &Environment,
        network: Arc<dyn Connect>,
    ) -> Result<Arc<dyn Bucket>, SettingsError> {
        for name in &self.without_effect {
            tracing::warn!("rsm.config.{name} has no effect, and can be removed");
        }

        let plan = match self.store {
            Store::S3 => s3::plan(self)?,
            Store::Gcs => gcs::plan(self)?,
            Store::Azure => azure::plan(self)?,
            Store::Directory => return self.open_directory(environment),
        };

        Ok(Arc::new(CloudBucket::open(
            self,
            plan,
            environment,
            &network,
        )?))
    }

    fn open_directory(&self, environment: &Environment) -> Result<Arc<dyn Bucket>, SettingsError> {
        let unusable =
            |error| SettingsError(format!("cannot use {} as a bucket: {error}", self.name));
        let root = environment
            .disk
            .absolute(Path::new(&self.name))
            .map_err(unusable)?;

        // Kafka creates this one. Any other may be missing because it is not mounted, and must not then look empty.
        if self.text(names::DIR).is_some() {
            environment
                .disk
                .create_directories(&root)
                .map_err(unusable)?;
        }

        Ok(Arc::new(DirectoryBucket::new(
            root.components().collect(),
            self.prefix.clone(),
            environment,
        )))
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    pub(crate) fn switch(&self, name: &str) -> Option<bool> {
        self.text(name)
            .map(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.variables
            .get(name)
            .map(|value| value.trim())
            .filter(|value| !value.is_empty())
    }

    pub(crate) fn asks_instance(&self) -> bool {
        self.switch(names::INSTANCE_METADATA) == Some(true)
    }

    pub(crate) fn sends_checksums(&self) -> bool {
        [
            (names::CHECKSUM, false),
            (names::AWS_CHECKSUM, false),
            (names::S3_LEGACY, true),
        ]
        .iter()
        .all(|(name, refusal)| self.switch(name) != Some(*refusal))
    }
}

fn is_tuning(name: &str) -> bool {
    names::WITHOUT_EFFECT
        .iter()
        .any(|known| name == *known || known.ends_with('.') && name.starts_with(known))
}

fn check_setting(name: &str, value: &str) -> Result<(), SettingsError> {
    let is_known = [names::BACKEND, names::PREFIX].contains(&name)
        || names::OF_CLOUDS.contains(&name)
        || names::STORES.iter().any(|(.., own)| own.contains(&name))
        || is_tuning(name);

    match names::FIXED.iter().find(|(fixed, ..)| *fixed == name) {
        Some((_, supported, _)) if value.eq_ignore_ascii_case(supported) => Ok(()),
        Some((.., remedy)) => Err(SettingsError(format!(
            "rsm.config.{name}={value} is not supported: {remedy}"
        ))),
        None if !is_known => Err(SettingsError::about(
            name,
            "is no setting of a bucket: correct or remove it",
        )),
        None if names::SWITCHES.contains(&name)
            && value.to_ascii_lowercase().parse::<bool>().is_err() =>
        {
            Err(SettingsError::about(name, "must be true or false"))
        }
        None if name.ends_with(".endpoint.url") => {
            endpoint(&format!("rsm.config.{name}"), value).map(drop)
        }
        None => Ok(()),
    }
}

fn check_combinations(values: &BTreeMap<String, String>) -> Result<(), SettingsError> {
    let is_used = |name: &str| {
        values
            .get(name)
            .is_some_and(|value| !value.eq_ignore_ascii_case("false"))
    };

    for group in names::ALTERNATIVES {
        let mut used = group.iter().filter(|name| is_used(name));
        if let (Some(first), Some(second)) = (used.next(), used.next()) {
            return Err(SettingsError::about(
                first,
                format!("and rsm.config.{second} exclude each other: remove one"),
            ));
        }
    }

    let id = names::AWS_KEY_ID;
    let secret = names::AWS_SECRET;
    for (name, needed) in [(id, secret), (secret, id), (names::AWS_TOKEN, id)] {
        if is_used(name) && !is_used(needed) {
            return Err(SettingsError::about(
                name,
                format!("needs rsm.config.{needed}"),
            ));
        }
    }

    Ok(())
}

fn named_bucket(values: &BTreeMap<String, String>) -> Result<(Store, String), SettingsError> {
    let mut used = names::STORES.iter().filter_map(|(store, class, own)| {
        Some((
            *store,
            *class,
            own[0],
            own.iter().find(|name| values.contains_key(**name))?,
        ))
    });

    let Some((store, class, naming, first)) = used.next() else {
        let choices = [
            names::S3_BUCKET,
            names::GCS_BUCKET,
            names::AZURE_CONTAINER,
            names::ROOT,
        ]
        .join(", rsm.config.");

        return Err(SettingsError(format!(
            "remote.log.storage.system.enable=true needs a bucket: set one of rsm.config.{choices}"
        )));
    };

    if let Some((.., second)) = used.next() {
        return Err(SettingsError::about(
            first,
            format!("and rsm.config.{second} are for two stores: keep one"),
        ));
    }

    if values
        .get(names::BACKEND)
        .is_some_and(|named| named.rsplit('.').next() != Some(class))
    {
        return Err(SettingsError::about(
            names::BACKEND,
            format!("does not fit rsm.config.{first}: remove it"),
        ));
    }

    let name = values
        .get(naming)
        .ok_or_else(|| SettingsError::about(first, format!("needs rsm.config.{naming}")))?;

    if store != Store::Directory {
        plain_name(naming, name)?;
    } else if name.contains("://") {
        return Err(SettingsError::about(
            naming,
            "must be the path of a directory, and not a URL",
        ));
    }

    Ok((store, name.clone()))
}

/// Checks a value that becomes a part of a URL.
pub(crate) fn plain_name<'a>(setting: &str, value: &'a str) -> Result<&'a str, SettingsError> {
    let is_plain = key::is_valid(value) && !value.contains('/');
    is_plain
        .then_some(value)
        .ok_or_else(|| SettingsError::about(setting, "must be a name of letters, digits and -_."))
}

/// Checks the URL of a service, and returns it without a closing slash. It then has no place for a secret.
pub(crate) fn endpoint(source: &str, url: &str) -> Result<String, SettingsError> {
    let is_valid = |url: Uri| {
        url.authority().is_some_and(|it| {
            !it.host().is_empty() && (it.port().is_some() || it.as_str() == it.host())
        })
    };
    let has_scheme = url.starts_with("https://") || url.starts_with("http://");
    if has_scheme && !url.contains(['@', '?', '#']) && url.parse().is_ok_and(is_valid) {
        return Ok(url.trim_end_matches('/').to_owned());
    }

    Err(SettingsError(format!(
        "{source} must be a URL like https://host:port, without a user or a query"
    )))
}

impl fmt::Display for BucketSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.store {
            Store::S3 => "s3://",
            Store::Gcs => "gs://",
            Store::Azure => "az://",
            Store::Directory => "",
        };

        let separator = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "{scheme}{}{separator}{}", self.name, self.prefix)
    }
}

/// Leaves out the secrets.
impl fmt::Debug for BucketSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BucketSettings({self})")
    }
}
