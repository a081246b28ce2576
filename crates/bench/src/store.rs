//! A distant S3 store, in this process. A real one would take the cores from the broker.

mod link;
mod s3;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::net::{Shutdown, shutdown};

use self::link::Link;

/// Every response comes this much later.
pub(crate) const DELAY: Duration = Duration::from_millis(20);
/// The end of the keys of objects with records.
pub(crate) const CHUNK_SUFFIX: &str = ".log";
const BUCKET: &str = "records";

/// What becomes of uploaded records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chunks {
    Kept,
    /// Only their size is kept, which takes less CPU.
    Counted,
}

/// A stored object.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    /// A file in memory, which can be sent without a copy.
    file: Arc<File>,
    pub(crate) size_bytes: usize,
    /// The object's ETag, which no other write has.
    pub(crate) version: String,
}

impl Object {
    /// An object whose content has yet to be written.
    fn new(size_bytes: usize) -> Result<Self> {
        static WRITES: AtomicUsize = AtomicUsize::new(0);

        let file = Arc::new(memfd_create("object", MemfdFlags::CLOEXEC)?.into());
        Ok(Self {
            file,
            size_bytes,
            version: format!("\"{}\"", WRITES.fetch_add(1, Ordering::Relaxed)),
        })
    }
}

struct Contents {
    objects: Mutex<BTreeMap<String, Object>>,
    chunks: Chunks,
    served_chunk_bytes: AtomicUsize,
}

impl Contents {
    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Object>> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A store with one bucket. Dropping it closes its listener.
pub(crate) struct Store {
    listener: TcpListener,
    address: SocketAddr,
    contents: Arc<Contents>,
}

impl Store {
    /// Starts an empty store. The rate applies to each connection.
    ///
    /// # Errors
    /// If it cannot listen.
    pub(crate) fn start(bytes_per_second: Option<f64>, chunks: Chunks) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let contents = Arc::new(Contents {
            objects: Mutex::default(),
            chunks,
            served_chunk_bytes: AtomicUsize::new(0),
        });
        let store = Self {
            listener: listener.try_clone()?,
            address: listener.local_addr()?,
            contents: Arc::clone(&contents),
        };

        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let contents = Arc::clone(&contents);
                // An error ends the connection, which its client reports.
                std::thread::spawn(move || -> Result<()> {
                    let mut link = Link::new(stream, bytes_per_second)?;
                    loop {
                        s3::answer(&mut link, &contents)?;
                    }
                });
            }
        });

        Ok(store)
    }

    /// The lines of properties for a broker. It looks for sealed segments every 100 ms instead of every 30 s.
    pub(crate) fn settings(&self) -> String {
        format!(
            "remote.log.storage.system.enable=true\n\
             remote.log.manager.task.interval.ms=100\n\
             rsm.config.storage.s3.bucket.name={BUCKET}\n\
             rsm.config.storage.s3.endpoint.url=http://{}\n\
             rsm.config.storage.aws.access.key.id=bench\n\
             rsm.config.storage.aws.secret.access.key=unchecked",
            self.address
        )
    }

    /// The objects whose keys have this end, in the order of the keys.
    pub(crate) fn objects(&self, suffix: &str) -> Vec<(String, Object)> {
        let objects = self.contents.objects();
        objects
            .iter()
            .filter(|(key, _)| key.ends_with(suffix))
            .map(|(key, it)| (key.clone(), it.clone()))
            .collect()
    }

    /// The size of the records that were uploaded.
    pub(crate) fn chunk_bytes(&self) -> usize {
        self.objects(CHUNK_SUFFIX)
            .iter()
            .map(|(_, chunk)| chunk.size_bytes)
            .sum()
    }

    /// The size of the records that were asked for.
    pub(crate) fn served_chunk_bytes(&self) -> usize {
        self.contents.served_chunk_bytes.load(Ordering::Relaxed)
    }

    /// Adds or replaces an object.
    ///
    /// # Errors
    /// If there is no memory for it.
    pub(crate) fn insert(&self, key: &str, content: &[u8]) -> Result<()> {
        let mut object = Object::new(content.len())?;
        object.file.write_all(content)?;
        self.contents.objects().insert(key.to_owned(), object);
        Ok(())
    }

    /// Downloads objects on the given number of connections, and returns their size. It neither checks nor keeps their
    /// content.
    ///
    /// # Errors
    /// If one is missing or incomplete.
    pub(crate) fn download(&self, keys: &[&str], connections: usize) -> Result<usize> {
        let next = AtomicUsize::new(0);
        let download = || {
            let mut link = Link::new(TcpStream::connect(self.address)?, None)?;
            let mut size_bytes = 0;
            while let Some(key) = keys.get(next.fetch_add(1, Ordering::Relaxed)) {
                link.write(&format!("GET /{BUCKET}/{key} HTTP/1.1\r\n\r\n"))?;

                let head = link.read_head()?;
                ensure!(
                    head.word(1) == "200",
                    "download {key}: status {}",
                    head.word(1)
                );

                link.read_body(head.body_bytes()?, &mut std::io::sink())?;
                size_bytes += head.body_bytes()?;
            }

            Ok(size_bytes)
        };

        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..connections).map(|_| scope.spawn(download)).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().map_err(|_| anyhow!("a download panicked"))?)
                .sum()
        })
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // This ends the thread that accepts connections.
        let _ = shutdown(&self.listener, Shutdown::Both);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn download_takes_the_delay_and_the_time_of_its_bytes() {
        let store = Store::start(Some(10e6), Chunks::Kept).unwrap();
        store.insert("0.log", &vec![1; 1_000_000]).unwrap();

        let began = Instant::now();
        assert_eq!(store.download(&["0.log"], 2).unwrap(), 1_000_000);
        assert!(began.elapsed() >= DELAY + Duration::from_millis(100));
        assert_eq!(store.served_chunk_bytes(), 1_000_000);
        assert!(store.download(&["1.log"], 1).is_err());
    }

    #[test]
    fn listing_leaves_out_the_objects_of_subfolders_only_with_a_delimiter() {
        let store = Store::start(None, Chunks::Kept).unwrap();
        for key in ["topic/manifest", "topic/segment/0.log", "other/manifest"] {
            store.insert(key, b"abc").unwrap();
        }

        let list = |query: &str| {
            let mut link = Link::new(TcpStream::connect(store.address).unwrap(), None).unwrap();
            let mut body = Vec::new();
            link.write(&format!(
                "GET /{BUCKET}?list-type=2&{query} HTTP/1.1\r\n\r\n"
            ))
            .unwrap();

            let head = link.read_head().unwrap();
            link.read_body(head.body_bytes().unwrap(), &mut body)
                .unwrap();
            String::from_utf8(body).unwrap()
        };

        let all = list("prefix=topic%2F");
        assert!(
            all.contains("<Key>topic/segment/0.log</Key><Size>3</Size>"),
            "{all}"
        );
        assert!(!all.contains("<Prefix>") && !all.contains("other"), "{all}");

        let top = list("delimiter=%2F&prefix=topic%2F");
        assert!(
            top.contains("<Key>topic/manifest</Key>")
                && top.contains("<Prefix>topic/segment/</Prefix>"),
            "{top}"
        );
        assert!(!top.contains("0.log"), "{top}");
    }
}
