//! A program of its own, because `inherit_owners` holds for the whole process.

use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use dohle_seams::Disk;
use dohle_seams::live::{LiveDisk, inherit_owners};

#[test]
fn a_moved_file_gets_the_owner_of_its_new_folder_unless_it_has_a_second_name() {
    let owner = |path: &Path| path.metadata().unwrap().uid();
    let bucket = tempfile::tempdir().unwrap();
    let [cluster, upload, linked, other] =
        ["cluster", "upload", "linked", "other"].map(|name| bucket.path().join(name));
    let me = owner(bucket.path());

    LiveDisk.create_directories(&cluster).unwrap();
    if me == 0 {
        chown(&cluster, Some(4711), Some(4711)).unwrap();
    }

    inherit_owners();
    LiveDisk.replace_file(&upload, b"").unwrap();
    LiveDisk.replace_file(&other, b"").unwrap();
    std::fs::hard_link(&other, &linked).unwrap();

    LiveDisk.rename(&upload, &cluster.join("owner")).unwrap();
    LiveDisk.rename(&linked, &cluster.join("linked")).unwrap();
    assert_eq!(owner(&cluster.join("owner")), owner(&cluster));
    assert_eq!(owner(&other), me);
}
