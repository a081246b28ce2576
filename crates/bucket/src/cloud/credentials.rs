//! Reads credentials from a file, and follows its changes.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dohle_seams::{Disk, Offload, OffloadExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::transport::Transport;
use super::{Client, Plan};
use crate::{SettingsError, names};

const READ_INTERVAL: Duration = Duration::from_secs(10);
const READ_TIME_MAX: Duration = Duration::from_secs(5);

/// The client with the latest credentials that were well-formed.
pub(super) struct CurrentClient {
    plan: Plan,
    transport: Transport,
    disk: Arc<dyn Disk>,
    offload: Arc<dyn Offload>,
    client: Mutex<Arc<dyn Client>>,
    /// When the file was last read, and what has come of it.
    last_read: tokio::sync::Mutex<(Instant, Content)>,
}

type Content = Result<Option<String>, SettingsError>;

impl CurrentClient {
    pub(super) fn new(
        plan: Plan,
        transport: Transport,
        disk: Arc<dyn Disk>,
        offload: Arc<dyn Offload>,
    ) -> Result<Self, SettingsError> {
        let content = plan
            .file
            .as_ref()
            .map_or(Ok(None), |file| content(disk.read_to_end(Path::new(file))));
        let client = Mutex::new(build(&plan, &transport, content.clone())?);

        Ok(Self {
            plan,
            transport,
            disk,
            offload,
            client,
            last_read: (Instant::now(), content).into(),
        })
    }

    pub(super) async fn get(&self) -> Arc<dyn Client> {
        if let Some(file) = &self.plan.file {
            self.follow(file.clone()).await;
        }
        Arc::clone(&self.client.lock())
    }

    async fn follow(&self, file: String) {
        let (time, last_content) = &mut *self.last_read.lock().await;
        if time.elapsed() < READ_INTERVAL {
            return;
        }

        let disk = Arc::clone(&self.disk);
        let read = timeout(
            READ_TIME_MAX,
            self.offload.run(move || disk.read_to_end(Path::new(&file))),
        )
        .await;
        let content = content(
            read.unwrap_or_else(|elapsed| Err(elapsed.into()))
                .map_err(dohle_seams::remove_path),
        );
        if content != *last_content {
            match build(&self.plan, &self.transport, content.clone()) {
                Ok(client) => *self.client.lock() = client,
                Err(error) => tracing::warn!("{error}; the earlier credentials stay in use"),
            }
        }

        *time = Instant::now();
        *last_content = content;
    }
}

fn content(read: io::Result<Vec<u8>>) -> Content {
    let bytes = read.map_err(|error| SettingsError(error.to_string()))?;
    Ok(Some(
        String::from_utf8_lossy(&bytes)
            .trim_start_matches('\u{feff}')
            .to_owned(),
    ))
}

fn build(
    plan: &Plan,
    transport: &Transport,
    content: Content,
) -> Result<Arc<dyn Client>, SettingsError> {
    content
        .and_then(|text| (plan.build)(transport.clone(), text.as_deref()))
        .map_err(|error| match &plan.file {
            Some(file) => SettingsError(format!(
                "cannot use the bucket's credentials in {file}: {error}"
            )),
            None => error,
        })
}

/// Finds a setting in a properties file, with or without `rsm.config.storage.`. AWS' own files have the same names
/// with underscores, in a section for each profile.
pub(super) fn in_file(text: &str, profile: &str, setting: &str) -> Option<String> {
    let mut section = profile;
    let mut found = None;
    for line in text.lines().map(str::trim) {
        if line.starts_with('[') {
            section = line.trim_matches(['[', ']', ' ']);
        } else if let Some((name, value)) = line.split_once('=') {
            let name = name
                .trim_end()
                .trim_start_matches("rsm.config.")
                .trim_start_matches("storage.");
            if section == profile && format!("storage.{}", name.replace('_', ".")) == setting {
                found = Some(
                    unquoted(value.trim_start())
                        .replace("\\=", "=")
                        .replace("\\:", ":"),
                );
            }
        }
    }

    found.filter(|value| !value.is_empty())
}

/// Removes the quotes around a value. No credential has quotes, but files that were written for a shell do.
fn unquoted(value: &str) -> &str {
    ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote))
        .unwrap_or(value)
}

/// Checks that a credential is printable. `object_store` panics if a credential does not fit into a header.
pub(super) fn printable(what: &str, value: &str) -> Result<String, SettingsError> {
    if value.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(value.to_owned());
    }
    Err(SettingsError(format!(
        "the {what} of the bucket must be ASCII, without spaces or line breaks"
    )))
}

pub(super) fn missing(choices: &[&str]) -> SettingsError {
    SettingsError(format!(
        "the bucket has no credentials: set rsm.config.{}, or rsm.config.{}=true for the identity of this machine",
        choices.join(" or rsm.config."),
        names::INSTANCE_METADATA
    ))
}
