//! The server's side of a login. It needs the keytab, but never the KDC.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dohle_seams::{Offload, OffloadExt};

use crate::error::{AcceptError, KerberosError, TokenError};
use crate::keytab::Keytab;
use crate::library::{Context, GssError};
use crate::principal_rules::{PrincipalRules, RULES};
use crate::settings::Settings;
use crate::{NO_SECURITY_LAYER, PROTOCOL_ERRORS, java_options};

/// The number of first tokens that a listener checks at the same time.
const THREADS_MAX: usize = 4;
/// The errors of RFC 4120 after which Kafka lets a client try again: the client or its ticket is not valid yet, or the
/// token is a replay.
const TRANSIENT_ERRORS: [i32; 3] = [
    PROTOCOL_ERRORS + 21,
    PROTOCOL_ERRORS + 33,
    PROTOCOL_ERRORS + 34,
];
/// The values of `errno`, as for a replay cache on a full disk.
const SYSTEM_ERRORS: Range<i32> = 1..4096;

/// Checks the tickets of the clients of a listener.
#[derive(Debug)]
pub struct Acceptor {
    service: Arc<Service>,
    rules: PrincipalRules,
    pool: Arc<dyn Offload>,
}

/// What the threads of a listener share.
#[derive(Debug)]
struct Service {
    keytab: Keytab,
    /// Whether a fault of this node has been logged since the last valid ticket. Clients try again many times a
    /// second.
    has_warned: AtomicBool,
}

/// A login whose client has shown a valid ticket.
#[derive(Debug)]
pub struct AcceptedContext {
    context: Context,
    principal: String,
    has_offered: bool,
}

/// The result of a valid token.
#[derive(Debug)]
pub enum Step {
    /// The client must answer this token.
    Challenge(Vec<u8>, AcceptedContext),
    /// The login is complete, and the client has this short name.
    Complete(String),
}

impl Acceptor {
    /// Reads the settings, loads the library and checks the keytab. Blocks.
    ///
    /// # Errors
    /// If no client could log in with the settings.
    pub fn new(settings: &Settings<'_>, offload: &dyn Offload) -> Result<Self, KerberosError> {
        let options = settings.module_options()?;
        let Some((keytab, principal)) = options.keytab.zip(options.principal) else {
            return Err(KerberosError::NoKeytab);
        };

        let library = java_options::library()?;
        let keytab = Keytab::new(
            library,
            &keytab,
            Some(principal.as_str()).filter(|principal| *principal != "*"),
        )?;
        keytab.keys()?;

        let service = Arc::new(Service {
            keytab,
            has_warned: AtomicBool::new(false),
        });
        let rules = (settings.property)(RULES).unwrap_or_else(|| "DEFAULT".to_owned());
        let rules = PrincipalRules::parse(&rules, library.default_realm().as_deref())?;

        Ok(Self {
            service,
            rules,
            pool: offload.pool("kerberos-accept", THREADS_MAX),
        })
    }

    /// Checks the next token of a client. `accepted` is `None` for its first one.
    ///
    /// # Errors
    /// If the login has failed.
    pub async fn evaluate(
        &self,
        accepted: Option<AcceptedContext>,
        token: &[u8],
    ) -> Result<Step, AcceptError> {
        match accepted {
            None => {
                let service = Arc::clone(&self.service);
                let token = token.to_vec();
                let (context, principal, proof) =
                    self.pool.run(move || service.accept(&token)).await?;
                let accepted = AcceptedContext {
                    context,
                    principal,
                    has_offered: false,
                };

                // A client that has asked for the proof acknowledges it with an empty token.
                if proof.is_empty() {
                    accepted.offer()
                } else {
                    Ok(Step::Challenge(proof, accepted))
                }
            }
            Some(accepted) if !accepted.has_offered => accepted.offer(),
            Some(AcceptedContext {
                mut context,
                principal,
                ..
            }) => {
                // The identity that the client asks for follows. As in Kafka, it gets its own.
                match context.unwrap_token(token)?[..] {
                    [layers, _, _, _, ..] if layers & !NO_SECURITY_LAYER[0] == 0 => {}
                    _ => return Err(AcceptError::Invalid(TokenError::SecurityLayer(principal))),
                }

                self.rules
                    .short_name(&principal)
                    .map(Step::Complete)
                    .map_err(AcceptError::Unmapped)
            }
        }
    }
}

impl Service {
    /// Like [`Context::accept`]. Clients give up after a refusal, so a fault of this node must not look like one.
    /// Blocks.
    fn accept(&self, token: &[u8]) -> Result<(Context, String, Vec<u8>), AcceptError> {
        let reason = match self.keytab.keys().map(|keys| Context::accept(&keys, token)) {
            Ok(Ok(accepted)) => {
                self.has_warned.store(false, Ordering::Relaxed);
                return Ok(accepted);
            }
            Ok(Err(error)) if SYSTEM_ERRORS.contains(&error.code) => TokenError::System(error),
            Ok(Err(error)) => return Err(error.into()),
            Err(fault) => TokenError::Keytab(fault),
        };

        if !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(reason = reason.to_string(), "cannot check Kerberos logins");
        }

        Err(AcceptError::Transient(reason))
    }
}

impl AcceptedContext {
    fn offer(mut self) -> Result<Step, AcceptError> {
        let offer = self.context.wrap(&NO_SECURITY_LAYER)?;
        Ok(Step::Challenge(
            offer,
            Self {
                has_offered: true,
                ..self
            },
        ))
    }
}

impl From<GssError> for AcceptError {
    fn from(error: GssError) -> Self {
        match TRANSIENT_ERRORS.contains(&error.code) {
            true => Self::Transient(TokenError::Refused(error)),
            false => Self::Invalid(TokenError::Refused(error)),
        }
    }
}
