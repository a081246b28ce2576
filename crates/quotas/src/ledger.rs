//! The use of all quotas of one kind, in bounded memory.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::bucket::Bucket;
use crate::kind::{Enforcement, QuotaKind, QuotaWindow};
use crate::queue::Queue;
use crate::recent_use::RecentUse;
use crate::table::{Quota, QuotaOwner};

/// The memory of a ledger, which has room for about 40,000 holders with short names.
const SIZE_MAX_BYTES: usize = 16 * 1024 * 1024;

/// The most quotas that are reported. Clients choose their ids freely, and must not flood the monitoring with them.
const REPORTED_MAX: usize = 1000;

/// A delay as responses express it.
#[must_use]
pub fn throttle_time_ms(delay: Duration) -> i32 {
    i32::try_from(delay.as_millis()).unwrap_or(i32::MAX)
}

/// The use of one quota in the last 30 to 60 seconds.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage {
    /// The resource.
    pub kind: QuotaKind,
    /// The clients that share the quota.
    pub holder: QuotaOwner,
    /// The amount per second that the clients were allowed at their last request.
    pub limit: f64,
    /// The amount per second that the clients have used.
    pub rate: f64,
    /// The average of the clients' delays, or zero without any.
    pub delay: Duration,
}

impl Usage {
    /// Keeps the 1000 quotas that are closest to their limits.
    #[must_use]
    pub fn closest_to_limits(mut used: Vec<Self>) -> Vec<Self> {
        if used.len() > REPORTED_MAX {
            used.select_nth_unstable_by(REPORTED_MAX, |a, b| {
                (b.rate / b.limit).total_cmp(&(a.rate / a.limit))
            });
            used.truncate(REPORTED_MAX);
        }

        used
    }
}

#[derive(Debug)]
struct Account {
    bucket: Bucket,
    queue: Queue,
    recent: RecentUse,
}

/// The use of all quotas of one kind. Amounts are in the unit of the kind, and not negative. Delays are whole
/// milliseconds.
///
/// At 16 MiB, the ledger forgets the holders that have used the smallest part of their burst.
#[derive(Debug)]
pub struct Ledger {
    kind: QuotaKind,
    terms: Enforcement,
    accounts: BTreeMap<QuotaOwner, Account>,
    size_bytes: usize,
    size_max_bytes: usize,
}

impl Ledger {
    /// An empty ledger. It allocates nothing before its first use.
    #[must_use]
    pub fn new(kind: QuotaKind, window: QuotaWindow) -> Self {
        Self {
            kind,
            terms: kind.terms(window),
            accounts: BTreeMap::new(),
            size_bytes: 0,
            size_max_bytes: SIZE_MAX_BYTES,
        }
    }

    /// Empty ledgers that divide the memory of one among them.
    #[must_use]
    pub fn shards<const COUNT: usize>(kind: QuotaKind, window: QuotaWindow) -> [Self; COUNT] {
        std::array::from_fn(|_| Self {
            size_max_bytes: SIZE_MAX_BYTES / COUNT,
            ..Self::new(kind, window)
        })
    }

    /// The amount that a connection may ask for at once: the burst, shared with the connections that wait for the
    /// quota. So all of them have their turns within the time of one burst.
    #[must_use]
    pub fn share(&self, quota: &Quota, connection: u64, now: Duration) -> f64 {
        let others = self
            .accounts
            .get(&quota.holder)
            .map_or(0, |account| account.queue.others(connection, now));
        quota.limit * self.terms.burst.as_secs_f64() / (others + 1) as f64
    }

    /// Counts an amount whose delay the holder only gets with its next request.
    pub fn count(&mut self, quota: &Quota, amount: f64, now: Duration) {
        self.update(quota, now, |Account { bucket, .. }, terms| {
            bucket.fill(amount, terms);
            (amount, Duration::ZERO)
        });
    }

    /// Counts an amount that is used in any case, and returns how long the holder has to wait afterwards.
    pub fn charge(&mut self, quota: &Quota, amount: f64, now: Duration) -> Duration {
        self.update(quota, now, |Account { bucket, .. }, terms| {
            (amount, bucket.fill(amount, terms))
        })
    }

    /// Counts an amount only if the quota has room for it. An amount above the burst needs the whole burst.
    ///
    /// # Errors
    /// How long the holder has to wait. Nothing is counted then.
    pub fn admit(&mut self, quota: &Quota, amount: f64, now: Duration) -> Result<(), Duration> {
        let delay = self.update(quota, now, |Account { bucket, .. }, terms| {
            match bucket.wait_for(bucket.room_for(amount, terms), terms) {
                Duration::ZERO => {
                    bucket.fill(amount, terms);
                    (amount, Duration::ZERO)
                }
                delay => (0.0, delay),
            }
        });

        if delay.is_zero() { Ok(()) } else { Err(delay) }
    }

    /// Like [`Self::admit`], but leaves room for the connections that were refused earlier, so that none of them waits
    /// forever.
    ///
    /// # Errors
    /// When the connection should ask again. Nothing is counted then.
    pub fn admit_in_turn(
        &mut self,
        quota: &Quota,
        connection: u64,
        amount: f64,
        now: Duration,
    ) -> Result<(), Duration> {
        let delay = self.update(quota, now, |Account { bucket, queue, .. }, terms| {
            queue.forget_absent(now);

            let before = if amount > 0.0 {
                queue.amount_before(connection, now)
            } else {
                0.0
            };
            let room = bucket.room_for(amount, terms);

            // Others have taken the room of a late connection, and would do so each time. They pay for it with a debt.
            let needed = if before == 0.0 && queue.is_late(connection, now) {
                0.0
            } else {
                before + room
            };
            let wait = bucket.wait_for(needed, terms);
            if wait.is_zero() {
                queue.leave(connection);
                bucket.fill(amount, terms);
                return (amount, wait);
            }

            // The connections before it may never return, and a client that is muted for too long gives up its
            // connection.
            let delay = wait.min(bucket.wait_for(room, terms).max(terms.burst));
            queue.wait(connection, room, now + delay);
            (0.0, delay)
        });

        if delay.is_zero() { Ok(()) } else { Err(delay) }
    }

    /// The quotas in use: at most the 1000 that are closest to their limits.
    #[must_use]
    pub fn usage(&self, now: Duration) -> Vec<Usage> {
        let used = self.accounts.iter().filter_map(|(holder, account)| {
            let mut recent = account.recent;
            recent.advance(now);

            let rate = recent.rate(now);
            let delay = recent.delay();
            let kind = self.kind;
            let limit = account.bucket.limit();

            (rate > 0.0 || !delay.is_zero()).then(|| Usage {
                kind,
                holder: holder.clone(),
                limit,
                rate,
                delay,
            })
        });

        Usage::closest_to_limits(used.collect())
    }

    /// Changes the account of a quota. `change` returns the amount that it has counted, and the delay.
    fn update(
        &mut self,
        quota: &Quota,
        now: Duration,
        change: impl FnOnce(&mut Account, &Enforcement) -> (f64, Duration),
    ) -> Duration {
        let terms = self.terms;
        let account = match self.accounts.get_mut(&quota.holder) {
            Some(account) => account,
            None => self.open(quota, now),
        };
        account.bucket.drain(quota.limit, now);
        account.recent.advance(now);

        let queue_bytes = account.queue.size_bytes();
        let (amount, delay) = change(account, &terms);
        account.recent.add(amount, delay);

        let growth_bytes = account.queue.size_bytes() - queue_bytes;
        self.size_bytes += growth_bytes;

        if self.size_bytes > self.size_max_bytes {
            self.forget_lightest(now);
        }

        delay
    }

    fn open(&mut self, quota: &Quota, now: Duration) -> &mut Account {
        if self.size_bytes + size_bytes(&quota.holder) > self.size_max_bytes {
            self.forget_lightest(now);
        }

        self.size_bytes += size_bytes(&quota.holder);

        let account = Account {
            bucket: Bucket::new(quota.limit, now),
            queue: Queue::default(),
            recent: RecentUse::new(now),
        };
        self.accounts.entry(quota.holder.clone()).or_insert(account)
    }

    /// Frees half of the memory, so that many new holders share the cost of one pass.
    fn forget_lightest(&mut self, now: Duration) {
        let mut accounts: Vec<_> = std::mem::take(&mut self.accounts).into_iter().collect();
        // Numbers that are not negative have the order of their bits.
        accounts.sort_by_cached_key(|(_, account)| account.bucket.level(now).to_bits());

        for (holder, account) in accounts {
            if self.size_bytes > self.size_max_bytes / 2 {
                self.size_bytes -= size_bytes(&holder) + account.queue.size_bytes();
            } else {
                self.accounts.insert(holder, account);
            }
        }
    }
}

/// The memory for an account. The nodes of the tree may be half empty.
fn size_bytes(holder: &QuotaOwner) -> usize {
    let names = match holder {
        QuotaOwner::Clients { user, client_id } => {
            user.iter().chain(client_id).map(String::len).sum()
        }
        QuotaOwner::Address(_) => 0,
    };

    2 * size_of::<(QuotaOwner, Account)>() + names
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    fn ledger(kind: QuotaKind) -> Ledger {
        Ledger::new(kind, QuotaWindow::new(11, 1))
    }

    fn quota(client_id: &str, limit: f64) -> Quota {
        Quota {
            holder: QuotaOwner::Clients {
                user: None,
                client_id: Some(client_id.to_owned()),
            },
            limit,
        }
    }

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn delay_after_a_burst_is_kafkas() {
        for (kind, delay) in [
            (QuotaKind::Produce, 5),
            (QuotaKind::ControllerMutation, 4),
            (QuotaKind::Request, 1),
        ] {
            let mut ledger = ledger(kind);
            let quota = quota("a", 100.0);
            assert_eq!(ledger.charge(&quota, 1000.0, START), Duration::ZERO);
            assert_eq!(
                ledger.charge(&quota, 500.0, START),
                seconds(delay),
                "{kind:?}"
            );
        }
    }

    #[test]
    fn rest_saves_no_more_than_one_burst() {
        let mut ledger = ledger(QuotaKind::Produce);
        let quota = quota("a", 100.0);
        ledger.count(&quota, 1.0, START);
        assert_eq!(ledger.charge(&quota, 1100.0, seconds(3600)), seconds(1));
    }

    #[test]
    fn refused_amount_is_not_counted_and_passes_after_its_delay() {
        let mut ledger = ledger(QuotaKind::Fetch);
        let quota = quota("a", 100.0);
        assert_eq!(ledger.admit(&quota, 600.0, START), Ok(()));
        assert_eq!(ledger.admit(&quota, 600.0, START), Err(seconds(2)));
        assert_eq!(ledger.admit(&quota, 600.0, seconds(2)), Ok(()));
        assert_eq!(
            ledger.admit(&quota, 3000.0, seconds(2)),
            Err(seconds(10)),
            "more than the burst needs all of it"
        );
        assert_eq!(ledger.admit(&quota, 3000.0, seconds(12)), Ok(()));
        assert_eq!(ledger.admit(&quota, 3000.0, seconds(12)), Err(seconds(30)));
    }

    /// The amounts that connections get in ten minutes under a limit of 100. Each asks for its share of a size, but at
    /// least for one batch, and returns some milliseconds after its delay.
    fn served(consumers: &[(f64, f64, u64)]) -> Vec<f64> {
        let mut ledger = ledger(QuotaKind::Fetch);
        let quota = quota("a", 100.0);
        let mut next = vec![START; consumers.len()];
        let mut served = vec![0.0; consumers.len()];
        while let Some((now, index)) = next
            .iter()
            .copied()
            .zip(0..)
            .min()
            .filter(|(now, _)| *now < seconds(600))
        {
            let (size, batch, pause_ms) = consumers[index];
            let amount = size.min(ledger.share(&quota, index as u64, now)).max(batch);
            let delay = ledger
                .admit_in_turn(&quota, index as u64, amount, now)
                .err();
            served[index] += if delay.is_none() { amount } else { 0.0 };
            next[index] = now + delay.unwrap_or_default() + Duration::from_millis(pause_ms);
        }

        served
    }

    #[test]
    fn connections_share_a_quota_whatever_their_sizes_and_pauses() {
        const SMALL: (f64, f64, u64) = (100.0, 10.0, 1);

        let many = [(5000.0, 10.0, 5); 50];
        let mixes: [&[_]; 5] = [
            &[SMALL, (5000.0, 10.0, 20)],
            &[SMALL, SMALL, (5000.0, 1500.0, 20)],
            &[SMALL, (5000.0, 10.0, 4000)],
            &[
                SMALL,
                (5000.0, 10.0, 4000),
                (5000.0, 10.0, 7000),
                (5000.0, 900.0, 3),
            ],
            &many,
        ];

        for consumers in mixes {
            let served = served(consumers);
            let total: f64 = served.iter().sum();
            assert!(
                (58_000.0..=62_500.0).contains(&total),
                "the limit is kept and used: {served:?}"
            );
            assert!(
                served
                    .iter()
                    .all(|it| *it > total / served.len() as f64 / 10.0),
                "{served:?}"
            );
        }
    }

    #[test]
    fn connection_that_never_returns_holds_up_others_only_for_its_delay() {
        let mut ledger = ledger(QuotaKind::Fetch);
        let quota = quota("a", 100.0);
        assert_eq!(ledger.admit_in_turn(&quota, 1, 300.0, START), Ok(()));
        assert_eq!(
            ledger.admit_in_turn(&quota, 2, 1000.0, START),
            Err(seconds(3))
        );
        assert_eq!(
            ledger.admit_in_turn(&quota, 3, 0.0, START),
            Ok(()),
            "a response without records takes no room"
        );
        assert_eq!(
            ledger.admit_in_turn(&quota, 1, 100.0, START),
            Err(seconds(4))
        );
        assert_eq!(ledger.admit_in_turn(&quota, 1, 100.0, seconds(4)), Ok(()));
        assert_eq!(ledger.share(&quota, 1, seconds(4)), 1000.0);
    }

    #[test]
    fn changed_limit_never_prolongs_a_debt() {
        for (limit, delay) in [(200.0, 5), (1.0, 20)] {
            let mut ledger = ledger(QuotaKind::Produce);
            assert_eq!(
                ledger.charge(&quota("a", 100.0), 3000.0, START),
                seconds(20)
            );
            assert_eq!(
                ledger.charge(&quota("a", limit), 0.0, START),
                seconds(delay)
            );
        }
    }

    #[test]
    fn debt_of_bytes_ends_after_a_minute() {
        let mut ledger = ledger(QuotaKind::Produce);
        let quota = quota("a", 1.0);
        assert_eq!(
            throttle_time_ms(ledger.charge(&quota, 1e8, START)),
            i32::MAX
        );
        assert_eq!(ledger.charge(&quota, 0.0, seconds(59)), seconds(1));
    }

    #[test]
    fn flood_of_client_ids_neither_grows_the_ledger_nor_clears_a_debt() {
        let mut ledger = ledger(QuotaKind::Produce);
        let debtor = quota("debtor", 100.0);
        ledger.count(&debtor, 1500.0, START);

        for number in 0..20_000 {
            ledger.count(
                &quota(&(number.to_string() + &"x".repeat(4000)), 100.0),
                50.0,
                START,
            );
            assert!(ledger.size_bytes <= SIZE_MAX_BYTES);
        }

        assert_eq!(
            ledger.accounts.keys().map(size_bytes).sum::<usize>(),
            ledger.size_bytes
        );
        assert_eq!(ledger.charge(&debtor, 0.0, START), seconds(5));

        let usage = ledger.usage(START);
        assert_eq!(usage.len(), REPORTED_MAX);
        assert!(usage.iter().any(|usage| usage.holder == debtor.holder));
    }

    #[test]
    fn usage_covers_the_last_minute() {
        let mut ledger = ledger(QuotaKind::Produce);
        let quota = quota("a", 100.0);
        let mut now = START;
        while now < seconds(100) {
            now += ledger.charge(&quota, 200.0, now);
        }

        let usage = &ledger.usage(now)[0];
        assert_eq!(
            (usage.rate, usage.limit, usage.delay),
            (100.0, 100.0, seconds(2))
        );
        assert_eq!(ledger.usage(now + seconds(60)), []);
    }
}
