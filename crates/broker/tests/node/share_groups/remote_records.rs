//! A queue whose records are in the bucket.

use tokio::time::sleep;

use super::{DEAD_LETTERS, EARLIEST, GROUP, RETRY, TOPIC, WITH_DEAD_LETTERS, Worker, produce};
use crate::simulation::share_consumer::REJECT;
use crate::simulation::simulate;
use crate::tiered_storage::{FORGOTTEN, await_remote, start_tiered};

#[test]
fn outage_costs_no_delivery_and_no_value_of_a_dead_letter() {
    for reset in [EARLIEST, (EARLIEST.0, "by_duration:P36500D")] {
        simulate(1, |mut world| async move {
            let (_node, mut client) = start_tiered(&mut world, TOPIC, "").await;
            client
                .create_topic(
                    DEAD_LETTERS,
                    1,
                    &[("errors.deadletterqueue.group.enable", "true")],
                )
                .await
                .unwrap();

            let copies = ("errors.deadletterqueue.copy.record.enable", "true");
            let lock = ("share.record.lock.duration.ms", "60000");
            client
                .configure_group(GROUP, &[reset, WITH_DEAD_LETTERS, copies, lock])
                .await
                .unwrap();
            produce(&mut client, 0..2).await;
            await_remote(&mut client, TOPIC, 2).await;
            world.bucket.set_outage(true);

            let mut worker = Worker::join(&world, "one").await;
            let refused = worker
                .session
                .fetch(&mut worker.client, 3000)
                .await
                .unwrap();
            assert_eq!(
                refused,
                Err(dohle_protocol::ErrorCode::ReplicaNotAvailable.code())
            );

            world.bucket.set_outage(false);
            sleep(200 * RETRY).await;
            assert_eq!(worker.fetch_within(3000).await, [(0, 1), (1, 1)]);

            world.bucket.set_outage(true);
            sleep(FORGOTTEN).await;
            worker.acknowledge(&[(0, REJECT)]).await.unwrap();
            sleep(200 * RETRY).await;
            world.bucket.set_outage(false);

            let letter = loop {
                sleep(10 * RETRY).await;

                if let Some(letter) = client
                    .records(DEAD_LETTERS, 0)
                    .await
                    .unwrap()
                    .unwrap()
                    .pop()
                {
                    break letter;
                }
            };

            assert_eq!(letter.value.unwrap(), "job-0");
        });
    }
}
