//! Who a visitor is, and what the console keeps for them. All of it is in memory only.

mod admission;
mod liveness;
mod secret;
mod store;
mod viewer;

pub(crate) use self::admission::{Admission, Credentials};
pub use self::admission::{ClusterAccess, Identity};
pub(crate) use self::secret::Secret;
pub(crate) use self::store::{SESSION_LIFETIME, Sessions};
pub(crate) use self::viewer::Viewer;
