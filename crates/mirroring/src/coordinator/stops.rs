//! Admits producers to stopping topics. This never needs the source.

use std::sync::Arc;
use std::time::Duration;

use dohle_model::TopicId;
use dohle_protocol::messages::UpdateMirrorRequest;
use dohle_protocol::messages::describe_mirrors_response::DescribedFinding;
use dohle_protocol::messages::update_mirror_request::StoppedTopic;
use dohle_protocol::mirrors::MirrorState;
use dohle_seams::Backoff;
use tokio::time::sleep;

use super::progress::Progress;
use super::status::{Activity, topic_warning, warning};
use super::{POLL_INTERVAL, TOPICS_PER_UPDATE_MAX};
use crate::local_mirror::LocalMirror;

/// The first delay between two looks at the leaders. It doubles.
const DELAY_MIN: Duration = Duration::from_millis(10);

pub(crate) async fn complete(local: Arc<LocalMirror>) {
    let mut backoff = Backoff::new(DELAY_MIN, POLL_INTERVAL);
    loop {
        let image = local.broker.image.load_full();
        let topics = local.topics(&image, MirrorState::Stopping);
        if topics.is_empty() {
            local.status.lock().report(Activity::Stopping, Vec::new());
            local
                .broker
                .image_with(|image| !local.topics(image, MirrorState::Stopping).is_empty())
                .await;
            backoff.reset();
            continue;
        }

        let (mut stopped, mut findings) =
            decide(&Progress::read(&local, image, &topics).await, &topics);
        stopped.truncate(TOPICS_PER_UPDATE_MAX);

        if !stopped.is_empty() {
            let request = UpdateMirrorRequest {
                name: local.name.clone(),
                stopped,
                ..Default::default()
            };

            if let Err(reason) = local.broker.destination.update(request).await {
                findings.push(warning(format!(
                    "The stop waits for the controller ({reason})."
                )));
            }
        }

        local.status.lock().report(Activity::Stopping, findings);
        sleep(backoff.next_delay()).await;
    }
}

/// The topics whose stop is complete, and what the others wait for.
pub(super) fn decide(
    progress: &Progress,
    topics: &[TopicId],
) -> (Vec<StoppedTopic>, Vec<DescribedFinding>) {
    let mut stopped = Vec::new();
    let mut findings = Vec::new();

    // A broker that has not answered might still commit a copied offset.
    for (broker, reason) in &progress.silent {
        findings.push(warning(format!(
            "The stop waits until broker {broker} answers or is fenced ({reason})."
        )));
    }

    for topic in topics
        .iter()
        .filter_map(|id| progress.image.topic_by_id(*id))
    {
        let sum = topic.partitions().try_fold(0_i64, |sum, (index, _)| {
            match progress.partitions.get(&(topic.id, index)) {
                Some(reported) if reported.is_reset_committed => {
                    Ok(sum.saturating_add(reported.mirrored_end))
                }
                Some(_) => Err(format!(
                    "The stop waits until enough replicas of {}-{index} are in sync.",
                    topic.name
                )),
                None => Err(format!(
                    "The stop waits for a leader of {}-{index}.",
                    topic.name
                )),
            }
        });

        match sum {
            Ok(_) if !progress.silent.is_empty() => {}
            Ok(mirrored_end_sum) => stopped.push(StoppedTopic {
                topic_id: topic.id.0,
                mirrored_end_sum,
            }),
            Err(message) => findings.push(topic_warning(&topic.name, message)),
        }
    }

    (stopped, findings)
}
