//! New addresses of voters that `dohle recover addresses` has given to a stopped replica.
//!
//! A voter reports a new address to the leader, and there is none once most voters have moved. The file bridges that
//! gap: it applies to a voter only while the metadata log still has its old address, and is deleted afterwards.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use dohle_seams::Disk;
use parking_lot::Mutex;

use crate::consensus::replica::Endpoints;

/// The name of the file. Each line has a `node.id`, the recorded host and port, and the new ones.
pub(crate) const FILE: &str = "voter-addresses";

/// A host and a port.
pub(crate) type Address = (String, u16);

/// The recorded and the new address by `node.id`.
#[derive(Debug, Default)]
pub(crate) struct MovedVoters(Mutex<BTreeMap<i32, (Address, Address)>>);

impl MovedVoters {
    /// Reads the file in `folder`. Blocks.
    pub(crate) fn read(disk: &dyn Disk, folder: &Path) -> io::Result<Self> {
        let bytes = match disk.read_to_end(&folder.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            other => other?,
        };

        let parse = |line: &str| {
            let [id, old_host, old_port, host, port] = line.split(' ').collect::<Vec<_>>()[..]
            else {
                return None;
            };

            Some((
                id.parse().ok()?,
                (
                    (old_host.to_owned(), old_port.parse().ok()?),
                    (host.to_owned(), port.parse().ok()?),
                ),
            ))
        };

        let moves: Option<_> = String::from_utf8_lossy(&bytes).lines().map(parse).collect();
        let reason = format!("{FILE} is damaged: run `dohle recover addresses` again");
        Ok(Self(Mutex::new(moves.ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, reason)
        })?)))
    }

    /// Writes the file with the new addresses. Blocks.
    pub(crate) fn write(
        disk: &dyn Disk,
        folder: &Path,
        moves: &[(i32, Address, Address)],
    ) -> io::Result<()> {
        let line = |(id, old, new): &(i32, Address, Address)| {
            format!("{id} {} {} {} {}\n", old.0, old.1, new.0, new.1)
        };
        disk.replace_file(
            &folder.join(FILE),
            moves.iter().map(line).collect::<String>().as_bytes(),
        )
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// The endpoints of the voter `id`, for which the log has `recorded`.
    pub(crate) fn apply(&self, id: i32, mut recorded: Endpoints) -> Endpoints {
        if let Some((old, new)) = self.0.lock().get(&id) {
            for endpoint in recorded
                .0
                .iter_mut()
                .filter(|it| (&it.host, it.port) == (&old.0, old.1))
            {
                (endpoint.host, endpoint.port) = new.clone();
            }
        }

        recorded
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
