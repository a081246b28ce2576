//! The address, the credentials and the checksums of Google Cloud Storage.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use crc_fast::CrcAlgorithm;
use hyper::Request;
use object_store::client::HttpRequestBody;
use object_store::gcp::{GcpCredential, GoogleCloudStorage, GoogleCloudStorageBuilder};
use object_store::{CredentialProvider, ObjectStore};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::credentials::{missing, printable};
use super::transport::{Checksum, Transport};
use super::{Build, Client, Plan, no_retries};
use crate::{BucketSettings, SettingsError, names};

const TOKEN_URL: &str =
    "http://metadata.google.internal/computeMetadata/v1/instance/service-accounts/default/token";

impl Client for GoogleCloudStorage {
    fn store(&self) -> &dyn ObjectStore {
        self
    }

    fn checksum(&self, bytes: &[u8]) -> Option<Checksum> {
        let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32;
        let value = format!("crc32c={}", BASE64_STANDARD.encode(crc.to_be_bytes()));
        Some(Checksum {
            header: "x-goog-hash",
            value,
            key: None,
        })
    }
}

pub(crate) fn plan(settings: &BucketSettings) -> Result<Plan, SettingsError> {
    let endpoint = settings
        .text(names::GCS_ENDPOINT)
        .unwrap_or("https://storage.googleapis.com")
        .trim_end_matches('/');
    let json = settings.text(names::GCS_JSON).map(str::to_owned);
    let mut file = settings.text(names::GCS_FILE);
    if json.is_none() && file.is_none() && !settings.asks_instance() {
        let default = if settings.switch(names::GCS_DEFAULT) == Some(false) {
            None
        } else {
            settings.variable("GOOGLE_APPLICATION_CREDENTIALS")
        };
        file = Some(default.ok_or_else(|| missing(&[names::GCS_FILE, names::GCS_JSON]))?);
    }

    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&settings.name)
        .with_base_url(endpoint)
        .with_retry(no_retries())
        // The answer to a batch does not tell a missing bucket from missing objects.
        .with_disable_bulk_delete(true);

    let build: Build = Box::new(move |transport, text| {
        let mut builder = builder.clone().with_http_connector(transport.clone());

        if let Some(text) = text.or(json.as_deref()) {
            let fields: serde_json::Value = serde_json::from_str(text).map_err(|_| malformed())?;
            builder = match fields["access_token"].as_str() {
                Some(token) => builder.with_bearer_token(printable("access token", token)?),
                None => builder.with_service_account_key(text),
            };
        } else {
            builder = builder.with_credentials(Arc::new(MachineIdentity {
                transport,
                token: Mutex::default(),
            }));
        }

        Ok(Arc::new(builder.build().map_err(|_| malformed())?))
    });

    Ok(Plan {
        endpoint: endpoint.to_owned(),
        file: file.map(str::to_owned),
        build,
    })
}

/// The error for malformed credentials. The error of a parser could quote the secret.
fn malformed() -> SettingsError {
    SettingsError(
        "Google's credentials must be JSON with the key of a service account, or an access_token"
            .to_owned(),
    )
}

/// The tokens of the instance metadata service. `object_store` would prefer a person's login in the home directory.
#[derive(Debug)]
struct MachineIdentity {
    transport: Transport,
    /// The token, with the time of its renewal.
    token: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

impl MachineIdentity {
    async fn token(&self) -> Result<Arc<GcpCredential>, Box<dyn std::error::Error + Send + Sync>> {
        let mut kept = self.token.lock().await;
        if let Some((token, _)) = kept
            .as_ref()
            .filter(|(_, renewal)| Instant::now() < *renewal)
        {
            return Ok(Arc::clone(token));
        }

        let request = Request::get(TOKEN_URL)
            .header("metadata-flavor", "Google")
            .body(HttpRequestBody::empty())?;
        let fields: serde_json::Value =
            serde_json::from_slice(self.transport.send(request).await?.body())?;
        let issued = fields["access_token"]
            .as_str()
            .zip(fields["expires_in"].as_u64());
        let (token, seconds) =
            issued.ok_or("the instance metadata service answers without a token")?;
        let token = Arc::new(GcpCredential {
            bearer: printable("access token", token)?,
        });

        let lifetime = Duration::from_secs(seconds).min(Duration::from_hours(1));
        *kept = Some((Arc::clone(&token), Instant::now() + lifetime / 2));
        Ok(token)
    }
}

#[async_trait]
impl CredentialProvider for MachineIdentity {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        self.token()
            .await
            .map_err(|source| object_store::Error::Generic {
                store: "GCS",
                source,
            })
    }
}
