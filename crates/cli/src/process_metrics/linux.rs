//! The metrics in `/proc`.

use dohle_broker::metrics::{
    DISK_READ, DISK_WRITTEN, PROCESS_CPU, PROCESS_MEMORY, PROCESS_OPEN_FILES,
    PROCESS_OPEN_FILES_MAX, PROCESS_START, PROCESS_VIRTUAL_MEMORY, Values,
};
use procfs::process::{LimitValue, Process};
use procfs::{ProcResult, boot_time_secs, page_size, ticks_per_second};

pub(super) fn read(values: &mut Values) -> ProcResult<()> {
    let process = Process::myself()?;
    let statistics = process.stat()?;
    let seconds = |ticks: u64| std::time::Duration::from_millis(ticks * 1000 / ticks_per_second());
    values.set(&PROCESS_CPU, seconds(statistics.utime + statistics.stime));
    values.set(&PROCESS_VIRTUAL_MEMORY, statistics.vsize);
    values.set(&PROCESS_MEMORY, statistics.rss * page_size());

    values.set(
        &PROCESS_START,
        boot_time_secs()? + seconds(statistics.starttime).as_secs(),
    );
    values.set(&PROCESS_OPEN_FILES, process.fd_count()?);

    if let LimitValue::Value(limit) = process.limits()?.max_open_files.soft_limit {
        values.set(&PROCESS_OPEN_FILES_MAX, limit);
    }

    // Containers may forbid this one.
    let transferred = process.io()?;
    values.set(&DISK_READ, transferred.read_bytes);
    values.set(&DISK_WRITTEN, transferred.write_bytes);
    Ok(())
}
