//! Tests that the work of commands and queries is bounded.

use super::super::block_queue::BLOCK_LEN;
use super::super::history::ChangeHistory;
use super::super::work::{CHANGE_WORK, MAX_SCAN_WORK};
use super::*;

fn key(n: u64) -> String {
    format!("k/{n:06}")
}

fn prefix() -> Keys {
    Keys::starting_with(b"k/")
}

/// A store with this many keys, all set at index 2 and attached to lease 1.
fn filled(level: Level, keys: u64) -> Store {
    let mut store = Store::new();
    store.level_raised(level);
    run(&mut store, 1, &Command::Grant { lease: Some(LeaseId(1)), ttl_ms: 1000 });
    let sets = (0..keys).map(|n| attached(&key(n), "1", Attach::Lease(LeaseId(1))));
    results(transact(&mut store, 2, vec![], sets.collect()));
    store
}

fn count() -> Listing {
    Listing { show: ListingContent::Count, ..listing(prefix()) }
}

#[test]
fn a_page_of_an_earlier_revision_visits_each_later_change_once() {
    const CHANGES: u64 = 3000;
    let mut store = filled(Level::LATEST, 100);
    let then = content(&store, None);
    // New keys between the old ones, and every third old key deleted and every third changed.
    let added = (0..CHANGES).map(|n| set(&format!("{}/{n}", key(n % 100)), "2"));
    let deleted = (0..100).step_by(3).map(|n| delete(Keys::One(bytes(&key(n)))));
    let changed = (1..100).step_by(3).map(|n| set(&key(n), "2"));
    results(transact(&mut store, 3, vec![], added.chain(deleted).chain(changed).collect()));
    let page_at = |listing: &Listing| {
        let before = store.work.done();
        let ListingResult::Page { page, .. } = store.listing_at(listing, Some(LogIndex(2))) else { panic!() };
        assert!(store.work.done() - before < CHANGES + 1000);
        page
    };
    for (limit, descending) in [(0, false), (3, false), (3, true), (50, false), (100, true), (101, false)] {
        let page = page_at(&Listing { limit, descending, ..listing(prefix()) });
        let mut expected = then.clone();
        if descending {
            expected.reverse();
        }
        expected.truncate(limit as usize);
        assert_eq!((page.items.iter().map(pair).collect::<Vec<_>>(), page.more), (expected, limit < 100));
    }
    assert_eq!(page_at(&count()).count, 100);
    for n in 0..3 {
        let page = page_at(&listing(Keys::One(bytes(&key(n)))));
        assert_eq!((pair(&page.items[0]), page.more), (then[n as usize].clone(), false));
    }
}

/// The history has many blocks, some of them evicted, and more of them get an index with each page.
#[test]
fn the_pages_of_an_earlier_revision_visit_only_the_changes_of_their_keys() {
    const KEYS: u64 = 20_000;
    const PAGE: usize = 500;
    let mut store = Store::with_history(7 << 20);
    store.level_raised(Level::LATEST);
    let mut index = 0;
    let mut change_all = |store: &mut Store, change: &dyn Fn(u64) -> Operation| {
        for first in (0..KEYS).step_by(100) {
            index += 1;
            let shuffled = (first..first + 100).map(|n| n * 7919 % KEYS);
            results(transact(store, index, vec![], shuffled.map(change).collect()));
        }
    };
    change_all(&mut store, &|n| set(&key(n), "1"));
    let revision = Some(store.revision());
    let then = content(&store, None);
    change_all(&mut store, &|n| {
        if n % 3 == 0 { delete(Keys::One(bytes(&key(n)))) } else { set(&key(n), "2") }
    });
    change_all(&mut store, &|n| set(&format!("{}{}", key(n), ["", "/new"][n as usize % 2]), "3"));
    assert!(store.oldest() > LogIndex::ZERO);
    let page_at = |listing: &Listing| match store.listing_at(listing, revision) {
        ListingResult::Page { page, .. } => page,
        other => panic!("{other:?}"),
    };
    for descending in [false, true] {
        let before = store.work.done();
        let mut keys = prefix();
        let mut found = Vec::new();
        while found.len() < then.len() {
            let page = page_at(&Listing { limit: PAGE as u32, descending, ..listing(keys.clone()) });
            found.extend(page.items.iter().map(pair));
            assert_eq!((page.items.len(), page.more), (PAGE, found.len() < then.len()));
            (_, keys) = keys.split_after(&page.items[PAGE - 1].key, descending);
            let left = page_at(&Listing { keys: keys.clone(), ..count() }).count;
            assert_eq!(left as usize, then.len() - found.len());
        }
        if descending {
            found.reverse();
        }
        assert!(found == then);
        // A pass over the history for each page would take 40 for each key.
        assert!(store.work.done() - before < 22 * KEYS, "{}", store.work.done() - before);
    }
    for n in (0..KEYS).step_by(997) {
        assert_eq!(pair(&page_at(&listing(Keys::One(bytes(&key(n))))).items[0]), then[n as usize]);
        assert_eq!(page_at(&listing(Keys::One(bytes(&format!("{}/new", key(n)))))).items, []);
    }
}

#[test]
fn a_transaction_that_visits_too_many_keys_is_refused_from_level_5_on() {
    let exists = Condition { keys: prefix(), is: Comparison::Greater, operand: Operand::Version(0) };
    let equal = condition("large", Comparison::Not, Operand::Value(json("1")));
    let large = format!("\"{}\"", "x".repeat(1 << 20));
    let counts = vec![Operation::Get(count()); 5000];
    let refused = Answer::Refused(Refusal::TooManyKeys { most: MAX_SCAN_WORK });
    for (conditions, gets) in [(vec![exists; 5100], vec![]), (vec![equal; 40], vec![]), (vec![], counts)] {
        for level in [Level::RIGHTS, Level::LATEST] {
            let mut store = filled(level, 100);
            transact(&mut store, 3, vec![], vec![set("large", &large)]);
            let query = Request::Transact(Transaction::new(conditions.clone(), gets.clone(), vec![]));
            let before = store.work.done();
            let response = Response::decode(&store.query(&query.encode())).unwrap();
            assert_eq!(response.reply, Reply::Answer(refused.clone()), "a query is not in the log");
            assert!(store.work.done() - before < MAX_SCAN_WORK + 20_000);
            let then = gets.iter().cloned().chain([set("a", "1")]).collect();
            let is_refused = transact(&mut store, 4, conditions.clone(), then) == refused;
            assert_eq!((is_refused, store.stored(b"a").is_none()), (level == Level::LATEST, is_refused));
        }
    }
}

/// Commands that each change all 300 keys.
fn long_commands() -> [Command; 4] {
    let then = |then| Command::Transact(Transaction::new(vec![], then, vec![]));
    [
        then(vec![get(&key(1)), delete(prefix()), Operation::Get(count()), set("a", "1")]),
        then((0..300).map(|n| attached(&key(n), "2", Attach::New { ttl_ms: 5 })).collect()),
        Command::Revoke { lease: LeaseId(1) },
        Command::Expire { leases: vec![(LeaseId(1), LogIndex(1)), (LeaseId(1), LogIndex(1))] },
    ]
}

#[test]
fn long_commands_pause_and_end_with_the_same_result() {
    const ALLOWED: u64 = 10 * CHANGE_WORK;
    let short = Command::Set { key: Key::new(&key(7)).unwrap(), value: json("3") }.encode();
    for long in long_commands().map(|command| command.encode()) {
        let batch =
            [(3, &long), (4, &short)].map(|(index, command)| Committed { index: LogIndex(index), command });
        let (mut store, mut unpaused) = (filled(Level::LATEST, 300), filled(Level::LATEST, 300));
        store.allow_work(ALLOWED);
        let mut results = store.submit(&batch);
        let mut states = Vec::new();
        while results.is_none() {
            let status = store.work_status();
            assert!(status.is_paused);
            let shown = store.changes_after(LogIndex(2)).next().is_some();
            states.push((status.is_within_command, store.revision(), shown));
            store.allow_work(ALLOWED);
            results = store.answers();
            assert!(store.work_status().done - status.done < 3 * ALLOWED);
        }
        assert!(states.len() >= 30);
        states.dedup();
        assert_eq!(states, [(true, LogIndex(2), false), (false, LogIndex(3), true)]);
        assert_eq!(results, Some(unpaused.apply(&batch)));
        assert_eq!((store.digest(), store.work_status()), (unpaused.digest(), unpaused.work_status()));
        let changes = Query::Changes { keys: Keys::all(), after: LogIndex(2), previous: true };
        assert_eq!(ask(&store, &changes), ask(&unpaused, &changes));
    }
}

#[test]
fn a_lease_with_many_blocks_of_keys_ends_at_one_revision() {
    const KEYS: u64 = 10 * BLOCK_LEN as u64;
    for (history, fits) in [(64 << 20, true), (0, false)] {
        let mut store = filled(Level::LATEST, KEYS);
        store.history = ChangeHistory::new(history);
        let result = run(&mut store, 3, &Command::Revoke { lease: LeaseId(1) });
        assert_eq!((result, store.items.len()), (Answer::Ended { keys: KEYS }, 0));
        let shown = store.changes_after(LogIndex(2)).map(|change| change.key().to_vec());
        assert!(shown.eq((0..if fits { KEYS } else { 0 }).map(|n| key(n).into_bytes())));
        for n in (0..KEYS).step_by(BLOCK_LEN - 1) {
            assert_eq!(store.remembers_changes(&Keys::One(bytes(&key(n))), LogIndex(2)), fits, "{n}");
        }
        assert!(store.remembers_changes(&Keys::starting_with(b"other"), LogIndex(2)));
    }
}

fn pieces(store: &mut Store) -> Vec<Bytes> {
    core::iter::from_fn(|| store.next_piece()).filter(|piece| !piece.is_empty()).collect()
}

#[test]
fn a_snapshot_is_taken_or_restored_during_a_pause() {
    for command in long_commands().map(|command| command.encode()) {
        let (mut store, mut untouched) = (filled(Level::LATEST, 300), filled(Level::LATEST, 300));
        store.freeze();
        untouched.freeze();
        store.allow_work(100 * CHANGE_WORK);
        assert_eq!(store.submit(&[Committed { index: LogIndex(3), command: &command }]), None);
        let snapshot = pieces(&mut store);
        assert_eq!(snapshot, pieces(&mut untouched));

        snapshot.iter().for_each(|piece| store.restore_piece(piece).unwrap());
        store.restored().unwrap();
        assert!(!store.work_status().is_paused);
        for store in [&mut store, &mut untouched] {
            transact(store, 4, vec![], vec![set("a", "1")]);
            assert_eq!(store.changes_after(LogIndex(2)).count(), 1);
        }
        assert_eq!(store.digest(), untouched.digest());
    }
}
