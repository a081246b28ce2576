//! The sessions, and their end.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dohle_http::server::LOGIN_LIFETIME;
use hyper::StatusCode;
use tokio::time::sleep;

use super::secret::Secret;
use super::viewer::Viewer;
use crate::http::PageError;

/// A session ends after this time, however busy it is.
pub(crate) const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// A session ends after this time without a request.
const IDLE_TIME_MAX: Duration = Duration::from_secs(3600);
/// The most sessions. Further logins are refused, because each session has connections to the brokers.
const SESSIONS_MAX: usize = 256;
/// The most sessions of one user. A further login of a user ends the session that they have not used for the longest
/// time.
const OF_USER_MAX: usize = 32;

/// The viewers by the values of their cookies. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions(Rc<RefCell<Vec<Session>>>);

type Session = (Secret, Arc<Viewer>);

impl Sessions {
    /// Begins a session, and returns the value of its cookie.
    ///
    /// # Errors
    /// If there are too many.
    pub(crate) fn begin(&self, viewer: Viewer) -> Result<Secret, PageError> {
        let of_user: Vec<_> = self
            .viewers()
            .into_iter()
            .filter(|other| other.user() == viewer.user())
            .collect();

        if of_user.len() >= OF_USER_MAX {
            of_user
                .iter()
                .max_by_key(|other| other.idle_time())
                .into_iter()
                .for_each(|other| self.end(other));
        }

        if self.0.borrow().len() >= SESSIONS_MAX {
            return Err(PageError::busy(
                "Too many viewers are logged in. Try again later.",
            ));
        }

        let cookie = Secret::random();
        let viewer = Arc::new(viewer);
        self.0
            .borrow_mut()
            .push((cookie.clone(), Arc::clone(&viewer)));
        viewer.spawn(self.clone().expire(Arc::clone(&viewer)));

        Ok(cookie)
    }

    async fn expire(self, viewer: Arc<Viewer>) {
        let idle = async {
            while viewer.idle_time() < IDLE_TIME_MAX {
                sleep(IDLE_TIME_MAX.saturating_sub(viewer.idle_time())).await;
            }
        };

        tokio::select! {
            () = idle => {}
            () = sleep(SESSION_LIFETIME) => {}
            () = revoked(&viewer), if viewer.authorization().is_some() => {
                tracing::info!(user = viewer.user(), "the brokers no longer accept a viewer of the console");
            }
        }

        self.end(&viewer);
    }

    /// The viewer whose cookie has this value.
    pub(crate) fn find(&self, cookie: &str) -> Option<Arc<Viewer>> {
        self.0
            .borrow()
            .iter()
            .find(|(own, _)| own.matches(cookie))
            .map(|(_, viewer)| Arc::clone(viewer))
    }

    /// Ends a session. The password and the connections go with the last request that is under way.
    pub(crate) fn end(&self, viewer: &Arc<Viewer>) {
        self.0
            .borrow_mut()
            .retain(|(_, other)| !Arc::ptr_eq(other, viewer));
        viewer.end();
    }

    /// Ends all sessions.
    pub(crate) fn end_all(&self) {
        self.viewers().iter().for_each(|viewer| self.end(viewer));
    }

    fn viewers(&self) -> Vec<Arc<Viewer>> {
        self.0
            .borrow()
            .iter()
            .map(|(_, viewer)| Arc::clone(viewer))
            .collect()
    }
}

/// Completes once the brokers refuse a viewer's login. They would leave its open connections alone. While none
/// answers, the session goes on, so that it can show the outage.
async fn revoked(viewer: &Viewer) {
    loop {
        sleep(LOGIN_LIFETIME).await;

        let login = viewer.log_in().await;
        if login.is_err_and(|error| error.status == StatusCode::UNAUTHORIZED) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use dohle_client::Properties;
    use tokio::task::LocalSet;
    use tokio::time::{Instant, advance};

    use super::*;

    fn viewer(user: &str) -> Viewer {
        let mut properties = Properties::default();
        properties.set("bootstrap.servers", "broker.invalid:1");
        Viewer::new(Some(user.to_owned()), properties).unwrap()
    }

    /// How long a session lasts whose viewer sends a request after each `pause`.
    async fn duration_with_requests_every(pause: Duration) -> Duration {
        let sessions = Sessions::default();
        let began = Instant::now();

        let cookie = sessions.begin(viewer("alice")).unwrap();
        let viewer = sessions.find(cookie.text()).unwrap();
        while tokio::time::timeout(pause, viewer.ended()).await.is_err() {
            viewer.touch();
        }

        assert!(sessions.find(cookie.text()).is_none());

        tokio::task::yield_now().await;
        assert_eq!(
            Arc::strong_count(&viewer),
            1,
            "nothing else keeps the password"
        );

        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn session_expires_when_it_is_idle_or_old() {
        let test = async {
            assert_eq!(
                duration_with_requests_every(2 * IDLE_TIME_MAX).await,
                IDLE_TIME_MAX
            );
            assert_eq!(
                duration_with_requests_every(Duration::from_secs(7 * 60)).await,
                SESSION_LIFETIME
            );
        };

        LocalSet::new().run_until(test).await;
    }

    #[tokio::test(start_paused = true)]
    async fn sessions_are_limited_and_one_user_cannot_take_them_all() {
        let test = async {
            let sessions = Sessions::default();
            let oldest = sessions.begin(viewer("alice")).unwrap();
            advance(Duration::from_secs(1)).await;
            (0..SESSIONS_MAX).for_each(|_| drop(sessions.begin(viewer("alice")).unwrap()));
            assert!(sessions.find(oldest.text()).is_none());

            let others =
                (0..SESSIONS_MAX).filter(|user| sessions.begin(viewer(&user.to_string())).is_ok());
            assert_eq!(others.count(), SESSIONS_MAX - OF_USER_MAX);
        };

        LocalSet::new().run_until(test).await;
    }

    #[test]
    fn viewers_share_no_state() {
        let first = viewer("alice");
        let second = viewer("alice");
        first.state::<AtomicBool>().store(true, Ordering::Relaxed);
        assert!(first.state::<AtomicBool>().load(Ordering::Relaxed));
        assert!(!second.state::<AtomicBool>().load(Ordering::Relaxed));
    }
}
