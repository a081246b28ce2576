//! Scenarios for producers.

use std::sync::atomic::Ordering;

use anyhow::{Context, Result};
use dohle_integration_tests::events::Event;

use crate::clients::Sender;
use crate::{Play, print, told_to_end};

/// Sends `records` records with one of five keys, and as many without keys, with each codec.
pub(crate) fn callbacks(play: &Play) -> Result<()> {
    let records: usize = play.number("records")?;
    for codec in play.text("codecs")?.split(',') {
        print(&Event::Part(codec.to_owned()))?;

        // Batches must have several records for compression to matter.
        let settings = [
            ("compression.type", codec),
            ("linger.ms", "5"),
            ("acks", "all"),
        ];
        let mut sender = Sender::new(play, &settings)?;
        for number in 0..2 * records {
            let key = (number < records).then(|| format!("key-{}", number % 5));
            sender.send(
                &play.topic,
                None,
                key.as_deref(),
                &format!("{codec}-{number}"),
                usize::MAX,
            )?;
        }

        sender.finish()?;
    }

    Ok(())
}

/// Sends records with keys, and leaves the choice of partitions to the client.
pub(crate) fn partitioning(play: &Play) -> Result<()> {
    let mut sender = Sender::new(play, &[])?;
    for number in 0..play.number("keys")? {
        let key = format!("key-{number}");
        sender.send(&play.topic, None, Some(&key), &key, usize::MAX)?;
    }

    sender.finish()
}

/// Sends small batches, with up to five requests in flight.
pub(crate) fn idempotent(play: &Play) -> Result<()> {
    idempotent_in_batches(play, "5")
}

/// Sends each record in its own batch.
pub(crate) fn in_flight(play: &Play) -> Result<()> {
    idempotent_in_batches(play, "1")
}

fn idempotent_in_batches(play: &Play, batch_size: &str) -> Result<()> {
    let settings = [
        ("enable.idempotence", "true"),
        ("acks", "all"),
        ("batch.num.messages", batch_size),
        ("linger.ms", "0"),
        ("max.in.flight.requests.per.connection", "5"),
    ];

    let mut sender = Sender::new(play, &settings)?;
    for number in 0..play.number("records")? {
        sender.send(
            &play.topic,
            Some(0),
            None,
            &format!("value-{number}"),
            usize::MAX,
        )?;
    }

    sender.finish()
}

/// Sends to two partitions in turn until standard input ends. Without idempotence, only one request is in flight, but
/// the next one may still overtake its retry.
pub(crate) fn until_told(play: &Play) -> Result<()> {
    let told = told_to_end();
    let is_idempotent = play.text("idempotent")?;
    let settings = [
        ("enable.idempotence", is_idempotent),
        ("acks", "all"),
        ("batch.num.messages", "20"),
        (
            "max.in.flight.requests.per.connection",
            if is_idempotent == "true" { "5" } else { "1" },
        ),
        ("retries", "2147483647"),
        ("reconnect.backoff.max.ms", "200"),
    ];

    let mut sender = Sender::new(play, &settings)?;
    for number in 0_i32.. {
        if told.load(Ordering::Relaxed) {
            break;
        }

        sender.send(
            &play.topic,
            Some(number % 2),
            None,
            &number.to_string(),
            100,
        )?;
    }

    sender.finish()
}

/// Sends the value of each line of standard input to the partitions that follow it. This client has a request of its
/// own for each partition.
pub(crate) fn as_told(play: &Play) -> Result<()> {
    let mut sender = Sender::new(
        play,
        &[
            ("enable.idempotence", "true"),
            ("batch.size", "512"),
            ("linger.ms", "50"),
        ],
    )?;

    for line in std::io::stdin().lines() {
        let line = line.context("read standard input")?;
        let (value, partitions) = line.split_once(' ').context("a line names no partition")?;
        for partition in partitions.split(' ') {
            sender.send(
                &play.topic,
                Some(partition.parse()?),
                None,
                value,
                usize::MAX,
            )?;
        }
    }

    sender.finish()
}
