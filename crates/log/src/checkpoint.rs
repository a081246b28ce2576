//! Kafka's checkpoint files: a version, the number of entries, then one entry per line.

use std::io;
use std::path::Path;

use dohle_seams::Disk;

/// The only version.
const VERSION: &str = "0";

/// Returns the entries, one per line. A missing file has none. Neither has an empty file, which Kafka creates before it
/// has entries. A power cut may leave one, too, so it causes a warning that includes `consequence`.
///
/// # Errors
/// Returns the disk's error, or `InvalidData` if the file is not a checkpoint.
pub(crate) fn read(disk: &dyn Disk, path: &Path, consequence: &str) -> io::Result<Vec<String>> {
    let bytes = match disk.read_to_end(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    if bytes.is_empty() {
        tracing::warn!(path = %path.display(), consequence, "a checkpoint file is empty: the power was cut, or Apache Kafka had nothing to write yet");
        return Ok(Vec::new());
    }

    let text = String::from_utf8(bytes).map_err(|_| malformed(path, "not a text file"))?;
    // Without this check, a truncated file could be read as one with a smaller number.
    if !text.ends_with('\n') {
        return Err(malformed(path, "the last line is truncated"));
    }

    let mut lines = text.lines();
    if lines.next() != Some(VERSION) {
        return Err(malformed(path, "does not start with version 0"));
    }

    let count: usize = lines
        .next()
        .and_then(|line| line.parse().ok())
        .ok_or_else(|| malformed(path, "no number of entries"))?;
    let entries: Vec<String> = lines.map(str::to_owned).collect();
    if entries.len() != count {
        return Err(malformed(path, "the number of entries is wrong"));
    }

    Ok(entries)
}

/// Encodes a checkpoint file with these entries.
pub(crate) fn encode(entries: &[String]) -> Vec<u8> {
    let mut text = format!("{VERSION}\n{}\n", entries.len());
    for entry in entries {
        text.push_str(entry);
        text.push('\n');
    }
    text.into_bytes()
}

/// Like [`encode`], with a last entry that has the checksum of the others. For files that only Dohle reads.
pub(crate) fn encode_checked(mut entries: Vec<String>) -> Vec<u8> {
    entries.push(checksum_line(&entries));
    encode(&entries)
}

/// Reads what [`encode_checked`] has made. Returns `None` if the file is missing or damaged.
///
/// # Errors
/// Returns the disk's error.
pub(crate) fn read_checked(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<String>>> {
    let bytes = match disk.read_to_end(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };

    let mut entries: Vec<String> = String::from_utf8_lossy(&bytes)
        .lines()
        .skip(2)
        .map(str::to_owned)
        .collect();

    let checksum = entries.pop();
    Ok((checksum == Some(checksum_line(&entries))).then_some(entries))
}

fn checksum_line(entries: &[String]) -> String {
    format!("crc {:08x}", crc32c::crc32c(entries.join("\n").as_bytes()))
}

pub(crate) fn malformed(path: &Path, reason: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{}: {reason}", path.display()),
    )
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;

    #[test]
    fn entries_are_read_back_and_truncation_is_detected() {
        let disk = SimulatedDisk::new(1);
        disk.create_directories(Path::new("/")).unwrap();

        let path = Path::new("/checkpoint");
        let read = |disk: &SimulatedDisk, path| read(disk, path, "");
        assert_eq!(
            read(&disk, path).unwrap(),
            Vec::<String>::new(),
            "missing file"
        );

        disk.replace_file(path, b"").unwrap();
        assert_eq!(
            read(&disk, path).unwrap(),
            Vec::<String>::new(),
            "empty file"
        );

        let entries = ["orders 0 17".to_owned(), "orders 1 4".to_owned()];
        let bytes = encode(&entries);
        assert_eq!(bytes, b"0\n2\norders 0 17\norders 1 4\n");

        disk.replace_file(path, &bytes).unwrap();
        assert_eq!(read(&disk, path).unwrap(), entries);

        for length in 1..bytes.len() {
            disk.replace_file(path, &bytes[..length]).unwrap();
            assert_eq!(
                read(&disk, path).unwrap_err().kind(),
                io::ErrorKind::InvalidData,
                "{length} bytes"
            );
        }

        for bad in [
            &b"1\n0\n"[..],
            b"0\n1\n",
            b"0\nx\n",
            b"0\n0\nmore\n",
            b"0\n1\n\xff\n",
        ] {
            disk.replace_file(path, bad).unwrap();
            assert!(read(&disk, path).is_err(), "{bad:?}");
        }
    }
}
