//! The client's side of a login, for nodes and tools.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use dohle_seams::{Environment, Offload, OffloadExt};
use dohle_security::login::{ContextError, Exchange, SecurityContext};
use parking_lot::Mutex;

use crate::error::{InitiateError, KerberosError, TicketError};
use crate::host_names::{Resolver as _, SystemResolver, has_domain};
use crate::keytab::Keytab;
use crate::library::{Context, Credential, GssError, Library, Name};
use crate::rejections::Rejections;
use crate::renewal::{Decision, Renewal};
use crate::settings::{Location, ModuleOptions, Settings};
use crate::{NO_SECURITY_LAYER, PROTOCOL_ERRORS, java_options};

/// The number of logins that can wait for the KDC at the same time.
const THREADS_MAX: usize = 4;
/// The error of RFC 4120 for a service that the KDC does not know.
const UNKNOWN_SERVICE: i32 = PROTOCOL_ERRORS + 7;

/// A node has several initiators with the same keys. Each holds this lock while it shows them to the KDC, so that wrong
/// ones count once.
static REJECTIONS: Mutex<Rejections> = Mutex::new(Rejections::NONE);

/// Logs in with the tickets in a cache, or with those that it gets for the keys in a keytab.
#[derive(Debug)]
pub struct Initiator {
    library: &'static Library,
    service: String,
    principal: Option<String>,
    /// The ticket cache, which takes precedence over the keytab, as in Java. Each login reads it again, since other
    /// programs renew it.
    ticket_cache: Option<Location>,
    keytab: Option<Keytab>,
    renewal: Mutex<Renewal<Arc<Credential>>>,
    /// Whether a login has ever got a ticket for a node.
    has_worked: AtomicBool,
    pool: OnceLock<Arc<dyn Offload>>,
}

impl Initiator {
    /// Reads the settings, loads the library and checks the keytab. Blocks, but needs no KDC.
    ///
    /// # Errors
    /// If no login could succeed with them.
    pub fn new(settings: &Settings<'_>) -> Result<Self, KerberosError> {
        let ModuleOptions {
            principal,
            keytab,
            ticket_cache,
        } = settings.module_options()?;

        if ticket_cache.is_none() && (keytab.is_none() || principal.is_none()) {
            return Err(KerberosError::NoCredentials);
        }

        let service = settings.service_name()?;
        let renewal = Mutex::new(Renewal::new(settings)?);
        let library = java_options::library()?;
        let keytab = keytab
            .zip(principal.as_deref())
            .map(|(it, principal)| Keytab::new(library, &it, Some(principal)));
        let keytab = keytab.transpose()?;

        // The ticket cache may do for now, and the keytab may be usable by the time its ticket expires.
        if let Some(Err(error)) = keytab.as_ref().map(Keytab::keys)
            && ticket_cache
                .as_ref()
                .is_none_or(|it| cached(library, it, principal.as_deref()).is_err())
        {
            return Err(error);
        }

        let has_worked = AtomicBool::new(false);
        Ok(Self {
            library,
            service,
            principal,
            ticket_cache,
            keytab,
            renewal,
            has_worked,
            pool: OnceLock::new(),
        })
    }

    /// Begins a login at the node on `host`. May be cancelled.
    ///
    /// # Errors
    /// If there is no ticket for that node.
    pub async fn begin(
        self: &Arc<Self>,
        host: &str,
        environment: &Environment,
    ) -> Result<Exchange, InitiateError> {
        let initiator = Arc::clone(self);
        let host = host.to_owned();
        let own_environment = environment.clone();

        // While the KDC is silent, callers give up faster than the queue moves.
        let caller = Arc::new(());
        let waiting = Arc::downgrade(&caller);
        let work = move || {
            let exchange = (waiting.strong_count() > 0)
                .then(|| initiator.first_token(&host, &own_environment));

            // A caller that has given up knows only that its connection has taken too long.
            if let Some(Err(error)) = &exchange
                && waiting.strong_count() == 0
            {
                tracing::warn!(%error, "a login has waited for the KDC in vain");
            }

            exchange
        };

        let exchange = self.pool(environment).run(work).await;
        drop(caller);
        exchange.expect("the caller has been waiting")
    }

    /// Reports that a node has refused a login, so that new tickets are fetched soon.
    pub fn on_refusal(&self) {
        self.renewal.lock().on_refusal();
    }

    fn pool(&self, environment: &Environment) -> &dyn Offload {
        &**self
            .pool
            .get_or_init(|| environment.offload.pool("kerberos-login", THREADS_MAX))
    }

    fn first_token(
        self: &Arc<Self>,
        host: &str,
        environment: &Environment,
    ) -> Result<Exchange, InitiateError> {
        // As in Java, an outage of the KDC does not end a client that has been running.
        let failure = |error| match self.has_worked.load(Ordering::Relaxed) {
            true => InitiateError::Transient(error),
            false => InitiateError::Fatal(error),
        };
        let tickets = self.tickets(environment).map_err(failure)?;
        let (service, context, token) = self.initiate(&tickets, host).map_err(|error| {
            let is_unknown = error.code == UNKNOWN_SERVICE;
            let reason = TicketError::Service {
                service: self.service.clone(),
                host: host.to_owned(),
                error,
            };

            if is_unknown {
                InitiateError::Fatal(reason)
            } else {
                failure(reason)
            }
        })?;

        self.has_worked.store(true, Ordering::Relaxed);

        let login = Login {
            context,
            tickets,
            service,
            awaited: ExpectedToken::Proof,
        };

        Ok(Exchange::of_security_context(token, Box::new(login)))
    }

    /// Returns the name of the service on `host`, with a context and its first token.
    fn initiate(
        &self,
        tickets: &Credential,
        host: &str,
    ) -> Result<(Name, Context, Vec<u8>), GssError> {
        let at = |service: Name| -> Result<_, GssError> {
            let (context, token) = Context::initiate(tickets, &service)?;
            Ok((service, context, token))
        };
        let is_unknown = |error: &GssError| error.code == UNKNOWN_SERVICE;
        let named = |host: &str| {
            let in_realm = |realm: &str| {
                Name::principal(self.library, &format!("{}/{host}@{realm}", self.service))
            };
            let realm = self.library.realm_of_host(host).unwrap_or_default();
            match at(in_realm(&realm)?) {
                // The library has tried the user's realm and the host's domain. Java takes the default realm.
                Err(error) if is_unknown(&error) && realm.is_empty() => {
                    at(in_realm(&self.library.default_realm().ok_or(error)?)?)
                }
                result => result,
            }
        };

        let given = SystemResolver.given_name(host);
        let completed = || {
            (!self.library.keeps_host_names())
                .then(|| SystemResolver.completed_name(&given))
                .flatten()
        };

        if has_domain(host) {
            // Such a name is nearly always complete, and a lookup would make each login wait for reverse DNS.
            return named(&given).or_else(|error| {
                match is_unknown(&error).then(completed).flatten() {
                    Some(name) => named(&name),
                    None => Err(error),
                }
            });
        }

        named(completed().as_ref().unwrap_or(&given)).or_else(|error| match is_unknown(&error) {
            // The library also follows aliases, and adds the domains of the resolver.
            true => at(Name::service(self.library, &self.service, host)?).map_err(|_| error),
            false => Err(error),
        })
    }

    fn tickets(
        self: &Arc<Self>,
        environment: &Environment,
    ) -> Result<Arc<Credential>, TicketError> {
        match self
            .ticket_cache
            .as_ref()
            .map(|cache| cached(self.library, cache, self.principal.as_deref()))
        {
            Some(Ok(tickets)) => return Ok(Arc::new(tickets)),
            Some(Err(error)) if self.keytab.is_none() => return Err(error),
            _ => {}
        }

        let decision = self.renewal.lock().on_login(environment.clock.now_ms());
        match decision {
            Decision::Use(tickets) => Ok(tickets),
            Decision::UseAndRenew(tickets) => {
                let initiator = Arc::clone(self);
                let own_environment = environment.clone();
                self.pool(environment).spawn(Box::new(move || {
                    if let Err(error) = initiator.fetch(&mut REJECTIONS.lock(), &own_environment) {
                        tracing::warn!(%error, "cannot renew a Kerberos ticket; logins use the old one until it expires");
                    }
                }));

                Ok(tickets)
            }
            Decision::Fetch => {
                let mut rejections = REJECTIONS.lock();

                // Another login may have asked the KDC in the meantime.
                let decision = self.renewal.lock().on_login(environment.clock.now_ms());
                match decision {
                    Decision::Use(tickets) | Decision::UseAndRenew(tickets) => Ok(tickets),
                    Decision::Fetch => self.fetch(&mut rejections, environment),
                    Decision::Fail(error) => Err(error),
                }
            }
            Decision::Fail(error) => Err(error),
        }
    }

    /// Gets a new ticket-granting ticket for the keys that are in the keytab now.
    fn fetch(
        &self,
        rejections: &mut Rejections,
        environment: &Environment,
    ) -> Result<Arc<Credential>, TicketError> {
        let (keytab, principal) = self
            .keytab
            .as_ref()
            .zip(self.principal.as_ref())
            .expect("an initiator without a ticket cache has a keytab");

        let requested_at = environment.clock.now_ms();
        let fetched = keytab.with_keys(|keys| {
            rejections.guard(keys.fingerprint, requested_at, || {
                Credential::from_keys(self.library, keys, principal)
            })
        });

        match fetched.flatten() {
            Ok((tickets, lifetime)) => {
                tracing::debug!(
                    principal,
                    lifetime_s = lifetime.as_secs(),
                    "got a ticket-granting ticket"
                );

                let tickets = Arc::new(tickets);
                let mut random = [0];
                environment.randomness.fill(&mut random);

                let random = f64::from(random[0]) / f64::from(u8::MAX);
                self.renewal
                    .lock()
                    .on_ticket(Arc::clone(&tickets), requested_at, lifetime, random);

                Ok(tickets)
            }
            Err(error) => {
                let error = TicketError::Keytab {
                    principal: principal.clone(),
                    keytab: keytab.path.clone(),
                    error,
                };
                self.renewal
                    .lock()
                    .on_failure(error.clone(), environment.clock.now_ms());

                Err(error)
            }
        }
    }
}

fn cached(
    library: &'static Library,
    cache: &Location,
    principal: Option<&str>,
) -> Result<Credential, TicketError> {
    let name = principal
        .map(|principal| Name::principal(library, principal))
        .transpose();
    let name = name.map_err(TicketError::Cache)?;
    let read = |cache: Option<&str>| Credential::from_cache(library, cache, name.as_ref());
    let tickets = match cache {
        Location::Named(cache) => read(Some(cache)),
        Location::Default if std::env::var_os("KRB5CCNAME").is_some() => read(None),
        // Java ignores `default_ccache_name`, with which Red Hat's systems name a keyring or a daemon.
        Location::Default => read(None).or_else(|error| {
            read(Some(&format!(
                "/tmp/krb5cc_{}",
                rustix::process::getuid().as_raw()
            )))
            .map_err(|_| error)
        }),
    };

    tickets.map_err(TicketError::Cache)
}

/// A login whose first token is on its way. Its remaining steps only compute.
struct Login {
    context: Context,
    tickets: Arc<Credential>,
    service: Name,
    awaited: ExpectedToken,
}

enum ExpectedToken {
    /// The node proves that it has the key of the service.
    Proof,
    /// The node offers its security layers.
    Offer,
    Success,
}

impl SecurityContext for Login {
    fn advance(&mut self, answer: &[u8]) -> Result<Option<Vec<u8>>, ContextError> {
        let unproven = |error: GssError| {
            format!("the node has not proven that it is the Kerberos service: {error}")
        };

        match self.awaited {
            ExpectedToken::Proof => {
                self.context
                    .verify(&self.tickets, &self.service, answer)
                    .map_err(unproven)?;
                self.awaited = ExpectedToken::Offer;
                Ok(Some(Vec::new()))
            }
            ExpectedToken::Offer => {
                let offer = self.context.unwrap_token(answer).map_err(unproven)?;
                if !matches!(offer[..], [layers, _, _, _] if layers & NO_SECURITY_LAYER[0] != 0) {
                    return Err("the node insists on a security layer of SASL".into());
                }

                self.awaited = ExpectedToken::Success;
                Ok(Some(self.context.wrap(&NO_SECURITY_LAYER)?))
            }
            ExpectedToken::Success => Ok(None),
        }
    }
}
