//! A wrong dead-letter topic is named before a letter waits for it.

use dohle_broker::{Node, metrics};
use dohle_protocol::ApiKey;
use dohle_protocol::messages::{DescribeShareGroupHealthRequest, DescribeShareGroupHealthResponse};
use tokio::time::sleep;

use super::{DEAD_LETTERS, EARLIEST, GROUP, LOCK, WITH_DEAD_LETTERS, Worker, produce, start};
use crate::simulation::{Client, simulate};

const TOPIC_RESOURCE: i8 = 2;

/// Checks the cause in the metric, and some words of the reason that tools get. Both are empty if all is well.
async fn expect(node: &Node, client: &mut Client, cause: &str, words: &str) {
    let scraped = node.monitor().scrape().await;
    let families = scraped
        .iter()
        .filter(|it| it.definition.name == metrics::DEAD_LETTER_TOPIC_WRONG.name);
    let labels: Vec<_> = families
        .flat_map(|family| &family.samples)
        .map(|sample| sample.labels.join(" "))
        .collect();
    assert_eq!(
        labels,
        Vec::from_iter((!cause.is_empty()).then(|| format!("{GROUP} {cause}")))
    );

    let request = DescribeShareGroupHealthRequest::default();
    let response: DescribeShareGroupHealthResponse = client
        .call(ApiKey::DescribeShareGroupHealth, 0, &request)
        .await
        .unwrap();
    let reason: String = response
        .groups
        .into_iter()
        .map(|group| group.dead_letter_topic_problem)
        .collect();
    assert!(
        reason.contains(words) && reason.is_empty() == words.is_empty(),
        "{cause}: {reason}"
    );
}

pub(super) async fn set(client: &mut Client, name: &str, value: &str) {
    assert_eq!(
        client
            .set_config(TOPIC_RESOURCE, DEAD_LETTERS, name, value)
            .await
            .unwrap(),
        None
    );
}

#[test]
fn wrong_topic_is_named_before_its_group_exists_and_until_it_is_right() {
    simulate(1, |mut world| async move {
        let (node, mut client) = start(&mut world, &[EARLIEST]).await;
        expect(&node, &mut client, "", "").await;
        client
            .configure_group(GROUP, &[(WITH_DEAD_LETTERS.0, "letters")])
            .await
            .unwrap();

        expect(
            &node,
            &mut client,
            "prefix",
            "letters does not start with dlq.",
        )
        .await;

        client
            .configure_group(GROUP, &[WITH_DEAD_LETTERS])
            .await
            .unwrap();
        expect(&node, &mut client, "missing", "dlq.jobs does not exist").await;

        let settings = [("cleanup.policy", "compact"), ("max.message.bytes", "200")];
        client
            .create_topic(DEAD_LETTERS, 1, &settings)
            .await
            .unwrap();

        expect(
            &node,
            &mut client,
            "not_enabled",
            "errors.deadletterqueue.group.enable=true",
        )
        .await;

        set(&mut client, "errors.deadletterqueue.group.enable", "true").await;
        expect(&node, &mut client, "compacted", "dlq.jobs is compacted").await;
        set(&mut client, "cleanup.policy", "delete").await;
        expect(&node, &mut client, "too_small", "takes 200 bytes").await;
        set(&mut client, "max.message.bytes", "1000").await;
        expect(&node, &mut client, "", "").await;

        produce(&mut client, 0..1).await;
        assert_eq!(Worker::join(&world, "one").await.fetch().await.len(), 1);

        sleep(LOCK).await;
        expect(&node, &mut client, "", "").await;

        client
            .configure_group(
                GROUP,
                &[("errors.deadletterqueue.copy.record.enable", "true")],
            )
            .await
            .unwrap();

        expect(
            &node,
            &mut client,
            "too_small",
            "a record of jobs can have 1048588",
        )
        .await;

        set(&mut client, "max.message.bytes", "1048588").await;
        expect(&node, &mut client, "", "").await;
    });
}
