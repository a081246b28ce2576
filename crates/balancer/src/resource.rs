//! The two resources that a replica takes on its broker.

use std::ops::{Index, IndexMut};

/// A resource that the planner evens out by moving replicas.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    Size,
    Traffic,
}

impl Resource {
    pub(crate) const ALL: [Self; 2] = [Self::Size, Self::Traffic];

    pub(crate) fn other(self) -> Self {
        match self {
            Self::Size => Self::Traffic,
            Self::Traffic => Self::Size,
        }
    }
}

/// A value for each resource. Two of these are ordered by their sizes first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PerResource<T> {
    /// The value for the size, whose unit is the byte.
    pub(crate) size: T,
    /// The value for the inbound traffic, whose unit is the byte per second.
    pub(crate) traffic: T,
}

impl<T> PerResource<T> {
    pub(crate) fn from_fn(value: impl Fn(Resource) -> T) -> Self {
        Self {
            size: value(Resource::Size),
            traffic: value(Resource::Traffic),
        }
    }
}

impl<T> Index<Resource> for PerResource<T> {
    type Output = T;

    fn index(&self, resource: Resource) -> &T {
        match resource {
            Resource::Size => &self.size,
            Resource::Traffic => &self.traffic,
        }
    }
}

impl<T> IndexMut<Resource> for PerResource<T> {
    fn index_mut(&mut self, resource: Resource) -> &mut T {
        match resource {
            Resource::Size => &mut self.size,
            Resource::Traffic => &mut self.traffic,
        }
    }
}
