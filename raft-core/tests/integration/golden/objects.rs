//! Checks the bytes of objects in the log and in snapshots, and the state hashes that follow from them.

use std::fmt::Write as _;

use bytes::Bytes;
use raft_core::consensus::{Configuration, Timing};
use raft_core::describe;
use raft_core::disk::SnapshotFile;
use raft_core::entry::{Payload, Sequence};
use raft_core::kv::Store;
use raft_core::log::{Record, Recovery, recover};
use raft_core::parts::{Address, CompositeMachine, Object};
use raft_core::replica::{Action, Event, Options, RecoveredState, Replica, SnapshotEvery};
use raft_core::snapshot::{Piece, Reader};
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::{Level, LogIndex, Time};

use super::files::{CONTENT, Files, Golden};
use super::log::{self, LOG, Log, command, json, set, step};
use super::members::node;

/// Joins its commands, and answers each with the result.
#[derive(Default)]
struct ConcatMachine {
    text: Vec<u8>,
    frozen: Option<Bytes>,
}

impl StateMachine for ConcatMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let apply = |committed: &Committed<'_>| {
            self.text.extend_from_slice(committed.command);
            Bytes::from(self.text.clone())
        };
        batch.iter().map(apply).collect()
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn digest(&self) -> u64 {
        self.text.len() as u64
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        self.frozen = Some(self.text.clone().into());
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.frozen.take()
    }
}

fn addresses() -> [Address; 2] {
    [Address::default_object("bank"), Address::shared("hits")].map(|address| address.expect("a valid name"))
}

/// A log whose last entry is a mark, right after the first digest.
fn log_with(has_several_parts: bool) -> Log {
    let [bank, hits] = addresses();
    let mut log = log::founded();
    log.entry(1, command(None, Bytes::from_static(b"\xff\x01\x01\0\0\0bank")));
    log.entry(1, Payload::Level(Level::LATEST));
    log.entry(1, command(step("first", Sequence::Only), bank.command(b"deposit")));
    if has_several_parts {
        log.entry(1, command(None, Bytes::from_static(b"\xff\x03\x02\0\0\0hits")));
        log.entry(1, command(step("second", Sequence::Only), hits.command(b"count")));
        log.entry(1, command(None, set("key", json("1"))));
        log.entry(1, command(None, Bytes::from_static(b"\xff\x04\x05\0\0\0\0\0\0\0")));
    }
    log.fill_to(LogIndex(64));
    log.entry(1, Payload::Snapshot);
    log.frame(&[Record::CommitHint(log.last_index())]);
    log
}

/// Applies a log. Returns the snapshot at its mark, and a description.
fn applied(mut files: Files) -> (Vec<u8>, String) {
    let Ok(Recovery::Found(found)) = recover(&files, &node(0), LOG) else { panic!("there is no log") };
    let mut description = String::new();
    for entry in &found.entries {
        if let Payload::Command(command) = &entry.payload {
            let what = describe::object_command(&command.data).unwrap_or_else(|| describe::command(command));
            let _ = writeln!(description, "entry {}: {what}", entry.index);
        }
    }
    let object = |address| Object { address, version: 2, machine: Box::new(ConcatMachine::default()) };
    let parts = addresses()
        .map(object)
        .into_iter()
        .fold(CompositeMachine::new(Box::new(Store::new())), CompositeMachine::with);
    let options = Options {
        level: Level::LATEST,
        configuration: Configuration::new([node(0)]),
        timing: Timing::default(),
        seed: 1,
        snapshot_every: SnapshotEvery::default(),
        now: Time::ZERO,
    };
    let mut replica = Replica::with_parts(RecoveredState::from(*found), parts, options);
    for _ in 0..20 {
        for action in replica.drain() {
            if let Action::Background { seq, op } = action {
                replica.step(Time::ZERO, Event::BackgroundDone { seq, outcome: op.carry_out(&mut files) });
            }
        }
    }
    let _ = writeln!(description, "state hash {} at {}", replica.applied_hash(), replica.last_applied());
    let name = SnapshotFile::Whole(replica.last_applied()).file_name();
    let snapshot = files.remove(&name).expect("a snapshot");
    let mut reader = Reader::new(name);
    reader.feed(snapshot.clone().into());
    while let Some(piece) = reader.next_piece().expect("a whole snapshot") {
        let kind = if matches!(piece, Piece::Sessions(_)) { "sessions" } else { "piece" };
        let _ = writeln!(description, "{kind} {}", piece.bytes().escape_ascii());
    }
    (snapshot, description)
}

const DIRECTORIES: [(&str, bool); 2] = [("one-part/", false), ("several-parts/", true)];

fn description(files: &Files) -> String {
    let one = |(directory, _): (&str, bool)| {
        let below = files.iter().filter_map(|(name, content)| {
            let name = name.strip_prefix(directory).filter(|name| *name != "snapshot")?;
            Some((name.to_owned(), content.clone()))
        });
        format!("{directory}\n{}", applied(below.collect()).1)
    };
    DIRECTORIES.map(one).join("\n")
}

#[test]
fn objects_match_the_golden_files() {
    let mut files = Files::new();
    for (directory, has_several_parts) in DIRECTORIES {
        let log = log_with(has_several_parts);
        files.insert(format!("{directory}snapshot"), applied(log.files().clone()).0);
        files.extend(
            log.files().iter().map(|(name, content)| (format!("{directory}{name}"), content.clone())),
        );
    }
    files.insert(CONTENT.to_owned(), description(&files).into_bytes());
    let golden = Golden::of(env!("CARGO_MANIFEST_DIR"), "objects");
    golden.check(Level::LATEST.0, &files);
    golden.check_read(|_, files| description(files));
}
