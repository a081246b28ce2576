//! The address, the credentials, the checksums and the deletions of Azure Blob Storage.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use crc_fast::CrcAlgorithm;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use hyper::Request;
use hyper::header::AUTHORIZATION;
use object_store::ObjectStore;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureCredential, MicrosoftAzure, MicrosoftAzureBuilder,
    split_sas,
};
use object_store::client::{HttpRequest, HttpRequestBody};
use object_store::path::Path;

use super::credentials::{in_file, missing};
use super::failure::Failure;
use super::transport::{Checksum, Transport};
use super::{Build, Client, Plan, no_retries};
use crate::settings::{endpoint, plain_name};
use crate::{BucketSettings, SettingsError, names};

const PARALLEL_DELETIONS: usize = 10;

struct Azure {
    store: MicrosoftAzure,
    account: String,
    container_url: String,
    key: Option<Arc<SharedKey>>,
    transport: Transport,
}

/// The key of an account, which signs the headers of each request.
pub(super) struct SharedKey {
    account: String,
    credential: AzureCredential,
}

impl SharedKey {
    pub(super) fn sign(&self, request: &mut HttpRequest) -> Result<(), Failure> {
        request.headers_mut().remove(AUTHORIZATION);
        Ok(AzureAuthorizer::new(&self.credential, &self.account).try_authorize(request)?)
    }
}

impl Client for Azure {
    fn store(&self) -> &dyn ObjectStore {
        &self.store
    }

    fn checksum(&self, bytes: &[u8]) -> Option<Checksum> {
        let value = BASE64_STANDARD
            .encode(crc_fast::checksum(CrcAlgorithm::Crc64Nvme, bytes).to_le_bytes());
        Some(Checksum {
            header: "x-ms-content-crc64",
            value,
            key: self.key.clone(),
        })
    }

    /// Deletes objects. `object_store` deletes only in batches, and then does not tell a missing container from missing
    /// objects.
    fn delete(&self, paths: Vec<Path>) -> BoxStream<'_, Result<(), Failure>> {
        let delete = move |path| async move {
            let request = Request::delete(format!("{}/{path}", self.container_url))
                .body(HttpRequestBody::empty());
            let mut request = request.map_err(|error| Failure::Other(error.to_string()))?;
            let credential = self.store.credentials().get_credential().await?;
            AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;

            self.transport.send(request).await.map(drop)
        };

        stream::iter(paths)
            .map(delete)
            .buffer_unordered(PARALLEL_DELETIONS)
            .boxed()
    }
}

/// A field of the connection string.
fn field<'a>(settings: &'a BucketSettings, name: &str) -> Option<&'a str> {
    let mut fields = settings
        .text(names::AZURE_CONNECTION)?
        .split(';')
        .filter_map(|field| field.split_once('='));

    fields
        .find(|(found, _)| found.trim().eq_ignore_ascii_case(name))
        .map(|(_, value)| value.trim())
}

pub(crate) fn plan(settings: &BucketSettings) -> Result<Plan, SettingsError> {
    let value = |setting, name| settings.text(setting).or(field(settings, name));
    let own_url = value(names::AZURE_ENDPOINT, "BlobEndpoint");
    let account = value(names::AZURE_ACCOUNT, "AccountName");
    let account = account.or_else(|| Some(own_url?.split_once("://")?.1.split_once(".blob.")?.0));
    let account =
        account.ok_or_else(|| SettingsError::about(names::AZURE_ACCOUNT, "is missing"))?;
    let account = plain_name(names::AZURE_ACCOUNT, account)?.to_owned();
    let scheme = field(settings, "DefaultEndpointsProtocol").unwrap_or("https");
    let domain = field(settings, "EndpointSuffix").unwrap_or("core.windows.net");
    let url = endpoint(
        "Azure's endpoint",
        own_url.unwrap_or(&format!("{scheme}://{account}.blob.{domain}")),
    )?;
    let container_url = format!("{url}/{}", settings.name);

    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(&account)
        .with_container_name(&settings.name)
        .with_endpoint(url.clone())
        .with_retry(no_retries());

    let secrets = [
        value(names::AZURE_KEY, "AccountKey"),
        value(names::AZURE_SAS, "SharedAccessSignature"),
    ]
    .map(|secret| secret.map(str::to_owned));
    let file = settings.text(names::AZURE_FILE).map(str::to_owned);
    if secrets == [None, None] && file.is_none() {
        builder = with_identity(builder, settings)?;
    }

    let build: Build = Box::new(move |transport, text| {
        let builder = builder.clone().with_http_connector(transport.clone());
        let from_file = text
            .map(|text| [names::AZURE_KEY, names::AZURE_SAS].map(|name| in_file(text, "", name)));
        let (builder, key) = match from_file.as_ref().unwrap_or(&secrets) {
            [Some(key), None] => {
                let decoded = AzureAccessKey::try_new(key)
                    .map_err(|_| malformed("an account key in Base64"))?;
                let shared = SharedKey {
                    account: account.clone(),
                    credential: AzureCredential::AccessKey(decoded),
                };
                (builder.with_access_key(key), Some(Arc::new(shared)))
            }
            [None, Some(token)] => {
                let pairs =
                    split_sas(token).map_err(|_| malformed("a SAS token like sv=...&sig=..."))?;
                (builder.with_sas_authorization(pairs), None)
            }
            [None, None] if text.is_none() => (builder, None),
            _ => return Err(malformed("either azure.account.key or azure.sas.token")),
        };

        let store = builder
            .build()
            .map_err(|error| SettingsError(error.to_string()))?;
        Ok(Arc::new(Azure {
            store,
            account: account.clone(),
            container_url: container_url.clone(),
            key,
            transport,
        }))
    });

    Ok(Plan {
        endpoint: url,
        file,
        build,
    })
}

fn malformed(expected: &str) -> SettingsError {
    SettingsError(format!("Azure needs {expected}"))
}

/// Logs in with Microsoft Entra ID. A builder without credentials would ask the instance metadata service.
fn with_identity(
    mut builder: MicrosoftAzureBuilder,
    settings: &BucketSettings,
) -> Result<MicrosoftAzureBuilder, SettingsError> {
    let [client, tenant, token_file, secret, authority] = [
        "CLIENT_ID",
        "TENANT_ID",
        "FEDERATED_TOKEN_FILE",
        "CLIENT_SECRET",
        "AUTHORITY_HOST",
    ]
    .map(|name| settings.variable(&format!("AZURE_{name}")));

    if let Some(client) = client {
        builder = builder.with_client_id(client);
    }

    if let Some(authority) = authority {
        builder = builder.with_authority_host(endpoint("AZURE_AUTHORITY_HOST", authority)?);
    }

    match (client.and(tenant), token_file, secret) {
        _ if settings.asks_instance() => Ok(builder),
        (Some(tenant), Some(file), _) => Ok(builder
            .with_tenant_id(tenant)
            .with_federated_token_file(file)),
        (Some(tenant), _, Some(secret)) => {
            Ok(builder.with_tenant_id(tenant).with_client_secret(secret))
        }
        _ => Err(missing(&[
            names::AZURE_KEY,
            names::AZURE_SAS,
            names::AZURE_FILE,
        ])),
    }
}
