//! What a page function receives.

use std::sync::Arc;

use dohle_client::Admin;
use dohle_client::admin::Liveness;
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;
use hyper::StatusCode;
use tokio::runtime::Handle;

use super::parameters::Parameters;
use super::response::PageError;
use super::url::{Url, decode_segment};
use crate::context::Context;
use crate::records::ReadingBudget;
use crate::registry::Registry;
use crate::sessions::Viewer;

/// The field of a query that names a [`Notice`](super::Notice).
pub(super) const NOTICE: &str = "notice";

/// What is known about any request, also before a login. The layout of a page needs nothing else.
#[derive(Clone, Debug)]
pub(crate) struct Visit {
    pub(super) context: Arc<Context>,
    pub(super) segments: Vec<String>,
    pub(super) query: Parameters,
    pub(super) is_fragment: bool,
    /// Whether the browser may repeat the request.
    pub(super) is_get: bool,
    pub(super) viewer: Option<Arc<Viewer>>,
}

impl Visit {
    /// The visit of a visitor without a session to `target`, a path with a query. A proxy may or may not remove its
    /// prefix.
    pub(super) fn of(context: &Arc<Context>, target: &str) -> Result<Self, PageError> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let rest = path.strip_prefix(context.settings.path_prefix());
        let path = rest
            .filter(|rest| rest.is_empty() || rest.starts_with('/'))
            .unwrap_or(path);
        let segments: Option<_> = path
            .split('/')
            .filter(|segment| !segment.is_empty())
            .map(decode_segment)
            .collect();

        Ok(Self {
            context: Arc::clone(context),
            segments: segments.ok_or_else(|| {
                PageError::invalid("The address contains text that is not UTF-8.")
            })?,
            query: Parameters::parse(query.as_bytes())?,
            is_fragment: false,
            is_get: false,
            viewer: None,
        })
    }

    /// The address of a page, with the path prefix: `url(&["topics", name, "records"])`. `url(&[])` is the overview,
    /// and `url(&["assets", "console.css"])` a file. A segment may be any name.
    pub(crate) fn url(&self, segments: &[&str]) -> Url {
        segments
            .iter()
            .fold(Url::root(self.context.settings.path_prefix()), Url::join)
    }

    /// The address of this request, without its query.
    pub(crate) fn path(&self) -> Url {
        self.segments.iter().fold(self.url(&[]), Url::join)
    }

    /// The address of this request with its query, but without the notice. Links that sort or page start from it.
    pub(crate) fn current_url(&self) -> Url {
        self.query
            .iter()
            .fold(self.path(), |url, (name, value)| url.adding(name, value))
            .without(NOTICE)
    }

    /// The fields of the query.
    pub(crate) fn query(&self) -> &Parameters {
        &self.query
    }

    /// Whether a script has asked for a part of a page, which it says with the header `Dohle-Fragment`.
    pub(crate) fn is_fragment(&self) -> bool {
        self.is_fragment
    }

    /// Whether the console refuses changes. Pages use this only to hide their forms.
    pub(crate) fn is_read_only(&self) -> bool {
        self.context.settings.is_read_only
    }

    /// The name with which the viewer has logged in. If there is one, a POST to `url(&["logout"])` ends the session.
    pub(crate) fn user(&self) -> Option<&str> {
        self.viewer.as_deref().and_then(Viewer::user)
    }

    /// The addresses through which the console reaches the cluster, as in `bootstrap.servers`.
    pub(crate) fn bootstrap_servers(&self) -> &str {
        self.context.cluster.bootstrap_servers()
    }

    /// The current time in milliseconds since the epoch.
    pub(crate) fn now_ms(&self) -> i64 {
        LiveClock.now_ms()
    }
}

/// A request of a viewer that has passed all checks. It has the methods of its [`Visit`], too.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(super) visit: Visit,
    pub(super) viewer: Arc<Viewer>,
    pub(super) names: Vec<(&'static str, String)>,
    pub(super) form: Parameters,
    /// The nodes that have just answered, and a client that waits for no others.
    pub(super) liveness: Option<(Arc<Liveness>, Admin)>,
}

impl std::ops::Deref for Request {
    type Target = Visit;

    fn deref(&self) -> &Visit {
        &self.visit
    }
}

impl Request {
    /// The name in the place of a placeholder of the route: `name("topic")` for `/topics/{topic}`.
    pub(crate) fn name(&self, placeholder: &str) -> &str {
        let found = self.names.iter().find(|(name, _)| *name == placeholder);
        debug_assert!(found.is_some(), "the route has no {placeholder}");
        found.map_or("", |(_, name)| name)
    }

    /// The fields of a POST request's form. A GET request has none.
    pub(crate) fn form(&self) -> &Parameters {
        &self.form
    }

    /// The viewer, who owns all connections and all state that outlives a request.
    pub(crate) fn viewer(&self) -> &Arc<Viewer> {
        &self.viewer
    }

    /// The viewer's client. Its calls give up after some seconds.
    pub(crate) fn admin(&self) -> &Admin {
        self.liveness
            .as_ref()
            .map_or(self.viewer.admin(), |(_, admin)| admin)
    }

    /// Lets the calls of this request pass over the nodes that have not answered.
    pub(crate) fn in_view_of(self, liveness: Arc<Liveness>) -> Self {
        let admin = self.viewer.admin().in_view_of(&liveness);
        Self {
            liveness: Some((liveness, admin)),
            ..self
        }
    }

    /// Which nodes have answered, if that has been found out.
    pub(crate) fn liveness(&self) -> Option<&Liveness> {
        self.liveness.as_ref().map(|(liveness, _)| &**liveness)
    }

    /// Whether no controller is active, so that a broker may have missed the last changes.
    pub(crate) fn lacks_controller(&self) -> bool {
        self.liveness().is_some_and(Liveness::lacks_controller)
    }

    /// Whether the metadata may be out of date. The frame of the page then says why.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.liveness().is_some_and(Liveness::is_in_doubt)
    }

    /// Whether the metadata of a partition with these in-sync replicas can be believed.
    pub(crate) fn confirms(&self, isr: &[i32]) -> bool {
        self.liveness()
            .is_none_or(|liveness| liveness.confirms(isr))
    }

    /// Whether the cluster is one of Dohle. Releases from before the console count as Apache Kafka.
    pub(crate) async fn is_dohle(&self) -> bool {
        self.viewer.is_dohle().await
    }

    /// The first words of the command that does the same as a change: for `kafka-topics`, these are `dohle`,
    /// `kafka-topics`, `--bootstrap-server` with the addresses, and `--command-config` with a file if the cluster
    /// needs one. They are not quoted.
    pub(crate) fn command(&self, tool: &str) -> Vec<String> {
        let mut words = vec![
            "dohle",
            tool,
            "--bootstrap-server",
            self.bootstrap_servers(),
        ];

        words.extend(
            self.context
                .cluster
                .command_config()
                .into_iter()
                .flat_map(|file| ["--command-config", file]),
        );

        words.into_iter().map(str::to_owned).collect()
    }

    /// The limits on the reading of records.
    pub(crate) fn reading_budget(&self) -> &Arc<ReadingBudget> {
        &self.context.settings.reading
    }

    /// The schema registry, if the console has one.
    pub(crate) fn registry(&self) -> Option<&Arc<Registry>> {
        self.context.settings.registry.as_ref()
    }

    /// Whether a topic holds the schemas of a registry, or is the guard of that topic.
    pub(crate) fn is_registry_topic(&self, topic: &str) -> bool {
        topic.strip_suffix("-guard").unwrap_or(topic) == self.context.settings.registry_topic
    }

    /// The runtime for searches, tails and decoding. Its thread starts with the first call, and has a low priority. It
    /// ends with the console, so a task must end itself when the receiver of its results is gone.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub(crate) fn search_runtime(&self) -> Result<Handle, PageError> {
        self.context.search_runtime().map_err(|error| {
            PageError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("The console cannot start a thread: {error}."),
            )
        })
    }
}
