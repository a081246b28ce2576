//! What a caller sends in the header `Authorization`.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::Value;

use crate::content::digest;

#[derive(Clone)]
pub(crate) enum Credentials {
    Password { user: String, password: String },
    Token(String),
}

impl Credentials {
    /// Reads the value of the header. `None` if it is malformed, or has another scheme than `Basic` and `Bearer`.
    pub(super) fn parse(header: &[u8]) -> Option<Self> {
        let (scheme, rest) = str::from_utf8(header).ok()?.trim().split_once(' ')?;
        if scheme.eq_ignore_ascii_case("Bearer") {
            return Some(Self::Token(rest.trim().to_owned()));
        }

        if !scheme.eq_ignore_ascii_case("Basic") {
            return None;
        }

        let decoded = STANDARD.decode(rest.trim()).ok()?;

        // PLAIN separates its fields with NUL.
        let (user, password) = str::from_utf8(&decoded)
            .ok()
            .filter(|text| !text.contains('\0'))?
            .split_once(':')?;

        Some(Self::Password {
            user: user.to_owned(),
            password: password.to_owned(),
        })
    }

    /// The name under which the failures of these credentials are counted. It is short, whatever the caller has sent.
    pub(super) fn guessed_name(&self) -> String {
        match self {
            Self::Password { user, .. } => STANDARD.encode(digest(user.as_bytes())),
            // Many applications may have tokens, which cannot be guessed.
            Self::Token(token) => STANDARD.encode(digest(token.as_bytes())),
        }
    }

    /// The claims of a JWT. They are true only if the brokers accept the token.
    fn claims(&self) -> Option<Value> {
        let Self::Token(token) = self else {
            return None;
        };

        let claims = URL_SAFE_NO_PAD
            .decode(token.split('.').nth(1)?.trim_end_matches('='))
            .ok()?;
        serde_json::from_slice(&claims).ok()
    }

    /// The claim `sub`.
    pub(super) fn subject(&self) -> Option<String> {
        self.claims()?["sub"].as_str().map(str::to_owned)
    }

    /// The claim `exp`, in milliseconds since the epoch.
    pub(super) fn expiry_ms(&self) -> Option<i64> {
        let seconds = self.claims()?["exp"].as_f64()?;

        #[expect(
            clippy::cast_possible_truncation,
            reason = "the cast saturates, and drops less than a millisecond"
        )]
        Some((seconds * 1000.0) as i64)
    }
}
