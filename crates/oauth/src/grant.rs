//! The requests with which a client asks its provider for a token.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dohle_seams::Environment;

use crate::assertion::{self, AssertionSource};
use crate::endpoint::Form;
use crate::error::{AssertionError, SettingsError};
use crate::settings::Settings;

const CLIENT: &str = "sasl.oauthbearer.client.credentials.client";
const JWT_BEARER_GRANT: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
const JWT_BEARER_ASSERTION: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

/// What a client presents in exchange for a token.
pub(crate) struct Grant {
    credential: Credential,
    scope: Option<String>,
}

enum Credential {
    /// The header `Authorization` for the grant `client_credentials` (RFC 6749, section 4.4).
    Secret(String),
    /// The same grant, with an assertion instead of the secret (RFC 7523, section 2.2).
    ClientAssertion {
        client_id: Option<String>,
        source: AssertionSource,
    },
    /// The assertion is the grant (RFC 7523, section 2.1).
    JwtBearer(AssertionSource),
}

impl Grant {
    /// The grant of Kafka's `ClientCredentialsJwtRetriever`, which prefers an assertion to a secret.
    pub(crate) fn client_credentials(settings: &Settings<'_>) -> Result<Self, SettingsError> {
        let source = AssertionSource::new(settings)?;
        let has_assertion = [assertion::FILE, assertion::ISSUER]
            .iter()
            .any(|name| settings.text(name).is_some());
        let credential = match source {
            Some(source) if has_assertion => {
                let client_id = settings
                    .text(&format!("{CLIENT}.id"))
                    .or_else(|| settings.option("clientId"));
                Credential::ClientAssertion { client_id, source }
            }
            None if has_assertion => return Err(SettingsError::NoAssertion),
            Some(_) => {
                let secret =
                    basic_authorization(settings).map_err(|_| SettingsError::KeyWithoutIssuer)?;
                tracing::warn!(
                    "{} has no effect without {}",
                    assertion::KEY_FILE,
                    assertion::ISSUER
                );

                Credential::Secret(secret)
            }
            None => Credential::Secret(basic_authorization(settings)?),
        };

        Ok(Self {
            credential,
            scope: scope(settings),
        })
    }

    /// The grant of Kafka's `JwtBearerJwtRetriever`.
    pub(crate) fn jwt_bearer(settings: &Settings<'_>) -> Result<Self, SettingsError> {
        let source = AssertionSource::new(settings)?.ok_or(SettingsError::NoAssertion)?;
        Ok(Self {
            credential: Credential::JwtBearer(source),
            scope: scope(settings),
        })
    }

    /// The content of one request. Providers may refuse an assertion that they have seen before.
    pub(crate) async fn form(&self, environment: &Environment) -> Result<Form, AssertionError> {
        let mut authorization = None;
        let mut grant_type = "client_credentials";
        let mut fields = Vec::new();

        match &self.credential {
            Credential::Secret(header) => authorization = Some(header.clone()),
            Credential::ClientAssertion { client_id, source } => {
                fields.push(("client_assertion_type", JWT_BEARER_ASSERTION.to_owned()));
                fields.push(("client_assertion", source.assertion(environment).await?));
                fields.extend(client_id.clone().map(|id| ("client_id", id)));
            }
            Credential::JwtBearer(source) => {
                grant_type = JWT_BEARER_GRANT;
                fields.push(("assertion", source.assertion(environment).await?));
            }
        }

        fields.extend(self.scope.clone().map(|scope| ("scope", scope)));

        let mut body = form_urlencoded::Serializer::new(String::new());
        body.append_pair("grant_type", grant_type)
            .extend_pairs(fields);
        Ok(Form {
            authorization,
            body: body.finish(),
        })
    }
}

fn scope(settings: &Settings<'_>) -> Option<String> {
    settings
        .text("sasl.oauthbearer.scope")
        .or_else(|| settings.option("scope"))
}

fn basic_authorization(settings: &Settings<'_>) -> Result<String, SettingsError> {
    let is_encoded = settings
        .text("sasl.oauthbearer.header.urlencode")
        .is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let credential = |name: &str, option: &'static str| {
        let property = format!("{CLIENT}.{name}");
        let text = settings
            .text(&property)
            .or_else(|| settings.option(option))
            .ok_or(SettingsError::MissingCredential { property, option })?;

        Ok::<String, SettingsError>(if is_encoded {
            form_urlencoded::byte_serialize(text.as_bytes()).collect()
        } else {
            text
        })
    };

    let account = format!(
        "{}:{}",
        credential("id", "clientId")?,
        credential("secret", "clientSecret")?
    );
    Ok(format!("Basic {}", STANDARD.encode(account)))
}
