//! Limits how fast passwords can be guessed, and how much work visitors without a session can cause.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

/// How long an attempt counts.
const WINDOW: Duration = Duration::from_secs(60);
/// The limit for one user from one address. Guesses from elsewhere cannot lock the user out.
const OF_USER_MAX: usize = 5;
/// The limit for all users from one address, which may be that of a proxy.
const OF_ADDRESS_MAX: usize = 60;
const TOTAL_MAX: usize = 300;

/// The logins of the last minute that have failed or are under way.
#[derive(Debug, Default)]
pub struct LoginAttempts(VecDeque<(Instant, IpAddr, String)>);

impl LoginAttempts {
    /// Counts an attempt before it is made, so that simultaneous ones cannot pass the limit. Returns whether it may be
    /// made.
    pub fn admit(&mut self, now: Instant, address: IpAddr, user: &str) -> bool {
        self.0
            .retain(|(time, ..)| now.duration_since(*time) < WINDOW);

        let of_address = || self.0.iter().filter(|(_, other, _)| *other == address);
        let is_admitted = self.0.len() < TOTAL_MAX
            && of_address().count() < OF_ADDRESS_MAX
            && of_address().filter(|(.., other)| other == user).count() < OF_USER_MAX;
        if is_admitted {
            self.0.push_back((now, address, user.to_owned()));
        }

        is_admitted
    }

    /// Stops counting an attempt that has succeeded. Earlier failures still count.
    pub fn succeeded(&mut self, address: IpAddr, user: &str) {
        if let Some(index) = self
            .0
            .iter()
            .rposition(|(_, from, name)| *from == address && name == user)
        {
            self.0.remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    #[test]
    fn failures_of_a_user_are_limited_for_a_minute() {
        let mut attempts = LoginAttempts::default();
        let now = Instant::now();
        assert_eq!(
            (0..10)
                .filter(|_| attempts.admit(now, address(1), "alice"))
                .count(),
            OF_USER_MAX
        );
        assert!(attempts.admit(now, address(1), "bob") && attempts.admit(now, address(2), "alice"));
        assert!(attempts.admit(now + WINDOW, address(1), "alice"));
    }

    #[test]
    fn changing_the_name_or_the_address_meets_other_limits() {
        let mut attempts = LoginAttempts::default();
        let now = Instant::now();
        let mut admitted = |from| {
            (0..100)
                .filter(|user| attempts.admit(now, address(from), &user.to_string()))
                .count()
        };
        assert_eq!(admitted(0), OF_ADDRESS_MAX);
        assert_eq!(
            (1..20).map(admitted).sum::<usize>(),
            TOTAL_MAX - OF_ADDRESS_MAX
        );
    }

    #[test]
    fn successful_logins_do_not_count() {
        let mut attempts = LoginAttempts::default();
        let now = Instant::now();
        for _ in 0..10 {
            assert!(attempts.admit(now, address(1), "alice"));
            attempts.succeeded(address(1), "alice");
        }
    }
}
