//! Keeps the provider off plain HTTP where Kafka's own connections have TLS. Whoever reads a request for a token has
//! the client's secret, and whoever changes the keys on their way can sign any token.

use dohle_http::server::is_loopback;
use dohle_security::jaas::JavaOptions;
use hyper::Uri;

use crate::error::SettingsError;
use crate::settings::Settings;
use crate::{token_source, validator};

/// The system property in which Kafka wants all URLs of providers. Here, only those without TLS need it.
pub(crate) const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";

/// Checks the URL from which a listener fetches the provider's keys. It sends nothing.
///
/// # Errors
/// If it leads to another machine over plain HTTP, and `KAFKA_OPTS` does not allow it.
pub fn check_keys_url(settings: &Settings<'_>) -> Result<(), SettingsError> {
    let property = format!("{}.url", validator::KEYS);
    check(&property, &settings.text(&property).unwrap_or_default())
}

/// Checks the value of `sasl.oauthbearer.token.endpoint.url`.
///
/// # Errors
/// As for [`check_keys_url`].
pub fn check_token_url(url: &str) -> Result<(), SettingsError> {
    check(token_source::URL, url.trim())
}

fn check(property: &str, url: &str) -> Result<(), SettingsError> {
    let options = std::env::var("KAFKA_OPTS").unwrap_or_default();
    if is_exposed(url, JavaOptions(&options)) {
        return Err(SettingsError::PlainUrl(property.to_owned()));
    }

    Ok(())
}

fn is_exposed(text: &str, options: JavaOptions<'_>) -> bool {
    let Ok(url) = text.parse::<Uri>() else {
        return false;
    };

    let host = url.host().unwrap_or_default().to_ascii_lowercase();
    let mut allowed = options
        .property(ALLOWED_URLS)
        .unwrap_or_default()
        .split(',');

    url.scheme_str() == Some("http") && !is_loopback(&host) && !allowed.any(|it| it.trim() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_leaves_the_machine_only_for_an_allowed_url() {
        let options = format!("-D{ALLOWED_URLS}=file:/a,http://allowed.example/keys");
        for (url, expected) in [
            ("http://login.example/keys", true),
            ("http://allowed.example/token", true),
            ("http://allowed.example/keys", false),
            ("http://localhost:8080/keys", false),
            ("https://login.example/keys", false),
            ("file:/keys", false),
        ] {
            assert_eq!(is_exposed(url, JavaOptions(&options)), expected, "{url}");
        }
    }
}
