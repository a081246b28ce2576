//! A channel that nobody sends to stands for the disk.

use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::*;

/// Only a test that fails waits for so long.
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs a task to its end.
fn run<T: Send + 'static>(runtime: &DataRuntime, task: impl Future<Output = T> + Send + 'static) -> T {
    let (sender, receiver) = mpsc::channel();
    runtime.handle().spawn(async move { sender.send(task.await) });
    receiver.recv_timeout(PATIENCE).expect("the runtime runs tasks")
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

/// Blocks a worker in a call until the result is dropped. `before` runs in the same task.
fn block_worker(runtime: &DataRuntime, before: impl FnOnce() + Send + 'static) -> mpsc::Sender<()> {
    let ((disk, answer), (entered, has_entered)) = (mpsc::channel(), mpsc::channel());
    let workers = Arc::clone(runtime.workers());
    runtime.handle().spawn(async move {
        before();
        workers.try_disk(|| {
            entered.send(()).unwrap();
            answer.recv().unwrap_err();
        });
    });
    has_entered.recv_timeout(PATIENCE).expect("the call is made");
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
    let ((wake, woken), (finish, finished)) = (oneshot::channel(), oneshot::channel());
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
    let ((disk, answer), (step, steps)) = (mpsc::channel::<()>(), mpsc::channel());
    runtime.handle().spawn(rescuable(async move {
        tokio::spawn(async move { use_disk(|| answer.recv().unwrap_err()) });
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
        let ((disk, answer), entered) = (mpsc::channel::<()>(), entered.clone());
        runtime.handle().spawn(async move {
            use_disk(|| {
                entered.send(()).unwrap();
                answer.recv().unwrap_err();
            });
        });
        disk
    };
    let disks: Vec<_> = (0..20).map(wait).collect();
    for _ in &disks {
        have_entered.recv_timeout(PATIENCE).unwrap();
    }
    assert_eq!(run(&runtime, async { "served" }), "served");
}

#[test]
fn tasks_take_turns_once_all_permitted_threads_wait() {
    // The worker, its spare, and two further threads.
    const THREADS: usize = 4;
    let runtime = DataRuntime::start_with_at_most("test", 1, 2).unwrap();
    wait_until(&runtime, uses_disks);
    let (entered, have_entered) = mpsc::channel();
    let wait = |_| {
        let ((disk, answer), entered) = (mpsc::channel::<()>(), entered.clone());
        runtime.handle().spawn(async move {
            use_disk(|| {
                entered.send(std::thread::current().id()).unwrap();
                answer.recv().unwrap_err();
            });
        });
        disk
    };
    let disks: Vec<_> = (0..20).map(wait).collect();
    let next = |_| have_entered.recv_timeout(PATIENCE).unwrap();
    let threads: Vec<_> = (0..THREADS).map(next).collect();
    assert!(have_entered.recv_timeout(3 * watchdog::INTERVAL).is_err(), "a further thread has started");
    drop(disks);
    assert!((THREADS..20).map(next).all(|thread| threads.contains(&thread)));
}

#[test]
fn watchdog_sleeps_once_no_calls_are_made() {
    let runtime = DataRuntime::start("test", 1).unwrap();
    let is_asleep = |workers: &Workers| workers.is_watchdog_asleep.load(Ordering::SeqCst);
    wait_until(&runtime, is_asleep);
    let workers = Arc::clone(runtime.workers());
    assert_eq!(run(&runtime, async move { workers.try_disk(|| "quick") }), Some("quick"));
    wait_until(&runtime, is_asleep);
}

#[test]
fn spares_and_their_time_of_waiting_do_not_count_as_busy() {
    let runtime = DataRuntime::start("test", 1).unwrap();
    wait_until(&runtime, uses_disks);
    let (workers, second) = (runtime.workers(), Duration::from_secs(1));
    assert_eq!(workers.average_without_spares(second, 2), second);
    let _disk = block_worker(&runtime, || ());
    wait_until(&runtime, |workers| !workers.held.lock().is_zero());
    let held = *workers.held.lock();
    assert_eq!(workers.average_without_spares(held + second, 2), second);
}
