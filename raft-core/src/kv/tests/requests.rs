//! Tests of requests, and of the history in snapshots.

use core::assert_matches;

use super::*;

fn store() -> Store {
    let mut store = Store::new();
    store.level_raised(Level::RIGHTS);
    store
}

fn send(store: &mut Store, index: u64, request: &Request) -> (u64, Reply) {
    let command = request.encode();
    assert_eq!(store.level_of(&command), Level::RIGHTS);
    let results = store.apply(&[Committed { index: LogIndex(index), command: &command }]);
    let response = Response::decode(&results[0]).unwrap();
    (response.revision.0, response.reply)
}

fn read(store: &Store, request: &Request) -> (u64, Reply) {
    let response = Response::decode(&store.query(&request.encode())).unwrap();
    (response.revision.0, response.reply)
}

fn running(operations: Vec<Operation>) -> Request {
    Request::Transact(Transaction::new(vec![], operations, vec![]))
}

fn compact(revision: u64) -> Request {
    Request::Compact { revision: LogIndex(revision) }
}

fn changes(store: &Store, after: u64) -> QueryAnswer {
    ask(store, &Query::Changes { keys: Keys::all(), after: LogIndex(after), previous: true })
}

fn pieces(store: &mut Store) -> Vec<Bytes> {
    store.freeze();
    core::iter::from_fn(|| store.next_piece()).filter(|piece| !piece.is_empty()).collect()
}

fn restored(pieces: &[Bytes]) -> Result<Store, crate::state_machine::RestoreError> {
    let mut store = Store::new();
    pieces.iter().try_for_each(|piece| store.restore_piece(piece))?;
    store.restored().map(|()| store)
}

#[test]
fn responses_have_the_revision_of_the_last_change() {
    let mut store = store();
    let lease = LeaseId(7);
    assert_eq!(send(&mut store, 2, &Request::Grant { lease: Some(lease), ttl_ms: 9 }).0, 0);
    assert_eq!(send(&mut store, 3, &running(vec![attached("a", "1", Attach::Lease(lease))])).0, 3);
    assert_eq!(send(&mut store, 4, &running(vec![delete(Keys::One(bytes("b")))])).0, 3);
    assert_eq!(
        send(&mut store, 5, &Request::Revoke { lease }),
        (5, Reply::Answer(Answer::Ended { keys: 1 }))
    );
    let earlier = Query::Range { listing: listing(Keys::all()), revision: Some(LogIndex(3)) };
    assert_eq!(read(&store, &Request::Query(earlier.clone())), (5, Reply::Found(ask(&store, &earlier))));
}

#[test]
fn below_their_level_requests_change_nothing() {
    let mut store = super::store();
    let command = running(vec![set("a", "1")]).encode();
    let results = store.apply(&[Committed { index: LogIndex(1), command: &command }]);
    assert_eq!(results, [Answer::Unreadable.encode()], "as the release before answers");
    assert_eq!((Command::decode(&command), store.keys()), (None, 0));
    assert_eq!(pieces(&mut store)[0][1], 2, "the snapshot is that of the release before");
}

#[test]
fn only_a_key_that_exists_keeps_its_lease() {
    let mut store = store();
    let keeping = running(vec![set("b", "1"), attached("a", "2", Attach::Same)]);
    let refused = Reply::Answer(Answer::Refused(Refusal::NoSuchKey(bytes("a"))));
    assert_eq!(send(&mut store, 1, &keeping), (0, refused));
    send(&mut store, 2, &running(vec![attached("a", "1", Attach::New { ttl_ms: 5 })]));
    send(&mut store, 3, &keeping);
    assert_eq!(properties(&store, "a"), Some((3, 2, 2, Some(2))));
}

#[test]
fn one_command_renews_many_leases() {
    let mut store = store();
    for id in [1, 2, 3] {
        send(&mut store, id, &Request::Grant { lease: Some(LeaseId(id)), ttl_ms: 1000 + id });
    }
    store.time_is(Time::ZERO + Duration::from_millis(500));
    let keep = Request::KeepAll { leases: [3, 9, 1].map(LeaseId).into() };
    assert!(store.is_repeatable(&keep.encode()) && !store.is_repeatable(&compact(1).encode()));
    let kept = vec![Ok(1003), Err(Refusal::NoSuchLease(LeaseId(9))), Ok(1001)];
    assert_eq!(send(&mut store, 4, &keep), (0, Reply::Kept(kept)));
    store.time_is(Time::ZERO + Duration::from_millis(1400));
    assert_eq!(store.due(), Some(Command::Expire { leases: vec![(LeaseId(2), LogIndex(2))] }.encode()));
}

#[test]
fn a_transaction_that_only_reads_needs_no_log_entry() {
    let mut store = store();
    send(&mut store, 1, &running(vec![set("a", "1")]));
    let nested =
        Block { conditions: vec![Condition::absent(bytes("b"))], then: vec![get("a")], ..Block::default() };
    let first = Block {
        conditions: vec![Condition::absent(bytes("a"))],
        then: vec![],
        otherwise: vec![get("b"), Operation::Transact(1)],
    };
    let request = Request::Transact(Transaction { blocks: vec![first, nested] });
    assert!(request.is_read());
    assert_eq!(read(&store, &request), send(&mut store, 2, &request));
    let invalid = Request::Transact(Transaction { blocks: vec![] });
    for request in [running(vec![set("b", "1")]), compact(1), invalid] {
        assert_eq!(read(&store, &request), (1, Reply::Answer(Answer::Unreadable)), "{request:?}");
    }
}

#[test]
fn a_compaction_leaves_its_own_revision() {
    let mut store = store();
    for index in [2, 4, 6] {
        send(&mut store, index, &running(vec![set("a", &format!("{index}"))]));
    }
    let digest = store.digest();
    assert_eq!(send(&mut store, 7, &compact(7)), (6, Reply::Future));
    assert_eq!(send(&mut store, 8, &compact(4)), (6, Reply::Done));
    assert_ne!(store.digest(), digest);
    assert_eq!(content(&store, Some(4)), [("a".into(), "4".into())]);
    assert_matches!(changes(&store, 3), QueryAnswer::Changes(page) if page.changes.len() == 2);
    assert_eq!(changes(&store, 2), QueryAnswer::Compacted { oldest: LogIndex(3) });
    let earlier = Query::Range { listing: listing(Keys::all()), revision: Some(LogIndex(3)) };
    assert_eq!(ask(&store, &earlier), QueryAnswer::Listed(ListingResult::Compacted { oldest: LogIndex(4) }));
    let mut copy = store.copied();
    assert_eq!(copy.digest(), store.digest());
    assert_eq!(send(&mut copy, 9, &compact(4)), (6, Reply::Compacted { oldest: LogIndex(4) }));
    assert_eq!(send(&mut copy, 10, &compact(5)), (6, Reply::Done), "whatever its own history has");
}

#[test]
fn the_hash_of_a_revision_is_stable() {
    let mut store = store();
    let hash = |store: &Store, revision: Option<u64>| {
        read(store, &Request::Hash { revision: revision.map(LogIndex) }).1
    };
    send(&mut store, 1, &running(vec![set("a", "1"), set("b", "1")]));
    let first = hash(&store, None);
    send(&mut store, 2, &running(vec![set("a", "2"), delete(Keys::One(bytes("b"))), set("c", "1")]));
    assert_eq!(hash(&store, Some(1)), first);
    assert_ne!(hash(&store, None), first);
    assert_eq!(hash(&store, Some(3)), Reply::Future);
    send(&mut store, 3, &compact(2));
    assert_eq!(hash(&store, Some(1)), Reply::Compacted { oldest: LogIndex(2) });
}

#[test]
fn a_snapshot_has_the_changes_of_the_last_revision() {
    let mut store = store();
    let many = |value: &str| (0..300).map(|n| set(&format!("k{n}"), value)).collect::<Vec<_>>();
    send(&mut store, 2, &running([many(&"1".repeat(500)), vec![set("gone", "1")]].concat()));
    send(
        &mut store,
        5,
        &running([many("2"), vec![set("new", "1"), delete(Keys::One(bytes("gone")))]].concat()),
    );
    let taken = pieces(&mut store);
    let mut copy = restored(&taken).unwrap();
    assert_eq!(changes(&copy, 4), changes(&store, 4));
    assert_eq!(content(&copy, Some(4)), content(&store, Some(4)));
    assert_eq!(changes(&copy, 3), QueryAnswer::Compacted { oldest: LogIndex(4) });
    assert_eq!(pieces(&mut copy), taken);
    let lacking = restored(&taken[..taken.len() - 1]).unwrap_err();
    assert_eq!(format!("{lacking}"), "the last changes of the store are not complete");
}

#[test]
fn nothing_has_changed_at_the_revision_of_a_restored_backup() {
    let mut store = store();
    send(&mut store, 2, &running(vec![set("a", "1")]));
    let mut taken = pieces(&mut store);
    taken[0] = raise_revision(&taken[0], LogIndex(1000)).unwrap();
    let mut raised = restored(&taken).unwrap();
    let nothing = QueryAnswer::Changes(ChangesPage { up_to: LogIndex(1000), ..ChangesPage::default() });
    assert_eq!(changes(&raised, 999), nothing);
    assert_eq!(changes(&raised.copied(), 999), nothing);
}

#[test]
fn servers_with_different_histories_write_the_same_snapshot() {
    let mut long = super::store();
    transact(&mut long, 1, vec![], vec![set("a", "1")]);
    let mut short = Store::with_history(0);
    pieces(&mut long).iter().for_each(|piece| short.restore_piece(piece).unwrap());
    short.restored().unwrap();
    long.level_raised(Level::RIGHTS);
    short.level_raised(Level::RIGHTS);
    assert_eq!(pieces(&mut long), pieces(&mut short), "only one knows the change before the level");
    let large = "1".repeat(1 << 20);
    let write = |count| running((0..count).map(|n| set(&format!("k{n}"), &large)).collect());
    for (index, count, is_known) in [(2, 5, true), (3, 3, true), (4, 5, false), (5, 1, true)] {
        send(&mut long, index, &write(count));
        send(&mut short, index, &write(count));
        let taken = pieces(&mut long);
        assert!(taken == pieces(&mut short), "at {index}");
        let mut copy = restored(&taken).unwrap();
        assert_eq!(copy.oldest().0, index - u64::from(is_known));
        assert!(taken == pieces(&mut copy), "at {index}");
    }
    assert!(long.oldest() < short.oldest());
}
