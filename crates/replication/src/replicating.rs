//! The requests by which partitions are replicated: the fetchers of the followers, their throttles, and the leaders'
//! changes of the ISR.

pub(crate) mod fetch_session;
pub(crate) mod isr_changes;
pub(crate) mod replica_fetcher;
pub(crate) mod throttle;
