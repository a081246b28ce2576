//! Brokers that have closed a connection to this one, until the controller has decided whether they are gone.
//!
//! Clients of a dead leader request metadata within milliseconds, before the controller has elected another one. If the
//! response named the dead leader again, their back-off would take longer than the election. So such responses wait for
//! the decision. On a connection with records, they stop waiting early and name no leader, so that the client asks
//! again. Once the controller has had time to decide, they name the suspected broker again, because clients may reach a
//! broker that this one cannot.
//!
//! Only a broker that has accepted a connection from this one can be suspected. An address that always refuses them
//! belongs to a broker behind a firewall.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_metadata::{BrokerImage, Image};
use dohle_model::{BrokerEpoch, BrokerId};
use dohle_seams::Backoff;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};

/// How long responses that may hold up records wait for the controller's decision about a broker.
pub(crate) const HOLD_MAX: Duration = Duration::from_millis(250);
/// How long a decision may take, including the election of another controller if the active one has died with the
/// broker. After that, a suspected broker counts as alive.
pub(crate) const DECISION_MAX: Duration = Duration::from_secs(2);
/// How long this broker waits at first before it tries again to connect to a suspected one.
const CHECK_FIRST: Duration = Duration::from_millis(100);
/// The longest time between attempts to connect to a suspected broker.
const CHECK_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct Suspicion {
    /// The registration of the process that closed the connection.
    epoch: BrokerEpoch,
    since: Instant,
}

/// The suspected brokers.
#[derive(Debug, Default)]
pub(crate) struct SuspectedBrokers {
    by_id: Mutex<BTreeMap<BrokerId, Suspicion>>,
    /// The registrations that have accepted a connection from this broker.
    reached: Mutex<BTreeMap<BrokerId, BrokerEpoch>>,
    /// The size of the map, for requests that only need to know that there are none.
    count: AtomicUsize,
    /// Wakes the waiting responses when a suspicion ends.
    ended: Notify,
}

impl SuspectedBrokers {
    fn change(&self, change: impl FnOnce(&mut BTreeMap<BrokerId, Suspicion>)) {
        let mut by_id = self.by_id.lock();
        change(&mut by_id);
        if self.count.swap(by_id.len(), Ordering::Release) > by_id.len() {
            self.ended.notify_waiters();
        }
    }

    /// Records that a broker has closed a connection, or refuses them. The time counts from the first sign. Returns
    /// whether this is the first one; the caller must then [`check`](Self::check) the broker.
    pub(crate) fn suspect(&self, broker: &BrokerImage) -> bool {
        let suspicion = Suspicion {
            epoch: broker.epoch,
            since: Instant::now(),
        };
        let mut is_new = false;

        if broker.fenced || self.reached.lock().get(&broker.id) != Some(&broker.epoch) {
            return false;
        }

        self.change(|by_id| {
            is_new = by_id
                .get(&broker.id)
                .is_none_or(|known| known.epoch != broker.epoch);

            if is_new {
                by_id.insert(broker.id, suspicion);
            }
        });

        is_new
    }

    /// Connects to a suspected registration of a broker until it accepts twice in a row, or until the metadata in
    /// `image` says that it is gone. Then the suspicion ends: this broker may have no other reason to connect to it
    /// again, and the controller may unfence the same registration.
    pub(crate) async fn check<F: Future<Output = bool>>(
        &self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        image: &ArcSwap<Image>,
        accepts: impl Fn() -> F,
    ) {
        let is_suspected = || {
            self.by_id
                .lock()
                .get(&broker)
                .is_some_and(|suspicion| suspicion.epoch == epoch)
        };

        let is_alive = || {
            image
                .load()
                .broker(broker)
                .is_some_and(|known| known.epoch == epoch && !known.fenced)
        };

        // The system may close the listener of a dying process after its connections.
        let keeps_accepting = || async {
            accepts().await && {
                sleep(CHECK_FIRST).await;
                accepts().await
            }
        };

        let mut backoff = Backoff::new(CHECK_FIRST, CHECK_MAX);
        while is_suspected() {
            if !is_alive() || keeps_accepting().await {
                self.change(|by_id| {
                    by_id.retain(|id, suspicion| *id != broker || suspicion.epoch != epoch)
                });
                return;
            }

            sleep(backoff.next_delay()).await;
        }
    }

    /// Records that a broker has accepted a connection.
    pub(crate) fn accepts(&self, broker: &BrokerImage) {
        self.reached.lock().insert(broker.id, broker.epoch);
        if !self.is_empty() {
            self.change(|by_id| {
                by_id.remove(&broker.id);
            });
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    /// Whether this registration of a broker is suspected, and the controller may still be about to fence it.
    pub(crate) fn contains(&self, broker: &BrokerImage) -> bool {
        let is_open = |suspicion: &Suspicion| {
            suspicion.epoch == broker.epoch && suspicion.since.elapsed() < DECISION_MAX
        };
        !self.is_empty() && !broker.fenced && self.by_id.lock().get(&broker.id).is_some_and(is_open)
    }

    /// Waits until each suspicion has ended, is settled by the published metadata, or is older than `age_max`. The call
    /// itself takes no longer than that either.
    pub(crate) async fn settled(
        &self,
        image: &ArcSwap<Image>,
        mut published: watch::Receiver<i64>,
        age_max: Duration,
    ) {
        let end = Instant::now() + age_max;
        loop {
            let ended = self.ended.notified();
            published.mark_unchanged();

            let current = image.load_full();
            self.change(|by_id| {
                by_id.retain(|id, suspicion| {
                    current
                        .broker(*id)
                        .is_some_and(|broker| broker.epoch == suspicion.epoch && !broker.fenced)
                });
            });

            let oldest_deadline = |now: Instant| {
                let by_id = self.by_id.lock();
                let deadlines = by_id
                    .values()
                    .map(|suspicion| end.min(suspicion.since + age_max));
                deadlines.filter(|deadline| *deadline > now).min()
            };

            let Some(deadline) = oldest_deadline(Instant::now()) else {
                return;
            };

            let news = async {
                tokio::select! {
                    biased;
                    () = ended => {}
                    Ok(()) = published.changed() => {}
                }
            };

            // Without news, the oldest suspicion no longer counts.
            let _ = timeout_at(deadline, news).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dohle_protocol::records::metadata::RegisterBrokerRecord;

    use super::*;

    const ID: BrokerId = BrokerId(2);

    fn image(fenced: bool) -> Arc<Image> {
        let record = RegisterBrokerRecord {
            broker_id: ID.0,
            broker_epoch: 7,
            fenced,
            ..Default::default()
        };

        Arc::new(Image::from_records(1, &[record.into()]).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn responses_wait_for_the_decision_about_a_suspected_broker() {
        let suspected = SuspectedBrokers::default();
        let current = ArcSwap::new(image(false));
        let image_before = current.load_full();
        let broker = image_before.broker(ID).unwrap();
        let (publish, published) = watch::channel(1);
        suspected.accepts(broker);
        suspected.suspect(broker);

        let started = Instant::now();
        suspected
            .settled(&current, published.clone(), HOLD_MAX)
            .await;
        assert_eq!(
            started.elapsed(),
            HOLD_MAX,
            "the controller has not decided"
        );
        assert!(suspected.contains(broker));

        suspected.accepts(broker);
        suspected.suspect(broker);

        let decide = async {
            sleep(Duration::from_millis(20)).await;
            current.store(image(true));
            publish.send_replace(2);
        };
        let started = Instant::now();
        tokio::join!(suspected.settled(&current, published, HOLD_MAX), decide);
        assert_eq!(started.elapsed(), Duration::from_millis(20));
        assert!(suspected.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn responses_wait_no_longer_for_a_broker_that_accepts_connections_again() {
        let suspected = SuspectedBrokers::default();
        let current = ArcSwap::new(image(false));
        let broker = current.load().broker(ID).unwrap().clone();
        let (_publish, published) = watch::channel(1);
        suspected.accepts(&broker);
        suspected.suspect(&broker);

        let accept = async {
            sleep(Duration::from_millis(3)).await;
            suspected.accepts(&broker);
        };
        let started = Instant::now();
        tokio::join!(suspected.settled(&current, published, DECISION_MAX), accept);
        assert_eq!(started.elapsed(), Duration::from_millis(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_suspicion_does_not_prolong_a_wait_beyond_its_limit() {
        let register = |id| RegisterBrokerRecord {
            broker_id: id,
            broker_epoch: id.into(),
            fenced: false,
            ..Default::default()
        };

        let image =
            Arc::new(Image::from_records(1, &[register(2).into(), register(3).into()]).unwrap());
        let suspected = SuspectedBrokers::default();
        let current = ArcSwap::new(Arc::clone(&image));
        let (_publish, published) = watch::channel(1);
        image.brokers().for_each(|broker| suspected.accepts(broker));
        suspected.suspect(image.broker(ID).unwrap());

        let second = async {
            sleep(DECISION_MAX / 2).await;
            assert!(suspected.suspect(image.broker(BrokerId(3)).unwrap()));
        };
        let started = Instant::now();
        tokio::join!(suspected.settled(&current, published, DECISION_MAX), second);
        assert_eq!(started.elapsed(), DECISION_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_listener_that_closes_after_the_connections_does_not_end_the_suspicion() {
        let suspected = SuspectedBrokers::default();
        let current = ArcSwap::new(image(false));
        let broker = current.load().broker(ID).unwrap().clone();
        suspected.accepts(&broker);
        suspected.suspect(&broker);

        let started = Instant::now();
        let is_listening = || async { started.elapsed() < CHECK_FIRST / 2 };
        let checking = suspected.check(ID, broker.epoch, &current, is_listening);
        assert!(
            timeout_at(started + DECISION_MAX / 2, checking)
                .await
                .is_err()
        );
        assert!(suspected.contains(&broker));
    }

    #[tokio::test(start_paused = true)]
    async fn suspicion_ends_when_the_broker_accepts_connections_or_is_fenced() {
        let suspected = SuspectedBrokers::default();
        let current = ArcSwap::new(image(false));
        let registered = current.load().broker(ID).unwrap().clone();
        suspected.accepts(&registered);
        assert!(suspected.suspect(&registered) && !suspected.suspect(&registered));

        let started = Instant::now();
        let is_restarted = || async { started.elapsed() >= Duration::from_secs(2) };
        suspected
            .check(ID, registered.epoch, &current, is_restarted)
            .await;
        assert!(suspected.is_empty() && started.elapsed() >= Duration::from_secs(2));

        suspected.suspect(&registered);

        let decide = async {
            sleep(Duration::from_secs(9)).await;
            current.store(image(true));
        };
        tokio::join!(
            suspected.check(ID, registered.epoch, &current, || async { false }),
            decide
        );

        assert!(
            !suspected.contains(&registered),
            "the controller may unfence it"
        );
        assert!(
            !suspected.suspect(current.load().broker(ID).unwrap()),
            "it is fenced"
        );
        assert!(suspected.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn the_controller_has_the_last_word_about_a_broker_that_cannot_be_reached() {
        let suspected = SuspectedBrokers::default();
        let current = image(false);
        let broker = current.broker(ID).unwrap();
        assert!(
            !suspected.suspect(broker) && !suspected.contains(broker),
            "it has never accepted a connection"
        );

        suspected.accepts(broker);
        assert!(suspected.suspect(broker) && suspected.contains(broker));

        sleep(DECISION_MAX).await;
        assert!(
            !suspected.contains(broker),
            "the controller has had time to fence it"
        );
        assert!(
            !suspected.suspect(broker) && !suspected.contains(broker),
            "another refusal is no news"
        );
    }
}
