//! Sets of tasks, and their grouping by subtopology in messages and records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_coordinator_runtime::footprint::{text_bytes, tree_bytes};

/// A task: the work of one subtopology on the partitions with one index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskId {
    pub(crate) subtopology: Arc<str>,
    pub(crate) partition: i32,
}

pub(crate) type Tasks = BTreeSet<TaskId>;

/// For each task, the sum of the offsets of its changelogs.
pub(crate) type TaskOffsets = BTreeMap<TaskId, i64>;

/// An estimate of the memory of reported offsets, in bytes. They may name any subtopology.
pub(crate) fn offsets_bytes(offsets: &TaskOffsets) -> usize {
    tree_bytes::<TaskId, i64>(offsets.len())
        + offsets
            .keys()
            .map(|task| text_bytes(&task.subtopology))
            .sum::<usize>()
}

/// The tasks of a member in each role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TasksTuple {
    pub(crate) active: Tasks,
    pub(crate) standby: Tasks,
    pub(crate) warmup: Tasks,
}

impl TasksTuple {
    pub(crate) const EMPTY: Self = Self {
        active: Tasks::new(),
        standby: Tasks::new(),
        warmup: Tasks::new(),
    };

    /// The active, the standby and the warm-up tasks.
    pub(crate) fn roles(&self) -> [&Tasks; 3] {
        [&self.active, &self.standby, &self.warmup]
    }

    /// The tasks of all roles.
    pub(crate) fn all(&self) -> impl Iterator<Item = &TaskId> {
        self.roles().into_iter().flatten()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    /// Whether the task is among these, in any role.
    pub(crate) fn contains(&self, task: &TaskId) -> bool {
        self.roles().into_iter().any(|tasks| tasks.contains(task))
    }

    /// Whether `other` has each of these tasks in the same role.
    pub(crate) fn is_subset(&self, other: &Self) -> bool {
        self.roles()
            .into_iter()
            .zip(other.roles())
            .all(|(own, other)| own.is_subset(other))
    }

    /// Whether `other` has none of these tasks in the same role.
    pub(crate) fn is_disjoint(&self, other: &Self) -> bool {
        self.roles()
            .into_iter()
            .zip(other.roles())
            .all(|(own, other)| own.is_disjoint(other))
    }

    /// An estimate of the heap memory of the tasks, in bytes. The ids of subtopologies are shared.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.roles()
            .into_iter()
            .map(|tasks| tree_bytes::<TaskId, ()>(tasks.len()))
            .sum()
    }
}

impl From<[Tasks; 3]> for TasksTuple {
    fn from([active, standby, warmup]: [Tasks; 3]) -> Self {
        Self {
            active,
            standby,
            warmup,
        }
    }
}

/// Groups sorted tasks by subtopology.
pub(crate) fn by_subtopology<'a>(
    tasks: impl IntoIterator<Item = &'a TaskId>,
) -> impl Iterator<Item = (String, Vec<i32>)> {
    let mut tasks = tasks.into_iter().peekable();
    std::iter::from_fn(move || {
        let first: &TaskId = tasks.peek().copied()?;
        let same =
            std::iter::from_fn(|| tasks.next_if(|task| task.subtopology == first.subtopology));
        Some((
            first.subtopology.as_ref().to_owned(),
            same.map(|task| task.partition).collect(),
        ))
    })
}

/// The tasks of one subtopology in a message or record.
pub(crate) fn of_subtopology<'a>(
    subtopology: &str,
    partitions: &'a [i32],
) -> impl Iterator<Item = TaskId> + use<'a> {
    let subtopology: Arc<str> = subtopology.into();
    partitions.iter().map(move |partition| TaskId {
        subtopology: Arc::clone(&subtopology),
        partition: *partition,
    })
}
