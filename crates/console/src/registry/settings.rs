//! Reads the addresses and the credentials of a schema registry from properties.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dohle_http::{ClientSettings, HttpClient};
use dohle_network::Connect;
use dohle_seams::Offload;
use dohle_tls::ClientTls;
use hyper::Uri;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;

use super::Server;

const PREFIX: &str = "schema.registry.";
/// The time limit for connecting. A page waits for the connection, so the time is short.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const TLS_SETTINGS: [&str; 11] = [
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
];

/// Why the settings of a schema registry cannot be used. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// A URL is malformed.
    #[error(
        "the URL of the schema registry must look like http://host:8081 or https://host/path, without a query"
    )]
    InvalidUrl,
    /// The credentials for basic authentication have no colon.
    #[error("{PREFIX}basic.auth.user.info must be USER:PASSWORD")]
    InvalidUserInfo,
    /// The token cannot be sent in a header.
    #[error("{PREFIX}bearer.auth.token contains a control character")]
    InvalidToken,
    /// There are two kinds of credentials.
    #[error("set either {PREFIX}basic.auth.user.info or {PREFIX}bearer.auth.token, not both")]
    ConflictingCredentials,
    /// The credentials would reach another machine without encryption.
    #[error(
        "its password or token would cross the network in the clear. Use https:// in console.{PREFIX}url, or accept the \
         risk with console.allow.plaintext=true"
    )]
    Unprotected,
    /// The settings for TLS or for a proxy cannot be used.
    #[error("the schema registry cannot be used: {0}")]
    Connection(#[from] dohle_http::SettingsError),
}

/// The servers in `schema.registry.url`.
pub(super) fn servers(
    property: &dyn Fn(&str) -> Option<String>,
    network: &Arc<dyn Connect>,
    offload: &Arc<dyn Offload>,
) -> Result<Vec<Server>, SettingsError> {
    let prefixed =
        |name: &str| property(&format!("{PREFIX}{name}")).map(|text| text.trim().to_owned());
    let credential = |name: &str| {
        prefixed(name)
            .or_else(|| property(name))
            .filter(|text| !text.trim().is_empty())
    };
    let authorization = match (
        credential("basic.auth.user.info"),
        credential("bearer.auth.token"),
    ) {
        (Some(_), Some(_)) => return Err(SettingsError::ConflictingCredentials),
        (Some(user_info), None) if !user_info.contains(':') => {
            return Err(SettingsError::InvalidUserInfo);
        }
        (Some(user_info), None) => Some(basic(user_info.trim().as_bytes())),
        (None, Some(token)) if HeaderValue::from_str(token.trim()).is_err() => {
            return Err(SettingsError::InvalidToken);
        }
        (None, token) => token.map(|token| format!("Bearer {}", token.trim())),
    };

    let tls: HashMap<&str, String> = TLS_SETTINGS
        .into_iter()
        .filter_map(|name| Some((name, prefixed(name)?)))
        .collect();
    let server = |text: &str| {
        let (url, user_info) = split_url(text).ok_or(SettingsError::InvalidUrl)?;
        let settings = ClientSettings::new(
            &url,
            &|name| tls.get(name).map(String::as_str),
            CONNECT_TIMEOUT,
        )?;
        let client = HttpClient::new(settings, Arc::clone(network), Arc::clone(offload));

        Ok(Server {
            url,
            client,
            authorization: authorization
                .clone()
                .or_else(|| user_info.as_deref().map(basic)),
        })
    };

    prefixed("url")
        .unwrap_or_default()
        .split(',')
        .map(str::trim)
        .filter(|text| !text.is_empty())
        .map(server)
        .collect()
}

/// The server of the same process.
pub(super) fn own_server(
    url: &str,
    tls: Option<ClientTls>,
    network: &Arc<dyn Connect>,
    offload: &Arc<dyn Offload>,
) -> Result<Server, SettingsError> {
    let settings = ClientSettings::of_own_server(tls, CONNECT_TIMEOUT);
    let client = HttpClient::new(settings, Arc::clone(network), Arc::clone(offload));
    Ok(Server {
        url: url.parse().map_err(|_| SettingsError::InvalidUrl)?,
        client,
        authorization: None,
    })
}

fn basic(user_info: &[u8]) -> String {
    format!("Basic {}", STANDARD.encode(user_info))
}

/// A URL without its user and password, and these.
fn split_url(text: &str) -> Option<(Uri, Option<Vec<u8>>)> {
    let url: Uri = text.parse().ok()?;
    let scheme = url
        .scheme_str()
        .filter(|scheme| matches!(*scheme, "http" | "https") && url.query().is_none())?;
    let authority = url.authority()?.as_str();
    let (user_info, address) = authority
        .rsplit_once('@')
        .map_or((None, authority), |(user, rest)| (Some(user), rest));

    // The parser mistakes a URL with an invalid port for one without a port.
    let has_valid_address = url
        .host()
        .is_some_and(|host| !host.is_empty() && (host == address || url.port().is_some()));
    if !has_valid_address {
        return None;
    }

    let url = format!("{scheme}://{address}{}", url.path()).parse().ok()?;

    Some((
        url,
        user_info.map(|text| percent_decode_str(text).collect()),
    ))
}
