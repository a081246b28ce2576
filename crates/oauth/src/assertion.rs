//! The JSON Web Tokens with which a client proves to its provider who it is, instead of with a secret (RFC 7523;
//! KIP-1139, KIP-1258).
//!
//! Files are read for each request, so that another program can replace them.

use std::path::{Path, PathBuf};

use dohle_seams::{Environment, OffloadExt as _, RandomnessExt as _};
use dohle_tls::SigningKey;
use serde_json::{Map, Value, json};

use crate::endpoint::read_text;
use crate::error::{AssertionError, FetchError, SettingsError};
use crate::jwt::{self, Jwt};
use crate::settings::Settings;

const PREFIX: &str = "sasl.oauthbearer.assertion.";
pub(crate) const FILE: &str = "sasl.oauthbearer.assertion.file";
pub(crate) const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
pub(crate) const ISSUER: &str = "sasl.oauthbearer.assertion.claim.iss";

/// Where the assertions of a client come from.
pub(crate) enum AssertionSource {
    /// Another program has signed the assertion, such as Kubernetes for a service account.
    File(PathBuf),
    Key(Signer),
}

#[derive(Clone, Copy)]
enum Algorithm {
    Rs256,
    Es256,
}

/// Makes assertions with a private key.
pub(crate) struct Signer {
    algorithm: Algorithm,
    key_file: PathBuf,
    passphrase: Option<String>,
    /// The claims `aud`, `iss` and `sub`, as far as the settings have them.
    claims: Map<String, Value>,
    template_file: Option<PathBuf>,
    valid_seconds: u32,
    backdated_seconds: u32,
    includes_id: bool,
}

impl AssertionSource {
    /// Returns `None` if the settings name neither an assertion nor a key. As in Kafka, an assertion takes precedence.
    pub(crate) fn new(settings: &Settings<'_>) -> Result<Option<Self>, SettingsError> {
        match (settings.text(FILE), Signer::new(settings)?) {
            (Some(path), signer) => {
                if signer.is_some() {
                    tracing::warn!("{KEY_FILE} has no effect, because {FILE} is set");
                }

                Ok(Some(Self::File(path.into())))
            }
            (None, signer) => Ok(signer.map(Self::Key)),
        }
    }

    /// The assertion for one request.
    pub(crate) async fn assertion(
        &self,
        environment: &Environment,
    ) -> Result<String, AssertionError> {
        match self {
            Self::File(path) => {
                let text = read(environment, path).await?;
                let is_jwt = Jwt::parse(&text).is_some();
                if is_jwt {
                    Ok(text)
                } else {
                    Err(failure(path, FetchError::NoJwt))
                }
            }
            Self::Key(signer) => signer.assertion(environment).await,
        }
    }
}

impl Signer {
    /// Checks all settings, also if there is no key.
    fn new(settings: &Settings<'_>) -> Result<Option<Self>, SettingsError> {
        let text = |name: &str| settings.text(&format!("{PREFIX}{name}"));
        let invalid = |name: &str, value| SettingsError::InvalidValue {
            name: format!("{PREFIX}{name}"),
            value,
        };
        let seconds = |name: &str, default: u32, max: u32| {
            let seconds = settings.number(&format!("{PREFIX}{name}"), default)?;
            if seconds <= max {
                Ok(seconds)
            } else {
                Err(invalid(name, seconds.to_string()))
            }
        };

        let algorithm = match text("algorithm") {
            Some(name) if name.eq_ignore_ascii_case("ES256") => Algorithm::Es256,
            Some(name) if !name.eq_ignore_ascii_case("RS256") => {
                return Err(invalid("algorithm", name));
            }
            _ => Algorithm::Rs256,
        };

        let claim = |name: &str| {
            Some((
                name.to_owned(),
                Value::from(text(&format!("claim.{name}"))?),
            ))
        };

        let claims = ["aud", "iss", "sub"]
            .into_iter()
            .filter_map(claim)
            .collect();
        let valid_seconds = seconds("claim.exp.seconds", 300, 86_400)?;
        let backdated_seconds = seconds("claim.nbf.seconds", 60, 3600)?;
        let includes_id = settings.flag(&format!("{PREFIX}claim.jti.include"))?;
        let passphrase = text("private.key.passphrase");
        let template_file = text("template.file").map(PathBuf::from);

        Ok(settings.text(KEY_FILE).map(|key_file| Self {
            algorithm,
            key_file: key_file.into(),
            passphrase,
            claims,
            template_file,
            valid_seconds,
            backdated_seconds,
            includes_id,
        }))
    }

    /// As in Kafka, the template replaces claims of the settings, but neither the algorithm nor the times.
    async fn assertion(&self, environment: &Environment) -> Result<String, AssertionError> {
        let mut header = Map::new();
        let mut claims = self.claims.clone();

        if let Some(path) = &self.template_file {
            let template = parse_template(&read(environment, path).await?)
                .map_err(|error| failure(path, error))?;
            header = template.header;
            claims.extend(template.payload);
        }

        let mut header = Value::Object(header);
        let mut claims = Value::Object(claims);
        header["typ"] = json!("JWT");
        header["alg"] = json!(self.algorithm.name());

        let now = environment.clock.now_ms() / 1000;
        claims["iat"] = now.into();
        claims["exp"] = (now + i64::from(self.valid_seconds)).into();
        claims["nbf"] = (now - i64::from(self.backdated_seconds)).into();

        if self.includes_id {
            claims["jti"] = environment.randomness.uuid().to_string().into();
        }

        let signed = format!(
            "{}.{}",
            jwt::encode(header.to_string()),
            jwt::encode(claims.to_string())
        );

        let pem = read(environment, &self.key_file).await?;
        let algorithm = self.algorithm;
        let passphrase = self.passphrase.clone();
        let signing = environment.offload.run(move || {
            let key = SigningKey::from_pem(&pem, passphrase.as_deref())?;
            let signature = match algorithm {
                Algorithm::Rs256 => key.sign_rs256(signed.as_bytes()),
                Algorithm::Es256 => key.sign_es256(signed.as_bytes()),
            };
            signature.map(|signature| format!("{signed}.{}", jwt::encode(signature)))
        });

        signing
            .await
            .map_err(|error| failure(&self.key_file, error.into()))
    }
}

impl Algorithm {
    fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Es256 => "ES256",
        }
    }
}

/// Further fields of an assertion.
struct Template {
    header: Map<String, Value>,
    payload: Map<String, Value>,
}

fn parse_template(text: &str) -> Result<Template, FetchError> {
    let mut parts: Map<String, Value> =
        serde_json::from_str(text).map_err(FetchError::TemplateNotJson)?;
    let mut part = |name: &str| match parts.remove(name) {
        Some(Value::Object(fields)) => Ok(fields),
        None | Some(Value::Null) => Ok(Map::new()),
        Some(_) => Err(FetchError::InvalidTemplatePart(name.to_owned())),
    };
    let template = Template {
        header: part("header")?,
        payload: part("payload")?,
    };

    // Claims beside the two parts would be missing from the assertion without a sign.
    parts.keys().next().map_or(Ok(template), |other| {
        Err(FetchError::InvalidTemplatePart(other.clone()))
    })
}

async fn read(environment: &Environment, path: &Path) -> Result<String, AssertionError> {
    read_text(environment, path)
        .await
        .map_err(|error| failure(path, error))
}

fn failure(path: &Path, reason: FetchError) -> AssertionError {
    AssertionError {
        path: path.to_owned(),
        reason,
    }
}
