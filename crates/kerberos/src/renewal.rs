//! Decides when a ticket-granting ticket is replaced. Times are those of the wall clock in milliseconds, as tickets
//! expire by it.

use std::time::Duration;

use crate::error::{KerberosError, TicketError};
use crate::settings::Settings;

/// How long logins fail without another request after the KDC has given no ticket. Nodes try again many times a second.
const FAILURE_BACKOFF_MS: i64 = 1000;
/// The remaining time below which a ticket might expire during a login.
const MARGIN_MS: i64 = 1000;

/// The ticket that logins use, of type `T`, and its times.
#[derive(Debug)]
pub(crate) struct Renewal<T> {
    /// The value of `sasl.kerberos.ticket.renew.window.factor`.
    window_factor: f64,
    /// The value of `sasl.kerberos.ticket.renew.jitter`.
    jitter: f64,
    /// The value of `sasl.kerberos.min.time.before.relogin`.
    interval_min_ms: i64,
    ticket: Option<Ticket<T>>,
    /// The last error, and its time.
    failure: Option<(TicketError, i64)>,
}

#[derive(Debug)]
struct Ticket<T> {
    value: T,
    /// When the KDC was last asked, for this ticket or for a successor.
    requested_at: i64,
    due_at: i64,
    expires_at: i64,
}

/// What a login does.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision<T> {
    Use(T),
    /// The login uses this ticket, and has a new one fetched for later logins.
    UseAndRenew(T),
    /// The login fetches a ticket, and waits for it.
    Fetch,
    Fail(TicketError),
}

impl<T: Clone> Renewal<T> {
    pub(crate) fn new(settings: &Settings<'_>) -> Result<Self, KerberosError> {
        Ok(Self {
            window_factor: settings.number(
                "sasl.kerberos.ticket.renew.window.factor",
                0.8,
                0.0..=1.0,
            )?,
            jitter: settings.number("sasl.kerberos.ticket.renew.jitter", 0.05, 0.0..=1.0)?,
            interval_min_ms: settings.number(
                "sasl.kerberos.min.time.before.relogin",
                60_000,
                0..=i64::MAX,
            )?,
            ticket: None,
            failure: None,
        })
    }

    pub(crate) fn on_login(&mut self, now: i64) -> Decision<T> {
        match (&mut self.ticket, &self.failure) {
            (Some(ticket), _) if now + MARGIN_MS < ticket.expires_at => {
                if now
                    < ticket
                        .due_at
                        .max(ticket.requested_at.saturating_add(self.interval_min_ms))
                {
                    return Decision::Use(ticket.value.clone());
                }

                ticket.requested_at = now;
                Decision::UseAndRenew(ticket.value.clone())
            }
            (_, Some((error, at))) if (*at..at + FAILURE_BACKOFF_MS).contains(&now) => {
                Decision::Fail(error.clone())
            }
            _ => Decision::Fetch,
        }
    }

    /// Takes a ticket that was requested at `requested_at`. `random` is from 0 to 1.
    pub(crate) fn on_ticket(
        &mut self,
        value: T,
        requested_at: i64,
        lifetime: Duration,
        random: f64,
    ) {
        let after = |time: Duration| {
            requested_at.saturating_add(i64::try_from(time.as_millis()).unwrap_or(i64::MAX))
        };
        let due_at = after(lifetime.mul_f64(self.window_factor + self.jitter * random));
        self.ticket = Some(Ticket {
            value,
            requested_at,
            due_at,
            expires_at: after(lifetime),
        });

        self.failure = None;
    }

    pub(crate) fn on_failure(&mut self, error: TicketError, now: i64) {
        self.failure = Some((error, now));
    }

    /// Makes the ticket due. The service tickets that were fetched with it may be for keys that have been replaced.
    pub(crate) fn on_refusal(&mut self) {
        if let Some(ticket) = &mut self.ticket {
            ticket.due_at = i64::MIN;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::library::GssError;

    const MINUTE: i64 = 60_000;

    /// Has a ticket from time 0, for 100 minutes, which is due after 75.
    fn with_ticket() -> Renewal<char> {
        let mut renewal = Renewal {
            window_factor: 0.5,
            jitter: 0.5,
            interval_min_ms: MINUTE,
            ticket: None,
            failure: None,
        };

        assert_eq!(renewal.on_login(0), Decision::Fetch);

        renewal.on_ticket('a', 0, Duration::from_mins(100), 0.5);
        renewal
    }

    #[test]
    fn ticket_serves_until_it_expires_while_its_renewal_fails() {
        let mut renewal = with_ticket();
        let error = TicketError::Cache(GssError {
            code: 0,
            message: "no KDC".to_owned(),
        });
        assert_eq!(renewal.on_login(75 * MINUTE - 1), Decision::Use('a'));
        assert_eq!(renewal.on_login(75 * MINUTE), Decision::UseAndRenew('a'));

        renewal.on_failure(error.clone(), 75 * MINUTE);
        assert_eq!(renewal.on_login(75 * MINUTE + 1), Decision::Use('a'));
        assert_eq!(renewal.on_login(76 * MINUTE), Decision::UseAndRenew('a'));
        assert_eq!(renewal.on_login(100 * MINUTE - MARGIN_MS), Decision::Fetch);

        renewal.on_failure(error.clone(), 100 * MINUTE);
        assert_eq!(renewal.on_login(100 * MINUTE + 1), Decision::Fail(error));
        assert_eq!(
            renewal.on_login(100 * MINUTE + FAILURE_BACKOFF_MS),
            Decision::Fetch
        );

        renewal.on_ticket('b', 101 * MINUTE, Duration::from_mins(100), 0.0);
        assert_eq!(renewal.on_login(102 * MINUTE), Decision::Use('b'));
    }

    #[test]
    fn refusal_renews_the_ticket_after_the_minimum_time() {
        let mut renewal = with_ticket();
        renewal.on_refusal();
        assert_eq!(renewal.on_login(MINUTE - 1), Decision::Use('a'));
        assert_eq!(renewal.on_login(MINUTE), Decision::UseAndRenew('a'));
    }
}
