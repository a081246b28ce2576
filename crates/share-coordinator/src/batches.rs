//! The delivery states of the offsets of a share partition, and how a change is combined with them.

/// The delivery states acknowledged and archived.
const COMPLETE: [i8; 2] = [2, 4];

/// Consecutive offsets with the same delivery state and count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// The delivery state: 0 is available, 2 acknowledged, 3 archiving and 4 archived. Leaders do not store 1, which is
    /// acquired.
    pub delivery_state: i8,
    /// How often the records have been delivered.
    pub delivery_count: i16,
}

impl StateBatch {
    /// Of two states of one offset, the one with the higher rank is the later one.
    fn rank(self) -> (i16, i8) {
        (self.delivery_count, self.delivery_state)
    }

    pub(crate) fn is_empty(self) -> bool {
        self.last_offset < self.first_offset
    }

    /// Whether `next` starts directly after this batch, and has the same state.
    fn is_continued_by(self, next: Self) -> bool {
        self.last_offset.checked_add(1) == Some(next.first_offset) && self.rank() == next.rank()
    }
}

/// Batches in ascending order. None is empty, overlaps another or could be merged with its neighbour.
///
/// Each offset has the highest rank that any batch has given it. The order and repetitions of changes therefore do not
/// matter, which makes it safe to send a write again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StateBatches(Vec<StateBatch>);

impl StateBatches {
    /// Combines batches in any order, without the offsets below `start_offset`.
    pub(crate) fn combined(batches: Vec<StateBatch>, start_offset: i64) -> Self {
        let are_apart = |pair: &[StateBatch]| {
            pair[0].last_offset < pair[1].first_offset && !pair[0].is_continued_by(pair[1])
        };
        let mut combined =
            if batches.iter().all(|batch| !batch.is_empty()) && batches.windows(2).all(are_apart) {
                Self(batches)
            } else {
                let mut sorted = batches;
                // In this order, most batches are added near the end, which moves few others.
                sorted.sort_unstable_by_key(|batch| batch.first_offset);

                let mut combined = Self::default();
                sorted
                    .into_iter()
                    .filter(|batch| !batch.is_empty())
                    .for_each(|batch| combined.add(batch));

                combined
            };

        combined.remove_below(start_offset);
        combined
    }

    pub(crate) fn as_slice(&self) -> &[StateBatch] {
        &self.0
    }

    /// Adds `changes`, and removes the offsets below `start_offset`.
    pub(crate) fn update(&mut self, changes: &Self, start_offset: i64) {
        changes.0.iter().for_each(|batch| self.add(*batch));
        self.remove_below(start_offset);
    }

    /// Removes the offsets from `end` on.
    pub(crate) fn remove_from(&mut self, end: i64) {
        self.0.retain(|batch| batch.first_offset < end);
        if let Some(last) = self.0.last_mut() {
            last.last_offset = last.last_offset.min(end - 1);
        }
    }

    /// Removes the complete offsets that follow `start_offset` without a gap. Returns the offset after them.
    pub(crate) fn advance_from(&mut self, mut start_offset: i64) -> i64 {
        for batch in &self.0 {
            if batch.first_offset > start_offset || !COMPLETE.contains(&batch.delivery_state) {
                break;
            }
            start_offset = batch.last_offset.saturating_add(1);
        }

        self.remove_below(start_offset);
        start_offset
    }

    /// The number of offsets whose delivery is complete.
    pub(crate) fn complete_count(&self) -> i32 {
        let complete = self
            .0
            .iter()
            .filter(|batch| COMPLETE.contains(&batch.delivery_state));
        let counts = complete.map(|batch| {
            batch
                .last_offset
                .abs_diff(batch.first_offset)
                .saturating_add(1)
        });

        i32::try_from(counts.fold(0, u64::saturating_add)).unwrap_or(i32::MAX)
    }

    fn remove_below(&mut self, start_offset: i64) {
        let below = self
            .0
            .partition_point(|batch| batch.last_offset < start_offset);
        self.0.drain(..below);

        if let Some(first) = self.0.first_mut() {
            first.first_offset = first.first_offset.max(start_offset);
        }
    }

    /// Adds a batch that is not empty.
    fn add(&mut self, new: StateBatch) {
        let mut index = self
            .0
            .partition_point(|batch| batch.last_offset < new.first_offset);
        let mut first_offset = new.first_offset;

        // Each round settles the offsets from `first_offset` to the next boundary. `index` is the first batch that ends
        // there or later.
        loop {
            let last_offset = match self.0.get(index).copied() {
                Some(old) if old.first_offset <= first_offset => {
                    let last_offset = old.last_offset.min(new.last_offset);

                    if old.rank() < new.rank() {
                        index = self.cut_out(index, first_offset, last_offset);

                        index = self.insert(
                            index,
                            StateBatch {
                                first_offset,
                                last_offset,
                                ..new
                            },
                        );
                    }

                    last_offset
                }
                next => {
                    let last_offset = next.map_or(new.last_offset, |next| {
                        new.last_offset.min(next.first_offset - 1)
                    });
                    index = self.insert(
                        index,
                        StateBatch {
                            first_offset,
                            last_offset,
                            ..new
                        },
                    );

                    last_offset
                }
            };

            if last_offset == new.last_offset {
                return;
            }

            first_offset = last_offset + 1;

            if self.0[index].last_offset < first_offset {
                index += 1;
            }
        }
    }

    /// Removes a range of offsets from the batch at `index`, which contains it. Returns the index of the gap.
    fn cut_out(&mut self, index: usize, first_offset: i64, last_offset: i64) -> usize {
        let old = self.0[index];
        let before = (old.first_offset < first_offset).then(|| StateBatch {
            last_offset: first_offset - 1,
            ..old
        });

        let after = (last_offset < old.last_offset).then(|| StateBatch {
            first_offset: last_offset + 1,
            ..old
        });
        self.0
            .splice(index..=index, before.into_iter().chain(after));

        index + usize::from(before.is_some())
    }

    /// Inserts a batch into the gap at `index`, and merges it with its neighbours. Returns the index of the batch with
    /// its offsets.
    fn insert(&mut self, index: usize, mut batch: StateBatch) -> usize {
        if self
            .0
            .get(index)
            .is_some_and(|next| batch.is_continued_by(*next))
        {
            batch.last_offset = self.0.remove(index).last_offset;
        }

        match index
            .checked_sub(1)
            .filter(|previous| self.0[*previous].is_continued_by(batch))
        {
            Some(previous) => {
                self.0[previous].last_offset = batch.last_offset;
                previous
            }
            None => {
                self.0.insert(index, batch);
                index
            }
        }
    }
}
