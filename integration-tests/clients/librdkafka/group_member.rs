//! A group member that runs until standard input ends.

use std::sync::atomic::Ordering;

use anyhow::{Context, Result};
use dohle_integration_tests::events::Event;
use dohle_integration_tests::observer::record;
use rdkafka::consumer::Consumer;
use rdkafka::error::RDKafkaErrorCode;

use crate::clients::{POLL, STORED_BY_HAND, Watching, consumer, is_passing};
use crate::{Play, print, told_to_end};

pub(crate) fn play(play: &Play) -> Result<()> {
    let told = told_to_end();

    let mut settings = vec![
        ("auto.offset.reset", "earliest"),
        ("auto.commit.interval.ms", "100"),
        STORED_BY_HAND,
        ("topic.metadata.refresh.interval.ms", "1000"),
        ("reconnect.backoff.max.ms", "200"),
    ];

    for (parameter, setting) in [
        ("protocol", "group.protocol"),
        ("session_ms", "session.timeout.ms"),
        ("heartbeat_ms", "heartbeat.interval.ms"),
        ("instance", "group.instance.id"),
        ("assignor", "partition.assignment.strategy"),
    ] {
        if let Some(value) = play.parameters.get(parameter) {
            settings.push((setting, value));
        }
    }

    let consumer = consumer(
        play,
        Watching {
            assignments: true,
            ..Watching::default()
        },
        &settings,
    )?;

    consumer.subscribe(&[&play.topic])?;

    let retries_logins = play
        .parameters
        .get("logins")
        .is_some_and(|it| it == "retry");
    while !told.load(Ordering::Relaxed) {
        match consumer.poll(POLL) {
            None => {}
            Some(Ok(message)) => {
                print(&Event::Received(record(&message)))?;

                match consumer.store_offset_from_message(&message) {
                    // The partition was revoked meanwhile; its next owner reads the record again.
                    Err(error) if error.rdkafka_error_code() == Some(RDKafkaErrorCode::State) => {}
                    stored => stored.context("store offset")?,
                }
            }
            Some(Err(error)) if is_passing(&error) => {}
            // librdkafka reports a login without an answer as one that has failed, and then tries again.
            Some(Err(error))
                if retries_logins
                    && error.rdkafka_error_code() == Some(RDKafkaErrorCode::Authentication) => {}
            Some(Err(error)) => return Err(error).context("poll"),
        }
    }

    Ok(())
}
