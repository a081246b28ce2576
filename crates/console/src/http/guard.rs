//! Keeps other web sites from using the console through a viewer's browser.

use std::net::{IpAddr, SocketAddr};

use hyper::header::{HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN};
use hyper::{Method, StatusCode};

use super::response::PageError;
use crate::settings::Settings;

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

/// The headers of every response. None of them allows another origin anything.
const PROTECTIONS: [(&str, &str); 6] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, browsers would send `Origin: null` with our own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-frame-options", "DENY"),
    ("cache-control", "no-store"),
];

/// The headers with which proxies name the browser that they act for.
const OF_PROXIES: [&str; 4] = [
    "forwarded",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-real-ip",
];

/// Adds the headers that every response has, unless it has its own value.
pub(super) fn protect(headers: &mut HeaderMap) {
    for (name, value) in PROTECTIONS {
        headers
            .entry(HeaderName::from_static(name))
            .or_insert(HeaderValue::from_static(value));
    }
}

/// The value of a header that occurs exactly once.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    let value = values.next()?;
    if values.next().is_some() {
        return None;
    }

    value.to_str().ok()
}

/// Whether the browser says that a page of another origin has caused the request.
pub(super) fn is_from_elsewhere(headers: &HeaderMap) -> bool {
    matches!(
        header(headers, "sec-fetch-site"),
        Some("cross-site" | "same-site")
    )
}

/// Decides whether a request may be looked at. `local_address` is the one that the browser has connected to.
///
/// # Errors
/// If the host is unknown, or another site has caused anything but a visit.
pub(super) fn check(
    settings: &Settings,
    local_address: IpAddr,
    method: &Method,
    headers: &HeaderMap,
) -> Result<(), PageError> {
    let port = &settings.port;
    // A foreign name that resolves to this machine would make the console part of the foreign site.
    port.check_host(local_address, headers)
        .map_err(|error| PageError::new(StatusCode::MISDIRECTED_REQUEST, error.to_string()))?;

    let authority = header(headers, HOST.as_str())
        .unwrap_or_default()
        .to_ascii_lowercase();
    let is_own = |origin: &str| {
        origin == format!("{}://{authority}", port.scheme())
            || port.proxy().is_some_and(|proxy| origin == proxy.origin)
    };

    let has_own_origin = header(headers, ORIGIN.as_str()).is_some_and(is_own);
    let is_allowed = match *method {
        // Other sites may link to a page, but not start a search with an image.
        Method::GET | Method::HEAD => {
            (has_own_origin || !headers.contains_key(ORIGIN))
                && (!is_from_elsewhere(headers)
                    || header(headers, "sec-fetch-dest") == Some("document"))
        }
        _ => has_own_origin,
    };

    let message = "The header Origin does not name this console. Behind a proxy, console.proxy.url must be the address \
                   in the browser.";

    if is_allowed {
        Ok(())
    } else {
        Err(PageError::new(StatusCode::FORBIDDEN, message))
    }
}

/// Protects a console without a login, which only this machine may reach, from a proxy that nobody has declared. Such a
/// proxy usually replaces the host with that of loopback.
///
/// # Errors
/// If a proxy says that it has forwarded the request.
pub(super) fn check_not_forwarded(headers: &HeaderMap) -> Result<(), PageError> {
    if OF_PROXIES.iter().any(|name| headers.contains_key(*name)) {
        let message = "The console has no login, so it does not answer through a proxy. Its operator can name the \
                       proxy in console.proxy.url.";
        return Err(PageError::new(StatusCode::FORBIDDEN, message));
    }

    Ok(())
}

/// The address from which a proxy has received the request. It appends that to whatever the browser has claimed.
pub(super) fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let last = headers
        .get_all("x-forwarded-for")
        .iter()
        .next_back()?
        .to_str()
        .ok()?
        .rsplit(',')
        .next()?
        .trim();

    last.parse()
        .ok()
        .or_else(|| last.parse().ok().map(|address: SocketAddr| address.ip()))
}
