//! The client's message (RFC 7628): `n,[a=USER],` and pairs such as `auth=Bearer TOKEN`, each followed by the byte 1.

const END: char = '\u{1}';

/// The first message of a login with `token`. Neither it nor an extension may contain the byte 1.
#[must_use]
pub fn encode(token: &str, extensions: &[(String, String)]) -> Vec<u8> {
    let extensions: String = extensions
        .iter()
        .map(|(name, value)| format!("{name}={value}{END}"))
        .collect();
    format!("n,,{END}auth=Bearer {token}{END}{extensions}{END}").into_bytes()
}

/// Returns the token, and the user that the client claims to be, which may be empty. `None` if the message is
/// malformed.
pub(crate) fn decode(message: &[u8]) -> Option<(&str, String)> {
    let mut parts = std::str::from_utf8(message)
        .ok()?
        .strip_suffix(END)?
        .split(END);
    let user = parts.next()?.strip_prefix("n,")?.strip_suffix(',')?;
    let user = if user.is_empty() {
        user
    } else {
        user.strip_prefix("a=")?
    };

    let (scheme, token) = parts
        .find_map(|pair| pair.strip_prefix("auth="))?
        .split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| (token.trim(), user.replace("=2C", ",").replace("=3D", "=")))
}
