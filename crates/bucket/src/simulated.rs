//! A bucket in memory, whose delays and faults follow from a seed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use dohle_seams::RandomnessExt as _;
use dohle_seams::simulated::SeededRandomness;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::{Bucket, BucketError, Listing, Object, SILENCE_MAX, Version, Visitor, key};

/// A late write or deletion is applied within this time.
pub const LATENESS_MAX: Duration = Duration::from_mins(1);
/// The longest latency in each direction.
const LATENCY_MAX: Duration = Duration::from_millis(15);

/// How many of a hundred operations meet each fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// Nothing happens, and the operation fails at its deadline of 30 seconds.
    pub stalls: u64,
    /// The operation fails at once. A deletion has removed some of its objects.
    pub failures: u64,
    /// The operation is applied, and fails.
    pub lost_answers: u64,
    /// A conditional write is applied, and reports a conflict.
    pub self_conflicts: u64,
    /// A write or a deletion fails, and is applied within [`LATENESS_MAX`], if its condition still holds.
    pub late_writes: u64,
}

impl Faults {
    /// Every fault with the same frequency.
    #[must_use]
    pub fn each(percent: u64) -> Self {
        Self {
            stalls: percent,
            failures: percent,
            lost_answers: percent,
            self_conflicts: percent,
            late_writes: percent,
        }
    }
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// [`Bucket::get`].
    Read,
    /// [`Bucket::put`] and [`Bucket::put_if`].
    Write,
    /// [`Bucket::list`] and [`Bucket::walk`].
    List,
    /// [`Bucket::delete`].
    Delete,
}

/// How often each operation was called, with or without success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The calls of [`Bucket::get`].
    pub reads: u64,
    /// The calls of [`Bucket::put`] and [`Bucket::put_if`].
    pub writes: u64,
    /// The calls of [`Bucket::list`] and [`Bucket::walk`].
    pub lists: u64,
    /// The calls of [`Bucket::delete`].
    pub deletes: u64,
}

impl Counts {
    fn add(&mut self, operation: Operation) {
        match operation {
            Operation::Read => self.reads += 1,
            Operation::Write => self.writes += 1,
            Operation::List => self.lists += 1,
            Operation::Delete => self.deletes += 1,
        }
    }

    /// The number of writes and deletions.
    #[must_use]
    pub fn changes(self) -> u64 {
        self.writes + self.deletes
    }
}

/// A bucket that the runtimes of a simulation share. Its time passes with every runtime in which it was created or
/// used, so a late write needs neither its caller nor that caller's runtime.
pub struct SimulatedBucket {
    randomness: SeededRandomness,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Object>,
    /// The changes under way, with the time of their arrival, and in that order.
    late: Vec<(Duration, Change)>,
    now: Duration,
    /// Each runtime with its own time and ours at the first meeting. The instants of two runtimes are unrelated.
    clocks: Vec<(Handle, Instant, Duration)>,
    has_outage: bool,
    refusal: Option<(Operation, &'static str)>,
    hides_sizes: bool,
    faults: Faults,
    counts: Counts,
    /// The counts, by the folder below that of the cluster.
    folder_counts: BTreeMap<String, Counts>,
}

enum Change {
    Put(String, Object),
    PutIf(String, Object, Option<Version>),
    Delete(Vec<String>),
}

impl State {
    fn apply(&mut self, change: Change) -> Result<(), BucketError> {
        match change {
            Change::PutIf(key, _, expected)
                if self.objects.get(&key).map(|it| &it.version) != expected.as_ref() =>
            {
                return Err(BucketError::Conflict(key));
            }
            Change::Put(key, object) | Change::PutIf(key, object, _) => {
                self.objects.insert(key, object);
            }
            Change::Delete(keys) => {
                for key in &keys {
                    self.objects.remove(key);
                }
            }
        }

        Ok(())
    }

    fn count(&mut self, operation: Operation, key: &str) {
        let folder = key.split('/').nth(2).unwrap_or_default();
        self.counts.add(operation);
        self.folder_counts
            .entry(folder.to_owned())
            .or_default()
            .add(operation);
    }

    fn catch_up(&mut self) {
        for (runtime, met, time) in &self.clocks {
            let _entered = runtime.enter();
            self.now = self.now.max(*time + met.elapsed());
        }

        if let Ok(runtime) = Handle::try_current()
            && self
                .clocks
                .iter()
                .all(|(known, ..)| known.id() != runtime.id())
        {
            self.clocks.push((runtime, Instant::now(), self.now));
        }

        while self.late.first().is_some_and(|(due, _)| *due <= self.now) {
            let (_, change) = self.late.remove(0);
            // No caller waits for the outcome any more.
            let _ = self.apply(change);
        }
    }
}

impl SimulatedBucket {
    /// An empty bucket without faults.
    #[must_use]
    pub fn new(seed: u64) -> Arc<Self> {
        let mut state = State::default();
        state.catch_up();
        Arc::new(Self {
            randomness: SeededRandomness::new(seed),
            state: Mutex::new(state),
        })
    }

    /// During an outage, every operation fails at once and has no effect.
    pub fn set_outage(&self, has_outage: bool) {
        self.state().has_outage = has_outage;
    }

    /// Makes one operation fail for the keys that contain a text, as a missing permission does. `None` ends that.
    pub fn set_refusal(&self, refusal: Option<(Operation, &'static str)>) {
        self.state().refusal = refusal;
    }

    /// From now on, listings give each object the size 0.
    pub fn hide_sizes(&self) {
        self.state().hides_sizes = true;
    }

    /// Sets the faults of later operations. Late writes that are under way still arrive.
    pub fn set_faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    /// The keys of all objects, in ascending order.
    pub fn keys(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }

    /// The bytes of an object.
    pub fn content(&self, key: &str) -> Option<Bytes> {
        self.state()
            .objects
            .get(key)
            .map(|object| object.bytes.clone())
    }

    /// Creates or replaces an object at once.
    pub fn insert(&self, key: &str, bytes: Bytes) {
        self.state()
            .objects
            .insert(key.to_owned(), Object::of(bytes));
    }

    /// Removes an object at once, and returns its bytes.
    pub fn remove(&self, key: &str) -> Option<Bytes> {
        self.state().objects.remove(key).map(|object| object.bytes)
    }

    /// Flips a bit in the middle of an object.
    ///
    /// # Panics
    /// If the object is missing or empty.
    pub fn damage(&self, key: &str) {
        let mut bytes = self.content(key).expect("the object exists").to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        self.insert(key, bytes.into());
    }

    /// The calls so far.
    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// The calls so far for one folder of a cluster, such as `topics`.
    pub fn counts_in(&self, folder: &str) -> Counts {
        self.state()
            .folder_counts
            .get(folder)
            .copied()
            .unwrap_or_default()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.catch_up();
        state
    }

    fn meets(&self, percent: impl FnOnce(Faults) -> u64) -> bool {
        self.randomness.below(100) < percent(self.state.lock().faults)
    }

    fn up_to(&self, time: Duration) -> Duration {
        Duration::from_millis(1 + self.randomness.below(time.as_millis() as u64))
    }

    /// Counts a request, and fails it if it is refused.
    async fn admit(&self, operation: Operation, key: &str) -> Result<(), BucketError> {
        self.state().count(operation, key);

        let refusal = self.state().refusal;
        if refusal.is_some_and(|(refused, part)| refused == operation && key.contains(part)) {
            sleep(LATENCY_MAX).await;
            return failed("denies the access");
        }
        Ok(())
    }

    /// Carries a request to the bucket, and its answer back.
    async fn request<T>(
        &self,
        serve: impl FnOnce(&mut State) -> Result<T, BucketError>,
    ) -> Result<T, BucketError> {
        sleep(self.up_to(LATENCY_MAX)).await;

        if self.state().has_outage {
            return failed("has an outage");
        }
        if self.meets(|faults| faults.stalls) {
            sleep(SILENCE_MAX).await;
            return failed("does not answer");
        }

        if self.meets(|faults| faults.failures) {
            return failed("answers with an error");
        }

        let answer = serve(&mut self.state());
        sleep(self.up_to(LATENCY_MAX)).await;

        if self.meets(|faults| faults.lost_answers) {
            failed("has lost an answer")
        } else {
            answer
        }
    }

    async fn change(&self, change: Change) -> Result<(), BucketError> {
        if !self.meets(|faults| faults.late_writes) || self.state().has_outage {
            return self.request(|state| state.apply(change)).await;
        }

        {
            // Short delays race with the caller's next step, and long ones with its successor.
            let delay = self.up_to(LATENESS_MAX / (1 << self.randomness.below(10)));
            let mut state = self.state();
            let due = state.now + delay;
            state.late.push((due, change));
            state.late.sort_by_key(|(due, _)| *due);
        }

        sleep(self.up_to(LATENCY_MAX)).await;
        failed("has closed the connection")
    }
}

fn failed<T>(what: &str) -> Result<T, BucketError> {
    Err(BucketError::Unavailable(format!(
        "the simulated bucket {what}"
    )))
}

#[async_trait]
impl Bucket for SimulatedBucket {
    async fn get(&self, key: &str) -> Result<Option<Object>, BucketError> {
        self.admit(Operation::Read, key).await?;
        let key = key::of_object("", key)?;
        self.request(|state| Ok(state.objects.get(&key).cloned()))
            .await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        self.admit(Operation::Write, key).await?;
        self.change(Change::Put(key::of_object("", key)?, Object::of(bytes)))
            .await
    }

    async fn put_if(
        &self,
        key: &str,
        bytes: Bytes,
        expected: Option<&Version>,
    ) -> Result<Version, BucketError> {
        self.admit(Operation::Write, key).await?;

        let object = Object::of(bytes);
        let version = object.version.clone();
        self.change(Change::PutIf(
            key::of_object("", key)?,
            object,
            expected.cloned(),
        ))
        .await?;

        if self.meets(|faults| faults.self_conflicts) {
            Err(BucketError::Conflict(key.to_owned()))
        } else {
            Ok(version)
        }
    }

    async fn list(&self, folder: &str) -> Result<Listing, BucketError> {
        self.admit(Operation::List, folder).await?;

        let start = if folder.is_empty() {
            String::new()
        } else {
            key::of_object("", folder)? + "/"
        };

        self.request(|state| {
            let mut folders = BTreeSet::new();
            let mut objects = Vec::new();
            for rest in state
                .objects
                .range(start.clone()..)
                .map_while(|(key, _)| key.strip_prefix(&start))
            {
                match rest.split_once('/') {
                    Some((folder, _)) => folders.extend([folder]),
                    None => objects.push(rest.to_owned()),
                }
            }

            Ok(Listing {
                folders: folders.into_iter().map(str::to_owned).collect(),
                objects,
            })
        })
        .await
    }

    async fn walk(&self, folder: &str, visitor: &mut Visitor<'_>) -> Result<(), BucketError> {
        self.admit(Operation::List, folder).await?;

        let start = key::of_object("", folder)? + "/";
        self.request(|state| {
            let below = state
                .objects
                .range(start.clone()..)
                .take_while(|(key, _)| key.starts_with(&start));
            for (key, object) in below {
                visitor(
                    &key[start.len()..],
                    if state.hides_sizes {
                        0
                    } else {
                        object.bytes.len() as u64
                    },
                );
            }

            Ok(())
        })
        .await
    }

    async fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        let first = keys.first().map_or("", String::as_str);
        self.admit(Operation::Delete, first).await?;

        let mut keys = keys
            .iter()
            .map(|key| key::of_object("", key))
            .collect::<Result<Vec<_>, _>>()?;
        let is_partial = self.meets(|faults| faults.failures);
        keys.retain(|_| !is_partial || self.randomness.below(2) == 0);
        self.change(Change::Delete(keys)).await?;

        if is_partial {
            failed("has deleted only some objects")
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for SimulatedBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated bucket")
    }
}

impl fmt::Debug for SimulatedBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedBucket").finish_non_exhaustive()
    }
}
