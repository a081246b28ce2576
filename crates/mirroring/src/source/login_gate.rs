//! Keeps the many connections of a mirror from getting its account locked with a wrong password.
//!
//! One login goes ahead, and the others wait for its outcome. After a refusal, none is tried for a growing time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_network::{CallError, Credentials, LoginError};
use dohle_seams::Backoff;
use dohle_security::login::Exchange;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

const FIRST_DELAY: Duration = Duration::from_secs(5);
const DELAY_MAX: Duration = Duration::from_secs(300);
/// For this time after a success, logins run side by side.
const PROOF_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
enum Verdict {
    #[default]
    Unknown,
    Accepted(Instant),
    Refused {
        at: Instant,
        backoff: Backoff,
        reason: String,
    },
}

/// What the source has last said about one set of secrets.
#[derive(Debug, Default)]
pub(super) struct LoginGate {
    verdict: Mutex<Verdict>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl LoginGate {
    /// Fails while logins are paused after a refusal.
    pub(super) fn check(&self) -> Result<(), LoginError> {
        match &*self.verdict.lock() {
            Verdict::Refused {
                at,
                backoff,
                reason,
            } if at.elapsed() < backoff.current_delay() => Err(LoginError::Unavailable(format!(
                "{reason} (logins pause for {} s, or until the secrets change)",
                backoff.current_delay().as_secs()
            ))),
            _ => Ok(()),
        }
    }

    fn is_proven(&self) -> bool {
        matches!(*self.verdict.lock(), Verdict::Accepted(at) if at.elapsed() < PROOF_TIME)
    }

    fn on_refusal(&self, reason: String) {
        let mut verdict = self.verdict.lock();
        let mut backoff = match *verdict {
            Verdict::Refused { backoff, .. } => backoff,
            _ => Backoff::new(FIRST_DELAY, DELAY_MAX),
        };

        // Logins that ran side by side count once.
        let is_pausing = matches!(*verdict, Verdict::Refused { at, .. } if at.elapsed() < backoff.current_delay());
        if !is_pausing {
            backoff.next_delay();
        }

        *verdict = Verdict::Refused {
            at: Instant::now(),
            backoff,
            reason,
        };
    }
}

/// The account on one connection. It takes its turn only once the broker has answered ApiVersions, so that a silent
/// one holds up no other login.
#[derive(Debug)]
pub(super) struct GatedLogin {
    account: Arc<dyn Credentials>,
    gate: Arc<LoginGate>,
    turn: Mutex<Option<OwnedMutexGuard<()>>>,
    /// Whether further logins are re-authentications, whose end is not reported, so that they cannot hold a turn.
    is_finished: AtomicBool,
}

impl GatedLogin {
    pub(super) fn new(account: Arc<dyn Credentials>, gate: Arc<LoginGate>) -> Self {
        Self {
            account,
            gate,
            turn: Mutex::default(),
            is_finished: false.into(),
        }
    }

    /// Reports how the first login has ended, and lets the next one go ahead.
    pub(super) fn finish(&self, failure: Option<&CallError>) {
        match failure {
            None => *self.gate.verdict.lock() = Verdict::Accepted(Instant::now()),
            Some(CallError::Login(
                error @ (LoginError::Refused { .. } | LoginError::Failed(_)),
            )) => {
                self.gate.on_refusal(error.to_string());
            }
            Some(_) => {}
        }

        self.is_finished.store(true, Ordering::Relaxed);
        *self.turn.lock() = None;
    }
}

impl Credentials for GatedLogin {
    fn mechanism(&self) -> &'static str {
        self.account.mechanism()
    }

    fn begin(&self) -> BoxFuture<'_, Result<Exchange, LoginError>> {
        Box::pin(async move {
            if !self.is_finished.load(Ordering::Relaxed) {
                let turn = Arc::clone(&self.gate.turn).lock_owned().await;
                *self.turn.lock() = (!self.gate.is_proven()).then_some(turn);
            }

            self.gate.check()?;
            self.account.begin().await
        })
    }

    fn on_refusal(&self) {
        self.gate
            .on_refusal("the source has refused the account".to_owned());
        self.account.on_refusal();
    }
}
