//! The connections between clients and brokers.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_network::tcp::Tcp;
use dohle_network::{Acceptor, ByteStream, Connect};
use dohle_protocol::ApiKey;
use dohle_protocol::messages::MetadataRequest;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::frames::Frames;
use crate::gaps::Gaps;
use crate::rule::{Rule, RuleError};
use crate::rules::{RuleId, Rules};
use crate::selector::TopicNames;
use crate::treatment::{Treatment, decode_response};

/// The delay after a connection could not be accepted, for example for lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// The proxy of all brokers of a cluster. A rule counts the requests to all of them together.
#[derive(Debug)]
pub struct Proxy {
    rules: Mutex<Rules>,
    names: Mutex<TopicNames>,
    gaps: Mutex<Gaps>,
    /// Wakes the connections that hold back a response.
    removals: Notify,
    request_bytes_max: usize,
}

impl Proxy {
    /// A proxy without rules. Like the brokers, it closes a connection whose request exceeds `request_bytes_max`.
    #[must_use]
    pub fn new(request_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            rules: Mutex::default(),
            names: Mutex::default(),
            gaps: Mutex::default(),
            removals: Notify::new(),
            request_bytes_max,
        })
    }

    /// Adds a rule for the requests that arrive from now on.
    pub fn add(&self, rule: Rule) -> RuleId {
        self.rules.lock().add(rule)
    }

    /// The number of requests that a rule has hit, also after its end.
    ///
    /// # Errors
    /// If no rule has had this id since the last [`clear`](Self::clear).
    pub fn fired(&self, id: RuleId) -> Result<u64, RuleError> {
        self.rules.lock().fired(id)
    }

    /// Ends a rule, and sends the responses that it holds back. The rule may have ended already.
    ///
    /// # Errors
    /// Same as [`fired`](Self::fired).
    pub fn remove(&self, id: RuleId) -> Result<(), RuleError> {
        self.rules.lock().remove(id)?;
        self.removals.notify_waiters();
        Ok(())
    }

    /// Removes all rules, and forgets them.
    pub fn clear(&self) {
        self.rules.lock().clear();
        *self.gaps.lock() = Gaps::default();
        self.removals.notify_waiters();
    }

    /// Passes each connection of `acceptor` on to `broker`, in a task of its own. While that broker is down, it breaks
    /// each connection at once.
    pub async fn serve(
        self: Arc<Self>,
        mut acceptor: Box<dyn Acceptor>,
        broker: SocketAddr,
    ) -> Infallible {
        loop {
            match poll_fn(|context| acceptor.poll_accept(context)).await {
                Ok(client) => drop(tokio::spawn(Arc::clone(&self).connect(client, broker))),
                Err(_) => sleep(ACCEPT_DELAY).await,
            }
        }
    }

    /// Whatever ends one side of a connection closes the other, and that is all that either needs to know.
    async fn connect(self: Arc<Self>, mut client: Box<dyn ByteStream>, broker: SocketAddr) {
        let Ok(broker) = Tcp::default().connect(broker).await else {
            return client.abandon();
        };

        let mut client = Frames::new(client, self.request_bytes_max);
        let mut broker = Frames::new(broker, usize::MAX);
        while self.exchange(&mut client, &mut broker).await.is_ok() {}
    }

    /// Handles one request. After an error, the connection must end.
    async fn exchange(&self, client: &mut Frames, broker: &mut Frames) -> io::Result<()> {
        let request = tokio::select! {
            request = client.read() => request?,
            // A broker says nothing by itself, so it has closed the connection.
            _ = broker.read() => return Err(io::ErrorKind::ConnectionReset.into()),
        };

        let treatment = self.decide(&request);

        let mut response = None;
        if let Some(forwarded) = &treatment.forwarded {
            broker.write(forwarded).await?;

            if treatment.expects_response {
                response = Some(broker.read().await?);
            }
        }

        if let (Some((ApiKey::Metadata, version)), Some(response)) = (treatment.api, &response)
            && let Ok(metadata) = decode_response::<MetadataRequest>(response, version)
        {
            self.names.lock().learn(metadata);
        }

        if let Some((id, time)) = treatment.delay {
            // Either end of the wait is as good as the other.
            let _ = timeout(time, self.removal_of(id)).await;
        }

        if treatment.closes {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }

        if let Some(refusal) = treatment.refusal {
            response = Some(refusal(response).map_err(io::Error::other)?);
        }

        match response {
            Some(response) => client.write(&response).await,
            None => Ok(()),
        }
    }

    fn decide(&self, request: &Bytes) -> Treatment {
        let mut rules = self.rules.lock();
        let treatment =
            Treatment::decide(request, &rules, &self.names.lock(), &mut self.gaps.lock());

        for id in &treatment.fired {
            rules.count(*id);
        }

        treatment
    }

    async fn removal_of(&self, id: RuleId) {
        loop {
            let next_removal = self.removals.notified();
            if self.rules.lock().is_removed(id) {
                return;
            }

            next_removal.await;
        }
    }
}
