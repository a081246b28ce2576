//! Clients with one id that send or read as fast as the broker lets them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use dohle_integration_tests::events::Event;
use rdkafka::consumer::Consumer;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{Offset, TopicPartitionList};

use crate::clients::{POLL, STORED_BY_HAND, Watching, consumer, fail, settings};
use crate::{Play, print, told_to_end};

pub(crate) fn play(play: &Play) -> Result<()> {
    let client = if play.text("role")? == "producer" {
        produce
    } else {
        consume
    };

    let clients = play.number::<usize>("clients")?;
    let told = told_to_end();
    std::thread::scope(|scope| {
        for _ in 0..clients {
            scope.spawn(|| client(play, &told).unwrap_or_else(|error| fail(&error)));
        }
    });

    Ok(())
}

fn moved() -> Result<()> {
    print(&Event::Fact("moved".to_owned(), "1".to_owned()))
}

fn produce(play: &Play, told: &AtomicBool) -> Result<()> {
    let producer: FutureProducer = settings(play, &[("client.id", &play.group)]).create()?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let value = "x".repeat(play.number("size")?);
    let mut unanswered = VecDeque::new();
    while !told.load(Ordering::Relaxed) {
        let record = FutureRecord::<(), _>::to(&play.topic).payload(&value);
        unanswered.push_back(producer.send_result(record).map_err(|(error, _)| error)?);

        if unanswered.len() == 100
            && let Some(oldest) = unanswered.pop_front()
        {
            runtime.block_on(oldest)?.map_err(|(error, _)| error)?;
            moved()?;
        }
    }

    Ok(())
}

fn consume(play: &Play, told: &AtomicBool) -> Result<()> {
    let consumer = consumer(
        play,
        Watching::default(),
        &[("client.id", &play.group), STORED_BY_HAND],
    )?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(&play.topic, 0, Offset::Beginning)?;
    consumer.assign(&partitions)?;

    while !told.load(Ordering::Relaxed) {
        if consumer.poll(POLL).transpose()?.is_some() {
            moved()?;
        }
    }

    Ok(())
}
