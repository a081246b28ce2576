//! The configurations of Kafka Connect reach the bucket only if the operator names their topic.

use dohle_protocol::messages::DescribeRemoteStorageResponse;
use tokio::time::sleep;

use crate::site::{Layout, Partition, Site, simulate_with_bucket, until, wait_for};
use crate::tiering::{LAYOUT, ROUNDS};

const SETTINGS: Partition = ("settings", 0);
const QUICK: Layout = Layout {
    properties: "remote.log.copy.max.age.ms=1000\n",
    ..LAYOUT
};
const BROKER: i8 = 4;

async fn prepare(site: &Site<'_>) {
    let settings = [("cleanup.policy", "compact"), ("min.insync.replicas", "1")];
    site.create_topic(SETTINGS.0, 1, &settings).await;
    site.place(SETTINGS, &[2, 3]).await;
}

async fn select(site: &Site<'_>, topics: &str) {
    let name = "remote.log.backup.topics";
    let refusal = until(async || {
        site.ask_any(async |client| client.set_config(BROKER, "", name, topics).await)
            .await
    });
    assert_eq!(refusal.await, None);

    sleep(ROUNDS).await;
}

async fn write_connector(site: &Site<'_>, name: &str, password: &str) {
    let record = format!(r#"connector-{name}={{"properties":{{"password":"{password}"}}}}"#);
    site.write(SETTINGS, &[&record]).await;
}

/// The keys of the objects that show a text.
fn objects_with(site: &Site<'_>, text: &str) -> Vec<String> {
    let bucket = &site.objects().bucket;
    let shows_text = |key: &String| {
        let content = bucket.content(key).unwrap_or_default();
        content.windows(text.len()).any(|it| it == text.as_bytes())
    };

    bucket.keys().into_iter().filter(shows_text).collect()
}

/// Waits until the leader has left the topic out, and checks that it reports no trouble with it.
async fn wait_until_left_out(site: &Site<'_>, leader: u8) -> DescribeRemoteStorageResponse {
    let left_out = async || site.bucket_status(leader, None).await.left_out_topics;
    wait_for(left_out, |topics| *topics == [SETTINGS.0]).await;
    sleep(ROUNDS).await;

    let status = site.bucket_status(leader, None).await;
    for entry in &status.entries {
        assert_eq!((entry.overdue_partitions, &entry.problem), (0, &None));
    }

    status
}

#[test]
fn no_leader_uploads_a_password_until_the_topic_is_named() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;
        sleep(ROUNDS).await;
        write_connector(site, "shop", "first-password").await;
        wait_until_left_out(site, 2).await;

        site.place(SETTINGS, &[3, 2]).await;
        wait_until_left_out(site, 3).await;

        site.stop(2).await;
        site.start(2).await;
        site.place(SETTINGS, &[2, 3]).await;
        let status = wait_until_left_out(site, 2).await;
        assert_eq!(status.left_out_topics_with_backup, [""; 0]);
        assert_eq!(objects_with(site, "first-password"), [""; 0]);

        select(site, ".*,settings").await;
        site.wait_until_uploaded(SETTINGS).await;
        assert_eq!(site.bucket_status(2, None).await.left_out_topics, [""; 0]);

        site.replace_disks(SETTINGS, &[3, 2]).await;
        assert_eq!(site.read(SETTINGS).await.end, 1);
    });
}

#[test]
fn topic_is_backed_up_despite_similar_keys_until_a_password_would_join_its_tails() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare(site).await;
        for record in ["task-17=paint", r#"connector-7={"pins":"nine-pins"}"#] {
            site.write(SETTINGS, &[record]).await;
            site.wait_until_uploaded(SETTINGS).await;
        }

        let objects = objects_with(site, "nine-pins");
        assert!(
            objects.iter().any(|key| key.contains("/tails/")),
            "{objects:?}"
        );

        write_connector(site, "shop", "first-password").await;
        wait_until_left_out(site, 2).await;
        assert_eq!(objects_with(site, "first-password"), [""; 0]);
        assert!(!objects_with(site, "nine-pins").is_empty());
    });
}

#[test]
fn password_far_from_the_beginning_of_a_log_is_in_no_segment() {
    simulate_with_bucket(1, QUICK, async |site| {
        select(site, "other").await;
        prepare(site).await;

        let filler = format!("filler={}", "x".repeat(40_000));
        site.write(SETTINGS, &[filler.as_str(); 2]).await;
        write_connector(site, "shop", "first-password").await;

        select(site, ".*").await;
        wait_until_left_out(site, 2).await;
        assert_eq!(objects_with(site, "first-password"), [""; 0]);
    });
}

/// Leaves what an earlier release has left: a backup with one password in a segment, and one in a tail.
async fn prepare_earlier_backup(site: &Site<'_>) {
    select(site, "settings").await;
    prepare(site).await;
    for (name, password) in [("shop", "first-password"), ("bank", "second-password")] {
        write_connector(site, name, password).await;
        site.wait_until_uploaded(SETTINGS).await;
    }

    select(site, ".*").await;
}

#[test]
fn earlier_backup_gets_nothing_new_and_stays_until_the_operator_removes_it() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare_earlier_backup(site).await;
        site.place(SETTINGS, &[3, 2]).await;
        let status = wait_until_left_out(site, 3).await;
        assert_eq!(status.left_out_topics_with_backup, [SETTINGS.0]);

        write_connector(site, "shop", "third-password").await;

        // This outlasts the lifetime of tails, the first listing and the grace period.
        sleep(15 * ROUNDS).await;
        assert_eq!(objects_with(site, "third-password"), [""; 0]);
        assert!(!objects_with(site, "first-password").is_empty());
        assert!(!objects_with(site, "second-password").is_empty());

        site.configure(SETTINGS.0, &[("remote.log.delete.on.disable", "true")])
            .await;
        wait_for(async || objects_with(site, "-password"), Vec::is_empty).await;

        let status = wait_until_left_out(site, 3).await;
        assert_eq!(status.left_out_topics_with_backup, [""; 0]);
        assert_eq!(site.read(SETTINGS).await.values().len(), 3);
    });
}

#[test]
fn leader_keeps_its_newer_records_and_does_not_wait_for_the_earlier_backup() {
    simulate_with_bucket(1, QUICK, async |site| {
        prepare_earlier_backup(site).await;
        write_connector(site, "shop", "third-password").await;

        site.stop(3).await;
        site.kill(2);
        site.objects().bucket.set_outage(true);
        site.elect_after_outage(SETTINGS, 3).await;
        assert_eq!(site.read(SETTINGS).await.values().len(), 3);
    });
}
