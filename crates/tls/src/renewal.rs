//! Keeps the servers and clients of a process on the current content of their stores, and announces certificates that
//! are about to end.
//!
//! One thread does that for the whole process. It begins with the first store, so no user of TLS can forget it, and no
//! runtime waits for a slow disk or for the thousands of hashes of a store's password.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use sha1::{Digest as _, Sha1};

use crate::endpoint::{ClientTls, ServerTls};
use crate::error::TlsError;
use crate::options::{NameChanges, Store, TlsOptions};
use crate::stores;
use crate::validity::{self, StoreValidity};

/// The time between two looks at the files.
const INTERVAL: Duration = Duration::from_secs(10);
/// How often the log repeats that a certificate is overdue.
const REMINDER_SECONDS: i64 = 24 * 60 * 60;

static WATCH: Mutex<Watch> = Mutex::new(Watch {
    renewals: Vec::new(),
    has_thread: false,
});

/// The stores in use in this process.
struct Watch {
    renewals: Vec<Weak<Renewal>>,
    has_thread: bool,
}

/// The current settings of a server or a client. [`TlsOptions`] are those that never change.
pub trait TlsSettings: Send + Sync + 'static {
    /// The options as they are now. May block.
    ///
    /// # Errors
    /// If a secret in them cannot be read.
    fn options(&self) -> Result<TlsOptions, Box<dyn Error + Send + Sync>>;

    /// The names that may differ in renewed certificates.
    fn name_changes(&self) -> NameChanges {
        NameChanges::ANY
    }
}

impl TlsSettings for TlsOptions {
    fn options(&self) -> Result<TlsOptions, Box<dyn Error + Send + Sync>> {
        Ok(self.clone())
    }
}

/// The options of a server or a client, with what their files contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreVersion {
    options: TlsOptions,
    /// `None` for a file that cannot be read. The time of a file would not do: a copy can keep it.
    digests: Vec<Option<Vec<u8>>>,
}

impl StoreVersion {
    /// Reads the files. Blocks.
    ///
    /// # Errors
    /// If the settings cannot be read.
    pub fn of(settings: &dyn TlsSettings) -> Result<Self, TlsError> {
        let options = settings.options().map_err(TlsError::Settings)?;

        // A pipe can be read only once.
        let files = paths(&options)
            .flat_map(files)
            .filter(|file| file.is_file());
        let digest = |file: PathBuf| Some(Sha1::digest(stores::read(&file).ok()?).to_vec());
        let digests = files.map(digest).collect();

        Ok(Self { options, digests })
    }

    /// The options that name the stores.
    #[must_use]
    pub fn options(&self) -> &TlsOptions {
        &self.options
    }
}

fn paths(options: &TlsOptions) -> impl Iterator<Item = &Path> {
    [&options.keys, &options.trust]
        .into_iter()
        .filter_map(|store| match store {
            Some(Store::File { path, .. }) => Some(path.as_path()),
            _ => None,
        })
}

fn files(store: &Path) -> Vec<PathBuf> {
    if store.is_dir() {
        Store::FILES_IN_FOLDER.map(|name| store.join(name)).to_vec()
    } else {
        vec![store.to_owned()]
    }
}

/// What takes the renewed stores.
pub(crate) enum End {
    Server(ServerTls),
    Client(ClientTls),
}

/// The renewal of one server or client, which ends when that is dropped.
pub(crate) struct Renewal {
    end: End,
    settings: Box<dyn TlsSettings>,
    /// The lock is held while the files are read, so that older stores never replace newer ones.
    state: Mutex<State>,
}

struct State {
    in_use: StoreVersion,
    /// The last reason against newer stores, which the log has already.
    logged_error: Option<String>,
}

/// What the log says about a look at the stores.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Renewed(Vec<PathBuf>),
    Refused(String),
}

impl Renewal {
    /// Begins the renewal of `end`, which has read its stores after `in_use` was taken.
    pub(crate) fn start(end: End, settings: impl TlsSettings, in_use: StoreVersion) -> Arc<Self> {
        let renewal = Arc::new(Self {
            end,
            settings: Box::new(settings),
            state: Mutex::new(State {
                in_use,
                logged_error: None,
            }),
        });

        let mut watch = WATCH.lock();
        watch.renewals.retain(|other| other.strong_count() > 0);
        watch.renewals.push(Arc::downgrade(&renewal));

        if !watch.has_thread {
            #[expect(clippy::disallowed_methods, reason = "a simulation has no stores")]
            let thread = std::thread::Builder::new().name("dohle-tls".to_owned());
            watch.has_thread = thread
                .spawn(run)
                .inspect_err(
                    |error| tracing::error!(%error, "cannot watch for renewed certificates"),
                )
                .is_ok();
        }

        renewal
    }

    pub(crate) fn in_use(&self) -> StoreVersion {
        self.state.lock().in_use.clone()
    }

    /// Takes the stores now if they have changed, and logs the result. Blocks.
    pub(crate) fn renew(&self) {
        self.look().iter().for_each(log);
    }

    fn look(&self) -> Option<Event> {
        let mut state = self.state.lock();
        let reloaded = self.reload(&state.in_use);

        let error = reloaded.as_ref().err().map(ToString::to_string);
        let is_logged = error == state.logged_error;
        state.logged_error.clone_from(&error);

        match reloaded {
            Ok(None) => None,
            Ok(Some(version)) => {
                state.in_use = version;
                Some(Event::Renewed(
                    paths(&state.in_use.options).map(Path::to_owned).collect(),
                ))
            }
            Err(_) if is_logged => None,
            Err(_) => error.map(Event::Refused),
        }
    }

    /// Returns the new version, or `None` if nothing has changed.
    fn reload(&self, in_use: &StoreVersion) -> Result<Option<StoreVersion>, TlsError> {
        let version = StoreVersion::of(&*self.settings)?;
        if version == *in_use {
            return Ok(None);
        }

        let allowed = self.settings.name_changes();
        match &self.end {
            End::Server(tls) => tls.reload_within(&version.options, allowed)?,
            End::Client(tls) => tls.reload_within(&version.options, allowed)?,
        }

        Ok(Some(version))
    }

    fn validities(&self) -> Vec<StoreValidity> {
        match &self.end {
            End::Server(tls) => tls.validities(),
            End::Client(tls) => tls.validities(),
        }
    }
}

/// The ends of all stores that this process uses and renews, ordered by store. It reads no file.
#[must_use]
pub fn stores_in_use() -> Vec<StoreValidity> {
    validity::earliest(renewals().iter().flat_map(|renewal| renewal.validities()))
}

fn renewals() -> Vec<Arc<Renewal>> {
    let watch = WATCH.lock();
    watch.renewals.iter().filter_map(Weak::upgrade).collect()
}

fn run() {
    let mut reminded_at = BTreeMap::new();
    loop {
        #[expect(clippy::disallowed_methods, reason = "a simulation has no stores")]
        std::thread::sleep(INTERVAL);

        // Many clients share their files, such as those of the console's viewers.
        let events: BTreeSet<_> = renewals().iter().filter_map(|it| it.look()).collect();
        events.iter().for_each(log);

        remind(&mut reminded_at);
    }
}

fn log(event: &Event) {
    match event {
        Event::Renewed(stores) => {
            tracing::info!(?stores, "new connections use the renewed certificates");
        }
        Event::Refused(error) => tracing::error!(
            error,
            "the changed certificates cannot be used; the former ones stay"
        ),
    }
}

/// Logs the certificates that are overdue. `reminded_at` has the time of the last line by store, end and state.
fn remind(reminded_at: &mut BTreeMap<(String, i64, bool), i64>) {
    let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
    reminded_at.retain(|_, time| now - *time < REMINDER_SECONDS);

    for validity in stores_in_use() {
        let has_expired = validity.has_expired(now);
        let key = (validity.store.clone(), validity.not_after, has_expired);
        if !validity.is_overdue(now) || reminded_at.contains_key(&key) {
            continue;
        }

        reminded_at.insert(key, now);

        let StoreValidity { store, subject, .. } = &validity;
        if has_expired {
            tracing::error!(store, subject, "a certificate has expired: renew it");
        } else {
            let hours_left = (validity.not_after - now) / 3600;
            tracing::warn!(
                store,
                subject,
                hours_left,
                "a certificate expires soon: renew it"
            );
        }
    }
}
