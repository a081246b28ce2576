//! Decodes the frames of a login, and encodes the replies.

use bytes::Bytes;
use dohle_network::{CloseReason, Outcome, Response};
use dohle_protocol::header::RequestHeader;
use dohle_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader};
use dohle_security::SaslMechanism;

use super::login::{Failure, Framing, Input, Reply};
use crate::request::response::encode;

/// The first version of SaslHandshake after which tokens are sent in requests.
const TOKEN_REQUESTS_FROM: i16 = 1;
/// Kafka's message.
const ALREADY_AUTHENTICATED: &str =
    "SaslAuthenticate request received after successful authentication";

/// The form of the response to a frame.
#[derive(Clone, Copy, Debug)]
pub(super) enum ResponseForm {
    /// A token without a header. Errors can only close the connection.
    Raw,
    /// Like `Raw`, but the client expects nothing after its last token.
    RawChallenge,
    Message {
        key: ApiKey,
        version: i16,
        correlation_id: i32,
    },
}

impl ResponseForm {
    /// The form of the response to a token of this mechanism.
    pub(super) fn of_mechanism(self, mechanism: SaslMechanism) -> Self {
        match (self, mechanism) {
            (Self::Raw, SaslMechanism::Gssapi) => Self::RawChallenge,
            _ => self,
        }
    }
}

/// Decodes a frame. Every request on a listener with SASL passes here, so those of other APIs are recognized by their
/// key alone.
pub(super) fn decode(frame: &Bytes, framing: Framing) -> (Input, ResponseForm) {
    if framing == Framing::Raw {
        return (Input::Token(frame.clone()), ResponseForm::Raw);
    }

    let key = frame
        .first_chunk()
        .and_then(|key| ApiKey::from_code(i16::from_be_bytes(*key)));
    let Some(key @ (ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)) = key
    else {
        return (Input::OtherRequest, ResponseForm::Raw);
    };

    let mut reader = Reader::new(frame);
    let Ok(RequestHeader {
        api_version: version,
        correlation_id,
        ..
    }) = RequestHeader::decode(&mut reader)
    else {
        return (Input::Malformed("invalid header"), ResponseForm::Raw);
    };

    let body = frame.slice(reader.position()..);
    let input = match key {
        ApiKey::SaslHandshake => handshake(&body, version),
        ApiKey::SaslAuthenticate => {
            token(&body, version).map_or(Input::Malformed("invalid SaslAuthenticate"), Input::Token)
        }
        _ => Input::ApiVersions {
            is_supported_version: version <= ApiVersionsRequest::MAX_VERSION,
        },
    };

    (
        input,
        ResponseForm::Message {
            key,
            version,
            correlation_id,
        },
    )
}

fn handshake(body: &Bytes, version: i16) -> Input {
    if !(SaslHandshakeRequest::MIN_VERSION..=SaslHandshakeRequest::MAX_VERSION).contains(&version) {
        return Input::Malformed("unsupported version of SaslHandshake");
    }
    let Ok(request) = SaslHandshakeRequest::decode(&mut Reader::new(body), version) else {
        return Input::Malformed("invalid SaslHandshake");
    };

    let framing = if version < TOKEN_REQUESTS_FROM {
        Framing::Raw
    } else {
        Framing::Requests
    };

    Input::Handshake {
        mechanism: SaslMechanism::from_name(&request.mechanism),
        framing,
    }
}

/// The token of a SaslAuthenticate request, unless that is malformed.
fn token(body: &Bytes, version: i16) -> Option<Bytes> {
    let supported = SaslAuthenticateRequest::MIN_VERSION..=SaslAuthenticateRequest::MAX_VERSION;
    let version = Some(version).filter(|version| supported.contains(version))?;
    Some(
        SaslAuthenticateRequest::decode(&mut Reader::new(body), version)
            .ok()?
            .auth_bytes,
    )
}

/// Encodes a reply. `enabled` are the mechanisms of the listener, which the response to a handshake lists.
pub(super) fn outcome(reply: Reply, form: ResponseForm, enabled: &[SaslMechanism]) -> Outcome {
    let close = |reason: String| Outcome::Close {
        reason: CloseReason::NotAuthenticated(reason),
    };
    let failure = match &reply {
        Reply::Failed(failure) => Some(failure.to_string()),
        _ => None,
    };

    let (error, error_message, token, lifetime) = match reply {
        Reply::Close(reason) => return close(reason.to_owned()),
        Reply::MechanismAccepted => (ErrorCode::None, None, Vec::new(), None),
        Reply::Challenge(token) => (ErrorCode::None, None, token, None),
        Reply::Authenticated { .. } if matches!(form, ResponseForm::RawChallenge) => {
            return Outcome::NoResponse;
        }
        Reply::Authenticated {
            token, lifetime, ..
        } => (ErrorCode::None, None, token, lifetime),
        Reply::AlreadyAuthenticated => (
            ErrorCode::IllegalSaslState,
            Some(ALREADY_AUTHENTICATED.to_owned()),
            Vec::new(),
            None,
        ),
        Reply::Failed(Failure::UnsupportedMechanism) => {
            (ErrorCode::UnsupportedSaslMechanism, None, Vec::new(), None)
        }
        Reply::Failed(Failure::IllegalState) => {
            (ErrorCode::IllegalSaslState, None, Vec::new(), None)
        }
        Reply::Failed(Failure::Authentication(message)) => (
            ErrorCode::SaslAuthenticationFailed,
            Some(message),
            Vec::new(),
            None,
        ),
    };

    let error_code = error.code();
    let response = match form {
        ResponseForm::Raw | ResponseForm::RawChallenge if error != ErrorCode::None => {
            return close(error_message.unwrap_or_default());
        }
        ResponseForm::Raw | ResponseForm::RawChallenge => {
            let mut writer = Response::writer();
            writer.raw(&token);
            Response::from_writer(writer)
        }
        ResponseForm::Message {
            key: key @ ApiKey::SaslHandshake,
            version,
            correlation_id,
        } => {
            let mechanisms = enabled
                .iter()
                .map(|mechanism| mechanism.name().to_owned())
                .collect();

            encode(
                key,
                version,
                correlation_id,
                &SaslHandshakeResponse {
                    error_code,
                    mechanisms,
                },
            )
        }
        ResponseForm::Message {
            key: key @ ApiKey::SaslAuthenticate,
            version,
            correlation_id,
        } => {
            let response = SaslAuthenticateResponse {
                error_code,
                error_message: error_message.or(SaslAuthenticateResponse::default().error_message),
                auth_bytes: token.into(),
                session_lifetime_ms: lifetime
                    .map_or(0, |it| i64::try_from(it.as_millis()).unwrap_or(i64::MAX)),
            };

            encode(key, version, correlation_id, &response)
        }
        ResponseForm::Message {
            key,
            version,
            correlation_id,
        } => {
            let version = version.clamp(0, ApiVersionsRequest::MAX_VERSION);
            encode(
                key,
                version,
                correlation_id,
                &ApiVersionsResponse {
                    error_code,
                    ..Default::default()
                },
            )
        }
    };

    Outcome::Now(match failure {
        Some(reason) => response.with_failed_login(reason),
        None => response,
    })
}
