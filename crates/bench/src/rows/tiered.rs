//! Rows 33 to 35: tiered storage. Kafka has no store without a plug-in, so each round measures its own reference, with
//! new brokers and an empty bucket.

mod leader_change;
mod reading;
mod uploading;

use std::time::Duration;

use anyhow::Result;

use super::Case;
use super::context::Context;
use super::spec::{Metric, Spec};
use crate::admin::Admin;
use crate::frames::batches::Shape;
use crate::interrupt::wait_for;
use crate::server::Running;
use crate::store::{Chunks, DELAY, Object, Store};

const TOPIC: &str = "tiered";
const ENABLE: &str = "remote.storage.enable";
/// A full batch of the Java producer.
const SHAPE: Shape = Shape::plain(16, 1000);
const LIMIT: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_millis(5);

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    vec![
        Box::new(reading::Reading),
        Box::new(uploading::Uploading),
        Box::new(leader_change::LeaderChange),
    ]
}

fn start_store(chunks: Chunks) -> Result<Store> {
    Store::start(Some(100e6), chunks)
}

fn tiered_spec(row: u32, name: &'static str, about: &str, metrics: Vec<Metric>) -> Spec {
    let about = format!(
        "{about}; the store is {} ms away, and gives a connection 100 MB/s, about as real ones do",
        DELAY.as_millis()
    );

    Spec {
        floor: false,
        only_dohle: true,
        warming_seconds: 0.0,
        ..Spec::new(row, name, about, metrics)
    }
}

/// Runs `work` with a broker that has this store and the data in [`Context::own_folder`].
fn with_broker<T>(
    context: &Context<'_>,
    store: &Store,
    work: impl FnOnce(&Running) -> Result<T>,
) -> Result<T> {
    let folder = context.own_folder();
    let settings = [store.settings().into()];
    let mut broker =
        context
            .launcher
            .start_with_own_settings(&folder, context.own_address, &settings)?;
    broker.await_ready()?;

    work(&broker).map_err(|error| broker.explained(&error))
}

/// Waits until the only tiered partition has a manifest, and returns it with its key.
fn await_manifest(store: &Store) -> Result<(String, Object)> {
    wait_for("the manifest", LIMIT, ASK_EVERY, || {
        Ok(store.objects("/manifest").pop())
    })
}

/// Waits until the records below `end` are in the bucket alone.
fn await_remote(leader: &mut Admin, end: i64) -> Result<()> {
    wait_for(
        "the deletion of uploaded segments",
        LIMIT,
        ASK_EVERY,
        || Ok((leader.local_start_offset(TOPIC)? >= end).then_some(())),
    )
}
