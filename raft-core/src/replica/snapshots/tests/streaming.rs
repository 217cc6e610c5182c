//! A server that starts with a long log reads it as it applies it.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::servers::{LOG, Server, connect, disk, elect, exchange, node, set};
use crate::consensus::EntryLog;
use crate::entry::{Command, Entry, Payload};
use crate::kv::Store;
use crate::log::{Record, execute_log_read};
use crate::replica::Event;
use crate::types::{LogIndex, Term};

const ENTRIES: u64 = 200;
const LOADED_BYTES: usize = 2000;

/// A server with a log of many segments. The last two entries are not known to be committed.
fn server(max_bytes: usize) -> Server {
    let records = (1..=ENTRIES).flat_map(|index| {
        let payload = Payload::Command(Command { session: None, data: set(index % 7, 500) });
        let entry = Entry { index: LogIndex(index), term: Term(1), payload };
        [Record::Entry(entry), Record::CommitHint(LogIndex(index.saturating_sub(2)))]
    });
    let id = node("n1");
    Server::start_loading(&id, disk(&id, &records.collect::<Vec<_>>()), Box::new(Store::new()), max_bytes)
}

fn bytes_in(log: &EntryLog) -> usize {
    log.range(LogIndex(1)..=log.last_index()).map(Entry::cost).sum()
}

#[test]
fn a_restart_holds_only_a_part_of_the_log_in_memory() {
    let mut whole = server(usize::MAX);
    whole.happens(Event::Tick);
    assert!(whole.asked.is_empty());

    let mut server = server(LOADED_BYTES);
    server.completes_background_io = false;
    server.happens(Event::Tick);
    while server.replica.background_io.in_flight.is_some() {
        let log = server.replica.consensus().log();
        let replayed = server.replica.storage.replay.log_with(LogIndex(1), log);
        assert!(bytes_in(log) <= LOADED_BYTES && bytes_in(replayed) <= 2 * LOG.segment_size as usize);
        assert!(!server.replica.has_checkpoint());
        let outcome = execute_log_read(&server.files, server.asked.last().unwrap()).unwrap();
        server.happens(Event::BackgroundDone { seq: server.replica.background_io.last, outcome });
    }
    server.happens(Event::Tick);
    assert_eq!(server.replica.last_applied(), LogIndex(ENTRIES - 2));
    assert_eq!(server.replica.applied_hash(), whole.replica.applied_hash());
    assert!(server.replica.has_checkpoint());
}

#[test]
fn a_leader_sends_the_entries_that_it_has_not_loaded() {
    let (mut leader, mut follower) = (server(0), Server::fresh("n2"));
    connect(&mut leader, &mut follower);
    elect(&mut leader);
    exchange(&mut leader, &mut follower, u64::MAX);
    assert!(follower.replica.last_applied() > LogIndex(ENTRIES));
    assert_eq!(follower.replica.applied_hash(), leader.replica.applied_hash());
}

#[test]
fn a_server_fails_if_it_cannot_read_an_entry_that_it_has_not_loaded() {
    let mut server = server(LOADED_BYTES);
    server.files.remove("log-00000000000000000003").unwrap();
    server.happens(Event::Tick);
    assert!(server.replica.failed().unwrap().contains("cannot be read from the log"));
}
