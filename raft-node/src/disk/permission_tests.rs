//! Tests the modes and owners of the files in a data directory.

use std::fs::{self, OpenOptions, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::Path;

use bytes::Bytes;
use raft_core::disk::DiskOp;
use raft_platform::permissions::{create, create_dir, create_with};

use super::DataDir;

fn is_root() -> bool {
    tempfile::tempfile().unwrap().metadata().unwrap().uid() == 0
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

fn set(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn write(dir: &DataDir, file: &str) {
    let content = Bytes::from_static(b"secret");
    dir.apply(&[DiskOp::Replace { file: file.to_owned(), content }]).unwrap();
}

#[test]
fn new_data_is_readable_only_by_its_owner() {
    let root = tempfile::tempdir().unwrap();
    set(root.path(), 0o755);
    let path = root.path().join("raft-data/node_0");
    let dir = DataDir::open(&path).unwrap();
    write(&dir, "identity");
    assert_eq!([mode(&root.path().join("raft-data")), mode(&path)], [0o700; 2]);
    assert_eq!([mode(&path.join("identity")), mode(&path.join("lock"))], [0o600; 2]);
    assert_eq!(mode(root.path()), 0o755, "not the node's");
}

#[test]
fn files_written_by_root_belong_to_the_owner_of_the_directory() {
    if !is_root() {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
    lchown(root.path(), Some(1234), Some(1235)).unwrap();
    let path = root.path().join("raft-data/node_0");
    let dir = DataDir::open(&path).unwrap();
    write(&dir, "identity");
    create_dir(&path.join("recording")).unwrap();
    create(&path.join("recording/piece")).unwrap();
    for name in ["..", "", "identity", "lock", "recording", "recording/piece"] {
        let found = fs::metadata(path.join(name)).unwrap();
        assert_eq!((found.uid(), found.gid()), (1234, 1235), "{name}");
    }
}

#[test]
fn root_does_not_change_the_owner_of_existing_files() {
    if !is_root() {
        return;
    }
    let root = tempfile::tempdir().unwrap();
    let theirs = root.path().join("theirs");
    let outside = root.path().join("outside");
    let lock = theirs.join("lock");
    let is_untouched = |why| {
        let uid = fs::metadata(&outside).unwrap().uid();
        assert_eq!((fs::read_to_string(&outside).unwrap().as_str(), uid), ("of root", 0), "{why}");
    };
    fs::create_dir(&theirs).unwrap();
    fs::write(&outside, "of root").unwrap();
    lchown(&theirs, Some(1234), Some(1235)).unwrap();
    symlink(&outside, &lock).unwrap();
    let error = DataDir::open(&theirs).map(drop).unwrap_err().to_string();
    is_untouched("a link");
    assert!(error.contains("it is a link"), "{error}");
    fs::remove_file(&lock).unwrap();
    fs::hard_link(&outside, &lock).unwrap();
    create_with(OpenOptions::new().append(true).create(true), &lock).unwrap();
    is_untouched("a second name");
}

#[test]
fn data_of_earlier_releases_is_closed_to_others_and_stays_open_to_its_group() {
    let root = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let path = root.path();
    let outside = other.path().join("file");
    fs::create_dir_all(path.join("recording/current")).unwrap();
    let names = ["identity", "recording/current/piece", "recording", "recording/current", ""];
    fs::write(&outside, "").unwrap();
    for name in &names[..2] {
        fs::write(path.join(name), "").unwrap();
    }
    symlink(&outside, path.join("recording/link")).unwrap();
    fs::hard_link(&outside, path.join("recording/second-name")).unwrap();
    for (file, mode) in names.iter().map(|name| path.join(name)).zip([0o644, 0o664, 0o755, 0o755, 0o2775]) {
        set(&file, mode);
    }
    set(&outside, 0o644);
    let dir = DataDir::open(path).unwrap();
    assert_eq!(names.map(|name| mode(&path.join(name))), [0o640, 0o660, 0o750, 0o750, 0o2770]);
    assert_eq!(mode(&outside), 0o644);
    write(&dir, "snapshot-00000000000000000001");
    assert_eq!(mode(&path.join("snapshot-00000000000000000001")) & 0o647, 0o640, "as the group expects");
}

#[test]
fn foreign_files_keep_their_permissions() {
    let root = tempfile::tempdir().unwrap();
    let identity = root.path().join("identity");
    let theirs = root.path().join("ca.crt");
    for file in [&identity, &theirs] {
        fs::write(file, "").unwrap();
        set(file, 0o644);
    }
    set(root.path(), 0o755);
    let _dir = DataDir::open(root.path()).unwrap();
    assert_eq!([mode(root.path()), mode(&theirs), mode(&identity)], [0o755, 0o644, 0o640]);
}
