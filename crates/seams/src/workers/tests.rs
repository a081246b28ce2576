//! A channel without any messages stands for the disk.

use std::future::poll_fn;
use std::sync::mpsc;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use super::*;

/// Only a test that fails waits for so long.
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs a task to its end.
fn run<T: Send + 'static>(
    runtime: &DataRuntime,
    task: impl Future<Output = T> + Send + 'static,
) -> T {
    let (sender, receiver) = mpsc::channel();
    runtime
        .handle()
        .spawn(async move { sender.send(task.await) });

    receiver
        .recv_timeout(PATIENCE)
        .expect("the runtime runs tasks")
}

/// Waits until `holds`, with the timers of the runtime.
fn wait_until(runtime: &DataRuntime, holds: fn(&Workers) -> bool) {
    let workers = Arc::clone(runtime.workers());
    run(runtime, async move {
        while !holds(&workers) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
}

fn uses_disks(workers: &Workers) -> bool {
    !workers.avoids_disks.load(Ordering::SeqCst)
}

async fn use_disk<T>(mut work: impl FnMut() -> T) -> T {
    let mut access = DiskAccess::default();
    poll_fn(|context| access.poll_use(context, |_| Poll::Ready(work()))).await
}

/// Blocks a worker in a call until the result is dropped. `before` runs in the same task.
fn block_worker(runtime: &DataRuntime, before: impl FnOnce() + Send + 'static) -> mpsc::Sender<()> {
    let (disk, answer) = mpsc::channel();
    let (entered, has_entered) = mpsc::channel();
    let workers = Arc::clone(runtime.workers());
    runtime.handle().spawn(async move {
        before();
        workers.try_disk(|| {
            entered.send(()).unwrap();
            answer.recv().unwrap_err();
        });
    });

    has_entered
        .recv_timeout(PATIENCE)
        .expect("the call is made");
    disk
}

#[test]
fn timers_run_while_the_only_worker_is_blocked_each_time() {
    let runtime = DataRuntime::start("test", 1).unwrap();
    for _ in 0..3 {
        wait_until(&runtime, uses_disks);

        let disk = block_worker(&runtime, || ());
        let workers = Arc::clone(runtime.workers());
        let refused = run(&runtime, async move {
            workers.blocked().await;
            tokio::time::sleep(Duration::from_millis(1)).await;
            workers.try_disk(|| ())
        });
        assert_eq!(refused, None);
        drop(disk);
    }
}

#[test]
fn task_that_the_blocked_worker_would_run_next_goes_on_and_returns_to_its_own_task() {
    let runtime = DataRuntime::start("test", 1).unwrap();
    wait_until(&runtime, uses_disks);

    let (wake, woken) = oneshot::channel();
    let (finish, finished) = oneshot::channel();
    let (step, steps) = mpsc::channel();
    let task = runtime.handle().spawn(rescuable(async move {
        step.send("waits").unwrap();
        woken.await.unwrap();
        step.send("woken").unwrap();
        finished.await.unwrap();
    }));

    assert_eq!(steps.recv_timeout(PATIENCE), Ok("waits"));

    let disk = block_worker(&runtime, move || wake.send(()).unwrap());
    assert_eq!(steps.recv_timeout(PATIENCE), Ok("woken"));
    drop(disk);
    wait_until(&runtime, uses_disks);
    finish.send(()).unwrap();
    run(&runtime, task).unwrap();
}

#[test]
fn task_that_has_yielded_on_the_blocked_worker_goes_on() {
    let runtime = DataRuntime::start("test", 1).unwrap();
    wait_until(&runtime, uses_disks);

    let (disk, answer) = mpsc::channel::<()>();
    let (step, steps) = mpsc::channel();
    runtime.handle().spawn(rescuable(async move {
        tokio::spawn(async move { use_disk(move || answer.recv().unwrap_err()).await });
        tokio::task::yield_now().await;
        step.send("resumed").unwrap();
    }));
    assert_eq!(steps.recv_timeout(PATIENCE), Ok("resumed"));
    drop(disk);
}

#[test]
fn more_tasks_than_workers_may_wait_for_a_disk() {
    let runtime = DataRuntime::start("test", 2).unwrap();
    wait_until(&runtime, uses_disks);

    let (entered, have_entered) = mpsc::channel();
    let wait = |_| {
        let (disk, answer) = mpsc::channel::<()>();
        let entered = entered.clone();
        runtime.handle().spawn(async move {
            use_disk(move || {
                entered.send(()).unwrap();
                answer.recv().unwrap_err();
            })
            .await;
        });

        disk
    };

    let disks: Vec<_> = (0..20).map(wait).collect();
    for _ in &disks {
        have_entered.recv_timeout(PATIENCE).unwrap();
    }

    assert_eq!(run(&runtime, async { "served" }), "served");
}

/// Starts tasks that each report their number from within a call, which lasts until the sender with that index is
/// dropped. Returns once all of them are in their calls or in the line.
fn start_calls(
    runtime: &Handle,
    count: usize,
) -> (Vec<Option<mpsc::Sender<()>>>, mpsc::Receiver<usize>) {
    let (entered, have_entered) = mpsc::channel();
    let start = |number| {
        let (disk, answer) = mpsc::channel();
        let (arrived, has_arrived) = mpsc::channel();
        let entered = entered.clone();
        let mut access = DiskAccess::default();
        runtime.spawn(poll_fn(move |context| {
            let result = access.poll_use(context, |_| {
                let _ = entered.send(number);
                let _ = arrived.send(());
                Poll::Ready(answer.recv().unwrap_err())
            });
            let _ = arrived.send(());

            result
        }));

        has_arrived.recv_timeout(PATIENCE).expect("the task runs");
        Some(disk)
    };

    ((0..count).map(start).collect(), have_entered)
}

/// A runtime without a watchdog, whose single worker avoids disks. Two threads may wait for one.
fn avoiding_disks() -> (Runtime, Arc<Workers>) {
    let workers = Arc::new(Workers {
        lines: Some(queue::Lines::new(2)),
        ..Workers::default()
    });
    workers.avoid_disks(true);

    let all = Arc::clone(&workers);
    let mut builder = Builder::new_multi_thread();
    (
        builder
            .worker_threads(1)
            .on_thread_start(move || watchdog::register(&all))
            .build()
            .unwrap(),
        workers,
    )
}

#[test]
fn tasks_wait_in_line_without_a_worker_once_all_permitted_threads_wait() {
    let (runtime, _workers) = avoiding_disks();
    let (mut disks, have_entered) = start_calls(runtime.handle(), 20);
    assert_eq!(have_entered.try_iter().collect::<Vec<_>>(), [0, 1]);

    for number in 2..20 {
        disks[number - 1] = None;
        assert_eq!(have_entered.recv_timeout(PATIENCE), Ok(number));
    }
}

#[test]
fn line_ends_when_workers_use_disks_again_although_no_thread_returns() {
    let (runtime, workers) = avoiding_disks();
    let (_disks, have_entered) = start_calls(runtime.handle(), 3);
    assert_eq!(have_entered.try_iter().collect::<Vec<_>>(), [0, 1]);
    workers.avoid_disks(false);
    assert_eq!(have_entered.recv_timeout(PATIENCE), Ok(2));
}

#[test]
fn runtime_with_few_waiting_threads_serves_others_while_a_disk_hangs() {
    let runtime = DataRuntime::start_with_at_most("test", 1, 4).unwrap();
    wait_until(&runtime, uses_disks);

    // The blocked worker keeps the others from using disks.
    let _blocked = block_worker(&runtime, || ());
    wait_until(&runtime, |workers| !uses_disks(workers));

    let (_disks, have_entered) = start_calls(runtime.handle(), 20);
    assert_eq!(have_entered.try_iter().count(), 2);

    let sent_to_follower = run(&runtime, async {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let mut access = DiskAccess::default();
        access.serves_follower = true;
        poll_fn(|context| access.poll_use(context, |_| Poll::Ready("sent"))).await
    });

    assert_eq!(sent_to_follower, "sent");
}

#[test]
fn watchdog_sleeps_once_no_calls_are_made() {
    let runtime = DataRuntime::start("test", 1).unwrap();
    let is_asleep = |workers: &Workers| workers.is_watchdog_asleep.load(Ordering::SeqCst);
    wait_until(&runtime, is_asleep);

    let workers = Arc::clone(runtime.workers());
    assert_eq!(
        run(&runtime, async move { workers.try_disk(|| "quick") }),
        Some("quick")
    );

    wait_until(&runtime, is_asleep);
}

#[test]
fn spares_and_their_time_of_waiting_do_not_count_as_busy() {
    let runtime = DataRuntime::start("test", 1).unwrap();
    wait_until(&runtime, uses_disks);

    let workers = runtime.workers();
    let second = Duration::from_secs(1);
    assert_eq!(workers.average_without_spares(second, 2), second);

    let _disk = block_worker(&runtime, || ());
    wait_until(&runtime, |workers| !workers.held.lock().is_zero());

    let held = *workers.held.lock();
    assert_eq!(workers.average_without_spares(held + second, 2), second);
}
