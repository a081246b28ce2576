//! The address and the credentials of Amazon S3, and of the stores with its protocol.

use std::net::Ipv4Addr;
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};

use super::credentials::{in_file, missing, printable};
use super::{Build, Client, Plan, no_retries};
use crate::settings::{endpoint, plain_name};
use crate::{BucketSettings, SettingsError, names};

const KEY_SETTINGS: [&str; 3] = [names::AWS_KEY_ID, names::AWS_SECRET, names::AWS_TOKEN];
const KEY_VARIABLES: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
];

impl Client for AmazonS3 {
    fn store(&self) -> &dyn ObjectStore {
        self
    }
}

pub(crate) fn plan(settings: &BucketSettings) -> Result<Plan, SettingsError> {
    let variable = |name| settings.variable(name);
    let own_service = settings
        .text(names::S3_ENDPOINT)
        .or(variable("AWS_ENDPOINT_URL_S3"))
        .or(variable("AWS_ENDPOINT_URL"));

    let region = settings
        .text(names::S3_REGION)
        .or(variable("AWS_REGION"))
        .or(variable("AWS_DEFAULT_REGION"));
    let region = region
        .or(own_service.and(Some("us-east-1")))
        .ok_or_else(|| {
            SettingsError::about(
                names::S3_REGION,
                format!("is missing: set it, or rsm.config.{}", names::S3_ENDPOINT),
            )
        })?;

    let region = plain_name(names::S3_REGION, region)?;
    let domain = format!(
        "{region}.amazonaws.com{}",
        if region.starts_with("cn-") { ".cn" } else { "" }
    );
    let service = endpoint(
        "AWS_ENDPOINT_URL",
        own_service.unwrap_or(&format!("https://s3.{domain}")),
    )?;
    let host = service.split(['/', ':']).nth(3).unwrap_or_default();

    // An address has no subdomains, and Amazon's certificates do not cover a bucket with dots in its name.
    let has_path_style = host.starts_with('[')
        || host.parse::<Ipv4Addr>().is_ok()
        || settings
            .switch(names::S3_PATH_STYLE)
            .unwrap_or(own_service.is_some() || settings.name.contains('.'));
    let url = if has_path_style {
        service
    } else {
        service.replacen("://", &format!("://{}.", settings.name), 1)
    };

    // The signature covers the host without a default port.
    let url = url
        .strip_suffix(if url.starts_with("https") {
            ":443"
        } else {
            ":80"
        })
        .unwrap_or(&url)
        .to_owned();

    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&settings.name)
        .with_region(region)
        .with_endpoint(&url)
        .with_virtual_hosted_style_request(!has_path_style)
        .with_config(
            Key::StsEndpoint,
            variable("AWS_ENDPOINT_URL_STS").unwrap_or(&format!("https://sts.{domain}")),
        )
        .with_retry(no_retries())
        // SHA-256 would cost more than all the rest of an upload. The signature covers the CRC.
        .with_unsigned_payload(true);

    if settings.sends_checksums() {
        builder = builder.with_checksum_algorithm(Checksum::CRC64NVME);
    }

    let (builder, file) = with_credentials(builder, settings)?;
    let profile = variable("AWS_PROFILE").unwrap_or("default").to_owned();
    let build: Build = Box::new(move |transport, text| {
        let mut builder = builder.clone().with_http_connector(transport);

        if let Some(text) = text {
            let key = KEY_SETTINGS.map(|name| in_file(text, &profile, name));
            builder = with_key(builder, key.each_ref().map(Option::as_deref))?;
        }

        Ok(Arc::new(
            builder
                .build()
                .map_err(|error| SettingsError(error.to_string()))?,
        ))
    });

    Ok(Plan {
        endpoint: url,
        file: file.map(str::to_owned),
        build,
    })
}

/// Adds the credentials, or returns their file. A builder without any would ask the instance metadata service.
fn with_credentials(
    builder: AmazonS3Builder,
    settings: &BucketSettings,
) -> Result<(AmazonS3Builder, Option<&str>), SettingsError> {
    let has = |name| settings.variable(name).is_some();
    let variables = if settings.text(names::AWS_KEY_ID).is_some() {
        return Ok((
            with_key(builder, KEY_SETTINGS.map(|name| settings.text(name)))?,
            None,
        ));
    } else if let Some(file) = settings.text(names::AWS_FILE) {
        return Ok((builder, Some(file)));
    } else if settings.asks_instance() {
        [
            (
                Key::ContainerCredentialsRelativeUri,
                "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            ),
            (
                Key::ContainerCredentialsFullUri,
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            ),
            (
                Key::ContainerAuthorizationTokenFile,
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            ),
        ]
    } else if KEY_VARIABLES.into_iter().any(has) {
        return Ok((
            with_key(builder, KEY_VARIABLES.map(|name| settings.variable(name)))?,
            None,
        ));
    } else if has("AWS_WEB_IDENTITY_TOKEN_FILE") && has("AWS_ROLE_ARN") {
        [
            (Key::WebIdentityTokenFile, "AWS_WEB_IDENTITY_TOKEN_FILE"),
            (Key::RoleArn, "AWS_ROLE_ARN"),
            (Key::RoleSessionName, "AWS_ROLE_SESSION_NAME"),
        ]
    } else if let Some(file) = settings.variable("AWS_SHARED_CREDENTIALS_FILE") {
        return Ok((builder, Some(file)));
    } else {
        return Err(missing(&[names::AWS_KEY_ID, names::AWS_FILE]));
    };

    let values = variables
        .into_iter()
        .filter_map(|(key, name)| Some((key, settings.variable(name)?)));
    Ok((
        values.fold(builder, |builder, (key, value)| {
            builder.with_config(key, value)
        }),
        None,
    ))
}

fn with_key(
    builder: AmazonS3Builder,
    key: [Option<&str>; 3],
) -> Result<AmazonS3Builder, SettingsError> {
    let [Some(id), Some(secret), token] = key else {
        return Err(SettingsError(
            "S3 needs both an access key id and a secret access key".to_owned(),
        ));
    };

    let builder = builder
        .with_access_key_id(printable("access key id", id)?)
        .with_secret_access_key(secret);
    Ok(match token {
        Some(token) => builder.with_token(printable("session token", token)?),
        None => builder,
    })
}
