//! Checks the format of data directories: one has the whole log, in the other the log continues from a
//! snapshot.

use raft_core::disk::SnapshotFile;
use raft_core::log::{FORMAT_VERSION, Record};
use raft_core::types::{EntryId, Level};

use super::describe::{self, Server};
use super::files::{CONTENT, Files, Golden};
use super::log::{self, Log};

const WHOLE: &str = "whole/";
const COMPACTED: &str = "compacted/";

fn golden() -> Golden {
    Golden::of(env!("CARGO_MANIFEST_DIR"), "data-directory")
}

/// Replaces the beginning of the log by the snapshot at its mark. Returns the snapshot's name and content. A
/// server that applies the log writes the right file, because snapshots depend only on the log.
fn compacted(log: &mut Log) -> (String, Vec<u8>) {
    let (EntryId { index, term }, file) = Server::start(log.files().clone()).snapshot();
    log.frame(&[Record::Snapshot { index, term }]);
    log.compact(index);
    (SnapshotFile::Whole(index).file_name(), file)
}

fn written() -> Files {
    let mut files = Files::new();
    let mut keep = |directory: &str, log: &Log| {
        let named = log.files().iter().map(|(name, content)| (format!("{directory}{name}"), content.clone()));
        files.extend(named);
    };
    let mut log = log::whole();
    keep(WHOLE, &log);
    let (name, snapshot) = compacted(&mut log);
    keep(COMPACTED, &log);
    files.insert(format!("{COMPACTED}{name}"), snapshot);
    files.insert(CONTENT.to_owned(), description(&files).into_bytes());
    files
}

fn description(files: &Files) -> String {
    let one = |directory: &str| {
        let below = files
            .iter()
            .filter_map(|(name, content)| Some((name.strip_prefix(directory)?.to_owned(), content.clone())));
        describe::directory(&below.collect())
    };
    format!("{WHOLE}\n{}\n{COMPACTED}\n{}", one(WHOLE), one(COMPACTED))
}

#[test]
fn data_directories_match_the_golden_files() {
    golden().check(FORMAT_VERSION, &written());
    golden().check_read(|_, files| description(files));
}

/// The files that a server stores once its cluster has a higher level than the first.
fn written_at_the_latest_level() -> Files {
    let mut log = log::whole();
    log::raise(&mut log);
    let mut files = Files::new();
    let mut keep = |directory: &str, log: &Log| {
        let named = log.files().iter().map(|(name, content)| (format!("{directory}{name}"), content.clone()));
        files.extend(named);
    };
    keep(WHOLE, &log);
    let (name, snapshot) = compacted(&mut log);
    keep(COMPACTED, &log);
    files.insert(format!("{COMPACTED}{name}"), snapshot);
    files.insert(CONTENT.to_owned(), description(&files).into_bytes());
    files
}

#[test]
fn data_directories_of_later_levels_match_the_golden_files() {
    let golden = Golden::of(env!("CARGO_MANIFEST_DIR"), "data-directory-level");
    golden.check(Level::LATEST.0, &written_at_the_latest_level());
    golden.check_read(|_, files| description(files));
}

#[test]
fn the_golden_files_cover_every_variant() {
    let files = written();
    let has = |part: &str| files.keys().filter(|name| name.starts_with(part)).count();
    assert!(has("whole/log-") >= 4 && has("whole/snapshot-") == 0, "{:?}", files.keys());
    assert!(has("compacted/log-") < has("whole/log-") && has("compacted/snapshot-") == 1);
    assert!(!files.contains_key("compacted/log-00000000000000000001"));
}
