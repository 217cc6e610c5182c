//! Checks that the scenarios find bugs. With any bug of membership, of a follower's reads, of installing
//! snapshots or of restored disks planted in the code, at least one scenario must give another result. A bug
//! that shows only with large values is found by using the store directly.
//!
//! `testing/mutants/plant.py test -p raft-core --test planted`

#[allow(dead_code, reason = "the other tests ask it for more")]
mod scenario;

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use planted::Bug;
use raft_core::access::{AccessGuard, Caller, TokenId, is_refusal};
use raft_core::kv::{Attach, Command, Keys, Operation, Query, QueryAnswer, Set, Store, Transaction, Value};
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::{Level, LogIndex};
use scenario::script;

/// All tests of the process share the planted bug.
static ALONE: Mutex<()> = Mutex::new(());

/// The scenarios about admission, members, reads, snapshots and restored or slow disks, with their names.
fn scenarios() -> Vec<(String, String)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let files = std::fs::read_dir(directory).expect("the directory of scenarios");
    let mut scenarios: Vec<(String, String)> = files
        .map(|entry| entry.expect("a directory entry").path())
        .filter_map(|path| {
            let name = path.file_stem()?.to_str()?.to_owned();
            let is_one = [
                "admission_",
                "formation_",
                "members_",
                "snapshot_",
                "rollback_",
                "sole_voter_",
                "election_one_slow",
                "read_",
            ]
            .iter()
            .any(|start| name.starts_with(start));
            is_one.then(|| (name, std::fs::read_to_string(&path).expect("a scenario")))
        })
        .collect();
    scenarios.sort();
    scenarios
}

#[test]
fn every_membership_read_snapshot_and_disk_bug_is_caught() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let scenarios = scenarios();
    let goes_otherwise =
        |(_, text): &&(String, String)| script::run(text).is_ok_and(|description| description != *text);
    let breaks = |(_, text): &&(String, String)| script::run(text).is_err();
    assert!(
        !scenarios.iter().any(|scenario| goes_otherwise(&scenario) || breaks(&scenario)),
        "without a bug all is well"
    );
    std::panic::set_hook(Box::new(|_| {}));
    let mut missed = Vec::new();
    for &bug in [
        Bug::OF_MEMBERSHIP,
        Bug::OF_INSTALLING,
        Bug::OF_DISKS,
        Bug::OF_SOLE_VOTERS,
        Bug::OF_FORMATION,
        Bug::OF_SLOW_MEMBERS,
        Bug::OF_FOLLOWER_READS,
    ]
    .into_iter()
    .flatten()
    {
        planted::plant(Some(bug));
        let caught: Vec<&str> = scenarios
            .iter()
            .filter(|scenario| breaks(scenario) || goes_otherwise(scenario))
            .map(|(name, _)| name.as_str())
            .collect();
        planted::plant(None);
        println!("| `{}` | {} |", bug.name(), caught.join(", "));
        missed.extend(caught.is_empty().then_some(bug.name()));
    }
    drop(std::panic::take_hook());
    assert!(missed.is_empty(), "not caught: {missed:?}");
}

/// Changes three keys with large values in one transaction. Returns how many changes a watcher gets at once.
fn changes_at_once() -> usize {
    let mut store = Store::new();
    store.level_raised(Level::TRANSACTIONS);
    let set = |key: &'static str| {
        let value = Some(Value::Bytes(vec![0; Store::PAGE_BYTES / 2].into()));
        Operation::Set(Set { key: Bytes::from(key), value, lease: Attach::Nothing, previous: false })
    };
    let transaction = Transaction::new(vec![], ["a", "b", "c"].map(set).into(), vec![]);
    let command = Command::Transact(transaction).encode();
    store.apply(&[Committed { index: LogIndex(1), command: &command }]);
    let query = Query::Changes { keys: Keys::all(), after: LogIndex::ZERO, previous: false };
    match QueryAnswer::decode(&store.query(&query.encode())) {
        QueryAnswer::Changes(page) => page.changes[0].changes.len(),
        other => panic!("no changes: {other:?}"),
    }
}

#[test]
fn a_revision_that_comes_in_parts_is_noticed() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    assert_eq!(changes_at_once(), 3, "without a bug all is well");
    planted::plant(Some(Bug::WatchSplitsRevision));
    let changes = changes_at_once();
    planted::plant(None);
    assert_eq!(changes, 2);
}

#[test]
fn a_revoked_token_that_works_is_noticed() {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let is_refused = || {
        let mut guard = AccessGuard::new(Box::new(Store::new()));
        let command = Caller::Token(TokenId(LogIndex(1))).call(&Bytes::from_static(b"any"));
        is_refusal(&guard.apply(&[Committed { index: LogIndex(2), command: &command }])[0])
    };
    assert!(is_refused(), "without a bug all is well");
    planted::plant(Some(Bug::RevokedTokenWorks));
    let is_noticed = !is_refused();
    planted::plant(None);
    assert!(is_noticed);
}
