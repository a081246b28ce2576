//! The names of the topics that the members of a group subscribe to.

use dohle_coordinator_runtime::footprint::text_bytes;
use rpds::RedBlackTreeMapSync as Map;

use crate::footprint::SHARED_ENTRY_BYTES;

/// How often each name occurs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NameCounts(Map<String, usize>);

impl NameCounts {
    pub(crate) fn of(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// The names that occur, sorted.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Counts each name `change` more times.
    pub(crate) fn add(&mut self, names: impl IntoIterator<Item = impl AsRef<str>>, change: isize) {
        for name in names {
            let name = name.as_ref();
            let count = self
                .of(name)
                .checked_add_signed(change)
                .expect("only counted names are taken out");
            match count {
                0 => {
                    self.0.remove_mut(name);
                }
                count => self.0.insert_mut(name.to_owned(), count),
            }
        }
    }

    /// An estimate of the memory of the names, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.names()
            .map(|name| SHARED_ENTRY_BYTES + text_bytes(name))
            .sum()
    }
}

/// Sorts names and removes duplicates.
pub(crate) fn sorted(mut names: Vec<String>) -> Vec<String> {
    names.sort_unstable();
    names.dedup();
    names
}
