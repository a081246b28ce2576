//! The use of all quotas of one kind, behind several locks, so that workers rarely wait for the clients of another
//! quota.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use dohle_quotas::{Ledger, Quota, QuotaKind, QuotaWindow, Usage};
use parking_lot::{Mutex, MutexGuard};

const SHARDS: usize = 16;

/// Each holder belongs to one shard. Together, the shards have the limits of one [`Ledger`].
#[derive(Debug)]
pub(super) struct ShardedLedger([Mutex<Ledger>; SHARDS]);

impl ShardedLedger {
    pub(super) fn new(kind: QuotaKind, window: QuotaWindow) -> Self {
        Self(Ledger::shards(kind, window).map(Mutex::new))
    }

    /// Locks the shard of the quota's holder.
    pub(super) fn lock(&self, quota: &Quota) -> MutexGuard<'_, Ledger> {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(quota.holder());
        self.0[hash as usize % SHARDS].lock()
    }

    /// See [`Ledger::usage`].
    pub(super) fn usage(&self, now: Duration) -> Vec<Usage> {
        Usage::closest_to_limits(
            self.0
                .iter()
                .flat_map(|shard| shard.lock().usage(now))
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use dohle_quotas::QuotaTable;

    use super::*;

    #[test]
    fn holders_keep_their_debts_in_all_shards_and_a_thousand_are_reported() {
        let ledger = ShardedLedger::new(QuotaKind::Produce, QuotaWindow::new(11, 1));
        let now = Duration::ZERO;
        let mut table = QuotaTable::default();
        table.set(
            &[("client-id".to_owned(), None)],
            "producer_byte_rate",
            Some(100.0),
        );

        let quota = |number: u32| {
            table
                .of_client(QuotaKind::Produce, "", Some(&number.to_string()))
                .unwrap()
        };
        let charge = |number, amount| {
            ledger
                .lock(&quota(number))
                .charge(&quota(number), amount, now)
        };

        for number in 0..3000 {
            charge(number, if number < 1000 { 1500.0 } else { 1.0 });
        }

        assert!((0..1000).all(|number| charge(number, 0.0) == Duration::from_secs(5)));
        assert!(
            ledger
                .0
                .iter()
                .all(|shard| !shard.lock().usage(now).is_empty())
        );

        let usage = ledger.usage(now);
        assert_eq!(usage.len(), 1000);
        assert!(usage.iter().all(|usage| !usage.delay.is_zero()));
    }
}
