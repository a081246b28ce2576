//! A disk like a common cloud volume: each operation takes 1 ms, and at most 3,000 begin in a second.
//!
//! It is ext4 on a loop device, whose image this program serves through FUSE. So it needs root, but no module of the
//! kernel for delays. Like such a volume, it has no cache that a sync would have to flush.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, anyhow, ensure};
use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, KernelConfig,
    LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyOpen, ReplyWrite, Request, WriteFlags,
};

/// What the results say about such disks.
pub(crate) const DESCRIPTION: &str = "each node of a cluster has a disk with 1 ms and 3,000 IOPS";
const LATENCY: Duration = Duration::from_millis(1);
const INTERVAL: Duration = Duration::from_nanos(1_000_000_000 / 3000);
/// The image is sparse.
const SIZE_BYTES: u64 = 16 << 30;
/// More than a loop device has in flight.
const OPERATIONS_MAX: u16 = 256;

/// A mounted disk. Another process serves it, so that it is removed even if the benchmark is killed.
pub(crate) struct SlowDisk(Child);

impl SlowDisk {
    /// Mounts an empty disk at `folder`.
    ///
    /// # Errors
    /// Without root, FUSE or loop devices.
    pub(crate) fn mount(folder: &Path) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("slow-disk").arg(folder);
        // Ctrl-C must not take the disk from a node that still runs.
        command.process_group(0);

        let mut disk = Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?,
        );
        let output = disk.0.stdout.take().context("no output")?;
        let is_mounted = BufReader::new(output).lines().next().is_some();
        ensure!(is_mounted, "cannot mount a slow disk, which needs root");

        Ok(disk)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // This closes its input. It prints its own errors.
        let _ = self.0.wait();
    }
}

/// Has a disk mounted at `folder` until the standard input ends.
pub(crate) fn serve(folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let work = tempfile::tempdir_in(folder.parent().context("the folder has no parent")?)?;

    let path = work.path().join("image");
    let file = File::create_new(&path)?;
    file.set_len(SIZE_BYTES)?;
    run(Command::new("mkfs.ext4").arg("-q").arg(&path))?;

    let (answers, due) = mpsc::channel();
    std::thread::spawn(move || answer_in_time(&due));
    let session = fuser::spawn_mount(Image { file, answers }, &path, &fuser::Config::default())?;

    let options = ["--find", "--show", "--direct-io=on"];
    let device = run(Command::new("losetup").args(options).arg(&path))?;
    let served = keep_mounted(&device, folder);

    run(Command::new("losetup").args(["--detach", &device]))?;
    drop(session);
    served
}

fn keep_mounted(device: &str, folder: &Path) -> Result<()> {
    let name = device.trim_start_matches("/dev/");
    let cache = format!("/sys/block/{name}/queue/write_cache");
    std::fs::write(&cache, "write through")?;

    let mounted = run(Command::new("mount")
        .args(["-o", "noinit_itable", device])
        .arg(folder));
    let unmounted = mounted.and_then(|_| {
        // Kafka takes every folder in a log directory for a partition.
        let _ = std::fs::remove_dir(folder.join("lost+found"));
        let _ = writeln!(io::stdout(), "mounted");
        let _ = io::copy(&mut io::stdin(), &mut io::sink());

        run(Command::new("umount").arg("--lazy").arg(folder))
    });

    // The setting would outlast this use of the device.
    std::fs::write(&cache, "write back")?;
    unmounted.map(drop)
}

/// Returns the output of a command.
fn run(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} has failed");

    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// An operation that is done, with the time of its arrival.
type Answer = (Instant, Box<dyn FnOnce() + Send>);

fn answer_in_time(answers: &mpsc::Receiver<Answer>) {
    let mut next_start = Instant::now();

    for (arrival, answer) in answers {
        let start = next_start.max(arrival);
        next_start = start + INTERVAL;

        std::thread::sleep((start + LATENCY).saturating_duration_since(Instant::now()));
        answer();
    }
}

/// A file system that is a single file.
struct Image {
    file: File,
    answers: mpsc::Sender<Answer>,
}

impl Image {
    fn answer(&self, arrival: Instant, answer: impl FnOnce() + Send + 'static) {
        // A reply that is dropped reports an error.
        let _ = self.answers.send((arrival, Box::new(answer)));
    }
}

impl Filesystem for Image {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let set = config.set_max_background(OPERATIONS_MAX);
        set.map(drop)
            .map_err(|limit| io::Error::other(anyhow!("the limit of operations is {limit}")))
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let time = SystemTime::UNIX_EPOCH;
        let attributes = FileAttr {
            ino,
            size: SIZE_BYTES,
            blocks: SIZE_BYTES / 512,
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind: FileType::RegularFile,
            perm: 0o600,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        };

        reply.attr(&Duration::from_hours(24), &attributes);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let flags = FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES;
        reply.opened(FileHandle(0), flags);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        position: u64,
        size_bytes: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let arrival = Instant::now();
        let mut bytes = vec![0; size_bytes as usize];

        match self.file.read_exact_at(&mut bytes, position) {
            Ok(()) => self.answer(arrival, move || reply.data(&bytes)),
            Err(_) => reply.error(Errno::EIO),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        position: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let arrival = Instant::now();

        match (
            self.file.write_all_at(bytes, position),
            u32::try_from(bytes.len()),
        ) {
            (Ok(()), Ok(size_bytes)) => self.answer(arrival, move || reply.written(size_bytes)),
            _ => reply.error(Errno::EIO),
        }
    }
}
