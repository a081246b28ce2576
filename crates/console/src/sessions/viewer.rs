//! Everything that the console keeps for one viewer.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dohle_client::admin::Liveness;
use dohle_client::admin::mirrors::Mirrors;
use dohle_client::{Admin, ClientError, ClientKind, Cluster, Properties, PropertyError, Route};
use dohle_protocol::messages::DescribeClientsRequest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Secret;
use super::liveness::LivenessCache;
use crate::http::{Notice, PageError};

/// The `client.id` of all connections, unless the operator's properties have one.
pub(super) const CLIENT_ID: &str = "dohle-console";
/// The number of notices that are kept. Older notices are forgotten.
const NOTICES_MAX: usize = 16;

/// A person who has logged in, or all visitors if the console has no login. Viewers share no connection and no state.
pub(crate) struct Viewer {
    user: Option<String>,
    authorization: Option<String>,
    properties: Properties,
    admin: Admin,
    is_dohle: OnceLock<bool>,
    has_mirrors: AtomicBool,
    liveness: LivenessCache,
    last_request: Mutex<Instant>,
    notices: Mutex<VecDeque<(String, Notice)>>,
    states: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
    has_ended: watch::Sender<bool>,
}

impl Viewer {
    /// A viewer whose connections use `properties`. The first call connects.
    pub(super) fn new(user: Option<String>, properties: Properties) -> Result<Self, PropertyError> {
        Ok(Self {
            user,
            authorization: None,
            admin: Admin::new(Cluster::new(&properties, CLIENT_ID, report)?),
            properties,
            is_dohle: OnceLock::new(),
            has_mirrors: AtomicBool::new(false),
            liveness: LivenessCache::default(),
            last_request: Mutex::new(Instant::now()),
            notices: Mutex::default(),
            states: Mutex::default(),
            has_ended: watch::Sender::new(false),
        })
    }

    /// The name with which the viewer has logged in.
    pub(crate) fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The same viewer, who has logged in with the credentials in this value of the header `Authorization`.
    pub(super) fn with_authorization(self, authorization: String) -> Self {
        Self {
            authorization: Some(authorization),
            ..self
        }
    }

    /// The viewer's credentials as the value of the header `Authorization`. Only the registry of the same node may get
    /// them.
    pub(crate) fn authorization(&self) -> Option<&str> {
        self.authorization.as_deref()
    }

    /// Logs in at any broker, on a new connection.
    ///
    /// # Errors
    /// If it refuses the credentials, or none answers.
    pub(super) async fn log_in(&self) -> Result<(), PageError> {
        let cluster = self.admin.cluster().operation("authenticate");
        cluster.open(Route::Any).await?;
        Ok(())
    }

    /// The client for pages. Its calls give up after some seconds.
    pub(crate) fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Which nodes answer. Requests that arrive together share one round of questions.
    ///
    /// # Errors
    /// If no broker does in time for a page.
    pub(crate) async fn liveness(&self) -> Result<Arc<Liveness>, ClientError> {
        self.liveness.get(&self.admin).await
    }

    /// Whether the brokers were silent in the latest round, so that a new connection would only wait again.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.liveness.is_unanswered()
    }

    /// A client with connections of its own and the viewer's login, for a search, a tail or a producer.
    ///
    /// # Errors
    /// If a key store or a trust store can no longer be read.
    pub(crate) fn new_cluster(&self, kind: ClientKind) -> Result<Cluster, PropertyError> {
        Cluster::of_kind(kind, &self.properties, CLIENT_ID, report)
    }

    /// Whether the cluster is one of Dohle. `false` while no broker answers.
    pub(crate) async fn is_dohle(&self) -> bool {
        if let Some(known) = self.is_dohle.get() {
            return *known;
        }

        let Ok(connection) = self
            .admin
            .cluster()
            .operation("apiVersions")
            .open(Route::Any)
            .await
        else {
            return false;
        };

        *self
            .is_dohle
            .get_or_init(|| connection.version_of::<DescribeClientsRequest>().is_ok())
    }

    /// Whether the last page that has asked for mirrors has found any. The navigation costs no request this way.
    pub(crate) fn has_mirrors(&self) -> bool {
        self.has_mirrors.load(Ordering::Relaxed)
    }

    /// Notes what a page has learnt about all mirrors.
    pub(crate) fn note_mirrors(&self, mirrors: &Mirrors) {
        self.has_mirrors
            .store(!mirrors.by_name.is_empty(), Ordering::Relaxed);
    }

    /// The viewer's one value of a type, which the first call creates. It is dropped when the session ends.
    pub(crate) fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut states = self.states.lock();
        states
            .iter()
            .find_map(|state| Arc::clone(state).downcast().ok())
            .unwrap_or_else(|| {
                let state = Arc::<T>::default();
                states.push(state.clone());
                state
            })
    }

    /// Runs a task on the thread of the pages until it ends, or the viewer's session does. Only page functions may call
    /// this.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let ended = self.ended();
        tokio::task::spawn_local(async move {
            tokio::select! {
                () = task => {}
                () = ended => {}
            }
        });
    }

    /// The time since the viewer's last request.
    pub(crate) fn idle_time(&self) -> Duration {
        self.last_request.lock().elapsed()
    }

    /// Notes a request.
    pub(crate) fn touch(&self) {
        *self.last_request.lock() = Instant::now();
    }

    /// Keeps a notice, and returns the id under which the next page finds it.
    pub(crate) fn add_notice(&self, notice: Notice) -> String {
        let id = Secret::random().text()[..12].to_owned();
        let mut notices = self.notices.lock();
        notices.truncate(NOTICES_MAX - 1);
        notices.push_front((id.clone(), notice));
        id
    }

    /// The notice with this id.
    pub(crate) fn notice(&self, id: &str) -> Option<Notice> {
        self.notices
            .lock()
            .iter()
            .find(|(known, _)| known == id)
            .map(|(_, notice)| notice.clone())
    }

    /// Completes when the session has ended.
    pub(crate) fn ended(&self) -> impl Future<Output = ()> + use<> {
        let mut has_ended = self.has_ended.subscribe();
        async move { drop(has_ended.wait_for(|has_ended| *has_ended).await) }
    }

    /// Ends the viewer's tasks and streams, and drops the state, which may refer to the viewer.
    pub(crate) fn end(&self) {
        self.has_ended.send_replace(true);
        drop(std::mem::take(&mut *self.states.lock()));
    }
}

/// Leaves out the properties, which contain the password.
impl fmt::Debug for Viewer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Viewer")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

/// Pages show the errors that matter, and the start has reported those about properties.
fn report(text: &str) {
    tracing::debug!("{text}");
}
